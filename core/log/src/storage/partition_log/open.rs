//! Opening a partition's log: rebuilds producer state and leader epochs up to the log end offset.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_wire::base::{Bug, Offset};
use ottla_wire::record::{BatchHeader, Marker};

use super::checkpoint::KEPT_SNAPSHOTS;
use super::epochs::UncheckedEpochs;
use super::replay::Replay;
use super::transactions::IndexCheck;
use super::{PartitionLog, PartitionLogRules, Recovery, StorageError, Synced};
use crate::partition::{
    LeaderEpochCache, ProducerBatch, ProducerHistory, ProducerStates, UnstableOffsets,
    decode_snapshot,
};
use crate::storage::names::{self, FileKind};
use crate::storage::{
    BatchVisitor, DirEntry, Expired, Log, OpenLog, PendingBatches, read_leader_epochs, saved_aborts,
};

/// The largest snapshot that is read.
const MAX_SNAPSHOT: usize = 64 << 20;

impl From<&BatchHeader> for ProducerBatch {
    fn from(header: &BatchHeader) -> Self {
        Self {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
            base_offset: header.base_offset,
            offset_delta: header.last_offset_delta,
            max_timestamp: header.max_timestamp,
            transactional: header.is_transactional(),
            control: header.is_control(),
        }
    }
}

