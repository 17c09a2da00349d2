//! An in-process consumer group member. It speaks the classic protocol by messages to the
//! coordinator, and delivers records to an actor.
//!
//! It follows the cycle of a Java consumer with an eager assignor: join, sync, read and heartbeat
//! until the group rebalances, finish in-flight deliveries, commit, and rejoin.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use ottla_client::machine::assignor::protocol::{
    PROTOCOL_TYPE, decode_assignment, encode_assignment,
};
use ottla_client::machine::assignor::{Assignor, PartitionCounts, Subscription as Wanted};
use ottla_coordinator::group::{Request, Response};
use ottla_wire::base::{Offset, TopicName, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

use super::group::{COORDINATOR_TIMEOUT, GroupMember, is_coordinator_error, is_unstable, text};
use super::subscribe::{LONG_POLL, deliver, recover};
use super::{Delivery, EngineError, Group, Partition, ReadOptions, SubscriptionEnd, Topic};

/// A consumer's `session.timeout.ms`.
const SESSION_MS: i32 = 45_000;
/// The rebalance timeout: how long members may take to finish their work and rejoin.
const REBALANCE_MS: i32 = 60_000;
/// How long this member waits for its subscriber to finish in-flight deliveries. Shorter than the
/// rebalance timeout, so that there is time left to rejoin.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The heartbeat interval, which is also the offset commit interval.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// The backoff before a rejected call is retried.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The supported assignors, in order of preference.
const ASSIGNORS: [Assignor; 3] = [Assignor::Range, Assignor::RoundRobin, Assignor::Sticky];

/// A membership in a consumer group. Dropping it leaves the group.
///
/// Offsets are committed about once a second, when partitions are revoked, and on `leave`. Records
/// are delivered at least once.
///
/// ```
/// # use ottla::{Batch, Delivery, Engine, Membership, Offset};
/// # use actix::prelude::*;
/// # struct Bill(tokio::sync::mpsc::UnboundedSender<Delivery>);
/// # impl Actor for Bill { type Context = Context<Self>; }
/// #
/// # impl Handler<Delivery> for Bill {
/// #     type Result = ();
/// #     fn handle(&mut self, orders: Delivery, _: &mut Context<Self>) {
/// #         self.0.send(orders).expect("somebody listens");
/// #     }
/// # }
/// #
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// # let (sender, mut delivered) = tokio::sync::mpsc::unbounded_channel();
/// # let bill = Bill(sender).start();
/// engine.topic("orders").append(Batch::value("one espresso")).await?;
/// let billing = engine.group("billing");
/// let member: Membership = billing.join(&["orders"], bill.recipient()).await?;
/// assert_eq!(member.assignment()["orders"], [0]);
/// assert_eq!(delivered.recv().await.expect("a delivery").records.len(), 1);
/// // leaving commits the offsets of the processed records
/// member.leave().await?;
/// assert_eq!(billing.committed("orders").await?[&0].offset, Offset(1));
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Debug)]
#[must_use = "a member leaves its group when this is dropped"]
pub struct Membership {
    assigned: watch::Receiver<Vec<TopicPartition>>,
    leave: watch::Sender<bool>,
    task: JoinHandle<Result<(), SubscriptionEnd>>,
}

