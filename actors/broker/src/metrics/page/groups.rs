//! Consumer group metrics: members, offsets, lag.

use std::collections::BTreeMap;
use std::fmt;

use ottla_coordinator::group::Lag;

use super::Page;
use crate::metrics::gather::Broker;
use crate::metrics::lag::GroupLag;

/// The totals of one group over all partitions of a topic.
#[derive(Default)]
struct Sum {
    committed: i64,
    lag: Lag,
}

/// The age of a group's oldest unconsumed record.
#[derive(Default)]
struct Age {
    seconds: f64,
    /// Whether the age is unknown in some partition, so that `seconds` is only a lower bound.
    is_partial: bool,
}

impl Page<'_> {
    pub(super) fn groups(&mut self, broker: &Broker) -> fmt::Result {
        self.gauges(
            "kafka_consumergroup_members",
            "Members of the group.",
            broker.groups.iter().map(|group| ([("consumergroup", &*group.id)], group.members)),
        )?;
        let mut counts: BTreeMap<_, usize> = BTreeMap::new();
        for group in &broker.groups {
            *counts
                .entry([("type", group.group_type.name()), ("state", group.state.name())])
                .or_default() += 1;
        }
        self.gauges(
            "ottla_groups",
            "Groups that this broker coordinates.",
            counts.iter().map(|(labels, count)| (*labels, *count)),
        )?;
        let (mut sums, mut ages) = (BTreeMap::new(), BTreeMap::new());
        for lag in &broker.lags {
            let sum: &mut Sum = sums.entry((&*lag.group, &*lag.partition.topic)).or_default();
            sum.committed = sum.committed.saturating_add(lag.committed.map_or(0, |it| it.0));
            sum.lag += lag.lag;
            let oldest: &mut Age = ages.entry(&*lag.group).or_default();
            oldest.seconds = oldest.seconds.max(lag.seconds.unwrap_or(0.0));
            oldest.is_partial |= lag.seconds.is_none();
        }
        ages.retain(|_, age| age.seconds > 0.0 || !age.is_partial);
        let labels = |(group, topic): &(&str, &str)| {
            [("consumergroup", (*group).to_owned()), ("topic", (*topic).to_owned())]
        };
        self.gauges(
            "kafka_consumergroup_lag_sum",
            "Consumer lag in records, summed over the partitions of the topic.",
            sums.iter().filter_map(|(key, sum)| Some((labels(key), sum.lag.value()?))),
        )?;
        let unknown = sums.iter().flat_map(|(key, Sum { lag, .. })| {
            let reasons = [("unavailable", lag.unavailable), ("uncommitted", lag.uncommitted)];
            let reasons = reasons.into_iter().filter(|(_, count)| *count > 0);
            reasons.map(move |(reason, count)| ((labels(key), [("reason", reason)]), count))
        });
        self.gauges(
            "ottla_consumergroup_lag_unknown_partitions",
            "Partitions of the topic in which the group's lag is unknown.",
            unknown,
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
            ages.iter().map(|(group, age)| ([("group", *group)], age.seconds)),
        )?;
        self.by_partition(broker)
    }

    fn by_partition(&mut self, broker: &Broker) -> fmt::Result {
        let shown = || {
            let committed = broker.lags.iter().filter(|one| one.committed.is_some());
            committed.filter(|one| one.lag.records >= broker.min_lag)
        };
        let labels = |lag: &GroupLag, group: &'static str| {
            let (topic, index) = (lag.partition.topic.to_string(), lag.partition.partition);
            ([(group, lag.group.to_string()), ("topic", topic)], [("partition", index)])
        };
        self.gauges(
            "kafka_consumergroup_lag",
            "Consumer lag in the partition, in records.",
            shown().filter_map(|one| Some((labels(one, "consumergroup"), one.lag.value()?))),
        )?;
        self.gauges(
            "kafka_consumergroup_current_offset",
            "Committed offset of the group.",
            shown().filter_map(|one| Some((labels(one, "consumergroup"), one.committed?.0))),
        )?;
        let aged = shown().filter_map(|lag| Some((labels(lag, "group"), lag.seconds?)));
        self.gauges(
            "kafka_consumergroup_group_lag_seconds",
            "Consumer lag in seconds: age of the oldest unconsumed record of the partition.",
            aged,
        )
    }
}
