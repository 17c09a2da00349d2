//! Tells a retry from the batch of another producer with the same id, epoch and sequences.
//!
//! Only keys, values and headers are compared: Sarama and KafkaJS set the timestamps again, as does
//! `LogAppendTime`. Kafka's snapshot format has no room for a hash of them, and retries are rare,
//! so the earlier batch is read from the log.

use bytes::Bytes;
use ottla_wire::base::Offset;
use ottla_wire::record::{BatchIter, Record, RecordIter, Validated, verify_crc};

use super::PartitionLog;
use crate::partition::{BatchMetadata, ProducerBatch, SequenceError, SequenceVerdict};
use crate::storage::Log;

impl PartitionLog {
    /// Checks a client's batch against the state of its producer.
    pub(super) fn check_sequence(
        &mut self,
        checked: &Validated,
        producer: &ProducerBatch,
        mirrored_end: Option<Offset>,
    ) -> Result<SequenceVerdict, SequenceError> {
        if mirrored_end.is_none() && !producer.may_share_id() {
            return self.producers.check(std::slice::from_ref(producer));
        }
        let limit = self.rules.validation.decompressed_limit;
        self.producers.check_across_clusters(producer, mirrored_end, |seen| {
            let has_same_time = seen.timestamp == producer.max_timestamp;
            let is_mirrored = mirrored_end.is_some_and(|end| seen.last_offset < end);
            // After a mirrored batch, a doubtful one can be written instead of being rejected.
            if is_mirrored && checked.log_append_time < 0 && !has_same_time {
                return false;
            }
            has_same_records(&mut self.log, seen, checked, limit).unwrap_or(has_same_time)
        })
    }

    /// Whether [`Self::check_sequence`] needs all earlier batches to be written.
    pub(super) fn reads_log_to_check(&self, checked: &Validated) -> bool {
        let producer = ProducerBatch::from(&checked.header);
        producer.may_share_id()
            && matches!(self.producers.check(&[producer]), Ok(SequenceVerdict::Duplicate(_)))
    }
}

/// Whether `batch` has all records that compaction has left of `seen`; `None` if none can be read.
fn has_same_records(
    log: &mut Log,
    seen: &BatchMetadata,
    batch: &Validated,
    limit: usize,
) -> Option<bool> {
    let slice = log.read(seen.last_offset, 1, log.log_end_offset(), true).ok()?;
    let bytes = Bytes::from(slice.read_to_vec().ok()?);
    let stored = BatchIter::new(&bytes).next()?.ok()?;
    if stored.header.base_offset != seen.first_offset() || stored.header.records_count == 0 {
        return None;
    }
    if stored.payload() == &batch.payload[..] {
        return Some(true);
    }
    verify_crc(stored.bytes).ok()?;
    let sent_bytes = batch.to_bytes();
    let sent = BatchIter::new(&sent_bytes).next()?.ok()?;
    let mut sent = RecordIter::of_batch(&sent_bytes, &sent, limit).ok()?.flatten();
    let mut stored = RecordIter::of_batch(&bytes, &stored, limit).ok()?.flatten();
    Some(stored.all(|record| sent.any(|it| repeats(&it, &record))))
}

/// A retry may have further headers, because Sarama runs its interceptors again.
fn repeats(sent: &Record, stored: &Record) -> bool {
    sent.offset_delta == stored.offset_delta
        && sent.key == stored.key
        && sent.value == stored.value
        && sent.headers.starts_with(&stored.headers)
}
