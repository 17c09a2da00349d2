//! Serves the members of a consumer group that still use the classic protocol.
//!
//! Such a member is never the leader, and rebalances alone: Heartbeat tells it to rejoin, JoinGroup
//! reports what it owns, and SyncGroup returns its assignment. Its generation is its member epoch.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse,
    SyncGroupRequest, SyncGroupResponse,
};
use ottla_wire::base::Tick;

use super::embedded::{self, Joined};
use super::kind::{Classic, Consumer};
use crate::group::coordinator::wire_string;
use crate::group::membership::{Joining, NEEDS_MEMBER_ID, join_error};
use crate::group::modern::{Context, Entry, Group, Heartbeat, Kind, MemberState, Rejection};
use crate::group::state::{CONSUMER_PROTOCOL, Protocol};
use crate::group::{Call, GroupCoordinator, Outputs, Request, Response, Waiter};

type Reply = Result<Response, Rejection>;

impl GroupCoordinator {
    /// Handles the call if it is a classic membership request for a consumer group that has
    /// members. Returns whether it was.
    pub(in crate::group) fn serve_classic_member(
        &mut self,
        now: Tick,
        Call { caller, request }: &Call,
        waiter: Waiter,
        out: &mut Outputs,
    ) -> bool {
        let id = request.group().unwrap_or_default();
        let is_classic = matches!(
            request,
            Request::Join(_) | Request::Sync(_) | Request::Heartbeat(_) | Request::Leave(_)
        );
        if !is_classic || self.consumer_group(id).is_none_or(|group| group.members.is_empty()) {
            return false;
        }
        let checked = if let Request::Join(it) = request { self.check_join(it) } else { Ok(()) };
        let reply = self.enter::<Consumer, _>(now, id, Entry::Existing, out, |group, cx| {
            checked?;
            match request {
                Request::Join(it) => join(group, cx, Joining::new(caller, it, waiter)),
                Request::Sync(it) => sync(group, cx, it),
                Request::Heartbeat(it) => heartbeat(group, cx, it),
                Request::Leave(it) => Ok(leave(group, cx, it)),
                _ => Err(ResponseError::InvalidRequest.into()),
            }
        });
        let response = reply.unwrap_or_else(|why| request.error_response(why.error));
        self.reply_for(id, waiter, response, out);
        true
    }
}

fn join(group: &mut Group<Consumer>, cx: &mut Context<'_>, joining: Joining) -> Reply {
    let inconsistent = ResponseError::InconsistentGroupProtocol;
    // The classic members must have a protocol in common, in case the group is downgraded.
    let is_common = |protocol: &Protocol| {
        let mut others = group.members.values().flat_map(|it| &it.profile.details.classic);
        others.all(|other| other.protocols.iter().any(|it| it.name == protocol.name))
    };
    if *joining.protocol_type != *CONSUMER_PROTOCOL || !joining.protocols.iter().any(is_common) {
        return Err(inconsistent.into());
    }
    let (is_new, instance_id) = (joining.member.is_empty(), joining.instance.as_deref());
    let id = if is_new { joining.new_member_id() } else { Arc::clone(&joining.member) };
    if is_new && instance_id.is_none() && joining.caller.version >= NEEDS_MEMBER_ID {
        return Ok(Response::Join(join_error(&id, ResponseError::MemberIdRequired)));
    }
    if !is_new && instance_id.is_some() {
        group.member(&id, instance_id)?;
    }
    let protocol = joining.protocols.first().map(|protocol| wire_string(&protocol.name));
    let classic =
        Classic { session_timeout_ms: joining.timeouts.session_ms, protocols: joining.protocols };
    let Joined { details, owned, rack } =
        embedded::read_subscription(classic, cx.cluster).map_err(|_| inconsistent)?;
    let beat = Heartbeat {
        caller: &joining.caller,
        member_id: &id,
        epoch: 0,
        instance_id,
        rack_id: rack.as_deref(),
        rebalance_timeout_ms: joining.timeouts.rebalance_ms,
        owned: Some(owned),
    };
    group.admit(cx, &beat, |old| *old = details)?;
    let generation = group.settle(cx, &beat).epoch;
    // The member now has its rebalance timeout to send SyncGroup.
    group.start_rebalance_timeout(cx, &id);
    let response = JoinGroupResponse::default()
        .with_member_id(wire_string(&id))
        .with_generation_id(generation)
        .with_protocol_type(Some(wire_string(CONSUMER_PROTOCOL)))
        .with_protocol_name(protocol);
    Ok(Response::Join(response))
}

