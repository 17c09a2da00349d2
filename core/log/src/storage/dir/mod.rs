//! One entry of `log.dirs`: its owner, its clean shutdown marker and its checkpoints.

mod boot;
mod case;
mod checkpoint;
mod cleaner;
mod ends;
mod epochs;
mod evidence;
mod generation;
mod incarnation;
mod journal;
mod layout;
mod meta;
mod moved;
mod removals;
mod restore;
mod resume;
mod scrub_position;
mod takeover;
mod topic_ids;
mod trust;
mod unconfirmed;

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

pub(super) use boot::BootRecord;
use case::NameOwners;
pub use checkpoint::Checkpoint;
pub(super) use checkpoint::read as read_checkpoint;
pub use cleaner::CleanerState;
pub(crate) use epochs::{EpochStart, read_leader_epochs, write_leader_epochs};
use generation::Generation;
pub use incarnation::{Incarnation, RunState};
pub use journal::JournalWritten;
pub(super) use journal::is_journal_intact;
use journal::{Journal, JournalContents};
pub(super) use layout::{has_segments, read_text, write_unsynced};
pub use layout::{
    read_partition_metadata, read_topic_id_mark, write_atomically, write_partition_metadata,
};
pub use meta::{MetaProperties, base64_uuid, parse_base64_uuid};
pub use moved::complete_interrupted_moves;
pub(super) use moved::read_move_target;
use ottla_wire::base::{Bug, HashSet, Offset, Tick, TopicId, TopicPartition};
use parking_lot::Mutex;
pub use restore::RestoreTarget;
pub(super) use restore::check_not_restoring;
pub use resume::UncheckedLog;
pub use scrub_position::ScrubPosition;
pub use takeover::DirOrigin;
use topic_ids::TopicIds;
pub(super) use topic_ids::read as read_topic_ids;
use trust::{Evidence, LastWriter, PageLoss};
pub use trust::{ReplicaEvidence, ReplicaHistory, Trust};
use uuid::Uuid;

use super::disk::DirLock;
use super::error::exists;
use super::log_ends::LogEnds;
use super::names::{self, DirKind};
use super::{
    DeleteJob, DirHealth, Disk, FreeSpaceConfig, Log, LogEnv, LogState, RecoveryProgress,
    StorageError, Truncation,
};

/// The lock file's name.
pub(super) const LOCK: &str = ".lock";
/// The clean shutdown marker.
pub(super) const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";

/// With at least this many files to sync, the whole file system is synced instead.
const SYNCFS_THRESHOLD: usize = 64;

/// The identity of the broker that opens a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// `node.id`.
    pub node_id: i32,
    /// `cluster.id`, as base64.
    pub cluster_id: String,
}

/// An open log directory (one entry of `log.dirs`), shared by the actors that own its logs.
#[derive(Debug)]
pub struct LogDir {
    env: LogEnv,
    path: PathBuf,
    meta: MetaProperties,
    trust: Trust,
    /// The current boot id, until `.boot` has it.
    unrecorded_boot_id: Mutex<Option<String>>,
    /// The incarnation id of this process, once it has registered with a cluster.
    incarnation: OnceLock<Uuid>,
    generation: Option<Generation>,
    log_ends: Option<Mutex<LogEnds>>,
    journal: Journal,
    /// Logs that need recovery and have not been opened yet.
    unopened: Mutex<HashSet<TopicPartition>>,
    partitions: Vec<TopicPartition>,
    name_owners: NameOwners,
    /// The logs that Kafka left, if this process takes the directory over.
    kafka_logs: BTreeSet<TopicPartition>,
    checkpoints: Mutex<Checkpoints>,
    /// The closed logs that have no committed record above their checkpointed high watermark.
    confirmed: Mutex<HashSet<TopicPartition>>,
    progress: Arc<RecoveryProgress>,
    stale: Mutex<Vec<PathBuf>>,
    /// Future replicas left by an earlier process.
    futures: Mutex<Vec<(TopicPartition, PathBuf)>>,
    /// Deleted partitions' directories, each with the monotonic time at which it may be removed.
    deletions: Mutex<Vec<(u64, PathBuf)>>,
    /// The logs whose removal a power loss may still undo.
    unsynced_removals: Mutex<HashSet<TopicPartition>>,
    /// Held while checkpoint files are written, because two writers would share the temporary file.
    writing: Mutex<()>,
    lock: Box<dyn DirLock>,
}

