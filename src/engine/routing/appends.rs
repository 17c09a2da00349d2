//! Executes the outputs and steps of a partition's append queue.
//!
//! The queue is behind a lock rather than in the router's actor, so that an append to a local
//! leader remains one message from the caller to the partition.

use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::{FutureExt, TryFutureExt};
use ottla_broker::partition::Partitions;
use ottla_broker::partition::messages::{Append, AppendConditions};
use ottla_broker::storage::replies::AppendReply;
use ottla_client::brokers::Brokers;
use ottla_log::partition::PartitionError;
use ottla_log::storage::AppendOrigin;
use ottla_runtime::ReplyPort;
use ottla_wire::base::TopicPartition;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::actor::ActorHandle;
use super::append_queue::{AppendQueue, Attempt, Forwarded, NewAppend, Output, Step};
use super::leaders::{Leader, Leaders, PartitionId};
use super::{Router, Target, produce};
use crate::engine::EngineError;

type Waiter = ReplyPort<AppendReply>;

/// The append queue of one partition, shared by all handles of the engine.
pub(in crate::engine) struct PartitionAppends {
    partition: TopicPartition,
    id: PartitionId,
    queue: Mutex<AppendQueue<Waiter>>,
    /// Wakes the driver after an input from another task.
    input: Notify,
    leaders: Leaders,
    partitions: Arc<Partitions>,
    actor: ActorHandle,
}

