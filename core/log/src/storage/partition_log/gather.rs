//! Coalesces several appends into one write.
//!
//! In the kernel, one write of many small batches takes about as long as a write of one, and
//! filling a page with one write takes half as long as filling it piecemeal.

use std::io::IoSlice;

use bytes::Bytes;
use ottla_wire::base::{LeaderEpoch, Offset, Tick};
use ottla_wire::record::{BatchHeader, Records, Validated};

use super::append::assign_offsets;
use super::{AppendContext, AppendError, AppendInfo, BatchMeta, PartitionLog, StorageError};
use crate::partition::{ProducerBatch, ProducerHistory, ProducerUndo};

/// The maximum size of a coalesced write, unless a single batch is larger.
const MAX_WRITE_BYTES: usize = 1 << 20;

/// The result of one append.
pub type AppendOutcome = Result<AppendInfo, AppendError>;

/// A summary of the batches collected for one write so far.
pub(super) struct PendingWrite {
    pub(super) count: usize,
    pub(super) bytes: usize,
    pub(super) epoch: LeaderEpoch,
}

/// Batches that have been assigned offsets but are not written yet.
struct Staged {
    batches: Vec<(BatchMeta, [u8; BatchHeader::SIZE], Bytes)>,
    bytes: usize,
    epoch: LeaderEpoch,
    /// The index in the `outcomes` list of the first staged batch's result.
    from: usize,
    /// The state of the staged batches' producers before staging, restored if the write fails.
    before: ProducerUndo,
}

impl Staged {
    fn new() -> Self {
        Self {
            batches: Vec::new(),
            bytes: 0,
            epoch: LeaderEpoch::NONE,
            from: 0,
            before: ProducerUndo::default(),
        }
    }

    fn end(&self) -> Option<Offset> {
        self.batches.last().map(|(meta, _, _)| meta.last_offset.plus(1))
    }

    fn push(&mut self, checked: Validated, meta: BatchMeta) {
        self.bytes += checked.size();
        self.batches.push((meta, checked.header.encode(), checked.payload));
    }
}

/// A batch that may join a pending write.
pub(super) struct NextBatch {
    pub(super) size: usize,
    pub(super) epoch: LeaderEpoch,
    pub(super) max_timestamp: i64,
    pub(super) last_offset: Offset,
}

impl PartitionLog {
    /// Runs [`append_as_leader`](Self::append_as_leader) for several appends with as few writes as
    /// possible, and pushes their results to `outcomes` in order. If a write fails, all of its
    /// appends fail.
    pub fn append_gathered(
        &mut self,
        now: Tick,
        appends: impl IntoIterator<Item = (Records, AppendContext)>,
        outcomes: &mut Vec<AppendOutcome>,
    ) {
        let (appends, mut staged) = (appends.into_iter(), Staged::new());
        staged.batches.reserve(appends.size_hint().0);
        for (records, context) in appends {
            let valid = self.log.health().check().map_err(AppendError::from);
            let outcome = match valid.and_then(|()| self.validate(now, records, context)) {
                Ok(checked) => self.gather(now, checked, context, &mut staged, outcomes),
                Err(rejected) => Err(rejected),
            };
            outcomes.push(outcome);
        }
        self.write_staged(now, &mut staged, outcomes);
    }

    /// Stages a batch, or writes it alone. If the staged batches have to be written first, it is
    /// examined only afterwards, so that it cannot follow a batch whose write has failed.
    fn gather(
        &mut self,
        now: Tick,
        mut checked: Validated,
        context: AppendContext,
        staged: &mut Staged,
        outcomes: &mut [AppendOutcome],
    ) -> AppendOutcome {
        let epoch = context.leader_epoch;
        // A marker cannot be rolled back, a condition needs the real log end offset, and a
        // rejection for lack of space changes the producer's state.
        let is_alone = checked.header.is_control()
            || checked.condition.is_some()
            || context.expected_offset.is_some()
            || self.log.health().is_rejecting()
            || self.reads_log_to_check(&checked);
        if is_alone || !self.joins(now, staged, &checked, epoch) {
            self.write_staged(now, staged, outcomes);
            // The first batch of a segment cannot be staged either.
            if is_alone || !self.joins(now, staged, &checked, epoch) {
                return self.append_alone(now, &mut checked, context);
            }
        }
        Ok(match self.examine(now, &checked, context)? {
            Some(info) => AppendInfo { log_end: staged.end().unwrap_or(info.log_end), ..info },
            None => self.stage(now, staged, checked, epoch, outcomes.len()),
        })
    }

