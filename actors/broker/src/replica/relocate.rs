//! Moves replicas between the log directories of this broker (KIP-113).
//!
//! Each move is a task on its partition's core. It reads from the partition what the future replica
//! lacks, and worker threads write that, one chunk at a time. When the future replica has almost
//! caught up, the partition swaps it in. The target directory may change at any time, so the task
//! checks it before each step. The log is not compacted during its move.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use kafka_protocol::error::ResponseError;
use ottla_config::Settings;
use ottla_log::partition::PartitionError;
use ottla_log::storage::relocation::{
    Change, DirMoveDecision, DirMoveRequest, Directory, Found, FutureLog, MoveProgress, Next,
    decide,
};
use ottla_log::storage::{Expired, LogSlice, StorageError};
use ottla_metadata::{DirectoryAssignment, MetadataImage};
use ottla_runtime::{Cores, ReplyPort, blocking, new_id, now, sleep};
use ottla_wire::base::{BrokerId, Offset, TopicPartition};

use crate::controller::{BrokerRequest, ControllerHandle, settings_under};
use crate::partition::{Partitions, ReadForFutureReplica, Relocate, Relocated, Relocation};
use crate::storage::replies::ReadReply;
use crate::storage::{CleaningPause, Storage, StorageDir};

/// The bytes copied per step.
const CHUNK_BYTES: u32 = 1 << 20;

/// The backoff while the partition is unavailable or the disk is full.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The move fails after this many unsuccessful swaps.
const MAX_SWAP_ATTEMPTS: u32 = 3;

/// The parts of a broker that a move between its log directories uses.
#[derive(Clone)]
pub(crate) struct RelocationHandles {
    pub(crate) broker_id: BrokerId,
    pub(crate) settings: Arc<Settings>,
    pub(crate) dynamic: Arc<ArcSwap<Settings>>,
    pub(crate) image: Arc<ArcSwap<MetadataImage>>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) controller: ControllerHandle,
    pub(crate) cores: Arc<Cores>,
}

/// Moves a replica to the log directory with this path (AlterReplicaLogDirs).
///
/// # Errors
/// The directory is unknown, offline or cordoned, or this broker does not host the replica yet.
pub(crate) fn request_move(
    handles: &RelocationHandles,
    partition: &TopicPartition,
    path: &str,
) -> Result<(), ResponseError> {
    let state = |dir: Arc<StorageDir>| match dir.is_online() {
        true => Directory::Online(Dir(dir)),
        false => Directory::Offline,
    };
    let mut named = handles.settings.log_dirs.iter();
    let named = named.find(|dir| std::path::absolute(dir).is_ok_and(|it| has_path(&it, path)));
    let directory = named.map(|named| {
        let mut dirs = handles.storage.dirs().iter();
        let dir = dirs.find(|dir| dir.log_dir().path() == named);
        dir.map_or(Directory::Offline, |dir| state(Arc::clone(dir)))
    });
    let image = handles.image.load();
    let is_known = image.partition(&partition.topic, partition.partition).is_some();
    let here = match handles.partitions.dir(partition) {
        Some(_) if handles.partitions.is_offline(&partition.topic, partition.partition) => {
            Some(Directory::Offline)
        }
        here => here.map(state),
    };
    let settings = settings_under(&handles.settings, &image, handles.broker_id);
    if let Some(named) = named.filter(|dir| settings.cordoned_log_dirs.contains(dir))
        && handles.partitions.dir(partition).is_none_or(|dir| dir.log_dir().path() != named)
    {
        return Err(ResponseError::InvalidReplicaAssignment);
    }
    let relocations = handles.partitions.relocations();
    match decide(DirMoveRequest { partition, directory, is_known, here }) {
        DirMoveDecision::Move(Dir(target)) => {
            if let Some(relocation) = relocations.set_target(partition, &target) {
                let end = handles.partitions.high_watermark(partition).unwrap_or_default();
                relocation.set_progress(0, Offset::ZERO, end);
                start_move(handles, partition.clone(), relocation, None);
            }
            Ok(())
        }
        DirMoveDecision::Stay(Dir(here)) => {
            relocations.cancel(partition, &here);
            Ok(())
        }
        DirMoveDecision::Remember(Dir(dir), error) => {
            relocations.set_preferred_dir(partition, &dir);
            Err(error)
        }
        DirMoveDecision::Reject(error) => Err(error),
    }
}

