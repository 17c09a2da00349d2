//! Topic and record helpers on a [`RawClient`]: writes one value per batch and reads records back.

use std::io;

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    BrokerId, DeleteTopicsRequest, FetchRequest, ListOffsetsRequest, ProduceRequest,
};
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{BatchBuilder, BatchIter, Compression, RecordIter};

use crate::RawClient;
use crate::raw::{name, now_ms};

/// Creates a topic.
///
/// # Panics
/// If the broker rejects the request.
#[track_caller]
pub fn create_topic(client: &mut RawClient, topic: &str, partitions: i32) {
    assert_eq!(client.create_topic(topic, partitions).expect("a response"), 0, "{topic}");
}

/// Deletes a topic.
///
/// # Panics
/// If the broker rejects the request.
#[track_caller]
pub fn delete_topic(client: &mut RawClient, topic: &str) {
    let request =
        DeleteTopicsRequest::default().with_timeout_ms(10_000).with_topic_names(vec![name(topic)]);
    let response = client.call(5, &request).expect("delete topics is answered");
    let codes: Vec<i16> = response.responses.iter().map(|topic| topic.error_code).collect();
    assert_eq!(codes, [0], "{response:?}");
}

/// Produces one record and returns its offset or the error code.
///
/// # Errors
/// The connection failed.
pub fn produce(
    client: &mut RawClient,
    topic: &str,
    partition: i32,
    acks: i16,
    value: &[u8],
) -> io::Result<Result<i64, i16>> {
    let mut batch = BatchBuilder::new();
    batch.push(now_ms(), None, Some(value), &[]);
    let records = batch.build(Offset::ZERO, LeaderEpoch::NONE, Compression::None);
    let partition =
        PartitionProduceData::default().with_index(partition).with_records(Some(records));
    let data =
        TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![partition]);
    let request = ProduceRequest::default()
        .with_acks(acks)
        .with_timeout_ms(5_000)
        .with_topic_data(vec![data]);
    let response = client.call(9, &request)?;
    let answer = response.responses.first().and_then(|topic| topic.partition_responses.first());
    let answer = answer.ok_or_else(|| io::Error::other("no partition in the answer"))?;
    Ok(if answer.error_code == 0 { Ok(answer.base_offset) } else { Err(answer.error_code) })
}

/// Reads every record of a partition, with its offset.
///
/// # Panics
/// If the broker rejects a fetch or its response does not parse.
#[track_caller]
pub fn read_all(client: &mut RawClient, topic: &str, partition: i32) -> Vec<(i64, Bytes)> {
    wait_for_flush(client, topic, partition);
    let mut all: Vec<(i64, Bytes)> = Vec::new();
    loop {
        let from = all.last().map_or(0, |(offset, _)| offset + 1);
        let records = fetch(client, topic, partition, from);
        let before = all.len();
        for batch in BatchIter::new(&records) {
            let batch = batch.expect("whole batches");
            let base = batch.header.base_offset.0;
            let payload = Bytes::copy_from_slice(batch.payload());
            for record in RecordIter::new(payload, batch.header.records_count) {
                let record = record.expect("a record");
                let offset = base + i64::from(record.offset_delta);
                if offset >= from {
                    all.push((offset, record.value.expect("a value")));
                }
            }
        }
        if all.len() == before {
            return all;
        }
    }
}

/// Asks for the end offset, as a client does that reads to the end. A write with `acks=1` is
/// answered before its fsync, and of the reading requests only this one waits for that.
#[track_caller]
fn wait_for_flush(client: &mut RawClient, topic: &str, partition: i32) {
    const LATEST: i64 = -1;
    let partition =
        ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(LATEST);
    let topic = ListOffsetsTopic::default().with_name(name(topic)).with_partitions(vec![partition]);
    let request =
        ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
    client.call(7, &request).expect("list offsets is answered");
}

#[track_caller]
fn fetch(client: &mut RawClient, topic: &str, partition: i32, from: i64) -> Bytes {
    let partition = FetchPartition::default()
        .with_partition(partition)
        .with_current_leader_epoch(-1)
        .with_fetch_offset(from)
        .with_log_start_offset(-1)
        .with_partition_max_bytes(1 << 20);
    let request = FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(0)
        .with_min_bytes(0)
        .with_max_bytes(1 << 24)
        .with_session_epoch(-1)
        .with_topics(vec![
            FetchTopic::default().with_topic(name(topic)).with_partitions(vec![partition]),
        ]);
    let response = client.call(11, &request).expect("fetch is answered");
    let answer = response.responses.first().and_then(|topic| topic.partitions.first());
    let answer = answer.expect("the partition is in the answer");
    assert_eq!((response.error_code, answer.error_code), (0, 0), "{topic} from {from}");
    answer.records.clone().unwrap_or_default()
}
