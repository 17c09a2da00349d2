//! JoinGroup: new members, rejoining members and the replacement of static members.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::{JoinGroupRequest, JoinGroupResponse, SyncGroupResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_wire::base::{HashSet, Tick};

use super::coordinator::wire_string;
use super::member_memory::{LARGE_MEMBER_BYTES, Reservation};
use super::state::{Group, Member, Protocol, Timeouts};
use super::writes::Completion;
use super::{
    AppendFailure, Caller, GroupCoordinator, GroupId, GroupMetadata, GroupRecord, GroupState,
    GroupType, MemberId, MemberMemory, Outputs, Response, Waiter,
};
use crate::runtime::{MAX_RECORD_BYTES, Sequence};

/// The join timeout for a member that does not know its id yet. It cannot send heartbeats, and must
/// not stay forever if it is dead (Kafka: `classicGroupNewMemberJoinTimeoutMs`).
const NEW_MEMBER_JOIN_TIMEOUT_MS: i32 = 5 * 60 * 1_000;

/// The maximum length of a string in a JoinGroup request. The offsets log allows 32,767 bytes; the
/// margin leaves room for the UUID that is appended to form a member id.
const MAX_STRING_BYTES: usize = 32_000;

/// The maximum number of characters of a client id used in a member id. Kafka has no limit, but the
/// member id is part of each of the member's requests and records.
const MAX_ID_PREFIX_CHARS: usize = 255;

/// The first version in which a dynamic member must join with an assigned id (KIP-394).
pub(super) const NEEDS_MEMBER_ID: i16 = 4;

/// The first version in which the leader can be told to skip the assignment (KIP-814).
const CAN_SKIP_ASSIGNMENT: i16 = 9;

/// A parsed JoinGroup request.
pub(super) struct Joining {
    pub(super) caller: Caller,
    group: GroupId,
    pub(super) member: MemberId,
    pub(super) instance: Option<Arc<str>>,
    pub(super) protocol_type: Arc<str>,
    pub(super) protocols: Vec<Protocol>,
    pub(super) timeouts: Timeouts,
    waiter: Waiter,
}

/// A static member replacement whose new member id is being written to the log.
#[derive(Clone, Debug)]
pub(super) struct Replacement {
    instance: Arc<str>,
    old_id: MemberId,
    new_id: MemberId,
    old_leader: Option<MemberId>,
    old_protocols: Vec<Protocol>,
    old_timeouts: Timeouts,
    version: i16,
}

impl GroupCoordinator {
    /// Handles JoinGroup.
    pub(super) fn join(
        &mut self,
        now: Tick,
        caller: &Caller,
        request: JoinGroupRequest,
        waiter: Waiter,
        out: &mut Outputs,
    ) {
        if let Err(error) = self.check_join(&request) {
            return reject_join(out, waiter, &request.member_id, error);
        }
        let joining = Joining::new(caller, &request, waiter);
        let checked = self.check_memory_for(now, &joining.group);
        if let Err(error) = checked.and_then(|()| self.take_over_id(&joining, out)) {
            return reject_join(out, waiter, &joining.member, error);
        }
        let group = Arc::clone(&joining.group);
        let unknown = joining.member.is_empty();
        let is_new = !self.groups.contains_key(&group);
        if is_new && !unknown {
            return reject_join(out, waiter, &joining.member, ResponseError::UnknownMemberId);
        }
        let state =
            self.groups.entry(Arc::clone(&group)).or_insert_with(|| Group::new(Arc::clone(&group)));
        if !accepts(state, &joining.member, self.settings.max_size) {
            self.drop_member(&group, &joining.member);
            return reject_join(out, waiter, "", ResponseError::GroupMaxSizeReached);
        }
        if !fits_size_limits(&self.held, state, &joining) {
            self.held.warn_full(now, &group, joining.size());
            reject_join(out, waiter, &joining.member, ResponseError::GroupMaxSizeReached);
        } else if !state
            .supports(&joining.protocol_type, joining.protocols.iter().map(|p| &*p.name))
        {
            reject_join(out, waiter, &joining.member, ResponseError::InconsistentGroupProtocol);
        } else if unknown {
            self.join_new(now, joining, out);
        } else {
            self.join_existing(now, joining, out);
        }
        if is_new && !self.writes.is_busy(&group) {
            // As in Kafka, the group exists from here on, even if the member never rejoins.
            let record = GroupRecord::Group(Arc::clone(&group), Some(GroupMetadata::empty(now)));
            self.append(&group, vec![record], Completion::Nothing, out);
            if self.groups.get(&group).is_some_and(|group| !group.has_members_or_pending()) {
                self.track_rejected_join(now, &group, out);
            }
        }
    }

