//! Topics and partitions: traffic, sizes, what is wrong.

use std::fmt;

use ottla_wire::base::TopicPartition;

use super::{NONE, Page};
use crate::metrics::gather::{Broker, PartitionLine, TopicView, Trouble};
use crate::partition::Totals;

impl Page<'_> {
    pub(super) fn topics(&mut self, broker: &Broker) -> fmt::Result {
        self.traffic(
            broker,
            "kafka_server_brokertopicmetrics_messagesin",
            "Records that clients have written; without a label, of all topics.",
            |totals| totals.records_in,
        )?;
        self.traffic(
            broker,
            "kafka_server_brokertopicmetrics_bytesin",
            "Bytes of records that clients have written; without a label, of all topics.",
            |totals| totals.bytes_in,
        )?;
        self.traffic(
            broker,
            "kafka_server_brokertopicmetrics_bytesout",
            "Bytes of records that clients were sent; without a label, of all topics.",
            |totals| totals.bytes_out,
        )?;
        let all = all(broker);
        self.counters(
            "kafka_server_brokertopicmetrics_replicationbytesin",
            "Bytes of records taken over from other brokers.",
            [(NONE, all.replicated_in)],
        )?;
        self.counters(
            "kafka_server_brokertopicmetrics_replicationbytesout",
            "Bytes of records that other brokers have taken over.",
            [(NONE, all.replicated_out)],
        )?;
        let topics = || broker.topics.iter().map(|(name, view)| ([("topic", &**name)], view));
        self.gauges(
            "ottla_topic_log_bytes",
            "Bytes that the logs of the topic take on this broker.",
            topics().map(|(labels, view): (_, &TopicView)| (labels, view.bytes)),
        )?;
        self.gauges(
            "ottla_topic_records",
            "Records in the partitions of the topic that this broker leads, by their offsets.",
            topics().map(|(labels, view)| (labels, view.records)),
        )
    }

    /// What has gone in or out: of each topic where that is not nothing, and of all.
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
            "The offset that the next record gets, as far as readers see.",
            lines(|line| line.view.high_watermark.0),
        )?;
        self.gauges(
            "kafka_topic_partition_oldest_offset",
            "The first offset that is still there.",
            lines(|line| line.view.log_start.0),
        )?;
        self.gauges(
            "kafka_topic_partition_replicas",
            "Brokers that hold the partition.",
            lines(|line| line.replicas as i64),
        )?;
        self.gauges(
            "kafka_topic_partition_in_sync_replica",
            "Brokers that hold all of it that is committed.",
            lines(|line| line.in_sync as i64),
        )?;
        self.gauges(
            "kafka_log_log_size",
            "Bytes of the partition's log.",
            lines(|line| i64::try_from(line.bytes).unwrap_or(i64::MAX)),
        )?;
        let troubles = broker.troubles.iter().map(|(partition, trouble)| {
            ((labels(partition), [("trouble", trouble.name())]), 1_i64)
        });
        self.gauges(
            "ottla_partition_trouble",
            "Partitions with something wrong, the worst first, and what it is.",
            troubles,
        )?;
        let count = |trouble: Trouble| {
            let counts = Trouble::ALL.iter().zip(broker.trouble_counts);
            counts.filter(|(kind, _)| **kind == trouble).map(|(_, count)| count).sum::<usize>()
        };
        self.gauge(
            "kafka_server_replicamanager_partitioncount",
            "Partitions that this broker holds.",
            broker.hosted,
        )?;
        self.gauge(
            "kafka_server_replicamanager_leadercount",
            "Partitions that this broker leads.",
            broker.led,
        )?;
        self.gauge(
            "kafka_server_replicamanager_underreplicatedpartitions",
            "Partitions that this broker leads and that not every replica has in sync.",
            count(Trouble::UnderReplicated),
        )?;
        self.gauge(
            "kafka_server_replicamanager_underminisrpartitioncount",
            "Partitions that this broker leads and that refuse writes with acks=all.",
            count(Trouble::UnderMinIsr),
        )?;
        self.gauge(
            "kafka_server_replicamanager_offlinereplicacount",
            "Partitions that this broker has given up, see its log.",
            count(Trouble::GivenUp),
        )
    }
}

/// The traffic of all topics.
fn all(broker: &Broker) -> Totals {
    let mut all = Totals::default();
    broker.topics.iter().for_each(|(_, view)| all += view.totals);
    all
}

/// One label, as the page writes it.
type Label<T> = [(&'static str, T); 1];

fn labels(partition: &TopicPartition) -> (Label<&str>, Label<i32>) {
    ([("topic", &*partition.topic)], [("partition", partition.partition)])
}
