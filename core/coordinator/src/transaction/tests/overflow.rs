//! The end of a producer id's epochs.

use super::*;

fn at_epoch(epoch: i16) -> (Harness, Producer) {
    let producer = Producer::new(7, epoch);
    (Harness::loading(stored(producer, Empty)), producer)
}

/// The ids in the tagged fields must be written, or the failovers lose them (KAFKA-20310).
#[test]
fn transactions_and_their_retries_continue_with_a_new_id() {
    let (mut h, mut producer) = at_epoch(32_760);
    for _ in 0..10 {
        assert_eq!(h.ask(add(producer, &[0], AddMode::Add(V2))), ADDED);
        let next = h.producer(end(producer, true, V2));
        h.fail_over();
        assert_eq!(h.producer(end(producer, true, V2)), next);
        assert_eq!(h.write_markers().producer, producer.bumped().unwrap());
        h.fail_over();
        assert_eq!(h.producer(end(producer, true, V2)), next);
        producer = next;
    }
    assert_eq!(producer, Producer::new(100, 3));
}

#[test]
fn a_write_with_the_new_id_waits_for_the_markers_of_the_old() {
    let (mut h, old) = at_epoch(32_766);
    assert_eq!(h.ask(add(old, &[0], AddMode::Add(V2))), ADDED);
    let new = h.producer(end(old, true, V2));
    h.rejects(add(old.bumped().unwrap(), &[0], AddMode::Add(V2)), E::ProducerFenced);
    let waiter = h.send(add(new, &[0], AddMode::Add(V2)));
    h.write_markers();
    assert_eq!(h.responses[&waiter], ADDED);
}

#[test]
fn initialization_never_hands_out_the_highest_epoch() {
    for renews in [false, true] {
        let (mut h, mut producer) = at_epoch(32_760);
        for _ in 0..10 {
            let next = h.producer(init(ID, renews.then_some(producer)));
            h.fail_over();
            match renews {
                true => assert_eq!(h.producer(init(ID, Some(producer))), next),
                false => h.rejects(init(ID, Some(producer)), E::ProducerFenced),
            }
            producer = next;
        }
        assert_eq!(producer, Producer::new(100, 3));
    }
}

/// KAFKA-20090.
#[test]
fn a_late_abort_after_a_timeout_at_the_last_epoch_gets_a_new_id() {
    for request in [|it| end(it, false, V2), |it| init(ID, Some(it))] {
        let (mut h, old) = at_epoch(32_766);
        assert_eq!(h.ask(add(old, &[0], AddMode::Add(V2))), ADDED);
        h.advance(10_000);
        let waiter = h.send(request(old));
        assert_eq!(h.write_markers().producer.epoch.0, i16::MAX);
        let new = Producer::new(100, 0);
        assert_eq!(h.responses[&waiter], Response::Producer(new));
        h.fail_over();
        assert_eq!(h.producer(request(old)), new);
        assert_eq!(h.ask(add(new, &[0], AddMode::Add(V2))), ADDED);
    }
}

#[test]
fn a_transaction_that_kafka_left_open_at_the_highest_epoch_is_aborted() {
    let stuck = Producer::new(7, i16::MAX);
    let partitions = partitions(&[0]).into();
    let mut h = Harness::loading(Transaction { version: V2, partitions, ..stored(stuck, Ongoing) });
    h.advance(10_000);
    let markers = h.write_markers();
    assert_eq!((markers.producer, markers.commit, markers.version), (stuck, false, V1));
    assert_eq!(h.producer(init(ID, None)), Producer::new(100, 0));
}
