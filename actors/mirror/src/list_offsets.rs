//! Asks each leader once for offsets, so that a partition without one delays no other.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use ottla_client::{Admin, IsolationLevel, Route};
use ottla_wire::base::{BrokerId, LeaderEpoch, TopicPartition};
use ottla_wire::codec::text;

use crate::machine::Offsets;
use crate::promptly;

/// The timestamps with which ListOffsets asks for the end and the start of a log.
pub(crate) const LATEST: i64 = -1;
pub(crate) const EARLIEST: i64 = -2;

/// A question about one partition.
pub(crate) struct Query<'a> {
    pub(crate) at: &'a TopicPartition,
    pub(crate) leader: BrokerId,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) timestamp: i64,
}

pub(crate) type Listed = BTreeMap<TopicPartition, ListOffsetsPartitionResponse>;

/// Returns the responses that have no error.
pub(crate) async fn list(
    admin: &Admin,
    queries: Vec<Query<'_>>,
    isolation: IsolationLevel,
) -> Listed {
    let mut by_leader: BTreeMap<BrokerId, BTreeMap<&str, Vec<_>>> = BTreeMap::new();
    for Query { at, leader, epoch, timestamp } in queries {
        let entry = ListOffsetsPartition::default()
            .with_partition_index(at.partition)
            .with_current_leader_epoch(epoch.0)
            .with_timestamp(timestamp);
        by_leader.entry(leader).or_default().entry(&at.topic).or_default().push(entry);
    }
    let requests = by_leader.into_iter().map(|(leader, topics)| {
        let topics = topics.into_iter().map(|(name, partitions)| {
            ListOffsetsTopic::default().with_name(text(name).into()).with_partitions(partitions)
        });
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_isolation_level((isolation == IsolationLevel::ReadCommitted).into())
            .with_topics(topics.collect());
        promptly(admin.request_with(Route::Broker(leader), 7, move |_| request.clone(), |_| 0))
    });
    let mut listed = Listed::new();
    for topic in join_all(requests).await.into_iter().flatten().flat_map(|it| it.topics) {
        for it in topic.partitions.into_iter().filter(|it| it.error_code == 0) {
            listed.insert(TopicPartition::new(topic.name.as_str(), it.partition_index), it);
        }
    }
    listed
}

pub(crate) fn offsets(listed: Listed) -> Offsets {
    listed.into_iter().filter(|(_, it)| it.offset >= 0).map(|(at, it)| (at, it.offset)).collect()
}
