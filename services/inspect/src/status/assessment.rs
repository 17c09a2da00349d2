//! Derives the state of each node and the cluster's verdict from a survey.

use std::collections::BTreeSet;

use ottla_metadata::reports::ProblemSeverity;
use ottla_metadata::{BrokerImage, MetadataLevel, is_internal_topic};
use ottla_wire::base::{BrokerId, host_and_port};
use serde::Serialize;
use utoipa::ToSchema;

use super::balancer::BalancerStatus;
use super::survey::{PartitionState, Survey};
use crate::counted;
use crate::hidden::{Hidden, NOT_DESCRIBABLE, PLACEHOLDER};
use crate::nodes::NO_CONTROLLER_ROLE;
use crate::probe::NO_QUORUM;
use crate::problems::sentence;

/// How long the quorum leader may not have heard from a running controller.
const MAX_SILENCE_MS: i64 = 2_000;

/// The version of the nodes that register none.
const FIRST_RELEASE: &str = "0.1.0";

/// The health of a cluster, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// Nothing is missing.
    #[default]
    Healthy,
    /// Every partition serves, but a node or a replica is missing.
    Degraded,
    /// There is no quorum, or a partition rejects reads or writes.
    Unavailable,
}

impl Verdict {
    /// The name in output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
        }
    }
}

/// Whether a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// It responds.
    Up,
    /// A broker that the controller has fenced.
    Fenced,
    /// An unfenced broker that does not respond, or a controller that its leader does not hear.
    Unreachable,
    /// A controller while there is no quorum leader to ask.
    Unknown,
}

impl NodeState {
    /// The name in output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Fenced => "fenced",
            Self::Unreachable => "unreachable",
            Self::Unknown => "unknown",
        }
    }
}

/// A broker or controller.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// The node id.
    pub id: i32,
    /// `broker`, `controller` or both.
    pub roles: Vec<&'static str>,
    /// Its advertised address.
    pub address: Option<String>,
    /// Its `broker.rack`.
    pub rack: Option<String>,
    /// Its release.
    pub version: Option<String>,
    /// The highest metadata level that it reads.
    pub supported_level: Option<i16>,
    /// Whether it runs.
    pub state: NodeState,
    /// The number of partitions that it leads.
    pub leaders: usize,
    /// The number of replicas that it hosts.
    pub replicas: usize,
}

/// The nodes and the health of a cluster.
#[derive(Debug, Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Assessment {
    /// The cluster id.
    pub cluster_id: String,
    /// The quorum leader, if there is one.
    pub active_controller: Option<i32>,
    /// The finalized metadata level.
    #[serde(rename = "metadataLevel")]
    pub level: Option<i16>,
    /// The brokers and controllers.
    pub nodes: Vec<NodeStatus>,
    /// The number of partitions.
    pub partitions: usize,
    /// How many have no reachable leader.
    #[serde(rename = "offlinePartitions")]
    pub offline: usize,
    /// How many lack an in-sync replica.
    #[serde(rename = "underReplicatedPartitions")]
    pub under_replicated: usize,
    /// The worst consequence of the problems.
    #[serde(rename = "status")]
    pub verdict: Verdict,
    /// What is wrong, in words.
    pub problems: Vec<String>,
    /// What else the brokers report, although clients are served.
    pub notes: Vec<String>,
    /// The moves of replicas, if the balancer responds.
    pub balancer: Option<BalancerStatus>,
}

