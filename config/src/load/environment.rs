//! Variables that each stand for one setting. In rising precedence: `KAFKA_CFG_*` as in Bitnami's
//! container image, `KAFKA_*` as in Apache's and Confluent's, and `OTTLA_*`.
//!
//! Other software sets variables with these names too: Kubernetes and Docker do for a service
//! called `kafka`, and sidecar programs for their client settings. A variable that is not clearly
//! meant for the broker causes a notice and never fails startup.

use super::notice::Notice;
use super::{bitnami, container, jvm, misspelling};
use crate::definition::Standing;
use crate::files::unescape;
use crate::layers::{Source, Variable};
use crate::placeholder;
use crate::settings::definition_of;
use crate::values::Layer;

/// The variables that hold the cluster id.
const CLUSTER_IDS: [&str; 3] = ["CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"];

/// The address that `docker run -p 9092:9092` opens. Ottla's image implies this variable.
const IMAGE_DEFAULT: (&str, &str) = ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://localhost:9092");

/// Keys that an empty variable does not clear. Compose turns an undefined `${NAME}` into an empty
/// value, which must not turn access control off.
const NEVER_CLEARED: [&str; 2] = ["authorizer.class.name", "listener.security.protocol.map"];

/// Variables of Kafka's image and scripts that are not settings.
const NOT_SETTINGS: [&str; 18] = [
    "KAFKA_CLASSPATH",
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
    /// The settings, in rising precedence.
    pub(super) settings: Vec<Variable>,
    /// Notices about variables that look like settings but are not.
    pub(super) notices: Vec<Notice>,
}

/// Extracts the settings from these variables. `file` holds those of the property file, and
/// `overrides` the arguments of `--override`.
pub(super) fn read(
    variables: &[(String, String)],
    file: &Source,
    overrides: &[String],
) -> Environment {
    let implied = implies_image_default(variables, file)
        .then(|| (IMAGE_DEFAULT.0.to_owned(), IMAGE_DEFAULT.1.to_owned()));
    let given = variables.iter().filter(|(name, _)| name != container::IMAGE_MARKER);
    let mut sorted: Vec<_> = given.chain(&implied).collect();
    sorted.sort_by_key(|(name, _)| (!name.starts_with(bitnami::PREFIX), name));
    if overrules_image_default(variables) {
        sorted.retain(|(name, value)| (name.as_str(), value.as_str()) != IMAGE_DEFAULT);
    }
    let texts = variables.iter().map(|(_, text)| text).chain(overrides).map(String::as_str);
    let texts = texts.chain(file.iter().map(|(_, (text, _))| text));
    let placeholders = texts.flat_map(|text| {
        std::iter::successors(placeholder::find(text), |it| placeholder::find(it.after))
    });
    // An unknown variable that a value refers to is no setting.
    for used in placeholders.filter(|it| it.path.is_empty() && is_unknown(it.key)) {
        sorted.retain(|(name, _)| name != used.key);
    }
    let (services, mut sorted): (Vec<_>, Vec<_>) =
        sorted.into_iter().partition(|(name, value)| describes_a_service(name, value));
    let mut environment = Environment::default();
    for (name, value) in &sorted {
        if let Some(key) = kafka_name(name).filter(|key| !value.is_empty() || clears(key, file)) {
            environment.take(name, key, &unescape(value));
        }
    }
    sorted.retain(|(_, value)| !value.is_empty());
    for (name, value) in sorted.iter().filter(|(name, _)| CLUSTER_IDS.contains(&name.as_str())) {
        environment.take(name, "ottla.cluster.id".to_owned(), value);
    }
    for (name, options) in jvm::options(variables) {
        if let Some(path) = jvm::jaas_file(options) {
            environment.take(name, "ottla.jaas.file".to_owned(), path);
        }
    }
    for (name, value) in &sorted {
        if let Some(rest) = name.strip_prefix("OTTLA_").filter(|rest| !rest.is_empty()) {
            let key = own_name(rest);
            if definition_of(&key).is_some() || misspelling::is_meant_as_setting(&key) {
                environment.take(name, key, value);
            } else {
                let layer = Layer::Environment;
                environment.notices.push(Notice::Unknown { key, layer, like: None });
            }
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
            let is_obvious = variable.split_once('_').is_some_and(|it| property_name(it.1) == key);
            let name = (!is_obvious).then(|| variable.to_owned());
            self.settings.push(Variable { name, key, value: value.to_owned() });
        }
    }
}

