//! Metrics of mirrors, for the partitions that this broker leads.

use std::collections::BTreeMap;
use std::fmt;

use super::Page;
use crate::mirror::MirrorReport;

#[derive(Default)]
struct TopicTotals {
    lag_records: Option<u64>,
    lag_ms: Option<u64>,
    failing: i64,
}

impl Page<'_> {
    pub(super) fn mirrors(
        &mut self,
        mirrors: &[MirrorReport],
        health: &[ottla_mirror::Health],
    ) -> fmt::Result {
        let mut topics = BTreeMap::<_, TopicTotals>::new();
        for mirror in mirrors {
            for partition in &mirror.partitions {
                let labels =
                    [("mirror", mirror.name.as_str()), ("topic", partition.topic.as_str())];
                let totals = topics.entry(labels).or_default();
                if let Some(lag) = partition.lag() {
                    *totals.lag_records.get_or_insert(0) += lag;
                }
                totals.lag_ms = totals.lag_ms.max(partition.lag_ms);
                totals.failing += i64::from(partition.error.is_some());
            }
        }
        let seconds = |ms: u64| ms as f64 / 1_000.0;
        self.gauges(
            "ottla_mirror_lag_records",
            "Offsets that the source had in its last response and the copy lacks.",
            topics.iter().filter_map(|(labels, it)| Some((*labels, it.lag_records?.cast_signed()))),
        )?;
        self.gauges(
            "ottla_mirror_lag_seconds",
            "Time since the slowest partition was known to have all records of the source.",
            topics.iter().filter_map(|(labels, it)| Some((*labels, seconds(it.lag_ms?)))),
        )?;
        self.gauges(
            "ottla_mirror_failing_partitions",
            "Partitions that cannot be copied; `ottla mirror status` says why.",
            topics.iter().map(|(labels, it)| (*labels, it.failing)),
        )?;
        self.gauges(
            "ottla_mirror_stopped_topics",
            "Topics of the cluster whose source no longer continues the copy.",
            mirrors.iter().map(|it| ([("mirror", it.name.as_str())], it.stopped_topics)),
        )?;
        self.gauges(
            "ottla_mirror_group_offsets_age_seconds",
            "Age of the group offsets that were copied last.",
            health.iter().filter_map(|it| {
                Some(([("mirror", it.name.as_str())], seconds(it.offsets_age_ms?)))
            }),
        )?;
        self.gauges(
            "ottla_mirror_problems",
            "Differences from the source that need attention; `ottla mirror status` lists them.",
            health.iter().map(|it| ([("mirror", it.name.as_str())], it.problems)),
        )?;
        self.counters(
            "ottla_mirror_fetched_bytes",
            "Bytes of records fetched from the source.",
            mirrors.iter().map(|it| ([("mirror", it.name.as_str())], it.fetched_bytes)),
        )
    }
}
