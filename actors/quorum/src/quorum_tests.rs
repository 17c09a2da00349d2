//! Several voters on one thread: they die, lose power and lose each other, and what was agreed on
//! stays.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use ottla_log::storage::crash::{CrashDisk, Survival};
use ottla_log::storage::{DirHealth, Disk};
use ottla_metadata::{TopicRecord, allocate_producer_ids};
use ottla_runtime::{SimulatedWorld, new_id, now, random};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::super::Peers;
use super::*;

const VOTERS: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];

/// Who runs, and who is cut off.
#[derive(Default)]
struct Wires {
    nodes: Mutex<BTreeMap<BrokerId, Arc<RaftConsensus>>>,
    cut_off: Mutex<Option<BrokerId>>,
}

impl Wires {
    fn reach(&self, from: BrokerId, to: BrokerId) -> io::Result<Arc<RaftConsensus>> {
        let is_cut = self.cut_off.lock().is_some_and(|node| node == from || node == to);
        let node = self.nodes.lock().get(&to).filter(|_| !is_cut).cloned();
        node.ok_or_else(|| io::ErrorKind::ConnectionRefused.into())
    }
}

struct Wire {
    from: BrokerId,
    wires: Arc<Wires>,
}

impl Peers for Wire {
    fn ask(&self, to: BrokerId, request: Bytes) -> BoxFuture<io::Result<Bytes>> {
        let (from, wires) = (self.from, Arc::clone(&self.wires));
        Box::pin(async move {
            sleep(Duration::from_millis(1)).await;
            let answer = wires.reach(from, to)?.answer(&request).await;
            // what was asked may have been done, though nobody hears of it
            wires.reach(from, to)?;
            answer
        })
    }

    fn reaches(&self, to: BrokerId) -> BoxFuture<bool> {
        Box::pin(std::future::ready(self.wires.reach(self.from, to).is_ok()))
    }
}

struct Cluster {
    wires: Arc<Wires>,
    disks: BTreeMap<BrokerId, CrashDisk>,
    entries_per_snapshot: u64,
}

impl Cluster {
    async fn start(entries_per_snapshot: u64) -> Self {
        let disks = VOTERS.map(|id| (id, CrashDisk::new())).into();
        for disk in BTreeMap::values(&disks) {
            disk.create_dir_all(Path::new("/m")).expect("made");
            disk.sync_dir(Path::new("/")).expect("synced");
        }
        let cluster = Self { wires: Arc::default(), disks, entries_per_snapshot };
        for id in VOTERS {
            cluster.open(id).await;
        }
        cluster
    }

    /// Starts a node; it catches up when it can.
    async fn open(&self, id: BrokerId) {
        self.open_as(id, Quorum::of).await;
    }

