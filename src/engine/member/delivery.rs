//! Delivers the partitions that a group assigns to an actor.
//!
//! The client's `Consumer` is the group member: it joins, assigns, sends heartbeats, commits and
//! leaves. Its partitions stay paused. They are read through the engine's partition handles, so
//! that each has its own delivery in flight, and a local read is one actor message.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::error::ResponseError;
use ottla_client::consumer::{
    OffsetAndMetadata, Offsets, Rebalance, RebalanceListener, split_accepted_end,
};
use ottla_client::machine::assignor::Assignor;
use ottla_client::{
    ClientError, Consumer, ConsumerConfig, ConsumerError, MembershipConfig, Partitions,
};
use ottla_metadata::acl::{Operation, Resource};
use ottla_wire::base::{TopicName, TopicPartition};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

use crate::engine::clients::COORDINATOR_TIMEOUT;
use crate::engine::subscribe::{RETRY_BACKOFF, Start, await_earliest, deliver, long_poll, recover};
use crate::engine::{Delivery, EngineError, Group, SubscriptionEnd, Topic};

/// The rebalance timeout: how long members may take to finish their work and rejoin.
const REBALANCE_MS: u64 = 60_000;
/// How long the subscriber gets to finish its deliveries, which leaves time to rejoin.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The same when the engine stops, which leaves time to commit before it stops waiting.
const STOP_DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval of heartbeats, offset commits and checks for new partitions.
const INTERVAL_MS: u64 = 1_000;

/// Runs a member until `leaving` is set or dropped, the engine stops, or it fails.
pub(super) async fn run(
    group: Group,
    topics: &[String],
    subscriber: Recipient<Delivery>,
    assign: &watch::Sender<Vec<TopicPartition>>,
    mut leaving: watch::Receiver<bool>,
) -> Result<(), SubscriptionEnd> {
    // The engine's stop waits until this is dropped.
    let mut stopping = group.shared().clients.stopping();
    let (listener, changes) = mpsc::channel(1);
    let consumer = subscribe(&group, topics, Listener(listener)).await;
    let consumer = consumer.map_err(SubscriptionEnd::Failed)?;
    let mut member = Member {
        group,
        consumer: &consumer,
        subscriber: Rc::new(subscriber),
        changes,
        rebalance: None,
        topics: BTreeMap::new(),
        readers: JoinSet::new(),
        stop_reading: watch::Sender::new(false),
        uncommitted: Rc::default(),
    };
    let (result, drain) = tokio::select! {
        biased;
        asked = leaving.wait_for(|it| *it) => (Ok(()), asked.is_ok().then_some(DRAIN_TIMEOUT)),
        _ = stopping.wait_for(|it| *it) => {
            (Err(SubscriptionEnd::Failed(EngineError::Stopped)), Some(STOP_DRAIN_TIMEOUT))
        }
        error = poll(&consumer) => {
            // An engine that has stopped fails the consumer before it sets `stopping`.
            let cause = member.group.shared().node().err().unwrap_or(error);
            (Err(SubscriptionEnd::Failed(cause)), Some(DRAIN_TIMEOUT))
        }
        end = member.serve(assign) => (Err(end), Some(DRAIN_TIMEOUT)),
    };
    if let Some(limit) = drain {
        member.drain(limit).await;
        member.commit().await;
    }
    drop(member);
    consumer.close().await;
    result
}

async fn subscribe(
    group: &Group,
    topics: &[String],
    listener: Listener,
) -> Result<Consumer, EngineError> {
    group.shared().check(Operation::Read, Resource::group(group.id()))?;
    for topic in topics {
        group.shared().check(Operation::Describe, Resource::topic(topic))?;
    }
    // The consumer would wait for a coordinator without end.
    group.await_coordinator().await?;
    let mut config = ConsumerConfig::new("");
    config.client = group.shared().clients.internal_config();
    config.client.auto_create_topics = false;
    config.client.api_timeout = COORDINATOR_TIMEOUT;
    config.client.metadata_max_age = Duration::from_millis(INTERVAL_MS);
    config.auto_commit = None;
    config.group = Some(MembershipConfig {
        assignors: vec![Assignor::Range, Assignor::RoundRobin, Assignor::Sticky],
        heartbeat_interval_ms: INTERVAL_MS,
        max_poll_interval_ms: REBALANCE_MS,
        ..MembershipConfig::new(group.id())
    });
    if topics.is_empty() {
        // A consumer without topics does not join, so nothing else would report an assignment.
        drop(listener.0.try_send((Change::Assigned(Partitions::new()), oneshot::channel().0)));
    }
    let consumer = Consumer::start(config).map_err(|_| EngineError::unexpected())?;
    let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
    consumer.subscribe_with(&topics, listener).map_err(|_| EngineError::unexpected())?;
    Ok(consumer)
}

