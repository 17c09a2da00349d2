//! Keeps a worker running: the reaction to each kind of failure, and the orderly stop.

use std::sync::Arc;
use std::time::Duration;

use ottla_client::task::{self, Backoff, StopSignal, TransactionalId};
use ottla_client::{Error, TaskState};
use ottla_runtime::monotonic_ms;
use tokio::time::{sleep, timeout};

use super::Worker;
use super::timing::Rebuilds;
use crate::StreamsError;
use crate::disk::StateDir;
use crate::error::Failure;
use crate::instance::Instance;
use crate::setup::Setup;
use crate::task::Unit;

/// How long a stop waits for the last commit.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the worker with this index until the instance stops.
pub(crate) async fn supervise(
    instance: Arc<Instance>,
    index: usize,
    directory: Option<Arc<StateDir>>,
    stop: StopSignal,
) {
    let Instance { client, plan, config, .. } = &*instance;
    let directory = directory.as_deref();
    // A stable id aborts the transaction of a killed predecessor without waiting for its timeout.
    let id = match directory {
        Some(directory) => format!("{}-{}-{index}", plan.application, directory.instance),
        None => TransactionalId::new(client, &plan.application).as_str().to_owned(),
    };
    let (mut is_first, mut rebuilds) = (true, Rebuilds::default());
    let mut session = async || {
        if !std::mem::take(&mut is_first) {
            let setup = Setup::run(client, plan, config).await?;
            instance.board.lock().setup = Arc::new(setup);
        }
        let mut worker = Worker::start(&instance, index, directory, &id).await?;
        let result = worker.run(&stop).await;
        // The setup after a change of topics may fail, and its cures need an empty group.
        worker
            .leave(matches!(result, Ok(()) | Err(Failure::Fatal(_) | Failure::TopicsChanged)))
            .await;
        result
    };
    let attempt = async || {
        while !stop.is_requested() {
            match session().await {
                Ok(()) => break,
                Err(Failure::Rollback(error) | Failure::Restart(error)) => return Err(error),
                Err(Failure::TopicsChanged) => {
                    tracing::info!("a topic of the topology has changed")
                }
                Err(Failure::Disconnected) => {
                    tracing::info!("reopening stores after an outage beyond delete.retention.ms")
                }
                Err(Failure::Fatal(error)) => instance.fail(error),
                Err(Failure::Damaged(reason)) => {
                    let attempt = rebuilds.on_damage(monotonic_ms());
                    let discarded =
                        discard_state(&instance, index, directory, &reason, attempt).await;
                    discarded.unwrap_or_else(|error| instance.fail(error));
                }
            }
            if instance.check_running().is_err() {
                break;
            }
        }
        Ok(())
    };
    let report = |error: &Error| instance.report(index, error.clone().into());
    tokio::select! {
        biased;
        result = Box::pin(task::supervise(&stop, Backoff::default(), attempt, report)) => {
            result.unwrap_or_else(|error| instance.fail(error.into()));
        }
        () = async { stop.requested().await; sleep(STOP_TIMEOUT).await } => {
            tracing::warn!(application = plan.application, "stopped without a last commit");
        }
    }
    if index == 0 {
        instance.log_stop();
    }
    instance.board.lock().workers[index].state = TaskState::Stopped;
    instance.published.notify_waiters();
    if let Some(directory) = directory {
        drop(directory.closed(index).await);
    }
}

/// Deletes a worker's local state for this attempt at a rebuild, if there is one left.
async fn discard_state(
    instance: &Instance,
    index: usize,
    directory: Option<&StateDir>,
    reason: &str,
    attempt: Option<u32>,
) -> Result<(), StreamsError> {
    let Some(attempt) = attempt else {
        return Err(StreamsError::State(format!(
            "the local state is damaged again after several rebuilds; check its disk: {reason}"
        )));
    };
    let reason = format!("rebuilding damaged local state from changelogs: {reason}");
    instance.report(index, StreamsError::State(reason));
    if let Some(directory) = directory {
        directory.wipe(index).await?;
    }
    sleep(Backoff::default().delay(attempt)).await;
    Ok(())
}

impl Worker {
    /// Returns all tasks to their last commit. They then start like new ones, so a commit
    /// with an unknown outcome is read back from the changelogs. Failed actors are replaced.
    pub(super) async fn roll_back(
        &mut self,
        error: Error,
        stop: &StopSignal,
    ) -> Result<(), Failure> {
        self.failures += 1;
        if let Some(writer) = self.writer.take() {
            writer.close().await;
        }
        for unit in Vec::from_iter(self.slots.keys().copied()) {
            match unit {
                Unit::Task(task) => self.suspend(task).await,
                Unit::Global(_) if self.slots[&unit].actor.connected() => {}
                Unit::Global(_) => return Err(Failure::Restart(error)),
            }
        }
        self.publish();
        self.instance.report(self.index, error.into());
        _ = timeout(Backoff::default().delay(self.failures), stop.requested()).await;
        self.waker.wake_by_ref();
        Ok(())
    }

    /// Closes the connections. With `for_good`, even a static member leaves the group, so that the
    /// others take over at once.
    async fn leave(mut self, for_good: bool) {
        let (writer, consumer) = (self.writer.take(), self.consumer.clone());
        drop(self);
        if let Some(writer) = writer {
            writer.close().await;
        }
        let closed =
            async { if for_good { consumer.leave().await } else { consumer.shut_down().await } };
        _ = timeout(Duration::from_secs(5), closed).await;
    }
}
