//! The admin client, which inspects and manages a cluster.
//!
//! [`Admin::ask`] sends any Kafka request to the broker that a route selects. The other methods
//! cover the common requests: they pick the broker and the version, and check the error codes.

mod brokers;
mod calls;
mod configs;
mod describe;
mod describe_groups;
mod fetch;
mod group_offsets;
mod groups;
mod log_dirs;
mod offsets;
mod operations;
mod placement;
mod quotas;
mod records;
mod replicas;
mod topics;
mod transactions;

use std::cell::RefCell;
use std::fmt;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;

use actix::{Actor, Addr, Context, Handler, Message};
pub use configs::{ConfigChange, ConfigEntry, ConfigSource, ConfigSynonym, ResourceKind};
pub use describe::{PartitionDescription, Reassignment, TopicDescription};
pub use describe_groups::{GroupDescription, GroupMember, Node};
use futures_util::future::{BoxFuture, LocalBoxFuture};
pub use group_offsets::CommittedOffset;
pub use groups::GroupFilter;
use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::{Request, StrBytes};
pub use log_dirs::{LogDirDescription, ReplicaInfo};
pub use offsets::{ListedOffset, OffsetSpec};
use ottla_runtime::{start_here, tell};
use ottla_wire::codec::reason;
use ottla_wire::codec::text;
pub use quotas::{QuotaMatch, Quotas, ScramUser};
pub use replicas::ReplicaRecords;
use tokio::sync::{Semaphore, oneshot};
pub use topics::{NewPartitions, NewTopic};
pub use transactions::{
    AbortMarker, AbortedTransaction, ProducerDescription, StableBatches, TransactionDescription,
    TransactionFilter, TransactionListing,
};

use self::calls::{AnyCall, AnyResponse};
use super::cluster::{Cluster, EndpointType, Route};
use super::{ClientConfig, ClientError};

/// The maximum number of in-flight calls per admin client. Further callers wait.
const MAX_CALLS: usize = 64;

/// The error for one item of a request, such as a topic or a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The Kafka error code.
    pub error: ResponseError,
    /// The broker's error message, if any.
    pub message: Option<String>,
}

impl Refusal {
    fn check(code: i16, message: Option<&StrBytes>) -> Result<(), Self> {
        let message = message.map(|message| message.as_str().to_owned());
        ResponseError::try_from_code(code).map_or(Ok(()), |error| Err(Self { error, message }))
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.message {
            Some(message) => f.write_str(message),
            None => f.write_str(&reason(self.error)),
        }
    }
}

impl std::error::Error for Refusal {}

type Work = Box<dyn FnOnce(Rc<Cluster>) -> LocalBoxFuture<'static, ()> + Send>;

/// A message from an `Admin` handle that makes the `AdminActor` run one admin call. It is sent
/// without waiting for a reply; the result returns through the call's own oneshot channel. At most
/// 64 calls are in flight.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Call(Work);

/// The actor that owns the connections of one admin client.
///
/// The actor lives on the thread that started it and is owned by its [`Admin`] handles; its mailbox
/// holds 16 messages. It never blocks, because each call runs as its own task. A panic fails the
/// in-flight calls; a [`Client`](crate::Client) then replaces its admin client.
pub struct AdminActor {
    cluster: Rc<Cluster>,
}

impl Actor for AdminActor {
    type Context = Context<Self>;
}

impl Handler<Call> for AdminActor {
    type Result = ();

    fn handle(&mut self, Call(work): Call, _: &mut Context<Self>) {
        actix_rt::spawn(work(Rc::clone(&self.cluster)));
    }
}

/// A handle to an admin client. Clones share their connections.
#[derive(Clone)]
pub struct Admin {
    actor: Arc<Addr<AdminActor>>,
    calls: Arc<Semaphore>,
    endpoint_type: EndpointType,
}

impl Admin {
    /// Starts an admin client on this thread, which must run an actix system or a tokio `LocalSet`.
    ///
    /// # Errors
    /// No bootstrap address is valid.
    pub fn start(config: ClientConfig) -> Result<Self, ClientError> {
        Self::start_for(config, EndpointType::Broker)
    }

    /// Like [`start`](Self::start), where the bootstrap addresses are those of controller listeners
    /// (`bootstrap.controllers`, KIP-919).
    ///
    /// Controllers serve the calls for the quorum, features, settings, ACLs and reassignments, and
    /// [`describe_cluster`](Self::describe_cluster) lists them in place of the brokers. Other calls
    /// fail with [`ClientError::Unsupported`].
    ///
    /// # Errors
    /// No bootstrap address is valid.
    pub fn start_with_controllers(config: ClientConfig) -> Result<Self, ClientError> {
        Self::start_for(config, EndpointType::Controller)
    }

