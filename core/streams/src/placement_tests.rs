//! Which placements of keys are accepted, and which are found out.

use std::hash::BuildHasher;
use std::ops::Range;

use foldhash::quality::FixedState;

use super::*;
use crate::dsl::{Graph, Stream};
use crate::partitioners::{crc32, fnv1a};

/// Stands in for murmur2, which is in the client.
fn java(key: &[u8], partitions: i32) -> i32 {
    (FixedState::with_seed(1).hash_one(key) % partitions as u64) as i32
}

fn custom(key: &[u8], partitions: i32) -> i32 {
    i32::from(key[key.len() - 1]) % partitions
}

/// The monitors of a topology with the stream `orders`, on four partitions.
fn monitors(build: impl Fn(&Graph, Stream<String, String>)) -> Vec<Monitor> {
    let graph = Graph::new("app");
    build(&graph, graph.stream("orders"));
    let plan = graph.finish().unwrap();
    let groups = (0..plan.subtopologies.len()).flat_map(|it| CopartitionGroup::all(&plan, it));
    groups.map(|group| Monitor::new(&plan, &group, 4, java)).collect()
}

fn count(_: &Graph, orders: Stream<String, String>) {
    orders.count("counts");
}

fn join(graph: &Graph, orders: Stream<String, String>) {
    orders.join("join", &graph.table::<String, String>("rows", "regions"), |_, _| ());
}

/// Shows the keys to the monitor as often as it asks for them.
fn judge(monitor: &mut Monitor, writes: &[(&str, Range<u32>, Partitioner)]) -> Option<Finding> {
    while monitor.needs_sample() {
        let sample = monitor.next_sample();
        for (topic, keys, place) in writes {
            for key in keys.clone().map(|key| format!("key-{key}").into_bytes()) {
                monitor.on_key(topic, place(&key, 4), &key);
            }
        }
        monitor.on_sampled(sample);
    }
    monitor.finding()
}

#[test]
fn the_hash_functions_match_their_published_test_vectors() {
    assert_eq!(crc32(b"123456789", 1_000), (0xcbf4_3926_u32 % 1_000) as i32);
    assert_eq!(fnv1a(b"foobar", 1_000), 0xbf9c_f968_u32.cast_signed().abs() % 1_000);
}

#[test]
fn any_single_partitioner_is_accepted_and_any_two_are_a_conflict() {
    let all: [Partitioner; 4] = [java, crc32, fnv1a, custom];
    for (first, second) in (0..4).flat_map(|first| (0..4).map(move |second| (first, second))) {
        for keys in [0..12, 0..200] {
            for (mut monitors, topic) in [(monitors(count), "orders"), (monitors(join), "regions")]
            {
                let writes =
                    [(topic, keys.clone(), all[first]), ("orders", keys.clone(), all[second])];
                let finding = judge(&mut monitors[0], &writes);
                if first == second {
                    assert_eq!(finding, None);
                    assert_eq!(monitors[0].partition_of(b"key-7"), Some(all[first](b"key-7", 4)));
                } else {
                    assert!(matches!(finding, Some(Finding::Conflict(_))), "{first} {second}");
                }
            }
        }
    }
}

#[test]
fn two_partitioners_without_a_common_key_stop_only_a_join() {
    let finding =
        judge(&mut monitors(count)[0], &[("orders", 0..99, java), ("orders", 99..150, crc32)]);
    assert!(matches!(finding, Some(Finding::Doubt(_))), "{finding:?}");
    let finding =
        judge(&mut monitors(join)[0], &[("regions", 0..99, java), ("orders", 99..150, crc32)]);
    assert!(matches!(finding, Some(Finding::Conflict(_))), "{finding:?}");
}

#[test]
fn after_a_key_change_only_the_table_must_follow_java() {
    let rekeyed = || monitors(|graph, orders| join(graph, orders.select_key(|_, it| it.clone())));
    assert_eq!(rekeyed().len(), 1);
    assert_eq!(judge(&mut rekeyed()[0], &[("orders", 0..9, crc32), ("regions", 0..9, java)]), None);
    let finding = judge(&mut rekeyed()[0], &[("regions", 0..9, crc32)]);
    assert!(matches!(finding, Some(Finding::Conflict(_))), "{finding:?}");
}

fn misplaced(key: &[u8], partitions: i32) -> i32 {
    (java(key, partitions) + 1) % partitions
}

#[test]
fn one_outlier_stops_a_join_only_if_it_can_miss_the_other_side() {
    for (regular, other, keys, stops) in [
        ("regions", "orders", 99..100, false),
        ("regions", "orders", 98..99, true),
        ("orders", "regions", 99..100, true),
    ] {
        let finding =
            judge(&mut monitors(join)[0], &[(regular, 0..99, java), (other, keys, misplaced)]);
        assert_eq!(matches!(finding.unwrap(), Finding::Conflict(_)), stops);
    }
}

#[test]
fn beyond_the_cache_few_outliers_are_compared_and_many_are_a_conflict() {
    for (keys, stops) in [(99..100, false), (98..99, true), (99..150, true)] {
        let monitor = &mut monitors(count)[0];
        monitor.cache = vec![u64::MAX; CACHED_KEYS + PROBES];
        let finding =
            judge(monitor, &[("app-counts-changelog", 0..99, java), ("orders", keys, misplaced)]);
        assert_eq!(matches!(finding.unwrap(), Finding::Conflict(_)), stops);
    }
}
