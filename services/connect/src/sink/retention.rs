//! The last commit of a sink task. The offsets of an empty group expire, by default after as long
//! as the records. A sink that was paused for longer would then start anew and notice no gap.

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use ottla_client::{ClientError, Consumer, Route};
use ottla_wire::codec::text;

use super::TopicIds;
use super::positions::Positions;
use crate::task::Task;
use crate::{Error, Result};

/// The last version of OffsetCommit in which an offset has a retention of its own.
const WITH_RETENTION: i16 = 4;
const TEN_YEARS_MS: i64 = 10 * 365 * 86_400_000;

/// Commits the positions of a task that ends. If the connector `remains`, they are exempt from
/// `offsets.retention.minutes`.
pub(super) async fn commit_last(
    task: &Task,
    consumer: &Consumer,
    positions: &Positions,
    remains: bool,
) -> Result<()> {
    let owned = consumer.assignment();
    let Some(member) = consumer.group_metadata().filter(|_| !owned.is_empty()) else {
        return Ok(());
    };
    // This version names only the topic, which may have been created again.
    let names = owned.iter().map(|it| it.topic.to_string()).collect();
    let ids = TopicIds::look_up(&task.client, names).await?;
    let mut topics = Vec::new();
    for of_topic in Vec::from_iter(owned).chunk_by(|a, b| a.topic == b.topic) {
        let partitions = of_topic.iter().filter_map(|partition| {
            let commit = positions.settled(partition, &ids)?.to_commit();
            let entry = OffsetCommitRequestPartition::default()
                .with_partition_index(partition.partition)
                .with_committed_offset(commit.offset.0);
            Some(entry.with_committed_metadata(Some(text(&commit.metadata))))
        });
        let topic = OffsetCommitRequestTopic::default().with_name(text(&of_topic[0].topic).into());
        topics.push(topic.with_partitions(partitions.collect()));
    }
    let request = OffsetCommitRequest::default()
        .with_group_id(text(&task.group()).into())
        .with_member_id(text(&member.member_id))
        .with_generation_id_or_member_epoch(member.generation)
        .with_retention_time_ms(if remains { TEN_YEARS_MS } else { -1 })
        .with_topics(topics);
    let code = |response: &OffsetCommitResponse| {
        response.topics.iter().flat_map(|it| &it.partitions).next().map_or(0, |it| it.error_code)
    };
    let admin = task.client.admin().await?;
    let route = Route::Coordinator(task.group());
    let response = admin.request_with(route, WITH_RETENTION, move |_| request.clone(), code).await;
    response.and_then(|it| ClientError::check(code(&it))).map_err(Error::of_client)
}
