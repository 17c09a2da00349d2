//! Reads both clusters for their [comparison](crate::machine::compare).

use std::collections::BTreeMap;

use ottla_client::IsolationLevel;
use ottla_metadata::ApiError;
use ottla_metadata::mirror::{
    Difference, DifferenceKind, Effect, MirrorState, MirrorStatus, TopicState,
};
use ottla_runtime::{monotonic_ms, now};
use ottla_wire::base::TopicPartition;

use super::local::partitions_of;
use super::poll::{Discovered, Poller};
use crate::groups;
use crate::list_offsets::{EARLIEST, LATEST, offsets};
use crate::machine::Offsets;
use crate::machine::compare::{Comparer, withheld_offsets};
use crate::machine::ends::LocalOffsets;
use crate::machine::offsets::{Snapshot, Targets};
use crate::machine::writes::{UNSEEN_PAUSE_MS, WINDOW_MS};

/// The least distance between two timestamps that are looked up in a partition.
const TIMESTAMP_STEP_MS: i64 = 1_000;
/// The most partitions whose timestamps one promotion follows through the whole window.
const MAX_SAMPLED_PARTITIONS: usize = 64;
/// For how long it does so.
const SAMPLING_MS: u64 = 3_000;

impl Poller {
    /// The partitions that are being copied, sorted.
    pub(super) fn copies(&self) -> Vec<TopicPartition> {
        let image = self.local.host.image();
        let topics = image.topics_of_mirror(&self.name);
        partitions_of(&image, topics.filter(|it| it.state == TopicState::Mirroring))
    }

    pub(super) async fn read_ends(
        &self,
        found: &Discovered,
        partitions: &[TopicPartition],
        is_promotion: bool,
    ) -> Offsets {
        let ends = found.source.offsets(&found.leaders, partitions, LATEST).await;
        let is_paused = found.source.mirror.state == MirrorState::Paused;
        let mut state = self.state.borrow_mut();
        state.ends.on_offsets(monotonic_ms(), &ends, is_paused);
        state.writes.on_ends(monotonic_ms().cast_signed(), &ends, is_promotion);
        ends
    }

    /// Reads the source's groups, and then the bounds of `partitions`.
    pub(super) async fn read_source(
        &self,
        found: &Discovered,
        partitions: Vec<TopicPartition>,
    ) -> Result<Snapshot, ApiError> {
        let Discovered { source, brokers, leaders, .. } = found;
        let read_at_ms = monotonic_ms();
        let image = self.local.host.image();
        let topic_ids = image.topics_of_mirror(&self.name).map(|it| (it.name.clone(), it.id));
        let topic_ids = topic_ids.collect();
        let known = self.state.borrow().groups.clone();
        let is_wanted = |at: &TopicPartition| partitions.binary_search(at).is_ok();
        let groups = groups::read_source(source, brokers, &known, &is_wanted).await?;
        let ends = self.read_ends(found, &partitions, false).await;

        // The copy is asked first, because it follows the source's deletions.
        let queries = partitions.iter().map(|at| (at, EARLIEST)).collect();
        let mut starts = offsets(self.local.list(queries, IsolationLevel::ReadUncommitted).await);
        starts.retain(|at, start| *start > 0 && ends.contains_key(at));
        let trimmed = Vec::from_iter(starts.keys().cloned());
        let expired = source.offsets(leaders, &trimmed, EARLIEST).await.into_iter().filter_map(
            |(at, start)| {
                let range = start..*starts.get(&at)?;
                (!range.is_empty()).then_some((at, range))
            },
        );
        let expired = expired.collect();
        Ok(Snapshot { read_at_ms, partitions, topic_ids, ends, expired, ..groups })
    }

    /// Learns the pauses of partitions that this broker has not watched for long from the
    /// timestamps in their copies.
    pub(super) async fn sample_timestamps(&self, partitions: &[TopicPartition]) {
        let began = now();
        let wall_at_zero_ms = began.wall_ms - began.monotonic_ms.cast_signed();
        let unknown_before_ms =
            |at: &TopicPartition| self.state.borrow().writes.unknown_before_ms(at);
        let unknown = partitions.iter().filter(|at| unknown_before_ms(at).is_some());
        let mut queries: Vec<_> =
            unknown.map(|at| (at, (began.wall_ms - WINDOW_MS).max(0))).collect();
        let mut times: BTreeMap<_, Vec<i64>> =
            queries.iter().map(|(at, _)| (*at, Vec::new())).collect();
        let mut unfinished = Vec::new();
        while !queries.is_empty() && monotonic_ms() < began.monotonic_ms + SAMPLING_MS {
            let listed = self.local.list(queries.clone(), IsolationLevel::ReadUncommitted).await;
            queries.retain_mut(|(at, from)| {
                let Some(found) = listed.get(*at).filter(|it| it.timestamp >= *from) else {
                    return false;
                };
                let time_ms = found.timestamp.saturating_sub(wall_at_zero_ms);
                let is_unknown = Some(time_ms) < unknown_before_ms(at);
                times.entry(*at).or_default().extend(is_unknown.then_some(time_ms));
                *from = found.timestamp.saturating_add(TIMESTAMP_STEP_MS);
                is_unknown
            });
            // Every topic keeps its first partitions.
            queries.sort_by_key(|(at, _)| at.partition);
            unfinished.extend(queries.split_off(queries.len().min(MAX_SAMPLED_PARTITIONS)));
        }
        // A partition whose last writes were not reached counts as steadily written.
        for (at, _) in unfinished.into_iter().chain(queries) {
            let Some(until_ms) = unknown_before_ms(at) else { continue };
            times.insert(at, vec![until_ms - UNSEEN_PAUSE_MS, until_ms]);
        }
        for (at, times_ms) in times {
            self.state.borrow_mut().writes.on_timestamps(at, &times_ms);
        }
    }

    /// Compares the `source`, as far as it is known, with this cluster.
    pub(super) fn differences(
        &self,
        status: &MirrorStatus,
        source: Option<&Snapshot>,
        local: &LocalOffsets,
    ) -> Vec<Difference> {
        let mut all = status.topic_differences();
        let state = self.state.borrow();
        // Without the source, nothing would show that a group has since moved on here.
        if let Some(source) = source.filter(|_| state.source.is_some()) {
            let targets = Targets::all(&self.local.host.image(), &self.name);
            all.extend(withheld_offsets(source, &targets, &state.local_groups, &state.copied));
        }
        if status.state == MirrorState::Promoted {
            return all;
        }
        all.extend(state.discovered.iter().cloned());
        all.extend(state.queue_settings.values().flat_map(|it| it.differences.clone()));
        let Some(source) = source else {
            let what = "this broker has not read the source yet, so records and the offsets of \
                        groups may be missing";
            let unknown = Difference::of_mirror(DifferenceKind::Unavailable, &self.name, what);
            all.push(unknown.effect(Effect::Waits));
            return all;
        };
        let mut copies = self.copies();
        copies.retain(|at| source.partitions.binary_search(at).is_ok());
        let comparer = Comparer {
            copies: &copies,
            source,
            local,
            local_groups: &state.local_groups,
            writes: &state.writes,
            stalls: &state.stalls,
        };
        all.extend(comparer.differences());
        all
    }
}
