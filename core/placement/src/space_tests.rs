//! Examples and properties of plans for brokers with limited disks.

use proptest::collection::vec;
use proptest::prelude::*;

use super::tests::{cluster, placed, planner};
use super::*;

const GB: u64 = 1_000_000_000;

fn disk(path: &str, total: u64) -> LogDir {
    LogDir { path: path.to_owned(), total, free: total, ..LogDir::default() }
}

/// Gives each broker one disk, which holds its replicas.
pub(crate) fn add_disks(
    planner: &mut Planner,
    placement: &Placement,
    total: impl Fn(i32) -> u64,
    size: impl Fn(&TopicPartition) -> u64,
) {
    planner.dirs = planner.brokers.keys().map(|id| (*id, vec![disk("/a", total(*id))])).collect();
    for (name, ids) in placement {
        for id in ids {
            let dir = &mut planner.dirs.entry(*id).or_insert_with(|| vec![disk("/a", 0)])[0];
            dir.replicas.insert(name.clone(), size(name));
            dir.free = dir.free.saturating_sub(size(name));
        }
    }
}

fn dirs(planner: &mut Planner, id: i32) -> &mut Vec<LogDir> {
    planner.dirs.get_mut(&id).unwrap()
}

#[test]
fn replicas_of_a_dead_broker_are_replaced_only_as_far_as_they_fit() {
    let before = placed("t", 8, |index| (index..index + 3).map(|it| it % 4 + 1).collect());
    let mut planner = Planner { dead: [4].into(), ..planner(3) };
    add_disks(&mut planner, &before, |_| 100 * GB, |_| 13 * GB);
    let plan = planner.plan(&before, Goal::Replace);
    assert_eq!(plan.moves.iter().map(|it| it.reason).collect::<Vec<_>>(), [Reason::DeadBroker; 3]);
    assert!(matches!(plan.obstacles[..], [Obstacle::NoRoom { .. }, _, _]), "{plan:?}");

    // The copies have not begun, but their space is taken.
    planner.moving = plan.targets.keys().cloned().collect();
    let during = before.into_iter().chain(plan.targets).collect();
    assert_eq!(planner.plan(&during, Goal::Replace).moves, []);
}

#[test]
fn a_ceiling_limits_healing_unless_other_programs_fill_the_disk() {
    let before = placed("t", 24, |index| (index..index + 3).map(|it| it % 4 + 1).collect());
    for (size, free, max_disk_percent, moves) in [
        (3 * GB, None, Some(80), 18),
        (4 * GB, None, Some(80), 6),
        (4 * GB, None, None, 15),
        (GB, None, Some(20), 6),
        (GB / 10, Some(10 * GB), Some(80), 18),
    ] {
        let mut planner = Planner { dead: [4].into(), max_disk_percent, ..planner(3) };
        add_disks(&mut planner, &before, |_| 100 * GB, |_| size);
        planner.dirs.values_mut().for_each(|dirs| dirs[0].free = free.unwrap_or(dirs[0].free));
        assert_eq!(planner.plan(&before, Goal::Heal).moves.len(), moves, "{size} bytes each");
        let dir = &planner.dirs[&1][0];
        assert!(dir.has_room_for(dir.room_for_copies()));
        assert!(!dir.has_room_for(dir.room_for_copies() + GB));
    }
}

#[test]
fn a_small_new_broker_gets_only_what_it_has_room_for() {
    let before = placed("t", 12, |_| vec![1]);
    let mut planner = planner(2);
    add_disks(&mut planner, &before, |id| if id == 1 { 200 * GB } else { 32 * GB }, |_| 6 * GB);
    let plan = planner.plan(&before, Goal::Balance);
    assert_eq!(plan.moves.len(), 4);
    assert_eq!(plan.obstacles, [Obstacle::Uneven { broker: 2 }]);
}

