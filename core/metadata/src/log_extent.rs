//! The summary of a replica's log that is compared in a replica recovery.

use ottla_wire::base::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

/// The extent of a replica's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogExtent {
    /// The log start offset.
    pub start: Offset,
    /// The offset after the last record that is really present.
    pub end: Offset,
    /// The high watermark as far as the replica knows it.
    pub high_watermark: Offset,
    /// The newest leader epochs that have records, oldest first; empty if the log is.
    pub epochs: Vec<EpochStart>,
    /// The batches that survived a power loss behind a lost page, beyond `end`; oldest first.
    pub pending: Vec<EpochRange>,
    /// Whether the lost pages may have held abort markers, because no journal was kept.
    pub may_lack_aborts: bool,
}

/// Offsets that the leader of one epoch wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochRange {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The first offset.
    pub start: Offset,
    /// The exclusive end.
    pub end: Offset,
}

/// The first offset of a leader epoch in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochStart {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The offset of its first record.
    pub start: Offset,
}

impl LogExtent {
    /// The number of epochs that a replica reports.
    pub const MAX_EPOCHS: usize = 8;

    /// The offsets of each of `epochs`.
    pub(super) fn ranges(&self) -> impl Iterator<Item = EpochRange> {
        let ends = self.epochs.iter().skip(1).map(|next| next.start).chain([self.end]);
        let range =
            |(it, end): (&EpochStart, _)| EpochRange { epoch: it.epoch, start: it.start, end };
        self.epochs.iter().zip(ends).map(range)
    }

    /// The log as it would be if no page before its pending batches had been lost.
    pub(super) fn with_pending(&self) -> Self {
        let mut whole = Self { pending: Vec::new(), ..self.clone() };
        for &EpochRange { epoch, start, end } in &self.pending {
            if whole.last_epoch() < Some(epoch) {
                whole.epochs.push(EpochStart { epoch, start });
            }
            whole.end = end;
        }
        whole
    }

    /// The leader epoch of the last record.
    pub(super) fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.last().map(|entry| entry.epoch)
    }

    /// The first offset at which this log has a record of a later epoch and `other` has its own, if
    /// this log's record is not known to be committed.
    pub(super) fn uncommitted_divergence(&self, other: &Self) -> Option<Offset> {
        let theirs = other.last_epoch()?;
        let start = self.epochs.iter().find(|entry| entry.epoch > theirs)?.start;
        (self.high_watermark..other.end).contains(&start).then_some(start)
    }
}
