//! Offset lookups and record deletion at a remote leader.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use ottla_client::IsolationLevel;
use ottla_client::brokers::Brokers;
use ottla_log::partition::PartitionError;
use ottla_log::storage::FoundOffset;
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::codec::text;
use ottla_wire::dropped_jobs;

use super::{Router, Target, failed_at};
use crate::engine::EngineError;
use crate::engine::read::EARLIEST;

const DELETE_TIMEOUT_MS: i32 = 30_000;
const DELETE_RECORDS_VERSION: i16 = 2;

impl Router {
    /// Finds the offset for a timestamp, or for one of the special negative values.
    pub(in crate::engine) async fn list_offset(
        &self,
        target: Target,
        timestamp: i64,
        isolation: IsolationLevel,
    ) -> Result<Option<FoundOffset>, EngineError> {
        self.call(move |connections| async move {
            list_offset(&connections, &target, timestamp, isolation).await
        })
        .await
    }

    /// Looks up the [dropped end](dropped_jobs).
    pub(in crate::engine) async fn dropped_end(
        &self,
        target: Target,
    ) -> Result<Offset, EngineError> {
        self.call(move |connections| async move {
            let isolation = IsolationLevel::ReadUncommitted;
            let found = connections.list_offset(target.at_leader(), EARLIEST, isolation).await;
            let found = found.map_err(failed_at(target.broker()))?;
            EngineError::check(found.error_code, None).map_err(partition_error)?;
            Ok(dropped_jobs::end(&found.unknown_tagged_fields))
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
            .with_timeout_ms(DELETE_TIMEOUT_MS);
        let broker = target.leader.broker;
        let call = self.call(move |connections| async move {
            let response = connections.call(broker, DELETE_RECORDS_VERSION, &request).await;
            let response = response.map_err(failed_at(broker))?;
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
        match self.list_offset(target.clone(), EARLIEST, IsolationLevel::ReadUncommitted).await {
            Ok(found) => {
                let log_start = found.map_or(Offset::ZERO, |found| found.offset);
                PartitionError::OffsetOutOfRange { requested, log_start }.into()
            }
            Err(error) => error,
        }
    }
}

pub(super) async fn list_offset(
    connections: &Brokers,
    target: &Target,
    timestamp: i64,
    isolation: IsolationLevel,
) -> Result<Option<FoundOffset>, EngineError> {
    let found = connections.list_offset(target.at_leader(), timestamp, isolation).await;
    let found = found.map_err(failed_at(target.broker()))?;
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
