//! A partition of an internal topic as a coordinator's log, in one unbroken leadership.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use arc_swap::ArcSwap;
use kafka_protocol::error::ResponseError;
use ottla_coordinator::runtime::{self, AppendResult, Chunk, Content};
use ottla_log::partition::{Isolation, PartitionError, ReadRequest};
use ottla_log::storage::AppendOrigin;
use ottla_metadata::MetadataImage;
use ottla_runtime::ReplyPort;
use ottla_wire::base::{Bug, LeaderEpoch, Offset, TopicPartition};

use super::LogSettings;
use crate::partition::Partitions;
use crate::partition::messages::{Append, AppendConditions, Read};
use crate::storage::replies::{AppendReply, ReadOutcome, ReadReply, WriteStatus};

/// The cap on one read while loading, regardless of settings, because the read blocks the core's
/// other actors. A larger batch is still returned whole.
const MAX_READ_BYTES: u32 = 4 << 20;

/// The log of one partition, accessed through its actor. Every read and append names the epoch, so
/// none succeeds once another leader may have written to the log.
#[derive(Clone)]
pub(super) struct CoordinatorLog {
    pub(super) image: Arc<ArcSwap<MetadataImage>>,
    pub(super) partitions: Arc<Partitions>,
    pub(super) partition: TopicPartition,
    /// The leader epoch, which the set of coordinators raises while the leadership goes on.
    pub(super) epoch: Arc<AtomicI32>,
    pub(super) settings: LogSettings,
}

impl CoordinatorLog {
    pub(super) fn epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.epoch.load(Ordering::Acquire))
    }

    /// Whether this broker still leads the partition in the epoch, and has not asked to stop.
    pub(super) fn is_led(&self) -> bool {
        self.partitions.leads(&self.image.load(), &self.partition, self.epoch())
    }

    /// Appends one batch; calls `done` once the whole ISR has it, or the append has failed.
    pub(super) fn append(
        &self,
        append: runtime::Append,
        done: impl FnOnce(AppendResult) + Send + 'static,
    ) {
        let reply = ReplyPort::new(move |reply: AppendReply| {
            done(match reply {
                Ok(info) => AppendResult::Committed(info.first_offset),
                Err(rejected) => match rejected.write {
                    WriteStatus::NotWritten => AppendResult::Rejected(rejected.code),
                    _ if Bug::SlowWriteReloadsCoordinator.is_planted() => {
                        AppendResult::Unknown(rejected.code)
                    }
                    WriteStatus::Written { info, .. } => {
                        AppendResult::Uncommitted(info.first_offset)
                    }
                    WriteStatus::Unknown => AppendResult::Unknown(rejected.code),
                },
            });
        });
        let conditions = AppendConditions {
            leader_epoch: Some(self.epoch()),
            bumps_epoch: matches!(append.content, Content::Marker { bumps_epoch: true, .. }),
            ..AppendConditions::default()
        };
        let append = Append {
            records: append.batch.into(),
            acks: -1,
            timeout_ms: self.settings.commit_timeout_ms,
            origin: AppendOrigin::Coordinator,
            conditions,
            reply,
        };
        self.partitions.send(&self.partition, append);
    }

    /// Reads a chunk from `from`, or from the next offset that is readable.
    pub(super) fn read(&self, from: Offset, reply: ReplyPort<Result<Chunk, ResponseError>>) {
        let log = self.clone();
        let port = ReplyPort::new(move |done: ReadReply| match done {
            Ok(outcome) => reply.send(chunk(&outcome)),
            // The load waits as it does for a log that is still opening.
            Err(PartitionError::Damaged { .. }) if log.partitions.awaits_repair(&log.partition) => {
                reply.send(Err(ResponseError::NotLeaderOrFollower));
            }
            // Skip a range that no replica has: loading the rest is better than loading nothing.
            Err(
                PartitionError::OffsetOutOfRange { log_start: next, .. }
                | PartitionError::Damaged { next, .. },
            ) if next > from => log.read(next, reply),
            Err(refusal) => reply.send(Err(refusal.code())),
        });
        let request = ReadRequest {
            current_leader_epoch: self.epoch(),
            ..ReadRequest::at(from, Isolation::LogEnd)
        };
        let max_bytes = u32::try_from(self.settings.load_buffer_bytes).unwrap_or(0);
        let max_bytes = max_bytes.clamp(1, MAX_READ_BYTES);
        let read = Read { request, max_bytes, allows_follower: false, reply: port };
        self.partitions.send(&self.partition, read);
    }
}

fn chunk(outcome: &ReadOutcome) -> Result<Chunk, ResponseError> {
    let bytes = match &outcome.records {
        Some(slice) => slice.read_to_vec().map_err(|error| {
            tracing::error!(%error, "cannot read a coordinator's log");
            ResponseError::KafkaStorageError
        })?,
        None => Vec::new(),
    };
    Ok(Chunk {
        bytes: bytes.into(),
        log_end: outcome.limit,
        high_watermark: outcome.high_watermark,
    })
}
