//! What a broker of a cluster looks after as long as it runs: its followers, its disks and cores,
//! and whether it still hears the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use actix::Addr;
use futures_util::future::join_all;
use ottla_runtime::{blocking, monotonic_ms, sleep, tell, timeout};

use super::start::twin;
use crate::controller::cluster::Hindrance;
use crate::controller::founding::look_for_other_cluster;
use crate::controller::{BrokerRequest, CONTROL_CORE};
use crate::node::Node;
use crate::partition::{
    FollowerAbsent, IsrProposalCompleted, LeaseExpired, PartitionActor, PendingIsrChange, ShrinkIsr,
};
use crate::storage::StorageDir;

/// How often a broker of several looks whether another one has its id.
const LOOK_FOR_TWINS: Duration = Duration::from_secs(10);

/// How often a broker of several looks whether its disks take anything, and its cores move.
const LOOK_AT_DISKS: Duration = Duration::from_millis(250);

/// The timeout for a core to respond to the liveness probe.
const STANDS_STILL: Duration = Duration::from_millis(1_500);

/// How often a broker of several looks whether it hears the others.
const LOOK: Duration = Duration::from_millis(25);

/// How often a leader looks whether its followers still fetch.
const LOOK_AT_FOLLOWERS_MS: u64 = 200;

/// Takes them all up, for a broker that has made itself known.
pub(super) fn begin(node: &Arc<Node>) {
    take_proposals(node);
    leave_lagging_behind(node);
    doubt_in_silence(node);
    step_back_from_full_disks(node);
    watch_cores(node);
    watch_for_twins(node);
    watch_for_other_cluster(node);
    balance_leaders(node);
    log_controller_elections(node);
}

/// Logs each newly elected active controller, on every node: the log of any one of them then shows
/// where to look for the cluster's events.
fn log_controller_elections(node: &Arc<Node>) {
    let logged_epoch = AtomicU64::new(0);
    every(node, LOOK, async move |node| {
        let voter = node.controller.cluster().and_then(|cluster| cluster.voter.load_full());
        let Some((leader, epoch)) = voter.and_then(|voter| voter.leader_and_epoch()) else {
            return;
        };
        if logged_epoch.swap(epoch, Ordering::Relaxed) != epoch {
            tracing::info!(controller = leader.0, epoch, "active controller elected");
        }
    });
}

/// From now on this broker ends when another one has its id.
fn watch_for_twins(node: &Arc<Node>) {
    every(node, LOOK_AT_DISKS, async |node| {
        let cluster = node.controller.cluster();
        if let Some(cluster) = cluster.filter(|it| it.is_replaced_in(&node.image.load())) {
            cluster.give_way();
        }
    });
    let quorum = node.settings.quorum.as_ref();
    // the others find those that are not listed by their visits
    if quorum.is_none_or(|quorum| quorum.voters.iter().all(|it| it.id != node.broker_id.0)) {
        return;
    }
    every(node, LOOK_FOR_TWINS, async |node| {
        if let Some(why) = twin(&node).await {
            node.supervisor.fatal_error().report(&format!("node.id={}: {why}", node.broker_id));
        }
    });
}

/// Says once if this node is a cluster of its own although its settings lead to another.
fn watch_for_other_cluster(node: &Arc<Node>) {
    let Some(cluster) = node.controller.cluster().map(Arc::downgrade) else { return };
    node.cores.run_on(CONTROL_CORE, move || drop(actix::spawn(look_for_other_cluster(cluster))));
}

/// From now on what leaders on this broker want their in-sync replicas to be is decided: all that
/// has come meanwhile together.
fn take_proposals(node: &Arc<Node>) {
    let (mut proposals, weak) = (node.partitions.proposals().open(), Arc::downgrade(node));
    let run = async move {
        while let Some(first) = proposals.recv().await {
            let mut all = vec![first];
            while let Ok(next) = proposals.try_recv() {
                all.push(next);
            }
            let Some(node) = weak.upgrade() else { return };
            let changes = all.iter().map(|proposal| proposal.change.clone()).collect();
            // A proposal without an answer may have been written. Until that is known, its leader
            // commits nothing without those who join: they may be elected.
            if !node.controller.request(BrokerRequest::AlterIsr(changes)).await {
                return;
            }
            for PendingIsrChange { partition, change } in all {
                if let Some(route) = node.partitions.route(&partition) {
                    tell(&route.addr, IsrProposalCompleted(change.leader_epoch));
                }
            }
        }
    };
    node.cores.run_on(CONTROL_CORE, move || drop(actix::spawn(run)));
}

