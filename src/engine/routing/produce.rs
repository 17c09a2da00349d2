//! The requests that an append queue sends to a partition's leader.

use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use ottla_broker::storage::replies::{AppendRejected, AppendReply, WriteStatus};
use ottla_client::brokers::{Brokers, RawBatch};
use ottla_client::{Acks, IsolationLevel, LOG_END_TAG};
use ottla_log::storage::{AppendInfo, OffsetMismatch};
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::codec::text;
use ottla_wire::record::BatchHeader;

use super::append_queue::{Attempt, EpochEnd};
use super::offsets::list_offset;
use super::{Target, encode, failed_at};
use crate::engine::EngineError;
use crate::engine::read::LATEST;

/// Asks for the end of an epoch and for the high watermark. Both requests name the current leader
/// epoch, so both answers describe the same log.
pub(super) async fn find_epoch_end(
    connections: &Brokers,
    target: &Target,
    requested: LeaderEpoch,
) -> Result<EpochEnd, EngineError> {
    let answer = connections.epoch_end(target.at_leader(), requested).await;
    let answer = answer.map_err(failed_at(target.broker()))?;
    EngineError::check(answer.error_code, None)?;
    if answer.end_offset < 0 {
        // The leader's log has no later epoch yet, or this node's metadata is behind.
        let code = ResponseError::UnknownLeaderEpoch;
        return Err(EngineError::Refused { code, message: None });
    }
    let latest = list_offset(connections, target, LATEST, IsolationLevel::ReadUncommitted).await?;
    Ok(EpochEnd {
        requested,
        found: LeaderEpoch(answer.leader_epoch),
        end: Offset(answer.end_offset),
        high_watermark: latest.ok_or_else(EngineError::unexpected)?.offset,
    })
}

/// Sends one attempt of an append.
pub(super) async fn produce(
    connections: &Brokers,
    target: &Target,
    attempt: &Attempt,
) -> AppendReply {
    let mut records = encode::with_sequence(&attempt.records, attempt.sequence);
    if let Some(expected) = attempt.expected_offset {
        records = encode::with_expected_offset(&records, expected).ok_or_else(|| {
            let message = Some("a conditional append needs exactly one valid record batch".into());
            rejection(EngineError::Refused { code: ResponseError::InvalidRecord, message })
        })?;
    }
    let batch = RawBatch {
        records,
        // Even with acks=0 the queue needs the response, to keep the order and to free the memory.
        acks: if attempt.acks < 0 { Acks::All } else { Acks::Leader },
        timeout: Duration::from_millis(attempt.timeout_ms.into()),
        is_conditional: attempt.expected_offset.is_some(),
    };
    send(connections, target, batch).await
}

async fn send(connections: &Brokers, target: &Target, batch: RawBatch) -> AppendReply {
    let last_delta = BatchHeader::parse(&batch.records).map_or(0, |it| it.last_offset_delta);
    let (broker, is_conditional) = (target.broker(), batch.is_conditional);
    let result = connections.produce(target.at_leader(), batch).await;
    let mut result = result.map_err(failed_at(broker)).map_err(rejection)?;
    if is_conditional && result.error_code == ResponseError::UnsupportedVersion.code() {
        let message = format!("broker {broker} has no conditional append: upgrade it first");
        result.error_message = Some(text(&message));
    }
    reply(result, last_delta)
}

fn mismatch_in(result: &PartitionProduceResponse) -> Option<OffsetMismatch> {
    let Some(field) = result.unknown_tagged_fields.get(&LOG_END_TAG) else {
        // A leader of 0.4.0, in a cluster that is being upgraded, has only the sentence.
        return OffsetMismatch::parse(result.error_message.as_deref()?);
    };
    let [log_end, expected] = [field.first_chunk()?, field.get(8..)?.first_chunk()?]
        .map(|it| Offset(i64::from_be_bytes(*it)));
    Some(OffsetMismatch { expected, log_end })
}

fn reply(result: PartitionProduceResponse, last_offset_delta: i32) -> AppendReply {
    let log_start = Offset(result.log_start_offset);
    if let Some(code) = ResponseError::try_from_code(result.error_code) {
        let offset_mismatch = mismatch_in(&result);
        let invalid = result.record_errors.into_iter().map(|record| {
            (record.batch_index, record.batch_index_error_message.map(|text| text.to_string()))
        });
        return Err(AppendRejected {
            code,
            offset_mismatch,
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
