//! What a sink task commits with each offset of its group, as that offset's metadata.
//!
//! A backup and a mirror copy the metadata with the offset. So a task learns from it in which
//! history of the log its predecessor ran, and a warning lasts through restarts and rebalances.

use std::ops::Range;

use ottla_client::consumer::{OffsetAndMetadata, split_accepted_end};
use ottla_client::{LeaderEpoch, Offset, TopicPartition};
use serde::{Deserialize, Serialize};

const PREFIX: &str = "ottla.sink=";

/// A position as a sink stores it in its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredPosition {
    pub(super) offset: i64,
    /// The leader epoch of the record before it. Earlier releases and some sinks store none.
    pub(super) epoch: Option<i32>,
}

/// How a target may differ from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Mismatch {
    /// The offsets from the first to before the second were not delivered.
    Gap(i64, i64),
    /// From this offset on, the log may have other records than the sink has written.
    Divergence(i64),
    /// The sink has continued at this offset without knowing where the log diverges.
    Unverified(i64),
}

impl Mismatch {
    pub(super) fn describe(self, partition: &TopicPartition) -> String {
        match self {
            Self::Gap(from, to) => format!(
                "the target may lack records: offsets of {partition} from {from} to {} were \
                 deleted before the sink read them (for a captured table, run `ottla connect \
                 snapshot`)",
                to - 1
            ),
            Self::Divergence(offset) => format!(
                "the target may hold records that {partition} no longer has: its log went back to \
                 offset {offset} in a restore, a failover or a truncation"
            ),
            Self::Unverified(offset) => format!(
                "the target may lack or repeat records: the sink's position may not belong to the \
                 present log of {partition}, and it continued at offset {offset}"
            ),
        }
    }

    /// One mismatch that covers both, if they are of the same kind.
    fn merge(self, later: Self) -> Option<Self> {
        Some(match (self, later) {
            (Self::Gap(from, to), Self::Gap(start, end)) => Self::Gap(from.min(start), to.max(end)),
            (Self::Divergence(one), Self::Divergence(other)) => Self::Divergence(one.min(other)),
            (Self::Unverified(_), Self::Unverified(_)) => later,
            _ => return None,
        })
    }
}

/// A mismatch that the status shows until the operator acknowledges it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Warning {
    pub(super) mismatch: Mismatch,
    pub(super) time_ms: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Checkpoint {
    pub(super) cluster_id: String,
    pub(super) topic_id: String,
    /// The offset after the last delivered record.
    pub(super) offset: i64,
    /// A leader epoch in which `offset` was valid; negative if the broker has none.
    pub(super) epoch: i32,
    /// The committed offset. Only markers and aborted records lie between `offset` and it.
    pub(super) committed: i64,
    /// While the target has this position, it has received nothing after `offset`.
    pub(super) stored: Option<StoredPosition>,
    /// Whether a promotion loses nothing that the sink has written, because the task has stopped
    /// at `offset`, or reads the mirror itself.
    pub(super) is_settled: bool,
    /// The jobs that were dropped below this offset are no gap. It precedes the JSON.
    #[serde(skip)]
    pub(super) accepted_end: i64,
    /// Whether a mirror or a tool has changed the offset, and kept its metadata.
    #[serde(skip)]
    pub(super) is_moved: bool,
    /// At most one of each kind.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<Warning>,
}

impl Checkpoint {
    /// `None` for the commits of earlier releases and of tools.
    pub(super) fn read(commit: &OffsetAndMetadata) -> Option<Self> {
        let (_, metadata) = split_accepted_end(&commit.metadata);
        let mut checkpoint: Self = serde_json::from_str(metadata.strip_prefix(PREFIX)?).ok()?;
        checkpoint.is_moved = checkpoint.committed != commit.offset.0;
        if checkpoint.is_moved {
            checkpoint.committed = commit.offset.0;
            checkpoint.offset = commit.offset.0;
            checkpoint.stored = None;
            checkpoint.is_settled = false;
        }
        Some(checkpoint)
    }

    pub(super) fn to_commit(&self) -> OffsetAndMetadata {
        let mut commit = OffsetAndMetadata {
            offset: Offset(self.committed),
            // The markers after the last record may belong to a later epoch.
            leader_epoch: LeaderEpoch(if self.committed == self.offset { self.epoch } else { -1 }),
            metadata: format!("{PREFIX}{}", serde_json::to_string(self).unwrap_or_default()),
        };
        commit.accept_dropped_jobs(Offset(self.accepted_end));
        commit
    }

    /// When a gap was found that includes all of `offsets`, if one was.
    pub(super) fn gap_time(&self, offsets: Range<i64>) -> Option<i64> {
        self.warnings.iter().find_map(|it| match it.mismatch {
            Mismatch::Gap(from, to) if from <= offsets.start && offsets.end <= to => {
                Some(it.time_ms)
            }
            _ => None,
        })
    }

    pub(super) fn warn(&mut self, mismatch: Mismatch, time_ms: i64) {
        for warning in &mut self.warnings {
            if let Some(mismatch) = warning.mismatch.merge(mismatch) {
                *warning = Warning { mismatch, time_ms };
                return;
            }
        }
        self.warnings.push(Warning { mismatch, time_ms });
    }
}
