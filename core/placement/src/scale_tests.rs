//! Benchmarks of the planner: its time in a large cluster, and the bytes that it moves.

use std::time::Instant;

use super::*;

/// Topics with three replicas on the first `old` of `brokers` brokers. Topics differ in size by a
/// factor of up to 64, and the partitions of a topic by a factor of up to `skew`.
fn cluster(
    old: i32,
    brokers: i32,
    topics: i32,
    partitions: i32,
    skew: u64,
) -> (Planner, Placement) {
    let mut seed = 1_u64;
    let mut below = |bound: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) % bound
    };
    let mut placement = Placement::new();
    let mut sizes = Amounts::new();
    for topic in 0..topics {
        let unit = 10_000_000 << below(7);
        for index in 0..partitions {
            let name = TopicPartition::new(format!("topic-{topic}").as_str(), index);
            let first = topic * partitions + index;
            placement.insert(name.clone(), (first..first + 3).map(|it| it % old).collect());
            sizes.insert(name, unit + unit * below(100 * (skew - 1) + 1) / 100);
        }
    }
    let mut planner = Planner {
        brokers: (0..brokers).map(|id| (id, None)).collect(),
        weights: weights(&sizes, &Amounts::new()),
        ..Planner::default()
    };
    space_tests::add_disks(&mut planner, &placement, |_| 1 << 46, |name| sizes[name]);
    (planner, placement)
}

#[test]
fn filling_a_new_broker_moves_little_more_than_its_share() {
    for old in [3, 5, 9] {
        for (topics, partitions, skew) in
            [(1, 90, 1), (1, 90, 10), (20, 12, 2), (10, 45, 10), (300, 1, 1)]
        {
            let (mut planner, mut before) = cluster(old, old + 1, topics, partitions, skew);
            // Start from a balanced cluster, so that only the new broker calls for moves.
            let dirs = std::mem::take(&mut planner.dirs);
            let sizes: Amounts = dirs.into_values().flatten().flat_map(|it| it.replicas).collect();
            planner.brokers.remove(&old);
            before.extend(planner.plan(&before, Goal::Balance).targets);
            planner.brokers.insert(old, None);
            space_tests::add_disks(&mut planner, &before, |_| 1 << 46, |name| sizes[name]);

            let moves = planner.plan(&before, Goal::Balance).moves;
            let share = 3 * sizes.values().sum::<u64>() / planner.brokers.len() as u64;
            let moved = moves.iter().map(|it| it.bytes).sum::<u64>() * 100 / share;
            let received = moves.iter().filter(|it| it.to == old).map(|it| it.bytes);
            let received = received.sum::<u64>() * 100 / share;
            println!(
                "{old} brokers, {topics} x {partitions}: moved {moved}%, received {received}%"
            );
            assert!(moved <= 120 && received >= 80);
        }
    }
}

/// With `--release --nocapture`, this is the benchmark of the planner.
#[test]
#[ignore = "full"]
#[allow(clippy::disallowed_methods, reason = "a benchmark needs a clock")]
fn plans_for_100_brokers_and_100_000_partitions_are_complete() {
    for topics in [1, 1_000, 100_000] {
        // A broker is added, two are lost, the cluster doubles, and racks are introduced.
        for (old, neighbours_per_rack) in [(99, 1), (102, 1), (51, 1), (100, 2)] {
            let (mut planner, before) = cluster(old, 100, topics, 100_000 / topics, 10);
            for (id, rack) in &mut planner.brokers {
                *rack = Some((id / neighbours_per_rack % 3).to_string());
            }
            let start = Instant::now();
            let plan = planner.plan(&before, Goal::Balance);
            let elapsed = start.elapsed();
            let moves = plan.moves.len();
            println!("{topics} topics, from {old} brokers: {moves} moves in {elapsed:?}");
            let mut after = before;
            after.extend(plan.targets);
            assert!(moves > 0 && planner.check(&after).is_empty());
        }
    }
}
