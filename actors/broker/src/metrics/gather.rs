//! Takes a snapshot of the whole broker from in-memory state and a few queries to its actors.

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_coordinator::group::GroupView;
use ottla_metadata::quota::QuotaKind;
use ottla_metadata::reports::{DamageReport, ReportedProblem};
use ottla_metadata::{MetadataImage, is_internal_topic};
use ottla_runtime::{ActorFailure, HistogramTotals, KindView, ask, now};
use ottla_wire::base::{BrokerId, HashMap, HashSet, Offset, TopicName, TopicPartition};
use tokio::time::Instant;

use super::lag::{GroupLag, Lags};
use super::queues::{self, QueueView};
use super::replication::{ClusterView, PartitionState, QuorumView};
use super::{Monitored, Phase, health};
use crate::access::{AccessControl, DenialCounts};
use crate::cleaner::CleanerView;
use crate::controller::EventTotals;
use crate::mirror::MirrorReport;
use crate::node::{ConnectorTask, Node};
use crate::os::Process;
use crate::partition::{PartitionView, Totals};
use crate::storage::{ListLogs, LogSize};
use crate::tls::TlsView;
use crate::transaction::TransactionsView;

/// The timeout for actor queries; late results are omitted.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a transaction may outlast `transaction.max.timeout.ms` before it counts as late, as in
/// Kafka. A shorter maximum is doubled instead.
const LATE_TRANSACTION_GRACE_MS: i64 = 5 * 60_000;

/// The data for one metrics page.
#[derive(Debug)]
pub(super) struct MetricsSnapshot {
    pub(super) ready: bool,
    pub(super) process: Process,
    pub(super) tls: Vec<TlsView>,
    pub(super) connectors: Vec<ConnectorTask>,
    /// The broker's metrics; `None` until startup has created the `Node`, and while the broker is
    /// stopping.
    pub(super) broker: Option<Broker>,
}