impl PartitionAppends {
    pub(super) fn new(router: &Router, partition: TopicPartition, id: PartitionId) -> Self {
        Self {
            partition,
            id,
            queue: Mutex::new(AppendQueue::new()),
            input: Notify::new(),
            leaders: router.leaders.clone(),
            partitions: Arc::clone(&router.partitions),
            actor: router.actor.clone(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.lock().is_empty()
    }

    /// Whether an append would now go straight to the local partition.
    pub(in crate::engine) fn is_direct(&self) -> bool {
        let leader = self.leader();
        self.queue.lock().is_direct(leader)
    }

    /// Queues an append behind the partition's earlier ones.
    pub(in crate::engine) fn append(self: &Arc<Self>, append: NewAppend<Waiter>) {
        let leader = self.leader();
        self.on_input(|queue, out| queue.on_append(Instant::now(), leader, append, out));
    }

    fn leader(&self) -> Option<Leader> {
        self.leaders.of(self.id).ok().flatten()
    }

    /// Like [`Self::update`], from outside the driver.
    fn on_input(
        self: &Arc<Self>,
        input: impl FnOnce(&mut AppendQueue<Waiter>, &mut Vec<Output<Waiter>>),
    ) {
        let has_driver = self.update(|queue, out| {
            input(queue, out);
            queue.has_driver()
        });
        if has_driver {
            self.input.notify_one();
        }
    }

    /// Calls the state machine and executes its outputs. The lock is released first, because a
    /// message that cannot be delivered is rejected on this thread.
    fn update<T>(
        self: &Arc<Self>,
        call: impl FnOnce(&mut AppendQueue<Waiter>, &mut Vec<Output<Waiter>>) -> T,
    ) -> T {
        let mut out = Vec::new();
        let result = call(&mut self.queue.lock(), &mut out);
        for output in out {
            match output {
                Output::SendLocal(attempt) => self.send_local(attempt),
                Output::Complete { waiter, result } => waiter.send(result),
                Output::StartDriver => {
                    self.actor.tell(AppendDriver { appends: Arc::clone(self), is_done: false });
                }
            }
        }
        result
    }

    fn send_local(self: &Arc<Self>, attempt: Attempt) {
        let Attempt { id, records, acks, timeout_ms, expected_offset, .. } = attempt;
        let appends = Arc::clone(self);
        let reply = ReplyPort::new(move |reply| {
            appends.on_input(|queue, out| queue.on_local_reply(Instant::now(), id, reply, out));
        });
        let conditions = AppendConditions { expected_offset, ..AppendConditions::default() };
        let append =
            Append { records, acks, timeout_ms, origin: AppendOrigin::Client, conditions, reply };
        let missing = PartitionError::LEADER_UNKNOWN;
        self.partitions.send_to(self.id.topic_id, &self.partition, append, missing);
    }
}

/// Sent by an append queue to the router's actor: poll the queue until no append waits to be sent.
/// If it is dropped before that, the waiting appends fail.
pub(super) struct AppendDriver {
    appends: Arc<PartitionAppends>,
    is_done: bool,
}

impl Drop for AppendDriver {
    fn drop(&mut self) {
        if !self.is_done {
            self.appends.update(AppendQueue::on_driver_lost);
        }
    }
}

impl AppendDriver {
    pub(super) async fn run(mut self, connections: Rc<Brokers>) {
        while self.step(&connections).await {}
        self.is_done = true;
    }

    /// Performs the queue's next step. Returns false if there is none.
    async fn step(&self, connections: &Brokers) -> bool {
        let appends = &self.appends;
        let leader = appends.leaders.of(appends.id).unwrap_or_else(|deleted| {
            appends.update(|queue, out| queue.fail_waiting(&deleted.into(), out));
            None
        });
        let target = || Target {
            partition: appends.partition.clone(),
            id: appends.id,
            leader: leader.expect("requests are only sent to a leader"),
        };
        match appends.update(|queue, out| queue.poll(Instant::now(), leader, out)) {
            Step::Idle => return false,
            Step::Continue => tokio::task::coop::consume_budget().await,
            Step::Wait(until) => tokio::select! {
                () = appends.input.notified() => {}
                () = appends.leaders.changed(appends.id, leader) => {}
                () = sleep_until(until) => {}
            },
            Step::InitProducerId => {
                let target = target();
                let request =
                    connections.init_producer_id().map_err(super::failed_at(appends.leaders.local));
                let result = self.while_useful(&target, u64::MAX, request).await;
                appends.update(|queue, _| match result {
                    Ok(first) => queue.on_producer_id(first),
                    Err(error) => queue.on_step_failed(Instant::now(), &produce::rejection(error)),
                });
            }
            Step::FindEpochEnd(epoch) => {
                let target = target();
                let request = produce::find_epoch_end(connections, &target, epoch);
                let result = self.while_useful(&target, u64::MAX, request).await;
                appends.update(|queue, out| match result {
                    Ok(end) => queue.on_epoch_end(Instant::now(), target.leader, end, out),
                    Err(error) => queue.on_step_failed(Instant::now(), &produce::rejection(error)),
                });
            }
            Step::Forward(attempts) => self.forward(connections, &target(), &attempts).await,
        }
        true
    }

    async fn forward(&self, connections: &Brokers, target: &Target, attempts: &[Attempt]) {
        let last_id = attempts.last().expect("a round has a batch").id;
        let requests =
            join_all(attempts.iter().map(|it| produce::produce(connections, target, it))).map(Ok);
        let replies = self.while_useful(target, last_id, requests).await.unwrap_or_else(|error| {
            if error == target.timed_out() {
                connections.reset_produce(target.leader.broker);
            }
            vec![Err(produce::rejection(error)); attempts.len()]
        });
        let replies = attempts.iter().zip(replies);
        let replies = replies.map(|(attempt, reply)| Forwarded { id: attempt.id, reply }).collect();
        let leader = target.leader;
        self.appends.update(|queue, out| queue.on_forwarded(Instant::now(), leader, replies, out));
    }

    /// Awaits a request and expires appends meanwhile. Gives the request up when the leader
    /// changes, or when all appends up to `last_id` have expired.
    async fn while_useful<T>(
        &self,
        target: &Target,
        last_id: u64,
        request: impl Future<Output = Result<T, EngineError>>,
    ) -> Result<T, EngineError> {
        let appends = &self.appends;
        let mut request = std::pin::pin!(request);
        loop {
            let deadline = appends.update(|queue, out| {
                queue.expire(Instant::now(), out).filter(|_| queue.has_any_until(last_id))
            });
            let deadline = deadline.ok_or_else(|| target.timed_out())?;
            tokio::select! {
                biased;
                result = &mut request => return result,
                () = appends.leaders.changed(target.id, Some(target.leader)) => {
                    return Err(PartitionError::LEADER_UNKNOWN.into());
                }
                () = sleep_until(deadline) => {}
                // A new append may have an earlier deadline.
                () = appends.input.notified() => {}
            }
        }
    }
}
