//! Metrics of the backup, and of the requests to the object store.

use std::fmt;

use super::{NONE, Page};
use crate::backup::BackupMetrics;

impl Page<'_> {
    pub(super) fn backup(&mut self, metrics: &BackupMetrics) -> fmt::Result {
        let BackupMetrics { report, point_age_ms, paused, requests } = metrics;
        if report.enabled {
            self.gauge(
                "ottla_backup_lag_seconds",
                "Time since the last instant at which the whole cluster was restorable.",
                report.lag_ms as f64 / 1e3,
            )?;
            self.gauge(
                "ottla_backup_interval_seconds",
                "The configured time between restore points.",
                report.interval_ms as f64 / 1e3,
            )?;
            self.gauges(
                "ottla_backup_point_age_seconds",
                "Age of the newest restore point; it also grows while nothing changes.",
                point_age_ms.map(|age| (NONE, age as f64 / 1e3)),
            )?;
            self.counters(
                "ottla_backup_write_pause_seconds",
                "Time for which restore points have paused writes.",
                [(NONE, paused.as_secs_f64())],
            )?;
        }
        self.gauge(
            "ottla_remote_saved_bytes",
            "Size of the cluster's current logs in the bucket.",
            report.saved_bytes,
        )?;
        let operations = [
            ("put", requests.puts),
            ("get", requests.gets),
            ("list", requests.lists),
            ("delete", requests.deletes),
        ];
        self.counters(
            "ottla_remote_requests",
            "Requests to the object store.",
            operations.map(|(name, count)| ([("operation", name)], count)),
        )?;
        let counters = [
            ("ottla_remote_request_errors", "Failed requests to the store.", requests.errors),
            ("ottla_remote_written_bytes", "Bytes sent to the store.", requests.bytes_written),
            ("ottla_remote_read_bytes", "Bytes read from the store.", requests.bytes_read),
        ];
        counters
            .into_iter()
            .try_for_each(|(name, help, it)| self.counters(name, help, [(NONE, it)]))
    }
}
