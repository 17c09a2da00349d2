//! OffsetFetch (key 9), versions 0–10: committed offsets of one group or several.
//!
//! | version | added |
//! |---|---|
//! | 1 | sent to the coordinator |
//! | 2 | all topics; top-level error code |
//! | 3 | throttle time |
//! | 5 | leader epochs (KIP-320) |
//! | 6 | flexible |
//! | 7 | require stable (KIP-447) |
//! | 8 | several groups (KIP-709) |
//! | 9 | member id and epoch (KIP-848), ignored for classic groups |
//! | 10 | topic ids instead of names |

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use ottla_coordinator::group::{self, Response};
use ottla_metadata::MetadataImage;
use ottla_metadata::acl::Resource;
use ottla_metadata::mirror::{COPIED_OFFSET_EPOCH, MirrorRequest};
use ottla_wire::base::{HashMap, HashSet};

use super::topic_ids::TopicIds;
use super::{Request, any_broker, group_call, zookeeper_offsets};

/// The first version whose request has several groups.
const BATCHED: i16 = 8;

/// The first version whose response has a top-level error code.
const TOP_LEVEL_ERROR: i16 = 2;

/// Queries the coordinator of each group.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<OffsetFetchRequest>() else { return };
    let topics = body.topics.iter().flatten().map(|topic| &topic.name);
    match request.header.version {
        0 if request.is_authorized(Resource::group(&body.group_id)) => {
            match request.node.zookeeper_offsets.get().cloned() {
                Some(offsets) => {
                    drop(ottla_runtime::spawn(zookeeper_offsets::fetch(request, body, offsets)))
                }
                None if any_broker::may_forward(&request, topics) => {
                    any_broker::route(request, body.group_id.clone(), body, fetch);
                }
                None => fetch(request, body),
            }
        }
        _ => fetch(request, body),
    }
}

fn fetch(request: Request, body: OffsetFetchRequest) {
    let stable = body.require_stable;
    let mut groups =
        if request.header.version < BATCHED { vec![single(body)] } else { body.groups };
    let ids = TopicIds::of(&request);
    let topics = groups.iter_mut().filter_map(|group| group.topics.as_mut()).flatten();
    ids.resolve(topics.map(|topic| (&mut topic.name, topic.topic_id)));
    let mut groups = dedup(groups);
    add_ids(&mut groups, &ids.image);
    ottla_runtime::spawn(serve(request, groups, stable, ids));
}

async fn serve(
    request: Request,
    groups: Vec<OffsetFetchRequestGroup>,
    stable: bool,
    ids: TopicIds,
) {
    let calls = groups.iter().map(|group| group::Request::Fetch { group: group.clone(), stable });
    let confirmed = request.node.confirm_coordinators(stable).await.map_err(|error| {
        // librdkafka never repeats the request after NOT_COORDINATOR, and leaves its partitions
        // stopped. Other clients need that error to look for a successor.
        if request.session.is_librdkafka() {
            ResponseError::CoordinatorLoadInProgress
        } else {
            error
        }
    });
    let (request, responses): (_, Vec<_>) = if let Err(error) = confirmed {
        (request, calls.map(|call| call.error_response(error)).collect())
    } else {
        let Some((request, responses)) = group_call::query_each(request, calls).await else {
            return;
        };
        (request, responses.collect())
    };
    let fetched = responses.into_iter().filter_map(|response| match response {
        Response::Fetch(group) => Some(group),
        _ => None,
    });
    let mut fetched: Vec<_> = fetched.collect();
    if !groups.iter().any(|it| it.unknown_tagged_fields.contains_key(&MirrorRequest::TAG)) {
        hide_copied_epochs(&mut fetched);
    }
    if request.node.access.is_some() || ids.is_by_id {
        hide_unauthorized(&request, &ids, &groups, &mut fetched);
    }
    for group in fetched.iter_mut().filter(|_| ids.is_by_id) {
        // The offsets of a deleted topic have no id to be reported under.
        group.topics.retain_mut(|it| ids.id_of(&it.name).inspect(|id| it.topic_id = *id).is_some());
    }
    let wanted = groups.first().and_then(|group| group.topics.as_deref()).unwrap_or_default();
    let response = response(fetched, wanted, request.header.version);
    request.respond(&response);
}

/// Removes the epoch that marks a mirror's offsets, which librdkafka would try to validate.
fn hide_copied_epochs(fetched: &mut [OffsetFetchResponseGroup]) {
    let topics = fetched.iter_mut().flat_map(|group| &mut group.topics);
    for partition in topics.flat_map(|topic| &mut topic.partitions) {
        if partition.committed_leader_epoch == COPIED_OFFSET_EPOCH {
            partition.committed_leader_epoch = -1;
        }
    }
}

