//! Takes a snapshot of the whole broker from in-memory state and a few queries to its actors.

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_coordinator::group::GroupView;
use ottla_metadata::{MetadataImage, is_internal_topic};
use ottla_runtime::{ActorFailure, HistogramTotals, KindView, ask};
use ottla_wire::base::{BrokerId, HashMap, Offset, TopicName, TopicPartition};
use tokio::time::Instant;

use super::lag::{GroupLag, Lags};
use super::process::Process;
use super::{Monitored, Phase, health};
use crate::node::Node;
use crate::partition::{PartitionView, Totals};
use crate::storage::{ListLogs, LogSize};

/// The timeout for actor queries; late results are omitted.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The data for one metrics page.
#[derive(Debug)]
pub(super) struct MetricsSnapshot {
    pub(super) ready: bool,
    pub(super) process: Process,
    /// The broker's metrics; `None` until startup has created the `Node`, and while the broker is
    /// stopping.
    pub(super) broker: Option<Broker>,
}

/// A snapshot of one broker.
#[derive(Debug)]
pub(super) struct Broker {
    pub(super) id: BrokerId,
    pub(super) cluster_id: Arc<str>,
    /// Cluster-wide values. Only the quorum leader reports them, so that a sum over all nodes is
    /// correct.
    pub(super) cluster: Option<ClusterView>,
    pub(super) metadata: (Offset, i32),
    pub(super) hosted: usize,
    pub(super) led: usize,
    /// The topics, sorted by name.
    pub(super) topics: Vec<(TopicName, TopicView)>,
    /// The partitions that get per-partition series.
    pub(super) partitions: Vec<PartitionLine>,
    /// The unhealthy partitions, each with its problem.
    pub(super) problems: Vec<(TopicPartition, PartitionProblem)>,
    pub(super) problem_counts: [usize; PartitionProblem::ALL.len()],
    pub(super) groups: Vec<GroupView>,
    pub(super) lags: Vec<GroupLag>,
    /// The minimum consumer lag, in records, that gets a per-partition series; the topic's sum
    /// includes smaller lags too.
    pub(super) min_lag: i64,
    pub(super) dirs: Vec<DirView>,
    pub(super) requests: Vec<(kafka_protocol::messages::ApiKey, HistogramTotals)>,
    pub(super) errors: Vec<((i16, i16), u64)>,
    pub(super) closings: Vec<(&'static str, u64)>,
    pub(super) connections: Vec<(String, usize)>,
    /// The memory budget: bytes used by requests and responses, the limit, and the number of
    /// waiters.
    pub(super) memory: (u64, u64, u64),
    pub(super) actors: Vec<KindView>,
    pub(super) actor_failures: Vec<ActorFailure>,
    /// Per core, in seconds: the total busy time, and how long the core took to run an empty task
    /// sent by this scrape (`None` on timeout).
    pub(super) cores: Vec<(f64, Option<f64>)>,
    /// Per actor kind, the highest response latency during this scrape, in seconds.
    pub(super) actor_latencies: Vec<(&'static str, f64)>,
}

/// Cluster-wide broker and topic counts.
#[derive(Debug, Default)]
pub(super) struct ClusterView {
    pub(super) alive: usize,
    pub(super) fenced: usize,
    pub(super) offline: usize,
    /// The partition count of each topic, sorted by name.
    pub(super) topics: Vec<(TopicName, usize)>,
}

/// This broker's share of a topic.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TopicView {
    pub(super) totals: Totals,
    /// The size of the topic's local logs in bytes.
    pub(super) bytes: u64,
    /// The number of records in the partitions that this broker leads.
    pub(super) records: i64,
}

/// One partition that this broker leads.
#[derive(Debug)]
pub(super) struct PartitionLine {
    pub(super) view: PartitionView,
    pub(super) replicas: usize,
    pub(super) isr_size: usize,
    pub(super) bytes: u64,
}

/// A problem that a partition can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PartitionProblem {
    /// The partition has no leader.
    NoLeader,
    /// The local replica has failed permanently.
    Failed,
    /// The ISR is too small for writes with acks=all.
    UnderMinIsr,
    /// Not every replica is in the ISR.
    UnderReplicated,
}

impl PartitionProblem {
    pub(super) const ALL: [Self; 4] =
        [Self::NoLeader, Self::Failed, Self::UnderMinIsr, Self::UnderReplicated];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::NoLeader => "no leader",
            Self::Failed => "given up",
            Self::UnderMinIsr => "under min isr",
            Self::UnderReplicated => "under replicated",
        }
    }
}

/// One log directory.
#[derive(Debug)]
pub(super) struct DirView {
    pub(super) path: PathBuf,
    pub(super) online: bool,
    /// The bytes available to this process, and the total size of the volume.
    pub(super) space: Option<(u64, u64)>,
}

