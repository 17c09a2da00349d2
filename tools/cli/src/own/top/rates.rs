//! Computes rates from recent samples of a cluster.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ottla_coordinator::group::Lag;
use ottla_inspect::groups::GroupType;
use ottla_inspect::queues::Queue;
use ottla_inspect::sample::{Health, Sample};
use ottla_metadata::is_internal_topic;
use ottla_wire::base::{Offset, TopicPartition};
use serde_json::{Value, json};

/// The time over which rates are averaged. Consumers commit only every five seconds by default, so
/// a shorter window would show bursts with no consumption in between.
const WINDOW: Duration = Duration::from_secs(20);
/// The minimum time between two retained samples, which bounds their number.
const SPACING: Duration = Duration::from_millis(900);
/// How long a group must have been observed before it is said never to catch up.
const MIN_OBSERVATION: Duration = Duration::from_secs(10);

/// The samples of the last [`WINDOW`].
pub(super) struct History(VecDeque<Sample>);

impl History {
    pub(super) fn new(first: Sample) -> Self {
        Self(VecDeque::from([first]))
    }

    /// Adds a sample, and returns the rates over the window that it ends.
    pub(super) fn add(&mut self, now: Sample) -> View {
        let age = |sample: &Sample| now.at.saturating_duration_since(sample.at);
        while self.0.get(1).is_some_and(|second| age(second) >= WINDOW) {
            self.0.pop_front();
        }
        let view = View::over(self.0.make_contiguous(), &now);
        if self.0.back().is_none_or(|last| age(last) >= SPACING) {
            self.0.push_back(now);
        }
        view
    }
}

/// When a group will have consumed all records.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Outlook {
    /// It has no lag, or only records that arrived within the window.
    CaughtUp,
    /// After this many seconds, at the present rates.
    DoneIn(f64),
    /// Its lag is not shrinking.
    Never,
    /// Its lag is unknown, or it has not been observed for long enough.
    #[default]
    Unknown,
}

/// The rates of a topic.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct TopicRow {
    pub(super) name: String,
    pub(super) partitions: usize,
    /// Records produced per second.
    pub(super) produced: f64,
    /// Records consumed (committed) per second, summed over all groups.
    pub(super) consumed: f64,
    /// Whether a group's share of `consumed` is not known yet.
    pub(super) awaits_commit: bool,
}

/// The lag and rate of a group.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct GroupRow {
    pub(super) name: String,
    pub(super) kind: GroupType,
    pub(super) queue: Option<Queue>,
    pub(super) state: String,
    pub(super) lag: Lag,
    pub(super) has_committed: bool,
    /// Records consumed (committed) per second.
    pub(super) consumed: f64,
    /// Whether the group may be consuming, but has not been observed for a whole commit interval.
    pub(super) awaits_commit: bool,
    pub(super) outlook: Outlook,
}

/// The rate of a partition.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct PartitionRow {
    /// The partition as `topic-number`.
    pub(super) name: String,
    pub(super) topic: String,
    pub(super) number: i32,
    /// Records produced per second.
    pub(super) produced: f64,
    /// The latest offset.
    pub(super) end: i64,
}

/// The data to display, with the busiest rows first.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct View {
    pub(super) seconds: f64,
    pub(super) produced: f64,
    pub(super) consumed: f64,
    pub(super) health: Health,
    pub(super) topics: Vec<TopicRow>,
    pub(super) groups: Vec<GroupRow>,
    pub(super) partitions: Vec<PartitionRow>,
}

impl View {
    /// Computes the rates between two samples.
    pub(super) fn between(before: &Sample, now: &Sample) -> Self {
        Self::over(std::slice::from_ref(before), now)
    }

