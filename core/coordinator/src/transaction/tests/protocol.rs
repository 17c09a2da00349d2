//! The requests, their retries and their errors, in both transaction versions.

use super::super::parking::{MAX_PARKED_PER_ID, V1_PARKING_MS};
use super::*;

#[test]
fn version_1_keeps_the_epoch_and_version_2_bumps_it() {
    for (version, epoch) in [(V1, 0), (V2, 1)] {
        for (commit, completed) in [(true, CompleteCommit), (false, CompleteAbort)] {
            let (mut h, producer) = Harness::ongoing(version);
            assert_eq!(h.ask(add(producer, &[2, 1, 2], AddMode::Add(version))), ADDED);
            let next = h.producer(end(producer, commit, version));
            assert_eq!(next, Producer::new(producer.id.0, epoch));
            let markers = h.write_markers();
            assert_eq!(
                (markers.producer, markers.commit, markers.version),
                (next, commit, version)
            );
            assert_eq!(*markers.partitions, partitions(&[0, 1, 2]));
            assert_eq!(h.state(), completed);
            let (committed, aborted) = (u64::from(commit), u64::from(!commit));
            let read = h.stats.read();
            let counts =
                TransactionCounts { committed, aborted, timed_out: 0, ids: 1, open: 0, ..read };
            assert_eq!(read, counts);
        }
    }
}

#[test]
fn nothing_leaves_before_the_decision_is_committed() {
    for is_written in [false, true] {
        let (mut h, producer) = Harness::ongoing(V2);
        h.hold = true;
        let waiters = [h.send(end(producer, true, V2)), h.send(end(producer, true, V2))];
        let described = h.send(Request::Describe(ID.into()));
        assert!(h.effects.is_empty() && !h.responses.contains_key(&described));
        h.time_out_append(is_written);
        for waiter in waiters {
            assert_eq!(h.responses[&waiter], Response::Failed(E::NotCoordinator));
        }
        assert_eq!(h.state(), if is_written { PrepareCommit } else { Ongoing });
        assert_eq!(h.effects.len(), usize::from(is_written));
    }
}

#[test]
fn a_repeated_end_succeeds_at_any_coordinator_and_the_opposite_fails() {
    for (version, commit) in [(V1, true), (V1, false), (V2, true), (V2, false)] {
        let (mut h, producer) = Harness::ongoing(version);
        let next = h.producer(end(producer, commit, version));
        for is_complete in [false, true] {
            h.fail_over();
            let records = h.log.len();
            assert_eq!(h.producer(end(producer, commit, version)), next);
            assert_eq!(h.log.len(), records);
            h.rejects(end(producer, !commit, version), E::InvalidTxnState);
            if !is_complete {
                h.write_markers();
            }
        }
    }
}

#[test]
fn another_process_can_commit_and_repeat_the_commit_in_either_version() {
    for (first, second) in [(V1, V2), (V2, V1)] {
        let (mut h, producer) = Harness::ongoing(V2);
        h.fail_over();
        h.producer(end(producer, true, first));
        assert!(h.write_markers().commit);
        h.producer(end(producer, true, second));
        assert_eq!((h.state(), h.effects.len()), (CompleteCommit, 0));
    }
}

#[test]
fn only_version_2_aborts_without_a_transaction() {
    let mut h = Harness::new();
    let producer = h.producer(init(ID, None));
    for (commit, version) in [(true, V1), (false, V1), (true, V2)] {
        h.rejects(end(producer, commit, version), E::InvalidTxnState);
    }
    assert_eq!(h.producer(end(producer, false, V2)).epoch.0, 1);
    assert!(h.write_markers().partitions.is_empty());
    h.rejects(add(producer, &[0], AddMode::Add(V2)), E::ProducerFenced);
}

#[test]
fn a_new_instance_aborts_the_transaction_and_fences_the_old_one() {
    let (mut h, old) = Harness::ongoing(V2);
    let waiter = h.send(init(ID, None));
    for is_complete in [false, true] {
        assert_eq!(h.responses.contains_key(&waiter), is_complete);
        h.rejects(init(ID, Some(old)), E::ProducerFenced);
        h.rejects(add(old, &[1], AddMode::Add(V2)), E::ProducerFenced);
        h.rejects(add(old, &[0], AddMode::Verify), E::ProducerFenced);
        for (commit, version) in [(true, V1), (false, V1), (true, V2), (false, V2)] {
            h.rejects(end(old, commit, version), E::ProducerFenced);
        }
        if !is_complete {
            let markers = h.write_markers();
            assert_eq!((markers.commit, markers.producer.epoch.0), (false, 1));
        }
    }
    let new = Producer::new(old.id.0, 2);
    assert_eq!(h.responses[&waiter], Response::Producer(new));
    assert_eq!(h.ask(add(new, &[0], AddMode::Add(V2))), ADDED);
    h.rejects(init(ID, Some(old)), E::ProducerFenced);
}

#[test]
fn a_producer_renews_its_epoch_once_however_often_it_retries() {
    let (mut h, old) = Harness::ongoing(V1);
    let waiter = h.send(init(ID, Some(old)));
    assert!(!h.write_markers().commit);
    let renewed = Producer::new(old.id.0, 1);
    assert_eq!(h.responses[&waiter], Response::Producer(renewed));
    h.fail_over();
    assert_eq!(h.producer(init(ID, Some(old))), renewed);
    assert_eq!(h.producer(init(ID, None)).epoch.0, 2);
    h.rejects(init(ID, Some(renewed)), E::ProducerFenced);
}

