//! The quorum's log in Kafka's segment layout: `__cluster_metadata-0/`.
//!
//! An append completes when it is synced, on a worker thread. Entries are read from the segments,
//! the last few from memory.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use ottla_log::storage::{
    BatchMeta, BatchVisitor, Disk, FlushJob, Log, LogConfig, LogEnv, LogState as DiskState,
    OpenLog, RecoveryProgress, StorageError, TruncationReason, drop_corrupt_prefix,
};
use ottla_metadata::{CLUSTER_METADATA, decode_entry};
use ottla_runtime::{blocking, now, watch};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, Tick, TopicPartition};
use ottla_wire::record::{BatchHeader, BatchIter};
use parking_lot::Mutex;

use super::checkpoint::CheckpointWriter;
use super::chunks::CHUNK_BYTES;
use super::log_lock::LogGuard;
use super::retry::{Shutdown, flatten};
use super::rollback::excludes;
use super::types::{
    Entry, LogId, TypeConfig, Vote, broker_id, candidate_of, from_log_entry, log_id, node_id,
    offset_of, term_of, to_batch,
};
use super::{ConsensusError, io_error, quorum_state, stopped};

/// The entries that are kept in memory, since new ones are soon replicated and applied.
const TAIL: usize = 64;

/// The most bytes that one read from disk returns, unless the first entry alone is larger.
const READ_LIMIT: usize = 4 << 20;

/// The log; clones share it, as openraft's log readers need it.
#[derive(Clone, Debug)]
pub(super) struct LogStore(Arc<Mutex<Inner>>);

#[derive(Debug)]
struct Inner {
    log: Log,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    last: Option<LogId>,
    purged: Option<LogId>,
    /// The last entry known to be committed. Unlike openraft's, it survives a restart.
    committed: Option<LogId>,
    checkpoint: Option<CheckpointWriter>,
    snapshot_end: watch::Receiver<Option<LogId>>,
    tail: VecDeque<CachedEntry>,
    vote: Option<Vote>,
    voters: Vec<BrokerId>,
    shutdown: Shutdown,
    _guard: LogGuard,
}

#[derive(Debug)]
struct CachedEntry {
    entry: Entry,
    /// Its encoded size.
    bytes: usize,
}

#[derive(Default)]
struct LastBatch(Option<(Offset, LeaderEpoch)>);

impl BatchVisitor for LastBatch {
    fn begin(&mut self, _from: Offset) {}

    fn visit(&mut self, header: &BatchHeader) {
        self.0 = Some((header.base_offset, header.partition_leader_epoch));
    }
}

impl LogStore {
    /// Opens the log in `dir`, and scans all of it, which is the part since the last snapshot. Only
    /// the last write may be torn, since each was synced before it was acknowledged. Other damage
    /// is an error unless the snapshot covers it.
    pub(super) fn open(
        env: LogEnv,
        dir: &Path,
        snapshot_end: watch::Receiver<Option<LogId>>,
        guard: LogGuard,
        now: Tick,
    ) -> Result<Self, ConsensusError> {
        drop_corrupt_prefix(&*env.disk, dir)?;
        let purged = *snapshot_end.borrow();
        let config = LogConfig { delete: false, file_delete_delay_ms: 0, ..LogConfig::default() };
        let open = OpenLog {
            env: env.clone(),
            dir,
            partition: TopicPartition::new(CLUSTER_METADATA, 0),
            config: Arc::new(config),
            state: DiskState::default(),
            now,
            progress: &RecoveryProgress::default(),
        };
        let mut seen = LastBatch::default();
        let (mut log, _) = Log::open(&open, &mut seen)?;
        let mut last = seen.0.map(|(offset, epoch)| log_id(offset, epoch));
        if let Some(purged) = purged {
            let next = offset_of(&purged).plus(1);
            if log.log_end_offset() < next {
                log.truncate_fully(now, next, TruncationReason::BehindSnapshot)?;
                last = None;
            }
            log.advance_log_start(next)?;
            last = last.max(Some(purged));
        }
        // A killed process may have left entries unsynced, which from now on count as stored.
        if let Some(job) = log.take_flush_job(now, log.log_end_offset())? {
            log.flushed(job.run()?);
        }
        let vote = quorum_state::load(&*env.disk, dir)?;
        Ok(Self(Arc::new(Mutex::new(Inner {
            log,
            disk: env.disk,
            dir: dir.to_path_buf(),
            last,
            purged,
            committed: purged,
            checkpoint: None,
            snapshot_end,
            tail: VecDeque::new(),
            vote,
            voters: Vec::new(),
            shutdown: Shutdown::new(),
            _guard: guard,
        }))))
    }

