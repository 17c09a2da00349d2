//! The topics in which a share group has state, and the changes to that state.
//!
//! A topic is recorded before its state is created, and forgotten after that is deleted, so a
//! failover leaves no state behind. Unlike in Kafka, creating a state never replaces one. So each
//! new coordinator simply creates all of them again, and members are assigned without waiting.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{Offset, TopicId, TopicName};

use super::Share;
use crate::group::layouts::{DeletingTopic, ShareTopic, ShareTopicsValue, TOPICS_KEY};
use crate::group::modern::{Context, Group, Kind, Partition, decode};
use crate::group::{Effect, RecordError, Topic};
use crate::runtime::Waiter;
use crate::share_state::{ShareKey, StateChange};

const RETRY_BACKOFF_MS: u64 = 1_000;
/// The most deleted topics that a group remembers.
const MAX_DELETED_TOPICS: usize = 100;
/// The memory of a share partition in its coordinator, without unfinished records.
const PARTITION_BYTES: usize = 500;

/// Clients repeat a request after this error.
pub(super) const BUSY: ResponseError = ResponseError::CoordinatorLoadInProgress;

#[derive(Clone, Debug)]
pub(super) struct TopicState {
    pub(super) name: TopicName,
    /// The number of partitions that the group knows. Further ones are younger than its
    /// subscription, so they start at their first record, whatever the reset policy says.
    known: i32,
    /// The number of partitions whose state this coordinator has made sure of.
    created: i32,
    pub(super) is_deleting: bool,
    /// The partitions whose start offsets a mirror has set, with no subscriber or reset since.
    pub(super) copied: BTreeSet<i32>,
}

impl TopicState {
    fn new(name: TopicName, known: i32) -> Self {
        Self { name, known, created: 0, is_deleting: false, copied: BTreeSet::new() }
    }

    /// The estimated memory of the state in this topic.
    pub(super) fn bytes(&self) -> usize {
        usize::try_from(self.known).unwrap_or(0) * PARTITION_BYTES
    }
}

/// Who waits for a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Requester {
    Nobody,
    Offsets(Waiter),
    GroupDeletion(Waiter),
}

/// Changes in flight. A group has one job at a time, which keeps them in order.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) changes: Vec<(Partition, StateChange)>,
    pub(super) requester: Requester,
}

impl Group<Share> {
    /// Whether the group has state in a topic.
    pub(crate) fn has_state_in(&self, id: TopicId) -> bool {
        self.kind.topics.get(&id).is_some_and(|topic| !topic.is_deleting)
    }

    /// Records a topic whose state a recovery creates.
    pub(crate) fn track_recovered(&mut self, cx: &mut Context<'_>, topic: Topic) {
        self.kind.topics.entry(topic.id).or_insert(TopicState::new(topic.name, topic.partitions));
        self.store_topics(cx);
    }

    /// Records the subscribed topics, sets deleted ones aside, and has missing state created.
    pub(super) fn track_subscription(&mut self, cx: &mut Context<'_>) {
        let subscribed = Share::subscribed_topics(self);
        let earlier = std::mem::replace(&mut self.kind.subscribed, subscribed);
        let mut has_changed = false;
        self.kind.topics.retain(|id, topic| {
            let exists = cx.cluster.topic_by_id(*id).is_some();
            if !exists && topic.is_deleting {
                has_changed = true;
            } else if !exists {
                if self.kind.deleted.len() >= MAX_DELETED_TOPICS {
                    self.kind.deleted.pop_first();
                    has_changed = true;
                }
                self.kind.deleted.insert(*id, Arc::clone(&topic.name));
            }
            exists
        });
        for (name, topic) in &self.topics {
            let state = self.kind.topics.entry(topic.id).or_insert_with(|| {
                has_changed = true;
                let is_recreated = self.kind.deleted.values().any(|it| it == name);
                let known =
                    if is_recreated || earlier.contains(name) { 0 } else { topic.partitions };
                TopicState::new(Arc::clone(name), known)
            });
            has_changed |= !std::mem::take(&mut state.copied).is_empty();
        }
        if self.members.is_empty() {
            self.kind.topics.values_mut().for_each(|topic| topic.created = 0);
        }
        if has_changed {
            self.store_topics(cx);
        }
        self.start_due_changes(cx);
    }

    pub(super) fn start_due_changes(&mut self, cx: &mut Context<'_>) {
        if cx.now.monotonic_ms < self.kind.retry_at {
            return cx.wake_at(self.kind.retry_at);
        }
        if self.kind.job.is_some() {
            return;
        }
        let mut changes = self.deletions(cx);
        for (id, state) in self.kind.topics.iter().filter(|(_, it)| !it.is_deleting) {
            let Some(topic) = cx.cluster.topic_by_id(*id) else { continue };
            // Added partitions need state even without a subscriber, to count in the depth.
            let is_subscribed = self.topics.contains_key(&topic.name);
            let first = if is_subscribed { state.created } else { state.known };
            changes.extend((first..topic.partitions).map(|index| {
                let start = if index < state.known { Offset::NONE } else { Offset::ZERO };
                ((topic.id, index), StateChange::Create(start))
            }));
        }
        if !changes.is_empty() {
            self.start_job(cx, Job { changes, requester: Requester::Nobody });
        }
    }

    fn deletions(&self, cx: &Context<'_>) -> Vec<(Partition, StateChange)> {
        let deleting = self.kind.topics.iter().filter(|(_, topic)| topic.is_deleting);
        let partitions = deleting.flat_map(|(id, topic)| {
            let count = cx.cluster.topic_by_id(*id).map_or(topic.known.max(1), |it| it.partitions);
            (0..count).map(move |index| ((*id, index), StateChange::Delete))
        });
        partitions.collect()
    }