/// The contents of the checkpoint files, and which of them are dirty.
#[derive(Debug, Default)]
struct Checkpoints {
    entries: [BTreeMap<TopicPartition, Offset>; Checkpoint::COUNT],
    changed: [bool; Checkpoint::COUNT],
    /// The recovery points as their file has them.
    stored_recovery_points: BTreeMap<TopicPartition, Offset>,
    /// Deleted logs that still appear in the files on disk.
    deleted: HashSet<TopicPartition>,
    /// The topic of each log, which is written with the recovery points.
    topic_ids: TopicIds,
}

impl Checkpoints {
    /// Reads the checkpoint files of a directory that holds the sorted `partitions`.
    fn read(
        disk: &dyn Disk,
        dir: &Path,
        partitions: &[TopicPartition],
        trust: Trust,
    ) -> Result<Self, StorageError> {
        let mut this = Self::default();
        let slots = this.entries.iter_mut().zip(&mut this.changed);
        for (which, (entries, changed)) in Checkpoint::ALL.into_iter().zip(slots) {
            *entries = checkpoint::read_or_warn(disk, dir, which)?;
            if which == Checkpoint::RecoveryPoint {
                this.stored_recovery_points.clone_from(entries);
            }
            if which == Checkpoint::LogStart {
                let is_copy_current = trust.last_writer == LastWriter::CurrentRelease;
                *changed = checkpoint::reconcile_log_starts(disk, dir, entries, is_copy_current);
            }
        }
        this.topic_ids = read_topic_ids(disk, dir, &this.stored_recovery_points);
        let named = this.entries.iter().flat_map(BTreeMap::keys);
        this.deleted = named.filter(|it| partitions.binary_search(it).is_err()).cloned().collect();
        Ok(this)
    }

    fn set(&mut self, which: Checkpoint, partition: &TopicPartition, offset: Option<Offset>) {
        let Some(map) = self.entries.get_mut(which.index()) else { return };
        let changed = match offset {
            // The offset is usually unchanged because most partitions are idle, so compare first
            // and avoid cloning the partition's name.
            Some(offset) if map.get(partition) == Some(&offset) => false,
            Some(offset) => {
                map.insert(partition.clone(), offset);
                true
            }
            None => map.remove(partition).is_some(),
        };
        if changed {
            self.mark_changed(which);
        }
    }

    fn mark_changed(&mut self, which: Checkpoint) {
        if let Some(flag) = self.changed.get_mut(which.index()) {
            *flag = true;
        }
    }

    fn lists(&self, partition: &TopicPartition) -> bool {
        self.entries.iter().any(|entries| entries.contains_key(partition))
    }

    /// Removes the entries of a log that is gone, and notes that the files may still have them.
    fn forget(&mut self, partition: &TopicPartition) {
        for which in Checkpoint::ALL {
            self.set(which, partition, None);
        }
        self.topic_ids.remove(partition);
        self.deleted.insert(partition.clone());
    }

    /// The deleted logs that will be absent from the next checkpoint files written.
    fn deleted_and_unlisted(&self) -> HashSet<TopicPartition> {
        self.deleted.iter().filter(|partition| !self.lists(partition)).cloned().collect()
    }
}

impl LogDir {
    /// Opens a log directory, creating it if missing: takes its lock, verifies its owner, decides
    /// what to [trust](Trust), removes the clean shutdown marker, and replays the journal.
    ///
    /// A directory without `meta.properties` gets one, with `fresh_id` as its `directory.id`.
    pub fn open(
        disk: Arc<dyn Disk>,
        path: &Path,
        owner: &Owner,
        fresh_id: Uuid,
        now: Tick,
    ) -> Result<Self, StorageError> {
        Self::open_with_metadata_dir(disk, path, path, owner, fresh_id, now)
    }

