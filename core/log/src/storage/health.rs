//! The health of a log directory: whether it still accepts writes.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::room::{Room, Turn};
use super::{Disk, DiskLayer, OpenMode, RoomRules, StorageError, Trouble};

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
    refusing: AtomicBool,
    /// How many times the directory has started to reject records.
    refusals: AtomicU64,
    /// Whether the current rejection episode has been logged.
    told: AtomicBool,
    /// The free space guard, if enabled.
    room: OnceLock<Room>,
}

impl DirHealth {
    /// Creates the state of a healthy directory.
    #[must_use]
    pub fn new(dir: &Path) -> Arc<Self> {
        Arc::new(Self {
            dir: dir.to_owned(),
            offline: AtomicBool::new(false),
            reason: Mutex::new(None),
            refusing: AtomicBool::new(false),
            refusals: AtomicU64::new(0),
            told: AtomicBool::new(false),
            room: OnceLock::new(),
        })
    }

    /// Enables the free space guard and returns the disk that this directory's logs must use. Does
    /// nothing if the disk does not report its free space.
    #[must_use]
    pub fn keep_room(self: &Arc<Self>, disk: &Arc<dyn Disk>, rules: RoomRules) -> Arc<dyn Disk> {
        let Some(room) = Room::new(disk, &self.dir, rules) else { return Arc::clone(disk) };
        if self.room.set(room).is_err() {
            return Arc::clone(disk);
        }
        self.look_after_room();
        Arc::new(RoomyDisk { disk: Arc::clone(disk), health: Arc::clone(self) })
    }

    /// The path of the log directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Whether the directory is offline.
    #[must_use]
    pub fn is_offline(&self) -> bool {
        self.offline.load(Ordering::Acquire)
    }

    /// Returns `Err(Offline)` once the disk has failed.
    pub fn check(&self) -> Result<(), StorageError> {
        if !self.is_offline() {
            return Ok(());
        }
        let reason = self.reason.lock().clone().unwrap_or_else(|| Arc::from("unknown failure"));
        Err(StorageError::Offline { dir: self.dir.clone(), reason })
    }

    /// Like [`Self::check`], but also fails when free space is low. For client records, which are
    /// rejected first.
    pub fn check_room(&self) -> Result<(), StorageError> {
        self.check()?;
        match self.room.get().filter(|room| room.is_low()) {
            Some(room) => Err(room.refusal()),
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
        self.offline.store(true, Ordering::Release);
        error
    }

    /// Takes the directory offline if the error indicates a disk failure, and returns the error to
    /// the caller. Not for sync errors, which are always fatal.
    pub fn judge(&self, error: StorageError) -> StorageError {
        match error.trouble() {
            Some(Trouble::Damage) => self.fail(error),
            Some(trouble) => {
                self.refused(trouble, &error);
                error
            }
            None => error,
        }
    }

    /// Polls the free space and starts or stops rejecting records. Returns whether they are
    /// rejected.
    fn look_for_room(&self) -> bool {
        let Some(room) = self.room.get() else { return false };
        match room.look() {
            Some(Turn::Low(space)) => self.say_refused(|dir| {
                tracing::warn!(
                    %dir,
                    "disk full, {space}: rejecting records until space is freed. Fetches and \
                     deletes still work: lower retention, delete records or topics, or grow the \
                     disk, and do not remove files in the directory"
                );
            }),
            Some(Turn::Enough) => self.say_taken(),
            None => {}
        }
        room.is_low()
    }

    /// Polls the free space and refills the reserve file. Call it every few seconds from a thread
    /// that may block.
    pub fn look_after_room(&self) {
        self.look_for_room();
        if let Some(room) = self.room.get() {
            room.refill();
        }
    }

    /// Records that `bytes` of disk space were preallocated.
    pub(crate) fn took(&self, bytes: u64) {
        if let Some(room) = self.room.get() {
            room.took(bytes);
        }
    }

    /// Whether `bytes` can be preallocated without getting close to the free space limit.
    pub(crate) fn can_spare(&self, bytes: u64) -> bool {
        self.room.get().is_none_or(|room| room.can_spare(bytes))
    }

    /// Records that a write failed with a transient error.
    fn refused(&self, trouble: Trouble, error: &StorageError) {
        if trouble == Trouble::Full {
            self.look_for_room();
        }
        if self.refusing.swap(true, Ordering::Relaxed) {
            return;
        }
        self.say_refused(|dir| {
            if trouble == Trouble::Full {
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

    /// Logs that records are rejected, once per episode and exponentially less often if the state
    /// flaps: a nearly full disk can accept one batch and reject the next for hours.
    fn say_refused(&self, say: impl FnOnce(std::path::Display<'_>)) {
        if self.told.load(Ordering::Relaxed) {
            return;
        }
        let before = self.refusals.fetch_add(1, Ordering::Relaxed);
        if (before + 1).is_power_of_two() && !self.told.swap(true, Ordering::Relaxed) {
            say(self.dir.display());
        }
    }

    /// Logs that writes are accepted again, if the rejection was logged.
    fn say_taken(&self) {
        if !self.is_refusing() && self.told.swap(false, Ordering::Relaxed) {
            tracing::info!(dir = %self.dir.display(), "recovered: accepting writes again");
        }
    }

    /// Whether records are rejected because of low disk space or another transient shortage.
    #[must_use]
    pub fn is_refusing(&self) -> bool {
        self.is_full() || self.room.get().is_some_and(Room::is_low)
    }

    /// The error that prevents startup if even the broker's own writes find no space.
    #[must_use]
    pub fn no_start(&self) -> Option<StorageError> {
        let space = self.room.get()?.space().filter(|_| self.is_full())?;
        Some(StorageError::no_start(&self.dir, space))
    }

    /// Whether even the broker's own writes fail, for lack of disk space or another resource.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.refusing.load(Ordering::Relaxed)
    }

    /// Probes whether a small write succeeds now.
    pub fn has_room(&self, disk: &dyn Disk) -> bool {
        let path = self.dir.join("room.tmp");
        let tried = disk
            .open(&path, OpenMode::Truncate)
            .and_then(|file| file.write_at(&[IoSlice::new(&[0; 4096])], 0));
        // If the removal fails, the next probe overwrites the file.
        drop(disk.remove_file(&path));
        if tried.is_ok() {
            self.wrote(0);
        }
        tried.is_ok()
    }

    /// Records a successful write of `bytes`.
    pub(crate) fn wrote(&self, bytes: usize) {
        if self.room.get().is_some_and(|room| room.wrote(bytes)) {
            self.look_for_room();
        }
        if self.refusing.load(Ordering::Relaxed) {
            self.refusing.store(false, Ordering::Relaxed);
            self.say_taken();
        }
    }
}

/// The disk of a log directory with a free space guard. A write that hits a full disk is retried
/// after releasing a chunk of the reserve file.
#[derive(Clone, Debug)]
struct RoomyDisk {
    disk: Arc<dyn Disk>,
    health: Arc<DirHealth>,
}

impl DiskLayer for RoomyDisk {
    fn below(&self) -> &dyn Disk {
        &*self.disk
    }

    fn again(&self, error: &io::Error, bytes: usize) -> bool {
        let room = self.health.room.get().filter(|_| Trouble::of(error) == Trouble::Full);
        let is_given = room.is_some_and(|room| room.give_up_some(bytes));
        if is_given {
            // Client records must not use up the rest of the released chunk.
            self.health.look_for_room();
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
