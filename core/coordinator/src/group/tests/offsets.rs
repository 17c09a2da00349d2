//! Tests of committing, fetching and deleting offsets.

use kafka_protocol::messages::OffsetDeleteRequest;
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopics;

use super::*;

#[test]
fn a_simple_consumer_commits_without_a_group() {
    let mut harness = Harness::new();
    let waiter = harness.commit("", -1, "t", 5);
    assert_eq!(harness.commit_code(waiter), Some(0));
    assert_eq!(harness.fetch_all(false).unwrap(), [("t".to_owned(), 0, 5)]);
    assert_eq!(harness.state(), GroupState::Empty);
    harness.commit("", -1, "t", 6);
    assert_eq!(harness.fetch_all(false).unwrap(), [("t".to_owned(), 0, 6)]);
}

#[test]
fn a_commit_is_acknowledged_when_it_is_in_the_log() {
    let mut harness = Harness::new();
    harness.hold = true;
    let first = harness.commit("", -1, "t", 5);
    let second = harness.commit("", -1, "t", 6);
    assert_eq!(harness.fetch_all(false).unwrap(), []);
    let stable = harness.call(
        "c",
        Request::Fetch {
            group: OffsetFetchRequestGroup::default()
                .with_group_id(text(GROUP).into())
                .with_topics(None),
            stable: true,
        },
    );
    assert_eq!(harness.commit_code(first), None);
    harness.finish_append(Ok(()));
    assert_eq!(harness.commit_code(first), Some(0));
    assert_eq!(harness.commit_code(second), None, "the second commit is in the next append");
    assert_eq!(harness.fetched(stable), None, "a stable fetch waits for all writes");
    harness.finish_append(Ok(()));
    assert_eq!(harness.commit_code(second), Some(0));
    assert_eq!(harness.fetched(stable).unwrap(), [("t".to_owned(), 0, 6)]);
}

#[test]
fn members_commit_in_their_generation() {
    let mut harness = Harness::new();
    let a = harness.stable_one();
    let mut code = |member: &str, generation| {
        let waiter = harness.commit(member, generation, "t", 1);
        harness.commit_code(waiter).unwrap()
    };
    assert_eq!(code(&a, 1), 0);
    assert_eq!(code(&a, 0), ResponseError::IllegalGeneration.code());
    assert_eq!(code("other", 1), ResponseError::UnknownMemberId.code());
    assert_eq!(code("", -1), ResponseError::UnknownMemberId.code());
    let (b, _) = harness.enter();
    let waiter = harness.commit(&a, 1, "t", 2);
    assert_eq!(harness.commit_code(waiter), Some(0), "before it rejoins it may still commit");
    let wa = harness.join(joining(&a));
    assert_eq!(harness.joined(wa).unwrap().generation_id, 2);
    for member in [&a, &b] {
        let waiter = harness.commit(member, 2, "t", 2);
        let code = ResponseError::RebalanceInProgress.code();
        assert_eq!(harness.commit_code(waiter), Some(code));
    }
}

#[test]
fn a_generation_of_no_group() {
    let mut harness = Harness::new();
    let waiter = harness.commit("m", 1, "t", 1);
    assert_eq!(harness.commit_code(waiter), Some(ResponseError::GroupIdNotFound.code()));
    harness.version = 8;
    let waiter = harness.commit("m", 1, "t", 1);
    assert_eq!(harness.commit_code(waiter), Some(ResponseError::IllegalGeneration.code()));
}

#[test]
fn commits_keep_a_session_alive() {
    let mut harness = Harness::new();
    let a = harness.stable_one();
    for at in 0..5 {
        harness.advance(9_000);
        let waiter = harness.commit(&a, 1, "t", at);
        assert_eq!(harness.commit_code(waiter), Some(0));
    }
}

#[test]
fn metadata_has_a_largest_size() {
    let mut harness = Harness::new();
    let mut request = committing(GROUP, "", -1, "t", 1);
    let partitions = &mut request.topics[0].partitions;
    let mut large = partitions[0].clone();
    large.partition_index = 1;
    large.committed_metadata = Some(text(&"x".repeat(4_097)));
    partitions.push(large);
    let waiter = harness.call("c", Request::Commit(request));
    let Response::Commit(response) = &harness.responses[&waiter] else { panic!() };
    let codes: Vec<i16> = response.topics[0].partitions.iter().map(|p| p.error_code).collect();
    assert_eq!(codes, [0, ResponseError::OffsetMetadataTooLarge.code()]);
    assert_eq!(harness.fetch_all(false).unwrap().len(), 1);
}