/// From now on no leader on this broker waits for followers that lag for too long, or that have
/// stopped fetching from it though the cluster hears them.
fn leave_lagging_behind(node: &Arc<Node>) {
    let most_ms = u64::try_from(node.settings.replica_lag_time_max_ms).unwrap_or(u64::MAX);
    every(node, Duration::from_millis((most_ms / 2).max(1)), async move |node| {
        for addr in replicated(&node) {
            tell(&addr, ShrinkIsr(most_ms));
        }
    });
    every(node, Duration::from_millis(LOOK_AT_FOLLOWERS_MS), async move |node| {
        let Some(cluster) = node.controller.cluster() else { return };
        let sessions = &node.fetch_sessions.followers;
        let absent = sessions.absent(LOOK_AT_FOLLOWERS_MS, cluster.session_ms(), most_ms);
        for follower in absent.into_iter().filter(|id| node.image.load().is_alive(*id)) {
            for addr in replicated(&node) {
                tell(&addr, FollowerAbsent(follower));
            }
        }
    });
}

/// The partitions here that other brokers have too.
fn replicated(node: &Node) -> impl Iterator<Item = Arc<Addr<PartitionActor>>> {
    node.partitions.list().into_iter().filter_map(|partition| {
        let spec = node.partitions.spec(&partition)?;
        let route = node.partitions.route(&partition)?;
        (spec.leadership.replicas.len() > 1).then(|| Arc::clone(&route.addr))
    })
}

/// From now on partitions take nothing more while the cluster may have given them to others.
fn doubt_in_silence(node: &Arc<Node>) {
    let (was_in_touch, heard) = (AtomicBool::new(true), AtomicBool::new(true));
    every(node, LOOK, async move |node| {
        let Some(cluster) = node.controller.cluster() else { return };
        cluster.look();
        let hears = cluster.hears_voters();
        match (heard.swap(hears, Ordering::Relaxed), hears) {
            (false, true) => tracing::info!(
                "controller quorum restored: a majority of voters is reachable again"
            ),
            (true, false) => tracing::warn!(
                "controller quorum lost: a majority of voters is unreachable; until it is \
                 restored, this broker rejects writes to replicated partitions and consumer \
                 groups are unavailable"
            ),
            _ => {}
        }
        let is_in_touch = cluster.is_in_touch();
        if was_in_touch.swap(is_in_touch, Ordering::Relaxed) == is_in_touch {
            return;
        }
        for addr in replicated(&node) {
            tell(&addr, LeaseExpired(!is_in_touch));
        }
    });
}

/// From now on others lead what lies in log directories that take nothing.
fn step_back_from_full_disks(node: &Arc<Node>) {
    every(node, LOOK_AT_DISKS, async |node| {
        let Some(cluster) = node.controller.cluster() else { return };
        let dirs = node.storage.dirs().iter();
        let refusing = dirs.filter(|dir| dir.log_dir().health().is_rejecting());
        // the others still take what this broker writes itself
        let (full, low): (Vec<_>, Vec<_>) =
            refusing.partition(|dir| dir.log_dir().health().is_full());
        let ids = |dirs: Vec<&Arc<StorageDir>>| dirs.iter().map(|dir| dir.id()).collect::<Vec<_>>();
        let (full, low) = (ids(full), ids(low));
        // who cannot write metadata would not learn that others lead
        let writes_metadata = full.is_empty() || has_room_for_metadata(&node).await;
        if cluster.hinder(Hindrance::Metadata, !writes_metadata) && !writes_metadata {
            tracing::warn!(
                "cannot write metadata: this broker has fenced itself, and other brokers lead \
                 its partitions until it can write again"
            );
        }
        if !(full.is_empty() && low.is_empty()) && writes_metadata {
            // if it was too late, the next time does it
            node.controller.try_request(BrokerRequest::ResignInDirs { full, low }).await;
        }
    });
}

/// Whether something can be written where the metadata lies, if that is a log directory.
async fn has_room_for_metadata(node: &Node) -> bool {
    let mut dirs = node.storage.dirs().iter();
    let home = dirs.find(|dir| dir.log_dir().path() == node.metadata_dir.as_path());
    let Some(home) = home else { return true };
    let env = home.log_dir().env().clone();
    blocking(move || env.health.probe_write(&*env.disk)).await.unwrap_or(false)
}

