//! The admission of all writers that are not clients: moves, mirrors and recoveries.
//!
//! Such a copy pauses before it takes the producers' headroom. If the disk then fills all the same,
//! a move gives its space back. Replication of what clients have written, and repair, never wait.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_log::storage::DiskSpace;
use ottla_metadata::{DiskPressure, is_internal_topic};
use ottla_placement::{headroom, is_nearly_full};
use ottla_runtime::monotonic_ms;
use ottla_wire::base::TopicPartition;
use parking_lot::Mutex;

use super::slot::Slot;
use super::{Storage, StorageDir};

/// A paused copy asks for room more often than this.
const PAUSE_EXPIRY_MS: u64 = 30_000;

/// On whose behalf a log copies records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Copier {
    /// A reassignment is adding the replica.
    Move,
    /// It leads a partition that a mirror or a recovery writes.
    Mirror,
    /// It follows such a leader, which may have a larger disk. It may use half of the headroom, so
    /// that on equal disks the leader pauses first, and the ISR stays whole.
    MirrorFollower,
}

/// What the storage actors of a directory share about its space.
pub(super) struct Room {
    /// The size of each core's logs, as last measured.
    log_bytes: Vec<AtomicU64>,
    /// The unfinished copies that hold space while the directory rejects records.
    copies_to_cancel: Mutex<BTreeSet<TopicPartition>>,
    /// The bytes that were admitted, and that the disk's free space does not show yet.
    admitted_bytes: Arc<AtomicU64>,
    /// The copy that was last refused, and the monotonic time of that.
    last_refusal: Mutex<Option<(TopicPartition, u64)>>,
}

/// Counts a write as admitted until it is dropped.
pub(super) struct Admission {
    total: Arc<AtomicU64>,
    bytes: u64,
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Room {
    pub(super) fn new(cores: usize) -> Self {
        let log_bytes = (0..cores).map(|_| AtomicU64::new(0)).collect();
        Self {
            log_bytes,
            copies_to_cancel: Mutex::default(),
            admitted_bytes: Arc::default(),
            last_refusal: Mutex::default(),
        }
    }

    fn admit(&self, bytes: u64) -> Admission {
        self.admitted_bytes.fetch_add(bytes, Ordering::Relaxed);
        Admission { total: Arc::clone(&self.admitted_bytes), bytes }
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
    /// Whether a copy of `partition` may write `bytes`. `unmeasured` is the size of a future
    /// replica, which does not count among the directory's logs yet.
    pub(crate) fn has_room_for_copy(
        &self,
        partition: &TopicPartition,
        bytes: u64,
        unmeasured: u64,
    ) -> bool {
        self.leaves_free(partition, bytes, headroom(self.room.log_bytes() + unmeasured + bytes))
    }

    fn leaves_free(&self, partition: &TopicPartition, bytes: u64, headroom: u64) -> bool {
        let admitted = self.room.admitted_bytes.load(Ordering::Relaxed);
        let has_room = self.log_dir().health().has_room_for(admitted + bytes + headroom);
        let mut last_refusal = self.room.last_refusal.lock();
        if has_room {
            last_refusal.take_if(|(refused, _)| refused == partition);
        } else {
            *last_refusal = Some((partition.clone(), monotonic_ms()));
        }
        has_room
    }

    /// One of the copies that wait for room, unless it has been cancelled since it last asked.
    pub(crate) fn paused_copy(&self) -> Option<TopicPartition> {
        let (partition, at_ms) = self.room.last_refusal.lock().clone()?;
        (monotonic_ms() < at_ms + PAUSE_EXPIRY_MS).then_some(partition)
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
    pub(super) fn admit_copy(
        &mut self,
        dir: &StorageDir,
        core: usize,
        copier: Copier,
        bytes: u64,
    ) -> bool {
        let log = self.log.log();
        let partition = log.partition();
        // Internal topics gain replicas when a broker registers, and nobody would ask again.
        if copier == Copier::Move
            && log.health().is_rejecting()
            && log.log_end_offset() > log.log_start_offset()
            && !is_internal_topic(&partition.topic)
        {
            dir.room.copies_to_cancel.lock().insert(partition.clone());
        }
        let needed = bytes.max(self.awaited_room);
        let mut kept = headroom(dir.room.log_bytes() + needed);
        if copier == Copier::MirrorFollower {
            kept /= 2;
        }
        if needed == 0 || dir.leaves_free(partition, needed, kept) {
            dir.room.log_bytes[core].fetch_add(bytes, Ordering::Relaxed);
            self.admission = Some(dir.room.admit(bytes));
            self.awaited_room = 0;
            return true;
        }
        if std::mem::replace(&mut self.awaited_room, needed) == 0 {
            let (subject, way_out) = match copier {
                Copier::Move => ("reassignment", "run `ottla cluster cancel-moves`"),
                _ => ("mirror or recovery", "end it"),
            };
            tracing::warn!(
                %partition,
                dir = %dir.log_dir().path().display(),
                "{subject} paused: the rest of the disk is kept for producers. Free some space, \
                 or {way_out}"
            );
        }
        false
    }
}
