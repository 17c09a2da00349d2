//! Admin calls that delete records, sent to the partition leaders.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use kafka_protocol::protocol::Message;
use ottla_wire::base::{Offset, TopicPartition};

use super::calls::{Fanned, LeaderCall, by_leader, group_by_topic};
use super::{Admin, text};
use crate::ClientError;

/// The timeout sent to the brokers for completing an operation.
const OPERATION_TIMEOUT_MS: i32 = 30_000;

impl Admin {
    /// Deletes the records before an offset; -1 deletes all of them. Returns the new log start
    /// offset.
    ///
    /// # Errors
    /// No response was received, or the response carries a non-retriable error.
    pub async fn delete_records(
        &self,
        partition: &TopicPartition,
        before: Offset,
    ) -> Result<Offset, ClientError> {
        let before = BTreeMap::from([(partition.clone(), before)]);
        let mut deleted = self.delete_records_of(&before).await?;
        deleted.remove(partition).unwrap_or(Err(ClientError::NotKnown))
    }

    /// Like [`delete_records`](Self::delete_records) for many partitions, with one request per
    /// leader. Each partition succeeds or fails independently.
    ///
    /// # Errors
    /// The client is closed.
    pub async fn delete_records_of(
        &self,
        before: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<Fanned<Offset>, ClientError> {
        let offsets = before.clone();
        let call = LeaderCall {
            versions: (DeleteRecordsRequest::VERSIONS.min, DeleteRecordsRequest::VERSIONS.max),
            build: move |partitions: &[TopicPartition]| request(partitions, &offsets),
            read: |response: DeleteRecordsResponse| read(&response),
        };
        let partitions: Vec<TopicPartition> = before.keys().cloned().collect();
        self.run(move |cluster| {
            Box::pin(async move { Ok(by_leader(&cluster, partitions, call).await) })
        })
        .await
    }
}

fn request(
    partitions: &[TopicPartition],
    offsets: &BTreeMap<TopicPartition, Offset>,
) -> DeleteRecordsRequest {
    let topics = group_by_topic(partitions).into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().filter_map(|partition| {
            let before = offsets.get(partition)?;
            Some(
                DeleteRecordsPartition::default()
                    .with_partition_index(partition.partition)
                    .with_offset(before.0),
            )
        });
        DeleteRecordsTopic::default()
            .with_name(text(name).into())
            .with_partitions(partitions.collect())
    });
    DeleteRecordsRequest::default()
        .with_timeout_ms(OPERATION_TIMEOUT_MS)
        .with_topics(topics.collect())
}

fn read(response: &DeleteRecordsResponse) -> Vec<(TopicPartition, Result<Offset, ResponseError>)> {
    let each = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|found| {
            let partition = TopicPartition::new(topic.name.as_str(), found.partition_index);
            let result = match ResponseError::try_from_code(found.error_code) {
                Some(error) => Err(error),
                None => Ok(Offset(found.low_watermark)),
            };
            (partition, result)
        })
    });
    each.collect()
}
