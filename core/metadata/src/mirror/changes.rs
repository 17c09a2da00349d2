//! The controller's decisions about a mirror, from its creation to its promotion.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{LeaderEpoch, ProducerId, TopicId};
use serde::{Deserialize, Serialize};

use super::acls::sync_acls;
use super::adoption::{self, AdoptionStep};
use super::queues::{self, QueueSettings};
use super::recovered::{self, SavedTopic};
use super::topics::{SourceTopic, sync_topics};
use super::{
    CutOver, Mirror, MirrorRecord, MirrorState, MirrorUpdate, MirroredTopic, PlannedTopic,
    SkippedTopic, TopicState,
};
use crate::acl::Acl;
use crate::{
    ApiError, Decision, DecisionContext, MetadataImage, MetadataRecord, PRODUCER_ID_BLOCK,
    raise_leader_epoch, skip_producer_ids, validate_topic_name,
};

/// How far a copy's leader epoch is set above the source's. Clients ignore a lower epoch than they
/// have seen, and the source may hold elections that this cluster never learns of.
const EPOCH_HEADROOM: i32 = 1_000;

/// The most mirrors of one cluster.
const MAX_MIRRORS: usize = 100;

/// A leader epoch that the source of a partition has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceEpoch {
    /// The topic's id in this cluster.
    pub topic_id: TopicId,
    /// The partition's index.
    pub partition: i32,
    /// The source's epoch.
    pub epoch: LeaderEpoch,
}

/// A change of the metadata about mirrors. Each is safe to repeat.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum MirrorChange {
    /// Creates a mirror without topics.
    Create(Arc<Mirror>),
    /// Changes a mirror.
    Update {
        /// The mirror's name.
        name: String,
        /// What to change.
        update: Box<MirrorUpdate>,
    },
    /// Creates the copies of topics, or gives them new partitions, settings and epochs.
    SyncTopics {
        /// The mirror. For a dry run it need not exist.
        mirror: Arc<Mirror>,
        /// The topics as the source has them.
        topics: Vec<SourceTopic>,
        /// Whether only the outcome is wanted.
        dry_run: bool,
    },
    /// Creates the source's ACLs, and deletes the copied ones that it no longer has.
    SyncAcls {
        /// The mirror.
        mirror: Arc<Mirror>,
        /// All ACLs to have.
        acls: BTreeSet<Acl>,
    },
    /// Applies the changed settings of a share group. The outcome lists the rejected ones.
    SyncQueue(Arc<QueueSettings>),
    /// Takes a local topic one step towards being a copy.
    Adopt {
        /// Its entry before the step, or the new one.
        topic: Arc<MirroredTopic>,
        /// The step.
        step: AdoptionStep,
    },
    /// Keeps the leader epochs of copies above those of their sources.
    RaiseEpochs(Vec<SourceEpoch>),
    /// Stops copying a topic.
    StopTopic {
        /// The topic's id in this cluster.
        topic_id: TopicId,
        /// Why, for the operator.
        reason: String,
    },
    /// Records that a copy has missed records, unless an earlier gap is still reported.
    RecordGap {
        /// The topic's id in this cluster.
        topic_id: TopicId,
        /// Which records, for the operator.
        reason: String,
    },
    /// Ends the copying of topics, and fences their fetchers with new leader epochs.
    BeginPromotion {
        /// The mirror's name.
        name: String,
        /// The topics.
        topics: BTreeSet<TopicId>,
        /// Whether these must be all its topics, and it takes no new ones.
        is_whole: bool,
    },
    /// Records where copies have ended, unless that is known already.
    RecordCutOvers(BTreeMap<TopicId, CutOver>),
    /// Makes topics writable.
    EndPromotion(Vec<TopicId>),
    /// Removes the mirror with this name, all of whose topics are promoted.
    Remove(String),
    /// Creates the topic of a recovery from the backup, hidden and empty.
    BeginRecovery {
        /// The topic as the restore point has it.
        topic: Box<SavedTopic>,
        /// Whether only the outcome is wanted.
        dry_run: bool,
    },
    /// Makes a recovered topic an ordinary one.
    FinishRecovery {
        /// The topic's id in this cluster.
        topic_id: TopicId,
        /// The leader epoch in which each partition was found complete.
        epochs: Vec<LeaderEpoch>,
    },
    /// Deletes the topic with this name, if its recovery has not finished.
    CancelRecovery(String),
}

