//! DescribeShareGroupOffsets (key 90), versions 0–1: the start offsets of share groups.
//!
//! | version | added |
//! |---|---|
//! | 1 | lag (KIP-1226) |
//!
//! Only a partition's leader knows its end offset and its queue statistics, so the request is
//! passed on to the leaders. Without an answer from one, its partitions have just their start
//! offsets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, future, stream};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup as GroupQuery,
    DescribeShareGroupOffsetsRequestTopic as TopicQuery,
};
use kafka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as GroupResult,
    DescribeShareGroupOffsetsResponsePartition as PartitionResult,
    DescribeShareGroupOffsetsResponseTopic as TopicResult,
};
use kafka_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
};
use ottla_coordinator::group::{Caller, ClientLibrary, ShareRequest};
use ottla_coordinator::share_partition::QueueStatistics;
use ottla_coordinator::share_state::ShareKey;
use ottla_log::partition::Isolation;
use ottla_metadata::acl::{Operation, Resource};
use ottla_metadata::mirror::DEAD_LETTER_OWNER;
use ottla_runtime::ReplyPort;
use ottla_wire::base::{BrokerId, HashSet, LeaderEpoch, Offset, TopicId, TopicPartition};
use ottla_wire::messages::share_offset_tags::{Flag, OWNER, RANGES, STATISTICS, flagged_request};

use super::fan_out::WINDOW;
use super::{Request, share_call};
use crate::node::Node;
use crate::partition::messages::ListOffset;
use crate::transaction::wire_topic;

const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// The memory that one partition of a response takes.
const PARTITION_BYTES: usize = 1_024;

/// The timestamps of ListOffsets.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

type Results = BTreeMap<(TopicId, i32), PartitionResult>;

/// Describes each group. One that is named again appears once.
pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<DescribeShareGroupOffsetsRequest>() else { return };
    let mut seen = HashSet::default();
    body.groups.retain(|group| seen.insert(group.group_id.clone()));
    ottla_runtime::spawn(serve(request, body));
}

async fn serve(mut request: Request, body: DescribeShareGroupOffsetsRequest) {
    let [is_forwarded, only_topics, only_copied, with_state] =
        [Flag::Forwarded, Flag::OnlyTopics, Flag::OnlyCopied, Flag::WithState]
            .map(|flag| flag.is_set(&body));
    let mut groups = Vec::new();
    for query in body.groups {
        let mut group = GroupResult::default().with_group_id(query.group_id.clone());
        match list_partitions(&request, query, only_copied).await {
            Ok(topics) => group.topics = topics,
            Err(error) => group.error_code = error.code(),
        }
        let count: usize = group.topics.iter().map(|topic| topic.partitions.len()).sum();
        let Some(reserved) = request.reserve(count * PARTITION_BYTES) else { return };
        request = reserved;
        if !only_topics {
            fill(&request.node, &mut group, is_forwarded).await;
        }
        if with_state && group.error_code == 0 {
            let bytes = add_state(&request, &mut group).await;
            let Some(reserved) = request.reserve(bytes) else { return };
            request = reserved;
        }
        groups.push(group);
    }
    request.respond(&DescribeShareGroupOffsetsResponse::default().with_groups(groups));
}

/// Adds what a mirror copies besides the start offsets, and returns the size of the ranges.
async fn add_state(request: &Request, group: &mut GroupResult) -> usize {
    let id: Arc<str> = group.group_id.as_str().into();
    // A mirror asks for the owner without any topic.
    if group.topics.is_empty()
        && let Some(owner) = request.node.image.load().group_config(&id).get(DEAD_LETTER_OWNER)
        && request.check(Operation::DescribeConfigs, Resource::group(&id)).is_ok()
    {
        OWNER.set(&mut group.unknown_tagged_fields, &owner.clone().into());
    }
    let mut reads = Vec::new();
    for topic in &mut group.topics {
        for result in topic.partitions.iter_mut().filter(|it| it.start_offset >= 0) {
            let partition = result.partition_index;
            let key = ShareKey { group: Arc::clone(&id), topic_id: topic.topic_id, partition };
            reads.push(async move {
                match request.node.persister.progress(&key).await {
                    Ok(progress) => {
                        result.start_offset = progress.start_offset().0;
                        RANGES.set(&mut result.unknown_tagged_fields, &progress.encode_ranges());
                    }
                    Err(error) => result.error_code = error.code(),
                }
                RANGES.get(&result.unknown_tagged_fields).len()
            });
        }
    }
    stream::iter(reads).buffer_unordered(WINDOW).collect::<Vec<_>>().await.into_iter().sum()
}

