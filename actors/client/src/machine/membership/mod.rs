//! The state machine of a group member: joining, revoking and assigning partitions. These are the
//! stages of the classic protocol; `reconciler` has the protocol of KIP-848.
//!
//! ```text
//!          rejoin                      leader: topic metadata
//! Idle ──────────► Revoking ─► Joining ─────────► Choosing ─► Syncing ─► Synced
//!  ▲                (revoked, or lost)    follower ──────────────▲          │ application polls
//!  └──────────────── Assigning ◄───── Revoking (cooperative: what moves) ◄──┘
//! ```
//!
//! Partitions are revoked and assigned only while the application is inside a poll, never while it
//! is processing records. Between polls, heartbeats keep the membership alive, until the
//! application has not polled for `max.poll.interval.ms`.

mod commit;
mod config;
mod reconciler;
mod responses;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
pub(crate) use commit::AutoCommit;
pub use config::{GroupProtocol, MembershipConfig};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ConsumerGroupHeartbeatRequest;
use ottla_wire::base::{Tick, TopicName, TopicPartition};
use reconciler::Reconciler;
pub(crate) use reconciler::{LEAVE_EPOCH, STATIC_LEAVE_EPOCH, is_fenced};

use super::Metadata;
use super::assignor::{
    AnyAssignor, Assignor, MemberSubscription, PartitionAssignor, PartitionCounts, Subscription,
};

/// A sorted set of partitions.
pub type Partitions = BTreeSet<TopicPartition>;

/// A member's identity in its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The generation id or the member epoch; -1 if the member has none.
    pub generation: i32,
    /// The member id; empty if there is none.
    pub member_id: String,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
}

/// An action for the actor to perform.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Output {
    /// Stop fetching these partitions, notify the listener, then call [`Membership::on_revoked`].
    Revoke {
        /// The partitions to revoke.
        partitions: Partitions,
        /// Whether other members may own them already, so that their offsets cannot be committed.
        lost: bool,
    },
    /// Fetch exactly these partitions, notify the listener, then call [`Membership::on_assigned`].
    Assign {
        /// The member's complete assignment.
        all: Partitions,
        /// The newly assigned partitions.
        added: Partitions,
    },
    /// Send JoinGroup and pass the response to [`Membership::on_joined`].
    Join {
        /// The request id.
        id: u64,
        /// The subscription for each assignor.
        protocols: Vec<(String, Bytes)>,
    },
    /// Refresh the metadata of these topics, then call [`Membership::on_topics`].
    NeedTopics(BTreeSet<TopicName>),
    /// Send SyncGroup and pass the response to [`Membership::on_synced`].
    Sync {
        /// The request id.
        id: u64,
        /// The assignor that the group agreed on.
        assignor: String,
        /// Each member's assignment; empty unless this member is the group leader.
        assignments: Vec<(String, Bytes)>,
    },
    /// Send Heartbeat and pass the response to [`Membership::on_heartbeat`].
    Heartbeat,
    /// Send this request and pass the result to [`Membership::on_consumer_heartbeat`].
    ConsumerHeartbeat { id: u64, request: Box<ConsumerGroupHeartbeatRequest> },
    /// Tell the coordinator that this member leaves. The response is not needed.
    Leave(Identity),
    /// Rediscover the group coordinator.
    CoordinatorLost,
    /// Report a membership error to the application. Unless it is a denial, the member gives up.
    Fatal(ResponseError),
}

/// The actions for the actor, in order.
pub(crate) type Outputs = Vec<Output>;

/// The step that follows a revocation.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Next {
    Join,
    Assign(Partitions),
    Leave,
    Reconcile,
}

/// The member's stage in the rebalance protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Stage {
    Idle,
    Revoking(Partitions, Next),
    Joining(u64),
    Choosing { members: Vec<MemberSubscription>, skips_assignment: bool },
    Syncing(u64),
    Synced(Partitions),
    Assigning(Partitions),
}

