//! Room on the disk of a log directory: what clients leave to the broker, and what the broker has
//! put by for a disk that others have filled.
//!
//! Below a limit of free space clients' records are refused, so that the broker can go on writing
//! what it needs itself: metadata, committed offsets, checkpoints. Another program may use up that
//! space as well. Then the broker lives on `ottla.reserve`, a file that is only there to be given
//! up: each write of its own that finds no room frees a piece of it and is made again.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::{fmt, io};

use parking_lot::Mutex;

use super::{Disk, OpenMode, StorageError};

/// The file that is given up when there is no room.
pub(super) const RESERVE: &str = "ottla.reserve";
/// Neither the limit nor the reserve takes more than this part of a disk.
const MOST: u64 = 16;
/// The reserve is given up in so many pieces.
const PIECES: u64 = 16;
/// The least that is given up at once.
const LEAST_PIECE: u64 = 64 << 10;

/// How much room there is on a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes that this process may still use.
    pub free: u64,
    /// Bytes of the whole file system.
    pub total: u64,
}

impl fmt::Display for DiskSpace {
    /// `1.5 MB of 24 MB free`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} free", Size(self.free), Size(self.total))
    }
}

/// Bytes as people read them.
struct Size(u64);

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mut tenths, mut unit) = (u128::from(self.0) * 10, "bytes");
        for larger in ["KB", "MB", "GB", "TB"] {
            if tenths < 10_240 {
                break;
            }
            (tenths, unit) = (tenths / 1024, larger);
        }
        match (tenths / 10, tenths % 10) {
            (whole @ 0..10, part @ 1..) => write!(f, "{whole}.{part} {unit}"),
            (whole, _) => write!(f, "{whole} {unit}"),
        }
    }
}

/// How much room is kept on the disk of a log directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoomRules {
    /// With less free space than this, in bytes, records of clients are refused.
    pub least_free: u64,
    /// How many bytes are put by for a disk that others have filled.
    pub reserve: u64,
}

impl RoomRules {
    /// What they come to on a disk of this size: a small one is not to be kept empty.
    #[must_use]
    pub fn on(self, disk: DiskSpace) -> Self {
        let most = disk.total / MOST;
        Self { least_free: self.least_free.min(most), reserve: self.reserve.min(most) }
    }
}

/// The room of one log directory.
pub(super) struct Room {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    rules: RoomRules,
    /// Records of clients are refused.
    low: AtomicBool,
    /// How many bytes may be written before free space has to be looked at again.
    left: Apart,
    /// The size of the reserve.
    held: Mutex<u64>,
    /// Some of it was given up, which is not for clients.
    given: AtomicBool,
}

/// Changed with every write, by all cores: nothing that they read lies beside it.
#[repr(align(128))]
struct Apart(AtomicI64);

impl fmt::Debug for Room {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Room").field("dir", &self.dir).finish_non_exhaustive()
    }
}

/// What a look at free space has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    /// From now on records are refused.
    Low(DiskSpace),
    /// From now on they are taken again.
    Enough,
}

impl Room {
    /// The room of `dir`; none where the file system does not tell how much there is.
    pub(super) fn new(disk: &Arc<dyn Disk>, dir: &Path, rules: RoomRules) -> Option<Self> {
        let rules = rules.on(disk.space(dir)?);
        let held = disk.stat(&dir.join(RESERVE)).ok().flatten().map_or(0, |file| file.len);
        Some(Self {
            disk: Arc::clone(disk),
            dir: dir.to_owned(),
            rules,
            low: AtomicBool::new(false),
            left: Apart(AtomicI64::new(0)),
            held: Mutex::new(held),
            given: AtomicBool::new(false),
        })
    }

    /// Whether records of clients are refused.
    pub(super) fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    /// How much there is now.
    pub(super) fn space(&self) -> Option<DiskSpace> {
        self.disk.space(&self.dir)
    }

    /// The refusal of a record.
    pub(super) fn refusal(&self) -> StorageError {
        let free = self.space().map(|space| format!("only {space}"));
        let why = free.unwrap_or_else(|| "too little is free".to_owned());
        StorageError::io("write to", &self.dir, io::Error::new(io::ErrorKind::StorageFull, why))
    }

