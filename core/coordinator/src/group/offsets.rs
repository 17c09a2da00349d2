//! Committed offsets: commit, fetch, delete.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestPartition;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
};
use ottla_wire::base::{Bug, HashSet, Tick, TopicId, TopicName};

use super::append::Completion;
use super::calls::reply;
use super::coordinator::wire_string;
use super::state::Group;
use super::{
    Caller, CommittedOffset, GroupCoordinator, GroupId, GroupRecord, GroupState, OffsetKey,
    Outputs, Response, Waiter,
};

/// The first version that returns GROUP_ID_NOT_FOUND for an unknown group.
const KNOWS_GROUP_ID_NOT_FOUND: i16 = 9;

/// The maximum bytes that one commit may write. Every record repeats the group and topic names, so
/// a small request can cause a large write; 100,000 partitions with long names are far below this.
const MAX_COMMIT_BYTES: usize = 256 << 20;

/// The maximum metadata length of an offset with an expiry time. Such an offset is stored in an
/// older record format, whose strings have an `i16` length.
const MAX_EXPIRING_METADATA_BYTES: usize = i16::MAX as usize;

/// The offsets of one group, by topic and partition.
pub(super) type GroupOffsets = BTreeMap<TopicName, BTreeMap<i32, CommittedOffset>>;

/// The offsets of all groups.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Offsets {
    by_group: BTreeMap<GroupId, GroupOffsets>,
    count: usize,
}

impl Offsets {
    pub(super) fn of_group(&self, group: &str) -> Option<&GroupOffsets> {
        self.by_group.get(group)
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn get(&self, key: &OffsetKey) -> Option<&CommittedOffset> {
        self.by_group.get(&key.group)?.get(&key.topic)?.get(&key.partition)
    }

    pub(super) fn put(&mut self, key: OffsetKey, offset: CommittedOffset) {
        let partitions = self.by_group.entry(key.group).or_default().entry(key.topic).or_default();
        self.count += usize::from(partitions.insert(key.partition, offset).is_none());
    }

    pub(super) fn remove(&mut self, key: &OffsetKey) {
        let Some(topics) = self.by_group.get_mut(&key.group) else { return };
        let Some(partitions) = topics.get_mut(&key.topic) else { return };
        self.count -= usize::from(partitions.remove(&key.partition).is_some());
        if partitions.is_empty() {
            topics.remove(&key.topic);
        }
        if topics.is_empty() {
            self.by_group.remove(&key.group);
        }
    }

    pub(super) fn groups_with(&self, topics: &[TopicName]) -> Vec<GroupId> {
        let concerned = self
            .by_group
            .iter()
            .filter(|(_, of_group)| topics.iter().any(|topic| of_group.contains_key(topic)));
        concerned.map(|(group, _)| Arc::clone(group)).collect()
    }

    /// Iterates over the offsets after the key `after`, in key order.
    pub(super) fn after(
        &self,
        after: Option<&OffsetKey>,
    ) -> impl Iterator<Item = (OffsetKey, &CommittedOffset)> {
        let from = after.map_or(Bound::Unbounded, |key| Bound::Included(&key.group));
        let groups = self.by_group.range::<GroupId, _>((from, Bound::Unbounded));
        let all = groups.flat_map(|(group, topics)| {
            topics.iter().flat_map(move |(topic, partitions)| {
                partitions.iter().map(move |(partition, offset)| {
                    let (group, topic) = (Arc::clone(group), Arc::clone(topic));
                    (OffsetKey { group, topic, partition: *partition }, offset)
                })
            })
        });
        let after = after.cloned();
        all.skip_while(move |(key, _)| after.as_ref().is_some_and(|after| key <= after))
    }
}

impl GroupCoordinator {
    /// Handles OffsetCommit.
    pub(super) fn commit(
        &mut self,
        now: Tick,
        caller: &Caller,
        request: &OffsetCommitRequest,
        waiter: Waiter,
        out: &mut Outputs,
    ) {
        if let Err(error) = self.check_commit(caller, request) {
            return reply(out, waiter, Response::Commit(commit_error(request, error)));
        }
        let id: GroupId = Arc::from(request.group_id.as_str());
        // A commit counts as a heartbeat.
        self.restart_session(now, &id, &request.member_id);
        let mut records = Vec::new();
        let mut response = OffsetCommitResponse::default();
        let retention = request.retention_time_ms;
        let expires = (retention != -1).then(|| now.wall_ms.saturating_add(retention));
        for topic in &request.topics {
            let name: TopicName = Arc::from(topic.name.0.as_str());
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let index = partition.partition_index;
                let part = OffsetCommitResponsePartition::default().with_partition_index(index);
                let metadata = partition.committed_metadata.as_deref().unwrap_or_default();
                // Kafka measures the length in UTF-16 code units, as a Java string.
                if metadata.encode_utf16().count() > self.settings.offset_metadata_max_bytes
                    || expires.is_some() && metadata.len() > MAX_EXPIRING_METADATA_BYTES
                {
                    let code = ResponseError::OffsetMetadataTooLarge.code();
                    partitions.push(part.with_error_code(code));
                    continue;
                }
                partitions.push(part);
                let group = Arc::clone(&id);
                let key = OffsetKey { group, topic: Arc::clone(&name), partition: index };
                let offset = CommittedOffset {
                    topic_id: topic.topic_id,
                    ..committed(now, partition, metadata, expires)
                };
                records.push(GroupRecord::Offset(key, Some(offset)));
            }
            response.topics.push(
                OffsetCommitResponseTopic::default()
                    .with_name(topic.name.clone())
                    .with_partitions(partitions),
            );
        }
        if records.iter().map(GroupRecord::size).sum::<usize>() > MAX_COMMIT_BYTES {
            let refusal = commit_error(request, ResponseError::InvalidCommitOffsetSize);
            return reply(out, waiter, Response::Commit(refusal));
        }
        if Bug::PartialOffsetCommit.is_planted() {
            records.truncate(1);
        }
        let response = Response::Commit(response);
        match records.is_empty() {
            true => reply(out, waiter, response),
            false => self.append(&id, records, Completion::Reply(waiter, response)),
        }
    }