/// The group membership state machine.
#[derive(Debug)]
pub(crate) struct Membership {
    config: MembershipConfig,
    /// The assignors that the member offers, in order of preference.
    assignors: Vec<AnyAssignor>,
    stage: Stage,
    member_id: String,
    generation: i32,
    /// The assignor that the group agreed on.
    assignor: Option<AnyAssignor>,
    is_leader: bool,
    /// The subscribed topics, and those sent in the last JoinGroup.
    topics: BTreeSet<TopicName>,
    joined_topics: BTreeSet<TopicName>,
    /// The partitions that the member owns.
    owned: Partitions,
    /// The last assignment and its generation, which are reported to sticky assignors.
    last: (Partitions, i32),
    /// Whether the member was dropped from its group generation, so that other members may already
    /// own its partitions.
    lost: bool,
    /// Whether the member has had an assignment since it subscribed.
    was_assigned: bool,
    rejoin: bool,
    /// Whether the application has exceeded `max.poll.interval.ms`.
    poll_expired: bool,
    failed: bool,
    /// The earliest time for the next join, in monotonic milliseconds.
    retry_at: u64,
    heartbeat_at: u64,
    heartbeat_in_flight: bool,
    /// Set only on the group leader: the topics that any member subscribes to, and their partition
    /// counts at the last assignment.
    led: BTreeSet<TopicName>,
    counts: PartitionCounts,
    next_id: u64,
    reconciler: Reconciler,
}

impl Membership {
    /// Creates a member that has not joined and has no subscription.
    #[must_use]
    pub(crate) fn new(config: MembershipConfig) -> Self {
        Self {
            assignors: config.assignors.iter().copied().map(AnyAssignor::BuiltIn).collect(),
            config,
            stage: Stage::Idle,
            member_id: String::new(),
            generation: -1,
            assignor: None,
            is_leader: false,
            topics: BTreeSet::new(),
            joined_topics: BTreeSet::new(),
            owned: Partitions::new(),
            last: (Partitions::new(), -1),
            lost: false,
            was_assigned: false,
            rejoin: false,
            poll_expired: false,
            failed: false,
            retry_at: 0,
            heartbeat_at: 0,
            heartbeat_in_flight: false,
            led: BTreeSet::new(),
            counts: PartitionCounts::new(),
            next_id: 0,
            reconciler: Reconciler::default(),
        }
    }

    /// Offers this assignor instead of the configured ones.
    pub(crate) fn use_assignor(&mut self, assignor: Arc<dyn PartitionAssignor>) {
        self.assignors = vec![AnyAssignor::Custom(assignor)];
    }

    /// Whether members keep their partitions during a rebalance, which requires every assignor to
    /// be cooperative (KIP-429).
    fn is_cooperative(&self) -> bool {
        !self.assignors.is_empty() && self.assignors.iter().all(AnyAssignor::is_cooperative)
    }

    /// The membership settings.
    #[must_use]
    pub(crate) fn config(&self) -> &MembershipConfig {
        &self.config
    }

    /// The member's identity in its group.
    #[must_use]
    pub(crate) fn identity(&self) -> Identity {
        Identity {
            generation: self.generation,
            member_id: self.member_id.clone(),
            instance_id: self.config.instance_id.clone(),
        }
    }

    /// Whether the member has lost its generation, and has not joined again.
    #[must_use]
    pub(crate) fn is_former_member(&self) -> bool {
        self.was_assigned && self.generation < 0
    }

    /// The partitions that the member owns.
    #[must_use]
    pub(crate) fn owned(&self) -> &Partitions {
        &self.owned
    }

    /// The subscribed topics.
    #[must_use]
    pub(crate) fn topics(&self) -> &BTreeSet<TopicName> {
        &self.topics
    }

    /// The topics that any member of the group subscribes to, if this member is the group leader;
    /// otherwise none.
    pub(crate) fn led_topics(&self) -> impl Iterator<Item = &TopicName> {
        self.led.iter().filter(|_| self.is_leader)
    }

    /// Whether partitions are being revoked or assigned. The application gets no records meanwhile.
    #[must_use]
    pub(crate) fn is_changing_assignment(&self) -> bool {
        matches!(self.stage, Stage::Revoking(..) | Stage::Assigning(_))
    }

    /// Whether the member awaits a JoinGroup or SyncGroup response while it keeps partitions, as
    /// with a cooperative assignor.
    pub(crate) fn rejoins_as_owner(&self) -> bool {
        matches!(self.stage, Stage::Joining(_) | Stage::Choosing { .. } | Stage::Syncing(_))
            && !self.owned().is_empty()
    }