    async fn open_as(&self, id: BrokerId, quorum: fn(Vec<BrokerId>, Arc<dyn Peers>) -> Quorum) {
        let disk: Arc<dyn Disk> = Arc::new(self.disks[&id].clone());
        let settings = RaftSettings {
            node: id,
            env: LogEnv { disk, health: DirHealth::new(Path::new("/m")) },
            dir: "/m/__cluster_metadata-0".into(),
            entries_per_snapshot: self.entries_per_snapshot,
            lease: LogLease::default(),
        };
        let peers = Arc::new(Wire { from: id, wires: Arc::clone(&self.wires) });
        let (sender, mut committed) = mpsc::channel(8);
        actix_rt::spawn(async move { while committed.recv().await.is_some() {} });
        let quorum = quorum(VOTERS.to_vec(), peers);
        let node = RaftConsensus::open(settings, quorum, sender, now())
            .await
            .expect("the node opens its log");
        if node.may_begin() {
            node.begin().await.expect("the node bootstraps the log");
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

    /// Asks every node until one leads and has it agreed on.
    async fn agree(&self, name: &str) {
        let begun = Instant::now();
        while begun.elapsed() < Duration::from_secs(60) {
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

    /// All nodes know the same in the end.
    async fn same_image(&self) -> Arc<MetadataImage> {
        let begun = Instant::now();
        loop {
            let images = VOTERS.map(|id| self.node(id).expect("the node is running").newest());
            if images.iter().all(|image| image.offset() == images[0].offset()) {
                assert!(images.iter().all(|image| image.to_records() == images[0].to_records()));
                return Arc::clone(&images[0]);
            }
            assert!(begun.elapsed() < Duration::from_secs(60), "a node does not catch up");
            sleep(Duration::from_millis(50)).await;
        }
    }
}

async fn propose(node: &RaftConsensus, name: &str) -> bool {
    let topic = TopicRecord { name: name.into(), topic_id: new_id() };
    let proposed = node.propose(node.newest().offset(), vec![MetadataRecord::Topic(topic)]);
    matches!(timeout(Duration::from_secs(5), proposed).await, Ok(Ok(_)))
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
        cluster.agree("a").await;
        let leader = VOTERS.into_iter().find(|id| cluster.node(*id).unwrap().leader() == Some(*id));
        let leader = leader.expect("a leader is elected");
        cluster.kill(leader, Survival::Written).await;
        cluster.agree("b").await;
        cluster.open(leader).await;
        let node = cluster.node(leader).expect("the node is running");
        assert!(node.catch_up().await.expect("the node catches up").topic("a").is_some());
        assert_eq!(cluster.same_image().await.topic_count(), 2);
    });
}

#[test]
fn what_was_agreed_on_stays_whatever_happens() {
    for seed in 0..40 {
        simulate(seed, async || {
            let mut cluster = Cluster::start(5 + seed % 20).await;
            let mut agreed = Vec::new();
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
                            agreed.push(name);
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
            cluster.agree("last").await;
            let image = cluster.same_image().await;
            let lost: Vec<_> = agreed.iter().filter(|name| image.topic(name).is_none()).collect();
            assert!(lost.is_empty(), "seed {seed}: {lost:?} of {agreed:?}");
        });
    }
}

/// Takes blocks of producer ids, each decided on what this node knows, until it has ten.
async fn take_blocks(wires: Arc<Wires>, id: BrokerId) -> Vec<i64> {
    let mut taken = Vec::new();
    let begun = Instant::now();
    while taken.len() < 10 {
        assert!(begun.elapsed() < Duration::from_secs(60), "node {id} cannot write");
        let node = wires.nodes.lock().get(&id).cloned();
        let Some(node) = node else { return taken };
        let image = node.newest();
        let (first, record) = allocate_producer_ids(&image, id);
        match node.propose(image.offset(), vec![record]).await {
            Ok(_) => taken.push(first),
            Err(NotWritten::Late) => {}
            // it was killed
            Err(NotWritten::Failed(_)) => return taken,
        }
    }
    taken
}

#[test]
fn all_nodes_write_and_none_overlooks_what_another_wrote() {
    for seed in 0..20 {
        simulate(seed, async || {
            let mut cluster = Cluster::start(1_000).await;
            cluster.agree("a").await;
            let ids = VOTERS.map(|id| take_blocks(Arc::clone(&cluster.wires), id));
            let tasks = ids.map(actix_rt::spawn);
            sleep(Duration::from_millis(random() % 60)).await;
            if seed % 2 == 1 {
                let leader = VOTERS
                    .into_iter()
                    .find(|id| cluster.node(*id).is_some_and(|node| node.leader() == Some(*id)));
                cluster.kill(leader.expect("a leader is elected"), Survival::Written).await;
            }
            let mut all = Vec::new();
            for task in tasks {
                all.extend(task.await.expect("the task finishes"));
            }
            let count = all.len();
            assert!(count >= 20, "seed {seed}: {count}");
            all.sort_unstable();
            all.dedup();
            assert_eq!(all.len(), count, "seed {seed}: a block was allocated twice");
        });
    }
}

#[test]
fn a_deposed_leader_and_a_voter_without_its_disk_are_no_majority() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        cluster.agree("first").await;
        let leads = |id: &BrokerId| cluster.node(*id).is_some_and(|it| it.leader() == Some(*id));
        let old = VOTERS.into_iter().find(leads).expect("a leader");
        *cluster.wires.cut_off.lock() = Some(old);
        cluster.agree("kept").await;
        let new = VOTERS.into_iter().filter(leads).find(|id| *id != old).expect("another");
        let emptied = VOTERS.into_iter().find(|id| ![old, new].contains(id)).expect("a third");
        for id in [new, emptied] {
            cluster.kill(id, Survival::Written).await;
        }
        cluster.disks.insert(emptied, CrashDisk::new());
        *cluster.wires.cut_off.lock() = None;
        cluster.open_as(emptied, Quorum::joined).await;
        let deposed = cluster.node(old).expect("the node is running");
        assert!(!propose(&deposed, "instead").await);
        assert_eq!(deposed.leader(), Some(old), "the deposed leader has not seen the new epoch");
        cluster.open(new).await;
        cluster.agree("last").await;
        assert!(cluster.same_image().await.topic("kept").is_some());
    });
}

