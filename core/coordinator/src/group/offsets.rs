//! Committed offsets: commit, fetch, delete.

use std::collections::{BTreeMap, BTreeSet};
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
use ottla_wire::base::{Bug, COPIED_OFFSET_EPOCH, HashSet, Tick, TopicId, TopicName};

use super::coordinator::wire_string;
use super::writes::Completion;
use super::{
    Caller, CommittedOffset, GroupCoordinator, GroupId, GroupRecord, GroupState, GroupType,
    OffsetKey, Outputs, Response, Waiter,
};
use crate::runtime::Transaction;

/// The first version that returns GROUP_ID_NOT_FOUND for an unknown group.
const KNOWS_GROUP_ID_NOT_FOUND: i16 = 9;

/// The first version of TxnOffsetCommit that returns that error, and STALE_MEMBER_EPOCH (KIP-1319).
pub(super) const TXN_KNOWS_GROUP_ERRORS: i16 = 6;

/// The maximum bytes that one commit may write. Every record repeats the group and topic names, so
/// a small request can cause a large write; 100,000 partitions with long names are far below this.
const MAX_COMMIT_BYTES: usize = 256 << 20;

/// The maximum metadata length of an offset with an expiry time. Such an offset is stored in an
/// older record format, whose strings have an `i16` length.
const MAX_EXPIRING_METADATA_BYTES: usize = i16::MAX as usize;

/// The memory of an offset without its metadata.
pub(super) const OFFSET_BYTES: usize = 165;
/// The memory of the first node of a group's map of topics, and of a topic's map of partitions.
const TOPICS_BYTES: usize = 550;
const PARTITIONS_BYTES: usize = 750;

/// The offsets of one group, by topic and partition.
pub(super) type GroupOffsets = BTreeMap<TopicName, BTreeMap<i32, CommittedOffset>>;

/// The offsets of all groups.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Offsets {
    pub(super) by_group: BTreeMap<GroupId, GroupOffsets>,
    bytes: usize,
}

impl Offsets {
    /// The estimated memory of all offsets.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Counts the part of [`Self::bytes`] that belongs to one group.
    pub(super) fn bytes_of(&self, group: &str) -> usize {
        let Some(topics) = self.of_group(group) else { return 0 };
        let offsets = topics.values().flat_map(BTreeMap::values).map(CommittedOffset::bytes);
        group_bytes(group) + topics.keys().map(|it| topic_bytes(it)).chain(offsets).sum::<usize>()
    }

    pub(super) fn of_group(&self, group: &str) -> Option<&GroupOffsets> {
        self.by_group.get(group)
    }

    pub(super) fn get(&self, key: &OffsetKey) -> Option<&CommittedOffset> {
        self.by_group.get(&key.group)?.get(&key.topic)?.get(&key.partition)
    }

    pub(super) fn put(&mut self, key: OffsetKey, offset: CommittedOffset) {
        let topics = self.by_group.entry(key.group).or_insert_with_key(|group| {
            self.bytes += group_bytes(group);
            BTreeMap::new()
        });
        let partitions = topics.entry(key.topic).or_insert_with_key(|topic| {
            self.bytes += topic_bytes(topic);
            BTreeMap::new()
        });
        self.bytes += offset.bytes();
        self.bytes -= partitions.insert(key.partition, offset).map_or(0, |old| old.bytes());
    }

    pub(super) fn remove(&mut self, key: &OffsetKey) {
        let Some(topics) = self.by_group.get_mut(&key.group) else { return };
        let Some(partitions) = topics.get_mut(&key.topic) else { return };
        self.bytes -= partitions.remove(&key.partition).map_or(0, |old| old.bytes());
        if partitions.is_empty() {
            topics.remove(&key.topic);
            self.bytes -= topic_bytes(&key.topic);
        }
        if topics.is_empty() {
            self.by_group.remove(&key.group);
            self.bytes -= group_bytes(&key.group);
        }
    }

    pub(super) fn groups_with(&self, topics: &[TopicName]) -> BTreeSet<GroupId> {
        let concerned = self
            .by_group
            .iter()
            .filter(|(_, of_group)| topics.iter().any(|topic| of_group.contains_key(topic)));
        concerned.map(|(group, _)| Arc::clone(group)).collect()
    }

    /// Iterates over all offsets, in key order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (OffsetKey, &CommittedOffset)> {
        self.by_group.iter().flat_map(|(group, topics)| {
            topics.iter().flat_map(move |(topic, partitions)| {
                partitions.iter().map(move |(index, offset)| (key(group, topic, *index), offset))
            })
        })
    }
}

