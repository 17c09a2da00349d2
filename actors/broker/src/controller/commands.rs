//! The commands of the controller, and the decision that turns each into metadata records and a
//! response.
//!
//! A command is plain data, so that it can be forwarded and decided again. Its serialized form,
//! with that of all types in it, is part of the protocol between nodes: a change of it needs a new
//! metadata level.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::acl::{Acl, AclFilter, create_acls, delete_acls};
use ottla_metadata::mirror::{MirrorChange, change_mirror};
use ottla_metadata::quota::alter_quotas;
use ottla_metadata::{
    ApiError, ClientQuotaRecord, ConfigRecord, Decision, DecisionContext, FeatureUpdates,
    KafkaCluster, LossReport, MAX_PARTITIONS_PER_REQUEST, MetadataImage, MetadataImport,
    MetadataRecord, PartitionAlteration, RegisterBrokerRecord, ResourceAlteration, ResourceType,
    ScramChange, allocate_producer_ids, alter_configs, alter_partitions, alter_scram,
    bootstrap_scram, create_partitions, create_topics, delete_topics, import_metadata,
    initial_balancer_mode, is_internal_topic, log_dirs_failed, register_with_losses,
    skip_leader_epochs, skip_past_producer_ids, take_over, too_many_partitions, unregister_broker,
    update_features,
};
use ottla_runtime::now;
use ottla_wire::base::{BrokerId, TopicName};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::encoding::{Encoded, Kafka};
use super::{AutoCreated, BrokerRequest, RuntimeRandom, SettingsRules};

/// A change of the metadata that a node asks for.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Create topics; with validate-only, only report the outcome.
    CreateTopics(Kafka<CreateTopicsRequest>),
    /// Create topics with the broker's defaults; one that exists is no error.
    AutoCreate(Vec<TopicName>),
    /// Delete topics by name or id.
    DeleteTopics(Kafka<DeleteTopicsRequest>),
    /// Add partitions to topics.
    CreatePartitions(Kafka<CreatePartitionsRequest>),
    /// Change dynamic settings of resources.
    AlterConfigs { resources: Vec<ResourceAlteration>, validate_only: bool },
    /// Elect leaders of partitions, or start or cancel their reassignment.
    AlterPartitions(Arc<[PartitionAlteration]>),
    /// Set and remove SCRAM credentials.
    AlterScram(Arc<[ScramChange]>),
    /// Change the finalized levels of features.
    UpdateFeatures(FeatureUpdates),
    /// Create the ACLs that do not exist.
    CreateAcls(Arc<[Acl]>),
    /// Delete the ACLs that the filters select.
    DeleteAcls(Arc<[AclFilter]>),
    /// Set or remove client quotas.
    AlterQuotas { changes: Arc<[ClientQuotaRecord]>, validate_only: bool },
    /// Remove the registration of a decommissioned broker.
    UnregisterBroker(BrokerId),
    /// Change a mirror or its topics.
    Mirror(Arc<MirrorChange>),
    /// Execute what a tool has written to ZooKeeper.
    Bridge(Box<ottla_bridge::Command>),
    /// Apply a request that the broker makes for itself.
    Broker(BrokerRequest),
    /// Allocate a block of producer ids.
    AllocateProducerIds,
    /// Register a node, and demote its replicas that may have lost records.
    RegisterBroker { record: Box<RegisterBrokerRecord>, losses: Box<LossReport> },
    /// Create the node's first SCRAM users, unless the cluster has ever had any.
    CreateBootstrapUsers,
    /// Import topics that were found on disk without metadata.
    TakeIn(Box<MetadataImport>),
    /// Initialize a new cluster with the metadata of a Kafka cluster.
    TakeOver(Box<KafkaCluster>),
    /// Record that log directories of a broker have failed; the listed ones remain.
    LogDirsFailed(BrokerId, Vec<Uuid>),
}

/// The node that a command comes from. Its settings count, whichever node decides.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    pub(crate) broker: BrokerId,
    pub(crate) rules: SettingsRules,
    /// The first SCRAM users of a cluster that has never had any.
    pub(crate) bootstrap_users: Arc<[ScramChange]>,
}

/// The state of the cluster on which a command is decided.
#[derive(Clone, Copy)]
pub(super) struct Basis<'a> {
    /// The newest image, including pending records.
    pub(super) image: &'a MetadataImage,
    /// The voters of the metadata quorum.
    pub(super) voters: &'a [BrokerId],
    pub(super) active_controller: Option<BrokerId>,
    /// Whether the default replication factor is about to rise, because more brokers are starting.
    pub(super) awaits_brokers: bool,
}

