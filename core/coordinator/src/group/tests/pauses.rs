//! Tests of a process pause, after which many deadlines are due at once.

use super::*;

#[test]
fn members_that_wait_for_each_other_stay() {
    let mut bench = Bench::new();
    let dead = bench.stable_one();
    let honest: Vec<(String, Waiter)> = (0..3).map(|_| bench.enter()).collect();
    assert_eq!(bench.state(), GroupState::PreparingRebalance);
    // Both the dead member's session timeout and the rebalance timeout have expired.
    bench.now = bench.now.plus_ms(70_000);
    let mut out = Outputs::new();
    bench.machine.on_time(bench.now, &mut out);
    bench.run(out);
    let generation = 2;
    for (member, waiter) in &honest {
        let answer = bench.joined(*waiter).expect("joined");
        assert_eq!((answer.error_code, answer.generation_id), (0, generation));
        assert_eq!(bench.heartbeat(member, generation), 0);
    }
    assert_eq!(bench.heartbeat(&dead, 1), ResponseError::UnknownMemberId.code());
    assert_eq!(bench.machine.groups[GROUP].members.len(), 3);
}
