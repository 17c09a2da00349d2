//! Keeps one coordinator running for each partition that this broker leads, and routes calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use kafka_protocol::error::ResponseError;
use ottla_coordinator::runtime::{Coordinator, partition_for};
use ottla_metadata::{ImageDelta, MetadataImage};
use ottla_runtime::{Child, LastResort, OfferError, Registry, ReplyPort, offer, tell};
use ottla_wire::base::{BrokerId, TopicId, TopicName, TopicPartition};
use parking_lot::Mutex;

use super::log::CoordinatorLog;
use super::messages::{Call, ImageChanged, Inspect, Resign};
use super::{CoordinatorActor, CoordinatorHost, Image, Request, Response, Service};

/// A coordinator's mailbox capacity. A connection has one request in flight, which sends only a few
/// calls to coordinators at a time, so it takes hundreds of connections to fill the mailbox.
const MAILBOX: usize = 16_384;

/// The leadership that a coordinator runs for.
struct Term {
    topic_id: TopicId,
    /// The leader epoch, shared with the coordinator's log.
    epoch: Arc<AtomicI32>,
}

/// This broker's coordinators of one kind, by partition of their topic.
#[derive(Clone)]
pub struct Coordinators<S: Service> {
    service: S,
    pub(crate) routes: Arc<Registry<i32, CoordinatorActor<S>>>,
    terms: Arc<Mutex<BTreeMap<i32, Term>>>,
}

impl<S: Service> Coordinators<S> {
    /// Creates the set, with no coordinator running.
    #[must_use]
    pub fn new(service: S) -> Self {
        Self { service, routes: Arc::default(), terms: Arc::default() }
    }

    /// What the coordinators share.
    #[must_use]
    pub fn service(&self) -> &S {
        &self.service
    }

    /// Starts, stops and replaces coordinators to match a new metadata image, after this broker's
    /// partitions have been updated. Without a delta, everything may have changed.
    pub fn on_image(
        &self,
        host: &CoordinatorHost,
        image: &MetadataImage,
        delta: Option<&ImageDelta>,
    ) {
        let ours = |topic: &TopicName| **topic == *S::TOPIC;
        let touched = delta.is_none_or(|delta| {
            delta.changed_partitions.keys().any(ours)
                || delta.deleted_topics.iter().any(|topic| ours(&topic.name))
        });
        if touched {
            self.follow_leadership(host, partition_count::<S>(image));
        }
    }

    /// Runs a coordinator for each of the first `partitions` partitions that this broker leads.
    pub(crate) fn follow_leadership(&self, host: &CoordinatorHost, partitions: i32) {
        // Go by the partitions' specs: the image may name a leadership that this process has not
        // taken up yet.
        let led_spec = |index: i32| {
            let spec = host.partitions.spec(&TopicPartition::new(S::TOPIC, index))?;
            (spec.leadership.leader == host.broker_id).then_some((index, spec))
        };
        let led: BTreeMap<i32, _> = (0..partitions).filter_map(led_spec).collect();
        let mut terms = self.terms.lock();
        terms.retain(|index, term| {
            let old = term.epoch.load(Ordering::Acquire);
            // If an epoch was skipped, another broker may have led in it.
            let unbroken = old..=old.saturating_add(S::SPANS_EPOCHS.into());
            let goes_on = led.get(index).is_some_and(|spec| {
                spec.topic_id == term.topic_id && unbroken.contains(&spec.leadership.epoch.0)
            });
            if !goes_on && let Some(route) = self.routes.remove(index) {
                tell(&route.addr, Resign);
            }
            goes_on
        });
        for (index, spec) in led {
            let new = || Term { topic_id: spec.topic_id, epoch: Arc::default() };
            let term = terms.entry(index).or_insert_with(new);
            term.epoch.store(spec.leadership.epoch.0, Ordering::Release);
            if self.routes.get(&index).is_none() {
                self.start(host, index, Arc::clone(&term.epoch));
            }
        }
    }

    fn start(&self, host: &CoordinatorHost, index: i32, epoch: Arc<AtomicI32>) {
        let log = CoordinatorLog {
            image: Arc::clone(&host.image),
            partitions: Arc::clone(&host.partitions),
            partition: TopicPartition::new(S::TOPIC, index),
            epoch,
            settings: self.service.log_settings(host),
        };
        let core = host.supervisor.cores().core_of(&log.partition);
        let (routes, given_up) = (Arc::clone(&self.routes), Arc::clone(&self.routes));
        let offline = LastResort::offline(move |_| drop(given_up.remove(&index)));
        let (service, shared) = (self.service.clone(), host.clone());
        let child =
            Child::new(format!("{} {index}", S::NAME), core, offline, move |ctx, notice| {
                CoordinatorActor::new(service.clone(), shared.clone(), log.clone(), ctx, notice)
            });
        #[expect(unsafe_code, reason = "see Child::migrating")]
        // SAFETY: the actor spawns nothing into its context but the runtime's timers.
        let child = unsafe { child.migrating() };
        let publish = move |route| routes.publish(index, route);
        host.supervisor.start(child.mailbox(MAILBOX).publish(publish));
    }