    /// Whether this node has neither an entry nor a vote.
    pub(super) fn is_pristine(&self) -> bool {
        let inner = self.0.lock();
        inner.last.is_none() && inner.vote.is_none()
    }

    pub(super) fn vote(&self) -> Vote {
        self.0.lock().vote.unwrap_or_else(|| Vote::new(0, 0))
    }

    /// The id of the last entry, which may be in the snapshot.
    pub(super) fn last_log_id(&self) -> Option<LogId> {
        self.0.lock().last
    }

    /// Before openraft starts: if `me` is the leader, makes it a candidate.
    pub(super) fn resign(&self, me: BrokerId) {
        let vote = self.vote();
        if vote.is_committed() && candidate_of(&vote) == me {
            self.skip_terms(me, 0);
        }
    }

    /// Before openraft starts: makes `me` a candidate, `skipped` terms after its current one.
    pub(super) fn skip_terms(&self, me: BrokerId, skipped: u64) {
        let vote = Vote::new(term_of(&self.vote()) + skipped, node_id(me));
        self.0.lock().vote = Some(vote);
    }

    /// Adopts the committed entry of a checkpoint. Returns false if the log has lost that entry.
    pub(super) fn restore_committed(&self, id: LogId) -> Result<bool, ConsensusError> {
        let mut inner = self.0.lock();
        let is_there = Some(id) <= inner.purged || inner.id_at(id.index)? == Some(id);
        if is_there {
            inner.committed = inner.committed.max(Some(id));
        }
        Ok(is_there)
    }

    /// Records the committed entry in the checkpoint file from the next commit on.
    pub(super) fn enable_checkpoint(&self) {
        let mut inner = self.0.lock();
        if inner.checkpoint.is_none() {
            inner.checkpoint = Some(CheckpointWriter::new(Arc::clone(&inner.disk), &inner.dir));
        }
    }

    /// Returns the last committed entry if a log that contains the ascending `ids` must lack it.
    pub(super) fn conflict_with_committed(
        &self,
        ids: &[LogId],
    ) -> Result<Option<LogId>, ConsensusError> {
        let mut inner = self.0.lock();
        let Some(committed) = inner.committed else { return Ok(None) };
        // Two logs that share an entry share all earlier ones, so one comparison is enough.
        let differs = match ids.iter().rfind(|id| id.index <= committed.index) {
            Some(id) if id.index < committed.index => {
                inner.id_at(id.index)?.is_some_and(|own| own != *id)
            }
            _ => false,
        };
        Ok((differs || ids.iter().any(|id| excludes(id, &committed))).then_some(committed))
    }

    /// Whether the snapshot covers `id`, which can then not be truncated.
    pub(super) fn is_in_snapshot(&self, id: LogId) -> bool {
        Some(id) <= *self.0.lock().snapshot_end.borrow()
    }

    /// Makes operations that wait for the disk fail, so that openraft can stop.
    pub(super) fn stop_retrying(&self) {
        self.0.lock().shutdown.trigger();
    }

    /// Closes the log, which is complete on disk afterwards.
    pub(super) fn close(&self) -> Result<(), ConsensusError> {
        let job = self.0.lock().log.close(now())?;
        if let Some(job) = job {
            job.run()?;
        }
        Ok(())
    }
}

/// Entries encoded as record batches.
struct Encoded {
    bytes: Vec<u8>,
    batches: Vec<BatchMeta>,
}

