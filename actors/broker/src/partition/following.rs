//! Replication: how a leader serves its followers and maintains the ISR, and how a follower applies
//! what it has fetched.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use actix::{AsyncContext, Context, Handler, Message};
use ottla_log::follower::{FollowerAction, FollowerPosition, LogCommand};
use ottla_log::partition::{
    IsrProposal, LongPoll, PartitionError, ReadPlan, ReadRequest, ReplicaProgress,
};
use ottla_metadata::IsrChange;
use ottla_runtime::{ReplyPort, monotonic_ms, now, tell};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::messages::Read;
use super::wait::{FollowerWatcher, Watcher};
use super::{PartitionActor, PartitionSpec, TailRead};
use crate::storage::events::LogFollowed;
use crate::storage::replies::{ReadReply, ReplicateReply};
use crate::storage::{BeginEpoch, FollowLog};

/// Sent by a request handler to the partition actor: like [`Read`], from the follower `replica`.
/// Its fetch offset shows that it has all earlier records.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FollowerRead {
    pub(crate) replica: BrokerId,
    /// The follower's broker epoch; `None` until it is registered.
    pub(crate) broker_epoch: Option<i64>,
    /// The follower's log start offset; -1 if it does not report one.
    pub(crate) log_start: Offset,
    pub(crate) request: ReadRequest,
    /// `None` if the response has no room for records, so that the log is not read for them.
    pub(crate) max_bytes: Option<u32>,
    pub(crate) reply: ReplyPort<ReadReply>,
}

/// Sent by a request handler to the partition actor: notify this follower when the log's offsets
/// are no longer `seen`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FollowerWatch {
    /// The log start offset and log end offset, as of the follower's last read.
    pub(crate) seen: Range<Offset>,
    /// The deadline at which the watcher is dropped, in monotonic milliseconds.
    pub(crate) deadline_ms: u64,
    pub(crate) watcher: FollowerWatcher,
}

/// Sent to the partition actor by a request handler, or by itself after a [`FollowerRead`]: a
/// follower's log matches that of the leader of `epoch` up to `end`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FollowerFetched {
    pub(crate) replica: BrokerId,
    pub(crate) broker_epoch: Option<i64>,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) log_start: Offset,
    pub(crate) end: Offset,
    /// The leader's log end offset at the time of the read.
    pub(crate) leader_end: Offset,
}

/// Sent by a request handler to the partition actor: reply with the followers that can serve a
/// consumer at `offset`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FindReadReplicas {
    pub(crate) offset: Offset,
    pub(crate) reply: ReplyPort<Result<Vec<BrokerId>, PartitionError>>,
}

/// Sent by a periodic task of the broker to the partition actor: remove followers that have lagged
/// for this many milliseconds from the ISR.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ShrinkIsr(pub(crate) u64);

/// Sent by a periodic task of the broker to the partition actor: a follower has stopped fetching.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FollowerAbsent(pub(crate) BrokerId);

/// Sent by a periodic task of the broker to the partition actor: the metadata lease has expired, so
/// another broker may be the leader, or it was renewed.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct LeaseChanged;

/// Sent by a replica fetcher to the partition actor: apply a command, such as an append or a
/// truncation, to this follower's log. Replies when it is done and, if the topic's flush settings
/// require it, fsynced.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Replicate {
    pub(crate) command: LogCommand,
    pub(crate) reply: ReplyPort<ReplicateReply>,
}

/// An ISR change that a leader proposes to the controller.
#[derive(Clone, Debug)]
pub(crate) struct PendingIsrChange {
    pub(crate) partition: TopicPartition,
    pub(crate) change: IsrChange,
}

/// Sent by the task that sends ISR proposals to the partition actor: the controller has responded
/// to the ISR change proposed in this leader epoch.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct IsrProposalCompleted(pub(crate) LeaderEpoch);

/// The queue of ISR proposals from this broker's partitions; at most one per partition at a time.
#[derive(Clone, Debug, Default)]
pub(crate) struct IsrProposals(Arc<Mutex<Option<mpsc::UnboundedSender<PendingIsrChange>>>>);

impl IsrProposals {
    /// Opens the queue and returns its receiver.
    pub(crate) fn open(&self) -> mpsc::UnboundedReceiver<PendingIsrChange> {
        let (sender, receiver) = mpsc::unbounded_channel();
        *self.0.lock() = Some(sender);
        receiver
    }

    pub(crate) fn put(&self, proposal: PendingIsrChange) -> bool {
        self.0.lock().as_ref().is_some_and(|sender| sender.send(proposal).is_ok())
    }
}

