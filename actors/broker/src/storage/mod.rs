//! One actor for each log directory and arbiter: owns the logs of the partitions that live there.
//!
//! Appends and reads are plain calls into an owned
//! [`PartitionLog`](ottla_log::storage::PartitionLog); what takes long (opening with recovery,
//! syncs, deleting files) runs as a job on a thread that may block. A write that fails takes the
//! whole directory offline: every partition in it answers KAFKA_STORAGE_ERROR from then on, and the
//! rest of the broker serves on.

mod append;
mod damage;
mod data;
mod dir;
pub(crate) mod events;
mod follow;
mod handles;
mod jobs;
mod leaving;
mod lending;
mod lifecycle;
mod listing;
pub mod messages;
mod pace;
pub mod replies;
mod set;
mod slot;
#[cfg(test)]
pub(crate) mod slow_disk;
mod sweep;
mod write_back;

use std::collections::VecDeque;
use std::sync::Arc;

use actix::{Actor, Addr, Context};
pub use dir::{OfflineWatch, StorageDir};
pub(crate) use follow::{BeginEpoch, FollowLog, Step};
use jobs::Jobs;
pub(crate) use leaving::{LeaveLog, Leaving};
pub use listing::DirListing;
use messages::DirectoryFailed;
pub use messages::{
    AckPort, AppendLog, Attach, CloseAll, Evict, FindEpochEnd, FindOffset, HighWatermark, ListLogs,
    ListProducers, LogId, LogSize, LogSpec, MoveLogStart, ReadLog, Reconfigure, Release,
};
use ottla_log::storage::{AppendOutcome, Appending};
use ottla_runtime::{Epitaph, now, run_interval, tell};
use ottla_wire::base::{HashMap, TopicPartition};
pub use set::{AllOffline, Storage, StorageOptions, room_rules};
use slot::{Slot, Slots};

use self::events::{LogLost, LogOwner};

/// The logs of one directory on one core.
///
/// Lives on its core beside the partitions it serves. Owned by [`Storage`]; its mailbox is fed by
/// those partitions only, one message for each request they were let through; blocks only for
/// writes to the page cache. After a panic it is built anew: its partitions attach again, and
/// their logs are opened with recovery.
pub struct StorageActor {
    dir: Arc<StorageDir>,
    core: usize,
    options: StorageOptions,
    me: Option<Arc<Addr<StorageActor>>>,
    slots: Slots,
    /// Logs being opened, with a later attach for the same log if there was one.
    opening: HashMap<TopicPartition, Option<messages::Attach>>,
    /// Those of them whose partition has died and was stopped since.
    evicted: HashMap<TopicPartition, Evict>,
    jobs: Jobs,
    handles: handles::Handles,
    sweep: sweep::Sweep,
    /// Logs that went to other directories last: what was under way for them comes back here.
    moved: VecDeque<(messages::LogId, Arc<dyn LogOwner>)>,
    /// Kept from one write to the next.
    outcomes: Vec<AppendOutcome>,
    /// Reads of old records leave room for appends that go on.
    appending: Appending,
    /// The orderly stop, until every log that is lent is back.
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

    /// The directory has failed: every log is given up, everybody is told.
    fn fail(&mut self, told_by_other: bool) {
        if self.closed {
            return;
        }
        self.closed = true;
        let (slots, lent) = self.slots.drain();
        for mut slot in slots {
            slot.refuse_inbox();
            slot.partition.notify(LogLost::Failed);
        }
        for lent in lent {
            lent.partition.notify(LogLost::Failed);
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

    /// After an error: was it the directory's end?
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
        // whoever had its log here before a restart attaches again
        for partition in self.dir.attached(self.core) {
            partition.notify(LogLost::Rebuilt);
        }
        self.sweep.begin(now(), self.options.retention_check_ms);
        run_interval(ctx, sweep::PERIOD, Self::tick);
    }
}

/// Appends that wait for a sync, and everything behind them.
type Waiting = VecDeque<slot::Synced>;