impl Group {
    /// Joins the group, which may also have members over TCP, and sends the records of the assigned
    /// partitions to an actor. Reading starts at the committed offset, or else at the earliest.
    /// Each partition has at most one delivery in flight. Returns after the first assignment.
    ///
    /// Must be called on an actix arbiter, which then does the reading.
    ///
    /// ```
    /// # use ottla::{Batch, Delivery, Engine, Offset};
    /// # use actix::prelude::*;
    /// struct Bill(u32);
    /// # impl Actor for Bill { type Context = Context<Self>; }
    ///
    /// impl Handler<Delivery> for Bill {
    ///     type Result = ();
    ///     fn handle(&mut self, orders: Delivery, _: &mut Context<Self>) {
    ///         self.0 += orders.records.len() as u32;
    ///     }
    /// }
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # System::new().block_on(async {
    /// # let engine = Engine::ephemeral().without_listener().start().await?;
    /// engine.topic("orders").append(Batch::value("one espresso")).await?;
    /// let billing = engine.group("billing");
    /// let member = billing.join(&["orders"], Bill(0).start().recipient()).await?;
    /// assert_eq!(member.assignment()["orders"], [0]);
    /// member.leave().await?;
    /// # engine.stop().await;
    /// # Ok(())
    /// # })
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the group rejects the member, has no coordinator for 30 seconds, or the engine has
    /// been stopped.
    pub async fn join(
        &self,
        topics: &[&str],
        subscriber: Recipient<Delivery>,
    ) -> Result<Membership, SubscriptionEnd> {
        let (assign, mut assigned) = watch::channel(Vec::new());
        let (leave, leaving) = watch::channel(false);
        let member = Member {
            group: self.clone(),
            topics: topics.iter().map(|name| TopicName::from(*name)).collect(),
            subscriber: Arc::new(subscriber),
            identity: GroupMember::default(),
            owned: Vec::new(),
            coordinator_deadline: Some(Instant::now() + COORDINATOR_TIMEOUT),
            assign,
            leaving,
        };
        let mut task = tokio::task::spawn_local(member.run());
        tokio::select! {
            Ok(()) = assigned.changed() => Ok(Membership { assigned, leave, task }),
            ended = &mut task => Err(match ended {
                Ok(Err(end)) => end,
                _ => SubscriptionEnd::Failed(EngineError::Stopped),
            }),
        }
    }
}

impl Membership {
    /// The currently assigned partitions, by topic.
    #[must_use]
    pub fn assignment(&self) -> BTreeMap<String, Vec<i32>> {
        let mut assignment: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for partition in self.assigned.borrow().iter() {
            let topic = assignment.entry(partition.topic.to_string()).or_default();
            topic.push(partition.partition);
        }
        assignment
    }

    /// Waits until the member has received a new assignment since the last call.
    ///
    /// # Errors
    /// Fails if the membership has ended.
    pub async fn reassigned(&mut self) -> Result<(), SubscriptionEnd> {
        let ended = SubscriptionEnd::Failed(EngineError::Stopped);
        self.assigned.changed().await.map_err(|_| ended)
    }

    /// Finishes in-flight deliveries, commits, and leaves the group.
    ///
    /// # Errors
    /// Returns the cause if the membership had already ended.
    pub async fn leave(mut self) -> Result<(), SubscriptionEnd> {
        self.leave.send_replace(true);
        (&mut self.task).await.unwrap_or(Err(SubscriptionEnd::Failed(EngineError::Stopped)))
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        // Aborting the task drops its `Member`, which sends LeaveGroup to the coordinator.
        self.task.abort();
    }
}

/// The offset at which each partition's next delivery starts.
type Positions = Arc<Mutex<BTreeMap<TopicPartition, Offset>>>;

/// Why a group member stopped consuming its assigned partitions.
enum StopReason {
    /// The group is rebalancing.
    Rejoin,
    /// The coordinator no longer knows the member, so nothing can be committed.
    Fenced,
    /// The application asked to leave the group.
    Leave,
}

struct Member {
    group: Group,
    topics: Vec<TopicName>,
    subscriber: Arc<Recipient<Delivery>>,
    identity: GroupMember,
    owned: Vec<TopicPartition>,
    /// When the first join fails for lack of a coordinator. Later joins wait indefinitely.
    coordinator_deadline: Option<Instant>,
    assign: watch::Sender<Vec<TopicPartition>>,
    leaving: watch::Receiver<bool>,
}

impl Member {
    async fn run(mut self) -> Result<(), SubscriptionEnd> {
        self.group.ensure_coordinator().await.map_err(SubscriptionEnd::Failed)?;
        let mut leaving = self.leaving.clone();
        loop {
            let joined = tokio::select! {
                _ = leaving.wait_for(|leave| *leave) => break,
                joined = self.join() => joined.map_err(SubscriptionEnd::Failed)?,
            };
            let Some(counts) = joined else {
                // The join must be retried, for example because another rebalance has begun.
                tokio::time::sleep(RETRY_BACKOFF).await;
                continue;
            };
            match self.work(&counts).await? {
                StopReason::Rejoin => {}
                StopReason::Fenced => self.identity = GroupMember::default(),
                StopReason::Leave => break,
            }
        }
        // Wait for the response, so that the application's next call finds the member gone. If the
        // request fails, the coordinator removes the member when its session expires.
        if let Some(request) = self.take_leave_request() {
            drop(self.call(request).await);
        }
        Ok(())
    }

