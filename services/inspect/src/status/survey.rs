//! Collects the state of a cluster from its brokers.
//!
//! Every unfenced broker is asked, because one broker's metadata is not evidence: without a quorum
//! it still lists dead brokers as unfenced, and a broker that is cut off sees no quorum at all.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::describe_quorum_response::PartitionData as QuorumState;
use kafka_protocol::messages::{
    DescribeQuorumRequest, ListPartitionReassignmentsRequest, MetadataRequest,
    describe_quorum_request,
};
use kafka_protocol::protocol::StrBytes;
use ottla_client::admin::ResourceKind;
use ottla_client::{Admin, ClientConfig, ClientError, Route};
use ottla_metadata::reports::ReportedProblem;
use ottla_metadata::{CLUSTER_METADATA, METADATA_LEVEL_FEATURE, NodeDirectory};
use ottla_wire::base::{BrokerId, TopicPartition};

use super::balancer::{self, BalancerStatus};
use crate::hidden::{Hidden, PLACEHOLDER};
use crate::probe::{api_versions, finalized_level, reach_broker};
use crate::{nodes, problems};

/// How long a broker may take to respond before it counts as unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// What the brokers report.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) cluster_id: String,
    /// The brokers, including fenced ones.
    pub(super) brokers: Vec<DescribeClusterBroker>,
    /// The unfenced brokers that did not respond, each with the reason.
    pub(super) unreachable: BTreeMap<i32, String>,
    /// `None` if no broker reaches a quorum leader.
    pub(super) quorum: Option<QuorumState>,
    /// `None` if no responding broker is recent enough to provide it.
    pub(super) directory: Option<NodeDirectory>,
    /// The voters that run without the controller role.
    pub(super) voters_without_role: Vec<i32>,
    /// The finalized metadata level, if a broker reports it.
    pub(super) level: Option<i16>,
    /// All partitions. Those of hidden topics have the placeholder for a name.
    pub(super) partitions: Vec<PartitionState>,
    pub(super) hidden: Hidden,
    pub(super) balancer: Option<BalancerStatus>,
    /// What the responding brokers find wrong, if there is a quorum.
    pub(super) problems: Vec<ReportedProblem>,
}

/// The state of one partition.
#[derive(Debug)]
pub(super) struct PartitionState {
    pub(super) name: TopicPartition,
    pub(super) leader: i32,
    pub(super) replicas: Vec<i32>,
    pub(super) isr_size: usize,
    /// The number of replicas, without those that a reassignment is adding.
    pub(super) replication_factor: usize,
    /// The topic's `min.insync.replicas`; only looked up for under-replicated partitions, and
    /// `None` if the caller may not read it.
    pub(super) min_isr: Option<usize>,
}

/// One broker's view of the cluster.
struct View {
    route: Route,
    quorum: Option<QuorumState>,
    directory: Option<NodeDirectory>,
    voters_without_role: Vec<i32>,
    level: Option<i16>,
}

pub(super) async fn survey(config: ClientConfig, is_thorough: bool) -> Result<Survey, ClientError> {
    let admin = Admin::start(config.clone())?;
    let cluster = admin.describe_cluster_with(true).await?;
    let prober = Admin::start(with_probe_timeouts(config.clone()))?;
    let probes = cluster.brokers.iter().filter(|it| !it.is_fenced).map(async |broker| {
        // The client would retry a refused connection until its timeout.
        let view = match reach_broker(&*config.transport, broker).await {
            Ok(()) => {
                let route = Route::Broker(BrokerId(broker.broker_id.0));
                view(&prober, route).await.map_err(|error| error.to_string())
            }
            Err(why) => Err(why),
        };
        view.map_err(|why| (broker.broker_id.0, why))
    });
    let (mut views, mut unreachable) = (Vec::new(), BTreeMap::new());
    for probe in join_all(probes).await {
        match probe {
            Ok(view) => views.push(view),
            Err((id, why)) => _ = unreachable.insert(id, why),
        }
    }
    if views.is_empty() {
        views.push(view(&admin, Route::Any).await?);
    }
    // The metadata of a broker that reaches the quorum leader is current.
    views.sort_by_key(|view| view.quorum.is_none());
    let route = views.first().map_or(Route::Any, |view| view.route.clone());
    // Without a quorum, every broker would only report its consequences.
    let has_quorum = views.iter().any(|view| view.quorum.is_some());
    let asked = views.iter().filter_map(|view| match view.route {
        Route::Broker(id) if has_quorum => Some(id.0),
        _ => None,
    });
    let problems = problems::collect(&prober, Vec::from_iter(asked), is_thorough).await;
    let mut partitions = partitions(&admin, route.clone()).await?;
    let hidden = Hidden::fetch(&admin, route.clone()).await.unwrap_or_else(Hidden::unknown);
    partitions.extend(hidden_partitions(&hidden));
    Ok(Survey {
        problems,
        cluster_id: cluster.cluster_id.to_string(),
        unreachable,
        quorum: views.iter_mut().find_map(|view| view.quorum.take()),
        directory: views.iter_mut().find_map(|view| view.directory.take()),
        voters_without_role: views
            .first()
            .map(|it| it.voters_without_role.clone())
            .unwrap_or_default(),
        level: views.iter().filter_map(|view| view.level).max(),
        balancer: balancer::fetch(&prober, route).await,
        partitions,
        hidden,
        brokers: cluster.brokers,
    })
}