    /// Replaces the subscription. With no topics, the member leaves its group.
    pub(crate) fn subscribe(&mut self, topics: BTreeSet<TopicName>) {
        self.failed &= topics == self.topics;
        self.topics = topics;
        self.report_soon();
        self.rejoin |= self.topics != self.joined_topics;
    }

    /// Requests a rebalance.
    pub(crate) fn rejoin(&mut self) {
        self.rejoin = true;
    }

    /// Makes the group leader rejoin if a topic has appeared or a partition count has changed.
    pub(crate) fn on_metadata(&mut self, metadata: &Metadata) {
        self.reconciler.resolve(metadata);
        let stable = matches!(self.stage, Stage::Idle | Stage::Synced(_) | Stage::Assigning(_));
        if self.is_leader && stable && self.generation >= 0 {
            let known = |(topic, count): (&TopicName, &i32)| {
                counted(metadata, topic).is_none_or(|now| now == *count)
            };
            let fresh = self.led.iter().filter(|topic| !self.counts.contains_key(*topic));
            let appeared = { fresh }.any(|topic| counted(metadata, topic).is_some());
            self.rejoin |= appeared || !self.counts.iter().all(known);
        }
    }

    /// Emits the actions that are due. `in_poll` is whether the application is inside a consumer
    /// poll, and `last_poll_at` is when its last poll ended, in monotonic milliseconds.
    pub(crate) fn poll(&mut self, now: Tick, in_poll: bool, last_poll_at: u64, out: &mut Outputs) {
        if self.failed && self.is_classic() {
            return;
        }
        self.check_poll_interval(now, in_poll, last_poll_at, out);
        if !self.is_classic() {
            return self.poll_reconciler(now, in_poll, out);
        }
        if self.topics.is_empty() {
            self.revoke_and_leave(out);
            return;
        }
        self.maybe_heartbeat(now, out);
        if !in_poll {
            return;
        }
        match std::mem::replace(&mut self.stage, Stage::Idle) {
            Stage::Idle if self.rejoin && self.retry_at <= now.monotonic_ms => {
                self.prepare_join(out)
            }
            Stage::Synced(assigned) => self.apply_assignment(assigned, out),
            stage => self.stage = stage,
        }
    }

    /// When this state machine must be polled next if no event comes first, in monotonic
    /// milliseconds.
    #[must_use]
    pub(crate) fn next_deadline(&self, in_poll: bool, last_poll_at: u64) -> Option<u64> {
        let leaves = (!in_poll && !self.poll_expired && self.is_member())
            .then_some(self.expires(last_poll_at));
        if !self.is_classic() {
            return [self.next_epoch_heartbeat(in_poll), leaves].into_iter().flatten().min();
        }
        if self.failed || self.topics.is_empty() {
            return None;
        }
        let joins = matches!(self.stage, Stage::Idle) && self.rejoin && in_poll;
        let joins = joins.then_some(self.retry_at);
        let beats = self.should_heartbeat() && !self.heartbeat_in_flight;
        let beats = beats.then_some(self.heartbeat_at);
        [joins, beats, leaves].into_iter().flatten().min()
    }

    /// Whether the application must poll before the member can proceed.
    #[must_use]
    pub(crate) fn awaits_application(&self) -> bool {
        if !self.is_classic() {
            return self.has_work_for_poll();
        }
        let idle = matches!(self.stage, Stage::Idle) && self.rejoin && !self.topics.is_empty();
        !self.failed && (self.poll_expired || idle || matches!(self.stage, Stage::Synced(_)))
    }

    fn is_subscribed(&self) -> bool {
        !self.topics.is_empty() || !self.reconciler.regex.is_empty()
    }

    /// A static member of a classic group leaves silently. Under KIP-848 it must release its
    /// instance id, which its successor cannot take otherwise.
    fn announces_leave(&self) -> bool {
        self.config.instance_id.is_none() || !self.is_classic()
    }

    fn is_member(&self) -> bool {
        !self.member_id.is_empty()
    }

