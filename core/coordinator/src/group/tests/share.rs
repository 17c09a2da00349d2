//! Tests of share groups: membership, and the creation, reset and deletion of their state.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::ShareGroupHeartbeatRequest;
use ottla_wire::base::{Offset, TopicId};

use super::{GROUP, Harness, text};
use crate::group::{Effect, Event, Request, Response, ShareRequest, ShareResponse, TopicChange};
use crate::runtime::Waiter;
use crate::share_state::StateChange::{self, Create, Delete, Reset};

const BY_POLICY: StateChange = Create(Offset::NONE);
const FROM_START: StateChange = Create(Offset::ZERO);

fn send(it: &mut Harness, request: ShareRequest) -> Waiter {
    it.call("client", Request::Share(GROUP.into(), request))
}

fn ask(it: &mut Harness, request: ShareRequest) -> Response {
    let waiter = send(it, request);
    it.responses[&waiter].clone()
}

/// Returns the member's epoch and the partition indexes in the response.
fn beat(it: &mut Harness, id: &str, epoch: i32, topics: &[&str]) -> Result<(i32, Vec<i32>), E> {
    let names = (!topics.is_empty()).then(|| topics.iter().map(|it| text(it).into()).collect());
    let request = ShareGroupHeartbeatRequest::default()
        .with_member_id(text(id))
        .with_member_epoch(epoch)
        .with_subscribed_topic_names(names);
    let response = ask(it, ShareRequest::Heartbeat(Box::new(request)));
    let Response::Share(ShareResponse::Heartbeat(response)) = response else { panic!() };
    let topics = response.assignment.into_iter().flat_map(|it| it.topic_partitions);
    let found = (response.member_epoch, topics.flat_map(|it| it.partitions).collect());
    E::try_from_code(response.error_code).map_or(Ok(found), Err)
}

/// Ends the job in flight, and returns its changes by partition index.
fn finish(it: &mut Harness, result: Result<(), E>) -> Vec<(i32, StateChange)> {
    let Some(Effect::ChangeShareState(id, changes)) = it.effects.pop() else { return vec![] };
    it.event(Event::ShareStateChanged(id, result));
    changes.into_iter().map(|(key, change)| (key.partition, change)).collect()
}

fn topics(result: Result<TopicId, E>) -> Response {
    Response::Share(ShareResponse::Topics(result.map(|id| [id].into())))
}

fn reset(topic: TopicId) -> ShareRequest {
    ShareRequest::Reset([((topic, 0), Offset(7))].into())
}

/// A group whose member `a`, in epoch 2, consumes the one partition of `t`.
fn running() -> (Harness, TopicId) {
    let mut it = Harness::new();
    let topic = it.cluster.set_topic("t", 1);
    assert_eq!(beat(&mut it, "a", 0, &["t"]), Ok((2, vec![0])), "assigned in the first response");
    assert_eq!(finish(&mut it, Ok(())), [(0, BY_POLICY)]);
    (it, topic)
}

#[test]
fn members_share_a_partition_and_survive_a_failover() {
    let (mut it, _) = running();
    it.cluster.set_topic("u", 2);
    assert_eq!(beat(&mut it, "b", 0, &["t", "u"]), Ok((3, vec![0, 0, 1])));
    assert_eq!(beat(&mut it, "a", 2, &[]), Ok((3, vec![])));
    let before = ask(&mut it, ShareRequest::Describe);
    it.reload();
    assert_eq!(ask(&mut it, ShareRequest::Describe), before);
    assert_eq!(beat(&mut it, "a", 2, &[]), Ok((3, vec![0])), "the last response was lost");
    it.advance(46_000);
    assert_eq!(beat(&mut it, "a", 3, &[]), Err(E::UnknownMemberId));
}

#[test]
fn partitions_and_topics_that_come_later_start_at_their_first_record() {
    let (mut it, _) = running();
    beat(&mut it, "a", -1, &[]).unwrap();
    it.cluster.set_topic("t", 2);
    it.reload();
    assert_eq!(finish(&mut it, Ok(())), [(1, FROM_START)]);
    it.cluster.set_topic("t", 3);
    it.image(TopicChange::PartitionsAdded);
    assert_eq!(finish(&mut it, Ok(())), [(2, FROM_START)], "without a member");
    assert!(it.effects.is_empty());
    let (epoch, _) = beat(&mut it, "a", 0, &["t", "u"]).unwrap();
    assert_eq!(finish(&mut it, Ok(())), [(0, BY_POLICY), (1, BY_POLICY), (2, BY_POLICY)]);
    it.cluster.set_topic("u", 1);
    beat(&mut it, "a", epoch, &[]).unwrap();
    assert_eq!(finish(&mut it, Err(E::CoordinatorNotAvailable)), [(0, FROM_START)]);
    assert!(it.effects.is_empty());
    it.advance(1_000);
    assert_eq!(finish(&mut it, Err(E::CoordinatorNotAvailable)), [(0, FROM_START)]);
    it.reload();
    assert_eq!(finish(&mut it, Ok(())).last(), Some(&(0, FROM_START)));
    assert!(it.effects.is_empty());
}

