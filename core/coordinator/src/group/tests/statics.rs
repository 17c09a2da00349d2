//! Static members (KIP-345).

use super::*;

fn joining_as(instance: &str, member: &str) -> JoinGroupRequest {
    joining(member).with_group_instance_id(Some(text(instance)))
}

/// A stable group of the static members `x`, which leads, and `y`.
fn stable(harness: &mut Harness) -> (String, String) {
    let (wx, wy) = (harness.join(joining_as("x", "")), harness.join(joining_as("y", "")));
    harness.advance(6_000);
    let (x, y) = (harness.joined(wx).unwrap(), harness.joined(wy).unwrap());
    assert_eq!(x.leader, x.member_id);
    let (x, y) = (x.member_id.to_string(), y.member_id.to_string());
    harness.sync(&y, 1, &[]);
    harness.sync(&x, 1, &[(&x, "X"), (&y, "Y")]);
    assert_eq!(harness.state(), GroupState::Stable);
    (x, y)
}

#[test]
fn a_static_member_gets_in_without_an_id() {
    let mut harness = Harness::new();
    let (x, _) = stable(&mut harness);
    assert!(x.starts_with("x-"));
}

#[test]
fn a_restarted_follower_gets_its_assignment_back_without_a_rebalance() {
    let mut harness = Harness::new();
    let (x, y) = stable(&mut harness);
    let records = harness.records().len();
    let waiter = harness.join(joining_as("y", ""));
    let response = harness.joined(waiter).unwrap();
    assert_eq!((response.error_code, response.generation_id), (0, 1));
    assert!(response.members.is_empty() && !response.skip_assignment);
    assert_eq!(response.leader, text(&x));
    let new = response.member_id.to_string();
    assert_ne!(new, y);
    assert_eq!(harness.records().len(), records + 1, "the new id is stored");
    let synced = harness.sync(&new, 1, &[]);
    assert_eq!(harness.synced(synced).unwrap().assignment, Bytes::from("Y"));
    assert_eq!(harness.heartbeat(&new, 1), 0);
    let request = HeartbeatRequest::default()
        .with_group_id(text(GROUP).into())
        .with_member_id(text(&y))
        .with_group_instance_id(Some(text("y")))
        .with_generation_id(1);
    let waiter = harness.call("c", Request::Heartbeat(request));
    let Response::Heartbeat(response) = &harness.responses[&waiter] else { panic!() };
    assert_eq!(response.error_code, ResponseError::FencedInstanceId.code());
}

#[test]
fn a_restarted_leader_is_told_to_skip_the_assignment() {
    let mut harness = Harness::new();
    stable(&mut harness);
    let waiter = harness.join(joining_as("x", ""));
    let response = harness.joined(waiter).unwrap();
    assert!(response.skip_assignment);
    assert_eq!(response.members.len(), 2);
    assert_eq!(response.leader, response.member_id);
}

#[test]
fn a_restarted_leader_that_cannot_skip_gets_the_old_leader_id() {
    let mut harness = Harness::new();
    let (x, _) = stable(&mut harness);
    harness.version = 8;
    let waiter = harness.join(joining_as("x", ""));
    let response = harness.joined(waiter).unwrap();
    assert!(!response.skip_assignment && response.members.is_empty());
    assert_eq!(response.leader, text(&x));
}

#[test]
fn a_pending_request_of_the_old_member_id_is_fenced() {
    let mut harness = Harness::new();
    let (x, _) = stable(&mut harness);
    let parked = harness.join(joining_as("x", &x));
    assert!(harness.joined(parked).is_none());
    harness.join(joining_as("x", ""));
    let code = ResponseError::FencedInstanceId.code();
    assert_eq!(harness.joined(parked).unwrap().error_code, code);
    let fenced = harness.join(joining_as("x", &x));
    assert_eq!(harness.joined(fenced).unwrap().error_code, code);
}

#[test]
fn a_failed_append_restores_the_old_member_id() {
    let mut harness = Harness::new();
    let (_, y) = stable(&mut harness);
    harness.hold = true;
    let waiter = harness.join(joining_as("y", ""));
    assert!(harness.joined(waiter).is_none());
    harness.finish_append(Err(ResponseError::NotEnoughReplicas));
    let code = ResponseError::CoordinatorNotAvailable.code();
    assert_eq!(harness.joined(waiter).unwrap().error_code, code);
    harness.hold = false;
    let synced = harness.sync(&y, 1, &[]);
    assert_eq!(harness.synced(synced).unwrap().assignment, Bytes::from("Y"));
}

#[test]
fn a_static_member_stays_through_a_rebalance_it_misses_until_its_session_ends() {
    let mut harness = Harness::new();
    harness.machine_mut().settings.max_session_timeout_ms = 1_000_000;
    let long = |instance: &str| joining_as(instance, "").with_session_timeout_ms(500_000);
    let (wx, wy) = (harness.join(long("x")), harness.join(long("y")));
    harness.advance(6_000);
    let x = harness.joined(wx).unwrap().member_id.to_string();
    let y = harness.joined(wy).unwrap().member_id.to_string();
    harness.sync(&x, 1, &[(&x, "X"), (&y, "Y")]);
    harness.sync(&y, 1, &[]);
    let wx = harness.join(long("x").with_member_id(text(&x)));
    harness.advance(60_000);
    let response = harness.joined(wx).unwrap();
    assert_eq!(response.members.len(), 2, "y is still a member");
}

#[test]
fn an_administrator_removes_static_members_by_name() {
    let mut harness = Harness::new();
    stable(&mut harness);
    let response = harness.leave(&[("", Some("x")), ("", Some("z"))]);
    let codes: Vec<i16> = response.members.iter().map(|member| member.error_code).collect();
    assert_eq!(codes, [0, ResponseError::UnknownMemberId.code()]);
    assert_eq!(harness.state(), GroupState::PreparingRebalance);
}

#[test]
fn a_slow_commit_does_not_fence_a_member_that_restarted_during_a_rebalance() {
    let mut harness = Harness::new();
    let (x, _) = stable(&mut harness);
    harness.join(joining_as("x", &x));
    harness.hold = true;
    let commit = harness.call("c", Request::Commit(committing("other", "", -1, "t", 1)));
    let waiter = harness.join(joining_as("y", ""));
    let y = harness.joined(waiter).unwrap().member_id.to_string();
    harness.stall_append();
    assert_eq!(harness.commit_code(commit), Some(ResponseError::CoordinatorNotAvailable.code()));
    harness.advance(30_000);
    (harness.hold, harness.high_watermark) = (false, None);
    harness.advance(1_000);
    harness.sync(&x, 2, &[(&y, "Y")]);
    let waiter = harness.sync(&y, 2, &[]);
    assert_eq!(harness.synced(waiter).unwrap().assignment, Bytes::from("Y"));
    assert_eq!(harness.reloads, 0);
}

#[test]
fn a_replacement_waits_for_its_slow_commit() {
    let mut harness = Harness::new();
    stable(&mut harness);
    harness.hold = true;
    let waiter = harness.join(joining_as("y", ""));
    harness.stall_append();
    harness.high_watermark = None;
    harness.advance(100);
    let y = harness.joined(waiter).unwrap().member_id;
    assert_eq!((harness.heartbeat(&y, 1), harness.reloaded().heartbeat(&y, 1)), (0, 0));
}
