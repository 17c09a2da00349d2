//! Which deliveries count against a record.

use super::*;

/// Runs a prefetching worker over three partitions until they are empty. It ends with `end` at each
/// poison record, and with it go all records that it holds. Returns the records with dead letters.
fn run_worker(brokers: usize, end: SessionEnd, poison: &[(usize, i64)]) -> Vec<(usize, i64)> {
    let rules = Rules { lock_ms: 30_000, has_dead_letters: true, delivery_limit: 3, ..RULES };
    let slots = [0, 1, 2].map(|index| Slot { index: index % brokers, count: brokers });
    let mut queues = slots.map(|slot| Queue::new(Rules { slot, ..rules }, 40));
    for index in brokers..3 {
        let members = queues[0].members.clone();
        queues[index].members = members;
    }
    let mut running = Vec::new();
    for _ in 0..1_000 {
        let mut prefetched = Vec::new();
        for (index, queue) in queues.iter_mut().enumerate() {
            queue.wait(200);
            queue.members[1].on_fetch(queue.now.monotonic_ms, FetchStyle::Prefetching, 0);
            let offsets = queue.fetch(1, ALL).into_iter().flat_map(|it| it.0..=it.1);
            prefetched.extend(offsets.map(|offset| (index, offset)));
        }
        if running.iter().any(|it| poison.contains(it)) {
            queues.iter_mut().for_each(|it| it.machine.release(it.now, Holder(1), end));
            running.clear();
            continue;
        }
        for (index, offset) in std::mem::replace(&mut running, prefetched) {
            queues[index].settle(1, offset, offset, ACCEPT).unwrap();
        }
    }
    let mut letters = Vec::new();
    for (index, queue) in queues.iter().enumerate() {
        let statistics = queue.machine.statistics(queue.now, queue.end());
        assert_eq!(statistics.depth, statistics.dead_letters_pending);
        letters.extend(queue.machine.pending_letters(Offset::ZERO).map(|it| (index, it.offset.0)));
    }
    letters
}

#[test]
fn only_the_records_that_end_their_worker_become_dead_letters() {
    let poison = [(0, 3), (0, 4), (1, 0), (2, 39)];
    for end in [SessionEnd::Disconnected, SessionEnd::Closed] {
        for brokers in [1, 3] {
            assert_eq!(run_worker(brokers, end, &poison), poison, "{end:?} on {brokers}");
        }
    }
}

#[test]
fn a_close_and_a_stop_of_the_broker_cost_no_delivery() {
    let mut queue = Queue::new(RULES, 1);
    for end in [SessionEnd::Closed, SessionEnd::Interrupted].repeat(10) {
        assert_eq!(queue.fetch(1, ALL), [(0, 0, 1)]);
        queue.machine.release(queue.now, Holder(1), end);
    }
    assert!(queue.machine.take_changes().is_none());
}

#[test]
fn a_record_in_the_buffer_of_a_hung_worker_is_not_blamed() {
    let mut queue = Queue::new(RULES, 1);
    queue.members[1].on_fetch(0, FetchStyle::Prefetching, 0);
    queue.fetch(1, ALL);
    queue.wait(RULES.lock_ms);
    assert!(queue.machine.take_changes().is_none());
    assert_eq!(queue.fetch(2, ALL), [(0, 0, 2)]);
}

#[test]
fn a_quota_extends_a_lock_once() {
    let mut queue = Queue::new(RULES, 1);
    queue.fetch(1, ALL);
    queue.members[1].on_throttled(queue.now.monotonic_ms + 500);
    queue.wait(500 + RULES.lock_ms - 1);
    assert_eq!(queue.fetch(2, ALL), []);
    queue.members[1].on_throttled(queue.now.monotonic_ms + 500);
    queue.wait(1);
    assert_eq!(queue.fetch(2, ALL), [(0, 0, 2)]);
}

#[test]
fn records_that_have_crashed_twice_run_one_after_another_on_a_host() {
    let mut queue = Queue::new(Rules { lock_ms: 30_000, ..RULES }, 3);
    let host = Arc::clone(&queue.members[1].host);
    queue.members[2] = Member::new(Holder(2), Arc::clone(&host));
    let one = Budget { records: 1, ..ALL };
    for count in [1, 2] {
        assert_eq!(queue.fetch(1, one), [(0, 0, count)]);
        assert_eq!(queue.fetch(2, one), [(1, 1, count)]);
        queue.machine.release(queue.now, Holder(1), SessionEnd::Disconnected);
        queue.machine.release(queue.now, Holder(2), SessionEnd::Disconnected);
    }
    assert_eq!(queue.fetch(1, one), [(0, 0, 3)]);
    assert_eq!(queue.fetch(2, one), [(2, 2, 1)]);
    queue.settle(1, 0, 0, ACCEPT).unwrap();
    host.on_exclusive_elsewhere(queue.now.monotonic_ms);
    queue.wait(500);
    assert_eq!(queue.fetch(1, one), []);
    queue.wait(500);
    assert_eq!(queue.fetch(1, one), [(1, 1, 3)]);
}

#[test]
fn a_busy_member_gets_records_again_once_another_has_taken_the_suspect() {
    let mut queue = Queue::new(RULES, 3);
    let one = Budget { records: 1, ..ALL };
    assert_eq!(queue.fetch(1, one), [(0, 0, 1)]);
    for _ in 0..2 {
        queue.fetch(2, one);
        queue.machine.release(queue.now, Holder(2), SessionEnd::Disconnected);
    }
    assert_eq!(queue.fetch(1, one), []);
    assert_eq!(queue.fetch(2, one), [(1, 1, 3)]);
    assert_eq!(queue.fetch(1, one), [(2, 2, 1)]);
}

#[test]
fn a_record_that_always_hangs_beside_a_renewed_one_is_given_up() {
    let mut queue = Queue::new(Rules { has_dead_letters: true, ..RULES }, 2);
    for _ in 0..100 {
        queue.fetch(1, ALL);
        queue.settle(1, 0, 0, RENEW).unwrap();
        queue.wait(RULES.lock_ms / 2);
    }
    assert!(queue.machine.pending_letters(Offset::ZERO).map(|it| it.offset.0).eq([1]));
}

#[test]
fn a_record_that_reaches_a_closing_prefetcher_is_not_blamed() {
    let mut queue = Queue::new(RULES, 1);
    for _ in 0..30 {
        queue.members[1].on_fetch(0, FetchStyle::Prefetching, 0);
        assert_eq!(queue.fetch(1, ALL), [(0, 0, 1)]);
        queue.machine.release(queue.now, Holder(1), SessionEnd::Closed);
    }
}