fn with_probe_timeouts(mut config: ClientConfig) -> ClientConfig {
    config.api_timeout = PROBE_TIMEOUT;
    config.request_timeout = PROBE_TIMEOUT;
    config.connect_timeout = PROBE_TIMEOUT;
    config
}

async fn view(admin: &Admin, route: Route) -> Result<View, ClientError> {
    let versions = api_versions(admin, route.clone()).await?;
    let directory = nodes::directory(admin, route.clone()).await?;
    let topic = describe_quorum_request::TopicData::default()
        .with_topic_name(StrBytes::from_static_str(CLUSTER_METADATA).into())
        .with_partitions(vec![describe_quorum_request::PartitionData::default()]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    // This times out on a responsive broker if the quorum leader hangs.
    let response = admin.ask(route.clone(), request).await.unwrap_or_default();
    let (topics, denied) = (response.topics, ResponseError::ClusterAuthorizationFailed);
    if response.error_code == denied.code() {
        return Err(ClientError::Refused(denied));
    }
    let without_role =
        directory.as_ref().map(|it| nodes::voters_without_controller_role(it, &response.nodes));
    Ok(View {
        route,
        quorum: topics.into_iter().flat_map(|it| it.partitions).find(|it| it.error_code == 0),
        directory,
        voters_without_role: without_role.unwrap_or_default(),
        level: finalized_level(&versions, METADATA_LEVEL_FEATURE),
    })
}

async fn partitions(admin: &Admin, route: Route) -> Result<Vec<PartitionState>, ClientError> {
    let metadata = admin.ask(route.clone(), MetadataRequest::default().with_topics(None)).await?;
    let request = ListPartitionReassignmentsRequest::default().with_topics(None);
    let mut adding = BTreeMap::new();
    for topic in admin.ask(route, request).await?.topics {
        for it in topic.partitions {
            let name = TopicPartition::new(topic.name.as_str(), it.partition_index);
            adding.insert(name, it.adding_replicas);
        }
    }
    let mut partitions = Vec::new();
    for topic in &metadata.topics {
        let topic_name = topic.name.as_ref().map(|name| name.as_str()).unwrap_or_default();
        for it in &topic.partitions {
            let name = TopicPartition::new(topic_name, it.partition_index);
            let adding = adding.get(&name).map_or(0, Vec::len);
            partitions.push(PartitionState {
                name,
                leader: it.leader_id.0,
                replicas: it.replica_nodes.iter().map(|id| id.0).collect(),
                isr_size: it.isr_nodes.len(),
                replication_factor: it.replica_nodes.len().saturating_sub(adding),
                min_isr: None,
            });
        }
    }
    partitions.sort_by(|a, b| a.name.cmp(&b.name));
    look_up_min_isr(admin, &mut partitions).await?;
    Ok(partitions)
}

fn hidden_partitions(hidden: &Hidden) -> impl Iterator<Item = PartitionState> {
    hidden.topics().flat_map(|topic| {
        topic.partitions.iter().zip(0..).map(|(it, index)| PartitionState {
            name: TopicPartition::new(PLACEHOLDER, index),
            leader: it.leader,
            replicas: it.replicas.clone(),
            isr_size: it.isr.len(),
            replication_factor: it.replication_factor(),
            min_isr: Some(topic.min_isr),
        })
    })
}

/// Sets `min_isr` for the under-replicated ones of `partitions`, which are sorted.
async fn look_up_min_isr(
    admin: &Admin,
    partitions: &mut [PartitionState],
) -> Result<(), ClientError> {
    let short = partitions.iter().filter(|it| it.isr_size < it.replication_factor);
    let mut topics: Vec<_> = short.map(|it| it.name.topic.to_string()).collect();
    topics.dedup();
    let keys = ["min.insync.replicas"];
    let settings = admin.describe_config_keys(ResourceKind::Topic, &topics, &keys, false).await?;
    let values = topics.iter().zip(settings).filter_map(|(topic, entries)| {
        let entry = entries.ok()?.into_iter().find(|it| it.name == "min.insync.replicas")?;
        Some((topic.as_str(), entry.value?.parse().ok()?))
    });
    let values: BTreeMap<&str, usize> = values.collect();
    for partition in partitions {
        partition.min_isr = values.get(&*partition.name.topic).copied();
    }
    Ok(())
}