    /// Whether a reset or a deletion is under way, of which a new member might see half.
    pub(super) fn is_being_altered(&self) -> bool {
        self.kind.job.as_ref().is_some_and(|job| job.requester != Requester::Nobody)
            || self.kind.topics.values().any(|topic| topic.is_deleting)
    }

    fn check_idle(&self) -> Result<(), ResponseError> {
        if !self.members.is_empty() {
            Err(ResponseError::NonEmptyGroup)
        } else if self.kind.job.is_some() {
            Err(BUSY)
        } else {
            Ok(())
        }
    }

    pub(super) fn reset_state(
        &mut self,
        cx: &mut Context<'_>,
        changes: Vec<(Partition, StateChange)>,
        is_copy: bool,
        waiter: Waiter,
    ) -> Result<(), ResponseError> {
        self.check_idle()?;
        if self.is_being_altered() {
            return Err(BUSY);
        }
        for ((id, index), _) in &changes {
            let Some(topic) = cx.cluster.topic_by_id(*id) else { continue };
            let new = TopicState::new(topic.name, topic.partitions);
            let state = self.kind.topics.entry(*id).or_insert(new);
            if is_copy {
                state.copied.insert(*index);
            } else {
                state.copied.remove(index);
            }
        }
        self.store_topics(cx);
        self.start_job(cx, Job { changes, requester: Requester::Offsets(waiter) });
        Ok(())
    }

    /// Deletes the state in the given topics, or in all.
    pub(super) fn delete_state(
        &mut self,
        cx: &mut Context<'_>,
        topics: Option<&BTreeSet<TopicId>>,
        requester: Requester,
    ) -> Result<(), ResponseError> {
        self.check_idle()?;
        for (id, topic) in &mut self.kind.topics {
            topic.is_deleting |= topics.is_none_or(|topics| topics.contains(id));
        }
        // A request whose topics were all denied must write nothing.
        if !topics.is_some_and(BTreeSet::is_empty) {
            self.store_topics(cx);
        }
        let changes = self.deletions(cx);
        self.start_job(cx, Job { changes, requester });
        Ok(())
    }

    fn start_job(&mut self, cx: &mut Context<'_>, job: Job) {
        let changes = job.changes.iter().cloned().map(|((topic_id, partition), change)| {
            (ShareKey { group: Arc::clone(&self.id), topic_id, partition }, change)
        });
        cx.effects.push(Effect::ChangeShareState(Arc::clone(&self.id), changes.collect()));
        assert!(self.kind.job.replace(job).is_none(), "{} has two jobs", self.id);
    }

    /// Ends the job in flight, and returns it.
    pub(super) fn finish_job(&mut self, cx: &mut Context<'_>, has_succeeded: bool) -> Option<Job> {
        let job = self.kind.job.take()?;
        // The refresh starts the next job, without any topic that was deleted meanwhile.
        self.invalidate();
        if !has_succeeded {
            self.kind.retry_at = cx.now.monotonic_ms.saturating_add(RETRY_BACKOFF_MS);
            return Some(job);
        }
        let mut has_changed = false;
        for ((id, index), change) in &job.changes {
            match (change, self.kind.topics.get_mut(id)) {
                (StateChange::Create(_), Some(topic)) => {
                    if topic.created == *index {
                        topic.created += 1;
                    }
                    has_changed |= *index >= topic.known;
                    topic.known = topic.known.max(index + 1);
                }
                (StateChange::Delete, _) => has_changed |= self.kind.topics.remove(id).is_some(),
                _ => {}
            }
        }
        if has_changed {
            self.store_topics(cx);
        }
        Some(job)
    }

    fn store_topics(&mut self, cx: &mut Context<'_>) {
        let mut value = ShareTopicsValue::default();
        self.kind.deleted.retain(|_, name| self.kind.topics.values().all(|it| it.name != *name));
        // The next coordinator finds again that these are deleted.
        value.initialized_topics.extend(self.kind.deleted.iter().map(|(id, name)| ShareTopic {
            topic_id: *id,
            topic_name: Arc::clone(name),
            ..ShareTopic::default()
        }));
        for (&topic_id, topic) in &self.kind.topics {
            let topic_name = Arc::clone(&topic.name);
            if topic.is_deleting {
                value.deleting_topics.push(DeletingTopic { topic_id, topic_name });
            } else {
                value.initialized_topics.push(ShareTopic {
                    topic_id,
                    topic_name,
                    partitions: (0..topic.known).collect(),
                    copied_partitions: topic.copied.iter().copied().collect(),
                });
            }
        }
        self.store(cx, TOPICS_KEY, None, &value);
    }
}

pub(super) fn read(body: &[u8]) -> Result<BTreeMap<TopicId, TopicState>, RecordError> {
    let value: ShareTopicsValue = decode(body)?;
    let mut topics = BTreeMap::new();
    for topic in value.initializing_topics.into_iter().chain(value.initialized_topics) {
        let known = topic.partitions.into_iter().max().map_or(0, |last| last.saturating_add(1));
        let mut state = TopicState::new(topic.topic_name, known);
        state.copied.extend(topic.copied_partitions);
        topics.insert(topic.topic_id, state);
    }
    for DeletingTopic { topic_id, topic_name } in value.deleting_topics {
        topics.insert(topic_id, TopicState { is_deleting: true, ..TopicState::new(topic_name, 0) });
    }
    Ok(topics)
}
