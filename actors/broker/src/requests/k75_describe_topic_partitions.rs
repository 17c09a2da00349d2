//! DescribeTopicPartitions (key 75), version 0: paginated topic metadata (KIP-966).
//!
//! Topics are sorted by name. A page ends at the partition limit, and its cursor names the first
//! partition of the next page.

use std::collections::{BTreeSet, BinaryHeap};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition as Partition,
    DescribeTopicPartitionsResponseTopic as Topic,
};
use kafka_protocol::messages::{
    BrokerId as WireBroker, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::acl::Resource;
use ottla_metadata::{
    MetadataImage, OPERATIONS_OMITTED, TopicImage, is_internal_topic, validate_topic_name,
};
use ottla_wire::base::BrokerId;

use super::Request;

/// The approximate wire size in bytes of a partition, with its share of the topic's entry.
const PARTITION_BYTES: usize = 128;

/// Responds from the metadata image.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<DescribeTopicPartitionsRequest>() else { return };
    let image = request.node.image.load_full();
    if is_valid(&body) {
        let steps = if body.topics.is_empty() { image.topic_count() } else { body.topics.len() };
        let max = request.node.dynamic.load().max_request_partition_size_limit.max(1);
        let Some(request) = request.reserve(estimate(&image, &body, max)) else { return };
        return request.offload_if_long(steps, move |request| {
            let response = page(&request, &image, &body, max);
            request.respond(&response);
        });
    }
    let code = ResponseError::InvalidRequest.code();
    let topics = body.topics.iter().map(|topic| {
        Topic::default()
            .with_name(Some(topic.name.clone()))
            .with_error_code(code)
            .with_topic_authorized_operations(OPERATIONS_OMITTED)
    });
    request.respond(&DescribeTopicPartitionsResponse::default().with_topics(topics.collect()));
}

/// Estimates the wire size of a page of at most `max` partitions.
fn estimate(image: &MetadataImage, body: &DescribeTopicPartitionsRequest, max: i32) -> usize {
    let limit = usize::try_from(body.response_partition_limit.clamp(1, max)).unwrap_or(1);
    // Every topic has at least one partition, so `limit` topics are enough to fill a page.
    let all = image.topics().take(if body.topics.is_empty() { limit } else { 0 });
    let topics = all.chain(body.topics.iter().filter_map(|topic| image.topic(&topic.name)));
    topics.map(|topic| topic.partitions.len()).sum::<usize>().min(limit) * PARTITION_BYTES
}

/// Whether the cursor, if any, names a partition of a requested topic.
fn is_valid(body: &DescribeTopicPartitionsRequest) -> bool {
    let Some(cursor) = &body.cursor else { return true };
    let listed = body.topics.is_empty() || body.topics.iter().any(|t| t.name == cursor.topic_name);
    cursor.partition_index >= 0 && listed
}

/// The topic names to describe, sorted: the requested ones, or enough of all topics to fill a page.
fn names(
    request: &Request,
    image: &MetadataImage,
    body: &DescribeTopicPartitionsRequest,
    remaining: usize,
) -> Vec<String> {
    let from = body.cursor.as_ref().map_or("", |cursor| &*cursor.topic_name);
    let listed: BTreeSet<&str> = body.topics.iter().map(|topic| &**topic.name).collect();
    if !listed.is_empty() {
        return listed.range(from..).map(|name| (*name).to_owned()).collect();
    }
    // Keep two more topics than the page has room for partitions. Every topic adds at least one
    // partition, except perhaps the one that the request's cursor names, and one more topic is
    // needed for the response's cursor.
    let max = remaining.saturating_add(2);
    let mut first = BinaryHeap::new();
    let is_listed = |name: &&str| *name >= from && request.is_authorized(Resource::topic(name));
    for name in image.topics().map(|topic| &*topic.name).filter(is_listed) {
        if first.len() < max {
            first.push(name);
        } else if let Some(mut last) = first.peek_mut()
            && name < *last
        {
            *last = name;
        }
    }
    first.into_sorted_vec().into_iter().map(str::to_owned).collect()
}