impl Handler<FollowerRead> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: FollowerRead, ctx: &mut Context<Self>) {
        let FollowerRead { replica, broker_epoch, log_start, request, max_bytes, reply } = msg;
        if let Err(refusal) =
            self.machine.check_follower_not_ahead(replica, &request, &mut self.out)
        {
            self.run(ctx);
            return reply.send(Err(refusal));
        }
        let (epoch, end) = (self.machine.leader_epoch(), request.fetch_offset);
        let (checks_only, max_bytes) = (max_bytes.is_none(), max_bytes.unwrap_or(0));
        let leader_end = self.machine.bounds().log_end;
        let fetched = FollowerFetched { replica, broker_epoch, epoch, log_start, end, leader_end };
        let checks_start = self.machine.must_check_log_start(replica, log_start);
        let read = TailRead { request, max_bytes, allows_follower: false, now_ms: monotonic_ms() };
        if !checks_start && let Some(outcome) = self.cell.tail.read(&read) {
            self.handle(fetched, ctx);
            return reply.send(Ok(outcome));
        }
        // Only the storage actor can tell whether the follower's log diverges from this one, so
        // count the follower's progress only after the read has replied.
        let me = ctx.address();
        let reply = ReplyPort::new(move |response: ReadReply| {
            let is_prefix = match &response {
                Ok(read) => read.diverging.is_none(),
                // A read meets damage only after it has compared the leader epochs.
                Err(error) => matches!(error, PartitionError::Damaged { .. }),
            };
            if is_prefix {
                tell(&me, fetched);
            }
            reply.send(response);
        });
        match self.machine.plan_read(&request) {
            Ok(plan) if plan.lookup || checks_start => {
                let follower_start = if checks_start { log_start } else { Offset::NONE };
                let limit = if checks_only { plan.limit.min(end) } else { plan.limit };
                let plan =
                    ReadPlan { is_follower: true, follower_start, limit, checks_only, ..plan };
                self.read_log(end, request.last_fetched_epoch, max_bytes, plan, reply);
            }
            _ => self.handle(Read { request, max_bytes, allows_follower: false, reply }, ctx),
        }
    }
}

impl Handler<FollowerFetched> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: FollowerFetched, ctx: &mut Context<Self>) {
        if msg.epoch != self.machine.leader_epoch() {
            return;
        }
        // Followers are served only after registration, so the leadership is confirmed. If the log
        // lost its tail, they cannot join the ISR until a batch marks the lost offsets.
        if self.marked_epoch != Some(msg.epoch) {
            self.begin_epoch(true);
        }
        self.machine.on_follower_log_start(msg.replica, msg.log_start, &mut self.out);
        self.machine.on_follower_fetch(now(), msg.replica, msg.end..msg.leader_end, &mut self.out);
        if let Some(broker_epoch) = msg.broker_epoch {
            self.machine.maybe_expand_isr(msg.replica, broker_epoch, &mut self.out);
        }
        self.run(ctx);
    }
}

impl Handler<FindReadReplicas> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: FindReadReplicas, _: &mut Context<Self>) {
        msg.reply.send(Ok(self.machine.followers_with_offset(msg.offset)));
    }
}

impl Handler<ShrinkIsr> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: ShrinkIsr, ctx: &mut Context<Self>) {
        // If the log lost its tail, first write the batch that marks the lost offsets. Without it
        // no follower can reach the log end offset, and all would seem to lag.
        self.begin_epoch(true);
        self.machine.maybe_shrink_isr(now(), msg.0, &mut self.out);
        self.run(ctx);
    }
}

impl Handler<FollowerAbsent> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: FollowerAbsent, ctx: &mut Context<Self>) {
        self.machine.maybe_remove_stalled_follower(msg.0, &mut self.out);
        self.run(ctx);
    }
}

impl PartitionActor {
    /// Tells the state machine whether the broker has its lease. A new leadership does not show
    /// that: a broker that catches up with the metadata applies outdated ones on the way.
    pub(super) fn check_lease(&mut self) {
        let is_expired = self.cell.is_lease_expired.load(Ordering::SeqCst);
        self.machine.set_lease_expired(is_expired, &mut self.out);
    }
}

impl Handler<LeaseChanged> for PartitionActor {
    type Result = ();

    fn handle(&mut self, _: LeaseChanged, ctx: &mut Context<Self>) {
        self.check_lease();
        self.run(ctx);
    }
}

impl Handler<FollowerWatch> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: FollowerWatch, ctx: &mut Context<Self>) {
        let FollowerWatch { seen, deadline_ms, watcher } = msg;
        let Err(watcher) = self.cell.tail.watch_end(&seen, watcher) else { return };
        if seen.start != self.machine.bounds().log_start {
            // A DeleteRecords request may wait for the follower to learn the new offset.
            return drop(watcher);
        }
        let (seen, request, watcher) = (seen.end, watcher.id(), Watcher::Follower(watcher));
        self.machine.on_watch_end(LongPoll { seen, deadline_ms, request, watcher }, &mut self.out);
        self.run(ctx);
    }
}

impl Handler<IsrProposalCompleted> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: IsrProposalCompleted, ctx: &mut Context<Self>) {
        self.machine.on_isr_response(msg.0, &mut self.out);
        self.run(ctx);
    }
}

