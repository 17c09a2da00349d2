//! The attempts of a task: how each takes the task over from its predecessor, and what the
//! `errors.*` settings make of a failure. A panic counts as an outage.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kafka_protocol::messages::HeartbeatRequest;
use kafka_protocol::protocol::StrBytes;
use ottla_client::task::{Backoff, Outage, StopSignal, panic_text};
use ottla_client::{Route, TransactionalProducer};
use tokio::time::{Instant, sleep};

use super::shared::Shared;
use super::tables::{Stored, TaskId};
use crate::plugin::Code;
use crate::sink::Session;
use crate::source::{self, offsets};
use crate::status::Monitor;
use crate::task::{self, ErrorSettings, STOP_GRACE};
use crate::{Config, Error, ErrorKind, Result, State, ignored, misspelt_protection};

const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// An attempt that has run this long ends a series of failures.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);
/// A sink that waits longer leaves its group, whose rebalances it would block.
const MAX_WAIT_IN_GROUP: Duration = Duration::from_secs(10);
const MAX_TRACE_BYTES: usize = 4096;
/// How often a task asks its host whether it may run.
const SUSPENSION_POLL: Duration = Duration::from_millis(500);

pub(super) struct Runner {
    pub(super) shared: Arc<Shared>,
    pub(super) id: TaskId,
    pub(super) revision: i64,
    pub(super) stored: Stored,
    pub(super) target: State,
    pub(super) monitor: Monitor,
}

/// A running task, with what must outlive an attempt that is cancelled or panics.
pub(super) struct Attempts {
    runner: Arc<Runner>,
    stop: StopSignal,
    config: Config,
    producer: Option<TransactionalProducer>,
    session: Session,
    outage: Outage,
}

impl Attempts {
    pub(super) fn new(runner: Runner, stop: StopSignal) -> Self {
        Self {
            config: Config::new(task::SETTINGS, &runner.stored.properties),
            runner: Arc::new(runner),
            stop,
            producer: None,
            session: Session::default(),
            outage: Outage { failures: 0, since: Instant::now() },
        }
    }

    /// Makes one attempt, and returns the wait before the next, if there is to be one.
    pub(super) async fn run_one(&mut self) -> Option<Duration> {
        let runner = Arc::clone(&self.runner);
        while let Some(reason) = runner.shared.host.suspension() {
            self.session.close().await;
            runner.monitor.update(|it| {
                it.state = State::Unassigned;
                it.trace = Some(reason);
            });
            sleep(SUSPENSION_POLL).await;
            if self.stop.is_requested() {
                return None;
            }
        }
        let stop = self.stop.clone();
        let started = Instant::now();
        let records = runner.monitor.update(|it| it.records);
        let attempt = AssertUnwindSafe(runner.attempt(self, &stop).boxed_local()).catch_unwind();
        let mut is_suspended = false;
        let result = tokio::select! {
            result = attempt => result.unwrap_or_else(|panic| {
                Err(ottla_client::Error::Panic(panic_text(&*panic)).into())
            }),
            () = stop.requested().then(|()| sleep(STOP_GRACE)) => Ok(()),
            () = runner.await_suspension() => {
                is_suspended = true;
                Ok(())
            }
        };
        // Time alone proves nothing, because an attempt may spend it waiting for a dead server.
        let had_recovered = runner.monitor.update(|it| {
            it.records > records || (it.retries == 0 && started.elapsed() > HEALTHY_AFTER)
        });
        self.end_attempt().await;
        if is_suspended {
            self.session.close().await;
            return Some(SUSPENSION_POLL);
        }
        let error = result.err().filter(|_| !stop.is_requested())?;
        if self.outage.failures == 0 || had_recovered {
            self.outage = Outage { failures: 0, since: Instant::now() };
        }
        self.outage.failures = self.outage.failures.saturating_add(1);
        let delay = self.report(&error)?;
        if !std::mem::take(&mut self.session.is_resumable) || delay > MAX_WAIT_IN_GROUP {
            self.session.close().await;
        }
        Some(delay)
    }

    /// Leaves a sink's group.
    pub(super) async fn close(mut self) {
        let Runner { shared, id, .. } = &*self.runner;
        let remains = shared.tables.borrow().connectors.contains_key(&id.connector);
        self.session.finish(remains).await;
    }

    async fn end_attempt(&mut self) {
        if let Some(producer) = self.producer.take() {
            producer.close(STOP_GRACE).await;
        }
        self.runner.monitor.update(|it| it.progress = None);
    }

