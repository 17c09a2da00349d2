//! A sink task's membership in its group. It outlasts a short outage of the sink, so that a retry
//! causes no rebalance.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use ottla_client::consumer::{Offsets as Commits, Rebalance, RebalanceListener};
use ottla_client::{Consumer, ConsumerError, FetchError, GroupProtocol, Partitions, ResetPolicy};
use tokio::time::{Instant, sleep, timeout};

use super::delivery::{Delivered, Delivery, Retries};
use super::positions::Positions;
use super::{Start, topics};
use crate::task::{STOP_GRACE, Task};
use crate::{Error, Result, State};

const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The wait before positions are looked up again that the brokers have not accepted.
const REOPEN_BACKOFF: Duration = Duration::from_millis(100);
/// How long an unreachable coordinator may delay the end of a task.
const LAST_COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a task looks whether a paused partition can be read, or a missing topic exists.
const REOPEN_INTERVAL: Duration = Duration::from_secs(5);
/// The offsets of an empty group expire, by default after as long as the records. A sink that was
/// paused or down for longer would then start anew and notice no gap.
const OFFSET_RETENTION_MS: i64 = 10 * 365 * 86_400_000;

/// Set when the sink must be told of its partitions.
#[derive(Clone, Default)]
struct Reassigned(Arc<AtomicBool>);

impl RebalanceListener for Reassigned {
    fn assigned<'a>(&'a mut self, _: &'a Rebalance, _: &'a Partitions) -> LocalBoxFuture<'a, ()> {
        Box::pin(async { self.0.store(true, Ordering::SeqCst) })
    }
}

#[derive(Default)]
pub(crate) struct Session {
    consumer: Option<Consumer>,
    reassigned: Reassigned,
    retries: Retries,
    positions: Positions,
    /// Whether the last attempt ended in a delivery, and so left the consumer intact.
    pub(crate) is_resumable: bool,
}

/// Returns false if the commit has failed in a rebalance or an outage.
async fn commit(task: &Task, consumer: &Consumer, offsets: Commits) -> Result<bool> {
    if offsets.is_empty() {
        return Ok(true);
    }
    match consumer.commit_offsets(offsets).await.map_err(ottla_client::Error::from) {
        Err(error) if !error.is_retriable() => {
            // A missing right to read a topic shows here first, in an error without its name.
            let owned = consumer.assignment();
            let mut topics = Vec::from_iter(owned.iter().map(|it| it.topic.to_string()));
            topics.dedup();
            let text = format!("{error}, in a commit for the topics {}", topics.join(", "));
            Err(Error::fatal(text).within(format!("group {}", task.group())))
        }
        result => Ok(result.is_ok()),
    }
}

