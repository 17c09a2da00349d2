//! `MarkerSender`: delivers transaction markers to the leaders of their partitions.
//!
//! A marker is retried until it is committed, its topic is deleted, or its coordinator is replaced.
//! The markers in here are bounded by the coordinators' state: each id has one order at most.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::{Actor, Addr, AsyncContext, Context, Handler, Message};
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use ottla_coordinator::transaction::MarkerBound;
use ottla_log::partition::PartitionError;
use ottla_metadata::{CONSUMER_OFFSETS, MetadataImage, TRANSACTION_STATE};
use ottla_runtime::{
    Child, DeadlineDriver, ExitNotice, LastResort, ReplyPort, Route, monotonic_ms, tell,
};
use ottla_wire::base::fields::{FieldError, Reader};
use ottla_wire::base::{
    Backoff, BrokerId, Bug, HashMap, LogLimit, ProducerId, TimerWheel, TopicPartition,
};
use ottla_wire::record::Marker;

use super::backlog::Order;
use super::sync_group::SyncGroup;
use super::sync_schedule::{Commit, SyncSchedule};
use super::{TransactionHost, TransactionsHandle, shares_syncs, wire_topic};
use crate::group::GroupsHandle;
use crate::partition::Partitions;
use crate::partition::messages::{Append, AppendReply, SyncReplica};

/// The tagged field of a marker in a request that says that it has a bumped epoch. Version 2 of the
/// request has a field for this (KIP-1228), but in that version Ottla 0.4.0 omits [`BOUND_TAG`].
/// The number is low because the decoder takes one above 4,096 for an excessive array count.
pub(crate) const TRANSACTION_VERSION_TAG: i32 = 1_000;

/// The tagged field of a partition in a response that holds its [`MarkerBound`].
pub(crate) const BOUND_TAG: i32 = 1_000;

/// The result of a marker. Only one that does not bump the epoch has a bound.
pub(crate) type Written = Result<Option<MarkerBound>, ResponseError>;

/// The most requests in flight in one lane. Markers that arrive meanwhile share the next one.
const REQUESTS_PER_LANE: usize = 4;

/// The most markers in one request.
const MARKERS_PER_REQUEST: usize = 1_000;

/// How long one attempt waits for the commit of its markers.
const ATTEMPT_TIMEOUT_MS: u32 = 30_000;

const BACKOFF: Backoff = Backoff::from_millis(5, 250);

/// How long a partition must be missing from a recent image to count as deleted. The previous
/// coordinator may have known of a new topic a moment before this broker does.
const DELETED_AFTER_MS: u64 = 1_000;

/// The shortest time between two warnings, and the age of a marker that causes one.
const WARNING_INTERVAL_MS: u64 = 30_000;

/// The address of the sender, replaced at each restart.
pub(super) type SenderAddr = Arc<ArcSwapOption<Addr<MarkerSender>>>;

/// Starts the sender, which publishes its address in `addr`.
pub(super) fn start(transactions: &TransactionsHandle, addr: &SenderAddr) {
    let (host, own, addr) = (&transactions.0.host, transactions.clone(), Arc::clone(addr));
    let core = host.supervisor.cores().count() - 1;
    let child = Child::new("marker sender", core, LastResort::KeepTrying, move |ctx, notice| {
        MarkerSender {
            transactions: own.clone(),
            addr: Arc::new(ctx.address()),
            destinations: BTreeMap::new(),
            retries: TimerWheel::new(),
            syncs: SyncSchedule::new(),
            deadlines: DeadlineDriver::new(),
            warnings: LogLimit::default(),
            _exit_notice: notice,
        }
    });
    #[expect(unsafe_code, reason = "see Child::migrating")]
    // SAFETY: the actor spawns nothing into its context but the runtime's timers.
    let child = unsafe { child.migrating() };
    let publish = move |route: Route<MarkerSender>| addr.store(Some(route.addr));
    host.supervisor.start(child.publish(publish));
}

