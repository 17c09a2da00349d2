//! Single requests to one broker, for steps in which a client's routing and retries would hide what
//! that broker does.

use std::time::Duration;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, ProduceRequest};
use kafka_protocol::protocol::{Request, StrBytes};
use ottla_client::Connection;
use ottla_runtime::now;
use ottla_wire::base::TopicPartition;
use ottla_wire::record::{BatchBuilder, Compression};

use super::Operator;
use crate::names::address;
use crate::net::{CLIENTS, HostId};
use crate::topology::CLIENT_PORT;

/// A version of both Produce and Fetch that names topics.
pub(super) const VERSION: i16 = 9;

/// Returns a request that writes one record without a producer id.
pub(super) fn produce_request(
    partition: &TopicPartition,
    key: Option<&[u8]>,
    value: &[u8],
) -> ProduceRequest {
    let mut batch = BatchBuilder::new();
    batch.push(now().wall_ms, key, Some(value), &[]);
    let data = PartitionProduceData::default()
        .with_index(partition.partition)
        .with_records(Some(batch.finish(Compression::None).to_bytes()));
    let topic = TopicProduceData::default()
        .with_name(StrBytes::from_string(partition.topic.to_string()).into())
        .with_partition_data(vec![data]);
    ProduceRequest::default().with_topic_data(vec![topic])
}

/// Returns a request for the records from `offset` on, which waits a moment for the first.
pub(super) fn fetch_request(
    partition: &TopicPartition,
    offset: i64,
    max_bytes: i32,
) -> FetchRequest {
    let wanted = FetchPartition::default()
        .with_partition(partition.partition)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(max_bytes);
    let topic = FetchTopic::default()
        .with_topic(StrBytes::from_string(partition.topic.to_string()).into())
        .with_partitions(vec![wanted]);
    FetchRequest::default().with_min_bytes(1).with_max_wait_ms(500).with_topics(vec![topic])
}

impl Operator<'_> {
    /// Sends `request` on a connection of its own. Returns `None` without a response in `limit`.
    pub(super) async fn call<R: Request>(
        &self,
        broker: HostId,
        version: i16,
        request: &R,
        limit: Duration,
    ) -> Option<R::Response> {
        let (net, host) = (self.env.net.at(CLIENTS), address(broker));
        let connection = Connection::connect(&net, &host, CLIENT_PORT, "operator", limit);
        connection.await.ok()?.call(version, request, limit).await.ok()
    }
}
