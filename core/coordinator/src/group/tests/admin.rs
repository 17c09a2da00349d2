//! Tests of describing, listing and deleting groups.

use super::*;

fn describe(
    harness: &mut Harness,
    group: &str,
) -> kafka_protocol::messages::describe_groups_response::DescribedGroup {
    let waiter = harness.call("c", Request::Describe(Arc::from(group)));
    let Response::Describe(response) = &harness.responses[&waiter] else { panic!() };
    response.clone()
}

fn list(harness: &mut Harness, states: &[&str], types: &[&str]) -> Vec<(String, String)> {
    let wire = |names: &[&str]| names.iter().map(|name| text(name)).collect::<Vec<_>>();
    let request = Request::list(&wire(states), &wire(types));
    let waiter = harness.call("c", request);
    let Response::List(Ok(listed)) = &harness.responses[&waiter] else { panic!() };
    listed.iter().map(|g| (g.group_id.to_string(), g.group_state.to_string())).collect()
}

fn delete(harness: &mut Harness, group: &str) -> Waiter {
    harness.call("c", Request::Delete(Arc::from(group)))
}

#[test]
fn an_unknown_group_is_dead() {
    let mut harness = Harness::new();
    harness.version = 5;
    let response = describe(&mut harness, "x");
    assert_eq!((response.error_code, &*response.group_state), (0, "Dead"));
    harness.version = 6;
    let response = describe(&mut harness, "x");
    assert_eq!(response.error_code, ResponseError::GroupIdNotFound.code());
    assert_eq!(response.error_message, Some(text("Group x not found.")));
}

#[test]
fn only_a_stable_group_shows_its_protocol() {
    let mut harness = Harness::new();
    let a = harness.stable_one();
    let response = describe(&mut harness, GROUP);
    assert_eq!(&*response.group_state, "Stable");
    assert_eq!((&*response.protocol_type, &*response.protocol_data), ("consumer", "range"));
    let member = &response.members[0];
    assert_eq!((&*member.member_id, &*member.client_id), (&*a, "c"));
    assert_eq!(&*member.client_host, "/127.0.0.1");
    assert_eq!(member.member_assignment, Bytes::from("all"));
    assert_eq!(member.member_metadata, subscription(&["t"]));
    harness.enter();
    let response = describe(&mut harness, GROUP);
    assert_eq!(&*response.group_state, "PreparingRebalance");
    assert_eq!(&*response.protocol_data, "");
    assert!(response.members[0].member_assignment.is_empty());
}

#[test]
fn lists_are_filtered_by_state_and_type() {
    let mut harness = Harness::new();
    harness.stable_one();
    harness.call("c", Request::Commit(committing("simple", "", -1, "t", 1)));
    let stable = (GROUP.to_owned(), "Stable".to_owned());
    let empty = ("simple".to_owned(), "Empty".to_owned());
    assert_eq!(list(&mut harness, &[], &[]), [stable.clone(), empty.clone()]);
    assert_eq!(list(&mut harness, &["sTABLE"], &[]), [stable]);
    assert_eq!(list(&mut harness, &["Empty"], &["Classic"]), [empty]);
    assert_eq!(list(&mut harness, &["NoSuch"], &[]), []);
    assert_eq!(list(&mut harness, &[], &["consumer"]), []);
}

#[test]
fn only_empty_groups_are_deleted() {
    let mut harness = Harness::new();
    let waiter = delete(&mut harness, "x");
    let missing = Response::Delete(Err(ResponseError::GroupIdNotFound));
    assert_eq!(harness.responses[&waiter], missing);
    let a = harness.stable_one();
    harness.commit(&a, 1, "t", 1);
    let waiter = delete(&mut harness, GROUP);
    assert_eq!(harness.responses[&waiter], Response::Delete(Err(ResponseError::NonEmptyGroup)));
    harness.leave(&[(&a, None)]);
    let waiter = delete(&mut harness, GROUP);
    assert_eq!(harness.responses[&waiter], Response::Delete(Ok(())));
    assert_eq!(harness.state(), GroupState::Dead);
    assert_eq!(harness.fetch_all(false).unwrap(), []);
    let tombstones =
        harness.records().into_iter().rev().take_while(|record| record.value.is_none());
    assert_eq!(tombstones.count(), 2, "one for the offset, one for the group");
}

#[test]
fn a_deletion_waits_for_commits_and_joins_wait_for_the_deletion() {
    let mut harness = Harness::new();
    harness.commit("", -1, "t", 1);
    harness.hold = true;
    let commit = harness.commit("", -1, "u", 2);
    let deletion = delete(&mut harness, GROUP);
    let join = harness.join(joining(""));
    assert!(harness.joined(join).is_none());
    harness.finish_append(Ok(()));
    assert_eq!(harness.commit_code(commit), Some(0));
    assert!(harness.joined(join).is_none());
    harness.hold = false;
    harness.finish_append(Ok(()));
    assert_eq!(harness.responses[&deletion], Response::Delete(Ok(())));
    let code = ResponseError::MemberIdRequired.code();
    assert_eq!(harness.joined(join).unwrap().error_code, code, "in a new group");
    assert_eq!(harness.fetch_all(true).unwrap(), []);
}

#[test]
fn a_long_filter_is_reduced_to_the_names_that_can_match() {
    let mut filter: Vec<_> = (0..10_000).map(|index| text(&index.to_string())).collect();
    filter.extend([text("STABLE"), text("stable")]);
    let Request::List { states, types } = Request::list(&filter, &filter) else { panic!() };
    assert_eq!(states, ["Stable", "0"]);
    assert_eq!(types, ["0"]);
}
