//! What a broker has found and repaired.

use std::collections::BTreeMap;

use ottla_metadata::reports::{DamageReport, ReportedDamage};
use ottla_wire::base::TopicPartition;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::storage::DamagedLogs;

/// The maximum number of damaged logs that a report lists.
const MAX_LISTED: usize = 100;

/// The state of the scrubber and the repairer that outlives their actors.
#[derive(Default)]
pub(crate) struct RepairStatus {
    /// The report, without what the storage actors publish.
    pub(super) counts: Mutex<DamageReport>,
    /// Why the last attempt has not repaired each damaged log.
    pub(super) waits: Mutex<BTreeMap<TopicPartition, String>>,
    pub(super) scrub_requested: Notify,
}

impl RepairStatus {
    /// Starts a pass of the scrubber, in place of one that is running.
    pub(crate) fn request_scrub(&self) {
        self.counts.lock().is_scrubbing = true;
        self.scrub_requested.notify_one();
    }

    /// The current report, which lists only the damage of `wanted` partitions.
    pub(crate) fn report(
        &self,
        damaged: &DamagedLogs,
        wanted: impl Fn(&TopicPartition) -> bool,
    ) -> DamageReport {
        // Read first, so that the report of a complete pass has all that it found.
        let counts = self.counts.lock().clone();
        let logs = damaged.list();
        let listed = logs.iter().filter(|(name, _)| wanted(name)).filter_map(|(name, log)| {
            let first = log.damage.iter().find(|it| it.awaits_repair).or(log.damage.first())?;
            // Adjacent segments count as one range, so that the advice covers them all.
            let alike = log
                .damage
                .iter()
                .filter(|it| it.cause == first.cause && it.awaits_repair == first.awaits_repair);
            let end = alike.fold(first.offsets.end, |end, it| {
                if it.offsets.start == end { it.offsets.end } else { end }
            });
            Some(ReportedDamage {
                partition: name.to_string(),
                from: first.offsets.start.0,
                next: end.0,
                cause: first.cause.to_string(),
                awaits_repair: first.awaits_repair,
                waits_for: self.waits.lock().get(name).cloned().unwrap_or_default(),
            })
        });
        let losses = damaged.losses().into_iter().filter(|(name, _)| wanted(name));
        DamageReport {
            losses: losses.map(|(name, it)| (name.to_string(), it.start.0..it.end.0)).collect(),
            found_ranges: damaged.found_ranges(),
            damaged_logs: logs.len() as u64,
            damage: listed.take(MAX_LISTED).collect(),
            ..counts
        }
    }
}
