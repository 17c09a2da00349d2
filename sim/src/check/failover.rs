//! Takes a broker out of service under load, and demands that its partitions get other leaders.
//!
//! A leader cannot serve once it is killed or paused, or has lost its metadata lease. It must then
//! be replaced within two broker sessions. An election in the quorum begins every session anew, and
//! impaired links delay the fencing, so these allow for a margin.

use std::time::Duration;

use futures_util::future::try_join;
use ottla_client::admin::{ConfigChange, ResourceKind};
use ottla_metadata::MetadataImage;
use ottla_wire::base::BrokerId;
use tokio::time::Instant;

use super::availability::{current_image, wait_until};
use super::observer::{describe, machine_of};
use super::progress::{AFTERMATH, await_full_isr, session};
use crate::clients::one_of;
use crate::cluster::Cluster;
use crate::fault::Fault;
use crate::links::LinkQuality;
use crate::machine::{Machine, Shutdown};
use crate::net::HostId;
use crate::swarm::outage::Outage;
use crate::topics::{TOPIC, all_partitions};
use crate::topology::Roles;

/// What an election or impaired links may add to a failover.
pub(crate) const MARGIN: Duration = Duration::from_secs(4);

/// Injects `outage`, if the quorum can spare a broker that suits it, and ends it again.
///
/// # Errors
/// A deadline is missed.
pub(crate) async fn demand(cluster: &Cluster, outage: Outage) -> Result<(), String> {
    let Some(victim) = pick_victim(cluster, outage) else { return Ok(()) };
    if !cluster.can_lose_metadata(victim).await? {
        return Ok(());
    }
    let mut machine = cluster.hold(victim).await;
    let controller = active_controller(cluster).await?;
    let before = current_image(cluster);
    let failover = Failover { cluster, outage, victim, controller, before: &before };
    cluster.env.disturb();
    cluster.env.log(format!("{outage:?} ({victim}) until its partitions have other leaders"));
    failover.inject(&mut machine).await?;
    if !machine.is_running() {
        machine.boot().await?;
    }
    drop(machine);
    let remaining = match outage {
        Outage::Pause => failover.limit(),
        _ if outage.hits_disk() => AFTERMATH,
        _ => Duration::ZERO,
    };
    await_full_isr(cluster, remaining).await
}

/// Picks a broker that leads a partition. An observer is preferred for a hang, which voters meet
/// more often.
fn pick_victim(cluster: &Cluster, outage: Outage) -> Option<HostId> {
    let (image, topology) = (current_image(cluster), &cluster.env.topology);
    let partitions = all_partitions(&cluster.env.config);
    let states = partitions.iter().filter_map(|it| image.partition(&it.topic, it.partition));
    let leaders: Vec<_> = states.filter_map(|it| machine_of(it.leader)).collect();
    let (voters, observers): (Vec<_>, Vec<_>) =
        leaders.iter().partition(|id| topology.is_controller(**id));
    let candidates = match outage {
        Outage::ControllerOnly | Outage::BrokerOnly => voters,
        Outage::Hang if !observers.is_empty() => observers,
        _ => leaders,
    };
    (!candidates.is_empty()).then(|| one_of(&candidates))
}

/// The leader of the quorum and its epoch, if a broker can tell.
pub(crate) async fn active_controller(cluster: &Cluster) -> Result<Option<(HostId, i32)>, String> {
    let Ok(response) = cluster.admin()?.describe_quorum().await else { return Ok(None) };
    let quorum = response.topics.iter().flat_map(|topic| &topic.partitions).next();
    Ok(quorum.and_then(|it| Some((machine_of(BrokerId(it.leader_id.0))?, it.leader_epoch))))
}

/// An outage, and the state of the cluster when it began.
struct Failover<'a> {
    cluster: &'a Cluster,
    outage: Outage,
    victim: HostId,
    controller: Option<(HostId, i32)>,
    before: &'a MetadataImage,
}

