//! The health of a log directory: whether it still accepts writes.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::free_space::{SpaceGuard, SpaceTransition};
use super::{Disk, DiskLayer, ErrorClass, FreeSpaceConfig, OpenMode, StorageError};

/// The number of segments with bad sectors, since the start, at which a disk counts as failed.
const MAX_UNREADABLE_SEGMENTS: u64 = 100;

/// Health state shared by a log directory and all its logs. The first disk failure takes the
/// directory offline.
///
/// After a failed `fsync` the kernel may have dropped the dirty pages and cleared the error, so a
/// retry would report success for lost data. The directory therefore rejects every write until it
/// is reopened and recovered.
///
/// A resource shortage in the process or a full disk is not a disk failure. The affected write is
/// rejected as a whole, and the next one may succeed.
///
/// With the [free space guard](Self::enable_space_guard), client records are rejected before the
/// disk is full, while all other writes continue.
#[derive(Debug)]
pub struct DirHealth {
    dir: PathBuf,
    offline: AtomicBool,
    reason: Mutex<Option<Arc<str>>>,
    /// Whether writes are failing although the directory is online.
    writes_failing: AtomicBool,
    /// How many times the directory has started to reject records.
    rejection_episodes: AtomicU64,
    /// Whether a warning has been logged for the current period of rejecting records.
    rejection_logged: AtomicBool,
    /// How many scans of segments have found bad sectors.
    unreadable_segments: AtomicU64,
    /// See [`Self::progress_bytes`].
    progress_bytes: AtomicU64,
    /// Tracks the free space and the reserve file; unset unless `enable_space_guard` has enabled
    /// it.
    space_guard: OnceLock<SpaceGuard>,
    on_failure: OnceLock<FailureHook>,
}

/// Runs when the directory goes offline.
struct FailureHook(Box<dyn Fn() + Send + Sync>);

impl std::fmt::Debug for FailureHook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FailureHook")
    }
}

impl DirHealth {
    /// Creates the state of a healthy directory.
    #[must_use]
    pub fn new(dir: &Path) -> Arc<Self> {
        Arc::new(Self {
            dir: dir.to_owned(),
            offline: AtomicBool::new(false),
            reason: Mutex::new(None),
            writes_failing: AtomicBool::new(false),
            rejection_episodes: AtomicU64::new(0),
            rejection_logged: AtomicBool::new(false),
            unreadable_segments: AtomicU64::new(0),
            progress_bytes: AtomicU64::new(0),
            space_guard: OnceLock::new(),
            on_failure: OnceLock::new(),
        })
    }

    /// Sets what to do, once, when the directory goes offline.
    pub(super) fn on_failure(&self, hook: impl Fn() + Send + Sync + 'static) {
        self.on_failure.get_or_init(|| FailureHook(Box::new(hook)));
    }

    /// Starts rejecting client records whenever free space is low. Returns the disk that this
    /// directory's logs must use: a wrapper that shrinks the reserve file when a write hits a full
    /// disk. Does nothing if the disk does not report its free space.
    #[must_use]
    pub fn enable_space_guard(
        self: &Arc<Self>,
        disk: &Arc<dyn Disk>,
        rules: FreeSpaceConfig,
    ) -> Arc<dyn Disk> {
        let Some(guard) = SpaceGuard::new(disk, &self.dir, rules) else { return Arc::clone(disk) };
        if self.space_guard.set(guard).is_err() {
            return Arc::clone(disk);
        }
        self.maintain_free_space();
        Arc::new(ReserveBackedDisk { disk: Arc::clone(disk), health: Arc::clone(self) })
    }

    /// Whether the directory is offline.
    #[must_use]
    pub fn is_offline(&self) -> bool {
        self.offline.load(Ordering::Acquire)
    }