    /// Like [`Self::open`], for a broker whose metadata log is in `metadata_dir`.
    pub fn open_with_metadata_dir(
        disk: Arc<dyn Disk>,
        path: &Path,
        metadata_dir: &Path,
        owner: &Owner,
        fresh_id: Uuid,
        now: Tick,
    ) -> Result<Self, StorageError> {
        create_dir_durably(&*disk, path)
            .map_err(|error| StorageError::io("create directory", path, error))?;
        let lock_path = path.join(LOCK);
        let lock = disk.lock(&lock_path);
        let lock = lock.map_err(|error| StorageError::io("lock", &lock_path, error))?;
        let lock = lock.ok_or_else(|| StorageError::Locked { dir: path.to_owned() })?;
        let meta = meta::load_or_create(&*disk, path, owner, fresh_id, now.wall_ms)?;
        let Scan { partitions, stale, futures } = scan(&*disk, path)?;
        let generation = (metadata_dir != path)
            .then(|| Generation::new(&disk, path, meta.directory_id, metadata_dir));
        let journaled = JournalContents::read_at_start(&*disk, path)?;
        let evidence = Evidence::read(&*disk, path, !partitions.is_empty(), generation.as_ref())?;
        let trust = Trust::of(evidence);
        let boot_id = disk.boot_id().unwrap_or_else(|| boot::UNKNOWN.to_owned());
        let is_boot_recorded = evidence.boot == BootRecord::Same && trust.page_loss.is_none();
        let is_taken_over = trust.last_writer == LastWriter::Kafka;
        let progress = Arc::new(RecoveryProgress::of_logs(partitions.len()));
        // After a clean shutdown there is nothing to recover.
        let needs_recovery = |partition: &&TopicPartition| {
            !trust.was_clean && !layout::is_foreign_dir(&*disk, &path.join(partition.dir_name()))
        };
        let unopened = partitions.iter().filter(needs_recovery).cloned().collect();
        let kafka_logs =
            if is_taken_over { takeover::read(&*disk, path)? } else { BTreeSet::new() };
        // Kafka does not record whether its high watermarks lag.
        let confirmed = match trust.was_clean && !is_taken_over {
            true => unconfirmed::read_confirmed(&*disk, path, &partitions),
            false => HashSet::default(),
        };
        let health = DirHealth::new(path);
        let (failed_disk, failed_dir) = (Arc::clone(&disk), path.to_owned());
        health.on_failure(move || boot::record_failure(&*failed_disk, &failed_dir));
        let mut this = Self {
            trust,
            unrecorded_boot_id: Mutex::new((!is_boot_recorded).then_some(boot_id)),
            incarnation: OnceLock::new(),
            generation,
            log_ends: None,
            journal: Journal::new(&*disk, path),
            name_owners: NameOwners::probe(&*disk, path, &partitions)?,
            env: LogEnv { disk, health },
            path: path.to_owned(),
            meta,
            unopened: Mutex::new(unopened),
            partitions,
            kafka_logs,
            checkpoints: Mutex::default(),
            confirmed: Mutex::new(confirmed),
            progress,
            stale: Mutex::new(stale),
            futures: Mutex::new(futures),
            deletions: Mutex::new(Vec::new()),
            unsynced_removals: Mutex::default(),
            writing: Mutex::new(()),
            lock,
        };
        this.record_start(evidence)?;
        this.checkpoints =
            Checkpoints::read(&*this.env.disk, path, &this.partitions, trust)?.into();
        journaled.map_or(Ok(()), |contents| this.replay_journal(&contents))?;
        Ok(this)
    }

    /// Makes the directory reject client records when its disk is low on free space, as set by
    /// `rules`. Call it before opening any log, because it replaces the disk handle that logs copy.
    pub fn enable_space_guard(&mut self, rules: FreeSpaceConfig) {
        self.env.disk = self.env.health.enable_space_guard(&self.env.disk, rules);
    }

