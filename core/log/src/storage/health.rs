//! Whether a log directory may still be written to.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::room::{Room, Turn};
use super::{Disk, DiskLayer, OpenMode, RoomRules, StorageError, Trouble};

/// Shared by a log directory and all its logs: the first failure of the disk takes it offline.
///
/// After a failed `fsync` the kernel may have dropped the dirty pages and forgotten the error, so
/// trying again would report success for bytes that are lost. The directory therefore refuses
/// every write until it is opened, and recovered, again.
///
/// A shortage of the process, or a disk without room, is no such failure. What could not be written
/// then is refused as a whole, and the next may go in again.
///
/// Where [room is kept](Self::keep_room), clients' records are refused before the disk is full, and
/// everything else goes on.
#[derive(Debug)]
pub struct DirHealth {
    dir: PathBuf,
    offline: AtomicBool,
    reason: Mutex<Option<Arc<str>>>,
    /// Writes are being refused although the directory is online.
    refusing: AtomicBool,
    /// How often records began to be refused.
    refusals: AtomicU64,
    /// The log says that they are.
    told: AtomicBool,
    /// What is kept free on the disk, if anything.
    room: OnceLock<Room>,
}

impl DirHealth {
    /// A healthy directory.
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

    /// From now on so much room is kept on the disk of this directory, which is returned as its
    /// logs are to use it. Does nothing where the disk does not tell how full it is.
    #[must_use]
    pub fn keep_room(self: &Arc<Self>, disk: &Arc<dyn Disk>, rules: RoomRules) -> Arc<dyn Disk> {
        let Some(room) = Room::new(disk, &self.dir, rules) else { return Arc::clone(disk) };
        if self.room.set(room).is_err() {
            return Arc::clone(disk);
        }
        self.look_after_room();
        Arc::new(RoomyDisk { disk: Arc::clone(disk), health: Arc::clone(self) })
    }

    /// The log directory this is about.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Whether the directory is offline.
    #[must_use]
    pub fn is_offline(&self) -> bool {
        self.offline.load(Ordering::Acquire)
    }

    /// `Err(Offline)` once the disk has failed.
    pub fn check(&self) -> Result<(), StorageError> {
        if !self.is_offline() {
            return Ok(());
        }
        let reason = self.reason.lock().clone().unwrap_or_else(|| Arc::from("unknown failure"));
        Err(StorageError::Offline { dir: self.dir.clone(), reason })
    }

    /// [`Self::check`] for records of clients, which are the first to be refused.
    pub fn check_room(&self) -> Result<(), StorageError> {
        self.check()?;
        match self.room.get().filter(|room| room.is_low()) {
            Some(room) => Err(room.refusal()),
            None => Ok(()),
        }
    }

    /// Takes the directory offline; the first reason stays. Returns the error for the caller.
    pub fn fail(&self, error: StorageError) -> StorageError {
        let mut reason = self.reason.lock();
        if reason.is_none() {
            let text: Arc<str> = Arc::from(error.to_string());
            tracing::error!(
                dir = %self.dir.display(),
                reason = %text,
                "log directory goes offline: it refuses writes until the broker is restarted"
            );
            *reason = Some(text);
        }
        self.offline.store(true, Ordering::Release);
        error
    }

    /// Takes the directory offline if an error says that the disk has failed. Not for syncs, whose
    /// failure always says so. Returns the error for the caller.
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

    /// Looks how much room there is: from now on records are refused, or taken again; true if they
    /// are refused.
    fn look_for_room(&self) -> bool {
        let Some(room) = self.room.get() else { return false };
        match room.look() {
            Some(Turn::Low(space)) => self.say_refused(|dir| {
                tracing::warn!(
                    %dir,
                    "no room on the disk, {space}: records are refused until there is more. \
                     Reading and deleting go on: lower retention, delete records or topics, or \
                     give the disk more room, and do not remove files in the directory"
                );
            }),
            Some(Turn::Enough) => self.say_taken(),
            None => {}
        }
        room.is_low()
    }

    /// Looks how much room there is, and puts by what is missing of the reserve. To be done every
    /// few seconds, where that may block.
    pub fn look_after_room(&self) {
        self.look_for_room();
        if let Some(room) = self.room.get() {
            room.refill();
        }
    }

    /// So many bytes of the disk were taken ahead.
    pub(crate) fn took(&self, bytes: u64) {
        if let Some(room) = self.room.get() {
            room.took(bytes);
        }
    }

    /// Whether so many bytes can be taken ahead without bringing the disk near its limit.
    pub(crate) fn can_spare(&self, bytes: u64) -> bool {
        self.room.get().is_none_or(|room| room.can_spare(bytes))
    }

    /// A write was refused.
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
                    "no room on the disk: records are refused until there is some. Lower \
                     retention, delete records or topics, or give the disk more room"
                );
            } else {
                tracing::warn!(
                    %dir, %error,
                    "files cannot be opened or written just now: records are refused until they \
                     can. Raise the limits of this process (ulimit -n, LimitNOFILE, memory)"
                );
            }
        });
    }

    /// Has it said that records are refused, unless it was, and less often if that comes and goes:
    /// a disk that is nearly full takes one batch and refuses the next, for hours.
    fn say_refused(&self, say: impl FnOnce(std::path::Display<'_>)) {
        if self.told.load(Ordering::Relaxed) {
            return;
        }
        let before = self.refusals.fetch_add(1, Ordering::Relaxed);
        if (before + 1).is_power_of_two() && !self.told.swap(true, Ordering::Relaxed) {
            say(self.dir.display());
        }
    }

    /// Says that records are taken, if it was said that they are not.
    fn say_taken(&self) {
        if !self.is_refusing() && self.told.swap(false, Ordering::Relaxed) {
            tracing::info!(dir = %self.dir.display(), "records are taken again");
        }
    }

    /// Whether records are refused for want of room, or of something else that may return.
    #[must_use]
    pub fn is_refusing(&self) -> bool {
        self.is_full() || self.room.get().is_some_and(Room::is_low)
    }

    /// Why nothing can begin here, if there is not even room for the broker's own writes.
    #[must_use]
    pub fn no_start(&self) -> Option<StorageError> {
        let space = self.room.get()?.space().filter(|_| self.is_full())?;
        Some(StorageError::no_start(&self.dir, space))
    }

    /// Whether not even the broker's own writes find room, or whatever else is missing.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.refusing.load(Ordering::Relaxed)
    }

    /// Looks whether a little can be written now.
    pub fn has_room(&self, disk: &dyn Disk) -> bool {
        let path = self.dir.join("room.tmp");
        let tried = disk
            .open(&path, OpenMode::Truncate)
            .and_then(|file| file.write_at(&[IoSlice::new(&[0; 4096])], 0));
        // if it cannot be removed either, the next try takes its place
        drop(disk.remove_file(&path));
        if tried.is_ok() {
            self.wrote(0);
        }
        tried.is_ok()
    }

    /// So many bytes were written.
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

/// The disk of a log directory that keeps room: what is written without any is written again, with
/// a piece of the reserve.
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
            // clients must not get the rest of it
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
