//! One task under the client's supervisor: how an attempt takes it over from its predecessor, and
//! what the `errors.*` settings make of a failure. A panic counts as an outage.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kafka_protocol::messages::HeartbeatRequest;
use kafka_protocol::protocol::StrBytes;
use ottla_client::task::{Backoff, Outage, StopSignal, Supervised, run_supervised};
use ottla_client::{Route, TransactionalProducer};
use tokio::time::sleep;

use super::shared::Shared;
use super::tables::{Stored, TaskId};
use crate::plugin::Code;
use crate::sink::Session;
use crate::source::{self, offsets};
use crate::status::Monitor;
use crate::task::{self, STOP_GRACE};
use crate::{Config, Error, ErrorKind, Result, State};

const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// An attempt that has run this long ends a series of failures.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);
/// A sink that waits longer leaves its group, whose rebalances it would block.
const MAX_WAIT_IN_GROUP: Duration = Duration::from_secs(10);
const MAX_TRACE_BYTES: usize = 4096;

pub(super) struct Runner {
    pub(super) shared: Arc<Shared>,
    pub(super) id: TaskId,
    pub(super) revision: i64,
    pub(super) stored: Stored,
    pub(super) target: State,
    pub(super) monitor: Monitor,
}

/// A running task, with what must outlive an attempt that is cancelled or panics.
struct Attempts<'a> {
    runner: &'a Runner,
    stop: &'a StopSignal,
    config: Config,
    producer: Option<TransactionalProducer>,
    session: Session,
    /// The task's count of records when the attempt began.
    records: u64,
}

impl Supervised for Attempts<'_> {
    type Error = Error;

    async fn attempt(&mut self) -> Result<()> {
        let (runner, stop) = (self.runner, self.stop);
        self.records = runner.monitor.update(|it| it.records);
        tokio::select! {
            result = runner.attempt(self, stop) => result,
            () = stop.requested().then(|()| sleep(STOP_GRACE)) => Ok(()),
        }
    }

    /// Time alone proves nothing, because an attempt may spend it waiting for a dead server.
    fn had_recovered(&self, time: Duration) -> bool {
        let monitor = &self.runner.monitor;
        monitor.update(|it| it.records > self.records || it.retries == 0 && time > HEALTHY_AFTER)
    }

    async fn on_failure(&mut self, error: &Error, outage: Outage) -> Option<Duration> {
        self.end_attempt().await;
        let delay = self.report(error, outage)?;
        if !std::mem::take(&mut self.session.is_resumable) || delay > MAX_WAIT_IN_GROUP {
            self.session.close().await;
        }
        Some(delay)
    }
}

impl Attempts<'_> {
    async fn end_attempt(&mut self) {
        if let Some(producer) = self.producer.take() {
            producer.close(STOP_GRACE).await;
        }
        self.runner.monitor.update(|it| it.progress = None);
    }

    /// Shows an error in the status and the log, and returns when to retry.
    fn report(&self, error: &Error, Outage { failures, since }: Outage) -> Option<Duration> {
        let millis = |key| Duration::from_millis(self.config.int(key).try_into().unwrap_or(0));
        let limit = millis("errors.retry.timeout");
        let retries =
            error.kind() == ErrorKind::Retriable && (limit.is_zero() || since.elapsed() < limit);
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
            it.errors += 1;
        });
        let max = millis("errors.retry.delay.max.ms").max(INITIAL_BACKOFF);
        retries.then(|| Backoff { initial: INITIAL_BACKOFF, max }.delay(failures).max(error.delay))
    }
}

impl Runner {
    pub(super) async fn run(self, stop: StopSignal) {
        let config = Config::new(task::SETTINGS, &self.stored.properties);
        let (producer, session, records) = Default::default();
        let mut attempts =
            Attempts { runner: &self, stop: &stop, config, producer, session, records };
        // The status has the error.
        _ = run_supervised(&stop, &mut attempts).await;
        attempts.end_attempt().await;
        attempts.session.close().await;
    }

    async fn attempt(&self, held: &mut Attempts<'_>, stop: &StopSignal) -> Result<()> {
        let Self { shared, id, stored, monitor, .. } = self;
        let fence =
            |config, timeout| offsets::fence(config, &shared.storage, &id.connector, timeout);
        if !self.confirm(stop).await? {
            return Ok(());
        }
        let prepared = (self.target == State::Running)
            .then(|| shared.task(stored, monitor.clone(), stop.clone()));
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
