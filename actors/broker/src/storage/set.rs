//! All log directories of the broker and their actors.

use std::sync::Arc;

use actix::Addr;
use ottla_config::Settings;
use ottla_log::storage::{FreeSpaceConfig, LogDir};
use ottla_runtime::{
    Child, InFlight, LastResort, ReplyFuture, ReplyPort, Route, Supervisor, blocking, tell,
};
use ottla_wire::base::TopicPartition;
use uuid::Uuid;

use super::messages::CloseAll;
use super::{DamagedLogs, LeaderClocks, OfflineWatch, StorageActor, StorageDir, journal};

/// A storage actor's mailbox capacity; only its own partitions send to it.
const MAILBOX: usize = 65_536;

/// The default of `log.initial.task.delay.ms`.
const INITIAL_DELAY_MS: u64 = 30_000;

/// The broker-wide storage settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StorageOptions {
    /// `num.recovery.threads.per.data.dir`.
    pub recovery_threads: usize,
    /// `log.retention.check.interval.ms`.
    pub retention_check_ms: u64,
    /// `log.initial.task.delay.ms`.
    pub initial_delay_ms: u64,
    /// How often the checkpoint files are written, if they changed: the shortest of
    /// `replica.high.watermark.checkpoint.interval.ms` and the two
    /// `log.flush.*.checkpoint.interval.ms`.
    pub checkpoint_ms: u64,
    /// `ottla.recovery.checkpoint.interval.ms`.
    pub recovery_checkpoint_ms: u64,
    /// The maximum number of open files over all logs.
    pub open_files: usize,
}

impl Default for StorageOptions {
    fn default() -> Self {
        Self {
            recovery_threads: 2,
            retention_check_ms: 300_000,
            initial_delay_ms: INITIAL_DELAY_MS,
            checkpoint_ms: 5_000,
            recovery_checkpoint_ms: 60_000,
            open_files: 8_192,
        }
    }
}

impl StorageOptions {
    /// Builds the options from the broker's settings.
    #[must_use]
    pub(crate) fn from_settings(settings: &Settings) -> Self {
        let checkpoint = settings
            .replica_high_watermark_checkpoint_interval_ms
            .min(settings.log_flush_offset_checkpoint_interval_ms.into())
            .min(settings.log_flush_start_offset_checkpoint_interval_ms.into());
        let threads = settings.num_recovery_threads_per_data_dir;
        Self {
            recovery_threads: usize::try_from(threads).unwrap_or(1).max(1),
            retention_check_ms: u64::try_from(settings.log_retention_check_interval_ms)
                .unwrap_or(300_000),
            initial_delay_ms: u64::try_from(settings.log_initial_task_delay_ms).unwrap_or(0),
            checkpoint_ms: u64::try_from(checkpoint).unwrap_or(5_000).max(1),
            recovery_checkpoint_ms: settings.ottla_recovery_checkpoint_interval_ms.unsigned_abs(),
            ..Self::default()
        }
    }

    /// The time from startup to the first retention check. The default gives way to a shorter check
    /// interval, because whoever sets only that expects a check within it.
    pub(super) fn first_retention_check_ms(&self) -> u64 {
        match self.initial_delay_ms {
            INITIAL_DELAY_MS => self.retention_check_ms.clamp(1, INITIAL_DELAY_MS),
            delay_ms => delay_ms,
        }
    }
}

/// Returns the free space limits from the broker's settings.
#[must_use]
pub fn free_space_rules(settings: &Settings) -> FreeSpaceConfig {
    let bytes = |value: i64| u64::try_from(value).unwrap_or(0);
    FreeSpaceConfig {
        min_free: bytes(settings.ottla_disk_min_free_bytes),
        reserve: bytes(settings.ottla_disk_reserve_bytes),
    }
}

/// The log directories of this broker.
pub struct Storage {
    dirs: Vec<Arc<StorageDir>>,
    damaged: Arc<DamagedLogs>,
    pub(crate) leader_clocks: Arc<LeaderClocks>,
}

impl Storage {
    /// Starts a journal actor for each directory, and a storage actor for each directory and core.
    #[must_use]
    pub(crate) fn start(
        supervisor: &Supervisor,
        dirs: Vec<LogDir>,
        options: StorageOptions,
    ) -> Arc<Self> {
        let cores = supervisor.cores().count();
        let mut options = options;
        options.open_files /= (dirs.len() * cores).max(1);
        let count = dirs.len() as u64;
        let damaged = Arc::default();
        let leader_clocks = Arc::default();
        let start = |dir: LogDir| {
            let dirty = dir.env().disk.dirty_allowance() / count;
            StorageDir::new(
                Arc::new(dir),
                cores,
                dirty,
                Arc::clone(&damaged),
                Arc::clone(&leader_clocks),
            )
        };
        let dirs: Vec<_> = dirs.into_iter().map(start).collect();
        for dir in &dirs {
            journal::start(supervisor, dir);
            for core in 0..cores {
                start_actor(supervisor, dir, core, options);
            }
        }
        Arc::new(Self { dirs, damaged, leader_clocks })
    }

