//! The sync phase of a rebalance: the leader's assignment is stored, then sent to the members.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use ottla_wire::base::{HashMap, Tick};

use super::coordinator::{Timer, wire_string};
use super::membership::reject_join;
use super::rebalance::millis;
use super::state::Group;
use super::writes::Completion;
use super::{
    AppendFailure, Caller, GroupCoordinator, GroupId, GroupRecord, GroupState, MemberId, Outputs,
    Response, Waiter,
};

/// The first version in which SyncGroup names the protocol (KIP-559).
const NAMES_PROTOCOL: i16 = 5;

/// An assignment that is being written to the log.
#[derive(Clone, Debug)]
pub(super) struct PendingAssignment {
    generation: i32,
    assignments: HashMap<MemberId, Bytes>,
}

impl GroupCoordinator {
    /// Handles SyncGroup.
    pub(super) fn sync(
        &mut self,
        now: Tick,
        caller: &Caller,
        request: SyncGroupRequest,
        waiter: Waiter,
        out: &mut Outputs,
    ) {
        let group = match self.check_sync(caller, &request) {
            Ok(group) => group,
            Err(error) => return reject_sync(out, waiter, error),
        };
        let id = Arc::clone(&group.id);
        let state = group.state;
        match state {
            GroupState::CompletingRebalance => {
                self.await_assignment(now, &id, request, waiter, out)
            }
            GroupState::Stable => {
                self.synced(&id, &request.member_id);
                let Some(group) = self.groups.get(&id) else { return };
                let response = group.assignment_of(&request.member_id);
                out.reply(waiter, Response::Sync(response));
            }
            GroupState::PreparingRebalance => {
                reject_sync(out, waiter, ResponseError::RebalanceInProgress);
            }
            _ => {
                reject_sync(out, waiter, ResponseError::UnknownMemberId);
            }
        }
    }

    fn check_sync(
        &self,
        caller: &Caller,
        request: &SyncGroupRequest,
    ) -> Result<&Group, ResponseError> {
        let (kind, name) = (request.protocol_type.as_deref(), request.protocol_name.as_deref());
        if caller.version >= NAMES_PROTOCOL && (kind.is_none() || name.is_none()) {
            return Err(ResponseError::InconsistentGroupProtocol);
        }
        if request.group_id.is_empty() {
            return Err(ResponseError::InvalidGroupId);
        }
        let group = self.groups.get(request.group_id.as_str());
        let group = group.ok_or(ResponseError::UnknownMemberId)?;
        if group.is(GroupState::Empty) {
            return Err(ResponseError::UnknownMemberId);
        }
        group.check_member(&request.member_id, request.group_instance_id.as_deref())?;
        if group.generation != request.generation_id {
            return Err(ResponseError::IllegalGeneration);
        }
        let differs = |theirs: Option<&str>, ours: &Option<Arc<str>>| {
            theirs.zip(ours.as_deref()).is_some_and(|(theirs, ours)| theirs != ours)
        };
        if differs(kind, &group.protocol_type) || differs(name, &group.protocol) {
            return Err(ResponseError::InconsistentGroupProtocol);
        }
        Ok(group)
    }

    fn await_assignment(
        &mut self,
        now: Tick,
        id: &GroupId,
        request: SyncGroupRequest,
        waiter: Waiter,
        out: &mut Outputs,
    ) {
        let member_id = request.member_id.as_str();
        let size = request.assignments.iter().map(|a| a.assignment.len()).sum();
        if !self.held.allows(0, size) {
            self.held.warn_full(now, id, size);
            return reject_sync(out, waiter, ResponseError::UnknownServerError);
        }
        self.synced(id, member_id);
        let Some(group) = self.groups.get_mut(id) else { return };
        let Some(member) = group.members.get_mut(member_id) else { return };
        if let Some(stale) = member.awaiting_sync.replace(waiter) {
            reject_sync(out, stale, ResponseError::RebalanceInProgress);
        }
        if !group.is_leader(member_id) {
            return;
        }
        let sent = request.assignments.into_iter();
        let mut assignments: HashMap<MemberId, Bytes> = sent
            // Copy the bytes: the assignment outlives the request frame.
            .map(|a| (Arc::from(a.member_id.as_str()), Bytes::copy_from_slice(&a.assignment)))
            .collect();
        assignments.retain(|member, _| group.members.contains_key(member));
        let record = GroupRecord::Group(Arc::clone(id), Some(group.to_stored(&assignments)));
        let assigned = PendingAssignment { generation: group.generation, assignments };
        self.append(id, vec![record], Completion::Assign(assigned), out);
    }

