//! Tests of the share coordinator, its records and its requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages as wire;
use kafka_protocol::protocol::Decodable;
use ottla_wire::base::{LeaderEpoch, Offset, TopicId};
use ottla_wire::record::BatchHeader;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::DeliveryState::{Acknowledged, Archived, Archiving, Available};
use super::*;
use crate::runtime::testing::Driver;

type Rig = Driver<ShareCoordinator>;

fn key(partition: i32) -> ShareKey {
    ShareKey { group: "g".into(), topic_id: TopicId::from_u128(1), partition }
}

fn range(first: i64, last: i64, state: DeliveryState) -> StateRange {
    StateRange { first: Offset(first), last: Offset(last), state, delivery_count: 1, due_ms: 0 }
}

fn init(state_epoch: i32, start: i64) -> Operation {
    Operation::Initialize { state_epoch, start_offset: Offset(start), keeps_progress: false }
}

fn read(leader: i32) -> Operation {
    Operation::Read { leader_epoch: LeaderEpoch(leader), from: None }
}

fn write(state_epoch: i32, leader: i32, start: i64, ranges: &[StateRange]) -> Operation {
    let (leader_epoch, start_offset) = (LeaderEpoch(leader), Offset(start));
    let ranges = ranges.to_vec();
    Operation::Write(Arc::new(StateWrite { state_epoch, leader_epoch, start_offset, ranges }))
}

fn ask(rig: &mut Rig, partition: i32, operation: Operation) -> Response {
    let waiter = rig.call(Call { key: key(partition), operation });
    rig.responses.remove(&waiter).unwrap()
}

/// A coordinator in which partition 0 of three starts at offset 0, in state epoch 1.
fn rig() -> Rig {
    let mut rig = Rig::new(|| ShareCoordinator::new(Arc::new(|_| 3)));
    ask(&mut rig, 0, init(1, 0)).unwrap();
    rig
}

/// Deletes the records that the coordinator has asked to prune.
fn prune(rig: &mut Rig) {
    for effect in std::mem::take(&mut rig.effects) {
        let Effect::Prune(prune) = effect else { continue };
        rig.log.retain(|batch| BatchHeader::parse(batch).unwrap().next_offset() > prune.before);
        rig.event(prune);
    }
}

#[test]
fn the_coordinator_key_is_kafkas() {
    assert_eq!(key(7).to_string(), "g:AAAAAAAAAAAAAAAAAAAAAQ:7");
}

#[test]
fn holes_and_due_times_survive_a_failover() {
    let mut rig = rig();
    let ranges = [range(5, 9, Acknowledged), StateRange { due_ms: 77, ..range(20, 20, Available) }];
    ask(&mut rig, 0, write(1, 0, 2, &ranges)).unwrap();
    rig.reload();
    assert_eq!(ask(&mut rig, 0, read(1)).unwrap().ranges, ranges);
    let summary = ask(&mut rig, 0, Operation::Summary).unwrap().summary;
    assert_eq!((summary.start_offset, summary.finished), (Offset(2), 5));
}

#[test]
fn leaders_are_reminded_of_dead_letters_until_those_are_written() {
    let mut rig = rig();
    ask(&mut rig, 0, write(1, 0, 0, &[range(5, 5, Archiving)])).unwrap();
    rig.reload();
    for (state, is_reminded) in [(Archiving, true), (Archiving, true), (Archived, false)] {
        ask(&mut rig, 0, write(1, 0, 0, &[range(5, 5, state)])).unwrap();
        rig.effects.clear();
        rig.advance(5_000);
        assert_eq!(rig.effects.contains(&Effect::Remind(key(0))), is_reminded);
    }
}

#[test]
fn a_read_fences_the_previous_leader_across_a_failover() {
    let mut rig = rig();
    ask(&mut rig, 0, read(4)).unwrap();
    rig.reload();
    assert_eq!(ask(&mut rig, 0, write(1, 3, 9, &[])), Err(E::FencedLeaderEpoch));
    assert_eq!(ask(&mut rig, 0, read(3)), Err(E::FencedLeaderEpoch));
}

