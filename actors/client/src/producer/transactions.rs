//! The transactional side of the producer actor. It connects the `Transactor` state machine to the
//! accumulator, sends its requests, and replies to the handle.

use std::rc::Rc;

use actix::{AsyncContext, Context, Handler, Message};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::InitProducerIdRequest;
use ottla_runtime::{monotonic_ms, tell};
use ottla_wire::base::Tick;
use tokio::sync::oneshot;

use super::{ProducerActor, Waiter};
use crate::ClientError;
use crate::cluster::{Cluster, Route};
use crate::machine::accumulator::{AccumulatorConfig, Output, Outputs, ProduceError};
use crate::machine::transactor::{
    Goal, GroupOffsets, Request, Response, TransactionCause, TransactionConfig, TransactionError,
    Transactor,
};

/// The error of a record that is not sent because its transaction cannot be committed.
const ABORTED: ProduceError = ProduceError::Refused(ResponseError::TransactionAbortable);

type Reply = oneshot::Sender<Result<(), TransactionError>>;

/// Sent by a `TransactionalProducer`. The reply comes when the command has taken effect, or after
/// `max.block.ms`.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Transact {
    pub(super) command: Command,
    pub(super) reply: Option<Reply>,
}

pub(super) enum Command {
    AwaitReady,
    Renew,
    SendOffsets(GroupOffsets),
    Commit,
    AwaitCommit,
    Abort,
    Fail(TransactionCause),
}

/// Sent by a task of the actor: a request to a coordinator has ended.
#[derive(Message)]
#[rtype(result = "()")]
struct CoordinatorResponded(Result<Response, ClientError>);

/// The handle's call that has no result yet. The handle makes one at a time.
struct PendingCall {
    goal: Goal,
    deadline_ms: u64,
    reply: Reply,
}

/// The state of a transactional producer.
pub(super) struct Transactions {
    pub(super) machine: Transactor,
    max_block_ms: u64,
    call: Option<PendingCall>,
    /// Once the handle is gone: when the actor stops trying to end the transaction.
    give_up_at_ms: Option<u64>,
}

impl Transactions {
    pub(super) fn new(config: TransactionConfig, batching: &AccumulatorConfig) -> Self {
        Self {
            machine: Transactor::new(config, batching.retry_backoff_max_ms),
            max_block_ms: batching.max_block_ms,
            call: None,
            give_up_at_ms: None,
        }
    }

    /// Aborts the open transaction of a handle that is gone, and keeps trying until `until_ms`.
    pub(super) fn on_gone(&mut self, until_ms: u64) {
        self.machine.on_abort();
        self.give_up_at_ms = Some(until_ms);
    }

    /// Whether a closing actor may stop. The coordinator aborts what is left after its timeout.
    pub(super) fn may_stop(&self, now_ms: u64) -> bool {
        !self.machine.is_ending() || self.give_up_at_ms.is_some_and(|at| at <= now_ms)
    }

    pub(super) fn next_deadline(&self) -> Option<u64> {
        let call = self.call.as_ref().map(|call| call.deadline_ms);
        [self.machine.next_deadline(), call, self.give_up_at_ms].into_iter().flatten().min()
    }

    fn note_failures(&mut self, outputs: &Outputs<Waiter>) {
        let failure = outputs.iter().find_map(|output| match output {
            Output::Done { result: Err(error), .. } => Some(*error),
            _ => None,
        });
        if let Some(error) = failure {
            self.machine.on_failure(TransactionCause::Record(error));
        }
    }

    fn reply_if_done(&mut self, now_ms: u64) {
        let Some(call) = self.call.take() else { return };
        let result = match self.machine.result(call.goal) {
            Some(result) => result,
            None if call.deadline_ms <= now_ms => Err(self.machine.on_timeout(call.goal)),
            None => {
                self.call = Some(call);
                return;
            }
        };
        // The caller may have been cancelled.
        drop(call.reply.send(result));
    }
}

impl Handler<Transact> for ProducerActor {
    type Result = ();