    /// Removes an empty consumer or streams group that has the id. Its offsets stay.
    fn take_over_id(&mut self, joining: &Joining, out: &mut Outputs) -> Result<(), ResponseError> {
        let Some(slot) = self.modern.get(&joining.group) else { return Ok(()) };
        let is_free = slot.group.size() == 0 && slot.group.group_type() != GroupType::Share;
        if !is_free || joining.protocols.is_empty() || joining.protocol_type.is_empty() {
            return Err(ResponseError::InconsistentGroupProtocol);
        }
        if !joining.member.is_empty() {
            return Err(ResponseError::UnknownMemberId);
        }
        self.remove_modern(&joining.group, None, out);
        Ok(())
    }

    pub(super) fn check_join(&self, request: &JoinGroupRequest) -> Result<(), ResponseError> {
        let session = request.session_timeout_ms;
        let allowed = self.settings.min_session_timeout_ms..=self.settings.max_session_timeout_ms;
        let texts = request.protocols.iter().map(|p| &p.name).chain(&request.group_instance_id);
        if request.group_id.is_empty() || request.group_id.len() > MAX_STRING_BYTES {
            return Err(ResponseError::InvalidGroupId);
        }
        if !allowed.contains(&session) {
            return Err(ResponseError::InvalidSessionTimeout);
        }
        let mut texts = texts.chain([&request.protocol_type]);
        match texts.any(|text| text.len() > MAX_STRING_BYTES) {
            true => Err(ResponseError::InvalidRequest),
            false => Ok(()),
        }
    }

    fn join_new(&mut self, now: Tick, mut joining: Joining, out: &mut Outputs) {
        joining.member = joining.new_member_id();
        let Some(group) = self.groups.get_mut(&joining.group) else { return };
        if let Some(instance) = &joining.instance {
            match group.static_members.get(instance).cloned() {
                Some(old) => self.replace_static(now, joining, old, out),
                None => self.add_member(now, joining, out),
            }
        } else if joining.caller.version >= NEEDS_MEMBER_ID {
            self.add_pending_member(
                now,
                &joining.group,
                &joining.member,
                joining.timeouts.session_ms,
                out,
            );
            // This must not wait for the log, and time out. Rebalances would then wait for a whole
            // session for a member that never learned its id.
            let response = join_error(&joining.member, ResponseError::MemberIdRequired);
            out.reply_after(Sequence::default(), joining.waiter, Response::Join(response));
        } else {
            self.add_member(now, joining, out);
        }
    }

    fn join_existing(&mut self, now: Tick, joining: Joining, out: &mut Outputs) {
        let Some(group) = self.groups.get(&joining.group) else { return };
        if group.pending_join.contains_key(&joining.member) {
            // Only dynamic members are asked to rejoin with an assigned id, so a pending member
            // that sends an instance id is an error.
            return match joining.instance {
                Some(_) => {
                    let error = ResponseError::UnknownServerError;
                    reject_join(out, joining.waiter, &joining.member, error);
                }
                None => self.add_member(now, joining, out),
            };
        }
        if let Err(error) = group.check_member(&joining.member, joining.instance.as_deref()) {
            let response = join_error(&joining.member, error);
            return out.reply(joining.waiter, Response::Join(response));
        }
        let Some(member) = group.members.get(&joining.member) else { return };
        let unchanged = member.protocols == joining.protocols;
        let leads = group.is_leader(&joining.member);
        match group.state {
            GroupState::PreparingRebalance => self.update_member(now, joining, out),
            // The member may have missed the response to its last join.
            GroupState::CompletingRebalance if unchanged => {
                let response = group.join_response(&joining.member, leads);
                out.reply(joining.waiter, Response::Join(response));
            }
            // Only followers get the current state: a rejoining leader triggers a rebalance.
            GroupState::Stable if unchanged && !leads => {
                let response = group.join_response(&joining.member, false);
                out.reply(joining.waiter, Response::Join(response));
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                self.update_member(now, joining, out);
            }
            _ => {
                reject_join(out, joining.waiter, &joining.member, ResponseError::UnknownMemberId);
            }
        }
    }

