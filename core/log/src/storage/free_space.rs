//! Free space management for a log directory: a minimum that clients must leave to the broker, and
//! a reserve file for when other programs fill the disk.
//!
//! When free space falls below the configured minimum, client records are rejected so that the
//! broker can still write its own data: metadata, committed offsets and checkpoints. Another
//! program may use up the remaining space too. For that case the broker keeps `ottla.reserve`, a
//! file that only occupies space: when one of the broker's own writes hits a full disk, the file is
//! shrunk by one chunk and the write is retried.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::{fmt, io};

use parking_lot::Mutex;

use super::{Disk, OpenMode, StorageError};

/// The reserve file, which is shrunk when the disk is full.
pub(super) const RESERVE: &str = "ottla.reserve";
/// The minimum free space and the size of the reserve file are each capped at the disk size divided
/// by this, so that a small disk stays usable.
const DISK_SHARE_DIVISOR: u64 = 16;
/// Ample free space is this many times the minimum, but at most a quarter of the disk.
const AMPLE_FACTOR: u64 = 16;
/// The number of steps in which the reserve file is shrunk to zero on a full disk.
const RESERVE_CHUNKS: u64 = 16;
/// The minimum number of bytes by which the reserve file is shrunk in one step.
const MIN_RESERVE_CHUNK: u64 = 64 << 10;

/// The free and total space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The bytes available to this process.
    pub free: u64,
    /// The size of the file system in bytes.
    pub total: u64,
}

impl fmt::Display for DiskSpace {
    /// Formats as `1.5 MB of 24.0 MB free`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} free", size(self.free), size(self.total))
    }
}

fn size(bytes: u64) -> impl fmt::Display {
    bytesize::ByteSize(bytes).display().si()
}

/// How much space is kept free on the disk of a log directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FreeSpaceConfig {
    /// The free space, in bytes, below which client records are rejected.
    pub min_free: u64,
    /// The size in bytes of the reserve file, for when other programs fill the disk.
    pub reserve: u64,
}

impl FreeSpaceConfig {
    /// Caps `min_free` and `reserve` at a fraction of the size of `disk`, so that a small disk
    /// stays usable.
    #[must_use]
    pub fn capped_for(self, disk: DiskSpace) -> Self {
        let cap = disk.total / DISK_SHARE_DIVISOR;
        Self { min_free: self.min_free.min(cap), reserve: self.reserve.min(cap) }
    }
}

/// Tracks the free space and the reserve file of one log directory.
pub(super) struct SpaceGuard {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    rules: FreeSpaceConfig,
    /// Whether free space is low, so that client records are rejected.
    low: AtomicBool,
    /// How many bytes may be written before the free space must be polled again.
    bytes_until_poll: PaddedCounter,
    /// The current size of the reserve file.
    reserve_bytes: Mutex<u64>,
    /// Whether the reserve file was shrunk to free space for the broker's own writes; client
    /// records must not use that space.
    reserve_used: AtomicBool,
}

/// A counter on its own cache line, because all cores update it on every write.
#[repr(align(128))]
struct PaddedCounter(AtomicI64);

impl fmt::Debug for SpaceGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SpaceGuard").field("dir", &self.dir).finish_non_exhaustive()
    }
}

/// A state change caused by polling the free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SpaceTransition {
    /// Free space has become low: records are rejected from now on.
    Low(DiskSpace),
    /// Free space has recovered: records are accepted again.
    Enough,
}

impl SpaceGuard {
    /// Creates the guard for `dir`; `None` if the file system does not report its free space.
    pub(super) fn new(disk: &Arc<dyn Disk>, dir: &Path, rules: FreeSpaceConfig) -> Option<Self> {
        let rules = rules.capped_for(disk.space(dir)?);
        // A sparse copy of the directory keeps the length of the file, but not its blocks.
        let reserve = disk.stat(&dir.join(RESERVE)).ok().flatten();
        let held = reserve.map_or(0, |file| file.len.min(file.allocated));
        Some(Self {
            disk: Arc::clone(disk),
            dir: dir.to_owned(),
            rules,
            low: AtomicBool::new(false),
            bytes_until_poll: PaddedCounter(AtomicI64::new(0)),
            reserve_bytes: Mutex::new(held),
            reserve_used: AtomicBool::new(false),
        })
    }

    /// Whether client records are rejected.
    pub(super) fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    /// The disk, without access to the reserve.
    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// The current free and total space.
    pub(super) fn space(&self) -> Option<DiskSpace> {
        self.disk.space(&self.dir)
    }

    /// The error with which a record is rejected.
    pub(super) fn disk_full_error(&self) -> StorageError {
        let free = self.space().map(|space| format!("disk full, only {space}"));
        let why = free.unwrap_or_else(|| "disk full".to_owned());
        StorageError::io("write to", &self.dir, io::Error::new(io::ErrorKind::StorageFull, why))
    }

