//! Tests that writes are admitted in order, and never on an answer that a marker has overtaken.

use super::Verification::{Admit, Ask, Reject};
use super::*;

const ID: ProducerId = ProducerId(7);

/// Each write is identified by its sequence.
fn write(state: &mut Verifications<i32>, epoch: i16, sequence: i32) -> Vec<Verification<i32>> {
    let mut out = Vec::new();
    let write = Write { producer_id: ID, producer_epoch: ProducerEpoch(epoch), sequence };
    state.on_write(write, sequence, &mut out);
    out
}

fn answer(
    state: &mut Verifications<i32>,
    ticket: Ticket,
    verdict: Result<(), ResponseError>,
) -> Vec<Verification<i32>> {
    let mut out = Vec::new();
    state.on_verdict(ticket, verdict, &mut out);
    out
}

#[track_caller]
fn asked(out: &[Verification<i32>]) -> Ticket {
    let [Ask(ticket)] = out else { panic!("expected one question, got {out:?}") };
    *ticket
}

#[test]
fn the_coordinator_is_asked_once_per_transaction() {
    let state = &mut Verifications::default();
    let ticket = asked(&write(state, 0, 0));
    assert_eq!(write(state, 0, 1), []);
    assert_eq!(answer(state, ticket, Ok(())), [Admit(0), Admit(1)]);
    assert_eq!(write(state, 0, 2), [Admit(2)]);
    state.on_marker(ID, ProducerEpoch(0), false);
    asked(&write(state, 0, 3));
}

#[test]
fn an_answer_that_a_marker_overtook_admits_nothing() {
    let state = &mut Verifications::default();
    let first = asked(&write(state, 0, 0));
    state.on_marker(ID, ProducerEpoch(0), false);
    let second = asked(&answer(state, first, Ok(())));
    assert_eq!(answer(state, first, Ok(())), [], "a repeated answer");
    let outside = ResponseError::TransactionAbortable;
    assert_eq!(answer(state, second, Err(outside)), [Reject(0, outside)]);
    assert!(state.producers.is_empty());
}

#[test]
fn asking_again_is_bounded() {
    let state = &mut Verifications::default();
    let mut out = write(state, 0, 0);
    for _ in 0..MAX_ATTEMPTS {
        state.on_marker(ID, ProducerEpoch(0), false);
        out = answer(state, asked(&out), Ok(()));
    }
    assert_eq!(out, [Reject(0, BUSY)]);
}

#[test]
fn the_previous_transactions_marker_does_not_void_the_next_in_version_2() {
    let state = &mut Verifications::default();
    let ticket = asked(&write(state, 5, 0));
    state.on_marker(ID, ProducerEpoch(5), true);
    assert_eq!(answer(state, ticket, Ok(())), [Admit(0)]);
    assert_eq!(write(state, 4, 9), [Reject(9, ResponseError::InvalidProducerEpoch)]);
    state.on_marker(ID, ProducerEpoch(6), true);
    asked(&write(state, 5, 1));
}

#[test]
fn an_answer_is_for_one_epoch() {
    let state = &mut Verifications::default();
    let ticket = asked(&write(state, 0, 4));
    assert_eq!(write(state, 1, 0), []);
    let out = answer(state, ticket, Ok(()));
    assert!(matches!(out[..], [Admit(4), Ask(next)] if next.producer_epoch.0 == 1), "{out:?}");
}

#[test]
fn the_sequence_of_a_write_that_must_be_retried_is_remembered() {
    let state = &mut Verifications::default();
    let ticket = asked(&write(state, 0, i32::MAX));
    let loading = ResponseError::CoordinatorLoadInProgress;
    assert_eq!(answer(state, ticket, Err(loading)), [Reject(i32::MAX, loading)]);
    let ticket = asked(&write(state, 0, 0));
    assert_eq!(answer(state, ticket, Ok(())), [Admit(0)]);
    assert_eq!(state.first_sequence(ID, ProducerEpoch(0)), Some(i32::MAX));
}

#[test]
fn a_reset_releases_the_writes_and_ignores_their_answers() {
    let state = &mut Verifications::default();
    let old = asked(&write(state, 0, 0));
    let mut released = Vec::new();
    state.reset(&mut released);
    assert_eq!(released, [0]);
    asked(&write(state, 0, 0));
    assert_eq!(answer(state, old, Ok(())), []);
}

#[test]
fn held_writes_and_remembered_answers_are_bounded() {
    let state = &mut Verifications::default();
    let ticket = asked(&write(state, 0, 0));
    (1..MAX_HELD).for_each(|_| assert_eq!(write(state, 0, 1), []));
    assert_eq!(write(state, 0, 2), [Reject(2, BUSY)]);
    assert_eq!(answer(state, ticket, Ok(())).len(), MAX_HELD);
    for producer_id in (100..).map(ProducerId).take(MAX_PRODUCERS + 10) {
        let mut out = Vec::new();
        let write = Write { producer_id, producer_epoch: ProducerEpoch(0), sequence: 0 };
        state.on_write(write, 0, &mut out);
        assert_eq!(answer(state, asked(&out), Ok(())), [Admit(0)]);
        assert!(state.producers.len() <= MAX_PRODUCERS);
    }
}
