//! OffsetCommit (key 8), versions 0–10: responds once the offsets are in the log.
//!
//! | version | added |
//! |---|---|
//! | 1 | sent to the coordinator; generation and member id; a commit time, which is ignored |
//! | 2 | retention time instead of the commit time |
//! | 3 | throttle time |
//! | 5 | retention time removed |
//! | 6 | leader epochs (KIP-320) |
//! | 7 | static members (KIP-345) |
//! | 8 | flexible |
//! | 9 | GROUP_ID_NOT_FOUND; member epochs (KIP-848) |
//! | 10 | topic ids instead of names |

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use ottla_coordinator::group::{self, Response};
use ottla_metadata::MetadataImage;
use ottla_metadata::acl::Resource;
use ottla_runtime::monotonic_ms;
use uuid::Uuid;

use super::topic_ids::TopicIds;
use super::{Request, any_broker, group_call, unknown_partitions, zookeeper_offsets};
use crate::changes::Requester;

/// Rejects unknown partitions and forwards the rest to the group coordinator.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<OffsetCommitRequest>() else { return };
    match request.header.version {
        0 if request.is_authorized(Resource::group(&body.group_id)) => match request
            .node
            .zookeeper_offsets
            .get()
            .cloned()
        {
            Some(offsets) => {
                drop(ottla_runtime::spawn(zookeeper_offsets::commit(request, body, offsets)))
            }
            None if any_broker::may_forward(&request, body.topics.iter().map(|it| &it.name)) => {
                any_broker::route(request, body.group_id.clone(), body, commit);
            }
            None => commit(request, body),
        },
        _ => commit(request, body),
    }
}

/// An offset is stored with the id that its topic has in this broker's image. An administrator may
/// have created the topic again through another broker just before, so this one first catches up.
fn commit(request: Request, body: OffsetCommitRequest) {
    let node = &request.node;
    if node.controller.cluster().is_none() || !node.may_coordinate() || !is_set_by_hand(&body) {
        return commit_now(request, body);
    }
    ottla_runtime::spawn(async move {
        // While the quorum does not respond, the image is the best that is known.
        request.node.controller.catch_up().await;
        commit_now(request, body);
    });
}

fn is_from_member(body: &OffsetCommitRequest) -> bool {
    body.generation_id_or_member_epoch >= 0 || !body.member_id.is_empty()
}

/// Whether the offsets come from neither a member nor a fetch, which would give them leader epochs.
/// Consumers commit too often to ask the quorum each time, and their next commit corrects the id.
fn is_set_by_hand(body: &OffsetCommitRequest) -> bool {
    let mut partitions = body.topics.iter().flat_map(|topic| &topic.partitions);
    !is_from_member(body) && partitions.all(|it| it.committed_leader_epoch < 0)
}

fn commit_now(request: Request, mut body: OffsetCommitRequest) {
    let ids = TopicIds::of(&request);
    ids.resolve(body.topics.iter_mut().map(|topic| (&mut topic.name, topic.topic_id)));
    // Without the right to the group, every partition gets the group's error.
    let mut unknown = Vec::new();
    if request.is_authorized(Resource::group(&body.group_id)) {
        let authorize = |topic: &str| ids.check(&request, topic);
        unknown = split_unknown(&mut body, &ids.image, authorize);
    }
    if body.topics.is_empty() {
        return request
            .respond(&with_ids(OffsetCommitResponse::default().with_topics(unknown), &ids));
    }
    let group_id = body.group_id.clone();
    let manual = manual_commit(&request, &body);
    let what = group::Request::Commit(body);
    group_call::forward(request, &group_id, Uuid::nil(), what, move |response, _| {
        let Response::Commit(response) = response else { return None };
        if let Some((asker, group, offsets)) = manual {
            asker.set_offsets(&group, &offsets, &response);
        }
        Some(with_ids(merge(response, unknown), &ids))
    });
}

fn with_ids(mut response: OffsetCommitResponse, ids: &TopicIds) -> OffsetCommitResponse {
    for topic in response.topics.iter_mut().filter(|_| ids.is_by_id) {
        topic.topic_id = ids.id_of(&topic.name).unwrap_or_default();
    }
    response
}

/// The requester, group id and offsets of an offset commit by a client that is not a member of the
/// group.
type ManualCommit = (Requester, String, Vec<(String, i32, i64)>);

/// Returns what to log about offsets committed by a non-member. Rate-limited: an administrator sets
/// offsets once, but a consumer without group management commits this way all the time.
fn manual_commit(request: &Request, body: &OffsetCommitRequest) -> Option<ManualCommit> {
    if is_from_member(body) || !request.session.set_by_hand.should_log(monotonic_ms()) {
        return None;
    }
    let offsets = body.topics.iter().flat_map(|topic| {
        let name = topic.name.as_str();
        let parts = topic.partitions.iter();
        parts.map(move |it| (name.to_owned(), it.partition_index, it.committed_offset))
    });
    Some((request.requester(), body.group_id.to_string(), offsets.collect()))
}

/// Removes unknown partitions and unauthorized topics from a request, which may become empty, and
/// returns their error entries. Known topics get their ids, which are stored with the offsets.
pub(super) fn split_unknown(
    body: &mut OffsetCommitRequest,
    image: &MetadataImage,
    authorize: impl Fn(&str) -> Result<(), ResponseError>,
) -> Vec<OffsetCommitResponseTopic> {
    let mut unknown = Vec::new();
    for topic in &mut body.topics {
        topic.topic_id = image.topic(&topic.name).map(|topic| topic.id).unwrap_or_default();
        let is_hidden = image.is_being_recovered(topic.topic_id);
        let hidden = is_hidden.then_some(ResponseError::UnknownTopicOrPartition);
        let denied = authorize(&topic.name).err().or(hidden);
        let partitions = unknown_partitions::split(
            image,
            &topic.name,
            denied,
            &mut topic.partitions,
            |it| it.partition_index,
            |index, code| {
                OffsetCommitResponsePartition::default()
                    .with_partition_index(index)
                    .with_error_code(code)
            },
        );
        if !partitions.is_empty() {
            let name = topic.name.clone();
            let topic = OffsetCommitResponseTopic::default().with_name(name);
            unknown.push(topic.with_partitions(partitions));
        }
    }
    body.topics.retain(|topic| !topic.partitions.is_empty());
    unknown
}

/// Merges the errors for `unknown` partitions into the coordinator's response.
pub(super) fn merge(
    mut response: OffsetCommitResponse,
    unknown: Vec<OffsetCommitResponseTopic>,
) -> OffsetCommitResponse {
    response.topics =
        unknown_partitions::merge(unknown, response.topics, |it| (&it.name, &mut it.partitions));
    response
}
