//! Consumer group metrics: members, offsets, lag.

use std::collections::BTreeMap;
use std::fmt;

use super::Page;
use crate::metrics::gather::Broker;
use crate::metrics::lag::GroupLag;

/// The totals of one group over all partitions of a topic.
#[derive(Default)]
struct Sum {
    committed: i64,
    lag: i64,
}

impl Page<'_> {
    pub(super) fn groups(&mut self, broker: &Broker) -> fmt::Result {
        self.gauges(
            "kafka_consumergroup_members",
            "Members of the group.",
            broker.groups.iter().map(|group| ([("consumergroup", &*group.id)], group.members)),
        )?;
        let (mut sums, mut ages) = (BTreeMap::new(), BTreeMap::new());
        for lag in &broker.lags {
            let sum: &mut Sum = sums.entry((&*lag.group, &*lag.partition.topic)).or_default();
            sum.committed += lag.committed.0;
            sum.lag += lag.records();
            if let Some(seconds) = lag.seconds {
                let oldest: &mut f64 = ages.entry(&*lag.group).or_default();
                *oldest = oldest.max(seconds);
            }
        }
        let labels = |(group, topic): &(&str, &str)| {
            [("consumergroup", (*group).to_owned()), ("topic", (*topic).to_owned())]
        };
        self.gauges(
            "kafka_consumergroup_lag_sum",
            "Consumer lag in records, summed over the partitions of the topic.",
            sums.iter().map(|(key, sum)| (labels(key), sum.lag)),
        )?;
        self.gauges(
            "kafka_consumergroup_current_offset_sum",
            "Committed offsets, summed over the partitions of the topic; its rate is the \
             group's consumption rate.",
            sums.iter().map(|(key, sum)| (labels(key), sum.committed)),
        )?;
        self.gauges(
            "kafka_consumergroup_group_max_lag_seconds",
            "Consumer lag in seconds: age of the group's oldest unconsumed record.",
            ages.iter().map(|(group, seconds)| ([("group", *group)], *seconds)),
        )?;
        self.by_partition(broker)
    }

    fn by_partition(&mut self, broker: &Broker) -> fmt::Result {
        let shown = || broker.lags.iter().filter(|lag| lag.records() >= broker.min_lag);
        let labels = |lag: &GroupLag, group: &'static str| {
            let (topic, index) = (lag.partition.topic.to_string(), lag.partition.partition);
            ([(group, lag.group.to_string()), ("topic", topic)], [("partition", index)])
        };
        self.gauges(
            "kafka_consumergroup_lag",
            "Consumer lag in the partition, in records.",
            shown().map(|lag| (labels(lag, "consumergroup"), lag.records())),
        )?;
        self.gauges(
            "kafka_consumergroup_current_offset",
            "Committed offset of the group.",
            shown().map(|lag| (labels(lag, "consumergroup"), lag.committed.0)),
        )?;
        let aged = shown().filter_map(|lag| Some((labels(lag, "group"), lag.seconds?)));
        self.gauges(
            "kafka_consumergroup_group_lag_seconds",
            "Consumer lag in seconds: age of the oldest unconsumed record of the partition.",
            aged,
        )
    }
}
