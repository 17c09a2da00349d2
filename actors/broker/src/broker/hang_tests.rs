//! Tests a cluster of three in which one broker's disk hangs while its process keeps running.

use std::path::Path;

use ottla_client::admin::{NewTopic, OffsetSpec};
use ottla_client::{Admin, ClientConfig, NewRecord, Producer, ProducerConfig};
use ottla_log::storage::ScratchDisk;
use ottla_runtime::{sleep, timeout};
use ottla_wire::base::Offset;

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

#[test]
fn a_leader_whose_disk_hangs_gives_way_and_is_back_when_it_thaws() {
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
        // Use the partition on core 1. A hang on core 0, the control core, would stop the broker's
        // heartbeats even without the watchdog that detects hung cores.
        let mut both = (0..2).map(|index| TopicPartition::new(TOPIC, index));
        let core = |at: &TopicPartition| second.node.partitions.route(at).map(|route| route.core);
        until("both partitions are started", || both.clone().all(|at| core(&at).is_some())).await;
        let at = both.find(|at| core(at) == Some(1)).expect("one on each core");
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

        let hang = Hang(Arc::clone(&slow.writes));
        hang.0.set(true);
        assert_eq!(send().await, Offset(1));
        until("another broker leads", || matches!(state(), (1 | 3, 2))).await;

        drop(hang);
        until("the broker is back in the ISR", || state().1 == 3).await;
        assert_eq!(send().await, Offset(2));
        assert_eq!(admin.offset(&at, OffsetSpec::Latest).await.unwrap().unwrap().0, Offset(3));
        for broker in [third, second, first] {
            broker.kill().await;
        }
    });
}