/// Writes a marker to a partition of this broker, and calls `done` when it is committed.
///
/// A commit marker that does not bump the epoch is also fsynced here first. Nothing else separates
/// its transaction from the producer's next one, which cannot begin before `done`. Without the
/// marker, an abort of the next transaction would hide the records of both. The fsync is that of
/// `sync_group`, unless that has already started.
pub(crate) fn write_local(
    partitions: &Arc<Partitions>,
    groups: &GroupsHandle,
    partition: &TopicPartition,
    marker: Marker,
    bumps_epoch: bool,
    sync_group: Option<Weak<SyncGroup>>,
    done: impl FnOnce(Written) + Send + 'static,
) {
    let replica = (!bumps_epoch).then(|| (Arc::clone(partitions), partition.clone()));
    let topic_id = replica.as_ref().and_then(|_| partitions.topic_id(partition));
    let done = move |result: Result<(), ResponseError>| {
        let (Ok(()), Some((partitions, partition))) = (result, replica) else {
            return done(result.map(|()| None));
        };
        // A partition publishes its tail before it acknowledges a write.
        let view =
            topic_id.and_then(|id| partitions.with_tail(id, &partition, |tail| tail.view())?);
        let bound = topic_id.zip(view.filter(|it| it.is_leader)).map(|(topic_id, view)| {
            MarkerBound { topic_id, leader_epoch: view.epoch, offset: view.bounds.high_watermark }
        });
        if !marker.commit || Bug::CommitMarkerNotSynced.is_planted() {
            return done(Ok(bound));
        }
        let reply = ReplyPort::new(move |synced: Option<()>| {
            done(synced.map(|()| bound).ok_or(ResponseError::NotLeaderOrFollower));
        });
        match sync_group.and_then(|group| group.upgrade()) {
            Some(group) => group.add(partition, SyncReplica(reply)),
            None => partitions.send(&partition, SyncReplica(reply)),
        }
    };
    if *partition.topic == *CONSUMER_OFFSETS {
        // The group coordinator holds the transaction's offsets back until it has seen the marker.
        return groups.write_marker(partition.partition, marker, bumps_epoch, done);
    }
    let reply = ReplyPort::new(|reply: AppendReply| done(reply.map(drop).map_err(|it| it.code)));
    let append = Append::marker(marker, bumps_epoch, ATTEMPT_TIMEOUT_MS, reply);
    partitions.send_or(partition, append, PartitionError::LEADER_UNKNOWN);
}

/// Like [`write_local`], for a marker that no coordinator has ordered; `None` if it failed.
pub(super) async fn write_and_wait(
    host: &TransactionHost,
    partition: &TopicPartition,
    marker: Marker,
) -> Option<()> {
    let (reply, written) = ReplyPort::oneshot();
    write_local(&host.partitions, &host.groups, partition, marker, false, None, |result| {
        reply.send(result.ok().map(drop));
    });
    written.await
}

/// Like [`write_and_wait`], for a partition that the broker `leader` leads.
pub(super) async fn write_anywhere(
    host: &TransactionHost,
    leader: BrokerId,
    partition: &TopicPartition,
    marker: Marker,
) -> Option<()> {
    let topic = WritableTxnMarkerTopic::default()
        .with_name(wire_topic(&partition.topic))
        .with_partition_indexes(vec![partition.partition]);
    let markers = vec![writable(marker, false).with_topics(vec![topic])];
    let request = WriteTxnMarkersRequest::default().with_markers(markers);
    let timeout = Duration::from_millis(ATTEMPT_TIMEOUT_MS.into());
    let mut response = host.brokers.call(leader, 1..=1, request, timeout).await.ok()?;
    (response.markers.pop()?.topics.pop()?.partitions.pop()?.error_code == 0).then_some(())
}

/// Sent by a transaction coordinator to the marker sender, with `tell`, once a decision is
/// committed. The coordinator is notified when the order is dropped.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct SendMarkers(pub(super) Arc<Order>);

/// Sent to the marker sender, with `tell`, before a request that fsyncs the log of a coordinator.
/// No reply.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct SyncRequested {
    /// The partition of `__transaction_state`.
    pub(super) coordinator: i32,
    /// The producer, if the request adds partitions.
    pub(super) adding: Option<ProducerId>,
}