    /// Gives up the member id, and returns the request that tells the coordinator.
    fn take_leave_request(&mut self) -> Option<Request> {
        let id = Some(std::mem::take(&mut self.identity).id).filter(|id| !id.is_empty())?;
        let request = LeaveGroupRequest::default()
            .with_group_id(self.group.wire_id())
            .with_members(vec![MemberIdentity::default().with_member_id(id)]);
        Some(Request::Leave(request))
    }

    /// Runs one round of JoinGroup and SyncGroup. Returns `None` if it must be retried, otherwise
    /// the topics' partition counts, which are empty unless this member is the group leader.
    async fn join(&mut self) -> Result<Option<PartitionCounts>, EngineError> {
        let mut joined = self.send_join().await?;
        if joined.error_code == ResponseError::MemberIdRequired.code() {
            // A remote coordinator assigns the member id first (KIP-394).
            self.identity.id = joined.member_id;
            joined = self.send_join().await?;
        }
        if !self.check_join_result(joined.error_code)? {
            return Ok(None);
        }
        self.identity =
            GroupMember { id: joined.member_id.clone(), generation: joined.generation_id };
        let mut counts = PartitionCounts::new();
        let mut assignments = Vec::new();
        if joined.leader == joined.member_id {
            (counts, assignments) = self.compute_assignment(&joined)?;
        }
        let request = SyncGroupRequest::default()
            .with_group_id(self.group.wire_id())
            .with_generation_id(self.identity.generation)
            .with_member_id(self.identity.id.clone())
            .with_protocol_type(Some(text(PROTOCOL_TYPE)))
            .with_protocol_name(joined.protocol_name.clone())
            .with_assignments(assignments);
        let Response::Sync(synced) = self.call(Request::Sync(request)).await? else {
            return Err(EngineError::unexpected());
        };
        if !self.check_join_result(synced.error_code)? {
            return Ok(None);
        }
        self.owned = decode_assignment(&synced.assignment)
            .map_err(|error| rejection(ResponseError::UnknownServerError, error.to_string()))?;
        Ok(Some(counts))
    }

    async fn send_join(&self) -> Result<JoinGroupResponse, EngineError> {
        match self.call(Request::Join(self.join_request())).await? {
            Response::Join(joined) => Ok(joined),
            _ => Err(EngineError::unexpected()),
        }
    }

    fn join_request(&self) -> JoinGroupRequest {
        let wanted = Wanted {
            topics: self.topics.clone(),
            owned: self.owned.clone(),
            generation: self.identity.generation,
            rack: None,
        };
        let protocol = |assignor: Assignor| {
            JoinGroupRequestProtocol::default()
                .with_name(text(assignor.name()))
                .with_metadata(wanted.encode(assignor))
        };
        JoinGroupRequest::default()
            .with_group_id(self.group.wire_id())
            .with_session_timeout_ms(SESSION_MS)
            .with_rebalance_timeout_ms(REBALANCE_MS)
            .with_member_id(self.identity.id.clone())
            .with_protocol_type(text(PROTOCOL_TYPE))
            .with_protocols(ASSIGNORS.map(protocol).into())
    }

    /// Whether a JoinGroup or SyncGroup response is a success; false means retry. Fails on a
    /// permanent error.
    fn check_join_result(&mut self, code: i16) -> Result<bool, EngineError> {
        if is_coordinator_error(code) {
            let is_late = self.coordinator_deadline.is_some_and(|at| at <= Instant::now());
            return if is_late {
                EngineError::check(code, None).map(|()| false)
            } else {
                Ok(false)
            };
        }
        if let Some(deadline) = &mut self.coordinator_deadline {
            *deadline = Instant::now() + COORDINATOR_TIMEOUT;
        }
        match ResponseError::try_from_code(code) {
            None => Ok(true),
            Some(ResponseError::RebalanceInProgress) => Ok(false),
            Some(ResponseError::UnknownMemberId | ResponseError::IllegalGeneration) => {
                self.identity = GroupMember::default();
                Ok(false)
            }
            Some(code) => Err(EngineError::Refused { code, message: None }),
        }
    }

