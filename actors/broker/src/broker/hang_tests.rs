//! Tests a cluster of three in which a disk hangs, an actor panics or a change is interrupted.

use std::path::Path;

use ottla_client::admin::{NewTopic, OffsetSpec};
use ottla_client::{Admin, ClientConfig, NewRecord, Producer, ProducerConfig};
use ottla_log::storage::ScratchDisk;
use ottla_runtime::fault::{self, FaultKind, Moment};
use ottla_runtime::{sleep, timeout};
use ottla_wire::base::Offset;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::storage::slow_disk::{Gate, SlowDisk};

/// The topic whose writes the test disk can block.
const TOPIC: &str = "heavy";
const LIMIT: Duration = Duration::from_secs(60);

/// Unblocks writes on drop, so that a failing test leaves no thread behind.
struct Hang(Arc<Gate>);

impl Drop for Hang {
    fn drop(&mut self) {
        self.0.set(false);
    }
}

async fn join(id: i32, dir: &Path, disk: Arc<dyn Disk>, first: Option<&Broker>) -> Broker {
    let port = first.and_then(Broker::controller_address).map_or(0, |(_, port)| port);
    let pairs = [
        ("node.id", &*id.to_string()),
        ("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.bootstrap.servers", &format!("127.0.0.1:{port}")),
        ("log.dirs", &dir.join(id.to_string()).display().to_string()),
        ("min.insync.replicas", "2"),
        ("broker.session.timeout.ms", "2000"),
        ("ottla.cores", "2"),
    ];
    Broker::start(Arc::new(Settings::with(pairs).unwrap()), disk).await.unwrap()
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(timeout(LIMIT, wait).await.is_some(), "timed out waiting until {what}");
}

/// Sends ApiVersions, and returns whether a response begins to arrive.
async fn responds(stream: &mut TcpStream) -> bool {
    let exchange = async {
        stream.write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff]).await?;
        stream.read_u32().await
    };
    timeout(LIMIT, exchange).await.expect("a response, or a closed connection").is_ok()
}

#[test]
fn a_leader_with_a_hung_disk_resigns_and_rejoins_afterwards() {
    // This core's stall would not stop the broker's heartbeats without the watchdog.
    hang_leader(Stall::Core(1));
}

#[test]
fn clients_are_disconnected_although_the_control_core_hangs() {
    hang_leader(Stall::Core(0));
}

#[test]
fn a_disk_that_was_slow_before_it_hung_is_detected_too() {
    hang_leader(Stall::Worker);
}

/// The thread that the disk blocks.
#[derive(Clone, Copy)]
enum Stall {
    Core(usize),
    Worker,
}

fn hang_leader(stall: Stall) {
    let dir = tempfile::tempdir().unwrap();
    actix::System::new().block_on(async {
        let slow = SlowDisk::default();
        let first = join(1, dir.path(), Arc::new(ScratchDisk), None).await;
        let second = join(2, dir.path(), Arc::new(slow.clone()), Some(&first)).await;
        let third = join(3, dir.path(), Arc::new(ScratchDisk), Some(&first)).await;
        until("all nodes are voters", || first.voters().len() == 3).await;
        let address = first.listeners()[0].bound.to_string();
        let admin = Admin::start(ClientConfig::new(&address)).unwrap();
        let topic = NewTopic { assignments: vec![vec![2, 1, 3]; 2], ..NewTopic::new(TOPIC, -1) };
        assert_eq!(admin.create_topics(&[topic], false).await.unwrap()[0].1, Ok(()));
        let wanted = if let Stall::Core(core) = stall { core } else { 1 };
        if let Stall::Core(1) = stall {
            // Otherwise its partitions would run on the thread of the control core.
            second.node.cores.pack_down_to(2);
        }
        let mut both = (0..2).map(|index| TopicPartition::new(TOPIC, index));
        let core = |at: &TopicPartition| second.node.partitions.route(at).map(|route| route.core);
        until("both partitions are started", || both.clone().all(|at| core(&at).is_some())).await;
        let at = both.find(|at| core(at) == Some(wanted)).expect("one on each core");
        let state = || {
            let image = first.node.image.load();
            image.partition(TOPIC, at.partition).map(|it| (it.leader.0, it.isr.len())).unwrap()
        };
        let mut config = ProducerConfig::new(&address);
        config.client.request_timeout = Duration::from_secs(2);
        let producer = Producer::start(config).unwrap();
        let send = async || {
            let record = NewRecord { partition: Some(at.partition), ..NewRecord::new(TOPIC, "v") };
            let written = timeout(LIMIT, producer.send(record).await.unwrap()).await;
            written.expect("a response").expect("the record is written").offset
        };
        assert_eq!(send().await, Offset(0));
        let connect = async || TcpStream::connect(second.listeners()[0].bound).await.unwrap();
        let mut idle = connect().await;
        assert!(responds(&mut idle).await);

        let hang = Hang(Arc::clone(&slow.writes));
        let mut next = 1;
        if let Stall::Worker = stall {
            hang.0.set(true);
            let release = async {
                until("a write waits", || *hang.0.waiting.lock() > 0).await;
                sleep(Duration::from_millis(50)).await;
                hang.0.set(false);
            };
            assert_eq!(tokio::join!(send(), release).0, Offset(next));
            next += 1;
        }
        hang.0.set(true);
        assert_eq!(send().await, Offset(next));
        until("another broker leads", || matches!(state(), (1 | 3, 2))).await;
        let closed = timeout(LIMIT, idle.read_to_end(&mut Vec::new())).await;
        assert!(closed.is_some(), "an open connection is closed");
        match TcpStream::connect(second.listeners()[0].bound).await {
            Ok(mut stream) => assert!(!responds(&mut stream).await, "a new connection is rejected"),
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset),
        }

        drop(hang);
        until("the broker is back in the ISR", || state().1 == 3).await;
        assert!(responds(&mut connect().await).await);
        assert_eq!(send().await, Offset(next + 1));
        let end = admin.offset(&at, OffsetSpec::Latest).await.unwrap().unwrap().0;
        assert_eq!(end, Offset(next + 2));
        for broker in [third, second, first] {
            broker.kill().await;
        }
    });
}

