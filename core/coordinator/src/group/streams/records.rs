//! The values of a streams group's records, in Kafka's layouts. A topology and a target assignment
//! are stored as the messages have them.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use ottla_wire::base::fields::Writer;
use ottla_wire::messages::field::Field;
use ottla_wire::messages::streams_group_heartbeat_request::{Endpoint, KeyValue, TaskIds};

use super::tasks::{self, Role, Task};
use crate::group::RecordError;
use crate::group::modern::{Current, MemberState, Reader};

ottla_wire::flexible_structs! {
    pub(super) struct EpochValue {
        epoch: i32;
        metadata_hash: i64;
        validated_topology_epoch: i32 = -1, tag 0;
        last_assignment_configs: Option<Vec<KeyValue>>, tag 1;
    }

    /// The fields that only members of streams groups have, which end a member's record.
    pub(crate) struct Details {
        topology_epoch: i32;
        /// The application instance, whose threads share a state directory.
        process_id: StrBytes;
        user_endpoint: Option<Endpoint>;
        client_tags: Vec<KeyValue>;
    }

    struct HeldTasks {
        subtopology_id: StrBytes;
        partitions: Vec<i32>;
        assignment_epochs: Option<Vec<i32>>, tag 0;
    }
}

pub(super) fn write(value: &impl Field, out: &mut Writer) {
    value.write(&mut |bytes| out.raw(bytes), 0);
}

/// Reads one field. Its strings are copies, which keep no buffer alive.
pub(super) fn read<T: Field>(from: &mut Reader<'_>) -> Result<T, RecordError> {
    let mut rest = Bytes::copy_from_slice(from.rest());
    let value = T::read(&mut rest, 0).map_err(|_| RecordError::Truncated)?;
    from.take(from.remaining() - rest.len())?;
    Ok(value)
}

/// Copies a part of a request, whose strings would otherwise keep the connection's buffer alive.
pub(super) fn detached<T: Field>(value: &T) -> T {
    let mut out = Writer::default();
    write(value, &mut out);
    read(&mut Reader::new(&out.into_bytes())).expect("the value was just encoded")
}

pub(super) fn write_current(current: &Current<Task>, out: &mut Writer) {
    out.i32(current.epoch);
    out.i32(current.previous_epoch);
    // Kafka numbers these states from 1, unlike those of other group types.
    out.i8(current.state as i8 + 1);
    for held in [&current.assigned, &current.revoking] {
        let lists = tasks::to_lists(held.keys());
        // Only active tasks have their epochs stored, and they sort first.
        let mut epochs = held.values().copied();
        let active =
            lists.active_tasks.into_iter().map(|TaskIds { subtopology_id, partitions }| {
                let assignment_epochs = Some(epochs.by_ref().take(partitions.len()).collect());
                HeldTasks { subtopology_id, partitions, assignment_epochs }
            });
        write(&active.collect::<Vec<_>>(), out);
        write(&lists.standby_tasks, out);
        write(&lists.warmup_tasks, out);
    }
    out.no_tagged();
}

pub(super) fn read_current(from: &mut Reader<'_>) -> Result<Current<Task>, RecordError> {
    let (epoch, previous_epoch) = (from.i32()?, from.i32()?);
    let state = MemberState::from_code(from.i8()?.saturating_sub(1));
    let (assigned, revoking) = (read_held(from, epoch)?, read_held(from, epoch)?);
    from.no_tagged()?;
    Ok(Current { epoch, previous_epoch, state, assigned, revoking })
}

/// Reads the active, standby and warm-up tasks. A task without a stored epoch gets the member's.
fn read_held(from: &mut Reader<'_>, epoch: i32) -> Result<BTreeMap<Task, i32>, RecordError> {
    let mut held = BTreeMap::new();
    for role in [Role::Active, Role::Standby, Role::Standby] {
        for ids in read::<Vec<HeldTasks>>(from)? {
            let epochs =
                ids.assignment_epochs.into_iter().flatten().chain(std::iter::repeat(epoch));
            held.extend(role.tasks(&ids.subtopology_id, &ids.partitions).zip(epochs));
        }
    }
    Ok(held)
}
