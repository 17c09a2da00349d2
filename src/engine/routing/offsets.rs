//! Offset lookups and record deletion at a remote leader.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{DeleteRecordsRequest, ListOffsetsRequest};
use ottla_log::partition::{Isolation, PartitionError};
use ottla_log::storage::FoundOffset;
use ottla_wire::base::{LeaderEpoch, Offset};

use super::connections::{Connections, REQUEST_TIMEOUT};
use super::{Router, Target};
use crate::engine::EngineError;
use crate::engine::group::text;
use crate::engine::read::EARLIEST;

const LIST_OFFSETS_VERSION: i16 = 7;
const DELETE_RECORDS_VERSION: i16 = 2;

impl Router {
    /// Finds the offset for a timestamp, or for one of the special negative values.
    pub(in crate::engine) async fn list_offset(
        &self,
        target: Target,
        timestamp: i64,
        isolation: Isolation,
    ) -> Result<Option<FoundOffset>, EngineError> {
        self.call(move |connections| async move {
            list_offset(&connections, &target, timestamp, isolation).await
        })
        .await
    }

    /// Deletes the records before an offset, and returns the new log start offset.
    pub(in crate::engine) async fn delete_records(
        &self,
        target: Target,
        before: Offset,
    ) -> Result<Offset, EngineError> {
        let partition = DeleteRecordsPartition::default()
            .with_partition_index(target.id.index)
            .with_offset(before.0);
        let topic = DeleteRecordsTopic::default()
            .with_name(text(&target.partition.topic).into())
            .with_partitions(vec![partition]);
        let request = DeleteRecordsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(i32::try_from(REQUEST_TIMEOUT.as_millis()).unwrap_or(i32::MAX));
        let broker = target.leader.broker;
        let call = self.call(move |connections| async move {
            let response = connections.call(broker, DELETE_RECORDS_VERSION, &request).await?;
            let result = response.topics.first().and_then(|topic| topic.partitions.first());
            let result = result.ok_or_else(EngineError::unexpected)?;
            EngineError::check(result.error_code, None)?;
            Ok(Offset(result.low_watermark))
        });
        match call.await {
            Err(error) => Err(self.with_log_start(&target, before, error).await),
            deleted => deleted,
        }
    }

    /// Turns an error code into the error that a local leader returns, so that callers can match on
    /// it. For an offset that is out of range, this takes a lookup of the log start offset.
    pub(super) async fn with_log_start(
        &self,
        target: &Target,
        requested: Offset,
        error: EngineError,
    ) -> EngineError {
        if error.code() != ResponseError::OffsetOutOfRange {
            return partition_error(error);
        }
        match self.list_offset(target.clone(), EARLIEST, Isolation::ReadUncommitted).await {
            Ok(found) => {
                let log_start = found.map_or(Offset::ZERO, |found| found.offset);
                PartitionError::OffsetOutOfRange { requested, log_start }.into()
            }
            Err(error) => error,
        }
    }
}

pub(super) async fn list_offset(
    connections: &Connections,
    target: &Target,
    timestamp: i64,
    isolation: Isolation,
) -> Result<Option<FoundOffset>, EngineError> {
    let partition = ListOffsetsPartition::default()
        .with_partition_index(target.id.index)
        .with_current_leader_epoch(target.leader.epoch.0)
        .with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default()
        .with_name(text(&target.partition.topic).into())
        .with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_isolation_level((isolation == Isolation::ReadCommitted).into())
        .with_topics(vec![topic]);
    let response = connections.call(target.leader.broker, LIST_OFFSETS_VERSION, &request).await?;
    let found = response.topics.first().and_then(|topic| topic.partitions.first());
    let found = found.ok_or_else(EngineError::unexpected)?;
    EngineError::check(found.error_code, None).map_err(partition_error)?;
    Ok((found.offset >= 0).then_some(FoundOffset {
        timestamp: found.timestamp,
        offset: Offset(found.offset),
        leader_epoch: LeaderEpoch(found.leader_epoch),
    }))
}

/// Restores the partition errors that consist of nothing but their code.
fn partition_error(error: EngineError) -> EngineError {
    use PartitionError::{InternalTopic, PolicyViolation, StorageError, TimedOut};
    let known = [StorageError, PolicyViolation, InternalTopic, TimedOut];
    let found = known.into_iter().find(|known| known.code() == error.code());
    found.map_or(error, EngineError::from)
}