/// Whether a variable is named like a setting, but there is no such key.
fn is_unknown(name: &str) -> bool {
    let key = name.strip_prefix("OTTLA_").map(own_name).or_else(|| kafka_name(name));
    key.is_some_and(|key| definition_of(&key).is_none())
}

/// Whether this is Ottla's image, and neither a variable nor the file gives clients an address.
fn implies_image_default(variables: &[(String, String)], file: &Source) -> bool {
    let is_default =
        |one: &str| matches!(one.trim(), "PLAINTEXT://:9092" | "PLAINTEXT://0.0.0.0:9092");
    let address_keys = ["advertised.listeners", "advertised.host.name", "advertised.port"];
    container::is_ottla_image(variables)
        && variables.iter().all(|(name, _)| name != IMAGE_DEFAULT.0)
        && address_keys.iter().all(|key| file.get(key).is_none())
        && file.get("listeners").is_none_or(|(list, _)| list.split(',').any(is_default))
}

/// Whether the variables describe a node to which [`IMAGE_DEFAULT`] does not apply.
fn overrules_image_default(variables: &[(String, String)]) -> bool {
    variables.iter().any(|(name, value)| match name.as_str() {
        "KAFKA_CFG_ADVERTISED_LISTENERS" => !value.is_empty(),
        "KAFKA_PROCESS_ROLES" | "KAFKA_CFG_PROCESS_ROLES" => value.trim() == "controller",
        _ => false,
    })
}

/// Whether an empty variable sets `key` to the empty value. It counts as unset if that value is
/// invalid, or if there is nothing to clear.
fn clears(key: &str, file: &Source) -> bool {
    definition_of(key).is_some_and(|(listener, definition)| {
        let has_value = listener.is_some()
            || file.get(key).is_some()
            || definition.default.is_some_and(|text| !text.is_empty());
        let is_exempt = NEVER_CLEARED.contains(&key) || key.starts_with("ottla.");
        has_value && definition.parse("").is_ok() && !is_exempt
    })
}

/// The key that a `KAFKA_*` variable sets, if it is a setting.
pub(super) fn kafka_name(name: &str) -> Option<String> {
    let rest = name.strip_prefix(bitnami::PREFIX).or_else(|| name.strip_prefix("KAFKA_"))?;
    let is_other = NOT_SETTINGS.contains(&name)
        || CLUSTER_IDS.contains(&name)
        || container::names_secret_file(name)
        || bitnami::is_own(name);
    if rest.is_empty() || is_other {
        return None;
    }
    // Bitnami's image keeps the underscore in these two listener names.
    let key = property_name(rest);
    let joined =
        key.replace(".sasl.ssl.", ".sasl_ssl.").replace(".sasl.plaintext.", ".sasl_plaintext.");
    Some(if definition_of(&joined).is_some() { joined } else { key })
}

/// Whether Kubernetes sets this variable to describe a service (`KAFKA_SERVICE_HOST`,
/// `KAFKA_PORT_9092_TCP_ADDR`), or Docker to describe a linked container.
fn describes_a_service(name: &str, value: &str) -> bool {
    if !name.starts_with("KAFKA") && !name.starts_with("OTTLA") {
        return false;
    }
    let address = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    let service = name.ends_with("_SERVICE_HOST") || name.contains("_SERVICE_PORT");
    let is_linked = name.starts_with("OTTLA_ENV_");
    (address && name.contains("_PORT")) || service || is_linked || names_a_port(name)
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