fn check_member<'a>(
    group: &'a Group<Consumer>,
    id: &str,
    instance: Option<&str>,
    generation: i32,
) -> Result<&'a Classic, Rejection> {
    let member = group.member(id, instance)?;
    match &member.profile.details.classic {
        None => Err(ResponseError::UnknownMemberId.into()),
        Some(classic) if member.current.epoch == generation => Ok(classic),
        Some(_) => Err(ResponseError::IllegalGeneration.into()),
    }
}

fn sync(group: &mut Group<Consumer>, cx: &mut Context<'_>, request: &SyncGroupRequest) -> Reply {
    let (id, instance) = (request.member_id.as_str(), request.group_instance_id.as_deref());
    let classic = check_member(group, id, instance, request.generation_id)?;
    let is_unknown = |name: &str| classic.protocols.iter().all(|it| *it.name != *name);
    if request.protocol_type.as_deref().is_some_and(|it| it != CONSUMER_PROTOCOL)
        || request.protocol_name.as_deref().is_some_and(is_unknown)
    {
        return Err(ResponseError::InconsistentGroupProtocol.into());
    }
    group.restart_session(cx, id);
    let current = &group.members[id].current;
    // A revoking member learns here what to give up, and its timeout runs until it has.
    if current.state != MemberState::Unrevoked {
        if current.epoch != group.target_epoch {
            return ask_to_rejoin(group, cx, id);
        }
        group.stop_rebalance_timeout(id);
    }
    let response = SyncGroupResponse::default()
        .with_protocol_type(request.protocol_type.clone())
        .with_protocol_name(request.protocol_name.clone())
        .with_assignment(embedded::write_assignment(&group.members[id], cx.cluster));
    Ok(Response::Sync(response))
}

fn heartbeat(
    group: &mut Group<Consumer>,
    cx: &mut Context<'_>,
    request: &HeartbeatRequest,
) -> Reply {
    let id = request.member_id.as_str();
    check_member(group, id, request.group_instance_id.as_deref(), request.generation_id)?;
    group.restart_session(cx, id);
    group.update_target(cx);
    let member = &group.members[id];
    let can_advance = match member.current.state {
        MemberState::Stable => false,
        MemberState::Unrevoked => true,
        MemberState::Unreleased => {
            member.target.iter().all(|it| Consumer::is_free(group, member, it))
        }
    };
    match can_advance || member.current.epoch != group.target_epoch {
        true => ask_to_rejoin(group, cx, id),
        false => Ok(Response::Heartbeat(HeartbeatResponse::default())),
    }
}

fn ask_to_rejoin(group: &mut Group<Consumer>, cx: &mut Context<'_>, id: &str) -> Reply {
    group.start_rebalance_timeout(cx, id);
    Err(ResponseError::RebalanceInProgress.into())
}

/// Administrators remove members of either protocol with this request.
fn leave(
    group: &mut Group<Consumer>,
    cx: &mut Context<'_>,
    request: &LeaveGroupRequest,
) -> Response {
    let members = request.members.iter().map(|leaving| {
        let instance = leaving.group_instance_id.as_deref();
        let found = match instance.and_then(|instance| group.static_member(instance)) {
            Some(member) if leaving.member_id.is_empty() => Ok(member),
            _ => group.member(&leaving.member_id, instance),
        };
        let found = found.map(|member| Arc::clone(&member.id));
        if let Ok(id) = &found {
            group.remove(cx, id, "left");
        }
        MemberResponse::default()
            .with_member_id(leaving.member_id.clone())
            .with_group_instance_id(leaving.group_instance_id.clone())
            .with_error_code(found.err().map_or(0, |why| why.code()))
    });
    Response::Leave(LeaveGroupResponse::default().with_members(members.collect()))
}