/// Takes a snapshot of all metrics.
pub(super) async fn snapshot(monitored: &Monitored, lags: &mut Lags) -> MetricsSnapshot {
    let ready = health::check_readiness(monitored).is_ok();
    let broker = match monitored.node.get() {
        Some(node) if *monitored.phase.lock() != Phase::Stopping => {
            Some(snapshot_broker(monitored, node, lags).await)
        }
        _ => None,
    };
    MetricsSnapshot { ready, process: Process::sample(), broker }
}

async fn snapshot_broker(monitored: &Monitored, node: &Arc<Node>, lags: &mut Lags) -> Broker {
    let image = node.image.load_full();
    let limit = usize::try_from(node.settings.ottla_metrics_partitions).unwrap_or(0);
    let ((logs, storage), (groups, coordinators), cores) = tokio::join!(
        timed(all_logs(node)),
        timed(async { with_timeout(node.groups.scan_groups()).await.unwrap_or_default() }),
        probe_cores(node),
    );
    let (views, totals) = node.partitions.snapshot(&image);
    let leads = node.controller.cluster().is_none_or(|cluster| cluster.leads());
    let mut hosted = Hosted::new(node, &image, totals);
    logs.into_iter().for_each(|log| hosted.add_log(log));
    let high_watermarks = views.iter().filter_map(|view| hosted.add(view)).collect();
    let cluster = leads.then(|| hosted.cluster_view());
    let lags = lags.of(node, &groups, high_watermarks).await;
    let partitions = hosted.lines(views, limit);
    let least_lag = min_lag(&lags, limit);
    let Hosted { topics, mut problems, led, count, .. } = hosted;
    let mut topics: Vec<_> = topics.into_iter().collect();
    topics.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    let problem_counts = PartitionProblem::ALL
        .map(|kind| problems.iter().filter(|(_, trouble)| *trouble == kind).count());
    problems.sort_unstable_by(|one, other| (one.1, &one.0).cmp(&(other.1, &other.0)));
    problems.truncate(limit.max(MIN_LISTED_PROBLEMS));
    let (actors, actor_failures) = node.supervisor.view();
    let counts = node.requests.as_deref();
    let budget = &node.budget;
    Broker {
        id: node.broker_id,
        cluster_id: Arc::clone(&node.cluster_id),
        cluster,
        metadata: (image.offset(), image.epoch().0),
        hosted: count,
        led,
        topics,
        partitions,
        problems,
        problem_counts,
        groups,
        lags,
        min_lag: least_lag,
        dirs: dir_views(node),
        requests: counts.map_or_else(Vec::new, |counts| counts.times()),
        errors: counts.map_or_else(Vec::new, |counts| counts.errors()),
        closings: counts.map_or_else(Vec::new, |counts| counts.closings()),
        connections: connections(node, monitored.server.get().map(|server| server.by_listener())),
        memory: (budget.used(), budget.limit(), budget.waiting() as u64),
        actors,
        actor_failures,
        cores,
        actor_latencies: vec![("storage", storage), ("groups", coordinators)],
    }
}

/// The minimum cap on the number of unhealthy partitions listed on the metrics page, even if the
/// configured limit is lower.
const MIN_LISTED_PROBLEMS: usize = 20;

/// Returns the minimum consumer lag that gets a per-partition series: 0 if `lags` has at most
/// `limit` entries, otherwise a positive threshold that at most `limit` entries reach.
fn min_lag(lags: &[GroupLag], limit: usize) -> i64 {
    if lags.len() <= limit {
        return 0;
    }
    let mut all: Vec<i64> = lags.iter().map(GroupLag::records).collect();
    all.sort_unstable_by(|one, other| other.cmp(one));
    // Set the threshold just above the largest lag that exceeds the limit on entries, so that equal
    // lags are all excluded.
    all.get(limit).map_or(1, |first_out| first_out + 1)
}

async fn with_timeout<T>(response: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout(QUERY_TIMEOUT, response).await.ok()
}

async fn timed<T>(work: impl Future<Output = T>) -> (T, f64) {
    let started_at = Instant::now();
    (work.await, started_at.elapsed().as_secs_f64())
}

async fn all_logs(node: &Node) -> Vec<LogSize> {
    let storages = node.storage.dirs().iter().flat_map(|dir| dir.storages());
    let responses = storages.map(|storage| async move {
        // A restarting storage actor has no open logs.
        with_timeout(ask(&storage, ListLogs)).await.and_then(Result::ok).unwrap_or_default()
    });
    join_all(responses).await.into_iter().flatten().collect()
}

async fn probe_cores(node: &Node) -> Vec<(f64, Option<f64>)> {
    let cores = (0..node.cores.count()).map(|core| async move {
        let (response, took) = timed(with_timeout(node.cores.call_on(core, || ()))).await;
        let took = response.flatten().map(|()| took);
        (node.cores.busy(core).as_secs_f64(), took)
    });
    join_all(cores).await
}

