//! The mover: the actor that moves one replica to another log directory.
//!
//! It reads from the partition what the future replica lacks, and worker threads write that, one
//! chunk at a time. When the future replica has almost caught up, the partition swaps it in. The
//! target may change and the partition may stop at any time, so the mover checks both before each
//! step. The log is not compacted during its move.

use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, ActorContext, ActorFutureExt, AsyncContext, Context, WrapFuture};
use ottla_log::partition::PartitionError;
use ottla_log::storage::relocation::{Change, Found, FutureLog, MoveProgress, Next};
use ottla_log::storage::{Expired, LogSlice, StorageError};
use ottla_metadata::DirectoryAssignment;
use ottla_runtime::{
    Child, ExitNotice, ExitReason, LastResort, ReplyPort, blocking, new_id, now, timeout,
};
use ottla_wire::base::{Offset, TopicPartition};
use tokio::sync::OwnedSemaphorePermit;

use super::relocate::RelocationHandles;
use crate::controller::BrokerRequest;
use crate::partition::{FutureDir, ReadForFutureReplica, Relocate, Relocated, Relocation};
use crate::storage::replies::ReadReply;
use crate::storage::{CleaningPause, StorageDir};

/// The bytes copied per step.
const CHUNK_BYTES: u32 = 1 << 20;

/// The backoff while the partition or a disk is unavailable.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// How often a paused move checks whether its target has room.
const ROOM_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The move fails after this many unsuccessful swaps.
const MAX_SWAP_ATTEMPTS: u32 = 3;

/// Starts the actor that carries out `relocation`.
pub(super) fn start(handles: &RelocationHandles, relocation: Arc<Relocation>) {
    let name = format!("mover {}", relocation.partition);
    let core = handles.supervisor.cores().core_of(&relocation.partition);
    // The factory keeps the pause, so that it also covers the time between two actors.
    let pause = Arc::new(CleaningPause::new(&handles.storage, &relocation.partition));
    let own = handles.clone();
    let factory = move |ctx: &mut Context<MoverActor>, exit_notice| {
        let mover = Mover {
            handles: own.clone(),
            relocation: Arc::clone(&relocation),
            copy: None,
            permit: None,
            failed_swaps: 0,
            awaited_room: 0,
        };
        let actor = MoverActor { _pause: Arc::clone(&pause), exit_notice };
        ctx.spawn(mover.run().into_actor(&actor).map(|(), actor, ctx| {
            actor.exit_notice.set_reason(ExitReason::Requested);
            ctx.stop();
        }));
        actor
    };
    handles.supervisor.start(Child::new(name, core, LastResort::KeepTrying, factory));
}

/// The actor of one move between log directories.
///
/// Runs on its partition's core under the supervisor, takes no messages and never blocks. It ends
/// with the move or the partition, whose stop waits for it. After a panic it waits for the work
/// that its predecessor has left running, and reopens the future replica.
struct MoverActor {
    _pause: Arc<CleaningPause>,
    exit_notice: ExitNotice,
}

impl Actor for MoverActor {
    type Context = Context<Self>;
}

/// Drives one replica to its target directory.
struct Mover {
    handles: RelocationHandles,
    relocation: Arc<Relocation>,
    copy: Option<Copying>,
    /// The permit to copy. An interrupted move gives it up, because what it waits for may take
    /// another move: one that frees its target, for example.
    permit: Option<OwnedSemaphorePermit>,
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
    /// A transient condition: try again after this time.
    Retry(Duration),
    /// The replica is in its target directory, or no longer on this broker.
    Finished,
    /// The move has failed.
    Error(String),
}

impl From<StorageError> for Interruption {
    fn from(error: StorageError) -> Self {
        if error.may_pass() { Self::Retry(RETRY_BACKOFF) } else { Self::Error(error.to_string()) }
    }
}

impl Mover {
    fn partition(&self) -> &TopicPartition {
        &self.relocation.partition
    }