    /// Returns `Err(Offline)` once the disk has failed.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        if !self.is_offline() {
            return Ok(());
        }
        let reason = self.reason.lock().clone().unwrap_or_else(|| Arc::from("unknown failure"));
        Err(StorageError::Offline { dir: self.dir.clone(), reason })
    }

    /// Like [`Self::check`], but also fails when free space is low. Used for client records, which
    /// are rejected early so that the broker's own writes still find space.
    pub(crate) fn check_free_space(&self) -> Result<(), StorageError> {
        self.check()?;
        match self.space_guard.get().filter(|guard| guard.is_low()) {
            Some(guard) => Err(guard.disk_full_error()),
            None => Ok(()),
        }
    }

    /// Takes the directory offline, keeping the first reason. Returns the error to the caller.
    pub fn fail(&self, error: StorageError) -> StorageError {
        let mut reason = self.reason.lock();
        if reason.is_none() {
            let text: Arc<str> = Arc::from(error.to_string());
            tracing::error!(
                dir = %self.dir.display(),
                reason = %text,
                "log directory is offline: it rejects writes until the broker is restarted"
            );
            *reason = Some(text);
        }
        let is_first = !self.offline.swap(true, Ordering::AcqRel);
        drop(reason);
        if let Some(FailureHook(hook)) = self.on_failure.get().filter(|_| is_first) {
            hook();
        }
        error
    }

    /// Takes the directory offline if the error indicates a disk failure, and returns the error to
    /// the caller. Not for sync errors, which are always fatal.
    pub fn handle_error(&self, error: StorageError) -> StorageError {
        match error.trouble() {
            Some(ErrorClass::Damage) => self.fail(error),
            Some(class) => {
                self.on_write_rejected(class, &error);
                error
            }
            None => error,
        }
    }

    /// Counts a segment with bad sectors, and takes the directory offline if it has had too many.
    pub(crate) fn note_unreadable_segment(&self, path: &Path) {
        let count = self.unreadable_segments.fetch_add(1, Ordering::Relaxed) + 1;
        if count >= MAX_UNREADABLE_SEGMENTS {
            let why = io::Error::other(format!("the disk has had bad sectors in {count} segments"));
            self.fail(StorageError::io("read", path, why));
        }
    }

    /// Polls the free space and starts or stops rejecting records. Returns whether they are
    /// rejected.
    fn poll_free_space(&self) -> bool {
        let Some(guard) = self.space_guard.get() else { return false };
        match guard.poll() {
            Some(SpaceTransition::Low(space)) => self.log_rejecting(|dir| {
                tracing::warn!(
                    %dir,
                    "disk full, {space}: rejecting records until space is freed. Fetches and \
                     deletes still work: lower retention, delete records or topics, or grow the \
                     disk, and do not remove files in the directory"
                );
            }),
            Some(SpaceTransition::Enough) => self.log_accepting(),
            None => {}
        }
        guard.is_low()
    }

    /// Polls the free space and refills the reserve file. Call it every few seconds from a thread
    /// that may block.
    pub fn maintain_free_space(&self) {
        self.poll_free_space();
        if let Some(guard) = self.space_guard.get() {
            // Otherwise only an append would show that writes succeed again, and none may come.
            if self.is_full() && !self.is_offline() {
                self.probe_write(guard.disk());
            }
            guard.refill();
        }
    }

    /// Whether `bytes` can be written without reaching the free space limit.
    #[must_use]
    pub fn has_room_for(&self, bytes: u64) -> bool {
        self.space_guard.get().is_none_or(|guard| guard.has_room_for(bytes))
    }

    /// Whether `bytes` can be written without coming close to that limit.
    pub(crate) fn has_ample_room_for(&self, bytes: u64) -> bool {
        self.space_guard.get().is_none_or(|guard| guard.has_ample_room_for(bytes))
    }

    /// Records that a write failed with a transient error.
    fn on_write_rejected(&self, class: ErrorClass, error: &StorageError) {
        if class == ErrorClass::Full {
            self.poll_free_space();
        }
        if self.writes_failing.swap(true, Ordering::Relaxed) {
            return;
        }
        self.log_rejecting(|dir| {
            if class == ErrorClass::Full {
                tracing::warn!(
                    %dir, %error,
                    "disk full: rejecting records until space is freed. Lower retention, delete \
                     records or topics, or grow the disk"
                );
            } else {
                tracing::warn!(
                    %dir, %error,
                    "out of file descriptors or memory: rejecting records until files can be \
                     opened and written again. Raise the limits of this process (ulimit -n, \
                     LimitNOFILE, memory)"
                );
            }
        });
    }

    /// Calls `log` to warn that records are rejected, at most once per period of rejection. Only
    /// the 1st, 2nd, 4th, 8th … period is logged, because a nearly full disk can accept one batch
    /// and reject the next for hours.
    fn log_rejecting(&self, log: impl FnOnce(std::path::Display<'_>)) {
        if self.rejection_logged.load(Ordering::Relaxed) {
            return;
        }
        let before = self.rejection_episodes.fetch_add(1, Ordering::Relaxed);
        if (before + 1).is_power_of_two() && !self.rejection_logged.swap(true, Ordering::Relaxed) {
            log(self.dir.display());
        }
    }

    /// Logs that writes are accepted again, if the rejection was logged.
    fn log_accepting(&self) {
        if !self.is_rejecting() && self.rejection_logged.swap(false, Ordering::Relaxed) {
            tracing::info!(dir = %self.dir.display(), "recovered: accepting writes again");
        }
    }

    /// Whether records are rejected because of low disk space or another transient shortage.
    #[must_use]
    pub fn is_rejecting(&self) -> bool {
        self.is_full() || self.space_guard.get().is_some_and(SpaceGuard::is_low)
    }

    /// The error that prevents startup if even the broker's own writes find no space.
    #[must_use]
    pub fn startup_error(&self) -> Option<StorageError> {
        let space = self.space_guard.get()?.space().filter(|_| self.is_full())?;
        Some(StorageError::no_start(&self.dir, space))
    }

    /// Whether even the broker's own writes fail, for lack of disk space or another resource.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.writes_failing.load(Ordering::Relaxed)
    }

    /// Probes whether a small write succeeds now.
    pub fn probe_write(&self, disk: &dyn Disk) -> bool {
        let path = self.dir.join("room.tmp");
        let tried = disk
            .open(&path, OpenMode::Truncate)
            .and_then(|file| file.write_at(&[IoSlice::new(&[0; 4096])], 0));
        // If the removal fails, the next probe overwrites the file.
        drop(disk.remove_file(&path));
        if tried.is_ok() {
            self.record_written(0);
        }
        tried.is_ok()
    }

    /// The bytes that replays have read and truncations have copied. While the count rises, such
    /// work is long, but the disk does not hang.
    #[must_use]
    pub fn progress_bytes(&self) -> u64 {
        self.progress_bytes.load(Ordering::Relaxed)
    }

    /// Adds to [`Self::progress_bytes`].
    pub(crate) fn record_progress(&self, bytes: usize) {
        self.progress_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Records a successful write of `bytes`.
    pub(crate) fn record_written(&self, bytes: usize) {
        if self.space_guard.get().is_some_and(|guard| guard.record_written(bytes)) {
            self.poll_free_space();
        }
        if self.writes_failing.load(Ordering::Relaxed) {
            self.writes_failing.store(false, Ordering::Relaxed);
            self.log_accepting();
        }
    }
}

/// A wrapper around a log directory's disk. When a write hits a full disk, it frees space by
/// shrinking the reserve file (`ottla.reserve`) and retries the write.
#[derive(Clone, Debug)]
struct ReserveBackedDisk {
    disk: Arc<dyn Disk>,
    health: Arc<DirHealth>,
}

impl DiskLayer for ReserveBackedDisk {
    fn inner(&self) -> &dyn Disk {
        &*self.disk
    }

    fn should_retry(&self, error: &io::Error, bytes: usize) -> bool {
        let guard =
            self.health.space_guard.get().filter(|_| ErrorClass::of(error) == ErrorClass::Full);
        let is_given = guard.is_some_and(|guard| guard.release_chunk(bytes));
        if is_given {
            // Poll now so that client records are rejected before they use up the space just freed
            // from the reserve file.
            self.health.poll_free_space();
        }
        is_given
    }

    fn dirty_allowance(&self) -> u64 {
        self.disk.dirty_allowance()
    }

    fn syncs_file_system(&self) -> bool {
        self.disk.syncs_file_system()
    }
}
