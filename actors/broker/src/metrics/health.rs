//! Whether a broker lives, and whether it serves its clients.

use std::time::Duration;

use futures_util::future::join_all;

use super::{Phase, Watched};

/// How long a core may take to answer.
const PATIENCE: Duration = Duration::from_secs(2);

/// Whether the process has to be started again: it cannot go on, or one of its cores stands still.
///
/// # Errors
/// Why it does not live.
pub(super) async fn lives(watched: &Watched) -> Result<(), String> {
    let Some(node) = watched.node.get() else { return Ok(()) };
    if let Some(why) = node.guardian.lost().why() {
        return Err(format!("the broker cannot go on: {why}"));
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
            Err(format!("core {core} has not answered for {} seconds", PATIENCE.as_secs()))
        }
        _ => Ok(()),
    }
}

/// Whether clients are to be sent here.
///
/// # Errors
/// Why they are not.
pub(super) fn serves(watched: &Watched) -> Result<(), String> {
    match *watched.phase.lock() {
        Phase::Serving => {}
        Phase::Starting(why) => return Err(why.to_owned()),
        Phase::Stopping => return Err("the broker is stopping".to_owned()),
    }
    let Some(node) = watched.node.get() else { return Ok(()) };
    if let Some(why) = node.guardian.lost().why() {
        return Err(format!("the broker cannot go on: {why}"));
    }
    let Some(cluster) = node.controller.cluster() else { return Ok(()) };
    if !cluster.is_in_touch() {
        return Err("it does not hear a majority of the controllers".to_owned());
    }
    let is_broker = node.listeners.get().is_some_and(|listeners| !listeners.is_empty());
    if is_broker && !node.image.load().is_alive(node.broker_id) {
        return Err("the cluster takes this broker for dead".to_owned());
    }
    Ok(())
}