    async fn run(mut self) {
        loop {
            let target = self.relocation.target();
            let Err(interruption) = self.step(&target).await else { continue };
            self.permit = None;
            match interruption {
                Interruption::Retry(backoff) => {
                    _ = tokio::time::timeout(backoff, self.relocation.changed()).await;
                    continue;
                }
                Interruption::Finished => {}
                Interruption::Error(why) => {
                    let partition = self.partition();
                    let to = target.log_dir().path().display();
                    tracing::error!(%partition, %to, why, "log dir reassignment failed");
                }
            }
            self.discard_future().await;
            if self.handles.partitions.relocations().end(&self.relocation, &target) {
                return;
            }
        }
    }

    /// Performs the next step of the move.
    async fn step(&mut self, target: &Arc<StorageDir>) -> Result<(), Interruption> {
        let future_dir = self.settle().await;
        self.check_wanted(target)?;
        if future_dir.is_some_and(|dir| dir.id() != target.id()) {
            self.discard_future().await;
        }
        self.check_room(target).await?;
        if let Some(copying) = self.copy.take_if(|it| it.progress.next() == Next::Swap) {
            return self.swap(copying).await;
        }
        if self.permit.is_none() {
            self.await_permit().await;
            return Ok(());
        }
        match self.copy.take() {
            None => self.open(target).await,
            Some(copying) if copying.progress.next() == Next::Sync => self.sync(copying).await,
            Some(copying) => self.read(copying).await,
        }
    }

    /// Waits for all earlier work on the future replica, and reports a swap that has succeeded.
    /// Returns the log directory of the future replica, if there is one.
    async fn settle(&self) -> Option<Arc<StorageDir>> {
        let mut future = self.relocation.claim_future().await;
        match &*future {
            FutureDir::Absent => None,
            FutureDir::At(dir, _) => Some(Arc::clone(dir)),
            FutureDir::Promoted => {
                *future = FutureDir::Absent;
                self.report_completion();
                None
            }
        }
    }

    /// Checks that the replica still has to move to `target`, and can.
    fn check_wanted(&self, target: &StorageDir) -> Result<(), Interruption> {
        if self.relocation.is_aborted() {
            return Err(Interruption::Finished);
        }
        let partitions = &self.handles.partitions;
        let partition = self.partition();
        let here = partitions.dir(partition).ok_or(Interruption::Finished)?;
        if here.id() == target.id() {
            return Err(Interruption::Finished);
        }
        if !target.is_online() || !here.is_online() {
            return Err(Interruption::Error("a log directory is offline".to_owned()));
        }
        if partitions.is_offline(&partition.topic, partition.partition) {
            return Err(Interruption::Error("the partition is offline".to_owned()));
        }
        Ok(())
    }

    /// Waits for a permit to copy, or until the move has changed.
    async fn await_permit(&mut self) {
        let permits = Arc::clone(&self.handles.partitions.relocations().copy_permits);
        self.permit = tokio::select! {
            biased;
            () = self.relocation.changed() => None,
            // The semaphore is never closed.
            permit = permits.acquire_owned() => permit.ok(),
        };
    }

    /// Keeps a paused move waiting for room. If the disk fills meanwhile, the future replica gives
    /// its space back to the producers, and starts again when there is room for more than it had.
    async fn check_room(&mut self, target: &StorageDir) -> Result<(), Interruption> {
        let copied = self.copy.as_ref().map_or(0, |it| it.copy.bytes());
        let needed = self.awaited_room;
        if needed == 0 || target.has_room_for_copy(self.partition(), needed, copied) {
            self.awaited_room = 0;
            return Ok(());
        }
        // Any number of moves may be paused, so an empty future replica must not keep files open.
        if self.copy.is_some() && (copied == 0 || target.log_dir().health().is_rejecting()) {
            self.awaited_room += copied;
            self.discard_future().await;
            let end = self.handles.partitions.high_watermark(self.partition()).unwrap_or_default();
            self.relocation.set_progress(0, Offset::ZERO, end);
        }
        Err(Interruption::Retry(ROOM_CHECK_INTERVAL))
    }

