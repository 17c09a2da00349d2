//! The thread of one task. It makes one attempt after another, with backoff, until the task is
//! stopped or an error is fatal. A panic counts as an outage.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kafka_protocol::messages::HeartbeatRequest;
use kafka_protocol::protocol::StrBytes;
use ottla_client::task::{Backoff, StopSignal, panic_text};
use ottla_client::{Route, TransactionalProducer};
use tokio::time::{Instant, sleep, timeout};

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

/// What must outlive an attempt that is cancelled or panics.
struct Resources {
    config: Config,
    producer: Option<TransactionalProducer>,
    session: Session,
}

impl Runner {
    pub(super) async fn run(self, stop: StopSignal) {
        let config = Config::new(task::SETTINGS, &self.stored.properties);
        let mut held = Resources { config, producer: None, session: Session::default() };
        let (mut failures, mut failing_since) = (0_u32, Instant::now());
        loop {
            let (started, records) = (Instant::now(), self.monitor.update(|it| it.records));
            let result = self.guarded_attempt(&mut held, &stop).await;
            let (Err(error), false) = (result, stop.is_requested()) else { break };
            let was_healthy = self.monitor.update(|it| {
                it.records > records || it.retries == 0 && started.elapsed() > HEALTHY_AFTER
            });
            if was_healthy || failures == 0 {
                (failures, failing_since) = (0, Instant::now());
            }
            failures = failures.saturating_add(1);
            let Some(delay) = self.report(&held.config, &error, failures, failing_since) else {
                break;
            };
            if !std::mem::take(&mut held.session.is_resumable) || delay > MAX_WAIT_IN_GROUP {
                held.session.close().await;
            }
            if timeout(delay, stop.requested()).await.is_ok() {
                break;
            }
        }
        held.session.close().await;
    }

    /// Shows an error in the status and the log, and returns when to retry.
    fn report(
        &self,
        config: &Config,
        error: &Error,
        failures: u32,
        since: Instant,
    ) -> Option<Duration> {
        let millis = |key| Duration::from_millis(config.int(key).try_into().unwrap_or(0));
        let limit = millis("errors.retry.timeout");
        let retries =
            error.kind() == ErrorKind::Retriable && (limit.is_zero() || since.elapsed() < limit);
        let mut trace = config.scrub(error);
        trace.truncate(trace.floor_char_boundary(MAX_TRACE_BYTES));
        if !retries {
            tracing::error!(error = trace, "the task has failed; it waits to be restarted");
        } else if failures.is_power_of_two() {
            tracing::warn!(error = trace, failures, "the task is retrying");
        }
        let state = if retries { State::Restarting } else { State::Failed };
        self.monitor.update(|it| (it.state, it.trace, it.retries) = (state, Some(trace), failures));
        let max = millis("errors.retry.delay.max.ms").max(INITIAL_BACKOFF);
        retries.then(|| Backoff { initial: INITIAL_BACKOFF, max }.delay(failures).max(error.delay))
    }

    async fn guarded_attempt(&self, held: &mut Resources, stop: &StopSignal) -> Result<()> {
        let attempt = AssertUnwindSafe(self.attempt(held, stop)).catch_unwind();
        let result = tokio::select! {
            result = attempt => result,
            () = stop.requested().then(|()| sleep(STOP_GRACE)) => Ok(Ok(())),
        };
        if let Some(producer) = held.producer.take() {
            producer.close(STOP_GRACE).await;
        }
        self.monitor.update(|it| it.progress = None);
        result.unwrap_or_else(|it| Err(Error::retriable(format!("panicked: {}", panic_text(&*it)))))
    }

    async fn attempt(&self, held: &mut Resources, stop: &StopSignal) -> Result<()> {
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
                let client = shared.host.client(stored.creator.as_ref(), false);
                match fence(client.producer_config(), None).await {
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