impl Session {
    /// Starts the sink and feeds it until the task stops.
    pub(crate) async fn run(&mut self, task: &Task, start: Start) -> Result<()> {
        let mut delivery = Delivery::new(task, start(&task.config).await?).await?;
        let of_group = |error| Error::of_client(error).within(format!("group {}", task.group()));
        let consumer = match self.consumer.take() {
            Some(kept) => kept.seek_to_committed().map(|()| kept).map_err(of_group)?,
            None => self.subscribe(task, delivery.sink.max_batch()).await?,
        };
        let consumer = &*self.consumer.insert(consumer);
        self.reassigned.0.store(true, Ordering::SeqCst);
        delivery.look_for_topics(consumer).await;
        let mut looked_at = Instant::now();
        task.monitor.started();
        let reassigned = &*self.reassigned.0;
        let relies_on_group = delivery.sink.stored_epochs().is_none();
        consumer.set_offset_retention(relies_on_group.then_some(OFFSET_RETENTION_MS));
        let mut idle_polls = 0_u32;
        let mut opened_at = Instant::now();
        loop {
            let polled = tokio::select! {
                biased;
                () = task.stop.requested() => {
                    // The last commit has them.
                    self.positions.pass_markers(consumer);
                    return Ok(());
                }
                polled = consumer.poll(IDLE_INTERVAL) => polled,
            };
            let records = match polled {
                Ok(records) => Some(records).filter(|it| self.positions.precede(it)),
                Err(ConsumerError::Fetch(FetchError::NoOffset(_))) => None,
                Err(ConsumerError::Fetch(
                    FetchError::OffsetOutOfRange { .. } | FetchError::Truncated { .. },
                )) => {
                    sleep(REOPEN_BACKOFF).await;
                    None
                }
                Err(error) => return Err(of_group(error)),
            };
            let has_records = records.as_ref().is_some_and(|it| !it.is_empty());
            let must_open = reassigned.swap(false, Ordering::SeqCst)
                || (has_records && !delivery.ids.are_read_by(consumer))
                || (self.positions.is_incomplete && opened_at.elapsed() > REOPEN_INTERVAL);
            if must_open || (delivery.lacks_topics() && looked_at.elapsed() > REOPEN_INTERVAL) {
                delivery.look_for_topics(consumer).await;
                looked_at = Instant::now();
            }
            let Some(records) = records.filter(|_| !must_open) else {
                let commits = self.positions.open(task, consumer, &mut delivery).await?;
                // After a rebalance, another task may have committed later offsets.
                if reassigned.load(Ordering::SeqCst) || !commit(task, consumer, commits).await? {
                    reassigned.store(true, Ordering::SeqCst);
                    sleep(REOPEN_BACKOFF).await;
                    continue;
                }
                delivery.warning = self.positions.check(task.config.name())?;
                delivery.show_warnings();
                idle_polls = 0;
                opened_at = Instant::now();
                continue;
            };
            if records.is_empty() {
                idle_polls = idle_polls.wrapping_add(1);
                if idle_polls > 1 && consumer.group_metadata().is_some() {
                    task.monitor.enter(State::Running);
                }
                let mut commits = self.positions.pass_markers(consumer);
                if idle_polls % 30 == 2 {
                    commits = self.positions.refresh(consumer);
                }
                commit(task, consumer, commits).await?;
                continue;
            }
            idle_polls = 1;
            let mut done = Delivered::new();
            let result = delivery.deliver(&records, &mut self.retries, &mut done).await;
            let result = result.map(|count| consumer.rewind(&records[count..]));
            let mut commits = self.positions.advance(done);
            if result.is_ok() && !reassigned.load(Ordering::SeqCst) {
                commits.extend(self.positions.pass_markers(consumer));
            }
            // A failure of this commit only means that records may be read again.
            commit(task, consumer, commits).await?;
            self.is_resumable = result.is_err();
            result?;
            task.monitor.enter(State::Running);
        }
    }

    async fn subscribe(&self, task: &Task, max_batch: usize) -> Result<Consumer> {
        let mut settings = task.consumer_config()?;
        settings.max_poll_records = settings.max_poll_records.min(max_batch);
        settings.fetching.reset = ResetPolicy::None;
        // Only this protocol allows commits with a retention of their own.
        let consumer = task.client.consumer_with_protocol(settings, GroupProtocol::Classic).await?;
        consumer.stop_at_gaps();
        let listener = self.reassigned.clone();
        let subscribed = match task.config.list("topics").as_slice() {
            [] => consumer.subscribe_pattern_with(topics::selector(task)?, listener),
            named => consumer.subscribe_with(named, listener),
        };
        subscribed.map(|()| consumer).map_err(Error::of_client)
    }

    /// Commits for the last time, and leaves the group. `remains` is false for a deleted connector.
    pub(crate) async fn finish(&mut self, remains: bool) {
        if let Some(consumer) = &self.consumer
            && let Some(member) = consumer.group_metadata()
            && !self.reassigned.0.load(Ordering::SeqCst)
        {
            consumer.set_offset_retention(remains.then_some(OFFSET_RETENTION_MS));
            let last = consumer.commit_as(member, self.positions.settled(consumer));
            if let Ok(Err(error)) = timeout(LAST_COMMIT_TIMEOUT, last).await {
                tracing::debug!(%error, "the last commit of the task has failed");
            }
        }
        self.close().await;
    }

    /// Leaves the group.
    pub(crate) async fn close(&mut self) {
        if let Some(consumer) = self.consumer.take() {
            _ = timeout(STOP_GRACE, consumer.shut_down()).await;
        }
    }
}
