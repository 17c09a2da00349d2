//! Tests of what must not be lost while a partition attaches to its log, restarts or stops.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kafka_protocol::error::ResponseError;
use ottla_runtime::{ask, tell};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicId};
use ottla_wire::record::ValidationRules;
use tempfile::TempDir;

use crate::partition::testing::{Rig, batch, parked, spec, until};
use crate::partition::{FollowerFetched, PartitionSpec};
use crate::storage::ListCompactedLogs;
use crate::storage::slow_disk::SlowDisk;

/// Starts a partition whose log cannot be created until the gate of the disk's writes opens.
async fn attaching(dir: &TempDir) -> (Rig, SlowDisk, PartitionSpec) {
    let disk = SlowDisk::default();
    let rig = Rig::on(Arc::new(disk.clone()), dir.path());
    let spec = spec("heavy", 0);
    disk.writes.set(true);
    drop(rig.partitions.start(spec.clone(), &rig.storage.dirs()[0]));
    until(async || *disk.writes.waiting.lock() == 1).await;
    (rig, disk, spec)
}

#[actix::test]
async fn a_setting_that_changes_while_the_log_attaches_reaches_it() {
    let dir = TempDir::new().unwrap();
    let (rig, disk, mut spec) = attaching(&dir).await;
    spec.records.validation =
        Arc::new(ValidationRules { max_message_bytes: 200, ..ValidationRules::default() });
    rig.partitions.update(spec.clone());
    // The reply shows that the partition has handled the change.
    parked(&rig.partitions, &spec.partition).await;
    disk.writes.set(false);
    until(async || rig.append(&spec.partition, 1, batch(1)).await.is_ok()).await;
    let refused = rig.append(&spec.partition, 1, batch(50)).await.unwrap_err();
    assert_eq!(refused.code, ResponseError::MessageTooLarge);
    assert!(rig.close().await);
}

#[actix::test]
async fn a_stop_can_be_awaited_after_its_caller_has_died() {
    let dir = TempDir::new().unwrap();
    let (rig, disk, old) = attaching(&dir).await;
    drop(rig.partitions.stop(&old.partition, true));
    let was_complete = rig.partitions.await_removals().now_or_never().is_some();
    disk.writes.set(false);
    assert!(!was_complete);
    rig.partitions.await_removals().await;
    rig.open(PartitionSpec { topic_id: TopicId::from_u128(78), ..old.clone() }).await;
    rig.append(&old.partition, 1, batch(1)).await.unwrap();
    assert_eq!(rig.offsets(&old.partition).await, [0]);
    assert!(rig.close().await);
}

#[actix::test]
async fn a_restarted_storage_actor_waits_for_a_log_that_is_still_being_opened() {
    let dir = TempDir::new().unwrap();
    let (rig, disk, spec) = attaching(&dir).await;
    rig.restart("storage").await;
    let core = rig.partitions.route(&spec.partition).unwrap().core;
    let storage = rig.storage.dirs()[0].storage(core).unwrap();
    let reply = tokio::time::timeout(Duration::from_millis(100), ask(&storage, ListCompactedLogs));
    let has_replied = reply.await.is_ok();
    let opens = *disk.writes.waiting.lock();
    disk.writes.set(false);
    assert!(!has_replied);
    assert_eq!(opens, 1);
    until(async || rig.append(&spec.partition, 1, batch(1)).await.is_ok()).await;
    assert!(rig.close().await);
}

#[actix::test]
async fn a_restarted_leader_commits_nothing_without_a_follower_that_may_have_joined() {
    let dir = TempDir::new().unwrap();
    let rig = Rig::real(dir.path());
    let mut proposals = rig.partitions.proposals().open();
    let mut spec = spec("a", 0);
    let partition = spec.partition.clone();
    spec.leadership.replicas.push(BrokerId(2));
    rig.open(spec).await;
    let fetched = FollowerFetched {
        replica: BrokerId(2),
        broker_epoch: Some(1),
        epoch: LeaderEpoch(0),
        log_start: Offset::ZERO,
        end: Offset::ZERO,
        leader_end: Offset::ZERO,
    };
    tell(&rig.partitions.route(&partition).unwrap().addr, fetched);
    let mut proposal = proposals.recv().await.unwrap();

    rig.restart("partition").await;
    until(async || rig.append(&partition, 1, batch(1)).await.is_ok()).await;
    // The response to a deleted topic of the same name is not this partition's.
    let topic_id = std::mem::replace(&mut proposal.change.topic_id, TopicId::from_u128(78));
    rig.partitions.complete_isr_change(&proposal);
    parked(&rig.partitions, &partition).await;
    assert_eq!(rig.partitions.high_watermark(&partition), Some(Offset::ZERO));

    proposal.change.topic_id = topic_id;
    rig.partitions.complete_isr_change(&proposal);
    until(async || rig.partitions.high_watermark(&partition) == Some(Offset(1))).await;
    rig.restart("partition").await;
    until(async || rig.append(&partition, -1, batch(1)).await.is_ok()).await;
    assert!(rig.close().await);
}

#[actix::test]
async fn a_restarted_leader_remembers_that_the_lease_has_expired() {
    let dir = TempDir::new().unwrap();
    let rig = Rig::real(dir.path());
    let mut spec = spec("a", 0);
    spec.leadership.replicas.push(BrokerId(2));
    spec.leadership.isr.push(BrokerId(2));
    rig.open(spec.clone()).await;
    rig.partitions.set_lease_expired(true);
    rig.restart("partition").await;
    rig.open(spec.clone()).await;
    assert!(rig.append(&spec.partition, 1, batch(1)).await.is_err());
    rig.partitions.set_lease_expired(false);
    rig.append(&spec.partition, 1, batch(1)).await.unwrap();
    assert!(rig.close().await);
}
