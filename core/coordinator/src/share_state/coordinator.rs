//! Serves the calls for the share partitions of one partition of the state topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_wire::base::{LeaderEpoch, Offset, Tick, TopicId};

use super::checkpoint::{Checkpoint, Prune};
use super::ranges::Ranges;
use super::records::{FormatError, RECORD_RANGES, Record, Snapshot, Value, estimated_size};
use super::{
    Call, DeliveryState, IF_ABSENT, Operation, PAGE_RANGES, Response, ShareKey, StateRange,
    StateSummary, StateWrite, Stored,
};
use crate::runtime::{Coordinator, EncodedRecord, Origin, Outbox, Waiter};

/// The state epoch of a call that is not to be fenced.
const ANY_EPOCH: i32 = -1;

/// The unit in which the Unix time fits a state epoch.
const EPOCH_UNIT_MS: i64 = 4_000;

/// How often leaders are reminded of dead letters.
const REMINDER_INTERVAL_MS: u64 = 5_000;

/// What a coordinator has its broker do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Delete the start of the log.
    Prune(Prune),
    /// Have the leader load a share partition whose dead letters are not written. A new leader
    /// knows of no group until that fetches.
    Remind(ShareKey),
}

/// Looks up the current number of partitions of a topic: 0 if it does not exist.
pub type PartitionCounts = Arc<dyn Fn(TopicId) -> i32 + Send + Sync>;

/// Tells a coordinator that topics may have been deleted.
#[derive(Clone, Copy, Debug)]
pub struct TopicsDeleted;

/// The state of one share partition.
#[derive(Debug)]
pub(super) struct Partition {
    pub(super) state_epoch: i32,
    snapshot_epoch: i32,
    leader_epoch: LeaderEpoch,
    start_offset: Offset,
    pub(super) ranges: Ranges,
}

impl Default for Partition {
    fn default() -> Self {
        Self {
            state_epoch: 1,
            snapshot_epoch: -1,
            leader_epoch: LeaderEpoch::NONE,
            start_offset: Offset::NONE,
            ranges: Ranges::default(),
        }
    }
}

impl Partition {
    /// The next record, with the current leader epoch and start offset.
    pub(super) fn value(&self, snapshot: Option<Snapshot>, ranges: Vec<StateRange>) -> Value {
        let snapshot_epoch = self.snapshot_epoch.wrapping_add(snapshot.is_some().into());
        let Self { leader_epoch, start_offset, .. } = *self;
        Value { snapshot, snapshot_epoch, leader_epoch, start_offset, ranges }
    }

    fn replay(&mut self, value: Value) {
        if let Some(snapshot) = value.snapshot {
            if !snapshot.is_partial {
                (self.ranges, self.start_offset) = (Ranges::default(), Offset::NONE);
            }
            (self.state_epoch, self.leader_epoch) = (snapshot.state_epoch, value.leader_epoch);
        }
        self.snapshot_epoch = value.snapshot_epoch;
        self.leader_epoch = self.leader_epoch.max(value.leader_epoch);
        self.start_offset = self.start_offset.max(value.start_offset);
        value.ranges.into_iter().filter(StateRange::is_valid).for_each(|it| self.ranges.merge(it));
        self.ranges.remove_before(self.start_offset);
    }

    fn summary(&self, finished: i64) -> StateSummary {
        let Self { state_epoch, leader_epoch, start_offset, .. } = *self;
        StateSummary { state_epoch, leader_epoch, start_offset, finished }
    }
}

/// The share partitions of one partition of `__share_group_state`.
pub struct ShareCoordinator {
    pub(super) partitions: BTreeMap<ShareKey, Partition>,
    pub(super) checkpoint: Checkpoint,
    partition_counts: PartitionCounts,
    /// The highest epoch of a deleted state.
    deleted_epoch: i32,
    /// The share partitions that may have records waiting for their dead letters.
    archiving: BTreeSet<ShareKey>,
    remind_at_ms: u64,
}

fn is_archiving(range: &StateRange) -> bool {
    range.state == DeliveryState::Archiving
}

impl ShareCoordinator {
    /// Creates an empty coordinator.
    #[must_use]
    pub fn new(partition_counts: PartitionCounts) -> Self {
        let (partitions, checkpoint, archiving) = Default::default();
        Self {
            partitions,
            checkpoint,
            partition_counts,
            deleted_epoch: 0,
            archiving,
            remind_at_ms: 0,
        }
    }

