//! The actor of a share consumer, which sends what the state machine asks for.

use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, AsyncContext, Context};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kafka_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest};
use ottla_runtime::monotonic_ms;
use ottla_wire::base::BrokerId;
use tokio::time::{sleep, timeout};

use super::member;
use super::shared::Shared;
use crate::ClientError;
use crate::cluster::{Cluster, Lane, Route};
use crate::consumer::outputs::text;
use crate::machine::share::Request;

/// The version that adds renewals and the record limit.
const VERSION: i16 = 2;
/// How long after an empty poll a fetch may begin, so that polls without a wait make progress.
const POLL_GRACE: Duration = Duration::from_millis(100);

/// Lives on the thread that started it until its handle is closed or dropped. It takes no messages
/// and never blocks. After a panic every call on the handle fails; a queue worker replaces it.
pub(super) struct ShareConsumerActor(pub(super) Arc<Shared>);

impl Actor for ShareConsumerActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        // An actor without an address stops when its last future ends.
        ctx.spawn(actix::fut::wrap_future(run(Arc::clone(&self.0))));
    }
}

impl Drop for ShareConsumerActor {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.is_stopped = true;
        state.fetcher.on_stopped();
        self.0.changed.notify_waiters();
    }
}

async fn run(shared: Arc<Shared>) {
    let cluster = Cluster::new(shared.config.client.clone());
    tokio::select! {
        biased;
        () = shared.dropped.notified() => return,
        () = run_sessions(&shared, &cluster) => {}
        () = refresh_metadata(&shared, &cluster) => {}
        () = member::run(&shared, &cluster) => {}
    }
    member::leave(&shared, &cluster).await;
}

/// Fetches and acknowledges until the sessions are closed.
async fn run_sessions(shared: &Shared, cluster: &Cluster) {
    let mut in_flight = FuturesUnordered::new();
    loop {
        let wait = {
            let (mut state, now) = (shared.state.lock(), monotonic_ms());
            if state.idle_time() > POLL_GRACE {
                state.fetcher.wanted = 0;
            }
            for (broker, request) in state.fetcher.poll(now) {
                in_flight.push(exchange(shared, cluster, broker, request));
            }
            if state.fetcher.is_closing && in_flight.is_empty() {
                return;
            }
            if std::mem::take(&mut state.fetcher.needs_metadata) {
                shared.wake_metadata.notify_one();
            }
            state.fetcher.next_deadline(now).saturating_sub(now)
        };
        tokio::select! {
            biased;
            Some(()) = in_flight.next() => shared.changed.notify_waiters(),
            () = shared.wake_sessions.notified() => {}
            () = sleep(Duration::from_millis(wait)) => {}
        }
    }
}

async fn exchange(shared: &Shared, cluster: &Cluster, broker: BrokerId, request: Request) {
    let is_fetch = matches!(request, Request::Fetch(_));
    let result = match request {
        Request::Fetch(request) => fetch(shared, cluster, broker, request).await,
        Request::Acknowledge(request) => acknowledge(shared, cluster, broker, request).await,
    };
    let Err(error) = result else { return };
    tracing::debug!(group = shared.config.group, %broker, %error, "share request failed");
    shared.state.lock().fetcher.on_failed(monotonic_ms(), broker, &error);
    if is_fetch && !error.is_retriable() {
        shared.report(error.into());
    }
}

async fn fetch(
    shared: &Shared,
    cluster: &Cluster,
    broker: BrokerId,
    request: ShareFetchRequest,
) -> Result<(), ClientError> {
    let config = &shared.config;
    let connection = cluster.connection_on(Lane::Fetch, &Route::Broker(broker)).await?;
    let version = connection.version::<ShareFetchRequest>(VERSION)?;
    let request = request
        .with_group_id(Some(text(&config.group).into()))
        .with_member_id(Some(text(&shared.member_id)))
        .with_min_bytes(config.min_bytes)
        .with_max_bytes(config.max_bytes)
        .with_share_acquire_mode(i8::from(config.record_limit && version == VERSION));
    let limit = config.client.request_timeout.saturating_add(config.max_wait);
    let response = connection.call(version, &request, limit).await?;
    ClientError::check(response.error_code)?;
    let errors = shared.state.lock().fetcher.on_fetched(monotonic_ms(), broker, &response);
    errors.into_iter().for_each(|error| shared.report(error.into()));
    Ok(())
}

async fn acknowledge(
    shared: &Shared,
    cluster: &Cluster,
    broker: BrokerId,
    request: ShareAcknowledgeRequest,
) -> Result<(), ClientError> {
    // The session belongs to the connection of its fetches.
    let connection = cluster.connection_on(Lane::Fetch, &Route::Broker(broker)).await?;
    let first = if request.is_renew_ack { VERSION } else { 1 };
    let version = connection.version_within::<ShareAcknowledgeRequest>(first, VERSION)?;
    let request = request
        .with_group_id(Some(text(&shared.config.group).into()))
        .with_member_id(Some(text(&shared.member_id)));
    let response = connection.call(version, &request, cluster.config().request_timeout).await?;
    ClientError::check(response.error_code)?;
    shared.state.lock().fetcher.on_acknowledged(monotonic_ms(), broker, &response);
    Ok(())
}

/// Looks up the subscribed topics when asked to, and when the metadata is old. Never returns.
async fn refresh_metadata(shared: &Shared, cluster: &Cluster) {
    let config = cluster.config();
    loop {
        let asked = timeout(config.metadata_max_age, shared.wake_metadata.notified()).await;
        let topics: Vec<_> = shared.state.lock().topics.iter().cloned().collect();
        let refreshed = match asked {
            Ok(()) => cluster.correct(&topics, config.auto_create_topics).await,
            Err(_) => cluster.refresh(Some(&topics), config.auto_create_topics).await,
        };
        for (topic, code) in refreshed.unwrap_or_default() {
            if let Err(ClientError::Refused(error)) = ClientError::check(code)
                && !error.is_retriable()
            {
                shared.report(crate::ConsumerError::Topic { topic, error });
            }
        }
        shared.change(|fetcher| fetcher.on_metadata(&cluster.metadata()));
        sleep(config.retry_backoff).await;
    }
}
