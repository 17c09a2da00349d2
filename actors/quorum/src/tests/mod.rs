//! Tests of a quorum of three in simulated time: the harness, elections and crashes.

mod proposals;
mod rollbacks;
mod slow_links;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use ottla_log::storage::crash::{CrashDisk, Survival};
use ottla_log::storage::{DirHealth, Disk};
use ottla_metadata::{ConfigRecord, TopicRecord, allocate_producer_ids};
use ottla_runtime::{SimulatedWorld, new_id, now, random};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::super::Peers;
use super::*;

const VOTERS: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];

/// The transport's request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The speed of the network.
#[derive(Clone, Copy, Default)]
struct Links {
    /// The one-way delay, in addition to a millisecond per request.
    delay: Duration,
    /// If set, only this node's links have the delay.
    distant: Option<BrokerId>,
    /// Whether each link carries only 10 Mbit/s.
    is_narrow: bool,
}

/// The running nodes and the network between them.
#[derive(Default)]
struct Wires {
    nodes: Mutex<BTreeMap<BrokerId, Arc<RaftConsensus>>>,
    cut_off: Mutex<Option<BrokerId>>,
    /// Whether the latest process of each node cannot send.
    muted: Mutex<BTreeMap<BrokerId, Arc<Mutex<bool>>>>,
    links: Mutex<Links>,
}

impl Wires {
    fn reach(&self, from: BrokerId, to: BrokerId) -> io::Result<Arc<RaftConsensus>> {
        let is_cut = self.cut_off.lock().is_some_and(|node| node == from || node == to);
        let node = self.nodes.lock().get(&to).filter(|_| !is_cut).cloned();
        node.ok_or_else(|| io::ErrorKind::ConnectionRefused.into())
    }

    fn delay(&self, from: BrokerId, to: BrokerId, bytes: usize) -> Duration {
        let links = *self.links.lock();
        let is_distant = links.distant.is_none_or(|node| node == from || node == to);
        let transfer_ms = if links.is_narrow { bytes as u64 / 1_250 } else { 0 };
        links.delay * u32::from(is_distant) + Duration::from_millis(transfer_ms)
    }
}

struct Wire {
    from: BrokerId,
    wires: Arc<Wires>,
    is_muted: Arc<Mutex<bool>>,
}

impl Peers for Wire {
    fn send(&self, to: BrokerId, request: Bytes) -> BoxFuture<io::Result<Bytes>> {
        if *self.is_muted.lock() {
            return Box::pin(async { Err(io::ErrorKind::NotConnected.into()) });
        }
        let (from, wires) = (self.from, Arc::clone(&self.wires));
        let exchange = async move {
            sleep(Duration::from_millis(1) + wires.delay(from, to, request.len())).await;
            let response = wires.reach(from, to)?.handle_request(&request);
            let response = response.await;
            sleep(wires.delay(from, to, 0)).await;
            // The request may have taken effect although its response is lost.
            wires.reach(from, to)?;
            response
        };
        Box::pin(async move { timeout(REQUEST_TIMEOUT, exchange).await? })
    }

    fn is_reachable(&self, to: BrokerId, _: Option<&str>) -> BoxFuture<bool> {
        let (from, wires) = (self.from, Arc::clone(&self.wires));
        Box::pin(async move {
            sleep(wires.delay(from, to, 0) * 2).await;
            wires.reach(from, to).is_ok()
        })
    }

    fn advertised_address(&self) -> Option<String> {
        Some(self.from.to_string())
    }
}

struct Cluster {
    wires: Arc<Wires>,
    disks: BTreeMap<BrokerId, CrashDisk>,
    entries_per_snapshot: u64,
}

impl Cluster {
    async fn start(entries_per_snapshot: u64) -> Self {
        Self::start_on(Links::default(), entries_per_snapshot).await
    }

