//! A live run, a replay and a run with crashes all equal a batch computation.

use std::collections::BTreeMap;

use super::windows::bounds;
use super::*;

const GRACE: i64 = 8;
const BEFORE: i64 = 2;
const AFTER: i64 = 4;
const END: i64 = 100_000;

/// Its value is `{group} {time} {id}`. The group becomes the key.
#[derive(Clone)]
struct Event {
    side: usize,
    partition: i32,
    group: String,
    time: i64,
    value: String,
    /// The highest timestamp of its partition so far.
    partition_time: i64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Hopping,
    Sliding,
    Session,
    /// Counts in windows, and after another key change sums the counts in longer windows.
    TwoWindows,
    InnerJoin,
    LeftJoin,
    OuterJoin,
    JoinThenWindow,
    /// A left join with the table of the right side, in which every fifth event is a deletion.
    TableJoin,
}

#[derive(Debug)]
struct Case {
    seed: u64,
    kind: Kind,
    partitions: i32,
    changes_key: [bool; 2],
    has_payload_time: bool,
    is_async: bool,
}

fn field(value: &str, index: usize) -> String {
    value.split(' ').nth(index).unwrap().to_owned()
}

fn row_of(value: &str) -> Option<String> {
    (!value.ends_with(['0', '5'])).then(|| value.to_owned())
}

impl Case {
    fn new(seed: u64) -> Self {
        use Kind::*;
        let kinds = [
            Hopping,
            Sliding,
            Session,
            TwoWindows,
            InnerJoin,
            LeftJoin,
            OuterJoin,
            JoinThenWindow,
            TableJoin,
        ];
        let mut random = fastrand::Rng::with_seed(seed);
        let kind = kinds[seed as usize % kinds.len()];
        Self {
            seed,
            kind,
            partitions: 1 + (seed as usize / kinds.len() % 6) as i32,
            changes_key: [random.u8(..4) > 0, random.bool()],
            has_payload_time: random.bool(),
            is_async: random.u8(..4) == 0 && kind != TableJoin,
        }
    }

    /// Each partition has its own pace. Some records are out of order, some of them too far.
    fn events(&self) -> Vec<Event> {
        let mut random = fastrand::Rng::with_seed(!self.seed);
        let mut times = BTreeMap::new();
        let events = (0..80).map(|id| {
            let side = random.usize(..2);
            let group = format!("g{}", random.u8(..4));
            let mut partition = partition_of(group.as_bytes(), self.partitions);
            if self.changes_key[side] && self.kind == Kind::TableJoin && side == 1 {
                // The rows of one key keep their order only within one partition.
                partition = (partition + 1) % self.partitions;
            } else if self.changes_key[side] {
                partition = random.i32(0..self.partitions);
            }
            let highest = times.entry((side, partition)).or_insert(0);
            let delay = match (random.u8(..8), self.kind) {
                (0, Kind::Hopping | Kind::Sliding | Kind::TwoWindows) => random.i64(GRACE..30),
                (0, Kind::Session) => random.i64(GRACE + 6..30),
                (0..3, _) => random.i64(0..GRACE),
                _ => -random.i64(0..6 + 3 * i64::from(partition)),
            };
            let time = (*highest - delay).min(190);
            let mut time = if time < 0 { *highest } else { time };
            if self.kind == Kind::TableJoin {
                // Its guarantee needs input in time order.
                time = id;
            }
            *highest = time.max(*highest);
            let value = format!("{group} {time} {id}");
            Event { side, partition, group, time, value, partition_time: *highest }
        });
        events.collect()
    }

    fn input(&self, graph: &Graph, side: usize) -> Stream<String, String> {
        let mut input = graph.stream::<String, String>(["left", "right"][side]);
        if self.is_async {
            input = input.map_async(3, async |_, value| Ok::<_, String>(value));
        }
        if self.has_payload_time {
            input = input.with_timestamps(|_, value| field(value, 1).parse().unwrap());
        }
        if self.changes_key[side] { input.select_key(|_, value| field(value, 0)) } else { input }
    }

    fn graph(&self) -> Graph {
        let graph = Graph::new("app");
        let [left, right] = [0, 1].map(|side| self.input(&graph, side));
        let grace = ms(GRACE as u64);
        let near = JoinWindows::new(ms(BEFORE as u64), grace).after(ms(AFTER as u64));
        let pair = |a: Option<&String>, b: Option<&String>| format!("{a:?} {b:?}");
        let count = |windows| left.merge(&right).windowed_by(windows).count("n").final_results();
        let lines = |results: Stream<Windowed<String>, i64>| {
            results.map(|it, count| (it.key.clone(), format!("{} {} {count}", it.key, it.start)))
        };
        let total = |numbers: Stream<String, i64>| {
            let windows = numbers.windowed_by(Windows::tumbling(ms(30), ms(0)));
            lines(windows.reduce("total", |sum, it| sum + it).final_results())
        };
        let results = match self.kind {
            Kind::Hopping => lines(count(Windows::hopping(ms(10), ms(4), grace))),
            Kind::Sliding => lines(count(Windows::sliding(ms(10), grace))),
            Kind::Session => {
                let sessions = SessionWindows::new(ms(5), grace);
                lines(left.merge(&right).windowed_by_session(sessions).count("n").final_results())
            }
            Kind::TwoWindows => {
                total(count(Windows::tumbling(ms(10), grace)).select_key(|_, _| "all".to_owned()))
            }
            Kind::InnerJoin => {
                left.join_stream("j", &right, near, move |a, b| pair(Some(a), Some(b)))
            }
            Kind::LeftJoin => {
                left.left_join_stream("j", &right, near, move |a, b| pair(Some(a), b))
            }
            Kind::OuterJoin => left.outer_join_stream("j", &right, near, pair),
            Kind::JoinThenWindow => total(left.outer_join_stream("j", &right, near, |_, _| 1)),
            Kind::TableJoin => {
                let rows = right.map_values(|value| row_of(value)).to_table("rows");
                left.left_join("j", &rows, move |a, row| {
                    pair(Some(a), row.and_then(Option::as_ref))
                })
            }
        };
        results.filter(|key, _| !key.starts_with("end")).to("out");
        graph
    }