impl PartitionLog {
    /// Creates the log of a partition whose directory does not exist, so nothing needs to be
    /// loaded.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn create(open: &OpenLog<'_>, rules: PartitionLogRules) -> Result<Self, StorageError> {
        let partition = open.partition.clone();
        let config = Arc::clone(&open.config);
        Ok(Self {
            log: Log::create(open.env.clone(), open.dir, partition, config, open.now)?,
            producers: ProducerStates::new(rules.producer_expiration_ms),
            history: ProducerHistory::default(),
            rules,
            unstable: UnstableOffsets::default(),
            replayed_from: Offset::ZERO,
            skipped: Vec::new(),
            late_writes_start: Offset::ZERO,
            last_abort: None,
            expired: Expired::default(),
            cleaned_end: Offset::ZERO,
            are_removals_stored: false,
            epochs: LeaderEpochCache::default(),
            unchecked_epochs: UncheckedEpochs::default(),
            snapshots: BTreeSet::new(),
            synced: Synced::default(),
            backlog: None,
            changed: false,
            epochs_dirty: false,
            has_old_epochs: false,
            is_mirrored: false,
            pending: None,
        })
    }

    /// Opens the log in a partition's directory, which may be empty.
    ///
    /// # Errors
    /// Fails on a log directory error, or if the directory does not hold a valid log.
    pub fn open(
        open: &OpenLog<'_>,
        rules: PartitionLogRules,
    ) -> Result<(Self, Recovery), StorageError> {
        let files = Log::files(open)?;
        let indexes = saved_aborts::before_recovery(open, &files);
        let indexes = indexes.map_err(|error| StorageError::io("read", open.dir, error))?;
        let on_disk = snapshots_of(&files);
        let written = load_epochs(open, &files)?;
        let epochs = written.clone().unwrap_or_default();
        // After an unclean shutdown, do not trust an empty leader epoch checkpoint: a power loss
        // may have kept the file's rename but lost its contents.
        let believed = written.is_some() && (open.state.clean || !epochs.entries().is_empty());
        let cleaned_end =
            if open.config.compact { Offset(i64::MAX) } else { open.state.first_dirty };
        let mut rebuild = Rebuild {
            open,
            snapshots: &on_disk,
            replay: Replay::new(
                open.now,
                Offset::ZERO,
                ProducerStates::new(rules.producer_expiration_ms),
            ),
            epochs: Epochs::new(epochs.clone(), cleaned_end),
            checkpointed: epochs,
            contradictions: 0,
            scanned_from: None,
        };
        let (mut log, recovery) = Log::open_listed(open, &files, &mut rebuild)?;
        log.load_compacted_end(&files, open.state.first_dirty)?;
        log.load_dropped_end(&files)?;
        let Rebuild { replay, epochs, scanned_from, checkpointed, contradictions, .. } = rebuild;
        // The checkpoint is written before the batches and synced with them. If it cannot be behind
        // and only the last batch contradicts it, that batch is corrupt.
        let is_current =
            !open.state.lost_power || log.log_end_offset() <= open.state.recovery_point;
        let mut epochs =
            if is_current && contradictions == 1 { checkpointed } else { epochs.cache };
        if !believed {
            let mut found = Epochs::new(LeaderEpochCache::default(), log.compacted_end());
            match log.visit(log.log_start_offset(), &mut found) {
                Ok(()) => epochs = found.cache,
                Err(error @ StorageError::Corrupt { .. }) => {
                    let partition = log.partition();
                    tracing::warn!(%partition, %error, "cannot rebuild all leader epochs");
                }
                Err(error) => return Err(error),
            }
        }
        let changed = !open.state.clean && log.log_end_offset() > Offset::ZERO;
        epochs.truncate_from_end(log.log_end_offset());
        epochs.truncate_from_start(super::tiered::epochs_start(&log));
        let rewrite = written.is_none_or(|written| written.entries() != epochs.entries());
        let snapshots = on_disk;
        let mut this = Self {
            log,
            producers: ProducerStates::new(rules.producer_expiration_ms),
            history: ProducerHistory::default(),
            rules,
            unstable: UnstableOffsets::default(),
            replayed_from: Offset::ZERO,
            skipped: Vec::new(),
            late_writes_start: Offset::ZERO,
            last_abort: None,
            expired: Expired::default(),
            cleaned_end: Offset::ZERO,
            are_removals_stored: false,
            epochs,
            unchecked_epochs: UncheckedEpochs::default(),
            snapshots,
            synced: Synced::default(),
            backlog: None,
            changed,
            epochs_dirty: false,
            has_old_epochs: false,
            is_mirrored: false,
            pending: load_pending(open, &files)?,
        };
        if this.pending.is_some() {
            this.log.found_pending();
            let saved = saved_aborts::write(&*open.env.disk, open.dir, &indexes);
            saved.map_err(|error| StorageError::io("write", open.dir, error))?;
        }
        this.load_expired(open, &files)?;
        // The replay may have started at a snapshot whose records turned out to be lost.
        let intact_end = this.log.lost_tail_start().unwrap_or(this.log.log_end_offset());
        let scan = scanned_from.map(|from| ScanReplay { from, replay });
        let scan = scan.filter(|scan| scan.replay.from <= intact_end);
        this.drop_stray_snapshots(scanned_from.max(scan.as_ref().map(|scan| scan.replay.from)))?;
        this.check_loaded_epochs()?;
        if rewrite || this.epochs_dirty {
            this.write_epochs()?;
        } else if scanned_from.is_some() && has_epochs(&files) {
            this.log.leader_epochs_unsynced();
        }
        this.load_producers(open, scan, &files, &recovery)?;
        this.log.save_txn_checksums()?;
        this.resume_repairs(open.now, &files)?;
        this.note_skipped_damage(open.now);
        if scanned_from.is_some() {
            this.take_snapshot()?;
        }
        if open.state.clean {
            this.synced.reached = this.newest_snapshot();
        } else if !this.snapshots.is_empty() {
            this.log.snapshot_unsynced(this.newest_snapshot());
        }
        // The recovery point has moved past a lost tail, so no later recovery would rebuild the
        // leader epochs and transaction indexes that were written since.
        let has_lost_tail = this.log.lost_tail_start().is_some();
        if has_lost_tail {
            this.log.require_flush();
        }
        // With `flush.messages` at 1, an acknowledged record must be durable. A killed process may
        // have left records only in the page cache. They are about to be served, and acknowledged
        // to producers that retry them, so flush them first.
        if (has_lost_tail || !open.state.clean && open.config.flush_messages <= 1)
            && let Some(job) = this.take_flush_job(open.now)?
        {
            this.flushed(job.run()?);
        }
        // Otherwise the first readers would miss the records above the checkpointed high watermark.
        // A replicated log is flushed if it is elected.
        if open.config.fsync && !open.config.replicated {
            this.log.flush_recovered_records()?;
        }
        if this.log.recovery_point() < this.log.log_end_offset() {
            this.set_recovered_backlog(open.now, recovery.bytes);
        }
        this.find_late_writes(open.now);
        if let Err(error) = this.remove_stray_bytes(open.now) {
            // Reads skip those bytes, and the next start tries again.
            tracing::warn!(partition = %open.partition, %error, "cannot remove stray bytes");
            open.env.health.check()?;
        }
        if scanned_from.is_some() && Bug::RecoveryTruncatesTooMuch.is_planted() {
            this.truncate_to(open.now, this.log.log_end_offset().plus(-1))?;
        }
        Ok((this, recovery))
    }

    /// Completes the producer state and checks the transaction indexes.
    fn load_producers(
        &mut self,
        open: &OpenLog<'_>,
        scan: Option<ScanReplay>,
        files: &[DirEntry],
        recovery: &Recovery,
    ) -> Result<(), StorageError> {
        let indexed = files.iter().filter_map(|file| match names::classify(&file.name) {
            FileKind::TxnIndex(base) => Some(base),
            _ => None,
        });
        let indexed: BTreeSet<Offset> = indexed.collect();
        let checksums = self.log.load_txn_checksums(files)?;
        let first = self.log.first_base_offset();
        let replay = match scan {
            // The recovery scan started at a producer snapshot or at the start of the log, so the
            // producer state is already complete.
            Some(ScanReplay { from, replay }) if from <= replay.from.max(first) => replay,
            // Nothing was scanned, and a cleanly closed log without any snapshot or leader epoch
            // predates idempotent producers (KIP-98), so there is no producer state to rebuild.
            None if open.state.clean
                && self.snapshots.is_empty()
                && indexed.is_empty()
                && self.epochs.entries().is_empty() =>
            {
                return Ok(());
            }
            Some(_) | None => self.replay_from_snapshot(open.now)?,
        };
        // A snapshot that is missing at the end is written by the next clean shutdown.
        self.changed |= replay.next > replay.from;
        let check = IndexCheck {
            has_markers: !indexed.is_empty()
                || !checksums.is_empty()
                || replay.producers.has_markers(),
            checksums,
            lost_indexes: recovery.rebuilt_indexes > 0,
            replayed_from: replay.from,
            indexed,
        };
        self.check_txn_indexes(open.now, &check)?;
        self.adopt(replay)
    }

    /// Deletes snapshots beyond the log end offset and, except for the newest ones, those that
    /// match no segment (`ProducerStateManager.removeStraySnapshots`). After a recovery scan, those
    /// above `trusted_upto` may describe lost records and are deleted too (`truncateAndReload`).
    fn drop_stray_snapshots(&mut self, trusted_upto: Option<Offset>) -> Result<(), StorageError> {
        let bases: BTreeSet<Offset> = self.log.base_offsets().collect();
        let end = trusted_upto.unwrap_or(self.log.log_end_offset());
        let oldest_kept = self.snapshots.range(..=end).rev().take(KEPT_SNAPSHOTS).last();
        let is_stray = |offset: &Offset| {
            *offset > end || !bases.contains(offset) && Some(offset) < oldest_kept
        };
        let strays: Vec<Offset> = self.snapshots.iter().copied().filter(is_stray).collect();
        for stray in strays {
            self.log.delete_snapshot(stray)?;
            self.snapshots.remove(&stray);
        }
        Ok(())
    }
}

