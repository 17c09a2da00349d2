//! The member's side of the consumer rebalance protocol (KIP-848).
//!
//! Heartbeats bring a target assignment. Inside a poll, the member revokes what the target lacks
//! and then takes the rest. The member epoch has the place of the classic generation.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_wire::base::{Tick, TopicId, TopicName, TopicPartition};

use super::{GroupProtocol, Membership, Next, Output, Outputs, Partitions, Stage, is_denial};
use crate::machine::{Metadata, by_topic};

/// The member epoch that leaves a group.
pub(crate) const LEAVE_EPOCH: i32 = -1;
/// The member epoch by which a static member keeps its partitions until its session expires.
pub(crate) const STATIC_LEAVE_EPOCH: i32 = -2;

/// Whether the error tells a member that it must join again.
pub(crate) fn is_fenced(error: ResponseError) -> bool {
    use ResponseError as E;
    matches!(error, E::FencedMemberEpoch | E::UnknownMemberId | E::GroupIdNotFound)
}

/// What only this protocol needs of a member's state.
#[derive(Debug, Default)]
pub(super) struct Reconciler {
    protocol: GroupProtocol,
    /// The id that the member joins with, each time.
    member_id: String,
    /// The subscription that the coordinator evaluates; empty if there is none.
    pub(super) regex: String,
    target: BTreeSet<(TopicId, i32)>,
    /// The name of each topic of the target, once it is known.
    names: BTreeMap<TopicId, Option<TopicName>>,
    /// The partitions that are owned or being revoked.
    held: BTreeMap<TopicPartition, TopicId>,
    /// Whether the target has changed since the application was last given its assignment.
    is_pending: bool,
    /// Whether the coordinator has been sent the current subscription and partitions.
    is_reported: bool,
    /// The heartbeat whose response counts.
    in_flight: Option<u64>,
}

impl Reconciler {
    /// Forgets what belongs to an epoch that has ended.
    pub(super) fn reset(&mut self) {
        self.target.clear();
        self.names.clear();
        (self.is_pending, self.is_reported, self.in_flight) = (false, false, None);
    }

    pub(super) fn resolve(&mut self, metadata: &Metadata) {
        for (id, name) in self.names.iter_mut().filter(|(_, name)| name.is_none()) {
            *name = metadata.name_of(*id).cloned();
            self.is_pending |= name.is_some();
        }
    }

    /// The partitions to report as owned. They include the whole target, which the member may take
    /// while the heartbeat travels: the coordinator hands an unreported partition over at once.
    fn claimed(&self) -> Vec<TopicPartitions> {
        let held = self.held.iter().map(|(partition, id)| (*id, partition.partition));
        let all: BTreeSet<_> = held.chain(self.target.iter().copied()).collect();
        let topic = |(id, it)| TopicPartitions::default().with_topic_id(id).with_partitions(it);
        by_topic(all.iter()).into_iter().map(topic).collect()
    }
}

impl Membership {
    pub(crate) fn use_protocol(&mut self, protocol: GroupProtocol, member_id: String) {
        self.reconciler = Reconciler { protocol, member_id, ..Reconciler::default() };
    }

    pub(crate) fn is_classic(&self) -> bool {
        self.reconciler.protocol == GroupProtocol::Classic
    }

    /// Replaces the expression that the coordinator matches topics against; empty for none.
    pub(crate) fn subscribe_regex(&mut self, regex: &str) {
        if self.reconciler.regex != regex {
            regex.clone_into(&mut self.reconciler.regex);
            self.failed = false;
            self.report_soon();
        }
    }

    /// Whether the target has a topic id that the metadata lacks.
    pub(crate) fn lacks_topic_names(&self) -> bool {
        self.reconciler.names.values().any(Option::is_none)
    }

    pub(super) fn report_soon(&mut self) {
        if !self.is_classic() {
            (self.reconciler.is_reported, self.heartbeat_at) = (false, 0);
        }
    }

    /// When the next heartbeat is due. A member joins only inside a poll, and without partitions.
    pub(super) fn next_epoch_heartbeat(&self, in_poll: bool) -> Option<u64> {
        let joins = in_poll && self.wants_to_join() && self.reconciler.held.is_empty();
        let beats = self.generation >= 0 && self.reconciler.in_flight.is_none();
        (joins || beats).then_some(self.heartbeat_at)
    }

    fn wants_to_join(&self) -> bool {
        let is_outside = self.generation < 0 && self.reconciler.in_flight.is_none();
        is_outside && self.is_subscribed() && !self.failed
    }

    pub(super) fn has_work_for_poll(&self) -> bool {
        self.lost || self.reconciler.is_pending || self.wants_to_join()
    }

