//! Implements the controller's config validation and defaults with the settings' definitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use kafka_protocol::error::ResponseError;
use ottla_config::{
    Holder, SchemaRules, Scope, SettingError, Settings, UNCLEAN_ELECTION, Update, check_change,
    lookup,
};
use ottla_metadata::{
    ApiError, ConfigResource, ConfigRules, InternalTopic, MetadataImage, MetadataRecord,
    ResourceType, SAFE_REPLICAS, SERVICE_TOPICS, TopicDefaults, excludes_from_backup,
};
use ottla_wire::base::{BrokerId, TopicName};

use super::profile::{RulesOwner, Verdict};
use super::{AutoTopic, imposed_defaults};
use crate::access::DEAD_LETTER_OWNER;
use crate::partition::MAX_INTERNAL_SEGMENT_BYTES;
use crate::validation::{UNSUPPORTED, Validation};

/// The controller's rules, backed by a node's settings.
#[derive(Clone, Debug, Default)]
pub(crate) struct SettingsRules {
    /// The static settings.
    pub settings: Arc<Settings>,
    /// The effective settings, including the dynamic ones of the current image.
    pub dynamic: Arc<ArcSwap<Settings>>,
    /// The schema validation; `None` before the node exists.
    pub validation: Option<Arc<Validation>>,
    /// Whether one of this node's log directories ignores case.
    pub ignores_case: bool,
    /// The node whose settings these are.
    pub owner: RulesOwner,
}

/// The effective settings of `broker` under `image`. A dynamic setting that conflicts with the
/// static ones is logged and ignored.
#[must_use]
pub(crate) fn settings_under(
    settings: &Settings,
    image: &MetadataImage,
    broker: BrokerId,
) -> Settings {
    let of = |resource| image.config(&resource).cloned().unwrap_or_default();
    let cluster = of(ConfigResource::all_brokers());
    let own = of(ConfigResource::broker(broker));
    let mut imposed = imposed_defaults(settings, image, broker);
    let by_files = image.files_allow_unclean_elections();
    if by_files != settings.unclean_leader_election_enable {
        imposed.insert(UNCLEAN_ELECTION.to_owned(), by_files.to_string());
    }
    settings.with_cluster_defaults(&imposed).with_valid_dynamic(&cluster, &own, |error| {
        tracing::error!(%error, "dynamic settings are invalid for this broker and are ignored");
    })
}

/// The overrides of `topic` on `broker`, which has the effective `settings`. A restored broker
/// opens its logs before it registers, so they include those that its registration will add.
#[must_use]
pub(crate) fn overrides_on(
    settings: &Settings,
    image: &MetadataImage,
    broker: BrokerId,
    topic: &str,
) -> Arc<BTreeMap<String, String>> {
    let own = image.topic_config(topic);
    if !image.awaits_restore_of(broker) || InternalTopic::find(topic).is_some() {
        return own;
    }
    let mut all = ottla_config::restored_topic_defaults(settings, &image.saved_topic_defaults());
    all.extend(Arc::unwrap_or_clone(own));
    Arc::new(all)
}

/// The key whose default is [`default_replicas`].
pub(crate) const REPLICATION_FACTOR: &str = "default.replication.factor";

/// The replication factor of a topic that is created without one, under the effective `settings`.
pub(crate) fn default_replicas(settings: &Settings, image: &MetadataImage) -> usize {
    match settings.values().given(REPLICATION_FACTOR) {
        Some(_) => usize::try_from(settings.default_replication_factor).unwrap_or(0),
        None => image.placeable_brokers().clamp(1, SAFE_REPLICAS),
    }
}

fn refusal(code: ResponseError, error: &SettingError) -> ApiError {
    match error {
        // For conflicting keys, Kafka's message has only the reason, which names them.
        SettingError::Conflict { key, reason, .. } if reason.contains(key.as_str()) => {
            ApiError::new(code, reason.clone())
        }
        other => ApiError::new(code, other.to_string()),
    }
}

fn invalid_config(error: &SettingError) -> ApiError {
    refusal(ResponseError::InvalidConfig, error)
}

fn invalid_request(text: String) -> ApiError {
    ApiError::new(ResponseError::InvalidRequest, text)
}

