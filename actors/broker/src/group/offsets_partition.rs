//! A partition of `__consumer_offsets` as a coordinator's log.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_log::partition::{Isolation, PartitionError, ReadRequest};
use ottla_log::storage::AppendOrigin;
use ottla_runtime::ReplyPort;
use ottla_wire::base::{Offset, TopicPartition};

use super::log::{BatchStored, LogBatch, OffsetsLog};
use crate::partition::Partitions;
use crate::partition::messages::{Append, Read, TrimLog};
use crate::storage::replies::ReadOutcome;

/// The cap on one read while loading, regardless of settings, because the read blocks the core's
/// other actors. A larger batch is still returned whole.
const MAX_READ_BYTES: u32 = 4 << 20;

/// The log of one partition, accessed through its actor.
pub(super) struct OffsetsPartition {
    partitions: Arc<Partitions>,
    partition: TopicPartition,
    read_bytes: u32,
}

impl OffsetsPartition {
    /// Reads up to `load_buffer` bytes at once (`offsets.load.buffer.size`).
    pub(super) fn new(
        partitions: Arc<Partitions>,
        partition: TopicPartition,
        load_buffer: i32,
    ) -> Self {
        let read_bytes = u32::try_from(load_buffer).unwrap_or(0).clamp(1, MAX_READ_BYTES);
        Self { partitions, partition, read_bytes }
    }
}

impl OffsetsLog for OffsetsPartition {
    fn append(
        &self,
        batch: Bytes,
        timeout_ms: u32,
        reply: ReplyPort<Result<BatchStored, ResponseError>>,
    ) {
        let reply = ReplyPort::new(move |done: crate::partition::messages::AppendReply| {
            let done = done.map(|info| BatchStored { base: info.first_offset });
            reply.send(done.map_err(|refused| refused.code));
        });
        let origin = AppendOrigin::Coordinator;
        let append = Append {
            records: batch.into(),
            acks: -1,
            timeout_ms,
            origin,
            conditions: Default::default(),
            reply,
        };
        self.partitions.send(&self.partition, append);
    }

    fn read(&self, from: Offset, reply: ReplyPort<Result<LogBatch, ResponseError>>) {
        let at = ReadAt { from, max_bytes: self.read_bytes, retry_at_start: true };
        read_from(Arc::clone(&self.partitions), self.partition.clone(), at, reply);
    }

    fn trim(&self, before: Offset) {
        let partition = self.partition.clone();
        let reply = ReplyPort::new(move |done: Result<Offset, PartitionError>| match done {
            Ok(start) => tracing::debug!(%partition, %start, "trimmed the offsets log"),
            // The log just keeps its size until the coordinator next rewrites its state and trims
            // again.
            Err(refusal) => tracing::warn!(%partition, %refusal, "cannot trim the offsets log"),
        });
        self.partitions.send(&self.partition, TrimLog { before, reply });
    }
}

/// The parameters of one read.
#[derive(Clone, Copy)]
struct ReadAt {
    from: Offset,
    max_bytes: u32,
    /// Whether to retry from the log start offset if `from` is below it.
    retry_at_start: bool,
}

/// Reads one chunk of the log.
fn read_from(
    partitions: Arc<Partitions>,
    partition: TopicPartition,
    at: ReadAt,
    reply: ReplyPort<Result<LogBatch, ResponseError>>,
) {
    let request = ReadRequest::at(at.from.max(Offset::ZERO), Isolation::LogEnd);
    let (back, name) = (Arc::clone(&partitions), partition.clone());
    let port = ReplyPort::new(move |done: Result<ReadOutcome, PartitionError>| match done {
        Ok(outcome) => reply.send(part(&outcome)),
        Err(PartitionError::OffsetOutOfRange { log_start, .. })
            if at.retry_at_start && log_start > at.from =>
        {
            let at = ReadAt { from: log_start, retry_at_start: false, ..at };
            read_from(back, name, at, reply);
        }
        // Skip the corrupt range: loading the rest is better than loading nothing.
        Err(PartitionError::Damaged { next, .. }) if next > at.from => {
            read_from(back, name, ReadAt { from: next, ..at }, reply);
        }
        Err(refusal) => reply.send(Err(refusal.code())),
    });
    partitions.send(
        &partition,
        Read { request, max_bytes: at.max_bytes, allows_follower: false, reply: port },
    );
}

fn part(outcome: &ReadOutcome) -> Result<LogBatch, ResponseError> {
    let bytes = match &outcome.records {
        Some(slice) => slice.read_to_vec().map_err(|error| {
            tracing::error!(%error, "cannot read the offsets log");
            ResponseError::KafkaStorageError
        })?,
        None => Vec::new(),
    };
    Ok(LogBatch { bytes: Bytes::from(bytes), start: outcome.log_start, end: outcome.limit })
}
