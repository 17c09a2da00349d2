//! Commits and fetches offsets at the group coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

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
use ottla_wire::base::{Bug, LeaderEpoch, Offset, TopicId, TopicName, TopicPartition};

use super::ConsumerError;
use super::outputs::text;
use super::shared::Shared;
use crate::ClientError;
use crate::cluster::{Cluster, Route};
use crate::machine::fetcher::Position;
use crate::machine::membership::Identity;

pub(super) type TopicIds = BTreeMap<TopicName, TopicId>;

/// The version of OffsetCommit and OffsetFetch that has topic ids instead of names, so that an
/// offset in a deleted topic does not count for a new topic of that name.
const BY_ID: i16 = 10;
/// The last version of OffsetCommit in which an offset has a retention of its own.
const WITH_RETENTION: i16 = 4;

const UNKNOWN_TOPIC_ID: ClientError = ClientError::Refused(ResponseError::UnknownTopicId);
const UNKNOWN_TOPIC: ClientError = ClientError::Refused(ResponseError::UnknownTopicOrPartition);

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

/// Commits for a member as it was when its offsets were read.
pub(super) struct Committer {
    pub(super) shared: Arc<Shared>,
    pub(super) cluster: Rc<Cluster>,
    pub(super) group: String,
    pub(super) identity: Identity,
    /// Whether the member has lost its generation. A group without members would accept its commit,
    /// although others may have committed later offsets.
    pub(super) is_former_member: bool,
    /// The topics that the offsets belong to. Others are committed by name.
    pub(super) topic_ids: TopicIds,
}

impl Committer {
    /// Commits offsets in a single attempt.
    pub(super) async fn try_commit(&self, offsets: &Offsets) -> Result<(), ClientError> {
        self.attempt(&self.identity, offsets).await
    }

    /// Commits offsets, retrying retriable errors until `default.api.timeout.ms` expires.
    pub(super) async fn commit(&self, offsets: &Offsets) -> Result<(), ConsumerError> {
        let config = self.cluster.config();
        let attempts = async {
            let mut identity = self.identity.clone();
            while let Err(error) = self.attempt(&identity, offsets).await {
                let is_stale = error == ClientError::Refused(ResponseError::StaleMemberEpoch);
                if !is_stale && (!error.is_retriable() || is_membership_error(&error)) {
                    return Err(error);
                }
                tokio::time::sleep(config.retry_backoff).await;
                if is_stale {
                    identity = self.current_identity(offsets).ok_or(error)?;
                } else if [UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC].contains(&error)
                    && self.has_deleted_topic(offsets).await
                {
                    return Err(error);
                }
            }
            Ok(())
        };
        let result = tokio::time::timeout(config.api_timeout, attempts).await;
        Ok(result.unwrap_or(Err(ClientError::TimedOut))?)
    }

    /// The member's present identity, if it has owned these partitions all along. Otherwise a retry
    /// in a newer epoch could overwrite the commit of another member.
    fn current_identity(&self, offsets: &Offsets) -> Option<Identity> {
        let state = self.shared.lock();
        let mut since = offsets.keys().map(|partition| state.owned_since.get(partition));
        let is_owner = since.all(|it| it.is_some_and(|epoch| *epoch <= self.identity.generation));
        state.identity.clone().filter(|it| is_owner && it.generation >= 0 && !state.closed)
    }

    /// Tells a deleted topic from one that the coordinator has not heard of yet.
    async fn has_deleted_topic(&self, offsets: &Offsets) -> bool {
        let names = topic_names(offsets.keys());
        _ = self.cluster.refresh(Some(&names), false).await;
        let current = known_ids(&self.cluster, &names);
        names.iter().any(|name| current.get(name) != self.topic_ids.get(name))
    }

