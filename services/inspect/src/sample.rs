//! Samples the offsets of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_client::admin::{GroupDescription, Node, Reassignment};
use ottla_client::{Admin, ClientError, Route, Transport};
use ottla_coordinator::group::{Lag, LagOffsets};
use ottla_metadata::reports::ProblemSeverity;
use ottla_wire::base::{Offset, TopicPartition};

use crate::groups::{Described, GroupType, describe_listed, is_of_connect_workers, type_named};
use crate::hidden::{Hidden, NOT_DESCRIBABLE};
use crate::lag::{GroupSample, LagQuery, LagSample, PartitionLag};
use crate::probe::{is_quorum_lost, reach_broker};
use crate::queues::{self, Queue};
use crate::transactions::HeldBack;
use crate::{counted, problems};

/// The number of groups in [`Selection::First`].
pub(crate) const MAX_GROUPS: usize = 500;

/// The groups that a sample covers.
#[derive(Clone, Copy, Debug)]
pub enum Selection<'a> {
    /// All of them.
    All,
    /// A fixed number, for a caller that keeps many samples.
    First,
    /// Those with these ids, and only the topics that they consume.
    Only(&'a BTreeSet<&'a str>),
}

/// A snapshot of a cluster's offsets and health.
#[derive(Clone, Debug)]
pub struct Sample {
    /// When it was taken.
    pub at: Instant,
    /// The latest offset of each partition that has a leader.
    pub ends: BTreeMap<TopicPartition, Offset>,
    /// The last stable offset of each of those that a group consumes.
    pub stable_ends: BTreeMap<TopicPartition, Offset>,
    /// The problems at that time.
    pub health: Health,
    /// The groups, by id.
    pub groups: BTreeMap<String, GroupSample>,
    /// The ids of the listed groups that the caller may not describe.
    pub hidden_groups: BTreeSet<String>,
    /// The share groups among `groups`.
    pub queues: BTreeMap<String, Queue>,
    /// False if an outage kept the groups from being listed.
    pub has_groups: bool,
}

/// The availability problems of a cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Health {
    /// The partitions without a reachable leader.
    pub offline: Vec<TopicPartition>,
    /// The number of further ones, in topics that the caller may not describe.
    pub hidden_offline: usize,
    /// The number of partitions whose ISR is smaller than their replication factor.
    pub under_replicated: usize,
    /// The brokers that host replicas and are unreachable.
    pub down: BTreeSet<i32>,
    /// Whether the controller quorum has no leader.
    pub quorum_lost: bool,
    /// What open transactions hide from the groups.
    pub held_back: Option<HeldBack>,
    /// The errors and warnings that the brokers report, worst first.
    pub problems: Vec<String>,
    /// What the sample lacks because of the caller's rights.
    pub omissions: Vec<String>,
}

impl Health {
    /// The number of offline partitions, including hidden ones.
    pub fn offline_count(&self) -> usize {
        self.offline.len() + self.hidden_offline
    }

    fn add_hidden(&mut self, hidden: &Hidden, reached: &BTreeSet<i32>) {
        for partition in hidden.partitions() {
            self.hidden_offline += usize::from(!reached.contains(&partition.leader));
            self.under_replicated +=
                usize::from(partition.isr.len() < partition.replication_factor());
            self.down.extend(partition.replicas.iter().filter(|id| !reached.contains(id)));
        }
        let topics = hidden.describe_topics().map(|topics| format!("not listed: {topics}"));
        self.omissions.extend(topics.or_else(|| hidden.doubt.clone()));
    }

    /// Summarises the problems in one line, or returns `None` if there are none.
    pub fn summary(&self) -> Option<String> {
        let down: Vec<_> = self.down.iter().map(ToString::to_string).collect();
        let parts = [
            (self.quorum_lost, "no quorum".to_owned()),
            (!down.is_empty(), format!("brokers down: {}", down.join(", "))),
            (self.offline_count() > 0, counted(self.offline_count(), "offline partition")),
            (self.under_replicated > 0, format!("{} under-replicated", self.under_replicated)),
        ];
        let wrong = parts.into_iter().filter_map(|(is_so, text)| is_so.then_some(text));
        let mut wrong = Vec::from_iter(wrong.chain(self.held_back.iter().map(ToString::to_string)));
        wrong.extend(self.problems.first().cloned());
        if let others @ 1.. = self.problems.len().saturating_sub(1) {
            wrong.push(counted(others, "more problem"));
        }
        (!wrong.is_empty()).then(|| wrong.join(" · "))
    }
}

