//! The fetch state of one assigned partition.

use ottla_wire::base::{LeaderEpoch, Offset, Tick, TopicId};

use super::FetchError;
use super::config::ResetPolicy;

/// A consumer position: the next offset to read, and the leader epoch of the preceding record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The next offset.
    pub offset: Offset,
    /// The leader epoch of the preceding record; `LeaderEpoch::NONE` if unknown.
    pub epoch: LeaderEpoch,
}

impl Position {
    /// A position without a known leader epoch.
    #[must_use]
    pub fn at(offset: Offset) -> Self {
        Self { offset, epoch: LeaderEpoch::NONE }
    }
}

/// A seek target that the leader resolves to an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeekTo {
    /// The first record.
    Beginning,
    /// The next record that is written.
    End,
    /// The first record with this timestamp or a later one; the end if there is none.
    Timestamp(i64),
}

impl SeekTo {
    /// The timestamp that represents this target in ListOffsets.
    pub(super) fn timestamp(self) -> i64 {
        match self {
            Self::End => -1,
            Self::Beginning => -2,
            Self::Timestamp(timestamp) => timestamp,
        }
    }

    /// The target of a reset policy at this time; `None` if the application must seek itself.
    pub(super) fn by(policy: ResetPolicy, now: Tick) -> Option<Self> {
        match policy {
            ResetPolicy::Earliest => Some(Self::Beginning),
            ResetPolicy::Latest => Some(Self::End),
            ResetPolicy::None => None,
            ResetPolicy::ByDuration(ms) => {
                let age = i64::try_from(ms).unwrap_or(i64::MAX);
                Some(Self::Timestamp(now.wall_ms.saturating_sub(age).max(0)))
            }
        }
    }
}

/// The step that a partition must complete before it can be fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Waiting for the group's committed offset.
    Committed,
    /// Waiting for the reset policy to be applied.
    Policy,
    /// Waiting for the leader to resolve this target to an offset.
    Seek(SeekTo),
    /// Waiting for the leader to confirm that the log was not truncated below the position.
    Validate,
    /// The position is valid, and the partition is fetched.
    Ready,
    /// There is no position until the application seeks.
    NoPosition,
}

/// Where a position comes from, which decides what becomes of it when the topic id changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// A seek that no fetch has followed. It may be meant for the new topic, so it stands.
    Application,
    /// The group's offset, which no fetch has followed. It is looked up again.
    Group,
    /// The log of the deleted topic.
    Log,
}

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) phase: Phase,
    /// A number that changes on every seek or reset, so that responses to requests made before the
    /// change are ignored.
    pub(super) version: u64,
    pub(super) paused: bool,
    /// The application's position; valid in the phases `Validate` and `Ready`.
    pub(super) position: Position,
    /// The position at the start of the application's last poll.
    pub(super) processed: Option<Position>,
    /// Where reading began, or the target of the latest seek. It stands in for a missing committed
    /// offset after an aborted transaction, because the reset policy could skip the aborted input.
    pub(super) start: Option<Offset>,
    /// The next fetch offset, after all buffered data.
    pub(super) next_fetch: Offset,
    /// The bytes fetched but not yet consumed.
    pub(super) buffered: usize,
    /// Whether an offset lookup for the partition is in flight.
    pub(super) lookup_in_flight: bool,
    /// The end of the retry backoff, in monotonic milliseconds.
    pub(super) not_before: u64,
    /// Set if the data is corrupt. The partition is not fetched until the application seeks.
    pub(super) broken: Option<FetchError>,
    /// Whether the last response had data but no complete new batch. Another fetch would return the
    /// same bytes, so fetching stops until that data is consumed.
    pub(super) halted: bool,
    /// The latest known id of the topic; nil if none was reported.
    pub(super) topic_id: TopicId,
    pub(super) origin: Origin,
    /// Whether reading began with a lookup of the group's offset, and no seek has followed.
    pub(super) follows_group: bool,
    /// The position in the topic that had this name before, which may yet be recovered.
    pub(super) position_in_deleted: Option<Position>,
    /// The latest known leader epoch of the partition.
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) high_watermark: Offset,
    pub(super) last_stable: Offset,
    pub(super) log_start: Offset,
    /// The position that was out of range, until the reset policy has replaced it.
    pub(super) out_of_range: Option<Offset>,
    /// The offsets that such resets have skipped since batches were last taken.
    pub(super) expired: u64,
    /// The end of the skipped offsets. After a seek back they are skipped again, but count once.
    pub(super) expired_end: Offset,
    /// The jobs that were dropped below this offset are no gap.
    pub(super) accepted_end: Offset,
}

impl Partition {
    pub(super) fn new(phase: Phase, version: u64) -> Self {
        Self {
            phase,
            version,
            paused: false,
            position: Position::at(Offset::NONE),
            processed: None,
            start: None,
            next_fetch: Offset::NONE,
            buffered: 0,
            lookup_in_flight: false,
            not_before: 0,
            broken: None,
            halted: false,
            topic_id: TopicId::nil(),
            origin: Origin::Log,
            follows_group: false,
            position_in_deleted: None,
            leader_epoch: LeaderEpoch::NONE,
            high_watermark: Offset::NONE,
            last_stable: Offset::NONE,
            log_start: Offset::NONE,
            out_of_range: None,
            expired: 0,
            expired_end: Offset::ZERO,
            accepted_end: Offset::ZERO,
        }
    }

    /// Enters a new phase and clears all state tied to the previous position.
    pub(super) fn reset(&mut self, phase: Phase, version: u64) {
        self.phase = phase;
        self.version = version;
        self.buffered = 0;
        self.lookup_in_flight = false;
        self.not_before = 0;
        self.broken = None;
        self.halted = false;
        self.out_of_range = None;
        if !matches!(phase, Phase::Ready | Phase::Validate) {
            self.processed = None;
        }
    }

    /// Moves to a position. If the position's leader epoch is known and older than the current
    /// leader's, the partition must first be checked for log truncation (`Phase::Validate`).
    pub(super) fn move_to(&mut self, position: Position, leader: LeaderEpoch, version: u64) {
        let needs_validation = position.epoch.0 >= 0 && leader > position.epoch;
        self.reset(if needs_validation { Phase::Validate } else { Phase::Ready }, version);
        self.position = position;
        self.start = Some(position.offset);
        self.processed = Some(position);
        self.next_fetch = position.offset;
        self.leader_epoch = leader;
    }

    /// Gives up a position whose next records were deleted.
    pub(super) fn stop_at_gap(&mut self, version: u64) {
        self.reset(Phase::NoPosition, version);
        // A group without an offset here begins again at the new log start.
        self.start = None;
    }

    /// Counts the offsets that a reset has skipped, except those that an earlier one counted.
    pub(super) fn count_expired(&mut self, from: Offset, to: Offset) {
        let from = from.max(self.expired_end);
        if to > from {
            self.expired += to.0.abs_diff(from.0);
            self.expired_end = to;
        }
    }

    /// Whether the partition should be fetched.
    pub(super) fn is_fetchable(&self) -> bool {
        let readable = self.broken.is_none() && !self.halted;
        self.phase == Phase::Ready && !self.paused && readable
    }

    /// The position, if there is one.
    pub(super) fn valid_position(&self) -> Option<Position> {
        matches!(self.phase, Phase::Ready | Phase::Validate).then_some(self.position)
    }
}
