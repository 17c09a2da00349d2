//! Admin requests: describe, list and delete groups.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::protocol::StrBytes;

use super::coordinator::wire_string;
use super::modern::Slot;
use super::state::{Group, Member};
use super::writes::Completion;
use super::{
    Caller, ClientLibrary, GroupCoordinator, GroupId, GroupRecord, GroupState, GroupType, Outputs,
    Request, Response, Waiter,
};

/// The first version that returns GROUP_ID_NOT_FOUND for an unknown group (KIP-1043).
const KNOWS_GROUP_ID_NOT_FOUND: i16 = 6;

impl Request {
    /// Creates a ListGroups request from a client's filters. They are reduced to the names that can
    /// match, because every coordinator gets a copy and compares each of its groups with them.
    #[must_use]
    pub fn list(states: &[StrBytes], types: &[StrBytes]) -> Self {
        let states = reduce_filter(states, &GroupState::ALL.map(GroupState::name));
        Self::List { states, types: reduce_filter(types, &GroupType::ALL.map(GroupType::name)) }
    }
}

fn reduce_filter(filter: &[StrBytes], known: &[&str]) -> Vec<String> {
    let is_named = |name: &&str| filter.iter().any(|named| named.eq_ignore_ascii_case(name));
    let named = known.iter().copied().filter(is_named).map(str::to_owned);
    // The first name in `filter` is kept even if it is unknown: otherwise the result could be
    // empty, and an empty filter matches every group.
    named.chain(filter.first().map(ToString::to_string)).collect()
}

impl GroupCoordinator {
    /// Handles DescribeGroups for one group. Clients that may not know ConsumerGroupDescribe would
    /// show a consumer group as dead, so they get its description, for the broker to convert.
    pub(super) fn describe(
        &self,
        caller: &Caller,
        id: &GroupId,
        waiter: Waiter,
        out: &mut Outputs,
    ) {
        let knows_group_types =
            caller.version >= KNOWS_GROUP_ID_NOT_FOUND && caller.library != ClientLibrary::Other;
        if !knows_group_types && self.type_of(id) == Some(GroupType::Consumer) {
            return self.describe_consumer(id, waiter, out);
        }
        let response = match self.groups.get(id) {
            Some(group) => group.describe(),
            None => {
                let response = DescribedGroup::default()
                    .with_group_id(wire_string(id).into())
                    .with_group_state(wire_string(GroupState::Dead.name()));
                match caller.version >= KNOWS_GROUP_ID_NOT_FOUND {
                    true => response
                        .with_error_code(ResponseError::GroupIdNotFound.code())
                        .with_error_message(self.not_found(id, GroupType::Classic).text()),
                    false => response,
                }
            }
        };
        self.reply_for(id, waiter, Response::Describe(response), out);
    }

    /// Handles ListGroups: returns this coordinator's groups that match the filters.
    pub(super) fn list(
        &self,
        states: &[String],
        types: &[String],
        waiter: Waiter,
        out: &mut Outputs,
    ) {
        let passes = |filter: &[String], name: &str| {
            filter.is_empty() || filter.iter().any(|it| it.eq_ignore_ascii_case(name))
        };
        let classic = self.groups.iter().map(|(id, group)| {
            (
                id,
                GroupType::Classic,
                group.state,
                group.protocol_type.as_deref().unwrap_or_default(),
            )
        });
        let modern = self.modern.iter().map(|(id, Slot { group, .. })| {
            (id, group.group_type(), group.group_state(), group.group_type().name())
        });
        let wanted = classic.chain(modern).filter(|(_, group_type, state, _)| {
            passes(types, group_type.name()) && passes(states, state.name())
        });
        let listed = wanted.map(|(id, group_type, state, protocol_type)| {
            ListedGroup::default()
                .with_group_id(wire_string(id).into())
                .with_protocol_type(wire_string(protocol_type))
                .with_group_state(wire_string(state.name()))
                .with_group_type(wire_string(group_type.name()))
        });
        out.reply(waiter, Response::List(Ok(listed.collect())));
    }

    /// Handles DeleteGroups for one group, including its offsets in open transactions.
    pub(super) fn delete(&mut self, id: &GroupId, waiter: Waiter, out: &mut Outputs) {
        if let Some(slot) = self.modern.get(id) {
            let result = slot.group.check_delete().map(|()| self.delete_modern(id, out));
            return self.reply_for(id, waiter, Response::Delete(result), out);
        }
        let refusal = match self.groups.get(id).map(|group| group.state) {
            None | Some(GroupState::Dead) => Some(ResponseError::GroupIdNotFound),
            Some(GroupState::Empty) => None,
            Some(_) => Some(ResponseError::NonEmptyGroup),
        };
        if let Some(error) = refusal {
            return out.reply(waiter, Response::Delete(Err(error)));
        }
        let keys = self.offset_keys(id).into_iter();
        let mut records: Vec<_> = keys.map(|key| GroupRecord::Offset(key, None)).collect();
        tracing::debug!(group = %id, offsets = records.len(), "deleting group");
        records.push(GroupRecord::Group(Arc::clone(id), None));
        self.append(id, records, Completion::Reply(waiter, Response::Delete(Ok(()))), out);
        self.writes.seal(id);
    }
}

impl Group {
    /// Only a stable group has a protocol and assignments to show.
    fn describe(&self) -> DescribedGroup {
        let stable = self.is(GroupState::Stable);
        let protocol = self.protocol.as_deref().filter(|_| stable);
        let members = self.members.values().map(|member| member.describe(protocol));
        DescribedGroup::default()
            .with_group_id(wire_string(&self.id).into())
            .with_group_state(wire_string(self.state.name()))
            .with_protocol_type(wire_string(self.protocol_type.as_deref().unwrap_or_default()))
            .with_protocol_data(wire_string(protocol.unwrap_or_default()))
            .with_members(members.collect())
    }
}

impl Member {
    fn describe(&self, protocol: Option<&str>) -> DescribedGroupMember {
        let assignment = protocol.map_or_else(Bytes::new, |_| self.assignment.clone());
        DescribedGroupMember::default()
            .with_member_id(wire_string(&self.id))
            .with_group_instance_id(self.instance_id.as_deref().map(wire_string))
            .with_client_id(wire_string(&self.client_id))
            .with_client_host(wire_string(&self.client_host))
            .with_member_metadata(self.metadata(protocol))
            .with_member_assignment(assignment)
    }
}