impl Handler<Replicate> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: Replicate, ctx: &mut Context<Self>) {
        let Replicate { command, reply } = msg;
        let unchanged = self.position_if_unchanged_by(&command);
        let LogCommand { late_writes_start, dropped_end, .. } = command;
        let LogCommand { topic_id, epoch, action, committed, leader_start, expired, .. } = command;
        // The topic may have been re-created since the fetch, and leader epochs restart with it.
        if topic_id != self.cell.topic_id {
            return reply.send(Err(PartitionError::UnknownTopicId));
        }
        match self.machine.check_following(epoch).and_then(|()| self.log()) {
            Ok(_) if let Some(position) = unchanged => {
                let (log_start, log_end) = (position.start, position.end);
                let progress = ReplicaProgress { log_start, log_end, committed };
                self.machine.on_replicated(progress, &mut self.out);
                self.run(ctx);
                reply.send(Ok(position));
            }
            Ok(_) => {
                self.replicated = None;
                if let FollowerAction::Append(batches) = &action {
                    self.cell.traffic.replicated(batches.len());
                }
                let in_flight = self.in_flight_actions.begin();
                let reply = ReplyPort::new(move |response| {
                    drop(in_flight);
                    reply.send(response);
                });
                let PartitionSpec { is_stale_from_kafka, is_adding, .. } = **self.cell.spec.load();
                let is_mirrored = self.machine.is_mirrored();
                self.tell_log(move |log| FollowLog {
                    log,
                    epoch,
                    action,
                    committed,
                    leader_start,
                    expired,
                    late_writes_start,
                    dropped_end,
                    is_stale_from_kafka,
                    is_adding,
                    is_mirrored,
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
        let LogFollowed {
            epoch, committed, unstable, position, has_pending, result, reply, ..
        } = msg;
        self.machine.set_unstable_offsets(unstable);
        if let Some(bytes) = msg.mirrored_bytes.filter(|_| self.machine.serves()) {
            self.mirrored(position, bytes, result, reply);
            return self.run(ctx);
        }
        let result = result.and_then(|()| self.machine.check_following(epoch));
        let has_grown = result.is_ok() && position.end > self.machine.bounds().log_end;
        let is_fetched = has_grown && committed != Offset::NONE;
        self.replicated = (is_fetched && !has_pending).then_some((epoch, position));
        // The bounds must follow the log even if the leader has changed meanwhile, because a later
        // promotion starts from them. A promotion since the action has attached to the log again.
        if self.machine.accepts_replicated() {
            let committed = if result.is_ok() { committed } else { Offset::NONE };
            let progress =
                ReplicaProgress { log_start: position.start, log_end: position.end, committed };
            self.machine.on_replicated(progress, &mut self.out);
        }
        self.run(ctx);
        reply.send(result.map(|()| position));
    }
}

impl PartitionActor {
    /// The log's position, if `command` carries only a high watermark. One such command follows
    /// most batches, and it need not visit the storage actor.
    fn position_if_unchanged_by(&self, command: &LogCommand) -> Option<FollowerPosition> {
        let (epoch, position) = self.replicated?;
        let bounds = self.machine.bounds();
        let is_current = epoch == command.epoch
            && (position.start, position.end) == (bounds.log_start, bounds.log_end)
            && self.in_flight_actions.is_empty();
        let is_empty = matches!(&command.action, FollowerAction::Append(it) if it.is_empty());
        (is_current && is_empty && command.leader_start <= position.start).then_some(position)
    }

    /// Proposes an ISR change to the controller.
    pub(super) fn propose_isr_change(&mut self, proposal: IsrProposal) {
        *self.cell.isr_proposal.lock() = Some(proposal.clone());
        let IsrProposal { leader_epoch, from, to, joining_epoch } = proposal;
        let spec = self.cell.spec.load();
        let partition = spec.partition.clone();
        if to.is_empty() {
            tracing::error!(
                %partition,
                "resigning as leader: a follower has records that this log has lost"
            );
        }
        let change = IsrChange {
            topic_id: spec.topic_id,
            partition: partition.partition,
            leader_epoch,
            from,
            to,
            joining_epoch,
        };
        if !self.proposals.put(PendingIsrChange { partition, change }) {
            *self.cell.isr_proposal.lock() = None;
            self.machine.on_isr_response(leader_epoch, &mut self.out);
        }
    }

    /// Starts this broker's leader epoch in the log. `writes`
    /// allows the log to append a batch that marks a lost log tail. Callers set it only once the
    /// cluster has confirmed the leadership, because a broker that has just started may have stale
    /// metadata.
    pub(super) fn begin_epoch(&mut self, writes: bool) {
        if self.machine.serves() && self.log().is_ok() {
            let epoch = self.machine.leader_epoch();
            let writes = writes && self.machine.admit(1).is_ok();
            self.marked_epoch = writes.then_some(epoch);
            let is_replicated = self.cell.spec.load().leadership.is_replicated();
            let is_mirrored = self.machine.is_mirrored();
            self.tell_log(move |log| BeginEpoch { log, epoch, is_replicated, is_mirrored, writes });
        }
    }
}
