//! A view of every node's disk and metadata from outside, and the invariants of that metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::node::Node;
use ottla_metadata::{MetadataImage, PartitionImage};
use ottla_wire::base::{BrokerId, LeaderEpoch, TopicId, TopicPartition};

use super::brokers::Brokers;
use super::history::History;
use crate::disk::SimDisk;
use crate::environment::Environment;
use crate::net::HostId;
use crate::topics::TOPIC;
use crate::topology::Topology;

/// How often the metadata of the nodes is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the machine that a broker runs on.
pub(crate) fn machine_of(broker: BrokerId) -> Option<HostId> {
    HostId::try_from(broker.0).ok()
}

/// What the operator knows about a topic that it created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicState {
    /// The last request, which was acknowledged, created the topic.
    Created,
    /// The last request, which was acknowledged, deleted the topic.
    Deleted,
    /// The last request may or may not take effect.
    Unknown,
}

/// An offset that the logs of all members of a partition's ISR and ELR have reached.
#[derive(Clone, Debug)]
pub(crate) struct ReplicatedEnd {
    pub(crate) partition: TopicPartition,
    epoch: LeaderEpoch,
    offset: i64,
}

/// The state of the cluster, as far as the checks need it.
#[derive(Default)]
pub(crate) struct Observer {
    /// The disk of each node.
    pub(crate) disks: BTreeMap<HostId, SimDisk>,
    /// The nodes that have completed their startup and still run.
    pub(crate) running: BTreeMap<HostId, Arc<Node>>,
    /// The nodes that are shutting down, and may still acknowledge records.
    stopping: BTreeMap<HostId, Arc<Node>>,
    /// The nodes whose disk a fault has hit since their last start, so that the cluster may not
    /// know yet.
    pub(crate) damaged: BTreeSet<HostId>,
    /// The node of each fault so far that may have removed records from a disk.
    pub(crate) disk_losses: Vec<HostId>,
    /// The unclean elections that each process has reported, by its incarnation id.
    unclean_elections: BTreeMap<u128, u64>,
    /// How often a node has completed its startup.
    pub(crate) starts: usize,
    /// The newest metadata that any node has had.
    pub(crate) image: Arc<MetadataImage>,
    /// The topics that the operator created.
    pub(crate) topics: BTreeMap<String, TopicState>,
    /// The cluster id of the first node that started.
    cluster_id: Option<Arc<str>>,
}

impl Observer {
    /// Records that a node has started.
    ///
    /// # Errors
    /// The node serves as part of a second cluster.
    pub(crate) fn on_started(&mut self, machine: HostId, node: &Arc<Node>) -> Result<(), String> {
        self.running.insert(machine, Arc::clone(node));
        self.starts += 1;
        self.damaged.remove(&machine);
        self.refresh();
        let (first, own) =
            (self.cluster_id.get_or_insert(node.cluster_id.clone()), &node.cluster_id);
        if first == own {
            return Ok(());
        }
        Err(format!("two clusters: node {machine} serves as cluster {own}, others as {first}"))
    }

    /// Records that a node begins to shut down, or is being killed.
    pub(crate) fn on_stopping(&mut self, machine: HostId) {
        self.stopping.extend(self.running.remove_entry(&machine));
    }

    /// Records that a node's process has ended.
    pub(crate) fn on_stopped(&mut self, machine: HostId) {
        self.refresh();
        self.stopping.remove(&machine);
    }

    /// The brokers that run and are not fenced.
    #[cfg(test)]
    pub(crate) fn live(&self) -> BTreeSet<HostId> {
        let running = self.running.keys().copied();
        running.filter(|id| self.image.is_alive(BrokerId((*id).into()))).collect()
    }

    /// Records that a fault may have removed records from the disk of `node`.
    pub(crate) fn on_disk_loss(&mut self, node: HostId) {
        self.damaged.insert(node);
        self.disk_losses.push(node);
    }

    /// Whether every node that may respond to a client has the topic in its metadata.
    pub(crate) fn is_known_everywhere(&self, topic: TopicId) -> bool {
        let mut nodes = self.running.values().chain(self.stopping.values());
        nodes.all(|node| node.image.load().topic_by_id(topic).is_some())
    }

    /// How many unclean elections the controllers have reported so far.
    pub(crate) fn unclean_elections(&mut self) -> u64 {
        self.refresh();
        self.unclean_elections.values().sum()
    }

    /// Takes the newest metadata of any node.
    pub(crate) fn refresh(&mut self) {
        for node in self.running.values().chain(self.stopping.values()) {
            self.unclean_elections.insert(node.incarnation_id.as_u128(), node.unclean_elections());
            let image = node.image.load_full();
            if image.offset() > self.image.offset() {
                self.image = image;
            }
        }
    }

