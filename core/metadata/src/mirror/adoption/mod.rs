//! Turns a local topic into the copy of a topic whose history it shares.
//!
//! The topic is stopped during its adoption. First the records that only this cluster has are
//! saved. Then its partitions have no leader until every replica has truncated its log, so that
//! none can bring the old tail back.

mod api;
mod codec;

use std::sync::Arc;

pub use api::{
    AdoptAction, AdoptRequest, AdoptedPartition, AdoptedTopic, AdoptionPlan, TruncatedReplica,
};
use ottla_wire::base::{LeaderEpoch, Offset, TopicId};
use serde::{Deserialize, Serialize};

use super::changes::{invalid, with_headroom};
use super::{AbortedTransaction, MirrorState, MirroredTopic, TopicState};
use crate::assignment::new_partition;
use crate::{
    ApiError, ConfigRecord, DecisionContext, MetadataImage, MetadataRecord, PartitionRecord,
    ResourceType, TieredRange, TopicImage, TopicRecord, raise_leader_epoch,
};

/// How the reason of a stopped topic begins during its adoption.
pub const BEING_ADOPTED: &str = "it is being adopted";

/// Where a local partition and its source have diverged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fork {
    /// The offset below which both have the same batches.
    pub common_end: Offset,
    /// An offset at or below `common_end` that is inside no aborted or open transaction.
    pub settled_end: Offset,
    /// The source's log start offset, if it has none of the common batches any more.
    pub restart_at: Option<Offset>,
    /// The transactions that began below `common_end`, and that the source has aborted after it.
    pub aborted: Vec<AbortedTransaction>,
}

/// An adoption that has not finished.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Adoption {
    /// One for each local partition.
    pub forks: Vec<Fork>,
    /// The source's partition count.
    pub source_partitions: usize,
    /// The topic for the records that only this cluster has.
    pub saved_as: String,
    /// The groups with positions in the topic that the source does not have.
    pub local_groups: Vec<String>,
    /// Whether the logs cannot be continued, so that the topic is copied in full.
    pub is_replaced: bool,
    /// Whether the records are saved, and the replicas truncate their logs.
    pub is_truncating: bool,
}

/// A step of an adoption. One that comes late or twice changes nothing.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum AdoptionStep {
    /// Ends all writes to the topic.
    Begin,
    /// Tells the operator what the adoption waits for.
    Wait(String),
    /// Takes the partitions offline, for their replicas to truncate.
    Truncate,
    /// Starts copying, if the partitions still have these leader epochs.
    Finish(Vec<LeaderEpoch>),
    /// Replaces the topic by an empty copy under a new id.
    Replace,
}

impl MetadataImage {
    /// The adoption of a topic whose replicas are to truncate their logs.
    #[must_use]
    pub fn truncating_adoption(&self, id: TopicId) -> Option<&Adoption> {
        self.mirrored_topic(id)?.adoption.as_ref().filter(|it| it.is_truncating)
    }

    /// Whether the topic `id` is, or is a copy of, the topic `source_id` of another cluster.
    #[must_use]
    pub fn descends_from(&self, id: TopicId, source_id: TopicId) -> bool {
        let origin = self.mirrors.topics.get(&id).map(|it| it.source_id);
        !source_id.is_nil() && (id == source_id || origin == Some(source_id))
    }

    /// Checks that a mirror can adopt the topic with this id.
    pub fn check_adoptable(&self, id: TopicId) -> Result<(), ApiError> {
        match self.mirrored_topic(id) {
            Some(it) if it.backup.is_some() => Err(invalid("it is being recovered")),
            Some(it) => Err(invalid(format!("it belongs to mirror {}: delete that", it.mirror))),
            None => Ok(()),
        }
    }
}

type Records = Result<Vec<MetadataRecord>, ApiError>;

