//! Tests that groups and their offsets stay within the broker's memory budget.

use kafka_protocol::messages::ConsumerGroupHeartbeatRequest;

use super::*;

/// `POLICY_VIOLATION`
const REFUSED: i16 = 44;

fn commit(harness: &mut Harness, group: &str, topic: &str) -> Option<i16> {
    let waiter = harness.call("c", Request::Commit(committing(group, "", -1, topic, 1)));
    harness.commit_code(waiter)
}

/// A coordinator whose budget the group `old` has used up.
fn full() -> Harness {
    let mut harness = Harness::new();
    harness.machine_mut().offset_memory = OffsetMemory::at_most(2_000);
    assert_eq!(commit(&mut harness, "old", "t"), Some(0));
    harness
}

#[test]
fn beyond_the_budget_no_request_creates_a_group() {
    let mut harness = full();
    assert_eq!(commit(&mut harness, GROUP, "t"), Some(REFUSED));
    let waiter = harness.join(joining(""));
    assert_eq!(harness.joined(waiter).unwrap().error_code, REFUSED);
    let beat = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text(GROUP).into())
        .with_member_id(text("m"))
        .with_rebalance_timeout_ms(1_000)
        .with_subscribed_topic_names(Some(vec![text("t").into()]))
        .with_topic_partitions(Some(Vec::new()));
    let waiter = harness.call("c", Request::ConsumerHeartbeat(beat.into(), None));
    let Response::ConsumerHeartbeat(response) = &harness.responses[&waiter] else { panic!() };
    assert_eq!(response.error_code, REFUSED);
    assert!(response.error_message.as_ref().unwrap().contains("no memory for another group"));
    assert_eq!(harness.state(), GroupState::Dead);
}

#[test]
fn beyond_the_budget_existing_groups_and_the_brokers_own_go_on() {
    let mut harness = full();
    assert_eq!(commit(&mut harness, "old", "another-topic"), Some(0));
    for group in ["old", "__connect"] {
        let waiter = harness.join(joining("").with_group_id(text(group).into()));
        let code = harness.joined(waiter).unwrap().error_code;
        assert_eq!(code, ResponseError::MemberIdRequired.code());
    }
}

#[test]
fn deleting_a_group_makes_room_for_another() {
    let mut harness = full();
    harness.call("c", Request::Delete("old".into()));
    assert_eq!(harness.machine().offset_memory.used(), 0);
    assert_eq!(commit(&mut harness, GROUP, "t"), Some(0));
}

#[test]
fn a_log_beyond_the_budget_is_loaded_whole_and_counts_for_all_coordinators() {
    let mut earlier = Harness::new();
    for group in ["a", "b", GROUP] {
        commit(&mut earlier, group, "t");
    }
    let budget = OffsetMemory::at_most(2_000);
    let start = || {
        let budget = budget.clone();
        let machine = move || {
            GroupCoordinator::new(GroupSettings::default()).with_offset_memory(budget.clone())
        };
        Harness { driver: Driver::with(RuntimeSettings::default(), machine), ..Harness::new() }
    };
    let (mut loaded, mut other) = (start(), start());
    loaded.log.clone_from(&earlier.log);
    loaded.reload();
    assert_eq!(budget.used(), earlier.machine().offset_memory.used());
    assert_eq!(commit(&mut loaded, GROUP, "t"), Some(0));
    assert_eq!(commit(&mut other, "new", "t"), Some(REFUSED));
    drop(loaded);
    assert_eq!(commit(&mut other, "new", "t"), Some(0));
}
