//! Liveness and readiness checks.

use std::time::Duration;

use futures_util::future::join_all;

use super::{Phase, Watched};

/// The timeout for a core to respond to the liveness probe.
const PATIENCE: Duration = Duration::from_secs(2);

/// The liveness check. Fails if the process must be restarted: after a fatal error, or when a core
/// is unresponsive.
///
/// # Errors
/// The reason why the broker is not live.
pub(super) async fn lives(watched: &Watched) -> Result<(), String> {
    let Some(node) = watched.node.get() else { return Ok(()) };
    if let Some(why) = node.guardian.lost().why() {
        return Err(format!("fatal broker error: {why}"));
    }
    if *watched.phase.lock() == Phase::Stopping {
        return Ok(());
    }
    let answers = (0..node.cores.count()).map(|core| async move {
        let answer = node.cores.call_on(core, || ());
        let answered = tokio::time::timeout(PATIENCE, answer).await;
        (core, matches!(answered, Ok(Some(()))))
    });
    let silent = join_all(answers).await.into_iter().find(|(_, answered)| !answered);
    match silent {
        Some((core, _)) if *watched.phase.lock() != Phase::Stopping => {
            Err(format!("core {core} has been unresponsive for {} seconds", PATIENCE.as_secs()))
        }
        _ => Ok(()),
    }
}

/// The readiness check: whether clients should be sent to this broker.
///
/// # Errors
/// The reason why the broker is not ready.
pub(super) fn serves(watched: &Watched) -> Result<(), String> {
    match *watched.phase.lock() {
        Phase::Serving => {}
        Phase::Starting(why) => return Err(why.to_owned()),
        Phase::Stopping => return Err("the broker is stopping".to_owned()),
    }
    let Some(node) = watched.node.get() else { return Ok(()) };
    if let Some(why) = node.guardian.lost().why() {
        return Err(format!("fatal broker error: {why}"));
    }
    let Some(cluster) = node.controller.cluster() else { return Ok(()) };
    if !cluster.is_in_touch() {
        return Err("cannot reach a majority of the controller quorum".to_owned());
    }
    let is_broker = node.listeners.get().is_some_and(|listeners| !listeners.is_empty());
    if is_broker && !node.image.load().is_alive(node.broker_id) {
        return Err("this broker is fenced".to_owned());
    }
    Ok(())
}
