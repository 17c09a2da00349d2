//! The room in a log directory for new replicas.
//!
//! A copy for a reassignment pauses before it takes the producers' headroom. If the disk then fills
//! all the same, the copy gives its space back.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_log::storage::DiskSpace;
use ottla_metadata::{DiskPressure, is_internal_topic};
use ottla_placement::{headroom, is_nearly_full};
use ottla_wire::base::TopicPartition;
use parking_lot::Mutex;

use super::slot::Slot;
use super::{Storage, StorageDir};

/// What the storage actors of a directory share about its space.
pub(super) struct Room {
    /// The size of each core's logs, as last measured.
    log_bytes: Vec<AtomicU64>,
    /// The unfinished copies that hold space while the directory rejects records.
    copies_to_cancel: Mutex<BTreeSet<TopicPartition>>,
}

impl Room {
    pub(super) fn new(cores: usize) -> Self {
        let log_bytes = (0..cores).map(|_| AtomicU64::new(0)).collect();
        Self { log_bytes, copies_to_cancel: Mutex::default() }
    }

    pub(super) fn set_log_bytes(&self, core: usize, bytes: u64) {
        self.log_bytes[core].store(bytes, Ordering::Relaxed);
    }

    fn log_bytes(&self) -> u64 {
        self.log_bytes.iter().map(|it| it.load(Ordering::Relaxed)).sum()
    }
}

impl Storage {
    /// The pressure in the best directory for a new replica; see [`StorageDir::pressure`].
    pub(crate) fn pressure(&self, cordoned: &[PathBuf], previous: DiskPressure) -> DiskPressure {
        let online = self.dirs().iter().filter(|dir| dir.is_online());
        let open = online.filter(|dir| cordoned.iter().all(|it| it != dir.log_dir().path()));
        open.map(|dir| dir.pressure(previous)).min().unwrap_or(previous)
    }
}

impl StorageDir {
    /// Whether a copy may write `bytes`. `unmeasured` is the size of a future replica, which does
    /// not count among the directory's logs yet.
    pub(crate) fn has_room_for_copy(&self, bytes: u64, unmeasured: u64) -> bool {
        let headroom = headroom(self.room.log_bytes() + unmeasured + bytes);
        self.log_dir().health().has_room_for(bytes + headroom)
    }

    /// How short of space the directory is. It takes some extra space to end a `previous` pressure,
    /// so that the result does not change with every deleted segment.
    pub(crate) fn pressure(&self, previous: DiskPressure) -> DiskPressure {
        let log_dir = self.log_dir();
        if log_dir.health().is_rejecting() || !log_dir.health().has_room_for(0) {
            return DiskPressure::Full;
        }
        let is_short = |DiskSpace { free, total }| {
            let margin = if previous == DiskPressure::None { 0 } else { free / 8 };
            is_nearly_full(total, free - margin, self.room.log_bytes())
        };
        match log_dir.env().disk.space(log_dir.path()).is_some_and(is_short) {
            true => DiskPressure::NearlyFull,
            false => DiskPressure::None,
        }
    }

    /// Takes the copies that should give their space back. Each is listed again while that holds.
    pub(crate) fn take_copies_to_cancel(&self) -> BTreeSet<TopicPartition> {
        let copies = std::mem::take(&mut *self.room.copies_to_cancel.lock());
        // An entry from before the space came back would cancel the partition's next move.
        if self.log_dir().health().is_rejecting() { copies } else { BTreeSet::new() }
    }
}

impl Slot {
    /// Whether this unfinished copy may append `bytes`, or with 0, go on fetching.
    pub(super) fn admit_copy(&mut self, dir: &StorageDir, core: usize, bytes: u64) -> bool {
        let log = self.log.log();
        let partition = log.partition();
        // Internal topics gain replicas when a broker registers, and nobody would ask again.
        if log.health().is_rejecting()
            && log.log_end_offset() > log.log_start_offset()
            && !is_internal_topic(&partition.topic)
        {
            dir.room.copies_to_cancel.lock().insert(partition.clone());
        }
        let needed = bytes.max(self.awaited_room);
        if needed == 0 || dir.has_room_for_copy(needed, 0) {
            dir.room.log_bytes[core].fetch_add(bytes, Ordering::Relaxed);
            self.awaited_room = 0;
            return true;
        }
        if std::mem::replace(&mut self.awaited_room, needed) == 0 {
            tracing::warn!(
                %partition,
                dir = %dir.log_dir().path().display(),
                "reassignment paused: the rest of the disk is kept for producers. Free some \
                 space, or run `ottla cluster cancel-moves`"
            );
        }
        false
    }
}
