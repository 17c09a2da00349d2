//! A sink task's membership in its group. It outlasts a short outage of the sink, so that a retry
//! causes no rebalance.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use ottla_client::consumer::{OffsetAndMetadata, Rebalance, RebalanceListener};
use ottla_client::{Consumer, ConsumerError, ConsumerRecord, Offset, Partitions, TopicPartition};
use tokio::time::timeout;

use super::delivery::{Delivery, Skipped};
use super::{Offsets, Start, TopicIds};
use crate::task::{DEAD_LETTERS, STOP_GRACE, Task};
use crate::{Error, Result, State};

const IDLE_INTERVAL: Duration = Duration::from_secs(1);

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
    skipped: Skipped,
    /// Whether the last attempt ended in a delivery, and so left the consumer intact.
    pub(crate) is_resumable: bool,
}

fn partition((topic, index): &(String, i32)) -> TopicPartition {
    TopicPartition::new(topic.as_str(), *index)
}

/// A commit that fails in a rebalance or an outage only means that records are read again.
fn unless_transient(result: Result<(), ConsumerError>) -> Result<()> {
    match result.map_err(ottla_client::Error::from) {
        Err(error) if !error.is_retriable() => Err(error.into()),
        _ => Ok(()),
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
        task.monitor.started();
        let (mut idle_polls, mut delivered) = (0_u32, Offsets::new());
        loop {
            let records = tokio::select! {
                biased;
                () = task.stop.requested() => return Ok(()),
                records = consumer.poll(IDLE_INTERVAL) => records.map_err(of_group)?,
            };
            if self.reassigned.0.swap(false, Ordering::SeqCst) {
                open(task, consumer, &mut delivery).await?;
                (idle_polls, delivered) = (0, Offsets::new());
                continue;
            }
            if has_jumped_back(&records, &delivered) {
                return Err(Error::retriable("a topic was created again, or truncated"));
            }
            if records.is_empty() {
                idle_polls = idle_polls.wrapping_add(1);
                if idle_polls > 1 && consumer.group_metadata().is_some() {
                    task.monitor.enter(State::Running);
                }
                // Positions also move past transaction markers, which would show as lag.
                if idle_polls % 30 == 2 && !self.reassigned.0.load(Ordering::SeqCst) {
                    unless_transient(consumer.commit().await)?;
                }
                continue;
            }
            idle_polls = 1;
            let mut done = Offsets::new();
            let result = delivery.deliver(&records, &mut self.skipped, &mut done).await;
            if !done.is_empty() {
                let done =
                    done.iter().map(|(it, at)| (partition(it), OffsetAndMetadata::at(Offset(*at))));
                unless_transient(consumer.commit_offsets(done.collect()).await)?;
            }
            delivered.extend(done);
            self.is_resumable = result.is_err();
            result?;
            task.monitor.enter(State::Running);
        }
    }

    async fn subscribe(&self, task: &Task, max_batch: usize) -> Result<Consumer> {
        let mut settings = task.consumer_config()?;
        settings.max_poll_records = settings.max_poll_records.min(max_batch);
        let (consumer, listener) = (task.client.consumer(settings).await?, self.reassigned.clone());
        let Task { config, storage, .. } = task.clone();
        let subscribed = match config.get("topics.regex") {
            None => consumer.subscribe_with(&config.list("topics"), listener),
            Some(pattern) => {
                let pattern = config.regex("topics.regex", pattern)?;
                let is_own = move |it: &str| storage.has(it) || it == config.string(DEAD_LETTERS);
                consumer
                    .subscribe_pattern_with(move |it| pattern.is_match(it) && !is_own(it), listener)
            }
        };
        subscribed.map(|()| consumer).map_err(Error::of_client)
    }

    /// Leaves the group.
    pub(crate) async fn close(&mut self) {
        if let Some(consumer) = self.consumer.take() {
            _ = timeout(STOP_GRACE, consumer.shut_down()).await;
        }
    }
}

/// Whether a topic may have been created again, and so has a new id.
fn has_jumped_back(records: &[ConsumerRecord], delivered: &Offsets) -> bool {
    let mut runs = records.chunk_by(|a, b| a.partition == b.partition && a.topic == b.topic);
    runs.any(|run| {
        delivered.get(&(run[0].topic.to_string(), run[0].partition)) > Some(&run[0].offset.0)
    })
}

/// Moves the partitions to the offsets that the sink has stored, or else to the group's.
async fn open(task: &Task, consumer: &Consumer, delivery: &mut Delivery<'_>) -> Result<()> {
    let owned = consumer.assignment();
    if owned.is_empty() {
        return Ok(());
    }
    let topics = owned.iter().map(|it| it.topic.to_string()).collect();
    delivery.ids = TopicIds::look_up(&task.client, topics).await?;
    let keys = Vec::from_iter(owned.iter().map(|it| delivery.ids.key(&it.topic, it.partition)));
    let stored = delivery.sink.open(&keys).await?;
    task.warn(delivery.sink.status_warning());
    consumer.seek_to_committed().map_err(Error::retriable)?;
    for (partition, key) in owned.iter().zip(&keys) {
        if let Some(offset) = stored.get(key) {
            consumer.seek(partition, Offset(*offset)).map_err(Error::retriable)?;
        }
    }
    Ok(())
}
