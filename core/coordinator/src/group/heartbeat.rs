//! Member sessions: a member that sends no heartbeat within its session timeout is removed.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
use ottla_wire::base::Tick;

use super::coordinator::Timer;
use super::membership::reject_join;
use super::rebalance::millis;
use super::{GroupCoordinator, GroupId, GroupState, MemberId, Outputs, Response, Waiter};

impl GroupCoordinator {
    /// Handles Heartbeat.
    pub(super) fn heartbeat(
        &mut self,
        now: Tick,
        request: &HeartbeatRequest,
        waiter: Waiter,
        out: &mut Outputs,
    ) {
        let code = match self.try_heartbeat(now, request) {
            Ok(()) => 0,
            Err(error) => error.code(),
        };
        let response = HeartbeatResponse::default().with_error_code(code);
        self.reply_for(&request.group_id, waiter, Response::Heartbeat(response), out);
    }

    fn try_heartbeat(
        &mut self,
        now: Tick,
        request: &HeartbeatRequest,
    ) -> Result<(), ResponseError> {
        if request.group_id.is_empty() {
            return Err(ResponseError::InvalidGroupId);
        }
        let group = self.groups.get(request.group_id.as_str());
        let group = group.ok_or(ResponseError::UnknownMemberId)?;
        group.check_member(&request.member_id, request.group_instance_id.as_deref())?;
        if group.generation != request.generation_id {
            return Err(ResponseError::IllegalGeneration);
        }
        let (id, state) = (Arc::clone(&group.id), group.state);
        match state {
            GroupState::PreparingRebalance => {
                self.restart_session(now, &id, &request.member_id);
                Err(ResponseError::RebalanceInProgress)
            }
            // `CompletingRebalance` is not an error here: consumers start sending heartbeats as
            // soon as they get the JoinGroup response.
            GroupState::CompletingRebalance | GroupState::Stable => {
                self.restart_session(now, &id, &request.member_id);
                Ok(())
            }
            _ => Err(ResponseError::UnknownMemberId),
        }
    }

    /// Restarts a member's session timeout.
    pub(super) fn restart_session(&mut self, now: Tick, id: &GroupId, member: &str) {
        let state = self.groups.get(id).and_then(|group| group.members.get(member));
        if let Some(timeout) = state.map(|member| member.session_timeout_ms) {
            self.set_session(now, id, member, timeout);
        }
    }

    pub(super) fn set_session(&mut self, now: Tick, id: &GroupId, member: &str, timeout_ms: i32) {
        let Some(group) = self.groups.get_mut(id) else { return };
        let Some(member) = group.members.get_mut(member) else { return };
        if let Some(old) = member.timer.take() {
            self.timers.cancel(old);
        }
        let timer = Timer::Session(Arc::clone(id), Arc::clone(&member.id));
        let deadline = now.monotonic_ms.saturating_add(millis(timeout_ms));
        member.timer = Some(self.timers.insert(deadline, timer));
    }

    /// Handles the expiry of a member's session.
    pub(super) fn session_expired(
        &mut self,
        now: Tick,
        id: &GroupId,
        member: &MemberId,
        out: &mut Outputs,
    ) {
        let Some(group) = self.groups.get_mut(id) else { return };
        if group.pending_join.remove(member).is_some() {
            tracing::debug!(group = %id, member = %member, "pending member did not rejoin");
            if group.is(GroupState::PreparingRebalance) && group.has_all_joined() {
                self.complete_join(now, id, out);
            }
            return;
        }
        let Some(state) = group.members.get_mut(member) else { return };
        state.timer = None;
        if state.has_satisfied_heartbeat() {
            return;
        }
        self.add_rebalance_reason(id, member, "hit its session timeout");
        self.remove_member(id, member, out);
        let Some(group) = self.groups.get(id) else { return };
        match group.state {
            GroupState::Stable | GroupState::CompletingRebalance => {
                self.rebalance_or_complete(now, id, out);
            }
            GroupState::PreparingRebalance if group.has_all_joined() => {
                self.complete_join(now, id, out);
            }
            _ => {}
        }
    }

    /// Removes a member and fails its pending join, so that a live client retries.
    pub(super) fn remove_member(&mut self, id: &GroupId, member: &str, out: &mut Outputs) {
        let Some(removed) = self.drop_member(id, member) else { return };
        if let Some(waiter) = removed.awaiting_join {
            reject_join(out, waiter, "", ResponseError::UnknownMemberId);
        }
        if let Some(waiter) = removed.awaiting_sync {
            let code = ResponseError::UnknownMemberId.code();
            let response = kafka_protocol::messages::SyncGroupResponse::default();
            out.reply(waiter, Response::Sync(response.with_error_code(code)));
        }
    }
}