/// Compares the paths byte by byte, as Kafka does: `a/` does not name the directory `a`.
fn has_path(dir: &Path, path: &str) -> bool {
    dir.as_os_str().as_encoded_bytes() == path.as_bytes()
}

/// A log directory that is compared by its id.
struct Dir(Arc<StorageDir>);

impl PartialEq for Dir {
    fn eq(&self, other: &Self) -> bool {
        self.0.id() == other.0.id()
    }
}

/// Resumes the moves of an earlier process once their partitions run, and removes the future
/// replicas of partitions that this broker no longer hosts.
pub(super) fn resume(handles: &RelocationHandles, image: &MetadataImage) {
    for dir in handles.storage.dirs() {
        for (partition, path) in dir.log_dir().take_futures() {
            let here = handles.partitions.dir(&partition);
            if here.is_none() && image.topic_count() == 0 {
                // The metadata has not been loaded yet.
                dir.log_dir().keep_future(partition, path);
                continue;
            }
            let relocations = handles.partitions.relocations();
            let is_elsewhere = here.is_some_and(|here| here.id() != dir.id());
            let resumes = is_elsewhere && !relocations.is_in_progress(&partition);
            match if resumes { relocations.set_target(&partition, dir) } else { None } {
                Some(relocation) => {
                    start_move(handles, partition, relocation, Some((Arc::clone(dir), path)));
                }
                // If the rename fails, the next start finds the directory again.
                None => drop(dir.log_dir().discard_future(&partition, &path, new_id(), now())),
            }
        }
    }
}

fn start_move(
    handles: &RelocationHandles,
    partition: TopicPartition,
    relocation: Arc<Relocation>,
    found: Option<(Arc<StorageDir>, PathBuf)>,
) {
    let core = handles.cores.core_of(&partition);
    let pause = CleaningPause::new(&handles.storage, &partition);
    let (cores, handles) = (Arc::clone(&handles.cores), handles.clone());
    cores.run_on(core, move || {
        let mover = Mover {
            handles,
            partition,
            relocation,
            found,
            copy: None,
            failed_swaps: 0,
            awaited_room: 0,
        };
        ottla_runtime::spawn(async move {
            mover.run().await;
            drop(pause);
        });
    });
}

/// Drives one replica to its target directory.
struct Mover {
    handles: RelocationHandles,
    partition: TopicPartition,
    relocation: Arc<Relocation>,
    /// An existing future replica that is not open, and its log directory.
    found: Option<(Arc<StorageDir>, PathBuf)>,
    copy: Option<Copying>,
    /// The number of unsuccessful swaps.
    failed_swaps: u32,
    /// The bytes for which the target has had no room; 0 unless the move is paused.
    awaited_room: u64,
}

/// An open future replica and its progress.
struct Copying {
    copy: FutureLog,
    to: Arc<StorageDir>,
    progress: MoveProgress,
}

/// Why a step made no progress.
enum Interruption {
    /// A transient condition.
    Retry,
    /// The replica is in its target directory, or no longer on this broker.
    Finished,
    /// The move has failed.
    Error(String),
}

impl From<StorageError> for Interruption {
    fn from(error: StorageError) -> Self {
        if error.may_pass() { Self::Retry } else { Self::Error(error.to_string()) }
    }
}

impl Mover {
    async fn run(mut self) {
        let permits = Arc::clone(&self.handles.partitions.relocations().copy_permits);
        // The semaphore is never closed.
        let _permit = permits.acquire_owned().await;
        loop {
            let target = self.relocation.target();
            let Err(interruption) = self.step(&target).await else { continue };
            match interruption {
                Interruption::Retry => {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                    continue;
                }
                Interruption::Finished => {}
                Interruption::Error(why) => {
                    let (partition, to) = (&self.partition, target.log_dir().path().display());
                    tracing::error!(%partition, %to, why, "log dir reassignment failed");
                }
            }
            self.discard_future().await;
            if self.handles.partitions.relocations().end(&self.partition, &target) {
                return;
            }
        }
    }

