//! The requests that an append queue sends to a partition's leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    InitProducerIdRequest, OffsetForLeaderEpochRequest, ProduceRequest, ProduceResponse,
};
use ottla_broker::storage::replies::{AppendRejected, AppendReply, WriteStatus};
use ottla_client::{CONDITIONAL_APPEND_TAG, Connection};
use ottla_log::partition::Isolation;
use ottla_log::storage::{AppendInfo, OffsetMismatch};
use ottla_wire::base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use ottla_wire::record::BatchHeader;

use super::append_queue::{Attempt, EpochEnd, Sequence};
use super::connections::{Connections, REQUEST_TIMEOUT, request_error};
use super::offsets::list_offset;
use super::{Router, Target, encode};
use crate::engine::EngineError;
use crate::engine::group::text;
use crate::engine::read::LATEST;

/// The first Produce version that identifies topics by id.
const PRODUCE_VERSION: i16 = 13;
const INIT_PRODUCER_ID_VERSION: i16 = 4;
const EPOCH_END_VERSION: i16 = 4;

/// Returns the first sequence of a new producer id.
pub(super) async fn init_producer_id(
    connections: &Connections,
    target: &Target,
) -> Result<Sequence, EngineError> {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_producer_id((-1).into())
        .with_producer_epoch(-1);
    let broker = target.leader.broker;
    let response = connections.call(broker, INIT_PRODUCER_ID_VERSION, &request).await?;
    EngineError::check(response.error_code, None)?;
    let producer_id = ProducerId(response.producer_id.0);
    Ok(Sequence { producer_id, epoch: ProducerEpoch(response.producer_epoch), base: 0 })
}

/// Asks for the end of an epoch and for the high watermark. Both requests name the current leader
/// epoch, so both answers describe the same log.
pub(super) async fn find_epoch_end(
    connections: &Connections,
    target: &Target,
    requested: LeaderEpoch,
) -> Result<EpochEnd, EngineError> {
    let partition = OffsetForLeaderPartition::default()
        .with_partition(target.id.index)
        .with_current_leader_epoch(target.leader.epoch.0)
        .with_leader_epoch(requested.0);
    let topic = OffsetForLeaderTopic::default()
        .with_topic(text(&target.partition.topic).into())
        .with_partitions(vec![partition]);
    let request = OffsetForLeaderEpochRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic]);
    let response = connections.call(target.leader.broker, EPOCH_END_VERSION, &request).await?;
    let answer = response.topics.first().and_then(|topic| topic.partitions.first());
    let answer = answer.ok_or_else(EngineError::unexpected)?;
    EngineError::check(answer.error_code, None)?;
    if answer.end_offset < 0 {
        // The leader's log has no later epoch yet, or this node's metadata is behind.
        let code = ResponseError::UnknownLeaderEpoch;
        return Err(EngineError::Refused { code, message: None });
    }
    let latest = list_offset(connections, target, LATEST, Isolation::ReadUncommitted).await?;
    Ok(EpochEnd {
        requested,
        found: LeaderEpoch(answer.leader_epoch),
        end: Offset(answer.end_offset),
        high_watermark: latest.ok_or_else(EngineError::unexpected)?.offset,
    })
}

/// Sends one pipelined Produce request per attempt, and returns the replies in the same order.
pub(super) async fn produce(
    connections: &Connections,
    target: &Target,
    attempts: &[Attempt],
) -> Result<Vec<AppendReply>, EngineError> {
    let connection = connections.for_produce(target.leader.broker).await?;
    Ok(join_all(attempts.iter().map(|attempt| produce_one(&connection, target, attempt))).await)
}