    /// Checks that the members of each ISR and ELR have all acknowledged records. This finds a
    /// wrong election even if the cluster notices it in time to lose nothing.
    pub(crate) fn check_complete_replicas(&self, history: &mut History) {
        let Some(topic) = self.image.topic(TOPIC) else { return };
        for (it, index) in topic.partitions.iter().zip(0..) {
            let complete = it.isr.iter().chain(self.image.elr(topic.id, index));
            let ids = complete.filter_map(|id| machine_of(*id));
            for id in ids.filter(|id| !self.damaged.contains(id)) {
                let partition = TopicPartition::new(TOPIC, index);
                let is_merging = self.image.is_merging(topic.id, index);
                let end = self.disks.get(&id).and_then(|disk| disk.log_end(&partition));
                if let Some(end) = end.filter(|_| !is_merging) {
                    history.check_complete(index, id, end);
                }
            }
        }
    }

    /// Returns the lowest log end offset in the ISR and ELR, unless a fault has just hit a member.
    pub(crate) fn replicated_end(&mut self, partition: &TopicPartition) -> Option<ReplicatedEnd> {
        self.refresh();
        let topic = self.image.topic(&partition.topic)?;
        let image = self.image.partition(&partition.topic, partition.partition)?;
        let complete = image.isr.iter().chain(self.image.elr(topic.id, partition.partition));
        let ends = complete.map(|id| {
            let id = machine_of(*id).filter(|id| !self.damaged.contains(id))?;
            self.disks.get(&id)?.log_end(partition)
        });
        let offset = ends.min().flatten()?;
        Some(ReplicatedEnd { partition: partition.clone(), epoch: image.leader_epoch, offset })
    }

    /// Whether it is certain that no record appended since `before` has been committed.
    pub(crate) fn is_still_at(&mut self, before: &ReplicatedEnd) -> bool {
        let now = self.replicated_end(&before.partition);
        now.is_some_and(|now| now.epoch == before.epoch && now.offset == before.offset)
    }

    /// Whether the broker of a partition's leader is unfenced, and has the replica's directory.
    fn has_online_leader(&self, partition: &PartitionImage) -> bool {
        let directory = partition.directory_of(partition.leader);
        self.image.broker(partition.leader).is_some_and(|broker| {
            !broker.fenced && (directory.is_nil() || broker.log_dirs.contains(&directory))
        })
    }

    /// Checks that each leader is online and in its ISR, and each ISR member and replica can host
    /// the data. A broker keeps its replicas while it runs without its role.
    fn check_partitions(&self, topology: &Topology) -> Result<(), String> {
        let is_controller = |id: &BrokerId| {
            machine_of(*id).is_some_and(|id| topology.is_controller(id) && !topology.is_broker(id))
        };
        for topic in self.image.topics() {
            for (index, it) in topic.partitions.iter().enumerate() {
                let wrong = if it.has_leader() && !it.isr.contains(&it.leader) {
                    "the leader is not in the ISR"
                } else if it.has_leader() && !self.has_online_leader(it) {
                    "the leader is fenced, or its log directory is offline"
                } else if it.isr.iter().any(|id| !it.replicas.contains(id)) {
                    "an ISR member is not a replica"
                } else if it.replicas.iter().any(is_controller) {
                    "a controller-only node has a replica"
                } else {
                    continue;
                };
                return Err(format!("{}-{index}: {wrong}: {}", topic.name, describe(it)));
            }
        }
        Ok(())
    }
}

/// Formats a partition's leader, replicas and ISR.
pub(crate) fn describe(partition: &PartitionImage) -> String {
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
    let (replicas, isr) = (ids(&partition.replicas), ids(&partition.isr));
    format!("leader {}, replicas {replicas:?}, ISR {isr:?}", partition.leader)
}

/// Samples the metadata for as long as it is polled.
///
/// # Errors
/// The metadata violates an invariant.
pub(crate) async fn watch(env: &Environment) -> Result<Infallible, String> {
    if !env.topology.is_cluster() {
        return std::future::pending().await;
    }
    let mut checked: Arc<MetadataImage> = Arc::default();
    // these checks need to know from the plan which faults linger, as only the swarm's does
    let mut brokers = env.config.is_swarm.then(|| Brokers::new(env));
    loop {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let mut observer = env.observer.borrow_mut();
        observer.refresh();
        let previous = std::mem::replace(&mut checked, Arc::clone(&observer.image));
        if previous.offset() != checked.offset() {
            // an old tool may cancel or replace a move, with any result
            if env.config.balances && env.zookeeper.is_none() {
                crate::balancer::check_writable(&previous, &checked)?;
            }
            observer.check_partitions(&env.topology)?;
            observer.check_complete_replicas(&mut env.history.borrow_mut());
        }
        if let Some(brokers) = &mut brokers {
            brokers.check(env, &observer, &previous)?;
        }
        super::durability::check_truncations(&observer)?;
        env.losses.borrow_mut().review(&observer, env);
    }
}