    fn start_for(
        mut config: ClientConfig,
        endpoint_type: EndpointType,
    ) -> Result<Self, ClientError> {
        if config.endpoints().next().is_none() {
            return Err(ClientError::NoAddress);
        }
        // Describing a topic must not create it.
        config.auto_create_topics = false;
        let name = format!("admin {}", config.client_id);
        let actor = AdminActor { cluster: Cluster::with_endpoints(config, endpoint_type) };
        let actor = Arc::new(start_here(name, actor));
        Ok(Self { actor, calls: Arc::new(Semaphore::new(MAX_CALLS)), endpoint_type })
    }

    /// Sends a request along `route` and waits for the response. Error codes inside the response
    /// are left to the caller. Unreachable brokers are retried until `default.api.timeout.ms`
    /// expires.
    ///
    /// # Errors
    /// No response was received.
    pub async fn ask<R>(&self, route: Route, request: R) -> Result<R::Response, ClientError>
    where
        R: Request + Clone + Send + 'static,
        R::Response: Send + 'static,
    {
        self.request_with(route, i16::MAX, move |_| request.clone(), |_| 0).await
    }

    /// Like [`ask`](Self::ask), in a version up to `max`; `build` creates the request for that
    /// version. `code` extracts the top-level error code, and retriable errors are retried.
    #[doc(hidden)]
    pub async fn request_with<R>(
        &self,
        route: Route,
        max: i16,
        build: impl Fn(i16) -> R + Send + 'static,
        code: impl Fn(&R::Response) -> i16 + Send + 'static,
    ) -> Result<R::Response, ClientError>
    where
        R: Request + 'static,
        R::Response: Send + 'static,
    {
        self.request_within(route, 0..=max, build, code).await
    }

    /// Like [`request_with`](Self::request_with), for a request that an older version would turn
    /// into a different operation.
    async fn request_within<R>(
        &self,
        route: Route,
        versions: RangeInclusive<i16>,
        build: impl Fn(i16) -> R + Send + 'static,
        code: impl Fn(&R::Response) -> i16 + Send + 'static,
    ) -> Result<R::Response, ClientError>
    where
        R: Request + 'static,
        R::Response: Send + 'static,
    {
        let response = self.call(route, AnyCall::new(versions, build, code)).await?;
        Ok(*response.downcast().expect("the response to this type of request"))
    }

    fn call(&self, route: Route, call: AnyCall) -> BoxFuture<'_, Result<AnyResponse, ClientError>> {
        Box::pin(self.run(move |cluster| {
            Box::pin(async move {
                let limit = cluster.config().api_timeout;
                // On timeout, the last connect error is more informative than `TimedOut`.
                let last = RefCell::new(ClientError::TimedOut);
                let tries = calls::call_with_retries(&cluster, &route, &call, &last);
                let response = tokio::time::timeout(limit, tries).await;
                response.unwrap_or_else(|_| Err(last.into_inner()))
            })
        }))
    }

    /// Runs `work` on the actor's thread. The work continues if the caller is cancelled.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(Rc<Cluster>) -> LocalBoxFuture<'static, Result<T, ClientError>>
        + Send
        + 'static,
    ) -> Result<T, ClientError> {
        let calls = Arc::clone(&self.calls);
        let permit = calls.acquire_owned().await.map_err(|_| ClientError::Closed)?;
        let (sender, response) = oneshot::channel();
        let work: Work = Box::new(move |cluster| {
            Box::pin(async move {
                // Ignore a failed send of the result: the caller may have been cancelled.
                drop(sender.send(work(cluster).await));
                drop(permit);
            })
        });
        tell(&*self.actor, Call(work));
        response.await.unwrap_or(Err(ClientError::Closed))
    }

    /// Whether the admin client still accepts calls.
    pub(crate) fn is_running(&self) -> bool {
        self.actor.connected() && !self.calls.is_closed()
    }

    /// Stops accepting calls and waits for those in flight.
    pub async fn close(self) {
        let all = u32::try_from(MAX_CALLS).unwrap_or(u32::MAX);
        // Holding every permit means that no call is in flight. Acquiring them fails only if the
        // client is already closed.
        let idle = self.calls.acquire_many(all).await;
        self.calls.close();
        drop(idle);
    }
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Admin")
    }
}

fn owned(text: &StrBytes) -> String {
    text.as_str().to_owned()
}
