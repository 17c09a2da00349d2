//! Partitions with several replicas: what their leader is asked by followers, and how a follower
//! takes over what it has fetched.

use std::sync::Arc;

use actix::{AsyncContext, Context, Handler, Message};
use ottla_log::partition::{InSync, ReadRequest};
use ottla_metadata::InSyncChange;
use ottla_runtime::{ReplyPort, now, tell};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::PartitionActor;
use super::messages::Read;
use super::wait::{FollowerWatcher, Watcher};
use crate::storage::events::LogFollowed;
use crate::storage::replies::{ReadReply, ReplicateReply};
use crate::storage::{BeginEpoch, FollowLog, Step};

/// Request handler → partition, offer: as [`Read`], for the broker `replica`, which has everything
/// before the offset that it asks for.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FollowerRead {
    pub(crate) replica: BrokerId,
    /// The epoch of its registration; none before it has one.
    pub(crate) broker_epoch: Option<i64>,
    pub(crate) request: ReadRequest,
    pub(crate) max_bytes: u32,
    pub(crate) reply: ReplyPort<ReadReply>,
}

/// Request handler → partition, offer: tell this follower when the log ends behind `seen`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FollowerWatch {
    pub(crate) seen: Offset,
    /// When it is dropped at the latest, in monotonic milliseconds.
    pub(crate) deadline_ms: u64,
    pub(crate) watcher: FollowerWatcher,
}

/// Partition → itself, tell: a follower has what the leader of `epoch` has, up to `end`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FollowerHas {
    replica: BrokerId,
    broker_epoch: Option<i64>,
    epoch: LeaderEpoch,
    end: Offset,
}

/// This broker's clock → partition, tell: followers that have lagged for so many milliseconds are
/// to be waited for no longer.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct LeaveBehind(pub(crate) u64);

/// This broker's clock → partition, tell: a follower has stopped fetching.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FollowerAbsent(pub(crate) BrokerId);

/// This broker's clock → partition, tell: whether another broker may lead by now.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Doubt(pub(crate) bool);

/// Replica fetcher → partition, offer; answered when it is done and, where the topic's settings ask
/// for it, on disk.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Replicate {
    /// The epoch of the leader that it came from.
    pub(crate) epoch: LeaderEpoch,
    pub(crate) step: Step,
    /// What the leader says is committed; -1 if it does not say.
    pub(crate) committed: Offset,
    /// Where the leader's log begins; -1 if it does not say.
    pub(crate) leader_start: Offset,
    pub(crate) reply: ReplyPort<ReplicateReply>,
}

/// A leader wants other in-sync replicas.
#[derive(Clone, Debug)]
pub(crate) struct Proposal {
    pub(crate) partition: TopicPartition,
    pub(crate) change: InSyncChange,
}

/// Who takes proposals → partition, tell: the controller has answered what was proposed in `epoch`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ProposalAnswered(pub(crate) LeaderEpoch);

/// Where the partitions of a broker put their proposals: at most one each at a time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Proposals(Arc<Mutex<Option<mpsc::UnboundedSender<Proposal>>>>);

impl Proposals {
    /// From here on they can be taken.
    pub(crate) fn open(&self) -> mpsc::UnboundedReceiver<Proposal> {
        let (sender, receiver) = mpsc::unbounded_channel();
        *self.0.lock() = Some(sender);
        receiver
    }

    pub(crate) fn put(&self, proposal: Proposal) -> bool {
        self.0.lock().as_ref().is_some_and(|taker| taker.send(proposal).is_ok())
    }
}

impl Handler<FollowerRead> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: FollowerRead, ctx: &mut Context<Self>) {
        let FollowerRead { replica, broker_epoch, request, max_bytes, reply } = msg;
        let (me, epoch, end) = (ctx.address(), self.machine.leader_epoch(), request.fetch_offset);
        // only storage knows whether the follower's history is this log's
        let reply = ReplyPort::new(move |answer: ReadReply| {
            if answer.as_ref().is_ok_and(|read| read.diverging.is_none()) {
                tell(&me, FollowerHas { replica, broker_epoch, epoch, end });
            }
            reply.send(answer);
        });
        self.handle(Read { request, max_bytes, reply }, ctx);
    }
}

