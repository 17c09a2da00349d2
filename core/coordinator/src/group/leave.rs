//! Leaving a group, at the member's own request or an administrator's (KIP-345: by instance id).

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};
use ottla_wire::base::Tick;

use super::writes::reply_with_last;
use super::{GroupCoordinator, GroupId, GroupState, Outputs, Response, Waiter};

impl GroupCoordinator {
    /// Handles LeaveGroup.
    pub(super) fn leave(
        &mut self,
        now: Tick,
        request: &LeaveGroupRequest,
        waiter: Waiter,
        out: &mut Outputs,
    ) {
        if request.group_id.is_empty() {
            let code = ResponseError::InvalidGroupId.code();
            let response = LeaveGroupResponse::default().with_error_code(code);
            return out.reply(waiter, Response::Leave(response));
        }
        let id: GroupId = Arc::from(request.group_id.as_str());
        let mut left = 0;
        let mut responses = Vec::with_capacity(request.members.len());
        for member in &request.members {
            let result = self.leave_one(&id, member, out);
            left += usize::from(result.is_ok());
            responses.push(
                MemberResponse::default()
                    .with_member_id(member.member_id.clone())
                    .with_group_instance_id(member.group_instance_id.clone())
                    .with_error_code(result.map_or_else(|error| error.code(), |()| 0)),
            );
        }
        let queued = out.queued();
        if left > 0 {
            self.after_leaving(now, &id, out);
        }
        let response = Response::Leave(LeaveGroupResponse::default().with_members(responses));
        match out.queued() > queued {
            // A write was queued, which means that the last member left: respond once the empty
            // group is stored.
            true => reply_with_last(out, waiter, response),
            false => out.reply(waiter, response),
        }
    }

    pub(super) fn after_leaving(&mut self, now: Tick, id: &GroupId, out: &mut Outputs) {
        match self.groups.get(id).map(|group| group.state) {
            Some(GroupState::Stable | GroupState::CompletingRebalance) => {
                self.rebalance_or_complete(now, id, out);
            }
            Some(GroupState::PreparingRebalance) => self.maybe_complete_join(now, id, out),
            _ => {}
        }
    }

    fn leave_one(
        &mut self,
        id: &GroupId,
        leaving: &MemberIdentity,
        out: &mut Outputs,
    ) -> Result<(), ResponseError> {
        let group = self.groups.get(id).ok_or(ResponseError::UnknownMemberId)?;
        let instance = leaving.group_instance_id.as_deref();
        let member = match leaving.member_id.as_str() {
            // An administrator identifies a static member by its instance id only.
            "" => {
                let owner = instance.and_then(|instance| group.static_members.get(instance));
                Arc::clone(owner.ok_or(ResponseError::UnknownMemberId)?)
            }
            member => {
                if !group.pending_join.contains_key(member) {
                    group.check_member(member, instance)?;
                }
                Arc::from(member)
            }
        };
        let reason = leaving.reason.as_deref().unwrap_or("no reason given");
        self.add_rebalance_reason(id, &member, &format!("left: {reason}"));
        self.remove_member(id, &member, out);
        Ok(())
    }
}
