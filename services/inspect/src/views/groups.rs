//! Groups of all types, with their lag in records and in seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_client::admin::GroupDescription;
use ottla_metadata::acl::{Operation, Resource};
use ottla_wire::base::{Offset, TopicPartition};
use serde::Serialize;
use tokio::time::{Instant, timeout_at};
use utoipa::ToSchema;

use super::{Int64, Viewer};
use crate::lag::{GroupSample, LagQuery};
use crate::queues::{self, Queue};
use crate::{Error, groups, now_ms};

/// How long one response may spend on timestamps and transactions. Later groups lack both.
const AGE_BUDGET: Duration = Duration::from_secs(3);

/// A row of the group list.
#[derive(Debug, Serialize, ToSchema)]
pub struct GroupSummary {
    id: String,
    /// `classic`, `consumer`, `share` or `streams`.
    #[serde(rename = "type")]
    kind: String,
    state: String,
    member_count: usize,
    topics: BTreeSet<String>,
    /// The number of unconsumed records.
    lag: Option<i64>,
    /// Whether the lag of some partitions is unknown, so that `lag` is a lower bound.
    lag_is_partial: bool,
    /// The age of the oldest unconsumed record. It needs the right to read the topics.
    lag_seconds: Option<f64>,
    /// The records that open transactions hide from `read_committed` consumers, and from the lag.
    held_back: Option<String>,
    /// Only for a share group.
    queue: Option<Queue>,
}

/// A group with its members and offsets.
#[derive(Debug, Serialize, ToSchema)]
pub struct Group {
    #[serde(flatten)]
    summary: GroupSummary,
    coordinator: i32,
    assignor: String,
    members: Vec<GroupMember>,
    partitions: Vec<GroupPartition>,
}

#[derive(Debug, Serialize, ToSchema)]
struct GroupMember {
    id: String,
    client_id: String,
    host: String,
    partition_count: usize,
}

#[derive(Debug, Serialize, ToSchema)]
struct GroupPartition {
    topic: String,
    partition: i32,
    /// For a share group, the start offset.
    committed: Option<Int64>,
    /// The last stable offset.
    end_offset: Option<Int64>,
    lag: Option<i64>,
    lag_seconds: Option<f64>,
    /// The id of the member that it is assigned to; in a share group, of one of them.
    member: Option<String>,
}

impl Viewer {
    /// Lists the groups, by id.
    pub async fn groups(&self) -> Result<Vec<GroupSummary>, Error> {
        self.require_all_brokers().await?;
        let mut listed = self.admin.list_groups().await?;
        listed.retain(|it| (self.may)(Operation::Describe, Resource::group(it.group_id.as_str())));
        listed.sort_by(|a, b| a.group_id.cmp(&b.group_id));
        let mut groups = groups::describe_listed(&self.admin, &listed).await?.groups;
        groups.retain(|group| !groups::is_of_connect_workers(group));
        self.measure_groups(&groups, |group| group.summary).await
    }

    /// Describes one group.
    pub async fn group(&self, id: &str) -> Result<Group, Error> {
        let described = self.describe_group(id).await?;
        self.measure_groups(&[described], |group| group).await?.pop().ok_or_else(|| missing(id))
    }

    pub(super) async fn describe_group(&self, id: &str) -> Result<GroupDescription, Error> {
        let found = groups::describe(&self.admin, &[id.to_owned()]).await?.pop();
        let found = found.map(|(_, group)| group).transpose()?;
        found.filter(|group| group.state != "Dead").ok_or_else(|| missing(id))
    }

    /// Holds only a page of groups in full, and of the others what `keep` returns.
    async fn measure_groups<T>(
        &self,
        groups: &[GroupDescription],
        keep: fn(Group) -> T,
    ) -> Result<Vec<T>, Error> {
        let topics = self.admin.list_topics().await?;
        let down = crate::sample::brokers(&self.admin, &*self.transport).await?.unreachable;
        let mut pages = LagQuery { groups, topics: &topics, down: &down, all_ends: false }.pages();
        let (mut measured, mut age_budget) = (Vec::new(), AGE_BUDGET);
        while let Some((groups, lag)) = pages.next(&self.admin).await? {
            let mut queues = queues::measure(&self.admin, &lag.groups, &topics, &*self.may).await;
            let deadline = Instant::now() + age_budget;
            for group in groups {
                let Some(sample) = lag.groups.get(&group.id) else { continue };
                let mut written = BTreeMap::new();
                let mut held_back = None;
                if Instant::now() < deadline {
                    let consumed = sample.partitions.keys();
                    let stable_ends =
                        consumed.filter_map(|at| Some((at.clone(), *lag.stable_ends.get(at)?)));
                    held_back = self.held_back(&lag.ends, stable_ends.collect()).await;
                    let search = timeout_at(deadline, sample.oldest_unconsumed(&self.admin));
                    written = search.await.unwrap_or_default();
                }
                let partitions = partitions(group, sample, &lag.stable_ends, &written);
                let queue = queues.remove(&group.id);
                measured.push(keep(summarise(group.clone(), sample, partitions, queue, held_back)));
            }
            age_budget = deadline.saturating_duration_since(Instant::now());
        }
        Ok(measured)
    }
}

fn missing(id: &str) -> Error {
    Error::NotFound(format!("there is no group {id}"))
}

fn partitions(
    group: &GroupDescription,
    sample: &GroupSample,
    ends: &BTreeMap<TopicPartition, Offset>,
    written_ms: &BTreeMap<TopicPartition, i64>,
) -> Vec<GroupPartition> {
    let owners = group.members.iter().flat_map(|it| it.assignment.iter().map(|at| (at, &it.id)));
    let (owners, now_ms) = (owners.collect::<BTreeMap<_, _>>(), now_ms());
    let each = sample.partitions.iter().map(|(at, it)| GroupPartition {
        topic: at.topic.to_string(),
        partition: at.partition,
        committed: sample
            .shared
            .get(at)
            .map_or(sample.committed.get(at), |it| it.start.as_ref())
            .map(Int64::from),
        end_offset: ends.get(at).map(Int64::from),
        lag: it.lag.value(),
        lag_seconds: match it.lag.value() {
            Some(0) => Some(0.0),
            _ => written_ms.get(at).map(|ms| (now_ms - ms).max(0) as f64 / 1e3),
        },
        member: owners.get(at).copied().cloned(),
    });
    each.collect()
}

fn summarise(
    group: GroupDescription,
    sample: &GroupSample,
    partitions: Vec<GroupPartition>,
    queue: Option<Queue>,
    held_back: Option<String>,
) -> Group {
    let mut known = partitions.iter().filter(|it| it.lag.is_some());
    let oldest = known.try_fold(0.0, |oldest, it| Some(it.lag_seconds?.max(oldest)));
    let summary = GroupSummary {
        id: group.id,
        kind: sample.kind.name().to_owned(),
        state: group.state,
        member_count: group.members.len(),
        topics: partitions.iter().map(|it| it.topic.clone()).collect(),
        lag: sample.lag.value(),
        lag_is_partial: sample.lag.unknown_partitions() > 0,
        lag_seconds: sample.lag.value().and(oldest),
        held_back,
        queue,
    };
    let members = group.members.into_iter();
    let members = members.map(|it| GroupMember {
        id: it.id,
        client_id: it.client_id,
        host: it.host,
        partition_count: it.assignment.len(),
    });
    Group {
        summary,
        coordinator: group.coordinator.id,
        assignor: group.assignor,
        members: members.collect(),
        partitions,
    }
}