    /// Whether a batch can share a segment and a write with the staged ones.
    fn joins(&self, now: Tick, staged: &Staged, checked: &Validated, epoch: LeaderEpoch) -> bool {
        let end = staged.end().unwrap_or(self.log.log_end_offset());
        let last = end.plus(i64::from(checked.header.last_offset_delta));
        let (count, bytes) = (staged.batches.len(), staged.bytes);
        let before = PendingWrite { count, bytes, epoch: staged.epoch };
        let max_timestamp = checked.header.max_timestamp;
        let next = NextBatch { size: checked.size(), epoch, max_timestamp, last_offset: last };
        self.can_coalesce(now, &before, &next)
    }

    /// Whether a batch can share a segment and a write with the preceding ones.
    pub(super) fn can_coalesce(&self, now: Tick, before: &PendingWrite, next: &NextBatch) -> bool {
        let bytes = before.bytes + next.size;
        let alike = before.count == 0 || (before.epoch == next.epoch && bytes <= MAX_WRITE_BYTES);
        alike
            && self.log.fits_active_segment(
                now,
                bytes,
                before.count,
                next.max_timestamp,
                next.last_offset,
            )
    }

    /// Assigns a batch the offsets after the staged batches, and stages it.
    fn stage(
        &mut self,
        now: Tick,
        staged: &mut Staged,
        mut checked: Validated,
        epoch: LeaderEpoch,
        from: usize,
    ) -> AppendInfo {
        let first = staged.end().unwrap_or(self.log.log_end_offset());
        if staged.batches.is_empty() {
            (staged.epoch, staged.from) = (epoch, from);
        }
        let mut producer = ProducerBatch::from(&checked.header);
        let meta = assign_offsets(&mut checked, &mut producer, first, epoch);
        let log_append_time = checked.log_append_time;
        staged.push(checked, meta);
        // Update the producer state before the write, so that later batches are checked against it.
        self.history.record(&self.producers, &producer, meta.size);
        self.producers.apply_pending(&producer, &mut staged.before);
        self.producers.note_write_time(&producer, now.wall_ms);
        AppendInfo {
            first_offset: first,
            last_offset: meta.last_offset,
            log_append_time,
            log_start: self.log.log_start_offset(),
            log_end: meta.last_offset.plus(1),
            bytes: u64::from(meta.size),
            duplicate: false,
            rolled: false,
            transactions: self.open_transactions(),
        }
    }

    fn write_staged(&mut self, now: Tick, staged: &mut Staged, outcomes: &mut [AppendOutcome]) {
        let written = self.write_parts(now, staged);
        let Staged { batches, from, before, .. } = std::mem::replace(staged, Staged::new());
        let Err(error) = written else { return };
        if let Some((first, ..)) = batches.first() {
            let headers =
                batches.iter().filter_map(|(_, header, _)| BatchHeader::parse(header).ok());
            let rejected: Vec<_> = headers.map(|header| ProducerBatch::from(&header)).collect();
            let producers = rejected.iter().map(|batch| batch.producer_id);
            self.producers.roll_back(before, producers, first.base_offset);
            self.history = ProducerHistory::default();
            rejected.iter().for_each(|batch| self.producers.on_rejected(batch));
        }
        // Fail every append since the first staged one. Appends that were already rejected keep
        // their own error.
        let affected = outcomes.iter_mut().skip(from).filter(|outcome| outcome.is_ok());
        for (at, outcome) in affected.enumerate() {
            let offline = self.log.health().check().err().filter(|_| at > 0);
            *outcome = Err(offline.unwrap_or_else(|| error.duplicate()).into());
        }
    }

    fn write_parts(&mut self, now: Tick, staged: &Staged) -> Result<(), StorageError> {
        let Some((first, _, _)) = staged.batches.first() else { return Ok(()) };
        let mut parts = Vec::with_capacity(staged.batches.len() * 2);
        let mut metas = Vec::with_capacity(staged.batches.len());
        for (meta, header, payload) in &staged.batches {
            parts.extend([IoSlice::new(header), IoSlice::new(payload)]);
            metas.push(*meta);
        }
        self.write_batches(now, &parts, &metas, staged.epoch, first.base_offset).map(drop)
    }
}

#[cfg(test)]
#[path = "gather_tests.rs"]
mod tests;
