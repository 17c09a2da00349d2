//! The phases of a run: form the cluster, inject faults under client load, heal, and verify.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{FusedFuture, try_join, try_join_all, try_join4};
use ottla_metadata::MetadataLevel;
use ottla_runtime::random;
use ottla_wire::base::ProducerId;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::backup::Backups;
use crate::check::history::Logs;
use crate::check::{
    availability, compaction, failover, idle_week, observer, progress, recovery, replica,
};
use crate::cluster::Cluster;
use crate::fault::{Fault, Scope};
use crate::links::LinkQuality;
use crate::net::HostId;
use crate::operator::Operator;
use crate::plan::Event;
use crate::swarm::resources;
use crate::workload::Workload;
use crate::{balancer, coverage, zookeeper};

/// The timeout for faults to end after their time, and for the clients to finish.
const TIMEOUT: Duration = Duration::from_secs(600);
/// The timeout for reading the logs, which may first have to wait for the cluster to recover.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs the workloads with the faults of `plan`, and returns the final logs of the plain topic.
///
/// # Errors
/// A violation that ends the run.
pub(crate) async fn run(
    cluster: &Cluster,
    length: Duration,
    plan: &[Event],
) -> Result<Logs, String> {
    let begun = Instant::now();
    // the faults of ZooKeeper may hit while the cluster forms
    let mut zookeeper_faults = pin!(zookeeper::inject_faults(cluster, begun, plan).fuse());
    let mut start = Box::pin(cluster.start());
    tokio::select! {
        biased;
        started = &mut start => started?,
        ended = &mut zookeeper_faults => ended.and(start.await)?,
    }
    let phases = async {
        let remaining_faults = async {
            if zookeeper_faults.is_terminated() { Ok(()) } else { zookeeper_faults.await }
        };
        let load = async {
            cluster.clients.create_topics().await?;
            let backups = Backups::start(cluster).await?;
            let bank = try_join_all(backups.iter().map(|it| it.run(length)));
            try_join(inject_under_load(cluster, begun, length, plan), bank).await?;
            Ok::<_, String>(backups)
        };
        let (backups, ()) = try_join(load, remaining_faults).await?;
        if plan.iter().all(|event| event.fault.spares_disks()) && !cluster.env.config.damages_files
        {
            availability::check_producer_ids(cluster, ProducerId(0))?;
        }
        if cluster.env.config.balances {
            wait_for_hung_calls(cluster).await;
            // a cut outlasts its injection, and rightly makes a broker count as dead once a restart
            // moves the controller behind it
            if let Some(until) = cluster.env.net.links.all_open_at() {
                sleep_until(until).await;
            }
            Box::pin(balancer::verify(cluster)).await?;
        }
        Ok((verify(cluster).await?, backups))
    };
    let result: Result<_, String> = tokio::select! {
        biased;
        Err(error) = cluster.supervise() => Err(error),
        Err(error) = observer::watch(&cluster.env) => Err(error),
        never = resources::evict_pages(&cluster.env) => match never {},
        result = phases => result,
    };
    if !cluster.env.config.damages_files {
        for alarm in coverage::take_alarms() {
            cluster.env.add_violation(format!("no fault explains the alarm {alarm}"));
        }
    }
    let (logs, backups) = result?;
    if let Some(backups) = backups
        && let Err(violation) = Box::pin(backups.verify()).await
    {
        cluster.env.add_violation(violation);
    }
    Ok(logs)
}

async fn inject_under_load(
    cluster: &Cluster,
    begun: Instant,
    length: Duration,
    plan: &[Event],
) -> Result<(), String> {
    let clients = &cluster.clients;
    let tasks = clients.spawn_all();

    let machines = cluster.members().into_iter();
    let machines = try_join_all(machines.map(|id| inject_machine_faults(cluster, id, begun, plan)));
    let tools = zookeeper::run_tools(cluster, begun + length);
    let procedures = async {
        match cluster.env.config.balances {
            true => Box::pin(balancer::run(cluster, length)).await,
            false => Operator::new(cluster).run(begun, plan).await,
        }
    };
    let upgrade = async {
        let Some(at) = cluster.env.config.upgrade_at else { return Ok(()) };
        sleep_until(begun + at).await;
        Box::pin(cluster.request_level(MetadataLevel::LATEST)).await
    };
    let faults = try_join4(machines, procedures, tools, upgrade);
    let ended = timeout(length * 2 + TIMEOUT, faults).await;
    ended.map_err(|_| "timed out waiting for a fault to end")??;
    sleep_until(begun + length).await;
    if cluster.env.config.demands_progress && !cluster.env.config.balances {
        Box::pin(progress::demand(cluster, plan)).await?;
    }
    if let Some(outage) = cluster.env.config.outage {
        Box::pin(failover::demand(cluster, outage)).await?;
    }
    if let Some(incident) = cluster.env.config.incident {
        Box::pin(Operator::new(cluster).run_incident(incident)).await?;
    }

    cluster.env.net.links.set_quality(LinkQuality::default());
    clients.done.set(true);
    for task in tasks {
        let ended = timeout(TIMEOUT, task).await;
        ended
            .map_err(|_| "timed out waiting for a client to finish")?
            .map_err(|_| "a client panicked")??;
    }
    Ok(())
}