    fn add_member(&mut self, now: Tick, joining: Joining, out: &mut Outputs) {
        let Some(group) = self.groups.get_mut(&joining.group) else { return };
        if group.is(GroupState::PreparingRebalance) && group.previous_state == GroupState::Empty {
            group.new_member_added = true;
        }
        if group.members.is_empty() {
            group.protocol_type = Some(Arc::clone(&joining.protocol_type));
        }
        if let Some(timer) = group.pending_join.remove(&joining.member).flatten() {
            self.timers.cancel(timer);
        }
        let (id, member) = (Arc::clone(&joining.group), Arc::clone(&joining.member));
        group.insert(joining.into_member());
        self.account_member_memory(&id, &member);
        self.set_session(now, &id, &member, NEW_MEMBER_JOIN_TIMEOUT_MS);
        self.add_rebalance_reason(&id, &member, "joined");
        self.rebalance_or_complete(now, &id, out);
    }

    fn update_member(&mut self, now: Tick, joining: Joining, out: &mut Outputs) {
        let Joining { group: id, member, protocols, timeouts, waiter, .. } = joining;
        if self.groups.get(&id).is_some_and(|group| !group.is(GroupState::PreparingRebalance)) {
            self.add_rebalance_reason(&id, &member, "rejoined");
        }
        let Some(group) = self.groups.get_mut(&id) else { return };
        if let Some(stale) = group.update(&member, protocols, timeouts, Some(waiter)) {
            reject_join(out, stale, &member, ResponseError::RebalanceInProgress);
        }
        self.account_member_memory(&id, &member);
        self.rebalance_or_complete(now, &id, out);
    }

    /// Handles a static member that rejoins without its member id: a new id replaces the old one
    /// (KIP-345).
    fn replace_static(&mut self, now: Tick, joining: Joining, old_id: MemberId, out: &mut Outputs) {
        let id = Arc::clone(&joining.group);
        let new_id = Arc::clone(&joining.member);
        let Some(instance) = joining.instance.clone() else { return };
        let Some(group) = self.groups.get_mut(&id) else { return };
        let old_leader = group.leader.clone();
        let Some(old) = group.rename_static(&instance, &old_id, &new_id, out) else { return };
        if let Some(timer) = old.timer {
            self.timers.cancel(timer);
        }
        let old_timeouts =
            Timeouts { rebalance_ms: old.rebalance_timeout_ms, session_ms: old.session_timeout_ms };
        group.update(&new_id, joining.protocols, joining.timeouts, Some(joining.waiter));
        let same_protocol = group.select_protocol() == group.protocol;
        self.account_member_memory(&id, &new_id);
        let Some(group) = self.groups.get_mut(&id) else { return };
        let state = group.state;
        tracing::debug!(group = %id, instance = %instance, old = %old_id, new = %new_id,
            "static member replaced");
        self.set_session(now, &id, &new_id, old_timeouts.session_ms);
        match state {
            GroupState::Stable if same_protocol => {
                let Some(group) = self.groups.get(&id) else { return };
                let stored = group.to_stored(&group.assignments());
                let change = Replacement {
                    instance,
                    old_id,
                    new_id,
                    old_leader,
                    old_protocols: old.protocols,
                    old_timeouts,
                    version: joining.caller.version,
                };
                let record = GroupRecord::Group(Arc::clone(&id), Some(stored));
                self.append(&id, vec![record], Completion::Replaced(change), out);
            }
            GroupState::Stable => self.rebalance_or_complete(now, &id, out),
            // The leader may already have used the old id in its assignment.
            GroupState::CompletingRebalance => self.prepare_rebalance(now, &id, out),
            _ => {
                self.maybe_complete_join(now, &id, out);
            }
        }
    }

    /// Completes a static member replacement once its write has succeeded or failed.
    pub(super) fn static_member_stored(
        &mut self,
        now: Tick,
        id: &GroupId,
        change: Replacement,
        result: Result<(), AppendFailure>,
        out: &mut Outputs,
    ) {
        let Some(group) = self.groups.get_mut(id) else { return };
        let Err(failure) = result else {
            let leads = group.is_leader(&change.new_id);
            let skips = change.version >= CAN_SKIP_ASSIGNMENT;
            let mut response = group.join_response(&change.new_id, leads && skips);
            if skips {
                response.skip_assignment = leads;
            } else {
                // A client too old for `skip_assignment` is told the previous leader's id: if it
                // saw itself as the leader, it would compute a new assignment.
                response.leader = wire_string(change.old_leader.as_deref().unwrap_or_default());
            }
            let waiter = group.take_join(&change.new_id).unwrap_or(Waiter::NONE);
            return out.reply(waiter, Response::Join(response));
        };
        let Some(waiter) = group.take_join(&change.new_id) else { return };
        group.update(&change.new_id, change.old_protocols, change.old_timeouts, None);
        let renamed = group.rename_static(&change.instance, &change.new_id, &change.old_id, out);
        let response = group.join_response("", false).with_error_code(failure.code().code());
        if let Some(timer) = renamed.and_then(|member| member.timer) {
            self.timers.cancel(timer);
        }
        out.reply(waiter, Response::Join(response));
        self.restart_session(now, id, &change.old_id);
    }

