//! Tests of a process pause, after which many deadlines are due at once.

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
