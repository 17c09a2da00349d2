//! Settings from the environment: `KAFKA_*` variables, mapped to keys as Kafka's container image
//! does, `CLUSTER_ID`, the JAAS file in `KAFKA_OPTS`, and `OTTLA_*` variables, which take
//! precedence over all of these.
//!
//! Other software sets variables with these names too: Kubernetes and Docker do for a service
//! called `kafka`, and sidecar programs for their client settings. A variable that is not clearly
//! meant for the broker causes a notice and never fails startup.
//!
//! `KAFKA_CFG_*` variables, which Bitnami's image reads, are not applied. They are still collected,
//! so that startup fails if they ask for security that Ottla lacks.

use super::notice::Notice;
use crate::definition::Standing;
use crate::settings::definition_of;

/// Variables of Kafka's image and scripts that are not settings.
const NOT_SETTINGS: [&str; 19] = [
    "KAFKA_CLASSPATH",
    "KAFKA_CLUSTER_ID",
    "KAFKA_DEBUG",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_HOME",
    "KAFKA_JMX_HOSTNAME",
    "KAFKA_JMX_OPTS",
    "KAFKA_JMX_PORT",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_LOG4J_LOGGERS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_LOG4J_ROOT_LOGLEVEL",
    "KAFKA_MODE",
    "KAFKA_OPTS",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    "KAFKA_USER",
    "KAFKA_VERSION",
    "KAFKA_GROUP",
];

/// The settings found in the environment.
#[derive(Debug, Default)]
pub(super) struct Environment {
    /// Keys and values, in rising precedence.
    pub(super) settings: Vec<(String, String)>,
    /// Notices about variables that look like settings but are not.
    pub(super) notices: Vec<Notice>,
    /// The `KAFKA_CFG_*` variables of Bitnami's image. They are not applied, only checked for
    /// security settings that Ottla lacks.
    pub(super) unapplied: Vec<Variable>,
}

/// A variable, and the setting that it stands for.
#[derive(Debug)]
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) key: String,
    pub(super) value: String,
}

/// Extracts the settings from these variables.
pub(super) fn read(variables: &[(String, String)]) -> Environment {
    let mut sorted: Vec<_> = variables.iter().filter(|(_, value)| !value.is_empty()).collect();
    sorted.sort();
    let (services, sorted): (Vec<_>, Vec<_>) =
        sorted.into_iter().partition(|(name, value)| describes_a_service(name, value));
    let mut environment = Environment::default();
    for (name, value) in sorted.iter().filter(|(name, _)| !NOT_SETTINGS.contains(&name.as_str())) {
        let Some(rest) = name.strip_prefix("KAFKA_").filter(|rest| !rest.is_empty()) else {
            continue;
        };
        environment.take(name, property_name(rest), value);
        if let Some(key) = rest.strip_prefix("CFG_").map(property_name) {
            environment.unapplied.push(Variable { name: name.clone(), key, value: value.clone() });
        }
    }
    for (name, value) in &sorted {
        if name == "CLUSTER_ID" || name == "KAFKA_CLUSTER_ID" {
            environment.take(name, "ottla.cluster.id".to_owned(), value);
        } else if let Some(path) = jaas_file(value).filter(|_| name == "KAFKA_OPTS") {
            environment.take(name, "ottla.jaas.file".to_owned(), path);
        }
    }
    for (name, value) in &sorted {
        if let Some(rest) = name.strip_prefix("OTTLA_").filter(|rest| !rest.is_empty()) {
            environment.take(name, own_name(rest), value);
        }
    }
    if !services.is_empty() {
        let names: Vec<&str> = services.iter().map(|(name, _)| name.as_str()).collect();
        environment.notices.push(Notice::Noted {
            key: names.join(", "),
            said: "a service variable set by Kubernetes or Docker; no effect.",
        });
    }
    environment
}

impl Environment {
    /// Adds the setting from an environment variable. If Ottla does not act on the key directly and
    /// the value is invalid for that key, the variable is assumed to belong to another program, and
    /// is ignored with a notice. A key that asks for security that Ottla lacks is never ignored, so
    /// that validation can reject it.
    fn take(&mut self, variable: &str, key: String, value: &str) {
        let definition = definition_of(&key).map(|(_, definition)| definition);
        let foreign = definition.is_some_and(|definition| {
            definition.standing != Standing::Honoured
                && !definition.is_unsupported_protection()
                && definition.parse_as(&key, value).is_err()
        });
        if foreign {
            self.notices.push(Notice::Noted {
                key: format!("{key} ({variable} in the environment)"),
                said: "invalid value for this key; ignored, as it seems meant for another program.",
            });
        } else {
            self.settings.push((key, value.to_owned()));
        }
    }
}

/// The JAAS file that these options of the JVM name. As in Java, the last one counts, and it may be
/// a `file:` URL or follow a second `=`.
#[doc(hidden)]
#[must_use]
pub fn jaas_file(options: &str) -> Option<&str> {
    const QUOTES: [char; 2] = ['"', '\''];
    let path = options.split_whitespace().rev().find_map(|option| {
        option.trim_start_matches(QUOTES).strip_prefix("-Djava.security.auth.login.config=")
    })?;
    let path = path.trim_start_matches('=').trim_matches(QUOTES);
    let path = path.strip_prefix("file://").or_else(|| path.strip_prefix("file:")).unwrap_or(path);
    Some(path).filter(|path| !path.is_empty())
}

/// Whether Kubernetes sets this variable to describe a service (`KAFKA_SERVICE_HOST`,
/// `KAFKA_PORT_9092_TCP_ADDR`), or Docker to describe a linked container.
fn describes_a_service(name: &str, value: &str) -> bool {
    if !name.starts_with("KAFKA") && !name.starts_with("OTTLA") {
        return false;
    }
    let address = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    let service = name.ends_with("_SERVICE_HOST") || name.contains("_SERVICE_PORT");
    (address && name.contains("_PORT")) || service || names_a_port(name)
}

/// Whether a name has a part such as `_PORT_9092_TCP`.
fn names_a_port(name: &str) -> bool {
    name.match_indices("_PORT_").any(|(at, found)| {
        let rest = &name[at + found.len()..];
        let mut words = rest.split('_');
        let number = words.next().is_some_and(|word| word.parse::<u16>().is_ok());
        number && matches!(words.next(), Some("TCP" | "UDP" | "SCTP"))
    })
}

/// Converts a variable name, without its prefix, to a lower-case property name: `_` becomes a dot,
/// `__` an underscore, and `___` a hyphen.
fn property_name(rest: &str) -> String {
    rest.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_")
}

/// Maps the variable `OTTLA_X` to the key `ottla.x`, or to Kafka's key `x` if that exists and
/// `ottla.x` does not.
fn own_name(rest: &str) -> String {
    let name = property_name(rest);
    let own = format!("ottla.{name}");
    if definition_of(&own).is_none() && definition_of(&name).is_some() { name } else { own }
}
