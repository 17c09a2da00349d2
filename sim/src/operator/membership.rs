//! Changes of the cluster's nodes: voters, new and decommissioned brokers, and duplicate ids.

use std::time::Duration;

use ottla_metadata::MetadataImage;
use ottla_wire::base::{BrokerId, TopicPartition};
use tokio::time::{Instant, timeout};

use super::outages::{shut_down, start};
use super::{Done, Operator};
use crate::check::availability::wait_until;
use crate::check::losses::{Contents, Loss};
use crate::check::observer::machine_of;
use crate::disk::SimDisk;
use crate::machine::{Machine, Shutdown};
use crate::names::address;
use crate::net::HostId;
use crate::topics::user_partitions;
use crate::topology::{DUPLICATE, SPARE};

/// How long a node may take to replace its dead duplicate, also during other faults.
const RETURN_TIMEOUT: Duration = Duration::from_secs(120);
/// How often the operator tries a command that must succeed, or checks a drain.
const ATTEMPTS: u32 = 10;
/// The number of brokers that must remain, to keep the replication factor.
const MIN_BROKERS: usize = 3;
/// How long a node is paused so that its duplicate can replace it.
const PAUSE: Duration = Duration::from_secs(8);
/// How long the operator waits for a duplicate to start or be refused.
const DUPLICATE_TIMEOUT: Duration = Duration::from_secs(15);