    async fn start_on(links: Links, entries_per_snapshot: u64) -> Self {
        let disks = VOTERS.map(|id| (id, CrashDisk::new())).into();
        for disk in BTreeMap::values(&disks) {
            disk.create_dir_all(Path::new("/m")).expect("made");
            disk.sync_dir(Path::new("/")).expect("synced");
        }
        let cluster = Self { wires: Arc::default(), disks, entries_per_snapshot };
        *cluster.wires.links.lock() = links;
        for id in VOTERS {
            cluster.open(id).await;
        }
        cluster
    }

    /// Starts a node; it catches up when it can.
    async fn open(&self, id: BrokerId) {
        self.open_as(id, Quorum::new).await;
    }

    fn running(&self, id: BrokerId) -> Arc<RaftConsensus> {
        self.node(id).expect("the node is running")
    }

    /// The running node that reports itself as leader.
    fn leader(&self) -> Option<BrokerId> {
        VOTERS.into_iter().find(|id| self.node(*id).is_some_and(|it| it.leader() == Some(*id)))
    }

    /// The leader and its two followers.
    fn roles(&self) -> [BrokerId; 3] {
        let (leader, mut ids) = (self.leader().expect("a leader is elected"), VOTERS);
        ids.sort_by_key(|id| *id != leader);
        ids
    }

    async fn open_as(&self, id: BrokerId, quorum: fn(Vec<BrokerId>, Arc<dyn Peers>) -> Quorum) {
        let disk: Arc<dyn Disk> = Arc::new(self.disks[&id].clone());
        let settings = RaftSettings {
            node: id,
            env: LogEnv { disk, health: DirHealth::new(Path::new("/m")) },
            dir: "/m/__cluster_metadata-0".into(),
            entries_per_snapshot: self.entries_per_snapshot,
            lock: LogLock::default(),
        };
        let is_muted = Arc::default();
        self.wires.muted.lock().insert(id, Arc::clone(&is_muted));
        let peers = Arc::new(Wire { from: id, wires: Arc::clone(&self.wires), is_muted });
        let (sender, mut committed) = mpsc::channel(8);
        actix_rt::spawn(async move { while committed.recv().await.is_some() {} });
        let quorum = quorum(VOTERS.to_vec(), peers);
        let node = RaftConsensus::open(settings, quorum, sender, now())
            .await
            .expect("the node opens its log");
        if node.may_bootstrap() {
            node.bootstrap().await.expect("the node bootstraps the log");
        }
        self.wires.nodes.lock().insert(id, Arc::new(node));
    }

    fn node(&self, id: BrokerId) -> Option<Arc<RaftConsensus>> {
        self.wires.nodes.lock().get(&id).cloned()
    }

    async fn kill(&mut self, id: BrokerId, survival: Survival) {
        let Some(node) = self.wires.nodes.lock().remove(&id) else { return };
        let disk = self.disks[&id].restart(survival);
        self.disks.insert(id, disk);
        node.shutdown().await;
    }

    /// Commits the topic `name` through whichever node leads.
    async fn commit(&self, name: &str) {
        let start = Instant::now();
        while start.elapsed() < Duration::from_secs(60) {
            for id in VOTERS {
                let Some(node) = self.node(id) else { continue };
                if node.leader() == Some(id) && propose(&node, name).await {
                    return;
                }
            }
            sleep(Duration::from_millis(10)).await;
        }
        panic!("no leader was elected within a minute");
    }

    /// Waits until all nodes have the same image.
    async fn same_image(&self) -> Arc<MetadataImage> {
        let start = Instant::now();
        loop {
            let images = VOTERS.map(|id| self.node(id).expect("the node is running").newest());
            if images.iter().all(|image| image.offset() == images[0].offset()) {
                assert!(images.iter().all(|image| image.to_records() == images[0].to_records()));
                return Arc::clone(&images[0]);
            }
            assert!(start.elapsed() < Duration::from_secs(60), "a node does not catch up");
            sleep(Duration::from_millis(50)).await;
        }
    }
}

