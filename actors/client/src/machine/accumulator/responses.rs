//! Handles Produce responses: completes, retries or splits batches.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{Offset, Tick, TopicPartition};

use super::batch::Batch;
use super::queue::is_sequence_error;
use super::{Accumulator, Output, Outputs, ProduceError, ProducerIdState};

/// The leader's response for one batch of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionResponse {
    /// The partition the batch was for.
    pub partition: TopicPartition,
    /// Kafka's error code; 0 is success.
    pub code: i16,
    /// The offset of the batch's first record.
    pub base_offset: Offset,
    /// The broker's log append time, or -1.
    pub log_append_time: i64,
    /// Whether the response named a new leader, so that the retry needs no backoff.
    pub new_leader: bool,
    /// The log end offset, if the batch was rejected because it expected another.
    pub log_end: Option<Offset>,
}

impl<W> Accumulator<W> {
    /// Handles a response. A partition that is missing from it is retried, as if there were no
    /// response.
    pub(crate) fn on_response(
        &mut self,
        now: Tick,
        request: u64,
        responses: &[PartitionResponse],
        out: &mut Outputs<W>,
    ) {
        let mut left = self.finish_request(request);
        for response in responses {
            if left.remove(&response.partition) {
                self.on_partition_response(now, request, response, out);
            }
        }
        for partition in left {
            self.retry_sent(now, request, &partition, None, out);
        }
        self.finish_flushes(out);
    }

    /// Completes the batches of an acks=0 request once it has been sent.
    pub(crate) fn on_sent(&mut self, request: u64, out: &mut Outputs<W>) {
        for partition in self.finish_request(request) {
            let queue = self.partitions.get_mut(&partition);
            if let Some(batch) = queue.and_then(|queue| queue.take_sent(request)) {
                self.complete_batch(&partition, batch, Ok((Offset::NONE, -1)), out);
            }
        }
        self.finish_flushes(out);
    }

    /// Handles a request that got no response because of a disconnect or a timeout.
    pub(crate) fn on_no_response(&mut self, now: Tick, request: u64, out: &mut Outputs<W>) {
        for partition in self.finish_request(request) {
            out.push(Output::NeedMetadata(partition.topic.clone()));
            self.retry_sent(now, request, &partition, None, out);
        }
        self.finish_flushes(out);
    }

    fn finish_request(&mut self, request: u64) -> BTreeSet<TopicPartition> {
        let Some((node, partitions)) = self.requests.remove(&request) else {
            return BTreeSet::new();
        };
        if let Some(count) = self.in_flight.get_mut(&node) {
            *count = count.saturating_sub(1);
        }
        partitions.into_iter().collect()
    }

    fn on_partition_response(
        &mut self,
        now: Tick,
        request: u64,
        response: &PartitionResponse,
        out: &mut Outputs<W>,
    ) {
        let partition = &response.partition;
        let error = ResponseError::try_from_code(response.code);
        let Some(error) = error else {
            return self.finish(request, partition, Ok(response), out);
        };
        if let Some(end) = response.log_end {
            return self.mismatch(request, partition, error, end, out);
        }
        match error {
            // The previous transaction is still completing.
            ResponseError::ConcurrentTransactions => {
                self.retry_sent(now, request, partition, Some(error), out);
            }
            // The batch was written by an earlier attempt whose response was lost.
            ResponseError::DuplicateSequenceNumber => {
                self.finish(request, partition, Err(None), out);
            }
            ResponseError::MessageTooLarge => self.split(request, partition, error, out),
            _ if is_sequence_error(error) && self.identity != ProducerIdState::NotNeeded => {
                self.out_of_order(now, request, partition, error, out);
            }
            _ if error.is_retriable() => {
                out.push(Output::NeedMetadata(partition.topic.clone()));
                self.retry_sent(now, request, partition, Some(error), out);
                if response.new_leader {
                    self.retry_now(now, partition);
                }
            }
            _ => self.finish(request, partition, Err(Some(error)), out),
        }
    }

    /// Completes an in-flight batch. `Err(None)` is a duplicate: written, but at an unknown offset.
    fn finish(
        &mut self,
        request: u64,
        partition: &TopicPartition,
        result: Result<&PartitionResponse, Option<ResponseError>>,
        out: &mut Outputs<W>,
    ) {
        let Some(queue) = self.partitions.get_mut(partition) else { return };
        let Some(batch) = queue.take_sent(request) else { return };
        let result = match result {
            Ok(response) => Ok((response.base_offset, response.log_append_time)),
            Err(None) => Ok((Offset::NONE, -1)),
            Err(Some(error)) => Err(ProduceError::Refused(error)),
        };
        queue.is_known_to_leader |= result.is_ok();
        self.complete_batch(partition, batch, result, out);
    }

