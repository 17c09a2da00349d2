//! Checks what a power loss would leave, at moments at which a real one rarely comes: right after
//! an acknowledgement, and right after a truncation.

use ottla_wire::base::TopicPartition;

use super::observer::{Observer, machine_of};
use crate::disk::SimDisk;
use crate::environment::Environment;
use crate::topics::TOPIC;

/// One acknowledgement in this many is checked, because that copies a disk.
const SAMPLE_INTERVAL: i64 = 16;
/// How many batches are checked then. They take longer than a lap of the journal.
const CHECKED_BATCHES: usize = 16;

/// Checks that the record which was just acknowledged at `offset` of the plain topic, and those
/// before it, would survive a power loss of all machines.
pub(crate) fn check_acknowledged(env: &Environment, index: i32, offset: i64) {
    let is_sampled = env.config.is_swarm && offset % SAMPLE_INTERVAL == 0;
    if !is_sampled || !env.losses.borrow().has_synced_copies() {
        return;
    }
    let partition = TopicPartition::new(TOPIC, index);
    let mut observer = env.observer.borrow_mut();
    observer.refresh();
    let leader = observer.image.partition(TOPIC, index).and_then(|it| machine_of(it.leader));
    let Some(leader) = leader.and_then(|id| observer.disks.get(&id)) else { return };
    let (batches, start) = (leader.batches(&partition), env.history.borrow().deleted_before(index));
    let bases = batches.into_keys().filter(|base| (start..=offset).contains(base));
    let mut unsynced: Vec<_> = bases.rev().take(CHECKED_BATCHES).collect();
    for disk in std::iter::once(leader).chain(observer.disks.values()) {
        if !unsynced.is_empty() {
            let synced = disk.after_power_loss().batches(&partition);
            unsynced.retain(|base| !synced.contains_key(base));
        }
    }
    if let Some(base) = unsynced.first() {
        env.add_violation(format!("{partition}: a power loss would take the batch at {base}"));
    }
}

/// Checks that a replay of the journal would undo none of the truncations since the last call.
///
/// # Errors
/// A start would make a truncated segment longer again.
pub(crate) fn check_truncations(observer: &Observer) -> Result<(), String> {
    for (node, disk) in &observer.disks {
        let truncated = disk.take_truncated();
        if truncated.is_empty() {
            continue;
        }
        let replayed = disk.replayed();
        for path in truncated {
            let size = |disk: &SimDisk| disk.content(&path).map_or(0, |content| content.len());
            if size(&replayed) > size(disk) {
                let path = path.display();
                return Err(format!("node {node} would replay truncated records into {path}"));
            }
        }
    }
    Ok(())
}