    /// Handles the result of writing an assignment to the offsets log. The group may have started
    /// another rebalance meanwhile, in which case the result is ignored.
    pub(super) fn assignment_stored(
        &mut self,
        now: Tick,
        id: &GroupId,
        assigned: PendingAssignment,
        result: Result<(), AppendFailure>,
        out: &mut Outputs,
    ) {
        let Some(group) = self.groups.get_mut(id) else { return };
        // Use a wrapping difference: a generation loaded from the log may have any value, and
        // incrementing it wraps.
        let advanced = group.generation.wrapping_sub(assigned.generation);
        assert!(advanced >= 0, "the generation fell while an assignment was written");
        if !group.is(GroupState::CompletingRebalance) || group.generation != assigned.generation {
            return;
        }
        if let Err(failure) = result {
            self.reset_assignments(now, id, failure.code(), out);
            return self.rebalance_or_complete(now, id, out);
        }
        for member in group.members.values_mut() {
            let assignment = assigned.assignments.get(&member.id);
            member.assignment = assignment.cloned().unwrap_or_default();
            member.reservation = self.held.reserve(member.size());
        }
        group.transition_to(now, GroupState::Stable);
        let (generation, members) = (group.generation, group.members.len());
        let after = std::mem::take(&mut group.rebalance_reasons).to_string();
        tracing::info!(group = %id, generation, members, after, "group rebalance completed");
        self.respond_to_syncs(now, id, None, out);
    }

    /// Clears all assignments and fails the pending SyncGroup requests with `error`.
    pub(super) fn reset_assignments(
        &mut self,
        now: Tick,
        id: &GroupId,
        error: ResponseError,
        out: &mut Outputs,
    ) {
        let Some(group) = self.groups.get_mut(id) else { return };
        for member in group.members.values_mut() {
            member.assignment = Bytes::new();
        }
        self.respond_to_syncs(now, id, Some(error), out);
    }

    fn respond_to_syncs(
        &mut self,
        now: Tick,
        id: &GroupId,
        error: Option<ResponseError>,
        out: &mut Outputs,
    ) {
        let Some(group) = self.groups.get_mut(id) else { return };
        let waiting = group.members.values_mut();
        let waiting = waiting.filter_map(|m| Some((Arc::clone(&m.id), m.awaiting_sync.take()?)));
        let waiting: Vec<(MemberId, Waiter)> = waiting.collect();
        for (member, waiter) in waiting {
            let Some(group) = self.groups.get(id) else { return };
            match error {
                Some(error) => reject_sync(out, waiter, error),
                None => out.reply(waiter, Response::Sync(group.assignment_of(&member))),
            }
            // The member's session timeout did not apply while it waited for its SyncGroup
            // response, so restart it now.
            self.restart_session(now, id, &member);
        }
    }

    /// Starts the sync timer: after the JoinGroup responses, members have the rebalance timeout to
    /// send SyncGroup.
    pub(super) fn wait_for_syncs(&mut self, now: Tick, id: &GroupId) {
        let Some(group) = self.groups.get_mut(id) else { return };
        let deadline = now.monotonic_ms.saturating_add(millis(group.rebalance_timeout_ms()));
        let timer = self.timers.insert(deadline, Timer::Sync(Arc::clone(id), group.generation));
        if let Some(old) = group.sync_timer.replace(timer) {
            self.timers.cancel(old);
        }
    }

    pub(super) fn stop_waiting_for_syncs(&mut self, id: &GroupId) {
        let Some(group) = self.groups.get_mut(id) else { return };
        group.pending_sync.clear();
        if let Some(timer) = group.sync_timer.take() {
            self.timers.cancel(timer);
        }
    }

    fn synced(&mut self, id: &GroupId, member: &str) {
        let Some(group) = self.groups.get_mut(id) else { return };
        group.pending_sync.remove(member);
        if group.pending_sync.is_empty() {
            self.stop_waiting_for_syncs(id);
        }
    }

    /// Removes the members that joined but never sent SyncGroup.
    pub(super) fn sync_expired(
        &mut self,
        now: Tick,
        id: &GroupId,
        generation: i32,
        out: &mut Outputs,
    ) {
        let Some(group) = self.groups.get_mut(id) else { return };
        let rebalanced = matches!(
            group.state,
            GroupState::Dead | GroupState::Empty | GroupState::PreparingRebalance
        );
        if group.generation != generation || rebalanced || group.pending_sync.is_empty() {
            return;
        }
        group.sync_timer = None;
        for member in std::mem::take(&mut group.pending_sync) {
            self.add_rebalance_reason(
                id,
                &member,
                "did not send SyncGroup within the rebalance timeout",
            );
            self.drop_member(id, &member);
        }
        self.prepare_rebalance(now, id, out);
    }
}

impl Group {
    /// Fails the JoinGroup and SyncGroup requests that wait for a group that is being replaced.
    pub(super) fn reject_waiters(self, error: ResponseError, out: &mut Outputs) {
        for member in self.members.into_values() {
            reject_join(out, member.awaiting_join.unwrap_or(Waiter::NONE), &member.id, error);
            reject_sync(out, member.awaiting_sync.unwrap_or(Waiter::NONE), error);
        }
    }

    fn assignment_of(&self, member: &str) -> SyncGroupResponse {
        let assignment = self.members.get(member).map(|member| member.assignment.clone());
        SyncGroupResponse::default()
            .with_protocol_type(self.protocol_type.as_deref().map(wire_string))
            .with_protocol_name(self.protocol.as_deref().map(wire_string))
            .with_assignment(assignment.unwrap_or_default())
    }
}

fn reject_sync(out: &mut Outputs, waiter: Waiter, error: ResponseError) {
    let response = SyncGroupResponse::default().with_error_code(error.code());
    out.reply(waiter, Response::Sync(response));
}