impl ConfigRules for SettingsRules {
    fn validate(
        &self,
        resource: &ConfigResource,
        settings: &BTreeMap<String, String>,
        existing: &BTreeMap<String, String>,
    ) -> Result<(), ApiError> {
        let effective_settings = self.dynamic.load_full();
        match resource.kind {
            ResourceType::Topic => {
                let values = |it: &_| ottla_config::validate_topic(&effective_settings, it);
                let tiering =
                    |it: &_| ottla_config::validate_tiering(&effective_settings, it, existing);
                let checked = check_change(settings, existing, values)
                    .and_then(|_| check_change(settings, existing, tiering));
                checked.map(drop).map_err(|error| invalid_config(&error))
            }
            ResourceType::Group => validate_group(&effective_settings, settings, existing),
            ResourceType::ClientMetrics => validate_client_metrics(settings),
            ResourceType::Broker | ResourceType::BrokerLogger => {
                let validate =
                    || validate_broker(&self.settings, &resource.name, settings, existing);
                match &self.owner {
                    RulesOwner::Local => validate(),
                    RulesOwner::Recording(verdicts) => {
                        let verdict = Verdict { existing: existing.clone(), result: validate() };
                        let result = verdict.result.clone();
                        verdicts.lock().0.insert(resource.name.clone(), verdict);
                        result
                    }
                    RulesOwner::Remote { verdicts, .. } => {
                        verdicts.0.get(&resource.name).map(|it| it.result.clone()).unwrap_or_else(
                            || {
                                let text = "the settings were changed concurrently: try again";
                                Err(ApiError::new(ResponseError::NotController, text))
                            },
                        )
                    }
                }
            }
        }
    }

    fn check_supported(
        &self,
        image: &MetadataImage,
        resource: &ConfigResource,
        settings: &BTreeMap<String, String>,
    ) -> Result<(), ApiError> {
        if resource.kind == ResourceType::Topic {
            check_tiering(&self.settings, image, &resource.name, settings)?;
            check_exclusion(&resource.name, settings)?;
        }
        let reason = match SchemaRules::of(settings) {
            Some(_) if self.lacks_schema_validation() => UNSUPPORTED,
            Some(_) if resource.name == "_schemas" => "the registry's own records have no schema",
            _ => return Ok(()),
        };
        Err(ApiError::new(ResponseError::InvalidConfig, reason))
    }

    fn ignores_case(&self) -> bool {
        self.ignores_case
    }
}

/// The rules of tiered storage that depend on the topic and the cluster.
fn check_tiering(
    settings: &Settings,
    image: &MetadataImage,
    topic: &str,
    wanted: &BTreeMap<String, String>,
) -> Result<(), ApiError> {
    if image.asks_for_tiering(topic) {
        if settings.is_tiering_enabled() || image.has_tiered_logs() {
            let checked = ottla_config::validate_tiered_topic(settings, wanted);
            checked.map_err(|error| invalid_config(&error))?;
        }
    } else if ottla_config::TieringConfig::of(settings, wanted).copies
        && InternalTopic::find(topic).is_some()
    {
        let reason = "an internal topic cannot be tiered";
        return Err(ApiError::new(ResponseError::InvalidConfig, reason));
    }
    Ok(())
}

/// The rules for leaving a topic out of the backup.
fn check_exclusion(topic: &str, wanted: &BTreeMap<String, String>) -> Result<(), ApiError> {
    if !excludes_from_backup(wanted) {
        return Ok(());
    }
    let reason = if InternalTopic::find(topic).is_some() || SERVICE_TOPICS.contains(&topic) {
        "an internal topic cannot be left out of the backup"
    } else if Holder::Topic.is_on(wanted, "remote.storage.enable") {
        "a tiered topic cannot be left out of the backup, because both use the same objects"
    } else {
        return Ok(());
    };
    Err(ApiError::new(ResponseError::InvalidConfig, reason))
}

fn internal_setting(settings: &Settings, topic: &InternalTopic, suffix: &str) -> i32 {
    let value = settings.get(&topic.setting(suffix)).and_then(|text| text.trim().parse().ok());
    value.expect("the settings of internal topics are validated numbers with defaults")
}

impl SettingsRules {
    /// Whether the node was built without the validation of schemas.
    pub(super) fn lacks_schema_validation(&self) -> bool {
        match self.owner {
            RulesOwner::Remote { lacks_schema_validation, .. } => lacks_schema_validation,
            _ => self.validation.as_ref().is_some_and(|it| it.is_unsupported()),
        }
    }

    /// The defaults for what a request leaves unspecified.
    pub(super) fn topic_defaults(
        &self,
        image: &MetadataImage,
        awaits_brokers: bool,
    ) -> TopicDefaults {
        let settings = self.dynamic.load_full();
        let is_known = !awaits_brokers || settings.values().given(REPLICATION_FACTOR).is_some();
        let replicas = i16::try_from(default_replicas(&settings, image)).unwrap_or(i16::MAX);
        TopicDefaults {
            partitions: settings.num_partitions,
            replication_factor: is_known.then_some(replicas),
        }
    }

