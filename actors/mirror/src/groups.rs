//! Lists groups, and reads and writes their positions.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, ConsumerGroupDescribeRequest,
    DescribeShareGroupOffsetsResponse, ListGroupsRequest, ListGroupsResponse, OffsetCommitRequest,
    OffsetCommitResponse, ShareGroupDescribeRequest,
    describe_share_group_offsets_request as describe,
};
use ottla_client::{Admin, ClientError, Route};
use ottla_coordinator::share_state::{Progress, RANGES_TAG};
use ottla_metadata::ApiError;
use ottla_metadata::mirror::{
    Attention, COPIED_OFFSET_EPOCH, Difference, DifferenceKind, Effect, MirrorRequest,
};
use ottla_wire::base::{BrokerId, Offset, TopicPartition};
use ottla_wire::codec::text;
use ottla_wire::messages::consumer_protocol::Subscription;
use ottla_wire::messages::share_offset_tags::{Flag, OWNER, RANGES, flagged_request};

use crate::machine::compare::topics_of;
use crate::machine::filter::{Filter, compile};
use crate::machine::offsets::{Group, Position, Positions, Snapshot};
use crate::machine::queues::QueueState;
use crate::offset_fetch::{ByGroup, Fetched, fetch_all};
use crate::promptly;
use crate::source::Source;

/// How many groups are read or written at a time.
pub(crate) const CONCURRENT_GROUPS: usize = 48;

/// Reads the selected groups that the source's `brokers` list, and the `known` ones: some hosted
/// services list only groups with members.
pub(crate) async fn read_source(
    source: &Source,
    brokers: &[BrokerId],
    known: &BTreeMap<String, Group>,
    is_wanted: &dyn Fn(&TopicPartition) -> bool,
) -> Result<Snapshot, ApiError> {
    let mirror = &source.mirror.name;
    let filter = Filter::new(&source.mirror.options.groups)?;
    let (mut listed, error) = list(&source.admin, brokers).await;
    let mut snapshot = Snapshot::default();
    snapshot.unreadable.extend(error.as_ref().map(|error| {
        let what = source.error("list all groups of", error).to_string();
        let unknown = Difference::of_mirror(DifferenceKind::Offsets, mirror, what);
        unknown.effect(Effect::Waits).attention(Attention::Warning)
    }));
    for (id, group) in known {
        let unlisted = || Group { id: id.clone(), is_share: group.is_share, ..Group::default() };
        listed.entry(id.clone()).or_insert_with(unlisted);
    }
    let selected = Vec::from_iter(listed.into_values().filter(|it| filter.selects(&it.id)));
    let mut fetched = read_all(&source.admin, &selected, false).await;
    for group in selected {
        match fetched.remove(&group.id).unwrap_or(Err(ClientError::NotKnown)) {
            Ok(Fetched { mut positions, .. }) => {
                if positions.is_empty() && group.coordinator.is_none() && error.is_none() {
                    snapshot.absent.insert(group.id.clone());
                }
                positions.retain(|partition, _| is_wanted(partition));
                if !positions.is_empty() {
                    snapshot.groups.push(Group { positions, ..group });
                }
            }
            Err(error) => {
                let topics =
                    topics_of(known.get(&group.id).iter().flat_map(|it| it.positions.keys()));
                let what = format!("its offsets in the source cannot be read: {error}");
                let advice = format!(
                    "unless it reads these topics, leave it out with `ottla mirror update \
                     {mirror} --exclude-group`"
                );
                let unknown =
                    Difference::of_group(DifferenceKind::Offsets, &group.id, topics, what);
                snapshot.unreadable.push(
                    unknown.effect(Effect::Waits).attention(Attention::Warning).advice(advice),
                );
            }
        }
    }
    Ok(snapshot)
}

/// Returns the groups of those `brokers` that respond, and the error of one that does not.
pub(crate) async fn list(
    admin: &Admin,
    brokers: &[BrokerId],
) -> (BTreeMap<String, Group>, Option<ClientError>) {
    let requests = brokers.iter().map(|broker| {
        let code = |response: &ListGroupsResponse| response.error_code;
        promptly(admin.request_with(
            Route::Broker(*broker),
            i16::MAX,
            |_| ListGroupsRequest::default(),
            code,
        ))
    });
    let mut groups = BTreeMap::new();
    let mut failure = None;
    for (broker, response) in brokers.iter().zip(join_all(requests).await) {
        let response =
            response.and_then(|it| ClientError::check(it.error_code).map(|()| it.groups));
        for listed in response.map_err(|error| failure = Some(error)).unwrap_or_default() {
            let group = Group {
                id: listed.group_id.to_string(),
                is_share: listed.protocol_type.as_str() == "share",
                state: listed.group_state.to_string(),
                coordinator: Some(*broker),
                positions: Positions::new(),
            };
            groups.insert(group.id.clone(), group);
        }
    }
    (groups, failure)
}

