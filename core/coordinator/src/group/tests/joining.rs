//! Tests of JoinGroup: member ids, the initial delay, protocol selection, group size, sessions.

use super::*;

#[test]
fn a_group_forms_after_the_initial_delay() {
    let mut harness = Harness::new();
    let (id, waiter) = harness.enter();
    assert!(id.starts_with("c-"));
    assert!(harness.joined(waiter).is_none());
    harness.advance(2_999);
    assert!(harness.joined(waiter).is_none());
    harness.advance(1);
    let response = harness.joined(waiter).unwrap();
    assert_eq!((response.error_code, response.generation_id), (0, 1));
    assert_eq!(response.leader, response.member_id);
    assert_eq!(response.protocol_name, Some(text("range")));
    assert_eq!(response.protocol_type, Some(text("consumer")));
    assert_eq!(response.members.len(), 1);
    assert_eq!(harness.state(), GroupState::CompletingRebalance);
}

#[test]
fn the_initial_delay_is_extended_by_joins_up_to_the_rebalance_timeout() {
    let mut harness = Harness::new();
    let mut first = joining("");
    first.rebalance_timeout_ms = 8_000;
    harness.version = 3;
    let wa = harness.join(first.clone());
    harness.advance(2_000);
    let wb = harness.join(first.clone());
    harness.advance(2_000);
    let wc = harness.join(first.clone());
    assert!(harness.joined(wa).is_none());
    harness.advance(3_999);
    assert!(harness.joined(wa).is_none(), "8 s have not passed");
    harness.join(first);
    harness.advance(1);
    assert!(harness.joined(wa).is_some(), "not beyond the rebalance timeout");
    assert_eq!(harness.joined(wa).unwrap().generation_id, 1);
    assert!(harness.joined(wb).is_some() && harness.joined(wc).is_some());
}

#[test]
fn without_an_initial_delay_the_first_member_gets_in_at_once() {
    let settings = GroupSettings { initial_rebalance_delay_ms: 0, ..GroupSettings::default() };
    let mut harness = Harness::with(settings);
    let (_, waiter) = harness.enter();
    harness.advance(0);
    assert_eq!(harness.joined(waiter).unwrap().generation_id, 1);
}

#[test]
fn a_pending_member_joins_after_the_last_member_has_left() {
    let mut harness = Harness::new();
    let last = harness.stable_one();
    let waiter = harness.join(joining(""));
    let pending = harness.joined(waiter).unwrap().member_id;
    harness.leave(&[(&last, None)]);
    assert_eq!(harness.state(), GroupState::PreparingRebalance);
    let waiter = harness.join(joining(&pending));
    assert_eq!(harness.joined(waiter).unwrap().error_code, 0);
}

#[test]
fn before_version_4_a_member_needs_no_id() {
    let mut harness = Harness::new();
    harness.version = 3;
    let waiter = harness.join(joining(""));
    harness.advance(3_000);
    assert_eq!(harness.joined(waiter).unwrap().error_code, 0);
}

#[test]
fn refusals() {
    let mut harness = Harness::new();
    let mut code = |request: JoinGroupRequest| {
        let waiter = harness.join(request);
        harness.joined(waiter).map(|response| response.error_code)
    };
    let mut no_group = joining("");
    no_group.group_id = text("").into();
    assert_eq!(code(no_group), Some(ResponseError::InvalidGroupId.code()));
    for session in [5_999, 1_800_001] {
        let mut request = joining("");
        request.session_timeout_ms = session;
        assert_eq!(code(request), Some(ResponseError::InvalidSessionTimeout.code()));
    }
    assert_eq!(code(joining("who")), Some(ResponseError::UnknownMemberId.code()));
    let mut none = joining("");
    none.protocols.clear();
    assert_eq!(code(none), Some(ResponseError::InconsistentGroupProtocol.code()));
}

#[test]
fn members_must_agree_on_type_and_protocol() {
    let mut harness = Harness::new();
    harness.stable_one();
    let mut other_type = joining("");
    other_type.protocol_type = text("connect");
    let mut other_protocol = joining("");
    other_protocol.protocols = vec![protocol("sticky", &["t"])];
    for request in [other_type, other_protocol] {
        let waiter = harness.join(request);
        let code = ResponseError::InconsistentGroupProtocol.code();
        assert_eq!(harness.joined(waiter).unwrap().error_code, code);
    }
}

#[test]
fn the_protocol_that_most_members_prefer_wins() {
    let mut harness = Harness::new();
    harness.version = 3;
    let prefer = |first: &str, second: &str| {
        joining("").with_protocols(vec![protocol(first, &["t"]), protocol(second, &["t"])])
    };
    let waiter = harness.join(prefer("range", "sticky"));
    harness.join(prefer("sticky", "range"));
    harness.join(prefer("sticky", "range"));
    harness.advance(60_000);
    assert_eq!(harness.joined(waiter).unwrap().protocol_name, Some(text("sticky")));
}