    /// The records that keep the topics' settings as they were at the restore point, if `broker`
    /// is about to register for the first time since a restore.
    pub(super) fn keep_restored_settings(
        &self,
        image: &MetadataImage,
        broker: BrokerId,
    ) -> Vec<MetadataRecord> {
        let hosts_replicas = image.broker(broker).is_some_and(|it| it.has_broker_role());
        if !hosts_replicas || !image.awaits_restore_of(broker) {
            return Vec::new();
        }
        let settings = match self.owner {
            RulesOwner::Remote { .. } => Settings::clone(&self.settings),
            // A single broker registers before its dynamic settings are in effect.
            _ => settings_under(&self.settings, image, broker),
        };
        let kept = ottla_config::restored_topic_defaults(&settings, &image.saved_topic_defaults());
        let records = image.override_topic_defaults(&kept);
        if !records.is_empty() {
            tracing::warn!(
                %broker,
                settings = ?kept,
                "this broker has other topic defaults than the restore point: existing topics keep \
                 the saved values as overrides"
            );
        }
        records
    }

    /// How `name` is created automatically.
    pub(super) fn auto_topic(&self, image: &MetadataImage, name: &TopicName) -> AutoTopic {
        let settings = self.dynamic.load_full();
        let Some(topic) = InternalTopic::find(name) else {
            return AutoTopic { partitions: -1, replication_factor: -1, configs: Vec::new() };
        };
        let number = |suffix| internal_setting(&settings, topic, suffix);
        let setting = |key: &str, value: &dyn ToString| (key.to_owned(), value.to_string());
        let mut configs: Vec<_> =
            topic.configs.iter().map(|(key, value)| setting(key, value)).collect();
        let segment_bytes = number("segment.bytes").min(MAX_INTERNAL_SEGMENT_BYTES.cast_signed());
        configs.push(setting("segment.bytes", &segment_bytes));
        if topic.has_min_isr {
            // A partition caps this at its replica count, so it takes effect as it grows.
            configs.push(setting("min.insync.replicas", &number("min.isr")));
            configs.push(setting("unclean.leader.election.enable", &false));
        }
        // Brokers that register later are added then.
        let brokers = image.placeable_brokers();
        let configured = i16::try_from(number("replication.factor")).unwrap_or(i16::MAX);
        let replication_factor = Settings::internal_replication_factor(configured, brokers);
        AutoTopic { partitions: number("num.partitions"), replication_factor, configs }
    }

    /// `min.insync.replicas` of a new cluster.
    pub(super) fn min_insync_replicas(&self) -> i32 {
        self.settings.min_insync_replicas
    }

    /// `ottla.metadata.level.auto.upgrade`.
    pub(super) fn auto_upgrades_level(&self) -> bool {
        self.dynamic.load().ottla_metadata_level_auto_upgrade
    }

    /// The configured replication factor of a coordinator's topic.
    pub(super) fn internal_replicas(&self, topic: &InternalTopic) -> usize {
        usize::try_from(internal_setting(&self.settings, topic, "replication.factor")).unwrap_or(1)
    }

    /// The name of the controller listener; `None` on a standalone node.
    pub(super) fn controller_listener(&self) -> Option<&str> {
        self.settings.quorum.as_ref().map(|quorum| quorum.name.as_str())
    }

    /// `unclean.leader.election.enable` of a cluster that is taken over.
    pub(super) fn unclean_election_enabled(&self) -> bool {
        self.settings.unclean_leader_election_enable
    }
}

