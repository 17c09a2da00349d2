//! One actor per partition: leadership, high watermark, delayed produce replies and long polls.
//!
//! A produce arrives as [`messages::Append`], goes to the storage actor on the same arbiter and
//! comes back; the state machine decides when to reply. A fetch arrives as [`messages::Read`] and
//! is answered by the storage actor, or directly if there is nothing to read. Fetches at the end of
//! the log need no message: they use the state that the actor publishes in its `Tail`.
//!
//! A long poll (a fetch that waits for records) ends only when appends bring enough bytes, its
//! deadline passes, or its client disconnects. It then removes the watchers that it registered with
//! its partitions.

mod appends;
mod extent;
mod followed;
mod follower_sessions;
mod following;
#[cfg(test)]
mod following_tests;
mod gate;
mod handlers;
#[cfg(test)]
mod many_tests;
pub mod messages;
mod mirroring;
mod outputs;
mod partitions;
mod phase;
mod queue_limit;
mod relocating;
mod relocations;
mod saving;
mod schema_checks;
mod sessions;
mod spec;
mod stalls;
mod tail;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod tier_handle;
mod tiering;
mod traffic;
#[cfg(test)]
mod transaction_tests;
mod wait;

use std::sync::Arc;

use actix::{Actor, Addr, Context};
pub(crate) use extent::SALVAGE_REPLICA_ID;
pub(crate) use followed::FollowedPartition;
pub(crate) use follower_sessions::OpenSession;
pub(crate) use following::{
    FindReadReplicas, FollowerAbsent, FollowerFetched, FollowerRead, FollowerWatch, IsrProposals,
    PendingIsrChange, Replicate, ShrinkIsr,
};
pub(crate) use gate::ClosedGate;
use messages::{Append, OpenReply, Stop};
pub(crate) use mirroring::WriteMirrored;
use ottla_log::follower::FollowerPosition;
use ottla_log::partition::{
    DEFAULT_MAX_WAITERS, Output, PartitionMachine, ReadView, Verifications,
};
use ottla_log::storage::AppendInfo;
use ottla_runtime::{DeadlineDriver, ExitNotice, InFlight, ReplyPort, now};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset};
pub use partitions::{Partitions, Refusable};
use phase::Phase;
pub(crate) use queue_limit::{AskingLog, KeptJobs};
pub(crate) use relocating::{ReadForFutureReplica, Relocate, Relocated};
pub(crate) use relocations::{FutureClaim, FutureDir, FutureReplicaView, Relocation, Relocations};
pub(crate) use saving::LedLog;
use schema_checks::SchemaChecks;
pub use sessions::FetchSessionCache;
pub(crate) use spec::MAX_INTERNAL_SEGMENT_BYTES;
use spec::PartitionCell;
pub use spec::PartitionSpec;
pub(crate) use spec::TopicSpec;
pub(crate) use stalls::{BucketTask, Stalls};
pub(crate) use tail::{Backlog, Tail, TailRead};
pub(crate) use tier_handle::{
    FindRemoteOffset, RaiseTieredStart, ReadRemote, ReaderInbox, TierUsage, TierView, TieredLog,
};
pub(crate) use tiering::ReadLocalTier;
pub(crate) use traffic::{PartitionView, Totals};
use wait::Watcher;
pub use wait::{FetchWait, FetchWatcher, WaitOutcome};
pub(crate) use wait::{FollowerWatcher, ReadyPartitions};

use crate::storage::events::LogOwner;
use crate::storage::replies::{AppendReply, DeleteRecordsReply, ReplicateReply};
use crate::storage::{HighWatermark, StorageDir};
use crate::validation::Validation;

/// A reply that waits for the ISR.
pub(crate) enum ParkedAck {
    /// To an append with acks=all.
    Append { reply: ReplyPort<AppendReply>, info: AppendInfo, leader_epoch: LeaderEpoch },
    /// To a deletion of records.
    Delete { reply: ReplyPort<DeleteRecordsReply>, log_start: Offset },
    /// To a write of a mirror fetcher.
    Mirror { reply: ReplyPort<ReplicateReply>, position: FollowerPosition },
}

