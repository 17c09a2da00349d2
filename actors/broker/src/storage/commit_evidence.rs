//! Which records of a log may be committed although they are above its high watermark.
//!
//! When a follower truncates its log below its high watermark, it saves the removed tail in a
//! separate file. But the high watermark can understate what was committed, above all after a
//! restart, when it comes from a checkpoint. So a tail is also saved if its records may be
//! committed.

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
    /// Notes that records below `end` may be committed even if the high watermark does not cover
    /// them.
    pub(super) fn distrust_below(&mut self, end: Offset) {
        self.unconfirmed_end = self.unconfirmed_end.max(end);
    }

    /// Notes that the log matches the leader's up to `end`, and that the leader's high watermark is
    /// `committed`. This is tracked here because the partition actor learns `committed` only from
    /// the storage actor's reply, and ignores that reply after a leader change.
    pub(super) fn replicated(&mut self, end: Offset, committed: Offset) {
        self.replicated_end = end;
        self.distrust_below(committed.min(end));
    }

    /// Whether a leader has served this replica since its log was opened.
    pub(super) fn has_replicated(&self) -> bool {
        self.replicated_end > Offset::ZERO
    }

    /// The log was truncated to `end`.
    pub(super) fn truncated(&mut self, end: Offset) {
        self.unconfirmed_end = self.unconfirmed_end.min(end);
        self.replicated_end = self.replicated_end.min(end);
    }

    /// Builds the `Truncation` that tells the log which records may be committed. If the high
    /// watermark is unknown, all records up to `log_end` may be.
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

    /// Whether the next broker start may trust `high_watermark` to cover all committed records of
    /// this log. It may not if there are replicated records above it, because the leader can commit
    /// those while this broker is down.
    pub(super) fn confirms(&self, high_watermark: Offset) -> bool {
        high_watermark >= self.unconfirmed_end.max(self.replicated_end)
    }
}
