//! Tests of the fair queue: ordering, progress, and that all memory is released.

use proptest::prelude::*;

use super::*;

#[test]
fn items_stay_ordered_without_head_of_line_blocking() {
    let mut queue = FairQueue::new(100);
    let mut granted = Vec::new();
    let first = queue.on_request(25, &mut granted);
    let huge = queue.on_request(10_000, &mut granted);
    assert_eq!(granted, [first, huge]);
    granted.clear();
    let next_huge = queue.on_request(51, &mut granted);
    assert_eq!(granted, []);
    let small: Vec<_> = (0..4).map(|_| queue.on_request(20, &mut granted)).collect();
    assert_eq!(granted, small[..3]);
    granted.clear();
    // A later request does not jump the queue, even though it would fit.
    let tiny = queue.on_request(1, &mut granted);
    assert_eq!((queue.waiting(), granted.as_slice()), (3, &[][..]));
    queue.on_release(first, &mut granted);
    assert_eq!(granted, [small[3], tiny]);
    queue.on_release(huge, &mut granted);
    assert_eq!(granted.last(), Some(&next_huge));
}

#[test]
fn a_cancelled_waiter_unblocks_the_next() {
    let mut queue = FairQueue::new(40);
    let mut granted = Vec::new();
    let all: Vec<_> = (0..6).map(|_| queue.on_request(10, &mut granted)).collect();
    assert_eq!(granted, all[..4]);
    granted.clear();
    queue.on_release(all[4], &mut granted);
    assert_eq!(granted, []);
    queue.on_release(all[0], &mut granted);
    assert_eq!(granted, [all[5]]);
}

#[test]
fn spare_memory_is_granted_to_the_oldest_waiter() {
    let mut queue = FairQueue::new(40);
    let mut granted = Vec::new();
    for _ in 0..4 {
        queue.on_request(10, &mut granted);
    }
    let large = queue.on_request(50, &mut granted);
    let second = queue.on_request(60, &mut granted);
    let third = queue.on_request(5, &mut granted);
    assert_eq!(granted.pop(), Some(large));
    granted.clear();
    queue.on_spare(59, &mut granted);
    assert_eq!(granted, []);
    queue.on_spare(64, &mut granted);
    assert_eq!(granted, [second]);
    queue.on_spare(5, &mut granted);
    assert_eq!(granted, [second, third]);
}

#[test]
fn a_trickle_is_too_slow_and_a_slow_link_is_not() {
    let mut drip = TransferProgress::new(1_000, 95_000_000);
    assert!(drip.update(2_000, 94_999_990));
    assert!(!drip.is_too_slow(5_999));
    assert!(drip.is_too_slow(6_000));
    let mut line = TransferProgress::new(0, 100_000);
    for second in 1..=100 {
        assert!(line.update(second * 1_000, 100_000 - second * 1_000));
        assert!(!line.is_too_slow(second * 1_000));
    }
    assert!(!line.update(101_000, 500));
}

#[test]
fn a_good_start_does_not_count_for_long() {
    let mut silent = TransferProgress::new(0, 100);
    assert!(silent.update(1_000, 1));
    assert!(!silent.is_too_slow(15_999) && silent.is_too_slow(16_000));
    let mut drip = TransferProgress::new(0, 100_000_000);
    assert!(drip.update(1_000, 5_000_000));
    let slow = (2..120).find(|second| {
        assert!(drip.update(second * 1_000, 5_000_000 - second));
        drip.is_too_slow(second * 1_000)
    });
    assert_eq!(slow, Some(10));
}

#[derive(Clone, Debug)]
enum Step {
    Request(u64),
    /// Releases the grant at this index, counted from the oldest.
    Finish(usize),
    /// Cancels the waiting request at this index.
    Cancel(usize),
    Spare(u64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        5 => (0u64..400).prop_map(Step::Request),
        4 => (0usize..20).prop_map(Step::Finish),
        1 => (0usize..20).prop_map(Step::Cancel),
        1 => (0u64..200).prop_map(Step::Spare),
    ];
    proptest::collection::vec(step, 1..200)
}

proptest! {
    /// Small and large requests are each granted in order, requests only wait while a grant is
    /// held, and in the end all memory is released.
    #[test]
    fn random_requests_are_granted_fairly(size in 0u64..1_000, steps in steps()) {
        let mut queue = FairQueue::new(size);
        let (mut held, mut waiting) = (Vec::new(), Vec::new());
        let mut granted = Vec::new();
        for step in steps {
            match step {
                Step::Request(bytes) => {
                    waiting.push((queue.on_request(bytes, &mut granted), bytes));
                }
                Step::Finish(at) if !held.is_empty() => {
                    queue.on_release(held.remove(at % held.len()), &mut granted);
                }
                Step::Cancel(at) if !waiting.is_empty() => {
                    queue.on_release(waiting.remove(at % waiting.len()).0, &mut granted);
                }
                Step::Spare(bytes) => queue.on_spare(bytes, &mut granted),
                Step::Finish(_) | Step::Cancel(_) => {}
            }
            for id in granted.drain(..) {
                let at = waiting.iter().position(|(waits, _)| *waits == id);
                let (_, bytes) = waiting.remove(at.expect("requested, and granted once"));
                let large = |bytes: u64| bytes > size / LARGE_DIVISOR;
                let passed = |(other, others): &(GrantId, u64)| {
                    *other < id && large(*others) == large(bytes)
                };
                prop_assert!(!waiting.iter().any(passed));
                held.push(id);
            }
            prop_assert!(queue.granted <= size);
            prop_assert_eq!(queue.waiting(), waiting.len());
            prop_assert!(waiting.is_empty() || !held.is_empty(), "waiters but no grant");
        }
        while let Some(id) = held.pop() {
            queue.on_release(id, &mut granted);
            held.append(&mut granted);
        }
        prop_assert!(queue.is_idle());
    }
}
