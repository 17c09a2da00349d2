//! Replication metrics: leaders, ISRs, unhealthy partitions and the controller quorum.

use std::fmt;

use super::{NONE, Page, partition_labels};
use crate::metrics::gather::{Broker, PartitionProblem};
use crate::metrics::replication::PartitionState;

impl Page<'_> {
    pub(super) fn replication(&mut self, broker: &Broker) -> fmt::Result {
        self.states(broker)?;
        self.events(broker)?;
        self.quorum(broker)?;
        let troubles = broker.problems.iter().map(|(partition, problem)| {
            ((partition_labels(partition), [("trouble", problem.name())]), 1_i64)
        });
        self.gauges(
            "ottla_partition_trouble",
            "Unhealthy partitions and their problem, worst first.",
            troubles,
        )?;
        self.gauge(
            "kafka_server_replicamanager_partitioncount",
            "Partition replicas on this broker.",
            broker.hosted,
        )?;
        self.gauge(
            "kafka_server_replicamanager_leadercount",
            "Partitions that this broker leads.",
            broker.led,
        )?;
        self.gauge(
            "kafka_server_replicamanager_offlinereplicacount",
            "Offline replicas on this broker; see its log for the cause.",
            broker.count(PartitionProblem::Failed),
        )?;
        if !broker.is_current {
            return Ok(());
        }
        self.gauge(
            "kafka_server_replicamanager_underreplicatedpartitions",
            "Under-replicated partitions that this broker leads.",
            broker.count(PartitionProblem::UnderReplicated),
        )?;
        self.gauge(
            "kafka_server_replicamanager_underminisrpartitioncount",
            "Partitions led here that are under min ISR and reject writes with acks=all.",
            broker.count(PartitionProblem::UnderMinIsr),
        )?;
        self.gauge(
            "kafka_server_replicamanager_atminisrpartitioncount",
            "Partitions led here that cannot lose another replica and stay writable.",
            broker.at_min_isr,
        )
    }

    fn states(&mut self, broker: &Broker) -> fmt::Result {
        // A partition beyond the limit of per-partition series appears only with its problems.
        let flags = |flag: fn(&PartitionState) -> bool, healthy: bool| {
            let listed = broker.states.iter();
            let listed = listed.filter(move |state| state.is_detailed || flag(state) != healthy);
            listed.map(move |state| (partition_labels(&state.partition), i64::from(flag(state))))
        };
        let leaders = broker.states.iter().filter(|it| it.is_detailed || it.leader.0 < 0);
        self.gauges(
            "kafka_topic_partition_leader",
            "Broker id of the partition's leader; -1 if it has none.",
            leaders.map(|it| (partition_labels(&it.partition), i64::from(it.leader.0))),
        )?;
        self.gauges(
            "kafka_topic_partition_leader_is_preferred",
            "1 if the preferred replica leads the partition.",
            flags(|state| state.is_preferred, true),
        )?;
        self.gauges(
            "kafka_topic_partition_under_replicated_partition",
            "1 if the partition's ISR is smaller than its replication factor.",
            flags(|state| state.is_under_replicated, false),
        )?;
        self.gauges(
            "kafka_cluster_partition_underminisr",
            "1 if the partition's ISR is too small for writes with acks=all.",
            flags(|state| state.is_under_min_isr, false),
        )?;
        self.gauges(
            "kafka_cluster_partition_atminisr",
            "1 if the partition's ISR has exactly the minimum size.",
            flags(|state| state.is_at_min_isr, false),
        )
    }

    fn quorum(&mut self, broker: &Broker) -> fmt::Result {
        let (offset, epoch) = broker.metadata;
        self.gauges(
            "kafka_server_raftmetrics_current_state",
            "Always 1; the label is this node's state in the controller quorum.",
            [([("current_state", broker.quorum.state)], 1_i64)],
        )?;
        self.gauge(
            "kafka_server_raftmetrics_current_leader",
            "Node id of the quorum leader; -1 if this node has no contact with one.",
            broker.quorum.leader.map_or(-1, |leader| i64::from(leader.0)),
        )?;
        self.gauge(
            "kafka_server_raftmetrics_current_epoch",
            "Leader epoch of the last metadata applied here.",
            epoch,
        )?;
        self.gauge(
            "kafka_server_raftmetrics_high_watermark",
            "End offset of the committed metadata applied here.",
            offset.0 + 1,
        )
    }

    fn events(&mut self, broker: &Broker) -> fmt::Result {
        self.counters(
            "kafka_server_replicamanager_isrshrinks",
            "Replicas that left an ISR while this node was the active controller.",
            [(NONE, broker.events.isr_shrinks)],
        )?;
        self.counters(
            "kafka_server_replicamanager_isrexpands",
            "Replicas that joined an ISR while this node was the active controller.",
            [(NONE, broker.events.isr_expands)],
        )?;
        self.counters(
            "kafka_controller_controllerstats_uncleanleaderelections",
            "Unclean leader elections while this node was the active controller.",
            [(NONE, broker.events.unclean_elections)],
        )
    }
}