impl Inner {
    fn encode(&mut self, entries: &[Entry], now: Tick) -> Encoded {
        let leader = self.vote.as_ref().map_or(BrokerId(-1), candidate_of);
        let mut encoded = Encoded { bytes: Vec::new(), batches: Vec::new() };
        for entry in entries {
            if let EntryPayload::Membership(membership) = &entry.payload {
                self.voters = membership.voter_ids().map(broker_id).collect();
            }
            let offset = offset_of(&entry.log_id);
            let batch = to_batch(entry, leader, &self.voters, now.wall_ms);
            encoded.bytes.extend_from_slice(&batch);
            encoded.batches.push(BatchMeta {
                size: u32::try_from(batch.len()).unwrap_or(u32::MAX),
                base_offset: offset,
                last_offset: offset,
                max_timestamp: now.wall_ms,
            });
        }
        encoded
    }

    /// Writes the `encoded` form of `entries`, unless an earlier attempt has, and returns the sync.
    fn append(
        &mut self,
        entries: &[Entry],
        encoded: &Encoded,
        now: Tick,
    ) -> Result<Option<FlushJob>, StorageError> {
        let Some(last) = entries.last().map(|entry| entry.log_id) else { return Ok(None) };
        if self.log.log_end_offset() <= offset_of(&last) {
            self.log.append(now, &encoded.bytes, &encoded.batches)?;
            self.last = Some(last);
            for (entry, batch) in entries.iter().zip(&encoded.batches) {
                self.tail
                    .push_back(CachedEntry { entry: entry.clone(), bytes: batch.size as usize });
            }
            while self.tail.len() > TAIL {
                self.tail.pop_front();
            }
        }
        self.log.take_flush_job(now, self.log.log_end_offset())
    }

    /// The id of the entry at `index`; `None` if it is purged or does not exist.
    fn id_at(&mut self, index: u64) -> Result<Option<LogId>, ConsensusError> {
        Ok(self.read(index, index.saturating_add(1), 0)?.pop().map(|entry| entry.log_id))
    }