    /// Computes the rates from the `earlier` samples, oldest first, up to `now`.
    fn over(earlier: &[Sample], now: &Sample) -> Self {
        let seconds = earlier.first().map_or(0.0, |first| seconds_between(first, now));
        let produced_in = |at: &TopicPartition| rate(earlier, now, |it| it.ends.get(at).copied());
        let mut topics: BTreeMap<&str, TopicRow> = BTreeMap::new();
        let mut partitions = Vec::new();
        for at in now.ends.keys().chain(&now.health.offline) {
            let row = topics
                .entry(&at.topic)
                .or_insert_with(|| TopicRow { name: at.topic.to_string(), ..TopicRow::default() });
            row.partitions += 1;
            let Some(end) = now.ends.get(at) else { continue };
            let produced = produced_in(at);
            row.produced += produced;
            if is_internal_topic(&at.topic) {
                continue;
            }
            let (topic, number) = (at.topic.to_string(), at.partition);
            partitions.push(PartitionRow {
                name: at.to_string(),
                topic,
                number,
                produced,
                end: end.0,
            });
        }
        let mut groups = Vec::new();
        for (name, group) in &now.groups {
            let mut row = GroupRow {
                name: name.clone(),
                kind: group.kind,
                queue: now.queues.get(name).cloned(),
                state: group.state.clone(),
                lag: group.lag,
                has_committed: !group.committed.is_empty(),
                ..GroupRow::default()
            };
            let mut arriving = 0.0;
            for at in group.committed.keys() {
                let consumed =
                    rate(earlier, now, |it| it.groups.get(name)?.committed.get(at).copied());
                row.consumed += consumed;
                if let Some(topic) = topics.get_mut(&*at.topic) {
                    topic.consumed += consumed;
                }
                arriving += produced_in(at);
            }
            row.awaits_commit = group.members > 0
                && row.consumed <= 0.0
                && group.lag.value() != Some(0)
                && seconds < MIN_OBSERVATION.as_secs_f64();
            for at in group.committed.keys() {
                if let Some(topic) = topics.get_mut(&*at.topic) {
                    topic.awaits_commit |= row.awaits_commit;
                }
            }
            let has_committed =
                |it: &&Sample| it.groups.get(name).is_some_and(|it| !it.committed.is_empty());
            let before = earlier.iter().find(has_committed).unwrap_or(now);
            row.outlook = outlook(&row, row.consumed - arriving, before, now);
            groups.push(row);
        }
        let mut topics: Vec<TopicRow> = topics.into_values().collect();
        topics.sort_by(|a, b| (b.produced + b.consumed).total_cmp(&(a.produced + a.consumed)));
        groups.sort_by_key(|group| std::cmp::Reverse(group.lag.value().unwrap_or(i64::MAX)));
        partitions.sort_by(|a, b| b.produced.total_cmp(&a.produced).then(b.end.cmp(&a.end)));
        Self {
            seconds,
            // Fold from 0.0, because the sum of an empty iterator is -0.0.
            produced: topics.iter().fold(0.0, |sum, topic| sum + topic.produced),
            consumed: groups.iter().fold(0.0, |sum, group| sum + group.consumed),
            health: now.health.clone(),
            topics,
            groups,
            partitions,
        }
    }

