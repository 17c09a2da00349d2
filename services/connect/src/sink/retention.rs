//! Commits that do not expire. The offsets of an empty group do, by default after as long as the
//! records. A sink that was paused or down for longer would then start anew and notice no gap.

use std::time::Duration;

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use ottla_client::consumer::Offsets as Commits;
use ottla_client::{ClientError, Consumer, Route};
use ottla_wire::codec::text;
use tokio::time::{Instant, timeout};

use super::TopicIds;
use super::checkpoint::Checkpoint;
use super::positions::Positions;
use crate::task::Task;
use crate::{Error, Result};

/// The last version of OffsetCommit in which an offset has a retention of its own.
const WITH_RETENTION: i16 = 4;
const TEN_YEARS_MS: i64 = 10 * 365 * 86_400_000;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// Keeps an unreachable broker from delaying every batch.
const PAUSE_AFTER_TIMEOUT: Duration = Duration::from_secs(10);

/// Commits for a running sink that may have no position besides its group's.
#[derive(Default)]
pub(super) struct LastingCommits {
    timed_out_at: Option<Instant>,
}

impl LastingCommits {
    /// Returns false if the consumer must commit instead, which handles rebalances and outages.
    pub(super) async fn try_commit(
        &mut self,
        task: &Task,
        consumer: &Consumer,
        commits: &Commits,
    ) -> bool {
        if self.timed_out_at.is_some_and(|it| it.elapsed() < PAUSE_AFTER_TIMEOUT) {
            return false;
        }
        let sent = Box::pin(send(task, consumer, commits, TEN_YEARS_MS));
        let result = timeout(COMMIT_TIMEOUT, sent).await;
        self.timed_out_at = result.is_err().then(Instant::now);
        matches!(result, Ok(Ok(count)) if count == commits.len())
    }
}

/// Commits the positions of a task that ends. If the connector `remains`, they are exempt from
/// `offsets.retention.minutes`.
pub(super) async fn commit_last(
    task: &Task,
    consumer: &Consumer,
    positions: &Positions,
    remains: bool,
) -> Result<()> {
    let retention_ms = if remains { TEN_YEARS_MS } else { -1 };
    send(task, consumer, &positions.settled(), retention_ms).await.map(drop)
}

/// Commits for the partitions that the task still owns, and returns their number.
async fn send(
    task: &Task,
    consumer: &Consumer,
    commits: &Commits,
    retention_ms: i64,
) -> Result<usize> {
    let member = consumer.group_metadata();
    let assignment = consumer.assignment();
    let mut owned = Vec::from_iter(commits.iter().filter(|it| assignment.contains(it.0)));
    let Some(member) = member.filter(|_| !owned.is_empty()) else { return Ok(0) };
    // This version names only the topic, which may have been created again.
    let names = owned.iter().map(|(partition, _)| partition.topic.to_string()).collect();
    let ids = TopicIds::look_up(&task.client, names).await?;
    owned.retain(|(partition, commit)| {
        let id = ids.id(&partition.topic).to_string();
        Checkpoint::read(commit).is_some_and(|it| it.topic_id == id)
    });
    let mut topics = Vec::new();
    for of_topic in owned.chunk_by(|a, b| a.0.topic == b.0.topic) {
        let partitions = of_topic.iter().map(|(partition, commit)| {
            let entry = OffsetCommitRequestPartition::default()
                .with_partition_index(partition.partition)
                .with_committed_offset(commit.offset.0);
            entry.with_committed_metadata(Some(text(&commit.metadata)))
        });
        let topic =
            OffsetCommitRequestTopic::default().with_name(text(&of_topic[0].0.topic).into());
        topics.push(topic.with_partitions(partitions.collect()));
    }
    let request = OffsetCommitRequest::default()
        .with_group_id(text(&task.group()).into())
        .with_member_id(text(&member.member_id))
        .with_generation_id_or_member_epoch(member.generation)
        .with_retention_time_ms(retention_ms)
        .with_topics(topics);
    let code = |response: &OffsetCommitResponse| {
        let partitions = response.topics.iter().flat_map(|it| &it.partitions);
        partitions.map(|it| it.error_code).find(|code| *code != 0).unwrap_or(0)
    };
    let admin = task.client.admin().await?;
    let route = Route::Coordinator(task.group());
    let response = admin.request_with(route, WITH_RETENTION, move |_| request.clone(), code).await;
    response.and_then(|it| ClientError::check(code(&it))).map_err(Error::of_client)?;
    Ok(owned.len())
}
