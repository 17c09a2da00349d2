//! Loads a coordinator by replaying its log in order.
//!
//! A new leader's high watermark may be behind what the former coordinator acknowledged, so the log
//! is read to its end. What lies above the high watermark may still be lost, so the coordinator
//! serves only once the high watermark has reached that end.
//!
//! The log withholds a damaged batch while another replica may have it. What remains unreadable is
//! skipped and logged: failing the load would make everything else permanently unavailable.

use std::collections::VecDeque;
use std::fmt;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_wire::base::{Backoff, Offset, Tick, TopicPartition};
use ottla_wire::record::{
    self, Batch, BatchIter, MAX_DECOMPRESSED_BYTES, Marker, RecordIter, verify_crc,
};

use super::{Coordinator, MAX_WAITING, Origin, Output, Waiter};

/// How long calls may wait for the load, counted from the first; after that, all are rejected until
/// the log is loaded. Kafka rejects them at once, which hits the client whose first request has
/// just created the topic, and some clients treat that as fatal (KafkaJS restarts its consumer).
/// The wait is below any session timeout, so that heartbeats can wait too.
const LOAD_WAIT_MS: u64 = 3_000;

/// The pause between reads that make no progress.
const BACKOFF: Backoff = Backoff::from_millis(1, 100);

/// How many reads may find an unknown partition or uncommitted records before that is logged. The
/// log may still be being created, and followers need a moment to find a new leader.
const QUIET_READS: u32 = 50;

/// The number of skipped records and batches that are logged individually; the rest are counted.
const MAX_LOGGED_SKIPS: u64 = 100;

/// The result of one read of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// Record batches, of which the last may be incomplete; empty if there are no more.
    pub bytes: Bytes,
    /// The log end offset.
    pub log_end: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
}

/// Rebuilds a coordinator's state from a saved copy of its log, only to read that state.
pub struct Replay<C: Coordinator> {
    /// The state so far.
    pub state: C,
    loading: Loading<C>,
}

impl<C: Coordinator> Replay<C> {
    /// Starts with the empty `state`. Warnings name the `partition`.
    pub fn new(state: C, partition: TopicPartition) -> Self {
        Self { state, loading: Loading::new(partition) }
    }

    /// Applies the next batches of the log.
    pub fn apply(&mut self, batches: &[u8]) {
        self.loading.replay_chunk(batches, &mut self.state);
    }
}

/// The progress of a load, and the inputs that wait for it.
pub(super) struct Loading<C: Coordinator> {
    pub(super) calls: Vec<(Waiter, C::Request)>,
    /// The metadata changes so far. Beyond the limit the oldest are dropped: a coordinator must
    /// compare its state with the metadata after a load in any case.
    pub(super) images: VecDeque<C::Image>,
    partition: TopicPartition,
    /// The first offset that has not been replayed.
    next: Offset,
    read_at: Option<u64>,
    retries: u32,
    reject_at: Option<u64>,
    timed_out: bool,
    /// Whether the last attempt to read the log failed.
    unreadable: bool,
    failed_reads: u32,
    /// How often the high watermark was found below the log end offset.
    uncommitted_reads: u32,
    error_logged: bool,
    skipped: u64,
}

impl<C: Coordinator> Loading<C> {
    pub(super) fn new(partition: TopicPartition) -> Self {
        Self {
            calls: Vec::new(),
            images: VecDeque::new(),
            partition,
            next: Offset::ZERO,
            read_at: None,
            retries: 0,
            reject_at: None,
            timed_out: false,
            unreadable: false,
            failed_reads: 0,
            uncommitted_reads: 0,
            error_logged: false,
            skipped: 0,
        }
    }

    /// Keeps a call until the log is loaded, or rejects it.
    pub(super) fn defer(
        &mut self,
        now: Tick,
        request: C::Request,
        waiter: Waiter,
        out: &mut Vec<Output<C>>,
    ) {
        if self.timed_out || self.calls.len() >= MAX_WAITING {
            return out.push(self.reject(waiter, &request));
        }
        self.calls.push((waiter, request));
        self.reject_at.get_or_insert(now.monotonic_ms.saturating_add(LOAD_WAIT_MS));
    }

    pub(super) fn defer_image(&mut self, image: C::Image) {
        if self.images.len() >= MAX_WAITING {
            self.images.pop_front();
        }
        self.images.push_back(image);
    }