    /// Formats the first `rows` rows of each table as text.
    pub(super) fn text(&self, rows: usize) -> String {
        let notices = self.health.summary().into_iter().chain(self.health.omissions.clone());
        let mut text = format!(
            "{} records/s in, {} records/s out over {:.1} s, {} offline partitions\n{}\n",
            format_rate(self.produced),
            format_consumed(self.consumed, self.groups.iter().any(|it| it.awaits_commit)),
            self.seconds,
            self.health.offline_count(),
            String::from_iter(notices.map(|line| line + "\n")),
        );
        text.push_str(&format!(
            "{:<40} {:>10} {:>12} {:>12}\n",
            "TOPIC", "PARTITIONS", "IN/S", "OUT/S"
        ));
        for row in self.topics.iter().take(rows) {
            let (name, partitions) = (&row.name, row.partitions);
            let (produced, consumed) =
                (format_rate(row.produced), format_consumed(row.consumed, row.awaits_commit));
            text.push_str(&format!("{name:<40} {partitions:>10} {produced:>12} {consumed:>12}\n"));
        }
        text.push_str(&format!(
            "\n{:<40} {:>20} {:>12} {:>12} {:>10}\n",
            "GROUP", "STATE", "LAG", "OUT/S", "DONE IN"
        ));
        for row in self.groups.iter().take(rows) {
            let name = ottla_tools::kit::printable(&row.name);
            let (state, lag) = (&row.state, row.lag.to_string());
            let (consumed, until) =
                (format_consumed(row.consumed, row.awaits_commit), row.until_done_text());
            text.push_str(&format!(
                "{name:<40} {state:>20} {lag:>12} {consumed:>12} {until:>10}\n"
            ));
        }
        text.push_str(&format!("\n{:<40} {:>12} {:>12}\n", "PARTITION", "IN/S", "END"));
        for row in self.partitions.iter().take(rows) {
            let (name, produced, end) = (&row.name, format_rate(row.produced), row.end);
            text.push_str(&format!("{name:<40} {produced:>12} {end:>12}\n"));
        }
        let mut queues: Vec<_> = self.queues().take(rows).collect();
        if !queues.is_empty() {
            text.push('\n');
            queues.insert(
                0,
                ["QUEUE", "DEPTH"].into_iter().chain(Queue::TITLES).map(String::from).collect(),
            );
        }
        for (name, figures) in queues.iter().filter_map(|cells| cells.split_first()) {
            let figures: Vec<_> = figures.iter().map(|it| format!("{it:>12}")).collect();
            text.push_str(&format!("{name:<40} {}\n", figures.join(" ")));
        }
        text
    }

    /// The name, depth and further figures of each share group.
    pub(super) fn queues(&self) -> impl Iterator<Item = Vec<String>> {
        self.groups.iter().filter_map(|row| {
            let figures = row.queue.as_ref()?.cells();
            Some([row.name.clone(), row.lag.to_string()].into_iter().chain(figures).collect())
        })
    }

    /// Formats the first `rows` rows of each table as JSON.
    pub(super) fn json(&self, rows: usize) -> Value {
        let topics = self.topics.iter().take(rows).map(|row| {
            json!({
                "topic": row.name,
                "partitions": row.partitions,
                "producedPerSecond": row.produced,
                "consumedPerSecond": row.consumed,
            })
        });
        let groups = self.groups.iter().take(rows).map(|row| {
            json!({
                "group": row.name,
                "state": row.state,
                "lag": row.lag.value(),
                "lagIsExact": row.lag.unknown_partitions() == 0,
                "type": row.kind.name(),
                "queue": row.queue.as_ref().map(Queue::json),
                "hasCommitted": row.has_committed,
                "consumedPerSecond": row.consumed,
                "secondsUntilDone": match row.outlook {
                    Outlook::DoneIn(seconds) => Some(seconds),
                    _ => None,
                },
            })
        });
        let partitions = self.partitions.iter().take(rows).map(|row| {
            json!({
                "partition": row.name,
                "topic": row.topic,
                "number": row.number,
                "producedPerSecond": row.produced,
                "end": row.end,
            })
        });
        json!({
            "seconds": self.seconds,
            "producedPerSecond": self.produced,
            "consumedPerSecond": self.consumed,
            "offlinePartitions": self.health.offline_count(),
            "underReplicatedPartitions": self.health.under_replicated,
            "brokersDown": self.health.down,
            "heldBack": self.health.held_back.as_ref().map_or(0, |held| held.offsets),
            "quorumLost": self.health.quorum_lost,
            "problems": self.health.problems,
            "omissions": self.health.omissions,
            "topics": topics.collect::<Vec<_>>(),
            "groups": groups.collect::<Vec<_>>(),
            "partitions": partitions.collect::<Vec<_>>(),
        })
    }
}

fn seconds_between(before: &Sample, now: &Sample) -> f64 {
    now.at.saturating_duration_since(before.at).as_secs_f64()
}