    fn check_commit(
        &self,
        caller: &Caller,
        request: &OffsetCommitRequest,
    ) -> Result<(), ResponseError> {
        let generation = request.generation_id_or_member_epoch;
        if request.group_id.len() > 32_000 {
            return Err(ResponseError::InvalidGroupId);
        }
        let Some(group) = self.groups.get(request.group_id.as_str()) else {
            return match (generation < 0, caller.version >= KNOWS_GROUP_ID_NOT_FOUND) {
                // A negative generation comes from an admin client or a manually assigned consumer;
                // its commit creates a group without members.
                (true, _) => Ok(()),
                (false, true) => Err(ResponseError::GroupIdNotFound),
                (false, false) => Err(ResponseError::IllegalGeneration),
            };
        };
        if generation < 0 && group.is(GroupState::Empty) {
            return Ok(());
        }
        let instance = request.group_instance_id.as_deref();
        if generation < 0 && request.member_id.is_empty() && instance.is_none() {
            return Err(ResponseError::UnknownMemberId);
        }
        group.check_member(&request.member_id, instance)?;
        if generation != group.generation {
            return Err(ResponseError::IllegalGeneration);
        }
        match group.state {
            GroupState::CompletingRebalance => Err(ResponseError::RebalanceInProgress),
            _ => Ok(()),
        }
    }

    /// Handles OffsetFetch for one group.
    pub(super) fn fetch(
        &self,
        request: &OffsetFetchRequestGroup,
        waiter: Waiter,
        out: &mut Outputs,
    ) {
        let offsets = self.offsets.of_group(&request.group_id);
        let topics = match &request.topics {
            None => offsets
                .into_iter()
                .flatten()
                .map(|(name, of_topic)| {
                    let partitions =
                        of_topic.iter().map(|(index, offset)| fetched(*index, Some(offset)));
                    OffsetFetchResponseTopics::default()
                        .with_name(wire_string(name).into())
                        .with_partitions(partitions.collect())
                })
                .collect(),
            Some(topics) => topics
                .iter()
                .map(|topic| {
                    let of_topic = offsets.and_then(|offsets| offsets.get(topic.name.as_str()));
                    let partitions = topic.partition_indexes.iter().map(|index| {
                        let offset = of_topic.and_then(|of_topic| of_topic.get(index));
                        fetched(*index, offset.filter(|offset| offset.is_of(topic.topic_id)))
                    });
                    OffsetFetchResponseTopics::default()
                        .with_name(topic.name.clone())
                        .with_partitions(partitions.collect())
                })
                .collect(),
        };
        let response = OffsetFetchResponseGroup::default()
            .with_group_id(request.group_id.clone())
            .with_topics(topics);
        reply(out, waiter, Response::Fetch(response));
    }