    /// Opens the future replica, or creates it.
    async fn open(&mut self, target: &Arc<StorageDir>) -> Result<(), Interruption> {
        // After a move in the opposite direction, the old log may not have been deleted yet.
        target.await_return(self.partition()).await;
        let spec = self.handles.partitions.spec(self.partition()).ok_or(Interruption::Finished)?;
        let to = Arc::clone(target);
        let opened = self.on_worker(move |future| {
            forget_if_removed(future);
            let found = match &*future {
                FutureDir::At(_, path) => Some(path.clone()),
                FutureDir::Absent | FutureDir::Promoted => None,
            };
            let spec = spec.future_log_spec();
            let copy = FutureLog::open(to.log_dir(), spec, found, now(), new_id())?;
            *future = FutureDir::At(to, copy.path().to_owned());
            Ok::<_, StorageError>(copy)
        });
        let copy = opened.await??;
        let partition = self.partition();
        let to = target.log_dir().path().display();
        tracing::info!(%partition, %to, from = copy.end().0, "log dir reassignment started");
        let progress = MoveProgress::new(&*target.log_dir().env().disk);
        self.copy = Some(Copying { copy, to: Arc::clone(target), progress });
        Ok(())
    }

    async fn sync(&mut self, copying: Copying) -> Result<(), Interruption> {
        let Copying { mut copy, to, mut progress } = copying;
        let synced = self.on_worker(move |_| {
            let synced = copy.sync(now());
            (copy, synced)
        });
        let (copy, synced) = synced.await?;
        progress.on_synced();
        self.copy = Some(Copying { copy, to, progress });
        Ok(synced?)
    }

