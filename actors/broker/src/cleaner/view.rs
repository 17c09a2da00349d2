//! The cleaner's state that outlives its actor: statistics, the throttle, and the running passes.
//! Metrics read it directly, so they also show a cleaner that is stuck.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_log::compaction::{Failure, PassStats, Summary, Throttle};
use ottla_runtime::{monotonic_ms, now};
use ottla_wire::base::TopicPartition;
use parking_lot::Mutex;

use super::survey::LogLocation;

/// A snapshot of the cleaner.
#[derive(Clone, Debug, Default)]
pub struct CleanerView {
    /// The dirty bytes of the logs that wait for a pass or are in one.
    pub backlog_bytes: u64,
    /// The number of those logs.
    pub due_partitions: usize,
    /// The highest dirty ratio of any log.
    pub max_dirty_ratio: f64,
    /// The longest delay of any log beyond its `max.compaction.lag.ms`.
    pub max_compaction_delay: Duration,
    /// The longest time that a running pass has made no progress, not counting the throttle.
    pub stalled_for: Duration,
    /// The logs that are being compacted.
    pub current: Vec<TopicPartition>,
    /// The logs whose last pass failed.
    pub uncleanable: Vec<Uncleanable>,
    /// The completed passes since the broker started.
    pub passes: u64,
    /// The bytes that passes have read.
    pub bytes_read: u64,
    /// The bytes that passes have written.
    pub bytes_written: u64,
    /// The size, before compaction, of the segments that passes have filtered.
    pub bytes_cleaned: u64,
    /// The CPU time that passes have used on worker threads.
    pub cpu_time: Duration,
    /// The duration of the last completed pass.
    pub last_pass: Duration,
    /// How full that pass's key map became, from 0 to 1.
    pub last_map_utilization: f64,
}

/// A log whose last pass failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Uncleanable {
    /// The log's partition.
    pub partition: TopicPartition,
    /// The log directory that holds it.
    pub log_dir: PathBuf,
    /// Its dirty bytes.
    pub bytes: u64,
    /// The cause of the failure.
    pub reason: String,
}

impl From<&Failure<LogLocation>> for Uncleanable {
    fn from(failure: &Failure<LogLocation>) -> Self {
        Self {
            partition: failure.log.partition.clone(),
            log_dir: failure.log.location.dir.log_dir().path().to_owned(),
            bytes: failure.log.backlog.dirty_bytes,
            reason: failure.reason.clone(),
        }
    }
}

#[derive(Default)]
struct Shared {
    /// The view, but for the fields that come from `running` and `failed`.
    view: CleanerView,
    /// The monotonic time of each running pass's last progress.
    running: BTreeMap<TopicPartition, u64>,
    failed: BTreeMap<TopicPartition, Uncleanable>,
    /// The logs that were repaired since the actor's last tick.
    repaired: BTreeSet<TopicPartition>,
    throttle: Throttle,
}

impl Shared {
    fn note_progress(&mut self, partition: &TopicPartition) {
        if let Some(progress_ms) = self.running.get_mut(partition) {
            *progress_ms = monotonic_ms();
        }
    }
}

/// The handle to a broker's cleaner.
#[derive(Clone, Default)]
pub struct CleanerHandle(Arc<Mutex<Shared>>);

impl CleanerHandle {
    /// Returns the current state, without waiting for the actor.
    #[must_use]
    pub fn view(&self) -> CleanerView {
        let shared = self.0.lock();
        let stalled_ms = shared.running.values().min().map(|at| monotonic_ms().saturating_sub(*at));
        CleanerView {
            stalled_for: Duration::from_millis(stalled_ms.unwrap_or(0)),
            current: shared.running.keys().cloned().collect(),
            uncleanable: shared.failed.values().cloned().collect(),
            ..shared.view.clone()
        }
    }

    pub(super) fn set_summary(&self, summary: Summary) {
        let view = &mut self.0.lock().view;
        (view.backlog_bytes, view.due_partitions) = (summary.dirty_bytes, summary.logs);
        view.max_dirty_ratio = summary.max_dirty_ratio;
        view.max_compaction_delay = Duration::from_millis(summary.max_overdue_ms);
    }

    pub(super) fn set_failures(&self, failures: &BTreeMap<TopicPartition, Failure<LogLocation>>) {
        let failed = failures.iter().map(|(partition, it)| (partition.clone(), it.into()));
        self.0.lock().failed = failed.collect();
    }

    pub(super) fn set_failure(
        &self,
        partition: &TopicPartition,
        failure: Option<&Failure<LogLocation>>,
    ) {
        let failed = &mut self.0.lock().failed;
        match failure {
            Some(failure) => failed.insert(partition.clone(), failure.into()),
            None => failed.remove(partition),
        };
    }

    /// Lets the cleaner retry a log without the backoff that its damage has caused.
    pub(crate) fn note_repaired(&self, partition: &TopicPartition) {
        self.0.lock().repaired.insert(partition.clone());
    }

    pub(super) fn take_repaired(&self) -> BTreeSet<TopicPartition> {
        std::mem::take(&mut self.0.lock().repaired)
    }

    /// Claims a log for a pass; `None` while an earlier pass still holds it.
    pub(crate) fn claim(&self, partition: &TopicPartition) -> Option<Claim> {
        let running = &mut self.0.lock().running;
        if running.contains_key(partition) {
            return None;
        }
        running.insert(partition.clone(), monotonic_ms());
        Some(Claim { shared: self.clone(), partition: partition.clone() })
    }

    /// Counts `bytes` of a pass's I/O against the throttle, and returns the milliseconds to wait.
    pub(super) fn throttle(&self, partition: &TopicPartition, bytes: u64, rate: f64) -> u64 {
        let mut shared = self.0.lock();
        shared.note_progress(partition);
        shared.throttle.on_io(now(), bytes, rate)
    }

    pub(super) fn record_pass(&self, duration: Duration, map_utilization: f64) {
        let view = &mut self.0.lock().view;
        view.passes += 1;
        (view.last_pass, view.last_map_utilization) = (duration, map_utilization);
    }
}

/// The right to write the `.cleaned` files of one log.
pub(crate) struct Claim {
    shared: CleanerHandle,
    partition: TopicPartition,
}

impl Claim {
    /// Adds the work of one job to the statistics.
    pub(super) fn record(&self, before: &PassStats, after: &PassStats, cpu_time: Duration) {
        let view = &mut self.shared.0.lock().view;
        view.bytes_read += after.bytes_read - before.bytes_read;
        view.bytes_written += after.bytes_written - before.bytes_written;
        view.bytes_cleaned += after.bytes_cleaned - before.bytes_cleaned;
        view.cpu_time += cpu_time;
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.shared.0.lock().running.remove(&self.partition);
    }
}
