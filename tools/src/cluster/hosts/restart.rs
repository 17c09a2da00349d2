//! `cluster restart --hosts`: a rolling restart, which also installs a changed binary and changed
//! settings.
//!
//! A node is stopped only while the cluster is healthy, so that at most one replica of a partition
//! and one voter are missing at any time.

use std::io::Write;
use std::time::{Duration, Instant};

use ottla_client::{Admin, ClientConfig};
use ottla_inspect::state::{ClusterState, Partition, SESSION_TIMEOUT_MS};
use serde_json::json;

use super::file::Host;
use super::remote::{Binary, Remote};
use super::{Node, POLL_INTERVAL, Plan, inspect};
use crate::cluster::moves::elect_preferred_leaders;
use crate::kit::{Out, ParsedArgs, Stop, block_on, counted};

/// How long an unhealthy cluster gets to recover before the restart is refused.
const GRACE: Duration = Duration::from_secs(5);
/// The time limit of each request of a health check.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn run(
    remote: &Remote,
    hosts: &[Host],
    given: &ParsedArgs,
    out: &mut Out,
) -> Result<(), Stop> {
    let timeout = Duration::from_secs(given.number::<u32>("timeout")?.unwrap_or(0).into());
    let binary = Binary::of(given)?;
    let Plan { mut nodes, secrets, mut client } = inspect(remote, hosts, given)?;
    client.api_timeout = REQUEST_TIMEOUT;
    let refusal = |why: String| Stop::error(format!("{why}; nothing was restarted"));
    nodes.iter().try_for_each(check_running).map_err(refusal)?;
    let mut state = block_on(wait_until_healthy(hosts, &client, GRACE)).map_err(refusal)?;
    warn_of_downtime(&state, hosts);
    let mut rows = Vec::new();
    while let Some(Node { host, installation, properties }) = take_next(&mut nodes, &state) {
        let left = counted(nodes.len(), "other node");
        let failure = |why: String| Stop::error(format!("{host}: {why}; {left} left as before"));
        let is_new =
            remote.install(host, &installation.map_err(failure)?, &binary).map_err(failure)?;
        remote.configure(host, &properties, secrets.as_ref()).map_err(failure)?;
        remote.check_start(host).map_err(failure)?;
        // The upload may have taken long.
        block_on(wait_until_healthy(hosts, &client, timeout)).map_err(failure)?;
        out.line(format!("{host}: restarting{}", if is_new { " with a new binary" } else { "" }))?;
        out.flush()?;
        remote.stop(host).and_then(|_| remote.start(host)).map_err(failure)?;
        if !host.is_broker() {
            // Such a node cannot be asked itself, and its previous process counts as running for a
            // session timeout.
            let session = Duration::from_millis(SESSION_TIMEOUT_MS.unsigned_abs());
            block_on(async { tokio::time::sleep(session).await });
        }
        state = block_on(wait_until_healthy(hosts, &client, timeout)).map_err(failure)?;
        out.line(format!("{host}: restarted and in sync"))?;
        rows.push(json!({"id": host.id, "host": host.name, "state": "restarted", "error": null}));
    }
    block_on(async { elect_preferred_leaders(&Admin::start(client)?, out).await })?;
    given.report(&rows.into(), "All nodes have been restarted.", out)
}

fn check_running(node: &Node<'_>) -> Result<(), String> {
    match &node.installation {
        Ok(installation) if installation.is_running => Ok(()),
        Ok(_) => Err(format!("node {} does not run: use `ottla cluster start` first", node.host)),
        Err(why) => Err(format!("cannot reach node {}: {why}", node.host)),
    }
}

/// Takes the node to restart next. The active controller comes last, so that the quorum changes
/// its leader only once.
fn take_next<'a>(nodes: &mut Vec<Node<'a>>, state: &ClusterState) -> Option<Node<'a>> {
    let index = nodes.iter().position(|node| node.host.id != state.active_controller).unwrap_or(0);
    (index < nodes.len()).then(|| nodes.remove(index))
}