    /// For each share partition of a topic, the write that gives an empty state the same contents.
    pub fn export(&self, topic_id: TopicId) -> impl Iterator<Item = (ShareKey, StateWrite)> {
        let of_topic = self.partitions.iter().filter(move |(key, _)| key.topic_id == topic_id);
        of_topic.map(|(key, state)| {
            let write = StateWrite {
                state_epoch: ANY_EPOCH,
                leader_epoch: LeaderEpoch::NONE,
                start_offset: state.start_offset,
                ranges: state.ranges.starting_at(Offset::ZERO).collect(),
            };
            (key.clone(), write)
        })
    }

    fn serve(&mut self, now: Tick, call: Call, out: &mut Outbox<Self>) -> Response {
        let Call { key, operation } = call;
        if key.group.is_empty() || key.partition < 0 {
            return Err(ResponseError::InvalidRequest);
        }
        let state = self.partitions.get(&key);
        match operation {
            Operation::Delete if state.is_none() => {}
            Operation::Delete => self.store(now, Record { key, value: None }, out)?,
            _ if key.partition >= (self.partition_counts)(key.topic_id) => {
                return Err(ResponseError::UnknownTopicOrPartition);
            }
            Operation::Initialize { state_epoch, start_offset, keeps_progress } => {
                if let Some(mut value) =
                    self.initial_value(now, state, state_epoch, start_offset)?
                {
                    value.snapshot =
                        value.snapshot.map(|it| Snapshot { is_partial: keeps_progress, ..it });
                    self.store(now, Record { key, value: Some(value) }, out)?;
                }
            }
            Operation::Write(write) => self.write(now, &key, &write, out)?,
            Operation::Read { leader_epoch, from } => {
                // The response waits for this write, which a replaced coordinator cannot commit.
                let (state_epoch, start_offset) = (ANY_EPOCH, Offset::NONE);
                let fence =
                    StateWrite { state_epoch, leader_epoch, start_offset, ranges: Vec::new() };
                if leader_epoch != LeaderEpoch::NONE || from.is_none() || state.is_none() {
                    self.write(now, &key, &fence, out)?;
                }
                let (state, limit) =
                    (&self.partitions[&key], from.map_or(usize::MAX, |_| PAGE_RANGES));
                let ranges = state.ranges.starting_at(from.unwrap_or_default()).take(limit);
                return Ok(Stored { summary: state.summary(0), ranges: ranges.collect() });
            }
            Operation::Summary => {
                let summary = state.map(|it| it.summary(it.ranges.finished())).unwrap_or_default();
                return Ok(Stored { summary, ranges: Vec::new() });
            }
        }
        Ok(Stored::default())
    }

    /// The snapshot of an initialisation; `None` for a repeated call, which must not discard what
    /// has been acknowledged since.
    fn initial_value(
        &self,
        now: Tick,
        state: Option<&Partition>,
        epoch: i32,
        start_offset: Offset,
    ) -> Result<Option<Value>, ResponseError> {
        // A leader may still hold a deleted state, so its epoch is not used again. The clock covers
        // the deletions that have been pruned from the log.
        let unused = self.deleted_epoch.saturating_add(1);
        let state_epoch = match state {
            _ if start_offset < Offset::NONE => return Err(ResponseError::InvalidRequest),
            None if epoch == IF_ABSENT => {
                unused.max(i32::try_from(now.wall_ms / EPOCH_UNIT_MS).unwrap_or(0))
            }
            None => unused.max(epoch),
            Some(old) if epoch == ANY_EPOCH => old.state_epoch.saturating_add(1),
            Some(old) if epoch > old.state_epoch => epoch,
            Some(old) if epoch == old.state_epoch && start_offset == old.start_offset => {
                return Ok(None);
            }
            Some(_) => return Err(ResponseError::FencedStateEpoch),
        };
        let snapshot = Snapshot { state_epoch, timestamp_ms: now.wall_ms, is_partial: false };
        let value = state.unwrap_or(&Partition::default()).value(Some(snapshot), Vec::new());
        Ok(Some(Value { start_offset, leader_epoch: LeaderEpoch::NONE, ..value }))
    }