#[test]
fn a_coordinator_that_cannot_commit_answers_no_read() {
    let mut rig = rig();
    rig.hold = true;
    let waiter = rig.call(Call { key: key(0), operation: read(0) });
    rig.time_out_append(false);
    assert_eq!(rig.responses[&waiter], Err(E::NotCoordinator));
}

#[test]
fn a_reset_or_a_deletion_fences_the_old_state() {
    let mut rig = rig();
    ask(&mut rig, 0, write(1, 0, 8, &[range(9, 9, Acknowledged)])).unwrap();
    ask(&mut rig, 0, init(2, 3)).unwrap();
    let summary = ask(&mut rig, 0, Operation::Summary).unwrap().summary;
    assert_eq!(summary.leader_epoch, LeaderEpoch::NONE);
    assert_eq!(ask(&mut rig, 0, write(1, 0, 10, &[])), Err(E::FencedStateEpoch));
    let stored = ask(&mut rig, 0, read(0)).unwrap();
    assert_eq!((stored.summary.start_offset, stored.ranges), (Offset(3), vec![]));
    for _ in 0..2 {
        let old = ask(&mut rig, 0, Operation::Summary).unwrap().summary.state_epoch;
        ask(&mut rig, 0, Operation::Delete).unwrap();
        rig.reload();
        ask(&mut rig, 0, init(IF_ABSENT, 0)).unwrap();
        assert_eq!(ask(&mut rig, 0, write(old, 0, 10, &[])), Err(E::FencedStateEpoch));
    }
}

#[test]
fn repeated_and_invalid_calls_change_nothing() {
    let mut rig = rig();
    ask(&mut rig, 0, write(1, 0, 0, &[range(1, 1, Acknowledged)])).unwrap();
    let log = rig.log.clone();
    for (partition, operation, error) in [
        (0, init(1, 0), None),
        (1, Operation::Delete, None),
        (0, init(IF_ABSENT, -1), Some(E::FencedStateEpoch)),
        (0, init(1, 5), Some(E::FencedStateEpoch)),
        (0, init(2, -2), Some(E::InvalidRequest)),
        (0, write(1, 0, 1, &[range(5, 4, Archived)]), Some(E::InvalidRequest)),
        (0, write(1, 0, 1, &[range(0, i64::MAX, Archived)]), Some(E::InvalidRequest)),
        (1, write(1, 0, 1, &[]), Some(E::InvalidRequest)),
        (1, read(0), Some(E::InvalidRequest)),
        (-1, init(1, 0), Some(E::InvalidRequest)),
        (3, init(1, 0), Some(E::UnknownTopicOrPartition)),
    ] {
        assert_eq!(ask(&mut rig, partition, operation.clone()).err(), error, "{operation:?}");
    }
    assert_eq!(rig.log, log);
}

#[test]
fn the_state_of_a_deleted_topic_is_deleted() {
    let count = Arc::new(AtomicI32::new(1));
    let seen = Arc::clone(&count);
    let counts: PartitionCounts = Arc::new(move |_| seen.load(Ordering::Relaxed));
    let mut rig = Rig::new(move || ShareCoordinator::new(Arc::clone(&counts)));
    ask(&mut rig, 0, init(1, 0)).unwrap();
    rig.image(TopicsDeleted);
    assert_eq!(rig.machine().partitions.len(), 1);
    count.store(0, Ordering::Relaxed);
    rig.image(TopicsDeleted);
    assert!(rig.reloaded().machine().partitions.is_empty());
}

#[test]
fn a_slow_record_and_an_idle_partition_let_neither_state_nor_log_grow() {
    let mut rig = rig();
    ask(&mut rig, 1, init(5, 42)).unwrap();
    for offset in 1..300 {
        let state = if offset % 2 == 0 { Acknowledged } else { Archived };
        ask(&mut rig, 0, write(1, 0, 0, &[range(offset, offset, state)])).unwrap();
        rig.advance(1_000);
        prune(&mut rig);
        assert!(rig.log.len() < 20);
    }
    rig.reload();
    assert_eq!(ask(&mut rig, 0, read(0)).unwrap().ranges, [range(1, 299, Archived)]);
    let idle = ask(&mut rig, 1, Operation::Summary).unwrap().summary;
    assert_eq!((idle.state_epoch, idle.start_offset), (5, Offset(42)));
}

