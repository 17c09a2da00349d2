//! The handle of a supervised consumer, which stays valid across its restarts.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::{sleep, timeout};

use super::builder::Options;
use super::status::Status;
use super::worker::WorkerFactory;
use super::{ConsumerStatus, queue_setup, session};
use crate::admin::{NewTopic, OffsetSpec};
use crate::task::{self, TaskHandle};
use crate::{Error, ErrorPolicy, ResetPolicy};

/// How often [`ConsumerHandle::caught_up`] looks for the commits of other members.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(50);

/// How long a start waits for the other members to rejoin: two default heartbeat intervals.
const REJOIN_WAIT: Duration = Duration::from_secs(2);

/// A running consumer. When the last clone is dropped, the consumer commits and leaves its group.
#[derive(Clone)]
#[must_use = "dropping the handle stops the consumer"]
pub struct ConsumerHandle {
    status: Arc<Status>,
    task: Arc<TaskHandle>,
}

impl ConsumerHandle {
    pub(super) async fn start(
        mut options: Options,
        workers: Box<dyn FnOnce() -> WorkerFactory + Send>,
    ) -> Result<Self, Error> {
        let client = options.client.clone();
        client.partition_count(&options.topic).await?;
        if let Some(ErrorPolicy::DeadLetter(topic)) = &options.policy {
            client.ensure_dead_letter_topic(NewTopic::new(topic, -1)).await?;
        }
        if options.is_queue {
            options.own_dead_letters = Box::pin(queue_setup::prepare(&options)).await?;
        }
        let status = Arc::new(Status::new(options));
        let (of_task, of_monitor) = (Arc::clone(&status), Arc::clone(&status));
        let run = move |stop| session::supervise(of_task, workers(), stop);
        let task = Arc::new(task::spawn(&client, &status.options.group, run)?);
        client.spawn(Box::new(move || of_monitor.monitor().boxed_local()))?;
        let handle = Self { status, task };
        tokio::select! {
            biased;
            _ = timeout(client.config().api_timeout, handle.status.joined.notified()) => {}
            () = rebalance_stalled(&handle.status.options) => {}
            result = handle.stopped() => return Err(result.err().unwrap_or(Error::Closed)),
        }
        Ok(handle)
    }

    /// Returns the consumer's state, lag and last error, without a request.
    #[must_use]
    pub fn status(&self) -> ConsumerStatus {
        self.status.snapshot()
    }

    /// Waits until the group has committed every record that was written before this call. For a
    /// queue, that includes the records that are delayed.
    ///
    /// # Errors
    /// This consumer stops first, or the offsets cannot be looked up.
    pub async fn caught_up(&self) -> Result<(), Error> {
        let Options { client, topic, group, is_queue, .. } = &self.status.options;
        let partitions = client.partitions(topic).await?;
        let ends = client.offsets(&partitions, OffsetSpec::Latest).await?;
        loop {
            let is_done = if *is_queue {
                let found = client.share_offsets(group, topic, &partitions).await?;
                ends.iter().all(|(name, end)| {
                    let found = found.get(&name.partition);
                    end.0 == 0 || found.is_some_and(|it| it.lag == 0 || it.start_offset >= end.0)
                })
            } else {
                let committed = client.admin().await?.group_offsets(group).await?;
                ends.iter().all(|(name, end)| end.0 == 0 || committed.get(name) >= Some(end))
            };
            if is_done {
                return Ok(());
            }
            if let Ok(result) = timeout(CATCH_UP_INTERVAL, self.stopped()).await {
                return result.and(Err(Error::Closed));
            }
        }
    }

    /// Lets running calls of the handler finish, commits, and leaves the group.
    ///
    /// # Errors
    /// The consumer had failed, or its last commit fails.
    pub async fn stop(&self) -> Result<(), Error> {
        self.task.stop();
        self.stopped().await
    }

    /// Waits until the consumer has stopped, without telling it to.
    ///
    /// # Errors
    /// The error that stopped it.
    pub async fn stopped(&self) -> Result<(), Error> {
        self.task.finished().await;
        self.status.outcome.borrow().clone().unwrap_or(Err(Error::Closed))
    }
}

/// Returns once the group's rebalance waits for another member, as it does for the whole session
/// timeout after a kill. Never returns if the first position depends on the time of the join.
async fn rebalance_stalled(options: &Options) {
    if options.is_queue || options.settings.consumer.fetching.reset != ResetPolicy::Earliest {
        return std::future::pending().await;
    }
    loop {
        sleep(REJOIN_WAIT).await;
        if let Ok(admin) = options.client.admin().await
            && let Ok(group) = admin.describe_group(&options.group).await
            && group.group_state.as_str() == "PreparingRebalance"
            && group.members.len() > 1
        {
            return;
        }
    }
}

impl fmt::Debug for ConsumerHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let group = &self.status.options.group;
        f.debug_tuple("ConsumerHandle").field(group).field(&self.status()).finish()
    }
}
