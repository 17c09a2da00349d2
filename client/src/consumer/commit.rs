//! Commits and fetches offsets at the group coordinator.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use ottla_wire::base::{LeaderEpoch, Offset, TopicName, TopicPartition};

use super::ConsumerError;
use super::outputs::text;
use crate::ClientError;
use crate::cluster::{Cluster, Route};
use crate::machine::fetcher::Position;
use crate::machine::membership::Identity;

/// The last version of OffsetCommit and OffsetFetch that uses topic names rather than ids.
const MAX_VERSION: i16 = 9;

/// An offset to commit for a partition, with its metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetAndMetadata {
    /// The offset of the next record to consume.
    pub offset: Offset,
    /// The leader epoch of the preceding record, if known.
    pub leader_epoch: LeaderEpoch,
    /// An application-defined string that is stored with the offset.
    pub metadata: String,
}

impl OffsetAndMetadata {
    /// An offset without a leader epoch or metadata.
    #[must_use]
    pub fn at(offset: Offset) -> Self {
        Self { offset, leader_epoch: LeaderEpoch::NONE, metadata: String::new() }
    }
}

impl From<Position> for OffsetAndMetadata {
    fn from(position: Position) -> Self {
        Self { leader_epoch: position.epoch, ..Self::at(position.offset) }
    }
}

impl From<OffsetAndMetadata> for Position {
    fn from(at: OffsetAndMetadata) -> Self {
        Self { offset: at.offset, epoch: at.leader_epoch }
    }
}

/// Offsets, by partition.
pub type Offsets = BTreeMap<TopicPartition, OffsetAndMetadata>;

/// Commits offsets in a single attempt.
pub(super) async fn try_commit(
    cluster: &Cluster,
    group: &str,
    identity: &Identity,
    offsets: &Offsets,
) -> Result<(), ClientError> {
    if offsets.is_empty() {
        return Ok(());
    }
    let route = Route::Coordinator(group.to_owned());
    let timeout = cluster.config().request_timeout;
    let build = |version| commit_request(version, group, identity, offsets);
    let response = cluster.call(&route, MAX_VERSION, timeout, build).await;
    let response = response.and_then(|response| first_error(&response).map_or(Ok(()), Err));
    if let Err(error) = &response
        && is_coordinator_error(error)
    {
        cluster.invalidate(&route);
    }
    response
}

/// Commits offsets, retrying retriable errors until `default.api.timeout.ms` expires.
pub(super) async fn commit_with_retries(
    cluster: &Cluster,
    group: &str,
    identity: &Identity,
    offsets: &Offsets,
) -> Result<(), ConsumerError> {
    let attempts = async {
        loop {
            match try_commit(cluster, group, identity, offsets).await {
                Err(error) if error.is_retriable() && !is_membership_error(&error) => {
                    tokio::time::sleep(cluster.config().retry_backoff).await;
                }
                result => return result,
            }
        }
    };
    let result = tokio::time::timeout(cluster.config().api_timeout, attempts).await;
    Ok(result.unwrap_or(Err(ClientError::TimedOut))?)
}

/// Whether the error concerns the group membership rather than the commit itself.
pub(super) fn is_membership_error(error: &ClientError) -> bool {
    use ResponseError as E;
    matches!(
        error,
        ClientError::Refused(
            E::UnknownMemberId
                | E::IllegalGeneration
                | E::RebalanceInProgress
                | E::FencedInstanceId
        )
    )
}

/// Whether the coordinator may have moved to another broker.
pub(super) fn is_coordinator_error(error: &ClientError) -> bool {
    match error {
        ClientError::Refused(error) => {
            matches!(error, ResponseError::NotCoordinator | ResponseError::CoordinatorNotAvailable)
        }
        error => error.is_retriable(),
    }
}

/// The first partition error in a response.
fn first_error(response: &OffsetCommitResponse) -> Option<ClientError> {
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    { partitions }.find_map(|partition| ClientError::check(partition.error_code).err())
}

