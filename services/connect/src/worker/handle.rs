//! The handle of a worker: reads the state of connectors, and pauses, restarts and deletes them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::task::{self, StopSignal, TaskHandle};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use tokio::sync::{MutexGuard, Semaphore, SemaphorePermit, oneshot};
use tokio::time::timeout;

use super::herder;
use super::shared::Shared;
use super::tables::{CONNECTOR, RESTART, Stored, TARGET_STATE, TOPICS_RESET, Tables, TaskId};
use crate::source::offsets;
use crate::status::Report;
use crate::{Error, ErrorKind, Plugins, Problem, Properties, State, TaskStatus};

pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a read waits for the brokers before it gives what the worker knows.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// The most calls that run connector code at once, each on a thread.
const MAX_CALL_THREADS: usize = 8;
const MAX_VERIFICATIONS: usize = 2;

pub(super) type Reply<T> = Result<T, WorkerError>;

/// Why a call of a [`Worker`] failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WorkerError {
    /// No connector has this name.
    #[error("connector {0} does not exist")]
    NotFound(String),
    /// A connector has this name already.
    #[error("connector {0} already exists")]
    Exists(String),
    /// These settings cannot be used. Nothing was changed.
    #[error("{}", Vec::from_iter(.0.iter().map(Problem::to_string)).join("\n"))]
    Invalid(Vec<Problem>),
    /// The call was refused or, if the error is retriable, got no answer.
    #[error("{0}")]
    Failed(Error),
}

impl From<Error> for WorkerError {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl From<Problem> for WorkerError {
    fn from(problem: Problem) -> Self {
        Self::Invalid(vec![problem])
    }
}

/// A connector with its tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectorStatus {
    /// The state of the task that is worst off.
    pub state: State,
    /// Whether it is a sink.
    pub is_sink: bool,
    /// The settings, with their secrets masked.
    pub config: Properties,
    /// The principal that last configured it over HTTP.
    pub creator: Option<String>,
    /// The tasks.
    pub tasks: Vec<TaskStatus>,
    /// The topics that it has used.
    pub topics: BTreeSet<String>,
    /// The keys of the settings that have no effect.
    pub ignored_settings: BTreeSet<String>,
}

/// Runs connectors, alone or with the other workers of its group. It stops with its client, or
/// when its last clone is dropped.
#[derive(Clone)]
pub struct Worker {
    pub(super) shared: Arc<Shared>,
    own: Arc<Own>,
}

struct Own {
    herder: Mutex<Option<Arc<TaskHandle>>>,
    changes: tokio::sync::Mutex<()>,
    threads: Semaphore,
    verifications: Semaphore,
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Worker").field(&self.shared.id).finish()
    }
}

impl Worker {
    pub(super) fn new(shared: Shared) -> Self {
        let (herder, changes) = Default::default();
        let own = Own {
            herder,
            changes,
            threads: Semaphore::new(MAX_CALL_THREADS),
            verifications: Semaphore::new(MAX_VERIFICATIONS),
        };
        Self { shared: Arc::new(shared), own: Arc::new(own) }
    }

    /// Starts the worker's thread, once.
    #[doc(hidden)]
    pub fn activate(&self) -> Result<(), Error> {
        let (mut herder, shared) = (self.own.herder.lock(), Arc::clone(&self.shared));
        if herder.is_none() {
            let run = |stop| herder::run(shared, stop);
            *herder = Some(Arc::new(task::spawn(&self.shared.client, "ottla-connect", run)?));
        }
        Ok(())
    }

    /// Stops the tasks and leaves the group, whose other workers take them over.
    pub async fn close(&self) {
        let herder = self.own.herder.lock().clone();
        if let Some(herder) = herder {
            herder.stop();
            herder.finished().await;
        }
    }

    /// The classes that this worker can run.
    pub fn plugins(&self) -> &Plugins {
        &self.shared.plugins
    }

    /// Returns a function that lists the tasks of this worker, each with its connector's name and
    /// whether that is a sink. It neither blocks nor keeps the worker alive.
    #[doc(hidden)]
    pub fn task_lister(&self) -> impl Fn() -> Vec<(String, bool, TaskStatus)> + use<> {
        let shared = Arc::downgrade(&self.shared);
        move || {
            let Some(shared) = shared.upgrade() else { return Vec::new() };
            let (tables, monitors) = (shared.tables.borrow(), shared.monitors.lock());
            let tasks = monitors.iter().filter_map(|(TaskId { connector, .. }, monitor)| {
                let is_sink = tables.connectors.get(connector)?.is_sink();
                Some((connector.clone(), is_sink, monitor.update(|it| it.clone())))
            });
            tasks.collect()
        }
    }

