//! Which records of a log may be committed although they are above its high watermark.
//!
//! A follower keeps the tail that it truncates if that tail reaches below its high watermark. But
//! the high watermark can understate what was committed, above all after a restart, when it comes
//! from a checkpoint. Records in doubt are kept too.

use ottla_log::storage::{Truncation, TruncationReason};
use ottla_wire::base::Offset;

/// What a replica knows about committed records, apart from its high watermark.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CommitEvidence {
    /// The records below this offset may be committed.
    unconfirmed_end: Offset,
    /// The end of the records that were appended as a follower.
    replicated_end: Offset,
}

impl CommitEvidence {
    /// The high watermark may lag for the records below `end`.
    pub(super) fn distrust_below(&mut self, end: Offset) {
        self.unconfirmed_end = self.unconfirmed_end.max(end);
    }

    /// The log matches the leader's up to `end`. The partition actor learns the leader's high
    /// watermark, `committed`, only from the reply, which it ignores after a leader change.
    pub(super) fn replicated(&mut self, end: Offset, committed: Offset) {
        self.replicated_end = end;
        self.distrust_below(committed.min(end));
    }

    /// The log was truncated to `end`.
    pub(super) fn truncated(&mut self, end: Offset) {
        self.unconfirmed_end = self.unconfirmed_end.min(end);
        self.replicated_end = self.replicated_end.min(end);
    }

    /// Describes a truncation of the log, whose high watermark may be unknown.
    pub(super) fn truncation(
        &self,
        reason: TruncationReason,
        high_watermark: Option<Offset>,
        log_end: Offset,
    ) -> Truncation {
        Truncation {
            reason,
            high_watermark: high_watermark.unwrap_or(Offset::ZERO),
            unconfirmed_end: high_watermark.map_or(log_end, |_| self.unconfirmed_end),
        }
    }

    /// Whether the next start may trust `high_watermark`. The leader can commit replicated records
    /// above it while this broker is down.
    pub(super) fn confirms(&self, high_watermark: Offset) -> bool {
        high_watermark >= self.unconfirmed_end.max(self.replicated_end)
    }
}