impl Sample {
    /// Whether group `id` has consumed everything that the logs held at the `earlier` sample. This
    /// tells a group that keeps up from one that does not, although the lag of both grows between
    /// two commits.
    pub fn has_caught_up_with(&self, id: &str, earlier: &Self) -> bool {
        let committed = self.groups.get(id).into_iter().flat_map(|group| &group.committed);
        let lag = committed.map(|(at, offset)| {
            let end = earlier.stable_ends.get(at).copied();
            Lag::of(LagOffsets { committed: Some(*offset), start: None, end })
        });
        lag.sum::<Lag>().value() == Some(0)
    }
}

/// Fetches the latest offsets of all partitions and the committed offsets of all groups.
pub async fn take(admin: &Admin, transport: &dyn Transport) -> Result<Sample, ClientError> {
    take_of(admin, transport, Selection::All).await
}

/// Like [`take`], for the selected groups.
pub async fn take_of(
    admin: &Admin,
    transport: &dyn Transport,
    selection: Selection<'_>,
) -> Result<Sample, ClientError> {
    take_reduced(admin, transport, selection, &mut |_| {}).await
}

/// Like [`take_of`], but lets `reduce` drop what it does not need of each page of groups.
pub(crate) async fn take_reduced(
    admin: &Admin,
    transport: &dyn Transport,
    selection: Selection<'_>,
    reduce: &mut dyn FnMut(&mut LagSample),
) -> Result<Sample, ClientError> {
    let Brokers { reached, unreachable } = brokers(admin, transport).await?;
    let quorum_lost = is_quorum_lost(admin).await;
    let topics = admin.list_topics().await?;
    // Groups and reassignments are listed by particular brokers, and would wait for a dead one.
    let can_list = unreachable.is_empty() && !quorum_lost;
    let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let is_lagging = partitions.any(|it| it.isr_nodes.len() < it.replica_nodes.len());
    let reassignments = match can_list && is_lagging {
        true => admin.all_reassignments().await.unwrap_or_default(),
        false => Vec::new(),
    };
    let mut health = Health { quorum_lost, ..health(&topics, &reached, &reassignments) };
    health.down.extend(unreachable);
    // Searching the log directories of a cluster without this report would be too slow to repeat.
    let hidden = Hidden::reported(admin, Route::Any).await;
    let mut hidden = hidden.map_or_else(Hidden::unknown, Option::unwrap_or_default);
    health.add_hidden(&hidden, &reached);
    if !quorum_lost {
        let asked = problems::collect(admin, reached, false).await;
        let found = asked.iter().filter(|it| it.severity > ProblemSeverity::Note);
        health.problems = found.map(|it| hidden.masked(problems::sentence(it))).collect();
    }
    let listed = if can_list { Some(groups(admin, selection, &mut hidden).await) } else { None };
    // A coordinator does not answer while its partition lacks replicas.
    let listed = listed.filter(|it| !matches!(it, Err(ClientError::TimedOut))).transpose()?;
    let has_groups = listed.is_some();
    let Described { groups, hidden: hidden_groups } = listed.unwrap_or_default();
    let at = tokio::time::Instant::now().into_std();
    let all_ends = !matches!(selection, Selection::Only(_));
    let query = LagQuery { groups: &groups, topics: &topics, down: &health.down, all_ends };
    let (mut pages, mut hidden_groups) = (query.pages(), BTreeSet::from_iter(hidden_groups));
    let LagSample { mut groups, mut ends, mut stable_ends } = LagSample::default();
    let mut queues = BTreeMap::new();
    while let Some((_, mut page)) = pages.next(admin).await? {
        let denied = Some(ClientError::Refused(ResponseError::GroupAuthorizationFailed));
        let denied = page.groups.extract_if(.., |_, group| group.error == denied);
        hidden_groups.extend(denied.map(|(id, _)| id));
        queues.extend(queues::measure(admin, &page.groups, &topics, &|_, _| true).await);
        reduce(&mut page);
        groups.extend(page.groups);
        ends.extend(page.ends);
        stable_ends.extend(page.stable_ends);
    }
    if !hidden_groups.is_empty() {
        let groups = counted(hidden_groups.len(), "group");
        health.omissions.push(format!("not listed: {groups} {NOT_DESCRIBABLE}"));
    }
    health.held_back = HeldBack::find(admin, &ends, &stable_ends).await;
    Ok(Sample { at, ends, stable_ends, health, groups, hidden_groups, queues, has_groups })
}