/// Returns by how much an offset grew per second, since the oldest sample that has it. A topic or
/// group that appeared within the window thus gets a rate at once.
fn rate(earlier: &[Sample], now: &Sample, offset: impl Fn(&Sample) -> Option<Offset>) -> f64 {
    let first = earlier.iter().find_map(|it| Some((seconds_between(it, now), offset(it)?)));
    match (first, offset(now)) {
        (Some((seconds, from)), Some(to)) if seconds > 0.0 => {
            float((to.0 - from.0).max(0)) / seconds
        }
        _ => 0.0,
    }
}

/// Judges a group whose lag shrinks by `gain` records per second between two samples.
fn outlook(row: &GroupRow, gain: f64, before: &Sample, now: &Sample) -> Outlook {
    let is_observed = now.at.saturating_duration_since(before.at) >= MIN_OBSERVATION;
    match row.lag.records {
        _ if row.lag.unknown_partitions() > 0 => Outlook::Unknown,
        0 => Outlook::CaughtUp,
        _ if row.consumed > 0.0 && now.has_caught_up_with(&row.name, before) => Outlook::CaughtUp,
        records if gain > 0.0 => Outlook::DoneIn(float(records) / gain),
        _ if is_observed => Outlook::Never,
        _ => Outlook::Unknown,
    }
}

impl GroupRow {
    /// Formats the time until the group catches up.
    pub(super) fn until_done_text(&self) -> String {
        match self.outlook {
            Outlook::CaughtUp => "-".to_owned(),
            Outlook::Unknown => "?".to_owned(),
            Outlook::Never => "never".to_owned(),
            Outlook::DoneIn(seconds) if seconds < 90.0 => format!("{seconds:.0} s"),
            Outlook::DoneIn(seconds) if seconds < 5_400.0 => format!("{:.0} min", seconds / 60.0),
            Outlook::DoneIn(seconds) => format!("{:.0} h", seconds / 3_600.0),
        }
    }
}

/// Formats a consumption rate, which is unknown until a commit has been seen.
pub(super) fn format_consumed(rate: f64, awaits_commit: bool) -> String {
    if awaits_commit && rate <= 0.0 { "?".to_owned() } else { format_rate(rate) }
}

/// Formats a rate compactly.
pub(super) fn format_rate(rate: f64) -> String {
    match rate {
        rate if rate < 1_000.0 => format!("{rate:.1}"),
        rate if rate < 1_000_000.0 => format!("{:.1}k", rate / 1_000.0),
        rate => format!("{:.1}M", rate / 1_000_000.0),
    }
}