fn respond<T: Serialize>(Decision { records, response }: Decision<T>) -> Decision<Encoded> {
    Decision { records, response: Encoded::new(&response) }
}

fn respond_in_kafka_format<T>(Decision { records, response }: Decision<T>) -> Decision<Encoded>
where
    Kafka<T>: Serialize,
{
    respond(Decision { records, response: Kafka(response) })
}

fn confirm(records: Vec<MetadataRecord>) -> Decision<Encoded> {
    respond(Decision { records, response: () })
}

impl Command {
    /// Whether the command comes from a client. Such a command must take effect only once, and
    /// waits for the nodes' own commands, which are all safe to repeat.
    pub(super) fn is_from_client(&self) -> bool {
        !matches!(
            self,
            Self::Broker(_)
                | Self::AllocateProducerIds
                | Self::RegisterBroker { .. }
                | Self::CreateBootstrapUsers
                | Self::TakeIn(_)
                | Self::TakeOver(_)
                | Self::LogDirsFailed(..)
        )
    }

    /// Whether the decision may validate the settings of a broker.
    pub(super) fn may_configure_brokers(&self) -> bool {
        match self {
            Self::AlterConfigs { resources, .. } => {
                resources.iter().any(|it| it.kind == ResourceType::Broker.code())
            }
            Self::Bridge(_) => true,
            _ => false,
        }
    }

    /// Returns the records that carry out this command of `origin`, and its response.
    pub(super) fn decide(&self, origin: &Origin, basis: Basis<'_>) -> Decision<Encoded> {
        let (Origin { broker, rules, bootstrap_users }, image) = (origin, basis.image);
        let defaults = rules.topic_defaults(image, basis.awaits_brokers);
        let (broker, rng) = (*broker, &mut RuntimeRandom);
        let context = &mut DecisionContext { image, broker, rules, defaults, rng };
        match self {
            Self::CreateTopics(Kafka(request)) => {
                respond_in_kafka_format(create_topics(context, request))
            }
            Self::AutoCreate(names) => respond(auto_create(context, rules, names.clone())),
            Self::DeleteTopics(Kafka(request)) => {
                respond_in_kafka_format(delete_topics(image, request))
            }
            Self::CreatePartitions(Kafka(request)) => {
                respond_in_kafka_format(create_partitions(context, request))
            }
            Self::AlterConfigs { resources, validate_only } => {
                respond(alter_configs(context, resources, *validate_only))
            }
            Self::AlterPartitions(alterations) => respond(alter_partitions(image, alterations)),
            Self::AlterScram(changes) => respond(alter_scram(image, changes)),
            Self::UpdateFeatures(updates) => respond(update_features(image, basis.voters, updates)),
            Self::CreateAcls(acls) => {
                respond(create_acls(image, acls, crate::budgets::acls(), context.rng))
            }
            Self::DeleteAcls(filters) => respond(delete_acls(image, filters)),
            Self::AlterQuotas { changes, validate_only } => {
                respond(alter_quotas(changes, *validate_only))
            }
            Self::UnregisterBroker(broker) => respond(unregister_broker(image, *broker)),
            Self::Mirror(change) => respond(change_mirror(context, change, now().wall_ms)),
            Self::Bridge(command) => respond(command.decide(context)),
            Self::Broker(request) => {
                confirm(request.decide(image, broker, basis.active_controller))
            }
            Self::AllocateProducerIds => {
                let (first, record) = allocate_producer_ids(image, broker);
                respond(Decision { records: vec![record], response: first })
            }
            // That node stops when it comes to the record of the level.
            Self::RegisterBroker { record, .. }
                if record.supported_level() < image.metadata_level() =>
            {
                tracing::warn!(
                    node = record.broker_id.0,
                    supported_level = record.supported_level().0,
                    cluster_level = image.metadata_level().0,
                    "rejected the registration of a node that cannot read the cluster's metadata \
                     level: upgrade that node"
                );
                Decision { records: Vec::new(), response: Encoded::default() }
            }
            Self::RegisterBroker { record, losses } => {
                let (min_isr, registration) =
                    (rules.min_insync_replicas(), without_failed_dirs(image, record));
                let mut records = register_with_losses(image, registration, losses, min_isr);
                if losses.may_reuse_epochs {
                    let broker = Some(record.broker_id);
                    records = skip_leader_epochs(image, records, broker, now().wall_ms);
                }
                records.extend(skip_past_producer_ids(image, record.broker_id, now().wall_ms));
                records.extend(initial_balancer_mode(image));
                records.extend(rules.keep_restored_settings(image, record.broker_id));
                records.extend(image.note_restore(record.broker_id, now().wall_ms));
                confirm(records)
            }
            Self::CreateBootstrapUsers => confirm(bootstrap_scram(image, bootstrap_users)),
            Self::TakeIn(found) => {
                let configs = |name: &TopicName| imported_topic_settings(name, rules, image);
                confirm(import_metadata(image, broker, found, &configs, context.rng))
            }
            Self::TakeOver(kafka) => {
                // Kafka's dynamic settings come later, and so take precedence.
                let mut records = Vec::from_iter(initial_unclean_election(image, rules));
                records.extend(take_over(image, broker, kafka, rules.min_insync_replicas()));
                confirm(records)
            }
            Self::LogDirsFailed(broker, usable) => {
                confirm(log_dirs_failed(image, *broker, usable.clone()))
            }
        }
    }
}