    /// Reads a directory's `meta.properties` without opening the directory; `None` if there is no
    /// such file yet. At startup, the first directory that has the file determines the cluster id.
    pub fn peek(disk: &dyn Disk, path: &Path) -> Result<Option<MetaProperties>, StorageError> {
        meta::load(disk, path)
    }

    /// Creates a directory that is not open, if it is missing, and gives it a `meta.properties`.
    pub fn format(
        disk: &dyn Disk,
        path: &Path,
        owner: &Owner,
        fresh_id: Uuid,
        wall_ms: i64,
    ) -> Result<(), StorageError> {
        create_dir_durably(disk, path)
            .map_err(|error| StorageError::io("create directory", path, error))?;
        meta::load_or_create(disk, path, owner, fresh_id, wall_ms).map(drop)
    }

    /// Removes `meta.properties` from a directory that is not open and holds no records, so that it
    /// has no owner.
    pub fn disown(disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
        meta::remove(disk, path)
    }

    /// Whether the directory may have lost writes under Kafka or version 0.1.0, at any time.
    #[must_use]
    pub fn has_legacy_loss(&self) -> bool {
        self.trust.has_legacy_loss
    }

    /// The directory's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The contents of `meta.properties`.
    #[must_use]
    pub fn meta(&self) -> &MetaProperties {
        &self.meta
    }

    /// Whether the last shutdown was clean.
    #[must_use]
    pub fn was_clean(&self) -> bool {
        self.trust.was_clean
    }

    /// The partitions found when the directory was opened.
    #[must_use]
    pub fn partitions(&self) -> &[TopicPartition] {
        &self.partitions
    }

    /// The environment shared by the directory's logs.
    #[must_use]
    pub fn env(&self) -> &LogEnv {
        &self.env
    }

    /// The directory's health, which decides whether it accepts writes.
    #[must_use]
    pub fn health(&self) -> &Arc<DirHealth> {
        &self.env.health
    }

    /// The progress of recovery.
    #[must_use]
    pub fn progress(&self) -> &Arc<RecoveryProgress> {
        &self.progress
    }

    /// The path of a partition's directory.
    #[must_use]
    pub fn partition_dir(&self, partition: &TopicPartition) -> PathBuf {
        self.path.join(partition.dir_name())
    }

    /// Whether a partition has a directory.
    ///
    /// # Errors
    /// Fails if the `stat` call fails.
    pub fn has_partition_dir(&self, partition: &TopicPartition) -> Result<bool, StorageError> {
        let path = self.partition_dir(partition);
        Ok(exists(&*self.env.disk, &path)? && !self.name_owners.is_taken(partition))
    }

    /// Whether the machine rebooted after an unclean shutdown of this directory, or its disk
    /// failed, was detached or was copied, so that unsynced writes may be lost.
    #[must_use]
    pub fn lost_power(&self) -> bool {
        !self.trust.was_clean && self.trust.page_loss == Some(PageLoss::PowerLoss)
    }

    /// Whether the directory has [lost power](Self::lost_power), or may have under Kafka.
    #[must_use]
    pub fn may_have_holes(&self) -> bool {
        !self.trust.was_clean && self.trust.page_loss.is_some()
    }

    /// A partition's checkpointed state, for [`super::OpenLog`].
    #[must_use]
    pub fn state_of(&self, partition: &TopicPartition) -> LogState {
        let point = self.checkpoint(Checkpoint::RecoveryPoint, partition);
        // Compacted segments are synced, and their gaps must not count as losses if this checkpoint
        // is all that is left.
        let cleaned = self.checkpoint(Checkpoint::Cleaner, partition);
        let start = self.checkpoint(Checkpoint::LogStart, partition);
        let high = self.checkpoint(Checkpoint::HighWatermark, partition);
        // Kafka's cleaner may have passed the checkpointed recovery point.
        let synced = match self.trust.page_loss {
            Some(PageLoss::KafkaCrash) => point.max(cleaned),
            Some(PageLoss::PowerLoss) | None => point.or(cleaned),
        };
        LogState {
            recovery_point: synced.unwrap_or(Offset::ZERO),
            log_start: start.unwrap_or(Offset::ZERO),
            first_dirty: cleaned.unwrap_or(Offset::ZERO),
            is_start_recorded: self.trust.incarnation.is_some() && !self.is_taken_over(),
            clean: self.trust.was_clean,
            lost_power: self.trust.page_loss.is_some(),
            has_abort_journal: self.trust.has_abort_journals,
            end: point.max(high).unwrap_or(Offset::ZERO),
        }
    }

