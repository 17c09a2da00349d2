//! The balancer's workload: brokers join, die and fill up, and no operator moves anything.
//!
//! Its invariants: no move makes a partition unwritable, after the faults end the moves end too,
//! and a rolling restart moves nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::try_join3;
use ottla_client::Route;
use ottla_metadata::MetadataImage;
use ottla_metadata::reports::BalancerReport;
use ottla_wire::base::{BrokerId, TopicName};
use tokio::time::{Instant, sleep};

use crate::check::availability::current_image;
use crate::check::observer::describe;
use crate::check::recovery;
use crate::cluster::Cluster;
use crate::machine::Shutdown;
use crate::net::HostId;
use crate::run_config::MIN_ISR;
use crate::topology::SPARE;

const DEAD_AFTER: Duration = Duration::from_secs(4);
/// Longer than the settle time and than the time between rounds.
const QUIET: Duration = Duration::from_millis(1_500);
/// How long the balancer may take after the faults. This covers a disk that is still slow.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RACKS: u8 = 3;

/// The settings of `node`. A low rate lets faults hit the moves.
pub(crate) fn settings(seed: u64, node: HostId) -> Vec<(&'static str, String)> {
    let mut rng = Rng::with_seed(seed ^ 0x6261_6c61);
    let mut settings = vec![
        ("ottla.balancer.mode", ["heal", "balance", "balance"][rng.usize(..3)].to_owned()),
        ("ottla.balancer.dead.broker.ms", DEAD_AFTER.as_millis().to_string()),
        ("ottla.balancer.settle.ms", "500".to_owned()),
        ("ottla.balancer.interval.ms", "1000".to_owned()),
        ("ottla.reassignment.rate", ["30000", "1000000"][rng.usize(..2)].to_owned()),
    ];
    settings.extend(rng.bool().then(|| ("broker.rack", (node % RACKS).to_string())));
    settings
}

/// Adds a broker, kills one for long enough to be replaced, and nearly fills the disk of one, each
/// at a random time within `length`.
///
/// # Errors
/// A broker does not start.
pub(crate) async fn run(cluster: &Cluster, length: Duration) -> Result<(), String> {
    let env = &cluster.env;
    let mut rng = Rng::with_seed(env.seed ^ 0x6772_6f77);
    let [joins_at, dies_at, fills_at] = [(); 3].map(|()| length.mul_f64(rng.f64() / 2.0));
    let [dead, filled] = [(); 2].map(|()| rng.u8(1..=env.topology.brokers));
    let downtime = DEAD_AFTER.mul_f64(1.0 + rng.f64());
    let join = async {
        sleep(joins_at).await;
        let _turn = match env.topology.is_controller(SPARE) {
            true => Some(cluster.quorum_change.lock().await),
            false => None,
        };
        env.log(format!("start node {SPARE}"));
        cluster.hold(SPARE).await.boot().await?;
        cluster.set_member(SPARE, true);
        Ok(())
    };
    let die = async {
        sleep(dies_at).await;
        let _turn = cluster.quorum_change.lock().await;
        let mut machine = cluster.hold(dead).await;
        env.log(format!("kill node {dead} for {downtime:?}"));
        machine.shut_down(Shutdown::Kill).await;
        sleep(downtime).await;
        machine.boot().await
    };
    let fill = async {
        sleep(fills_at).await;
        env.log(format!("nearly fill the disk of node {filled}"));
        let disk = cluster.hold(filled).await.disk().clone();
        disk.set_nearly_full(true);
        sleep(DEAD_AFTER).await;
        disk.set_nearly_full(false);
        Ok(())
    };
    env.disturb();
    try_join3(join, die, fill).await.map(drop)
}

/// Checks that no single change of a partition's replicas has made it unwritable.
///
/// # Errors
/// One has.
pub(crate) fn check_writable(before: &MetadataImage, after: &MetadataImage) -> Result<(), String> {
    for topic in after.topics() {
        for (new, index) in topic.partitions.iter().zip(0..) {
            let Some(old) = before.partition(&topic.name, index) else { continue };
            // Among several changes, a fault may be the cause.
            let is_move =
                new.partition_epoch == old.partition_epoch + 1 && new.replicas != old.replicas;
            let is_worse = !new.has_leader() || new.isr.len() < old.isr.len().min(MIN_ISR);
            if is_move && old.has_leader() && is_worse {
                return Err(format!(
                    "a move makes {}-{index} unwritable: {} becomes {}",
                    topic.name,
                    describe(old),
                    describe(new)
                ));
            }
        }
    }
    Ok(())
}