    /// `CoordinatorLoadInProgress` implies that the coordinator will serve soon and that members
    /// may carry on meanwhile, which cannot be assumed if the log is unreadable.
    fn reject(&self, waiter: Waiter, request: &C::Request) -> Output<C> {
        let error = match self.unreadable {
            true => ResponseError::CoordinatorNotAvailable,
            false => ResponseError::CoordinatorLoadInProgress,
        };
        Output::Reply(waiter, C::error_response(request, error))
    }

    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.read_at.into_iter().chain(self.reject_at).min()
    }

    pub(super) fn on_time(&mut self, now: Tick, out: &mut Vec<Output<C>>) {
        if self.read_at.take_if(|at| *at <= now.monotonic_ms).is_some() {
            out.push(Output::Read(self.next));
        }
        if self.reject_at.take_if(|at| *at <= now.monotonic_ms).is_some() {
            self.timed_out = true;
            let calls = std::mem::take(&mut self.calls);
            out.extend(calls.iter().map(|(waiter, request)| self.reject(*waiter, request)));
        }
    }

    /// Replays a chunk and arranges the next read. Returns the log end offset once the load is
    /// complete.
    pub(super) fn on_read(
        &mut self,
        now: Tick,
        read: Result<Chunk, ResponseError>,
        machine: &mut C,
        out: &mut Vec<Output<C>>,
    ) -> Option<Offset> {
        if read == Err(ResponseError::NotCoordinator) {
            let reject = |(waiter, request): (Waiter, C::Request)| {
                Output::Reply(waiter, C::error_response(&request, ResponseError::NotCoordinator))
            };
            out.extend(self.calls.drain(..).map(reject));
            (self.reject_at, self.timed_out) = (None, false);
            self.read_later(now);
            return None;
        }
        let chunk = read.inspect_err(|error| self.on_failed_read(now, *error)).ok()?;
        self.unreadable = false;
        if chunk.bytes.is_empty() {
            if chunk.high_watermark < chunk.log_end {
                self.wait_for_commit(now, &chunk);
                return None;
            }
            let (partition, skipped) = (&self.partition, self.skipped);
            if skipped > MAX_LOGGED_SKIPS {
                tracing::warn!(%partition, skipped, "skipped unreadable coordinator records");
            }
            tracing::debug!(%partition, offset = %chunk.log_end, "coordinator loaded");
            return Some(chunk.log_end);
        }
        let from = self.next;
        self.replay_chunk(&chunk.bytes, machine);
        if self.next > from {
            self.retries = 0;
            out.push(Output::Read(self.next));
        } else {
            self.on_failed_read(now, ResponseError::CorruptMessage);
        }
        None
    }

    fn wait_for_commit(&mut self, now: Tick, chunk: &Chunk) {
        self.read_later(now);
        self.uncommitted_reads = self.uncommitted_reads.saturating_add(1);
        if self.uncommitted_reads == QUIET_READS {
            let (partition, high_watermark) = (&self.partition, chunk.high_watermark);
            tracing::warn!(
                %partition, %high_watermark, log_end_offset = %chunk.log_end,
                "the coordinator cannot serve until min.insync.replicas replicas have its whole log"
            );
        }
    }

    fn read_later(&mut self, now: Tick) {
        self.retries = self.retries.saturating_add(1);
        self.read_at = Some(now.monotonic_ms.saturating_add(BACKOFF.delay_ms(self.retries)));
    }

    fn on_failed_read(&mut self, now: Tick, error: ResponseError) {
        use ResponseError as E;
        self.read_later(now);
        // The partition is opening its log or changing its leader epoch, which is not a failure.
        if matches!(error, E::NotLeaderOrFollower | E::UnknownLeaderEpoch | E::FencedLeaderEpoch) {
            return;
        }
        self.unreadable = true;
        self.failed_reads = self.failed_reads.saturating_add(1);
        let is_early = error == E::UnknownTopicOrPartition && self.failed_reads <= QUIET_READS;
        if !is_early && !std::mem::replace(&mut self.error_logged, true) {
            let (partition, from) = (&self.partition, self.next);
            tracing::error!(%partition, %from, %error, "cannot load the coordinator, retrying");
        }
    }

    fn replay_chunk(&mut self, bytes: &[u8], machine: &mut C) {
        for batch in BatchIter::new(bytes) {
            let batch = match batch {
                Ok(batch) => batch,
                // A read may end in the middle of a batch, at its size limit.
                Err(record::RecordError::Truncated { .. }) => break,
                Err(error) => return self.skip(self.next, &error),
            };
            self.replay_batch(&batch, machine);
            // Always advance: if a batch's offsets are below `next`, the same batch would otherwise
            // be read forever.
            self.next = batch.header.next_offset().max(self.next.plus(1));
        }
    }

    fn replay_batch(&mut self, batch: &Batch<'_>, machine: &mut C) {
        let header = &batch.header;
        // Compaction leaves empty batches for the sake of their offsets and producer state.
        if header.records_count == 0 {
            return;
        }
        let mut offset = header.base_offset;
        if let Err(error) = verify_crc(batch.bytes) {
            return self.skip(offset, &error);
        }
        if header.is_control() {
            if let Some(marker) = Marker::parse(batch) {
                machine.replay_marker(&marker);
            }
            return;
        }
        let records = match RecordIter::copied(batch, MAX_DECOMPRESSED_BYTES) {
            Ok(records) => records,
            Err(error) => return self.skip(offset, &error),
        };
        let transaction = header.is_transactional().then_some(header.producer_id);
        for record in records {
            let record = match record {
                Ok(record) => record,
                Err(error) => return self.skip(offset, &error),
            };
            offset = header.base_offset.plus(i64::from(record.offset_delta));
            match record.key.as_ref().map(|key| C::decode(key, record.value.as_ref())) {
                Some(Ok(decoded)) => machine.replay(Origin { offset, transaction }, decoded),
                Some(Err(error)) => self.skip(offset, &error),
                None => self.skip(offset, &"record has no key"),
            }
        }
    }

    fn skip(&mut self, offset: Offset, why: &dyn fmt::Display) {
        self.skipped += 1;
        if self.skipped <= MAX_LOGGED_SKIPS {
            let partition = &self.partition;
            tracing::warn!(%partition, %offset, %why, "skipping an unreadable coordinator record");
        }
    }
}