#[test]
fn the_state_of_each_partition_counts_towards_the_memory_of_groups() {
    let (mut it, _) = running();
    let used = |it: &Harness| it.machine().offset_memory.used();
    it.cluster.set_topic("t", 1_000);
    it.image(TopicChange::PartitionsAdded);
    beat(&mut it, "a", 2, &[]).unwrap();
    finish(&mut it, Ok(()));
    assert!(used(&it) >= 500_000, "{}", used(&it));
    it.reload();
    assert!(used(&it) >= 500_000, "{}", used(&it));
    finish(&mut it, Ok(()));
    beat(&mut it, "a", -1, &[]).unwrap();
    it.call("client", Request::Delete(GROUP.into()));
    finish(&mut it, Ok(()));
    assert_eq!(used(&it), 0);
}

#[test]
fn a_recreated_topic_gets_new_state() {
    let (mut it, _) = running();
    it.cluster.remove_topic("t");
    let new = it.cluster.set_topic("t", 1);
    assert_eq!(beat(&mut it, "a", 2, &[]), Ok((3, vec![0])));
    assert_eq!(finish(&mut it, Ok(())), [(0, FROM_START)]);
    assert_eq!(ask(&mut it, ShareRequest::ListTopics), topics(Ok(new)));
}

#[test]
fn a_topic_that_is_recreated_without_a_member_starts_at_its_first_record() {
    let (mut it, _) = running();
    beat(&mut it, "a", -1, &[]).unwrap();
    it.cluster.remove_topic("t");
    it.reload();
    let other = it.cluster.set_topic("u", 1);
    send(&mut it, reset(other));
    finish(&mut it, Ok(()));
    assert_eq!(ask(&mut it, ShareRequest::ListTopics), topics(Ok(other)));
    it.reload();
    it.cluster.set_topic("t", 1);
    beat(&mut it, "a", 0, &["t"]).unwrap();
    assert_eq!(finish(&mut it, Ok(())), [(0, FROM_START)]);
}

#[test]
fn bad_requests_change_nothing() {
    let (mut it, topic) = running();
    it.cluster.set("share.max.size", 1);
    let log = it.log.clone();
    assert_eq!(beat(&mut it, "", 0, &["t"]), Err(E::InvalidRequest));
    assert_eq!(beat(&mut it, "b", 0, &[]), Err(E::InvalidRequest));
    assert_eq!(beat(&mut it, "a", -2, &[]), Err(E::InvalidRequest));
    assert_eq!(beat(&mut it, "a", 9, &["u"]), Err(E::FencedMemberEpoch));
    assert_eq!(beat(&mut it, "b", -1, &[]), Err(E::UnknownMemberId));
    assert_eq!(beat(&mut it, "b", 0, &["t"]), Err(E::GroupMaxSizeReached));
    for request in [reset(topic), ShareRequest::DeleteTopics([topic].into())] {
        assert_eq!(ask(&mut it, request), topics(Err(E::NonEmptyGroup)));
    }
    let deletion = it.call("client", Request::Delete(GROUP.into()));
    assert_eq!(it.responses[&deletion], Response::Delete(Err(E::NonEmptyGroup)));
    assert!(it.log == log && it.effects.is_empty());
}

#[test]
fn a_group_of_another_type_is_not_found() {
    let mut it = Harness::new();
    let join = kafka_protocol::messages::ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text(GROUP).into())
        .with_member_id(text("c"))
        .with_rebalance_timeout_ms(1_000)
        .with_subscribed_topic_names(Some(vec![text("t").into()]))
        .with_topic_partitions(Some(vec![]));
    it.call("client", Request::ConsumerHeartbeat(Box::new(join), None));
    let topic = it.cluster.set_topic("t", 1);
    assert_eq!(beat(&mut it, "a", 0, &["t"]), Err(E::GroupIdNotFound));
    assert_eq!(ask(&mut it, reset(topic)), topics(Err(E::GroupIdNotFound)));
}

#[test]
fn a_reset_creates_the_group_and_keeps_members_out_until_it_is_stored() {
    let mut it = Harness::new();
    let topic = it.cluster.set_topic("t", 2);
    let waiter = send(&mut it, reset(topic));
    assert_eq!(beat(&mut it, "a", 0, &["t"]), Err(E::CoordinatorLoadInProgress));
    assert!(!it.responses.contains_key(&waiter));
    assert_eq!(finish(&mut it, Ok(())), [(0, Reset(Offset(7)))]);
    assert_eq!(it.responses[&waiter], topics(Ok(topic)));
    beat(&mut it, "a", 0, &["t"]).unwrap();
    assert_eq!(finish(&mut it, Ok(())), [(0, BY_POLICY), (1, BY_POLICY)]);
}

#[test]
fn a_group_outlives_its_state_and_a_new_coordinator_finishes_the_deletion() {
    let (mut it, _) = running();
    beat(&mut it, "a", -1, &[]).unwrap();
    let failed = it.call("client", Request::Delete(GROUP.into()));
    finish(&mut it, Err(E::CoordinatorNotAvailable));
    assert_eq!(it.responses[&failed], Response::Delete(Err(E::CoordinatorNotAvailable)));
    it.reload();
    assert_eq!(beat(&mut it, "a", 0, &["t"]), Err(E::CoordinatorLoadInProgress));
    assert_eq!(finish(&mut it, Ok(())), [(0, Delete)]);
    let repeated = it.call("client", Request::Delete(GROUP.into()));
    finish(&mut it, Ok(()));
    assert_eq!(it.responses[&repeated], Response::Delete(Ok(())));
    it.reload();
    assert_eq!(ask(&mut it, ShareRequest::ListTopics), topics(Err(E::GroupIdNotFound)));
}