    /// Computes the assignment, as the group leader.
    fn compute_assignment(
        &self,
        joined: &JoinGroupResponse,
    ) -> Result<(PartitionCounts, Vec<SyncGroupRequestAssignment>), EngineError> {
        let name = joined.protocol_name.as_deref().unwrap_or_default();
        let inconsistent = || rejection(ResponseError::InconsistentGroupProtocol, name.to_owned());
        let assignor = Assignor::from_name(name).ok_or_else(inconsistent)?;
        let mut members = Vec::new();
        for member in &joined.members {
            let wanted = Wanted::decode(&member.metadata, assignor);
            let wanted = wanted.map_err(|error| {
                rejection(ResponseError::InconsistentGroupProtocol, error.to_string())
            })?;
            let instance = member.group_instance_id.as_ref().map(ToString::to_string);
            members.push(wanted.into_member(member.member_id.to_string(), instance));
        }
        let topics = members.iter().flat_map(|member| member.topics.iter().cloned());
        let counts = self.counts(topics)?;
        let assignments = assignor.assign(&counts, &members).into_iter().map(|(id, partitions)| {
            SyncGroupRequestAssignment::default()
                .with_member_id(text(&id))
                .with_assignment(encode_assignment(&partitions))
        });
        Ok((counts, assignments.collect()))
    }

    fn counts(
        &self,
        topics: impl Iterator<Item = TopicName>,
    ) -> Result<PartitionCounts, EngineError> {
        let image = self.group.shared().node()?.image.load();
        let count = |topic: TopicName| {
            let count = image.topic(&topic)?.partitions.len();
            Some((topic, i32::try_from(count).unwrap_or(i32::MAX)))
        };
        Ok(topics.filter_map(count).collect())
    }

