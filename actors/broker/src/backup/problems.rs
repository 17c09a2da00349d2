//! The backup's entries in the list of problems, among them the saved records that a log has lost.
//!
//! The bucket follows the leader's log, so the next restore point lacks those records too. Only the
//! earlier points have them, until they expire.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use ottla_bucket::{Catalog, LogKey};
use ottla_log::partition::LeaderEpochCache;
use ottla_metadata::is_internal_topic;
use ottla_metadata::reports::{ProblemKind, ProblemSeverity, ReportedProblem};
use ottla_remote::rfc3339;
use ottla_wire::base::{LeaderEpoch, Offset};
use parking_lot::Mutex;

use super::status::OVERDUE;
use super::{BackupHandle, Shared};
use crate::partition::LedLog;

pub(super) const TRIAL: &str = "this broker runs on a copy of a backed-up data directory, with \
     backup off, so it writes nothing to the bucket and starts no connector";
pub(super) const END_OF_TRIAL: &str =
    "if it replaces the original, start it once with ottla.backup.enable=true";

/// The most losses that are remembered. The log names them all.
const MAX_LOSSES: usize = 100;

/// The last loss of each log since the start.
pub(super) type Losses = Mutex<BTreeMap<LogKey, ReportedProblem>>;

/// The offsets below `committed` that the bucket has and the log lacks. `last_epoch` is that of the
/// last saved record: the log shares the saved records only up to the end of that epoch.
fn lost_offsets(
    committed: Offset,
    last_epoch: LeaderEpoch,
    epochs: &LeaderEpochCache,
    log_end: Offset,
) -> Range<Offset> {
    epochs.end_offset_for(last_epoch, log_end).map_or(log_end, |(_, end)| end)..committed
}

impl Shared {
    /// Remembers and logs the committed records that `catalog` has and `log` lacks, if any.
    pub(super) fn note_loss(&self, catalog: &Catalog, log: &LedLog, epochs: &LeaderEpochCache) {
        let partition = &log.spec.partition;
        let key = LogKey { topic_id: log.spec.topic_id, partition: partition.partition };
        let Some((saved, point)) = catalog.log(key).zip(catalog.point) else { return };
        let Some(last) = saved.extents.last().filter(|_| !saved.is_excluded()) else { return };
        // With several replicas, an election may rightly remove what was not committed.
        let is_only_replica = log.spec.leadership.replicas.len() == 1;
        let committed = if is_only_replica { saved.end } else { saved.stable };
        let lost = lost_offsets(committed, last.last_epoch, epochs, log.view.bounds.log_end);
        let lost = lost.start.max(saved.start)..lost.end;
        // A mirror fetches such records again, and an adoption saves them before it removes them.
        let is_copy = || {
            let image = self.host.image.load();
            image.mirrored_topic(key.topic_id).is_some_and(|it| it.state.is_copy())
        };
        if lost.is_empty() || !self.host.is_backup_enabled() || is_copy() {
            return;
        }
        let (topic, time) = (&partition.topic, rfc3339(point.time_ms));
        let remedy = match is_internal_topic(topic) {
            true => format!("a restore drill with `--time {time}` has them"),
            false => format!("`ottla backup recover {topic} --time {time} --as NAME` gets them"),
        };
        let problem = ReportedProblem {
            severity: ProblemSeverity::Warning,
            kind: ProblemKind::LostRecords,
            place: partition.to_string(),
            what: format!(
                "has lost the saved records at offsets {} to {}, and new restore points lack them",
                lost.start,
                lost.end.plus(-1)
            ),
            advice: format!(
                "{remedy}, until that point expires; this is reported until broker {} restarts",
                self.host.broker_id
            ),
        };
        let mut losses = self.losses.lock();
        if losses.get(&key).is_some_and(|known| known.what == problem.what) {
            return;
        }
        tracing::warn!(%partition, remedy, "the log {}", problem.what);
        if losses.len() < MAX_LOSSES {
            losses.insert(key, problem);
        }
    }
}

impl BackupHandle {
    /// What is wrong with the backup, as far as this broker knows.
    pub(crate) fn problems(&self) -> Vec<ReportedProblem> {
        let Some(shared) = self.0.as_deref() else { return Vec::new() };
        let (host, report) = (&shared.host, self.report());
        let image = host.image.load();
        let mut losses = shared.losses.lock();
        losses.retain(|key, _| image.topic_by_id(key.topic_id).is_some());
        let mut problems = Vec::from_iter(losses.values().cloned());
        drop(losses);
        let mut add = |severity, place: &str, what: String, advice: &str| {
            let (kind, place, advice) = (ProblemKind::Bucket, place.to_owned(), advice.to_owned());
            problems.push(ReportedProblem { severity, kind, place, what, advice });
        };
        let is_overdue = Duration::from_millis(report.lag_ms) > host.interval() + OVERDUE;
        if let Some(fence) = report.fence {
            let (severity, effect) = match fence.refuses_records() {
                true => (ProblemSeverity::Error, "refused"),
                false => (ProblemSeverity::Warning, "not backed up"),
            };
            let what = format!("new records are {effect}, because {}", fence.cause());
            add(severity, "cluster", what, fence.cure());
        } else if host.is_trial() {
            // The local logs of tiered topics grow for as long as the trial lasts.
            let severity = match image.has_tiered_logs() {
                true => ProblemSeverity::Warning,
                false => ProblemSeverity::Note,
            };
            add(severity, &format!("broker {}", host.broker_id), TRIAL.to_owned(), END_OF_TRIAL);
        } else if is_overdue || shared.status.borrow().needs_operator() {
            let what = format!("the uploads have stopped: {}", report.error.unwrap_or_default());
            add(ProblemSeverity::Warning, "cluster", what, "they resume once the cause is gone");
        }
        for stall in host.partitions.tier().report_stalls() {
            add(ProblemSeverity::Warning, "cluster", stall.what, &stall.advice);
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The loss of a log with these `epochs` and this end. The bucket has 200 records of epoch 1.
    fn lost(epochs: &[(i32, i64)], log_end: i64) -> Range<i64> {
        let mut cache = LeaderEpochCache::default();
        for (epoch, start) in epochs {
            cache.assign(LeaderEpoch(*epoch), Offset(*start));
        }
        let lost = lost_offsets(Offset(200), LeaderEpoch(1), &cache, Offset(log_end));
        lost.start.0..lost.end.0
    }

    #[test]
    fn saved_records_are_missed_even_if_new_ones_have_taken_their_offsets() {
        assert_eq!(lost(&[(0, 0), (2, 100)], 110), 100..200);
        assert_eq!(lost(&[(0, 0), (1, 100), (2, 150)], 900), 150..200);
        assert_eq!(lost(&[(2, 0)], 0), 0..200, "a replaced disk");
        assert!(lost(&[(0, 0), (1, 100), (2, 200)], 210).is_empty());
        assert!(lost(&[(1, 0)], 200).is_empty());
        assert!(lost(&[(3, 500)], 600).is_empty(), "retention has passed the saved records");
    }
}