/// The response's partitions, without offsets. A denied or unknown topic has no id.
async fn list_partitions(
    request: &Request,
    query: GroupQuery,
    only_copied: bool,
) -> Result<Vec<TopicResult>, ResponseError> {
    share_call::admit(request, &query.group_id)?;
    let topics = match query.topics {
        Some(topics) => topics,
        None => all_topics(request, &query.group_id).await?,
    };
    let copied = match only_copied && !topics.is_empty() {
        true => Some(share_call::list_copied(request, &query.group_id).await?),
        false => None,
    };
    let image = request.node.image.load();
    let results = topics.into_iter().map(|TopicQuery { topic_name, mut partitions, .. }| {
        let denied = request.authorize(Resource::topic(&topic_name)).err();
        let found = image.topic(&topic_name).filter(|_| denied.is_none());
        if let (Some(copied), Some(topic)) = (&copied, found) {
            partitions.retain(|index| copied.get(&topic.id).is_some_and(|it| it.contains(index)));
        }
        let blank = PartitionResult::default()
            .with_start_offset(Offset::NONE.0)
            .with_error_code(denied.map_or(0, |error| error.code()));
        let partitions = partitions.iter().map(|it| blank.clone().with_partition_index(*it));
        TopicResult::default()
            .with_topic_id(found.map_or(TopicId::nil(), |topic| topic.id))
            .with_topic_name(topic_name)
            .with_partitions(partitions.collect())
    });
    Ok(results.collect())
}

/// The topics in which the group has state, without those that the client may not see.
async fn all_topics(request: &Request, group: &str) -> Result<Vec<TopicQuery>, ResponseError> {
    let ids = match share_call::ask(request, group, ShareRequest::ListTopics).await {
        Err(ResponseError::GroupIdNotFound) => return Ok(Vec::new()),
        other => other?,
    };
    let image = request.node.image.load();
    let ids = ids.into_iter().filter(|id| !image.is_being_recovered(*id));
    let topics = ids.filter_map(|id| image.topic_by_id(id));
    let visible = topics.filter(|topic| request.is_authorized(Resource::topic(&topic.name)));
    let queries = visible.map(|topic| {
        TopicQuery::default()
            .with_topic_name(wire_topic(&topic.name))
            .with_partitions((0..).take(topic.partitions.len()).collect())
    });
    Ok(queries.collect())
}

/// Describes all partitions of a group that is coordinated here, for metrics.
pub(crate) async fn describe_share_group(node: &Node, id: &str) -> GroupResult {
    let (client_id, client_host, fresh_id) = Default::default();
    let caller = Caller {
        client_id,
        client_host,
        version: 0,
        fresh_id,
        engine: None,
        library: ClientLibrary::Ottla,
    };
    let ids = share_call::ask_as(node, caller, id, ShareRequest::ListTopics).await;
    let image = node.image.load_full();
    let blank = |index| PartitionResult::default().with_partition_index(index);
    let topics = ids.into_iter().flatten().filter_map(|id| image.topic_by_id(id));
    let topics = topics.map(|topic| {
        TopicResult::default()
            .with_topic_id(topic.id)
            .with_topic_name(wire_topic(&topic.name))
            .with_partitions((0..).take(topic.partitions.len()).map(blank).collect())
    });
    let group_id = kafka_protocol::messages::GroupId(id.to_owned().into());
    let mut group = GroupResult::default().with_group_id(group_id).with_topics(topics.collect());
    fill(node, &mut group, false).await;
    group
}