impl Failover<'_> {
    /// Returns once the victim is replaced. It may be left stopped.
    async fn inject(&self, machine: &mut Machine) -> Result<(), String> {
        match self.outage {
            Outage::Kill => {
                machine.shut_down(Shutdown::Kill).await;
                self.wait().await?;
            }
            Outage::Pause => {
                machine.pause(self.limit());
                self.wait().await?;
            }
            // a broker whose hung calls are short, or hold up no log, keeps serving
            Outage::Hang => {
                machine.hang_until(self.wait_for_lease_loss()).await;
                self.wait().await?;
            }
            Outage::SlowStart => {
                machine.kill_unnoticed().await;
                machine.boot_slowly(self.wait()).await?;
            }
            Outage::FullMetadata => {
                machine.disk().set_metadata_full(true);
                tokio::select! {
                    biased;
                    () = self.wait_for_lease_loss() => {}
                    Err(error) = self.change_metadata() => return Err(error),
                }
                self.wait().await?;
                machine.disk().set_metadata_full(false);
            }
            Outage::ControllerOnly => {
                machine.kill_unnoticed().await;
                machine.override_roles(Roles { broker: false, controller: true });
                try_join(machine.boot(), self.wait()).await?;
                machine.shut_down(Shutdown::Clean).await;
            }
            Outage::BrokerOnly => {
                machine.shut_down(Shutdown::Kill).await;
                machine.override_roles(Roles { broker: true, controller: false });
                try_join(machine.boot(), self.wait()).await?;
                // no broker could reach the victim if it won this election
                if let Some((leader, _)) = active_controller(self.cluster).await?
                    && leader != self.victim
                {
                    self.cluster.hold(leader).await.inject(Fault::Kill).await?;
                }
                await_full_isr(self.cluster, Duration::ZERO).await?;
                machine.shut_down(Shutdown::Clean).await;
            }
        }
        Ok(())
    }

    /// Gives every node an entry to append. Only the attempt matters.
    async fn change_metadata(&self) -> Result<(), String> {
        let change = [ConfigChange::Set("segment.ms".to_owned(), "1209600000".to_owned())];
        drop(self.cluster.admin()?.alter_configs(ResourceKind::Topic, TOPIC, &change).await);
        Ok(())
    }

    /// The deadline of the failover, whatever happens in the quorum.
    fn limit(&self) -> Duration {
        // a successor may be elected, and be deposed again because of its slow disk
        let elections = if self.outage == Outage::SlowStart { 2 } else { 1 };
        2 * session(self.cluster) + elections * MARGIN
    }

    fn has_lease(&self) -> bool {
        let observer = self.cluster.env.observer.borrow();
        observer.running.get(&self.victim).is_some_and(|node| node.may_coordinate())
    }

    /// Waits until the victim has lost its lease, but not for longer than a failover may take.
    async fn wait_for_lease_loss(&self) {
        let is_lost = |_: &_| if self.has_lease() { Err(String::new()) } else { Ok(()) };
        drop(wait_until(self.cluster, self.limit(), is_lost).await);
    }

    /// Whether the victim may lead after all: it has a lease, or its successor has registered.
    fn can_serve(&self, image: &MetadataImage) -> bool {
        let id = BrokerId(self.victim.into());
        let process = |image: &MetadataImage| image.broker(id).map(|it| it.incarnation_id);
        match self.outage {
            Outage::Hang | Outage::FullMetadata => self.has_lease(),
            _ => image.is_alive(id) && process(image) != process(self.before),
        }
    }

    /// Waits until each partition with another ISR member has a leader that can serve.
    async fn wait(&self) -> Result<(), String> {
        let (cluster, limit, begun) = (self.cluster, self.limit(), Instant::now());
        let (partitions, victim) =
            (all_partitions(&cluster.env.config), BrokerId(self.victim.into()));
        let has_moved = |image: &MetadataImage| {
            for partition in partitions.iter().filter(|_| !self.can_serve(image)) {
                if let Some(it) = image.partition(&partition.topic, partition.partition)
                    && it.isr.iter().any(|id| *id != victim)
                    && (it.leader == victim || !it.has_leader())
                {
                    let state = describe(it);
                    return Err(format!("no failover of {partition} in {limit:?}: {state}"));
                }
            }
            Ok(())
        };
        wait_until(cluster, limit, has_moved).await?;
        let took = begun.elapsed();
        if took > 2 * session(cluster)
            && cluster.env.topology.links == LinkQuality::default()
            && self.controller.is_some()
            && active_controller(cluster).await? == self.controller
        {
            return Err(format!(
                "no failover in two sessions: broker {victim} has led for {took:?} without serving"
            ));
        }
        Ok(())
    }
}
