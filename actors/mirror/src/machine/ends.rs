//! Follows the end offsets of the source, and tells whether the copies may be promoted.

use std::collections::BTreeMap;

use ottla_wire::base::TopicPartition;

use super::Offsets;
use crate::abbreviate;

/// For how long a partition must not have grown at the source before it is promoted.
pub(super) const IDLE_MS: u64 = 1_000;

/// The high watermark of a partition at the source.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SourceEnd {
    pub(crate) offset: i64,
    /// When this offset was first seen.
    since_ms: u64,
    /// When it first moved during the current pause.
    pub(crate) unfetched_since_ms: Option<u64>,
}

/// The last seen ends of the source's partitions.
#[derive(Debug, Default)]
pub(crate) struct SourceEnds(BTreeMap<TopicPartition, SourceEnd>);

impl SourceEnds {
    pub(crate) fn get(&self, partition: &TopicPartition) -> Option<SourceEnd> {
        self.0.get(partition).copied()
    }

    pub(crate) fn on_offsets(&mut self, now_ms: u64, offsets: &Offsets, is_paused: bool) {
        for (partition, &offset) in offsets {
            let before = self.get(partition);
            let unmoved = before.filter(|it| it.offset == offset);
            let first_move = before.and_then(|it| it.unfetched_since_ms);
            let first_move = first_move.or(unmoved.is_none().then_some(now_ms));
            let end = SourceEnd {
                offset,
                since_ms: unmoved.map_or(now_ms, |it| it.since_ms),
                unfetched_since_ms: first_move.filter(|_| is_paused),
            };
            self.0.insert(partition.clone(), end);
        }
    }

    pub(crate) fn retain_topics(&mut self, exists: impl Fn(&str) -> bool) {
        self.0.retain(|partition, _| exists(&partition.topic));
    }

    /// The time from which `partitions` count as idle, if a poll then finds them unmoved.
    pub(crate) fn idle_at_ms(&self, partitions: &[TopicPartition]) -> u64 {
        let ends = partitions.iter().filter_map(|it| self.get(it));
        ends.map(|end| end.since_ms + IDLE_MS).max().unwrap_or(0)
    }
}

/// What both clusters have said about the partitions to promote, in the order of the fields.
#[derive(Debug, Default)]
pub(crate) struct Readiness {
    pub(crate) source_before: Offsets,
    pub(crate) source: Offsets,
    pub(crate) high_watermarks: Offsets,
    pub(crate) stable: Offsets,
}

impl Readiness {
    /// Sentences about what prevents the promotion of `partitions`.
    pub(crate) fn obstacles(&self, partitions: &[TopicPartition]) -> Vec<String> {
        let mut by_cause: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for partition in partitions {
            if let Some(cause) = self.obstacle(partition) {
                by_cause.entry(cause).or_default().push(partition.to_string());
            }
        }
        by_cause.iter().map(|(cause, names)| format!("{cause}: {}", abbreviate(names))).collect()
    }

    fn obstacle(&self, partition: &TopicPartition) -> Option<&'static str> {
        let all = [&self.source_before, &self.source, &self.high_watermarks, &self.stable];
        let [before, source, end, stable] = all.map(|offsets| offsets.get(partition));
        Some(if before.is_none() || source.is_none() {
            "partitions are unavailable at the source"
        } else if before != source {
            "producers still write to the source"
        } else if end.is_none() || stable.is_none() {
            "partitions are unavailable in this cluster"
        } else if end < source {
            "copies have not caught up"
        } else if end > source {
            "copies are longer than the source was just before"
        } else if stable < end {
            "transactions are open at the source"
        } else {
            return None;
        })
    }
}