/// Loads the leader epoch checkpoint; `None` if it is malformed. The file is not synced when
/// written, so a power loss may leave a partial last line or missing lines.
fn load_epochs(
    open: &OpenLog<'_>,
    files: &[DirEntry],
) -> Result<Option<LeaderEpochCache>, StorageError> {
    let mut cache = LeaderEpochCache::default();
    if !has_epochs(files) {
        return Ok(Some(cache));
    }
    match read_leader_epochs(&*open.env.disk, open.dir) {
        Ok(entries) => {
            for entry in entries {
                cache.assign(entry.epoch, entry.start_offset);
            }
            Ok(Some(cache))
        }
        Err(error @ StorageError::Malformed { .. }) => {
            tracing::warn!(%error, "malformed leader epoch checkpoint: rebuilding it from the log");
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Indexes the pending files. `files` is the listing from before the recovery, which may add some.
fn load_pending(
    open: &OpenLog<'_>,
    files: &[DirEntry],
) -> Result<Option<Arc<PendingBatches>>, StorageError> {
    let (disk, dir) = (&*open.env.disk, open.dir);
    let listed = open.state.lost_power.then(|| disk.list(dir)).transpose();
    let listed = listed.map_err(|error| StorageError::io("list", dir, error))?;
    let pending = PendingBatches::scan(disk, dir, listed.as_deref().unwrap_or(files))?;
    Ok(pending.map(Arc::new).inspect(|_| open.progress.found_pending(&open.partition)))
}

/// Whether a partition's files include a leader epoch checkpoint.
fn has_epochs(files: &[DirEntry]) -> bool {
    files.iter().any(|file| file.name == names::LEADER_EPOCH_CHECKPOINT)
}

/// The snapshots among a partition's files.
fn snapshots_of(files: &[DirEntry]) -> BTreeSet<Offset> {
    let snapshots = files.iter().filter_map(|file| match names::classify(&file.name) {
        FileKind::Snapshot(offset) => Some(offset),
        _ => None,
    });
    snapshots.collect()
}

/// A visitor that records the start offset of each leader epoch.
struct Epochs {
    cache: LeaderEpochCache,
    /// The offset below which batches may have been removed. An epoch there starts where the
    /// previous batch ends, as it does on a follower.
    compacted_end: Offset,
    /// The end of the previous batch.
    end: Option<Offset>,
}

impl Epochs {
    fn new(cache: LeaderEpochCache, compacted_end: Offset) -> Self {
        Self { cache, compacted_end, end: None }
    }
}

impl BatchVisitor for Epochs {
    fn begin(&mut self, _from: Offset) {
        self.end = None;
    }

    fn visit(&mut self, header: &BatchHeader) {
        let previous_end = self.end.replace(header.next_offset());
        let previous_end = previous_end.filter(|end| *end < self.compacted_end);
        if self.cache.latest_epoch().is_none_or(|latest| header.partition_leader_epoch > latest) {
            let start = previous_end.unwrap_or(header.base_offset).min(header.base_offset);
            self.cache.assign(header.partition_leader_epoch, start);
        }
    }
}

/// A visitor that rebuilds producer state and leader epochs during the recovery scan.
struct Rebuild<'a> {
    open: &'a OpenLog<'a>,
    /// The snapshots on disk.
    snapshots: &'a BTreeSet<Offset>,
    replay: Replay,
    epochs: Epochs,
    /// The leader epochs in the checkpoint file.
    checkpointed: LeaderEpochCache,
    /// How many of the last batches have another leader epoch than `checkpointed` gives.
    contradictions: u64,
    scanned_from: Option<Offset>,
}

/// The replay of the batches that the recovery scan read from offset `from` on.
struct ScanReplay {
    from: Offset,
    replay: Replay,
}

impl BatchVisitor for Rebuild<'_> {
    fn begin(&mut self, from: Offset) {
        // Drop the checkpointed leader epochs from the scan's start offset on. They are rebuilt
        // from the scanned batches, which are more reliable.
        self.epochs.cache.truncate_from_end(from);
        // The scan starts a little before the recovery point, maybe in a compacted segment. A
        // snapshot up to that point describes synced records, and knows more than those batches.
        let trusted_upto = match Bug::ExpiredProducerRevived.is_planted() {
            true => from,
            false => from.max(self.open.state.recovery_point),
        };
        let (at, entries) = self.newest_snapshot(trusted_upto).unwrap_or_default();
        self.scanned_from = Some(from);
        (self.replay.from, self.replay.next) = (at, at);
        for (id, state) in entries {
            self.replay.producers.restore(id, state, self.open.now.wall_ms);
        }
    }

    fn visit(&mut self, header: &BatchHeader) {
        // If this batch and the checkpoint agree, the checkpoint is right up to here. Earlier
        // batches may be missing, or have a corrupt leader epoch, which no checksum covers.
        let epoch = Some(header.partition_leader_epoch);
        let agrees = epoch == self.checkpointed.epoch_for_offset(header.base_offset);
        self.contradictions = if agrees { 0 } else { self.contradictions + 1 };
        if agrees && epoch != self.epochs.cache.latest_epoch() {
            self.epochs.cache.clone_from(&self.checkpointed);
            self.epochs.cache.truncate_from_end(header.next_offset());
        }
        self.epochs.visit(header);
        self.replay.visit(header);
    }

    fn marker(&mut self, header: &BatchHeader, marker: Marker) {
        self.replay.marker(header, marker);
    }
}

type Snapshot = (Offset, Vec<(ottla_wire::base::ProducerId, crate::partition::ProducerState)>);

impl Rebuild<'_> {
    /// The newest snapshot at or before `upto` that can be read.
    fn newest_snapshot(&self, upto: Offset) -> Option<Snapshot> {
        let OpenLog { env, dir, .. } = self.open;
        self.snapshots.range(..=upto).rev().find_map(|offset| {
            let path = dir.join(names::segment_file(*offset, names::SNAPSHOT));
            let content = env.disk.read_small(&path, MAX_SNAPSHOT).ok()??;
            Some((*offset, decode_snapshot(&content).ok()?))
        })
    }
}
