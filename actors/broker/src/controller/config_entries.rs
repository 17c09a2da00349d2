//! Lists the effective value and the synonyms of each setting of a resource, for the
//! DescribeConfigs and CreateTopics responses.

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::{
    Definition, Holder, Kind, Layer, SchemaRules, Scope, Settings, Standing, inherited_value,
    is_queue_extension,
};
use ottla_metadata::DEFAULT_MIN_ISR;
use ottla_runtime::{LOGGERS, ROOT_LOGGER, log_levels};

/// Kafka's codes for the source of a value (`ConfigEntry.ConfigSource`).
pub(crate) mod source {
    pub(crate) const DYNAMIC_TOPIC: i8 = 1;
    pub(crate) const DYNAMIC_BROKER: i8 = 2;
    pub(crate) const DYNAMIC_DEFAULT_BROKER: i8 = 3;
    pub(crate) const STATIC_BROKER: i8 = 4;
    pub(crate) const DEFAULT: i8 = 5;
    pub(crate) const DYNAMIC_BROKER_LOGGER: i8 = 6;
    pub(crate) const DYNAMIC_CLIENT_METRICS: i8 = 7;
    pub(crate) const DYNAMIC_GROUP: i8 = 8;
}

/// The value that one source gives a key; Kafka calls it a synonym.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Synonym {
    pub(crate) name: String,
    pub(crate) value: Option<String>,
    pub(crate) source: i8,
}

/// One setting of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) value: Option<String>,
    pub(crate) read_only: bool,
    pub(crate) source: i8,
    pub(crate) sensitive: bool,
    /// The layers that have a value, the effective one first.
    pub(crate) layers: Vec<Synonym>,
    pub(crate) kind: i8,
    pub(crate) doc: &'static str,
}

impl Entry {
    /// This entry with its value as the only layer, for a default that depends on the cluster.
    pub(crate) fn with_only_source(self, source: i8) -> Self {
        let layer = Synonym { name: self.name.clone(), value: self.value.clone(), source };
        Self { source, layers: vec![layer], ..self }
    }
}

/// Groups of keys that configure the same thing in different units, highest precedence first
/// (`DynamicBrokerConfig.brokerConfigSynonyms`).
const UNIT_SYNONYMS: [&[&str]; 4] = [
    &["log.roll.ms", "log.roll.hours"],
    &["log.roll.jitter.ms", "log.roll.jitter.hours"],
    &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
    &["log.retention.ms", "log.retention.minutes", "log.retention.hours"],
];

fn source_of(layer: Layer) -> i8 {
    match layer {
        Layer::DynamicBroker => source::DYNAMIC_BROKER,
        Layer::DynamicDefaultBroker => source::DYNAMIC_DEFAULT_BROKER,
        Layer::File | Layer::Environment | Layer::Override => source::STATIC_BROKER,
        Layer::Default => source::DEFAULT,
    }
}

/// How a layer shows a stored text that does not apply. The entry itself has the value that does,
/// so that a tool which writes descriptions back activates nothing.
fn as_inactive(text: &str) -> String {
    format!("{text} (inactive)")
}

/// The layer of a topic's or group's own value of a key, and that value if it applies.
fn own_layer(
    holder: Holder,
    overrides: &BTreeMap<String, String>,
    key: &str,
    source: i8,
) -> (Option<Synonym>, Option<String>) {
    let Some(text) = overrides.get(key) else { return (None, None) };
    let applies = !holder.remark(key, text).is_some_and(|it| it.is_inactive());
    let value = Some(if applies { text.clone() } else { as_inactive(text) });
    (Some(Synonym { name: key.to_owned(), value, source }), applies.then(|| text.clone()))
}

/// The entry of an unknown key. It may hold a secret, so its `layers` have no values.
fn unknown_entry(name: &str, layers: Vec<Synonym>) -> Entry {
    Entry {
        name: name.to_owned(),
        value: None,
        read_only: true,
        source: layers.first().map_or(source::DEFAULT, |layer| layer.source),
        sensitive: true,
        layers,
        kind: 0,
        doc: "",
    }
}