async fn propose(node: &RaftConsensus, name: &str) -> bool {
    let topic = TopicRecord { name: name.into(), topic_id: new_id() };
    let proposed = node.propose(node.newest().offset(), vec![MetadataRecord::Topic(topic)]);
    matches!(timeout(Duration::from_secs(5), proposed).await, Ok(Ok(_)))
}

/// A record that sets a broker default to a value of `bytes` bytes.
fn setting(bytes: usize) -> MetadataRecord {
    let (name, value) = (format!("key{}", random()), Some("x".repeat(bytes)));
    MetadataRecord::Config(ConfigRecord {
        resource_type: 4,
        resource_name: String::new(),
        name,
        value,
    })
}

/// Proposes `records` until they are committed, and returns how long that took.
async fn write(node: &RaftConsensus, records: Vec<MetadataRecord>) -> Duration {
    let start = Instant::now();
    while let Err(error) = node.propose(node.newest().offset(), records.clone()).await {
        assert!(matches!(error, ProposeError::Stale), "{error}");
        assert!(start.elapsed() < Duration::from_secs(60), "the proposal is never committed");
    }
    start.elapsed()
}

fn simulate(seed: u64, test: impl AsyncFnOnce()) {
    let system = actix_rt::System::with_tokio_rt(|| {
        let runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = { runtime }.enable_time().start_paused(true).build();
        runtime.expect("a runtime without sockets")
    });
    system.block_on(async {
        let _world = SimulatedWorld::enter(seed, Tick { monotonic_ms: 1, wall_ms: 1 });
        test().await;
    });
}

#[test]
fn another_node_leads_after_the_leader_has_died() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        cluster.commit("a").await;
        let leader = VOTERS.into_iter().find(|id| cluster.node(*id).unwrap().leader() == Some(*id));
        let leader = leader.expect("a leader is elected");
        cluster.kill(leader, Survival::Written).await;
        cluster.commit("b").await;
        cluster.open(leader).await;
        let node = cluster.node(leader).expect("the node is running");
        assert!(node.catch_up().await.expect("the node catches up").topic("a").is_some());
        assert_eq!(cluster.same_image().await.topic_count(), 2);
    });
}

#[test]
fn committed_entries_survive_crashes_and_partitions() {
    for seed in 0..40 {
        simulate(seed, async || {
            let mut cluster = Cluster::start(5 + seed % 20).await;
            let mut committed = Vec::new();
            for step in 0..60 {
                let id = VOTERS[usize::try_from(random() % 3).unwrap()];
                match random() % 12 {
                    0 => cluster.kill(id, Survival::Random(random())).await,
                    1 => cluster.kill(id, Survival::Written).await,
                    2 | 3 if cluster.node(id).is_none() => cluster.open(id).await,
                    4 => *cluster.wires.cut_off.lock() = Some(id),
                    5 => *cluster.wires.cut_off.lock() = None,
                    6 => sleep(Duration::from_millis(random() % 4_000)).await,
                    _ => {
                        let (name, node) = (format!("t{step}"), cluster.node(id));
                        if let Some(node) = node.filter(|node| node.leader() == Some(id))
                            && propose(&node, &name).await
                        {
                            committed.push(name);
                        }
                    }
                }
            }
            *cluster.wires.cut_off.lock() = None;
            for id in VOTERS {
                if cluster.node(id).is_none() {
                    cluster.open(id).await;
                }
            }
            cluster.commit("last").await;
            let image = cluster.same_image().await;
            let lost: Vec<_> =
                committed.iter().filter(|name| image.topic(name).is_none()).collect();
            assert!(lost.is_empty(), "seed {seed}: {lost:?} of {committed:?}");
        });
    }
}