/// Sent to the marker sender, with `tell`, when an attempt has ended. No reply.
#[derive(Message)]
#[rtype(result = "()")]
struct MarkersAttempted {
    /// The lane of the request; `None` for a local partition.
    lane: Option<Lane>,
    failed: Vec<Delivery>,
}

/// The marker for one partition.
struct Delivery {
    order: Arc<Order>,
    partition: TopicPartition,
    sync_group: Option<Weak<SyncGroup>>,
    since_ms: u64,
    failures: u32,
    /// Since when the partition has been missing from the image.
    missing_since_ms: Option<u64>,
    /// Whether the marker is known to end no other transaction than its own.
    is_cleared: bool,
    /// Why the last attempt failed.
    error: Option<ResponseError>,
}

impl Delivery {
    /// Takes the result of an attempt, and returns the delivery if it needs another.
    fn settle(self, result: Written) -> Option<Self> {
        match result {
            // With a newer epoch in the partition, this marker must have been written before.
            Ok(_) | Err(ResponseError::InvalidProducerEpoch) => {
                self.order.count_written(self.partition, result.ok().flatten());
                None
            }
            Err(error) => Some(Self { error: Some(error), ..self }),
        }
    }
}

/// The markers that may share a request. Those that wait for an fsync must not delay the others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Lane {
    broker: BrokerId,
    is_synced: bool,
}

#[derive(Default)]
struct Destination {
    queue: VecDeque<Delivery>,
    in_flight: usize,
}

/// Sends the markers of all transaction coordinators of this broker.
///
/// Runs on the last core, owned by the supervisor; never blocks. After a restart the coordinators
/// send their orders again.
pub(super) struct MarkerSender {
    transactions: TransactionsHandle,
    addr: Arc<Addr<Self>>,
    destinations: BTreeMap<Lane, Destination>,
    retries: TimerWheel<Delivery>,
    syncs: SyncSchedule<SyncGroup>,
    deadlines: DeadlineDriver,
    warnings: LogLimit<WARNING_INTERVAL_MS>,
    _exit_notice: ExitNotice,
}

impl Actor for MarkerSender {
    type Context = Context<Self>;
}

impl Handler<SendMarkers> for MarkerSender {
    type Result = ();

    fn handle(&mut self, SendMarkers(order): SendMarkers, ctx: &mut Context<Self>) {
        let (image, now) = (self.transactions.0.host.image.load_full(), monotonic_ms());
        let sync_group = self.schedule_sync(now, &image, &order);
        for partition in order.markers.partitions.iter() {
            let delivery = Delivery {
                order: Arc::clone(&order),
                partition: partition.clone(),
                sync_group: sync_group.clone(),
                since_ms: now,
                failures: 0,
                missing_since_ms: None,
                is_cleared: order.markers.legacy_decision_ms.is_none(),
                error: None,
            };
            self.route(now, &image, delivery);
        }
        self.flush(ctx);
    }
}

impl Handler<MarkersAttempted> for MarkerSender {
    type Result = ();

    fn handle(&mut self, attempted: MarkersAttempted, ctx: &mut Context<Self>) {
        if let Some(lane) = attempted.lane {
            self.destinations.get_mut(&lane).expect("a request was in flight").in_flight -= 1;
        }
        let now = monotonic_ms();
        for delivery in attempted.failed {
            self.retry_later(now, delivery);
        }
        self.flush(ctx);
    }
}

impl Handler<SyncRequested> for MarkerSender {
    type Result = ();

    fn handle(&mut self, request: SyncRequested, _: &mut Context<Self>) {
        self.syncs.on_request(monotonic_ms(), request.coordinator, request.adding);
    }
}