/// The layers of the broker key `name`. As in Kafka, the list starts at the key's own first layer,
/// even if a synonym in another unit takes precedence.
fn broker_layers(settings: &Settings, name: &str, sensitive: bool) -> Vec<Synonym> {
    let own = [name];
    let family = UNIT_SYNONYMS.iter().find(|family| family.contains(&name));
    let names: &[&str] = family.copied().unwrap_or(&own);
    let sources = [
        source::DYNAMIC_BROKER,
        source::DYNAMIC_DEFAULT_BROKER,
        source::STATIC_BROKER,
        source::DEFAULT,
    ];
    let at = |wanted: i8, name: &str| -> Option<String> {
        if wanted == source::DEFAULT {
            return settings.values().default_of(name).map(str::to_owned);
        }
        let chain = settings.values().chain(name);
        let found = chain.into_iter().find(|(_, layer)| source_of(*layer) == wanted);
        found.map(|(text, _)| text.to_owned()).or_else(|| {
            let layers = [Layer::DynamicBroker, Layer::DynamicDefaultBroker];
            let layer = layers.into_iter().find(|layer| source_of(*layer) == wanted)?;
            settings.values().inactive(name, layer).map(as_inactive)
        })
    };
    let layers = sources.into_iter().flat_map(|source| {
        names.iter().filter_map(move |name| Some((source, *name, at(source, name)?)))
    });
    layers
        .map(|(source, name, value)| Synonym {
            name: name.to_owned(),
            value: (!sensitive).then(|| ottla_config::without_credentials(&value).into_owned()),
            source,
        })
        .skip_while(|layer| layer.name != name)
        .collect()
}

/// Keys that Kafka rejects are listed only if set, because tools copy described settings to it.
fn is_listed(key: &str, overrides: &BTreeMap<String, String>) -> bool {
    let is_own = SchemaRules::has_key(key)
        || is_queue_extension(key)
        || [ottla_metadata::BACKUP_EXCLUDE, ottla_config::FSYNC_ENABLE].contains(&key);
    !is_own || overrides.contains_key(key)
}

/// All settings of a topic with these overrides.
pub(crate) fn topic_entries(
    settings: &Settings,
    overrides: &BTreeMap<String, String>,
) -> Vec<Entry> {
    some_topic_entries(settings, overrides, |_| true)
}