/// The actor of one partition.
///
/// Runs on the core that its name hashes to, next to the storage actor that owns its log. Owned by
/// [`Partitions`]; the mailbox holds 16,384 messages; never blocks. After a panic it restarts and
/// reattaches to its log; pending requests get a retriable error. Its cell keeps what a leader must
/// not forget: an ISR change in flight, and an expired lease.
pub struct PartitionActor {
    cell: Arc<PartitionCell>,
    core: usize,
    machine: PartitionMachine<ParkedAck, Watcher>,
    out: Vec<Output<ParkedAck, Watcher>>,
    /// The view that the cell's [`Tail`] has.
    published: Option<ReadView>,
    /// The watchers that publishing a view has taken from the [`Tail`], until they are woken.
    woken: Vec<Watcher>,
    /// Whether any of those have been woken since the last append began.
    has_woken_readers: bool,
    schema_checks: SchemaChecks,
    verifications: Verifications<Append>,
    high_watermark: Arc<HighWatermark>,
    phase: Phase,
    /// The directory in which this actor last requested its log.
    attached_dir: Arc<StorageDir>,
    /// How often this actor has requested its log. Only the reply to the last request counts.
    attach_attempt: u64,
    /// The requests that wait for the end of [`Phase::Attaching`].
    open_waiters: Vec<ReplyPort<OpenReply>>,
    /// A request to stop, which waits until the log is neither attaching nor moving.
    stop_request: Option<Stop>,
    /// Whether a change of the replicas or the minimum ISR needs an fsync that has not started.
    owes_sync: bool,
    driver: DeadlineDriver,
    proposals: IsrProposals,
    /// The last leader epoch in which the log was allowed to mark a lost tail.
    marked_epoch: Option<LeaderEpoch>,
    /// The writes of replica and mirror fetchers that the log has not applied yet.
    in_flight_actions: InFlight,
    /// The log's position after its last action, if that appended records from this epoch's leader.
    replicated: Option<(LeaderEpoch, FollowerPosition)>,
    exit_notice: ExitNotice,
}

impl PartitionActor {
    fn new(
        cell: Arc<PartitionCell>,
        local: BrokerId,
        core: usize,
        proposals: IsrProposals,
        validation: Arc<Validation>,
        exit_notice: ExitNotice,
    ) -> Self {
        // The outcome of a proposal is in the spec before the proposal is removed, so the
        // proposal must be read first.
        let isr_proposal = cell.isr_proposal.lock().clone();
        let spec = cell.spec.load();
        let leadership = spec.leadership.clone();
        let mut machine = PartitionMachine::new(local, leadership, spec.rules, DEFAULT_MAX_WAITERS);
        machine.set_elr(&spec.elr);
        if let Some(proposal) = &isr_proposal {
            machine.resume_isr_change(proposal);
        }
        let schema_checks = SchemaChecks::new(validation, spec.schemas.is_some());
        drop(spec);
        let high_watermark = Arc::clone(&cell.high_watermark);
        high_watermark.set(Offset::NONE);
        Self {
            high_watermark,
            attached_dir: cell.dir.load_full(),
            cell,
            core,
            machine,
            out: Vec::new(),
            published: None,
            woken: Vec::new(),
            has_woken_readers: false,
            schema_checks,
            verifications: Verifications::default(),
            phase: Phase::Attaching,
            attach_attempt: 0,
            open_waiters: Vec::new(),
            stop_request: None,
            owes_sync: false,
            driver: DeadlineDriver::new(),
            proposals,
            marked_epoch: None,
            in_flight_actions: InFlight::default(),
            replicated: None,
            exit_notice,
        }
    }
}

impl Drop for PartitionActor {
    /// Sends all fetches to the route again, which refuses them until there is a successor.
    fn drop(&mut self) {
        self.cell.tail.publish(None, None, &mut self.woken);
        self.wake_tail_watchers();
    }
}

impl LogOwner for Addr<PartitionActor> {}

impl Actor for PartitionActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.attach(ctx);
    }
}

/// The timer callback: lets the state machine expire waiting requests. Requests that still wait
/// when the partition stops get an error when their reply ports are dropped.
fn deadline(partition: &mut PartitionActor, ctx: &mut Context<PartitionActor>) {
    partition.driver.fired();
    partition.cell.tail.drop_copy();
    partition.machine.on_tick(now(), &mut partition.out);
    partition.run(ctx);
}