#[expect(clippy::cast_precision_loss, reason = "only four digits are shown")]
fn float(records: i64) -> f64 {
    records as f64
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use ottla_inspect::sample::example as sample;

    use super::*;

    #[test]
    fn rates_are_differences_over_time() {
        let begun = Instant::now();
        let before = sample(begun, &[(0, 1_100), (1, 0)], &[(0, 20), (1, 0)]);
        let later = begun + Duration::from_secs(2);
        let now = sample(later, &[(0, 1_300), (1, 10)], &[(0, 240), (1, 10)]);
        let view = View::between(&before, &now);
        assert_eq!((view.produced, view.consumed), (105.0, 115.0));
        assert_eq!(view.topics[0].partitions, 2);
        assert_eq!(view.groups[0].lag.value(), Some(1_060));
        // The group consumes ten records per second more than are produced.
        assert_eq!(view.groups[0].outlook, Outlook::DoneIn(106.0));
        assert_eq!(
            view.partitions[0],
            PartitionRow {
                name: "t-0".to_owned(),
                topic: "t".to_owned(),
                number: 0,
                produced: 100.0,
                end: 1_300,
            }
        );
        assert!(view.text(10).contains("105.0 records/s in, 115.0 records/s out over 2.0 s"));
        assert_eq!(view.json(1)["partitions"].as_array().map(Vec::len), Some(1));
    }

    #[test]
    fn new_deleted_or_reset_offsets_have_no_rate() {
        let begun = Instant::now();
        let before = sample(begun, &[(0, 100)], &[(0, 90)]);
        let now = sample(begun + Duration::from_secs(1), &[(0, 5), (7, 50)], &[(0, 0), (7, 1)]);
        let view = View::between(&before, &now);
        assert_eq!((view.produced, view.consumed), (0.0, 0.0));
        assert_eq!(view.groups[0].lag.value(), Some(54));
        assert_eq!(view.groups[0].until_done_text(), "?", "one second says nothing");
        let same = View::between(&before, &before);
        assert_eq!(same.produced, 0.0);
        let mut nobody = before.clone();
        nobody.groups.clear();
        let text = View::between(&nobody, &nobody).text(1);
        assert!(text.starts_with("0.0 records/s in, 0.0 records/s out"), "{text}");
    }

    #[test]
    fn a_group_that_has_committed_nothing_does_not_look_up_to_date() {
        let now = sample(Instant::now(), &[(0, 100)], &[]);
        let view = View::between(&now, &now);
        assert_eq!(view.groups[0].lag.to_string(), "unknown");
        assert_eq!(view.json(1)["groups"][0]["lag"], Value::Null);
        assert_eq!(view.json(1)["groups"][0]["hasCommitted"], false);
    }

    /// The rows of a group, second by second, while 100 records per second are produced and it
    /// commits the progress of `consumed` records per second every five seconds.
    fn observe(consumed: i64) -> Vec<GroupRow> {
        let begun = Instant::now();
        let at = |second: u32| {
            let (time, second) = (begun + Duration::from_secs(second.into()), i64::from(second));
            sample(time, &[(0, 30 + 100 * second)], &[(0, second / 5 * 5 * consumed)])
        };
        let mut history = History::new(at(0));
        let rows = (1..120).map(|second| history.add(at(second)).groups.remove(0)).collect();
        assert!(history.0.len() <= 22, "{}", history.0.len());
        rows
    }

    #[test]
    fn a_group_that_keeps_up_is_not_said_to_fall_behind_between_commits() {
        let rows = observe(100);
        assert!(rows.iter().all(|row| row.outlook != Outlook::Never), "{rows:?}");
        for row in &rows[20..] {
            assert_eq!((row.consumed, row.outlook), (100.0, Outlook::CaughtUp));
        }
    }

    #[test]
    fn a_group_that_is_too_slow_never_catches_up() {
        assert_eq!(observe(0)[10].outlook, Outlook::Never);
        assert_eq!(observe(50)[100].outlook, Outlook::Never);
    }

    #[test]
    fn what_appears_within_the_window_has_a_rate_from_its_second_sample() {
        let at = |second| Instant::now() + Duration::from_secs(second);
        let (first, second) = (at(0), at(1));
        let mut history = History::new(sample(first, &[], &[]));
        history.add(sample(second, &[(0, 100)], &[(0, 50)]));
        let view = history.add(sample(second + Duration::from_secs(2), &[(0, 300)], &[(0, 150)]));
        assert_eq!((view.produced, view.consumed), (100.0, 50.0));
    }

    #[test]
    fn rates_are_short() {
        assert_eq!(format_rate(0.0), "0.0");
        assert_eq!(format_rate(999.94), "999.9");
        assert_eq!(format_rate(12_345.0), "12.3k");
        assert_eq!(format_rate(2_000_000.0), "2.0M");
    }

    #[test]
    fn an_active_group_has_an_unknown_rate_until_it_commits() {
        let first = super::super::sample::example(std::time::Instant::now(), &[(0, 9)], &[(0, 1)]);
        let awaits = |seconds, members| {
            let mut now = Sample { at: first.at + Duration::from_secs(seconds), ..first.clone() };
            now.groups.values_mut().for_each(|group| group.members = members);
            View::between(&first, &now).text(1).contains("? records/s out")
        };
        assert!(awaits(1, 1) && !awaits(1, 0) && !awaits(20, 1));
    }
}
