//! Consumer lag data for partitions that other brokers lead but that groups coordinated by this
//! broker consume. The leaders are queried with ordinary client requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    BrokerId as WireId, FetchRequest, ListOffsetsRequest, TopicName as WireName,
};
use kafka_protocol::protocol::{Request, StrBytes, VersionRange};
use ottla_client::ClientError;
use ottla_coordinator::group::Aborted;
use ottla_wire::base::{BrokerId, Offset, ProducerId, TopicPartition};

use crate::interbroker::Pool;
use crate::node::Node;

/// The timeout for each request, including connecting.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum record bytes per fetch response; only the batch headers are needed.
const MAX_BYTES: i32 = 4 << 20;
/// The isolation level of all requests.
const READ_COMMITTED: i8 = 1;
/// The API version ranges that identify topics by name.
const LIST_OFFSETS: VersionRange = VersionRange { min: 4, max: 7 };
const FETCH: VersionRange = VersionRange { min: 4, max: 12 };
/// The ListOffsets timestamp that requests the last stable offset.
pub(super) const LATEST: i64 = -1;
/// The ListOffsets timestamp that requests the log start offset.
pub(super) const EARLIEST: i64 = -2;

/// What a `read_committed` fetch returned for one partition.
pub(super) struct Fetched {
    /// The fetch offset.
    pub(super) from: Offset,
    pub(super) batches: Bytes,
    pub(super) aborted: Vec<Aborted>,
}

/// Connections to the other brokers, reused between scrapes.
#[derive(Default)]
pub(super) struct Remote(Option<Pool>);

impl Remote {
    /// Returns the [`LATEST`] or [`EARLIEST`] offsets of those partitions whose leaders respond.
    pub(super) async fn offsets(
        &mut self,
        node: &Node,
        wanted: BTreeSet<TopicPartition>,
        which: i64,
    ) -> Vec<(TopicPartition, Offset)> {
        let mut found = Vec::new();
        for (leader, wanted) in by_leader(node, wanted.into_iter().map(|it| (it, Offset::NONE))) {
            let topics = topics(&wanted, |index, _| {
                ListOffsetsPartition::default()
                    .with_partition_index(index)
                    .with_current_leader_epoch(-1)
                    .with_timestamp(which)
            });
            let topics = topics.into_iter().map(|(name, partitions)| {
                ListOffsetsTopic::default().with_name(name).with_partitions(partitions)
            });
            let request = ListOffsetsRequest::default()
                .with_replica_id(WireId(-1))
                .with_isolation_level(READ_COMMITTED)
                .with_topics(topics.collect());
            let Ok(response) = self.call(node, leader, LIST_OFFSETS, &request).await else {
                continue;
            };
            for topic in &response.topics {
                let good = topic.partitions.iter().filter(|it| it.error_code == 0);
                found.extend(good.map(|it| {
                    let partition = TopicPartition::new(topic.name.as_str(), it.partition_index);
                    (partition, Offset(it.offset))
                }));
            }
        }
        found
    }

    /// Reads up to `max_bytes` of each partition whose leader responds. A larger batch is returned
    /// only if it is first in its response.
    pub(super) async fn read(
        &mut self,
        node: &Node,
        wanted: BTreeMap<TopicPartition, Offset>,
        max_bytes: u32,
    ) -> BTreeMap<TopicPartition, Fetched> {
        let mut found = BTreeMap::new();
        for (leader, wanted) in by_leader(node, wanted.into_iter()) {
            let topics = topics(&wanted, |index, offset| {
                FetchPartition::default()
                    .with_partition(index)
                    .with_fetch_offset(offset.0)
                    .with_partition_max_bytes(max_bytes.cast_signed())
            });
            let topics = topics.into_iter().map(|(name, partitions)| {
                FetchTopic::default().with_topic(name).with_partitions(partitions)
            });
            let request = FetchRequest::default()
                .with_replica_id(WireId(-1))
                .with_isolation_level(READ_COMMITTED)
                .with_max_bytes(MAX_BYTES)
                .with_session_epoch(-1)
                .with_topics(topics.collect());
            let Ok(response) = self.call(node, leader, FETCH, &request).await else { continue };
            for topic in &response.responses {
                for data in &topic.partitions {
                    let partition = TopicPartition::new(topic.topic.as_str(), data.partition_index);
                    let Some(from) = wanted.get(&partition).copied() else { continue };
                    let aborted = data.aborted_transactions.iter().flatten().map(|it| Aborted {
                        first_offset: Offset(it.first_offset),
                        producer_id: ProducerId(it.producer_id.0),
                    });
                    let batches = data.records.clone().unwrap_or_default();
                    found.insert(partition, Fetched { from, batches, aborted: aborted.collect() });
                }
            }
        }
        found
    }

    async fn call<R: Request>(
        &mut self,
        node: &Node,
        broker: BrokerId,
        versions: VersionRange,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let new =
            || Pool::new(node.brokers.connector().clone(), crate::interbroker::METRICS_CLIENT_ID);
        self.0
            .get_or_insert_with(new)
            .call(broker, versions.min..=versions.max, request, TIMEOUT)
            .await
    }
}

/// Groups the partitions by leader, keeping only leaders that are other, live brokers.
fn by_leader(
    node: &Node,
    wanted: impl Iterator<Item = (TopicPartition, Offset)>,
) -> BTreeMap<BrokerId, BTreeMap<TopicPartition, Offset>> {
    let image = node.image.load_full();
    let mut leaders: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for (partition, offset) in wanted {
        let known = image.partition(&partition.topic, partition.partition);
        let leader = known.map(|known| known.leader);
        if let Some(leader) = leader.filter(|it| *it != node.broker_id && image.is_alive(*it)) {
            leaders.entry(leader).or_default().insert(partition, offset);
        }
    }
    leaders
}

/// Groups partitions by topic, as requests list them.
fn topics<T>(
    wanted: &BTreeMap<TopicPartition, Offset>,
    make: impl Fn(i32, Offset) -> T,
) -> Vec<(WireName, Vec<T>)> {
    let mut topics: Vec<(WireName, Vec<T>)> = Vec::new();
    for (partition, offset) in wanted {
        let made = make(partition.partition, *offset);
        match topics.last_mut().filter(|(name, _)| name.as_str() == &*partition.topic) {
            Some((_, partitions)) => partitions.push(made),
            None => {
                let name = WireName(StrBytes::from_string(partition.topic.to_string()));
                topics.push((name, vec![made]));
            }
        }
    }
    topics
}