/// Warns about what even a healthy cluster cannot keep available while one node is down.
fn warn_of_downtime(state: &ClusterState, hosts: &[Host]) {
    if state.voters.len() < 3 {
        let voters = counted(state.voters.len(), "voter");
        eprintln!("WARN with {voters}, the cluster has no quorum while a voter restarts");
    }
    // A refusal would prevent the upgrade that ends the doubt, with the first restarted broker.
    if let Some(doubt) = &state.hidden.doubt {
        eprintln!("WARN {doubt}, until a broker is upgraded");
    }
    let is_exposed = |it: &Partition| hosts.iter().any(|host| it.replicas == [host.id]);
    if let Some(exposed) = state.describe_any(is_exposed) {
        eprintln!("WARN {exposed} will be offline briefly, for lack of a second replica");
    }
}

/// Waits until any one node can be stopped safely. After `timeout`, returns what stands in the way.
async fn wait_until_healthy(
    hosts: &[Host],
    client: &ClientConfig,
    timeout: Duration,
) -> Result<ClusterState, String> {
    let (begun, admin) =
        (Instant::now(), Admin::start(client.clone()).map_err(|error| error.to_string())?);
    loop {
        let checked = async {
            let state = ClusterState::fetch(&admin).await.map_err(|error| error.to_string())?;
            check_health(&state, hosts)?;
            // The metadata can lag behind a restart, so also have each broker respond itself.
            for host in hosts.iter().filter(|host| host.is_broker()) {
                let response = admin.describe_log_dirs(host.id).await;
                let dirs = response.map_err(|error| format!("broker {}: {error}", host.id))?;
                if let Some(dir) = dirs.iter().find(|dir| dir.error.is_some()) {
                    return Err(format!("{} is offline on broker {}", dir.path, host.id));
                }
            }
            Ok(state)
        };
        match checked.await {
            Ok(state) => return Ok(state),
            Err(why) if begun.elapsed() >= timeout => {
                return Err(format!("the cluster is not healthy: {why}"));
            }
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Fails if a node is down or a replica is out of sync.
fn check_health(state: &ClusterState, hosts: &[Host]) -> Result<(), String> {
    let listed = hosts.iter().filter(|host| host.is_broker()).map(|host| host.id);
    let mut brokers = listed.chain(state.brokers.keys().copied());
    let voter = state.voters.iter().find(|(_, is_running)| !**is_running).map(|(id, _)| *id);
    if let Some(id) = voter.or_else(|| brokers.find(|id| !state.is_live_broker(*id))) {
        return Err(format!(
            "node {id} is down (start it, or remove it with `ottla cluster decommission {id}`)"
        ));
    }
    if let Some(moving) = state.describe_any(Partition::is_moving) {
        return Err(format!("a reassignment is in progress for {moving}"));
    }
    let lags = |it: &Partition| it.leader.is_none() || it.isr.len() < it.replicas.len();
    match state.describe_any(lags) {
        Some(lagging) => Err(format!("replicas are out of sync in {lagging}")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::file::parse;
    use super::*;

    #[test]
    fn only_a_complete_cluster_is_healthy() {
        let hosts = parse("a\nb\nc").unwrap();
        let check = |change: fn(&mut ClusterState)| {
            let mut state = ClusterState::example(4, &[&[1, 2, 3]]);
            change(&mut state);
            check_health(&state, &hosts).err().unwrap_or_default()
        };
        assert_eq!(check(|_| {}), "");
        assert!(check(|state| state.kill(4)).contains("node 4 is down"));
        assert!(check(|state| _ = state.brokers.remove(&2)).contains("node 2 is down"));
        assert!(check(|state| _ = state.voters.insert(9, false)).contains("node 9 is down"));
        let lagging =
            check(|state| state.partitions.values_mut().for_each(|it| it.isr.truncate(2)));
        assert!(lagging.contains("out of sync"), "{lagging}");
        assert_eq!(check(|state| state.hide(&[1, 2], &[1, 2])), "");
        assert!(check(|state| state.hide(&[1, 2], &[1])).contains("out of sync in 1 partition of"));
        assert_eq!(check(|state| state.hidden.doubt = Some("unknown".to_owned())), "");
    }

    #[test]
    fn the_active_controller_comes_last() {
        let (hosts, state) = (parse("a\nb\nc").unwrap(), ClusterState::example(3, &[]));
        let node =
            |host| Node { host, installation: Err(String::new()), properties: String::new() };
        let mut nodes: Vec<_> = hosts.iter().map(node).collect();
        let order = std::iter::from_fn(|| take_next(&mut nodes, &state).map(|it| it.host.id));
        assert_eq!(order.collect::<Vec<_>>(), [2, 3, 1]);
    }
}
