//! What tools ask for in znodes, and the metadata records that carry it out exactly once.
//!
//! The entry that executes a command, or refuses it, also stores a [`Mark`] that names the znode
//! writes it came from. A bridge that takes over tells by the mark whether a pending write was
//! executed. One mark is enough, because the next command waits until the znodes show the outcome
//! of the last. A command applies only on top of the mark it was planned with, so the late
//! proposal of a deposed bridge has no effect.
//!
//! A command names an existing topic by its id, because a client may delete the topic and create
//! another of the same name before the command is decided.

use std::collections::BTreeMap;
use std::fmt;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::{
    ApiError, ConfigAlteration, ConfigRecord, ConfigResource, Decision, DecisionContext,
    MetadataImage, MetadataRecord, PartitionAlteration, PartitionOperation, ResourceAlteration,
    ResourceType, alter_configs, alter_partitions, create_partitions, create_topics, delete_topics,
};
use ottla_wire::base::{BrokerId, TopicId};
use ottla_wire::codec::text;
use serde::{Deserialize, Serialize};

use crate::layout::{Config, Listed};

/// The mark is a setting of a broker with this name, which is no broker id. Nodes of every release
/// store it, and no client can read or change it.
const MARK_RESOURCE: &str = "zookeeper";
const MARK_KEY: &str = "last.command";

/// The most refusals that are reported for one command.
const MAX_REFUSALS: usize = 10;

/// Identifies the znode writes that the last command came from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// The creation time of the tree. Another tree has the same zxids.
    pub(crate) tree: i64,
    /// The zxids of the writes.
    pub(crate) zxids: Vec<i64>,
    /// What the command was about, as the machine names it.
    pub(crate) subject: String,
    /// The topic that the command has created, or altered.
    pub(crate) topic: Option<TopicId>,
}

impl Mark {
    pub(crate) fn of(image: &MetadataImage) -> Self {
        let name = MARK_RESOURCE.to_owned();
        let stored = image.config(&ConfigResource { kind: ResourceType::Broker, name });
        stored.and_then(|it| Self::parse(it.get(MARK_KEY)?)).unwrap_or_default()
    }

    fn parse(text: &str) -> Option<Self> {
        let (tree, zxids, subject, topic): (_, _, _, Option<&str>) =
            serde_json::from_str(text).ok()?;
        Some(Self { tree, zxids, subject, topic: topic.and_then(|id| id.parse().ok()) })
    }

    fn record(&self) -> MetadataRecord {
        let topic = self.topic.map(|id| id.to_string());
        MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceType::Broker.code(),
            resource_name: MARK_RESOURCE.to_owned(),
            name: MARK_KEY.to_owned(),
            value: Some(
                serde_json::json!([self.tree, self.zxids, self.subject, topic]).to_string(),
            ),
        })
    }
}

/// A change that a tool has asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Change {
    Create {
        name: String,
        replicas: Vec<Vec<BrokerId>>,
        config: Config,
    },
    /// `replicas` lists all partitions; those that exist are left alone.
    Alter {
        name: String,
        id: TopicId,
        replicas: Vec<Vec<BrokerId>>,
        config: Option<Config>,
    },
    Delete {
        name: String,
        id: TopicId,
    },
    /// An empty name stands for all brokers.
    ConfigureBroker {
        name: String,
        config: Config,
    },
    Reassign(Partitions),
    Elect(Partitions),
}

/// The partitions of a request under `/admin`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Partitions {
    pub(crate) listed: Vec<Listed>,
    /// The ids of the topics that the znodes showed when the request was written.
    pub(crate) ids: BTreeMap<String, TopicId>,
}

/// A change that a tool has written to ZooKeeper.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Command {
    pub(crate) change: Change,
    /// The mark that the metadata must still have.
    pub(crate) after: Mark,
    pub(crate) mark: Mark,
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.change {
            Change::Create { name, .. } => write!(f, "create topic {name}"),
            Change::Alter { name, .. } => write!(f, "alter topic {name}"),
            Change::Delete { name, .. } => write!(f, "delete topic {name}"),
            Change::ConfigureBroker { name, .. } if name.is_empty() => {
                f.write_str("configure all brokers")
            }
            Change::ConfigureBroker { name, .. } => write!(f, "configure broker {name}"),
            Change::Reassign(all) => write!(f, "reassign {} partition(s)", all.listed.len()),
            Change::Elect(all) => {
                write!(f, "elect the leaders of {} partition(s)", all.listed.len())
            }
        }
    }
}

/// Collects the records of a command, and the reasons for the parts that are refused.
#[derive(Default)]
struct Outcome {
    records: Vec<MetadataRecord>,
    refusals: Vec<String>,
}