/// Stays inside a poll, where alone the consumer rebalances, until the membership fails.
async fn poll(consumer: &Consumer) -> EngineError {
    loop {
        match consumer.next().await {
            Err(ConsumerError::Group(code)) => return EngineError::Refused { code, message: None },
            Err(error @ ConsumerError::Client(ClientError::Closed)) => {
                let code = ResponseError::UnknownServerError;
                return EngineError::Refused { code, message: Some(error.to_string()) };
            }
            // The readers report the errors of their partitions.
            _ => tokio::time::sleep(RETRY_BACKOFF).await,
        }
    }
}

/// A step of a rebalance. The assignors are eager, so each concerns all partitions.
enum Change {
    Assigned(Partitions),
    Revoked,
}

/// Passes each change to the member, and holds up the rebalance until the sender is dropped.
struct Listener(mpsc::Sender<(Change, oneshot::Sender<()>)>);

impl Listener {
    async fn report(&self, change: Change) {
        let (hold, released) = oneshot::channel();
        drop(self.0.send((change, hold)).await);
        _ = released.await;
    }
}

impl RebalanceListener for Listener {
    fn assigned<'a>(&'a mut self, _: &'a Rebalance, all: &'a Partitions) -> LocalBoxFuture<'a, ()> {
        Box::pin(self.report(Change::Assigned(all.clone())))
    }

    fn revoked<'a>(&'a mut self, _: &'a Rebalance, _: &'a Partitions) -> LocalBoxFuture<'a, ()> {
        Box::pin(self.report(Change::Revoked))
    }
}

struct Member<'a> {
    group: Group,
    consumer: &'a Consumer,
    subscriber: Rc<Recipient<Delivery>>,
    changes: mpsc::Receiver<(Change, oneshot::Sender<()>)>,
    /// Holds up the current rebalance, also while a member that is leaving commits.
    rebalance: Option<oneshot::Sender<()>>,
    /// The assigned topics, pinned before their committed offsets were fetched.
    topics: BTreeMap<TopicName, Topic>,
    readers: JoinSet<Result<(), SubscriptionEnd>>,
    stop_reading: watch::Sender<bool>,
    /// The positions that have advanced since their last commit.
    uncommitted: Rc<RefCell<Offsets>>,
}

