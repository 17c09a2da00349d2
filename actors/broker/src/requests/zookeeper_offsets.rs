//! Version 0 of OffsetCommit and OffsetFetch on a broker with `zookeeper.connect`. As in Kafka, the
//! offsets are those in ZooKeeper, and have no metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use kafka_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use ottla_bridge::{ConsumerOffsets, OffsetAccess, OffsetResults, ZkError};
use ottla_metadata::MetadataImage;
use ottla_metadata::acl::Resource;
use ottla_wire::base::TopicPartition;

use super::Request;

pub(super) async fn commit(
    request: Request,
    body: OffsetCommitRequest,
    offsets: Arc<ConsumerOffsets>,
) {
    let mut batch = Batch::new(&request, &body.group_id);
    for topic in &body.topics {
        for it in &topic.partitions {
            batch.add(
                &request,
                &topic.name,
                it.partition_index,
                OffsetAccess::Commit(it.committed_offset),
            );
        }
    }
    batch.execute(&offsets).await;
    let topics = body.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| {
            let error = batch.result(&topic.name, it.partition_index).err();
            OffsetCommitResponsePartition::default()
                .with_partition_index(it.partition_index)
                .with_error_code(error.map_or(0, |error| error.code()))
        });
        OffsetCommitResponseTopic::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    request.respond(&OffsetCommitResponse::default().with_topics(topics.collect()));
}

pub(super) async fn fetch(
    request: Request,
    body: OffsetFetchRequest,
    offsets: Arc<ConsumerOffsets>,
) {
    let mut batch = Batch::new(&request, &body.group_id);
    let wanted = body.topics.as_deref().unwrap_or_default();
    for topic in wanted {
        for index in &topic.partition_indexes {
            batch.add(&request, &topic.name, *index, OffsetAccess::Fetch);
        }
    }
    batch.execute(&offsets).await;
    let topics = wanted.iter().map(|topic| {
        let partitions = topic.partition_indexes.iter().map(|index| {
            let result = batch.result(&topic.name, *index);
            OffsetFetchResponsePartition::default()
                .with_partition_index(*index)
                .with_committed_offset(result.unwrap_or(-1))
                .with_error_code(result.err().map_or(0, |error| error.code()))
        });
        OffsetFetchResponseTopic::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    request.respond(&OffsetFetchResponse::default().with_topics(topics.collect()));
}

/// The partitions of one request. Only those that exist reach ZooKeeper, each once.
struct Batch<'a> {
    /// `None` if the group id cannot name a znode.
    group: Option<&'a str>,
    image: Arc<MetadataImage>,
    accesses: BTreeMap<TopicPartition, OffsetAccess>,
    /// The topics that the client has no right to.
    denied: BTreeSet<&'a str>,
    results: OffsetResults,
}

impl<'a> Batch<'a> {
    fn new(request: &Request, group: &'a str) -> Self {
        Self {
            group: ConsumerOffsets::is_valid_group(group).then_some(group),
            image: request.node.image.load_full(),
            accesses: BTreeMap::new(),
            denied: BTreeSet::new(),
            results: OffsetResults::new(),
        }
    }

    fn add(&mut self, request: &Request, topic: &'a str, index: i32, access: OffsetAccess) {
        if request.authorize(Resource::topic(topic)).is_err() {
            self.denied.insert(topic);
        } else if self.image.partition(topic, index).is_some() {
            self.accesses.insert(TopicPartition::new(topic, index), access);
        }
    }

    async fn execute(&mut self, offsets: &ConsumerOffsets) {
        if let Some(group) = self.group.filter(|_| !self.accesses.is_empty()) {
            self.results = offsets.access(group, std::mem::take(&mut self.accesses)).await;
        }
    }

    fn result(&self, topic: &str, index: i32) -> Result<i64, ResponseError> {
        if self.denied.contains(topic) {
            return Err(ResponseError::TopicAuthorizationFailed);
        }
        if self.group.is_none() {
            return Err(ResponseError::InvalidGroupId);
        }
        if self.image.partition(topic, index).is_none() {
            return Err(ResponseError::UnknownTopicOrPartition);
        }
        match self.results.get(&TopicPartition::new(topic, index)) {
            // In this version, Kafka reports a missing offset like a missing partition.
            Some(Ok(offset)) => offset.ok_or(ResponseError::UnknownTopicOrPartition),
            Some(Err(ZkError::Rejected(reason))) => {
                tracing::debug!(group = self.group, reason, "cannot use an offset in ZooKeeper");
                Err(ResponseError::UnknownServerError)
            }
            Some(Err(ZkError::Conflict | ZkError::Unreachable)) | None => {
                Err(ResponseError::CoordinatorNotAvailable)
            }
        }
    }
}