    fn write(
        &mut self,
        now: Tick,
        key: &ShareKey,
        write: &StateWrite,
        out: &mut Outbox<Self>,
    ) -> Result<(), ResponseError> {
        let state = self.partitions.get(key).ok_or(ResponseError::InvalidRequest)?;
        if write.leader_epoch != LeaderEpoch::NONE && write.leader_epoch < state.leader_epoch {
            return Err(ResponseError::FencedLeaderEpoch);
        }
        if ![ANY_EPOCH, state.state_epoch].contains(&write.state_epoch) {
            return Err(ResponseError::FencedStateEpoch);
        }
        if !write.ranges.iter().all(StateRange::is_valid) {
            return Err(ResponseError::InvalidRequest);
        }
        let header = Value {
            leader_epoch: state.leader_epoch.max(write.leader_epoch),
            start_offset: state.start_offset.max(write.start_offset),
            ..state.value(None, Vec::new())
        };
        let mut parts = write.ranges.chunks(RECORD_RANGES);
        for part in std::iter::once(parts.next().unwrap_or_default()).chain(parts) {
            let value = Some(Value { ranges: part.to_vec(), ..header });
            self.store(now, Record { key: key.clone(), value }, out)?;
        }
        Ok(())
    }

    fn store(
        &mut self,
        now: Tick,
        record: Record,
        out: &mut Outbox<Self>,
    ) -> Result<(), ResponseError> {
        out.apply(self, record)?;
        self.advance_checkpoint(now, out);
        Ok(())
    }
}

impl Coordinator for ShareCoordinator {
    type Request = Call;
    type Response = Response;
    type Record = Record;
    type RecordError = FormatError;
    type Completion = ();
    type Effect = Effect;
    /// A prune that has succeeded.
    type Event = Prune;
    type Image = TopicsDeleted;

    fn error_response(_: &Call, error: ResponseError) -> Response {
        Err(error)
    }

    fn encode(record: &Record) -> Result<EncodedRecord, FormatError> {
        record.encode()
    }

    fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Record, FormatError> {
        Record::decode(key, value)
    }

    fn replay(&mut self, origin: Origin, Record { key, value }: Record) {
        let size = estimated_size(&key, value.as_ref().map_or(0, |it| it.ranges.len()));
        self.checkpoint.on_record(origin.offset, size);
        if let Some(value) = value {
            if value.ranges.iter().any(is_archiving) {
                self.archiving.insert(key.clone());
            }
            // In a pruned log, updates may come before the first snapshot.
            self.partitions.entry(key).or_default().replay(value);
        } else if let Some(deleted) = self.partitions.remove(&key) {
            self.deleted_epoch = self.deleted_epoch.max(deleted.state_epoch);
        }
    }

    fn on_loaded(&mut self, _: Tick, _: &mut Outbox<Self>) {}

    fn on_request(&mut self, now: Tick, call: Call, waiter: Waiter, out: &mut Outbox<Self>) {
        let response = self.serve(now, call, out);
        out.reply(waiter, response);
    }

    fn on_event(&mut self, _: Tick, done: Prune, _: &mut Outbox<Self>) {
        self.checkpoint.on_pruned(done);
    }

    fn on_image(&mut self, now: Tick, _: TopicsDeleted, out: &mut Outbox<Self>) {
        let is_deleted = |key: &&ShareKey| (self.partition_counts)(key.topic_id) == 0;
        for key in self.partitions.keys().filter(is_deleted).cloned().collect::<Vec<_>>() {
            self.store(now, Record { key, value: None }, out).expect("the key was stored before");
        }
    }

    fn on_time(&mut self, now: Tick, out: &mut Outbox<Self>) {
        if now.monotonic_ms < self.remind_at_ms {
            return;
        }
        self.remind_at_ms = now.monotonic_ms + REMINDER_INTERVAL_MS;
        self.archiving.retain(|key| {
            let ranges = self.partitions.get(key).map(|it| it.ranges.starting_at(Offset::ZERO));
            ranges.into_iter().flatten().any(|it| is_archiving(&it))
        });
        self.archiving.iter().for_each(|key| out.emit(Effect::Remind(key.clone())));
    }

    fn next_deadline(&self) -> Option<u64> {
        (!self.archiving.is_empty()).then_some(self.remind_at_ms)
    }

    fn validate(&self) -> usize {
        self.partitions.values().for_each(|it| it.ranges.validate(it.start_offset));
        self.partitions.values().map(|it| 1 + it.ranges.len()).sum()
    }
}