/// Removes the offsets of the topics that the client may not describe. Those that it has named get
/// an error instead, built from the request alone, and so do unknown topic ids.
fn hide_unauthorized(
    request: &Request,
    ids: &TopicIds,
    requested: &[OffsetFetchRequestGroup],
    fetched: &mut [OffsetFetchResponseGroup],
) {
    let named = requested.iter().filter_map(|it| Some((&it.group_id, it.topics.as_ref()?)));
    let mut named: HashMap<_, _> = named.collect();
    for group in fetched.iter_mut().filter(|group| group.error_code == 0) {
        group.topics.retain(|topic| {
            !ids.is_unknown(&topic.name) && request.is_authorized(Resource::topic(&topic.name))
        });
        for topic in named.remove(&group.group_id).into_iter().flatten() {
            let Err(denied) = ids.check(request, &topic.name) else { continue };
            let failed = OffsetFetchResponsePartitions::default()
                .with_committed_offset(-1)
                .with_error_code(denied.code());
            let indexes = topic.partition_indexes.iter();
            let partitions = indexes.map(|index| failed.clone().with_partition_index(*index));
            let topic = OffsetFetchResponseTopics::default().with_name(topic.name.clone());
            group.topics.push(topic.with_partitions(partitions.collect()));
        }
    }
}

/// Merges the entries of each group and keeps only the first mention of each partition, because
/// every repetition would return the offset's metadata again. Kafka does return the repetitions,
/// but clients look offsets up by group and partition. A group's entry that asks for all topics is
/// not merged with one that lists topics.
fn dedup(groups: Vec<OffsetFetchRequestGroup>) -> Vec<OffsetFetchRequestGroup> {
    let mut positions = HashMap::default();
    let mut merged: Vec<OffsetFetchRequestGroup> = Vec::new();
    for group in groups {
        let key = (group.group_id.clone(), group.topics.is_none());
        let position = *positions.entry(key).or_insert(merged.len());
        match merged.get_mut(position) {
            Some(first) => {
                if let (Some(topics), Some(more)) = (&mut first.topics, group.topics) {
                    topics.extend(more);
                }
            }
            None => merged.push(group),
        }
    }
    for topics in merged.iter_mut().filter_map(|group| group.topics.as_mut()) {
        let mut seen: HashMap<_, HashSet<i32>> = HashMap::default();
        topics.retain_mut(|topic| {
            let is_first = !seen.contains_key(&topic.name);
            let seen = seen.entry(topic.name.clone()).or_default();
            topic.partition_indexes.retain(|index| seen.insert(*index));
            is_first || !topic.partition_indexes.is_empty()
        });
    }
    merged
}

/// Adds topic ids, so that offsets of a deleted topic with the same name are not returned.
fn add_ids(groups: &mut [OffsetFetchRequestGroup], image: &MetadataImage) {
    for topic in groups.iter_mut().filter_map(|group| group.topics.as_mut()).flatten() {
        topic.topic_id = image.topic(&topic.name).map(|topic| topic.id).unwrap_or_default();
    }
}

/// Converts an older, single-group request to the batched form.
fn single(body: OffsetFetchRequest) -> OffsetFetchRequestGroup {
    let topics = body.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| {
            OffsetFetchRequestTopics::default()
                .with_name(topic.name)
                .with_partition_indexes(topic.partition_indexes)
        });
        topics.collect()
    });
    OffsetFetchRequestGroup::default().with_group_id(body.group_id).with_topics(topics)
}

/// Builds the response. `wanted` are the topics of the first group, the only one in older versions.
fn response(
    groups: Vec<OffsetFetchResponseGroup>,
    wanted: &[OffsetFetchRequestTopics],
    version: i16,
) -> OffsetFetchResponse {
    if version >= BATCHED {
        return OffsetFetchResponse::default().with_groups(groups);
    }
    let Some(response) = groups.into_iter().next() else {
        let code = ResponseError::UnknownServerError.code();
        return OffsetFetchResponse::default().with_error_code(code);
    };
    if response.error_code != 0 && version < TOP_LEVEL_ERROR {
        let topics = wanted.iter().map(|topic| failed_topic(topic, response.error_code));
        return OffsetFetchResponse::default().with_topics(topics.collect());
    }
    let topics = response.topics.into_iter().map(legacy_topic).collect();
    OffsetFetchResponse::default().with_error_code(response.error_code).with_topics(topics)
}

/// Converts a topic to the form used by older responses.
fn legacy_topic(topic: OffsetFetchResponseTopics) -> OffsetFetchResponseTopic {
    let partition = |partition: OffsetFetchResponsePartitions| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(partition.partition_index)
            .with_committed_offset(partition.committed_offset)
            .with_committed_leader_epoch(partition.committed_leader_epoch)
            .with_metadata(partition.metadata)
            .with_error_code(partition.error_code)
    };
    OffsetFetchResponseTopic::default()
        .with_name(topic.name)
        .with_partitions(topic.partitions.into_iter().map(partition).collect())
}

/// Builds a topic response in which every partition has the group's error.
fn failed_topic(topic: &OffsetFetchRequestTopics, code: i16) -> OffsetFetchResponseTopic {
    let partitions = topic.partition_indexes.iter().map(|index| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(*index)
            .with_committed_offset(-1)
            .with_error_code(code)
    });
    OffsetFetchResponseTopic::default()
        .with_name(topic.name.clone())
        .with_partitions(partitions.collect())
}
