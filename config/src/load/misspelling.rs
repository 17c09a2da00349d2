//! Finds the keys that stop a start because they are probably misspelt: those with Ottla's prefix
//! that it does not know, and those that are one edit from a known key that is not set.
//!
//! Other unknown keys may belong to a plug-in or to another distribution of Kafka.

use super::notice::suggest_key;
use super::providers::is_provider_key;
use crate::definition::Scope;
use crate::error::SettingError;
use crate::settings::definition_of;
use crate::table;
use crate::values::{Layer, Values};

const OWN_PREFIX: &str = "ottla.";
const LISTENER_PREFIX: &str = "listener.name";

/// Keys of Kafka 0.7, and one of ZooKeeper's client.
const REAL_KEYS: [&str; 3] = ["brokerid", "hostname", "zookeeper.ssl.ciphersuites"];

/// The keys of variables that Bitnami's image knows, or that start scripts commonly set.
const REAL_VARIABLES: [&str; 8] = [
    "broker.ids",
    "broker.ip",
    "log.retention.check.intervals.ms",
    "logs.dir",
    "logs.dirs",
    "metrics.reporters",
    "node.ip",
    "ports",
];

/// Keys of which either may be set.
const ALTERNATIVES: [[&str; 2]; 3] = [
    ["advertised.host.name", "advertised.listeners"],
    ["broker.id", "node.id"],
    ["log.dir", "log.dirs"],
];

/// An error for each misspelt key among the static settings.
pub(super) fn errors(values: &Values) -> impl Iterator<Item = SettingError> {
    let keys = values.fixed().map(|(key, _)| key).filter(|key| is_misspelt(values, key));
    keys.map(|key| SettingError::Unknown { scope: "broker", key: key.to_owned() })
}

pub(super) fn is_misspelt(values: &Values, key: &str) -> bool {
    let is_variable = values.given(key).is_some_and(|(_, layer)| layer == Layer::Environment);
    let is_real = definition_of(key).is_some()
        || is_provider_key(key)
        || REAL_KEYS.contains(&key)
        || is_variable && REAL_VARIABLES.contains(&key)
        // ZooKeeper's client has many of Kafka's keys in camel case.
        || key.starts_with("zookeeper.ssl.") && key.contains(char::is_uppercase);
    let is_written = |key: &str| values.given(key).is_some() && values.causes(key).is_empty();
    let is_set = |key: &String| {
        let pair = ALTERNATIVES.into_iter().find(|pair| pair.contains(&key.as_str()));
        is_written(key) || pair.into_iter().flatten().any(is_written)
    };
    let is_slip = || {
        let near = [near_keys(key), near_keys(&dotted(key))].concat();
        !near.is_empty() && !near.iter().any(is_set)
    };
    !is_real && (dotted(key).starts_with(OWN_PREFIX) || is_slip())
}

/// Whether the unknown `key` of an `OTTLA_*` variable was meant as a setting. Scripts also have
/// variables such as `OTTLA_BIN` and `OTTLA_VERSION`.
pub(super) fn is_meant_as_setting(key: &str) -> bool {
    let own = table::definitions().filter_map(|it| it.name.strip_prefix(OWN_PREFIX));
    let mut subjects = own.filter_map(|name| name.split('.').next());
    subjects.any(|subject| key.split('.').any(|word| word == subject)) || likely_key(key).is_some()
}

/// The broker key that a `key` which is about to be set dynamically is probably a typo of.
#[must_use]
pub fn meant_broker_key(key: &str) -> Option<String> {
    let is_unknown = definition_of(key).is_none() && !is_provider_key(key);
    let is_suspect = || key.starts_with(OWN_PREFIX) || !near_keys(key).is_empty();
    (is_unknown && is_suspect()).then(|| likely_key(key))?
}

/// What to do about a misspelt key.
pub(crate) fn advice(key: &str) -> String {
    let holders = [(Scope::Topic, "topic"), (Scope::Group, "group")];
    match holders.into_iter().find(|(scope, _)| table::lookup(*scope, key).is_some()) {
        Some((_, holder)) => format!("set it on a {holder}, with ottla configs"),
        None => match likely_key(key) {
            Some(likely) => format!("did you mean {likely}?"),
            None => "remove it, or look up its name with ottla config --all".to_owned(),
        },
    }
}

/// The known key that `key` was probably meant to be. Ottla's prefix may be one too many.
fn likely_key(key: &str) -> Option<String> {
    let own = dotted(key);
    let spellings = [Some(key), Some(own.as_str()), own.strip_prefix(OWN_PREFIX)];
    let mut near = spellings.into_iter().flatten().flat_map(near_keys);
    near.next().or_else(|| suggest_key(&own).map(str::to_owned))
}

/// Undoes the spelling of a variable or an option.
#[must_use]
pub fn dotted(key: &str) -> String {
    key.to_lowercase().replace(['_', '-'], ".")
}

/// The edits from `key` to `name`, if they are at most `limit`. An edit adds, drops or replaces a
/// character, or swaps two.
#[must_use]
pub fn edits_within(key: &str, name: &str, limit: usize) -> Option<usize> {
    let is_comparable = key.chars().count().abs_diff(name.chars().count()) <= limit;
    is_comparable.then(|| strsim::osa_distance(key, name)).filter(|edits| *edits <= limit)
}