/// Like [`topic_entries`], without the work for the known keys that are not wanted.
pub(crate) fn some_topic_entries(
    settings: &Settings,
    overrides: &BTreeMap<String, String>,
    is_wanted: impl Fn(&'static str) -> bool,
) -> Vec<Entry> {
    let keys = ottla_config::topic_definitions().iter().filter(|it| is_wanted(it.name));
    let keys = keys.filter(|it| {
        overrides.contains_key(it.name) || !it.internal && is_listed(it.name, overrides)
    });
    let known = keys.map(|definition| {
        // This default is stored as an override, which tools would try to remove or to copy.
        if definition.name == "min.insync.replicas"
            && let Some(text) = overrides.get(definition.name).filter(|it| *it == DEFAULT_MIN_ISR)
        {
            let entry = entry(definition, Some(text.clone()), false, Vec::new());
            return entry.with_only_source(source::DYNAMIC_DEFAULT_BROKER);
        }
        let (layer, own) =
            own_layer(Holder::Topic, overrides, definition.name, source::DYNAMIC_TOPIC);
        let server = definition.synonyms.first();
        let inherited = server.map(|it| broker_layers(settings, it.name, definition.sensitive()));
        let layers = layer.into_iter().chain(inherited.into_iter().flatten()).collect();
        entry(definition, own.or_else(|| inherited_value(settings, definition)), false, layers)
    });
    let unknown = overrides.keys().filter(|key| ottla_config::topic(key).is_none()).map(|key| {
        let layer = Synonym { name: key.clone(), value: None, source: source::DYNAMIC_TOPIC };
        unknown_entry(key, vec![layer])
    });
    known.chain(unknown).collect()
}

/// The effective settings of a topic with these overrides, without keys that have no value.
#[must_use]
pub fn topic_settings(
    settings: &Settings,
    overrides: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let entries = topic_entries(settings, overrides).into_iter();
    entries.filter_map(|entry| Some((entry.name, entry.value?))).collect()
}

/// Builds an entry whose value is `text` in canonical form, or hidden if it is sensitive.
fn entry(
    definition: &Definition,
    text: Option<String>,
    read_only: bool,
    layers: Vec<Synonym>,
) -> Entry {
    let sensitive = definition.sensitive();
    let value = text.filter(|_| !sensitive).map(|text| {
        let parsed = definition.parse_stored(definition.name, &text);
        parsed.map_or(text, |value| value.to_string())
    });
    Entry {
        name: definition.name.to_owned(),
        value,
        read_only,
        source: layers.first().map_or(source::DEFAULT, |layer| layer.source),
        sensitive,
        layers,
        kind: definition.kind.wire_code(),
        doc: definition.doc,
    }
}

/// This broker's log levels under Kafka's names; empty if they cannot be changed at runtime.
pub(crate) fn logger_entries() -> Vec<Entry> {
    let Some(levels) = log_levels() else { return Vec::new() };
    let names = std::iter::once(ROOT_LOGGER).chain(LOGGERS);
    let entries = names.map(|name| Entry {
        name: name.to_owned(),
        value: Some(levels.level(name).to_ascii_uppercase()),
        read_only: false,
        source: source::DYNAMIC_BROKER_LOGGER,
        sensitive: false,
        layers: Vec::new(),
        kind: Kind::String.wire_code(),
        doc: "",
    });
    entries.collect()
}

fn broker_entry(settings: &Settings, name: &str) -> Entry {
    let Some(definition) = Holder::Broker.definition(name) else {
        return unknown_entry(name, broker_layers(settings, name, true));
    };
    // A key with a listener's prefix has no default of its own.
    let text = settings.get(name).or(definition.default.filter(|_| definition.name == name));
    // A stored `listeners` keeps the listeners that it lacks closed, also if it is invalid.
    let closing =
        settings.values().inactive(name, Layer::DynamicBroker).filter(|_| name == "listeners");
    let text = closing.or(text).map(|it| ottla_config::without_credentials(it).into_owned());
    let layers = broker_layers(settings, name, definition.sensitive());
    Entry { name: name.to_owned(), ..entry(definition, text, definition.refuses_updates(), layers) }
}

/// All settings of this broker: Kafka's keys, and any other key that is configured.
pub(crate) fn broker_entries(settings: &Settings) -> Vec<Entry> {
    let known = ottla_config::definitions().filter(|definition| {
        let current = matches!(definition.standing, Standing::Honoured | Standing::Noted(_));
        // In Kafka these belong to the authorizer, not to the broker.
        let is_foreign =
            ["super.users", "allow.everyone.if.no.acl.found"].contains(&definition.name);
        current && !definition.internal && !is_foreign && !definition.name.starts_with("ottla.")
    });
    let mut names: BTreeSet<&str> = known.map(|definition| definition.name).collect();
    names.extend(settings.values().fixed().map(|(name, _)| name));
    names.extend(settings.values().dynamic_keys());
    names.into_iter().map(|name| broker_entry(settings, name)).collect()
}

/// The dynamic cluster-wide broker defaults.
pub(crate) fn default_broker_entries(
    settings: &Settings,
    cluster: &BTreeMap<String, String>,
) -> Vec<Entry> {
    let one = |(name, value): (&String, &String)| {
        let mut entry = broker_entry(settings, name);
        entry.layers.retain(|layer| layer.source == source::DYNAMIC_DEFAULT_BROKER);
        entry.source = entry.layers.first().map_or(source::DEFAULT, |layer| layer.source);
        let text = match Holder::Cluster.remark(name, value).is_some_and(|it| it.is_inactive()) {
            // What applies instead, but not this broker's own dynamic value.
            true => {
                let fixed = settings.values().fixed().find(|(key, _)| key == name);
                fixed.map(|(_, it)| &*it.text).or_else(|| Holder::Cluster.definition(name)?.default)
            }
            false => Some(value.as_str()),
        };
        entry.value = text.filter(|_| !entry.sensitive).map(str::to_owned);
        entry
    };
    cluster.iter().map(one).collect()
}

/// All settings of a group or a client metrics subscription with these overrides.
pub(crate) fn resource_entries(
    settings: &Settings,
    scope: Scope,
    overrides: &BTreeMap<String, String>,
) -> Vec<Entry> {
    let (holder, own_source) = match scope {
        Scope::Group => (Holder::Group, source::DYNAMIC_GROUP),
        _ => (Holder::ClientMetrics, source::DYNAMIC_CLIENT_METRICS),
    };
    let keys = ottla_config::resource_definitions().iter().filter(|it| it.scope == scope);
    let keys = keys.filter(|it| {
        overrides.contains_key(it.name) || !it.internal && is_listed(it.name, overrides)
    });
    keys.map(|definition| {
        let (layer, own) = own_layer(holder, overrides, definition.name, own_source);
        let below = match (scope, definition.synonyms.first()) {
            (Scope::Group, Some(synonym)) => broker_layers(settings, synonym.name, false),
            (Scope::Group, None) => vec![Synonym {
                name: definition.name.to_owned(),
                value: definition.default.map(str::to_owned),
                source: source::DEFAULT,
            }],
            _ => Vec::new(),
        };
        let layers = layer.into_iter().chain(below).collect();
        let value = own.or_else(|| inherited_value(settings, definition));
        entry(definition, value, false, layers)
    })
    .collect()
}