    fn expires(&self, last_poll_at: u64) -> u64 {
        last_poll_at.saturating_add(self.config.max_poll_interval_ms)
    }

    /// Leaves the group once the application has not polled for `max.poll.interval.ms`, so that
    /// other members get the partitions. A static member only stops its heartbeats, because it may
    /// return before its session expires (KIP-345).
    fn check_poll_interval(
        &mut self,
        now: Tick,
        in_poll: bool,
        last_poll_at: u64,
        out: &mut Outputs,
    ) {
        if in_poll {
            // No heartbeats are sent after a static member's poll interval has expired, or while
            // the actor's thread is blocked.
            self.poll_expired = false;
            let MembershipConfig { session_timeout_ms, heartbeat_interval_ms, .. } = self.config;
            let grace_ms = session_timeout_ms.saturating_sub(heartbeat_interval_ms);
            let has_lapsed = now.monotonic_ms
                >= self.heartbeat_at.saturating_add(grace_ms.max(heartbeat_interval_ms));
            if has_lapsed
                && self.is_classic()
                && self.should_heartbeat()
                && !self.heartbeat_in_flight
            {
                self.reset_generation();
            }
        } else if !self.poll_expired
            && self.is_member()
            && now.monotonic_ms >= self.expires(last_poll_at)
        {
            self.poll_expired = true;
            if self.announces_leave() {
                out.push(Output::Leave(self.identity()));
                self.reset_member();
            } else {
                self.rejoin = true;
            }
        }
    }

    /// Revokes all partitions and leaves the group, once the subscription is empty.
    fn revoke_and_leave(&mut self, out: &mut Outputs) {
        if matches!(self.stage, Stage::Revoking(..) | Stage::Assigning(_)) {
            return;
        }
        let owned = std::mem::take(&mut self.owned);
        if owned.is_empty() {
            self.leave(out);
            self.stage = Stage::Idle;
            return;
        }
        let (partitions, lost) = (owned.clone(), std::mem::take(&mut self.lost));
        out.push(Output::Revoke { partitions, lost });
        self.stage = Stage::Revoking(owned, Next::Leave);
    }

    /// Leaves the group.
    pub(crate) fn leave(&mut self, out: &mut Outputs) {
        if self.is_member() && self.announces_leave() {
            out.push(Output::Leave(self.identity()));
        }
        self.reset_member();
        self.joined_topics.clear();
        self.was_assigned = false;
        (self.lost, self.rejoin) = (false, !self.topics.is_empty());
    }

    /// Resets the member id, after the coordinator rejected it or the member left.
    fn reset_member(&mut self) {
        self.member_id.clear();
        self.reset_generation();
    }

    fn reset_generation(&mut self) {
        self.reconciler.reset();
        self.generation = -1;
        self.is_leader = false;
        self.rejoin = true;
        self.lost = !self.owned.is_empty();
        // Discard an assignment that has not been applied yet.
        if !self.is_changing_assignment() {
            self.stage = Stage::Idle;
        }
    }

    /// Whether to send heartbeats: within a generation, but not while joining or syncing, nor after
    /// the poll interval has expired.
    fn should_heartbeat(&self) -> bool {
        let waits =
            matches!(self.stage, Stage::Joining(_) | Stage::Choosing { .. } | Stage::Syncing(_));
        self.generation >= 0 && !waits && !self.poll_expired
    }

    fn maybe_heartbeat(&mut self, now: Tick, out: &mut Outputs) {
        let due = self.heartbeat_at <= now.monotonic_ms;
        if self.should_heartbeat() && due && !self.heartbeat_in_flight {
            self.heartbeat_in_flight = true;
            self.heartbeat_at = now.monotonic_ms.saturating_add(self.config.heartbeat_interval_ms);
            out.push(Output::Heartbeat);
        }
    }

    /// Revokes the partitions that the rebalance protocol requires, then joins.
    fn prepare_join(&mut self, out: &mut Outputs) {
        self.rejoin = false;
        let lost = std::mem::take(&mut self.lost);
        let given: Partitions = if lost || !self.is_cooperative() {
            std::mem::take(&mut self.owned)
        } else {
            let unwanted = |partition: &TopicPartition| !self.topics.contains(&partition.topic);
            let (gone, kept) = std::mem::take(&mut self.owned).into_iter().partition(unwanted);
            self.owned = kept;
            gone
        };
        if given.is_empty() {
            self.join(out);
            return;
        }
        out.push(Output::Revoke { partitions: given.clone(), lost });
        self.stage = Stage::Revoking(given, Next::Join);
    }