fn page(
    request: &Request,
    image: &MetadataImage,
    body: &DescribeTopicPartitionsRequest,
    max: i32,
) -> DescribeTopicPartitionsResponse {
    let limit = body.response_partition_limit.clamp(1, max);
    let mut remaining = usize::try_from(limit).unwrap_or(1);
    let mut topics = Vec::new();
    let mut next = None;
    for name in names(request, image, body, remaining) {
        let first = match &body.cursor {
            Some(cursor) if *cursor.topic_name == *name => cursor.partition_index,
            _ => 0,
        };
        if remaining == 0 {
            next = Some((name, 0));
            break;
        }
        if let Err(denied) = request.authorize(Resource::topic(&name)) {
            let topic = Topic::default().with_name(Some(super::admin::name(&name)));
            topics.push(topic.with_error_code(denied.code()));
            continue;
        }
        let operations = request.authorized_operations(Resource::topic(&name));
        let Some(topic) = image.topic(&name) else {
            topics.push(unknown(&name).with_topic_authorized_operations(operations));
            continue;
        };
        let (described, more) =
            describe(image, &request.session.listener.name, topic, first, remaining);
        remaining -= described.partitions.len();
        topics.push(described.with_topic_authorized_operations(operations));
        if let Some(index) = more {
            next = Some((name, index));
            break;
        }
    }
    let cursor = next.map(|(name, index)| {
        Cursor::default()
            .with_topic_name(StrBytes::from_string(name).into())
            .with_partition_index(index)
    });
    DescribeTopicPartitionsResponse::default().with_topics(topics).with_next_cursor(cursor)
}

fn unknown(name: &str) -> Topic {
    let code = match validate_topic_name(name) {
        Ok(()) => ResponseError::UnknownTopicOrPartition,
        Err(_) => ResponseError::InvalidTopicException,
    };
    Topic::default()
        .with_name(Some(StrBytes::from_string(name.to_owned()).into()))
        .with_error_code(code.code())
        .with_is_internal(is_internal_topic(name))
}

fn wire(ids: &[BrokerId]) -> Vec<WireBroker> {
    ids.iter().map(|id| WireBroker(id.0)).collect()
}

/// Describes a topic from partition `first` on. Also returns the partition at which the next page
/// continues.
fn describe(
    image: &MetadataImage,
    listener: &str,
    topic: &TopicImage,
    first: i32,
    remaining: usize,
) -> (Topic, Option<i32>) {
    let skip = usize::try_from(first).unwrap_or(0);
    let rest = topic.partitions.iter().zip(0..).skip(skip);
    let partitions: Vec<Partition> = rest
        .take(remaining)
        .map(|(partition, index)| {
            let view = image.partition_view(topic.id, index, partition, listener);
            Partition::default()
                .with_error_code(view.error.map_or(0, |error| error.code()))
                .with_partition_index(index)
                .with_leader_id(WireBroker(view.leader.0))
                .with_leader_epoch(partition.leader_epoch.0)
                .with_replica_nodes(wire(&partition.replicas))
                .with_isr_nodes(wire(&partition.isr))
                .with_eligible_leader_replicas(Some(wire(image.elr(topic.id, index))))
                .with_last_known_elr(Some(Vec::new()))
                .with_offline_replicas(wire(&view.offline_replicas))
        })
        .collect();
    let end = skip.saturating_add(partitions.len());
    let more = (end < topic.partitions.len()).then(|| i32::try_from(end).unwrap_or(i32::MAX));
    let described = Topic::default()
        .with_name(Some(StrBytes::from_string(topic.name.to_string()).into()))
        .with_topic_id(topic.id)
        .with_is_internal(is_internal_topic(&topic.name))
        .with_partitions(partitions);
    (described, more)
}