    /// A partition's offset in one checkpoint.
    #[must_use]
    pub fn checkpoint(&self, which: Checkpoint, partition: &TopicPartition) -> Option<Offset> {
        let checkpoints = self.checkpoints.lock();
        checkpoints.entries.get(which.index()).and_then(|map| map.get(partition)).copied()
    }

    /// The offset from which a log would be recovered after a crash now. It lags behind
    /// [`Self::checkpoint`] until the files are next written.
    #[must_use]
    pub fn stored_recovery_point(&self, partition: &TopicPartition) -> Offset {
        self.checkpoints.lock().stored_recovery_points.get(partition).copied().unwrap_or_default()
    }

    /// Updates a checkpoint entry in memory; [`LogDir::write_checkpoints`] persists it. `None`
    /// removes the partition.
    pub fn update_checkpoint(
        &self,
        which: Checkpoint,
        partition: &TopicPartition,
        offset: Option<Offset>,
    ) {
        self.checkpoints.lock().set(which, partition, offset);
    }

    /// Records a log's recovery point and log start offset, and marks it as opened.
    pub fn update_log_checkpoints(&self, log: &Log) {
        self.unopened.lock().remove(log.partition());
        self.update_checkpoint(
            Checkpoint::RecoveryPoint,
            log.partition(),
            Some(log.recovery_point()),
        );
        self.update_checkpoint(
            Checkpoint::LogStart,
            log.partition(),
            log.log_start_to_checkpoint(),
        );
    }

    /// Records the topic of a log that is being opened, for the next write of the recovery points.
    pub fn record_topic_id(&self, partition: &TopicPartition, id: TopicId) {
        let mut checkpoints = self.checkpoints.lock();
        if checkpoints.topic_ids.insert(partition.clone(), id) != Some(id) {
            checkpoints.mark_changed(Checkpoint::RecoveryPoint);
        }
    }

    /// Writes the checkpoint files that have changed. Blocks on fsync, so call it from a thread
    /// that may block.
    pub fn write_checkpoints(&self) -> Result<(), StorageError> {
        self.env.health.check()?;
        let _alone = self.writing.lock();
        self.keep_incarnation_cached();
        let settled = self.checkpoints.lock().deleted_and_unlisted();
        let has_changed = !settled.is_empty() || self.checkpoints.lock().changed.contains(&true);
        for which in Checkpoint::ALL {
            self.write_if_changed(which)?;
        }
        if has_changed {
            self.advance_generation()?;
        }
        self.checkpoints.lock().deleted.retain(|partition| !settled.contains(partition));
        if self.unopened.lock().is_empty() {
            self.record_boot().map_err(|error| self.env.health.handle_error(error))?;
        }
        Ok(())
    }

    /// Writes one checkpoint file if it has changed. The caller must hold `writing`.
    fn write_if_changed(&self, which: Checkpoint) -> Result<(), StorageError> {
        let (mut entries, ids) = {
            let mut checkpoints = self.checkpoints.lock();
            if !checkpoints.changed.get_mut(which.index()).is_some_and(std::mem::take) {
                return Ok(());
            }
            let ids = (which == Checkpoint::RecoveryPoint).then(|| checkpoints.topic_ids.clone());
            (checkpoints.entries.get(which.index()).cloned().unwrap_or_default(), ids)
        };
        let disk = &*self.env.disk;
        let written = match &ids {
            Some(ids) => topic_ids::write_with_points(disk, &self.path, ids, &entries),
            None => checkpoint::write(disk, &self.path, which, &entries),
        };
        written.map_err(|error| {
            // The next call tries again.
            self.checkpoints.lock().mark_changed(which);
            self.env.health.handle_error(error)
        })?;
        if which == Checkpoint::RecoveryPoint {
            // The swap frees the former entries outside the lock, which the cores take too.
            std::mem::swap(&mut self.checkpoints.lock().stored_recovery_points, &mut entries);
        }
        Ok(())
    }

