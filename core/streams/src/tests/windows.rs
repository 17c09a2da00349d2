//! Windows, stream joins and stream time.

use std::collections::{BTreeMap, BTreeSet};

use super::*;

/// Keys and timestamps that are up to 19 ms out of order.
fn events(seed: u64) -> Vec<(String, i64)> {
    let mut random = fastrand::Rng::with_seed(seed);
    (0..80).map(|it| (format!("k{}", random.u8(..3)), it * 2 + random.i64(0..20))).collect()
}

/// The inclusive bounds of the windows of sorted timestamps, by their definition.
pub(super) fn bounds(kind: u64, times: &[i64]) -> BTreeSet<(i64, i64)> {
    match kind {
        0 => (0..200).step_by(4).map(|start| (start, start + 9)).collect(),
        1 => {
            times.iter().flat_map(|it| [(it - 10).max(0), it + 1]).map(|it| (it, it + 10)).collect()
        }
        _ => times.chunk_by(|a, b| b - a <= 5).map(|it| (it[0], it[it.len() - 1])).collect(),
    }
}

#[test]
fn final_results_and_queries_equal_a_batch_computation_across_restarts() {
    for seed in 0..9 {
        let ((graph, input), kind, events) = (app(), seed % 3, events(seed));
        let (size, grace, kept) = (ms(10), ms(20), ms(5_000));
        let counts = match kind {
            0 => input.windowed_by(Windows::hopping(size, ms(4), grace).retention(kept)).count("n"),
            1 => input.windowed_by(Windows::sliding(size, grace).retention(kept)).count("n"),
            _ => input
                .windowed_by_session(SessionWindows::new(ms(5), grace).retention(kept))
                .count("n"),
        };
        counts.final_results().to("out");
        let (mut driver, mut by_key) = (drive(&graph), BTreeMap::<_, Vec<_>>::new());
        for (key, time) in &events {
            driver.send(&LEFT, key, "", *time).unwrap();
            by_key.entry(key).or_default().push(*time);
            if time % 7 == 0 {
                driver.restart();
            }
        }
        let mut expected = Vec::new();
        for (key, mut times) in by_key {
            times.sort_unstable();
            let windows = bounds(kind, &times).into_iter().map(|(start, last)| {
                let count = times.iter().filter(|it| (start..=last).contains(it)).count() as i64;
                (Windowed::new(key.clone(), start, last + i64::from(kind == 0)), count)
            });
            let windows = Vec::from_iter(windows.filter(|it| it.1 > 0));
            assert_eq!(driver.windows(&counts, key, ..).unwrap(), windows, "seed {seed}");
            expected.extend(windows);
        }
        expected.sort_by_key(|(window, _)| window.end);
        driver.send(&LEFT, "end", "", 10_000).unwrap();
        let found = driver.read("out").unwrap().into_iter().map(|it| (it.key, it.value));
        assert_eq!(Vec::from_iter(found), expected, "seed {seed}");
        assert_eq!(driver.windows(&counts, "k0", ..).unwrap(), []);
    }
}

#[test]
fn an_outer_join_of_streams_equals_a_batch_computation_across_restarts() {
    let ((graph, left), events) = (app(), events(1));
    let windows = JoinWindows::new(ms(2), ms(20)).after(ms(4));
    let right = graph.stream::<String, String>("right");
    left.outer_join_stream("j", &right, windows, |a, b| format!("{a:?} {b:?}")).to("out");
    let (mut driver, mut expected) = (drive(&graph), BTreeSet::new());
    for (index, (key, time)) in events.iter().enumerate() {
        driver.send(&[LEFT, RIGHT][index % 2], key, index.to_string(), *time).unwrap();
        driver.restart();
        let others = (1 - index % 2..events.len()).step_by(2).filter(|it| events[*it].0 == *key);
        let near =
            others.filter(|it| [-2..=4, -4..=2][index % 2].contains(&(events[*it].1 - time)));
        let near = Vec::from_iter(near.map(|it| Some(it.to_string())));
        for other in if near.is_empty() { vec![None] } else { near } {
            let pair = [Some(index.to_string()), other];
            expected.insert(format!("{:?} {:?}", pair[index % 2], pair[1 - index % 2]));
        }
    }
    driver.advance_clock(ms(100)).unwrap();
    let mut found = values::<String>(&mut driver, "out");
    found.sort();
    assert_eq!(found, Vec::from_iter(expected));
}

#[test]
fn a_null_value_joins_nothing_but_advances_the_time() {
    let graph = Graph::new("app");
    let [left, right] = ["left", "right"].map(|it| graph.stream::<String, Option<i64>>(it));
    left.join_stream("j", &right, JoinWindows::new(ms(5), ms(0)), |_, it| *it).to("out");
    let mut driver = drive(&graph);
    for (topic, value, time) in [
        ("left", Some(0), 0),
        ("right", Some(1), 0),
        ("left", None, 1),
        ("left", None, 10),
        ("right", None, 10),
        ("right", Some(2), 0),
    ] {
        driver.send::<String, Option<i64>>(topic, "a", value, time).unwrap();
    }
    assert_eq!(values::<i64>(&mut driver, "out"), [1]);
}

fn count_per_second() -> TestDriver {
    let (graph, input) = app();
    let counts =
        input.group_by(|key, _| key.clone()).windowed_by(Windows::tumbling(ms(1_000), ms(0)));
    let counts = counts.count("n");
    counts.final_results().to("out");
    counts.late_records().to("late");
    drive(&graph)
}

#[test]
fn a_restart_reopens_no_window_and_late_records_form_a_stream() {
    let mut driver = count_per_second();
    (0..200).for_each(|key| driver.send(&LEFT, key.to_string(), "", 1).unwrap());
    driver.send(&LEFT, "other", "", 1_000).unwrap();
    driver.restart();
    driver.send(&LEFT, "0", "too late", 999).unwrap();
    assert_eq!(values::<i64>(&mut driver, "out"), [1; 200]);
    assert_eq!(values::<String>(&mut driver, "late"), ["too late"]);
}

#[test]
fn a_timestamp_in_the_future_makes_no_record_late() {
    let mut driver = count_per_second();
    for time in [1, NOW * 1_000, i64::MAX, -1, 2, 1_000] {
        driver.send(&LEFT, "a", "", time).unwrap();
    }
    assert_eq!(values::<i64>(&mut driver, "out"), [2]);
    assert_eq!(Vec::from_iter(driver.failures().iter().map(|it| it.timestamp)), [i64::MAX, -1]);
}

#[test]
fn the_idle_timeout_closes_the_last_window_when_its_time_has_passed() {
    let mut driver = count_per_second();
    driver.send(&LEFT, "a", "", 990).unwrap();
    driver.advance_clock(ms(99)).unwrap();
    driver.send(&LEFT, "a", "", 991).unwrap();
    driver.advance_clock(ms(100)).unwrap();
    driver.send(&LEFT, "a", "", 1_500).unwrap();
    driver.advance_clock(ms(499)).unwrap();
    assert_eq!(values::<i64>(&mut driver, "out"), [2]);
    driver.advance_clock(ms(1)).unwrap();
    assert_eq!(values::<i64>(&mut driver, "out"), [1]);
}
