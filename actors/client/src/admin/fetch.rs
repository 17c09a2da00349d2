//! One fetch from a partition's leader, for reads at arbitrary offsets without a consumer.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use ottla_wire::base::{Offset, ProducerId, TopicPartition};
use ottla_wire::dropped_jobs;

use super::calls::{LeaderCall, by_leader};
use super::{Admin, text};
use crate::machine::fetcher::FetchedRecords;
use crate::{ClientError, IsolationLevel};

/// The versions that have an isolation level and topic names.
const VERSIONS: (i16, i16) = (4, 12);

impl Admin {
    /// Reads about `max_bytes` from an offset on, without waiting for new records.
    #[doc(hidden)]
    pub async fn fetch(
        &self,
        partition: &TopicPartition,
        from: Offset,
        max_bytes: i32,
        isolation: IsolationLevel,
    ) -> Result<FetchedRecords, ClientError> {
        let asked = FetchPartition::default()
            .with_partition(partition.partition)
            .with_fetch_offset(from.0)
            .with_partition_max_bytes(max_bytes);
        let topic = FetchTopic::default().with_topic(text(&partition.topic).into());
        let request = FetchRequest::default()
            .with_isolation_level(isolation.code())
            .with_unknown_tagged_fields(dropped_jobs::ask())
            .with_topics(vec![topic.with_partitions(vec![asked])]);
        let (name, all) = (partition.clone(), vec![partition.clone()]);
        let read = move |response: FetchResponse| {
            // A throttled response has no partitions, and counts as an empty one.
            let data = response.responses.into_iter().flat_map(|it| it.partitions).next();
            let data = data.unwrap_or_default();
            let error = ResponseError::try_from_code(data.error_code);
            vec![(name.clone(), error.map_or(Ok(data), Err))]
        };
        let build = move |_: &[TopicPartition]| request.clone();
        let call = LeaderCall { versions: VERSIONS, build, read };
        let mut found = self
            .run(move |cluster| Box::pin(async move { Ok(by_leader(&cluster, all, call).await) }))
            .await?;
        let data = found.remove(partition).unwrap_or(Err(ClientError::NotKnown))?;
        let aborted = data.aborted_transactions.iter().flatten();
        let aborted = aborted.map(|it| (Offset(it.first_offset), ProducerId(it.producer_id.0)));
        let bytes = data.records.unwrap_or_default();
        let mut records =
            FetchedRecords::new(partition.clone(), from, bytes, aborted.collect(), isolation);
        records.dropped_end = dropped_jobs::end(&data.unknown_tagged_fields);
        Ok(records)
    }
}