    /// Makes the recorded log start offsets durable, so that no crash brings deleted records back.
    /// Blocks on fsync.
    ///
    /// # Errors
    /// Fails if the directory is offline, or full beyond its reserve. The deletion must then not be
    /// confirmed, but its segments must still be removed, because that is the way to free the disk.
    pub fn write_log_starts(&self) -> Result<(), StorageError> {
        self.env.health.check()?;
        let _alone = self.writing.lock();
        self.write_if_changed(Checkpoint::LogStart)
    }

    /// Durably clears the checkpoint and journal entries of an earlier log of the same name. Call
    /// it before a log is created, because an entry is valid only for the directory that it was
    /// written for. Blocks on fsync if there are any.
    ///
    /// # Errors
    /// Fails if the checkpoint files cannot be written.
    pub fn clear_stale_checkpoints(&self, partition: &TopicPartition) -> Result<(), StorageError> {
        self.forget_journaled(partition, Offset(i64::MAX))?;
        let start = self.checkpoint(Checkpoint::LogStart, partition);
        {
            let mut checkpoints = self.checkpoints.lock();
            if !checkpoints.deleted.contains(partition) && !checkpoints.lists(partition) {
                return Ok(());
            }
            checkpoints.forget(partition);
            if Bug::LogStartInherited.is_planted() {
                checkpoints.set(Checkpoint::LogStart, partition, start);
            }
        }
        self.write_checkpoints()
    }

    /// Truncates a log, first lowering its checkpointed recovery point on disk. With the old
    /// recovery point, recovery after a crash would not verify the new records written at the
    /// truncated offsets. Blocks on fsync.
    pub(crate) fn truncate(
        &self,
        log: &mut Log,
        now: Tick,
        offset: Offset,
        cause: Truncation,
    ) -> Result<bool, StorageError> {
        if offset >= log.log_end_offset() {
            return Ok(false);
        }
        // The batch that contains the offset is removed as a whole.
        let end = log.verified_truncated_end(offset)?;
        self.lower_checkpoints(log, end)?;
        let is_truncated = log.truncate_to(now, end, cause)?;
        self.advance_generation()?;
        Ok(is_truncated)
    }

    /// Empties a log and restarts it at `offset`. Like [`LogDir::truncate`], it first lowers the
    /// log's checkpoints on disk, so that recovery after a crash verifies the new records.
    pub(crate) fn truncate_fully(
        &self,
        log: &mut Log,
        now: Tick,
        offset: Offset,
        cause: Truncation,
    ) -> Result<(), StorageError> {
        self.lower_checkpoints(log, Offset::ZERO)?;
        log.truncate_fully(now, offset, cause)?;
        self.advance_generation()
    }

    fn lower_checkpoints(&self, log: &Log, offset: Offset) -> Result<(), StorageError> {
        log.begin_truncation()?;
        if !Bug::ReplayAfterTruncation.is_planted() {
            self.forget_journaled(log.partition(), Offset(i64::MAX))?;
        }
        for which in Checkpoint::ALL.into_iter().filter(|it| *it != Checkpoint::DeleteHorizon) {
            let written = self.checkpoint(which, log.partition());
            if written.is_some_and(|written| written > offset) {
                self.update_checkpoint(which, log.partition(), Some(offset));
            }
        }
        self.write_checkpoints()
    }

    /// Whether [`Self::sync_file_system`] is available, and cheaper than syncing `count` logs.
    #[must_use]
    pub fn prefers_syncfs(&self, count: usize) -> bool {
        count >= SYNCFS_THRESHOLD && self.env.disk.syncs_file_system()
    }

