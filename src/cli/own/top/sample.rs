//! Samples the offsets of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use futures_util::future::join_all;
use ottla_client::admin::OffsetSpec;
use ottla_client::{Admin, ClientError};
use ottla_tools::kit::{counted, is_without_quorum, reach};
use ottla_wire::base::{Offset, TopicPartition, host_and_port};

/// The maximum number of consumer groups whose offsets one sample fetches. More would take longer
/// than the interval between samples.
const MAX_GROUPS: usize = 500;

/// A snapshot of a cluster's offsets and health.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    pub(crate) at: Instant,
    /// The latest offset of each partition that has a leader.
    pub(crate) ends: BTreeMap<TopicPartition, i64>,
    pub(crate) health: Health,
    pub(crate) groups: BTreeMap<String, GroupSample>,
}

/// The availability problems of a cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Health {
    /// The partitions without a reachable leader.
    pub(crate) offline: Vec<TopicPartition>,
    /// The number of partitions with replicas outside the ISR.
    pub(crate) under_replicated: usize,
    /// The brokers that host replicas and are unreachable.
    pub(crate) down: BTreeSet<i32>,
    pub(crate) quorum_lost: bool,
}

impl Health {
    /// Summarises the problems in one line, or returns `None` if there are none.
    pub(super) fn summary(&self) -> Option<String> {
        let down: Vec<_> = self.down.iter().map(ToString::to_string).collect();
        let parts = [
            (self.quorum_lost, "no quorum".to_owned()),
            (!down.is_empty(), format!("brokers down: {}", down.join(", "))),
            (!self.offline.is_empty(), counted(self.offline.len(), "offline partition")),
            (self.under_replicated > 0, format!("{} under-replicated", self.under_replicated)),
        ];
        let wrong: Vec<_> =
            parts.into_iter().filter_map(|(is_so, text)| is_so.then_some(text)).collect();
        (!wrong.is_empty()).then(|| wrong.join(" · "))
    }
}

/// A snapshot of one group.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupSample {
    pub(crate) state: String,
    /// The committed offsets. If the group has commits for only some partitions of a topic, the
    /// others are entered with their log start offset, so that their records count as lag.
    pub(crate) committed: BTreeMap<TopicPartition, Offset>,
}

/// Fetches the latest offsets of all partitions and the committed offsets of all groups.
pub(crate) async fn take(admin: &Admin) -> Result<Sample, ClientError> {
    let mut wanted = BTreeMap::new();
    let mut health = Health::default();
    let (reached, all_reached) = reached(admin).await?;
    for topic in admin.list_topics().await? {
        let Some(name) = topic.name.as_ref().map(|name| name.as_str()) else { continue };
        for partition in &topic.partitions {
            let at = TopicPartition::new(name, partition.partition_index);
            let replicas = partition.replica_nodes.iter().map(|id| id.0);
            health.under_replicated += usize::from(partition.isr_nodes.len() < replicas.len());
            health.down.extend(replicas.filter(|id| !reached.contains(id)));
            if reached.contains(&partition.leader_id.0) {
                wanted.insert(at, OffsetSpec::Latest);
            } else {
                health.offline.push(at);
            }
        }
    }
    let at = Instant::now();
    let found = admin.offsets(&wanted).await?;
    let ends = found.into_iter().filter_map(|(at, end)| Some((at, end.ok()??.offset.0)));
    let ends = ends.collect();
    health.quorum_lost =
        !all_reached && admin.describe_quorum().await.is_err_and(|it| is_without_quorum(&it));
    // Listing groups queries every broker, and would wait for an unreachable one.
    let groups = if all_reached { groups(admin, &ends).await? } else { BTreeMap::new() };
    Ok(Sample { at, ends, health, groups })
}

/// Returns the brokers that accept connections, and whether those are all that the cluster lists.
async fn reached(admin: &Admin) -> Result<(BTreeSet<i32>, bool), ClientError> {
    let brokers = admin.describe_cluster().await?.brokers;
    let tried = brokers.iter().map(async |it| reach(&host_and_port(&it.host, it.port)).await);
    let tried = join_all(tried).await;
    // If no broker accepts a connection, the advertised addresses are wrong. Treat all brokers as
    // reachable then, so that the next request fails with an error that says so.
    let is_wrong = tried.iter().all(Result::is_err);
    let reached = brokers.iter().zip(tried).filter(|(_, tried)| is_wrong || tried.is_ok());
    let reached: BTreeSet<_> = reached.map(|(broker, _)| broker.broker_id.0).collect();
    let is_all = reached.len() == brokers.len();
    Ok((reached, is_all))
}

async fn groups(
    admin: &Admin,
    ends: &BTreeMap<TopicPartition, i64>,
) -> Result<BTreeMap<String, GroupSample>, ClientError> {
    let listed = admin.list_groups().await?;
    let requests = listed.iter().take(MAX_GROUPS).map(|group| async {
        let id = group.group_id.as_str().to_owned();
        let committed = admin.group_offsets(&id).await.unwrap_or_default();
        let state = group.group_state.as_str().to_owned();
        (id, GroupSample { state, committed })
    });
    let mut groups: BTreeMap<_, _> = join_all(requests).await.into_iter().collect();
    let unread = |group: &GroupSample| -> Vec<&TopicPartition> {
        let topics: BTreeSet<_> = group.committed.keys().map(|at| &at.topic).collect();
        ends.keys()
            .filter(|at| topics.contains(&at.topic) && !group.committed.contains_key(at))
            .collect()
    };
    let wanted = groups.values().flat_map(unread).map(|at| (at.clone(), OffsetSpec::Earliest));
    let starts = admin.offsets(&wanted.collect()).await?;
    for group in groups.values_mut() {
        for at in unread(group) {
            if let Some(Ok(Some(start))) = starts.get(at) {
                group.committed.insert(at.clone(), start.offset);
            }
        }
    }
    Ok(groups)
}

/// Builds a sample of topic `t` and group `g`, with offsets by partition.
#[cfg(test)]
pub(crate) fn example(at: Instant, ends: &[(i32, i64)], committed: &[(i32, i64)]) -> Sample {
    let at_offset = |(index, offset): &(i32, i64)| (TopicPartition::new("t", *index), *offset);
    let committed = committed.iter().map(at_offset);
    let committed = committed.map(|(at, offset)| (at, Offset(offset))).collect();
    let group = GroupSample { state: "Stable".to_owned(), committed };
    Sample {
        at,
        ends: ends.iter().map(at_offset).collect(),
        health: Health::default(),
        groups: BTreeMap::from([("g".to_owned(), group)]),
    }
}