pub(super) fn assess(survey: &Survey) -> Assessment {
    let voters = voters(survey);
    let registered = survey.directory.iter().flat_map(|it| it.registrations.brokers());
    let brokers = survey.brokers.iter().map(|it| it.broker_id.0);
    let ids: BTreeSet<_> =
        registered.map(|it| it.id.0).chain(brokers).chain(voters.iter().copied()).collect();
    let mut status = Assessment {
        cluster_id: survey.cluster_id.clone(),
        active_controller: survey.quorum.as_ref().map(|quorum| quorum.leader_id.0),
        level: survey.level,
        nodes: ids.into_iter().map(|id| node_status(survey, id, voters.contains(&id))).collect(),
        partitions: survey.partitions.len(),
        balancer: survey.balancer.clone(),
        ..Assessment::default()
    };
    if survey.quorum.is_none() {
        let stale = "leaders and ISRs are shown as last known";
        status.add(Verdict::Unavailable, format!("{NO_QUORUM} ({stale})"));
    }
    let problems: Vec<_> = status.nodes.iter().filter_map(|it| node_problem(survey, it)).collect();
    problems.into_iter().for_each(|problem| status.add(Verdict::Degraded, problem));
    for id in &survey.voters_without_role {
        status.add(Verdict::Degraded, format!("node {id} {NO_CONTROLLER_ROLE}"));
    }
    status.assess_partitions(survey);
    for problem in &survey.problems {
        match problem.severity {
            ProblemSeverity::Error => status.add(Verdict::Unavailable, sentence(problem)),
            _ => status.notes.push(sentence(problem)),
        }
    }
    status.account_for(&survey.hidden);
    status
}

fn voters(survey: &Survey) -> BTreeSet<i32> {
    match (&survey.quorum, &survey.directory) {
        (Some(quorum), _) => quorum.current_voters.iter().map(|it| it.replica_id.0).collect(),
        (None, Some(directory)) => directory.voters.iter().map(|id| id.0).collect(),
        (None, None) => BTreeSet::new(),
    }
}

fn node_status(survey: &Survey, id: i32, is_voter: bool) -> NodeStatus {
    let registration: Option<&BrokerImage> = survey
        .directory
        .as_ref()
        .and_then(|it| it.registrations.broker(BrokerId(id)))
        .map(|it| &**it);
    let broker = survey.brokers.iter().find(|it| it.broker_id.0 == id);
    // A broker without the listener that this client uses is missing from `survey.brokers`.
    let is_broker = broker.is_some() || registration.is_some_and(BrokerImage::has_broker_role);
    let is_fenced = registration.map(|it| it.fenced).or(broker.map(|it| it.is_fenced));
    let state = match is_fenced {
        Some(true) if is_broker => NodeState::Fenced,
        _ if survey.unreachable.contains_key(&id) => NodeState::Unreachable,
        _ if broker.is_some() => NodeState::Up,
        _ => state_in_quorum(survey, id),
    };
    let is_controller = !is_broker || (is_voter && !survey.voters_without_role.contains(&id));
    let roles = [is_broker.then_some("broker"), is_controller.then_some("controller")];
    let first_endpoint = registration.and_then(|it| it.endpoints.first());
    let address = broker.map(|it| host_and_port(&it.host, it.port));
    let partitions = survey.partitions.iter();
    NodeStatus {
        id,
        roles: roles.into_iter().flatten().collect(),
        address: address.or(first_endpoint.map(|it| host_and_port(&it.host, i32::from(it.port)))),
        rack: broker.and_then(|it| it.rack.as_ref()).map(ToString::to_string),
        version: registration.map(|it| it.software_version().unwrap_or(FIRST_RELEASE).to_owned()),
        supported_level: registration.map(BrokerImage::supported_level).map(|MetadataLevel(n)| n),
        state,
        leaders: partitions.clone().filter(|it| it.leader == id).count(),
        replicas: partitions.filter(|it| it.replicas.contains(&id)).count(),
    }
}

/// The state of a node that clients cannot ask, according to the quorum leader.
fn state_in_quorum(survey: &Survey, id: i32) -> NodeState {
    let Some(quorum) = &survey.quorum else { return NodeState::Unknown };
    let members = quorum.current_voters.iter().chain(&quorum.observers);
    // The leader's own timestamp is the present on the clock that the others were taken from.
    let now_ms = members.clone().map(|it| it.last_fetch_timestamp).max().unwrap_or(0);
    let heard_ms = members.filter(|it| it.replica_id.0 == id).map(|it| it.last_fetch_timestamp);
    let is_recent = |ms: i64| ms >= 0 && now_ms - ms < MAX_SILENCE_MS;
    match quorum.leader_id.0 == id || heard_ms.max().is_some_and(is_recent) {
        true => NodeState::Up,
        false => NodeState::Unreachable,
    }
}

