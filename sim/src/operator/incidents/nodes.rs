//! Incidents in which a healthy broker must keep its place, and a silent one must lose it.

use std::convert::Infallible;

use futures_util::future::{join, join_all};
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use ottla_metadata::MetadataImage;
use ottla_wire::base::BrokerId;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::probe::{ALL, PROBE, probe};
use super::{BACKOFF, DEADLINE, retry};
use crate::check::availability::wait_until;
use crate::check::failover::{MARGIN, active_controller};
use crate::check::progress::session;
use crate::machine::{Machine, Shutdown};
use crate::net::HostId;
use crate::operator::outages::{shut_down, start};
use crate::operator::requests::produce_request;
use crate::operator::{Done, Operator};
use crate::topology::{DUPLICATE, Roles, VACANT};

/// How often the active controller is restarted at most.
const ELECTIONS: u32 = 4;
/// The size of the record that each producer of a crowd sends.
const CROWD_RECORD_BYTES: usize = 40_000;

impl Operator<'_> {
    /// Waits until a running node is the active controller, and returns it.
    async fn controller(&self) -> Result<HostId, String> {
        retry(async || match active_controller(self.cluster).await? {
            Some((id, _)) if self.is_running(id) => Ok(id),
            _ => Err("the quorum has no leader".to_owned()),
        })
        .await
    }

    /// Restarts a node. It stays down for long enough that another controller can be elected.
    async fn restart(&mut self, node: HostId) -> Done {
        let mut machine = self.cluster.hold(node).await;
        shut_down(self.env, &mut machine, self.stop_or_kill()).await;
        self.wait(500..2_500).await;
        start(self.env, &mut machine).await
    }

    /// The running voters but `leader`, in random order.
    fn followers(&mut self, leader: HostId) -> Vec<HostId> {
        let mut voters = self.shuffled(self.env.topology.voters.clone());
        voters.retain(|id| *id != leader && self.is_running(*id));
        voters
    }

    /// Picks a running broker that is not a controller, if procedures have left one.
    fn pick_observer(&mut self) -> Option<HostId> {
        let mut brokers = self.pick_brokers(usize::MAX).into_iter();
        brokers.find(|id| !self.env.topology.is_controller(*id))
    }

    /// Kills a voter, and starts its replacement with the settings of another. The remaining nodes
    /// must serve before the dead one is back.
    pub(super) async fn replace_voter_wrongly(&mut self) -> Done {
        let env = self.env;
        let mut dead = self.cluster.hold(self.one_of(&env.topology.voters)).await;
        shut_down(env, &mut dead, Shutdown::Kill).await;
        self.wait_for_writes().await;
        let leader = self.controller().await?;
        let followers = self.followers(leader);
        let node = if self.rng.u8(..4) == 0 { leader } else { self.one_of(&followers) };
        env.log(format!("start a duplicate of node {node}"));
        let mut duplicate = Machine::new(DUPLICATE, node, &self.cluster.env);
        let refused = timeout(DEADLINE, refuse(&mut duplicate)).await;
        duplicate.discard().await;
        refused.map_err(|_| format!("the duplicate of node {node} is not refused"))??;
        self.wait_for_writes().await;
        let replicas = self.pick_brokers(3);
        self.create_probe(&replicas, &[]).await?;
        self.write("key", b"value").await?;
        start(env, &mut dead).await
    }

    /// Restarts the active controller a few times, while a service manager keeps starting a
    /// duplicate of a broker.
    pub(super) async fn elect_beside_duplicate(&mut self) -> Done {
        let Some(broker) = self.pick_observer() else { return Ok(()) };
        let original = self.cluster.hold(broker).await;
        self.env.log(format!("keep starting a duplicate of node {broker}"));
        let mut duplicate = Machine::new(DUPLICATE, broker, &self.cluster.env);
        let elections = async {
            for _ in 0..ELECTIONS {
                self.wait_for_writes().await;
                let leader = self.controller().await?;
                self.restart(leader).await?;
            }
            Ok(())
        };
        let result = tokio::select! {
            biased;
            Err(error) = keep_refusing(&mut duplicate) => Err(error),
            result = elections => result,
        };
        duplicate.discard().await;
        match original.has_failed() {
            true => Err(format!("the healthy broker {broker} has exited")),
            false => result,
        }
    }

    /// Gives a broker an outdated address of one voter, and brings about elections until that one
    /// leads. A follower must then be able to rejoin an ISR that the broker leads.
    pub(super) async fn run_with_outdated_address(&mut self) -> Done {
        let env = self.env;
        let Some(broker) = self.pick_observer() else { return Ok(()) };
        let moved = self.one_of(&env.topology.voters);
        let mut machine = self.cluster.hold(broker).await;
        shut_down(env, &mut machine, self.stop_or_kill()).await;
        env.log(format!("node {broker} gets an outdated address of voter {moved}"));
        machine.override_voters(|id| Some(if id == moved { VACANT } else { id }));
        let started = timeout(DEADLINE, start(env, &mut machine)).await;
        started.map_err(|_| format!("broker {broker} does not start in {DEADLINE:?}"))??;
        drop(machine);
        let replicas = self.pick_replicas(broker);
        self.create_probe(&replicas, &[]).await?;
        for _ in 0..ELECTIONS {
            match self.controller().await? {
                leader if leader == moved => break,
                leader => self.restart(leader).await?,
            }
        }
        if let Some(follower) = replicas[1..].iter().find(|id| **id != moved) {
            self.restart(*follower).await?;
        }
        self.await_probe_isr(replicas.len()).await?;
        self.write("key", b"value").await.map(drop)
    }

    /// Pauses one of three voters. Producers that wait for it use up the memory budget of another,
    /// which must still take a large entry from the quorum, and then the one that fences.
    pub(super) async fn crowd_voter(&mut self) -> Done {
        let leader = self.controller().await?;
        let [crowded, silent] = self.followers(leader)[..] else { return Ok(()) };
        self.create_probe(&[crowded, leader, silent], &[]).await?;
        self.write("key", b"value").await?;
        let machine = self.cluster.hold(silent).await;
        let limit = 2 * session(self.cluster) + MARGIN;
        let resumes_at = Instant::now() + limit;
        self.env.log(format!("pause node {silent}, and crowd node {crowded}"));
        machine.pause(limit);
        let budget = self.env.observer.borrow().running.get(&crowded).map(|it| it.budget.limit());
        let request = produce_request(&probe(), None, &vec![0; CROWD_RECORD_BYTES]).with_acks(ALL);
        let producers = (0..budget.unwrap_or(0)).step_by(CROWD_RECORD_BYTES);
        let producers = producers.map(|_| self.produce(request.clone(), DEADLINE));
        let load = async {
            join(join_all(producers), self.append_large_entry(leader)).await;
            std::future::pending().await
        };
        let is_fenced = |image: &MetadataImage| match image.is_alive(BrokerId(silent.into())) {
            true => Err(format!("the silent broker {silent} is not fenced in {limit:?}")),
            false => Ok(()),
        };
        tokio::select! {
            biased;
            result = wait_until(self.cluster, limit, is_fenced) => result?,
            () = load => {}
        }
        sleep_until(resumes_at).await;
        Ok(())
    }

    /// Changes a long setting. Its entry is as large as one that moves hundreds of leaders.
    async fn append_large_entry(&self, controller: HostId) {
        /// The resource type of a topic.
        const TOPIC: i8 = 2;
        // the crowd comes first
        sleep(3 * BACKOFF).await;
        let replicas: Vec<_> = (1..3_000).map(|partition| format!("{partition}:1")).collect();
        let setting = AlterableConfig::default()
            .with_name("leader.replication.throttled.replicas".into())
            .with_value(Some(replicas.join(",").into()));
        let resource = AlterConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(PROBE.into())
            .with_configs(vec![setting]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        self.call(controller, 1, &request, DEADLINE).await;
    }

    /// Turns a voter into a plain broker, as the manual says, and pauses it for most of a session.
    /// The other nodes still know its old address, from their files or from their start.
    pub(super) async fn stall_former_voter(&mut self) -> Done {
        let env = self.env;
        let mut brokers = self.pick_brokers(usize::MAX).into_iter();
        let Some(node) = brokers.find(|id| env.topology.voters.contains(id)) else { return Ok(()) };
        if env.topology.discovers_voters {
            for voter in self.followers(node) {
                self.restart(voter).await?;
            }
        }
        if !self.insist_on_voter(node, false).await? {
            return Err(format!("voter {node} cannot be removed"));
        }
        let mut machine = self.cluster.hold(node).await;
        shut_down(env, &mut machine, Shutdown::Clean).await;
        machine.override_roles(Roles { broker: true, controller: false });
        machine.override_voters(|id| (id != node).then_some(id));
        start(env, &mut machine).await?;
        self.wait_for_writes().await;
        let stall = session(self.cluster).mul_f64(0.8);
        env.log(format!("pause the plain broker {node} for {stall:?}"));
        machine.pause(stall);
        sleep(stall).await;
        self.wait_for_writes().await;
        shut_down(env, &mut machine, Shutdown::Clean).await;
        start(env, &mut machine).await?;
        match self.insist_on_voter(node, true).await? {
            true => Ok(()),
            false => Err(format!("voter {node} cannot be added again")),
        }
    }
}

/// Makes one attempt to start the duplicate of a healthy node.
async fn refuse(duplicate: &mut Machine) -> Done {
    match duplicate.try_start().await? {
        Ok(()) => Err("a duplicate has replaced a healthy node".to_owned()),
        Err(_) => Ok(()),
    }
}

async fn keep_refusing(duplicate: &mut Machine) -> Result<Infallible, String> {
    loop {
        refuse(duplicate).await?;
        sleep(BACKOFF).await;
    }
}
