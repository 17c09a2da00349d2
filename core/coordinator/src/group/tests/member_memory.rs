//! Tests that member memory is limited, and released when members leave.

use super::*;

#[test]
fn pending_members_are_bounded() {
    let mut harness = Harness::new();
    let name = "n".repeat(30_000);
    let mut first = None;
    for n in 0..12_000 {
        let request = joining("").with_group_id(text(&format!("g{n}")).into());
        let waiter = harness.call(&name, Request::Join(request.with_session_timeout_ms(1_800_000)));
        let response = harness.joined(waiter).unwrap();
        assert_eq!(response.error_code, ResponseError::MemberIdRequired.code());
        assert!(response.member_id.len() < 300, "{}", response.member_id.len());
        first.get_or_insert(response.member_id);
    }
    let pending = harness.machine().groups.values().map(|group| group.pending_join.len());
    assert_eq!(pending.sum::<usize>(), 10_000);
    assert_eq!(harness.machine().groups.len(), 10_000, "empty groups are removed too");
    // The first pending member was evicted, so its assigned id is no longer known.
    let id = first.unwrap();
    let late = harness.join(joining(&id).with_group_id(text("g0").into()));
    let code = ResponseError::UnknownMemberId.code();
    assert_eq!(harness.joined(late).unwrap().error_code, code);
}

#[test]
fn refused_joins_leave_groups_as_in_kafka_but_not_without_end() {
    let mut harness = Harness::new();
    for n in 0..12_000 {
        let request = joining("").with_group_id(text(&format!("g{n}")).into());
        let waiter = harness.join(request.with_protocols(Vec::new()));
        let code = ResponseError::InconsistentGroupProtocol.code();
        assert_eq!(harness.joined(waiter).unwrap().error_code, code);
    }
    assert_eq!(harness.machine().groups.len(), 10_000);
}

#[test]
fn large_members_do_not_starve_small_ones() {
    let mut harness = Harness::new();
    harness.version = 3;
    let large = |group: usize| {
        let mut request = joining("").with_group_id(text(&format!("g{group}")).into());
        request.protocols[0].metadata = Bytes::from(vec![0; 30 << 20]);
        request
    };
    let mut rejected = 0;
    for group in 0..12 {
        let waiter = harness.join(large(group));
        let full = ResponseError::GroupMaxSizeReached.code();
        rejected += usize::from(harness.joined(waiter).is_some_and(|j| j.error_code == full));
    }
    assert_eq!(rejected, 4, "256 MiB hold eight of 30 MiB");
    let small = harness.join(joining(""));
    assert!(harness.joined(small).is_none(), "the small member is admitted");
    // The memory is released when the sessions expire.
    harness.advance(700_000);
    let waiter = harness.join(large(99));
    assert!(harness.joined(waiter).is_none());
}

#[test]
fn a_strategy_that_is_named_twice_counts_once() {
    let mut harness = Harness::new();
    harness.version = 3;
    let twice = vec![protocol("range", &["t"]), protocol("range", &["t"])];
    let careless = harness.join(joining("").with_protocols(twice));
    let honest = harness.join(joining(""));
    harness.advance(6_000);
    for waiter in [careless, honest] {
        assert_eq!(harness.joined(waiter).expect("joined").error_code, 0);
    }
}