impl Operator<'_> {
    /// Removes a voter, and adds it again by command or by restarting it.
    pub(super) async fn remove_and_add_voter(&mut self) -> Done {
        let _turn = self.cluster.quorum_change.lock().await;
        let mut voters = self.cluster.members();
        voters.retain(|id| self.env.topology.is_controller(*id));
        if voters.len() < 2 {
            return Ok(());
        }
        let voter = self.one_of(&voters);
        self.change_voter(voter, false).await?;
        self.wait(0..4_000).await;
        if self.rng.u8(..3) == 0 {
            let mut machine = self.cluster.hold(voter).await;
            shut_down(self.env, &mut machine, self.stop_or_kill()).await;
            start(self.env, &mut machine).await?;
        }
        self.insist_on_voter(voter, true).await.map(drop)
    }

    /// Adds or removes a voter, unless DescribeQuorum shows that this is done. Returns whether it
    /// is done.
    async fn change_voter(&self, node: HostId, is_voter: bool) -> Result<bool, String> {
        self.env.disturb();
        let what = format!("{} voter {node}", if is_voter { "add" } else { "remove" });
        let id = i32::from(node);
        self.command(what, async |admin| {
            let response = admin.describe_quorum().await?;
            let quorums = || response.topics.iter().flat_map(|topic| &topic.partitions);
            let voter =
                quorums().flat_map(|it| &it.current_voters).find(|it| it.replica_id.0 == id);
            let observer = quorums().flat_map(|it| &it.observers).find(|it| it.replica_id.0 == id);
            let directory =
                voter.or(observer).map(|it| it.replica_directory_id).unwrap_or_default();
            match (is_voter, voter) {
                (true, None) => admin.add_voter(id, directory).await,
                (false, Some(_)) => admin.remove_voter(id, directory).await,
                _ => Ok(Ok(())),
            }
        })
        .await
    }

    /// Like [`Self::change_voter`], with retries.
    pub(super) async fn insist_on_voter(
        &mut self,
        node: HostId,
        is_voter: bool,
    ) -> Result<bool, String> {
        for _ in 0..ATTEMPTS {
            if self.change_voter(node, is_voter).await? {
                return Ok(true);
            }
            self.wait(500..2_000).await;
        }
        Ok(false)
    }

    /// Starts the spare broker, unless it was added before, and moves a replica to it.
    pub(super) async fn add_broker(&mut self) -> Done {
        self.start_spare().await?;
        if !self.cluster.brokers().contains(&SPARE) {
            return Ok(());
        }
        let mut target = self.members_from(SPARE);
        target.retain(|id| self.env.topology.is_broker(*id));
        target.truncate(3);
        let partition = self.one_of(&user_partitions(&self.env.config));
        self.reassign(&partition, Some(&target)).await
    }

    async fn start_spare(&mut self) -> Done {
        if std::mem::replace(&mut self.has_used_spare, true) {
            return Ok(());
        }
        let _turn = self.cluster.quorum_change.lock().await;
        start(self.env, &mut *self.cluster.hold(SPARE).await).await?;
        self.cluster.set_member(SPARE, true);
        Ok(())
    }

    /// Decommissions a broker as the manual says, after adding another if too few would remain.
    /// The operator gives up if faults keep the broker from being drained.
    pub(super) async fn remove_broker(&mut self) -> Done {
        // tools would go on placing replicas on the broker
        let _alone = match &self.env.zookeeper {
            Some(zookeeper) => Some(zookeeper.tools.write().await),
            None => None,
        };
        let broker = self.any_broker();
        if self.cluster.brokers().len() <= MIN_BROKERS {
            self.start_spare().await?;
        }
        let is_controller = self.env.topology.is_controller(broker);
        let is_needed = self.cluster.brokers().len() <= MIN_BROKERS
            || is_controller && self.is_needed_as_controller(broker);
        if is_needed || !self.drain(broker).await? {
            return Ok(());
        }
        let _turn = self.cluster.quorum_change.lock().await;
        let mut machine = self.cluster.hold(broker).await;
        if is_controller && !self.insist_on_voter(broker, false).await? {
            return Ok(());
        }
        shut_down(self.env, &mut machine, Shutdown::Clean).await;
        // a reassignment request that timed out earlier may have taken effect in the meantime
        if !self.replicas_on(broker).is_empty() {
            return start(self.env, &mut machine).await;
        }
        self.cluster.set_member(broker, false);
        for _ in 0..ATTEMPTS {
            let what = format!("unregister broker {broker}");
            self.command(what, async |admin| admin.unregister_broker(broker.into()).await).await?;
            self.wait(500..1_000).await;
            if self.env.observer.borrow().image.broker(BrokerId(broker.into())).is_none() {
                break;
            }
        }
        Ok(())
    }

    /// Whether fewer than two configured voters would remain without `node`.
    fn is_needed_as_controller(&self, node: HostId) -> bool {
        let members = self.cluster.members();
        let voters = self.env.topology.voters.iter();
        voters.filter(|id| **id != node && members.contains(id)).count() < 2
    }

    /// Moves all replicas off a broker. Returns whether that has completed.
    async fn drain(&mut self, broker: HostId) -> Result<bool, String> {
        for _ in 0..ATTEMPTS {
            let replicas = self.replicas_on(broker);
            if replicas.is_empty() {
                return Ok(true);
            }
            for Placement { partition, mut target } in replicas {
                if !target.contains(&broker) {
                    continue;
                }
                let mut free = self.shuffled(self.cluster.brokers());
                free.retain(|id| !target.contains(id));
                target.retain(|id| *id != broker);
                target.extend(free.first());
                self.reassign(&partition, Some(&target)).await?;
            }
            self.wait(1_000..2_000).await;
        }
        Ok(false)
    }

    /// Returns the partitions that have a replica on a broker.
    fn replicas_on(&self, broker: HostId) -> Vec<Placement> {
        let observer = self.env.observer.borrow();
        let mut found = Vec::new();
        for topic in observer.image.topics() {
            for (it, index) in topic.partitions.iter().zip(0..) {
                if it.replicas.contains(&BrokerId(broker.into())) {
                    let target = it.replicas.iter().filter(|id| !it.removing_replicas.contains(id));
                    found.push(Placement {
                        partition: TopicPartition::new(topic.name.clone(), index),
                        target: target.filter_map(|id| machine_of(*id)).collect(),
                    });
                }
            }
        }
        found.sort_by(|one, other| one.partition.cmp(&other.partition));
        found
    }

    /// Starts a second process with a node's id and empty disks on another machine. It must be
    /// refused while the first responds. If the first is paused, the second may replace it until
    /// the operator notices the mistake. Whatever other faults do, `check::brokers` forbids that
    /// while the first keeps its lease.
    pub(super) async fn start_duplicate(&mut self) -> Done {
        let _turn = self.cluster.quorum_change.lock().await;
        let node = self.one_of(&self.cluster.members());
        let mut original = self.cluster.hold(node).await;
        if !self.cluster.can_lose_metadata(node).await? {
            return Ok(());
        }
        let begun = Instant::now();
        let mut duplicate = Machine::new(DUPLICATE, node, &self.cluster.env);
        let is_paused = self.rng.bool();
        if is_paused {
            self.env.log(format!("pause node {node}"));
            self.env.disturb();
            original.pause(PAUSE);
            self.attribute_disk(node, duplicate.disk());
            self.wait(0..4_000).await;
        }
        self.env.log(format!("start a duplicate of node {node} on machine {DUPLICATE}"));
        let started = timeout(DUPLICATE_TIMEOUT, duplicate.try_start()).await.ok().transpose()?;
        if let Some(Err(refusal)) = &started {
            self.env.log(format!("the duplicate is refused: {refusal}"));
        } else if self.env.is_calm_since(begun) {
            return Err(format!("a duplicate of the running node {node} is not refused"));
        } else {
            self.attribute_disk(node, duplicate.disk());
            // a partition that is created meanwhile has its log only on the duplicate's disks
            original.may_be_refused = true;
            self.wait(1_000..8_000).await;
            self.env.log("kill the duplicate".to_owned());
            self.env.disturb();
        }
        duplicate.discard().await;
        self.attribute_disk(node, original.disk());
        drop(original);
        // The quorum may know this voter at the duplicate's address. If another voter went away
        // before the original has registered again, no majority would be left to correct that.
        let has_returned = |image: &MetadataImage| {
            let broker = image.broker(BrokerId(node.into()));
            let mut endpoints = broker.into_iter().flat_map(|it| &it.endpoints);
            match endpoints.any(|it| it.host == address(DUPLICATE)) {
                true => Err(format!("node {node} stays registered as its duplicate")),
                false => Ok(()),
            }
        };
        wait_until(self.cluster, RETURN_TIMEOUT, has_returned).await
    }

    /// Tells the checker that `disk` now stands for `node`. To the cluster, what only the previous
    /// disk has is lost.
    fn attribute_disk(&self, node: HostId, disk: &SimDisk) {
        let previous = self.env.observer.borrow_mut().disks.insert(node, disk.clone());
        if let Some(previous) = previous {
            self.env.observer.borrow_mut().on_disk_loss(node);
            let before = Contents::of(&previous, &self.env.config);
            self.env.losses.borrow_mut().on_fault(Loss::Files, node, before, self.env);
        }
    }
}

/// A partition and the replicas that it has once its reassignment, if any, is complete.
struct Placement {
    partition: TopicPartition,
    target: Vec<HostId>,
}