#[test]
fn bad_requests_change_nothing() {
    let mut h = Harness::new();
    let stranger = Producer::new(7, 0);
    h.rejects(end(stranger, true, V2), E::InvalidProducerIdMapping);
    h.rejects(Request::Describe(ID.into()), E::TransactionalIdNotFound);
    h.rejects(init("", None), E::InvalidRequest);
    h.rejects(init(&"x".repeat(40_000), None), E::InvalidRequest);
    for timeout_ms in [-1, 0, 900_001, i32::MAX] {
        let init = InitProducer { transactional_id: ID.into(), timeout_ms, current: None };
        h.rejects(Request::Init(init), E::InvalidTransactionTimeout);
    }
    let (mut h, producer) = Harness::ongoing(V1);
    h.rejects(add(stranger, &[0], AddMode::Add(V1)), E::InvalidProducerIdMapping);
    h.rejects(init(ID, Some(stranger)), E::ProducerFenced);
    for epoch in [i16::MIN, -1, 1, i16::MAX] {
        h.rejects(end(Producer::new(producer.id.0, epoch), true, V2), E::ProducerFenced);
    }
}

#[test]
fn verification_passes_only_for_partitions_of_the_ongoing_transaction() {
    let (mut h, producer) = Harness::ongoing(V1);
    let verify = add(producer, &[1, 0, 2], AddMode::Verify);
    assert_eq!(h.ask(verify.clone()), Response::Added { missing: vec![0, 2] });
    h.producer(end(producer, true, V1));
    assert_eq!(h.ask(verify), Response::Added { missing: vec![0, 1, 2] });
}

#[test]
fn the_next_transaction_starts_at_the_completion_without_a_retry() {
    for version in [V1, V2] {
        let (mut h, producer) = Harness::ongoing(version);
        let next = h.producer(end(producer, true, version));
        let waiter = h.send(add(next, &[1], AddMode::Add(version)));
        assert!(!h.responses.contains_key(&waiter));
        let batches = h.log.len();
        h.write_markers();
        assert_eq!((&h.responses[&waiter], h.log.len()), (&ADDED, batches + 1));
        assert_eq!(*h.machine().transaction(ID).unwrap().partitions, partitions(&[1]));
    }
}

#[test]
fn requests_wait_for_slow_markers_only_briefly_and_in_limited_number() {
    let (mut h, producer) = Harness::ongoing(V1);
    h.producer(end(producer, true, V1));
    let next = add(producer, &[1], AddMode::Add(V1));
    let waiters: Vec<_> = (0..MAX_PARKED_PER_ID).map(|_| h.send(next.clone())).collect();
    h.rejects(next.clone(), E::ConcurrentTransactions);
    h.advance(V1_PARKING_MS);
    let busy = Response::Failed(E::ConcurrentTransactions);
    assert!(waiters.iter().all(|waiter| h.responses[waiter] == busy));
    h.rejects(next.clone(), E::ConcurrentTransactions);
    // A decided transaction does not time out.
    h.advance(2 * EXPIRATION_MS);
    assert!(h.write_markers().commit);
    assert_eq!(h.ask(next), ADDED);
}

#[test]
fn dropped_markers_are_ordered_again() {
    let (mut h, producer) = Harness::ongoing(V2);
    h.producer(end(producer, true, V2));
    let first = h.effects.remove(0);
    h.event(MarkersDone { transactional_id: ID.into(), outcome: MarkerOutcome::Dropped });
    assert_eq!(h.state(), PrepareCommit);
    h.advance(1_000);
    assert_eq!(h.write_markers(), first);
}

#[test]
fn a_timed_out_producer_cannot_commit_but_can_recover() {
    let (mut h, producer) = Harness::ongoing(V2);
    h.advance(4_000);
    assert_eq!(h.ask(add(producer, &[1], AddMode::Add(V2))), ADDED);
    h.fail_over();
    h.advance(5_999);
    assert_eq!(h.state(), Ongoing);
    h.advance(1);
    let markers = h.write_markers();
    assert_eq!((markers.commit, h.stats.read().timed_out), (false, 1));
    for version in [V1, V2] {
        h.rejects(end(producer, true, version), E::ProducerFenced);
    }
    assert_eq!(h.producer(end(producer, false, V2)), markers.producer);
    assert_eq!(h.producer(init(ID, Some(producer))), markers.producer);
}

#[test]
fn an_end_on_an_abandoned_connection_does_not_end_the_next_transaction() {
    let on = |h: &mut Harness, connection, request| {
        let waiter = h.call(Call { request, fresh_id: None, connection: Some(connection) });
        h.responses.remove(&waiter).unwrap()
    };
    for commit in [true, false] {
        let mut h = Harness::new();
        let producer = h.producer(init(ID, None));
        let (start, ended) = (add(producer, &[0], AddMode::Add(V1)), Response::Producer(producer));
        // A client may use an older connection for every end.
        for connection in [1, 1, 3] {
            assert_eq!(on(&mut h, 2, start.clone()), ADDED);
            assert_eq!(on(&mut h, connection, end(producer, commit, V1)), ended);
            h.write_markers();
        }
        assert_eq!(on(&mut h, 3, start), ADDED);
        let late = on(&mut h, 2, end(producer, commit, V1));
        assert_eq!((late, h.state()), (Response::Failed(E::NetworkException), Ongoing));
        assert_eq!(on(&mut h, 4, end(producer, commit, V1)), ended);
    }
}