/// Removes the log directories whose failure the same process has reported. A fenced broker
/// registers again with a copy of its registration, which may be older than that report.
fn without_failed_dirs(
    image: &MetadataImage,
    registration: &RegisterBrokerRecord,
) -> RegisterBrokerRecord {
    let mut record = registration.clone();
    let known = image.broker(record.broker_id);
    if let Some(known) = known.filter(|it| it.incarnation_id == record.incarnation_id) {
        record.log_dirs.retain(|dir| known.log_dirs.contains(dir));
    }
    record
}

/// The record that keeps unclean elections enabled after a takeover, if the settings enable them.
/// The files alone would not, because Kafka's registrations do not declare them.
fn initial_unclean_election(
    image: &MetadataImage,
    rules: &SettingsRules,
) -> Option<MetadataRecord> {
    (image.features().is_empty() && rules.unclean_election_enabled()).then(|| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceType::Broker.code(),
            resource_name: String::new(),
            name: "unclean.leader.election.enable".to_owned(),
            value: Some(true.to_string()),
        })
    })
}

/// Creates the topics that do not exist. Too many names are rejected as a whole, before any of
/// them is validated.
fn auto_create(
    context: &mut DecisionContext<'_>,
    rules: &SettingsRules,
    names: Vec<TopicName>,
) -> Decision<Vec<AutoCreated>> {
    if names.len() > MAX_PARTITIONS_PER_REQUEST {
        let refused = names.into_iter().map(|name| (name, Err(too_many_partitions())));
        return Decision { records: Vec::new(), response: refused.collect() };
    }
    let image = context.image;
    let auto = |name: &TopicName| auto_topic(name, &rules.auto_topic(image, name));
    let topics = names.iter().filter(|n| image.topic(n).is_none()).map(auto).collect();
    let request = CreateTopicsRequest::default().with_topics(topics);
    let decision = create_topics(context, &request);
    Decision { records: decision.records, response: auto_created(names, &decision.response) }
}

/// The settings of an imported topic whose own are lost. Retention is unlimited, so that no record
/// is deleted before an operator has reviewed them.
fn imported_topic_settings(
    name: &TopicName,
    rules: &SettingsRules,
    image: &MetadataImage,
) -> Vec<(String, String)> {
    if is_internal_topic(name) {
        return rules.auto_topic(image, name).configs;
    }
    ["retention.ms", "retention.bytes"].map(|key| (key.to_owned(), "-1".to_owned())).into()
}

fn auto_topic(name: &TopicName, topic: &super::AutoTopic) -> CreatableTopic {
    let text = |s: &str| StrBytes::from_string(s.to_owned());
    let config = |(key, value): &(String, String)| {
        CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
    };
    CreatableTopic::default()
        .with_name(text(name).into())
        .with_num_partitions(topic.partitions)
        .with_replication_factor(topic.replication_factor)
        .with_configs(topic.configs.iter().map(config).collect())
}

fn auto_created(names: Vec<TopicName>, response: &CreateTopicsResponse) -> Vec<AutoCreated> {
    let mut refused = BTreeMap::new();
    for topic in &response.topics {
        if let Some(code) = ResponseError::try_from_code(topic.error_code) {
            let message = topic.error_message.as_ref().map(ToString::to_string);
            refused.insert(topic.name.as_str(), ApiError { code, message });
        }
    }
    let outcome = |name: TopicName| match refused.remove(&*name) {
        Some(refusal) => (name, Err(refusal)),
        None => (name, Ok(())),
    };
    names.into_iter().map(outcome).collect()
}