/// From now on this node is silent while one of its cores stands still.
fn watch_cores(node: &Arc<Node>) {
    every(node, LOOK_AT_DISKS, async |node| {
        let Some(cluster) = node.controller.cluster() else { return };
        let asked_ms = monotonic_ms();
        let cores = (0..node.cores.count()).map(|core| node.cores.call_on(core, || ()));
        let moves = timeout(STANDS_STILL, join_all(cores)).await.is_some();
        // whoever stood still as a whole knows nothing of the others
        let slept = monotonic_ms().saturating_sub(asked_ms) > 2 * STANDS_STILL.as_millis() as u64;
        if slept || !cluster.hinder(Hindrance::Core, !moves) {
            return;
        }
        if moves {
            tracing::info!("all cores are responsive again");
        } else {
            tracing::error!(
                "a core has been unresponsive for {} ms, possibly a hung disk: this broker has \
                 fenced itself, and other brokers lead its partitions until the core responds",
                STANDS_STILL.as_millis()
            );
        }
    });
}

/// From now on leaders go back to where they were placed, after the brokers there have returned.
fn balance_leaders(node: &Arc<Node>) {
    let seconds = node.settings.leader_imbalance_check_interval_seconds.max(1).unsigned_abs();
    if node.settings.auto_leader_rebalance_enable {
        every(node, Duration::from_secs(seconds), async |node| {
            // if it was too late, the next time does it
            node.controller.try_request(BrokerRequest::ElectPreferredLeaders).await;
        });
    }
}

/// Does something again and again on the control core, as long as `node` lives.
fn every(node: &Arc<Node>, period: Duration, act: impl AsyncFn(Arc<Node>) + Send + 'static) {
    let weak = Arc::downgrade(node);
    let run = move || {
        actix::spawn(async move {
            loop {
                sleep(period).await;
                let Some(node) = weak.upgrade() else { return };
                act(node).await;
            }
        });
    };
    node.cores.run_on(CONTROL_CORE, run);
}

#[cfg(test)]
mod tests {
    use actix::{Actor, Context, Handler, System};
    use ottla_config::Settings;
    use ottla_metadata::IsrChange;
    use ottla_runtime::Clock;
    use ottla_wire::base::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
    use tokio::sync::mpsc;

    use super::*;
    use crate::controller::{Command, ControllerError};
    use crate::test_kit::node_with_clock;

    /// A controller that leaves the answers to the test.
    struct Controller(mpsc::Sender<Command>);

    impl Actor for Controller {
        type Context = Context<Self>;
    }

    impl Handler<Command> for Controller {
        type Result = ();

        fn handle(&mut self, command: Command, _: &mut Context<Self>) {
            assert!(self.0.try_send(command).is_ok(), "only one command is in flight at a time");
        }
    }

    #[test]
    fn a_proposal_stands_until_its_outcome_is_known() {
        System::new().block_on(async {
            let node = node_with_clock(Clock::system(), 1, Settings::defaults());
            let (sender, mut commands) = mpsc::channel(1);
            node.controller.direct_to(Some(Controller(sender).start().recipient()));
            take_proposals(&node);
            let change = IsrChange {
                topic_id: TopicId::nil(),
                partition: 0,
                leader_epoch: LeaderEpoch(0),
                from: vec![BrokerId(1)],
                to: vec![BrokerId(1), BrokerId(2)],
                joining_epoch: Some(7),
            };
            let partition = TopicPartition::new("t", 0);
            assert!(
                node.partitions
                    .proposals()
                    .put(PendingIsrChange { partition, change: change.clone() })
            );
            for answer in [Some(Err(ControllerError::Lost)), None, Some(Ok(()))] {
                let asked = timeout(Duration::from_secs(30), commands.recv()).await.flatten();
                let Some(Command::Broker(request, reply)) = asked else {
                    panic!("the proposal is not retried: {asked:?}");
                };
                assert!(matches!(request, BrokerRequest::AlterIsr(all) if all == [change.clone()]));
                if let Some(answer) = answer {
                    reply.send(answer).expect("the sender waits");
                }
            }
            node.cores.stop().await;
        });
    }
}
