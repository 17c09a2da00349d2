//! Converts the members of a streams group to and from their records.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};

use super::tasks::{self, Role, Task};
use crate::group::RecordError;
use crate::group::layouts::{
    Endpoint, HeldTasks, KeyValue, StreamsCurrentValue, StreamsMemberValue, TaskIds,
};
use crate::group::modern::{Current, MemberState, Profile, decode};

/// What only the members of streams groups have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Details {
    pub(super) topology_epoch: i32,
    /// The application instance, whose threads share a state directory.
    pub(super) process_id: StrBytes,
    pub(super) user_endpoint: Option<Endpoint>,
    pub(super) client_tags: Vec<KeyValue>,
}

/// Copies a struct into another type with the same fields: the records and each message have their
/// own. The copy does not keep the connection's buffer alive.
pub(super) fn recast<T: Decodable>(value: &impl Encodable) -> T {
    let mut encoded = Vec::new();
    value.encode(&mut encoded, 0).expect("version 0 has all the fields");
    T::decode(&mut Bytes::from(encoded), 0).expect("the value was just encoded")
}

pub(super) fn recast_all<T: Decodable>(values: &[impl Encodable]) -> Vec<T> {
    values.iter().map(recast).collect()
}

pub(super) fn write_member(profile: &Profile<Arc<Details>>) -> StreamsMemberValue {
    let Details { topology_epoch, process_id, user_endpoint, client_tags } =
        Details::clone(&profile.details);
    StreamsMemberValue {
        instance_id: profile.instance_id.clone(),
        rack_id: profile.rack_id.clone(),
        client_id: Arc::clone(&profile.client_id),
        client_host: Arc::clone(&profile.client_host),
        rebalance_timeout_ms: profile.rebalance_timeout_ms,
        topology_epoch,
        process_id,
        user_endpoint,
        client_tags,
    }
}

pub(super) fn read_member(body: &[u8]) -> Result<Profile<Arc<Details>>, RecordError> {
    let value: StreamsMemberValue = decode(body)?;
    let StreamsMemberValue { topology_epoch, process_id, user_endpoint, client_tags, .. } = value;
    Ok(Profile {
        instance_id: value.instance_id,
        rack_id: value.rack_id,
        client_id: value.client_id,
        client_host: value.client_host,
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        details: Arc::new(Details { topology_epoch, process_id, user_endpoint, client_tags }),
    })
}

pub(super) fn write_current(current: &Current<Task>) -> StreamsCurrentValue {
    let [active_tasks, standby_tasks, warmup_tasks] = write_held(&current.assigned);
    let [revoked_active, revoked_standby, revoked_warmup] = write_held(&current.revoking);
    StreamsCurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        // Kafka numbers these states from 1, unlike those of other group types.
        state: current.state as i8 + 1,
        active_tasks,
        standby_tasks,
        warmup_tasks,
        active_tasks_pending_revocation: revoked_active,
        standby_tasks_pending_revocation: revoked_standby,
        warmup_tasks_pending_revocation: revoked_warmup,
    }
}

/// Returns the active, standby and warm-up tasks.
fn write_held(held: &BTreeMap<Task, i32>) -> [Vec<HeldTasks>; 3] {
    let lists = tasks::to_lists(held.keys());
    let stored = |TaskIds { subtopology_id, partitions }| HeldTasks {
        subtopology_id,
        partitions,
        assignment_epochs: None,
    };
    let [mut active, standby, warmup] =
        [lists.active_tasks, lists.standby_tasks, lists.warmup_tasks]
            .map(|list| list.into_iter().map(stored).collect::<Vec<_>>());
    // Only active tasks have their epochs stored, and they sort first.
    let mut epochs = held.values().copied();
    for ids in &mut active {
        ids.assignment_epochs = Some(epochs.by_ref().take(ids.partitions.len()).collect());
    }
    [active, standby, warmup]
}

pub(super) fn read_current(body: &[u8]) -> Result<Current<Task>, RecordError> {
    let value: StreamsCurrentValue = decode(body)?;
    let assigned = [value.active_tasks, value.standby_tasks, value.warmup_tasks];
    let revoking = [
        value.active_tasks_pending_revocation,
        value.standby_tasks_pending_revocation,
        value.warmup_tasks_pending_revocation,
    ];
    Ok(Current {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: MemberState::from_code(value.state.saturating_sub(1)),
        assigned: read_held(assigned, value.member_epoch),
        revoking: read_held(revoking, value.member_epoch),
    })
}

/// Reads the active, standby and warm-up tasks. A task without a stored epoch gets the member's.
fn read_held(lists: [Vec<HeldTasks>; 3], epoch: i32) -> BTreeMap<Task, i32> {
    let mut held = BTreeMap::new();
    for (role, list) in [Role::Active, Role::Standby, Role::Standby].into_iter().zip(lists) {
        for ids in list {
            let epochs =
                ids.assignment_epochs.into_iter().flatten().chain(std::iter::repeat(epoch));
            held.extend(role.tasks(&ids.subtopology_id, &ids.partitions).zip(epochs));
        }
    }
    held
}
