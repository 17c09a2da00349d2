//! The status of a supervised consumer. A monitor on the client's thread keeps it true while a
//! handler blocks the consumer's own thread.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU64};
use std::time::Duration;

use ottla_runtime::watch;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::builder::Options;
use crate::admin::OffsetSpec;
use crate::{ConsumerRecord, Error, Offset, TaskState, TopicPartition};

/// How often the monitor looks up the end offsets.
const LAG_INTERVAL: Duration = Duration::from_secs(5);

/// A snapshot of a supervised consumer. Counts are since its start, and include repeated records.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ConsumerStatus {
    /// What the consumer is doing.
    pub state: TaskState,
    /// The partitions that it owns.
    pub partitions: Vec<i32>,
    /// The offsets in these partitions that it has not committed yet, or that a queue's group has
    /// not finished; up to 5 s old.
    pub lag: u64,
    /// The records that a handler has handled successfully.
    pub handled: u64,
    /// The records that were skipped, rejected or sent to the dead-letter topic.
    pub failed: u64,
    /// How often a handler or the whole consumer was rebuilt after a failure.
    pub restarts: u64,
    /// The latest error, even if the consumer has recovered from it.
    pub last_error: Option<Error>,
}

/// What one worker is doing. Only that worker writes it, so it needs no lock.
#[derive(Default)]
pub(super) struct Activity {
    /// Counts the starts and ends of handler calls, so it is odd during a call.
    steps: AtomicU64,
    partition: AtomicI32,
    offset: AtomicI64,
    handled: AtomicU64,
    pub(super) is_retrying: AtomicBool,
    /// The value of `steps` at which the monitor found the worker stuck.
    stuck_at: AtomicU64,
}

impl Activity {
    #[inline]
    pub(super) fn begin(&self, record: &ConsumerRecord) {
        self.partition.store(record.partition, Relaxed);
        self.offset.store(record.offset.0, Relaxed);
        self.steps.store(self.steps.load(Relaxed) | 1, Relaxed);
    }

    #[inline]
    pub(super) fn end(&self, is_handled: bool) {
        self.steps.store((self.steps.load(Relaxed) | 1) + 1, Relaxed);
        self.handled.store(self.handled.load(Relaxed) + u64::from(is_handled), Relaxed);
    }

    fn is_stuck(&self) -> bool {
        let steps = self.steps.load(Relaxed);
        steps % 2 == 1 && steps == self.stuck_at.load(Relaxed)
    }
}

/// The offsets between which a partition's lag lies.
#[derive(Clone, Copy, Default)]
pub(super) struct Backlog {
    pub(super) committed: Option<Offset>,
    pub(super) end: i64,
}

#[derive(Default)]
pub(super) struct Progress {
    /// The state of the session, which that of a worker overrides.
    pub(super) state: TaskState,
    pub(super) partitions: BTreeMap<TopicPartition, Backlog>,
    pub(super) failed: u64,
    pub(super) restarts: u64,
    last_error: Option<Error>,
    is_unreachable: bool,
}

/// What a consumer's task, monitor and handles share.
pub(super) struct Status {
    pub(super) options: Options,
    pub(super) progress: Mutex<Progress>,
    pub(super) workers: Vec<Activity>,
    /// Notified when the consumer has an assignment that it can start on.
    pub(super) joined: Notify,
    /// How the consumer has ended.
    pub(super) outcome: watch::Sender<Option<Result<(), Error>>>,
}

impl Status {
    pub(super) fn new(options: Options) -> Self {
        Self {
            workers: (0..options.concurrency).map(|_| Activity::default()).collect(),
            options,
            progress: Mutex::default(),
            joined: Notify::new(),
            outcome: watch::Sender::new(None),
        }
    }

    /// Logs an error with the consumer's reaction, and keeps it as the last error.
    pub(super) fn report(&self, error: Error, reaction: &str) {
        tracing::warn!(group = self.options.group, %error, "{reaction}");
        self.progress.lock().last_error = Some(error);
    }

