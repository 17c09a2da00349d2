//! Demands health and a failover in time while the clients still run, and slow links stay slow.

use std::time::Duration;

use ottla_metadata::MetadataImage;
use ottla_wire::base::BrokerId;

use super::availability::wait_until;
use super::observer::describe;
use crate::clients::{one_in, one_of};
use crate::cluster::Cluster;
use crate::fault::Fault;
use crate::machine::Shutdown;
use crate::net::HostId;
use crate::plan::Event;
use crate::swarm::Dimension;
use crate::topics::all_partitions;

/// How long replicas may take to rejoin the ISR, beyond one broker session.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a failover may take, beyond two broker sessions. The quorum may need a new leader.
const FAILOVER_MARGIN: Duration = Duration::from_secs(4);
/// How long the effects of a fault that [lingers](Fault::lingers) can last.
const AFTERMATH: Duration = Duration::from_secs(60);

/// Waits for a full ISR. In some runs, then takes a broker away and brings it back.
///
/// # Errors
/// A deadline is missed.
pub(crate) async fn demand(cluster: &Cluster, plan: &[Event]) -> Result<(), String> {
    let lingers = plan.iter().any(|event| event.fault.lingers());
    await_full_isr(cluster, if lingers { AFTERMATH } else { Duration::ZERO }).await?;
    let victim = one_of(&cluster.brokers());
    if !lingers && one_in(3) && cluster.can_lose_metadata(victim).await? {
        fail_over(cluster, victim).await?;
    }
    Ok(())
}

fn session(cluster: &Cluster) -> Duration {
    Duration::from_millis(cluster.env.config.variation.session_ms)
}

async fn await_full_isr(cluster: &Cluster, extra: Duration) -> Result<(), String> {
    let partitions = all_partitions(&cluster.env.config);
    let is_full = |image: &MetadataImage| {
        for partition in &partitions {
            if let Some(it) = image.partition(&partition.topic, partition.partition)
                && (!it.has_leader() || it.isr.len() < it.replicas.len())
            {
                return Err(format!("{partition} stays under-replicated: {}", describe(it)));
            }
        }
        Ok(())
    };
    let limit = REJOIN_TIMEOUT + session(cluster) + extra;
    wait_until(cluster, limit, is_full).await.map_err(|why| format!("under load, {why}"))
}

async fn fail_over(cluster: &Cluster, victim: HostId) -> Result<(), String> {
    let env = &cluster.env;
    let limit = 2 * session(cluster) + FAILOVER_MARGIN;
    let mut machine = cluster.hold(victim).await;
    env.disturb();
    let mut faults = vec![Fault::Kill, Fault::Pause];
    if Dimension::FailoverOfHungBrokers.is_on() {
        faults.push(Fault::Hang);
    }
    let fault = one_of(&faults);
    env.log(format!("{fault} ({victim}) until its partitions have other leaders"));
    let mut remaining = Duration::ZERO;
    match fault {
        Fault::Kill => machine.shut_down(Shutdown::Kill).await,
        Fault::Pause => {
            machine.pause(limit);
            remaining = limit;
        }
        _ => {
            machine.hang(limit);
            remaining = AFTERMATH;
        }
    }
    let partitions = all_partitions(&env.config);
    let victim = BrokerId(victim.into());
    let has_moved = |image: &MetadataImage| {
        for partition in &partitions {
            if let Some(it) = image.partition(&partition.topic, partition.partition)
                && it.isr.iter().any(|id| *id != victim)
                && (it.leader == victim || !it.has_leader())
            {
                return Err(format!("no failover of {partition} in {limit:?}: {}", describe(it)));
            }
        }
        Ok(())
    };
    wait_until(cluster, limit, has_moved).await?;
    if !machine.is_running() {
        machine.boot().await?;
    }
    drop(machine);
    await_full_isr(cluster, remaining).await
}
