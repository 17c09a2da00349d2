//! Describes a mirror from its metadata, its last poll and the fetchers of all brokers.

use std::collections::BTreeMap;

use ottla_metadata::ApiError;
use ottla_metadata::mirror::{
    MirrorState, MirrorStatus, PartitionProgress, TopicState, TopicStatus,
};
use ottla_runtime::monotonic_ms;
use ottla_wire::base::TopicPartition;

use super::local::partitions_of;
use super::poll::Poller;
use crate::machine::ends::LocalOffsets;
use crate::machine::offsets::Snapshot;

impl Poller {
    pub(super) async fn status(&self) -> Result<MirrorStatus, ApiError> {
        let topics = self.choose(&[])?;
        let copies =
            partitions_of(&self.local.host.image(), topics.iter().filter(|it| it.state.is_copy()));
        let (reports, local) = futures_util::future::join(
            self.local.progress(&self.name, &copies),
            self.local.offsets(&copies),
        )
        .await;
        let latest = self.state.borrow().latest.clone();
        self.describe(reports, latest.as_deref(), &local)
    }

    /// The status with the fetchers' `reports`, and the differences between `source` and `local`.
    pub(super) fn describe(
        &self,
        reports: Vec<PartitionProgress>,
        source: Option<&Snapshot>,
        local: &LocalOffsets,
    ) -> Result<MirrorStatus, ApiError> {
        let mirror = self.mirror()?;
        let topics = self.choose(&[])?;
        let image = self.local.host.image();
        let key = |it: &PartitionProgress| TopicPartition::new(it.topic.as_str(), it.partition);
        let mut reports: BTreeMap<_, _> = reports.into_iter().map(|it| (key(&it), it)).collect();

        let state = self.state.borrow();
        let now_ms = monotonic_ms();
        let topics = topics.iter().map(|topic| {
            let partitions = partitions_of(&image, [topic]).into_iter().map(|at| {
                let polled = state.ends.get(&at).filter(|_| topic.state != TopicState::Stopped);
                let report = reports.remove(&at).unwrap_or_default();
                let unfetched_since_ms = polled.and_then(|it| it.unfetched_since_ms);
                let mut progress = PartitionProgress {
                    topic: topic.name.to_string(),
                    partition: at.partition,
                    source_end: report.source_end.max(polled.map(|it| it.offset)),
                    local_end: match &topic.cut_over {
                        Some(it) => it.end_offsets.get(at.partition as usize).copied(),
                        None => local.ends.get(&at).copied().or(report.local_end),
                    },
                    lag_ms: report.lag_ms.or(unfetched_since_ms.map(|since| now_ms - since)),
                    error: report.error,
                };
                // While nothing is fetched, only the polls know that the source has not grown.
                let is_polled = state.source.is_some()
                    && state.error.is_none()
                    && image.fetching_mirror(topic.id).is_none();
                if is_polled && progress.lag() == Some(0) {
                    progress.lag_ms = Some(0);
                }
                if progress.local_end.is_none() && topic.state.is_copy() {
                    progress.error.get_or_insert("it is unavailable in this cluster".to_owned());
                }
                progress
            });
            TopicStatus {
                name: topic.name.to_string(),
                state: topic.state,
                reason: topic.reason.clone(),
                cut_over: topic.cut_over.clone(),
                partitions: partitions.collect(),
            }
        });
        let mut status = MirrorStatus {
            name: mirror.name.clone(),
            state: mirror.state,
            options: mirror.options.clone(),
            source_cluster_id: mirror.source_cluster_id.clone(),
            errors: state.error.iter().cloned().collect(),
            skipped: match mirror.state {
                MirrorState::Promoted => Vec::new(),
                MirrorState::Running | MirrorState::Paused => state.skipped.clone(),
            },
            groups: state.groups.keys().cloned().collect(),
            group_offsets_age_ms: self.offsets_age_ms(now_ms),
            topics: topics.collect(),
            differences: None,
        };
        status.differences = Some(self.differences(&status, source, local));
        Ok(status)
    }
}
