//! Reads, resets and deletes the start offsets of a share group.

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponse,
    delete_share_group_offsets_request as deletion,
};
use ottla_client::admin::Refusal;
use ottla_client::{Admin, ClientError};
use ottla_coordinator::share_partition::QueueStatistics;
use ottla_coordinator::share_state::{Progress, RANGES_TAG};
use ottla_wire::base::{Offset, TopicPartition};
use ottla_wire::codec::text;
use ottla_wire::messages::share_offset_tags::{Flag, RANGES, STATISTICS, flagged_request};

use crate::groups::{Answer, MISSING, check, route};

/// A share group's position in one partition.
#[derive(Clone, Debug, Default)]
pub struct ShareOffset {
    /// All earlier records are finished. `None` until the group's first fetch.
    pub start: Option<Offset>,
    /// The leader epoch of the stored state.
    pub leader_epoch: Option<i32>,
    /// The number of unfinished records. Kafka reports it since 4.2.
    pub lag: Option<i64>,
    /// What Ottla's leaders add while they have the share partition loaded.
    pub statistics: Option<QueueStatistics>,
    /// Which later records are finished. Only Ottla tells, and only for a rewind.
    pub progress: Option<Progress>,
    /// Why the position is unknown.
    pub error: Option<Refusal>,
}

/// The outcome for each item of a change.
pub type Outcomes<T> = Vec<(T, Result<(), Refusal>)>;

/// Returns the group's position in every partition for which it has state.
pub async fn list(
    admin: &Admin,
    id: &str,
) -> Result<BTreeMap<TopicPartition, ShareOffset>, ClientError> {
    describe(admin, id, &[]).await
}

/// Like [`list`], with the state of the records after each start offset.
pub(crate) async fn list_with_progress(
    admin: &Admin,
    id: &str,
) -> Result<BTreeMap<TopicPartition, ShareOffset>, ClientError> {
    describe(admin, id, &[Flag::WithState]).await
}

async fn describe(
    admin: &Admin,
    id: &str,
    flags: &[Flag],
) -> Result<BTreeMap<TopicPartition, ShareOffset>, ClientError> {
    let request = flagged_request(id, None, flags);
    let code =
        |it: &DescribeShareGroupOffsetsResponse| it.groups.first().map_or(0, |it| it.error_code);
    let mut response =
        admin.request_with(route(id), i16::MAX, move |_| request.clone(), code).await?;
    let group = response.groups.pop().ok_or(MISSING)?;
    check(group.error_code, None).map_err(|refusal| ClientError::Refused(refusal.error))?;
    let mut all = BTreeMap::new();
    for topic in group.topics {
        for it in topic.partitions {
            let error = check(it.error_code, it.error_message.as_ref()).err();
            let is_known = error.is_none() && it.start_offset >= 0;
            let offset = ShareOffset {
                start: is_known.then_some(Offset(it.start_offset)),
                leader_epoch: (is_known && it.leader_epoch >= 0).then_some(it.leader_epoch),
                lag: (is_known && it.lag >= 0).then_some(it.lag),
                statistics: QueueStatistics::decode(&STATISTICS.get(&it.unknown_tagged_fields)),
                progress: Progress::decode(
                    Offset(it.start_offset),
                    &RANGES.get(&it.unknown_tagged_fields),
                ),
                error,
            };
            all.insert(TopicPartition::new(topic.topic_name.as_str(), it.partition_index), offset);
        }
    }
    Ok(all)
}

/// Sets start offsets of a group without members, and discards its delivery state there.
pub async fn alter(
    admin: &Admin,
    id: &str,
    offsets: &BTreeMap<TopicPartition, Offset>,
) -> Answer<Outcomes<TopicPartition>> {
    let states = offsets.iter().map(|(at, offset)| (at.clone(), Progress::new(*offset, [])));
    replace(admin, id, &states.collect()).await
}

/// Like [`alter`], with a state for the records after each start offset.
pub(crate) async fn replace(
    admin: &Admin,
    id: &str,
    states: &BTreeMap<TopicPartition, Progress>,
) -> Answer<Outcomes<TopicPartition>> {
    let mut topics = BTreeMap::<&str, Vec<_>>::new();
    for (at, state) in states {
        let mut partition = AlterShareGroupOffsetsRequestPartition::default()
            .with_partition_index(at.partition)
            .with_start_offset(state.start_offset().0);
        if *state != Progress::new(state.start_offset(), []) {
            partition = partition.with_unknown_tagged_field(RANGES_TAG, state.encode_ranges());
        }
        topics.entry(&at.topic).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(text(name).into())
            .with_partitions(partitions)
    });
    let request = AlterShareGroupOffsetsRequest::default()
        .with_group_id(text(id).into())
        .with_topics(topics.collect());
    let code = |it: &AlterShareGroupOffsetsResponse| it.error_code;
    let response = admin.request_with(route(id), i16::MAX, move |_| request.clone(), code).await?;
    let outcomes = response.responses.iter().flat_map(|topic| {
        topic.partitions.iter().map(|it| {
            let at = TopicPartition::new(topic.topic_name.as_str(), it.partition_index);
            (at, check(it.error_code, it.error_message.as_ref()))
        })
    });
    Ok(check(response.error_code, response.error_message.as_ref()).map(|()| outcomes.collect()))
}

/// Deletes the state that a group without members has for these topics.
pub async fn delete(admin: &Admin, id: &str, topics: &[&str]) -> Answer<Outcomes<String>> {
    let topic = |name: &&str| {
        deletion::DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(text(name).into())
    };
    let request = DeleteShareGroupOffsetsRequest::default()
        .with_group_id(text(id).into())
        .with_topics(topics.iter().map(topic).collect());
    let code = |it: &DeleteShareGroupOffsetsResponse| it.error_code;
    let response = admin.request_with(route(id), i16::MAX, move |_| request.clone(), code).await?;
    let outcomes = response.responses.iter();
    let outcomes = outcomes
        .map(|it| (it.topic_name.to_string(), check(it.error_code, it.error_message.as_ref())));
    Ok(check(response.error_code, response.error_message.as_ref()).map(|()| outcomes.collect()))
}
