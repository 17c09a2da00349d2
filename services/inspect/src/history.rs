//! An hour of rates and lag, in bounded memory.
//!
//! A series belongs to one topic, or to one group and topic, so that a caller's totals can be
//! summed from exactly what that caller may see. Series that are zero throughout are not kept.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ottla_metadata::is_internal_topic;
use ottla_wire::base::TopicName;
use serde::Serialize;
use utoipa::ToSchema;

use crate::sample::{MAX_GROUPS, Sample};

/// The usual time between two samples while the history is read.
pub const INTERVAL: Duration = Duration::from_secs(5);
const WINDOW_MS: i64 = 3_600_000;
const MAX_POINTS: usize = 720;
/// The maximum number of series, which then take 12 MB.
const MAX_SERIES: usize = 4_096;
/// The time that a current rate is averaged over. Offsets are committed in steps.
const RECENT_MS: i64 = 60_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Metric {
    Produced,
    Consumed(String),
    Lag(String),
    /// The partitions that the lag omits, because the group has no offset in them.
    Uncommitted(String),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    metric: Metric,
    topic: TopicName,
}

#[derive(Debug)]
struct Point {
    time_ms: i64,
    /// Whether the cluster could be sampled.
    is_known: bool,
}

/// The recorded series. Each has a value for every point; NaN where it is unknown.
#[derive(Debug, Default)]
pub struct History {
    points: VecDeque<Point>,
    series: BTreeMap<Key, VecDeque<f32>>,
    previous: Option<Sample>,
    /// When a series was last dropped for lack of room.
    overflow_ms: Option<i64>,
}

/// Totals over time. A value is null where a part of it is unknown.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct Timeline {
    time_ms: Vec<i64>,
    /// Offsets appended per second.
    produced: Vec<Option<f32>>,
    /// Offsets that groups have committed per second.
    consumed: Vec<Option<f32>>,
    /// Unconsumed records.
    lag: Vec<Option<f32>>,
    /// The partitions that `lag` omits: they have records, but no committed offset.
    uncommitted: Vec<Option<f32>>,
    /// The recent offsets per second of each active topic.
    topic_rates: BTreeMap<String, f32>,
    /// The recent change of each group's lag per second; negative while it catches up.
    lag_trends: BTreeMap<String, f32>,
    /// Whether some series are missing, because there were too many.
    truncated: bool,
}

impl History {
    /// Records a sample, or a gap if none could be taken.
    pub fn add(&mut self, time_ms: i64, sample: Option<Sample>) {
        let previous = std::mem::replace(&mut self.previous, sample);
        let values =
            previous.as_ref().zip(self.previous.as_ref()).map(|(old, new)| values(old, new));
        // The wall clock may step back.
        if self.points.back().map_or(values.is_none(), |last| last.time_ms >= time_ms) {
            return;
        }
        let expired = self.points.partition_point(|it| time_ms - it.time_ms >= WINDOW_MS);
        let expired = expired.max(usize::from(self.points.len() == MAX_POINTS));
        self.points.drain(..expired);
        self.points.push_back(Point { time_ms, is_known: values.is_some() });
        let mut values = values.unwrap_or_default();
        self.series.retain(|key, series| {
            series.drain(..expired);
            series.push_back(values.remove(key).unwrap_or(0.0));
            series.iter().rev().any(|value| *value != 0.0)
        });
        self.overflow_ms.take_if(|at| time_ms - *at >= WINDOW_MS);
        for (key, value) in values.into_iter().filter(|(_, value)| *value != 0.0) {
            if self.series.len() == MAX_SERIES {
                self.overflow_ms = Some(time_ms);
                break;
            }
            let mut series = VecDeque::with_capacity(MAX_POINTS);
            series.resize(self.points.len() - 1, 0.0);
            series.push_back(value);
            self.series.insert(key, series);
        }
    }

    /// Sums the series of the topics and groups that the two predicates select.
    pub fn timeline(&self, topic: impl Fn(&str) -> bool, group: impl Fn(&str) -> bool) -> Timeline {
        let zeros: Vec<_> = self.points.iter().map(|it| it.is_known.then_some(0.0)).collect();
        let mut all = Timeline {
            time_ms: self.points.iter().map(|it| it.time_ms).collect(),
            produced: zeros.clone(),
            consumed: zeros.clone(),
            lag: zeros.clone(),
            uncommitted: zeros,
            truncated: self.overflow_ms.is_some()
                || self.previous.as_ref().is_some_and(|it| it.groups.len() >= MAX_GROUPS),
            ..Timeline::default()
        };
        let last_ms = self.points.back().map_or(0, |it| it.time_ms);
        let recent_points =
            self.points.iter().filter(|it| last_ms - it.time_ms < RECENT_MS).count();
        for (key, series) in self.series.iter().filter(|(key, _)| topic(&key.topic)) {
            let recent = self.points.iter().zip(series).rev().take(recent_points);
            let recent: Vec<_> =
                recent.take_while(|(at, value)| at.is_known && !value.is_nan()).collect();
            let totals = match &key.metric {
                Metric::Produced => {
                    let sum: f32 = recent.iter().map(|(_, value)| **value).sum();
                    all.topic_rates.insert(key.topic.to_string(), sum / recent.len() as f32);
                    &mut all.produced
                }
                Metric::Consumed(id) if group(id) => &mut all.consumed,
                Metric::Lag(id) if group(id) => {
                    if let [(last, to), .., (first, from)] = recent[..] {
                        let seconds = (last.time_ms - first.time_ms) as f32 / 1e3;
                        *all.lag_trends.entry(id.clone()).or_default() += (to - from) / seconds;
                    }
                    &mut all.lag
                }
                Metric::Uncommitted(id) if group(id) => &mut all.uncommitted,
                Metric::Consumed(_) | Metric::Lag(_) | Metric::Uncommitted(_) => continue,
            };
            for (total, value) in totals.iter_mut().zip(series) {
                *total = total.map(|sum| sum + value).filter(|sum| !sum.is_nan());
            }
        }
        all
    }
}