    /// Waits for `work` on the worker's topics, unless those are known to be unusable.
    async fn bounded(
        &self,
        limit: Duration,
        work: impl Future<Output = Result<(), Error>>,
    ) -> Reply<()> {
        self.activate()?;
        let mut outage = self.shared.outage.subscribe();
        let is_fatal =
            |it: &Option<Error>| it.as_ref().is_some_and(|it| it.kind() == ErrorKind::Fatal);
        let failed = timeout(limit, async { drop(outage.wait_for(is_fatal).await) });
        tokio::select! {
            result = work => Ok(result?),
            _ = failed => Err(match &*self.shared.outage.borrow() {
                Some(error) => Error::retriable(error).into(),
                None => Error::retriable("the brokers do not respond").into(),
            }),
        }
    }

    /// Catches up with the other workers, and keeps this worker's other changes out.
    pub(super) async fn begin_change(&self) -> Reply<MutexGuard<'_, ()>> {
        let guard = self.own.changes.lock().await;
        self.bounded(CALL_TIMEOUT, self.shared.catch_up()).await?;
        Ok(guard)
    }

    pub(super) async fn write(&self, key: String, value: Json) -> Reply<()> {
        self.bounded(CALL_TIMEOUT, self.shared.write(key, &value)).await
    }

    /// Runs code that may block, or that needs an actix system.
    pub(super) async fn on_thread<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(Arc<Shared>, StopSignal) -> T + Send + 'static,
    ) -> Reply<T> {
        self.on_thread_for(CALL_TIMEOUT, work).await
    }

    /// Comparisons take long, and must leave threads for other calls.
    pub(super) fn verification_permit(&self) -> Result<SemaphorePermit<'_>, Error> {
        let busy = |_| Error::retriable(format!("{MAX_VERIFICATIONS} comparisons are running"));
        self.own.verifications.try_acquire().map_err(busy)
    }

    pub(super) async fn on_thread_for<T: Send + 'static>(
        &self,
        limit: Duration,
        work: impl AsyncFnOnce(Arc<Shared>, StopSignal) -> T + Send + 'static,
    ) -> Reply<T> {
        let _permit = self.own.threads.acquire().await;
        let (shared, (sender, result)) = (Arc::clone(&self.shared), oneshot::channel());
        let run = |stop: StopSignal| async move {
            tokio::select! {
                value = work(shared, stop.clone()) => drop(sender.send(value)),
                () = stop.requested() => {}
            }
        };
        let _thread = task::spawn(&self.shared.client, "connect-call", run).map_err(Error::from)?;
        let result = timeout(limit, result).await;
        let result = result.map_err(|_| Error::retriable("the connector does not respond"))?;
        Ok(result
            .map_err(|_| Error::retriable("the connector has panicked, or the worker stops"))?)
    }

    /// Checks that the worker can use its topics.
    ///
    /// # Errors
    /// It cannot.
    pub async fn check(&self) -> Reply<()> {
        let Shared { host, tables, client, storage, is_standalone, .. } = &*self.shared;
        if !host.is_in_use() {
            return Ok(());
        }
        let limit = if tables.borrow().position.is_some() { READ_TIMEOUT } else { CALL_TIMEOUT };
        let work = async {
            self.shared.catch_up().await?;
            if *is_standalone {
                client.partition_count(&storage.offsets).await?;
            }
            Ok(())
        };
        self.bounded(limit, work).await
    }

    /// All connectors by name. While the brokers are down, this gives the last known state.
    ///
    /// # Errors
    /// The worker has not been able to read its topics yet.
    pub async fn connectors(&self) -> Reply<BTreeMap<String, ConnectorStatus>> {
        let outage = self.check().await.err();
        let tables = self.shared.tables.borrow();
        if let (Some(error), None) = (&outage, tables.position) {
            return Err(error.clone());
        }
        let describe = |(name, stored): (&String, &Stored)| {
            let mut status = self.describe(&tables, name, stored);
            for task in &mut status.tasks {
                task.warning = outage.as_ref().map(ToString::to_string).or(task.warning.take());
            }
            (name.clone(), status)
        };
        Ok(tables.connectors.iter().map(describe).collect())
    }

    /// One of [`Self::connectors`].
    ///
    /// # Errors
    /// As there, or the connector does not exist.
    pub async fn status(&self, name: &str) -> Reply<ConnectorStatus> {
        self.connectors().await?.remove(name).ok_or_else(|| WorkerError::NotFound(name.to_owned()))
    }

    fn describe(&self, tables: &Tables, name: &str, stored: &Stored) -> ConnectorStatus {
        use State::{Failed, Restarting, Unassigned};
        let reports = Vec::from_iter(stored.tasks(name).map(|id| self.report(tables, &id, stored)));
        let occurs = |state: &State| reports.iter().any(|it| it.status.state == *state);
        let current =
            reports.iter().filter(|it| it.topics_reset == tables.mark(TOPICS_RESET, &name));
        ConnectorStatus {
            state: [Failed, Restarting, Unassigned]
                .into_iter()
                .find(occurs)
                .unwrap_or(tables.target(name)),
            is_sink: stored.is_sink(),
            config: self.shared.masked(&stored.properties),
            creator: stored.creator.as_ref().map(|it| it.principal.clone()),
            ignored_settings: stored.ignored.clone().unwrap_or_default(),
            topics: current.flat_map(|it| it.topics.clone()).collect(),
            tasks: reports.into_iter().map(|it| it.status).collect(),
        }
    }

    /// A task's report. Its status counts only if it is from the current owner and settings.
    fn report(&self, tables: &Tables, id: &TaskId, stored: &Stored) -> Report {
        let local = self.shared.monitors.lock().get(id).map(|it| it.0.lock().clone());
        let mut report = local.or_else(|| tables.reports.get(id).cloned()).unwrap_or_default();
        let plan = self.shared.plan.borrow();
        let owner = plan.owner(id);
        if owner != Some(&report.status.worker_id) || tables.revision(id) != Some(report.revision) {
            let trace = (owner.is_none() && plan.position > stored.offset).then(|| {
                let workers =
                    Vec::from_iter(plan.members.values().map(|it| &*it.worker)).join(", ");
                format!("connector.class and ottla.worker fit none of the workers: {workers}")
            });
            let worker_id = owner.unwrap_or_default().to_owned();
            report.status = TaskStatus { id: id.number, worker_id, trace, ..TaskStatus::default() };
        }
        report
    }

    /// Begins a change of an existing connector.
    pub(super) async fn change(&self, name: &str) -> Reply<(MutexGuard<'_, ()>, Stored)> {
        let missing = || WorkerError::NotFound(name.to_owned());
        if !self.shared.host.is_in_use() {
            return Err(missing());
        }
        let guard = self.begin_change().await?;
        Ok((guard, self.shared.tables.borrow().connectors.get(name).cloned().ok_or_else(missing)?))
    }

    /// Resumes, pauses or stops a connector. Its tasks follow soon.
    ///
    /// # Errors
    /// It does not exist, the state is not one of those three, or the brokers do not respond.
    pub async fn set_state(&self, name: &str, state: State) -> Reply<()> {
        let _change = self.change(name).await?;
        self.write_state(name, state).await
    }

    pub(super) async fn write_state(&self, name: &str, state: State) -> Reply<()> {
        let value = match state {
            _ if state == self.shared.tables.borrow().target(name) => return Ok(()),
            State::Running => json!({"state": "STARTED", "state.v2": "STARTED"}),
            State::Paused | State::Stopped => json!({"state": "PAUSED", "state.v2": state}),
            _ => return Err(Error::fatal("the state must be RUNNING, PAUSED or STOPPED").into()),
        };
        self.write(format!("{TARGET_STATE}{name}"), value).await
    }

    /// Restarts one task of a connector, or all.
    ///
    /// # Errors
    /// It does not exist, or the brokers do not respond.
    pub async fn restart(&self, name: &str, task: Option<u32>) -> Reply<()> {
        let (_guard, stored) = self.change(name).await?;
        for id in
            Vec::from_iter(stored.tasks(name).filter(|id| task.is_none_or(|it| it == id.number)))
        {
            self.write(format!("{RESTART}{id}"), json!({})).await?;
        }
        Ok(())
    }

    /// Clears [`ConnectorStatus::topics`].
    #[doc(hidden)]
    pub async fn reset_topics(&self, name: &str) -> Reply<()> {
        let _change = self.change(name).await?;
        self.write(format!("{TOPICS_RESET}{name}"), json!({})).await
    }

    /// Deletes a connector. Its offsets remain for a new one of the same name.
    ///
    /// # Errors
    /// It does not exist, or the brokers do not respond.
    pub async fn delete(&self, name: &str) -> Reply<()> {
        let (_guard, stored) = self.change(name).await?;
        let mut keys =
            [CONNECTOR, TARGET_STATE, TOPICS_RESET].map(|it| format!("{it}{name}")).to_vec();
        keys.extend(stored.tasks(name).map(|id| format!("{RESTART}{id}")));
        for key in keys {
            self.write(key, Json::Null).await?;
        }
        if !stored.is_sink() {
            // No successor will fence a task whose worker has stalled or died.
            let name = name.to_owned();
            let fence = async move |shared: Arc<Shared>, _| {
                let producer = shared.fencing_config(&stored);
                if let Err(error) = offsets::fence(producer, &shared.storage, &name, None).await {
                    tracing::warn!(%error, "cannot fence the task of a deleted connector");
                }
            };
            self.on_thread(fence).await?;
        }
        Ok(())
    }
}