#[test]
fn a_voter_without_its_disk_elects_nobody_after_a_restart_before_it_has_joined() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        cluster.agree("first").await;
        let leads = |id: &BrokerId| cluster.node(*id).is_some_and(|it| it.leader() == Some(*id));
        let (leader, others): (Vec<_>, Vec<_>) = VOTERS.into_iter().partition(leads);
        let (leader, emptied) = (leader[0], others[0]);
        cluster.kill(emptied, Survival::Written).await;
        cluster.disks.insert(emptied, CrashDisk::new());
        cluster.open_as(emptied, Quorum::joined).await;
        cluster.agree("second").await;
        cluster.same_image().await;
        // Started again, it cannot tell whether it had got all that it once agreed to.
        cluster.kill(leader, Survival::Written).await;
        cluster.kill(emptied, Survival::Written).await;
        cluster.open(emptied).await;
        sleep(Duration::from_secs(10)).await;
        for id in others {
            assert_ne!(cluster.node(id).expect("the node is running").leader(), Some(id));
        }
        cluster.open(leader).await;
        cluster.agree("last").await;
        assert_eq!(cluster.same_image().await.topic_count(), 3);
    });
}

#[test]
fn a_leader_that_comes_back_with_an_older_copy_of_its_log_leads_no_more() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        cluster.agree("first").await;
        let leader = cluster.node(VOTERS[0]).and_then(|it| it.leader()).expect("a leader");
        let copy = cluster.disks[&leader].copy(Survival::Written);
        cluster.agree("kept").await;
        cluster.kill(leader, Survival::Written).await;
        cluster.disks.insert(leader, copy);
        cluster.open(leader).await;
        cluster.agree("last").await;
        assert_eq!(cluster.same_image().await.topic_count(), 3);
    });
}

#[test]
fn a_voter_that_is_heard_but_not_reached_is_not_elected() {
    for deaf in VOTERS {
        simulate(1, async || {
            let mut cluster = Cluster::start(1_000).await;
            cluster.agree("first").await;
            cluster.same_image().await;
            for id in VOTERS {
                cluster.kill(id, Survival::Written).await;
            }
            for id in VOTERS {
                cluster.open(id).await;
            }
            let moved = cluster.wires.nodes.lock().remove(&deaf).expect("the node is running");
            cluster.agree("last").await;
            assert_ne!(moved.leader(), Some(deaf));
        });
    }
}

#[test]
fn nobody_waits_for_a_time_out_when_the_leader_is_back_at_once() {
    simulate(1, async || {
        let mut cluster = Cluster::start(1_000).await;
        for name in ["a", "b", "c"] {
            cluster.agree(name).await;
            cluster.same_image().await;
            let leader = cluster.node(VOTERS[0]).and_then(|it| it.leader()).expect("a leader");
            cluster.kill(leader, Survival::Written).await;
            let begun = Instant::now();
            cluster.open(leader).await;
            cluster
                .node(leader)
                .expect("the node is running")
                .catch_up()
                .await
                .expect("the node catches up");
            assert!(begun.elapsed() < Duration::from_millis(ELECTION_MS), "{:?}", begun.elapsed());
        }
    });
}
