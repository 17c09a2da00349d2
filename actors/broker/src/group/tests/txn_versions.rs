//! Tests TxnOffsetCommit against a whole broker over a socket, in every supported version.

use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest,
    OffsetFetchRequest, TxnOffsetCommitRequest,
};
use ottla_wire::codec::ApiKey;

use super::versions::{Client, ready, topic_id, versions, with_broker};
use super::*;

const UNSTABLE: Result<i64, i16> = Err(88);

/// Starts a producer, and returns its request to commit offset `at`.
async fn start(client: &mut Client, id: &str, at: i64) -> TxnOffsetCommitRequest {
    let find = FindCoordinatorRequest::default().with_key(text(id)).with_key_type(1);
    assert_eq!(client.call(3, &find).await.error_code, 0);
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(text(id).into()))
        .with_transaction_timeout_ms(60_000);
    let producer = client.call(4, &init).await;
    assert_eq!(producer.error_code, 0);
    let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(at);
    let topic = TxnOffsetCommitRequestTopic::default()
        .with_name(text("t").into())
        .with_topic_id(topic_id(client).await)
        .with_partitions(vec![partition]);
    TxnOffsetCommitRequest::default()
        .with_transactional_id(text(id).into())
        .with_group_id(text(GROUP).into())
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch)
        .with_topics(vec![topic])
}

async fn commit(client: &mut Client, version: i16, request: &TxnOffsetCommitRequest) -> i16 {
    client.call(version, request).await.topics[0].partitions[0].error_code
}

async fn add_offsets(client: &mut Client, of: &TxnOffsetCommitRequest) {
    let add = AddOffsetsToTxnRequest::default()
        .with_transactional_id(of.transactional_id.clone())
        .with_producer_id(of.producer_id)
        .with_producer_epoch(of.producer_epoch)
        .with_group_id(of.group_id.clone());
    assert_eq!(client.call(3, &add).await.error_code, 0);
}

async fn end(client: &mut Client, version: i16, of: &TxnOffsetCommitRequest, commit: bool) {
    let end = EndTxnRequest::default()
        .with_transactional_id(of.transactional_id.clone())
        .with_producer_id(of.producer_id)
        .with_producer_epoch(of.producer_epoch)
        .with_committed(commit);
    assert_eq!(client.call(version.min(5), &end).await.error_code, 0);
    until(async || stable_offset(client).await != UNSTABLE).await;
}

async fn stable_offset(client: &mut Client) -> Result<i64, i16> {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(text("t").into())
        .with_partition_indexes(vec![0]);
    let fetch = OffsetFetchRequest::default()
        .with_group_id(text(GROUP).into())
        .with_topics(Some(vec![topic]))
        .with_require_stable(true);
    let response = client.call(7, &fetch).await;
    let partition = &response.topics[0].partitions[0];
    if partition.error_code == 0 {
        Ok(partition.committed_offset)
    } else {
        Err(partition.error_code)
    }
}

#[test]
fn offsets_follow_their_transaction_in_every_version() {
    with_broker(async |mut client| {
        ready(&mut client).await;
        for version in versions(ApiKey::TxnOffsetCommit) {
            let committed = i64::from(version);
            for (at, commits) in [(committed, true), (99, false)] {
                let request = start(&mut client, &format!("{version}-{at}"), at).await;
                let outside = match version {
                    ..4 => ResponseError::InvalidTxnState,
                    4 => ResponseError::TransactionAbortable,
                    _ => ResponseError::InvalidProducerEpoch,
                };
                if version < 5 {
                    assert_eq!(commit(&mut client, version, &request).await, outside.code());
                    add_offsets(&mut client, &request).await;
                }
                assert_eq!(commit(&mut client, version, &request).await, 0, "v{version}");
                assert_eq!(stable_offset(&mut client).await, UNSTABLE);
                end(&mut client, version, &request, commits).await;
                let late = commit(&mut client, version, &request).await;
                assert_eq!(late, outside.code(), "v{version} after the marker");
                assert_eq!(stable_offset(&mut client).await, Ok(committed));
            }
        }
    });
}

#[test]
fn a_bad_commit_changes_nothing() {
    use ResponseError as E;
    with_broker(async |mut client| {
        ready(&mut client).await;
        let fenced = start(&mut client, "id", 1).await;
        let good = start(&mut client, "id", 1).await;
        let mut unknown_topic = good.clone();
        unknown_topic.topics[0].name = text("nope").into();
        for (request, error) in [
            (fenced, E::InvalidProducerEpoch),
            (good.clone().with_producer_id(12_345.into()), E::InvalidProducerIdMapping),
            (good.clone().with_producer_id((-1).into()), E::InvalidProducerIdMapping),
            (good.clone().with_transactional_id(text("other").into()), E::InvalidProducerIdMapping),
            (
                good.clone().with_generation_id_or_member_epoch(3).with_member_id(text("m")),
                E::IllegalGeneration,
            ),
            (good.clone().with_group_id(text("").into()), E::InvalidGroupId),
            (unknown_topic, E::UnknownTopicOrPartition),
        ] {
            assert_eq!(commit(&mut client, 5, &request).await, error.code(), "{request:?}");
            assert_eq!(stable_offset(&mut client).await, Ok(-1));
        }
        let mut unknown_id = good.clone();
        unknown_id.topics[0].topic_id = uuid::Uuid::from_u128(7);
        let no_group = good.with_generation_id_or_member_epoch(3).with_member_id(text("m"));
        for (request, error) in [(unknown_id, E::UnknownTopicId), (no_group, E::GroupIdNotFound)] {
            let topic = client.call(6, &request).await.topics.remove(0);
            let expected = (request.topics[0].topic_id, error.code());
            assert_eq!((topic.topic_id, topic.partitions[0].error_code), expected);
        }
    });
}