    /// Handles OffsetDelete.
    pub(super) fn delete_offsets(
        &mut self,
        request: &OffsetDeleteRequest,
        waiter: Waiter,
        out: &mut Outputs,
    ) {
        let group = match self.check_delete_offsets(request) {
            Ok(group) => group,
            Err(error) => {
                let response = OffsetDeleteResponse::default().with_error_code(error.code());
                return reply(out, waiter, Response::DeleteOffsets(response));
            }
        };
        let id = Arc::clone(&group.id);
        let offsets = self.offsets.of_group(&id);
        let mut records = Vec::new();
        // Write one tombstone per offset, however often the request names it: each tombstone
        // repeats the group id, so duplicates would turn a small request into a large write.
        let mut deleted = HashSet::default();
        let mut topics = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let subscribed = group.is_subscribed_to(&topic.name);
            let code = if subscribed { ResponseError::GroupSubscribedToTopic.code() } else { 0 };
            let stored = offsets.and_then(|offsets| offsets.get_key_value(topic.name.as_str()));
            let stored = stored.filter(|_| !subscribed);
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let index = partition.partition_index;
                partitions.push(
                    OffsetDeleteResponsePartition::default()
                        .with_partition_index(index)
                        .with_error_code(code),
                );
                if let Some((name, _)) = stored.filter(|(_, all)| all.contains_key(&index))
                    && deleted.insert((name, index))
                {
                    records.push(tombstone(&id, name, index));
                }
            }
            topics.push(
                OffsetDeleteResponseTopic::default()
                    .with_name(topic.name.clone())
                    .with_partitions(partitions),
            );
        }
        let response = Response::DeleteOffsets(OffsetDeleteResponse::default().with_topics(topics));
        match records.is_empty() {
            true => reply(out, waiter, response),
            false => self.append(&id, records, Completion::Reply(waiter, response)),
        }
    }

    /// Sets `error` on the partitions whose offsets still exist after a partly failed deletion.
    pub(super) fn mark_undeleted(
        &self,
        group: &GroupId,
        mut response: OffsetDeleteResponse,
        error: ResponseError,
    ) -> OffsetDeleteResponse {
        let offsets = self.offsets.of_group(group);
        for topic in &mut response.topics {
            let Some(left) = offsets.and_then(|all| all.get(topic.name.as_str())) else { continue };
            let partitions = topic.partitions.iter_mut().filter(|p| p.error_code == 0);
            for partition in partitions.filter(|p| left.contains_key(&p.partition_index)) {
                partition.error_code = error.code();
            }
        }
        response
    }

    fn check_delete_offsets(&self, request: &OffsetDeleteRequest) -> Result<&Group, ResponseError> {
        if request.group_id.is_empty() {
            return Err(ResponseError::InvalidGroupId);
        }
        let group = self.groups.get(request.group_id.as_str());
        let group = group.ok_or(ResponseError::GroupIdNotFound)?;
        match group.is(GroupState::Empty) || group.is_consumer_group() {
            true => Ok(group),
            false => Err(ResponseError::NonEmptyGroup),
        }
    }
}

impl CommittedOffset {
    /// Whether the offset was committed for this topic id, not for an older topic of the same name.
    fn is_of(&self, topic_id: TopicId) -> bool {
        self.topic_id.is_nil() || topic_id.is_nil() || self.topic_id == topic_id
    }
}

fn committed(
    now: Tick,
    partition: &OffsetCommitRequestPartition,
    metadata: &str,
    expire_timestamp: Option<i64>,
) -> CommittedOffset {
    CommittedOffset {
        offset: partition.committed_offset,
        leader_epoch: partition.committed_leader_epoch,
        metadata: Arc::from(metadata),
        commit_timestamp: now.wall_ms,
        expire_timestamp,
        topic_id: TopicId::nil(),
    }
}

fn fetched(index: i32, offset: Option<&CommittedOffset>) -> OffsetFetchResponsePartitions {
    let response = OffsetFetchResponsePartitions::default().with_partition_index(index);
    match offset {
        Some(offset) => response
            .with_committed_offset(offset.offset)
            .with_committed_leader_epoch(offset.leader_epoch)
            .with_metadata(Some(wire_string(&offset.metadata))),
        None => response
            .with_committed_offset(-1)
            .with_committed_leader_epoch(-1)
            .with_metadata(Some(wire_string(""))),
    }
}

/// Returns the tombstone for one offset.
pub(super) fn tombstone(group: &GroupId, topic: &TopicName, partition: i32) -> GroupRecord {
    let (group, topic) = (Arc::clone(group), Arc::clone(topic));
    GroupRecord::Offset(OffsetKey { group, topic, partition }, None)
}

/// Builds a response that rejects every partition of a commit.
pub(super) fn commit_error(
    request: &OffsetCommitRequest,
    error: ResponseError,
) -> OffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            OffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(error.code())
        });
        OffsetCommitResponseTopic::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    OffsetCommitResponse::default().with_topics(topics.collect())
}
