//! Handles partitions that are in the metadata but in no log directory.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::base::{BrokerId, Bug, Offset, TopicPartition};
use uuid::Uuid;

use super::{
    DirInventory, ExpectedLocation, Inventory, MissingLogsPolicy, Plan, StartupConflict,
    StartupSettings,
};
use crate::storage::MetadataScan;

/// Finds the missing partitions. They are recreated if their disk was replaced by an empty one, if
/// they never had a directory on this node, or if their disk is present and another replica is
/// complete. Any other loss prevents the start.
///
/// # Errors
/// Fails if logs are missing and nothing indicates that this is intended.
pub(super) fn find(
    settings: &StartupSettings,
    seen: &Inventory,
    metadata: &MetadataScan,
    plan: &mut Plan,
) -> Result<(), StartupConflict> {
    for (assigned, partitions) in missing(settings, seen, metadata, plan) {
        let here = seen.dirs.iter().find(|dir| dir.id() == Some(assigned));
        let location = match here {
            // The log directory has failed, so its partitions are neither reported as missing nor
            // recreated; they stay assigned to it until it is usable again.
            Some(dir) if dir.unusable.is_some() => continue,
            Some(dir) => {
                let is_lost = |it| {
                    !has_complete_copy(settings, metadata, it)
                        && was_removed(settings, seen, metadata, dir, it)
                };
                partitions.iter().any(is_lost).then(|| ExpectedLocation::Inside(dir.path.clone()))
            }
            None if seen.dirs.iter().any(|dir| dir.unusable.is_some() && dir.meta.is_none()) => {
                continue;
            }
            None if is_on_another_node(settings, seen, metadata, assigned)
                && partitions.iter().all(|partition| is_replicated(metadata, partition)) =>
            {
                None
            }
            None => elsewhere(seen, metadata, assigned),
        };
        if let Some(location) = location.filter(|_| settings.missing == MissingLogsPolicy::Refuse) {
            return Err(StartupConflict::Missing { partitions, place: location });
        }
        if here.is_none() {
            plan.lost_dirs.insert(assigned);
        }
        plan.recreate.extend(partitions);
    }
    Ok(())
}

/// This node's partitions that are in no directory, grouped by their assigned directory. An
/// unassigned partition has never been opened.
fn missing(
    settings: &StartupSettings,
    seen: &Inventory,
    metadata: &MetadataScan,
    plan: &Plan,
) -> BTreeMap<Uuid, Vec<TopicPartition>> {
    let remaining = plan.remaining_logs(seen).into_iter().map(|(_, partition)| partition);
    let found: BTreeSet<&TopicPartition> =
        remaining.chain(plan.deleted_logs.iter().map(|log| &log.partition)).collect();
    let mut missing: BTreeMap<Uuid, Vec<TopicPartition>> = BTreeMap::new();
    for topic in metadata.image.topics() {
        for (image, index) in topic.partitions.iter().zip(0..) {
            let at = image.replicas.iter().position(|id| *id == BrokerId(settings.node_id));
            let Some(at) = at else { continue };
            let assigned = image.directories.get(at).copied().unwrap_or_default();
            let partition = TopicPartition::new(topic.name.clone(), index);
            if !assigned.is_nil() && !found.contains(&partition) {
                missing.entry(assigned).or_default().push(partition);
            }
        }
    }
    for partitions in missing.values_mut() {
        partitions.sort_unstable();
    }
    missing
}

/// Whether the directory was offline when the broker's metadata was last written.
pub(super) fn had_failed(
    settings: &StartupSettings,
    metadata: &MetadataScan,
    dir: &DirInventory,
) -> bool {
    let broker = metadata.image.broker(BrokerId(settings.node_id));
    let usable = broker.map_or(&[][..], |broker| &broker.log_dirs);
    !usable.is_empty() && dir.id().is_some_and(|id| !usable.contains(&id))
}

