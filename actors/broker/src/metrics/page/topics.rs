//! Topic and partition metrics: throughput, offsets, sizes.

use std::fmt;

use super::{NONE, Page, partition_labels};
use crate::metrics::gather::{Broker, PartitionLine, TopicView};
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
        self.topic_requests(broker)?;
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

    fn topic_requests(&mut self, broker: &Broker) -> fmt::Result {
        self.traffic(
            broker,
            "kafka_server_brokertopicmetrics_totalproducerequests",
            "Produce requests, counted once per partition.",
            |totals| totals.produces,
        )?;
        self.traffic(
            broker,
            "kafka_server_brokertopicmetrics_failedproducerequests",
            "Produce requests that failed for another reason than a leader change.",
            |totals| totals.failed_produces,
        )?;
        self.traffic(
            broker,
            "kafka_server_brokertopicmetrics_totalfetchrequests",
            "Fetch requests of consumers and followers, counted once per partition.",
            |totals| totals.fetches,
        )?;
        self.traffic(
            broker,
            "kafka_server_brokertopicmetrics_failedfetchrequests",
            "Fetch requests that failed for another reason than a leader change.",
            |totals| totals.failed_fetches,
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
            lines.map(move |line| (partition_labels(&line.view.partition), value(line)))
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
            lines(|line| line.isr_size as i64).filter(|_| broker.is_current),
        )?;
        self.gauges(
            "kafka_cluster_partition_replicascount",
            "Replicas of the partition.",
            lines(|line| line.replicas as i64),
        )?;
        self.gauges(
            "kafka_log_log_size",
            "Size of the partition's log, in bytes.",
            lines(|line| i64::try_from(line.bytes).unwrap_or(i64::MAX)),
        )
    }
}

/// Returns the traffic totals of all topics.
fn all(broker: &Broker) -> Totals {
    let mut all = Totals::default();
    broker.topics.iter().for_each(|(_, view)| all += view.totals);
    all
}