#[actix::test]
async fn the_actors_of_cluster_membership_are_restarted() {
    let dir = tempfile::tempdir().unwrap();
    let first = join(1, dir.path(), Arc::new(ScratchDisk), None).await;
    let second = join(2, dir.path(), Arc::new(ScratchDisk), Some(&first)).await;
    let find = |actor: &str| first.node.supervisor.children().into_iter().find(|it| **it == *actor);
    until("the second node is a voter", || find("peer 2").is_some()).await;
    for actor in ["peer 2", "observer", "lifecycle", "leader", "directories"] {
        let name = find(actor).expect(actor);
        // The second fault can only strike a restarted actor.
        for _ in 0..2 {
            fault::inject(&name, FaultKind::Panic(Moment::Before));
            until(actor, || !fault::is_armed(&name)).await;
        }
    }
    // A third node can register only if both voters still replicate.
    let third = join(3, dir.path(), Arc::new(ScratchDisk), Some(&first)).await;
    until("the lease is valid", || first.node.controller.cluster().unwrap().has_lease()).await;
    assert_eq!(first.node.supervisor.fatal_error().reason(), None);
    for broker in [third, second, first] {
        broker.kill().await;
    }
}

#[actix::test]
async fn a_voter_that_an_interrupted_unregistration_has_left_is_removed_as_advised() {
    let dir = tempfile::tempdir().unwrap();
    let first = join(1, dir.path(), Arc::new(ScratchDisk), None).await;
    let second = join(2, dir.path(), Arc::new(ScratchDisk), Some(&first)).await;
    let third = join(3, dir.path(), Arc::new(ScratchDisk), Some(&first)).await;
    until("all nodes are voters", || first.voters().len() == 3).await;
    third.kill().await;
    let is_fenced = || first.node.image.load().broker(BrokerId(3)).is_some_and(|it| it.fenced);
    until("the third node is fenced", is_fenced).await;
    // This is the first of the request's two steps.
    first.node.controller.unregister_broker(BrokerId(3), LIMIT).await.unwrap();

    let address = first.listeners()[0].bound.to_string();
    let admin = Admin::start(ClientConfig::new(&address)).unwrap();
    // Both requests are refused while a running voter is slow.
    let follow_advice = async {
        while first.voters().len() == 3 {
            let refusal = admin.unregister_broker(3).await.unwrap().unwrap_err();
            if refusal.message.is_some_and(|it| it.contains("remove-controller --controller-id 3"))
            {
                drop(admin.remove_voter(3, uuid::Uuid::nil()).await.unwrap());
            }
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(LIMIT, follow_advice).await.expect("the advice is given, and removes the voter");
    assert_eq!(first.voters(), [BrokerId(1), BrokerId(2)]);
    for broker in [second, first] {
        broker.kill().await;
    }
}