    /// Makes everything in the directory durable with one call. Requires
    /// [`Disk::syncs_file_system`].
    ///
    /// # Errors
    /// Fails if the sync fails, which takes the directory offline.
    pub fn sync_file_system(&self) -> Result<(), StorageError> {
        self.env.health.check()?;
        let synced = self.lock.sync_file_system();
        synced.map_err(|e| self.env.health.fail(StorageError::io("sync", &self.path, e)))
    }

    /// Writes the clean shutdown marker. Call it last, after every log has been closed,
    /// checkpointed and synced. No marker is written if the directory is offline, or if logs that
    /// needed recovery were never opened or never reported.
    pub fn mark_clean(&self, broker_epoch: i64) -> Result<(), StorageError> {
        self.close_journal()?;
        self.write_checkpoints()?;
        let unopened = self.unopened.lock().len() + self.progress.unreported_pending().len();
        if unopened > 0 {
            let dir = self.path.display();
            tracing::warn!(%dir, unopened, "no clean shutdown marker: logs were not recovered");
            return Ok(());
        }
        self.write_unconfirmed()?;
        self.record_stop()?;
        let content = format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch}}}");
        let path = self.path.join(CLEAN_SHUTDOWN);
        layout::write_atomically(&*self.env.disk, &path, content.as_bytes())
    }

    /// Deletes a partition's log: its directory is renamed at once and removed after
    /// `file.delete.delay.ms`.
    ///
    /// The rename is not synced, because many logs may be deleted at once. If a power loss undoes
    /// the rename, the topic id stored in the directory shows that it belongs to a deleted topic,
    /// and [`LogDir::mark_stray`] sets it aside.
    pub fn delete_log(&self, log: Log, unique: Uuid, now: Tick) -> Result<(), StorageError> {
        let partition = log.partition().clone();
        let delay = log.config().file_delete_delay_ms;
        log.mark_dir_renamed();
        drop(log);
        self.delete_unopened(&partition, delay, unique, now)
    }

    /// Like [`LogDir::delete_log`], for a log that is not open. Its files are removed after
    /// `delay_ms`.
    pub fn delete_unopened(
        &self,
        partition: &TopicPartition,
        delay_ms: u64,
        unique: Uuid,
        now: Tick,
    ) -> Result<(), StorageError> {
        let to = self.rename_log(partition, &names::delete_dir(partition, unique))?;
        self.deletions.lock().push((now.monotonic_ms.saturating_add(delay_ms), to));
        Ok(())
    }

    /// Renames a partition directory that belongs to another topic of the same name, or to no
    /// topic, to make way for a new one. As in Kafka, it is kept as `topic-N.<uuid>-stray`.
    pub fn mark_stray(
        &self,
        partition: &TopicPartition,
        unique: Uuid,
    ) -> Result<PathBuf, StorageError> {
        self.rename_log(partition, &names::stray_dir(partition, unique))
    }

    /// Like [`Self::mark_stray`], for a directory found at startup that belongs to no topic. The
    /// rename is synced, and the partition is removed from the list that `partitions` returns.
    pub fn mark_stray_at_startup(
        &mut self,
        partition: &TopicPartition,
        unique: Uuid,
    ) -> Result<PathBuf, StorageError> {
        let to = self.mark_stray(partition, unique)?;
        self.partitions.retain(|found| found != partition);
        self.sync_removals()?;
        Ok(to)
    }

    /// Deletes a directory that [`Self::mark_stray`] returned, like [`Self::delete_unopened`].
    pub fn delete_stray(
        &self,
        partition: &TopicPartition,
        stray: &Path,
        due_ms: u64,
        unique: Uuid,
    ) -> Result<(), StorageError> {
        let to = self.path.join(names::delete_dir(partition, unique));
        let renamed = self.env.disk.rename(stray, &to);
        renamed.map_err(|e| self.env.health.handle_error(StorageError::io("rename", stray, e)))?;
        self.deletions.lock().push((due_ms, to));
        Ok(())
    }

    fn rename_log(&self, partition: &TopicPartition, name: &str) -> Result<PathBuf, StorageError> {
        self.env.health.check()?;
        self.claim_name(partition)?;
        self.unopened.lock().remove(partition);
        self.confirmed.lock().remove(partition);
        self.checkpoints.lock().forget(partition);
        if let Some(ends) = &self.log_ends {
            ends.lock().release(partition);
        }
        let from = self.partition_dir(partition);
        let to = self.path.join(name);
        let renamed = self.env.disk.rename(&from, &to);
        renamed.map_err(|e| self.env.health.handle_error(StorageError::io("rename", &from, e)))?;
        self.record_removal(partition);
        self.name_owners.release(partition);
        Ok(to)
    }

    /// The monotonic time at which the next deleted partition's directory may be removed.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn next_deletion_ms(&self) -> Option<u64> {
        self.deletions.lock().iter().map(|(due, _)| *due).min()
    }

    /// Returns a job that removes the deleted partitions' directories that are due, including those
    /// left by an earlier process.
    pub fn take_deletions(&self, now: Tick) -> Option<DeleteJob> {
        let mut dirs = std::mem::take(&mut *self.stale.lock());
        let mut deletions = self.deletions.lock();
        deletions.retain(|(due, path)| {
            let waits = *due > now.monotonic_ms;
            if !waits {
                dirs.push(path.clone());
            }
            waits
        });
        let env = &self.env;
        (!dirs.is_empty())
            .then(|| DeleteJob::of_dirs(dirs, Arc::clone(&env.disk), Arc::clone(&env.health)))
    }
}

