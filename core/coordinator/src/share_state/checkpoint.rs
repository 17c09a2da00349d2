//! Keeps the log short: a checkpoint writes the whole state again, and what precedes it is pruned.
//!
//! One starts when the log has grown to several times the size of the state, which bounds its share
//! of all writes. It advances by a few records with each other record, so it never holds up a
//! response for long, and an idle coordinator needs no timer. Its records change nothing, so it may
//! be interrupted anywhere.

use ottla_wire::base::{Offset, Tick};

use super::records::{RECORD_RANGES, Record, Snapshot, estimated_size};
use super::{Effect, ShareCoordinator, ShareKey};
use crate::runtime::Outbox;

/// A shorter log is not worth a checkpoint.
const MIN_LOG_BYTES: usize = if cfg!(test) { 1 << 10 } else { 1 << 20 };

/// How many times the size of the state the log may have.
const GROWTH: usize = 4;

/// More than one, so that a checkpoint overtakes a growing state.
const RECORDS_PER_STEP: usize = 2;

/// The least time between two measurements of the state, or two attempts to prune.
const CHECK_INTERVAL_MS: u64 = 1_000;

/// Asks for the deletion of the log before a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prune {
    /// The first offset of the checkpoint.
    pub before: Offset,
    /// The end of the checkpoint. Unless the log is fsynced that far, nothing may be deleted: a
    /// power loss would take both copies of the state.
    pub if_synced: Offset,
}

#[derive(Debug, Default)]
pub(super) struct Checkpoint {
    phase: Phase,
    next_offset: Offset,
    /// The size of the log since the start of the last checkpoint.
    log_bytes: usize,
    next_check_ms: u64,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    /// The checkpoint at `start` continues with the ranges of `key` at `from`.
    Writing {
        start: Offset,
        key: ShareKey,
        from: Offset,
    },
    Pruning(Prune),
}

impl Checkpoint {
    pub(super) fn on_record(&mut self, offset: Offset, size: usize) {
        // An applied record has no offset yet, but records reach the log in order.
        self.next_offset = self.next_offset.max(offset).plus(1);
        self.log_bytes = self.log_bytes.saturating_add(size);
    }

    pub(super) fn on_pruned(&mut self, done: Prune) {
        if self.phase == Phase::Pruning(done) {
            self.phase = Phase::Idle;
        }
    }
}

impl ShareCoordinator {
    pub(super) fn advance_checkpoint(&mut self, now: Tick, out: &mut Outbox<Self>) {
        if now.monotonic_ms >= self.checkpoint.next_check_ms {
            self.checkpoint.next_check_ms = now.monotonic_ms + CHECK_INTERVAL_MS;
            match self.checkpoint.phase {
                Phase::Idle => self.start_checkpoint_if_due(),
                Phase::Writing { .. } => {}
                Phase::Pruning(prune) => out.emit(Effect::Prune(prune)),
            }
        }
        for _ in 0..RECORDS_PER_STEP {
            let Some(record) = self.next_checkpoint_record(now) else { break };
            out.apply(self, record).expect("the key was stored before");
        }
    }

    fn start_checkpoint_if_due(&mut self) {
        let Checkpoint { phase, log_bytes, next_offset, .. } = &mut self.checkpoint;
        let sizes = self.partitions.iter().map(|(key, it)| estimated_size(key, it.ranges.len()));
        if *log_bytes >= MIN_LOG_BYTES
            && *log_bytes / GROWTH >= sizes.sum::<usize>()
            && let Some(key) = self.partitions.keys().next().cloned()
        {
            *phase = Phase::Writing { start: *next_offset, key, from: Offset::NONE };
            *log_bytes = 0;
        }
    }

    fn next_checkpoint_record(&mut self, now: Tick) -> Option<Record> {
        let Checkpoint { phase, next_offset, .. } = &mut self.checkpoint;
        let Phase::Writing { start, key: cursor, from } = phase else { return None };
        let Some((key, state)) = self.partitions.range(cursor.clone()..).next() else {
            *phase = Phase::Pruning(Prune { before: *start, if_synced: *next_offset });
            return None;
        };
        if key != cursor {
            (*cursor, *from) = (key.clone(), Offset::NONE);
        }
        let mut left = state.ranges.starting_at(*from);
        let (ranges, next) = (left.by_ref().take(RECORD_RANGES).collect(), left.next());
        let snapshot = (*from == Offset::NONE).then_some(Snapshot {
            state_epoch: state.state_epoch,
            timestamp_ms: now.wall_ms,
            is_partial: next.is_some(),
        });
        match next {
            Some(next) => *from = next.first,
            None => (cursor.partition, *from) = (key.partition.saturating_add(1), Offset::NONE),
        }
        Some(Record { key: key.clone(), value: Some(state.value(snapshot, ranges)) })
    }
}