fn health(
    topics: &[MetadataResponseTopic],
    reached: &BTreeSet<i32>,
    reassignments: &[Reassignment],
) -> Health {
    let adding: BTreeMap<_, _> =
        reassignments.iter().map(|it| (&it.partition, it.adding.len())).collect();
    let mut health = Health::default();
    for topic in topics {
        let Some(name) = topic.name.as_ref().map(|name| name.as_str()) else { continue };
        for partition in &topic.partitions {
            let MetadataResponsePartition { leader_id, replica_nodes, isr_nodes, .. } = partition;
            let at = TopicPartition::new(name, partition.partition_index);
            let catching_up = adding.get(&at).copied().unwrap_or(0);
            health.under_replicated +=
                usize::from(isr_nodes.len() + catching_up < replica_nodes.len());
            let replicas = replica_nodes.iter().map(|id| id.0);
            health.down.extend(replicas.filter(|id| !reached.contains(id)));
            if !reached.contains(&leader_id.0) {
                health.offline.push(at);
            }
        }
    }
    health
}

/// The unfenced brokers, by whether they accept connections.
#[derive(Default)]
pub(crate) struct Brokers {
    pub(crate) reached: BTreeSet<i32>,
    pub(crate) unreachable: BTreeSet<i32>,
}

pub(crate) async fn brokers(
    admin: &Admin,
    transport: &dyn Transport,
) -> Result<Brokers, ClientError> {
    let listed = admin.describe_cluster().await?.brokers;
    let tried = listed.iter().map(|it| reach_broker(transport, it));
    let tried = join_all(tried).await;
    // If no broker accepts a connection, the advertised addresses are wrong. Treat all brokers as
    // reachable then, so that the next request fails with an error that says so.
    let is_wrong = tried.iter().all(Result::is_err);
    let mut brokers = Brokers::default();
    for (broker, tried) in listed.iter().zip(tried) {
        match is_wrong || tried.is_ok() {
            true => brokers.reached.insert(broker.broker_id.0),
            false => brokers.unreachable.insert(broker.broker_id.0),
        };
    }
    Ok(brokers)
}

/// Describes the groups, omitting those that were deleted since they were listed.
async fn groups(
    admin: &Admin,
    selection: Selection<'_>,
    hidden: &mut Hidden,
) -> Result<Described, ClientError> {
    let mut listed = admin.list_groups().await?;
    match selection {
        Selection::All => {}
        Selection::First => listed.truncate(MAX_GROUPS),
        Selection::Only(ids) => listed.retain(|it| ids.contains(it.group_id.as_str())),
    }
    let mut ids = Vec::from_iter(listed.iter().map(|it| it.group_id.to_string()));
    hidden.look_up(admin, &[], &ids).await;
    ids.retain(|id| hidden.has_group(id));
    listed.retain(|it| !hidden.has_group(&it.group_id));
    let mut groups = Vec::new();
    listed.retain(|it| without_members(it).map(|group| groups.push(group)).is_none());
    let mut described = describe_listed(admin, &listed).await?;
    described.groups.extend(groups);
    described.groups.retain(|group| !is_of_connect_workers(group));
    described.hidden.extend(ids);
    Ok(described)
}

/// Describes an empty group from its listing, which has all that a sample needs. Most groups of a
/// large cluster are empty.
fn without_members(listed: &ListedGroup) -> Option<GroupDescription> {
    let kind = type_named(&listed.group_type);
    (listed.group_state.as_str() == "Empty").then(|| GroupDescription {
        id: listed.group_id.to_string(),
        is_consumer: kind == GroupType::Consumer,
        state: listed.group_state.to_string(),
        protocol_type: kind.name().to_owned(),
        assignor: String::new(),
        epoch: (kind != GroupType::Classic).then_some(0),
        target_epoch: None,
        coordinator: Node { id: -1, host: String::new(), port: 0 },
        members: Vec::new(),
    })
}

/// Builds a sample of topic `t` and group `g`, with offsets by partition, for tests.
#[doc(hidden)]
pub fn example(at: Instant, ends: &[(i32, i64)], committed: &[(i32, i64)]) -> Sample {
    let by_partition = |offsets: &[(i32, i64)]| -> BTreeMap<_, _> {
        offsets
            .iter()
            .map(|(at, offset)| (TopicPartition::new("t", *at), Offset(*offset)))
            .collect()
    };
    let (ends, committed) = (by_partition(ends), by_partition(committed));
    let partitions = BTreeMap::from_iter(ends.iter().map(|(at, end)| {
        let next = committed.get(at).copied();
        let lag = Lag::of(LagOffsets { committed: next, start: None, end: Some(*end) });
        (at.clone(), PartitionLag { lag, next })
    }));
    let (state, lag) = ("Stable".to_owned(), partitions.values().map(|it| it.lag).sum());
    let group = GroupSample { state, committed, lag, partitions, ..GroupSample::default() };
    let groups = BTreeMap::from([("g".to_owned(), group)]);
    Sample {
        at,
        stable_ends: ends.clone(),
        ends,
        health: Health::default(),
        groups,
        hidden_groups: BTreeSet::new(),
        queues: BTreeMap::new(),
        has_groups: true,
    }
}