/// What [`MirrorChange::SyncTopics`] or [`MirrorChange::BeginRecovery`] has done with each topic;
/// empty for other changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorOutcome {
    /// The topics that are copied.
    pub topics: Vec<PlannedTopic>,
    /// The topics that cannot be.
    pub skipped: Vec<SkippedTopic>,
}

pub(super) fn invalid(text: impl Into<String>) -> ApiError {
    ApiError::new(ResponseError::InvalidRequest, text)
}

impl MetadataImage {
    /// The mirror named `name`, or the error for a client.
    pub fn require_mirror(&self, name: &str) -> Result<&Arc<Mirror>, ApiError> {
        self.mirror(name).ok_or_else(|| {
            ApiError::new(ResponseError::ResourceNotFound, format!("there is no mirror {name}"))
        })
    }

    /// Checks that `mirror` can be created, or already runs with the same options.
    pub fn check_new_mirror(&self, mirror: &Mirror) -> Result<(), ApiError> {
        let Mirror { name, options, client_settings, .. } = mirror;
        if validate_topic_name(name).is_err() {
            return Err(invalid("a mirror's name has 1 to 249 letters, digits, '.', '_' and '-'"));
        }
        if options.throttle == Some(0) || options.replication_factor.is_some_and(|it| it < 1) {
            return Err(invalid("the throttle and the replication factor must be at least 1"));
        }
        let is_same = |other: &Mirror| {
            other.options == *options
                && other.client_settings == *client_settings
                && other.state == MirrorState::Running
        };
        match self.mirror(name) {
            Some(other) if !is_same(other) => Err(invalid(format!("mirror {name} already exists"))),
            None if self.mirrors().count() >= MAX_MIRRORS => {
                Err(invalid(format!("a cluster can have at most {MAX_MIRRORS} mirrors")))
            }
            _ => Ok(()),
        }
    }

    /// Whether `mirror` has not been paused, promoted or replaced since it was read.
    fn still_runs(&self, mirror: &Mirror) -> bool {
        let current = self.mirror(&mirror.name);
        current.is_some_and(|it| it.id == mirror.id && it.state == MirrorState::Running)
    }

    /// A copy of a topic's entry to change, if it is in `state` and is not being adopted.
    fn entry_in(&self, id: TopicId, state: TopicState) -> Option<MirroredTopic> {
        let entry = self.mirrored_topic(id).filter(|it| it.state == state && it.adoption.is_none());
        entry.map(|it| MirroredTopic::clone(it))
    }
}