impl Handler<FollowerHas> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: FollowerHas, ctx: &mut Context<Self>) {
        if msg.epoch != self.machine.leader_epoch() {
            return;
        }
        self.machine.on_follower_asks(now(), msg.replica, msg.end, &mut self.out);
        let change = msg.broker_epoch.and_then(|_| self.machine.propose_in_sync(msg.replica));
        self.propose(change, msg.broker_epoch);
        self.run(ctx);
    }
}

impl Handler<LeaveBehind> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: LeaveBehind, ctx: &mut Context<Self>) {
        // nobody lags for want of what nobody has
        self.begin_epoch(true);
        let change = self.machine.propose_without_lagging(now(), msg.0);
        self.propose(change, None);
        self.run(ctx);
    }
}

impl Handler<FollowerAbsent> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: FollowerAbsent, ctx: &mut Context<Self>) {
        let change = self.machine.propose_without_absent(msg.0);
        self.propose(change, None);
        self.run(ctx);
    }
}

impl Handler<Doubt> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: Doubt, ctx: &mut Context<Self>) {
        self.machine.on_doubt(msg.0, &mut self.out);
        self.run(ctx);
    }
}

impl Handler<FollowerWatch> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: FollowerWatch, ctx: &mut Context<Self>) {
        let FollowerWatch { seen, deadline_ms, watcher } = msg;
        let (request, watcher) = (watcher.id(), Watcher::Follower(watcher));
        self.machine.on_watch_end(seen, deadline_ms, request, watcher, &mut self.out);
        self.run(ctx);
    }
}

impl Handler<ProposalAnswered> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: ProposalAnswered, ctx: &mut Context<Self>) {
        self.machine.on_proposal_answered(msg.0, &mut self.out);
        self.run(ctx);
    }
}

impl Handler<Replicate> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: Replicate, _: &mut Context<Self>) {
        let Replicate { epoch, step, committed, leader_start, reply } = msg;
        match self.machine.check_following(epoch).and_then(|()| self.log()) {
            Ok(_) => {
                if let Step::Append(batches) = &step {
                    self.cell.traffic.followed(batches.len());
                }
                let under_way = Arc::clone(&self.steps);
                let reply = ReplyPort::new(move |answer| {
                    drop(under_way);
                    reply.send(answer);
                });
                self.tell_log(move |log| FollowLog {
                    log,
                    epoch,
                    step,
                    committed,
                    leader_start,
                    reply,
                });
            }
            Err(refusal) => reply.send(Err(refusal)),
        }
    }
}

impl Handler<LogFollowed> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: LogFollowed, ctx: &mut Context<Self>) {
        let LogFollowed { epoch, log_start, committed, result, reply } = msg;
        // what was written is there, though this broker may lead by now
        let result = result.and_then(|standing| {
            self.machine.check_following(epoch)?;
            let bounds = (log_start, standing.end);
            self.machine.on_followed(bounds, committed, &mut self.out);
            Ok(standing)
        });
        self.run(ctx);
        reply.send(result);
    }
}

impl PartitionActor {
    /// Asks the controller for other in-sync replicas.
    fn propose(&mut self, change: Option<InSync>, joining_epoch: Option<i64>) {
        let Some(change) = change else { return };
        let spec = self.cell.spec.load();
        let epoch = self.machine.leader_epoch();
        let partition = spec.partition.clone();
        let change = InSyncChange {
            topic_id: spec.topic_id,
            partition: partition.partition,
            leader_epoch: epoch,
            from: change.from,
            to: change.to,
            joining_epoch,
        };
        if !self.proposals.put(Proposal { partition, change }) {
            self.machine.on_proposal_answered(epoch, &mut self.out);
        }
    }

    /// What this broker writes from now on is of its epoch, if others follow it. A broker that has
    /// just started may only believe that it leads: it `writes` once the cluster has said so.
    pub(super) fn begin_epoch(&mut self, writes: bool) {
        let has_others = self.cell.spec.load().leadership.replicas.len() > 1;
        if has_others && self.machine.serves() && self.log().is_ok() {
            let epoch = self.machine.leader_epoch();
            let writes = writes && self.machine.admit(1).is_ok();
            self.tell_log(move |log| BeginEpoch { log, epoch, writes });
        }
    }
}
