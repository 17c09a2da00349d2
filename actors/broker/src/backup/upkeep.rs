//! The coordinator's care of the bucket: what a round uploads again, the maintenance between two
//! rounds, and the reports of what is stalled.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use ottla_bucket::collection::Retention;
use ottla_bucket::merge::MergeLimits;
use ottla_bucket::renewal::{is_renewal_due, lost_ranges};
use ottla_bucket::{Catalog, LogKey, PackId, tiering};
use ottla_config::topic_config;
use ottla_remote::{BucketError, Policy};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{BackupHost, Shared};
use crate::capped_list::CappedList;
use crate::partition::{BucketTask, Stalls};

const MINUTE_MS: u64 = 60_000;
/// Repacking that takes longer does not keep up with the checkpoints.
const MAX_REPACKING_MS: u64 = 60 * MINUTE_MS;

/// What the leaders upload again in a round.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Renewal {
    /// See [`lost_ranges`].
    pub(super) lost: Vec<RangeInclusive<u64>>,
    /// The time of the cut by the coordinator's clock, which also dates the restore points.
    cut_ms: i64,
    /// How often the copy of a compacted log is renewed.
    period_ms: i64,
}

impl Renewal {
    pub(super) fn new(
        host: &BackupHost,
        base: &Catalog,
        lost: &BTreeSet<PackId>,
        cut_ms: i64,
    ) -> Self {
        Self { lost: lost_ranges(base, lost), cut_ms, period_ms: host.retention().duration_ms }
    }

    /// The sequence number before which the packs of a compacted log are replaced, if that is due.
    pub(super) fn rewrite_before(&self, base: &Catalog, key: LogKey) -> Option<u64> {
        let point = base.point?;
        // A large log takes several rounds, none of which is a point.
        let sequence = if base.is_at_point { base.sequence } else { point.sequence };
        is_renewal_due(key, point.time_ms, self.cut_ms, self.period_ms).then_some(sequence)
    }
}

impl BackupHost {
    pub(super) fn stalls(&self) -> &Stalls {
        &self.partitions.tier().stalls
    }

    pub(super) fn retention(&self) -> Retention {
        let duration_ms = self.dynamic.load().backup_retention_ms();
        Retention { duration_ms, is_backup_enabled: self.is_backup_enabled() }
    }

    /// Reports the records of the `lost` packs that a round has not replaced.
    pub(super) fn report_losses(&self, catalog: &Catalog, lost: &BTreeSet<PackId>) {
        if lost.is_empty() {
            return self.stalls().set(BucketTask::Repair, None);
        }
        let image = self.image.load();
        let mut gaps = CappedList::default();
        for (key, log) in &catalog.logs {
            let mut extents = log.extents.iter().filter(|it| it.is_in(lost));
            let Some(first) = extents.next() else { continue };
            let Some(topic) = image.topic_by_id(key.topic_id) else { continue };
            let start = first.base.max(log.start);
            let end = extents.next_back().unwrap_or(first).end;
            let pack = first.locations().map(|it| it.pack).find(|it| lost.contains(it));
            let object = pack.unwrap_or(first.batches.pack).key();
            let name = format!("{}-{}", topic.name, key.partition);
            gaps.add(|| format!("{name} between offsets {start} and {end} ({object})"));
        }
        let what = gaps.text().map(|gaps| {
            format!("objects are missing or damaged, so the bucket lacks records of {gaps}")
        });
        self.stalls().set(BucketTask::Repair, what);
    }

    /// Why the newest restore point cannot be restored as a whole, if that is known.
    pub(super) fn known_loss(&self) -> Option<String> {
        let stall = self.stalls().report().into_iter().find(|it| it.is_unreadable)?;
        Some(format!("the restore point is incomplete: {}; {}", stall.what, stall.advice))
    }

    fn tiered_logs(&self) -> BTreeMap<LogKey, MergeLimits> {
        let image = self.image.load();
        let settings = self.dynamic.load();
        let mut logs = BTreeMap::new();
        for topic in image.topics().filter(|topic| image.asks_for_tiering(&topic.name)) {
            let config = topic_config(&settings, &image.topic_config(&topic.name));
            let retention =
                tiering::Retention { ms: config.retention_ms, bytes: config.retention_bytes };
            for (partition, _) in (0..).zip(&topic.partitions) {
                if let Some(range) = image.tiered_range(topic.id, partition) {
                    let key = LogKey { topic_id: topic.id, partition };
                    logs.insert(key, MergeLimits { end: range.end, retention });
                }
            }
        }
        logs
    }
}

impl Shared {
    /// Takes one step of maintenance, and more while the round after the one that began at
    /// `round_started_at` is not due.
    pub(super) async fn maintain(&self, round_started_at: Instant) {
        let host = &self.host;
        // Only an explicit `false` gives up the points of a backup that has ended.
        let has_point = host.bucket.catalog().is_some_and(|it| it.point.is_some());
        let keeps_all = has_point && host.settings.omits_backup();
        let what = "the backup is off, and nothing in the bucket expires";
        host.stalls().set(BucketTask::Expiry, keeps_all.then(|| what.to_owned()));
        let policy = Policy {
            retention_ms: if keeps_all { i64::MAX } else { host.retention().duration_ms },
            tiered_logs: &|| host.tiered_logs(),
        };
        let has_time = || {
            round_started_at.elapsed() < host.interval() && !self.status.borrow().is_point_wanted()
        };
        let error = loop {
            match host.bucket.maintain(&host.identity(), &policy).await {
                Ok(true) if has_time() => {}
                // The next round finds out who else has written, and reports a missing quorum.
                Err(BucketError::Conflict | BucketError::NoQuorum) => return,
                result => break result.err(),
            }
        };
        let stalls = host.stalls();
        let failure = error.map(|error| {
            format!("cannot clean up the bucket, so expired and deleted records stay: {error}")
        });
        stalls.set(BucketTask::Maintenance, failure);
        let delays = host.bucket.delays().await;
        let backlog = (delays.repacking_ms > MAX_REPACKING_MS).then(|| {
            let minutes = delays.repacking_ms / MINUTE_MS;
            format!("erasing deleted records from the bucket has not finished in {minutes} min")
        });
        stalls.set(BucketTask::Erasure, backlog);
        let future = (delays.dated_ahead_ms > MINUTE_MS).then(|| {
            let minutes = delays.dated_ahead_ms / MINUTE_MS;
            format!("a restore point or checkpoint is dated {minutes} min in the future")
        });
        stalls.set(BucketTask::Clock, future);
    }
}