    /// The entries from `start` to before `end` that fit in `max_bytes`, but at least the first.
    fn read(
        &mut self,
        start: u64,
        end: u64,
        max_bytes: usize,
    ) -> Result<Vec<Entry>, ConsensusError> {
        let end = end.min(self.last.map_or(0, |id| id.index + 1));
        let start = start.max(self.purged.map_or(0, |id| id.index + 1));
        let in_memory = self.tail.front().map_or(u64::MAX, |cached| cached.entry.log_id.index);
        let (mut out, mut next, mut total) = (Vec::new(), start, 0);
        let mut fits = |bytes: usize| {
            total += bytes;
            total == bytes || total <= max_bytes
        };
        while next < end && next < in_memory {
            let from = Offset(i64::try_from(next).unwrap_or(i64::MAX));
            let upper = Offset(i64::try_from(end.min(in_memory)).unwrap_or(i64::MAX));
            let limit = u32::try_from(max_bytes.clamp(1, READ_LIMIT)).unwrap_or(u32::MAX);
            let slice = self.log.read(from, limit, upper, true)?;
            let read = slice.read_to_vec().map_err(|error| io_error("read", &self.dir, error))?;
            let before = next;
            for batch in BatchIter::new(&read) {
                let batch = batch.map_err(ottla_metadata::EntryError::from)?;
                if batch.header.base_offset < from || batch.header.base_offset >= upper {
                    continue;
                }
                if !fits(batch.bytes.len()) {
                    return Ok(out);
                }
                let (offset, epoch, entry) = decode_entry(batch.bytes)?;
                out.push(from_log_entry(offset, epoch, entry));
                next = u64::try_from(offset.0).unwrap_or(0) + 1;
            }
            if next == before {
                break;
            }
        }
        let rest = self.tail.iter().filter(|it| (next..end).contains(&it.entry.log_id.index));
        out.extend(rest.take_while(|it| fits(it.bytes)).map(|it| it.entry.clone()));
        Ok(out)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        self.0.lock().read(start, end, usize::MAX).map_err(io::Error::other)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.lock().vote)
    }

    /// Bounds the entries of one AppendEntries request by their size.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.0.lock().read(start, end, CHUNK_BYTES).map_err(io::Error::other)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let inner = self.0.lock();
        Ok(LogState { last_purged_log_id: inner.purged, last_log_id: inner.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (disk, dir, mut retrier) = {
            let mut inner = self.0.lock();
            inner.vote = Some(*vote);
            (Arc::clone(&inner.disk), inner.dir.clone(), inner.shutdown.retrier())
        };
        let vote = *vote;
        let save = || {
            let (disk, dir, path) = (Arc::clone(&disk), dir.clone(), dir.clone());
            let saved = blocking(move || quorum_state::save(&*disk, &dir, &vote));
            async move {
                saved.await.unwrap_or_else(|e| Err(io_error("write", &path, io::Error::other(e))))
            }
        };
        let saved = retrier.retry_transient("persist a vote", save).await;
        saved.map_err(io::Error::other)
    }

    /// The entry is not reported back to openraft at startup, which would apply the log before the
    /// node has heard from a leader.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let mut inner = self.0.lock();
        let inner = &mut *inner;
        inner.committed = inner.committed.max(committed);
        if let Some((checkpoint, committed)) = inner.checkpoint.as_mut().zip(inner.committed) {
            checkpoint.write(&committed);
        }
        Ok(())
    }

    /// Returns only after the sync. openraft would otherwise go on to report, commit and truncate
    /// entries that are not on this disk yet.
    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let (encoded, mut retrier) = {
            let mut inner = self.0.lock();
            (inner.encode(&entries, now()), inner.shutdown.retrier())
        };
        let write = || std::future::ready(self.0.lock().append(&entries, &encoded, now()));
        let job = retrier.retry_transient("append entries", write).await;
        if let Some(job) = job.map_err(io::Error::other)? {
            // The job holds the store, and so the log's lock, even if this future is dropped.
            let store = Arc::clone(&self.0);
            let synced = blocking(move || job.run().map(|upto| store.lock().log.flushed(upto)));
            flatten(synced).await.map_err(io::Error::other)?;
        }
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let mut inner = self.0.lock();
        let end = last.map_or(Offset::ZERO, |id| offset_of(&id).plus(1));
        inner.log.truncate_to(now(), end, TruncationReason::Diverged).map_err(io::Error::other)?;
        inner.tail.retain(|cached| offset_of(&cached.entry.log_id) < end);
        inner.last = last.max(inner.purged);
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        // openraft purges for a received snapshot without waiting until that is on disk. A crash in
        // between would leave a gap.
        let (mut snapshot_end, mut retrier) = {
            let inner = self.0.lock();
            (inner.snapshot_end.clone(), inner.shutdown.retrier())
        };
        let covered = async { snapshot_end.wait_for(|end| *end >= Some(log_id)).await.is_ok() };
        let is_covered = tokio::select! {
            biased;
            is_covered = covered => is_covered,
            () = retrier.stopped() => false,
        };
        if !is_covered {
            return Err(stopped(()));
        }
        let mut inner = self.0.lock();
        let start = offset_of(&log_id).plus(1);
        let purged = if inner.log.log_end_offset() < start {
            inner.log.truncate_fully(now(), start, TruncationReason::BehindSnapshot)
        } else {
            inner.log.advance_log_start(start)
        };
        purged.map_err(io::Error::other)?;
        inner.tail.retain(|cached| cached.entry.log_id.index > log_id.index);
        inner.purged = Some(log_id);
        inner.last = inner.last.max(Some(log_id));
        inner.committed = inner.committed.max(Some(log_id));
        let store = Arc::downgrade(&self.0);
        ottla_runtime::spawn(async move {
            retrier.retry_always("remove old entries", || remove_purged(Weak::clone(&store))).await;
        });
        Ok(())
    }
}

/// Deletes the segments before the log start offset.
async fn remove_purged(store: Weak<Mutex<Inner>>) -> Result<(), String> {
    let Some(store) = store.upgrade() else { return Ok(()) };
    let job = {
        let mut inner = store.lock();
        let (now, start) = (now(), inner.log.log_start_offset());
        // Only whole segments are deleted, and never the active one.
        if inner.log.active_base_offset() < start {
            inner.log.roll(now).map_err(|error| error.to_string())?;
        }
        inner.log.apply_retention(now, start).map_err(|error| error.to_string())?;
        inner.log.take_deletions(now)
    };
    drop(store);
    match job {
        Some(job) => flatten(blocking(move || job.run())).await,
        None => Ok(()),
    }
}
