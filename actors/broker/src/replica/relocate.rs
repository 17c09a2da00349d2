//! Brings replicas to other log directories of this broker (KIP-113).
//!
//! A task for each replica, on the core of its partition: it asks the partition for what its copy
//! lacks, and has helper threads write it, a piece at a time. When the copy has nearly everything,
//! the partition lets it take the log's place. Where the replica is to lie may change at any
//! moment: the task looks before each step.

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
use ottla_log::storage::{LogSlice, StorageError};
use ottla_metadata::{DirectoryAssignment, MetadataImage};
use ottla_runtime::{Cores, ReplyPort, blocking, new_id, now, sleep};
use ottla_wire::base::{BrokerId, Offset, TopicPartition};

use crate::controller::{BrokerRequest, ControllerHandle};
use crate::partition::{Partitions, ReadForFutureReplica, Relocate, Relocated, Relocation};
use crate::storage::replies::ReadReply;
use crate::storage::{Storage, StorageDir};

/// So much is copied in one go.
const PIECE: u32 = 1 << 20;

/// How soon it is tried again when the partition, or room on the disk, is not to be had.
const AGAIN: Duration = Duration::from_millis(100);

/// A copy that could not take its log's place so many times is given up.
const TRIES: u32 = 3;

/// The parts of a broker that a move between its log directories uses.
#[derive(Clone)]
pub(crate) struct RelocationHandles {
    pub(crate) broker_id: BrokerId,
    pub(crate) settings: Arc<Settings>,
    pub(crate) image: Arc<ArcSwap<MetadataImage>>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) controller: ControllerHandle,
    pub(crate) cores: Arc<Cores>,
}