    /// The logs with known damage.
    pub(crate) fn damaged(&self) -> &DamagedLogs {
        &self.damaged
    }

    /// The directories.
    #[must_use]
    pub(crate) fn dirs(&self) -> &[Arc<StorageDir>] {
        &self.dirs
    }

    /// Whether a log may have pending batches that the metadata does not know of.
    #[must_use]
    pub(crate) fn may_have_pending(&self) -> bool {
        let mut dirs = self.dirs.iter().map(|dir| dir.log_dir());
        dirs.any(|dir| !dir.was_clean() && !dir.partitions().is_empty())
    }

    /// The directory with this `directory.id`.
    #[must_use]
    pub(crate) fn dir(&self, id: Uuid) -> Option<&Arc<StorageDir>> {
        self.dirs.iter().find(|dir| dir.id() == id)
    }

    /// Returns the directory that held a partition when the broker started.
    #[must_use]
    pub(crate) fn dir_at_startup(&self, partition: &TopicPartition) -> Option<&Arc<StorageDir>> {
        self.dirs.iter().find(|dir| dir.log_dir().partitions().binary_search(partition).is_ok())
    }

    /// Makes the removal of earlier logs of `partition` durable in all directories but `target`, so
    /// that a power loss cannot leave the partition in two of them.
    pub(crate) async fn sync_removals(&self, partition: &TopicPartition, target: Uuid) {
        for dir in self.dirs.iter().filter(|dir| dir.id() != target && dir.is_online()) {
            if dir.log_dir().has_unsynced_removal(partition) {
                let dir = Arc::clone(dir.log_dir());
                // A failed fsync is logged, and takes the directory offline.
                drop(blocking(move || dir.sync_removals()).await);
            }
        }
    }

    /// Sets the callback for when a directory goes offline.
    pub(crate) fn watch(&self, watch: &OfflineWatch) {
        for dir in &self.dirs {
            dir.watch(Arc::clone(watch));
        }
    }

    /// Shuts down cleanly: closes every log and marks each directory that closed without errors as
    /// clean. Returns true if all did. Partitions should no longer be served at this point.
    pub(crate) async fn close(&self, broker_epoch: i64) -> bool {
        let mut all_good = true;
        for dir in &self.dirs {
            let mut good = dir.is_online();
            let closing: Vec<_> = dir.storages().iter().map(close).collect();
            for closed in closing {
                good &= closed.await == Some(true);
            }
            if good {
                let log_dir = Arc::clone(dir.log_dir());
                let marked = blocking(move || log_dir.mark_clean(broker_epoch)).await;
                good = matches!(marked, Ok(Ok(())));
            }
            all_good &= good;
        }
        all_good
    }
}

fn close(storage: &Arc<Addr<StorageActor>>) -> ReplyFuture<Option<bool>> {
    let (reply, response) = ReplyPort::oneshot();
    tell(storage, CloseAll(reply));
    response
}

fn start_actor(
    supervisor: &Supervisor,
    dir: &Arc<StorageDir>,
    core: usize,
    options: StorageOptions,
) {
    let name = format!("storage {} on core {core}", dir.log_dir().path().display());
    let (owner, published, given_up) = (Arc::clone(dir), Arc::clone(dir), Arc::clone(dir));
    let offline = LastResort::offline(move |_| given_up.fail_permanently());
    let running_jobs = InFlight::default();
    let child = Child::new(name, core, offline, move |_, exit_notice| {
        StorageActor::new(Arc::clone(&owner), core, options, running_jobs.clone(), exit_notice)
    });
    #[expect(unsafe_code, reason = "see Child::migrating")]
    // SAFETY: the actor spawns nothing into its context but the runtime's timers.
    let child = unsafe { child.migrating() };
    let publish = move |route: Route<StorageActor>| published.publish(core, route.addr);
    supervisor.start(child.mailbox(MAILBOX).publish(publish));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_retention_check_waits_for_the_initial_delay() {
        for (delay_ms, interval_ms, expected_ms) in [
            (30_000, 300_000, 30_000),
            (30_000, 100, 100),
            (0, 300_000, 0),
            (600_000, 300_000, 600_000),
        ] {
            let mut settings = Settings::defaults();
            settings.log_initial_task_delay_ms = delay_ms;
            settings.log_retention_check_interval_ms = interval_ms;
            let options = StorageOptions::from_settings(&settings);
            assert_eq!(options.first_retention_check_ms(), expected_ms);
        }
    }
}