impl Command {
    /// Returns the records to write, with the reasons for whatever is refused. The response is
    /// `None` if another command came first; the bridge then plans again.
    pub fn decide(&self, context: &mut DecisionContext<'_>) -> Decision<Option<Vec<String>>> {
        if Mark::of(context.image) != self.after {
            return Decision { records: Vec::new(), response: None };
        }
        let (mut outcome, mut mark) = (Outcome::default(), self.mark.clone());
        match &self.change {
            Change::Create { name, replicas, config } => {
                mark.topic = outcome.create(context, name, replicas, config);
            }
            Change::Alter { name, id, .. }
                if context.image.topic(name).is_none_or(|topic| topic.id != *id) =>
            {
                outcome.refusals.push(format!("topic {name} has been deleted meanwhile"));
            }
            Change::Alter { name, id, replicas, config } => {
                mark.topic = Some(*id);
                if let Some(config) = config {
                    outcome.configure(context, ConfigResource::topic(name), config);
                }
                outcome.add_partitions(context, name, replicas);
            }
            Change::Delete { id, .. } => {
                let topic = DeleteTopicState::default().with_name(None).with_topic_id(*id);
                let request = DeleteTopicsRequest::default().with_topics(vec![topic]);
                for result in outcome.take(delete_topics(context.image, &request)).responses {
                    outcome.note(result.error_code, result.error_message);
                }
            }
            Change::ConfigureBroker { name, config } => {
                context.broker = name.parse().map_or(context.broker, BrokerId);
                let resource = ConfigResource { kind: ResourceType::Broker, name: name.clone() };
                outcome.configure(context, resource, config);
            }
            Change::Reassign(all) => outcome.alter_each(context.image, all, |it| {
                let target = Some(it.replicas.clone().unwrap_or_default());
                PartitionOperation::Reassign { target, keeps_count: false }
            }),
            Change::Elect(all) => outcome.alter_each(context.image, all, |_| {
                PartitionOperation::ElectLeader { unclean: false }
            }),
        }
        outcome.records.push(mark.record());
        outcome.refusals.truncate(MAX_REFUSALS);
        Decision { records: outcome.records, response: Some(outcome.refusals) }
    }
}

fn wire_ids(ids: &[BrokerId]) -> Vec<kafka_protocol::messages::BrokerId> {
    ids.iter().map(|id| id.0.into()).collect()
}

impl Outcome {
    fn take<T>(&mut self, decision: Decision<T>) -> T {
        self.records.extend(decision.records);
        decision.response
    }

    fn note(&mut self, code: i16, message: Option<StrBytes>) {
        if let Some(code) = ResponseError::try_from_code(code) {
            let message = message.map(|it| it.to_string());
            self.refusals.push(ApiError { code, message }.to_string());
        }
    }

    /// Returns the id of the topic, unless it is refused.
    fn create(
        &mut self,
        context: &mut DecisionContext<'_>,
        name: &str,
        replicas: &[Vec<BrokerId>],
        config: &Config,
    ) -> Option<TopicId> {
        let assignments = (0..).zip(replicas).map(|(index, ids)| {
            let assignment = CreatableReplicaAssignment::default().with_partition_index(index);
            assignment.with_broker_ids(wire_ids(ids))
        });
        let configs = config.iter().map(|(key, value)| {
            CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
        });
        let topic = CreatableTopic::default()
            .with_name(text(name).into())
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(assignments.collect())
            .with_configs(configs.collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        let result = self.take(create_topics(context, &request)).topics.pop()?;
        self.note(result.error_code, result.error_message);
        (result.error_code == 0).then_some(result.topic_id)
    }

    fn add_partitions(
        &mut self,
        context: &mut DecisionContext<'_>,
        name: &str,
        replicas: &[Vec<BrokerId>],
    ) {
        let existing = context.image.topic(name).map_or(0, |topic| topic.partitions.len());
        if replicas.len() <= existing {
            return;
        }
        let added = replicas.iter().skip(existing);
        let added =
            added.map(|ids| CreatePartitionsAssignment::default().with_broker_ids(wire_ids(ids)));
        let topic = CreatePartitionsTopic::default()
            .with_name(text(name).into())
            .with_count(replicas.len().try_into().unwrap_or(i32::MAX))
            .with_assignments(Some(added.collect()));
        let request = CreatePartitionsRequest::default().with_topics(vec![topic]);
        for result in self.take(create_partitions(context, &request)).results {
            self.note(result.error_code, result.error_message);
        }
    }

    fn configure(&mut self, context: &DecisionContext<'_>, of: ConfigResource, config: &Config) {
        let alteration = Ok(ConfigAlteration::Replace(config.clone()));
        let change = ResourceAlteration { kind: of.kind.code(), name: of.name, alteration };
        let results = self.take(alter_configs(context, &[change], false));
        self.refusals.extend(results.into_iter().filter_map(|it| Some(it.err()?.to_string())));
    }

    fn alter_each(
        &mut self,
        image: &MetadataImage,
        partitions: &Partitions,
        operation: impl Fn(&Listed) -> PartitionOperation,
    ) {
        let is_meant = |it: &&Listed| {
            let id = partitions.ids.get(&it.topic);
            image.topic(&it.topic).is_none_or(|topic| id == Some(&topic.id))
        };
        let (all, stale): (Vec<_>, Vec<_>) = partitions.listed.iter().partition(is_meant);
        self.refusals.extend(stale.iter().map(|Listed { topic, partition, .. }| {
            format!("{topic}-{partition}: the topic is newer than the request; repeat the request")
        }));
        let alteration = |it: &Listed| PartitionAlteration {
            topic: it.topic.as_str().into(),
            partition: it.partition,
            operation: operation(it),
        };
        let alterations: Vec<_> = all.iter().copied().map(alteration).collect();
        for (it, result) in all.iter().zip(self.take(alter_partitions(image, &alterations))) {
            if let Some(error) = result.err().filter(|e| e.code != ResponseError::ElectionNotNeeded)
            {
                self.refusals.push(format!("{}-{}: {error}", it.topic, it.partition));
            }
        }
    }
}