#[test]
fn requests_and_responses_have_kafkas_format() {
    fn check<R: kafka_protocol::protocol::Request>(operation: Operation, stored: Stored) {
        let api = operation.api();
        assert_eq!(api as i16, R::KEY);
        let calls = [0, 1].map(|it| Call { key: key(it), operation: operation.clone() });
        let responses = [Ok(stored), Err(E::NotCoordinator)];
        let mut request = protocol::encode_request(&calls, 0);
        R::decode(&mut request, 0).unwrap();
        let mut response = protocol::encode_response(&calls, &responses, 0);
        R::Response::decode(&mut response, 0).unwrap();
        assert!(request.is_empty() && response.is_empty());
        let request = protocol::encode_request(&calls, 1);
        assert_eq!(protocol::decode_request(api, 1, &request).unwrap(), calls);
        assert!(
            (0..request.len()).all(|n| protocol::decode_request(api, 1, &request[..n]).is_err())
        );
        let response = protocol::encode_response(&calls, &responses, 1);
        assert_eq!(protocol::decode_response(api, 1, &response).unwrap(), responses);
    }
    let (ranges, none) =
        (vec![StateRange { due_ms: 9, ..range(3, 4, Available) }], Stored::default);
    let page = Operation::Read { leader_epoch: LeaderEpoch(2), from: Some(Offset(3)) };
    let summary = StateSummary { finished: 1 << 40, ..StateSummary::default() };
    check::<wire::InitializeShareGroupStateRequest>(init(1, 2), none());
    check::<wire::WriteShareGroupStateRequest>(write(1, 2, 3, &ranges), none());
    check::<wire::ReadShareGroupStateRequest>(page, Stored { ranges, ..none() });
    check::<wire::DeleteShareGroupStateRequest>(Operation::Delete, none());
    check::<wire::ReadShareGroupStateSummaryRequest>(
        Operation::Summary,
        Stored { summary, ..none() },
    );
}

/// The state of each offset, in the order of progress. All finished states are equal.
fn by_offset(range: StateRange) -> impl Iterator<Item = (i64, (DeliveryState, i16, i64))> {
    let state = match range.state.is_finished() {
        true => (Archived, 0, 0),
        false => (range.state, range.delivery_count, range.due_ms),
    };
    (range.first.0..=range.last.0).map(move |offset| (offset, state))
}

fn any_range() -> impl Strategy<Value = StateRange> {
    let states = [Available, Available, Available, Archiving, Acknowledged, Archived];
    let length = prop_oneof![20 => 0..3i64, 1 => 0..60i64];
    (0..150i64, length, 0..6usize, 0..3i16, 0..2i64).prop_map(
        move |(first, n, state, count, due_ms)| StateRange {
            delivery_count: count,
            due_ms,
            ..range(first, first + n, states[state])
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn no_progress_is_lost_to_late_writes_checkpoints_or_restarts(
        steps in prop::collection::vec(
            (0..2i32, -1..20i64, prop::collection::vec(any_range(), 0..7), 0..60u8),
            100,
        ),
    ) {
        let mut rig = rig();
        ask(&mut rig, 1, init(1, 0)).unwrap();
        let mut models = [(0, BTreeMap::new()), (0, BTreeMap::new())];
        for (partition, start, ranges, fault) in steps {
            let model = &mut models[partition as usize];
            if fault < 2 {
                if fault == 0 {
                    ask(&mut rig, partition, Operation::Delete).unwrap();
                }
                ask(&mut rig, partition, init(-1, 0)).unwrap();
                *model = (0, BTreeMap::new());
            }
            ask(&mut rig, partition, write(-1, 0, start, &ranges)).unwrap();
            for (offset, state) in ranges.into_iter().flat_map(by_offset) {
                let known = model.1.entry(offset).or_insert(state);
                *known = state.max(*known);
            }
            model.0 = start.max(model.0);
            model.1 = model.1.split_off(&model.0);
            rig.advance(1_000);
            prune(&mut rig);
            if fault > 54 {
                rig.reload();
            }
            let Stored { summary, ranges } = ask(&mut rig, partition, read(0)).unwrap();
            let found: BTreeMap<_, _> = ranges.into_iter().flat_map(by_offset).collect();
            prop_assert_eq!(&(summary.start_offset.0, found), &*model);
        }
    }
}