    pub(super) fn snapshot(&self) -> ConsumerStatus {
        let outcome = self.outcome.borrow().clone();
        let progress = self.progress.lock();
        let is_retrying = self.workers.iter().any(|worker| worker.is_retrying.load(Relaxed));
        let state = match outcome {
            Some(Ok(())) => TaskState::Stopped,
            Some(Err(_)) => TaskState::Failed,
            None if self.workers.iter().any(Activity::is_stuck) => TaskState::Stuck,
            None if is_retrying || progress.is_unreachable => TaskState::Retrying,
            None => progress.state,
        };
        let backlogs = progress.partitions.values();
        ConsumerStatus {
            state,
            partitions: progress.partitions.keys().map(|it| it.partition).collect(),
            lag: backlogs.filter_map(|it| u64::try_from(it.end - it.committed?.0).ok()).sum(),
            handled: self.workers.iter().map(|worker| worker.handled.load(Relaxed)).sum(),
            failed: progress.failed,
            restarts: progress.restarts,
            last_error: outcome.and_then(Result::err).or_else(|| progress.last_error.clone()),
        }
    }

    /// Watches the handlers and the brokers until the consumer has ended.
    pub(super) async fn monitor(self: Arc<Self>) {
        let mut outcome = self.outcome.subscribe();
        tokio::select! {
            biased;
            _ = outcome.wait_for(Option::is_some) => {}
            () = self.watch_handlers() => {}
            () = self.watch_brokers() => {}
        }
    }

    async fn watch_handlers(&self) {
        /// A call is stuck once it has outlasted this many checks.
        const CHECKS: u32 = 8;
        let limit = self.options.stuck_after;
        let mut seen = vec![(0, 0_u32); self.workers.len()];
        loop {
            sleep((limit / CHECKS).max(Duration::from_millis(1))).await;
            for (worker, (steps, checks)) in self.workers.iter().zip(&mut seen) {
                let before = std::mem::replace(steps, worker.steps.load(Relaxed));
                *checks = if before == *steps { checks.saturating_add(1) } else { 0 };
                if *steps % 2 == 1 && *checks == CHECKS {
                    let cause = format!("the handler has not returned for {limit:?}");
                    let error = Error::Record {
                        partition: TopicPartition::new(
                            &*self.options.topic,
                            worker.partition.load(Relaxed),
                        ),
                        offset: Offset(worker.offset.load(Relaxed)),
                        cause: crate::BoxError::from(cause).into(),
                    };
                    self.report(error, "a handler is stuck");
                    worker.stuck_at.store(*steps, Relaxed);
                }
            }
        }
    }

    /// Fetches retry silently and pause under backpressure, so they show neither an outage nor a
    /// growing lag.
    async fn watch_brokers(&self) {
        loop {
            sleep(LAG_INTERVAL).await;
            let result = self.update_ends().await;
            let was_unreachable =
                std::mem::replace(&mut self.progress.lock().is_unreachable, result.is_err());
            if let (Err(error), false) = (result, was_unreachable) {
                self.report(error, "the consumer cannot reach its topic");
            }
        }
    }

    async fn update_ends(&self) -> Result<(), Error> {
        let Options { client, topic, group, .. } = &self.options;
        client.partition_count(topic).await?;
        let owned: Vec<_> = self.progress.lock().partitions.keys().cloned().collect();
        if self.options.is_queue {
            let found = client.share_offsets(group, topic, &owned).await?;
            for (partition, backlog) in &mut self.progress.lock().partitions {
                let end = found.get(&partition.partition).map_or(backlog.end, |it| it.lag);
                *backlog = Backlog { committed: Some(Offset::ZERO), end };
            }
            return Ok(());
        }
        let ends = client.offsets(&owned, OffsetSpec::Latest).await?;
        for (partition, backlog) in &mut self.progress.lock().partitions {
            backlog.end = ends.get(partition).map_or(backlog.end, |end| end.0);
        }
        Ok(())
    }
}
