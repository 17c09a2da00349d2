//! A test disk that tracks written and synced bytes separately and can lose power at any call.
//!
//! Everything is in memory. Each file keeps its synced contents and every write since; each
//! directory keeps its durable entries and every change since. `sync_data` makes data durable,
//! `sync_dir` makes a directory's entries durable, and neither implies the other.
//!
//! Write-back has no order, so a power loss may take any unsynced sector of a file and leave later
//! ones. Changes to one directory, and to the size of one file, survive in order, as in a journal.
//! The death of a process syncs nothing.

mod errno;
mod file;
mod tree;

use std::io;
use std::path::Path;
use std::sync::Arc;

use fastrand::Rng;
use ottla_wire::base::HashMap;
use parking_lot::Mutex;

pub use self::errno::ErrnoDisk;
use self::file::CrashFile;
use self::tree::{State, Tree};
use super::disk::{DirEntry, DirLock, Disk, DiskFile, FileStat, OpenMode};

/// The size of a sector that [`CrashDisk::spoil_sector`] makes unreadable.
const BAD_SECTOR: u64 = 4096;

/// A fault to inject at a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A power loss: this call and all later ones fail without effect.
    PowerLoss,
    /// A full disk: if this call is a write, it writes half of its bytes and fails.
    NoSpace,
    /// This call fails without effect.
    Error,
}

/// Which data survives a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survival {
    /// Everything that was written: only the process died (`kill -9`).
    Written,
    /// Only synced data.
    Synced,
    /// Synced data plus a part of the rest, chosen by this seed.
    Random(u64),
}

/// An in-memory disk. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct CrashDisk {
    state: Arc<Mutex<State>>,
}

impl CrashDisk {
    /// An empty disk.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty disk whose files all count as written at `wall_ms`, instead of at time 0.
    #[must_use]
    pub fn dated(wall_ms: i64) -> Self {
        Self { state: Arc::new(Mutex::new(State { file_time_ms: wall_ms, ..State::default() })) }
    }

    /// The number of mutating or syncing calls so far.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.state.lock().calls
    }

    /// Injects a fault at the given call, numbered from 0 as in [`CrashDisk::calls`].
    pub fn fault_at(&self, call: u64, fault: Fault) {
        self.state.lock().faults.insert(call, fault);
    }

    /// Makes reads of the 4 kB sector that holds byte `position` of a file fail with `EIO`, also
    /// after a restart. That lasts until the file is replaced, or truncated before the sector.
    ///
    /// # Errors
    /// Fails if the file does not have that byte.
    pub fn spoil_sector(&self, path: &Path, position: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        let inode = state.tree.file(path).ok_or(io::ErrorKind::NotFound)?;
        if position >= state.tree.content(inode).len() as u64 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        state.bad_sectors.insert((inode, position - position % BAD_SECTOR));
        Ok(())
    }

    /// Whether there is a file at `path` that has a bad sector.
    #[must_use]
    pub fn has_bad_sector(&self, path: &Path) -> bool {
        let state = self.state.lock();
        let inode = state.tree.file(path);
        state.bad_sectors.iter().any(|(file, _)| Some(*file) == inode)
    }

    /// Reads a whole file into the page cache and returns it, with the bytes of its bad sectors.
    ///
    /// # Errors
    /// Fails if there is no such file, or the power is off.
    pub fn content(&self, path: &Path) -> io::Result<Vec<u8>> {
        let inode = self.inspect(|tree| Ok(tree.file(path)))?.ok_or(io::ErrorKind::NotFound)?;
        let mut state = self.state.lock();
        state.uncached.remove(&inode);
        Ok(state.tree.content(inode).to_vec())
    }

    /// Truncates or extends a file, which frees the bad sectors beyond its end.
    fn set_len(&self, inode: u64, len: u64) -> io::Result<()> {
        self.call(|tree| tree.set_len(inode, len))?;
        self.state.lock().bad_sectors.retain(|(file, at)| *file != inode || *at < len);
        Ok(())
    }

    /// Sets whether the boot id is unknown, as on Linux without `/proc`.
    pub fn hide_boot_id(&self, is_hidden: bool) {
        self.state.lock().hides_boot_id = is_hidden;
    }

    /// Returns the disk as it is after a restart. All further calls to this disk fail.
    #[must_use]
    pub fn restart(&self, survival: Survival) -> Self {
        self.state.lock().dead = true;
        self.copy(survival)
    }

    /// Like [`Self::restart`], but keeps the boot id, as when a volume is detached and mounted
    /// again.
    #[must_use]
    pub fn remount(&self, survival: Survival) -> Self {
        let disk = self.restart(survival);
        disk.write_back();
        let mut state = disk.state.lock();
        (state.boots, state.uncached) = (self.state.lock().boots, state.tree.inodes());
        drop(state);
        disk
    }

    /// Returns a new disk with what would survive a crash now. This disk keeps working.
    #[must_use]
    pub fn copy(&self, survival: Survival) -> Self {
        let state = self.state.lock();
        let mut rng = Rng::with_seed(match survival {
            Survival::Random(seed) => seed,
            _ => 0,
        });
        let tree = state.tree.survive(survival, &mut rng);
        let boots = state.boots + u64::from(survival != Survival::Written);
        let uncached = if boots == state.boots { state.uncached.clone() } else { tree.inodes() };
        let (file_copies, file_time_ms) = (state.file_copies, state.file_time_ms);
        let bad_sectors = state.bad_sectors.clone();
        let state = State {
            tree,
            boots,
            file_copies,
            file_time_ms,
            uncached,
            bad_sectors,
            ..State::default()
        };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Returns a copy made file by file, as by `cp -r`. Unlike after [`CrashDisk::copy`], which is
    /// a snapshot of the device, each file has a new [`Disk::file_identity`].
    #[must_use]
    pub fn copy_files(&self) -> Self {
        let copy = self.copy(Survival::Written);
        copy.state.lock().file_copies += 1;
        copy.state.lock().bad_sectors.clear();
        copy
    }

    /// Makes each file count as uncached until it is next read or written.
    pub fn evict_pages(&self) {
        let mut state = self.state.lock();
        state.uncached = state.tree.inodes();
    }

    /// Makes everything durable, as the kernel does by itself in time.
    pub fn write_back(&self) {
        self.state.lock().tree.write_back();
    }

    /// Counts a mutating call and applies any fault injected for it.
    fn call<T>(&self, run: impl FnOnce(&mut Tree) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.state.lock();
        match state.next_fault()? {
            None => run(&mut state.tree),
            Some(_) => Err(io::Error::from(io::ErrorKind::Other)),
        }
    }

    /// Runs a read-only call.
    fn inspect<T>(&self, run: impl FnOnce(&Tree) -> io::Result<T>) -> io::Result<T> {
        let state = self.state.lock();
        if state.dead { Err(power_lost()) } else { run(&state.tree) }
    }
}