    /// So many bytes were written; true if it is time to look how much room is left.
    pub(super) fn wrote(&self, bytes: usize) -> bool {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        self.left.0.fetch_sub(bytes, Ordering::Relaxed) < bytes && !self.is_low()
    }

    /// So many bytes are taken that nothing was written to.
    pub(super) fn took(&self, bytes: u64) {
        self.left.0.fetch_sub(bytes.min(i64::MAX as u64).cast_signed(), Ordering::Relaxed);
    }

    /// Looks how much is free. What was given up of the reserve has to be free as well before there
    /// is enough again, and a little more, so that not every deletion brings a few records.
    pub(super) fn look(&self) -> Option<Turn> {
        let space = self.space()?;
        let RoomRules { least_free, reserve } = self.rules;
        let missing = match reserve.saturating_sub(*self.held.lock()) {
            0 => 0,
            // the piece that was given up last is free, and not for clients
            missing => missing + self.piece(),
        };
        let was_low = self.is_low();
        let enough = match was_low || self.given.load(Ordering::Relaxed) {
            true => least_free + least_free / 4 + missing,
            false => least_free,
        };
        let is_low = space.free < enough.max(1);
        if !is_low {
            self.given.store(false, Ordering::Relaxed);
        }
        let left = space.free.saturating_sub(least_free).min(i64::MAX as u64);
        self.left.0.store(left.cast_signed(), Ordering::Relaxed);
        // two threads may look at once: one of them tells
        let changed = was_low != is_low && self.low.swap(is_low, Ordering::Relaxed) == was_low;
        changed.then_some(if is_low { Turn::Low(space) } else { Turn::Enough })
    }

    /// Whether so many bytes can be taken ahead without bringing the limit near.
    pub(super) fn can_spare(&self, bytes: u64) -> bool {
        self.space()
            .is_none_or(|space| space.free / 2 > bytes.saturating_add(self.rules.least_free))
    }

    /// Puts by what is missing of the reserve, if there is enough room for it, or gives back what
    /// is too much. Blocks.
    pub(super) fn refill(&self) {
        let mut held = self.held.lock();
        let RoomRules { least_free, reserve: wanted } = self.rules;
        let missing = wanted.saturating_sub(*held);
        let needed = missing + least_free + least_free / 4;
        let has_room = !self.is_low() && self.space().is_some_and(|space| space.free >= needed);
        if *held == wanted || missing > 0 && !has_room {
            return;
        }
        let sized = self.disk.open(&self.dir.join(RESERVE), OpenMode::Create).and_then(|file| {
            // its size says what it really has, also after a crash in between
            if missing > 0 {
                file.reserve(0, wanted)?;
            }
            file.set_len(wanted)
        });
        match sized {
            Ok(()) => {
                self.took(missing);
                *held = wanted;
            }
            // not every file system can do it
            Err(error) => {
                tracing::debug!(dir = %self.dir.display(), %error, "no reserve can be put by");
            }
        }
    }

    /// How much is given up at once.
    fn piece(&self) -> u64 {
        (self.rules.reserve / PIECES).max(LEAST_PIECE)
    }

    /// Frees a piece of the reserve for a write of so many bytes; false if nothing is left of it,
    /// or if the write is so large that it can only be clients' records.
    pub(super) fn give_up_some(&self, bytes: usize) -> bool {
        let piece = self.piece();
        let mut held = self.held.lock();
        if *held == 0 || bytes as u64 > piece {
            return false;
        }
        let rest = held.saturating_sub(piece);
        let path = self.dir.join(RESERVE);
        let cut = self.disk.open(&path, OpenMode::Write).and_then(|file| file.set_len(rest));
        if cut.is_err() {
            // where not even that is possible, all of it goes
            drop(self.disk.remove_file(&path));
        }
        *held = if cut.is_ok() { rest } else { 0 };
        self.given.store(true, Ordering::Relaxed);
        true
    }
}

#[cfg(test)]
#[path = "room_tests.rs"]
mod tests;