#[test]
fn an_uncommitted_offset_is_minus_one() {
    let mut harness = Harness::new();
    harness.commit("", -1, "t", 5);
    let topic = OffsetFetchRequestTopics::default()
        .with_name(text("t").into())
        .with_partition_indexes(vec![0, 9]);
    let group = OffsetFetchRequestGroup::default()
        .with_group_id(text(GROUP).into())
        .with_topics(Some(vec![topic]));
    let waiter = harness.call("c", Request::Fetch { group, stable: true });
    assert_eq!(harness.fetched(waiter).unwrap(), [("t".to_owned(), 0, 5), ("t".to_owned(), 9, -1)]);
    let Response::Fetch(response) = &harness.responses[&waiter] else { panic!() };
    assert_eq!(response.topics[0].partitions[0].metadata, Some(text("note")));
    assert_eq!(response.topics[0].partitions[1].metadata, Some(text("")));
}

fn delete(harness: &mut Harness, topic: &str) -> (i16, Option<i16>) {
    let partition = OffsetDeleteRequestPartition::default().with_partition_index(0);
    let topic = OffsetDeleteRequestTopic::default()
        .with_name(text(topic).into())
        .with_partitions(vec![partition]);
    let request =
        OffsetDeleteRequest::default().with_group_id(text(GROUP).into()).with_topics(vec![topic]);
    let waiter = harness.call("c", Request::DeleteOffsets(request));
    let Response::DeleteOffsets(response) = &harness.responses[&waiter] else { panic!() };
    (response.error_code, response.topics.first().map(|topic| topic.partitions[0].error_code))
}

#[test]
fn offsets_of_topics_that_are_read_are_not_deleted() {
    let mut harness = Harness::new();
    assert_eq!(delete(&mut harness, "t"), (ResponseError::GroupIdNotFound.code(), None));
    let a = harness.stable_one();
    harness.commit(&a, 1, "t", 1);
    harness.commit(&a, 1, "u", 1);
    let subscribed = ResponseError::GroupSubscribedToTopic.code();
    assert_eq!(delete(&mut harness, "t"), (0, Some(subscribed)));
    assert_eq!(delete(&mut harness, "u"), (0, Some(0)));
    assert_eq!(harness.fetch_all(false).unwrap(), [("t".to_owned(), 0, 1)]);
    harness.leave(&[(&a, None)]);
    assert_eq!(delete(&mut harness, "t"), (0, Some(0)));
    assert_eq!(harness.fetch_all(false).unwrap(), []);
}

#[test]
fn only_consumers_have_subscriptions() {
    let mut harness = Harness::new();
    harness.version = 3;
    harness.join(joining("").with_protocol_type(text("connect")));
    let code = ResponseError::NonEmptyGroup.code();
    assert_eq!(delete(&mut harness, "t"), (code, None));
}

#[test]
fn an_offset_of_an_older_topic_of_the_same_name_is_not_found() {
    let mut harness = Harness::new();
    let mut request = committing(GROUP, "", -1, "t", 5);
    request.topics[0].topic_id = Uuid::from_u128(1);
    harness.call("c", Request::Commit(request));
    for (id, expected) in [(0, 5), (1, 5), (2, -1)] {
        let topic = OffsetFetchRequestTopics::default()
            .with_name(text("t").into())
            .with_topic_id(Uuid::from_u128(id))
            .with_partition_indexes(vec![0]);
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(text(GROUP).into())
            .with_topics(Some(vec![topic]));
        let waiter = harness.call("c", Request::Fetch { group, stable: false });
        assert_eq!(harness.fetched(waiter).unwrap(), [("t".to_owned(), 0, expected)]);
    }
}

#[test]
fn an_offset_that_is_named_often_gets_one_tombstone() {
    let mut harness = Harness::new();
    harness.commit("", -1, "t", 1);
    let before = harness.records().len();
    let topic = OffsetDeleteRequestTopic::default()
        .with_name(text("t").into())
        .with_partitions(vec![OffsetDeleteRequestPartition::default(); 50]);
    let request = OffsetDeleteRequest::default().with_group_id(text(GROUP).into());
    harness.call("c", Request::DeleteOffsets(request.with_topics(vec![topic; 2])));
    assert_eq!(harness.records().len(), before + 1);
    assert_eq!(harness.fetch_all(false).unwrap(), []);
}