/// Durably creates a log directory, or the directory of the metadata log, if it is missing, and
/// [closes it to other users](Disk::close_to_others).
///
/// # Errors
/// The directory cannot be created or synced.
pub fn create_dir_durably(disk: &dyn Disk, path: &Path) -> std::io::Result<()> {
    // A directory with `meta.properties` has been in use and is already durable.
    let is_new = !disk.exists(&meta::path(path))?;
    if is_new {
        disk.create_dir_all(path)?;
    }
    // Some file systems have no permissions, and only a file's owner can change them.
    if let Err(error) = disk.close_to_others(path) {
        tracing::warn!(dir = %path.display(), %error, "cannot hide the records from other users");
    }
    if !is_new {
        return Ok(());
    }
    // Sync every ancestor directory: a power loss that drops any entry on the path would lose all
    // the data below it.
    for parent in path.ancestors().skip(1) {
        let synced = disk.sync_dir(parent);
        // Ignore the errors of an ancestor that is unreadable or read-only, since nothing was
        // created in it. `InvalidInput` comes from a read-only file system that only hosts mount
        // points and does not support fsync.
        let is_foreign = |error: &std::io::Error| {
            use ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
            matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem | InvalidInput)
        };
        synced.or_else(|error| if is_foreign(&error) { Ok(()) } else { Err(error) })?;
    }
    Ok(())
}

/// The contents of a log directory.
#[derive(Default)]
struct Scan {
    /// The partitions that have logs.
    partitions: Vec<TopicPartition>,
    /// Directories that an earlier process scheduled for deletion.
    stale: Vec<PathBuf>,
    /// Future replicas left by an earlier process.
    futures: Vec<(TopicPartition, PathBuf)>,
}

fn scan(disk: &dyn Disk, path: &Path) -> Result<Scan, StorageError> {
    let entries = disk.list(path).map_err(|error| StorageError::io("list", path, error))?;
    let mut scan = Scan::default();
    for entry in entries.iter().filter(|entry| entry.is_dir) {
        match names::classify_dir(&entry.name) {
            DirKind::Partition(partition) => scan.partitions.push(partition),
            DirKind::Delete => scan.stale.push(path.join(&entry.name)),
            DirKind::Future => {
                let partition = names::partition_of_future(&entry.name);
                scan.futures.extend(partition.map(|it| (it, path.join(&entry.name))));
            }
            DirKind::Stray | DirKind::Other => {}
        }
    }
    scan.partitions.sort_unstable();
    Ok(scan)
}

#[cfg(test)]
#[path = "dir_tests.rs"]
mod tests;
