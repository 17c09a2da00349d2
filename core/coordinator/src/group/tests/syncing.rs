//! Tests of the sync phase.

use super::*;

#[test]
fn followers_wait_for_the_leader_and_everybody_for_the_log() {
    let mut harness = Harness::new();
    let (a, wa) = harness.enter();
    let (b, _) = harness.enter();
    harness.advance(6_000);
    assert!(harness.joined(wa).is_some());
    harness.hold = true;
    let sb = harness.sync(&b, 1, &[]);
    let sa = harness.sync(&a, 1, &[(&a, "A"), (&b, "B")]);
    assert!(harness.synced(sa).is_none() && harness.synced(sb).is_none());
    assert_eq!(harness.state(), GroupState::CompletingRebalance);
    harness.finish_append(Ok(()));
    assert_eq!(harness.synced(sb).unwrap().assignment, Bytes::from("B"));
    assert_eq!(harness.synced(sa).unwrap().assignment, Bytes::from("A"));
    assert_eq!(harness.state(), GroupState::Stable);
    let again = harness.sync(&b, 1, &[]);
    assert_eq!(harness.synced(again).unwrap().assignment, Bytes::from("B"));
}

#[test]
fn refusals() {
    let mut harness = Harness::new();
    let none = harness.sync("a", 1, &[]);
    let unknown = ResponseError::UnknownMemberId.code();
    assert_eq!(harness.synced(none).unwrap().error_code, unknown);
    let a = harness.stable_one();
    let stale = harness.sync(&a, 0, &[]);
    let code = harness.synced(stale).unwrap().error_code;
    assert_eq!(code, ResponseError::IllegalGeneration.code());
    let other = harness.sync("other", 1, &[]);
    assert_eq!(harness.synced(other).unwrap().error_code, unknown);
    let base = SyncGroupRequest::default()
        .with_group_id(text(GROUP).into())
        .with_member_id(text(&a))
        .with_generation_id(1);
    let inconsistent = ResponseError::InconsistentGroupProtocol.code();
    for (kind, name) in
        [(None, Some("range")), (Some("x"), Some("range")), (Some("consumer"), Some("x"))]
    {
        let request =
            base.clone().with_protocol_type(kind.map(text)).with_protocol_name(name.map(text));
        let waiter = harness.call("c", Request::Sync(request));
        assert_eq!(harness.synced(waiter).unwrap().error_code, inconsistent);
    }
    harness.version = 4;
    let waiter = harness.call("c", Request::Sync(base));
    assert_eq!(harness.synced(waiter).unwrap().error_code, 0);
}

#[test]
fn a_new_member_aborts_pending_syncs() {
    let mut harness = Harness::new();
    let (a, _) = harness.enter();
    let (b, _) = harness.enter();
    harness.advance(6_000);
    let sb = harness.sync(&b, 1, &[]);
    harness.enter();
    let code = ResponseError::RebalanceInProgress.code();
    assert_eq!(harness.synced(sb).unwrap().error_code, code);
    let sa = harness.sync(&a, 1, &[]);
    assert_eq!(harness.synced(sa).unwrap().error_code, code);
}

#[test]
fn members_that_never_sync_are_removed_after_the_rebalance_timeout() {
    let mut harness = Harness::new();
    let (a, _) = harness.enter();
    let (b, _) = harness.enter();
    harness.advance(6_000);
    let sa = harness.sync(&a, 1, &[(&a, "A"), (&b, "B")]);
    assert!(harness.synced(sa).is_some());
    for _ in 0..12 {
        harness.advance(5_000);
        harness.heartbeat(&a, 1);
        harness.heartbeat(&b, 1);
    }
    assert_eq!(harness.heartbeat(&b, 1), ResponseError::UnknownMemberId.code());
    assert_eq!(harness.heartbeat(&a, 1), ResponseError::RebalanceInProgress.code());
}

#[test]
fn a_parked_member_needs_no_heartbeats() {
    let mut harness = Harness::new();
    let (a, _) = harness.enter();
    let (b, _) = harness.enter();
    harness.advance(6_000);
    let sb = harness.sync(&b, 1, &[]);
    for _ in 0..5 {
        harness.advance(9_000);
        assert_eq!(harness.heartbeat(&a, 1), 0);
    }
    harness.sync(&a, 1, &[(&a, "A"), (&b, "B")]);
    assert_eq!(harness.synced(sb).unwrap().assignment, Bytes::from("B"));
    harness.advance(9_999);
    assert_eq!(harness.heartbeat(&b, 1), 0);
}