#[test]
fn a_voter_with_one_way_connectivity_is_not_elected() {
    let settings: [fn(_, _) -> _; 2] = [Quorum::new, |_, peers| Quorum::new(Vec::new(), peers)];
    for (deaf, quorum) in VOTERS.into_iter().flat_map(|id| settings.map(|it| (id, it))) {
        simulate(1, async || {
            let mut cluster = Cluster::start(1_000).await;
            cluster.commit("first").await;
            cluster.same_image().await;
            for id in VOTERS {
                cluster.kill(id, Survival::Written).await;
            }
            for id in VOTERS {
                cluster.open_as(id, quorum).await;
            }
            let moved = cluster.wires.nodes.lock().remove(&deaf).expect("the node is running");
            cluster.commit("last").await;
            assert_ne!(moved.leader(), Some(deaf));
        });
    }
}

#[test]
fn an_unreachable_candidate_stops_raising_the_term_and_is_elected_once_it_listens() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        cluster.commit("first").await;
        cluster.same_image().await;
        let [deaf, other, gone] = cluster.roles();
        cluster.kill(other, Survival::Written).await;
        cluster.commit("longer").await;
        for id in [deaf, gone] {
            cluster.kill(id, Survival::Written).await;
        }
        for id in [other, deaf] {
            cluster.open_as(id, |_, peers| Quorum::new(Vec::new(), peers)).await;
        }
        let node = cluster.wires.nodes.lock().remove(&deaf).expect("the node is running");
        sleep(Duration::from_secs(5)).await;
        let vote = node.node.log.vote();
        sleep(Duration::from_secs(10)).await;
        assert_eq!((node.leader(), node.node.log.vote()), (None, vote));
        cluster.wires.nodes.lock().insert(deaf, node);
        cluster.commit("last").await;
    });
}

#[test]
fn an_unreachable_observer_is_not_promoted() {
    simulate(1, async || {
        let cluster = Cluster::start(1_000).await;
        cluster.commit("first").await;
        let [leader, deaf, _] = cluster.roles();
        let leader = cluster.running(leader);
        leader.set_role(deaf, QuorumRole::Observer).await.expect("a follower is removed");
        let is_promoted = async || {
            leader.members().admit(deaf, true);
            sleep(Duration::from_secs(2)).await;
            leader.members().voters().contains(&deaf)
        };
        *cluster.wires.cut_off.lock() = Some(deaf);
        assert!(!is_promoted().await);
        let added = leader.set_role(deaf, QuorumRole::Voter).await;
        assert_eq!(added, Err(RoleChangeError::Unavailable));
        *cluster.wires.cut_off.lock() = None;
        assert!(is_promoted().await);
    });
}

#[test]
fn a_quick_leader_restart_needs_no_election_timeout() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        for name in ["a", "b", "c"] {
            cluster.commit(name).await;
            cluster.same_image().await;
            let leader = cluster.leader().expect("a leader");
            cluster.kill(leader, Survival::Written).await;
            let start = Instant::now();
            cluster.open(leader).await;
            cluster
                .node(leader)
                .expect("the node is running")
                .catch_up()
                .await
                .expect("the node catches up");
            assert!(start.elapsed() < Duration::from_millis(200), "{:?}", start.elapsed());
        }
    });
}

#[test]
fn a_killed_leader_is_replaced_within_600_ms_on_a_lan() {
    for seed in 0..20 {
        simulate(seed, async || {
            let mut cluster = Cluster::start(1_000).await;
            cluster.commit("a").await;
            sleep(Duration::from_millis(2_000 + random() % 150)).await;
            cluster.kill(cluster.roles()[0], Survival::Written).await;
            let start = Instant::now();
            cluster.commit("b").await;
            assert!(start.elapsed() < Duration::from_millis(600), "{seed}: {:?}", start.elapsed());
        });
    }
}

#[test]
fn a_voter_that_was_cut_off_does_not_depose_the_leader() {
    simulate(1, async || {
        let cluster = Cluster::start(1_000).await;
        cluster.commit("a").await;
        cluster.same_image().await;
        let [leader, follower, _] = cluster.roles();
        let before = cluster.running(leader).leader_and_epoch();
        *cluster.wires.cut_off.lock() = Some(follower);
        sleep(Duration::from_secs(10)).await;
        assert_eq!(cluster.running(follower).leader(), None);
        *cluster.wires.cut_off.lock() = None;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(cluster.running(follower).leader_and_epoch(), before);
    });
}

