//! Checks that a cluster returns to full health by itself once all faults have ended.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_metadata::MetadataImage;
use ottla_wire::base::{BrokerId, TopicPartition};
use ottla_wire::record::BatchHeader;
use tokio::time::{Instant, sleep};

use super::observer::{Observer, TopicState, describe, machine_of};
use crate::cluster::Cluster;
use crate::disk::{SegmentFile, SimDisk};
use crate::environment::Environment;
use crate::topics::{TOPIC, all_partitions, is_compacted, partitions};

/// How long a cluster may take to recover. This covers a slow disk and then a request timeout.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until the cluster is healthy.
///
/// # Errors
/// The problem that remains when the time is up.
pub(crate) async fn wait(cluster: &Cluster) -> Result<(), String> {
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    loop {
        match check(cluster) {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            result => return result.map_err(|why| format!("the cluster does not recover: {why}")),
        }
    }
}

/// Checks the cluster's health, as each of its nodes sees it.
///
/// # Errors
/// The first problem found.
pub(crate) fn check(cluster: &Cluster) -> Result<(), String> {
    let observer = cluster.env.observer.borrow();
    for id in cluster.members() {
        let node = observer.running.get(&id).ok_or_else(|| format!("node {id} does not run"))?;
        let image = node.image.load();
        let on_node = |why| format!("on node {id}, {why}");
        if let Some(it) =
            cluster.brokers().iter().find(|id| !image.is_alive(BrokerId((**id).into())))
        {
            return Err(on_node(format!("broker {it} is fenced")));
        }
        check_partitions(&image).map_err(on_node)?;
        check_topics(&image, &observer).map_err(on_node)?;
        if let Some(disk) = observer.disks.get(&id) {
            check_disk(&image, node.broker_id, disk).map_err(on_node)?;
        }
    }
    check_replicas(&cluster.env)?;
    all_partitions(&cluster.env.config).iter().try_for_each(|it| check_whole(&cluster.env, it))
}

/// Checks that no replica of `partition` has a damaged segment and, unless it is compacted, that
/// none lacks an earlier batch that another has. Deleted records need no repair.
///
/// # Errors
/// The first problem found.
pub(crate) fn check_whole(env: &Environment, partition: &TopicPartition) -> Result<(), String> {
    let observer = env.observer.borrow();
    let image = observer.image.partition(&partition.topic, partition.partition);
    let ids = image.iter().flat_map(|it| &it.replicas).filter_map(|id| machine_of(*id));
    let logs = ids.filter_map(|id| Some((id, observer.disks.get(&id)?.segment_files(partition))));
    let logs: Vec<_> = logs.collect();
    let mut start = 0;
    if &*partition.topic == TOPIC {
        start = log_start(env, partition);
    } else if &*partition.topic == ottla_metadata::SHARE_GROUP_STATE {
        // once the coordinator has deleted old state, each replica starts at a segment of its own
        let firsts = logs.iter().filter_map(|(_, log)| Some(log.first()?.base));
        if firsts.clone().all(|base| base > 0) {
            start = firsts.max().unwrap_or(0);
        }
    }
    let bases = |log: &[SegmentFile]| -> BTreeSet<i64> {
        // the empty batch after a lost tail has no timestamp, so retention may delete it at once
        let batches = log.iter().flat_map(SegmentFile::batches);
        batches.filter(|(_, batch)| batch.len() > BatchHeader::SIZE).map(|(base, _)| base).collect()
    };
    let compared = logs.iter().filter(|_| !is_compacted(partition));
    let all: BTreeSet<_> = compared.flat_map(|(_, log)| bases(log)).collect();
    for (id, log) in &logs {
        if let Some(file) = log.iter().find(|file| file.base >= start && !file.is_intact()) {
            return Err(format!("{} stays damaged on node {id}", file.path.display()));
        }
        let own = bases(log);
        if let Some(base) = all.difference(&own).find(|it| **it >= start && Some(*it) < own.last())
        {
            return Err(format!("{partition}: replica {id} lacks the batch at {base}"));
        }
    }
    Ok(())
}