    /// Updates the memory accounting for a member that has changed.
    pub(super) fn account_member_memory(&mut self, id: &GroupId, member: &str) {
        let member = self.groups.get_mut(id).and_then(|group| group.members.get_mut(member));
        if let Some(member) = member {
            member.reservation = self.held.reserve(member.size());
        }
    }

    /// Removes a member, including a pending one (which was given an id but has not joined with it
    /// yet), and cancels its session timer.
    pub(super) fn drop_member(&mut self, id: &GroupId, member: &str) -> Option<Member> {
        let group = self.groups.get_mut(id)?;
        let pending = group.pending_join.remove(member).flatten();
        let removed = group.remove(member);
        let timers = removed.as_ref().and_then(|member| member.timer).into_iter().chain(pending);
        for timer in timers {
            self.timers.cancel(timer);
        }
        removed
    }
}

impl Joining {
    pub(super) fn new(caller: &Caller, request: &JoinGroupRequest, waiter: Waiter) -> Self {
        let session = request.session_timeout_ms;
        // Version 0 has no rebalance timeout and uses the session timeout for both.
        let rebalance = match request.rebalance_timeout_ms {
            -1 => session,
            timeout => timeout,
        };
        // Drop duplicate protocols, which would count as the support of two members.
        let mut named = HashSet::default();
        let protocols =
            request.protocols.iter().filter(|protocol| named.insert(protocol.name.as_str()));
        let protocols = protocols.map(|protocol| Protocol {
            name: Arc::from(protocol.name.as_str()),
            // Copy the bytes: the member outlives the request frame.
            metadata: Bytes::copy_from_slice(&protocol.metadata),
        });
        Self {
            caller: caller.clone(),
            group: Arc::from(request.group_id.as_str()),
            member: Arc::from(request.member_id.as_str()),
            instance: request.group_instance_id.as_ref().map(|id| Arc::from(id.as_str())),
            protocol_type: Arc::from(request.protocol_type.as_str()),
            protocols: protocols.collect(),
            timeouts: Timeouts { rebalance_ms: rebalance, session_ms: session },
            waiter,
        }
    }

    pub(super) fn new_member_id(&self) -> MemberId {
        let name = self.instance.as_ref().unwrap_or(&self.caller.client_id);
        let end = name.char_indices().nth(MAX_ID_PREFIX_CHARS).map_or(name.len(), |(at, _)| at);
        let name = name.get(..end).unwrap_or_default();
        // A static member is meant to outlast a restart.
        let run = self.caller.engine.filter(|_| self.instance.is_none());
        let run = run.map(|run| run.to_string()).unwrap_or_default();
        Arc::from(format!("{name}-{}{run}", self.caller.fresh_id))
    }

    /// The memory that the member will use, in bytes.
    fn size(&self) -> usize {
        let texts = [&self.member, &self.caller.client_id, &self.caller.client_host];
        let texts = texts.into_iter().chain(&self.instance).map(|text| text.len());
        size_of::<Member>() + texts.chain(self.protocols.iter().map(Protocol::size)).sum::<usize>()
    }

    fn into_member(self) -> Member {
        Member {
            id: self.member,
            instance_id: self.instance,
            client_id: self.caller.client_id,
            client_host: self.caller.client_host,
            rebalance_timeout_ms: self.timeouts.rebalance_ms,
            session_timeout_ms: self.timeouts.session_ms,
            protocols: self.protocols,
            assignment: Bytes::new(),
            awaiting_join: Some(self.waiter),
            awaiting_sync: None,
            is_new: true,
            timer: None,
            reservation: Reservation::default(),
        }
    }
}