impl MarkerSender {
    /// Returns the group whose fsyncs the markers of `order` share.
    fn schedule_sync(
        &mut self,
        now: u64,
        image: &MetadataImage,
        order: &Order,
    ) -> Option<Weak<SyncGroup>> {
        if order.bumps_epoch() || !order.markers.commit || !shares_syncs(image) {
            return None;
        }
        let partitions = &self.transactions.0.host.partitions;
        let commit = Commit {
            producer_id: order.markers.producer.id,
            coordinator: order.coordinator(),
            partitions: &order.markers.partitions,
        };
        // A log that fsyncs by itself would have its part of the transaction on disk too early.
        let state_log = TopicPartition::new(TRANSACTION_STATE, commit.coordinator);
        let logs = commit.partitions.iter().chain([&state_log]);
        if logs.filter_map(|it| partitions.spec(it)).any(|spec| spec.log.has_flush_policy()) {
            self.syncs.start(now);
            return None;
        }
        Some(self.syncs.on_commit(now, &commit, || SyncGroup::new(partitions)))
    }

    /// Starts an attempt at the partition's current leader.
    fn route(&mut self, now: u64, image: &MetadataImage, mut delivery: Delivery) {
        if !delivery.order.is_current() {
            return;
        }
        let host = &self.transactions.0.host;
        let partition = image.partition(&delivery.partition.topic, delivery.partition.partition);
        delivery.missing_since_ms = (partition.is_none() && host.has_lease())
            .then(|| delivery.missing_since_ms.unwrap_or(now));
        if delivery.missing_since_ms.is_some_and(|since| now - since >= DELETED_AFTER_MS) {
            return delivery.order.count_written(delivery.partition, None);
        }
        match partition.filter(|it| it.has_leader()).map(|it| it.leader) {
            Some(_) if !delivery.is_cleared => self.clear(delivery),
            Some(leader) if leader == host.broker_id => self.send_local(delivery),
            Some(broker) => {
                let is_synced = !(delivery.order.bumps_epoch() && delivery.order.marker().commit);
                let destination = self.destinations.entry(Lane { broker, is_synced }).or_default();
                destination.queue.push_back(delivery);
            }
            None => {
                delivery.error = Some(ResponseError::LeaderNotAvailable);
                self.retry_later(now, delivery);
            }
        }
    }

    /// Finds out whether an inherited marker may be sent, in place of an attempt.
    fn clear(&self, mut delivery: Delivery) {
        let transactions = self.transactions.clone();
        let addr = Arc::clone(&self.addr);
        let order = Arc::clone(&delivery.order);
        let partition = delivery.partition.clone();
        // The port returns the marker for a retry, also if the task is dropped.
        let port = ReplyPort::new(move |may_send: Option<bool>| {
            delivery.is_cleared = may_send == Some(true);
            tell(&addr, MarkersAttempted { lane: None, failed: vec![delivery] });
        });
        ottla_runtime::spawn(async move {
            port.send(Some(transactions.may_send(&order, &partition).await));
        });
    }

    fn send_local(&self, delivery: Delivery) {
        let (addr, partition) = (Arc::clone(&self.addr), delivery.partition.clone());
        let sync_group = delivery.sync_group.clone();
        let order = &delivery.order;
        let (marker, bumps_epoch) = (order.marker(), order.bumps_epoch());
        let done = move |result| {
            if let Some(failed) = delivery.settle(result) {
                tell(&addr, MarkersAttempted { lane: None, failed: vec![failed] });
            }
        };
        let TransactionHost { partitions, groups, .. } = &*self.transactions.0.host;
        write_local(partitions, groups, &partition, marker, bumps_epoch, sync_group, done);
    }

    fn retry_later(&mut self, now: u64, mut delivery: Delivery) {
        if now - delivery.since_ms >= WARNING_INTERVAL_MS && self.warnings.allows(now) {
            tracing::warn!(
                transactional_id = ?delivery.order.markers.transactional_id,
                partition = %delivery.partition,
                error = ?delivery.error,
                waited_ms = now - delivery.since_ms,
                "cannot write a transaction marker; retrying until the partition accepts it"
            );
        }
        delivery.failures = delivery.failures.saturating_add(1);
        self.retries.insert(now + BACKOFF.delay_ms(delivery.failures), delivery);
    }

