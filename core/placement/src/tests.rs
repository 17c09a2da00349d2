//! Examples and properties of the placement planner.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::subsequence;

use super::*;

impl Planner {
    fn after(&self, before: &Placement, goal: Goal) -> Placement {
        before.clone().into_iter().chain(self.plan(before, goal).targets).collect()
    }

    fn repair(&self, before: &Placement) -> Placement {
        self.after(before, Goal::Replace)
    }

    fn spread(&self, before: &Placement) -> Placement {
        self.after(before, Goal::Balance)
    }

    fn rack(&self, broker: i32) -> Option<&str> {
        self.brokers.get(&broker)?.as_deref()
    }

    fn must_leave(&self, broker: i32) -> bool {
        !self.brokers.contains_key(&broker)
    }
}

pub(crate) fn planner(brokers: i32) -> Planner {
    Planner { brokers: (1..=brokers).map(|id| (id, None)).collect(), ..Planner::default() }
}

pub(crate) fn placed(topic: &str, count: i32, brokers: impl Fn(i32) -> Vec<i32>) -> Placement {
    (0..count).map(|index| (TopicPartition::new(topic, index), brokers(index))).collect()
}

fn moved(before: &Placement, after: &Placement) -> usize {
    before.iter().map(|(at, old)| after[at].iter().filter(|id| !old.contains(id)).count()).sum()
}

/// For each broker, how many partitions have it among their first `depth` replicas. Only topics
/// whose names start with `prefix` count.
fn counts(planner: &Planner, placement: &Placement, prefix: &str, depth: usize) -> Vec<usize> {
    let of_topic = || placement.iter().filter(|(at, _)| at.topic.starts_with(prefix));
    let count =
        |id| of_topic().filter(|(_, all)| all.iter().take(depth).any(|it| it == id)).count();
    planner.brokers.keys().map(count).collect()
}

fn is_even(counts: &[usize]) -> bool {
    counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1
}

#[test]
fn a_new_broker_gets_its_share_and_no_more_moves_than_that() {
    let before = placed("t", 30, |index| vec![index % 3 + 1, (index + 1) % 3 + 1]);
    let planner = planner(4);
    let after = planner.spread(&before);
    assert_eq!(moved(&before, &after), 15);
    assert_eq!(counts(&planner, &after, "t", 2), [15; 4]);
    assert!(is_even(&counts(&planner, &after, "t", 1)), "{after:?}");
}

#[test]
fn a_busy_topic_is_spread_however_many_idle_partitions_there_are() {
    let ring = |index: i32| (0..3).map(|step| (index + step) % 3 + 1).collect();
    let (mut before, mut planner) = (placed("orders", 12, ring), planner(4));
    planner.weights = before.keys().map(|at| (at.clone(), 50)).collect();
    before.extend(placed("__consumer_offsets", 50, ring));
    let after = planner.spread(&before);
    assert_eq!(counts(&planner, &after, "orders", 3), [9; 4]);
    assert_eq!(counts(&planner, &after, "orders", 1), [3; 4]);
}

#[test]
fn many_small_topics_are_spread_too() {
    let topics =
        (0..300).flat_map(|index| placed(&format!("t{index}"), 1, |_| vec![index % 3 + 1]));
    let (before, planner) = (topics.collect(), planner(4));
    let after = counts(&planner, &planner.spread(&before), "t", 1);
    assert!(after.iter().all(|count| (70..=80).contains(count)), "{after:?}");
}

#[test]
fn heavy_partitions_of_an_evenly_spread_topic_are_separated() {
    for (replicas, copies) in [(1, 2), (2, 0)] {
        let before = placed("t", 4, |index| [index / 2 + 1, 2 - index / 2][..replicas].to_vec());
        let mut planner = planner(2);
        planner.weights = (0..2).map(|at| (TopicPartition::new("t", at), 100)).collect();
        let after = planner.spread(&before);
        let leaders: Vec<i32> = after.values().map(|all| all[0]).collect();
        assert!(leaders[0] != leaders[1] && leaders[2] != leaders[3], "{after:?}");
        assert_eq!(moved(&before, &after), copies);
    }
}

#[test]
fn missing_replicas_are_added_as_far_as_there_are_brokers() {
    let before = placed("t", 6, |_| vec![1]);
    let mut planner = planner(3);
    planner.replicas = (0..3).map(|at| (TopicPartition::new("t", at), 5)).collect();
    let counts: Vec<usize> = planner.spread(&before).values().map(Vec::len).collect();
    assert_eq!(counts, [3, 3, 3, 1, 1, 1]);
}