impl Member<'_> {
    /// Follows the group's rebalances until a permanent error. Cancel safe.
    async fn serve(&mut self, assign: &watch::Sender<Vec<TopicPartition>>) -> SubscriptionEnd {
        let clock = self.group.shared().clock().clone();
        loop {
            let result = tokio::select! {
                Some((change, hold)) = self.changes.recv() => {
                    self.rebalance = Some(hold);
                    let result = self.apply(change, assign).await;
                    self.rebalance = None;
                    result
                }
                Some(ended) = self.readers.join_next() => match ended {
                    Ok(Ok(())) => Ok(()),
                    Ok(Err(SubscriptionEnd::Failed(error))) => Err(error),
                    Ok(Err(end)) => return end,
                    Err(_) => Err(EngineError::unexpected()),
                },
                () = clock.sleep(Duration::from_millis(INTERVAL_MS)) => self.tick().await,
            };
            match result {
                Ok(()) => {}
                // A topic was deleted, or the committed offsets are not available yet.
                Err(error) if error.is_retriable() => {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                    self.consumer.enforce_rebalance();
                }
                Err(error) => return SubscriptionEnd::Failed(error),
            }
        }
    }

    async fn apply(
        &mut self,
        change: Change,
        assign: &watch::Sender<Vec<TopicPartition>>,
    ) -> Result<(), EngineError> {
        self.drain(DRAIN_TIMEOUT).await;
        let Change::Assigned(partitions) = change else {
            self.commit().await;
            self.uncommitted.take();
            return Ok(());
        };
        self.uncommitted.take();
        let partitions = Vec::from_iter(partitions);
        // This fails only if the partitions are lost already.
        drop(self.consumer.pause(&partitions));
        let mut committed = BTreeMap::new();
        for topic in partitions.iter().map(|it| &it.topic).collect::<BTreeSet<_>>() {
            let handle = Topic::new(Arc::clone(self.group.shared()), topic);
            self.topics.insert(topic.clone(), handle.isolation(self.group.isolation).pinned());
            committed.insert(topic, self.group.committed(topic).await?);
        }
        self.stop_reading.send_replace(false);
        for partition in &partitions {
            let from = committed[&partition.topic].get(&partition.partition);
            let start = from.map(|it| Start {
                offset: it.offset,
                accepted_end: split_accepted_end(&it.metadata).0,
            });
            self.start_reader(partition.clone(), start);
        }
        assign.send_replace(partitions);
        Ok(())
    }

    fn start_reader(&mut self, key: TopicPartition, committed: Option<Start>) {
        let partition = self.topics[&key.topic].partition(key.partition);
        let (subscriber, uncommitted) = (Rc::clone(&self.subscriber), Rc::clone(&self.uncommitted));
        let mut stop = self.stop_reading.subscribe();
        self.readers.spawn_local(async move {
            // The start is looked up here, so that a partition without a leader delays no other.
            let Start { offset: mut from, accepted_end } = match committed {
                Some(start) => start,
                None => tokio::select! {
                    biased;
                    _ = stop.wait_for(|it| *it) => return Ok(()),
                    start = await_earliest(&partition) => start.map_err(SubscriptionEnd::Failed)?,
                },
            };
            let advance = |offset| {
                let mut at = OffsetAndMetadata::at(offset);
                at.accept_dropped_jobs(accepted_end);
                uncommitted.borrow_mut().insert(key.clone(), at);
            };
            // Without an offset, the next member could not tell that records were deleted.
            if committed.is_none() {
                advance(from);
            }
            loop {
                let read = tokio::select! {
                    biased;
                    _ = stop.wait_for(|it| *it) => return Ok(()),
                    read = long_poll(&partition, from, accepted_end) => read,
                };
                let next = match read {
                    Ok(read) => deliver(&partition, &subscriber, read).await?,
                    Err(error) => {
                        recover(&partition, error).await.map_err(SubscriptionEnd::Failed)?;
                        from
                    }
                };
                if std::mem::replace(&mut from, next) != next {
                    advance(next);
                }
            }
        });
    }

    /// Ends the readers, each after its delivery in flight.
    async fn drain(&mut self, limit: Duration) {
        self.stop_reading.send_replace(true);
        let finish = async { while self.readers.join_next().await.is_some() {} };
        if tokio::time::timeout(limit, finish).await.is_err() {
            tracing::warn!(
                group = self.group.id(),
                "subscriber is too slow to finish its deliveries: revoking its partitions"
            );
            self.readers.shutdown().await;
        }
    }

    async fn tick(&self) -> Result<(), EngineError> {
        let shared = self.group.shared();
        shared.check(Operation::Read, Resource::group(self.group.id()))?;
        // The consumer's heartbeats follow real time, but the session follows a test's clock.
        if let Some(member) =
            self.consumer.group_metadata().filter(|_| shared.clock().can_advance())
        {
            self.group.heartbeat(&member).await;
        }
        self.commit().await;
        Ok(())
    }

    /// Commits the positions that have advanced. If that fails, records may be delivered again.
    async fn commit(&self) {
        // Once the engine has stopped, a handler may have returned because its own calls failed.
        let shared = self.group.shared();
        let (Ok(_), Some(_)) = (shared.node(), self.consumer.group_metadata()) else { return };
        let mut offsets = self.uncommitted.borrow().clone();
        offsets.retain(|it, _| {
            !self.topics[&it.topic].is_deleted()
                && shared.may(Operation::Read, Resource::topic(&it.topic))
        });
        if offsets.is_empty() || !shared.may(Operation::Read, Resource::group(self.group.id())) {
            return;
        }
        match self.consumer.commit_offsets(offsets.clone()).await {
            Ok(()) => self.uncommitted.borrow_mut().retain(|it, at| offsets.get(it) != Some(&*at)),
            Err(error) => tracing::debug!(group = self.group.id(), %error, "offset commit failed"),
        }
    }
}
