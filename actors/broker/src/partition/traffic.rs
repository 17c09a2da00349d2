//! What goes in and out of partitions, counted beside them and added up when somebody asks.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use ottla_log::partition::LogBounds;
use ottla_log::storage::AppendInfo;
use ottla_metadata::MetadataImage;
use ottla_wire::base::{HashMap, Offset, TopicName, TopicPartition};
use parking_lot::Mutex;

use super::Partitions;

/// The counters of one partition. Its actor alone writes what has come in, so that no other core
/// ever has to wait for it.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    records_in: AtomicU64,
    bytes_in: AtomicU64,
    replicated_in: AtomicU64,
    bytes_out: AtomicU64,
    replicated_out: AtomicU64,
    log_start: AtomicI64,
    high_watermark: AtomicI64,
}

/// Counts on a counter that one thread alone writes.
fn add_alone(counter: &AtomicU64, more: u64) {
    counter.store(counter.load(Ordering::Relaxed).wrapping_add(more), Ordering::Relaxed);
}

impl Traffic {
    /// Records were appended here, by this partition's leader.
    pub(super) fn appended(&self, info: &AppendInfo) {
        if !info.duplicate {
            let records = info.last_offset.0 - info.first_offset.0 + 1;
            add_alone(&self.records_in, u64::try_from(records).unwrap_or(0));
            add_alone(&self.bytes_in, info.bytes);
        }
    }

    /// Records were taken over from this partition's leader.
    pub(super) fn followed(&self, bytes: usize) {
        add_alone(&self.replicated_in, bytes as u64);
    }

    /// Where its log stands.
    pub(super) fn stand(&self, bounds: LogBounds) {
        self.log_start.store(bounds.log_start.0, Ordering::Relaxed);
        self.high_watermark.store(bounds.high_watermark.0, Ordering::Relaxed);
    }

    fn totals(&self) -> Totals {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Totals {
            records_in: read(&self.records_in),
            bytes_in: read(&self.bytes_in),
            replicated_in: read(&self.replicated_in),
            bytes_out: read(&self.bytes_out),
            replicated_out: read(&self.replicated_out),
        }
    }
}

/// What has gone in and out since the broker was started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) records_in: u64,
    pub(crate) bytes_in: u64,
    /// Bytes from leaders elsewhere.
    pub(crate) replicated_in: u64,
    /// Bytes to clients.
    pub(crate) bytes_out: u64,
    /// Bytes to followers.
    pub(crate) replicated_out: u64,
}

impl std::ops::AddAssign for Totals {
    fn add_assign(&mut self, more: Self) {
        self.records_in += more.records_in;
        self.bytes_in += more.bytes_in;
        self.replicated_in += more.replicated_in;
        self.bytes_out += more.bytes_out;
        self.replicated_out += more.replicated_out;
    }
}

/// One partition of this broker.
#[derive(Clone, Debug)]
pub(crate) struct PartitionView {
    pub(crate) partition: TopicPartition,
    pub(crate) log_start: Offset,
    pub(crate) high_watermark: Offset,
    /// So many replicas have to be in sync for writes with acks=all.
    pub(crate) min_in_sync: usize,
    /// It was given up.
    pub(crate) offline: bool,
}

/// What partitions had counted that have left this broker while their topic is still there: without
/// it a counter of the topic would go back. None until somebody asks for the first time.
#[derive(Debug, Default)]
pub(super) struct Departed(Mutex<Option<HashMap<TopicName, Totals>>>);

impl Departed {
    /// Does `leave`, which takes a partition away that has counted `traffic`.
    pub(super) fn note<T>(
        &self,
        partition: &TopicPartition,
        traffic: Option<Arc<Traffic>>,
        leave: impl FnOnce() -> T,
    ) -> T {
        // whoever adds up sees the partition here or there, and never twice
        let mut departed = self.0.lock();
        if let (Some(departed), Some(traffic)) = (&mut *departed, traffic) {
            *departed.entry(Arc::clone(&partition.topic)).or_default() += traffic.totals();
        }
        leave()
    }
}

impl Partitions {
    /// Every partition here, and what went in and out of each topic of `image`.
    pub(crate) fn survey(
        &self,
        image: &MetadataImage,
    ) -> (Vec<PartitionView>, HashMap<TopicName, Totals>) {
        let mut departed = self.departed.0.lock();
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
                min_in_sync: cell.spec.load().rules.min_insync_replicas,
                offline: cell.offline.load(Ordering::Relaxed),
            });
        }
        (views, totals)
    }

    /// Counts bytes that are sent to a client or, with `follower`, to another broker.
    pub fn note_sent(&self, partition: &TopicPartition, bytes: u32, follower: bool) {
        if let Some(cell) = self.cells.get(partition) {
            let Traffic { bytes_out, replicated_out, .. } = &*cell.traffic;
            let counter = if follower { replicated_out } else { bytes_out };
            // whichever core answers
            counter.fetch_add(u64::from(bytes), Ordering::Relaxed);
        }
    }
}
