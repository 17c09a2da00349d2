//! The group methods of the consumer handle: subscriptions and commits.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_runtime::tell;
use ottla_wire::base::{TopicName, TopicPartition};
use tokio::sync::oneshot;

use super::commit::{self, Offsets};
use super::group::{self, SubscribedTopics};
use super::listener::RebalanceListener;
use super::messages::{Commit, Committed};
use super::{Consumer, ConsumerError};
use crate::ClientError;
use crate::machine::membership::Identity;

impl Consumer {
    /// Subscribes to topics and consumes the partitions that the group assigns. An empty list
    /// leaves the group.
    ///
    /// # Errors
    /// The consumer has no group.
    pub fn subscribe(&self, topics: &[&str]) -> Result<(), ConsumerError> {
        self.subscribe_to(names(topics), None)
    }

    /// Like [`subscribe`](Self::subscribe), with a rebalance listener.
    ///
    /// # Errors
    /// The consumer has no group.
    pub fn subscribe_with(
        &self,
        topics: &[&str],
        listener: impl RebalanceListener + 'static,
    ) -> Result<(), ConsumerError> {
        self.subscribe_to(names(topics), Some(Box::new(listener)))
    }

    /// Subscribes to all topics for which `matches` returns true. Topics created later are picked
    /// up within `metadata.max.age.ms`.
    ///
    /// # Errors
    /// The consumer has no group.
    pub fn subscribe_pattern(
        &self,
        matches: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Result<(), ConsumerError> {
        self.subscribe_to(SubscribedTopics::Pattern(Arc::new(matches)), None)
    }

    /// Like [`subscribe_pattern`](Self::subscribe_pattern), with a rebalance listener.
    ///
    /// # Errors
    /// The consumer has no group.
    pub fn subscribe_pattern_with(
        &self,
        matches: impl Fn(&str) -> bool + Send + Sync + 'static,
        listener: impl RebalanceListener + 'static,
    ) -> Result<(), ConsumerError> {
        self.subscribe_to(SubscribedTopics::Pattern(Arc::new(matches)), Some(Box::new(listener)))
    }

    /// Subscribes to the topics whose whole name matches a regular expression in RE2 syntax. The
    /// coordinator evaluates it, so a poll reports an invalid one.
    ///
    /// # Errors
    /// The consumer has no group, or uses the classic protocol (`UNSUPPORTED_VERSION`).
    pub fn subscribe_regex(&self, regex: &str) -> Result<(), ConsumerError> {
        self.subscribe_to(SubscribedTopics::Regex(regex.to_owned()), None)
    }

    /// Like [`subscribe_regex`](Self::subscribe_regex), with a rebalance listener.
    ///
    /// # Errors
    /// As [`subscribe_regex`](Self::subscribe_regex).
    pub fn subscribe_regex_with(
        &self,
        regex: &str,
        listener: impl RebalanceListener + 'static,
    ) -> Result<(), ConsumerError> {
        self.subscribe_to(SubscribedTopics::Regex(regex.to_owned()), Some(Box::new(listener)))
    }

    fn subscribe_to(
        &self,
        wanted: SubscribedTopics,
        listener: Option<Box<dyn RebalanceListener>>,
    ) -> Result<(), ConsumerError> {
        if self.group.is_none() {
            return Err(ConsumerError::NoGroup);
        }
        if self.is_classic && matches!(wanted, SubscribedTopics::Regex(_)) {
            return Err(ConsumerError::Group(ResponseError::UnsupportedVersion));
        }
        self.change(|state| {
            if std::mem::take(&mut state.manual) {
                state.fetcher.assign(&BTreeSet::new(), true);
            }
            state.subscription = match &wanted {
                SubscribedTopics::Names(names) => names.clone(),
                SubscribedTopics::Pattern(_) | SubscribedTopics::Regex(_) => BTreeSet::new(),
            };
            state.new_subscription = Some(wanted);
            state.listener = Some(listener);
        });
        Ok(())
    }

    /// Stops consuming: ends the subscription and leaves the group, or clears a manual assignment.
    pub fn unsubscribe(&self) {
        let subscribed = !self.shared.lock().manual;
        if subscribed {
            // Only a consumer with a group can subscribe, so there is no need to check for one.
            // Keep the rebalance listener, so that it is told when the partitions are revoked.
            self.change(|state| {
                state.subscription.clear();
                state.new_subscription = Some(SubscribedTopics::Names(BTreeSet::new()));
            });
        } else {
            self.assign(&[]);
        }
    }

    /// The subscribed topics. With a pattern, these are the topics that currently match; with a
    /// regular expression there are none.
    #[must_use]
    pub fn subscription(&self) -> BTreeSet<TopicName> {
        self.shared.lock().subscription.clone()
    }

    /// Triggers a rebalance of a classic group.
    pub fn enforce_rebalance(&self) {
        self.change(|state| state.rejoin = true);
    }

    /// The consumer's identity in its group, or `None` until it has joined.
    #[must_use]
    pub fn group_metadata(&self) -> Option<Identity> {
        self.shared.lock().identity.clone().filter(|identity| identity.generation >= 0)
    }

    /// Commits the current positions: the offsets after the records returned so far. Retries for up
    /// to `default.api.timeout.ms`. Dropping the future does not cancel the commit.
    ///
    /// # Errors
    /// The consumer has no group, has lost its membership (`UNKNOWN_MEMBER_ID`), or the commit
    /// failed.
    pub async fn commit(&self) -> Result<(), ConsumerError> {
        self.commit_with(None).await
    }

    /// Like [`commit`](Self::commit), with explicit offsets.
    ///
    /// # Errors
    /// The consumer has no group, or the commit failed for at least one partition.
    pub async fn commit_offsets(&self, offsets: Offsets) -> Result<(), ConsumerError> {
        self.commit_with(Some(offsets)).await
    }

    fn commit_with(
        &self,
        offsets: Option<Offsets>,
    ) -> impl Future<Output = Result<(), ConsumerError>> {
        let (sender, response) = oneshot::channel();
        // Ignore a failed send of the result: the caller may have been cancelled.
        let done: Committed = Box::new(|result| drop(sender.send(result)));
        self.send_commit(offsets, true, done);
        async { response.await.unwrap_or(Err(ClientError::Closed.into())) }
    }

    /// Commits these offsets, or the current positions, without waiting and without retries. `done`
    /// is called with the result on the consumer's thread, unless the consumer stops first.
    pub fn commit_async(
        &self,
        offsets: Option<Offsets>,
        done: impl FnOnce(Result<(), ConsumerError>) + Send + 'static,
    ) {
        self.send_commit(offsets, false, Box::new(done));
    }

    /// The positions are read here, because the next poll may move them before the actor runs.
    fn send_commit(&self, offsets: Option<Offsets>, retry: bool, done: Committed) {
        let (offsets, topic_ids) = {
            let fetcher = &self.shared.lock().fetcher;
            (offsets.unwrap_or_else(|| group::offsets(fetcher.positions())), fetcher.topic_ids())
        };
        tell(&*self.actor, Commit { offsets, topic_ids, retry, done });
    }

    /// Returns the group's committed offsets for these partitions. Partitions without one are
    /// omitted.
    ///
    /// # Errors
    /// The consumer has no group, or the coordinator did not respond within
    /// `default.api.timeout.ms`.
    pub async fn committed(&self, partitions: &[TopicPartition]) -> Result<Offsets, ConsumerError> {
        let group = self.group.clone().ok_or(ConsumerError::NoGroup)?;
        let partitions = partitions.to_vec();
        self.run_lookup(async move |cluster| commit::committed(&cluster, &group, &partitions).await)
            .await
    }
}

fn names(topics: &[&str]) -> SubscribedTopics {
    SubscribedTopics::Names(topics.iter().map(|topic| TopicName::from(*topic)).collect())
}
