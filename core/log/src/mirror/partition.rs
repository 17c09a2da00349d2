//! What a mirror fetcher knows about one partition: its step, the ends of both logs, and its lag.

use bytes::Bytes;
use ottla_metadata::mirror::PartitionProgress;
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, Tick};
use ottla_wire::record::{BatchBuilder, BatchHeader, Compression};

use super::{Assignment, LogEnd};

/// The shortest and the longest backoff. It grows with the duration of the failure.
const MIN_BACKOFF_MS: u64 = 100;
const MAX_BACKOFF_MS: u64 = 2_000;

/// How long a partition must fail before that is reported. Elections on either side take less.
const REPORT_AFTER_MS: u64 = 5_000;

/// How long a response shows that a copy is up to date.
const FRESH_MS: i64 = 3_000;

/// The least time that the first copy of a compacted partition may take. Otherwise a topic with a
/// very short `delete.retention.ms` could never be copied.
pub const FIRST_COPY_MS: i64 = 60 * 60 * 1_000;

/// How many responses must show that the source has no batch between the same two offsets.
const EMPTY_RESPONSES: u32 = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The end of the local log is to be located at this time.
    Waiting { until_ms: u64 },
    /// The local log is finding its end, or starting again.
    Locating,
    /// The partition can be fetched.
    Ready,
    /// The source's log start offset is needed.
    OutOfRange,
    /// The partition is part of a request to the source.
    Requested,
    /// Batches up to this one are being appended.
    Appending(BatchHeader),
}

/// A partition's leader in the source cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SourceLeader {
    pub(super) broker: BrokerId,
    pub(super) epoch: LeaderEpoch,
}

struct Failure {
    since_ms: u64,
    reason: String,
}

pub(super) struct Partition {
    pub(super) assignment: Assignment,
    pub(super) state: State,
    pub(super) leader: Option<SourceLeader>,
    pub(super) end: Option<Offset>,
    pub(super) last_batch: Option<BatchHeader>,
    /// Whether the source is known to have `last_batch` still.
    pub(super) is_verified: bool,
    pub(super) source_end: Option<Offset>,
    /// The offset before which the local records have been deleted.
    pub(super) deleted_to: Offset,
    /// The number of the last response with records. Those who waited longest are asked for first.
    pub(super) served_in: u64,
    /// A high watermark of the source that the copy has yet to reach, with its Unix time.
    target: Option<(Offset, i64)>,
    /// The Unix time of the last high watermark that the copy has reached.
    caught_up_ms: Option<i64>,
    /// The Unix time until which the source keeps every tombstone that the copy needs.
    tombstones_until_ms: Option<i64>,
    failure: Option<Failure>,
    /// The offsets for which the source has returned no batch, and how often.
    empty_tail: (std::ops::Range<Offset>, u32),
}

impl Partition {
    pub(super) fn new(assignment: Assignment) -> Self {
        Self {
            assignment,
            state: State::Waiting { until_ms: 0 },
            leader: None,
            end: None,
            last_batch: None,
            is_verified: false,
            source_end: None,
            deleted_to: Offset::ZERO,
            served_in: 0,
            target: None,
            caught_up_ms: None,
            tombstones_until_ms: None,
            failure: None,
            empty_tail: (Offset::ZERO..Offset::ZERO, 0),
        }
    }

    /// Starts over under a new assignment, keeping what is known about the lag.
    pub(super) fn reassigned(self, assignment: Assignment) -> Self {
        let old = &self.assignment;
        if (old.topic_id, old.since_ms) != (assignment.topic_id, assignment.since_ms) {
            return Self::new(assignment);
        }
        Self { assignment, state: State::Waiting { until_ms: 0 }, failure: None, ..self }
    }

    pub(super) fn is_compacted(&self) -> bool {
        self.assignment.delete_retention_ms.is_some()
    }

    pub(super) fn end(&self) -> Offset {
        self.end.unwrap_or(Offset::ZERO)
    }

    /// Whether the source's high watermark is below the copy's end. After an election that passes.
    pub(super) fn is_ahead(&self) -> bool {
        self.source_end.is_some_and(|source_end| source_end < self.end())
    }

    /// An unverified partition fetches its last batch again. While the source cannot return that,
    /// a fetch at the end tells a truncated log from a high watermark that lags.
    pub(super) fn fetch_offset(&self) -> Offset {
        if self.is_verified || self.is_ahead() { self.end() } else { self.end().plus(-1) }
    }

