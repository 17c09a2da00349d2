//! The state of replication as the metadata describes it: leaders, ISRs, brokers and the quorum.

use std::sync::Arc;

use ottla_metadata::{MetadataImage, PartitionImage};
use ottla_wire::base::{BrokerId, TopicName, TopicPartition, host_and_port};

use crate::node::Node;

/// The leader and ISR of one partition.
#[derive(Clone, Debug)]
pub(super) struct PartitionState {
    pub(super) partition: TopicPartition,
    /// The leader; negative if there is none.
    pub(super) leader: BrokerId,
    /// Whether the ISR is smaller than the replication factor.
    pub(super) is_under_replicated: bool,
    /// Whether the ISR is too small for writes with acks=all.
    pub(super) is_under_min_isr: bool,
    /// Whether the loss of one more replica would make it so.
    pub(super) is_at_min_isr: bool,
    /// Whether the leader is the preferred replica.
    pub(super) is_preferred: bool,
    /// Whether the partition gets all per-partition series, not only those that show a problem.
    pub(super) is_detailed: bool,
}

impl PartitionState {
    /// Judges a partition whose leader applies this `min.insync.replicas`.
    pub(super) fn new(partition: TopicPartition, known: &PartitionImage, min_isr: usize) -> Self {
        // Replicas that a reassignment is still copying are not missing.
        let replication_factor = known.replicas.len().saturating_sub(known.adding_replicas.len());
        let min_isr = min_isr.min(known.replicas.len()).max(1);
        // An offline partition keeps its last leader in the ISR, although that one is gone.
        let in_sync = if known.has_leader() { known.isr.len() } else { 0 };
        Self {
            partition,
            leader: known.leader,
            is_under_replicated: in_sync < replication_factor,
            is_under_min_isr: in_sync < min_isr,
            is_at_min_isr: in_sync == min_isr,
            is_preferred: known.replicas.first() == Some(&known.leader),
            is_detailed: false,
        }
    }

    /// The problems, in descending order of gravity. A greater array is a worse state.
    pub(super) fn problems(&self) -> [bool; 4] {
        [self.is_under_min_isr, self.is_under_replicated, !self.is_preferred, self.is_at_min_isr]
    }
}

/// Whether `broker` has yet to rejoin the ISR of this partition. Without a leader it has nobody to
/// catch up with, and a replica that a reassignment is adding was never a member.
pub(super) fn is_catching_up(partition: &PartitionImage, broker: BrokerId) -> bool {
    partition.has_leader()
        && partition.replicas.contains(&broker)
        && !partition.adding_replicas.contains(&broker)
        && !partition.isr.contains(&broker)
}

/// A node's place in the controller quorum.
#[derive(Clone, Copy, Debug)]
pub(super) struct QuorumView {
    pub(super) leader: Option<BrokerId>,
    /// The node's Raft state, under Kafka's name.
    pub(super) state: &'static str,
}

impl QuorumView {
    /// The view of a node that has no contact with a leader.
    pub(super) const UNATTACHED: Self = Self { leader: None, state: "unattached" };

    /// Returns the view of a node whose metadata is current.
    pub(super) fn of(node: &Node) -> Self {
        let (cluster, me) = (node.controller.cluster(), node.broker_id);
        let leader = cluster.map_or(Some(me), |cluster| cluster.leader());
        let state = match leader {
            None => return Self::UNATTACHED,
            Some(leader) if leader == me => "leader",
            _ if cluster.is_some_and(|cluster| cluster.voters().contains(&me)) => "follower",
            _ => "observer",
        };
        Self { leader, state }
    }
}

/// Cluster-wide brokers and topics.
#[derive(Debug, Default)]
pub(super) struct ClusterView {
    /// The unfenced brokers, each with its first advertised address.
    pub(super) alive: Vec<(BrokerId, String)>,
    pub(super) fenced: usize,
    /// The partitions without a leader.
    pub(super) offline: Vec<PartitionState>,
    /// The number of partitions whose leader is not the preferred replica.
    pub(super) imbalanced: usize,
    /// The partition count of each topic, sorted by name.
    pub(super) topics: Vec<(TopicName, usize)>,
}

impl ClusterView {
    pub(super) fn of(image: &MetadataImage) -> Self {
        let mut cluster = Self::default();
        for broker in image.brokers().filter(|broker| broker.has_broker_role()) {
            let address = broker.endpoints.first().map(|it| host_and_port(&it.host, it.port));
            match broker.fenced {
                true => cluster.fenced += 1,
                false => cluster.alive.push((broker.id, address.unwrap_or_default())),
            }
        }
        for topic in image.topics() {
            cluster.topics.push((Arc::clone(&topic.name), topic.partitions.len()));
            for (index, known) in (0..).zip(&topic.partitions) {
                cluster.imbalanced += usize::from(known.replicas.first() != Some(&known.leader));
                if !image.is_online(topic.id, index, known) {
                    let partition = TopicPartition::new(Arc::clone(&topic.name), index);
                    cluster.offline.push(PartitionState::new(partition, known, 1));
                }
            }
        }
        cluster.topics.sort_unstable();
        cluster
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::LeaderEpoch;

    use super::*;

    fn partition(replicas: &[i32], adding: &[i32], isr: &[i32], leader: i32) -> PartitionImage {
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
        PartitionImage {
            leader: BrokerId(leader),
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
            replicas: ids(replicas),
            isr: ids(isr),
            isr_exits: Vec::new(),
            log_bounds: Vec::new(),
            removing_replicas: Vec::new(),
            adding_replicas: ids(adding),
            leader_recovery_state: 0,
            directories: Vec::new(),
        }
    }

    fn problems(replicas: &[i32], adding: &[i32], isr: &[i32], leader: i32) -> [bool; 4] {
        let known = partition(replicas, adding, isr, leader);
        PartitionState::new(TopicPartition::new("t", 0), &known, 2).problems()
    }

    #[test]
    fn only_a_replica_that_can_rejoin_the_isr_is_catching_up() {
        let catches_up = |known: PartitionImage| is_catching_up(&known, BrokerId(3));
        assert!(catches_up(partition(&[1, 2, 3], &[], &[1, 2], 1)));
        assert!(!catches_up(partition(&[1, 2, 3], &[], &[1, 3], 1)), "another one is missing");
        assert!(!catches_up(partition(&[1, 2], &[], &[1], 1)), "not a replica");
        assert!(!catches_up(partition(&[1, 2, 3], &[3], &[1, 2], 1)), "a reassignment");
        assert!(!catches_up(partition(&[1, 2, 3], &[], &[1], -1)), "offline");
    }

    #[test]
    fn only_missing_replicas_are_a_problem() {
        assert_eq!(problems(&[1, 2, 3], &[], &[1, 2, 3], 1), [false; 4]);
        assert_eq!(problems(&[1, 2, 3, 4], &[4], &[1, 2, 3], 1), [false; 4], "a reassignment");
        assert_eq!(problems(&[1], &[], &[1], 1), [false, false, false, true], "one replica");
        assert_eq!(problems(&[1, 2, 3], &[], &[2, 3], 2), [false, true, true, true]);
        assert_eq!(problems(&[1, 2, 3], &[], &[1], 1), [true, true, false, false]);
        assert_eq!(problems(&[1], &[], &[1], -1), [true, true, true, false], "offline");
    }
}
