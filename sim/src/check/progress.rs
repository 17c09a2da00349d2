//! Demands health in time while the clients still run, and slow links stay slow.

use std::time::Duration;

use ottla_metadata::MetadataImage;

use super::availability::wait_until;
use super::observer::describe;
use crate::cluster::Cluster;
use crate::plan::Event;
use crate::topics::all_partitions;

/// How long replicas may take to rejoin the ISR, beyond one broker session.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the effects of a fault that [lingers](crate::Fault::lingers) can last.
pub(super) const AFTERMATH: Duration = Duration::from_secs(60);

/// Waits for a full ISR.
///
/// # Errors
/// A deadline is missed.
pub(crate) async fn demand(cluster: &Cluster, plan: &[Event]) -> Result<(), String> {
    let lingers = plan.iter().any(|event| event.fault.lingers());
    await_full_isr(cluster, if lingers { AFTERMATH } else { Duration::ZERO }).await
}

pub(crate) fn session(cluster: &Cluster) -> Duration {
    Duration::from_millis(cluster.env.config.variation.session_ms)
}

pub(crate) async fn await_full_isr(cluster: &Cluster, extra: Duration) -> Result<(), String> {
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
