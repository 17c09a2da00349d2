//! Partitions that the metadata knows and that lie nowhere.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::base::{BrokerId, Offset, TopicPartition};
use uuid::Uuid;

use super::{Asked, DirSeen, Missing, Plan, Seen, StartRefusal, Where};
use crate::storage::MetadataSeen;

/// Finds them. They begin anew where an empty disk has taken the place of theirs, or where they
/// never had a directory; any other loss is refused.
///
/// # Errors
/// Their logs are missing, and nothing says that this is meant.
pub(super) fn find(
    asked: &Asked,
    seen: &Seen,
    metadata: &MetadataSeen,
    plan: &mut Plan,
) -> Result<(), StartRefusal> {
    for (assigned, partitions) in missing(asked, seen, metadata, plan) {
        let here = seen.dirs.iter().find(|dir| dir.id() == Some(assigned));
        let place = match here {
            // one that has failed keeps its partitions until it is back
            Some(dir) if dir.unusable.is_some() => continue,
            Some(dir) => in_place(seen, plan, dir, &partitions, had_failed(asked, metadata, dir)),
            None if seen.dirs.iter().any(|dir| dir.unusable.is_some() && dir.meta.is_none()) => {
                continue;
            }
            None => elsewhere(seen, metadata, assigned),
        };
        if let Some(place) = place.filter(|_| asked.missing == Missing::Refuse) {
            return Err(StartRefusal::Missing { partitions, place });
        }
        if here.is_none() {
            plan.gone.insert(assigned);
        }
        plan.anew.extend(partitions);
    }
    Ok(())
}

/// This node's partitions that lie in none of the directories, by the directory they are assigned
/// to. One that is not assigned has never been opened.
fn missing(
    asked: &Asked,
    seen: &Seen,
    metadata: &MetadataSeen,
    plan: &Plan,
) -> BTreeMap<Uuid, Vec<TopicPartition>> {
    let mut found: BTreeSet<&TopicPartition> =
        seen.dirs.iter().flat_map(|dir| dir.partitions.keys()).collect();
    for log in &plan.give_up {
        found.remove(&log.partition);
    }
    let mut missing: BTreeMap<Uuid, Vec<TopicPartition>> = BTreeMap::new();
    for topic in metadata.image.topics() {
        for (image, index) in topic.partitions.iter().zip(0..) {
            let at = image.replicas.iter().position(|id| *id == BrokerId(asked.node_id));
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

/// Whether the broker had lost a directory when its metadata was written last.
fn had_failed(asked: &Asked, metadata: &MetadataSeen, dir: &DirSeen) -> bool {
    let broker = metadata.image.broker(BrokerId(asked.node_id));
    let usable = broker.map_or(&[][..], |broker| &broker.log_dirs);
    !usable.is_empty() && dir.id().is_some_and(|id| !usable.contains(&id))
}

/// The directory is there and lacks them. After a crash that may be, and after it had failed: a
/// topic is written down before its directories are made. Otherwise someone has taken them away.
fn in_place(
    seen: &Seen,
    plan: &Plan,
    dir: &DirSeen,
    partitions: &[TopicPartition],
    had_failed: bool,
) -> Option<Where> {
    let home = seen.dirs.iter().find(|dir| dir.path == plan.metadata_dir);
    let had = |partition| dir.checkpointed.get(partition).is_some_and(|at| *at > Offset::ZERO);
    let stopped = dir.was_closed || !had_failed && home.is_some_and(|home| home.was_closed);
    (stopped || partitions.iter().any(had)).then(|| Where::Inside(dir.path.clone()))
}

/// No directory has the id that they are assigned to. `None` if an empty disk has taken its place.
fn elsewhere(seen: &Seen, metadata: &MetadataSeen, assigned: Uuid) -> Option<Where> {
    let Some(note) = seen.notes.iter().find(|note| note.id == assigned) else {
        return Some(Where::Unnamed(assigned));
    };
    let place = seen.dirs.iter().find(|dir| dir.path == note.path || dir.real == note.path);
    let Some(dir) = place else { return Some(Where::LeftOut(note.path.clone())) };
    if !dir.exists {
        return Some(Where::Gone(note.path.clone()));
    }
    let mounted = dir.mounted_at.as_ref().filter(|_| !note.mounted_at.as_os_str().is_empty());
    match mounted {
        Some(now) if *now != note.mounted_at => {
            let (dir, now, before) = (note.path.clone(), now.clone(), note.mounted_at.clone());
            Some(if before.starts_with(&now) {
                Where::NotMounted { dir, mount: before }
            } else {
                Where::Covered { dir, mount: now }
            })
        }
        // another one in its place, with partitions of its own: disks have changed places
        _ if dir.id().is_some_and(|id| is_in_use(metadata, id)) => Some(Where::Unnamed(assigned)),
        _ => None,
    }
}

fn is_in_use(metadata: &MetadataSeen, id: Uuid) -> bool {
    let mut partitions = metadata.image.topics().flat_map(|topic| &topic.partitions);
    partitions.any(|partition| partition.directories.contains(&id))
}
