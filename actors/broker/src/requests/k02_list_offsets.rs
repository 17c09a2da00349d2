//! ListOffsets (key 2), versions 0–11: offsets by timestamp, and the earliest and latest offsets.
//!
//! | version | added |
//! |---|---|
//! | 1 | one offset for a timestamp, instead of a list of segment boundaries (KIP-79) |
//! | 2 | isolation level |
//! | 4 | leader epochs |
//! | 5 | OFFSET_NOT_AVAILABLE (KIP-207) |
//! | 6 | flexible |
//! | 7 | the largest timestamp, -3 (KIP-734) |
//! | 8 | the earliest local offset, -4 (KIP-405) |
//! | 9 | the latest tiered offset, -5 (KIP-1005) |
//! | 10 | timeout |
//! | 11 | the earliest offset that awaits tiering, -6 (KIP-1023) |

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ottla_log::partition::{Isolation, PartitionError, TieredHistory};
use ottla_wire::base::{HashMap, LeaderEpoch, Offset, TopicPartition};
use ottla_wire::codec::legacy::{OffsetList, encode_offset_lists, max_offset_counts};
use ottla_wire::dropped_jobs;

use super::{Request, Segment, targets};
use crate::partition::messages::{ListBoundaries, ListOffset};
use crate::storage::replies::ListOffsetReply;

/// Kafka's special timestamps, each with the version that introduced it.
const SPECIAL: [(i64, i16); 6] = [(-1, 0), (-2, 0), (-3, 7), (-4, 8), (-5, 9), (-6, 11)];

/// The timestamp that asks for the local log start offset.
const EARLIEST_LOCAL: i64 = -4;

/// The replica id with which a tool asks any replica about its own log.
const DEBUGGING_REPLICA: i32 = -2;

/// The first version whose response has the leader epoch.
const LEADER_EPOCHS: i16 = 4;
/// The first version whose clients know OFFSET_NOT_AVAILABLE.
const NOT_AVAILABLE: i16 = 5;

/// Responds once every partition has replied.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<ListOffsetsRequest>() else { return };
    if request.header.version == 0 {
        ottla_runtime::spawn(serve_boundaries(request, body));
    } else {
        ottla_runtime::spawn(serve(request, body));
    }
}

/// Serves version 0. No partition is looked up twice, so the broker's segments bound the response.
async fn serve_boundaries(request: Request, body: ListOffsetsRequest) {
    let Ok(counts) = max_offset_counts(&request.body) else { return };
    let image = request.node.image.load_full();
    let rejected = validate(&body.topics, 0);
    let inspects = body.replica_id.0 == DEBUGGING_REPLICA;
    let (ports, replies) = targets::gather(rejected.len());
    let requested = partitions(&body.topics).zip(counts).zip(&rejected).zip(ports);
    for ((((topic, partition), count), rejected), reply) in requested {
        let target = request.target_by_name(&image, topic.name.as_str(), partition.partition_index);
        let (timestamp, max_count) = (partition.timestamp, usize::try_from(count).unwrap_or(0));
        let message = ListBoundaries { timestamp, max_count, inspects, reply };
        match rejected {
            Some(_) => message.reply.send(Ok(Vec::new())),
            None => targets::deliver(&request.node, &target, message),
        }
    }
    let Ok(replies) = replies.await else { return };
    let lists = replies.into_iter().zip(rejected).map(|(reply, rejected)| {
        let error = rejected.or(reply.as_ref().err().map(|refusal| error_code(*refusal, 0)));
        let error_code = error.map_or(0, |error| error.code());
        if let Some(counts) = &request.node.requests {
            counts.record_error(request.header.api_key, error_code);
        }
        OffsetList { error_code, offsets: reply.unwrap_or_default() }
    });
    let lists: Vec<_> = lists.collect();
    if let Ok(bytes) = encode_offset_lists(request.header.correlation_id, &body, &lists) {
        request.with_memory(bytes.len(), |request| request.reply.send(vec![Segment::Bytes(bytes)]));
    }
}

fn error_code(refusal: PartitionError, version: i16) -> ResponseError {
    match refusal.code() {
        ResponseError::OffsetNotAvailable if version < NOT_AVAILABLE => {
            ResponseError::LeaderNotAvailable
        }
        ResponseError::KafkaStorageError if version == 0 => ResponseError::NotLeaderOrFollower,
        code => code,
    }
}

async fn serve(request: Request, body: ListOffsetsRequest) {
    let version = request.header.version;
    let isolation = Isolation::from_wire(body.isolation_level);
    let inspects = body.replica_id.0 == DEBUGGING_REPLICA;
    let image = request.node.image.load_full();
    let rejected = validate(&body.topics, version);
    // Skip rejected partitions: a timestamp lookup may have to decompress a large batch.
    let requested =
        partitions(&body.topics).zip(&rejected).filter(|(_, rejected)| rejected.is_none());
    let (ports, replies) = targets::gather(requested.clone().count());
    for (((topic, partition), _), reply) in requested.zip(ports) {
        let target = request.target_by_name(&image, topic.name.as_str(), partition.partition_index);
        let timestamp = partition.timestamp;
        let current_leader_epoch = LeaderEpoch(partition.current_leader_epoch);
        let message = ListOffset { timestamp, isolation, current_leader_epoch, inspects, reply };
        targets::deliver(&request.node, &target, message);
    }
    let Ok(replies) = replies.await else { return };
    let (mut replies, mut rejected) = (replies.into_iter(), rejected.into_iter());
    let one = |partition: &ListOffsetsPartition| {
        let index = partition.partition_index;
        match rejected.next().flatten() {
            Some(code) => failed(index, code),
            None => replies.next().map_or_else(
                || failed(index, ResponseError::UnknownServerError),
                |answer| partition_response(index, version, answer),
            ),
        }
    };
    let mut topics = responses(&body.topics, one);
    if body.replica_id.0 >= 0 && request.may_replicate() {
        add_tiered_histories(&request, &body, &mut topics).await;
    }
    if dropped_jobs::is_asked(&body.unknown_tagged_fields) {
        add_dropped_ends(&request, &mut topics);
    }
    request.respond(&ListOffsetsResponse::default().with_topics(topics));
}

