//! Topics that are recovered from the backup. Such a topic is a copy without a mirror: its source
//! is a restore point, and clients do not see it until it is complete.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicId, TopicName};
use serde::{Deserialize, Serialize};

use super::changes::{invalid, with_headroom};
use super::state::MAX_DELETED_IDS;
use super::topics::sync_settings;
use super::{CutOver, MirrorOutcome, MirroredTopic, PlannedTopic, SourceTopic, TopicState};
use crate::assignment::new_partition;
use crate::create_topics::check_new_name;
use crate::placement::Placer;
use crate::reports::ReportedPoint;
use crate::{
    ApiError, Decision, DecisionContext, MetadataImage, MetadataRecord, PartitionRecord,
    TopicRecord, is_internal_topic, raise_leader_epoch,
};

/// The most recoveries that run at once.
const MAX_RECOVERIES: usize = 100;

/// Where a recovered topic comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSource {
    /// The topic's name at the restore point.
    pub topic: String,
    /// The restore point.
    pub point: ReportedPoint,
    /// The size of one replica of all partitions.
    pub bytes: u64,
}

/// A topic of a restore point, to be created again.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SavedTopic {
    /// The name of the new topic.
    pub name: TopicName,
    /// The topic's id at the restore point.
    pub id: TopicId,
    /// Where it is saved.
    pub source: BackupSource,
    /// The overrides with which it has the same effective settings as then.
    pub settings: BTreeMap<String, String>,
    /// Its partitions, by index.
    pub partitions: Vec<SavedPartition>,
}

/// A partition at a restore point.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SavedPartition {
    /// Its replicas.
    pub replicas: Vec<BrokerId>,
    /// Its leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// Its log end offset.
    pub end: Offset,
}

impl MetadataImage {
    /// Whether a topic is hidden from clients, because its recovery has not finished.
    #[must_use]
    pub fn is_being_recovered(&self, id: TopicId) -> bool {
        self.mirrored_topic(id).is_some_and(|it| it.backup.is_some())
    }

    /// The topics whose recoveries have not finished.
    pub fn topics_being_recovered(&self) -> impl Iterator<Item = &Arc<MirroredTopic>> {
        let topics = self.mirrors.topics.values();
        topics.filter(|it| it.backup.is_some() && it.state != TopicState::Promoted)
    }

    /// The entry of a topic that a recovery has created, whether or not that has finished.
    #[must_use]
    pub fn recovered_topic(&self, name: &str) -> Option<&Arc<MirroredTopic>> {
        self.mirrors.topics.get(&self.topic(name)?.id).filter(|it| it.backup.is_some())
    }

    /// When the recovery that has created a topic finished or, until then, began.
    pub(crate) fn recovered_ms(&self, id: TopicId) -> Option<i64> {
        self.mirrors.topics.get(&id).filter(|it| it.backup.is_some()).map(|it| it.since_ms)
    }

    /// Whether a topic named `name` may have been deleted since `earlier`, an image from the same
    /// history. The names of topics that were also created since are unknown.
    #[must_use]
    pub fn may_have_deleted(&self, name: &str, earlier: &Self) -> bool {
        let known = earlier.mirrors.deleted_ids.back();
        let since = || self.mirrors.deleted_ids.iter().rev().take_while(|id| Some(*id) != known);
        since().count() >= MAX_DELETED_IDS
            || since().any(|id| earlier.topic_by_id(*id).is_none_or(|it| *it.name == *name))
    }
}

