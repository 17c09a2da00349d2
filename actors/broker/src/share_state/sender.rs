//! The actor behind the persister, for all that has to wait: requests to other brokers, retries,
//! and the creation of the topic.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, ActorFutureExt, Addr, AsyncContext, Context, Handler, Message, WrapFuture};
use arc_swap::ArcSwapOption;
use futures_util::future::BoxFuture;
use kafka_protocol::error::ResponseError;
use ottla_coordinator::share_state::{Call, Operation, PAGE_RANGES, Response, ShareKey, protocol};
use ottla_metadata::SHARE_GROUP_STATE;
use ottla_runtime::{Child, ExitNotice, LastResort, Supervisor, monotonic_ms, run_later, sleep};
use ottla_wire::base::{BrokerId, LogLimit};
use ottla_wire::codec::{ApiKey, RawBody};

use super::persister::{Attempt, UNAVAILABLE};
use crate::controller::ControllerHandle;
use crate::interbroker::BrokerClient;

/// Short, because the first record of a new group waits for a few retries.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// The pause after the topic could not be created.
const CREATE_BACKOFF: Duration = Duration::from_secs(1);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);

/// The least time between two warnings.
const WARNING_INTERVAL_MS: u64 = 10_000;

/// The most requests in flight on a route. Calls that arrive meanwhile share the next one.
const REQUESTS_PER_ROUTE: usize = 2;

/// The most calls in a request: as many as the receiver handles at once.
const CALLS_PER_REQUEST: usize = 64;

/// The most calls that wait on one route, or for a retry. Further ones fail.
const MAX_QUEUED: usize = 16_384;

/// Sent by the persister to its actor. A reply goes through a port inside.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) enum StateWork {
    Forward(BrokerId, Attempt),
    Retry(Attempt),
    /// Drives an operation that consists of several calls.
    Run(BoxFuture<'static, ()>),
    CreateTopic(ControllerHandle),
    /// Logs why a call was given up.
    Report(ShareKey, ResponseError),
}

/// What the calls of one request have in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Route {
    broker: BrokerId,
    api: i16,
    group: Arc<str>,
}

#[derive(Default)]
struct Lane {
    queue: VecDeque<Attempt>,
    in_flight: usize,
}

/// Runs on the last core, beside the broker client, owned by the supervisor; never blocks. A
/// restart fails its calls with a retriable error.
pub(super) struct StateSender {
    lanes: BTreeMap<Route, Lane>,
    retries: Vec<Attempt>,
    is_creating_topic: bool,
    warnings: LogLimit<WARNING_INTERVAL_MS>,
    _exit_notice: ExitNotice,
}

pub(super) fn start(supervisor: &Supervisor, address: Arc<ArcSwapOption<Addr<StateSender>>>) {
    let core = supervisor.cores().count() - 1;
    let child =
        Child::new("share state sender", core, LastResort::KeepTrying, |_, notice| StateSender {
            lanes: BTreeMap::new(),
            retries: Vec::new(),
            is_creating_topic: false,
            warnings: LogLimit::default(),
            _exit_notice: notice,
        });
    supervisor.start(child.publish(move |route| address.store(Some(route.addr))));
}

impl Actor for StateSender {
    type Context = Context<Self>;
}

impl Handler<StateWork> for StateSender {
    type Result = ();

    fn handle(&mut self, work: StateWork, ctx: &mut Context<Self>) {
        match work {
            StateWork::Forward(broker, attempt) => {
                let Call { key, operation } = &attempt.call;
                let route =
                    Route { broker, api: operation.api() as i16, group: Arc::clone(&key.group) };
                let queue = &mut self.lanes.entry(route.clone()).or_default().queue;
                if queue.len() < MAX_QUEUED {
                    queue.push_back(attempt);
                }
                self.send_next(route, ctx);
            }
            StateWork::Retry(attempt) => self.retry(attempt, ctx),
            StateWork::Run(work) => _ = ctx.spawn(work.into_actor(self)),
            StateWork::CreateTopic(controller) => self.create_topic(controller, ctx),
            StateWork::Report(key, cause) if self.warnings.allows(monotonic_ms()) => {
                tracing::warn!(
                    key = ?key.to_string(), %cause,
                    "cannot reach a share coordinator; check the partitions of {SHARE_GROUP_STATE}"
                );
            }
            StateWork::Report(..) => {}
        }
    }
}

