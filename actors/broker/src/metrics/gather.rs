//! Takes a snapshot of the whole broker from in-memory state and a few queries to its actors.

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_coordinator::group::GroupView;
use ottla_metadata::{MetadataImage, is_internal_topic};
use ottla_runtime::{ActorEnd, KindView, TimeTotals, ask};
use ottla_wire::base::{BrokerId, HashMap, Offset, TopicName, TopicPartition};
use tokio::time::Instant;

use super::lag::{GroupLag, Lags};
use super::process::Process;
use super::{Phase, Watched, health};
use crate::node::Node;
use crate::partition::{PartitionView, Totals};
use crate::storage::{ListLogs, LogSize};

/// The timeout for actor queries; late results are omitted.
const PATIENCE: Duration = Duration::from_secs(2);

/// The data for one metrics page.
#[derive(Debug)]
pub(super) struct Seen {
    pub(super) ready: bool,
    pub(super) process: Process,
    /// The broker's data; `None` while there is no node yet or the broker is stopping.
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
    pub(super) troubles: Vec<(TopicPartition, Trouble)>,
    pub(super) trouble_counts: [usize; Trouble::ALL.len()],
    pub(super) groups: Vec<GroupView>,
    pub(super) lags: Vec<GroupLag>,
    /// The minimum lag that gets a per-partition series; the topic's sum includes smaller lags too.
    pub(super) least_lag: i64,
    pub(super) dirs: Vec<DirView>,
    pub(super) requests: Vec<(kafka_protocol::messages::ApiKey, TimeTotals)>,
    pub(super) errors: Vec<((i16, i16), u64)>,
    pub(super) closings: Vec<(&'static str, u64)>,
    pub(super) connections: Vec<(String, usize)>,
    /// The memory budget: bytes used by requests and responses, the limit, and the number of
    /// waiters.
    pub(super) memory: (u64, u64, u64),
    pub(super) actors: Vec<KindView>,
    pub(super) ends: Vec<ActorEnd>,
    /// Per core, in seconds: the total busy time, and the latency of this scrape's probe if it
    /// responded.
    pub(super) cores: Vec<(f64, Option<f64>)>,
    /// Per actor kind, the highest response latency during this scrape, in seconds.
    pub(super) answers: Vec<(&'static str, f64)>,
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
    pub(super) in_sync: usize,
    pub(super) bytes: u64,
}

/// A problem that a partition can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trouble {
    /// The partition has no leader.
    NoLeader,
    /// The local replica has failed permanently.
    GivenUp,
    /// The ISR is too small for writes with acks=all.
    UnderMinIsr,
    /// Not every replica is in the ISR.
    UnderReplicated,
}

impl Trouble {
    pub(super) const ALL: [Self; 4] =
        [Self::NoLeader, Self::GivenUp, Self::UnderMinIsr, Self::UnderReplicated];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::NoLeader => "no leader",
            Self::GivenUp => "given up",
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
pub(super) async fn look(watched: &Watched, lags: &mut Lags) -> Seen {
    let ready = health::serves(watched).is_ok();
    let broker = match watched.node.get() {
        Some(node) if *watched.phase.lock() != Phase::Stopping => {
            Some(look_at(watched, node, lags).await)
        }
        _ => None,
    };
    Seen { ready, process: Process::look(), broker }
}

async fn look_at(watched: &Watched, node: &Arc<Node>, lags: &mut Lags) -> Broker {
    let image = node.image.load_full();
    let most = usize::try_from(node.settings.ottla_metrics_partitions).unwrap_or(0);
    let ((logs, storage), (groups, coordinators), cores) = tokio::join!(
        timed(all_logs(node)),
        timed(async { within(node.groups.survey()).await.unwrap_or_default() }),
        look_at_cores(node),
    );
    let (views, totals) = node.partitions.survey(&image);
    let leads = node.controller.cluster().is_none_or(|cluster| cluster.leads());
    let mut hosted = Hosted::new(node, &image, totals);
    logs.into_iter().for_each(|log| hosted.add_log(log));
    let ends = views.iter().filter_map(|view| hosted.add(view)).collect();
    let cluster = leads.then(|| hosted.look_at_cluster());
    let lags = lags.of(node, &groups, ends).await;
    let partitions = hosted.lines(views, most);
    let least_lag = least_lag(&lags, most);
    let Hosted { topics, mut troubles, led, count, .. } = hosted;
    let mut topics: Vec<_> = topics.into_iter().collect();
    topics.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    let trouble_counts =
        Trouble::ALL.map(|kind| troubles.iter().filter(|(_, trouble)| *trouble == kind).count());
    troubles.sort_unstable_by(|one, other| (one.1, &one.0).cmp(&(other.1, &other.0)));
    troubles.truncate(most.max(LEAST_TROUBLES));
    let (actors, ends) = node.guardian.view();
    let counts = node.requests.as_deref();
    let credits = &node.credits;
    Broker {
        id: node.broker_id,
        cluster_id: Arc::clone(&node.cluster_id),
        cluster,
        metadata: (image.offset(), image.epoch().0),
        hosted: count,
        led,
        topics,
        partitions,
        troubles,
        trouble_counts,
        groups,
        lags,
        least_lag,
        dirs: look_at_dirs(node),
        requests: counts.map_or_else(Vec::new, |counts| counts.times()),
        errors: counts.map_or_else(Vec::new, |counts| counts.errors()),
        closings: counts.map_or_else(Vec::new, |counts| counts.closings()),
        connections: connections(node, watched.server.get().map(|server| server.by_listener())),
        memory: (credits.used(), credits.limit(), credits.waiting() as u64),
        actors,
        ends,
        cores,
        answers: vec![("storage", storage), ("groups", coordinators)],
    }
}

/// The number of unhealthy partitions that can always be listed, regardless of settings.
const LEAST_TROUBLES: usize = 20;

/// Returns the minimum lag that gets a per-partition series: 0 if there are at most `limit`
/// entries, otherwise a positive threshold that at most `limit` entries reach.
fn least_lag(lags: &[GroupLag], most: usize) -> i64 {
    if lags.len() <= most {
        return 0;
    }
    let mut all: Vec<i64> = lags.iter().map(GroupLag::records).collect();
    all.sort_unstable_by(|one, other| other.cmp(one));
    // Entries that tie with the first excluded one are excluded too.
    all.get(most).map_or(1, |first_out| first_out + 1)
}

async fn within<T>(answer: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout(PATIENCE, answer).await.ok()
}

async fn timed<T>(work: impl Future<Output = T>) -> (T, f64) {
    let begun = Instant::now();
    (work.await, begun.elapsed().as_secs_f64())
}

async fn all_logs(node: &Node) -> Vec<LogSize> {
    let storages = node.storage.dirs().iter().flat_map(|dir| dir.storages());
    let answers = storages.map(|storage| async move {
        // A restarting storage actor has no open logs.
        within(ask(&storage, ListLogs)).await.and_then(Result::ok).unwrap_or_default()
    });
    join_all(answers).await.into_iter().flatten().collect()
}

async fn look_at_cores(node: &Node) -> Vec<(f64, Option<f64>)> {
    let cores = (0..node.cores.count()).map(|core| async move {
        let (answer, took) = timed(within(node.cores.call_on(core, || ()))).await;
        let took = answer.flatten().map(|()| took);
        (node.cores.busy(core).as_secs_f64(), took)
    });
    join_all(cores).await
}

fn look_at_dirs(node: &Node) -> Vec<DirView> {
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
    troubles: Vec<(TopicPartition, Trouble)>,
    led: usize,
    count: usize,
}

impl<'a> Hosted<'a> {
    fn new(node: &'a Node, image: &'a MetadataImage, totals: HashMap<TopicName, Totals>) -> Self {
        let view = |totals| TopicView { totals, ..TopicView::default() };
        let topics = totals.into_iter().map(|(topic, totals)| (topic, view(totals))).collect();
        let (logs, troubles) = (Vec::new(), Vec::new());
        Self { node, image, topics, logs, troubles, led: 0, count: 0 }
    }

