//! The invariants that every controller decision must preserve.
//!
//! The invariants are asserted before the controller writes new records, never when a record is
//! applied: a log may hold violations from an earlier release, and it must still be readable.

use ottla_wire::base::{BrokerId, Bug};

use super::apply::ImageDelta;
use super::image::MetadataImage;
use super::partition_ref::PartitionRef;

/// Asserts that the controller's change from `before` to `after` lowers no epoch, and that every
/// partition that satisfied the invariants still does.
pub(super) fn assert_preserved(before: &MetadataImage, after: &MetadataImage, delta: &ImageDelta) {
    for id in &delta.changed_brokers {
        if let Some((old, new)) = before.broker(*id).zip(after.broker(*id)) {
            assert!(new.epoch >= old.epoch, "broker {id}: the broker epoch decreases");
            if new.fenced != old.fenced || new.log_dirs != old.log_dirs {
                let led = after.replicas_on(*id).filter(|it| it.leader == *id);
                led.for_each(|partition| assert_valid_change(before, partition));
            }
        }
    }
    for (name, indexes) in &delta.changed_partitions {
        let Some(topic) = after.topic(name) else { continue };
        let changed = indexes.iter().filter_map(|index| after.partition_ref(topic.id, *index));
        changed.for_each(|partition| assert_valid_change(before, partition));
    }
}

fn assert_valid_change(before: &MetadataImage, new: PartitionRef<'_>) {
    let old = before.partition_ref(new.topic.id, new.index);
    let broken = transition_violation(old, new);
    assert!(
        broken.is_none(),
        "partition {}-{}: {}: {:?} becomes {:?} with ELR {:?}",
        new.topic.name,
        new.index,
        broken.unwrap_or_default(),
        old.as_deref(),
        *new,
        new.elr(),
    );
}

fn transition_violation(
    old: Option<PartitionRef<'_>>,
    new: PartitionRef<'_>,
) -> Option<&'static str> {
    match old {
        Some(old) if new.leader_epoch < old.leader_epoch => Some("the leader epoch decreases"),
        Some(old) if new.partition_epoch < old.partition_epoch => {
            Some("the partition epoch decreases")
        }
        // The partition already violated an invariant, so a violation in its new state is not
        // blamed on this change.
        Some(old) if violation(old).is_some() => None,
        _ => violation(new),
    }
}

/// Returns the first invariant that the state of `partition` violates.
pub(super) fn violation(partition: PartitionRef<'_>) -> Option<&'static str> {
    let are_replicas = |ids: &[BrokerId]| ids.iter().all(|id| partition.replicas.contains(id));
    // Planted bugs test whether the simulator's checks notice them, so the invariants must not
    // catch them first.
    let is_led_from_isr =
        partition.isr.contains(&partition.leader) || Bug::OutOfSyncLeader.is_planted();
    if Bug::ReplacedReassignmentDropsReplicas.is_planted() {
        None
    } else if partition.has_leader() && !is_led_from_isr {
        Some("the leader is not in the ISR")
    } else if partition.has_leader() && !partition.is_online(partition.leader) {
        Some("the leader is fenced, or its log directory is offline")
    } else if !are_replicas(&partition.isr) {
        Some("an ISR member is not a replica")
    } else if !are_replicas(partition.elr()) {
        Some("an ELR member is not a replica")
    } else if partition.elr().iter().any(|id| partition.isr.contains(id)) {
        Some("the ISR and the ELR overlap")
    } else if partition.needs_recovery()
        && partition.image.recovery(partition.topic.id, partition.index).is_none()
    {
        Some("the ISR is empty outside a replica recovery")
    } else {
        None
    }
}

#[cfg(test)]
#[path = "invariants_tests.rs"]
mod tests;