    fn handle(&mut self, Transact { command, reply }: Transact, ctx: &mut Context<Self>) {
        let mut outputs = Outputs::new();
        self.take_inbox(&mut outputs);
        let transactions = self.transactions.as_mut().expect("the producer is transactional");
        let machine = &mut transactions.machine;
        let goal = match command {
            Command::AwaitReady => Goal::Ready,
            Command::Renew => {
                machine.renew();
                Goal::Ready
            }
            Command::AwaitCommit => Goal::Committed,
            Command::SendOffsets(offsets) => {
                machine.on_offsets(offsets);
                // The commit usually follows, so the records need not wait for it.
                self.machine.skip_linger();
                Goal::OffsetsSent
            }
            Command::Commit => {
                machine.on_commit();
                self.machine.skip_linger();
                Goal::Committed
            }
            Command::Abort => {
                machine.on_abort();
                Goal::Ready
            }
            Command::Fail(cause) => {
                machine.on_failure(cause);
                Goal::Ready
            }
        };
        if let Some(reply) = reply {
            let deadline_ms = monotonic_ms().saturating_add(transactions.max_block_ms);
            transactions.call = Some(PendingCall { goal, deadline_ms, reply });
        }
        self.drive(outputs, ctx);
    }
}

impl Handler<CoordinatorResponded> for ProducerActor {
    type Result = ();

    fn handle(&mut self, response: CoordinatorResponded, ctx: &mut Context<Self>) {
        let transactions = self.transactions.as_mut().expect("the producer is transactional");
        transactions.machine.on_response(monotonic_ms(), response.0);
        self.drive(Outputs::new(), ctx);
    }
}

impl ProducerActor {
    /// Polls the accumulator for what the transaction admits, and then the transaction.
    pub(super) fn poll_transaction(
        &mut self,
        now: Tick,
        outputs: &mut Outputs<Waiter>,
        ctx: &mut Context<Self>,
    ) {
        let Some(transactions) = &mut self.transactions else { return };
        self.machine.expire(now, outputs);
        transactions.note_failures(outputs);
        if !transactions.machine.accepts_writes() {
            self.machine.fail_unsent(ABORTED, outputs);
            transactions.note_failures(outputs);
        }
        if let Some(producer) = transactions.machine.producer() {
            self.machine.use_transactional_producer(producer.id, producer.epoch);
        }
        let machine = &mut transactions.machine;
        self.machine.busy_partitions().for_each(|partition| machine.on_write(partition));
        let metadata = self.cluster.metadata();
        self.machine.send_ready(now, &metadata, &|partition| machine.may_write(partition), outputs);
        if let Some(request) = machine.poll(now.monotonic_ms, self.machine.is_idle()) {
            let (id, is_v2) = (machine.id().to_owned(), machine.is_v2());
            let (cluster, actor) = (Rc::clone(&self.cluster), ctx.address());
            self.tasks.spawn_local(async move {
                tell(&actor, CoordinatorResponded(send(&cluster, &id, is_v2, request).await));
            });
        }
        transactions.reply_if_done(now.monotonic_ms);
    }
}

/// Sends a request once, and forgets its coordinator if that may have moved.
async fn send(
    cluster: &Cluster,
    id: &str,
    is_v2: bool,
    request: Request,
) -> Result<Response, ClientError> {
    use ResponseError as E;
    let group = match &request {
        Request::CommitOffsets(request) => Some(Route::Coordinator(request.group_id.to_string())),
        _ => None,
    };
    let route = match &group {
        Some(route) => route.clone(),
        None => Route::Broker(cluster.transaction_coordinator(id).await?),
    };
    let result = send_to(cluster, &route, is_v2, request).await;
    match &result {
        Err(ClientError::Refused(E::NotCoordinator | E::CoordinatorNotAvailable)) => {}
        Ok(_) | Err(ClientError::Refused(_)) => return result,
        Err(_) => {}
    }
    match &group {
        Some(route) => cluster.invalidate(route),
        None => cluster.forget_transaction_coordinator(id),
    }
    result
}

async fn send_to(
    cluster: &Cluster,
    route: &Route,
    is_v2: bool,
    request: Request,
) -> Result<Response, ClientError> {
    let versions = request.versions(is_v2);
    match request {
        Request::Init(request) => {
            let connection = cluster.connection(route).await?;
            let (first, last) = versions.into_inner();
            let version = connection.version_within::<InitProducerIdRequest>(first, last)?;
            let response = connection.call(version, &request, cluster.config().request_timeout);
            Response::of_init(&response.await?, connection.transaction_version())
        }
        Request::AddPartitions(request) => {
            Response::of_added(&cluster.call_within(route, versions, |_| request).await?)
        }
        Request::AddOffsets(request) => {
            let response = cluster.call_within(route, versions, |_| request).await?;
            ClientError::check(response.error_code).map(|()| Response::Done)
        }
        Request::CommitOffsets(request) => {
            Response::of_offsets(&cluster.call_within(route, versions, |_| request).await?)
        }
        Request::End(request) => {
            Response::of_end(&cluster.call_within(route, versions, |_| request).await?)
        }
    }
}