fn node_problem(survey: &Survey, node: &NodeStatus) -> Option<String> {
    let id = node.id;
    match (node.state, survey.unreachable.get(&id)) {
        (NodeState::Up | NodeState::Unknown, _) => None,
        (NodeState::Fenced, _) => Some(format!("broker {id} is fenced: it is down or cut off")),
        (NodeState::Unreachable, Some(why)) => Some(format!("broker {id} is unreachable: {why}")),
        (NodeState::Unreachable, None) => {
            Some(format!("node {id} does not respond to the active controller"))
        }
    }
}

impl Assessment {
    fn add(&mut self, verdict: Verdict, problem: String) {
        self.verdict = self.verdict.max(verdict);
        self.problems.push(problem);
    }

    /// Masks the names of hidden topics, and says what is known of those.
    fn account_for(&mut self, hidden: &Hidden) {
        let mut texts = Vec::from_iter(self.problems.iter_mut().chain(&mut self.notes));
        if let Some(balancer) = &mut self.balancer {
            texts.extend(&mut balancer.obstacles);
            for it in &mut balancer.moves {
                it.topic = hidden.topic_name(&it.topic).to_owned();
            }
        }
        texts.into_iter().for_each(|text| hidden.mask([text]));
        let included = hidden.describe_topics().map(|it| format!("this status includes {it}"));
        self.notes.extend(hidden.doubt.clone().or(included));
    }

    fn assess_partitions(&mut self, survey: &Survey) {
        let is_offline =
            |it: &PartitionState| it.leader < 0 || survey.unreachable.contains_key(&it.leader);
        self.offline = self.add_matching(survey, Verdict::Unavailable, "offline", is_offline);
        let below_min = "below min.insync.replicas, so writes with acks=all fail";
        self.add_matching(survey, Verdict::Unavailable, below_min, |it| {
            !is_offline(it) && it.isr_size < it.min_isr.unwrap_or(1).min(it.replication_factor)
        });
        let is_unknown = |it: &PartitionState| {
            !is_offline(it) && it.isr_size < it.replication_factor && it.min_isr.is_none()
        };
        if survey.partitions.iter().any(is_unknown) {
            let note = "cannot tell whether writes with acks=all fail: reading \
                        min.insync.replicas needs DescribeConfigs on the topic";
            self.notes.push(note.to_owned());
        }
        self.under_replicated =
            self.add_matching(survey, Verdict::Degraded, "under-replicated", |it| {
                it.isr_size < it.replication_factor
            });
        let brokers = self.nodes.iter().filter(|node| node.roles.contains(&"broker"));
        let brokers: BTreeSet<_> = brokers.map(|node| node.id).collect();
        let stranded = "with a replica on a node that is not a registered broker (`ottla cluster \
                        balance --execute` replaces it)";
        self.add_matching(survey, Verdict::Degraded, stranded, |it| {
            it.replicas.iter().any(|id| !brokers.contains(id))
        });
    }