    /// Shows an error in the status and the log, and returns when to retry.
    fn report(&self, error: &Error) -> Option<Duration> {
        let Outage { failures, since } = self.outage;
        let settings = ErrorSettings::new(&self.config);
        let retries = error.kind() == ErrorKind::Retriable
            && settings.retry_timeout.is_none_or(|limit| since.elapsed() < limit);
        let mut trace = self.config.scrub(error);
        trace.truncate(trace.floor_char_boundary(MAX_TRACE_BYTES));
        if !retries {
            tracing::error!(error = trace, "the task has failed; it waits to be restarted");
        } else if failures.is_power_of_two() {
            tracing::warn!(error = trace, failures, "the task is retrying");
        }
        let state = if retries { State::Restarting } else { State::Failed };
        self.runner.monitor.update(|it| {
            (it.state, it.trace, it.retries) = (state, Some(trace), failures);
            it.needs_snapshot = error.needs_snapshot;
            it.errors += 1;
        });
        let max = settings.max_backoff.max(INITIAL_BACKOFF);
        retries.then(|| Backoff { initial: INITIAL_BACKOFF, max }.delay(failures).max(error.delay))
    }
}

impl Runner {
    async fn await_suspension(&self) {
        while self.shared.host.suspension().is_none() {
            sleep(SUSPENSION_POLL).await;
        }
    }

    async fn attempt(&self, held: &mut Attempts, stop: &StopSignal) -> Result<()> {
        let Self { shared, id, stored, monitor, .. } = self;
        let fence =
            |config, timeout| offsets::fence(config, &shared.storage, &id.connector, timeout);
        if !self.confirm(stop).await? {
            return Ok(());
        }
        let misspelt = misspelt_protection(&stored.properties);
        let prepared = match (self.target, misspelt) {
            (State::Running, Some(problem)) => Some(Err(problem.into())),
            (State::Running, None) => Some(shared.task(stored, monitor.clone(), stop.clone())),
            (_, problem) => {
                monitor.update(|it| it.warning = problem.as_ref().map(ToString::to_string));
                None
            }
        };
        let Some(Ok((plugin, task))) = prepared else {
            // A predecessor may have died in a transaction, which blocks consumers until it ends.
            if !stored.is_sink() {
                match fence(shared.fencing_config(stored), None).await {
                    Err(error) if error.kind() == ErrorKind::Retriable => return Err(error),
                    _ => {}
                }
            }
            return prepared.transpose().map(|_| monitor.enter(self.target));
        };
        held.config = task.config.clone();
        if monitor.update(|it| it.errors == 0) {
            let settings = ignored::find(&plugin, &task, &stored.properties);
            if !settings.is_empty() {
                tracing::warn!(?settings, "ignoring settings that have no effect");
            }
        }
        match plugin.code {
            Code::Sink { start, .. } => held.session.run(&task, start).await,
            Code::Source(run) => {
                let timeout = task.config.string(offsets::TIMEOUT).parse().ok();
                let producer = held.producer.insert(fence(task.producer_config()?, timeout).await?);
                // A worker that stalled after the first check may have fenced its successor.
                if !self.confirm(stop).await? {
                    return Ok(());
                }
                source::run(&task, run, &shared.client, producer).await
            }
        }
    }

    /// Waits until the task is known to be current and this worker's. False if it stops first.
    async fn confirm(&self, stop: &StopSignal) -> Result<bool> {
        while !stop.is_requested() {
            if self.shared.is_standalone || self.is_owner().await.map_err(Error::retriable)? {
                return Ok(true);
            }
            sleep(INITIAL_BACKOFF).await;
        }
        Ok(false)
    }

    async fn is_owner(&self) -> Result<bool> {
        let Shared { client, storage, tables, plan, .. } = &*self.shared;
        self.shared.catch_up().await?;
        let plan = plan.borrow().clone();
        if tables.borrow().revision(&self.id) != Some(self.revision)
            || !plan.own_tasks().contains(&self.id)
        {
            return Ok(false);
        }
        // The coordinator accepts a heartbeat only in the current generation.
        let request = HeartbeatRequest::default()
            .with_group_id(StrBytes::from_string(storage.group.clone()).into())
            .with_member_id(StrBytes::from_string(plan.member_id))
            .with_generation_id(plan.generation);
        // A new admin client looks the coordinator up again, which may have moved.
        let admin =
            ottla_client::Admin::start(client.config().clone()).map_err(Error::of_client)?;
        let response = admin.ask(Route::Coordinator(storage.group.clone()), request).await;
        Ok(response.map_err(Error::of_client)?.error_code == 0)
    }
}