    /// Copies the next chunk.
    async fn read(&mut self, copying: Copying) -> Result<(), Interruption> {
        if let Some(pause) = self.throttle(0) {
            // A pause lasts at most a second; then the rate is checked again.
            self.copy = Some(copying);
            timeout(pause, self.relocation.changed()).await;
            return Ok(());
        }
        let Copying { mut copy, to, mut progress } = copying;
        let (reply, response) = ReplyPort::oneshot();
        let read = ReadForFutureReplica {
            topic_id: self.relocation.topic_id,
            end: copy.end(),
            last_epoch: copy.last_epoch(),
            max_bytes: CHUNK_BYTES,
            reply,
        };
        self.handles.partitions.send(self.partition(), read);
        let response: ReadReply = response.await;
        let expired = response.as_ref().ok().and_then(|read| read.expired);
        copy.set_late_writes_start(response.as_ref().ok().and_then(|it| it.late_writes_start));
        let log_start = response.as_ref().map_or(Offset::ZERO, |read| read.log_start);
        let (found, records, limit) = match response {
            Ok(read) if copy.starts_after(log_start) => {
                (Found::OutOfRange(log_start), None, read.limit)
            }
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
                return Err(Interruption::Retry(RETRY_BACKOFF));
            }
        };
        let bytes = records.as_ref().map_or(0, |slice| slice.length);
        if bytes > 0 && !to.has_room_for_copy(self.partition(), bytes.into(), copy.bytes()) {
            tracing::warn!(
                partition = %self.partition(),
                to = %to.log_dir().path().display(),
                "log dir reassignment paused: the rest of the disk is kept for producers. Free \
                 some space, or run `ottla cluster cancel-moves`"
            );
            self.awaited_room = bytes.into();
            self.copy = Some(Copying { copy, to, progress });
            return self.check_room(&self.relocation.target()).await;
        }
        let change = progress.on_found(found);
        let changed = self.on_worker(move |_| {
            let changed = apply_change(&mut copy, change, records, expired, log_start);
            (copy, changed)
        });
        let (copy, changed) = changed.await?;
        if changed.is_ok() && change == Change::Append {
            // If the log has lost its tail, its end offset lies beyond the last record.
            progress.on_appended(bytes.into(), if bytes == 0 { 0 } else { copy.lag(limit) });
        }
        self.relocation.set_progress(copy.bytes(), copy.end(), limit);
        self.copy = Some(Copying { copy, to, progress });
        changed?;
        self.throttle(bytes);
        Ok(())
    }

    /// Counts `copied` bytes against the throttle, and returns how long the next chunk must wait.
    fn throttle(&self, copied: u32) -> Option<Duration> {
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
        let (reply, response) = ReplyPort::oneshot();
        let relocate = Relocate {
            topic_id: self.relocation.topic_id,
            copy: Box::new(copy),
            claim: self.relocation.claim_future().await,
            to: Arc::clone(&to),
            reply,
        };
        self.handles.partitions.send(self.partition(), relocate);
        let response: Option<Relocated> = response.await;
        if let Some(Relocated::RetryLater(copy)) = response {
            self.copy = Some(Copying { copy: *copy, to, progress });
            return Err(Interruption::Retry(RETRY_BACKOFF));
        }
        // If the partition has died or lost its log, the swap may still be under way.
        if self.settle().await.is_none() {
            return Ok(());
        }
        self.failed_swaps += 1;
        if self.failed_swaps < MAX_SWAP_ATTEMPTS {
            return Err(Interruption::Retry(RETRY_BACKOFF));
        }
        Err(Interruption::Error("the future replica could not replace the current log".to_owned()))
    }

    /// Logs the new directory and records it in the metadata, where the handling of failed
    /// directories needs it. If the broker stops first, its next start records it.
    fn report_completion(&self) {
        let partition = self.partition();
        let Some(here) = self.handles.partitions.dir(partition) else { return };
        let to = here.log_dir().path().display();
        tracing::info!(%partition, %to, "log dir reassignment completed");
        let assignment = DirectoryAssignment {
            topic_id: self.relocation.topic_id,
            partition: partition.partition,
            directory: here.id(),
        };
        let controller = self.handles.controller.clone();
        // The mover must not wait for the controller, which may wait for the partition to stop.
        ottla_runtime::spawn(async move {
            controller.request(BrokerRequest::AssignDirectories(vec![assignment])).await;
        });
    }

    async fn discard_future(&mut self) {
        let copying = self.copy.take();
        let partition = self.partition().clone();
        let discarded = self.on_worker(move |future| {
            drop(copying);
            forget_if_removed(future);
            match std::mem::take(future) {
                FutureDir::At(dir, path) => {
                    dir.log_dir().discard_future(&partition, &path, new_id(), now())
                }
                FutureDir::Absent | FutureDir::Promoted => Ok(()),
            }
        });
        if let Ok(Err(error)) = discarded.await {
            tracing::warn!(partition = %self.partition(), %error, "cannot remove future replica");
        }
    }

    /// Runs `work` on a worker thread, with the claim on the future replica.
    async fn on_worker<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut FutureDir) -> T + Send + 'static,
    ) -> Result<T, Interruption> {
        let mut claim = self.relocation.claim_future().await;
        blocking(move || work(&mut claim)).await.map_err(|_| {
            Interruption::Error(
                "a worker thread panicked while working on the future replica".to_owned(),
            )
        })
    }
}

/// Forgets a future replica that an open or a swap has renamed before it failed.
fn forget_if_removed(future: &mut FutureDir) {
    if let FutureDir::At(dir, path) = future
        && matches!(dir.log_dir().env().disk.exists(path), Ok(false))
    {
        *future = FutureDir::Absent;
    }
}

fn apply_change(
    copy: &mut FutureLog,
    change: Change,
    records: Option<LogSlice>,
    expired: Option<Expired>,
    log_start: Offset,
) -> Result<(), StorageError> {
    if records.is_some() && !copy.accepts(now(), expired)? {
        return Ok(());
    }
    let records = records.map_or(Ok(Vec::new()), |slice| slice.read_to_vec());
    let records = records.map_err(|source| {
        let path = copy.path().to_owned();
        StorageError::Io { action: "read records for the future replica", path, source }
    })?;
    copy.change(now(), change, &records)?;
    // After a truncation, only the next read confirms that the remaining records match.
    if change == Change::Append { copy.follow_log_start(log_start) } else { Ok(()) }
}

#[cfg(test)]
#[path = "mover_tests.rs"]
mod tests;