    fn join(&mut self, out: &mut Outputs) {
        let id = self.id();
        self.joined_topics = self.topics.clone();
        let protocols = self.assignors.iter().map(|assignor| {
            // The eager `Sticky` assignor needs the member's previous assignment. Those partitions
            // were just revoked, so take them from `last` instead of `owned`.
            let (owned, generation) = match assignor {
                AnyAssignor::BuiltIn(Assignor::Sticky) => (&self.last.0, self.last.1),
                _ => (&self.owned, self.last.1),
            };
            let subscription = Subscription {
                topics: self.joined_topics.iter().cloned().collect(),
                owned: owned.iter().cloned().collect(),
                generation,
                rack: self.config.rack.clone(),
            };
            (assignor.name().to_owned(), assignor.encode(&subscription))
        });
        let protocols = protocols.collect();
        self.stage = Stage::Joining(id);
        out.push(Output::Join { id, protocols });
    }

    /// Applies the new assignment, now that the application is polling.
    fn apply_assignment(&mut self, assigned: Partitions, out: &mut Outputs) {
        let given: Partitions = self.owned.difference(&assigned).cloned().collect();
        if given.is_empty() {
            self.assign(assigned, out);
            return;
        }
        // Rejoin, so that the next generation can assign the revoked partitions to others.
        self.owned.retain(|partition| assigned.contains(partition));
        self.rejoin = true;
        out.push(Output::Revoke { partitions: given.clone(), lost: false });
        self.stage = Stage::Revoking(given, Next::Assign(assigned));
    }

    fn assign(&mut self, assigned: Partitions, out: &mut Outputs) {
        let added = assigned.difference(&self.owned).cloned().collect();
        self.last = (assigned.clone(), self.generation);
        self.owned = assigned.clone();
        self.was_assigned = true;
        out.push(Output::Assign { all: assigned.clone(), added });
        self.stage = Stage::Assigning(assigned);
    }

    /// Continues after the listener has handled a revocation.
    pub(crate) fn on_revoked(&mut self, out: &mut Outputs) {
        self.release_revoked();
        match std::mem::replace(&mut self.stage, Stage::Idle) {
            Stage::Revoking(_, Next::Join) if self.lost || self.topics.is_empty() => {
                self.rejoin = true;
            }
            Stage::Revoking(_, Next::Join) => self.join(out),
            Stage::Revoking(_, Next::Assign(assigned)) if self.generation >= 0 => {
                self.assign(assigned, out);
            }
            Stage::Revoking(_, Next::Assign(_) | Next::Reconcile) => {}
            Stage::Revoking(_, Next::Leave) => self.leave(out),
            stage => self.stage = stage,
        }
    }

    /// Continues after the listener has handled an assignment.
    pub(crate) fn on_assigned(&mut self) {
        if matches!(self.stage, Stage::Assigning(_)) {
            self.stage = Stage::Idle;
        }
    }

    fn id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }
}

/// Whether the error ends once a right is granted or a login is accepted, so that the member keeps
/// trying to join.
fn is_denial(error: ResponseError) -> bool {
    use ResponseError as E;
    matches!(
        error,
        E::GroupAuthorizationFailed | E::TopicAuthorizationFailed | E::SaslAuthenticationFailed
    )
}

/// How many partitions a topic has, if that is known.
fn counted(metadata: &Metadata, topic: &TopicName) -> Option<i32> {
    i32::try_from(metadata.topic(topic)?.partitions.len()).ok()
}

/// The partition count of each topic. Topics that do not exist are omitted.
fn count(metadata: &Metadata, topics: &BTreeSet<TopicName>) -> PartitionCounts {
    let counted =
        topics.iter().filter_map(|topic| Some((topic.clone(), counted(metadata, topic)?)));
    counted.collect()
}

#[cfg(test)]
mod tests;