    /// Tells every coordinator of a change of the metadata.
    pub fn publish(&self, image: Image<S>)
    where
        Image<S>: Clone,
    {
        for (_, route) in self.routes.all() {
            tell(&route.addr, ImageChanged::<S>(image.clone()));
        }
    }

    /// Returns the partitions that are coordinated here.
    #[must_use]
    pub fn indexes(&self) -> Vec<i32> {
        self.routes.all().into_iter().map(|(index, _)| index).collect()
    }

    /// The partitions that a listing must cover. They come from `image`, because clients go by that
    /// and a coordinator may not be running yet.
    pub(crate) fn indexes_to_list(image: &MetadataImage, broker: BrokerId) -> Vec<i32> {
        let partitions = image.topic(S::TOPIC).into_iter().flat_map(|it| &it.partitions);
        let listed = partitions.zip(0..).filter(|(it, _)| it.leader == broker);
        listed.map(|(_, index)| index).collect()
    }

    /// Sends a request to the coordinator of `key`, a group id or a transactional id. `done`
    /// receives the response, which may be an error.
    pub fn call(
        &self,
        image: &MetadataImage,
        key: &str,
        request: Request<S>,
        done: impl FnOnce(Response<S>) + Send + 'static,
    ) {
        self.call_index(self.index_of(image, key), request, done);
    }

    /// The partition to which `key` belongs.
    pub(crate) fn index_of(&self, image: &MetadataImage, key: &str) -> i32 {
        partition_for(key, partition_count::<S>(image))
    }

    /// Sends a request to the coordinator of one partition.
    pub fn call_index(
        &self,
        index: i32,
        request: Request<S>,
        done: impl FnOnce(Response<S>) + Send + 'static,
    ) {
        let lost = S::Machine::error_response(&request, ResponseError::NotCoordinator);
        let Some(route) = self.routes.get(&index) else { return done(lost) };
        let reply =
            ReplyPort::new(move |response: Option<Response<S>>| done(response.unwrap_or(lost)));
        let (call, error) = match offer(&route.addr, Call::<S> { request, reply }) {
            Ok(()) => return,
            Err(OfferError::Full(call)) => (call, ResponseError::CoordinatorNotAvailable),
            // The coordinator is restarting and will reload its log.
            Err(OfferError::Closed(call)) => (call, ResponseError::CoordinatorLoadInProgress),
        };
        call.reply.send(Some(S::Machine::error_response(&call.request, error)));
    }

    /// Calls `look` with a coordinator's state machine, which may hold uncommitted state; for
    /// monitoring. `None` if the coordinator is absent, loading or overloaded.
    pub async fn inspect<T: Send + 'static>(
        &self,
        index: i32,
        look: impl FnOnce(&S::Machine) -> T + Send + 'static,
    ) -> Option<T> {
        let route = self.routes.get(&index)?;
        let (reply, response) = ReplyPort::<Option<T>>::oneshot();
        let inspect = move |machine: &S::Machine| reply.send(Some(look(machine)));
        offer(&route.addr, Inspect::<S>(Box::new(inspect))).ok()?;
        response.await
    }
}

/// The running broker that leads the partition of the internal `topic` to which `key` belongs.
pub(crate) fn coordinator_of(image: &MetadataImage, topic: &str, key: &str) -> Option<BrokerId> {
    let count = i32::try_from(image.topic(topic)?.partitions.len()).ok()?;
    let partition = image.partition(topic, partition_for(key, count))?;
    let leader = image.broker(partition.leader).filter(|_| partition.has_leader())?;
    leader.is_active().then_some(leader.id)
}

/// The error of a listing that one coordinator has failed with `error`. `NotCoordinator` does not
/// mean that another broker lists that partition, and clients would not retry after it.
pub(crate) fn listing_error(error: ResponseError) -> ResponseError {
    match error {
        ResponseError::NotCoordinator => ResponseError::CoordinatorLoadInProgress,
        other => other,
    }
}

fn partition_count<S: Service>(image: &MetadataImage) -> i32 {
    let count = image.topic(S::TOPIC).map_or(0, |topic| topic.partitions.len());
    i32::try_from(count).unwrap_or(0)
}