/// Checks, after the faults, that the moves end. Then checks, depending on the seed, that a rolling
/// restart starts none or that the replicas of a dead broker are replaced.
///
/// # Errors
/// The first violation.
pub(crate) async fn verify(cluster: &Cluster) -> Result<(), String> {
    let before = wait_for_rest(cluster).await?;
    let can_lose = cluster.env.topology.voters.len() >= 3 && cluster.brokers().len() > 3;
    if can_lose && cluster.env.seed.is_multiple_of(3) {
        return lose_a_broker(cluster).await;
    }
    let mut longest_restart = Duration::ZERO;
    for id in cluster.members() {
        cluster.env.log(format!("rolling restart of node {id}"));
        let stopped_at = Instant::now();
        let mut machine = cluster.hold(id).await;
        machine.shut_down(Shutdown::Clean).await;
        sleep(QUIET / 2).await;
        machine.boot().await?;
        drop(machine);
        longest_restart = longest_restart.max(stopped_at.elapsed());
        recovery::wait(cluster).await?;
    }
    let after = wait_for_rest(cluster).await?;
    // On a slow link or disk, a restart may take so long that the broker counts as dead.
    if before != after && longest_restart < DEAD_AFTER {
        return Err(format!("a rolling restart moves replicas: {before:?} becomes {after:?}"));
    }
    Ok(())
}

async fn lose_a_broker(cluster: &Cluster) -> Result<(), String> {
    let victim = Rng::with_seed(cluster.env.seed).u8(1..=cluster.env.topology.brokers);
    cluster.env.log(format!("kill node {victim} until its replicas are replaced"));
    let mut machine = cluster.hold(victim).await;
    machine.shut_down(Shutdown::Kill).await;
    let deadline = Instant::now() + TIMEOUT;
    while placement(cluster).values().flatten().any(|it| it.contains(&BrokerId(victim.into()))) {
        if Instant::now() > deadline {
            let report = report(cluster).await;
            return Err(format!("the dead broker {victim} keeps replicas: {report:?}"));
        }
        sleep(POLL_INTERVAL).await;
    }
    machine.boot().await?;
    drop(machine);
    wait_for_rest(cluster).await.map(drop)
}

/// The replicas of each partition, by topic.
type Placement = BTreeMap<TopicName, Vec<Vec<BrokerId>>>;

fn placement(cluster: &Cluster) -> Placement {
    let image = current_image(cluster);
    let topics = image.topics().map(|topic| {
        (topic.name.clone(), topic.partitions.iter().map(|it| it.replicas.clone()).collect())
    });
    topics.collect()
}

async fn report(cluster: &Cluster) -> Option<BalancerReport> {
    cluster.admin().ok()?.operation(Route::Any, BalancerReport::TAG, &()).await.ok()?.ok()
}

/// Waits until the balancer has nothing left to do, and checks the racks.
async fn wait_for_rest(cluster: &Cluster) -> Result<Placement, String> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        recovery::wait(cluster).await?;
        let before = placement(cluster);
        sleep(QUIET).await;
        let report = report(cluster).await;
        let is_idle = |it: &BalancerReport| it.moving + it.queued + it.obstacles.len() == 0;
        let is_at_rest = report.as_ref().is_some_and(is_idle) && placement(cluster) == before;
        if is_at_rest && spans_racks(&current_image(cluster), &before) {
            return Ok(before);
        }
        if Instant::now() > deadline {
            return Err(format!("the balancer does not finish: {report:?}, {before:?}"));
        }
    }
}

/// Whether each partition is in as many racks as it can be.
fn spans_racks(image: &MetadataImage, placement: &Placement) -> bool {
    let brokers = || image.brokers().filter(|it| it.has_broker_role());
    let all: BTreeSet<_> = brokers().map(|it| &it.rack).collect();
    placement.values().flatten().all(|replicas| {
        let racks = brokers().filter(|it| replicas.contains(&it.id)).map(|it| &it.rack);
        racks.collect::<BTreeSet<_>>().len() >= replicas.len().min(all.len())
    })
}
