//! Partition traffic counters: updated per partition and summed on each scrape.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use kafka_protocol::error::ResponseError;
use ottla_log::partition::LogBounds;
use ottla_log::storage::AppendInfo;
use ottla_metadata::MetadataImage;
use ottla_runtime::now;
use ottla_wire::base::{HashMap, Offset, TopicName, TopicPartition};
use parking_lot::Mutex;

use super::Partitions;

/// The counters of one partition. Only its actor writes the inbound counters, so cores never
/// contend for them.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    records_in: AtomicU64,
    bytes_in: AtomicU64,
    replicated_in: AtomicU64,
    bytes_out: AtomicU64,
    replicated_out: AtomicU64,
    produces: RequestCounters,
    fetches: RequestCounters,
    log_start: AtomicI64,
    high_watermark: AtomicI64,
    last_stable_offset: AtomicI64,
    /// One more than the first offset of the oldest open transaction; 0 if none is open.
    oldest_open: AtomicI64,
    /// The wall-clock time at which `oldest_open` last changed.
    oldest_open_ms: AtomicI64,
}

/// The requests of one kind that addressed a partition. Any core may count them.
#[derive(Debug, Default)]
struct RequestCounters {
    all: AtomicU64,
    failed: AtomicU64,
}

impl RequestCounters {
    fn count(&self, error: i16) {
        use ResponseError::{FencedLeaderEpoch, NotLeaderOrFollower, UnknownLeaderEpoch};
        self.all.fetch_add(1, Ordering::Relaxed);
        // A redirection after a leader change is no failure.
        let redirects = [NotLeaderOrFollower, FencedLeaderEpoch, UnknownLeaderEpoch];
        if error != 0 && redirects.iter().all(|redirect| redirect.code() != error) {
            self.failed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Adds to a counter that has a single writer, without an atomic read-modify-write.
fn add_single_writer(counter: &AtomicU64, more: u64) {
    counter.store(counter.load(Ordering::Relaxed).wrapping_add(more), Ordering::Relaxed);
}

impl Traffic {
    /// Counts records appended as the leader.
    pub(super) fn appended(&self, info: &AppendInfo) {
        if !info.duplicate {
            self.written(info.last_offset.0 - info.first_offset.0 + 1, info.bytes);
        }
    }

    /// Counts records that the leader has written.
    pub(super) fn written(&self, records: i64, bytes: u64) {
        add_single_writer(&self.records_in, u64::try_from(records).unwrap_or(0));
        add_single_writer(&self.bytes_in, bytes);
    }

    /// Counts bytes replicated from the leader.
    pub(super) fn replicated(&self, bytes: usize) {
        add_single_writer(&self.replicated_in, bytes as u64);
    }

    /// Records the log start offset and the high watermark.
    pub(super) fn set_bounds(&self, bounds: LogBounds) {
        self.log_start.store(bounds.log_start.0, Ordering::Relaxed);
        self.high_watermark.store(bounds.high_watermark.0, Ordering::Relaxed);
    }

    /// Records the last stable offset and the first offset of the oldest open transaction. Its age
    /// is measured here, because record timestamps may be event times from long ago.
    pub(super) fn set_transactions(&self, last_stable_offset: Offset, first_open: Option<Offset>) {
        self.last_stable_offset.store(last_stable_offset.0, Ordering::Relaxed);
        let oldest_open = first_open.map_or(0, |offset| offset.plus(1).0);
        if self.oldest_open.load(Ordering::Relaxed) != oldest_open {
            self.oldest_open_ms.store(now().wall_ms, Ordering::Relaxed);
            self.oldest_open.store(oldest_open, Ordering::Release);
        }
    }

    fn oldest_open_transaction_ms(&self) -> Option<i64> {
        let is_open = self.oldest_open.load(Ordering::Acquire) > 0;
        is_open.then(|| self.oldest_open_ms.load(Ordering::Relaxed))
    }

    fn totals(&self) -> Totals {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Totals {
            records_in: read(&self.records_in),
            bytes_in: read(&self.bytes_in),
            replicated_in: read(&self.replicated_in),
            bytes_out: read(&self.bytes_out),
            replicated_out: read(&self.replicated_out),
            produces: read(&self.produces.all),
            failed_produces: read(&self.produces.failed),
            fetches: read(&self.fetches.all),
            failed_fetches: read(&self.fetches.failed),
        }
    }
}

/// Traffic totals since the broker started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) records_in: u64,
    pub(crate) bytes_in: u64,
    /// Bytes replicated from leaders on other brokers.
    pub(crate) replicated_in: u64,
    /// Bytes sent to clients.
    pub(crate) bytes_out: u64,
    /// Bytes sent to followers.
    pub(crate) replicated_out: u64,
    /// Produce and Fetch requests, counted once for each partition that they address.
    pub(crate) produces: u64,
    pub(crate) failed_produces: u64,
    pub(crate) fetches: u64,
    pub(crate) failed_fetches: u64,
}

impl std::ops::AddAssign for Totals {
    fn add_assign(&mut self, more: Self) {
        self.records_in += more.records_in;
        self.bytes_in += more.bytes_in;
        self.replicated_in += more.replicated_in;
        self.bytes_out += more.bytes_out;
        self.replicated_out += more.replicated_out;
        self.produces += more.produces;
        self.failed_produces += more.failed_produces;
        self.fetches += more.fetches;
        self.failed_fetches += more.failed_fetches;
    }
}

/// A snapshot of one hosted partition.
#[derive(Clone, Debug)]
pub(crate) struct PartitionView {
    pub(crate) partition: TopicPartition,
    pub(crate) log_start: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) last_stable_offset: Offset,
    /// The wall-clock time since which the oldest open transaction has been the oldest.
    pub(crate) oldest_open_transaction_ms: Option<i64>,
    /// The minimum ISR size for writes with acks=all.
    pub(crate) min_isr: usize,
    /// Whether the partition has failed permanently.
    pub(crate) offline: bool,
}

/// The traffic totals, by topic, of partitions that have left this broker while their topic still
/// exists. They are kept so that topic counters never decrease. `None` until the first metrics
/// scrape.
#[derive(Debug, Default)]
pub(super) struct RemovedTotals(Mutex<Option<HashMap<TopicName, Totals>>>);

impl RemovedTotals {
    /// Adds a partition's `traffic` to its topic's totals for removed partitions, and runs `leave`,
    /// which removes the partition.
    pub(super) fn note<T>(
        &self,
        partition: &TopicPartition,
        traffic: Option<Arc<Traffic>>,
        leave: impl FnOnce() -> T,
    ) -> T {
        // Hold the lock across the removal, so that a scrape counts the partition exactly once.
        let mut departed = self.0.lock();
        if let (Some(departed), Some(traffic)) = (&mut *departed, traffic) {
            *departed.entry(Arc::clone(&partition.topic)).or_default() += traffic.totals();
        }
        leave()
    }
}

impl Partitions {
    /// Returns a snapshot of every hosted partition, and the traffic totals of each topic in
    /// `image`.
    pub(crate) fn snapshot(
        &self,
        image: &MetadataImage,
    ) -> (Vec<PartitionView>, HashMap<TopicName, Totals>) {
        let mut departed = self.removed_totals.0.lock();
        let departed = departed.get_or_insert_default();
        departed.retain(|topic, _| image.topic(topic).is_some());
        let mut totals = departed.clone();
        let mut views = Vec::with_capacity(self.cells.len());
        for cell in &self.cells {
            let (partition, cell) = (cell.key(), cell.value());
            let traffic = &cell.traffic;
            *totals.entry(Arc::clone(&partition.topic)).or_default() += traffic.totals();
            let offset = |at: &AtomicI64| Offset(at.load(Ordering::Relaxed));
            views.push(PartitionView {
                partition: partition.clone(),
                log_start: offset(&traffic.log_start),
                high_watermark: offset(&traffic.high_watermark),
                last_stable_offset: offset(&traffic.last_stable_offset),
                oldest_open_transaction_ms: traffic.oldest_open_transaction_ms(),
                min_isr: cell.spec.load().rules.min_insync_replicas,
                offline: cell.offline.load(Ordering::Relaxed),
            });
        }
        (views, totals)
    }