    fn on_deadline(&mut self, ctx: &mut Context<Self>) {
        self.deadlines.fired();
        let (image, now) = (self.transactions.0.host.image.load_full(), monotonic_ms());
        self.syncs.on_time(now);
        while let Some(delivery) = self.retries.next_due(now) {
            self.route(now, &image, delivery);
        }
        self.flush(ctx);
    }

    /// Sends what is queued for other brokers, and arms the timer for retries and fsyncs.
    fn flush(&mut self, ctx: &mut Context<Self>) {
        for (&lane, Destination { queue, in_flight }) in &mut self.destinations {
            while *in_flight < REQUESTS_PER_LANE && !queue.is_empty() {
                let next = queue.drain(..queue.len().min(MARKERS_PER_REQUEST));
                let batch: Vec<_> = next.filter(|it| it.order.is_current()).collect();
                if batch.is_empty() {
                    continue;
                }
                *in_flight += 1;
                let addr = Arc::clone(&self.addr);
                let timeout = Duration::from_millis(ATTEMPT_TIMEOUT_MS.into());
                self.transactions.0.host.brokers.send(
                    lane.broker,
                    1..=1,
                    request(&batch),
                    timeout,
                    move |response| {
                        let failed = settle_all(batch, &response.unwrap_or_default());
                        tell(&addr, MarkersAttempted { lane: Some(lane), failed });
                    },
                );
            }
        }
        let next = self.retries.next_deadline().into_iter().chain(self.syncs.next_deadline()).min();
        self.deadlines.arm(ctx, next, Self::on_deadline);
    }
}

fn request(batch: &[Delivery]) -> WriteTxnMarkersRequest {
    // A response identifies a marker by its producer id, so each transaction must appear once.
    let mut markers = BTreeMap::new();
    for Delivery { order, partition, .. } in batch {
        let new = || writable(order.marker(), order.bumps_epoch());
        let entry = markers.entry(order.markers.producer.id).or_insert_with(new);
        match entry.topics.last_mut().filter(|topic| topic.name.as_str() == &*partition.topic) {
            Some(topic) => topic.partition_indexes.push(partition.partition),
            None => entry.topics.push(
                WritableTxnMarkerTopic::default()
                    .with_name(wire_topic(&partition.topic))
                    .with_partition_indexes(vec![partition.partition]),
            ),
        }
    }
    WriteTxnMarkersRequest::default().with_markers(markers.into_values().collect())
}

fn writable(marker: Marker, bumps_epoch: bool) -> WritableTxnMarker {
    let mut writable = WritableTxnMarker::default()
        .with_producer_id(marker.producer_id.0.into())
        .with_producer_epoch(marker.producer_epoch.0)
        .with_transaction_result(marker.commit)
        .with_coordinator_epoch(marker.coordinator_epoch);
    if bumps_epoch {
        writable.unknown_tagged_fields.insert(TRANSACTION_VERSION_TAG, Bytes::from_static(&[2]));
    }
    writable
}

/// Returns the deliveries that `response` does not confirm.
fn settle_all(batch: Vec<Delivery>, response: &WriteTxnMarkersResponse) -> Vec<Delivery> {
    let mut results = HashMap::default();
    for marker in &response.markers {
        for topic in &marker.topics {
            for it in &topic.partitions {
                results.insert((marker.producer_id.0, topic.name.as_str(), it.partition_index), it);
            }
        }
    }
    let settle = |delivery: Delivery| {
        let TopicPartition { topic, partition } = &delivery.partition;
        let result = results.get(&(delivery.order.markers.producer.id.0, &**topic, *partition));
        let written = result.map_or(Err(ResponseError::NetworkException), |it| {
            let bound = it.unknown_tagged_fields.get(&BOUND_TAG);
            let bound =
                bound.and_then(|it| MarkerBound::read(&mut Reader::<FieldError>::new(it)).ok());
            ResponseError::try_from_code(it.error_code).map_or(Ok(bound), Err)
        });
        delivery.settle(written)
    };
    batch.into_iter().filter_map(settle).collect()
}
