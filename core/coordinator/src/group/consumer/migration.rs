//! Converts a group with members: to a consumer group when the first member of the new protocol
//! joins, and back to a classic group when the last one has left.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::Tick;

use super::embedded::{self, Joined};
use super::kind::{Classic, Consumer, Details};
use crate::group::member_memory::Reservation;
use crate::group::modern::{Context, Current, Group, MemberState, Partition, Profile, Rejection};
use crate::group::state::{self, CONSUMER_PROTOCOL};
use crate::group::{
    Cluster, GroupCoordinator, GroupRecord, GroupState, GroupType, MemberId, Outputs,
};
use crate::runtime::MAX_RECORD_BYTES;

/// The classic assignors whose members do not need the user data of their assignments.
const STANDARD_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

/// A classic group in the terms of a consumer group.
pub(super) struct Upgrade {
    generation: i32,
    members: Vec<Converted>,
}

struct Converted {
    id: MemberId,
    profile: Profile<Details>,
    current: Current<Partition>,
}

impl Upgrade {
    pub(super) fn apply(self, group: &mut Group<Consumer>, cx: &mut Context<'_>) {
        group.epoch = self.generation.max(1);
        for Converted { id, profile, current } in self.members {
            group.store_profile(cx, &id, profile);
            group.store_target(cx, &id, current.assigned.keys().copied().collect());
            group.store_current(cx, &id, current);
        }
        group.store_target_epoch(cx);
        group.start_timeouts(cx);
        group.rebalance_after("classic group", "upgraded");
    }
}

impl GroupCoordinator {
    pub(super) fn consumer_group(&self, id: &str) -> Option<&Group<Consumer>> {
        self.type_of(id).filter(|it| *it == GroupType::Consumer).and_then(|_| self.find(id).ok())
    }

    /// Prepares the conversion if `id` is a classic group that has members.
    pub(super) fn plan_upgrade(&self, id: &str) -> Result<Option<Upgrade>, Rejection> {
        let group = self.groups.get(id).filter(|group| !group.members.is_empty());
        let Some(group) = group else { return Ok(None) };
        let members = if !self.settings.may_upgrade {
            Err("group.consumer.migration.policy forbids it")
        } else if !group.is_consumer_group() {
            Err("its members are not consumers")
        } else {
            group.members.values().map(|member| convert(group, member, &*self.cluster)).collect()
        };
        let members = members.map_err(|why| {
            let message = format!("Classic group {id} cannot become a consumer group: {why}.");
            Rejection::new(ResponseError::GroupIdNotFound, message)
        })?;
        Ok(Some(Upgrade { generation: group.generation, members }))
    }

    /// Converts a consumer group that has only classic members.
    pub(in crate::group) fn downgrade_if_due(&mut self, now: Tick, id: &str, out: &mut Outputs) {
        let settings = &self.settings;
        let group = self.consumer_group(id);
        let group =
            group.filter(|it| settings.may_downgrade && it.members.len() <= settings.max_size);
        let Some(mut group) = group.and_then(|it| to_classic(it, &*self.cluster)) else { return };
        let id = Arc::clone(&group.id);
        let mut stored = group.to_stored(&group.assignments());
        // The assignment lacks the partitions of the member that left. With a generation that no
        // member has, the group rebalances even if a new coordinator loads this record.
        stored.generation = stored.generation.wrapping_sub(1);
        let record = GroupRecord::Group(Arc::clone(&id), Some(stored.clone())).encode();
        let Some(record) = record.ok().filter(|it| it.size() <= MAX_RECORD_BYTES) else { return };
        group.store(stored);
        // Each member was told its own first protocol, and may still name it in a SyncGroup.
        group.protocol = None;
        self.remove_modern(&id, Some(record), out);
        self.groups.insert(Arc::clone(&id), group);
        self.add_rebalance_reason(&id, "consumer group", "downgraded");
        self.start_sessions(now, &id, out);
        self.prepare_rebalance(now, &id, out);
    }
}

fn convert(
    group: &state::Group,
    member: &state::Member,
    cluster: &dyn Cluster,
) -> Result<Converted, &'static str> {
    let protocols = member.protocols.clone();
    let classic = Classic { session_timeout_ms: member.session_timeout_ms, protocols };
    let Joined { details, owned, rack } =
        embedded::read_subscription(classic, cluster).map_err(|_| "a subscription is malformed")?;
    let (assigned, has_user_data) = embedded::read_assignment(&member.assignment, cluster)
        .map_err(|_| "an assignment is malformed")?;
    if has_user_data
        && !group.protocol.as_deref().is_some_and(|it| STANDARD_ASSIGNORS.contains(&it))
    {
        return Err("it uses a custom assignor");
    }
    let epoch = group.generation.max(0);
    // In the middle of a cooperative rebalance, a member owns more than it is assigned.
    let revoking: BTreeMap<_, _> = owned.difference(&assigned).map(|it| (*it, epoch)).collect();
    let current = Current {
        epoch,
        previous_epoch: epoch,
        state: if revoking.is_empty() { MemberState::Stable } else { MemberState::Unrevoked },
        assigned: assigned.into_iter().map(|partition| (partition, epoch)).collect(),
        revoking,
    };
    let profile = Profile {
        instance_id: member.instance_id.clone(),
        rack_id: rack,
        client_id: Arc::clone(&member.client_id),
        client_host: Arc::clone(&member.client_host),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        details,
    };
    Ok(Converted { id: Arc::clone(&member.id), profile, current })
}

/// `None` until the members have the same epoch. A classic group has one generation, and a member
/// of another would lose its partitions without a chance to commit.
fn to_classic(from: &Group<Consumer>, cluster: &dyn Cluster) -> Option<state::Group> {
    let generation = from.members.values().next()?.current.epoch;
    if !from.members.values().all(|it| it.is_classic() && it.current.epoch == generation) {
        return None;
    }
    let mut group = state::Group::new(Arc::clone(&from.id));
    for member in from.members.values() {
        let (profile, classic) = (&member.profile, member.profile.details.classic.as_ref()?);
        group.insert(state::Member {
            id: Arc::clone(&member.id),
            instance_id: profile.instance_id.clone(),
            client_id: Arc::clone(&profile.client_id),
            client_host: Arc::clone(&profile.client_host),
            rebalance_timeout_ms: profile.rebalance_timeout_ms,
            session_timeout_ms: classic.session_timeout_ms,
            protocols: classic.protocols.clone(),
            assignment: embedded::write_assignment(member, cluster),
            awaiting_join: None,
            awaiting_sync: None,
            is_new: false,
            timer: None,
            reservation: Reservation::default(),
        });
    }
    group.generation = generation;
    group.state = GroupState::Stable;
    group.protocol_type = Some(Arc::from(CONSUMER_PROTOCOL));
    group.protocol = Some(group.select_protocol()?);
    group.subscribed_topics = group.compute_subscribed_topics();
    Some(group)
}
