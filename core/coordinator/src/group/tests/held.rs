//! Tests that member memory is limited, and released when members leave.

use super::*;

#[test]
fn members_that_never_come_back_are_waited_for_in_numbers() {
    let mut bench = Bench::new();
    let name = "n".repeat(30_000);
    let mut first = None;
    for n in 0..12_000 {
        let request = joining("").with_group_id(text(&format!("g{n}")).into());
        let waiter = bench.call(&name, Request::Join(request.with_session_timeout_ms(1_800_000)));
        let answer = bench.joined(waiter).unwrap();
        assert_eq!(answer.error_code, ResponseError::MemberIdRequired.code());
        assert!(answer.member_id.len() < 300, "{}", answer.member_id.len());
        first.get_or_insert(answer.member_id);
    }
    let pending = bench.machine.groups.values().map(|group| group.pending_join.len());
    assert_eq!(pending.sum::<usize>(), 10_000);
    assert_eq!(bench.machine.groups.len(), 10_000, "empty groups are removed too");
    // An evicted pending member must start over.
    let id = first.unwrap();
    let late = bench.join(joining(&id).with_group_id(text("g0").into()));
    let code = ResponseError::UnknownMemberId.code();
    assert_eq!(bench.joined(late).unwrap().error_code, code);
}

#[test]
fn refused_joins_leave_groups_as_in_kafka_but_not_without_end() {
    let mut bench = Bench::new();
    for n in 0..12_000 {
        let request = joining("").with_group_id(text(&format!("g{n}")).into());
        let waiter = bench.join(request.with_protocols(Vec::new()));
        let code = ResponseError::InconsistentGroupProtocol.code();
        assert_eq!(bench.joined(waiter).unwrap().error_code, code);
    }
    assert_eq!(bench.machine.groups.len(), 10_000);
}

#[test]
fn large_members_do_not_keep_small_ones_out() {
    let mut bench = Bench::new();
    bench.version = 3;
    let large = |group: usize| {
        let mut request = joining("").with_group_id(text(&format!("g{group}")).into());
        request.protocols[0].metadata = Bytes::from(vec![0; 30 << 20]);
        request
    };
    let mut refused = 0;
    for group in 0..12 {
        let waiter = bench.join(large(group));
        let full = ResponseError::GroupMaxSizeReached.code();
        refused += usize::from(bench.joined(waiter).is_some_and(|j| j.error_code == full));
    }
    assert_eq!(refused, 4, "256 MiB hold eight of 30 MiB");
    let small = bench.join(joining(""));
    assert!(bench.joined(small).is_none(), "the small member is admitted");
    // The memory is released when the sessions expire.
    bench.pass(700_000);
    let waiter = bench.join(large(99));
    assert!(bench.joined(waiter).is_none());
}

#[test]
fn a_strategy_that_is_named_twice_counts_once() {
    let mut bench = Bench::new();
    bench.version = 3;
    let twice = vec![protocol("range", &["t"]), protocol("range", &["t"])];
    let careless = bench.join(joining("").with_protocols(twice));
    let honest = bench.join(joining(""));
    bench.pass(6_000);
    for waiter in [careless, honest] {
        assert_eq!(bench.joined(waiter).expect("joined").error_code, 0);
    }
}
