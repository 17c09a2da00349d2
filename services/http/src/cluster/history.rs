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
use tokio::time::{Instant, sleep_until, timeout};
use utoipa::IntoParams;

use super::Reply;
use crate::{Access, Caller, Operation, Resource, Route};

/// A sample that takes longer leaves a gap.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(20);
/// A large cluster is sampled for a tenth of the time, but at least this often.
const MAX_INTERVAL: Duration = Duration::from_secs(30);

pub(super) fn routes() -> Vec<Route> {
    let access = Access::Filtered("Describe on each topic and group");
    let route = Route::get("/api/history", access, "Shows an hour of rates and lag", timeline);
    vec![route.query::<Selection>().returns::<Timeline>()]
}

/// Keeps the history. Its task starts at the first request, and runs until the client closes.
pub struct Recorder {
    client: Client,
    history: Arc<Mutex<History>>,
    task: Mutex<Option<TaskHandle>>,
}

impl Recorder {
    /// A recorder that samples through `client`, which must see all topics and groups.
    #[must_use]
    pub fn new(client: Client) -> Self {
        Self { client, history: Arc::default(), task: Mutex::default() }
    }

    fn start(&self) -> Result<(), Error> {
        let mut handle = self.task.lock();
        if handle.is_none() {
            let (client, history) = (self.client.clone(), Arc::clone(&self.history));
            *handle =
                Some(task::spawn(&self.client, "history", |stop| run(client, history, stop))?);
        }
        Ok(())
    }
}

async fn run(client: Client, history: Arc<Mutex<History>>, stop: StopSignal) {
    let attempt = async || {
        tokio::select! {
            result = record(&client, &history) => result,
            () = stop.requested() => Ok(()),
        }
    };
    let report = |error: &Error| tracing::warn!(%error, "cannot record rates and lag");
    if let Err(error) = task::supervise(&stop, Backoff::default(), attempt, report).await {
        report(&error);
    }
}

async fn record(client: &Client, history: &Mutex<History>) -> Result<(), Error> {
    let admin = Admin::start(client.config().clone())?;
    loop {
        let begun = Instant::now();
        let taken =
            timeout(SAMPLE_TIMEOUT, sample::take(&admin, &*client.config().transport)).await;
        history.lock().add(now_ms(), taken.ok().and_then(Result::ok).filter(|it| it.has_groups));
        sleep_until(begun + (begun.elapsed() * 10).clamp(INTERVAL, MAX_INTERVAL)).await;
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
    let selects = |only: &Option<String>, resource: Resource<'_>| {
        only.as_ref().is_none_or(|name| name == resource.name)
            && caller.may(Operation::Describe, resource)
    };
    Ok(Json(recorder.history.lock().timeline(
        |topic| selects(&only.topic, Resource::topic(topic)),
        |group| selects(&only.group, Resource::group(group)),
    )))
}