    fn add_log(&mut self, log: LogSize) {
        if let Some(topic) = self.topics.get_mut(&log.partition.topic) {
            topic.bytes += log.bytes;
        }
        self.logs.push(log);
    }

    /// Adds a partition. Returns its high watermark if this broker leads it.
    fn add(&mut self, view: &PartitionView) -> Option<(TopicPartition, Offset)> {
        self.count += 1;
        let partition = &view.partition;
        if view.offline {
            self.troubles.push((partition.clone(), Trouble::GivenUp));
        }
        let known = self.image.partition(&partition.topic, partition.partition)?;
        if known.leader != self.node.broker_id {
            return None;
        }
        self.led += 1;
        if known.isr.len() < known.replicas.len() {
            self.troubles.push((partition.clone(), Trouble::UnderReplicated));
        }
        if known.isr.len() < view.min_in_sync {
            self.troubles.push((partition.clone(), Trouble::UnderMinIsr));
        }
        if let Some(topic) = self.topics.get_mut(&partition.topic) {
            topic.records += (view.high_watermark.0 - view.log_start.0).max(0);
        }
        Some((partition.clone(), view.high_watermark))
    }

    fn look_at_cluster(&mut self) -> ClusterView {
        let mut cluster = ClusterView::default();
        for broker in self.image.brokers() {
            let is_alive = self.image.is_alive(broker.id);
            *(if is_alive { &mut cluster.alive } else { &mut cluster.fenced }) += 1;
        }
        for topic in self.image.topics() {
            cluster.topics.push((Arc::clone(&topic.name), topic.partitions.len()));
            for (index, partition) in (0..).zip(&topic.partitions) {
                if !partition.has_leader() {
                    cluster.offline += 1;
                    let partition = TopicPartition::new(Arc::clone(&topic.name), index);
                    self.troubles.push((partition, Trouble::NoLeader));
                }
            }
        }
        cluster.topics.sort_unstable();
        cluster
    }

    /// Returns the partitions that this broker leads, sorted; empty if it hosts more than `limit`,
    /// not counting internal topics.
    fn lines(&mut self, views: Vec<PartitionView>, most: usize) -> Vec<PartitionLine> {
        let is_own = |view: &PartitionView| is_internal_topic(&view.partition.topic);
        if self.count > most + views.iter().filter(|view| is_own(view)).count() {
            return Vec::new();
        }
        let bytes: HashMap<_, _> =
            self.logs.iter().map(|log| (&log.partition, log.bytes)).collect();
        let lines = views.into_iter().filter(|view| !is_own(view)).filter_map(|view| {
            let partition = &view.partition;
            let known = self.image.partition(&partition.topic, partition.partition)?;
            let bytes = bytes.get(partition).copied().unwrap_or(0);
            let (replicas, in_sync) = (known.replicas.len(), known.isr.len());
            let is_led = known.leader == self.node.broker_id;
            is_led.then_some(PartitionLine { view, replicas, in_sync, bytes })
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