    pub(super) fn on_located(&mut self, now: Tick, found: LogEnd) {
        if Some(found.offset) < self.end {
            self.caught_up_ms = None;
            self.tombstones_until_ms = None;
        }
        self.state = State::Ready;
        self.end = Some(found.offset);
        self.last_batch = found.last_batch;
        self.is_verified = found.last_batch.is_none();
        self.deleted_to = Offset::ZERO;
        self.failure.take_if(|_| self.assignment.is_paused);
        let Some(retention_ms) = self.assignment.delete_retention_ms else { return };
        let first_copy_ms = retention_ms.max(FIRST_COPY_MS);
        self.tombstones_until_ms = Some(match found.last_batch {
            None => now.wall_ms.saturating_add(first_copy_ms),
            // The tombstones that the copy lacks were written after its last batch.
            Some(last) => self.tombstones_until_ms.unwrap_or_else(|| {
                let by_batch = last.max_timestamp.min(now.wall_ms).saturating_add(retention_ms);
                by_batch.max(self.assignment.since_ms.saturating_add(first_copy_ms))
            }),
        });
    }

    pub(super) fn may_miss_tombstones(&self, now: Tick) -> bool {
        self.is_compacted() && self.tombstones_until_ms.is_some_and(|until| until < now.wall_ms)
    }

    /// Notes that the source has no batch from the copy's end to its high watermark. Before
    /// KAFKA-17076, compaction could remove the last batch of a log. Once that is certain, returns
    /// the empty batch that later versions leave, without which no replica could reach the end.
    pub(super) fn on_empty_tail(&mut self) -> Option<Bytes> {
        let tail = self.end()..self.source_end?;
        let last_offset = tail.end.plus(-1);
        let count = if self.empty_tail.0 == tail { self.empty_tail.1.saturating_add(1) } else { 1 };
        self.empty_tail = (tail, count);
        let epoch = self.last_batch.map_or(LeaderEpoch::NONE, |it| it.partition_leader_epoch);
        (self.is_compacted() && count >= EMPTY_RESPONSES)
            .then(|| BatchBuilder::new().build(last_offset, epoch, Compression::None))
    }

    /// Notes that all records of a response, if it had any, are committed here.
    pub(super) fn on_copied(&mut self, now: Tick) {
        self.state = State::Ready;
        self.failure = None;
        let Some(source_end) = self.source_end else { return };
        let end = self.end();
        let retention_ms = self.assignment.delete_retention_ms;
        let kept_until = |from_ms: i64| retention_ms.map(|it| from_ms.saturating_add(it));
        if let Some((_, at_ms)) = self.target.take_if(|(offset, _)| *offset <= end) {
            self.caught_up_ms = Some(at_ms);
            self.tombstones_until_ms = self.tombstones_until_ms.max(kept_until(at_ms));
        }
        if source_end <= end {
            self.caught_up_ms = Some(now.wall_ms);
            self.tombstones_until_ms = kept_until(now.wall_ms);
        } else {
            self.target.get_or_insert((source_end, now.wall_ms));
        }
    }

    /// Records why the partition makes no progress, and returns for how long it has made none.
    pub(super) fn note_failure(&mut self, now: Tick, reason: String) -> u64 {
        let since_ms = self.failure.as_ref().map_or(now.monotonic_ms, |it| it.since_ms);
        self.failure = Some(Failure { since_ms, reason });
        now.monotonic_ms.saturating_sub(since_ms)
    }

    /// Starts over after a backoff.
    pub(super) fn fail(&mut self, now: Tick, reason: String) {
        let backoff_ms = (self.note_failure(now, reason) / 4).clamp(MIN_BACKOFF_MS, MAX_BACKOFF_MS);
        self.state = State::Waiting { until_ms: now.monotonic_ms + backoff_ms };
    }

    /// Like [`Self::fail`], and looks up the source's leader again.
    pub(super) fn fail_at_source(&mut self, now: Tick, reason: String) {
        self.leader = None;
        self.fail(now, reason);
    }

    pub(super) fn error(&self, now: Tick) -> Option<&str> {
        let failure = self.failure.as_ref()?;
        (failure.since_ms + REPORT_AFTER_MS <= now.monotonic_ms).then_some(failure.reason.as_str())
    }

    /// The lag in time says how long ago the source had no more than the copy has now. Until this
    /// leader has caught up once, it is the age of the last copied batch.
    pub(super) fn progress(&self, now: Tick) -> PartitionProgress {
        let written_ms = self.last_batch.map(|it| it.max_timestamp).filter(|it| *it >= 0);
        let as_of_ms = self.caught_up_ms.or(written_ms).unwrap_or(self.assignment.since_ms);
        let age_ms = now.wall_ms.saturating_sub(as_of_ms).max(0);
        let is_current = self.end == self.source_end && age_ms <= FRESH_MS;
        // Before the first response, the age of an idle partition's last batch is no lag.
        let is_known =
            self.caught_up_ms.is_some() || self.end < self.source_end || self.error(now).is_some();
        PartitionProgress {
            topic: self.assignment.partition.topic.to_string(),
            partition: self.assignment.partition.partition,
            local_end: self.end.map(|it| it.0),
            source_end: self.source_end.filter(|_| !self.assignment.is_paused).map(|it| it.0),
            lag_ms: is_known.then_some(if is_current { 0 } else { age_ms.unsigned_abs() }),
            error: self.error(now).map(str::to_owned),
        }
    }
}