#[test]
fn a_full_group_rejects_members() {
    let settings = GroupSettings { max_size: 2, ..GroupSettings::default() };
    let mut harness = Harness::with(settings);
    harness.stable_two();
    let waiter = harness.join(joining(""));
    let code = ResponseError::GroupMaxSizeReached.code();
    assert_eq!(harness.joined(waiter).unwrap().error_code, code);
}

#[test]
fn a_new_member_makes_the_others_rejoin() {
    let mut harness = Harness::new();
    let a = harness.stable_one();
    let (b, wb) = harness.enter();
    assert_eq!(harness.state(), GroupState::PreparingRebalance);
    assert_eq!(harness.heartbeat(&a, 1), ResponseError::RebalanceInProgress.code());
    let wa = harness.join(joining(&a));
    let (ja, jb) = (harness.joined(wa).unwrap(), harness.joined(wb).unwrap());
    assert_eq!((ja.generation_id, jb.generation_id), (2, 2));
    assert_eq!(ja.leader, text(&a), "the leader stays");
    assert_eq!((ja.members.len(), jb.members.len()), (2, 0));
    assert_eq!(jb.member_id, text(&b));
}

#[test]
fn members_that_do_not_rejoin_in_time_are_removed() {
    let mut harness = Harness::new();
    let (a, b) = harness.stable_two();
    let wa = harness.join(joining(&a));
    assert!(harness.joined(wa).is_none());
    for _ in 0..11 {
        harness.advance(5_000);
        assert_eq!(harness.heartbeat(&b, 1), ResponseError::RebalanceInProgress.code());
    }
    harness.advance(5_000);
    let response = harness.joined(wa).expect("the rebalance timeout expired");
    assert_eq!((response.generation_id, response.members.len()), (2, 1));
    assert_eq!(harness.heartbeat(&b, 1), ResponseError::UnknownMemberId.code());
}

#[test]
fn a_member_is_removed_after_its_session_timeout() {
    let mut harness = Harness::new();
    let a = harness.stable_one();
    harness.advance(9_999);
    assert_eq!(harness.heartbeat(&a, 1), 0);
    harness.advance(9_999);
    assert_eq!(harness.heartbeat(&a, 1), 0);
    harness.advance(10_000);
    assert_eq!(harness.state(), GroupState::Empty);
    assert_eq!(harness.heartbeat(&a, 1), ResponseError::UnknownMemberId.code());
}

#[test]
fn an_id_that_is_never_used_expires() {
    let mut harness = Harness::new();
    let a = harness.stable_one();
    harness.join(joining(""));
    let wa = harness.join(joining(&a));
    assert!(harness.joined(wa).is_none(), "a pending member is waited for");
    harness.advance(10_000);
    assert_eq!(harness.joined(wa).unwrap().generation_id, 2);
}

#[test]
fn a_join_can_be_retried_after_a_lost_response() {
    let mut harness = Harness::new();
    let (id, _) = harness.enter();
    harness.advance(3_000);
    let again = harness.join(joining(&id));
    let response = harness.joined(again).unwrap();
    assert_eq!((response.error_code, response.generation_id), (0, 1));
    assert_eq!(response.members.len(), 1);
}

#[test]
fn a_repeated_join_replaces_the_pending_one() {
    let mut harness = Harness::new();
    let (id, first) = harness.enter();
    let second = harness.join(joining(&id));
    let code = ResponseError::RebalanceInProgress.code();
    assert_eq!(harness.joined(first).unwrap().error_code, code);
    harness.advance(3_000);
    assert_eq!(harness.joined(second).unwrap().error_code, 0);
}

#[test]
fn a_follower_that_joins_unchanged_keeps_the_generation_and_a_leader_does_not() {
    let mut harness = Harness::new();
    let (a, b) = harness.stable_two();
    let wb = harness.join(joining(&b));
    assert_eq!(harness.joined(wb).unwrap().generation_id, 1);
    let wa = harness.join(joining(&a));
    assert!(harness.joined(wa).is_none());
    assert_eq!(harness.state(), GroupState::PreparingRebalance);
}

#[test]
fn leaving() {
    let mut harness = Harness::new();
    let (a, b) = harness.stable_two();
    let response = harness.leave(&[(&b, None), ("nobody", None)]);
    let codes: Vec<i16> = response.members.iter().map(|member| member.error_code).collect();
    assert_eq!(codes, [0, ResponseError::UnknownMemberId.code()]);
    assert_eq!(harness.state(), GroupState::PreparingRebalance);
    let wa = harness.join(joining(&a));
    assert_eq!(harness.joined(wa).unwrap().generation_id, 2);
    harness.leave(&[(&a, None)]);
    assert_eq!(harness.state(), GroupState::Empty);
}