async fn fill(node: &Node, group: &mut GroupResult, is_forwarded: bool) {
    let remote = if is_forwarded { Results::new() } else { ask_leaders(node, group).await };
    let (image, mut local) = (node.image.load_full(), Vec::new());
    let id: Arc<str> = group.group_id.as_str().into();
    for topic in group.topics.iter_mut().filter(|topic| !topic.topic_id.is_nil()) {
        for result in &mut topic.partitions {
            let (topic_id, partition) = (topic.topic_id, result.partition_index);
            if let Some(found) = remote.get(&(topic_id, partition)) {
                result.clone_from(found);
            } else if image.partition(&topic.topic_name, partition).is_some() {
                let key = ShareKey { group: id.clone(), topic_id, partition };
                local.push((
                    key,
                    TopicPartition::new(topic.topic_name.as_str(), partition),
                    result,
                ));
            }
        }
    }
    let each = stream::iter(local);
    each.for_each_concurrent(WINDOW, |(key, at, result)| describe(node, key, at, result)).await;
}

async fn ask_leaders(node: &Node, group: &GroupResult) -> Results {
    let image = node.image.load_full();
    let mut queries: BTreeMap<BrokerId, Vec<TopicQuery>> = BTreeMap::new();
    for topic in group.topics.iter().filter(|topic| !topic.topic_id.is_nil()) {
        for index in topic.partitions.iter().map(|it| it.partition_index) {
            let state = image.partition(&topic.topic_name, index).filter(|it| it.has_leader());
            if let Some(leader) = state.map(|it| it.leader).filter(|it| *it != node.broker_id) {
                let query = TopicQuery::default()
                    .with_topic_name(topic.topic_name.clone())
                    .with_partitions(vec![index]);
                queries.entry(leader).or_default().push(query);
            }
        }
    }
    let calls = queries.into_iter().map(|(leader, topics)| {
        let request = flagged_request(&group.group_id, Some(topics), &[Flag::Forwarded]);
        node.brokers.call(leader, 1..=1, request, LEADER_TIMEOUT)
    });
    let groups = future::join_all(calls).await.into_iter().flatten().flat_map(|it| it.groups);
    let partitions =
        groups.flat_map(|it| it.topics).flat_map(|TopicResult { topic_id, partitions, .. }| {
            partitions.into_iter().map(move |it| ((topic_id, it.partition_index), it))
        });
    partitions.collect()
}

async fn describe(node: &Node, key: ShareKey, at: TopicPartition, result: &mut PartitionResult) {
    let (reply, summary) = ReplyPort::oneshot();
    node.persister.summary(&key, |summary| reply.send(summary));
    let summary = match summary.await {
        Ok(summary) => summary,
        Err(error) => {
            result.error_code = error.code();
            return;
        }
    };
    (result.start_offset, result.leader_epoch) = (summary.start_offset.0, summary.leader_epoch.0);
    if summary.start_offset == Offset::NONE {
        return;
    }
    let Some(end) = offset(node, &at, LATEST).await else { return };
    if end == result.start_offset && !node.shares.is_active(&key) {
        result.lag = 0;
        STATISTICS.set(&mut result.unknown_tagged_fields, &QueueStatistics::default().encode());
    } else if let Some(log_start) = offset(node, &at, EARLIEST).await {
        let unfinished = (end - result.start_offset).saturating_sub(summary.finished);
        // Retention may have overtaken an idle group.
        result.lag = unfinished.min(end - log_start).max(0);
        if let Some(statistics) = node.shares.statistics(&key, &at, summary.state_epoch).await {
            STATISTICS.set(&mut result.unknown_tagged_fields, &statistics.encode());
        }
    }
}

async fn offset(node: &Node, at: &TopicPartition, timestamp: i64) -> Option<i64> {
    let (reply, found) = ReplyPort::oneshot();
    let (isolation, current_leader_epoch) = (Isolation::ReadUncommitted, LeaderEpoch::NONE);
    node.partitions.send(
        at,
        ListOffset { timestamp, isolation, current_leader_epoch, inspects: false, reply },
    );
    Some(found.await.ok()??.offset.0)
}
