//! Why a log is truncated, and the one log line that reports each truncation.

use std::fmt;

use ottla_wire::base::{Offset, TopicPartition};

use super::quarantine::KeptFile;

/// The most quarantined files that a log line names.
const MAX_NAMED_FILES: usize = 8;

/// Why a log is truncated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TruncationReason {
    /// The log has records that the leader's log does not have.
    Diverged,
    /// The log ends in offsets whose records were lost, which are about to be written again.
    LostTail,
    /// The leader rejected the fetch offset or the log start offset as out of range.
    OutOfRange,
    /// The log lacks the first records of the leader, which has all of this log's.
    StartsAfterLeader,
    /// The log is empty, and its start offset is inside the first batch fetched.
    StartsInsideBatch,
    /// The leader has removed tombstones or markers that the log has not copied.
    MissedTombstones,
    /// Compaction has removed records in favour of later ones that the leader does not have.
    CompactedPastLeader {
        /// The leader has the records below this offset, so none of them is saved.
        common: Offset,
    },
    /// A future replica does not match the log that it copies.
    FutureReplica,
    /// A snapshot covers more than the whole metadata log.
    BehindSnapshot,
    /// Recovery found segments after a range of lost records.
    RecordsLost,
    /// Recovery found that the log ends below its log start offset.
    BelowLogStart,
    /// A mirror's source has deleted all records up to an offset beyond this log's end.
    BehindSource,
    /// A mirror adopts the log, and has saved the records that its source lacks in another topic.
    Adopted,
}

impl fmt::Display for TruncationReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Diverged => "it diverges from the leader's log",
            Self::LostTail => "its tail was lost, and those offsets are written again",
            Self::OutOfRange => "its end is outside the leader's log, or it lacks that log's start",
            Self::StartsAfterLeader => {
                "it is copied again, because the leader's log starts earlier"
            }
            Self::StartsInsideBatch => "it is empty and starts inside the first fetched batch",
            Self::MissedTombstones => {
                "it is copied again, because the leader has removed tombstones or transaction \
                 markers that it lacks (do not produce its records again: some are deleted)"
            }
            Self::CompactedPastLeader { .. } => {
                "it is copied again, because it was compacted with records that the leader lacks"
            }
            Self::FutureReplica => "this future replica does not match the current log",
            Self::BehindSnapshot => "a snapshot replaces all of it",
            Self::RecordsLost => "records before its last segments were lost",
            Self::BehindSource => "the log of the mirror's source starts after its end",
            Self::Adopted => "a mirror adopts it, and has saved the records that its source lacks",
            Self::BelowLogStart => "it ends below its log start offset",
        })
    }
}

/// The reason for a truncation, and the offsets that decide whether the removed records may be
/// committed and so must be saved in `.log.aside` files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Truncation {
    /// Why the log is truncated.
    pub reason: TruncationReason,
    /// The records below this offset are known to be committed.
    pub high_watermark: Offset,
    /// The records below this offset may be committed, although the high watermark is lower.
    pub unconfirmed_end: Offset,
}

impl Truncation {
    /// The first offset that may have no other copy, if the records from `offset` on are removed.
    pub(super) fn first_at_risk(&self, offset: Offset) -> Offset {
        match self.reason {
            TruncationReason::CompactedPastLeader { common } => common,
            _ => offset,
        }
    }

    /// Whether the records removed from offset `from` on may include committed ones, and so must be
    /// saved in `.log.aside` files.
    pub(super) fn keeps(&self, from: Offset) -> bool {
        from < self.high_watermark.max(self.unconfirmed_end)
    }
}

impl From<TruncationReason> for Truncation {
    /// Builds a truncation that saves none of the removed records, for when none is committed or
    /// none would be lost by removing it.
    fn from(reason: TruncationReason) -> Self {
        Self { reason, high_watermark: Offset::ZERO, unconfirmed_end: Offset::ZERO }
    }
}

/// A completed truncation.
pub(super) struct Truncated<'a> {
    pub(super) partition: &'a TopicPartition,
    pub(super) cause: Truncation,
    pub(super) old_end: Offset,
    pub(super) new_end: Offset,
    pub(super) kept: Vec<KeptFile>,
}

impl Truncated<'_> {
    /// Logs the truncation. It is a warning if possibly committed records were saved in
    /// `.log.aside` files, since an operator has to review them.
    pub(super) fn log(self) {
        let Self { partition, cause, old_end, new_end, mut kept } = self;
        let reason = cause.reason;
        kept.sort_by_key(|file| file.first_offset);
        let Some(first) = kept.first().map(|file| file.first_offset) else {
            return tracing::info!(
                %partition, old_log_end_offset = %old_end, new_log_end_offset = %new_end,
                "truncated the log: {reason}"
            );
        };
        let last = old_end.plus(-1).max(first);
        let committed = match first < cause.high_watermark {
            true => "include committed records",
            false => "may include committed records",
        };
        let named = kept.iter().take(MAX_NAMED_FILES).map(|file| file.path.to_string_lossy());
        let files = named.collect::<Vec<_>>().join(",");
        let more = match kept.len().saturating_sub(MAX_NAMED_FILES) {
            0 => String::new(),
            more => format!(" (ottla doctor lists these files and {more} more)"),
        };
        tracing::warn!(
            %partition, old_log_end_offset = %old_end, new_log_end_offset = %new_end,
            "truncated the log: {reason}. Offsets {first} to {last} {committed} and were kept; \
             read them with `ottla dump-log --print-data-log --files {files}`{more}"
        );
    }
}
