//! Admin calls that list partition offsets, sent to the leaders.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ottla_wire::base::{Offset, TopicPartition};
use ottla_wire::dropped_jobs;

use super::calls::{Fanned, LeaderCall, by_leader, group_by_topic};
use super::{Admin, text};
use crate::{ClientError, IsolationLevel};

/// Selects the offset to look up in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The end of the log as consumers see it: the offset after the last readable record.
    Latest,
    /// The offset of the record with the largest timestamp (KIP-734).
    MaxTimestamp,
    /// The first offset on the broker's local disk (KIP-405).
    EarliestLocal,
    /// The last offset uploaded to tiered storage (KIP-1005).
    LatestTiered,
    /// The first offset not yet uploaded to tiered storage (KIP-1023).
    EarliestPendingUpload,
    /// The first offset whose timestamp is at or after this one.
    At(i64),
}

impl OffsetSpec {
    fn timestamp(self) -> i64 {
        match self {
            Self::Latest => -1,
            Self::Earliest => -2,
            Self::MaxTimestamp => -3,
            Self::EarliestLocal => -4,
            Self::LatestTiered => -5,
            Self::EarliestPendingUpload => -6,
            Self::At(timestamp) => timestamp,
        }
    }

    /// The lowest request version that supports this lookup.
    fn min_version(self) -> i16 {
        match self {
            Self::Latest | Self::Earliest | Self::At(_) => 1,
            Self::MaxTimestamp => 7,
            Self::EarliestLocal => 8,
            Self::LatestTiered => 9,
            Self::EarliestPendingUpload => 11,
        }
    }
}

/// The latest ListOffsets version. It has the same schema as version 10.
const LATEST: i16 = 11;
/// The first ListOffsets version with an isolation level.
const WITH_ISOLATION: i16 = 2;

/// The result of an offset lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedOffset {
    /// The offset.
    pub offset: Offset,
    /// The record's timestamp, or -1.
    pub timestamp: i64,
    /// The record's leader epoch, or -1.
    pub leader_epoch: i32,
}

/// The result for each partition; `None` if no record matches.
type Listed = Fanned<Option<ListedOffset>>;

impl Admin {
    /// Looks up an offset of a partition, with the record's timestamp if the response has one.
    /// Returns `None` if no record matches.
    ///
    /// # Errors
    /// No response was received, or the response carries a non-retriable error.
    pub async fn offset(
        &self,
        partition: &TopicPartition,
        spec: OffsetSpec,
    ) -> Result<Option<(Offset, i64)>, ClientError> {
        let mut listed = self.offsets(&BTreeMap::from([(partition.clone(), spec)])).await?;
        let found = listed.remove(partition).unwrap_or(Err(ClientError::NotKnown))?;
        Ok(found.map(|found| (found.offset, found.timestamp)))
    }

    /// Looks up offsets of many partitions, with one request per leader. Each partition has its own
    /// result. Retriable errors are retried until `default.api.timeout.ms` expires, but an unknown
    /// topic fails sooner.
    ///
    /// # Errors
    /// The client is closed.
    pub async fn offsets(
        &self,
        wanted: &BTreeMap<TopicPartition, OffsetSpec>,
    ) -> Result<Listed, ClientError> {
        self.offsets_with(wanted, IsolationLevel::ReadUncommitted).await
    }

    /// Like [`offsets`](Self::offsets), as a consumer with this isolation level sees them. With
    /// `read_committed`, the latest offset is the last stable offset.
    ///
    /// # Errors
    /// The client is closed.
    pub async fn offsets_with(
        &self,
        wanted: &BTreeMap<TopicPartition, OffsetSpec>,
        isolation: IsolationLevel,
    ) -> Result<Listed, ClientError> {
        let is_committed = isolation == IsolationLevel::ReadCommitted;
        let specs = wanted.clone();
        let since = wanted.values().map(|spec| spec.min_version()).max().unwrap_or(1);
        let call = LeaderCall {
            versions: (if is_committed { since.max(WITH_ISOLATION) } else { since }, LATEST),
            build: move |partitions: &[TopicPartition]| {
                request(partitions, &specs).with_isolation_level(is_committed.into())
            },
            read: |response: ListOffsetsResponse| read(&response, listed),
        };
        let partitions: Vec<TopicPartition> = wanted.keys().cloned().collect();
        self.run(move |cluster| {
            Box::pin(async move { Ok(by_leader(&cluster, partitions, call).await) })
        })
        .await
    }

    /// Looks up the [dropped ends](dropped_jobs) of partitions at their leaders.
    #[doc(hidden)]
    pub async fn dropped_ends(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
        let specs = partitions.iter().map(|it| (it.clone(), OffsetSpec::Earliest)).collect();
        let call = LeaderCall {
            versions: (1, LATEST),
            build: move |partitions: &[TopicPartition]| {
                request(partitions, &specs).with_unknown_tagged_fields(dropped_jobs::ask())
            },
            read: |response: ListOffsetsResponse| {
                read(&response, |found| dropped_jobs::end(&found.unknown_tagged_fields))
            },
        };
        let ends = self.run(move |cluster| {
            Box::pin(async move { Ok(by_leader(&cluster, partitions, call).await) })
        });
        ends.await?.into_iter().map(|(partition, end)| Ok((partition, end?))).collect()
    }
}

fn request(
    partitions: &[TopicPartition],
    specs: &BTreeMap<TopicPartition, OffsetSpec>,
) -> ListOffsetsRequest {
    let topics = group_by_topic(partitions).into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|partition| {
            let spec = specs.get(partition).copied().unwrap_or(OffsetSpec::Latest);
            ListOffsetsPartition::default()
                .with_partition_index(partition.partition)
                .with_timestamp(spec.timestamp())
        });
        ListOffsetsTopic::default()
            .with_name(text(name).into())
            .with_partitions(partitions.collect())
    });
    ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(topics.collect())
}

fn listed(found: &ListOffsetsPartitionResponse) -> Option<ListedOffset> {
    (found.offset >= 0).then_some(ListedOffset {
        offset: Offset(found.offset),
        timestamp: found.timestamp,
        leader_epoch: found.leader_epoch,
    })
}

fn read<T>(
    response: &ListOffsetsResponse,
    value: fn(&ListOffsetsPartitionResponse) -> T,
) -> Vec<(TopicPartition, Result<T, ResponseError>)> {
    let each = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(move |found| {
            let partition = TopicPartition::new(topic.name.as_str(), found.partition_index);
            let error = ResponseError::try_from_code(found.error_code);
            (partition, error.map_or_else(|| Ok(value(found)), Err))
        })
    });
    each.collect()
}