#[test]
fn a_leader_without_a_majority_is_not_reported() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        cluster.commit("a").await;
        let [leader, second, third] = cluster.roles();
        cluster.kill(second, Survival::Written).await;
        cluster.kill(third, Survival::Written).await;
        sleep(Duration::from_millis(2_100)).await;
        let node = cluster.running(leader);
        assert_eq!((node.leader(), node.status().await), (None, None));
        assert!(node.leads_voter(second));
        cluster.open(second).await;
        cluster.commit("b").await;
    });
}

#[test]
fn a_leader_that_is_removed_from_the_voters_hands_over() {
    for role in [QuorumRole::Observer, QuorumRole::NonMember] {
        simulate(1, async || {
            let cluster = Cluster::start(1_000).await;
            cluster.commit("a").await;
            cluster.same_image().await;
            let [removed, follower, _] = cluster.roles();
            let node = cluster.running(follower);
            node.set_role(removed, role).await.expect("the leader is removed");
            sleep(Duration::from_millis(50)).await;
            let status = node.status().await.expect("a successor leads");
            assert_ne!(status.leader, removed.0);
            assert!(status.voters.iter().any(|voter| voter.id.0 == status.leader));
            assert_ne!(cluster.running(removed).leader(), Some(removed));
            cluster.commit("b").await;
        });
    }
}

/// Unreachable peers. Asking them for a pre-vote, which only the election timer does, panics.
struct PanicOnPreVote;

impl Peers for PanicOnPreVote {
    fn send(&self, _: BrokerId, request: Bytes) -> BoxFuture<io::Result<Bytes>> {
        if let Ok(crate::wire::Request::Probe(probe)) = crate::wire::Request::decode(&request) {
            assert_eq!(probe.pre_vote_term, None, "injected panic");
        }
        Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
    }

    fn is_reachable(&self, _: BrokerId, _: Option<&str>) -> BoxFuture<bool> {
        Box::pin(async { false })
    }
}

/// The end of that channel makes the controller exit, and its supervisor restart it.
#[test]
fn a_panic_of_the_election_timer_closes_the_channel_of_committed_entries() {
    simulate(1, async || {
        let disk: Arc<dyn Disk> = Arc::new(CrashDisk::new());
        disk.create_dir_all(Path::new("/m")).unwrap();
        let settings = RaftSettings {
            node: VOTERS[0],
            env: LogEnv { disk, health: DirHealth::new(Path::new("/m")) },
            dir: "/m/__cluster_metadata-0".into(),
            entries_per_snapshot: 1_000,
            lock: LogLock::default(),
        };
        let (sender, mut committed) = mpsc::channel(8);
        let quorum = Quorum::new(VOTERS.to_vec(), Arc::new(PanicOnPreVote));
        let node = RaftConsensus::open(settings, quorum, sender, now()).await.unwrap();
        node.bootstrap().await.unwrap();
        assert!(timeout(Duration::from_secs(60), committed.recv()).await.unwrap().is_none());
        assert!(node.catch_up().await.is_err());
    });
}

/// The successor of a controller that has panicked waits for that lock.
#[test]
fn a_dropped_leader_releases_its_log_although_a_proposal_is_pending() {
    simulate(1, async || {
        let cluster = Cluster::start(1_000).await;
        cluster.commit("a").await;
        cluster.same_image().await;
        let [leader, ..] = cluster.roles();
        let node = cluster.wires.nodes.lock().remove(&leader).expect("the node is running");
        *cluster.wires.cut_off.lock() = Some(leader);
        assert!(timeout(Duration::from_millis(100), propose(&node, "b")).await.is_err());
        let lock = node.settings.lock.clone();
        drop(node);
        assert!(timeout(Duration::from_secs(60), lock.acquire()).await.is_ok());
    });
}
