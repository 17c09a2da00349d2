//! Tests of failed appends, and of a coordinator that is still loading.

use super::*;

#[test]
fn a_commit_that_is_not_in_the_log_did_not_happen() {
    let mut harness = Harness::new();
    harness.hold = true;
    for (failure, told) in [
        (ResponseError::NotEnoughReplicas, ResponseError::CoordinatorNotAvailable),
        (ResponseError::RequestTimedOut, ResponseError::CoordinatorNotAvailable),
        (ResponseError::NotLeaderOrFollower, ResponseError::NotCoordinator),
        (ResponseError::KafkaStorageError, ResponseError::NotCoordinator),
        (ResponseError::MessageTooLarge, ResponseError::UnknownServerError),
    ] {
        let waiter = harness.commit("", -1, "t", 1);
        harness.finish_append(Err(failure));
        assert_eq!(harness.commit_code(waiter), Some(told.code()));
    }
    assert_eq!(harness.fetch_all(false).unwrap(), []);
    assert_eq!(harness.state(), GroupState::Dead);
}

#[test]
fn an_unpersisted_assignment_is_not_returned() {
    let mut harness = Harness::new();
    let (a, _) = harness.enter();
    let (b, _) = harness.enter();
    harness.advance(6_000);
    harness.hold = true;
    let sb = harness.sync(&b, 1, &[]);
    let sa = harness.sync(&a, 1, &[(&a, "A"), (&b, "B")]);
    harness.finish_append(Err(ResponseError::RequestTimedOut));
    let code = ResponseError::CoordinatorNotAvailable.code();
    for waiter in [sa, sb] {
        let response = harness.synced(waiter).unwrap();
        assert_eq!(response.error_code, code);
        assert!(response.assignment.is_empty());
    }
    assert_eq!(harness.state(), GroupState::PreparingRebalance);
}

#[test]
fn a_deletion_that_fails_leaves_the_group() {
    let mut harness = Harness::new();
    harness.commit("", -1, "t", 1);
    harness.hold = true;
    let waiter = harness.call("c", Request::Delete(Arc::from(GROUP)));
    harness.finish_append(Err(ResponseError::NotEnoughReplicas));
    let rejected = Response::Delete(Err(ResponseError::CoordinatorNotAvailable));
    assert_eq!(harness.responses[&waiter], rejected);
    assert_eq!(harness.fetch_all(false).unwrap().len(), 1);
}

/// A coordinator that has not loaded its log yet.
fn loading() -> Harness {
    let mut harness = Harness::new();
    harness.restart_loading();
    harness
}

#[test]
fn calls_wait_for_the_log_to_be_read() {
    let mut harness = loading();
    let join = harness.join(joining(""));
    let first = harness.commit("", -1, "t", 1);
    let second = harness.commit("", -1, "t", 2);
    harness.advance(2_899);
    assert!(harness.responses.is_empty());
    harness.read_log();
    let code = ResponseError::MemberIdRequired.code();
    assert_eq!(harness.joined(join).unwrap().error_code, code);
    assert_eq!((harness.commit_code(first), harness.commit_code(second)), (Some(0), Some(0)));
    assert_eq!(harness.fetch_all(false).unwrap(), [("t".to_owned(), 0, 2)], "applied in order");
}

#[test]
fn a_slow_log_is_awaited_once() {
    let mut harness = loading();
    let code = ResponseError::CoordinatorLoadInProgress.code();
    let early = harness.join(joining(""));
    harness.advance(3_000);
    assert_eq!(harness.joined(early).unwrap().error_code, code);
    assert_eq!(harness.heartbeat("m", 1), code, "rejected at once");
    harness.read_log();
    assert_eq!(harness.heartbeat("m", 1), ResponseError::UnknownMemberId.code());
}

#[test]
fn requests_waiting_for_the_log_are_bounded() {
    let mut harness = loading();
    for _ in 0..10_000 {
        harness.commit("", -1, "t", 1);
    }
    assert!(harness.responses.is_empty());
    let one_more = harness.commit("", -1, "t", 1);
    let code = ResponseError::CoordinatorLoadInProgress.code();
    assert_eq!(harness.commit_code(one_more), Some(code));
}

#[test]
fn a_topic_deleted_while_the_log_is_read_is_forgotten() {
    let mut harness = Harness::new();
    harness.commit("", -1, "gone", 1);
    harness.commit("", -1, "kept", 2);
    harness.restart_loading();
    harness.delete_topic("gone");
    harness.read_log();
    assert_eq!(harness.fetch_all(false).unwrap(), [("kept".to_owned(), 0, 2)]);
}

#[test]
fn the_queue_is_bounded() {
    let mut harness = Harness::new();
    harness.hold = true;
    let mut rejected = 0;
    for at in 0..10_100 {
        let waiter = harness.commit("", -1, "t", at);
        rejected += usize::from(harness.commit_code(waiter).is_some());
    }
    assert!((90..=100).contains(&rejected), "{rejected}");
}

#[test]
fn a_commit_that_timed_out_but_is_in_the_log_is_not_forgotten() {
    let mut harness = Harness::new();
    let member = harness.stable_one();
    harness.hold = true;
    let waiter = harness.commit(&member, 1, "t", 1);
    harness.time_out_append(true);
    assert_eq!(harness.commit_code(waiter), Some(ResponseError::CoordinatorNotAvailable.code()));
    assert_eq!(harness.fetch_all(false), harness.reloaded().fetch_all(false));
    assert_eq!(harness.heartbeat(&member, 1), 0);
}

#[test]
fn no_stable_offset_is_read_past_a_slow_commit() {
    let mut harness = Harness::new();
    let member = harness.stable_one();
    harness.hold = true;
    harness.commit(&member, 1, "t", 1);
    let group = OffsetFetchRequestGroup::default().with_group_id(text(GROUP).into());
    let parked = harness.call("c", Request::Fetch { group, stable: true });
    harness.stall_append();
    let Response::Fetch(response) = &harness.responses[&parked] else { panic!("not a fetch") };
    assert_eq!(response.error_code, ResponseError::CoordinatorNotAvailable.code());
    assert_eq!(harness.heartbeat(&member, 1), 0);
    assert_eq!(harness.fetch_all(false), Some(Vec::new()));
    assert_eq!(harness.fetch_all(true), None);
    harness.high_watermark = None;
    harness.advance(100);
    assert_eq!(harness.fetch_all(true), Some(vec![("t".to_owned(), 0, 1)]));
}
