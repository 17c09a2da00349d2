//! Topic and partition metrics: throughput, sizes, problems.

use std::fmt;

use ottla_wire::base::TopicPartition;

use super::{NONE, Page};
use crate::metrics::gather::{Broker, PartitionLine, PartitionProblem, TopicView};
use crate::partition::Totals;

impl Page<'_> {
    pub(super) fn topics(&mut self, broker: &Broker) -> fmt::Result {
        self.traffic(
            broker,
            "kafka_server_brokertopicmetrics_messagesin",
            "Records produced by clients; the unlabeled series covers all topics.",
            |totals| totals.records_in,
        )?;
        self.traffic(
            broker,
            "kafka_server_brokertopicmetrics_bytesin",
            "Record bytes produced by clients; the unlabeled series covers all topics.",
            |totals| totals.bytes_in,
        )?;
        self.traffic(
            broker,
            "kafka_server_brokertopicmetrics_bytesout",
            "Record bytes fetched by clients; the unlabeled series covers all topics.",
            |totals| totals.bytes_out,
        )?;
        let all = all(broker);
        self.counters(
            "kafka_server_brokertopicmetrics_replicationbytesin",
            "Record bytes replicated from other brokers.",
            [(NONE, all.replicated_in)],
        )?;
        self.counters(
            "kafka_server_brokertopicmetrics_replicationbytesout",
            "Record bytes replicated to other brokers.",
            [(NONE, all.replicated_out)],
        )?;
        let topics = || broker.topics.iter().map(|(name, view)| ([("topic", &**name)], view));
        self.gauges(
            "ottla_topic_log_bytes",
            "Size of the topic's logs on this broker.",
            topics().map(|(labels, view): (_, &TopicView)| (labels, view.bytes)),
        )?;
        self.gauges(
            "ottla_topic_records",
            "Records in the topic's partitions that this broker leads, computed from offsets.",
            topics().map(|(labels, view)| (labels, view.records)),
        )
    }

    /// Writes a traffic counter: one series per topic with traffic, and one for all topics.
    fn traffic(
        &mut self,
        broker: &Broker,
        name: &str,
        help: &str,
        value: impl Fn(&Totals) -> u64,
    ) -> fmt::Result {
        let each = broker.topics.iter().map(|(topic, view)| (&**topic, value(&view.totals)));
        let each = each.filter(|(_, value)| *value > 0);
        let each = each.map(|(topic, value)| (vec![("topic", topic)], value));
        self.counters(name, help, each.chain([(Vec::new(), value(&all(broker)))]))
    }

    pub(super) fn partitions(&mut self, broker: &Broker) -> fmt::Result {
        let lines = |value: fn(&PartitionLine) -> i64| {
            let lines = broker.partitions.iter();
            lines.map(move |line| (labels(&line.view.partition), value(line)))
        };
        self.gauges(
            "kafka_topic_partition_current_offset",
            "High watermark of the partition.",
            lines(|line| line.view.high_watermark.0),
        )?;
        self.gauges(
            "kafka_topic_partition_oldest_offset",
            "Log start offset of the partition.",
            lines(|line| line.view.log_start.0),
        )?;
        self.gauges(
            "kafka_topic_partition_replicas",
            "Replicas of the partition.",
            lines(|line| line.replicas as i64),
        )?;
        self.gauges(
            "kafka_topic_partition_in_sync_replica",
            "In-sync replicas (ISR size) of the partition.",
            lines(|line| line.isr_size as i64),
        )?;
        self.gauges(
            "kafka_log_log_size",
            "Size of the partition's log, in bytes.",
            lines(|line| i64::try_from(line.bytes).unwrap_or(i64::MAX)),
        )?;
        let troubles = broker.problems.iter().map(|(partition, problem)| {
            ((labels(partition), [("trouble", problem.name())]), 1_i64)
        });
        self.gauges(
            "ottla_partition_trouble",
            "Unhealthy partitions and their problem, worst first.",
            troubles,
        )?;
        let count = |problem: PartitionProblem| {
            let counts = PartitionProblem::ALL.iter().zip(broker.problem_counts);
            counts.filter(|(kind, _)| **kind == problem).map(|(_, count)| count).sum::<usize>()
        };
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
            "kafka_server_replicamanager_underreplicatedpartitions",
            "Under-replicated partitions that this broker leads.",
            count(PartitionProblem::UnderReplicated),
        )?;
        self.gauge(
            "kafka_server_replicamanager_underminisrpartitioncount",
            "Partitions led here that are under min ISR and reject writes with acks=all.",
            count(PartitionProblem::UnderMinIsr),
        )?;
        self.gauge(
            "kafka_server_replicamanager_offlinereplicacount",
            "Offline replicas on this broker; see its log for the cause.",
            count(PartitionProblem::Failed),
        )
    }
}

/// Returns the traffic totals of all topics.
fn all(broker: &Broker) -> Totals {
    let mut all = Totals::default();
    broker.topics.iter().for_each(|(_, view)| all += view.totals);
    all
}

/// A label set with a single label.
type Label<T> = [(&'static str, T); 1];

fn labels(partition: &TopicPartition) -> (Label<&str>, Label<i32>) {
    ([("topic", &*partition.topic)], [("partition", partition.partition)])
}