impl State {
    fn next_fault(&mut self) -> io::Result<Option<Fault>> {
        if self.dead {
            return Err(power_lost());
        }
        let fault = self.faults.remove(&self.calls);
        self.calls += 1;
        if fault == Some(Fault::PowerLoss) {
            self.dead = true;
            return Err(power_lost());
        }
        Ok(fault)
    }
}

fn power_lost() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the power is off")
}

#[derive(Debug)]
struct CrashLock {
    disk: CrashDisk,
    path: std::path::PathBuf,
}

impl DirLock for CrashLock {}

impl Drop for CrashLock {
    fn drop(&mut self) {
        self.disk.state.lock().locks.remove(&self.path);
    }
}

impl Disk for CrashDisk {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        if self.inspect(|tree| Ok(tree.is_dir(dir)))? {
            return Ok(());
        }
        self.call(|tree| tree.create_dir_all(dir))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.inspect(|tree| tree.list(dir))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let found = self.inspect(|tree| Ok(tree.file(path)))?;
        let inode = match (found, mode) {
            (Some(inode), OpenMode::Truncate) => {
                self.set_len(inode, 0)?;
                inode
            }
            (Some(inode), _) => inode,
            (None, OpenMode::Read | OpenMode::Write) => {
                return Err(io::Error::from(io::ErrorKind::NotFound));
            }
            (None, OpenMode::Create | OpenMode::Truncate) => {
                self.call(|tree| tree.create_file(path))?
            }
        };
        Ok(Arc::new(CrashFile { disk: self.clone(), inode }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.call(|tree| tree.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.call(|tree| tree.remove(path))
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.call(|tree| tree.remove(dir))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.call(|tree| tree.sync_dir(dir))
    }

    fn boot_id(&self) -> Option<String> {
        let state = self.state.lock();
        (!state.hides_boot_id).then(|| state.boots.to_string())
    }

    fn file_identity(&self, _path: &Path) -> Option<u64> {
        Some(self.state.lock().file_copies)
    }

    fn stat(&self, path: &Path) -> io::Result<Option<FileStat>> {
        let time_ms = self.state.lock().file_time_ms;
        self.inspect(|tree| Ok(tree.stat(path, time_ms)))
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DirLock>>> {
        self.open(path, OpenMode::Create)?;
        let fresh = self.state.lock().locks.insert(path.to_owned(), ()).is_none();
        let lock = || CrashLock { disk: self.clone(), path: path.to_owned() };
        Ok(fresh.then(|| Box::new(lock()) as Box<dyn DirLock>))
    }
}

/// Locks held, by path.
type Locks = HashMap<std::path::PathBuf, ()>;

#[cfg(test)]
#[path = "crash_tests.rs"]
mod tests;