/// The known keys that differ from `key` in case, and in at most one edit.
fn near_keys(key: &str) -> Vec<String> {
    let key = key.to_lowercase();
    let near = |rest, limit| {
        let names = table::definitions().map(|definition| definition.name);
        names.filter(move |name| edits_within(rest, name, limit).is_some())
    };
    let mut found = Vec::from_iter(near(&key, 1).map(str::to_owned));
    for (head, tail) in key.match_indices('.').take(3).map(|(at, _)| key.split_at(at)) {
        let Some(edits) = edits_within(head, LISTENER_PREFIX, 1) else { continue };
        // Any word can be the name of a listener or a mechanism, so an edit there proves nothing.
        for (end, _) in tail.match_indices('.').skip(1).take(2) {
            let (names, rest) = tail.split_at(end + 1);
            found.extend(near(rest, 1 - edits).map(|it| format!("{LISTENER_PREFIX}{names}{it}")));
        }
    }
    found.sort_by_key(|it| *it != key);
    found
}

#[cfg(test)]
mod tests {
    use crate::{Settings, Sources};

    /// The refusal of these settings. Those that begin with `$` are variables.
    fn refusal(settings: &str) -> Option<String> {
        let mut sources = Sources::default();
        for setting in settings.split(' ') {
            let (key, value) = setting.split_once('=').unwrap_or((setting, "1"));
            match key.strip_prefix('$') {
                Some(name) => sources.environment.push((name.to_owned(), value.to_owned())),
                None => sources.overrides.push(format!("{key}={value}")),
            }
        }
        let loaded = Settings::load(&sources).unwrap();
        loaded.settings.check_spelling().err().map(|error| error.to_string())
    }

    #[test]
    fn a_misspelt_key_is_refused_with_the_likely_one() {
        for (settings, advice) in [
            ("ottla.backup.enabled", "mean ottla.backup.enable?"),
            ("ottla.backup.enabled ottla.backup.enable=false", "mean ottla.backup.enable?"),
            ("otla.backup.enable", "mean ottla.backup.enable?"),
            ("OTTLA_BACKUP_ENABLE", "mean ottla.backup.enable?"),
            ("$OTTLA_BAKUP_ENABLED", "mean ottla.backup.enable?"),
            ("$OTTLA_ENABLE_BACKUP", "ottla config --all"),
            ("$OTTLA_NUM_PARTITION", "mean num.partitions?"),
            ("$KAFKA_OTTLA_NONSENSE", "ottla config --all"),
            ("ottla.num.partitions", "mean num.partitions?"),
            ("ottla.backup.exclude", "on a topic"),
            ("$KAFKA_CFG_AUTHORISER_CLASS_NAME", "mean authorizer.class.name?"),
            ("authorizer_class_name", "mean authorizer.class.name?"),
            ("min.insync.replcias", "mean min.insync.replicas?"),
            ("ssl.clientAuth", "mean ssl.client.auth?"),
            ("logs.dirs", "mean log.dirs?"),
            ("zookeeper.conect", "mean zookeeper.connect?"),
            ("listener advertised.listeners=PLAINTEXT://a:1", "mean listeners?"),
            ("listener.name.a_b.ssl.client.aut", "mean listener.name.a_b.ssl.client.auth?"),
            ("listeners.name.a.ssl.client.auth", "mean listener.name.a.ssl.client.auth?"),
            ("listenername.a.ssl.client.auth", "mean listener.name.a.ssl.client.auth?"),
            ("listener.name.a.plain.sasl.jas.config", "a.plain.sasl.jaas.config?"),
        ] {
            let refusal = refusal(settings).unwrap_or_default();
            assert!(refusal.contains(advice), "{settings}: {refusal}");
        }
    }

    #[test]
    fn a_variable_that_a_value_refers_to_is_no_setting() {
        let provider = "config.providers=env config.providers.env.class=\
                        org.apache.kafka.common.config.provider.EnvVarConfigProvider";
        for settings in [
            "$OTTLA_HTTP_PASSWORD ssl.keystore.password=${env:OTTLA_HTTP_PASSWORD}",
            "$KAFKA_BROKER_RACKS $KAFKA_BROKER_RACK=a${env:KAFKA_BROKER_RACKS}",
        ] {
            assert_eq!(refusal(&format!("{provider} {settings}")), None, "{settings}");
        }
        assert!(refusal(&format!("{provider} $OTTLA_HTTP_PASSWORD")).is_some());
    }

    #[test]
    fn the_keys_and_variables_of_other_programs_are_accepted() {
        for settings in [
            "num.partition num.partitions",
            "logs.dir log.dirs",
            "brokerid hostname zookeeper.ssl.keyStore.location",
            "confluent.balancer.enable listener.name.a.confluent.license opa.authorizer.url",
            "listener.name.a.confluent.metadata.ssl.protocol",
            "$KAFKA_LOGS_DIRS $KAFKA_NODE_IP $KAFKA_PORTS $KAFKA_HOSTNAME $KAFKA_BROKER",
            "$KAFKA_LOGS_DIR",
            "$KAFKA_ADVERTISED_HOSTNAME $KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://a:1",
            "$OTTLA_BIN $OTTLA_VERSION $OTTLA_HOME $OTTLA_TEST_SEEDS $OTTLA_ENV_OTTLA_LOG_LEVEL",
            "$OTTLA_PORT=tcp://a:1 $OTTLA_HTTP_SERVICE_HOST $OTTLA_SERVICE_PORT_METRICS",
            "$OTTLA_METRICS_PORT=tcp://a:1 $OTTLA_HTTP_PORT_8081_TCP_PROTO=tcp",
        ] {
            assert_eq!(refusal(settings), None, "{settings}");
        }
    }
}
