//! Handles partitions that are present in two log directories.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_wire::base::TopicPartition;

use super::lost::had_failed;
use super::{DirInventory, FoundLog, Inventory, Plan, StartupConflict, StartupSettings};

/// Whether `log` is the leftover of an earlier topic of the same name, whose successor has its log
/// in another directory. A log with the current topic id never is, and one without a topic id only
/// if the metadata assigns the partition to that other directory.
pub(super) fn is_superseded(seen: &Inventory, log: &FoundLog) -> bool {
    let FoundLog { partition, topic_id, .. } = log;
    let Some(image) = seen.metadata.as_ref().map(|metadata| &metadata.image) else { return false };
    let Some(topic) = image.topic(&partition.topic) else { return false };
    let Some(state) = image.partition(&partition.topic, partition.partition) else { return false };
    let is_successor = |dir: &DirInventory| {
        let found = dir.partitions.get(partition);
        let is_assigned = dir.id().is_some_and(|id| state.directories.contains(&id));
        found.is_some_and(|id| id.is_none_or(|id| id == topic.id))
            && (topic_id.is_some() || is_assigned)
    };
    *topic_id != Some(topic.id)
        && seen.dirs.iter().any(|dir| dir.path != log.dir && is_successor(dir))
}

/// Whether the broker replaced `log` while its directory `home` was offline. That happens when a
/// replica is reassigned away and back: the broker cannot delete the old log, and creates the new
/// one in another directory. The partition must have other replicas, because `log` may otherwise be
/// the only copy. It need not have a leader: the local metadata cannot show a later election until
/// the broker starts, and that election may be waiting for this broker.
pub(super) fn is_replaced(
    settings: &StartupSettings,
    seen: &Inventory,
    home: &DirInventory,
    log: &FoundLog,
) -> bool {
    let partition = &log.partition;
    let Some(metadata) = &seen.metadata else { return false };
    let image = &metadata.image;
    let Some(topic) = image.topic(&partition.topic) else { return false };
    let Some(state) = image.partition(&partition.topic, partition.partition) else { return false };
    // The broker may have stopped before the directory of the new log was recorded, so it suffices
    // that the old assignment is gone.
    let is_assigned = home.id().is_some_and(|id| state.directories.contains(&id));
    let holds_successor = |dir: &DirInventory| {
        dir.partitions.get(partition) == Some(&Some(topic.id))
            && dir.id().is_some()
            && !had_failed(settings, metadata, dir)
    };
    had_failed(settings, metadata, home)
        && !is_assigned
        && state.replicas.len() > 1
        && seen.dirs.iter().any(holds_successor)
}

/// Checks that no partition remains in two directories once the plan is applied.
pub(super) fn check_duplicates(seen: &Inventory, plan: &Plan) -> Result<(), StartupConflict> {
    let mut homes = BTreeMap::new();
    for (dir, partition) in plan.remaining_logs(seen) {
        if let Some(first) = homes.insert(partition, dir) {
            return duplicate_partition(seen, partition, first, dir);
        }
    }
    Ok(())
}

/// Reports a partition present in two directories; the operator must choose which one to keep.
fn duplicate_partition(
    seen: &Inventory,
    partition: &TopicPartition,
    first: &Path,
    second: &Path,
) -> Result<(), StartupConflict> {
    let image = seen.metadata.as_ref().map(|metadata| &metadata.image);
    let assigned = image
        .and_then(|image| image.partition(&partition.topic, partition.partition))
        .map(|partition| partition.directories.clone())
        .unwrap_or_default();
    let dir = |path: &Path| seen.dirs.iter().find(|dir| dir.path == path);
    let current = [first, second]
        .into_iter()
        .find(|path| dir(path).and_then(DirInventory::id).is_some_and(|id| assigned.contains(&id)));
    Err(StartupConflict::Twofold {
        partition: partition.clone(),
        first: first.to_owned(),
        second: second.to_owned(),
        current: current.map(Path::to_owned),
    })
}