    /// Performs the next step of the move.
    async fn step(&mut self, target: &Arc<StorageDir>) -> Result<(), Interruption> {
        let here = self.handles.partitions.dir(&self.partition).ok_or(Interruption::Finished)?;
        if here.id() == target.id() {
            return Err(Interruption::Finished);
        }
        if !target.is_online() || !here.is_online() {
            return Err(Interruption::Error("a log directory is offline".to_owned()));
        }
        let copied_to = self.copy.as_ref().map(|copying| &copying.to);
        let copied_to = copied_to.or(self.found.as_ref().map(|(dir, _)| dir));
        if copied_to.is_some_and(|dir| dir.id() != target.id()) {
            self.discard_future().await;
        }
        self.check_room(target).await?;
        let Some(copying) = self.copy.take() else { return self.open(target).await };
        match copying.progress.next() {
            Next::Read => self.read(copying).await,
            Next::Sync => {
                let Copying { mut copy, to, mut progress } = copying;
                let (copy, synced) = on_worker(move || {
                    let synced = copy.sync(now());
                    (copy, synced)
                })
                .await?;
                progress.on_synced();
                self.copy = Some(Copying { copy, to, progress });
                Ok(synced?)
            }
            Next::Swap => self.swap(copying).await,
        }
    }

    /// Keeps a paused move waiting for room. If the disk fills meanwhile, the future replica gives
    /// its space back to the producers, and starts again when there is room for more than it had.
    async fn check_room(&mut self, target: &StorageDir) -> Result<(), Interruption> {
        let copied = self.copy.as_ref().map_or(0, |it| it.copy.bytes());
        if self.awaited_room == 0 || target.has_room_for_copy(self.awaited_room, copied) {
            self.awaited_room = 0;
            return Ok(());
        }
        if copied > 0 && target.log_dir().health().is_rejecting() {
            self.awaited_room += copied;
            self.discard_future().await;
            let end = self.handles.partitions.high_watermark(&self.partition).unwrap_or_default();
            self.relocation.set_progress(0, Offset::ZERO, end);
        }
        Err(Interruption::Retry)
    }

    async fn open(&mut self, target: &Arc<StorageDir>) -> Result<(), Interruption> {
        let spec = self.handles.partitions.spec(&self.partition).ok_or(Interruption::Finished)?;
        let (log_dir, found) = (Arc::clone(target.log_dir()), self.found.take());
        let found = found.map(|(_, path)| path);
        let copy = on_worker(move || {
            FutureLog::open(&log_dir, spec.future_log_spec(), found, now(), new_id())
        });
        let copy = copy.await??;
        let (partition, to) = (&self.partition, target.log_dir().path().display());
        tracing::info!(%partition, %to, from = copy.end().0, "log dir reassignment started");
        self.copy = Some(Copying { copy, to: Arc::clone(target), progress: MoveProgress::new() });
        Ok(())
    }

    /// Copies the next chunk.
    async fn read(&mut self, copying: Copying) -> Result<(), Interruption> {
        if let Some(pause) = self.pause(0) {
            // A pause lasts at most a second; then the target and the rate are checked again.
            self.copy = Some(copying);
            sleep(pause).await;
            return Ok(());
        }
        let Copying { mut copy, to, mut progress } = copying;
        let (reply, response) = ReplyPort::oneshot();
        let (end, last_epoch) = (copy.end(), copy.last_epoch());
        let read = ReadForFutureReplica { end, last_epoch, max_bytes: CHUNK_BYTES, reply };
        self.handles.partitions.send(&self.partition, read);
        let response: ReadReply = response.await;
        let expired = response.as_ref().ok().and_then(|read| read.expired);
        copy.set_late_writes_start(response.as_ref().ok().and_then(|it| it.late_writes_start));
        let (found, records, limit) = match response {
            Ok(read) => match read.diverging {
                Some((epoch, end)) => (Found::Diverging(epoch, end), None, read.limit),
                None => (Found::Records, read.records, read.limit),
            },
            Err(PartitionError::OffsetOutOfRange { log_start, .. }) => {
                (Found::OutOfRange(log_start), None, log_start)
            }
            Err(PartitionError::Damaged { from, .. }) => {
                self.copy = Some(Copying { copy, to, progress });
                return Err(Interruption::Error(format!("corrupt records from offset {from}")));
            }
            Err(_) => {
                self.copy = Some(Copying { copy, to, progress });
                return Err(Interruption::Retry);
            }
        };
        let bytes = records.as_ref().map_or(0, |slice| slice.length);
        if bytes > 0 && !to.has_room_for_copy(bytes.into(), copy.bytes()) {
            tracing::warn!(
                partition = %self.partition,
                to = %to.log_dir().path().display(),
                "log dir reassignment paused: the rest of the disk is kept for producers. Free \
                 some space, or run `ottla cluster cancel-moves`"
            );
            self.awaited_room = bytes.into();
            self.copy = Some(Copying { copy, to, progress });
            return Err(Interruption::Retry);
        }
        let change = progress.on_found(found);
        let (copy, changed) = on_worker(move || {
            let changed = apply_change(&mut copy, change, records, expired);
            (copy, changed)
        })
        .await?;
        if changed.is_ok() && change == Change::Append {
            // If the log has lost its tail, its end offset lies beyond the last record.
            progress.on_appended(bytes.into(), copy.end() >= limit || bytes == 0);
        }
        self.relocation.set_progress(copy.bytes(), copy.end(), limit);
        self.copy = Some(Copying { copy, to, progress });
        changed?;
        self.pause(bytes);
        Ok(())
    }