    /// Delivers the records of the assigned partitions until the member must rejoin or leave.
    async fn work(&mut self, counts: &PartitionCounts) -> Result<StopReason, SubscriptionEnd> {
        let positions: Positions = Arc::default();
        let (stop, stopping) = watch::channel(false);
        let mut tasks = JoinSet::new();
        let begin = match self.start_offsets().await {
            Ok(begin) => begin,
            Err(error) if is_coordinator_error(error.code().code()) || is_unstable(&error) => {
                return Ok(StopReason::Rejoin);
            }
            Err(error) => return Err(SubscriptionEnd::Failed(error)),
        };
        self.coordinator_deadline = None;
        let mut committed = begin.clone();
        positions.lock().clone_from(&begin);
        for partition in begin.into_keys() {
            tasks.spawn_local(consume_partition(
                self.topic(&partition.topic).partition(partition.partition),
                partition,
                Arc::clone(&self.subscriber),
                Arc::clone(&positions),
                stopping.clone(),
            ));
        }
        self.assign.send_replace(self.owned.clone());
        let reason = self.watch(counts, &positions, &mut committed, &mut tasks).await;
        stop.send_replace(true);
        let finish = async { while tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(DRAIN_TIMEOUT, finish).await.is_err() {
            tracing::warn!(
                "subscriber is too slow to finish its deliveries: revoking its partitions"
            );
        }
        if !matches!(reason, Ok(StopReason::Fenced)) {
            self.commit(&positions, &mut committed).await;
        }
        reason
    }

    /// Sends heartbeats and commits offsets. Returns when consuming must stop.
    async fn watch(
        &mut self,
        counts: &PartitionCounts,
        positions: &Positions,
        committed: &mut BTreeMap<TopicPartition, Offset>,
        tasks: &mut JoinSet<SubscriptionEnd>,
    ) -> Result<StopReason, SubscriptionEnd> {
        let mut leaving = self.leaving.clone();
        let clock = self.group.shared().clock().clone();
        loop {
            tokio::select! {
                _ = leaving.wait_for(|leave| *leave) => return Ok(StopReason::Leave),
                Some(ended) = tasks.join_next() => match ended {
                    Ok(SubscriptionEnd::Failed(error)) if error.is_retriable() => {
                        // The topic was deleted or has fewer partitions; a rebalance resolves that.
                        return Ok(StopReason::Rejoin);
                    }
                    Ok(end) => return Err(end),
                    Err(_) => return Err(SubscriptionEnd::Failed(EngineError::unexpected())),
                },
                () = clock.sleep(HEARTBEAT) => {
                    let beat = self.heartbeat(counts).await.map_err(SubscriptionEnd::Failed)?;
                    if let Some(reason) = beat {
                        return Ok(reason);
                    }
                    self.commit(positions, committed).await;
                }
            }
        }
    }

    async fn heartbeat(&self, counts: &PartitionCounts) -> Result<Option<StopReason>, EngineError> {
        if self.counts(counts.keys().cloned())? != *counts {
            // The group leader triggers a rebalance when partition counts change.
            return Ok(Some(StopReason::Rejoin));
        }
        let request = HeartbeatRequest::default()
            .with_group_id(self.group.wire_id())
            .with_generation_id(self.identity.generation)
            .with_member_id(self.identity.id.clone());
        let Response::Heartbeat(response) = self.call(Request::Heartbeat(request)).await? else {
            return Err(EngineError::unexpected());
        };
        Ok(match ResponseError::try_from_code(response.error_code) {
            Some(ResponseError::RebalanceInProgress) => Some(StopReason::Rejoin),
            Some(ResponseError::UnknownMemberId | ResponseError::IllegalGeneration) => {
                Some(StopReason::Fenced)
            }
            // If the coordinator is restarting, the next heartbeat retries.
            _ => None,
        })
    }

    /// The starting offset of each partition: the committed offset, or else 0. The first read skips
    /// from there to the earliest record, so a partition without a leader delays no other.
    async fn start_offsets(&self) -> Result<BTreeMap<TopicPartition, Offset>, EngineError> {
        let mut begin = BTreeMap::new();
        for topic in &self.topics {
            let committed = self.group.committed(topic).await?;
            for partition in self.owned.iter().filter(|partition| partition.topic == *topic) {
                let offset =
                    committed.get(&partition.partition).map_or(Offset::ZERO, |it| it.offset);
                begin.insert(partition.clone(), offset);
            }
        }
        Ok(begin)
    }

    /// Commits the positions that have advanced since the last commit. If the commit fails, the
    /// records may be delivered again.
    async fn commit(
        &self,
        positions: &Positions,
        committed: &mut BTreeMap<TopicPartition, Offset>,
    ) {
        let now = positions.lock().clone();
        for topic in &self.topics {
            let changed = now.iter().filter(|(partition, offset)| {
                partition.topic == *topic && committed.get(partition) != Some(offset)
            });
            let changed: BTreeMap<i32, Offset> =
                changed.map(|(partition, offset)| (partition.partition, *offset)).collect();
            if changed.is_empty() {
                continue;
            }
            if let Err(error) = self.group.commit_as(&self.identity, topic, &changed).await {
                tracing::debug!(%topic, %error, "offset commit failed");
                return;
            }
        }
        *committed = now;
    }

    fn topic(&self, name: &str) -> Topic {
        Topic::new(Arc::clone(self.group.shared()), name).isolation(self.group.isolation)
    }

    async fn call(&self, request: Request) -> Result<Response, EngineError> {
        self.group.call_once(request).await
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Some(request) = self.take_leave_request() {
            self.group.notify(request);
        }
    }
}

/// Reads one partition and delivers its records until `stopping` is set. An in-flight delivery is
/// finished first.
async fn consume_partition(
    partition: Partition,
    key: TopicPartition,
    subscriber: Arc<Recipient<Delivery>>,
    positions: Positions,
    mut stopping: watch::Receiver<bool>,
) -> SubscriptionEnd {
    let stopped = SubscriptionEnd::Failed(EngineError::Stopped);
    loop {
        let from = positions.lock().get(&key).copied().unwrap_or(Offset::ZERO);
        let read = tokio::select! {
            _ = stopping.wait_for(|stop| *stop) => return stopped,
            read = partition.read_with(from, ReadOptions::wait(LONG_POLL)) => read,
        };
        let next = match read {
            Ok(read) => deliver(&partition, &subscriber, read).await,
            Err(error) => recover(&partition, error, from).await.map_err(SubscriptionEnd::Failed),
        };
        match next {
            Ok(offset) => positions.lock().insert(key.clone(), offset),
            Err(end) => return end,
        };
    }
}

fn rejection(code: ResponseError, message: String) -> EngineError {
    EngineError::Refused { code, message: Some(message) }
}