    pub(super) fn poll_reconciler(&mut self, now: Tick, in_poll: bool, out: &mut Outputs) {
        if !self.is_subscribed() {
            self.revoke_and_leave(out);
        } else if in_poll && self.stage == Stage::Idle && (self.lost || self.reconciler.is_pending)
        {
            self.reconcile(out);
        }
        if self.next_epoch_heartbeat(in_poll).is_some_and(|at| at <= now.monotonic_ms) {
            let id = self.id();
            self.reconciler.in_flight = Some(id);
            self.member_id.clone_from(&self.reconciler.member_id);
            out.push(Output::ConsumerHeartbeat { id, request: Box::new(self.heartbeat_request()) });
            self.reconciler.is_reported = true;
        }
    }

    /// Takes one step towards the target, which may change again while the listener runs.
    fn reconcile(&mut self, out: &mut Outputs) {
        let is_unresolved = self.lacks_topic_names();
        let Reconciler { target, names, held, is_pending, .. } = &mut self.reconciler;
        let gone = held.iter().filter(|(it, id)| !target.contains(&(**id, it.partition)));
        let gone: Partitions = gone.map(|(partition, _)| partition.clone()).collect();
        let lost = std::mem::take(&mut self.lost);
        if !gone.is_empty() {
            self.owned.retain(|partition| !gone.contains(partition));
            out.push(Output::Revoke { partitions: gone.clone(), lost });
            self.stage = Stage::Revoking(gone, Next::Reconcile);
            return;
        }
        *is_pending = false;
        held.extend(target.iter().filter_map(|(id, index)| {
            Some((TopicPartition::new(names.get(id)?.clone()?, *index), *id))
        }));
        let assigned: Partitions = held.keys().cloned().collect();
        if !(is_unresolved && assigned == self.owned) {
            self.assign(assigned, out);
        }
    }

    /// Stops claiming the partitions that the application has given up.
    pub(super) fn release_revoked(&mut self) {
        self.reconciler.held.retain(|partition, _| self.owned.contains(partition));
        self.report_soon();
    }

    /// A heartbeat has either all fields, to which the coordinator responds with the assignment, or
    /// only the member's identity.
    fn heartbeat_request(&self) -> ConsumerGroupHeartbeatRequest {
        let text = |text: &str| StrBytes::from_string(text.to_owned());
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(&self.config.group).into())
            .with_member_id(text(&self.member_id))
            .with_member_epoch(self.generation.max(0))
            .with_instance_id(self.config.instance_id.as_deref().map(text));
        if self.reconciler.is_reported {
            return request;
        }
        let assignor = match &self.reconciler.protocol {
            GroupProtocol::ConsumerWithAssignor(name) => Some(text(name)),
            _ => None,
        };
        let topics = self.topics.iter().map(|topic| text(topic).into());
        request
            .with_rack_id(self.config.rack.as_deref().filter(|it| !it.is_empty()).map(text))
            .with_rebalance_timeout_ms(
                self.config.max_poll_interval_ms.try_into().unwrap_or(i32::MAX),
            )
            .with_subscribed_topic_names(Some(topics.collect()))
            .with_subscribed_topic_regex(Some(text(&self.reconciler.regex)))
            .with_server_assignor(assignor)
            .with_topic_partitions(Some(self.reconciler.claimed()))
    }

    /// Handles the result of a ConsumerGroupHeartbeat. Follow it with [`Self::on_metadata`].
    pub(crate) fn on_consumer_heartbeat(
        &mut self,
        now: Tick,
        id: u64,
        response: Result<ConsumerGroupHeartbeatResponse, ResponseError>,
        out: &mut Outputs,
    ) {
        if self.reconciler.in_flight.take_if(|sent| *sent == id).is_none() {
            return;
        }
        let error = match response {
            Ok(response) => return self.on_epoch(now, response),
            Err(error) => error,
        };
        self.reconciler.is_reported = false;
        self.heartbeat_at = now.monotonic_ms.saturating_add(self.config.retry_backoff_ms);
        if error.is_retriable() || error == ResponseError::UnknownServerError {
            return out.push(Output::CoordinatorLost);
        }
        if self.generation < 0 || !is_fenced(error) {
            self.failed = !is_denial(error);
            out.push(Output::Fatal(error));
        }
        self.reset_generation();
    }

    fn on_epoch(&mut self, now: Tick, response: ConsumerGroupHeartbeatResponse) {
        let state = &mut self.reconciler;
        state.is_pending |= self.generation < 0;
        self.generation = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            let target: BTreeSet<_> = topics
                .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)))
                .collect();
            if target != state.target {
                let name = |id: TopicId| (id, state.names.get(&id).cloned().flatten());
                state.names = target.iter().map(|(id, _)| name(*id)).collect();
                (state.target, state.is_pending, state.is_reported) = (target, true, false);
            }
        }
        let interval = u64::from(response.heartbeat_interval_ms.max(1).unsigned_abs());
        self.heartbeat_at = now.monotonic_ms + if state.is_reported { interval } else { 0 };
    }
}

#[cfg(test)]
#[path = "reconciler_tests.rs"]
mod tests;