    async fn attempt(&self, identity: &Identity, offsets: &Offsets) -> Result<(), ClientError> {
        if offsets.is_empty() {
            return Ok(());
        }
        if self.is_former_member && !Bug::EvictedMemberCommits.is_planted() {
            return Err(ClientError::Refused(ResponseError::UnknownMemberId));
        }
        let route = Route::Coordinator(self.group.clone());
        let timeout = self.cluster.config().request_timeout;
        let retention_ms = self.shared.lock().offset_retention_ms;
        let call = async {
            let connection = self.cluster.connection(&route).await?;
            if let Some(retention_ms) = retention_ms
                && let Ok(version) = connection.version::<OffsetCommitRequest>(WITH_RETENTION)
            {
                let request = commit_request(version, &self.group, identity, offsets)
                    .with_group_instance_id(None)
                    .with_retention_time_ms(retention_ms);
                return connection.call(version, &request, timeout).await;
            }
            let newest = newest_version(&self.topic_ids, offsets.keys());
            let version = connection.version::<OffsetCommitRequest>(newest)?;
            let mut request = commit_request(version, &self.group, identity, offsets);
            for topic in &mut request.topics {
                topic.topic_id =
                    self.topic_ids.get(topic.name.as_str()).copied().unwrap_or_default();
            }
            connection.call(version, &request, timeout).await
        };
        let result = call.await.and_then(|response| first_error(&response).map_or(Ok(()), Err));
        if result.as_ref().is_err_and(is_coordinator_error) {
            self.cluster.invalidate(&route);
        }
        result
    }
}

fn topic_names<'a>(partitions: impl Iterator<Item = &'a TopicPartition>) -> Vec<TopicName> {
    Vec::from_iter(partitions.map(|it| it.topic.clone()).collect::<BTreeSet<_>>())
}

fn known_ids(cluster: &Cluster, names: &[TopicName]) -> TopicIds {
    let metadata = cluster.metadata();
    let ids = names.iter().filter_map(|name| Some((name.clone(), metadata.topic(name)?.id)));
    ids.filter(|(_, id)| !id.is_nil()).collect()
}

/// The newest version that can express a request about these partitions.
fn newest_version<'a>(
    ids: &TopicIds,
    mut partitions: impl Iterator<Item = &'a TopicPartition>,
) -> i16 {
    if partitions.all(|it| ids.contains_key(&it.topic)) { BY_ID } else { BY_ID - 1 }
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
        match fetch(cluster, group, partitions).await.and_then(|it| parse_offsets(&it)) {
            Ok(found) => return Ok(found),
            Err(error) if error.is_retriable() => {
                if error == UNKNOWN_TOPIC_ID {
                    _ = cluster.refresh(Some(&topic_names(partitions.iter())), false).await;
                }
                if is_coordinator_error(&error) {
                    cluster.invalidate(&route);
                }
                tokio::time::sleep(cluster.config().retry_backoff).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Sends OffsetFetch, with topic ids if possible. The response has the topics' names.
async fn fetch(
    cluster: &Cluster,
    group: &str,
    partitions: &[TopicPartition],
) -> Result<OffsetFetchResponse, ClientError> {
    let timeout = cluster.config().request_timeout;
    let connection = cluster.connection(&Route::Coordinator(group.to_owned())).await?;
    let names = topic_names(partitions.iter());
    let has_ids = connection.version::<OffsetFetchRequest>(BY_ID)? == BY_ID;
    if has_ids && known_ids(cluster, &names).len() < names.len() {
        cluster.refresh(Some(&names), false).await?;
    }
    let ids = known_ids(cluster, &names);
    let version =
        connection.version::<OffsetFetchRequest>(newest_version(&ids, partitions.iter()))?;
    let mut request = fetch_request(version, group, partitions);
    for topic in request.groups.iter_mut().flat_map(|group| group.topics.iter_mut().flatten()) {
        topic.topic_id = ids.get(topic.name.as_str()).copied().unwrap_or_default();
    }
    let mut response = connection.call(version, &request, timeout).await?;
    if version < BY_ID {
        return Ok(response);
    }
    let metadata = cluster.metadata();
    for topic in response.groups.iter_mut().flat_map(|group| &mut group.topics) {
        topic.name = text(metadata.name_of(topic.topic_id).ok_or(UNKNOWN_TOPIC_ID)?).into();
    }
    Ok(response)
}

/// The request names no member, so no change of the member epoch can make it stale.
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
