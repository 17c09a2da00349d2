//! Tests of the snapshot file.

#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use super::super::producers::ProducerBatch;
use super::*;

fn states(batches: &[(i64, i16, i32, i64, i32)]) -> ProducerStates {
    let mut states = ProducerStates::new(i64::MAX);
    for (id, epoch, sequence, offset, delta) in batches {
        states.apply(&ProducerBatch {
            producer_id: ProducerId(*id),
            producer_epoch: ProducerEpoch(*epoch),
            base_sequence: *sequence,
            base_offset: Offset(*offset),
            offset_delta: *delta,
            max_timestamp: 1_700_000_000_000,
            transactional: *id == 3,
            control: false,
        });
    }
    states
}

#[test]
fn a_snapshot_round_trips() {
    let before = states(&[(1, 0, 0, 0, 4), (2, 7, 10, 5, 0), (3, 1, 0, 6, 1)]);
    let bytes = encode_snapshot(&before);
    assert_eq!(bytes.len(), 10 + 3 * 46);
    let mut after = ProducerStates::new(i64::MAX);
    for (id, state) in decode_snapshot(&bytes).expect("just written") {
        after.restore(id, state, 0);
    }
    assert_eq!(after, before);
}

#[test]
fn all_batches_that_a_recent_producer_may_send_again_are_known_after_it() {
    let before = states(&[(1, 0, 0, 0, 4), (1, 0, 5, 5, 0), (2, 0, 0, 6, 0), (1, 0, 6, 7, 1)]);
    let bytes = encode_snapshot(&before);
    assert_eq!(bytes.len(), 10 + 4 * 46);
    // When Kafka reads the file it keeps only a producer's last entry, so that entry must hold the
    // newest batch.
    assert_eq!(bytes[10 + 2 * 46 + 10..][..4], 7_i32.to_be_bytes());
    let read = decode_snapshot(&bytes).expect("just written");
    let mut after = ProducerStates::new(i64::MAX);
    read.into_iter().for_each(|(id, state)| after.restore(id, state, 0));
    assert_eq!(after, before);
}

#[test]
fn another_producers_timestamp_does_not_cost_a_producer_its_batches() {
    let mut states = states(&[(1, 0, 0, 0, 4), (1, 0, 5, 5, 0)]);
    states.apply(&ProducerBatch {
        producer_id: ProducerId(2),
        producer_epoch: ProducerEpoch(0),
        base_sequence: 0,
        base_offset: Offset(6),
        offset_delta: 0,
        max_timestamp: 1_800_000_000_000,
        transactional: false,
        control: false,
    });
    assert_eq!(encode_snapshot(&states).len(), 10 + 3 * 46);
}

#[test]
fn only_the_producers_that_wrote_last_keep_all_their_batches() {
    let producers = i64::try_from(RECENT_PRODUCERS).unwrap() + 1;
    let two_batches =
        |n| [(producers - n + 3, 0, 0, 2 * n, 0), (producers - n + 3, 0, 1, 2 * n + 1, 0)];
    let batches: Vec<_> = (0..producers).flat_map(two_batches).collect();
    let read = decode_snapshot(&encode_snapshot(&states(&batches))).expect("just written");
    let mut after = ProducerStates::new(i64::MAX);
    read.into_iter().for_each(|(id, state)| after.restore(id, state, 0));
    let kept = |id| after.get(ProducerId(id)).unwrap().batches().len();
    assert_eq!([kept(producers + 3), kept(producers + 2), kept(4)], [1, 2, 2]);
}

#[test]
fn an_empty_snapshot_is_ten_bytes() {
    let bytes = encode_snapshot(&ProducerStates::new(1));
    assert_eq!(bytes.len(), 10);
    assert_eq!(&bytes[..2], [0, 1]);
    assert_eq!(decode_snapshot(&bytes), Ok(Vec::new()));
}

#[test]
fn damage_is_seen_wherever_it_is() {
    let bytes = encode_snapshot(&states(&[(1, 0, 0, 0, 4), (2, 7, 10, 5, 0)]));
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 0x10;
        assert!(decode_snapshot(&damaged).is_err(), "byte {at}");
        assert!(decode_snapshot(&bytes[..at]).is_err(), "truncated at {at}");
    }
}
