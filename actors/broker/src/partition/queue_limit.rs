//! What the partitions' queues keep beyond the retention, and the limit on that.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use kafka_protocol::error::ResponseError;
use ottla_config::MAX_EXPIRED_BYTES;
use ottla_log::compaction::QueueHold;
use ottla_log::partition::PartitionError;
use ottla_wire::base::{Offset, TopicId, TopicPartition};

use super::{PartitionCell, Partitions};
use crate::storage::replies::AppendRejected;

/// A log with expired records, which asks what its queues have finished.
pub(crate) struct AskingLog {
    pub(crate) partition: TopicPartition,
    pub(crate) topic_id: TopicId,
    pub(crate) high_watermark: Offset,
    pub(crate) hold: Arc<QueueHold>,
}

/// The unfinished jobs or dead letters that a partition keeps beyond the retention.
#[derive(Clone, Copy)]
pub(crate) struct KeptJobs {
    pub(crate) bytes: u64,
    pub(crate) limit: u64,
}

impl KeptJobs {
    /// What an operator can do about too many.
    pub(crate) const REMEDY: &str = "run the queue's workers, or `ottla redrive` for each group \
        whose dead letters these are; discard them with `ottla trim`";

    pub(crate) fn is_full(self) -> bool {
        self.bytes > self.limit
    }

    /// The reply to a producer. It is not retriable, so that the application learns the cause.
    #[cold]
    pub(super) fn refusal(self) -> AppendRejected {
        let message = format!(
            "the queue is full: it must keep {} bytes of jobs or dead letters, and \
             {MAX_EXPIRED_BYTES} is {}; {}",
            self.bytes,
            self.limit,
            Self::REMEDY
        );
        let code = ResponseError::PolicyViolation;
        AppendRejected { code, message: Some(message), ..PartitionError::Busy.into() }
    }
}

impl PartitionCell {
    #[inline]
    pub(super) fn kept_jobs(&self) -> Option<KeptJobs> {
        let bytes = Some(self.high_watermark.queues.kept_bytes()).filter(|bytes| *bytes > 0)?;
        Some(KeptJobs { bytes, limit: self.spec.load().log.max_expired_bytes? })
    }

    /// What counts against the partition's limit, whoever measures it.
    #[inline]
    pub(super) fn waiting_jobs(&self) -> Option<KeptJobs> {
        self.kept_jobs().or_else(|| {
            let spec = self.spec.load();
            let limit = spec.max_waiting_bytes?;
            let bytes = match spec.log.tiered {
                Some(_) => &self.tiered_jobs_bytes,
                None => &self.high_watermark.retained_bytes,
            };
            Some(KeptJobs { bytes: bytes.load(Ordering::Relaxed), limit })
        })
    }
}

impl Partitions {
    /// What a hosted partition keeps beyond the retention, if anything.
    pub(crate) fn kept_jobs(&self, partition: &TopicPartition) -> Option<KeptJobs> {
        self.cells.get(partition)?.kept_jobs()
    }

    /// What counts against the limit of a hosted partition, if it has one.
    pub(crate) fn waiting_jobs(&self, partition: &TopicPartition) -> Option<KeptJobs> {
        self.cells.get(partition)?.waiting_jobs()
    }

    /// Sets what counts against the limit of a tiered partition.
    pub(crate) fn set_tiered_jobs(&self, partition: &TopicPartition, bytes: u64) {
        if let Some(cell) = self.cells.get(partition) {
            cell.tiered_jobs_bytes.store(bytes, Ordering::Relaxed);
        }
    }

    /// The logs that wait for [`QueueHold::answer`], in the order of their names.
    pub(crate) fn asking_logs(&self) -> Vec<AskingLog> {
        let asking = self.cells.iter().filter(|cell| cell.high_watermark.queues.is_asking());
        let mut logs = Vec::from_iter(asking.filter_map(|cell| {
            Some(AskingLog {
                partition: cell.key().clone(),
                topic_id: cell.topic_id,
                high_watermark: cell.high_watermark.get()?,
                hold: Arc::clone(&cell.high_watermark.queues),
            })
        }));
        logs.sort_by(|a, b| a.partition.cmp(&b.partition));
        logs
    }
}
