//! Metrics of damaged logs, their repair, and the scrubber.

use std::fmt;

use ottla_metadata::reports::DamageReport;

use super::{NONE, Page};

impl Page<'_> {
    pub(super) fn repair(&mut self, report: &DamageReport) -> fmt::Result {
        self.gauge(
            "ottla_log_damaged_partitions",
            "Logs with damage that is not repaired; `ottla doctor` lists them.",
            report.damaged_logs,
        )?;
        let counters = [
            ("ottla_log_damaged_ranges", "Damaged ranges found in logs.", report.found_ranges),
            ("ottla_log_repairs", "Repairs from other replicas.", report.repairs),
            ("ottla_log_repair_bytes", "Bytes that repairs have fetched.", report.fetched_bytes),
            ("ottla_log_scrub_passes", "Completed passes of the scrubber.", report.passes),
            ("ottla_log_scrub_bytes", "Bytes that the scrubber has read.", report.scrubbed_bytes),
        ];
        counters
            .into_iter()
            .try_for_each(|(name, help, it)| self.counters(name, help, [(NONE, it)]))
    }
}