fn commit_request(
    version: i16,
    group: &str,
    identity: &Identity,
    offsets: &Offsets,
) -> OffsetCommitRequest {
    let mut topics: BTreeMap<&TopicName, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
    for (partition, at) in offsets {
        let epoch = if version >= 6 { at.leader_epoch.0 } else { -1 };
        let committed = OffsetCommitRequestPartition::default()
            .with_partition_index(partition.partition)
            .with_committed_offset(at.offset.0)
            .with_committed_leader_epoch(epoch)
            .with_committed_metadata(Some(text(&at.metadata)));
        topics.entry(&partition.topic).or_default().push(committed);
    }
    let topics = topics.into_iter().map(|(topic, partitions)| {
        OffsetCommitRequestTopic::default()
            .with_name(text(topic).into())
            .with_partitions(partitions)
    });
    OffsetCommitRequest::default()
        .with_group_id(text(group).into())
        .with_generation_id_or_member_epoch(identity.generation)
        .with_member_id(text(&identity.member_id))
        .with_group_instance_id(identity.instance_id.as_deref().map(text))
        .with_topics(topics.collect())
}

/// Fetches the group's committed offsets; partitions without one are omitted. Retries retriable
/// errors indefinitely, so the caller applies the timeout.
pub(super) async fn committed(
    cluster: &Cluster,
    group: &str,
    partitions: &[TopicPartition],
) -> Result<Offsets, ClientError> {
    if partitions.is_empty() {
        return Ok(Offsets::new());
    }
    let route = Route::Coordinator(group.to_owned());
    loop {
        let timeout = cluster.config().request_timeout;
        let build = |version| fetch_request(version, group, partitions);
        let response = cluster.call(&route, MAX_VERSION, timeout, build).await;
        match response.and_then(|response| parse_offsets(&response)) {
            Ok(found) => return Ok(found),
            Err(error) if error.is_retriable() => {
                if is_coordinator_error(&error) {
                    cluster.invalidate(&route);
                }
                tokio::time::sleep(cluster.config().retry_backoff).await;
            }
            Err(error) => return Err(error),
        }
    }
}

fn fetch_request(version: i16, group: &str, partitions: &[TopicPartition]) -> OffsetFetchRequest {
    let mut topics: BTreeMap<&TopicName, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(&partition.topic).or_default().push(partition.partition);
    }
    let topics = topics.into_iter().map(|(topic, indexes)| (text(topic).into(), indexes));
    // Wait for offsets that an open transaction is about to commit (KIP-447).
    let request = OffsetFetchRequest::default().with_require_stable(version >= 7);
    if version < 8 {
        let topics = topics.map(|(topic, indexes)| {
            OffsetFetchRequestTopic::default().with_name(topic).with_partition_indexes(indexes)
        });
        return request.with_group_id(text(group).into()).with_topics(Some(topics.collect()));
    }
    let topics = topics.map(|(topic, indexes)| {
        OffsetFetchRequestTopics::default().with_name(topic).with_partition_indexes(indexes)
    });
    let asked = OffsetFetchRequestGroup::default()
        .with_group_id(text(group).into())
        .with_topics(Some(topics.collect()));
    request.with_groups(vec![asked])
}

/// One partition of an OffsetFetch response, independent of the version.
struct FetchedOffset<'a> {
    topic: &'a str,
    index: i32,
    code: i16,
    offset: i64,
    epoch: i32,
    metadata: Option<&'a str>,
}

fn parse_offsets(response: &OffsetFetchResponse) -> Result<Offsets, ClientError> {
    ClientError::check(response.error_code)?;
    let mut offsets = Offsets::new();
    let old = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|p| FetchedOffset {
            topic: topic.name.as_str(),
            index: p.partition_index,
            code: p.error_code,
            offset: p.committed_offset,
            epoch: p.committed_leader_epoch,
            metadata: p.metadata.as_ref().map(|text| text.as_str()),
        })
    });
    let mut all: Vec<FetchedOffset<'_>> = old.collect();
    for group in &response.groups {
        ClientError::check(group.error_code)?;
        all.extend(group.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|p| FetchedOffset {
                topic: topic.name.as_str(),
                index: p.partition_index,
                code: p.error_code,
                offset: p.committed_offset,
                epoch: p.committed_leader_epoch,
                metadata: p.metadata.as_ref().map(|text| text.as_str()),
            })
        }));
    }
    for found in all {
        match ResponseError::try_from_code(found.code) {
            // An unknown topic has no committed offsets.
            Some(ResponseError::UnknownTopicOrPartition) => continue,
            Some(error) => return Err(ClientError::Refused(error)),
            None if found.offset < 0 => continue,
            None => {}
        }
        let at = OffsetAndMetadata {
            offset: Offset(found.offset),
            leader_epoch: LeaderEpoch(found.epoch),
            metadata: found.metadata.unwrap_or_default().to_owned(),
        };
        offsets.insert(TopicPartition::new(found.topic, found.index), at);
    }
    Ok(offsets)
}