/// Adds the states that a source before Kafka 2.6 does not list.
pub(crate) async fn add_states(source: &Source, groups: &mut [Group]) {
    let unknown = groups.iter_mut().filter(|it| it.state.is_empty() && it.coordinator.is_some());
    let described = stream::iter(unknown).for_each_concurrent(CONCURRENT_GROUPS, async |group| {
        if let Ok(described) = source.admin.describe_group(&group.id).await {
            group.state = described.group_state.to_string();
        }
    });
    // The states only serve a warning, so a promotion does not wait long for them.
    ottla_runtime::timeout(std::time::Duration::from_secs(2), described).await;
}

/// Whether a member of the local `group` subscribes to one of `topics`, which need not exist.
pub(crate) async fn subscribes(
    local: &Admin,
    group: &Group,
    topics: &[String],
) -> Result<bool, ClientError> {
    let route = Route::Coordinator(group.id.clone());
    let ids = vec![text(&group.id).into()];
    let is_named = |name: &str| topics.iter().any(|topic| topic == name);
    if group.is_share {
        let response =
            local.ask(route, ShareGroupDescribeRequest::default().with_group_ids(ids)).await?;
        let described = response.groups.first().ok_or(ClientError::NotKnown)?;
        ClientError::check(described.error_code)?;
        let mut names = described.members.iter().flat_map(|it| &it.subscribed_topic_names);
        return Ok(names.any(|name| is_named(name)));
    }
    let response =
        local.ask(route, ConsumerGroupDescribeRequest::default().with_group_ids(ids)).await?;
    if let Some(described) = response.groups.first().filter(|it| it.error_code == 0) {
        return Ok(described.members.iter().any(|member| {
            let pattern = member.subscribed_topic_regex.as_deref().filter(|it| !it.is_empty());
            let patterns = Vec::from_iter(pattern.map(str::to_owned));
            let Ok(regexes) = compile(&patterns) else { return true };
            member.subscribed_topic_names.iter().any(|name| is_named(name))
                || regexes.iter().any(|regex| topics.iter().any(|topic| regex.is_match(topic)))
        }));
    }
    // A streams group is not described here, and a rebalancing one shows no subscriptions.
    let members = local.describe_group(&group.id).await?.members;
    let mut subscriptions =
        members.iter().map(|it| Subscription::parse_topics(&it.member_metadata).ok());
    Ok(members.is_empty()
        || subscriptions.any(|names| names.is_none_or(|names| names.iter().any(|it| is_named(it)))))
}

/// The positions that this cluster has for `groups`.
pub(crate) async fn read_local(local: &Admin, groups: &[Group]) -> ByGroup<Fetched> {
    read_all(local, groups, true).await
}

async fn read_all(admin: &Admin, groups: &[Group], is_local: bool) -> ByGroup<Fetched> {
    let (shares, others): (Vec<_>, Vec<_>) = groups.iter().partition(|it| it.is_share);
    let wanted = others.iter().map(|it| (it.id.clone(), it.coordinator.filter(|_| !is_local)));
    let mut results = Box::pin(fetch_all(admin, wanted.collect(), is_local)).await;
    let reads = shares.into_iter().map(async |Group { id, .. }| {
        match promptly(read_share_group(admin, id, is_local)).await {
            Err(ClientError::Refused(ResponseError::GroupIdNotFound)) => {
                (id.clone(), Ok(Fetched::default()))
            }
            result => (id.clone(), result),
        }
    });
    results
        .extend(stream::iter(reads).buffer_unordered(CONCURRENT_GROUPS).collect::<Vec<_>>().await);
    results
}

async fn read_share_group(admin: &Admin, id: &str, is_local: bool) -> Result<Fetched, ClientError> {
    let positions = read_share(admin, id, false).await?;
    let mut copied = if is_local { read_share(admin, id, true).await? } else { Positions::new() };
    // A share group's marks are read before its offsets, which a new member may move.
    copied.retain(|at, it| {
        positions.get(at).is_some_and(|before| before.progress() == it.progress())
    });
    Ok(Fetched { positions, copied })
}

/// Describes the state of a share group in `topics`, or in all.
async fn describe_share(
    admin: &Admin,
    id: &str,
    topics: Option<Vec<describe::DescribeShareGroupOffsetsRequestTopic>>,
    only_copied: bool,
) -> Result<DescribeShareGroupOffsetsResponse, ClientError> {
    let flags: &[_] =
        if only_copied { &[Flag::WithState, Flag::OnlyCopied] } else { &[Flag::WithState] };
    let request = flagged_request(id, topics, flags);
    let code =
        |it: &DescribeShareGroupOffsetsResponse| it.groups.first().map_or(0, |it| it.error_code);
    let route = Route::Coordinator(id.to_owned());
    let response = admin.request_with(route, i16::MAX, move |_| request.clone(), code).await?;
    ClientError::check(code(&response)).map(|()| response)
}

