//! Tests of times in which the coordinator hears nobody: a process pause, or refused calls.

use super::*;

#[test]
fn members_waiting_in_a_rebalance_do_not_expire() {
    let mut harness = Harness::new();
    let dead = harness.stable_one();
    let honest: Vec<(String, Waiter)> = (0..3).map(|_| harness.enter()).collect();
    assert_eq!(harness.state(), GroupState::PreparingRebalance);
    // Both the dead member's session timeout and the rebalance timeout have expired.
    harness.jump(70_000);
    let generation = 2;
    for (member, waiter) in &honest {
        let response = harness.joined(*waiter).expect("joined");
        assert_eq!((response.error_code, response.generation_id), (0, generation));
        assert_eq!(harness.heartbeat(member, generation), 0);
    }
    assert_eq!(harness.heartbeat(&dead, 1), ResponseError::UnknownMemberId.code());
    assert_eq!(harness.machine().groups[GROUP].members.len(), 3);
}

#[test]
fn sessions_start_afresh_after_calls_were_refused() {
    for refused_ms in [9_000, 100_000] {
        let mut harness = Harness::new();
        let (alive, dead) = harness.stable_two();
        harness.refuse_for(refused_ms);
        harness.advance(9_000);
        assert_eq!(harness.heartbeat(&alive, 1), 0);
        harness.advance(2_000);
        assert_eq!(harness.heartbeat(&dead, 1), ResponseError::UnknownMemberId.code());
    }
}

#[test]
fn a_rebalance_waits_for_members_whose_calls_are_refused() {
    let mut harness = Harness::new();
    let first = harness.stable_one();
    harness.enter();
    harness.refuse_for(100_000);
    harness.advance(5_000);
    let waiter = harness.join(joining(&first));
    assert_eq!(harness.joined(waiter).unwrap().members.len(), 2);
    harness.refuse_for(100_000);
    harness.advance(5_000);
    let waiter = harness.sync(&first, 2, &[]);
    assert_eq!(harness.synced(waiter).unwrap().error_code, 0);
}
