//! One storage actor per log directory and arbiter, which owns the logs of the partitions there.
//!
//! Appends and reads are plain calls into an owned
//! [`PartitionLog`](ottla_log::storage::PartitionLog). Slow work (opening with recovery, fsyncs,
//! deleting files) runs as a `Job` on a worker thread, which may block. A failed write takes the
//! whole directory offline: every partition in it answers KAFKA_STORAGE_ERROR from then on, and the
//! rest of the broker keeps serving.
//!
//! Work that cannot run at once waits in its log's queue (`ops.rs`). A leader's log is flushed
//! after every write, through the directory's journal if that is small (`flush.rs`). While the disk
//! is slow (`disk_latency.rs`), logs are handed to worker threads for their writes ("offloaded",
//! `offload.rs`). After the storage actor panics, an offloaded log is not reopened before its
//! worker is done with it.
//!
//! Only a real I/O failure takes a directory offline (see `ErrorClass`). On a full disk, appends
//! fail with a retriable error and leave nothing behind, while the broker's own writes use the
//! space that a reserve file has set aside. A shortage of file descriptors, memory or threads is
//! transient: worker threads wait until it is over, and the actors reject the requests that they
//! cannot serve now.

mod append;
mod checkpoint;
mod cleaning;
mod commit_evidence;
mod corruption;
mod damaged_logs;
mod data;
mod dir;
mod disk_latency;
pub(crate) mod events;
mod extent;
mod flush;
mod follow;
mod group_commit;
mod handles;
mod in_doubt;
mod jobs;
mod journal;
mod leader_clocks;
mod lifecycle;
mod listing;
mod lookup;
pub mod messages;
mod offload;
mod ops;
mod read_ahead;
mod repair;
mod replace;
pub mod replies;
mod room;
mod saving;
mod set;
mod slot;
#[cfg(test)]
pub(crate) mod slow_disk;
mod swap;
mod sweep;
mod tiering;
mod verification;
mod write_back;

use std::collections::VecDeque;
use std::sync::Arc;

use actix::{Actor, Addr, Context};
pub(crate) use cleaning::{AssessLogs, ListCompactedLogs, PlanCleaning};
pub(crate) use damaged_logs::{DamagedLog, DamagedLogs};
pub(crate) use dir::{OfflineWatch, StorageDir};
pub(crate) use extent::{ExtentReply, FindExtent};
pub(crate) use follow::{BeginEpoch, FollowLog};
pub(crate) use in_doubt::{FindInDoubt, InDoubtReply};
use jobs::Jobs;
pub(crate) use leader_clocks::LeaderClocks;
pub use listing::DirListing;
use messages::DirectoryFailed;
pub use messages::LogSize;
pub(crate) use messages::{
    AckPort, AppendLog, Attach, CloseAll, Evict, FindBoundaries, FindEpochEnd, FindOffset,
    HighWatermark, ListLogs, ListProducers, LogId, LogSpec, MoveLogStart, ReadLog, Reconfigure,
    Release, SyncLog,
};
use ottla_log::storage::{AppendActivity, AppendOutcome};
use ottla_runtime::{ExitNotice, InFlight, now, pause_until, run_interval, tell};
use ottla_wire::base::{HashMap, TopicPartition};
pub(crate) use repair::{Install, RepairLog, RepairStep};
pub(crate) use replace::{CleaningPause, ReplaceSegments};
pub(crate) use saving::{LogSummary, QueryForUpload, UploadQuery};
pub(crate) use set::StorageOptions;
pub use set::{Storage, free_space_rules};
use slot::{Slot, Slots};
pub(crate) use swap::{PendingSwap, SwapLog};
pub(crate) use sweep::QueuesAnswered;
pub(crate) use tiering::{FindLocalTier, LocalTierReply};

use self::events::{LogLost, LogOwner};

