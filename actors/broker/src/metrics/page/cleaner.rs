//! Log cleaner metrics: its backlog, its progress and the partitions that it cannot clean.

use std::fmt;

use super::{NONE, Page};
use crate::cleaner::{CleanerView, Uncleanable};
use crate::metrics::gather::Broker;

impl Page<'_> {
    pub(super) fn cleaner(&mut self, broker: &Broker) -> fmt::Result {
        let per_dir = |value: fn(&Uncleanable) -> u64| {
            broker.dirs.iter().map(move |dir| {
                let is_here = |it: &&Uncleanable| {
                    std::path::absolute(&it.log_dir).is_ok_and(|path| path == dir.path)
                };
                let sum = broker.cleaner.uncleanable.iter().filter(is_here).map(value).sum::<u64>();
                ([("dir", dir.path.display().to_string())], sum)
            })
        };
        self.gauges(
            "kafka_log_logcleanermanager_uncleanable_partitions_count",
            "Partitions whose last cleaning failed; `ottla doctor` gives the cause.",
            per_dir(|_| 1),
        )?;
        self.gauges(
            "kafka_log_logcleanermanager_uncleanable_bytes",
            "Dirty bytes in the partitions whose last cleaning failed.",
            per_dir(|it| it.bytes),
        )?;
        self.gauge(
            "ottla_log_cleaner_running",
            "0 if the cleaner is disabled.",
            i64::from(!broker.is_cleaner_paused),
        )?;
        self.backlog(&broker.cleaner)?;
        self.passes(&broker.cleaner)
    }

    fn backlog(&mut self, view: &CleanerView) -> fmt::Result {
        self.gauge(
            "ottla_log_cleaner_backlog_bytes",
            "Dirty bytes of the logs that are due for cleaning.",
            view.backlog_bytes,
        )?;
        self.gauge(
            "ottla_log_cleaner_backlog_partitions",
            "Logs that are due for cleaning.",
            view.due_partitions,
        )?;
        self.gauge(
            "ottla_log_cleaner_stalled_seconds",
            "Time since the cleaner last made progress; 0 while it has nothing to do.",
            view.stalled_for.as_secs_f64(),
        )?;
        self.gauge(
            "kafka_log_logcleanermanager_max_dirty_percent",
            "The highest share of dirty bytes in a compacted log, from 0 to 100.",
            100.0 * view.max_dirty_ratio,
        )?;
        self.gauge(
            "kafka_log_logcleaner_max_compaction_delay_secs",
            "The longest time by which a log has exceeded max.compaction.lag.ms.",
            view.max_compaction_delay.as_secs_f64(),
        )
    }

    fn passes(&mut self, view: &CleanerView) -> fmt::Result {
        self.counters("ottla_log_cleaner_passes", "Completed passes.", [(NONE, view.passes)])?;
        self.counters(
            "ottla_log_cleaner_read_bytes",
            "Bytes that the cleaner has read.",
            [(NONE, view.bytes_read)],
        )?;
        self.counters(
            "ottla_log_cleaner_written_bytes",
            "Bytes that the cleaner has written.",
            [(NONE, view.bytes_written)],
        )?;
        self.counters(
            "ottla_log_cleaner_cpu_seconds",
            "CPU time spent on cleaning.",
            [(NONE, view.cpu_time.as_secs_f64())],
        )?;
        self.gauge(
            "kafka_log_logcleaner_max_clean_time_secs",
            "Duration of the last pass.",
            view.last_pass.as_secs_f64(),
        )?;
        self.gauge(
            "kafka_log_logcleaner_max_buffer_utilization_percent",
            "How full the key map was in the last pass, from 0 to 100.",
            100.0 * view.last_map_utilization,
        )
    }
}