fn values(old: &Sample, new: &Sample) -> BTreeMap<Key, f32> {
    let seconds = (new.at - old.at).as_secs_f32().max(1e-3);
    // Offsets go back after a reset, and when a topic is created again.
    let rate = |from: i64, to: i64| to.saturating_sub(from).max(0) as f32 / seconds;
    let mut values = BTreeMap::new();
    let mut add = |metric, topic: &TopicName, value: f32| {
        if !is_internal_topic(topic) {
            *values.entry(Key { metric, topic: topic.clone() }).or_default() += value;
        }
    };
    for (at, end) in &new.ends {
        add(Metric::Produced, &at.topic, old.ends.get(at).map_or(0.0, |from| rate(from.0, end.0)));
    }
    for (id, group) in &new.groups {
        for (at, offset) in &group.committed {
            let from = old.groups.get(id).and_then(|it| it.committed.get(at)).unwrap_or(offset);
            add(Metric::Consumed(id.clone()), &at.topic, rate(from.0, offset.0));
        }
        for (at, it) in &group.partitions {
            let is_known = it.lag.unavailable == 0 && group.error.is_none();
            let lag = if is_known { it.lag.records as f32 } else { f32::NAN };
            add(Metric::Lag(id.clone()), &at.topic, lag);
            if it.lag.uncommitted > 0 {
                add(Metric::Uncommitted(id.clone()), &at.topic, 1.0);
            }
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::{Offset, TopicPartition};
    use tokio::time::Instant;

    use super::*;
    use crate::sample::example;

    /// Records `steps` samples with 10 records per second in and 2 out, changed by `edit`.
    fn recorded(steps: u32, edit: impl Fn(i64, Sample) -> Option<Sample>) -> History {
        let (mut history, start) = (History::default(), Instant::now().into_std());
        for step in 0..steps {
            let (at, step) = (start + INTERVAL * step, i64::from(step));
            let sample = example(at, &[(0, step * 50)], &[(0, step * 10)]);
            history.add(step * 5_000, edit(step, sample));
        }
        history
    }

    #[test]
    fn totals_cover_only_what_the_caller_may_see_and_outages_are_gaps() {
        let history = recorded(5, |step, sample| (step != 2).then_some(sample));
        let line = |value| [Some(value), None, None, Some(value)];
        for (topic, group, produced, consumed) in
            [(true, true, 10.0, 2.0), (true, false, 10.0, 0.0), (false, true, 0.0, 0.0)]
        {
            let seen = history.timeline(|_| topic, |_| group);
            assert_eq!([seen.produced, seen.consumed], [line(produced), line(consumed)]);
            assert_eq!(seen.topic_rates.contains_key("t"), topic);
        }
    }

    #[test]
    fn a_partition_without_a_commit_marks_the_lag_as_partial() {
        let history = recorded(3, |step, sample| {
            let committed = [(0, 4), (1, 9)];
            Some(example(sample.at, &[(0, 10), (1, 10)], committed.get(..step as usize)?))
        });
        let seen = history.timeline(|_| true, |_| true);
        assert_eq!(seen.lag, [Some(6.0), Some(7.0)]);
        assert_eq!(seen.uncommitted, [Some(1.0), Some(0.0)]);
        assert_eq!(history.timeline(|_| true, |_| false).uncommitted, [Some(0.0); 2]);
    }

    #[test]
    fn points_and_series_are_bounded() {
        let long = recorded(1_000, |_, sample| Some(sample));
        assert!(long.series.values().map(VecDeque::len).eq([MAX_POINTS; 3]));
        let wide = recorded(2, |step, mut sample| {
            let names = (0..5_000).map(|index| TopicPartition::new(&*format!("t{index}"), 0));
            sample.ends.extend(names.map(|at| (at, Offset(step))));
            Some(sample)
        });
        assert_eq!(wide.series.len(), MAX_SERIES);
        assert!(wide.timeline(|_| true, |_| true).truncated);
    }
}