/// Runs the checks of Kafka's `DynamicBrokerConfig.validate`, in the same order. An unknown key is
/// accepted, because it may configure a plug-in.
fn validate_broker(
    static_settings: &Settings,
    broker: &str,
    settings: &BTreeMap<String, String>,
    existing: &BTreeMap<String, String>,
) -> Result<(), ApiError> {
    let changed = settings.iter().filter(|(key, value)| existing.get(*key) != Some(value));
    let known: Vec<_> = changed
        .filter_map(|(key, value)| Some((key.as_str(), value, Holder::Broker.definition(key)?)))
        .collect();
    let named = |update| -> Vec<&str> {
        known.iter().filter(|(_, _, it)| it.update == update).map(|(key, _, _)| *key).collect()
    };
    // These values also stop the broker from starting, so a restart is the wrong advice.
    for (key, value, _) in known.iter().filter(|(.., it)| it.is_unsupported_protection()) {
        let alone = Settings::with([(*key, value.as_str())]);
        alone.map_err(|error| refusal(ResponseError::InvalidRequest, &error))?;
    }
    let read_only = known.iter().filter(|(.., it)| it.refuses_updates());
    let read_only: Vec<_> = read_only.map(|(key, ..)| *key).collect();
    if !read_only.is_empty() {
        let keys = read_only.join(", ");
        return Err(invalid_request(format!("changing {keys} requires a restart")));
    }
    for (key, value, definition) in &known {
        let parsed = definition.parse_stored(key, value);
        parsed.map_err(|error| refusal(ResponseError::InvalidRequest, &error))?;
    }
    // A listener that stayed open after its removal would be an unnoticed way in.
    if let Some((key, ..)) = known.iter().find(|(key, value, _)| {
        ["listeners", "listener.security.protocol.map"].contains(key)
            && static_settings.get(key) != Some(value.as_str())
            && !broker.is_empty()
    }) {
        return Err(invalid_request(format!(
            "changing {key} requires a restart: set it in the broker's configuration"
        )));
    }
    let per_broker = named(Update::PerBroker);
    if broker.is_empty() && !per_broker.is_empty() {
        let keys = per_broker.join(", ");
        return Err(invalid_request(format!(
            "can only be set per broker, not cluster-wide: {keys}"
        )));
    }
    let nothing = BTreeMap::new();
    let check = |wanted: &BTreeMap<_, _>| match broker.is_empty() {
        true => static_settings.check_dynamic(wanted, &nothing),
        false => static_settings.check_dynamic(&nothing, wanted),
    };
    let combined = check_change(settings, existing, check)
        .map_err(|error| refusal(ResponseError::InvalidRequest, &error))?
        .unwrap_or_else(|| static_settings.with_valid_dynamic(&nothing, settings, |_| {}));
    // The controller knows no paths, and tells a fully cordoned broker by their number.
    if let Some((key, dirs, _)) =
        known.iter().find(|(key, ..)| *key == ottla_metadata::CORDONED_LOG_DIRS)
        && !matches!(dirs.trim(), "" | "*")
        && dirs.split(',').count() != combined.cordoned_log_dirs.len()
    {
        return Err(invalid_request(format!("{key} must be * or a list of entries of log.dirs")));
    }
    if let Some(key) = combined.locked_by() {
        let text = format!("{key}: this value would prevent all clients from connecting");
        return Err(ApiError::new(ResponseError::InvalidConfig, text));
    }
    // A cluster-wide default is accepted despite an override: it still applies to other brokers.
    match known.iter().find(|(key, value, definition)| {
        broker.parse() == Ok(static_settings.node_id)
            && definition.scope == Scope::Broker
            && static_settings.values().is_pinned(key)
            // a tool writes back the value that was described
            && !(existing.contains_key(*key) && static_settings.get(key) == Some(value.as_str()))
    }) {
        None => Ok(()),
        Some((key, ..)) => Err(invalid_request(format!(
            "{key} is set by --override on the command line of broker {broker}, which takes \
             precedence over this change; restart the broker without it first"
        ))),
    }
}

fn validate_group(
    settings: &Settings,
    wanted: &BTreeMap<String, String>,
    existing: &BTreeMap<String, String>,
) -> Result<(), ApiError> {
    let check = |overrides: &BTreeMap<String, String>| {
        let mut overrides = overrides.clone();
        overrides.remove(DEAD_LETTER_OWNER);
        ottla_config::validate_group(settings, &overrides)
    };
    check_change(wanted, existing, check).map_err(|error| invalid_config(&error))?;
    let topic = Holder::Group.value::<String>(wanted, ottla_config::DEAD_LETTER_TOPIC);
    topic
        .filter(|name| !name.is_empty())
        .map_or(Ok(()), |name| ottla_metadata::validate_topic_name(&name))
        .map_err(|error| ApiError::new(ResponseError::InvalidConfig, error.to_string()))
}

/// The client attributes that a metrics subscription can match (`ClientMetricsConfigs`).
const CLIENT_MATCHES: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

fn validate_client_metrics(wanted: &BTreeMap<String, String>) -> Result<(), ApiError> {
    for (key, value) in wanted {
        let Some(definition) = lookup(Scope::ClientMetrics, key) else {
            return Err(invalid_request(format!("Unknown client metrics configuration: {key}")));
        };
        definition.parse(value).map_err(|error| invalid_config(&error))?;
        let number = value.trim().parse::<i64>();
        match (key.as_str(), number) {
            ("interval.ms", Ok(ms)) if !(100..=3_600_000).contains(&ms) => {
                let text = format!("interval.ms must be from 100 to 3600000 (an hour), not {ms}");
                return Err(invalid_request(text));
            }
            ("match", _) => validate_match(value)?,
            _ => {}
        }
    }
    Ok(())
}

fn validate_match(value: &str) -> Result<(), ApiError> {
    for pattern in value.split(',').map(str::trim).filter(|pattern| !pattern.is_empty()) {
        let is_valid = match pattern.split_once('=') {
            Some((name, expression)) => {
                CLIENT_MATCHES.contains(&name.trim()) && !expression.contains('=')
            }
            None => false,
        };
        if !is_valid {
            let text = format!("match takes name=regex pairs, not '{pattern}'");
            return Err(ApiError::new(ResponseError::InvalidConfig, text));
        }
    }
    Ok(())
}