    /// Records a write of `bytes`. Returns true if it is time to poll the free space.
    pub(super) fn record_written(&self, bytes: usize) -> bool {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        self.bytes_until_poll.0.fetch_sub(bytes, Ordering::Relaxed) < bytes && !self.is_low()
    }

    /// Records that `bytes` were preallocated.
    fn record_preallocated(&self, bytes: u64) {
        self.bytes_until_poll
            .0
            .fetch_sub(bytes.min(i64::MAX as u64).cast_signed(), Ordering::Relaxed);
    }

    /// Polls the free space and returns the change, if any, in whether client records are rejected.
    /// Once they are rejected, accepting them again takes the minimum free space, space to refill
    /// the reserve file, and a margin so that the state does not flip with every deletion.
    pub(super) fn poll(&self) -> Option<SpaceTransition> {
        let space = self.space()?;
        let FreeSpaceConfig { min_free, reserve } = self.rules;
        let missing = match reserve.saturating_sub(*self.reserve_bytes.lock()) {
            0 => 0,
            // The chunk last cut from the reserve file shows up as free space but is meant for the
            // broker's own writes, so require that much more.
            missing => missing + self.chunk_size(),
        };
        let was_low = self.is_low();
        let enough = match was_low || self.reserve_used.load(Ordering::Relaxed) {
            true => min_free + min_free / 4 + missing,
            false => min_free,
        };
        let is_low = space.free < enough.max(1);
        if !is_low {
            self.reserve_used.store(false, Ordering::Relaxed);
        }
        let left = space.free.saturating_sub(min_free).min(i64::MAX as u64);
        self.bytes_until_poll.0.store(left.cast_signed(), Ordering::Relaxed);
        // Two threads may poll at once; only one reports the transition.
        let changed = was_low != is_low && self.low.swap(is_low, Ordering::Relaxed) == was_low;
        changed.then_some(if is_low {
            SpaceTransition::Low(space)
        } else {
            SpaceTransition::Enough
        })
    }

    /// Whether the free space stays above the configured minimum after writing `bytes`.
    pub(super) fn has_room_for(&self, bytes: u64) -> bool {
        self.space().is_none_or(|space| space.free > bytes.saturating_add(self.rules.min_free))
    }

    /// Whether clients can go on writing for a while after `bytes` have been written.
    pub(super) fn has_ample_room_for(&self, bytes: u64) -> bool {
        let ample = self.rules.min_free.saturating_mul(AMPLE_FACTOR);
        self.space().is_none_or(|it| it.free > bytes.saturating_add(ample.min(it.total / 4)))
    }

    /// Grows the reserve file to its configured size if there is enough space, or shrinks it if it
    /// is too large. Blocks.
    pub(super) fn refill(&self) {
        let mut held = self.reserve_bytes.lock();
        let FreeSpaceConfig { min_free, reserve: wanted } = self.rules;
        let missing = wanted.saturating_sub(*held);
        let needed = missing + min_free + min_free / 4;
        let has_space = !self.is_low() && self.space().is_some_and(|space| space.free >= needed);
        if *held == wanted || missing > 0 && !has_space {
            return;
        }
        let sized = self.disk.open(&self.dir.join(RESERVE), OpenMode::Create).and_then(|file| {
            // Allocate first, so that the file size never overstates the allocated space, even
            // after a crash.
            if missing > 0 {
                file.reserve(0, wanted)?;
            }
            file.set_len(wanted)
        });
        match sized {
            Ok(()) => {
                self.record_preallocated(missing);
                *held = wanted;
            }
            // Not every file system supports `fallocate`.
            Err(error) => {
                tracing::debug!(dir = %self.dir.display(), %error, "cannot allocate the reserve");
            }
        }
    }

    /// The number of bytes by which the reserve file is shrunk in one step.
    fn chunk_size(&self) -> u64 {
        (self.rules.reserve / RESERVE_CHUNKS).max(MIN_RESERVE_CHUNK)
    }

    /// Shrinks the reserve file by one chunk to make room for a write of `bytes`. Returns false if
    /// the file is already empty, or if the write is larger than a chunk and so can only be client
    /// records.
    pub(super) fn release_chunk(&self, bytes: usize) -> bool {
        let chunk = self.chunk_size();
        let mut held = self.reserve_bytes.lock();
        if *held == 0 || bytes as u64 > chunk {
            return false;
        }
        let rest = held.saturating_sub(chunk);
        let path = self.dir.join(RESERVE);
        let cut = self.disk.open(&path, OpenMode::Write).and_then(|file| file.set_len(rest));
        if cut.is_err() {
            // If the reserve file cannot even be truncated, delete it, which frees all of its
            // space.
            drop(self.disk.remove_file(&path));
        }
        *held = if cut.is_ok() { rest } else { 0 };
        self.reserve_used.store(true, Ordering::Relaxed);
        true
    }
}

#[cfg(test)]
#[path = "free_space_tests.rs"]
mod tests;