    /// Returns a partition's last stable offset, if its log is open.
    #[must_use]
    pub fn last_stable_offset(&self, partition: &TopicPartition) -> Option<Offset> {
        let cell = self.cells.get(partition)?;
        cell.high_watermark.get()?;
        Some(Offset(cell.traffic.last_stable_offset.load(Ordering::Relaxed)))
    }

    /// Counts a Produce request that got this error code for the partition.
    pub(crate) fn note_produce(&self, partition: &TopicPartition, error: i16) {
        if let Some(cell) = self.cells.get(partition) {
            cell.traffic.produces.count(error);
        }
    }

    /// Counts a Fetch request that got this error code for the partition.
    pub(crate) fn note_fetch(&self, partition: &TopicPartition, error: i16) {
        if let Some(cell) = self.cells.get(partition) {
            cell.traffic.fetches.count(error);
        }
    }

    /// Counts bytes sent to a client or, with `follower`, to another broker.
    pub fn note_sent(&self, partition: &TopicPartition, bytes: u32, follower: bool) {
        if let Some(cell) = self.cells.get(partition) {
            let Traffic { bytes_out, replicated_out, .. } = &*cell.traffic;
            let counter = if follower { replicated_out } else { bytes_out };
            // Any core may send the response, so the add must be atomic.
            counter.fetch_add(u64::from(bytes), Ordering::Relaxed);
        }
    }
}
