//! Tests of KIP-848 consumer groups, and through them of what all heartbeat-based groups share.

mod membership;
mod migration;
mod ownership;
mod storage;

use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest as Beat, ConsumerGroupHeartbeatResponse as Reply,
};
use ottla_wire::base::TopicId;

use super::*;

type E = ResponseError;

/// The id of `t`, the first topic.
const T: TopicId = TopicId::from_u128(1);

fn with_partitions(count: i32) -> Harness {
    let harness = Harness::new();
    assert_eq!(harness.cluster.set_topic("t", count), T);
    harness
}

/// Member `a` owns partition 0 since epoch 2, and `b` owns partition 1. Both are in epoch 3.
fn pair() -> Harness {
    let mut harness = with_partitions(2);
    assert_eq!(step(&mut harness, entering("a")), (2, Some(vec![0, 1])));
    assert_eq!(step(&mut harness, entering("b")), (3, Some(vec![])));
    assert_eq!(step(&mut harness, beat("a", 2)), (2, Some(vec![0])));
    assert_eq!(step(&mut harness, beat("b", 3)), (3, None), "not before the revocation");
    assert_eq!(harness.state(), GroupState::Reconciling);
    assert_eq!(step(&mut harness, owning("a", 2, &[0])), (3, None));
    assert_eq!(step(&mut harness, beat("b", 3)), (3, Some(vec![1])));
    assert_eq!(step(&mut harness, owning("b", 3, &[1])), (3, None));
    assert_eq!(harness.state(), GroupState::Stable);
    harness
}

fn beat(member: &str, epoch: i32) -> Beat {
    Beat::default()
        .with_group_id(text(GROUP).into())
        .with_member_id(text(member))
        .with_member_epoch(epoch)
}

fn owning(member: &str, epoch: i32, partitions: &[i32]) -> Beat {
    let owned = TopicPartitions::default().with_topic_id(T).with_partitions(partitions.to_vec());
    beat(member, epoch).with_topic_partitions(Some(vec![owned]))
}

fn entering(member: &str) -> Beat {
    beat(member, 0)
        .with_rebalance_timeout_ms(20_000)
        .with_subscribed_topic_names(Some(vec![text("t").into()]))
        .with_topic_partitions(Some(Vec::new()))
}

fn start(harness: &mut Harness, request: Beat) -> Waiter {
    harness.call("c", Request::ConsumerHeartbeat(Box::new(request), None))
}

fn reply(harness: &Harness, waiter: Waiter) -> Option<Reply> {
    match harness.responses.get(&waiter)? {
        Response::ConsumerHeartbeat(response) => Some(response.clone()),
        other => panic!("not a heartbeat: {other:?}"),
    }
}

fn send(harness: &mut Harness, request: Beat) -> Reply {
    let waiter = start(harness, request);
    reply(harness, waiter).expect("a response")
}

fn assigned(reply: Reply) -> Option<Vec<i32>> {
    Some(reply.assignment?.topic_partitions.into_iter().flat_map(|it| it.partitions).collect())
}

/// Returns the epoch and the assignment of a successful heartbeat.
#[track_caller]
fn step(harness: &mut Harness, request: Beat) -> (i32, Option<Vec<i32>>) {
    let reply = send(harness, request);
    assert_eq!(reply.error_code, 0, "{reply:?}");
    (reply.member_epoch, assigned(reply))
}

fn ask(harness: &mut Harness, request: Request) -> Response {
    let waiter = harness.call("c", request);
    harness.responses[&waiter].clone()
}

fn described(harness: &mut Harness) -> Response {
    ask(harness, Request::ConsumerDescribe(GROUP.into()))
}

/// Asserts that a heartbeat fails, and changes neither the log nor the group.
#[track_caller]
fn rejects(harness: &mut Harness, request: Beat, error: ResponseError) {
    let before = (harness.log.len(), harness.state(), described(harness));
    assert_eq!(send(harness, request.clone()).error_code, error.code(), "{request:?}");
    assert_eq!((harness.log.len(), harness.state(), described(harness)), before);
}