/// A snapshot of one broker.
#[derive(Debug)]
pub(super) struct Broker {
    pub(super) id: BrokerId,
    pub(super) cluster_id: Arc<str>,
    /// Whether the node's metadata is up to date. If not, it knows nothing about leaders, ISRs and
    /// groups.
    pub(super) is_current: bool,
    /// Cluster-wide values. Only the active controller reports them, so that a sum over all nodes
    /// is correct.
    pub(super) cluster: Option<ClusterView>,
    pub(super) metadata: (Offset, i32),
    pub(super) quorum: QuorumView,
    pub(super) events: EventTotals,
    pub(super) hosted: usize,
    pub(super) led: usize,
    /// The topics, sorted by name.
    pub(super) topics: Vec<(TopicName, TopicView)>,
    /// The partitions that get per-partition series.
    pub(super) partitions: Vec<PartitionLine>,
    /// The replication state of those partitions, and of the worst of the others.
    pub(super) states: Vec<PartitionState>,
    /// The number of partitions led here whose ISR has exactly the minimum size.
    pub(super) at_min_isr: usize,
    /// The unhealthy partitions, each with its problem.
    pub(super) problems: Vec<(TopicPartition, PartitionProblem)>,
    pub(super) problem_counts: [usize; PartitionProblem::ALL.len()],
    pub(super) groups: Vec<GroupView>,
    pub(super) lags: Vec<GroupLag>,
    pub(super) queues: Vec<QueueView>,
    /// The minimum consumer lag, in records, that gets a per-partition series; the topic's sum
    /// includes smaller lags too.
    pub(super) min_lag: i64,
    pub(super) transactions: TransactionsView,
    /// How long the oldest open transaction of a partition led here has held it back, in seconds.
    pub(super) longest_hold: f64,
    pub(super) cleaner: CleanerView,
    pub(super) backup: Option<crate::backup::BackupMetrics>,
    pub(super) repair: DamageReport,
    /// This broker's entries in the list of problems.
    pub(super) findings: Vec<ReportedProblem>,
    pub(super) balancer: Option<Arc<crate::balancer::BalancerStatus>>,
    pub(super) tier: crate::partition::TierView,
    pub(super) mirrors: Vec<MirrorReport>,
    /// The health of each mirror that this node controls.
    pub(super) mirror_health: Vec<ottla_mirror::Health>,
    pub(super) is_cleaner_paused: bool,
    pub(super) dirs: Vec<DirView>,
    pub(super) requests: Vec<(ottla_wire::codec::ApiKey, HistogramTotals)>,
    pub(super) errors: Vec<((i16, i16), u64)>,
    pub(super) closings: Vec<(&'static str, u64)>,
    pub(super) denials: DenialCounts,
    /// For each kind of quota, how long it has paused connections.
    pub(super) throttled_seconds: [f64; QuotaKind::ALL.len()],
    pub(super) connections: Vec<(String, usize)>,
    /// The memory budget: bytes used by requests and responses, the limit, and the number of
    /// waiters.
    pub(super) memory: (u64, u64, u64),
    pub(super) actors: Vec<KindView>,
    pub(super) actor_failures: Vec<ActorFailure>,
    /// Per core, in seconds: the total busy time, and how long the core took to run an empty task
    /// sent by this scrape (`None` on timeout).
    pub(super) cores: Vec<(f64, Option<f64>)>,
    /// The number of threads onto which the cores are packed.
    pub(super) active_threads: u64,
    /// The fraction of time for which the cores were idle since the previous scrape.
    pub(super) idle: f64,
    /// Per actor kind, the highest response latency during this scrape, in seconds.
    pub(super) actor_latencies: Vec<(&'static str, f64)>,
}

impl Broker {
    /// The number of partitions that have this problem.
    pub(super) fn count(&self, problem: PartitionProblem) -> usize {
        let counts = PartitionProblem::ALL.iter().zip(self.problem_counts);
        counts.filter(|(kind, _)| **kind == problem).map(|(_, count)| count).sum()
    }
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
    /// A transaction has been open for longer than any timeout allows.
    LateTransaction,
}

impl PartitionProblem {
    pub(super) const ALL: [Self; 5] = [
        Self::NoLeader,
        Self::Failed,
        Self::UnderMinIsr,
        Self::UnderReplicated,
        Self::LateTransaction,
    ];

    /// The problems that a partition's replication state shows.
    fn of(state: &PartitionState) -> impl Iterator<Item = (TopicPartition, Self)> + '_ {
        let is_led = state.leader.0 >= 0;
        let all = [
            (!is_led).then_some(Self::NoLeader),
            (is_led && state.is_under_min_isr).then_some(Self::UnderMinIsr),
            (is_led && state.is_under_replicated).then_some(Self::UnderReplicated),
        ];
        all.into_iter().flatten().map(|problem| (state.partition.clone(), problem))
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::NoLeader => "no leader",
            Self::Failed => "given up",
            Self::UnderMinIsr => "under min isr",
            Self::UnderReplicated => "under replicated",
            Self::LateTransaction => "late transaction",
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

/// What one scrape leaves for the next.
pub(super) struct ScrapeState {
    lags: Lags,
    /// The time of the previous scrape.
    at: Instant,
    /// The mean busy time of the cores at the previous scrape, in seconds.
    busy: f64,
}

impl ScrapeState {
    pub(super) fn new() -> Self {
        Self { lags: Lags::default(), at: Instant::now(), busy: 0.0 }
    }

    /// Returns the idle fraction of the cores since the previous call, given their mean busy time.
    fn idle(&mut self, busy: f64) -> f64 {
        let elapsed = std::mem::replace(&mut self.at, Instant::now()).elapsed().as_secs_f64();
        let worked = busy - std::mem::replace(&mut self.busy, busy);
        (1.0 - worked / elapsed.max(f64::EPSILON)).clamp(0.0, 1.0)
    }
}

/// Takes a snapshot of all metrics.
pub(super) async fn snapshot(monitored: &Monitored, state: &mut ScrapeState) -> MetricsSnapshot {
    let ready = health::check_readiness(monitored).is_ok();
    let broker = match monitored.node.get() {
        Some(node) if *monitored.phase.lock() != Phase::Stopping => {
            Some(snapshot_broker(monitored, node, state).await)
        }
        _ => None,
    };
    let tls = monitored.node.get().map(|node| node.tls.views()).unwrap_or_default();
    let list_tasks = monitored.node.get().and_then(|node| node.connector_tasks.get());
    let connectors = list_tasks.map(|list| list()).unwrap_or_default();
    MetricsSnapshot { ready, process: Process::sample(), tls, connectors, broker }
}

async fn snapshot_broker(monitored: &Monitored, node: &Node, state: &mut ScrapeState) -> Broker {
    let limit = usize::try_from(node.settings.ottla_metrics_partitions).unwrap_or(0);
    let ((logs, storage), (groups, coordinators), cores) = tokio::join!(
        timed(all_logs(node)),
        timed(async { with_timeout(node.groups.scan_groups()).await.unwrap_or_default() }),
        probe_cores(node),
    );
    let idle = state.idle(cores.iter().map(|it| it.0).sum::<f64>() / cores.len().max(1) as f64);
    let image = node.image.load_full();
    let is_serving = *monitored.phase.lock() == Phase::Serving;
    let is_current = is_serving && node.controller.cluster().is_none_or(|it| it.has_lease());
    let quorum = if is_current { QuorumView::of(node) } else { QuorumView::UNATTACHED };
    let cluster = (quorum.leader == Some(node.broker_id)).then(|| ClusterView::of(&image));
    let (views, totals) = node.partitions.snapshot(&image);
    let mut hosted = Hosted::new(node, &image, totals);
    logs.into_iter().for_each(|log| hosted.add_log(log));
    let led_views: Vec<_> = views.iter().filter(|view| hosted.add(view)).collect();
    let dirs = dir_views(node);
    if is_serving && dirs.iter().any(|dir| !dir.online) {
        hosted.add_unopened(&views);
    }
    let groups = if is_current { groups } else { Vec::new() };
    let mut queues = Vec::new();
    let (lags, _) = tokio::join!(
        state.lags.of(node, &groups, &led_views),
        with_timeout(queues::gather(node, &groups, &mut queues)),
    );
    let partitions = hosted.lines(views, limit);
    let Hosted { topics, mut problems, mut states, count, longest_hold_ms, .. } = hosted;
    let (led, at_min_isr) = (states.len(), states.iter().filter(|it| it.is_at_min_isr).count());
    states.retain(|_| is_current);
    states.extend(cluster.iter().flat_map(|cluster| cluster.offline.iter().cloned()));
    problems.extend(states.iter().flat_map(PartitionProblem::of));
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
        is_current,
        cluster,
        metadata: (image.offset(), image.epoch().0),
        quorum,
        events: node.controller.event_counts.totals(),
        hosted: count,
        led,
        topics: BTreeMap::from_iter(topics).into_iter().collect(),
        states: listed_states(states, &partitions, limit.max(MIN_LISTED_PROBLEMS)),
        at_min_isr,
        partitions,
        problems,
        problem_counts,
        groups,
        min_lag: min_lag(&lags, limit),
        lags,
        queues,
        transactions: node.transactions.view(),
        longest_hold: longest_hold_ms as f64 / 1e3,
        cleaner: node.cleaner.view(),
        backup: node.backup.metrics(),
        mirrors: node.mirror_fetchers.reports(&node.image.load()),
        mirror_health: node.mirror_control.health(),
        repair: node.repair.report(node.storage.damaged(), |_| false),
        findings: if is_serving { crate::health::current_problems(node) } else { Vec::new() },
        balancer: node.balancer.load_full(),
        tier: node.partitions.tier().view(),
        is_cleaner_paused: node.cleaner_handles().pause_reason().is_some(),
        dirs,
        requests: counts.map_or_else(Vec::new, |counts| counts.times()),
        errors: counts.map_or_else(Vec::new, |counts| counts.errors()),
        closings: counts.map_or_else(Vec::new, |counts| counts.closings()),
        denials: node.access.as_ref().map(AccessControl::denial_counts).unwrap_or_default(),
        throttled_seconds: QuotaKind::ALL.map(|kind| node.quota_buckets.paused_seconds(kind)),
        connections: connections(node, monitored.server.get().map(|server| server.by_listener())),
        memory: (budget.used(), budget.limit(), budget.waiting() as u64),
        actors,
        actor_failures,
        cores,
        active_threads: node.cores.active() as u64,
        idle,
        actor_latencies: vec![("storage", storage), ("groups", coordinators)],
    }
}

/// The minimum cap on the number of unhealthy partitions listed on the metrics page, even if the
/// configured limit is lower.
const MIN_LISTED_PROBLEMS: usize = 20;

/// Selects the states of the partitions in `detailed`, and of the `limit` worst of the others.
fn listed_states(
    states: Vec<PartitionState>,
    detailed: &[PartitionLine],
    limit: usize,
) -> Vec<PartitionState> {
    let detailed: HashSet<_> = detailed.iter().map(|line| &line.view.partition).collect();
    let (mut listed, mut others): (Vec<_>, Vec<_>) =
        states.into_iter().partition(|state| detailed.contains(&state.partition));
    listed.iter_mut().for_each(|state| state.is_detailed = true);
    others.retain(|state| state.problems().contains(&true));
    others.sort_unstable_by(|one, other| {
        other.problems().cmp(&one.problems()).then_with(|| one.partition.cmp(&other.partition))
    });
    listed.extend(others.into_iter().take(limit));
    listed.sort_unstable_by(|one, other| one.partition.cmp(&other.partition));
    listed
}

/// Returns the minimum consumer lag that gets a per-partition series: 0 if `lags` has at most
/// `limit` entries, otherwise a positive threshold that at most `limit` entries reach.
fn min_lag(lags: &[GroupLag], limit: usize) -> i64 {
    if lags.len() <= limit {
        return 0;
    }
    let mut all: Vec<i64> = lags.iter().map(|it| it.lag.records).collect();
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
    /// The state of each partition that this broker leads.
    states: Vec<PartitionState>,
    count: usize,
    longest_hold_ms: i64,
}

impl<'a> Hosted<'a> {
    fn new(node: &'a Node, image: &'a MetadataImage, totals: HashMap<TopicName, Totals>) -> Self {
        let view = |totals| TopicView { totals, ..TopicView::default() };
        let topics = totals.into_iter().map(|(topic, totals)| (topic, view(totals))).collect();
        let (logs, problems) = (Vec::new(), Vec::new());
        Self {
            node,
            image,
            topics,
            logs,
            problems,
            states: Vec::new(),
            count: 0,
            longest_hold_ms: 0,
        }
    }

    fn add_log(&mut self, log: LogSize) {
        if let Some(topic) = self.topics.get_mut(&log.partition.topic) {
            topic.bytes += log.bytes;
        }
        self.logs.push(log);
    }

    /// Adds a partition to the counts, and returns whether this broker leads it.
    fn add(&mut self, view: &PartitionView) -> bool {
        self.count += 1;
        let partition = &view.partition;
        if view.offline {
            self.problems.push((partition.clone(), PartitionProblem::Failed));
        }
        let known = self.image.partition(&partition.topic, partition.partition);
        let Some(known) = known.filter(|it| it.leader == self.node.broker_id) else { return false };
        self.states.push(PartitionState::new(partition.clone(), known, view.min_isr));
        if let Some(since_ms) = view.oldest_open_transaction_ms {
            let held_ms = now().wall_ms.saturating_sub(since_ms);
            self.longest_hold_ms = self.longest_hold_ms.max(held_ms);
            let timeout_ms = i64::from(self.node.settings.transaction_max_timeout_ms);
            if held_ms > timeout_ms + timeout_ms.min(LATE_TRANSACTION_GRACE_MS) {
                self.problems.push((partition.clone(), PartitionProblem::LateTransaction));
            }
        }
        if let Some(topic) = self.topics.get_mut(&partition.topic) {
            topic.records += (view.high_watermark.0 - view.log_start.0).max(0);
        }
        true
    }

    /// Records the replicas that are assigned to this broker but are not among the `open` ones, as
    /// happens when their log directory was already offline at startup.
    fn add_unopened(&mut self, open: &[PartitionView]) {
        let open: HashSet<_> = open.iter().map(|view| &view.partition).collect();
        for topic in self.image.topics() {
            for (index, known) in (0..).zip(&topic.partitions) {
                let partition = TopicPartition::new(Arc::clone(&topic.name), index);
                if known.replicas.contains(&self.node.broker_id) && !open.contains(&partition) {
                    self.problems.push((partition, PartitionProblem::Failed));
                }
            }
        }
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
