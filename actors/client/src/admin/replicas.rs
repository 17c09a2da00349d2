//! Admin calls that read records from a specific replica, leader or follower.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_wire::base::{BrokerId, Offset, TopicPartition};
use ottla_wire::dropped_jobs;

use super::calls::{Fanned, group_by_topic};
use super::{Admin, text};
use crate::{ClientError, Route};

/// The last Fetch version that uses topic names. Followers serve it too.
const MAX_FETCH_VERSION: i16 = 12;

/// The records of one replica, from the requested offset on.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ReplicaRecords {
    /// The record batches as stored. The last one may be incomplete.
    pub batches: Bytes,
    /// The replica's high watermark.
    pub high_watermark: Offset,
    /// The replica's [dropped end](ottla_wire::dropped_jobs).
    #[doc(hidden)]
    pub dropped_end: Offset,
}

impl Admin {
    /// Reads committed records from the replicas on `broker`, about `max_bytes` of each partition,
    /// without waiting for new ones.
    ///
    /// # Errors
    /// The broker did not respond.
    pub async fn read_replicas(
        &self,
        broker: BrokerId,
        from: &BTreeMap<TopicPartition, Offset>,
        max_bytes: i32,
    ) -> Result<Fanned<ReplicaRecords>, ClientError> {
        let asked = |at: &TopicPartition| {
            FetchPartition::default()
                .with_partition(at.partition)
                .with_fetch_offset(from[at].0)
                .with_partition_max_bytes(max_bytes)
        };
        let partitions: Vec<_> = from.keys().cloned().collect();
        let topics = group_by_topic(&partitions).into_iter().map(|(topic, partitions)| {
            let partitions = partitions.into_iter().map(asked).collect();
            FetchTopic::default().with_topic(text(topic).into()).with_partitions(partitions)
        });
        let request = FetchRequest::default()
            .with_topics(topics.collect())
            .with_unknown_tagged_fields(dropped_jobs::ask());
        let response = self
            .request_with(
                Route::Broker(broker),
                MAX_FETCH_VERSION,
                move |_| request.clone(),
                |it| it.error_code,
            )
            .await?;
        ClientError::check(response.error_code)?;
        let mut found = Fanned::new();
        for topic in response.responses {
            for data in topic.partitions {
                let records = ClientError::check(data.error_code).map(|()| ReplicaRecords {
                    batches: data.records.unwrap_or_default(),
                    high_watermark: Offset(data.high_watermark),
                    dropped_end: dropped_jobs::end(&data.unknown_tagged_fields),
                });
                found.insert(
                    TopicPartition::new(topic.topic.as_str(), data.partition_index),
                    records,
                );
            }
        }
        Ok(found)
    }
}