#[test]
fn small_topics_move_on_a_shared_disk_that_other_files_have_nearly_filled() {
    let before = placed("t", 12, |index| vec![[1, 4][index as usize % 2]]);
    for (total, free) in [(500 * GB, 50 * GB), (500 * GB, GB), (GB / 4, GB / 40)] {
        let mut planner = planner(3);
        add_disks(&mut planner, &before, |_| total, |_| 1_000_000);
        planner.dirs.values_mut().for_each(|dirs| dirs[0].free = free);
        assert_eq!(planner.plan(&before, Goal::Heal).moves.len(), 6);
        assert_eq!(planner.plan(&before, Goal::Balance).moves.len(), 8);
    }
}

#[test]
fn relief_runs_from_the_upper_threshold_to_the_lower_and_prefers_the_same_broker() {
    for (percent, is_relieving, moves) in [(85, false, 0), (86, false, 11), (80, true, 5)] {
        let before = placed("t", percent, |_| vec![1]);
        let mut planner = planner(2);
        add_disks(&mut planner, &before, |_| 100 * GB, |_| GB);
        dirs(&mut planner, 1)[0].is_relieving = is_relieving;
        dirs(&mut planner, 1).push(disk("/b", 10 * GB));
        dirs(&mut planner, 1).push(LogDir { is_cordoned: true, ..disk("/c", 100 * GB) });
        assert_eq!(planner.check(&before).len(), usize::from(percent > 85));
        let plan = planner.plan(&before, Goal::Heal);
        assert_eq!(plan.moves.len(), moves);
        assert_eq!(plan.moves.iter().filter(|it| it.is_within_broker()).count(), moves.min(8));
        assert!(plan.moves.iter().all(|it| it.reason == Reason::FullDisk));
    }
}

#[test]
fn a_small_full_disk_is_relieved_by_a_large_one_that_other_files_have_nearly_filled() {
    let before = placed("t", 10, |_| vec![1]);
    let mut planner = planner(1);
    add_disks(&mut planner, &before, |_| 10 * GB, |_| GB);
    dirs(&mut planner, 1).push(LogDir { free: 100 * GB, ..disk("/b", 1_000 * GB) });
    assert_eq!(planner.plan(&before, Goal::Heal).moves.len(), 3);
}

#[test]
fn a_new_disk_is_filled_once() {
    let before = placed("t", 6, |_| vec![1]);
    let mut planner = planner(1);
    add_disks(&mut planner, &before, |_| 100 * GB, |_| 10 * GB);
    dirs(&mut planner, 1).push(disk("/b", 200 * GB));
    assert_eq!(planner.plan(&before, Goal::Heal), Plan::default());
    let plan = planner.plan(&before, Goal::Balance);
    assert_eq!(plan.moves.iter().map(|it| it.dir.as_deref()).collect::<Vec<_>>(), [Some("/b"); 4]);
    let begun = plan.moves.into_iter().map(|it| (it.partition, 0));
    dirs(&mut planner, 1)[1].future_replicas = begun.collect();
    assert_eq!(planner.plan(&before, Goal::Balance), Plan::default());
}

proptest! {
    #[test]
    fn every_plan_fits_and_repeated_plans_come_to_an_end(
        (mut planner, mut placement) in cluster(),
        totals in vec(500..6_000_u64, 8),
        racks in vec(0..3_u8, 7),
    ) {
        for (rack, name) in planner.brokers.values_mut().zip(racks) {
            *rack = Some(name.to_string());
        }
        let sizes = planner.weights.clone();
        for round in 0.. {
            let size = |name: &TopicPartition| u64::from(sizes[name]) * GB;
            add_disks(&mut planner, &placement, |id| totals[id as usize] * GB, size);
            let plan = planner.plan(&placement, Goal::Balance);
            if plan.targets.is_empty() {
                break;
            }
            prop_assert!(round < 20, "{plan:?}");
            for (id, dirs) in &planner.dirs {
                let added = plan.moves.iter().filter(|it| it.to == *id).map(|it| it.bytes).sum();
                prop_assert!(added == 0 || dirs[0].has_room_for(added));
            }
            placement.extend(plan.targets);
        }
    }
}