/// Decides `step` for `seen`, the topic's entry as the sender knows it.
pub(super) fn advance(
    context: &mut DecisionContext<'_>,
    seen: &Arc<MirroredTopic>,
    step: &AdoptionStep,
    wall_ms: i64,
) -> Records {
    let image = context.image;
    let Some((topic, adoption)) = image.topic_by_id(seen.id).zip(seen.adoption.as_ref()) else {
        return Err(invalid(format!("topic {} has been deleted", seen.name)));
    };
    let is_current = image.mirrored_topic(seen.id).is_some_and(|it| it.adoption == seen.adoption);
    let mut entry = MirroredTopic::clone(seen);
    let mut records = Vec::new();
    match step {
        AdoptionStep::Begin if is_current => return Ok(records),
        AdoptionStep::Begin => {
            image.check_adoptable(topic.id)?;
            if image.require_mirror(&entry.mirror)?.state != MirrorState::Running
                || topic.partitions.len() != adoption.forks.len()
            {
                return Err(invalid("the topic or the mirror has changed since the comparison"));
            }
            entry.state = TopicState::Stopped;
            entry.reason = Some(BEING_ADOPTED.to_owned());
        }
        _ if !is_current => return Ok(records),
        AdoptionStep::Wait(why) => {
            entry.reason = Some(format!("{BEING_ADOPTED}, but {why}"));
            records.extend((entry.reason != seen.reason).then(|| entry.into()));
            return Ok(records);
        }
        AdoptionStep::Truncate => {
            let mut next = Adoption { is_truncating: true, ..adoption.clone() };
            for (fork, index) in next.forks.iter_mut().zip(0..) {
                records.extend(lower_tiered_range(image, topic.id, index, fork));
            }
            entry.adoption = Some(next);
            entry.reason = Some(BEING_ADOPTED.to_owned());
        }
        AdoptionStep::Finish(epochs) => {
            if !topic.partitions.iter().map(|it| &it.leader_epoch).eq(epochs) {
                return Ok(records);
            }
            entry = finished(entry);
        }
        AdoptionStep::Replace => {
            let id = context.rng.topic_id();
            let entry = MirroredTopic { id, since_ms: wall_ms, ..finished(entry) };
            return replace(image, topic, entry, adoption.source_partitions);
        }
    }
    records.push(entry.into());
    // New leader epochs fence whatever the previous step has in flight.
    for (partition, index) in topic.partitions.iter().zip(0..) {
        records.extend(raise_leader_epoch(image, topic.id, index, partition.leader_epoch));
    }
    Ok(records)
}

fn finished(entry: MirroredTopic) -> MirroredTopic {
    MirroredTopic { state: TopicState::Mirroring, reason: None, adoption: None, ..entry }
}

/// Takes the tail out of the bucket's part of a log. Replicas know no transaction that begins in
/// that part, so the log is then continued from where none is in doubt.
fn lower_tiered_range(
    image: &MetadataImage,
    topic_id: TopicId,
    partition: i32,
    fork: &mut Fork,
) -> Option<MetadataRecord> {
    let before = image.tiered_range(topic_id, partition)?;
    let range = match fork.restart_at {
        Some(start) => TieredRange::empty_at(start),
        None if before.end <= fork.settled_end => return None,
        None => {
            fork.common_end = fork.settled_end;
            TieredRange { start: before.start.min(fork.settled_end), end: fork.settled_end }
        }
    };
    Some(MetadataRecord::TieredRange { topic_id, partition, range })
}

/// The new topic keeps the replicas and the settings of the `old` one.
fn replace(
    image: &MetadataImage,
    old: &TopicImage,
    entry: MirroredTopic,
    partitions: usize,
) -> Records {
    let topic_id = entry.id;
    let mut records = vec![
        MetadataRecord::RemoveTopic { topic_id: old.id },
        MetadataRecord::Topic(TopicRecord { name: old.name.clone(), topic_id }),
    ];
    records.extend(image.topic_config(&old.name).iter().map(|(key, value)| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceType::Topic.code(),
            resource_name: old.name.to_string(),
            name: key.clone(),
            value: Some(value.clone()),
        })
    }));
    records.push(entry.into());
    for (before, index) in old.partitions.iter().take(partitions).zip(0..) {
        let placed = new_partition(image, topic_id, index, before.target_replicas())?;
        let leader_epoch = with_headroom(before.leader_epoch);
        records.push(MetadataRecord::Partition(PartitionRecord { leader_epoch, ..placed }));
    }
    Ok(records)
}