fn add_dropped_ends(request: &Request, topics: &mut [ListOffsetsTopicResponse]) {
    for topic in topics {
        for response in topic.partitions.iter_mut().filter(|it| it.error_code == 0) {
            let partition = TopicPartition::new(topic.name.as_str(), response.partition_index);
            let end = request.node.partitions.dropped_end(&partition);
            dropped_jobs::set_end(&mut response.unknown_tagged_fields, end);
        }
    }
}

/// Tells a follower that will start at the local log start offset what precedes it.
async fn add_tiered_histories(
    request: &Request,
    body: &ListOffsetsRequest,
    topics: &mut [ListOffsetsTopicResponse],
) {
    let logs = &request.node.partitions;
    let responses = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for ((topic, asked), response) in partitions(&body.topics).zip(responses) {
        let partition = TopicPartition::new(topic.name.as_str(), asked.partition_index);
        let is_tiered = logs.spec(&partition).is_some_and(|it| it.log.tiered.is_some());
        if !is_tiered || asked.timestamp != EARLIEST_LOCAL || response.offset <= 0 {
            continue;
        }
        match logs.tiered_history(&partition, Offset(response.offset)).await {
            Ok(history) => {
                response.unknown_tagged_fields.insert(TieredHistory::TAG, history.encode());
            }
            Err(refusal) => *response = failed(asked.partition_index, refusal.code()),
        }
    }
}

fn partitions(
    topics: &[ListOffsetsTopic],
) -> impl Iterator<Item = (&ListOffsetsTopic, &ListOffsetsPartition)> + Clone {
    topics.iter().flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p)))
}

/// The errors known before any lookup, in partition order: every entry of a duplicated partition,
/// and special timestamps that the version does not support.
fn validate(topics: &[ListOffsetsTopic], version: i16) -> Vec<Option<ResponseError>> {
    let mut named: HashMap<(&str, i32), bool> = HashMap::default();
    for (topic, partition) in partitions(topics) {
        let key = (topic.name.as_str(), partition.partition_index);
        named.entry(key).and_modify(|twice| *twice = true).or_default();
    }
    let rejected = |(topic, partition): (&ListOffsetsTopic, &ListOffsetsPartition)| {
        let key = (topic.name.as_str(), partition.partition_index);
        let too_new =
            SPECIAL.iter().any(|(code, since)| partition.timestamp == *code && version < *since);
        if named.get(&key).is_some_and(|twice| *twice) {
            Some(ResponseError::InvalidRequest)
        } else {
            too_new.then_some(ResponseError::UnsupportedVersion)
        }
    };
    partitions(topics).map(rejected).collect()
}

fn responses(
    topics: &[ListOffsetsTopic],
    mut one: impl FnMut(&ListOffsetsPartition) -> ListOffsetsPartitionResponse,
) -> Vec<ListOffsetsTopicResponse> {
    let topic = |topic: &ListOffsetsTopic| {
        ListOffsetsTopicResponse::default()
            .with_name(topic.name.clone())
            .with_partitions(topic.partitions.iter().map(&mut one).collect())
    };
    topics.iter().map(topic).collect()
}

fn partition_response(
    index: i32,
    version: i16,
    reply: ListOffsetReply,
) -> ListOffsetsPartitionResponse {
    let response = ListOffsetsPartitionResponse::default().with_partition_index(index);
    match reply {
        Ok(Some(found)) => response
            .with_timestamp(found.timestamp)
            .with_offset(found.offset.0)
            .with_leader_epoch(if version >= LEADER_EPOCHS { found.leader_epoch.0 } else { -1 }),
        // No record matches: no error and no offset.
        Ok(None) => response.with_timestamp(-1).with_offset(-1).with_leader_epoch(-1),
        Err(refusal) => failed(index, error_code(refusal, version)),
    }
}

fn failed(index: i32, code: ResponseError) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse::default()
        .with_partition_index(index)
        .with_error_code(code.code())
        .with_timestamp(-1)
        .with_offset(-1)
        .with_leader_epoch(-1)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::StrBytes;

    use super::*;

    #[test]
    fn duplicate_partitions_are_not_looked_up() {
        let topic = |name: &'static str, partitions: &[(i32, i64)]| {
            let partition = |(index, time): &(i32, i64)| {
                ListOffsetsPartition::default().with_partition_index(*index).with_timestamp(*time)
            };
            ListOffsetsTopic::default()
                .with_name(StrBytes::from_static_str(name).into())
                .with_partitions(partitions.iter().map(partition).collect())
        };
        let topics = [
            topic("a", &[(0, 5), (1, 5), (0, 6)]),
            topic("b", &[(1, -3)]),
            topic("a", &[(1, 9), (2, 9)]),
        ];
        let (twice, new) = (ResponseError::InvalidRequest, ResponseError::UnsupportedVersion);
        let expected = [Some(twice), Some(twice), Some(twice), Some(new), Some(twice), None];
        assert_eq!(validate(&topics, 6), expected);
        assert_eq!(validate(&topics, 7)[3], None);
    }
}