async fn inject_machine_faults(
    cluster: &Cluster,
    id: HostId,
    begun: Instant,
    plan: &[Event],
) -> Result<(), String> {
    // With machine faults alone, a run has one `NewDisks` and fixed voters, which any quorum of
    // three survives. Otherwise the fault waits for its turn, like a procedure of the operator.
    let takes_turns = cluster.env.topology.voters.len() < 3
        || cluster.env.config.balances
        || cluster.env.zookeeper.is_some()
        || plan.iter().any(|event| event.fault.scope() != Scope::Machine);
    for event in plan.iter().filter(|it| it.machine == id && it.fault.scope() == Scope::Machine) {
        sleep_until(begun + event.at).await;
        let turn = match event.fault == Fault::NewDisks && takes_turns {
            true => Some(cluster.quorum_change.lock().await),
            false => None,
        };
        let mut machine = cluster.hold(id).await;
        if machine.is_running() && (turn.is_none() || cluster.can_lose_metadata(id).await?) {
            machine.inject(event.fault).await?;
        }
    }
    Ok(())
}

/// Checks that the broker releases its whole memory budget. The last request of a crashed client
/// holds its share until it is complete.
async fn wait_for_memory(cluster: &Cluster) -> Result<(), String> {
    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        let in_use = cluster.hold(1).await.memory_in_use();
        if in_use == (0, 0) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(format!(
                "memory budget leaked without clients: (bytes, waiters) = {in_use:?}"
            ));
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Waits until every call to a hung disk has returned. Until then, a request may outlive its
/// client, hold memory and append late, and the balancer may be stuck in a round.
async fn wait_for_hung_calls(cluster: &Cluster) {
    if let Some(until) = cluster.env.hangs_until.get() {
        sleep_until(until).await;
    }
}

/// Reads the logs, and checks that the cluster recovers and that a restart changes nothing.
pub(crate) async fn verify(cluster: &Cluster) -> Result<Logs, String> {
    let env = &cluster.env;
    wait_for_hung_calls(cluster).await;
    let logs = read_logs(cluster, "after the faults").await?;
    check_deletions(cluster, &logs);
    // let closed connections finish their cleanup
    sleep(Duration::from_secs(1)).await;
    if env.topology.is_cluster() {
        if let Err(problem) = recovery::wait(cluster).await {
            // go on to report lost records too
            env.add_violation(problem);
            return Ok(logs);
        }
    } else {
        wait_for_memory(cluster).await?;
    }
    zookeeper::wait_for_mirror(cluster).await?;
    verify_ledger(cluster).await?;
    // the checks of the balancer have restarted nodes already
    if env.config.balances {
        return cluster.clients.write_to_all().await.map(|()| logs);
    }
    let first_id = availability::current_image(cluster).min_unrotated_producer_id();
    // written records must survive both a clean restart and a kill
    let mut machines = cluster.hold_all(&cluster.members()).await;
    let restarts = machines.iter_mut().map(|machine| {
        let graceful = random().is_multiple_of(2);
        machine.inject(if graceful { Fault::Restart } else { Fault::Kill })
    });
    try_join_all(restarts).await?;
    drop(machines);
    let again = read_logs(cluster, "after the final restart").await?;
    env.history.borrow_mut().compare(&logs, &again);
    check_deletions(cluster, &again);
    for topic in env.tenant_topics.take() {
        topic.verify(env).await;
    }
    cluster.clients.read_all_committed("after the final restart").await?;
    cluster.clients.write_to_all().await?;
    zookeeper::wait_for_mirror(cluster).await?;
    if env.config.runs(Workload::Queues) {
        // new records must arrive, and no finished one with them
        Box::pin(cluster.clients.clone().run_queue()).await?;
    }
    if env.config.runs(Workload::Transactions) {
        cluster.clients.commit_with_each_id().await?;
    }
    availability::check_producer_ids(cluster, first_id)?;
    // a run with a bucket has a last incident of its own
    if env.seed.is_multiple_of(2) && !env.config.has_bucket {
        Box::pin(availability::reboot_without_a_broker(cluster)).await?;
    } else if env.config.variation.has_idle_week {
        Box::pin(idle_week::demand(cluster)).await?;
    }
    Ok(logs)
}

/// Every replica that may lead has made an acknowledged trim durable, so only the loss of files can
/// bring its records back.
fn check_deletions(cluster: &Cluster, logs: &Logs) {
    if !cluster.env.has_lost_log_starts.get() {
        cluster.env.history.borrow_mut().check_deletions(logs);
    }
}

/// Waits for all transactions to end and for the cleaner to catch up. Then enters what a consumer
/// and each replica have in the ledger.
async fn verify_ledger(cluster: &Cluster) -> Result<(), String> {
    let env = &cluster.env;
    if env.config.runs(Workload::Transactions) {
        cluster.clients.wait_until_stable().await?;
    }
    cluster.clients.read_all_committed("after the faults").await?;
    if env.config.runs(Workload::Compaction)
        && let Err(problem) = compaction::wait_for_cleaner(env).await
    {
        env.add_violation(problem);
    }
    replica::scan_all(env);
    Ok(())
}

async fn read_logs(cluster: &Cluster, when: &str) -> Result<Logs, String> {
    let logs = timeout(READ_TIMEOUT, cluster.clients.read_all()).await;
    logs.unwrap_or_else(|_| Err("timed out".to_owned())).map_err(|error| {
        let cause = recovery::check(cluster).err().filter(|_| cluster.env.topology.is_cluster());
        let cause = cause.map(|cause| format!("; {cause}"));
        format!("cannot read the logs {when}: {error}{}", cause.unwrap_or_default())
    })
}