/// The offset below which DeleteRecords or retention has deleted a partition of the plain topic.
fn log_start(env: &Environment, partition: &TopicPartition) -> i64 {
    let observer = env.observer.borrow();
    let image = observer.image.partition(&partition.topic, partition.partition);
    let replicas = image.iter().flat_map(|it| &it.replicas);
    let disks = replicas.filter_map(|id| observer.disks.get(&machine_of(*id)?));
    let retained = disks.filter_map(|disk| Some(disk.segment_files(partition).first()?.base));
    let deleted = env.history.borrow().deleted_before(partition.partition);
    let has_retention = env.config.retention.is_some() || env.config.has_bucket;
    retained.filter(|_| has_retention).fold(deleted, i64::max)
}

fn check_partitions(image: &MetadataImage) -> Result<(), String> {
    for topic in image.topics() {
        for (index, it) in topic.partitions.iter().enumerate() {
            let wrong = if !it.has_leader() || it.isr.len() < it.replicas.len() {
                "is under-replicated"
            } else if !it.adding_replicas.is_empty() || !it.removing_replicas.is_empty() {
                "is still being reassigned"
            } else {
                continue;
            };
            return Err(format!("{}-{index} {wrong}: {}", topic.name, describe(it)));
        }
    }
    Ok(())
}

/// Checks that no acknowledged creation or deletion of a topic is undone.
fn check_topics(image: &MetadataImage, observer: &Observer) -> Result<(), String> {
    observer.topics.iter().try_for_each(|(name, state)| match (state, image.topic(name)) {
        (TopicState::Created, None) => Err(format!("the created topic {name} does not exist")),
        (TopicState::Deleted, Some(_)) => Err(format!("the deleted topic {name} exists")),
        _ => Ok(()),
    })
}

/// Checks that a broker keeps no replica of a deleted topic, and none that was moved away. A crash
/// may leave a partition's directory without any log, which the broker cannot tell from a directory
/// of the operator's and so leaves alone.
fn check_disk(image: &MetadataImage, broker: BrokerId, disk: &SimDisk) -> Result<(), String> {
    disk.replicas().iter().try_for_each(|(partition, dir)| {
        match image.partition(&partition.topic, partition.partition) {
            Some(it) if it.replicas.contains(&broker) => Ok(()),
            _ if !disk.holds_log(dir) => Ok(()),
            _ => Err(format!("{} is not assigned to the broker", dir.display())),
        }
    })
}

/// Checks that no follower has a batch that differs from the leader's, or a different log end.
fn check_replicas(env: &Environment) -> Result<(), String> {
    let observer = env.observer.borrow();
    for partition in partitions() {
        let Some(image) = observer.image.partition(&partition.topic, partition.partition) else {
            return Err(format!("{partition} does not exist"));
        };
        let batches = |id| {
            let disk = machine_of(id).and_then(|id| observer.disks.get(&id));
            disk.map(|disk| disk.batches(&partition)).unwrap_or_default()
        };
        let leader = batches(image.leader);
        // as in Kafka, a follower is not reconciled below the leader's log start offset
        let deleted = log_start(env, &partition);
        for &id in image.replicas.iter().filter(|id| **id != image.leader) {
            let follower = batches(id);
            let differs =
                |(base, batch)| leader.get(base).is_some_and(|it| it != batch).then_some(base);
            // DeleteRecords may have left either replica without a batch
            let ends = leader.keys().last().zip(follower.keys().last());
            let other_end = ends.filter(|(one, other)| one != other).map(|(_, other)| other);
            if let Some(base) = follower.range(deleted..).find_map(differs).or(other_end) {
                return Err(format!("{partition}: replica {id} differs from the leader at {base}"));
            }
        }
    }
    Ok(())
}