    /// Counts `copied` bytes against the throttle, and returns how long the next chunk must wait.
    fn pause(&self, copied: u32) -> Option<Duration> {
        let image = self.handles.image.load();
        let relocations = self.handles.partitions.relocations();
        let limit = relocations.throttle.limit(&image, self.handles.broker_id);
        let for_throttle = limit.and_then(|limit| {
            limit.spend(copied as usize);
            limit.wait()
        });
        let rate = self.relocation.reason().map(|_| &relocations.reassignment_rate);
        for_throttle
            .max(rate.and_then(|it| it.spend(&self.handles.dynamic.load(), copied as usize)))
    }

    /// Replaces the current log with the future replica.
    async fn swap(&mut self, copying: Copying) -> Result<(), Interruption> {
        let Copying { copy, to, progress } = copying;
        let path = copy.path().to_owned();
        let from = self.handles.partitions.dir(&self.partition).ok_or(Interruption::Finished)?;
        let (reply, response) = ReplyPort::oneshot();
        let relocate = Relocate { copy: Box::new(copy), to: Arc::clone(&to), reply };
        self.handles.partitions.send(&self.partition, relocate);
        let response: Option<Relocated> = response.await;
        if let Some(Relocated::RetryLater(copy)) = response {
            self.copy = Some(Copying { copy: *copy, to, progress });
            return Err(Interruption::Retry);
        }
        // If the partition died without replying, a worker thread may still be swapping.
        from.await_return(&self.partition).await;
        let here = self.handles.partitions.dir(&self.partition).ok_or(Interruption::Finished)?;
        if here.id() == to.id() {
            let (partition, to) = (&self.partition, to.log_dir().path().display());
            tracing::info!(%partition, %to, "log dir reassignment completed");
            self.record_directory(&here);
            return Ok(());
        }
        self.failed_swaps += 1;
        self.found = Some((to, path));
        if self.failed_swaps < MAX_SWAP_ATTEMPTS {
            return Err(Interruption::Retry);
        }
        Err(Interruption::Error("the future replica could not replace the current log".to_owned()))
    }

    /// Records the new directory in the metadata, where the handling of failed directories needs
    /// it. If the broker stops first, its next start records it.
    fn record_directory(&self, here: &StorageDir) {
        let Some(spec) = self.handles.partitions.spec(&self.partition) else { return };
        let assignment = DirectoryAssignment {
            topic_id: spec.topic_id,
            partition: self.partition.partition,
            directory: here.id(),
        };
        let handles = self.handles.clone();
        ottla_runtime::spawn(async move {
            handles.controller.request(BrokerRequest::AssignDirectories(vec![assignment])).await;
        });
    }

    async fn discard_future(&mut self) {
        let (copying, found) = (self.copy.take(), self.found.take());
        let partition = self.partition.clone();
        let discarded = on_worker(move || match (copying, found) {
            (Some(Copying { copy, .. }), _) => copy.discard(now(), new_id()),
            (None, Some((dir, path))) => {
                dir.log_dir().discard_future(&partition, &path, new_id(), now())
            }
            (None, None) => Ok(()),
        });
        if let Ok(Err(error)) = discarded.await {
            tracing::warn!(partition = %self.partition, %error, "cannot remove future replica");
        }
    }
}

fn apply_change(
    copy: &mut FutureLog,
    change: Change,
    records: Option<LogSlice>,
    expired: Option<Expired>,
) -> Result<(), StorageError> {
    if records.is_some() && !copy.accepts(now(), expired)? {
        return Ok(());
    }
    let records = records.map_or(Ok(Vec::new()), |slice| slice.read_to_vec());
    let records = records.map_err(|source| {
        let path = copy.path().to_owned();
        StorageError::Io { action: "read records for the future replica", path, source }
    })?;
    copy.change(now(), change, &records)
}

async fn on_worker<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Interruption> {
    blocking(work).await.map_err(|_| {
        Interruption::Error(
            "a worker thread panicked while working on the future replica".to_owned(),
        )
    })
}
