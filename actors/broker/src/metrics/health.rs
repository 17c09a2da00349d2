//! Liveness, readiness and ISR checks.

use std::time::Duration;

use futures_util::future::join_all;

use super::replication::is_catching_up;
use super::{Monitored, Phase};

/// The timeout for a core to respond to the liveness probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The liveness check. Fails if the process must be restarted: after a fatal error, or when a core
/// is unresponsive.
///
/// # Errors
/// The reason why the broker is not live.
pub(super) async fn check_liveness(monitored: &Monitored) -> Result<(), String> {
    let Some(node) = monitored.node.get() else { return Ok(()) };
    if let Some(why) = node.supervisor.fatal_error().reason() {
        return Err(format!("fatal broker error: {why}"));
    }
    if *monitored.phase.lock() == Phase::Stopping {
        return Ok(());
    }
    let probes = (0..node.cores.count()).map(|core| async move {
        let probe = node.cores.call_on(core, || ());
        let responded = tokio::time::timeout(PROBE_TIMEOUT, probe).await;
        (core, matches!(responded, Ok(Some(()))))
    });
    let unresponsive = join_all(probes).await.into_iter().find(|(_, responded)| !responded);
    match unresponsive {
        Some((core, _)) if *monitored.phase.lock() != Phase::Stopping => Err(format!(
            "core {core} has been unresponsive for {} seconds",
            PROBE_TIMEOUT.as_secs()
        )),
        _ => Ok(()),
    }
}

/// The readiness check: whether clients should be sent to this broker.
///
/// # Errors
/// The reason why the broker is not ready.
pub(super) fn check_readiness(monitored: &Monitored) -> Result<(), String> {
    match *monitored.phase.lock() {
        Phase::Serving => {}
        Phase::Starting => return Err(monitored.progress.get()),
        Phase::Stopping => return Err("the broker is stopping".to_owned()),
    }
    let Some(node) = monitored.node.get() else { return Ok(()) };
    if let Some(why) = node.supervisor.fatal_error().reason() {
        return Err(format!("fatal broker error: {why}"));
    }
    if let Some(fence) = node.image.load().bucket_writer().refusal() {
        return Err(fence.message());
    }
    let Some(cluster) = node.controller.cluster() else { return Ok(()) };
    if !cluster.has_lease() {
        return Err("cannot reach a majority of the controller quorum".to_owned());
    }
    let is_broker = node.listeners.get().is_some_and(|listeners| !listeners.is_empty());
    if is_broker && !node.image.load().is_alive(node.broker_id) {
        return Err("this broker is fenced".to_owned());
    }
    Ok(())
}

/// The check for rolling restarts: whether this broker is ready and has rejoined its ISRs.
///
/// Only this broker's replicas count. If those of others did, one dead node would fail the check on
/// all nodes, and a load balancer would stop using the survivors.
///
/// # Errors
/// The reason why the broker is not ready, or how many of its replicas are catching up.
pub(super) fn check_in_sync(monitored: &Monitored) -> Result<(), String> {
    check_readiness(monitored)?;
    let Some(node) = monitored.node.get() else { return Ok(()) };
    let image = node.image.load();
    let mut example = None;
    let mut count = 0_usize;
    for topic in image.topics() {
        for (index, partition) in topic.partitions.iter().enumerate() {
            if is_catching_up(partition, node.broker_id) {
                example.get_or_insert_with(|| format!("{}-{index}", topic.name));
                count += 1;
            }
        }
    }
    match example {
        Some(name) => Err(format!("outside the ISR of {count} of its partitions, such as {name}")),
        None => Ok(()),
    }
}