impl Group {
    /// Checks that the member exists and that no other member has taken over its instance id.
    pub(super) fn check_member(
        &self,
        member: &str,
        instance: Option<&str>,
    ) -> Result<(), ResponseError> {
        if let Some(instance) = instance {
            let owner = self.static_members.get(instance);
            let owner = owner.ok_or(ResponseError::UnknownMemberId)?;
            if **owner != *member {
                return Err(ResponseError::FencedInstanceId);
            }
        }
        match self.members.contains_key(member) {
            true => Ok(()),
            false => Err(ResponseError::UnknownMemberId),
        }
    }

    /// Builds the successful JoinGroup response for the current generation.
    pub(super) fn join_response(&self, member: &str, with_members: bool) -> JoinGroupResponse {
        let members = self.members.values().filter(|_| with_members);
        let members = members.map(|member| {
            JoinGroupResponseMember::default()
                .with_member_id(wire_string(&member.id))
                .with_group_instance_id(member.instance_id.as_deref().map(wire_string))
                .with_metadata(member.metadata(self.protocol.as_deref()))
        });
        JoinGroupResponse::default()
            .with_generation_id(self.generation)
            .with_protocol_type(self.protocol_type.as_deref().map(wire_string))
            .with_protocol_name(self.protocol.as_deref().map(wire_string))
            .with_leader(wire_string(self.leader.as_deref().unwrap_or_default()))
            .with_member_id(wire_string(member))
            .with_members(members.collect())
    }

    /// Changes a static member's id and fences requests waiting under the old id. Returns the old
    /// member.
    fn rename_static(
        &mut self,
        instance: &Arc<str>,
        old_id: &str,
        new_id: &MemberId,
        out: &mut Outputs,
    ) -> Option<Member> {
        let led = self.is_leader(old_id);
        let pending_sync = self.pending_sync.contains(old_id);
        let leader = self.leader.clone();
        let mut old = self.remove(old_id)?;
        if let Some(waiter) = old.awaiting_join.take() {
            let response = join_error(old_id, ResponseError::FencedInstanceId);
            out.reply(waiter, Response::Join(response));
        }
        if let Some(waiter) = old.awaiting_sync.take() {
            let code = ResponseError::FencedInstanceId.code();
            let response = SyncGroupResponse::default().with_error_code(code);
            out.reply(waiter, Response::Sync(response));
        }
        let mut new = old.clone();
        new.id = Arc::clone(new_id);
        new.instance_id = Some(Arc::clone(instance));
        new.timer = None;
        new.is_new = false;
        self.leader = if led { Some(Arc::clone(new_id)) } else { leader };
        self.insert(new);
        if pending_sync {
            self.pending_sync.insert(Arc::clone(new_id));
        }
        Some(old)
    }
}

impl GroupMetadata {
    /// The metadata of a new group that has had no members yet.
    fn empty(now: Tick) -> Self {
        Self {
            protocol_type: Arc::from(""),
            generation: 0,
            protocol: None,
            leader: None,
            state_timestamp: now.wall_ms,
            members: Vec::new(),
        }
    }
}

/// Whether the joining member fits in the broker's memory limit for members and, together with the
/// group's other members, in one record of the offsets log.
fn fits_size_limits(held: &MemberMemory, group: &Group, joining: &Joining) -> bool {
    let of = |member: &Member| member.reservation.bytes();
    let (before, after) = (group.members.get(&joining.member).map_or(0, of), joining.size());
    held.allows(before, after)
        && (after <= LARGE_MEMBER_BYTES || {
            let others = group.members.values().map(of).sum::<usize>().saturating_sub(before);
            others.saturating_add(after) <= MAX_RECORD_BYTES / 2
        })
}

/// Whether the group size limit admits this member (Kafka: `acceptJoiningMember`).
fn accepts(group: &Group, member: &str, max_size: usize) -> bool {
    let known = group.members.get(member);
    match group.state {
        GroupState::Empty | GroupState::Dead => true,
        // Count only members that have rejoined, so that the last to rejoin are the ones rejected.
        GroupState::PreparingRebalance => {
            known.is_some_and(|member| member.awaiting_join.is_some()) || group.joined < max_size
        }
        _ => known.is_some() || group.members.len() < max_size,
    }
}

/// Builds a JoinGroup error response.
pub(super) fn join_error(member: &str, error: ResponseError) -> JoinGroupResponse {
    JoinGroupResponse::default()
        .with_error_code(error.code())
        .with_protocol_name(None)
        .with_member_id(StrBytes::from_string(member.to_owned()))
}

pub(super) fn reject_join(out: &mut Outputs, waiter: Waiter, member: &str, error: ResponseError) {
    out.reply(waiter, Response::Join(join_error(member, error)));
}
