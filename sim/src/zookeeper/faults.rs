//! The faults of the ZooKeeper server and of the bridge, one at a time.

use std::time::Duration;

use ottla_runtime::random;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::tools::Tool;
use super::{SESSION_TIMEOUT_MS, ZooKeeper, one_of, pause, until};
use crate::cluster::Cluster;
use crate::fault::{Fault, Scope};
use crate::plan::Event;
use crate::topology::ZOOKEEPER;

/// How long to wait for a tool's command before the bridge is killed anyway.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(3);

/// The subtrees that an operator removes by mistake.
const SUBTREES: [&str; 6] =
    ["/brokers", "/brokers/topics", "/config", "/config/topics", "/admin", "/cluster"];

/// Injects the faults of `plan` that concern ZooKeeper.
///
/// # Errors
/// A violation that ends the run.
pub(crate) async fn inject_faults(
    cluster: &Cluster,
    begun: Instant,
    plan: &[Event],
) -> Result<(), String> {
    let Some(zookeeper) = &cluster.env.zookeeper else { return Ok(()) };
    for event in plan.iter().filter(|event| event.fault.scope() == Scope::ZooKeeper) {
        sleep_until(begun + event.at).await;
        cluster.env.trace.note("fault", event.fault as u64, &[]);
        cluster.env.disturb();
        inject(cluster, zookeeper, event.fault).await?;
        cluster.env.disturb();
    }
    Ok(())
}

async fn inject(cluster: &Cluster, zookeeper: &ZooKeeper, fault: Fault) -> Result<(), String> {
    let (env, server) = (&cluster.env, &zookeeper.server);
    // two faults wait for a cluster, since only then is there a bridge or a tree to lose
    let has_formed = || env.observer.borrow().running.len() >= cluster.members().len();
    if matches!(fault, Fault::ZkWipe | Fault::KillBridge) {
        until(|| has_formed().then_some(()).ok_or("a node does not run".to_owned())).await?;
    }
    match fault {
        Fault::ZkDown => restart(cluster, zookeeper, true).await,
        Fault::ZkExpire => {
            let broker = one_of(&cluster.brokers());
            let broker =
                server.controller().filter(|_| !random().is_multiple_of(4)).unwrap_or(broker);
            let duration = Duration::from_millis(SESSION_TIMEOUT_MS / 2 + random() % 6_000);
            env.log(format!("cut node {broker} off from ZooKeeper for {duration:?}"));
            env.net.at(broker).cut(ZOOKEEPER, duration);
            sleep(duration).await;
        }
        Fault::ZkLose => {
            env.log("ZooKeeper begins to lose writes and responses".to_owned());
            server.is_lossy.set(true);
            pause(8_000).await;
            server.is_lossy.set(false);
            env.log("ZooKeeper loses nothing any more".to_owned());
        }
        Fault::ZkWipe => wipe(cluster, zookeeper).await?,
        Fault::KillBridge => {
            _ = timeout(COMMAND_TIMEOUT, zookeeper.written.notified()).await;
            pause(40).await;
            let holder = server.controller().filter(|id| cluster.members().contains(id));
            let Some(holder) = holder else { return Ok(()) };
            let mut machine = cluster.hold(holder).await;
            if machine.is_running() {
                machine.inject(Fault::Kill).await?;
            }
        }
        other => return Err(format!("{other} is not a fault of ZooKeeper")),
    }
    Ok(())
}

async fn restart(cluster: &Cluster, zookeeper: &ZooKeeper, keeps_data: bool) {
    let _down = zookeeper.uptime.write().await;
    cluster.env.log("ZooKeeper goes down".to_owned());
    zookeeper.server.stop(random().is_multiple_of(3));
    pause(one_of(&[50, 2_000, 10_000])).await;
    let how = if keeps_data { "with" } else { "without" };
    cluster.env.log(format!("ZooKeeper returns {how} its data"));
    zookeeper.server.boot(keeps_data);
}

/// Destroys znodes while no command is pending, and waits until the bridge has written them again.
/// No node is emptied meanwhile, because it would rightly form a new cluster in an unused tree.
async fn wipe(cluster: &Cluster, zookeeper: &ZooKeeper) -> Result<(), String> {
    let _alone = zookeeper.tools.write().await;
    let _turn = cluster.quorum_change.lock().await;
    match random().is_multiple_of(2) {
        true => restart(cluster, zookeeper, false).await,
        false => Tool { cluster, zookeeper }.remove_all(one_of(&SUBTREES)).await?,
    }
    super::mirror::wait_for_znodes(cluster, zookeeper).await
}