    /// Handles a batch that the leader rejected for its sequence or producer state, and retries it.
    /// Such an error is expected while an older batch is being retried. If no older batch is left,
    /// the leader's producer state differs from the producer's own, so the producer epoch must be
    /// bumped.
    fn out_of_order(
        &mut self,
        now: Tick,
        request: u64,
        partition: &TopicPartition,
        error: ResponseError,
        out: &mut Outputs<W>,
    ) {
        let is_transactional = self.is_transactional();
        let Some(queue) = self.partitions.get_mut(partition) else { return };
        let Some(mut batch) = queue.take_sent(request) else { return };
        let is_oldest = queue.is_oldest(&batch);
        // Only the coordinator can bump a transactional producer's epoch, which ends the
        // transaction.
        if is_transactional && (is_oldest || error == ResponseError::InvalidProducerEpoch) {
            return self.complete_batch(partition, batch, Err(ProduceError::Refused(error)), out);
        }
        queue.on_sequence_rejected(&mut batch);
        self.retry(now, partition, batch, Some(error), out);
    }

    /// Fails a batch that expected another offset than the log's end.
    fn mismatch(
        &mut self,
        request: u64,
        partition: &TopicPartition,
        error: ResponseError,
        end: Offset,
        out: &mut Outputs<W>,
    ) {
        let Some(queue) = self.partitions.get_mut(partition) else { return };
        let Some(batch) = queue.take_sent(request) else { return };
        if !batch.is_conditional {
            // The application has set the header itself.
            return self.complete_batch(partition, batch, Err(ProduceError::Refused(error)), out);
        }
        queue.release_sequence(&batch);
        self.untrack(batch.number());
        let waiters = batch.into_waiters().into_iter();
        out.extend(waiters.map(|it| Output::Mismatch { waiter: it.waiter, end }));
    }

    fn split(
        &mut self,
        request: u64,
        partition: &TopicPartition,
        error: ResponseError,
        out: &mut Outputs<W>,
    ) {
        let Some(queue) = self.partitions.get_mut(partition) else { return };
        let Some(batch) = queue.take_sent(request) else { return };
        if !batch.can_split() {
            return self.complete_batch(partition, batch, Err(ProduceError::Refused(error)), out);
        }
        // Both halves keep the original batch's key in `outstanding`, so that entry now counts one
        // more incomplete batch.
        *self.outstanding.entry(batch.number()).or_insert(0) += 1;
        batch.split().into_iter().for_each(|half| queue.reenqueue(half));
        self.busy.insert(partition.clone());
    }

    fn retry_sent(
        &mut self,
        now: Tick,
        request: u64,
        partition: &TopicPartition,
        error: Option<ResponseError>,
        out: &mut Outputs<W>,
    ) {
        let queue = self.partitions.get_mut(partition);
        if let Some(batch) = queue.and_then(|queue| queue.take_sent(request)) {
            self.retry(now, partition, batch, error, out);
        }
    }

    /// Skips the retry backoff of a partition's next batch.
    fn retry_now(&mut self, now: Tick, partition: &TopicPartition) {
        if let Some(queue) = self.partitions.get_mut(partition) {
            queue.clear_backoff(now.monotonic_ms);
        }
    }

    fn retry(
        &mut self,
        now: Tick,
        partition: &TopicPartition,
        mut batch: Batch<W>,
        error: Option<ResponseError>,
        out: &mut Outputs<W>,
    ) {
        batch.last_error = error.or(batch.last_error);
        let expiry = batch.created_ms.saturating_add(self.config.delivery_timeout_ms);
        if expiry <= now.monotonic_ms || batch.attempts > self.config.retries {
            let error = match batch.last_error {
                Some(error) if expiry > now.monotonic_ms => ProduceError::Refused(error),
                error => ProduceError::TimedOut(error),
            };
            return self.complete_batch(partition, batch, Err(error), out);
        }
        batch.retry_at = now.monotonic_ms + self.config.backoff_ms(batch.attempts);
        if let Some(queue) = self.partitions.get_mut(partition) {
            queue.reenqueue(batch);
            self.busy.insert(partition.clone());
        }
    }
}