/// The group itself has a second copy of the id.
fn group_bytes(id: &str) -> usize {
    TOPICS_BYTES + 2 * id.len()
}

fn topic_bytes(name: &str) -> usize {
    PARTITIONS_BYTES + name.len()
}

impl GroupCoordinator {
    /// The keys of a group's offsets, committed or pending.
    pub(super) fn offset_keys(&self, id: &GroupId) -> BTreeSet<OffsetKey> {
        let topics = self.offsets.of_group(id).into_iter().flatten();
        let committed = topics.flat_map(|(topic, all)| all.keys().map(|at| key(id, topic, *at)));
        committed.chain(self.pending_offsets.of_group(id).cloned()).collect()
    }

    /// Whether an open transaction has offsets of this group.
    pub(super) fn has_pending_offsets(&self, id: &GroupId) -> bool {
        self.pending_offsets.of_group(id).next().is_some()
    }

    /// Handles OffsetCommit, or TxnOffsetCommit of a verified transaction.
    pub(super) fn commit(
        &mut self,
        now: Tick,
        caller: &Caller,
        request: &OffsetCommitRequest,
        transaction: Option<Transaction>,
        waiter: Waiter,
        out: &mut Outputs,
    ) {
        let checked = self.check_commit(caller, request, transaction.is_some());
        if let Err(error) = checked.and_then(|()| self.check_memory_for(now, &request.group_id)) {
            return out.reply(waiter, Response::Commit(commit_error(request, error)));
        }
        let id: GroupId = Arc::from(request.group_id.as_str());
        // A commit counts as a heartbeat, unless a producer sends it on the member's behalf.
        if transaction.is_none() {
            self.restart_session(now, &id, &request.member_id);
        }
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
            return out.reply(waiter, Response::Commit(refusal));
        }
        if Bug::PartialOffsetCommit.is_planted() {
            records.truncate(1);
        }
        let response = Response::Commit(response);
        match records.is_empty() {
            true => out.reply(waiter, response),
            false => {
                self.append_in(transaction, &id, records, Completion::Reply(waiter, response), out)
            }
        }
    }

    fn check_commit(
        &self,
        caller: &Caller,
        request: &OffsetCommitRequest,
        in_transaction: bool,
    ) -> Result<(), ResponseError> {
        let generation = request.generation_id_or_member_epoch;
        if request.group_id.len() > 32_000 || in_transaction && request.group_id.is_empty() {
            return Err(ResponseError::InvalidGroupId);
        }
        if generation < 0 && self.is_unread_copy(request) {
            return Ok(());
        }
        if let Some(slot) = self.modern.get(request.group_id.as_str()) {
            return slot.group.check_commit(request, caller.version, in_transaction);
        }
        let Some(group) = self.groups.get(request.group_id.as_str()) else {
            let since =
                if in_transaction { TXN_KNOWS_GROUP_ERRORS } else { KNOWS_GROUP_ID_NOT_FOUND };
            let knows_code = caller.version >= since;
            return match (generation < 0, knows_code) {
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
            // Producers from before KIP-447 do not name the member.
            return if in_transaction { Ok(()) } else { Err(ResponseError::UnknownMemberId) };
        }
        group.check_member(&request.member_id, instance)?;
        if generation != group.generation {
            return Err(ResponseError::IllegalGeneration);
        }
        match group.state {
            GroupState::CompletingRebalance if !in_transaction => {
                Err(ResponseError::RebalanceInProgress)
            }
            _ => Ok(()),
        }
    }

    /// Whether a mirror commits offsets of topics to which no member subscribes. Services that
    /// share a group id may move to this cluster one after the other.
    fn is_unread_copy(&self, request: &OffsetCommitRequest) -> bool {
        let id = request.group_id.as_str();
        let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions).peekable();
        partitions.peek().is_some()
            && partitions.all(|it| it.committed_leader_epoch == COPIED_OFFSET_EPOCH)
            && self.check_delete_offsets(id).is_ok()
            && !request.topics.iter().any(|topic| self.is_subscribed(id, &topic.name))
    }

    /// Handles OffsetFetch for one group.
    pub(super) fn fetch(
        &self,
        request: &OffsetFetchRequestGroup,
        stable: bool,
        waiter: Waiter,
        out: &mut Outputs,
    ) {
        let id = request.group_id.as_str();
        let response = OffsetFetchResponseGroup::default().with_group_id(request.group_id.clone());
        if let Some(Err(error)) = self.modern.get(id).map(|slot| slot.group.check_fetch(request)) {
            let response = response.with_error_code(error.code());
            return self.reply_for(id, waiter, Response::Fetch(response), out);
        }
        let offsets = self.offsets.of_group(id);
        let entry = |topic: &str, index: i32, offset: Option<&CommittedOffset>| match stable
            && self.pending_offsets.contains(&request.group_id, topic, index)
        {
            true => {
                fetched(index, None).with_error_code(ResponseError::UnstableOffsetCommit.code())
            }
            false => fetched(index, offset),
        };
        let topics = match &request.topics {
            None => offsets
                .into_iter()
                .flatten()
                .map(|(name, of_topic)| {
                    let partitions =
                        of_topic.iter().map(|(index, offset)| entry(name, *index, Some(offset)));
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
                        entry(
                            &topic.name,
                            *index,
                            offset.filter(|offset| offset.is_of(topic.topic_id)),
                        )
                    });
                    OffsetFetchResponseTopics::default()
                        .with_name(topic.name.clone())
                        .with_partitions(partitions.collect())
                })
                .collect(),
        };
        self.reply_for(id, waiter, Response::Fetch(response.with_topics(topics)), out);
    }

    /// Handles OffsetDelete.
    pub(super) fn delete_offsets(
        &mut self,
        request: &OffsetDeleteRequest,
        waiter: Waiter,
        out: &mut Outputs,
    ) {
        let id = GroupId::from(request.group_id.as_str());
        if let Err(error) = self.check_delete_offsets(&id) {
            let response = OffsetDeleteResponse::default().with_error_code(error.code());
            return out.reply(waiter, Response::DeleteOffsets(response));
        }
        let mut records = Vec::new();
        // Write one tombstone per offset, however often the request names it: each tombstone
        // repeats the group id, so duplicates would turn a small request into a large write.
        let mut deleted = HashSet::default();
        let mut topics = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let subscribed = self.is_subscribed(&id, &topic.name);
            let code = if subscribed { ResponseError::GroupSubscribedToTopic.code() } else { 0 };
            let name = TopicName::from(topic.name.as_str());
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let index = partition.partition_index;
                partitions.push(
                    OffsetDeleteResponsePartition::default()
                        .with_partition_index(index)
                        .with_error_code(code),
                );
                if !subscribed
                    && self.has_offset(&key(&id, &name, index))
                    && deleted.insert((topic.name.as_str(), index))
                {
                    records.push(tombstone(&id, &name, index));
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
            true => out.reply(waiter, response),
            false => self.append(&id, records, Completion::Reply(waiter, response), out),
        }
    }

    /// Sets `error` on the partitions whose offsets still exist after a partly failed deletion.
    pub(super) fn mark_undeleted(
        &self,
        group: &GroupId,
        mut response: OffsetDeleteResponse,
        error: ResponseError,
    ) -> OffsetDeleteResponse {
        for topic in &mut response.topics {
            let name = TopicName::from(topic.name.as_str());
            let partitions = topic.partitions.iter_mut().filter(|p| p.error_code == 0);
            for partition in
                partitions.filter(|p| self.has_offset(&key(group, &name, p.partition_index)))
            {
                partition.error_code = error.code();
            }
        }
        response
    }

    /// Whether the key has an offset, committed or pending.
    fn has_offset(&self, key: &OffsetKey) -> bool {
        self.offsets.get(key).is_some() || self.pending_offsets.has(key)
    }

    /// Whether a member of the group may be subscribed to `topic`.
    pub(super) fn is_subscribed(&self, id: &str, topic: &str) -> bool {
        self.groups.get(id).is_some_and(|group| group.is_subscribed_to(topic))
            || self.modern.get(id).is_some_and(|slot| slot.group.is_subscribed_to(topic))
    }

    fn check_delete_offsets(&self, id: &str) -> Result<(), ResponseError> {
        if id.is_empty() {
            return Err(ResponseError::InvalidGroupId);
        }
        if matches!(self.type_of(id), None | Some(GroupType::Share)) {
            return Err(ResponseError::GroupIdNotFound);
        }
        match self
            .groups
            .get(id)
            .is_none_or(|it| it.is(GroupState::Empty) || it.is_consumer_group())
        {
            true => Ok(()),
            false => Err(ResponseError::NonEmptyGroup),
        }
    }
}

impl CommittedOffset {
    fn bytes(&self) -> usize {
        OFFSET_BYTES + self.metadata.len()
    }

    /// Whether the offset was committed for this topic id, not for an older topic of the same name.
    pub(super) fn is_of(&self, topic_id: TopicId) -> bool {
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
    GroupRecord::Offset(key(group, topic, partition), None)
}

fn key(group: &GroupId, topic: &TopicName, partition: i32) -> OffsetKey {
    OffsetKey { group: Arc::clone(group), topic: Arc::clone(topic), partition }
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
