//! Compares each replica's table of leader epochs with its batches. Followers are truncated by that
//! table, so a wrong one lets replicas diverge long after the fault that caused it.

use std::path::Path;

use ottla_wire::base::TopicPartition;
use ottla_wire::record::BatchHeader;

use crate::disk::SimDisk;
use crate::environment::Environment;
use crate::net::HostId;
use crate::topics::TOPIC;

const CHECKPOINT: &str = "leader-epoch-checkpoint";
const LOG_STARTS: &str = "log-start-offset-checkpoint";

/// Checks the replicas of a broker that has closed its logs cleanly.
pub(crate) fn check(env: &Environment, node: HostId, disk: &SimDisk) {
    // A damaged table is corrected only when it is about to decide something, and no checksum
    // covers the epoch of a batch.
    if env.config.corrupts_files {
        return;
    }
    for (partition, dir) in disk.replicas() {
        let is_closed = dir.parent().is_some_and(|it| disk.is_closed_cleanly(it));
        let Some(table) = read_table(disk, &dir).filter(|table| !table.is_empty()) else {
            continue;
        };
        if !is_closed || disk.log_dirs(&partition).count() > 1 {
            continue;
        }
        for (base, batch) in disk.batches(&partition) {
            let Ok(header) = BatchHeader::parse(&batch) else { continue };
            // batches below the first entry are below the log start offset
            let Some((listed, _)) = table.iter().rfind(|(_, start)| *start <= base) else {
                continue;
            };
            let epoch = header.partition_leader_epoch.0;
            if *listed != epoch {
                env.add_violation(format!(
                    "{partition}: the batch at {base} has the leader epoch {epoch}, but the table \
                     of replica {node} is {table:?}"
                ));
                break;
            }
        }
    }
}

/// Checks the replicas of all brokers at any moment. A table may then be outdated, but no epoch has
/// a batch before its start.
pub(crate) fn check_starts(env: &Environment) {
    if env.config.damages_files {
        return;
    }
    let disks = env.observer.borrow().disks.clone();
    for (node, disk) in disks {
        for (partition, dir) in disk.replicas() {
            let table = read_table(&disk, &dir).filter(|_| disk.log_dirs(&partition).count() == 1);
            let (Some(table), Some(log_dir)) = (table, dir.parent()) else { continue };
            // the first entry moves with the log start offset, whose checkpoint follows it
            let mut log_start = read_log_start(&disk, log_dir, &partition).unwrap_or(0);
            if let Some((_, first)) = table.first().filter(|_| *partition.topic == *TOPIC) {
                let deleted = env.history.borrow().deleted_before(partition.partition);
                log_start = log_start.max(deleted.min(*first));
            }
            for (base, batch) in disk.batches(&partition) {
                let Ok(header) = BatchHeader::parse(&batch) else { continue };
                let epoch = header.partition_leader_epoch.0;
                let listed = table.iter().find(|(listed, _)| *listed == epoch);
                if listed.is_some_and(|(_, start)| *start > base.max(log_start)) {
                    return env.add_violation(format!(
                        "{partition}: the batch at {base} precedes its leader epoch {epoch} in \
                         the table of replica {node}"
                    ));
                }
            }
        }
    }
}

fn read_log_start(disk: &SimDisk, log_dir: &Path, partition: &TopicPartition) -> Option<i64> {
    let text = String::from_utf8(disk.content(&log_dir.join(LOG_STARTS)).ok()?).ok()?;
    let prefix = format!("{} {} ", partition.topic, partition.partition);
    text.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok())
}

/// Returns each leader epoch with its start offset.
fn read_table(disk: &SimDisk, dir: &Path) -> Option<Vec<(i32, i64)>> {
    let text = String::from_utf8(disk.content(&dir.join(CHECKPOINT)).ok()?).ok()?;
    // the version and the number of entries come first
    let entries = text.lines().skip(2).map(|line| {
        let (epoch, start) = line.split_once(' ')?;
        Some((epoch.parse().ok()?, start.parse().ok()?))
    });
    entries.collect()
}