fn dir_views(node: &Node) -> Vec<DirView> {
    let dirs = node.settings.log_dirs.iter().map(|path| {
        let mut open = node.storage.dirs().iter();
        let online = open.any(|dir| dir.log_dir().path() == path && dir.is_online());
        let volume = rustix::fs::statvfs(path).ok();
        let space = volume.map(|volume| {
            let bytes = |blocks: u64| blocks.saturating_mul(volume.f_frsize);
            (bytes(volume.f_bavail), bytes(volume.f_blocks))
        });
        DirView { path: std::path::absolute(path).unwrap_or_else(|_| path.clone()), online, space }
    });
    dirs.collect()
}

/// Accumulates the totals of the partitions that this broker hosts.
struct Hosted<'a> {
    node: &'a Node,
    image: &'a MetadataImage,
    topics: HashMap<TopicName, TopicView>,
    /// The log sizes, for the per-partition series.
    logs: Vec<LogSize>,
    problems: Vec<(TopicPartition, PartitionProblem)>,
    led: usize,
    count: usize,
}

impl<'a> Hosted<'a> {
    fn new(node: &'a Node, image: &'a MetadataImage, totals: HashMap<TopicName, Totals>) -> Self {
        let view = |totals| TopicView { totals, ..TopicView::default() };
        let topics = totals.into_iter().map(|(topic, totals)| (topic, view(totals))).collect();
        let (logs, problems) = (Vec::new(), Vec::new());
        Self { node, image, topics, logs, problems, led: 0, count: 0 }
    }

    fn add_log(&mut self, log: LogSize) {
        if let Some(topic) = self.topics.get_mut(&log.partition.topic) {
            topic.bytes += log.bytes;
        }
        self.logs.push(log);
    }

    /// Adds a partition to the counts and records its problems. Returns its high watermark if this
    /// broker leads it.
    fn add(&mut self, view: &PartitionView) -> Option<(TopicPartition, Offset)> {
        self.count += 1;
        let partition = &view.partition;
        if view.offline {
            self.problems.push((partition.clone(), PartitionProblem::Failed));
        }
        let known = self.image.partition(&partition.topic, partition.partition)?;
        if known.leader != self.node.broker_id {
            return None;
        }
        self.led += 1;
        if known.isr.len() < known.replicas.len() {
            self.problems.push((partition.clone(), PartitionProblem::UnderReplicated));
        }
        if known.isr.len() < view.min_isr {
            self.problems.push((partition.clone(), PartitionProblem::UnderMinIsr));
        }
        if let Some(topic) = self.topics.get_mut(&partition.topic) {
            topic.records += (view.high_watermark.0 - view.log_start.0).max(0);
        }
        Some((partition.clone(), view.high_watermark))
    }

    fn cluster_view(&mut self) -> ClusterView {
        let mut cluster = ClusterView::default();
        for broker in self.image.brokers().filter(|broker| broker.has_broker_role()) {
            let is_alive = self.image.is_alive(broker.id);
            *(if is_alive { &mut cluster.alive } else { &mut cluster.fenced }) += 1;
        }
        for topic in self.image.topics() {
            cluster.topics.push((Arc::clone(&topic.name), topic.partitions.len()));
            for (index, partition) in (0..).zip(&topic.partitions) {
                if !partition.has_leader() {
                    cluster.offline += 1;
                    let partition = TopicPartition::new(Arc::clone(&topic.name), index);
                    self.problems.push((partition, PartitionProblem::NoLeader));
                }
            }
        }
        cluster.topics.sort_unstable();
        cluster
    }

    /// Returns the data for per-partition series: the non-internal partitions that this broker
    /// leads, sorted. Empty if the broker hosts more than `limit` non-internal partitions.
    fn lines(&mut self, views: Vec<PartitionView>, limit: usize) -> Vec<PartitionLine> {
        let is_own = |view: &PartitionView| is_internal_topic(&view.partition.topic);
        if self.count > limit + views.iter().filter(|view| is_own(view)).count() {
            return Vec::new();
        }
        let bytes: HashMap<_, _> =
            self.logs.iter().map(|log| (&log.partition, log.bytes)).collect();
        let lines = views.into_iter().filter(|view| !is_own(view)).filter_map(|view| {
            let partition = &view.partition;
            let known = self.image.partition(&partition.topic, partition.partition)?;
            let bytes = bytes.get(partition).copied().unwrap_or(0);
            let (replicas, isr_size) = (known.replicas.len(), known.isr.len());
            let is_led = known.leader == self.node.broker_id;
            is_led.then_some(PartitionLine { view, replicas, isr_size, bytes })
        });
        let mut lines: Vec<_> = lines.collect();
        lines.sort_unstable_by(|one, other| one.view.partition.cmp(&other.view.partition));
        lines
    }
}

/// Returns the connection count of each listener, including those with none.
fn connections(node: &Node, open: Option<Vec<(String, usize)>>) -> Vec<(String, usize)> {
    let listeners = node.listeners.get().into_iter().flatten();
    let mut each: BTreeMap<_, _> = listeners.map(|it| (it.name.clone(), 0)).collect();
    each.extend(open.into_iter().flatten());
    each.into_iter().collect()
}