#[test]
fn a_replacement_avoids_the_rack_of_a_broker_that_is_down() {
    let racks =
        |all: &[(i32, &str)]| all.iter().map(|(id, it)| (*id, Some((*it).into()))).collect();
    let (brokers, unavailable) = (racks(&[(1, "a"), (2, "b")]), racks(&[(3, "a")]));
    let planner = Planner { brokers, unavailable, ..Planner::default() };
    assert_eq!(planner.repair(&placed("t", 2, |_| vec![4, 3])), placed("t", 2, |_| vec![2, 3]));
}

#[test]
fn shared_racks_are_found_and_repaired_with_one_move_each() {
    let before = placed("t", 6, |index| (index..index + 3).map(|it| it % 6 + 1).collect());
    let mut planner = planner(6);
    planner.brokers.extend([1, 2].map(|id| (id, Some("0".to_owned()))));
    assert_eq!(planner.check(&before), [], "no other rack is known yet");
    planner.brokers = (1..=6).map(|id| (id, Some(((id - 1) / 2).to_string()))).collect();
    assert_eq!(planner.check(&before).len(), 6);
    let moves = planner.plan(&before, Goal::Heal).moves;
    assert_eq!(moves.iter().map(|it| it.reason).collect::<Vec<_>>(), [Reason::SharedRack; 6]);
    assert_eq!(planner.check(&planner.after(&before, Goal::Heal)), []);
}

/// Up to four topics with one to three replicas on the brokers 1 to 6, and a planner for the first
/// three to seven brokers.
pub(crate) fn cluster() -> impl Strategy<Value = (Planner, Placement)> {
    let topic = (1..=3usize).prop_flat_map(|factor| {
        let replicas = subsequence((1..=6).collect::<Vec<i32>>(), factor).prop_shuffle();
        vec((replicas, prop_oneof![Just(1u32), 1..1000u32]), 1..14)
    });
    (3..=7, vec(topic, 1..5)).prop_map(|(brokers, topics)| {
        let (mut planner, mut placement) = (planner(brokers), Placement::new());
        for (topic, partitions) in topics.into_iter().enumerate() {
            for (index, (replicas, weight)) in (0..).zip(partitions) {
                let at = TopicPartition::new(format!("t{topic}").as_str(), index);
                planner.weights.insert(at.clone(), weight);
                placement.insert(at, replicas);
            }
        }
        (planner, placement)
    })
}

proptest! {
    #[test]
    fn each_topic_ends_up_evenly_spread((planner, before) in cluster()) {
        let after = planner.spread(&before);
        for topic in ["t0", "t1", "t2", "t3"] {
            prop_assert!(is_even(&counts(&planner, &after, topic, 3)), "{topic}: {after:?}");
            prop_assert!(is_even(&counts(&planner, &after, topic, 1)), "{topic}: {after:?}");
        }
    }

    #[test]
    fn plans_are_valid_and_final(
        (mut planner, before) in cluster(),
        racks in vec(0..3u8, 7),
        pinned in 0..20,
    ) {
        for (rack, name) in planner.brokers.values_mut().zip(racks) {
            *rack = Some(name.to_string());
        }
        planner.pinned = before.keys().filter(|at| at.partition == pinned).cloned().collect();
        let after = planner.spread(&before);
        let racks = |all: &[i32]| {
            all.iter().filter_map(|id| planner.rack(*id)).collect::<BTreeSet<_>>().len()
        };
        for (at, old) in &before {
            let new = &after[at];
            if planner.pinned.contains(at) {
                prop_assert_eq!(new, old);
                continue;
            }
            prop_assert_eq!(new.len(), old.len());
            prop_assert_eq!(new.iter().collect::<BTreeSet<_>>().len(), old.len());
            prop_assert!(new.iter().all(|id| planner.brokers.contains_key(id)));
            prop_assert!(racks(new) >= racks(old), "{at}: {old:?} to {new:?}");
            let all: Vec<i32> = planner.brokers.keys().copied().collect();
            prop_assert_eq!(racks(new), racks(&all).min(new.len()));
        }
        prop_assert_eq!(planner.spread(&after), after);
    }

    #[test]
    fn a_repair_moves_only_what_must_leave((planner, before) in cluster()) {
        let leaving = before.values().flatten().filter(|id| planner.must_leave(**id)).count();
        let after = planner.repair(&before);
        prop_assert_eq!(moved(&before, &after), leaving);
        prop_assert!(after.values().flatten().all(|id| !planner.must_leave(*id)));
    }
}