/// Whether a partition that is missing from an existing log directory was removed externally. A
/// topic is committed to the metadata before its logs are created, so a crash, a directory failure
/// or a shutdown may also have come between the two.
fn was_removed(
    settings: &StartupSettings,
    seen: &Inventory,
    metadata: &MetadataScan,
    dir: &DirInventory,
    partition: &TopicPartition,
) -> bool {
    let recovery_point = dir.checkpointed.get(partition);
    if dir.was_closed {
        // A clean shutdown checkpoints every log. But the checkpoint may have been removed too, or
        // restored without the metadata.
        let is_current = dir.path == seen.metadata_dir && !dir.checkpointed.is_empty();
        return recovery_point.is_some() || !is_current;
    }
    let home = seen.dirs.iter().find(|dir| dir.path == seen.metadata_dir);
    // After a crash the checkpoint may still list the log of a deleted topic with the same name.
    let topic = metadata.image.topic(&partition.topic).map(|topic| topic.id);
    let is_own = dir.checkpointed_topics.get(partition).is_none_or(|id| Some(*id) == topic)
        || Bug::RecoveryPointInherited.is_planted();
    is_own && recovery_point.is_some_and(|at| *at > Offset::ZERO)
        || !had_failed(settings, metadata, dir) && home.is_some_and(|home| home.was_closed)
}

/// Whether the directory `assigned` belongs to another node that has registered with this node's
/// id: this node has never seen it, and has none of the other directories of that registration.
fn is_on_another_node(
    settings: &StartupSettings,
    seen: &Inventory,
    metadata: &MetadataScan,
    assigned: Uuid,
) -> bool {
    let Some(broker) = metadata.image.broker(BrokerId(settings.node_id)) else { return false };
    let notes = &seen.dir_locations;
    let mut own = notes.iter().map(|it| it.id).chain(seen.dirs.iter().filter_map(DirInventory::id));
    // Without recorded locations, `log.dirs` may just name the wrong directories.
    !notes.is_empty()
        && broker.log_dirs.contains(&assigned)
        && !own.any(|id| broker.log_dirs.contains(&id))
}

/// Whether another broker had all committed records of the partition when this one stopped.
fn has_complete_copy(
    settings: &StartupSettings,
    metadata: &MetadataScan,
    partition: &TopicPartition,
) -> bool {
    let state = metadata.image.partition(&partition.topic, partition.partition);
    let topic = metadata.image.topic(&partition.topic);
    let elr = topic.map_or(&[][..], |it| metadata.image.elr(it.id, partition.partition));
    state.is_some_and(|it| it.isr.iter().chain(elr).any(|id| id.0 != settings.node_id))
}

fn is_replicated(metadata: &MetadataScan, partition: &TopicPartition) -> bool {
    let state = metadata.image.partition(&partition.topic, partition.partition);
    state.is_some_and(|state| state.replicas.len() > 1)
}

/// Handles partitions whose assigned directory id is not present. Returns `None` if an empty disk
/// has replaced that directory.
fn elsewhere(
    seen: &Inventory,
    metadata: &MetadataScan,
    assigned: Uuid,
) -> Option<ExpectedLocation> {
    let Some(note) = seen.dir_locations.iter().find(|note| note.id == assigned) else {
        return Some(ExpectedLocation::Unnamed(assigned));
    };
    let location = seen.dirs.iter().find(|dir| dir.path == note.path || dir.real == note.path);
    let Some(dir) = location else { return Some(ExpectedLocation::LeftOut(note.path.clone())) };
    if !dir.exists {
        return Some(ExpectedLocation::Gone(note.path.clone()));
    }
    let mounted = dir.mounted_at.as_ref().filter(|_| !note.mounted_at.as_os_str().is_empty());
    match mounted {
        Some(now) if *now != note.mounted_at => {
            let (dir, now, before) = (note.path.clone(), now.clone(), note.mounted_at.clone());
            Some(if before.starts_with(&now) {
                ExpectedLocation::NotMounted { dir, mount: before }
            } else {
                ExpectedLocation::Covered { dir, mount: now }
            })
        }
        // The path now holds a different log directory, to which the metadata assigns partitions of
        // its own. So the disks were swapped, not replaced by an empty one.
        _ if dir.id().is_some_and(|id| is_in_use(metadata, id)) => {
            Some(ExpectedLocation::Unnamed(assigned))
        }
        _ => None,
    }
}

fn is_in_use(metadata: &MetadataScan, id: Uuid) -> bool {
    let mut partitions = metadata.image.topics().flat_map(|topic| &topic.partitions);
    partitions.any(|partition| partition.directories.contains(&id))
}