/// The logs of one directory on one core.
///
/// Runs on the same core as the partitions it serves. Owned by [`Storage`]. Only those partitions
/// feed its mailbox, one message per admitted request. Blocks only for writes to the page cache.
/// After a panic it restarts and waits for the jobs that are still running. Then its partitions
/// attach again, and their logs are opened with recovery.
pub(crate) struct StorageActor {
    dir: Arc<StorageDir>,
    core: usize,
    options: StorageOptions,
    me: Option<Arc<Addr<StorageActor>>>,
    slots: Slots,
    /// The logs being opened, each with any later attach request for the same log.
    opening: HashMap<TopicPartition, Option<messages::Attach>>,
    /// The logs being opened whose partition has since died and been stopped.
    evicted: HashMap<TopicPartition, Evict>,
    jobs: Jobs,
    steps: lookup::Steps,
    handles: handles::Handles,
    sweep: sweep::Sweep,
    /// The logs that most recently moved to other directories, with their partition actors. Work
    /// that was in flight for such a log still returns to this actor, which must redirect it.
    moved: VecDeque<(messages::LogId, Arc<dyn LogOwner>)>,
    /// A scratch buffer, reused between writes.
    outcomes: Vec<AppendOutcome>,
    /// Tracks recent appends, so that reads of data that is not in the page cache can be throttled
    /// in favor of appends.
    appending: AppendActivity,
    read_ahead: read_ahead::ReadAhead,
    verifier: verification::Verifier,
    /// The number of logs whose segments worker threads are replacing.
    replacing: usize,
    /// A pending clean shutdown, deferred until worker threads have returned every log that was
    /// offloaded to them and finished every replacement.
    close_later: Option<CloseAll>,
    closed: bool,
    _exit_notice: ExitNotice,
}

impl StorageActor {
    fn new(
        dir: Arc<StorageDir>,
        core: usize,
        options: StorageOptions,
        running_jobs: InFlight,
        exit_notice: ExitNotice,
    ) -> Self {
        Self {
            dir,
            core,
            options,
            me: None,
            slots: Slots::default(),
            opening: HashMap::default(),
            evicted: HashMap::default(),
            jobs: Jobs::new(options.recovery_threads, running_jobs),
            steps: lookup::Steps::default(),
            handles: handles::Handles::new(options.open_files),
            sweep: sweep::Sweep::new(),
            moved: VecDeque::new(),
            outcomes: Vec::new(),
            appending: AppendActivity::default(),
            read_ahead: read_ahead::ReadAhead::default(),
            verifier: verification::Verifier::default(),
            replacing: 0,
            close_later: None,
            closed: false,
            _exit_notice: exit_notice,
        }
    }

    /// Handles a failed directory: drops every log and notifies the partitions and the other
    /// storage actors.
    fn fail(&mut self, notified_by_peer: bool) {
        if self.closed {
            return;
        }
        self.closed = true;
        self.read_ahead = read_ahead::ReadAhead::default();
        let (slots, offloaded) = self.slots.drain();
        for mut slot in slots {
            slot.reject_inbox();
            slot.partition.notify(LogLost::Failed);
        }
        for offloaded in offloaded {
            offloaded.partition.notify(LogLost::Failed);
        }
        self.fail_orphans();
        if let Some(CloseAll(reply)) = self.close_later.take() {
            reply.send(Some(false));
        }
        if !notified_by_peer {
            self.dir.notify_offline();
            for other in self.dir.others(self.core) {
                tell(&other, DirectoryFailed);
            }
        }
    }

    /// Checks after an error whether the directory has gone offline.
    fn check_health(&mut self) {
        if self.dir.log_dir().health().is_offline() {
            self.fail(false);
        }
    }
}

impl Actor for StorageActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.me = self.dir.storage(self.core);
        // Partitions that were attached before a restart must attach again.
        for partition in self.dir.attached(self.core) {
            partition.notify(LogLost::Reattach);
        }
        self.sweep.begin(now(), self.options.first_retention_check_ms());
        run_interval(ctx, sweep::PERIOD, Self::tick);
        // A worker thread may still be recovering or closing a log for a predecessor.
        pause_until(ctx, self.jobs.unclaimed_done(), |_, _| {});
    }
}

/// The replies that wait for an fsync, and all replies queued behind them.
type Waiting = VecDeque<slot::PendingReply>;