/// Decides `change` at the time `wall_ms`.
pub fn change_mirror(
    context: &mut DecisionContext<'_>,
    change: &MirrorChange,
    wall_ms: i64,
) -> Decision<Result<MirrorOutcome, ApiError>> {
    let image = context.image;
    let records = match change {
        MirrorChange::Create(mirror) => create(image, mirror, wall_ms),
        MirrorChange::Update { name, update } => apply_update(image, name, update, wall_ms),
        MirrorChange::SyncTopics { mirror, dry_run: false, .. }
        | MirrorChange::SyncAcls { mirror, .. }
            if !image.still_runs(mirror) =>
        {
            Ok(Vec::new())
        }
        MirrorChange::SyncTopics { mirror, topics, dry_run } => {
            let Decision { records, response } = sync_topics(context, mirror, topics, wall_ms);
            let records = if *dry_run { Vec::new() } else { records };
            return Decision { records, response: Ok(response) };
        }
        MirrorChange::SyncAcls { mirror, acls } => Ok(sync_acls(image, mirror, acls)),
        MirrorChange::SyncQueue(settings) => {
            let Decision { records, response } = queues::sync(context, settings);
            return Decision { records, response: Ok(response) };
        }
        MirrorChange::Adopt { topic, step } => adoption::advance(context, topic, step, wall_ms),
        MirrorChange::RaiseEpochs(epochs) => {
            Ok(epochs.iter().filter_map(|epoch| stay_above(image, *epoch)).collect())
        }
        MirrorChange::StopTopic { topic_id, reason } => {
            let reason = Some(reason.clone());
            let stop = |topic| MirroredTopic { state: TopicState::Stopped, reason, ..topic };
            let stopped = image.entry_in(*topic_id, TopicState::Mirroring).map(stop);
            Ok(stopped.into_iter().map(MetadataRecord::from).collect())
        }
        MirrorChange::RecordGap { topic_id, reason } => {
            let topic = image.entry_in(*topic_id, TopicState::Mirroring);
            let record =
                |it| MetadataRecord::from(MirroredTopic { reason: Some(reason.clone()), ..it });
            Ok(topic.filter(|it| it.reason.is_none()).map(record).into_iter().collect())
        }
        MirrorChange::BeginPromotion { name, topics, is_whole } => {
            begin_promotion(image, name, topics, *is_whole)
        }
        MirrorChange::RecordCutOvers(cut_overs) => {
            let records = cut_overs.iter().filter_map(|(id, cut_over)| {
                let mut topic = image.entry_in(*id, TopicState::Promoting)?;
                topic.cut_over.get_or_insert_with(|| cut_over.clone());
                Some(MetadataRecord::from(topic))
            });
            Ok(records.collect())
        }
        MirrorChange::EndPromotion(ids) => {
            let topics = ids.iter().filter_map(|id| image.entry_in(*id, TopicState::Promoting));
            let promoted = topics.map(|it| MirroredTopic { state: TopicState::Promoted, ..it });
            Ok(promoted.map(MetadataRecord::from).collect())
        }
        MirrorChange::BeginRecovery { topic, dry_run } => {
            match recovered::begin(context, topic, wall_ms) {
                Ok(Decision { records, response }) => {
                    let records = if *dry_run { Vec::new() } else { records };
                    return Decision { records, response: Ok(response) };
                }
                Err(error) => Err(error),
            }
        }
        MirrorChange::FinishRecovery { topic_id, epochs } => {
            Ok(recovered::finish(image, *topic_id, epochs, wall_ms))
        }
        MirrorChange::CancelRecovery(name) => recovered::cancel(image, name),
        MirrorChange::Remove(name) => {
            match image.topics_of_mirror(name).find(|it| it.state != TopicState::Promoted) {
                Some(topic) => Err(invalid(format!("topic {} is not promoted", topic.name))),
                None if image.mirror(name).is_none() => Ok(Vec::new()),
                None => Ok(vec![MetadataRecord::Mirror(MirrorRecord::Remove(name.clone()))]),
            }
        }
    };
    match records {
        Ok(records) => Decision { records, response: Ok(MirrorOutcome::default()) },
        Err(error) => Decision { records: Vec::new(), response: Err(error) },
    }
}

type Records = Result<Vec<MetadataRecord>, ApiError>;

fn create(image: &MetadataImage, mirror: &Mirror, wall_ms: i64) -> Records {
    image.check_new_mirror(mirror)?;
    if image.mirror(&mirror.name).is_some() {
        return Ok(Vec::new());
    }
    // Producers with one id reject each other's sequences. The source's ids are below the clock's.
    let unused = ProducerId(wall_ms.saturating_mul(PRODUCER_ID_BLOCK));
    let mut records = vec![MetadataRecord::from(mirror.clone())];
    records.extend(skip_producer_ids(image, unused));
    Ok(records)
}

impl Mirror {
    /// Returns this mirror after `update`.
    pub fn updated(&self, update: &MirrorUpdate) -> Result<Self, ApiError> {
        let mut mirror = self.clone();
        if let Some(paused) = update.paused {
            if self.state == MirrorState::Promoted {
                return Err(invalid(format!("mirror {} is already promoted", self.name)));
            }
            mirror.state = if paused { MirrorState::Paused } else { MirrorState::Running };
        }
        if let Some(from) = &update.from {
            // Otherwise the caller could have the stored password sent to a server of their own.
            if update.client_settings.is_none() && !self.client_settings.0.is_empty() {
                return Err(invalid("give the client settings again with the new addresses"));
            }
            mirror.options.from.clone_from(from);
        }
        if let Some(settings) = &update.client_settings {
            mirror.client_settings.clone_from(settings);
        }
        if let Some(rate) = update.throttle {
            mirror.options.throttle = (rate > 0).then_some(rate);
        }
        if let Some(topics) = &update.topics {
            mirror.options.topics.clone_from(topics);
        }
        if let Some(groups) = &update.groups {
            mirror.options.groups.clone_from(groups);
        }
        mirror.options.acls = update.acls.unwrap_or(self.options.acls);
        match update.replication_factor {
            Some(..0) => return Err(invalid("the replication factor cannot be negative")),
            Some(factor) => mirror.options.replication_factor = (factor > 0).then_some(factor),
            None => {}
        }
        Ok(mirror)
    }
}