    /// Adds a problem if any partition `matches`, and returns how many do.
    fn add_matching(
        &mut self,
        survey: &Survey,
        verdict: Verdict,
        condition: &str,
        matches: impl Fn(&PartitionState) -> bool,
    ) -> usize {
        let found: Vec<_> = survey.partitions.iter().filter(|it| matches(it)).collect();
        let visible = found.iter().filter(|it| &*it.name.topic != PLACEHOLDER);
        let place = match visible.min_by_key(|it| is_internal_topic(&it.name.topic)) {
            Some(example) => format!(": see {}", example.name),
            None => format!(", in topics {NOT_DESCRIBABLE}"),
        };
        if !found.is_empty() {
            let count = counted(found.len(), "partition");
            self.add(verdict, format!("{count} {condition}{place}"));
        }
        found.len()
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
    use kafka_protocol::messages::describe_quorum_response::{PartitionData, ReplicaState};
    use ottla_metadata::reports::{ProblemKind, ReportedProblem};
    use ottla_wire::base::TopicPartition;

    use super::*;

    /// Assesses brokers 1 and 2, controllers 8 and 9 and one replicated partition after `change`.
    fn after(change: impl FnOnce(&mut Survey, &mut PartitionState)) -> Assessment {
        let broker = |id: i32| DescribeClusterBroker::default().with_broker_id(id.into());
        let voter = |id: i32| {
            ReplicaState::default().with_replica_id(id.into()).with_last_fetch_timestamp(9_000)
        };
        let quorum = PartitionData::default().with_leader_id(8.into());
        let mut survey = Survey {
            brokers: [1, 2].map(broker).into(),
            quorum: Some(quorum.with_current_voters([1, 8, 9].map(voter).into())),
            ..Survey::default()
        };
        let mut partition = PartitionState {
            name: TopicPartition::new("t", 0),
            leader: 1,
            replicas: vec![1, 2],
            isr_size: 2,
            replication_factor: 2,
            min_isr: Some(1),
        };
        change(&mut survey, &mut partition);
        survey.partitions.push(partition);
        assess(&survey)
    }

    #[track_caller]
    fn assert_problem(status: &Assessment, verdict: Verdict, text: &str) {
        assert_eq!(status.verdict, verdict, "{status:?}");
        assert!(status.problems.iter().any(|it| it.contains(text)), "{status:?}");
    }

    #[test]
    fn a_cluster_is_healthy_also_during_a_reassignment() {
        let status = after(|_, it| (it.isr_size, it.replication_factor) = (1, 1));
        assert_eq!((status.verdict, status.active_controller), (Verdict::Healthy, Some(8)));
        let roles: Vec<_> = status.nodes.iter().map(|it| it.roles.join(",")).collect();
        assert_eq!(roles, ["broker,controller", "broker", "controller", "controller"]);
    }

    #[test]
    fn a_missing_node_or_replica_degrades_the_cluster() {
        let degraded = |status, text| assert_problem(&status, Verdict::Degraded, text);
        degraded(after(|it, _| it.brokers[1].is_fenced = true), "broker 2 is fenced");
        degraded(after(|_, it| it.isr_size = 1), "1 partition under-replicated");
        degraded(after(|_, it| it.replicas = vec![1, 9]), "not a registered broker");
        degraded(after(|it, _| it.voters_without_role = vec![1]), "without the controller role");
        let silent = after(|it, _| {
            it.quorum.as_mut().unwrap().current_voters[2].last_fetch_timestamp = 1_000;
        });
        degraded(silent, "node 9 does not respond");
    }

    #[test]
    fn a_broker_that_refuses_records_outweighs_intact_metadata() {
        let reporting = |severity| {
            let (place, what) = ("broker 1".to_owned(), "says so".to_owned());
            let (kind, advice) = (ProblemKind::NotServing, String::new());
            after(|it, _| it.problems.push(ReportedProblem { severity, kind, place, what, advice }))
        };
        let refusing = reporting(ProblemSeverity::Error);
        assert_problem(&refusing, Verdict::Unavailable, "broker 1 says so");
        let serving = reporting(ProblemSeverity::Warning);
        assert_eq!((serving.verdict, serving.notes.len()), (Verdict::Healthy, 1));
    }

    #[test]
    fn an_outage_makes_the_cluster_unavailable() {
        let unavailable = |status, text| assert_problem(&status, Verdict::Unavailable, text);
        unavailable(after(|it, _| it.quorum = None), "quorum lost");
        unavailable(after(|_, it| it.leader = -1), "1 partition offline");
        unavailable(after(|it, _| it.unreachable = [(1, String::new())].into()), "offline");
        unavailable(after(|_, it| (it.isr_size, it.min_isr) = (1, Some(2))), "min.insync.replicas");
    }

    #[test]
    fn what_the_caller_may_not_read_is_not_taken_for_healthy() {
        let hidden =
            after(|_, it| (it.name, it.leader) = (TopicPartition::new(PLACEHOLDER, 0), -1));
        assert_problem(&hidden, Verdict::Unavailable, "1 partition offline, in topics that");
        let unread = after(|_, it| (it.isr_size, it.min_isr) = (1, None));
        assert!(unread.notes.concat().contains("needs DescribeConfigs"), "{unread:?}");
    }
}