pub(super) fn begin(
    context: &mut DecisionContext<'_>,
    saved: &SavedTopic,
    wall_ms: i64,
) -> Result<Decision<MirrorOutcome>, ApiError> {
    let image = context.image;
    let name = &saved.name;
    if image.recovered_topic(name).is_some_and(|it| it.backup.as_ref() == Some(&saved.source)) {
        return Ok(Decision { records: Vec::new(), response: MirrorOutcome::default() });
    }
    check(image, saved)?;
    check_new_name(context, &saved.name)?;
    // An absent broker or the bucket may still have logs under the former id.
    let topic_id = context.rng.topic_id();
    let end_offsets = saved.partitions.iter().map(|it| it.end.0).collect();
    let entry = MirroredTopic {
        id: topic_id,
        name: name.clone(),
        source_id: saved.id,
        since_ms: wall_ms,
        cut_over: Some(CutOver { end_offsets, aborted: Vec::new() }),
        backup: Some(saved.source.clone()),
        ..MirroredTopic::default()
    };
    let mut records = vec![MetadataRecord::Topic(TopicRecord { name: name.clone(), topic_id })];
    let source =
        SourceTopic { name: name.clone(), settings: saved.settings.clone(), ..Default::default() };
    let skipped_settings = sync_settings(context, &entry, &source, &mut records)?;
    records.push(entry.into());
    let partitions = place(context, topic_id, &saved.partitions)?;
    let factor = partitions.iter().map(|it| it.replicas.len()).max().unwrap_or(0);
    let planned = PlannedTopic {
        name: name.to_string(),
        partitions: partitions.len(),
        replication_factor: i16::try_from(factor).unwrap_or(i16::MAX),
        keeps_id: false,
        bytes: Some(saved.source.bytes),
        skipped_settings,
    };
    records.extend(partitions.into_iter().map(MetadataRecord::Partition));
    Ok(Decision { records, response: MirrorOutcome { topics: vec![planned], skipped: Vec::new() } })
}

fn check(image: &MetadataImage, saved: &SavedTopic) -> Result<(), ApiError> {
    if is_internal_topic(&saved.name) || is_internal_topic(&saved.source.topic) {
        return Err(invalid("internal topics come back only with `ottla restore`"));
    }
    if image.topics_being_recovered().count() >= MAX_RECOVERIES {
        return Err(invalid(format!("at most {MAX_RECOVERIES} topics can be recovered at once")));
    }
    Ok(())
}

/// Puts each partition on its former brokers or, if those cannot take it, on as many others.
fn place(
    context: &mut DecisionContext<'_>,
    topic_id: TopicId,
    partitions: &[SavedPartition],
) -> Result<Vec<PartitionRecord>, ApiError> {
    let image = context.image;
    let is_usable = |id: &BrokerId| {
        image.broker(*id).is_some_and(|it| it.has_broker_role()) && !image.is_cordoned(*id)
    };
    let is_active = |id: &BrokerId| image.broker(*id).is_some_and(|it| it.is_active());
    let brokers = image.brokers().filter(|it| is_usable(&it.id)).count().max(1);
    let mut placer = Placer::new(image, context.rng);
    let mut records = Vec::new();
    for (saved, index) in partitions.iter().zip(0..) {
        let former = &saved.replicas;
        let replicas = match former.iter().all(is_usable) && former.iter().any(is_active) {
            true => former.clone(),
            false => placer.place(former.len().min(brokers), context.rng)?,
        };
        let placed = new_partition(image, topic_id, index, replicas)?;
        records.push(PartitionRecord { leader_epoch: with_headroom(saved.leader_epoch), ..placed });
    }
    Ok(records)
}

/// Changes nothing after an election, because the new leader may have lost a part of its log.
pub(super) fn finish(
    image: &MetadataImage,
    id: TopicId,
    epochs: &[LeaderEpoch],
    wall_ms: i64,
) -> Vec<MetadataRecord> {
    let partitions = image.topic_by_id(id).into_iter().flat_map(|it| &it.partitions);
    let is_current = partitions.map(|it| &it.leader_epoch).eq(epochs);
    let Some(entry) = image.mirrored_topic(id).filter(|it| it.backup.is_some() && is_current)
    else {
        return Vec::new();
    };
    let state = TopicState::Promoted;
    let promoted = MirroredTopic { state, since_ms: wall_ms, ..MirroredTopic::clone(entry) };
    let mut records = vec![promoted.into()];
    for (epoch, index) in epochs.iter().zip(0..) {
        records.extend(raise_leader_epoch(image, id, index, *epoch));
    }
    records
}

pub(super) fn cancel(image: &MetadataImage, name: &str) -> Result<Vec<MetadataRecord>, ApiError> {
    match image.topic(name).filter(|it| image.is_being_recovered(it.id)) {
        Some(topic) => Ok(vec![MetadataRecord::RemoveTopic { topic_id: topic.id }]),
        None => {
            let text = format!("topic {name} is not being recovered");
            Err(ApiError::new(ResponseError::ResourceNotFound, text))
        }
    }
}