async fn produce_one(connection: &Connection, target: &Target, attempt: &Attempt) -> AppendReply {
    let mut records = encode::with_sequence(&attempt.records, attempt.sequence);
    if let Some(expected) = attempt.expected_offset {
        let refused = |code, message: String| {
            rejection(EngineError::Refused { code, message: Some(message) })
        };
        // An older broker would store the header and append regardless.
        if connection.tagged_field(CONDITIONAL_APPEND_TAG).is_none() {
            let broker = target.leader.broker;
            let message = format!("broker {broker} has no conditional append: upgrade it first");
            return Err(refused(ResponseError::UnsupportedVersion, message));
        }
        records = encode::with_expected_offset(&records, expected).ok_or_else(|| {
            let message = "a conditional append needs exactly one valid record batch".to_owned();
            refused(ResponseError::InvalidRecord, message)
        })?;
    }
    // Even with acks=0 the queue needs the response, to keep the order and to free the memory.
    let request =
        ProduceRequest::default().with_acks(if attempt.acks == 0 { 1 } else { attempt.acks });
    send(connection, target, request, records, attempt.timeout_ms).await
}

impl Router {
    /// Sends a batch of a transaction once. The leader adds the partition to the transaction.
    pub(in crate::engine) async fn produce_in_transaction(
        &self,
        target: Target,
        transactional_id: Arc<str>,
        records: Bytes,
        timeout_ms: u32,
    ) -> Result<AppendInfo, EngineError> {
        let _buffer = self.reserve(records.len()).await?;
        let id = Some(text(&transactional_id).into());
        let request = ProduceRequest::default().with_acks(-1).with_transactional_id(id);
        let call = self.call(move |connections| async move {
            let connection = connections.for_produce(target.leader.broker).await?;
            Ok(send(&connection, &target, request, records, timeout_ms).await?)
        });
        call.await
    }
}

/// Completes a request with one batch, and sends it.
async fn send(
    connection: &Connection,
    target: &Target,
    request: ProduceRequest,
    records: Bytes,
    timeout_ms: u32,
) -> AppendReply {
    let last_delta = BatchHeader::parse(&records).map_or(0, |header| header.last_offset_delta);
    let partition =
        PartitionProduceData::default().with_index(target.id.index).with_records(Some(records));
    let topic = TopicProduceData::default()
        .with_topic_id(target.id.topic_id)
        .with_partition_data(vec![partition]);
    let request = request
        .with_timeout_ms(i32::try_from(timeout_ms).unwrap_or(i32::MAX))
        .with_topic_data(vec![topic]);
    let timeout = Duration::from_millis(timeout_ms.into()) + REQUEST_TIMEOUT;
    match connection.call(PRODUCE_VERSION, &request, timeout).await {
        Ok(response) => reply(response, last_delta),
        Err(error) => Err(rejection(request_error(target.leader.broker, &error))),
    }
}

fn reply(mut response: ProduceResponse, last_offset_delta: i32) -> AppendReply {
    let result = response.responses.pop().and_then(|mut topic| topic.partition_responses.pop());
    let result = result.ok_or_else(|| rejection(EngineError::unexpected()))?;
    let log_start = Offset(result.log_start_offset);
    if let Some(code) = ResponseError::try_from_code(result.error_code) {
        let invalid = result.record_errors.into_iter().map(|record| {
            (record.batch_index, record.batch_index_error_message.map(|text| text.to_string()))
        });
        return Err(AppendRejected {
            code,
            offset_mismatch: result.error_message.as_deref().and_then(OffsetMismatch::parse),
            message: result.error_message.map(|text| text.to_string()),
            record_errors: invalid.collect(),
            leader: None,
            log_start,
            write: WriteStatus::Unknown,
        });
    }
    let first_offset = Offset(result.base_offset);
    let last_offset = first_offset.plus(last_offset_delta.into());
    Ok(AppendInfo {
        first_offset,
        last_offset,
        log_append_time: result.log_append_time_ms,
        log_start,
        log_end: last_offset.plus(1),
        bytes: 0,
        duplicate: false,
        rolled: false,
        transactions: Default::default(),
    })
}

/// The reply for an attempt that ended without the leader's response.
pub(super) fn rejection(error: EngineError) -> AppendRejected {
    AppendRejected {
        code: error.code(),
        message: match error {
            EngineError::Refused { message, .. } => message,
            _ => None,
        },
        record_errors: Vec::new(),
        leader: None,
        offset_mismatch: None,
        log_start: Offset::NONE,
        write: WriteStatus::Unknown,
    }
}
