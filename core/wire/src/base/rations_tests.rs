//! Tests of the fair queue: ordering, progress, and that all memory is released.

use proptest::prelude::*;

use super::*;

#[test]
fn pieces_come_in_order_and_a_large_one_holds_up_no_small_one() {
    let mut rations = Rations::new(100);
    let mut given = Vec::new();
    let first = rations.on_ask(25, &mut given);
    let huge = rations.on_ask(10_000, &mut given);
    assert_eq!(given, [first, huge]);
    given.clear();
    let next_huge = rations.on_ask(51, &mut given);
    assert_eq!(given, []);
    let small: Vec<_> = (0..4).map(|_| rations.on_ask(20, &mut given)).collect();
    assert_eq!(given, small[..3]);
    given.clear();
    // A later request does not jump the queue, even though it would fit.
    let tiny = rations.on_ask(1, &mut given);
    assert_eq!((rations.waiting(), given.as_slice()), (3, &[][..]));
    rations.on_return(first, &mut given);
    assert_eq!(given, [small[3], tiny]);
    rations.on_return(huge, &mut given);
    assert_eq!(given.last(), Some(&next_huge));
}

#[test]
fn who_leaves_the_line_lets_the_next_one_through() {
    let mut rations = Rations::new(40);
    let mut given = Vec::new();
    let all: Vec<_> = (0..6).map(|_| rations.on_ask(10, &mut given)).collect();
    assert_eq!(given, all[..4]);
    given.clear();
    rations.on_return(all[4], &mut given);
    assert_eq!(given, []);
    rations.on_return(all[0], &mut given);
    assert_eq!(given, [all[5]]);
}

#[test]
fn spare_memory_goes_to_who_waits_longest() {
    let mut rations = Rations::new(40);
    let mut given = Vec::new();
    for _ in 0..4 {
        rations.on_ask(10, &mut given);
    }
    let large = rations.on_ask(50, &mut given);
    let second = rations.on_ask(60, &mut given);
    let third = rations.on_ask(5, &mut given);
    assert_eq!(given.pop(), Some(large));
    given.clear();
    rations.on_spare(59, &mut given);
    assert_eq!(given, []);
    rations.on_spare(64, &mut given);
    assert_eq!(given, [second]);
    rations.on_spare(5, &mut given);
    assert_eq!(given, [second, third]);
}

#[test]
fn a_drip_is_too_slow_and_a_bad_line_is_not() {
    let mut drip = Pace::new(1_000, 95_000_000);
    assert!(drip.note(2_000, 94_999_990));
    assert!(!drip.is_too_slow(5_999));
    assert!(drip.is_too_slow(6_000));
    let mut line = Pace::new(0, 100_000);
    for second in 1..=100 {
        assert!(line.note(second * 1_000, 100_000 - second * 1_000));
        assert!(!line.is_too_slow(second * 1_000));
    }
    assert!(!line.note(101_000, 500));
}

#[test]
fn a_good_start_does_not_count_for_long() {
    let mut silent = Pace::new(0, 100);
    assert!(silent.note(1_000, 1));
    assert!(!silent.is_too_slow(15_999) && silent.is_too_slow(16_000));
    let mut drip = Pace::new(0, 100_000_000);
    assert!(drip.note(1_000, 5_000_000));
    let slow = (2..120).find(|second| {
        assert!(drip.note(second * 1_000, 5_000_000 - second));
        drip.is_too_slow(second * 1_000)
    });
    assert_eq!(slow, Some(10));
}

#[derive(Clone, Debug)]
enum Step {
    Ask(u64),
    /// Releases the grant at this index, counted from the oldest.
    Finish(usize),
    /// Cancels the waiting request at this index.
    Leave(usize),
    Spare(u64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        5 => (0u64..400).prop_map(Step::Ask),
        4 => (0usize..20).prop_map(Step::Finish),
        1 => (0usize..20).prop_map(Step::Leave),
        1 => (0u64..200).prop_map(Step::Spare),
    ];
    proptest::collection::vec(step, 1..200)
}

proptest! {
    /// Small and large requests are each granted in order, requests only wait while a grant is
    /// held, and in the end all memory is released.
    #[test]
    fn random_crowds(size in 0u64..1_000, steps in steps()) {
        let mut rations = Rations::new(size);
        let (mut held, mut waiting) = (Vec::new(), Vec::new());
        let mut given = Vec::new();
        for step in steps {
            match step {
                Step::Ask(bytes) => waiting.push((rations.on_ask(bytes, &mut given), bytes)),
                Step::Finish(at) if !held.is_empty() => {
                    rations.on_return(held.remove(at % held.len()), &mut given);
                }
                Step::Leave(at) if !waiting.is_empty() => {
                    rations.on_return(waiting.remove(at % waiting.len()).0, &mut given);
                }
                Step::Spare(bytes) => rations.on_spare(bytes, &mut given),
                Step::Finish(_) | Step::Leave(_) => {}
            }
            for id in given.drain(..) {
                let at = waiting.iter().position(|(waits, _)| *waits == id);
                let (_, bytes) = waiting.remove(at.expect("requested, and granted once"));
                let large = |bytes: u64| bytes > size / LARGE;
                let passed = |(other, others): &(PieceId, u64)| {
                    *other < id && large(*others) == large(bytes)
                };
                prop_assert!(!waiting.iter().any(passed));
                held.push(id);
            }
            prop_assert!(rations.given <= size);
            prop_assert_eq!(rations.waiting(), waiting.len());
            prop_assert!(waiting.is_empty() || !held.is_empty(), "waiters but no grant");
        }
        while let Some(id) = held.pop() {
            rations.on_return(id, &mut given);
            held.append(&mut given);
        }
        prop_assert!(rations.is_untouched());
    }
}
