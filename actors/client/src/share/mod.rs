//! The share consumer, which reads topics as a queue (KIP-932). This file has its handle.

mod actor;
mod config;
mod member;
mod shared;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use actor::ShareConsumerActor;
pub use config::ShareConsumerConfig;
use ottla_runtime::{monotonic_ms, start_here};
use ottla_wire::base::{TopicName, TopicPartition};
use shared::{Shared, State};

use crate::cluster::Cluster;
use crate::machine::share::{AcknowledgeResults, AcknowledgeType, ShareRecord};
use crate::{ClientError, ConsumerError};

/// A member of a share group. Each record that it is given is locked for it until it acknowledges
/// the record, the lock expires, or its connection closes.
///
/// Dropping the handle loses unsent acknowledgements, so call [`close`](Self::close).
pub struct ShareConsumer(Arc<Shared>);

impl ShareConsumer {
    /// Starts a consumer on this thread, which must run an actix system or a tokio `LocalSet`. The
    /// handle may be used from any thread.
    ///
    /// # Errors
    /// No bootstrap address is valid.
    pub fn start(config: ShareConsumerConfig) -> Result<Self, ClientError> {
        config.client.endpoints().next().ok_or(ClientError::NoAddress)?;
        let name = format!("share consumer {}", config.client.client_id);
        let shared = Arc::new(Shared::new(config));
        start_here(name, ShareConsumerActor(Arc::clone(&shared)));
        Ok(Self(shared))
    }

    /// Replaces the subscription. An empty list leaves the group.
    pub fn subscribe(&self, topics: &[&str]) {
        self.0.state.lock().topics = topics.iter().map(|it| TopicName::from(*it)).collect();
        self.0.wake_metadata.notify_one();
        self.0.wake_member.notify_one();
    }

    /// Sends the acknowledgements made so far, and waits up to `limit` for records. Records of
    /// earlier polls may still be unacknowledged. Cancel safe.
    ///
    /// # Errors
    /// The group or a partition cannot be read. The consumer keeps trying.
    pub async fn poll(&self, limit: Duration) -> Result<Vec<ShareRecord>, ConsumerError> {
        let records = self.poll_at_most(self.0.config.max_poll_records.max(1));
        let Ok(result) = tokio::time::timeout(limit, records).await else {
            // Lets the actor run even if the application polls without a wait.
            tokio::task::yield_now().await;
            return Ok(Vec::new());
        };
        result
    }

    /// Waits for records. With a `limit` of 0 it only sends acknowledgements and returns errors.
    pub(crate) async fn poll_at_most(
        &self,
        limit: usize,
    ) -> Result<Vec<ShareRecord>, ConsumerError> {
        let _inside = PollGuard::enter(&self.0);
        let take = |state: &mut State| {
            self.0.wake_sessions.notify_one();
            let closed = state.is_stopped.then_some(ClientError::Closed.into());
            if let Some(error) = closed.or_else(|| state.errors.pop_front()) {
                return Some(Err(error));
            }
            let records = state.fetcher.take(monotonic_ms(), limit);
            (!records.is_empty()).then_some(Ok(records))
        };
        self.0.wait_for(take).await
    }

    /// Notes an acknowledgement, which the next poll, commit or close sends. If the record's lock
    /// is lost, the next commit reports `INVALID_RECORD_STATE` for its partition.
    pub fn acknowledge(&self, record: &ShareRecord, kind: AcknowledgeType) {
        self.0.state.lock().fetcher.acknowledge(monotonic_ms(), record, kind);
    }

    /// Sends the acknowledgements and waits for the brokers. The results cover all acknowledgements
    /// since the previous commit, so only one task should commit. Cancel safe.
    pub async fn commit(&self) -> AcknowledgeResults {
        let flush = self.0.change(|fetcher| fetcher.flush(monotonic_ms()));
        self.0.wait_for(|state| state.fetcher.is_settled(flush).then_some(())).await;
        self.take_results()
    }

    /// Sends the acknowledgements made so far, and starts no fetch until the next poll.
    pub(crate) fn stop_fetching(&self) {
        self.0.change(|fetcher| {
            fetcher.flush(monotonic_ms());
            fetcher.wanted = 0;
        });
    }

    /// Takes the results that have arrived, without waiting for the others.
    pub(crate) fn take_results(&self) -> AcknowledgeResults {
        std::mem::take(&mut self.0.state.lock().fetcher.results)
    }

    /// The partitions that this member fetches from. Other members may have them too.
    #[must_use]
    pub fn assignment(&self) -> BTreeSet<TopicPartition> {
        self.0.state.lock().fetcher.assignment()
    }

    pub(crate) fn has_started(&self) -> bool {
        self.0.state.lock().fetcher.has_started()
    }

    /// The member's id in its group.
    #[must_use]
    pub fn member_id(&self) -> String {
        self.0.member_id.clone()
    }

    /// How long a record stays locked, once a broker has said so.
    #[must_use]
    pub fn lock_duration(&self) -> Option<Duration> {
        self.0.state.lock().fetcher.lock_ms.map(Duration::from_millis)
    }

    /// Commits, releases the unacknowledged records, and leaves the group.
    pub async fn close(self) -> AcknowledgeResults {
        self.0.change(|fetcher| {
            fetcher.flush(monotonic_ms());
            fetcher.is_closing = true;
        });
        self.0.wait_for(|state| state.is_stopped.then_some(())).await;
        self.take_results()
    }

    /// Like [`close`](Self::close), but also leaves the group if the actor has died.
    pub(crate) async fn shut_down(self) -> AcknowledgeResults {
        let shared = Arc::clone(&self.0);
        let results = self.close().await;
        member::leave(&shared, &Cluster::new(shared.config.client.clone())).await;
        results
    }
}

impl Drop for ShareConsumer {
    fn drop(&mut self) {
        self.0.dropped.notify_one();
    }
}

impl fmt::Debug for ShareConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ShareConsumer").field(&self.0.config.group).finish()
    }
}

/// Marks the application as being inside a poll.
struct PollGuard<'a>(&'a Shared);

impl<'a> PollGuard<'a> {
    fn enter(shared: &'a Shared) -> Self {
        let mut state = shared.state.lock();
        if state.idle_time() > shared.config.max_poll_interval {
            shared.wake_member.notify_one();
        }
        state.active_polls += 1;
        state.fetcher.flush(monotonic_ms());
        Self(shared)
    }
}

impl Drop for PollGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.active_polls -= 1;
        state.last_poll_at = monotonic_ms();
    }
}