/// Sends a replica to the log directory with this path (AlterReplicaLogDirs).
///
/// # Errors
/// It does not go there, or is not here yet.
pub(crate) fn send(
    handles: &RelocationHandles,
    partition: &TopicPartition,
    path: &str,
) -> Result<(), ResponseError> {
    let state = |dir: Arc<StorageDir>| match dir.is_online() {
        true => Directory::Online(Dir(dir)),
        false => Directory::Offline,
    };
    let mut named = handles.settings.log_dirs.iter();
    let named = named.find(|dir| std::path::absolute(dir).is_ok_and(|it| is_named(&it, path)));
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
    let relocations = handles.partitions.relocations();
    match decide(DirMoveRequest { partition, directory, is_known, here }) {
        DirMoveDecision::Move(Dir(goal)) => {
            if let Some(relocation) = relocations.set_target(partition, &goal) {
                let end = handles.partitions.high_watermark(partition).unwrap_or_default();
                relocation.set_progress(0, Offset::ZERO, end);
                begin(handles, partition.clone(), relocation, None);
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

/// Whether a directory is the one that is named: letter by letter, as `a/` and `a` are two names.
fn is_named(dir: &Path, path: &str) -> bool {
    dir.as_os_str().as_encoded_bytes() == path.as_bytes()
}

/// A log directory, which is the same as another one if it has its id.
struct Dir(Arc<StorageDir>);

impl PartialEq for Dir {
    fn eq(&self, other: &Self) -> bool {
        self.0.id() == other.0.id()
    }
}

/// Goes on with the copies that an earlier process has left, as soon as their replicas are here.
/// Those that belong to nobody any more are removed.
pub(super) fn go_on(handles: &RelocationHandles, image: &MetadataImage) {
    for dir in handles.storage.dirs() {
        for (partition, path) in dir.log_dir().take_futures() {
            let here = handles.partitions.dir(&partition);
            if here.is_none() && image.topic_count() == 0 {
                // nothing is known yet
                dir.log_dir().keep_future(partition, path);
                continue;
            }
            let relocations = handles.partitions.relocations();
            let is_elsewhere = here.is_some_and(|here| here.id() != dir.id());
            let goes_on = is_elsewhere && !relocations.is_in_progress(&partition);
            match if goes_on { relocations.set_target(&partition, dir) } else { None } {
                Some(relocation) => {
                    begin(handles, partition, relocation, Some((Arc::clone(dir), path)));
                }
                // one that cannot be renamed is met again at the next start
                None => drop(dir.log_dir().discard_future(&partition, &path, new_id(), now())),
            }
        }
    }
}

fn begin(
    handles: &RelocationHandles,
    partition: TopicPartition,
    relocation: Arc<Relocation>,
    found: Option<(Arc<StorageDir>, PathBuf)>,
) {
    let core = handles.cores.core_of(&partition);
    let (cores, handles) = (Arc::clone(&handles.cores), handles.clone());
    cores.run_on(core, move || {
        let mover = Mover { handles, partition, relocation, found, copy: None, tries: 0 };
        actix_rt::spawn(mover.run());
    });
}

/// Sees to one replica until it lies where it is to lie.
struct Mover {
    handles: RelocationHandles,
    partition: TopicPartition,
    relocation: Arc<Relocation>,
    /// A copy that was left, and its log directory.
    found: Option<(Arc<StorageDir>, PathBuf)>,
    copy: Option<Copying>,
    /// How often a copy could not take its log's place.
    tries: u32,
}

/// A copy that is being made.
struct Copying {
    copy: FutureLog,
    to: Arc<StorageDir>,
    pursuit: MoveProgress,
}

/// Why a replica stays where it is.
enum Stuck {
    /// Something that passes.
    Soon,
    /// The partition has gone from this broker.
    Gone,
    /// An error.
    Error(String),
}

impl From<StorageError> for Stuck {
    fn from(error: StorageError) -> Self {
        if error.may_pass() { Self::Soon } else { Self::Error(error.to_string()) }
    }
}

impl Mover {
    async fn run(mut self) {
        let turns = Arc::clone(&self.handles.partitions.relocations().copy_permits);
        // the semaphore is never closed
        let _turn = turns.acquire_owned().await;
        loop {
            let goal = self.relocation.target();
            let Err(stuck) = self.step(&goal).await else { continue };
            match stuck {
                Stuck::Soon => {
                    tokio::time::sleep(AGAIN).await;
                    continue;
                }
                Stuck::Gone => {}
                Stuck::Error(why) => {
                    let (partition, to) = (&self.partition, goal.log_dir().path().display());
                    tracing::error!(%partition, %to, why, "log dir reassignment failed");
                }
            }
            self.give_up_copy().await;
            if self.handles.partitions.relocations().end(&self.partition, &goal) {
                return;
            }
        }
    }

    /// Brings the replica a step nearer to its goal.
    async fn step(&mut self, goal: &Arc<StorageDir>) -> Result<(), Stuck> {
        let here = self.handles.partitions.dir(&self.partition).ok_or(Stuck::Gone)?;
        if here.id() == goal.id() {
            return Err(Stuck::Gone);
        }
        if !goal.is_online() || !here.is_online() {
            return Err(Stuck::Error("a log directory is offline".to_owned()));
        }
        let copied_to = self.copy.as_ref().map(|copying| &copying.to);
        let copied_to = copied_to.or(self.found.as_ref().map(|(dir, _)| dir));
        if copied_to.is_some_and(|dir| dir.id() != goal.id()) {
            self.give_up_copy().await;
        }
        let Some(copying) = self.copy.take() else { return self.open(goal).await };
        match copying.pursuit.next() {
            Next::Read => self.read(copying).await,
            Next::Sync => {
                let Copying { mut copy, to, mut pursuit } = copying;
                let (copy, synced) = on_helper(move || {
                    let synced = copy.sync(now());
                    (copy, synced)
                })
                .await?;
                pursuit.on_synced();
                self.copy = Some(Copying { copy, to, pursuit });
                Ok(synced?)
            }
            Next::Swap => self.swap(copying).await,
        }
    }

    async fn open(&mut self, goal: &Arc<StorageDir>) -> Result<(), Stuck> {
        let spec = self.handles.partitions.spec(&self.partition).ok_or(Stuck::Gone)?;
        let (log_dir, found) = (Arc::clone(goal.log_dir()), self.found.take());
        let found = found.map(|(_, path)| path);
        let copy = on_helper(move || {
            FutureLog::open(&log_dir, spec.future_log_spec(), found, now(), new_id())
        });
        let copy = copy.await??;
        let (partition, to) = (&self.partition, goal.log_dir().path().display());
        tracing::info!(%partition, %to, from = copy.end().0, "log dir reassignment started");
        self.copy = Some(Copying { copy, to: Arc::clone(goal), pursuit: MoveProgress::new() });
        Ok(())
    }

    /// Copies what follows the copy's end.
    async fn read(&mut self, copying: Copying) -> Result<(), Stuck> {
        if let Some(pause) = self.pause(0) {
            // goal and rate may change: both are looked at again after a second at most
            self.copy = Some(copying);
            sleep(pause).await;
            return Ok(());
        }
        let Copying { mut copy, to, mut pursuit } = copying;
        let (reply, answer) = ReplyPort::oneshot();
        let (end, last_epoch) = (copy.end(), copy.last_epoch());
        let read = ReadForFutureReplica { end, last_epoch, max_bytes: PIECE, reply };
        self.handles.partitions.send(&self.partition, read);
        let answer: ReadReply = answer.await;
        let (found, records, limit) = match answer {
            Ok(read) => match read.diverging {
                Some((epoch, end)) => (Found::Diverging(epoch, end), None, read.limit),
                None => (Found::Records, read.records, read.limit),
            },
            Err(PartitionError::OffsetOutOfRange { log_start, .. }) => {
                (Found::OutOfRange(log_start), None, log_start)
            }
            Err(PartitionError::Damaged { from, .. }) => {
                self.copy = Some(Copying { copy, to, pursuit });
                return Err(Stuck::Error(format!("corrupt records from offset {from}")));
            }
            Err(_) => {
                self.copy = Some(Copying { copy, to, pursuit });
                return Err(Stuck::Soon);
            }
        };
        let bytes = records.as_ref().map_or(0, |slice| slice.length);
        let change = pursuit.on_found(found);
        let (copy, changed) = on_helper(move || {
            let changed = take_over(&mut copy, change, records);
            (copy, changed)
        })
        .await?;
        if changed.is_ok() && change == Change::Append {
            // a log whose last records were lost ends behind what can be read
            pursuit.on_appended(bytes.into(), copy.end() >= limit || bytes == 0);
        }
        self.relocation.set_progress(copy.bytes(), copy.end(), limit);
        self.copy = Some(Copying { copy, to, pursuit });
        changed?;
        self.pause(bytes);
        Ok(())
    }

    /// How long the next piece has to wait, if somebody has set a rate for such copies.
    fn pause(&self, copied: u32) -> Option<Duration> {
        let image = self.handles.image.load();
        let throttle = &self.handles.partitions.relocations().throttle;
        let limit = throttle.limit(&image, self.handles.broker_id)?;
        limit.spend(usize::try_from(copied).unwrap_or(0));
        limit.wait()
    }

    /// Lets the copy take the log's place.
    async fn swap(&mut self, copying: Copying) -> Result<(), Stuck> {
        let Copying { copy, to, pursuit } = copying;
        let path = copy.path().to_owned();
        let from = self.handles.partitions.dir(&self.partition).ok_or(Stuck::Gone)?;
        let (reply, answer) = ReplyPort::oneshot();
        let relocate = Relocate { copy: Box::new(copy), to: Arc::clone(&to), reply };
        self.handles.partitions.send(&self.partition, relocate);
        let answer: Option<Relocated> = answer.await;
        if let Some(Relocated::RetryLater(copy)) = answer {
            self.copy = Some(Copying { copy: *copy, to, pursuit });
            return Err(Stuck::Soon);
        }
        // without an answer a helper may still be at it
        from.await_return(&self.partition).await;
        let here = self.handles.partitions.dir(&self.partition).ok_or(Stuck::Gone)?;
        if here.id() == to.id() {
            let (partition, to) = (&self.partition, to.log_dir().path().display());
            tracing::info!(%partition, %to, "log dir reassignment completed");
            self.tell_cluster(&here);
            return Ok(());
        }
        self.tries += 1;
        self.found = Some((to, path));
        if self.tries < TRIES {
            return Err(Stuck::Soon);
        }
        Err(Stuck::Error("the future replica could not replace the current log".to_owned()))
    }

    /// Makes known where the replica lies. Whoever looks after failed directories needs it; a
    /// broker that ends before it is known says so at its next start.
    fn tell_cluster(&self, here: &StorageDir) {
        let Some(spec) = self.handles.partitions.spec(&self.partition) else { return };
        let assignment = DirectoryAssignment {
            topic_id: spec.topic_id,
            partition: self.partition.partition,
            directory: here.id(),
        };
        let handles = self.handles.clone();
        actix_rt::spawn(async move {
            handles.controller.request(BrokerRequest::AssignDirectories(vec![assignment])).await;
        });
    }

    async fn give_up_copy(&mut self) {
        let (copying, found) = (self.copy.take(), self.found.take());
        let partition = self.partition.clone();
        let given_up = on_helper(move || match (copying, found) {
            (Some(Copying { copy, .. }), _) => copy.discard(now(), new_id()),
            (None, Some((dir, path))) => {
                dir.log_dir().discard_future(&partition, &path, new_id(), now())
            }
            (None, None) => Ok(()),
        });
        if let Ok(Err(error)) = given_up.await {
            tracing::warn!(partition = %self.partition, %error, "cannot remove future replica");
        }
    }
}

fn take_over(
    copy: &mut FutureLog,
    change: Change,
    records: Option<LogSlice>,
) -> Result<(), StorageError> {
    let records = records.map_or(Ok(Vec::new()), |slice| slice.read_to_vec());
    let records = records.map_err(|source| {
        let path = copy.path().to_owned();
        StorageError::Io { action: "read records for the future replica", path, source }
    })?;
    copy.change(now(), change, &records)
}

async fn on_helper<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Stuck> {
    blocking(work).await.map_err(|_| {
        Stuck::Error("a worker thread panicked while working on the future replica".to_owned())
    })
}