pub(crate) async fn read_dead_letter_owner(
    admin: &Admin,
    id: &str,
) -> Result<Option<String>, ClientError> {
    let group = describe_share(admin, id, Some(Vec::new()), false).await?.groups.pop();
    let owner = group.map(|it| OWNER.get(&it.unknown_tagged_fields)).filter(|it| !it.is_empty());
    Ok(owner.map(|it| String::from_utf8_lossy(&it).into_owned()))
}

pub(crate) async fn read_share(
    admin: &Admin,
    id: &str,
    only_copied: bool,
) -> Result<Positions, ClientError> {
    let response = describe_share(admin, id, None, only_copied).await?;
    let mut positions = Positions::new();
    for topic in response.groups.iter().flat_map(|group| &group.topics) {
        for it in &topic.partitions {
            ClientError::check(it.error_code)?;
            if it.start_offset >= 0 {
                let at = TopicPartition::new(topic.topic_name.as_str(), it.partition_index);
                let offset = it.start_offset;
                let ranges = RANGES.get(&it.unknown_tagged_fields);
                let progress = Progress::decode(Offset(offset), &ranges).map(Arc::new);
                let lag = (progress.is_none() && it.lag >= 0).then_some(it.lag);
                let queue = QueueState { progress, lag };
                positions.insert(at, Position { offset, metadata: String::new(), queue });
            }
        }
    }
    Ok(positions)
}

/// Sets positions of `group` in this cluster. Returns false if it has members here.
pub(crate) async fn write(
    local: &Admin,
    group: &Group,
    positions: &Positions,
) -> Result<bool, ClientError> {
    write_as(local, group, positions, true).await
}

/// Like [`write()`]. Unless the positions are marked as a copy, they count as progress made here.
pub(crate) async fn write_as(
    local: &Admin,
    group: &Group,
    positions: &Positions,
    is_copy: bool,
) -> Result<bool, ClientError> {
    let code = match group.is_share {
        true => write_share(local, &group.id, positions, is_copy).await?,
        false => commit(local, &group.id, positions, is_copy).await?,
    };
    match ResponseError::try_from_code(code) {
        None => Ok(true),
        Some(ResponseError::UnknownMemberId | ResponseError::NonEmptyGroup) => Ok(false),
        Some(error) => Err(ClientError::Refused(error)),
    }
}

fn by_topic<T>(
    positions: &Positions,
    entry: impl Fn(i32, &Position) -> T,
) -> BTreeMap<&str, Vec<T>> {
    let mut topics: BTreeMap<&str, Vec<T>> = BTreeMap::new();
    for (at, position) in positions {
        topics.entry(&at.topic).or_default().push(entry(at.partition, position));
    }
    topics
}

/// Commits without the source's leader epochs, in which it may have written nothing.
async fn commit(
    local: &Admin,
    id: &str,
    positions: &Positions,
    is_copy: bool,
) -> Result<i16, ClientError> {
    let topics = by_topic(positions, |index, position| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(index)
            .with_committed_offset(position.offset)
            .with_committed_leader_epoch(if is_copy { COPIED_OFFSET_EPOCH } else { -1 })
            .with_committed_metadata(Some(text(&position.metadata)))
    });
    let topics = topics.into_iter().map(|(name, partitions)| {
        OffsetCommitRequestTopic::default().with_name(text(name).into()).with_partitions(partitions)
    });
    let request = OffsetCommitRequest::default()
        .with_group_id(text(id).into())
        .with_generation_id_or_member_epoch(-1)
        .with_topics(topics.collect());
    let code = |response: &OffsetCommitResponse| {
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|it| it.error_code).find(|code| *code != 0).unwrap_or(0)
    };
    let route = Route::Coordinator(id.to_owned());
    // Version 10 takes topic ids instead of names.
    Ok(code(&local.request_with(route, 9, move |_| request.clone(), code).await?))
}

async fn write_share(
    local: &Admin,
    id: &str,
    positions: &Positions,
    is_copy: bool,
) -> Result<i16, ClientError> {
    let topics = by_topic(positions, |index, position| {
        AlterShareGroupOffsetsRequestPartition::default()
            .with_partition_index(index)
            .with_start_offset(position.offset)
            .with_unknown_tagged_field(RANGES_TAG, position.progress().encode_ranges())
    });
    let topics = topics.into_iter().map(|(name, partitions)| {
        AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(text(name).into())
            .with_partitions(partitions)
    });
    let mark = is_copy.then(|| (MirrorRequest::TAG, Default::default()));
    let request = AlterShareGroupOffsetsRequest::default()
        .with_unknown_tagged_fields(mark.into_iter().collect())
        .with_group_id(text(id).into())
        .with_topics(topics.collect());
    let code = |response: &AlterShareGroupOffsetsResponse| {
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|it| it.error_code).find(|code| *code != 0).unwrap_or(response.error_code)
    };
    let route = Route::Coordinator(id.to_owned());
    Ok(code(&local.request_with(route, i16::MAX, move |_| request.clone(), code).await?))
}