/// Whether a topic has stopped for this `reason` because deleted keys could stay visible. The
/// metadata holds only the sentence, also from earlier releases.
#[must_use]
pub fn may_lack_tombstones(reason: &str) -> bool {
    reason.contains("tombstones")
}

fn apply_update(image: &MetadataImage, name: &str, update: &MirrorUpdate, wall_ms: i64) -> Records {
    let mirror = image.require_mirror(name)?;
    let mut records = vec![MetadataRecord::from(mirror.updated(update)?)];
    let resumes_all = update.paused == Some(false) && update.resumed_topics.is_empty();
    for entry in image.topics_of_mirror(name) {
        let is_named = update.resumed_topics.iter().any(|it| **it == *entry.name);
        if let Some(topic) = image.entry_in(entry.id, TopicState::Stopped) {
            let is_damaged = topic.reason.as_deref().is_some_and(may_lack_tombstones);
            if is_named || resumes_all && !is_damaged {
                // A new start time makes the fetcher accept that tombstones may be gone.
                let since_ms = if is_named { wall_ms } else { topic.since_ms };
                let state = TopicState::Mirroring;
                records.push(MirroredTopic { state, reason: None, since_ms, ..topic }.into());
            }
        } else if let Some(topic) = image.entry_in(entry.id, TopicState::Mirroring) {
            // The end of a pause does not show that the operator has seen a gap.
            let is_seen = is_named || resumes_all && mirror.state == MirrorState::Running;
            if is_seen && topic.reason.is_some() {
                records.push(MirroredTopic { reason: None, ..topic }.into());
            }
        } else if is_named && image.topic_by_id(entry.id).is_none() {
            // The mirror now takes the source's topic for a new one.
            let released = MirroredTopic { id: entry.id, state: entry.state, ..Default::default() };
            records.push(MirroredTopic { name: entry.name.clone(), ..released }.into());
        }
    }
    Ok(records)
}

pub(super) fn with_headroom(epoch: LeaderEpoch) -> LeaderEpoch {
    LeaderEpoch(epoch.0.saturating_add(EPOCH_HEADROOM))
}

/// The record that raises a copy's leader epoch, if the source has reached it.
pub(super) fn stay_above(image: &MetadataImage, source: SourceEpoch) -> Option<MetadataRecord> {
    let topic = image.mirrored_topic(source.topic_id).filter(|it| it.state.is_copy())?;
    image.partition(&topic.name, source.partition).filter(|it| it.leader_epoch <= source.epoch)?;
    raise_leader_epoch(image, topic.id, source.partition, with_headroom(source.epoch))
}

fn begin_promotion(
    image: &MetadataImage,
    name: &str,
    topics: &BTreeSet<TopicId>,
    is_whole: bool,
) -> Records {
    let mirror = image.require_mirror(name)?;
    let mut records: Vec<MetadataRecord> = Vec::new();
    if is_whole && mirror.state != MirrorState::Promoted {
        records.push(Mirror { state: MirrorState::Promoted, ..Mirror::clone(mirror) }.into());
    }
    for topic in image.topics_of_mirror(name).filter(|it| it.state.is_copy()) {
        if !topics.contains(&topic.id) {
            if is_whole {
                return Err(invalid(format!("topic {} has only just been added", topic.name)));
            }
            continue;
        }
        let mut promoting = MirroredTopic::clone(topic);
        promoting.state = TopicState::Promoting;
        promoting.reason = None;
        promoting.adoption = None;
        promoting.source_settings.clear();
        records.push(promoting.into());
        let partitions = image.topic_by_id(topic.id).into_iter().flat_map(|it| &it.partitions);
        for (partition, index) in partitions.zip(0..) {
            let above = with_headroom(partition.leader_epoch);
            records.extend(raise_leader_epoch(image, topic.id, index, above));
        }
    }
    Ok(records)
}
