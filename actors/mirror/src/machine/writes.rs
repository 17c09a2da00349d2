//! Tells whether the producers of a topic have stopped, or only pause.
//!
//! No request shows that a producer still exists. So a topic counts as written until it has been
//! quiet for clearly longer than it usually is.

use std::collections::{BTreeMap, VecDeque};

use ottla_wire::base::TopicPartition;

use super::Offsets;

/// The shortest and the longest time for which a topic must be quiet.
pub(super) const MIN_QUIET_MS: i64 = 1_000;
const MAX_QUIET_MS: i64 = 60_000;
/// The shortest time once a producer has written while a promotion was waiting.
const CAUGHT_QUIET_MS: i64 = 10_000;
/// How long before the last write the pauses count.
pub(crate) const WINDOW_MS: i64 = 120_000;
/// The longest pause of one partition that counts. Producers that take turns among many partitions
/// leave each idle for long.
const MAX_PARTITION_PAUSE_MS: i64 = 5_000;
/// The pause that is assumed between two observations that both found new records.
pub(crate) const UNSEEN_PAUSE_MS: i64 = 2_000;
/// Checks that are at most this far apart belong to one promotion.
const SAME_PROMOTION_MS: i64 = 3_000;
/// The most writes that are remembered of a partition.
const MAX_WRITES: usize = 128;

/// Records that arrived between two monotonic times.
#[derive(Clone, Copy, Debug)]
struct Write {
    after_ms: i64,
    by_ms: i64,
}

#[derive(Debug, Default)]
struct History {
    end: i64,
    first_seen_ms: i64,
    last_seen_ms: i64,
    writes: VecDeque<Write>,
    has_timestamps: bool,
    /// When a promotion last read the end, and last found that it had moved.
    checked_ms: Option<i64>,
    caught_ms: Option<i64>,
}

/// What the recent writes to a topic say about its producers.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Activity {
    /// The partitions that were written too recently.
    pub(crate) written: Vec<TopicPartition>,
    /// For how long the topic must be quiet.
    pub(crate) quiet_ms: i64,
    /// How much of that time remains.
    pub(crate) remaining_ms: i64,
    /// The usual pause of a producer that may still run, but writes too rarely to wait for.
    pub(crate) rare_pause_ms: Option<i64>,
}

/// When the source's partitions have grown.
#[derive(Debug, Default)]
pub(crate) struct Writes(BTreeMap<TopicPartition, History>);

impl Writes {
    pub(crate) fn on_ends(&mut self, now_ms: i64, ends: &Offsets, is_promotion: bool) {
        for (partition, &end) in ends {
            let new = || History { end, first_seen_ms: now_ms, ..History::default() };
            let history = self.0.entry(partition.clone()).or_insert_with(new);
            if end != history.end {
                history.writes.push_back(Write { after_ms: history.last_seen_ms, by_ms: now_ms });
                history.writes.drain(..history.writes.len().saturating_sub(MAX_WRITES));
                if history.checked_ms.is_some_and(|it| now_ms - it <= SAME_PROMOTION_MS) {
                    history.caught_ms = Some(now_ms);
                }
            }
            history.end = end;
            history.last_seen_ms = now_ms;
            if is_promotion {
                history.checked_ms = Some(now_ms);
            }
        }
    }

    pub(crate) fn last_end(&self, partition: &TopicPartition) -> Option<&i64> {
        self.0.get(partition).map(|it| &it.end)
    }

    /// When a partition was first seen, if that is too recent to know its pauses.
    pub(crate) fn unknown_before_ms(&self, partition: &TopicPartition) -> Option<i64> {
        let history = self.0.get(partition).filter(|it| !it.has_timestamps)?;
        (history.last_seen_ms - history.first_seen_ms < WINDOW_MS).then_some(history.first_seen_ms)
    }

    /// Adds the ascending times of records from before the partition was first seen.
    pub(crate) fn on_timestamps(&mut self, partition: &TopicPartition, times_ms: &[i64]) {
        let Some(history) = self.0.get_mut(partition).filter(|it| !it.has_timestamps) else {
            return;
        };
        history.has_timestamps = true;
        for &time_ms in times_ms.iter().rev() {
            history.writes.push_front(Write { after_ms: time_ms, by_ms: time_ms });
        }
    }

    pub(crate) fn retain_topics(&mut self, exists: impl Fn(&str) -> bool) {
        self.0.retain(|partition, _| exists(&partition.topic));
    }

    /// Judges the `partitions` of one topic, as of the times at which they were last seen.
    pub(crate) fn activity(&self, partitions: &[TopicPartition]) -> Activity {
        let histories = || partitions.iter().filter_map(|at| self.0.get(at));
        let mut all: Vec<Write> = histories().flat_map(|it| &it.writes).copied().collect();
        all.sort_by_key(|it| it.by_ms);
        let last_ms = all.last().map_or(0, |it| it.by_ms);
        let recent_pause = |writes: &mut dyn Iterator<Item = &Write>| {
            let recent =
                Vec::from_iter(writes.filter(|it| last_ms - it.by_ms <= WINDOW_MS).copied());
            usual_pause_ms(&recent)
        };
        let of_partition = histories().map(|it| recent_pause(&mut it.writes.iter())).max();
        let of_partition = of_partition.unwrap_or(0).min(MAX_PARTITION_PAUSE_MS);
        let pause_ms = recent_pause(&mut all.iter()).max(of_partition);
        let is_caught =
            histories().filter_map(|it| it.caught_ms).any(|it| last_ms - it < WINDOW_MS);
        let quiet_ms = match is_caught {
            true => (3 * pause_ms).clamp(CAUGHT_QUIET_MS, MAX_QUIET_MS),
            false => (2 * pause_ms).clamp(MIN_QUIET_MS, MAX_QUIET_MS),
        };

        let mut activity = Activity { quiet_ms, ..Activity::default() };
        for (partition, history) in partitions.iter().filter_map(|at| self.0.get_key_value(at)) {
            let watched_ms = history.first_seen_ms + MIN_QUIET_MS;
            let idle_at_ms = history.writes.back().map_or(0, |it| it.by_ms + quiet_ms);
            let remaining_ms = idle_at_ms.max(watched_ms) - history.last_seen_ms;
            if remaining_ms > 0 {
                activity.written.push(partition.clone());
                activity.remaining_ms = activity.remaining_ms.max(remaining_ms);
            }
        }
        let idle_ms = histories().map(|it| it.last_seen_ms - last_ms).max().unwrap_or(0);
        activity.rare_pause_ms =
            Some(usual_pause_ms(&all)).filter(|pause_ms| 2 * pause_ms > idle_ms.max(MAX_QUIET_MS));
        activity
    }
}

/// The longest pause between `writes`. A single long one, such as a restart, says little.
fn usual_pause_ms(writes: &[Write]) -> i64 {
    let pauses = writes.iter().zip(writes.iter().skip(1)).map(|(earlier, later)| {
        (later.by_ms.min(later.after_ms + UNSEEN_PAUSE_MS) - earlier.by_ms).max(0)
    });
    let mut pauses: Vec<i64> = pauses.collect();
    pauses.sort_unstable();
    match pauses[..] {
        [.., second, longest] => longest.min(2 * second),
        [only] => only.min(UNSEEN_PAUSE_MS),
        [] => 0,
    }
}
