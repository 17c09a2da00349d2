//! The metrics page: names, labels and help texts. Names follow existing Kafka dashboards where
//! possible: `kafka_exporter` and `kafka-lag-exporter` for topics and groups, and the JMX
//! exporter's names for the broker.

mod access;
mod backup;
mod balancer;
mod broker;
mod cleaner;
mod connectors;
mod groups;
mod mirrors;
mod queues;
mod repair;
mod replication;
mod tier;
mod tls;
mod topics;
mod transactions;

use std::fmt;

use ottla_runtime::{BOUNDS, HistogramTotals};
use ottla_wire::base::TopicPartition;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeCounterValue, EncodeGaugeValue, EncodeLabelSet, MetricEncoder,
    NoLabelSet, prometheus_text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use super::gather::MetricsSnapshot;

/// Renders the page.
///
/// # Errors
/// The encoder failed to format the page.
pub(super) fn write(snapshot: MetricsSnapshot) -> Result<String, fmt::Error> {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(snapshot));
    let mut text = String::with_capacity(64 * 1024);
    prometheus_text::encode(&mut text, &registry)?;
    Ok(text)
}

impl Collector for MetricsSnapshot {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut page = Page(encoder);
        page.process(self)?;
        page.tls(&self.tls)?;
        page.connectors(&self.connectors)?;
        let Some(broker) = &self.broker else { return Ok(()) };
        page.groups(broker)?;
        page.queues(&broker.queues)?;
        page.topics(broker)?;
        page.partitions(broker)?;
        page.tier(&broker.tier)?;
        page.replication(broker)?;
        page.mirrors(&broker.mirrors, &broker.mirror_health)?;
        page.transactions(broker)?;
        page.cleaner(broker)?;
        page.repair(&broker.repair)?;
        broker.backup.iter().try_for_each(|it| page.backup(it))?;
        broker.balancer.iter().try_for_each(|it| page.balancer(it))?;
        page.cluster(broker)?;
        page.requests(broker)?;
        page.access(broker)?;
        page.disks(broker)?;
        page.findings(broker)?;
        page.actors(broker)
    }
}

/// The empty label set.
const NONE: [(&str, &str); 0] = [];

/// A label set with a single label.
type Label<T> = [(&'static str, T); 1];

fn partition_labels(partition: &TopicPartition) -> (Label<&str>, Label<i32>) {
    ([("topic", &*partition.topic)], [("partition", partition.partition)])
}

/// The page being rendered. Metrics without samples are omitted.
struct Page<'a>(DescriptorEncoder<'a>);

impl Page<'_> {
    fn family<T>(
        &mut self,
        name: &str,
        help: &str,
        kind: MetricType,
        values: impl IntoIterator<Item = T>,
        write: impl Fn(&mut MetricEncoder<'_>, T) -> fmt::Result,
    ) -> fmt::Result {
        let mut values = values.into_iter().peekable();
        if values.peek().is_none() {
            return Ok(());
        }
        let mut family = self.0.encode_descriptor(name, help, None, kind)?;
        values.try_for_each(|value| write(&mut family, value))
    }

    /// Writes a gauge with labels.
    fn gauges<L: EncodeLabelSet, V: EncodeGaugeValue>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (L, V)>,
    ) -> fmt::Result {
        self.family(name, help, MetricType::Gauge, values, |family, (labels, value)| {
            family.encode_family(&labels)?.encode_gauge(&value)
        })
    }

    /// Writes a gauge without labels.
    fn gauge<V: EncodeGaugeValue>(&mut self, name: &str, help: &str, value: V) -> fmt::Result {
        self.gauges(name, help, [(NONE, value)])
    }

    /// Writes a counter with labels; `_total` is appended to the name.
    fn counters<L: EncodeLabelSet, V: EncodeCounterValue>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (L, V)>,
    ) -> fmt::Result {
        self.family(name, help, MetricType::Counter, values, |family, (labels, value)| {
            family.encode_family(&labels)?.encode_counter::<NoLabelSet, V, f64>(&value, None)
        })
    }

    /// Writes a latency histogram with labels.
    fn histograms<'t, L: EncodeLabelSet>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (L, &'t HistogramTotals)>,
    ) -> fmt::Result {
        self.family(name, help, MetricType::Histogram, values, |family, (labels, times)| {
            let bounds = BOUNDS.iter().map(|micros| *micros as f64 / 1e6);
            let buckets: Vec<_> =
                bounds.chain([f64::INFINITY]).zip(times.buckets.iter().copied()).collect();
            let (seconds, count) = (times.seconds, times.count());
            let mut family = family.encode_family(&labels)?;
            family.encode_histogram::<NoLabelSet>(seconds, count, &buckets, None)
        })
    }
}

#[cfg(test)]
#[path = "../page_tests.rs"]
mod tests;
