//! Checks that an incident in which no byte is lost needs neither an operator nor a new producer.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use ottla_metadata::MetadataImage;
use ottla_wire::base::{BrokerId, ProducerId};
use tokio::time::{Instant, sleep};

use super::observer::describe;
use super::recovery;
use crate::cluster::Cluster;
use crate::machine::Shutdown;
use crate::net::HostId;

/// How long each step may take. This covers a disk that is still slow.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The newest metadata of any node.
pub(crate) fn current_image(cluster: &Cluster) -> Arc<MetadataImage> {
    let mut observer = cluster.env.observer.borrow_mut();
    observer.refresh();
    Arc::clone(&observer.image)
}

/// Checks that no producer id from `first` on has been rotated or retired.
///
/// # Errors
/// One has.
pub(crate) fn check_producer_ids(cluster: &Cluster, first: ProducerId) -> Result<(), String> {
    match current_image(cluster).min_unrotated_producer_id() {
        id if id > first => Err(format!("producer ids below {id} are replaced without a loss")),
        _ => Ok(()),
    }
}

/// Kills one broker for good, if the quorum can spare it, and then reboots all other nodes after
/// their write-back.
///
/// # Errors
/// A partition with a running replica stays offline, or producer ids are retired.
pub(crate) async fn reboot_without_a_broker(cluster: &Cluster) -> Result<(), String> {
    let mut survivors = cluster.members();
    if cluster.env.topology.is_cluster() {
        recovery::wait(cluster).await?;
        if let Some(victim) = fastrand::Rng::with_seed(cluster.env.seed).choice(cluster.brokers())
            && cluster.can_lose_metadata(victim).await?
        {
            kill_for_good(cluster, victim).await?;
            survivors.retain(|id| *id != victim);
        }
    }
    let retired_before = current_image(cluster).min_producer_id();
    cluster.env.log(format!("reboot nodes {survivors:?} after their write-back"));
    let mut machines = cluster.hold_all(&survivors).await;
    join_all(machines.iter_mut().map(|machine| machine.shut_down(Shutdown::Kill))).await;
    machines.iter_mut().for_each(|machine| machine.reboot());
    try_join_all(machines.iter_mut().map(|machine| machine.boot())).await?;
    drop(machines);
    wait_until(cluster, TIMEOUT, check_online).await?;
    match current_image(cluster).min_producer_id() > retired_before {
        true => Err("a reboot without a loss has retired the producer ids".to_owned()),
        false => Ok(()),
    }
}

/// Returns once the cluster has reacted to the death of `victim`.
async fn kill_for_good(cluster: &Cluster, victim: HostId) -> Result<(), String> {
    cluster.env.log(format!("kill node {victim} for good"));
    cluster.hold(victim).await.shut_down(Shutdown::Kill).await;
    let has_reacted = |image: &MetadataImage| {
        if image.is_alive(BrokerId(victim.into())) {
            return Err(format!("the dead broker {victim} is not fenced"));
        }
        match image.brokers().find(|it| !image.bound_requests(it.id).is_empty()) {
            Some(leader) => Err(format!("broker {} records no log bound", leader.id)),
            None => check_online(image),
        }
    };
    wait_until(cluster, TIMEOUT, has_reacted).await
}

fn check_online(image: &MetadataImage) -> Result<(), String> {
    for topic in image.topics() {
        for (partition, index) in topic.partitions.iter().zip(0..) {
            let has_live_replica = partition.replicas.iter().any(|id| image.is_alive(*id));
            if has_live_replica && !image.is_online(topic.id, index, partition) {
                return Err(format!(
                    "{}-{index} waits for {:?} although no byte is lost: {}",
                    topic.name,
                    image.blocking_replicas(topic.id, index),
                    describe(partition)
                ));
            }
        }
    }
    Ok(())
}

/// Waits until the newest metadata passes `check`, and returns its last error after `limit`.
pub(crate) async fn wait_until(
    cluster: &Cluster,
    limit: Duration,
    check: impl Fn(&MetadataImage) -> Result<(), String>,
) -> Result<(), String> {
    let deadline = Instant::now() + limit;
    loop {
        match check(&current_image(cluster)) {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}