impl StateSender {
    fn retry(&mut self, attempt: Attempt, ctx: &mut Context<Self>) {
        if self.retries.is_empty() {
            run_later(ctx, RETRY_BACKOFF, |this, _| {
                this.retries.drain(..).for_each(Attempt::start)
            });
        }
        if self.retries.len() < MAX_QUEUED {
            self.retries.push(attempt);
        }
    }

    fn create_topic(&mut self, controller: ControllerHandle, ctx: &mut Context<Self>) {
        if std::mem::replace(&mut self.is_creating_topic, true) {
            return;
        }
        let create = async move {
            if controller.create_internal_topic(SHARE_GROUP_STATE).await.is_err() {
                sleep(CREATE_BACKOFF).await;
            }
        };
        ctx.spawn(create.into_actor(self).map(|(), this, _| this.is_creating_topic = false));
    }

    fn send_next(&mut self, route: Route, ctx: &mut Context<Self>) {
        let lane = self.lanes.get_mut(&route).expect("a route in use has a lane");
        let batch = lane.next_batch();
        let Some(first) = batch.first() else {
            if lane.in_flight == 0 {
                self.lanes.remove(&route);
            }
            return;
        };
        lane.in_flight += 1;
        let calls = batch.iter().map(|attempt| attempt.call.clone()).collect();
        let responses = exchange(first.persister.host().brokers.clone(), route.broker, calls);
        ctx.spawn(responses.into_actor(self).map(move |responses, this, ctx| {
            let mut responses = responses.into_iter().flatten();
            for attempt in batch {
                attempt.finish(responses.next().unwrap_or(Err(ResponseError::NetworkException)));
            }
            this.lanes.entry(route.clone()).and_modify(|lane| lane.in_flight -= 1);
            this.send_next(route, ctx);
        }));
    }
}

impl Lane {
    fn next_batch(&mut self) -> Vec<Attempt> {
        let (mut batch, mut ranges) = (Vec::new(), 0);
        while self.in_flight < REQUESTS_PER_ROUTE
            && batch.len() < CALLS_PER_REQUEST
            && ranges < PAGE_RANGES
            && let Some(attempt) = self.queue.pop_front()
        {
            if attempt.is_overdue() {
                attempt.finish(Err(UNAVAILABLE));
                continue;
            }
            if let Operation::Write(write) = &attempt.call.operation {
                ranges += write.ranges.len();
            }
            batch.push(attempt);
        }
        batch
    }
}

/// Sends calls of one group and API to another broker; `None` if no response arrives.
async fn exchange(client: BrokerClient, to: BrokerId, calls: Vec<Call>) -> Option<Vec<Response>> {
    macro_rules! call {
        ($api:ident, $version:literal) => {{
            let body = protocol::encode_request(&calls, $version);
            let request = RawBody::<{ ApiKey::$api as i16 }>(body);
            let body = client.call(to, $version..=$version, request, REQUEST_TIMEOUT).await.ok()?;
            protocol::decode_response(ApiKey::$api, $version, &body.0).ok()
        }};
    }
    match calls.first()?.operation {
        Operation::Initialize { .. } => call!(InitializeShareGroupState, 0),
        Operation::Read { .. } => call!(ReadShareGroupState, 0),
        Operation::Write(_) => call!(WriteShareGroupState, 0),
        Operation::Delete => call!(DeleteShareGroupState, 0),
        Operation::Summary => call!(ReadShareGroupStateSummary, 1),
    }
}