    fn run(&self, is_backlog: bool, crashes: bool) -> Vec<String> {
        let mut driver = drive_partitions(&self.graph(), self.partitions, self.seed, None);
        driver.cluster.max_lead_bytes = if self.seed.is_multiple_of(3) { usize::MAX } else { 1 };
        driver.inject_crashes(crashes);
        if is_backlog {
            driver.pause();
        }
        let mut send = |side: usize, partition, key: &str, value: &str, time| {
            let time = if self.has_payload_time { NOW - side as i64 } else { time };
            driver.send_to(&[LEFT, RIGHT][side], partition, key, value, time).unwrap();
        };
        for event in self.events() {
            send(event.side, event.partition, &event.group, &event.value, event.time);
        }
        for partition in 0..self.partitions {
            let mut keys = (0..).map(|it| format!("end{it}"));
            let key = keys.find(|it| partition_of(it.as_bytes(), self.partitions) == partition);
            let key = key.unwrap();
            (0..2).for_each(|side| send(side, partition, &key, &format!("{key} {END}"), END));
        }
        driver.resume().unwrap();
        assert_eq!(driver.failures(), []);
        let mut results = values::<String>(&mut driver, "out");
        results.sort();
        results
    }

    /// The pairs of a join, with the unmatched records that it keeps.
    fn pairs<'a>(&self, events: &'a [Event]) -> Vec<[Option<&'a Event>; 2]> {
        let joins = |a: &Event, b: &Event| {
            a.side < b.side && a.group == b.group && (-BEFORE..=AFTER).contains(&(b.time - a.time))
        };
        let mut pairs = Vec::new();
        for event in events {
            let matches = events.iter().filter(|other| joins(event, other));
            pairs.extend(matches.map(|other| [Some(event), Some(other)]));
            let is_matched = events.iter().any(|other| joins(event, other) || joins(other, event));
            match (is_matched, event.side, self.kind) {
                (true, ..) | (_, _, Kind::InnerJoin) | (_, 1, Kind::LeftJoin) => {}
                (_, 0, _) => pairs.push([Some(event), None]),
                _ => pairs.push([None, Some(event)]),
            }
        }
        pairs
    }

    fn batch(&self) -> Vec<String> {
        let events = self.events();
        let mut results = Vec::new();
        let mut counts = BTreeMap::<_, i64>::new();
        let mut count = |key: &str, start| *counts.entry((key.to_owned(), start)).or_default() += 1;
        let is_open = |event: &Event, last: i64| last + GRACE >= event.partition_time;
        match self.kind {
            Kind::Hopping | Kind::Sliding | Kind::Session => {
                let is_accepted = |event: &&Event| match self.kind {
                    Kind::Sliding => is_open(event, event.time),
                    Kind::Session => is_open(event, event.time + 5),
                    _ => true,
                };
                let mut accepted = Vec::from_iter(events.iter().filter(is_accepted));
                accepted.sort_by_key(|event| (&event.group, event.time));
                for group in accepted.chunk_by(|a, b| a.group == b.group) {
                    let times = Vec::from_iter(group.iter().map(|event| event.time));
                    for (start, last) in bounds(self.kind as u64, &times) {
                        let inside = group.iter().filter(|it| (start..=last).contains(&it.time));
                        inside
                            .filter(|it| is_open(it, last))
                            .for_each(|it| count(&it.group, start));
                    }
                }
            }
            Kind::TwoWindows => {
                let accepted = events.iter().filter(|it| is_open(it, it.time / 10 * 10 + 9));
                accepted.for_each(|event| count("all", event.time / 30 * 30));
            }
            Kind::JoinThenWindow => {
                for pair in self.pairs(&events) {
                    let later = pair.into_iter().flatten().max_by_key(|it| it.time).unwrap();
                    count(&later.group, later.time / 30 * 30);
                }
            }
            Kind::TableJoin => {
                let mut rows = BTreeMap::new();
                for event in &events {
                    let row = rows.entry(&event.group).or_default();
                    match event.side {
                        0 => results.push(format!("{:?} {row:?}", Some(&event.value))),
                        _ => *row = row_of(&event.value),
                    }
                }
            }
            Kind::InnerJoin | Kind::LeftJoin | Kind::OuterJoin => {
                for pair in self.pairs(&events) {
                    let [left, right] = pair.map(|event| event.map(|it| &it.value));
                    results.push(format!("{left:?} {right:?}"));
                }
            }
        }
        results.extend(counts.iter().map(|((key, start), count)| format!("{key} {start} {count}")));
        results.sort();
        results
    }
}

/// `OTTLA_TEST_SEEDS` sets the number of seeds. 54 cover each kind with each partition count.
#[test]
fn live_replayed_and_crashing_runs_equal_a_batch_computation() {
    let seeds = std::env::var("OTTLA_TEST_SEEDS").map_or(54, |it| it.parse().unwrap());
    for case in (0..seeds).map(Case::new) {
        let expected = case.batch();
        assert!(!expected.is_empty(), "{case:?}");
        assert_eq!(case.run(false, false), expected, "live: {case:?}");
        assert_eq!(case.run(true, false), expected, "replayed: {case:?}");
        assert_eq!(case.run(true, true), expected, "with crashes: {case:?}");
    }
}
