//! One storage actor per log directory and arbiter, which owns the logs of the partitions there.
//!
//! Appends and reads are plain calls into an owned
//! [`PartitionLog`](ottla_core::storage::PartitionLog); slow operations (opening with recovery,
//! fsyncs, deleting files) run as jobs on worker threads. A failed write takes the whole directory
//! offline: its partitions then return KAFKA_STORAGE_ERROR, and the rest of the broker keeps
//! serving.

mod append;
mod damage;
mod data;
mod dir;
mod follow;
mod handles;
mod jobs;
mod leaving;
mod lending;
mod lifecycle;
mod listing;
pub mod messages;
mod pace;
mod set;
mod slot;
#[cfg(test)]
pub(crate) mod slow_disk;
mod sweep;
mod write_back;

use crate::partition::PartitionActor;
use std::collections::VecDeque;
use std::sync::Arc;

use actix::{Actor, Addr, Context};
use ottla_core::base::{HashMap, TopicPartition};
use ottla_core::storage::{AppendOutcome, Appending};

use crate::partition::messages::LogLost;
use crate::runtime::{Epitaph, now, run_interval, tell};
use jobs::Jobs;
use messages::DirectoryFailed;
use slot::{Slot, Slots};

pub use dir::{OfflineWatch, StorageDir};
pub(crate) use follow::{BeginEpoch, FollowLog};
pub(crate) use leaving::{LeaveLog, Leaving};
pub use listing::DirListing;
pub use messages::{
    AckPort, AppendLog, Attach, CloseAll, Evict, FindEpochEnd, FindOffset, HighWatermark, ListLogs,
    ListProducers, LogId, LogSize, LogSpec, MoveLogStart, ReadLog, Reconfigure, Release,
};
pub use set::{AllOffline, Storage, StorageOptions, room_rules};

/// The logs of one directory on one core.
///
/// Runs on the same core as the partitions it serves. Owned by [`Storage`]. Only those partitions
/// feed its mailbox, one message per admitted request. Blocks only for writes to the page cache.
/// After a panic it restarts: its partitions attach again, and their logs are opened with recovery.
pub struct StorageActor {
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
    handles: handles::Handles,
    sweep: sweep::Sweep,
    /// The logs that most recently moved to other directories; their in-flight work still returns
    /// here.
    moved: VecDeque<(messages::LogId, Arc<Addr<PartitionActor>>)>,
    /// A scratch buffer, reused between writes.
    outcomes: Vec<AppendOutcome>,
    /// Tracks recent appends, so that cold reads can yield to them.
    appending: Appending,
    /// A pending clean shutdown, deferred until every offloaded log is back.
    close_later: Option<CloseAll>,
    closed: bool,
    _epitaph: Epitaph,
}

impl StorageActor {
    fn new(dir: Arc<StorageDir>, core: usize, options: StorageOptions, epitaph: Epitaph) -> Self {
        Self {
            dir,
            core,
            options,
            me: None,
            slots: Slots::default(),
            opening: HashMap::default(),
            evicted: HashMap::default(),
            jobs: Jobs::new(options.recovery_threads),
            handles: handles::Handles::new(options.open_files),
            sweep: sweep::Sweep::new(),
            moved: VecDeque::new(),
            outcomes: Vec::new(),
            appending: Appending::default(),
            close_later: None,
            closed: false,
            _epitaph: epitaph,
        }
    }

    /// Handles a failed directory: drops every log and notifies the partitions and the other
    /// storage actors.
    fn fail(&mut self, told_by_other: bool) {
        if self.closed {
            return;
        }
        self.closed = true;
        let (slots, lent) = self.slots.drain();
        for mut slot in slots {
            slot.refuse_inbox();
            tell(&slot.partition, LogLost::Failed);
        }
        for lent in lent {
            tell(&lent.partition, LogLost::Failed);
            lent.refuse(self);
        }
        if let Some(CloseAll(reply)) = self.close_later.take() {
            reply.send(Some(false));
        }
        if !told_by_other {
            self.dir.failed();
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
            tell(&partition, LogLost::Rebuilt);
        }
        self.sweep.begin(now(), self.options.retention_check_ms);
        run_interval(ctx, sweep::PERIOD, Self::tick);
    }
}

/// The replies that wait for an fsync, and all replies queued behind them.
type Waiting = VecDeque<slot::Synced>;
