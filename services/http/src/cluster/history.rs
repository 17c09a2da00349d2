//! Records rates and lag with the node's own rights, and shows each caller its share.

use std::sync::Arc;
use std::time::Duration;

use actix_web::web::{Json, Query};
use ottla_client::task::{self, Backoff, StopSignal, TaskHandle};
use ottla_client::{Admin, Client, Error};
use ottla_inspect::history::{History, INTERVAL, Timeline};
use ottla_inspect::{now_ms, sample};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use utoipa::IntoParams;

use super::Reply;
use crate::{Access, Caller, Operation, Resource, Route};

/// A sample that takes longer leaves a gap.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(20);
/// While the history is read, samples take a tenth of the time, but are at most this far apart.
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// Otherwise they take this fraction of the time, within the next two intervals.
const IDLE_COST_DIVISOR: u32 = 500;
const MIN_IDLE_INTERVAL: Duration = Duration::from_secs(30);
const MAX_IDLE_INTERVAL: Duration = Duration::from_secs(120);
/// How long the history counts as read after a request.
const READ_FOR: Duration = Duration::from_secs(120);
/// A chart's first line needs three samples, so the first two waits are short.
const FIRST_INTERVALS: [Duration; 2] = [Duration::from_secs(1); 2];

pub(super) fn routes() -> Vec<Route> {
    let access = Access::Filtered("Describe on each topic and group");
    let route = Route::get("/api/history", access, "Shows an hour of rates and lag", timeline);
    vec![route.query::<Selection>().returns::<Timeline>()]
}

/// Keeps the history. Its task runs from [`Self::start`] or the first request until the client
/// closes. Clones share both.
#[derive(Clone)]
pub struct Recorder {
    client: Client,
    shared: Arc<Shared>,
    task: Arc<Mutex<Option<TaskHandle>>>,
}

#[derive(Default)]
struct Shared {
    history: Mutex<History>,
    /// Signals each request for the history.
    read: Notify,
}

impl Recorder {
    /// A recorder that samples through `client`, which must see all topics and groups.
    #[must_use]
    pub fn new(client: Client) -> Self {
        Self { client, shared: Arc::default(), task: Arc::default() }
    }

    /// Starts to record, unless it does already.
    ///
    /// # Errors
    /// The client is closed, or its thread cannot be started.
    pub fn start(&self) -> Result<(), Error> {
        let mut handle = self.task.lock();
        if handle.is_none() {
            let client = self.client.clone();
            let shared = Arc::clone(&self.shared);
            *handle = Some(task::spawn(&self.client, "history", |stop| run(client, shared, stop))?);
        }
        Ok(())
    }
}

async fn run(client: Client, shared: Arc<Shared>, stop: StopSignal) {
    let attempt = async || {
        tokio::select! {
            result = record(&client, &shared) => result,
            () = stop.requested() => Ok(()),
        }
    };
    let report = |error: &Error| tracing::warn!(%error, "cannot record rates and lag");
    if let Err(error) = task::supervise(&stop, Backoff::default(), attempt, report).await {
        report(&error);
    }
}

async fn record(client: &Client, shared: &Shared) -> Result<(), Error> {
    let admin = Admin::start(client.config().clone())?;
    let mut first_intervals = FIRST_INTERVALS.into_iter();
    let mut read_until = Instant::now();
    let mut previous_time = Duration::MAX;
    loop {
        let begun = Instant::now();
        let taking = sample::take_of(&admin, &*client.config().transport, sample::Selection::First);
        let taken = timeout(SAMPLE_TIMEOUT, taking).await;
        let sample = taken.ok().and_then(Result::ok).filter(|it| it.has_groups);
        let time = begun.elapsed();
        // A failed or a single slow sample means an outage and not a large cluster.
        let cost = if sample.is_some() { time.min(previous_time) } else { Duration::ZERO };
        previous_time = if sample.is_some() { time } else { Duration::ZERO };
        shared.history.lock().add(now_ms(), sample);

        let shortest = first_intervals.next().unwrap_or(INTERVAL);
        sleep_until(begun + (time * 10).clamp(shortest, MAX_INTERVAL)).await;
        let idle_interval = match Instant::now() < read_until {
            true => Duration::ZERO,
            false => (cost * IDLE_COST_DIVISOR).clamp(MIN_IDLE_INTERVAL, MAX_IDLE_INTERVAL),
        };
        if timeout_at(begun + idle_interval, shared.read.notified()).await.is_ok() {
            read_until = Instant::now() + READ_FOR;
        }
    }
}

#[derive(Deserialize, IntoParams)]
struct Selection {
    /// Only this topic.
    topic: Option<String>,
    /// Only this group's consumption and lag.
    group: Option<String>,
}

async fn timeline(caller: Caller, Query(only): Query<Selection>) -> Reply<Timeline> {
    let recorder = caller.part::<Recorder>()?;
    recorder.start()?;
    recorder.shared.read.notify_one();
    let selects = |only: &Option<String>, resource: Resource<'_>| {
        only.as_ref().is_none_or(|name| name == resource.name)
            && caller.may(Operation::Describe, resource)
    };
    Ok(Json(recorder.shared.history.lock().timeline(
        |topic| selects(&only.topic, Resource::topic(topic)),
        |group| selects(&only.group, Resource::group(group)),
    )))
}
