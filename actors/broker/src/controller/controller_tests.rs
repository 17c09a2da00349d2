//! The controller over a real metadata log: what it answered survives restarts and power loss.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::protocol::StrBytes;
use ottla_log::storage::crash::{CrashDisk, Fault, Survival};
use ottla_log::storage::{DirHealth, Disk, LogEnv, RealDisk};
use ottla_metadata::{
    BrokerEndpoint, MetadataImage, RegisterBrokerRecord, ResourceAlteration, read_incremental,
};
use ottla_quorum::{LogLock, RaftSettings};
use ottla_runtime::{Child, Cores, ExitNotice, LastResort, RestartPolicy, Route, Supervisor, tell};
use ottla_wire::base::BrokerId;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::time::Instant;

use super::*;

/// Carries nothing out.
struct Nobody;

impl Actor for Nobody {
    type Context = Context<Self>;
}

impl Handler<ApplyImage> for Nobody {
    type Result = ();

    fn handle(&mut self, message: ApplyImage, _: &mut Context<Self>) {
        message.done.send(Some(ImageApplied::default()));
    }
}

pub(super) struct Started {
    pub(super) handle: ControllerHandle,
    pub(super) image: Arc<ArcSwap<MetadataImage>>,
}

pub(super) fn context(
    disk: Arc<dyn Disk>,
    dir: &Path,
    entries_per_snapshot: u64,
    image: &Arc<ArcSwap<MetadataImage>>,
) -> ControllerContext {
    let published = Arc::clone(image);
    let (rules, bootstrap_users) = (SettingsRules::default(), Arc::default());
    ControllerContext {
        origin: Origin { broker: BrokerId(1), rules, bootstrap_users },
        raft: RaftSettings {
            node: BrokerId(1),
            env: LogEnv { disk, health: DirHealth::new(dir) },
            dir: dir.join("__cluster_metadata-0"),
            entries_per_snapshot,
            lock: LogLock::default(),
        },
        first_level: ottla_metadata::MetadataLevel::LATEST,
        publish: Arc::new(move |image| published.store(image)),
        replicas: {
            let nobody = Nobody.start();
            Arc::new(move |image| tell(&nobody, image))
        },
    }
}

fn start_on(disk: Arc<dyn Disk>, dir: &Path, entries_per_snapshot: u64) -> Started {
    let image: Arc<ArcSwap<MetadataImage>> = Arc::default();
    let context = context(disk, dir, entries_per_snapshot, &image);
    let handle = ControllerHandle::default();
    let addr = ControllerActor::create(|ctx| {
        ctx.set_mailbox_capacity(1_024);
        ControllerActor::new(context, ExitNotice::unsupervised())
    });
    handle.direct_to(Some(addr.clone().recipient()));
    Started { handle, image }
}

#[derive(Message)]
#[rtype(result = "()")]
struct PanicNow;

impl Handler<PanicNow> for ControllerActor {
    type Result = ();

    fn handle(&mut self, _: PanicNow, _: &mut Context<Self>) {
        panic!("panic requested by the test");
    }
}

impl Started {
    pub(super) async fn register(&self) {
        let record = RegisterBrokerRecord {
            features: RegisterBrokerRecord::features_of_this_build(),
            broker_id: BrokerId(1),
            endpoints: vec![BrokerEndpoint {
                name: "PLAINTEXT".to_owned(),
                host: "localhost".to_owned(),
                port: 9092,
                security_protocol: 0,
            }],
            ..RegisterBrokerRecord::default()
        };
        self.handle.register_broker(record, Default::default()).await.unwrap();
    }

    pub(super) async fn create(&self, name: &str, partitions: i32) -> i16 {
        let topic = CreatableTopic::default()
            .with_name(StrBytes::from_string(name.to_owned()).into())
            .with_num_partitions(partitions)
            .with_replication_factor(1);
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        self.handle.create_topics(request).await.unwrap().topics[0].error_code
    }

    /// Stops the controller and waits until its log is closed.
    async fn stop(self) -> Arc<MetadataImage> {
        let image = self.image.load_full();
        self.handle.shutdown().await.unwrap();
        image
    }
}

fn same(left: &MetadataImage, right: &MetadataImage) -> bool {
    let plain = |image: &MetadataImage| {
        image.clone().at(ottla_wire::base::Offset(0), ottla_wire::base::LeaderEpoch(0))
    };
    plain(left) == plain(right)
}

#[actix::test]
async fn acknowledged_changes_survive_a_restart() {
    let dir = TempDir::new().unwrap();
    let first = start_on(Arc::new(RealDisk), dir.path(), 1_000);
    first.register().await;
    assert_eq!(first.create("a", 3).await, 0);
    assert_eq!(first.create("a", 3).await, 36);
    let alteration = read_incremental([("retention.ms", 0, Some("5"))].into_iter());
    let resource = ResourceAlteration { kind: 2, name: "a".to_owned(), alteration };
    let answers = first.handle.alter_configs(vec![resource], false).await.unwrap();
    assert_eq!(answers, [Ok(())]);
    let block = first.handle.allocate_producer_ids().await.unwrap();
    assert_eq!(block.first.0, 0);
    let before = first.stop().await;
    assert_eq!(before.topic("a").unwrap().partitions.len(), 3);

    let second = start_on(Arc::new(RealDisk), dir.path(), 1_000);
    let block = second.handle.allocate_producer_ids().await.unwrap();
    assert_eq!(block.first.0, 1_000);
    let after = second.stop().await;
    assert_eq!(after.topic_config("a")["retention.ms"], "5");
    assert_eq!(before.topic("a"), after.topic("a"));
}

#[actix::test]
async fn only_a_new_process_brings_back_a_failed_log_directory() {
    let dir = TempDir::new().unwrap();
    let started = start_on(Arc::new(RealDisk), dir.path(), 1_000);
    let (broker_id, dirs) = (BrokerId(1), [1, 2].map(Uuid::from_u128));
    let register = async |process| {
        let (incarnation_id, log_dirs) = (Uuid::from_u128(process), dirs.to_vec());
        let record = RegisterBrokerRecord {
            features: RegisterBrokerRecord::features_of_this_build(),
            broker_id,
            incarnation_id,
            log_dirs,
            ..Default::default()
        };
        started.handle.register_broker(record, Default::default()).await.unwrap();
        started.image.load().broker(broker_id).unwrap().log_dirs.clone()
    };
    assert_eq!(register(7).await, dirs);
    started.handle.log_dirs_failed(broker_id, vec![dirs[0]]).await.unwrap();
    assert_eq!(register(7).await, [dirs[0]]);
    assert_eq!(register(8).await, dirs);
    started.stop().await;
}

#[actix::test]
async fn a_report_of_disk_pressure_adds_no_replica_to_an_internal_topic() {
    let dir = TempDir::new().unwrap();
    let started = start_on(Arc::new(RealDisk), dir.path(), 1_000);
    started.register().await;
    let first = started.image.load().broker(BrokerId(1)).unwrap().registration();
    let second = RegisterBrokerRecord { broker_id: BrokerId(2), ..first };
    started.handle.register_broker(second, Default::default()).await.unwrap();
    let topic = ottla_metadata::CONSUMER_OFFSETS;
    assert_eq!(started.create(topic, 2).await, 0);
    let replicas = || {
        let image = started.image.load();
        let partitions = image.topic(topic).unwrap().partitions.iter();
        partitions.filter(|it| it.replicas.contains(&BrokerId(1))).count()
    };
    assert_eq!(replicas(), 1);

    let pressure = ottla_metadata::DiskPressure::NearlyFull;
    let report = BrokerRequest::ReportDiskPressure { incarnation: Uuid::nil(), pressure };
    assert!(started.handle.request(report).await);
    assert_eq!(started.image.load().broker(BrokerId(1)).unwrap().disk_pressure(), pressure);
    assert_eq!(replicas(), 1);
    started.register().await;
    assert_eq!(replicas(), 2);
    started.stop().await;
}

#[actix::test]
async fn snapshots_replace_the_log_and_hold_all_of_it() {
    let dir = TempDir::new().unwrap();
    let started = start_on(Arc::new(RealDisk), dir.path(), 20);
    started.register().await;
    for n in 0..150 {
        assert_eq!(started.create(&format!("t{n}"), 2).await, 0);
    }
    let log_dir = dir.path().join("__cluster_metadata-0");
    let checkpoint = || {
        let names = std::fs::read_dir(&log_dir).unwrap().map(|e| e.unwrap().file_name());
        names.filter(|n| n.to_string_lossy().ends_with(".checkpoint")).count()
    };
    let deadline = Instant::now() + Duration::from_secs(30);
    while checkpoint() == 0 {
        assert!(Instant::now() < deadline, "no snapshot was written");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let before = started.stop().await;
    let again = start_on(Arc::new(RealDisk), dir.path(), 20);
    assert_eq!(again.create("one-more", 1).await, 0);
    assert_eq!(again.create("t149", 1).await, 36);
    let after = again.stop().await;
    assert_eq!(before.topic_count() + 1, after.topic_count());
    assert_eq!(before.topic("t7"), after.topic("t7"));
}

#[actix::test]
async fn a_damaged_entry_costs_nothing_if_the_snapshot_holds_it_and_is_refused_otherwise() {
    let dir = TempDir::new().unwrap();
    let started = start_on(Arc::new(RealDisk), dir.path(), 20);
    started.register().await;
    let log_dir = dir.path().join("__cluster_metadata-0");
    let segments = || {
        let paths = std::fs::read_dir(&log_dir).unwrap().map(|entry| entry.unwrap().path());
        let mut logs: Vec<_> =
            paths.filter(|path| path.extension() == Some("log".as_ref())).collect();
        logs.sort();
        logs
    };
    // what is purged goes with its segment
    let mut made = 0;
    while segments()[0].ends_with("00000000000000000000.log") {
        assert!(made < 10_000, "the log is never purged");
        assert_eq!(started.create(&format!("t{made}"), 1).await, 0);
        made += 1;
    }
    let before = started.stop().await;
    let damage = |path: &Path, at: usize| {
        let mut bytes = std::fs::read(path).unwrap();
        bytes[at] ^= 1;
        std::fs::write(path, bytes).unwrap();
    };
    damage(&segments()[0], 70);
    let again = start_on(Arc::new(RealDisk), dir.path(), 10_000);
    assert_eq!(again.create("one-more", 1).await, 0);
    assert_eq!(again.create("and-another", 1).await, 0);
    let after = again.stop().await;
    assert_eq!((after.topic_count(), after.topic("t0")), (made + 2, before.topic("t0")));

    let last = segments().pop().unwrap();
    let end = std::fs::read(&last).unwrap().len();
    damage(&last, end - 250);
    let content = std::fs::read(&last).unwrap();
    let refused = start_on(Arc::new(RealDisk), dir.path(), 10_000);
    assert!(refused.handle.allocate_producer_ids().await.is_err());
    assert_eq!(std::fs::read(&last).unwrap(), content, "the log must not be truncated");
}

#[actix::test]
async fn answered_changes_survive_a_loss_of_power_at_any_call() {
    let path = Path::new("/data");
    for call in [1, 5, 12, 20, 30, 45, 60, 90, 130, 200] {
        let disk = CrashDisk::new();
        disk.create_dir_all(path).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        disk.fault_at(disk.calls() + call, Fault::PowerLoss);
        let started = start_on(Arc::new(disk.clone()), path, 10);
        let mut answered = Vec::new();
        for n in 0..40 {
            let name = format!("t{n}");
            let topic = CreatableTopic::default()
                .with_name(StrBytes::from_string(name.clone()).into())
                .with_assignments(Vec::new())
                .with_num_partitions(1)
                .with_replication_factor(1);
            if n == 0 {
                let record = RegisterBrokerRecord {
                    features: RegisterBrokerRecord::features_of_this_build(),
                    broker_id: BrokerId(1),
                    ..RegisterBrokerRecord::default()
                };
                if started.handle.register_broker(record, Default::default()).await.is_err() {
                    break;
                }
            }
            let request = CreateTopicsRequest::default().with_topics(vec![topic]);
            match started.handle.create_topics(request).await {
                Ok(response) if response.topics[0].error_code == 0 => answered.push(name),
                _ => break,
            }
        }
        let survivor = disk.restart(Survival::Synced);
        let again = start_on(Arc::new(survivor), path, 10);
        again.handle.allocate_producer_ids().await.unwrap();
        let image = again.stop().await;
        for name in &answered {
            assert!(
                image.topic(name).is_some(),
                "{name} is lost after a power loss at call {call}"
            );
        }
    }
}

#[actix::test]
async fn a_burst_of_commands_is_answered_and_a_thousand_partitions_are_quick() {
    let dir = TempDir::new().unwrap();
    let started = start_on(Arc::new(RealDisk), dir.path(), 10_000);
    started.register().await;
    let begin = Instant::now();
    assert_eq!(started.create("wide", 1_000).await, 0);
    let took = begin.elapsed();
    assert!(took < Duration::from_secs(1), "1,000 partitions took {took:?}");

    let creations = (0..100).map(|n| {
        let handle = started.handle.clone();
        async move {
            let topic = CreatableTopic::default()
                .with_name(StrBytes::from_string(format!("b{n}")).into())
                .with_num_partitions(1)
                .with_replication_factor(1);
            let request = CreateTopicsRequest::default().with_topics(vec![topic]);
            handle.create_topics(request).await.unwrap().topics[0].error_code
        }
    });
    let codes = futures_util::future::join_all(creations).await;
    assert!(codes.iter().all(|code| *code == 0));
    let before = started.stop().await;
    let again = start_on(Arc::new(RealDisk), dir.path(), 10_000);
    again.handle.allocate_producer_ids().await.unwrap();
    let after = again.stop().await;
    assert_eq!(before.topic_count(), 101);
    assert!(before.topics().all(|t| after.topic(&t.name) == Some(t)));
    assert!(!same(&before, &after), "the producer ids differ");
}

/// A controller as a broker has it: guarded, on a core of its own.
pub(super) struct Guarded {
    pub(super) started: Started,
    pub(super) supervisor: Supervisor,
    current: Arc<Mutex<Option<Route<ControllerActor>>>>,
}

impl Guarded {
    pub(super) fn start(disk: Arc<dyn Disk>, dir: &Path, entries_per_snapshot: u64) -> Self {
        let cores = Arc::new(Cores::start(1, false).unwrap());
        let supervisor = Supervisor::new(cores, RestartPolicy::default());
        let image: Arc<ArcSwap<MetadataImage>> = Arc::default();
        let context = context(disk, dir, entries_per_snapshot, &image);
        let handle = ControllerHandle::new(supervisor.fatal_error().clone());
        let current: Arc<Mutex<Option<Route<ControllerActor>>>> = Arc::default();
        let (directed, noted) = (handle.clone(), Arc::clone(&current));
        let child = Child::new("controller", 0, LastResort::StopBroker, move |_, exit_notice| {
            ControllerActor::new(context.clone(), exit_notice)
        });
        supervisor.start(child.publish(move |route: Route<ControllerActor>| {
            directed.direct_to(Some(route.addr.as_ref().clone().recipient()));
            *noted.lock() = Some(route);
        }));
        Self { started: Started { handle, image }, supervisor, current }
    }

    pub(super) fn addr(&self) -> Arc<Addr<ControllerActor>> {
        self.current.lock().as_ref().map(|route| Arc::clone(&route.addr)).unwrap()
    }

    pub(super) fn generation(&self) -> u64 {
        self.current.lock().as_ref().map(|route| route.generation.0).unwrap()
    }

    /// Stops it in order.
    pub(super) async fn stop(self) -> Arc<MetadataImage> {
        let image = self.started.stop().await;
        self.supervisor.close();
        self.supervisor.cores().stop().await;
        image
    }

    /// Ends it as a crash would.
    pub(super) async fn crash(self) {
        self.supervisor.close();
        self.supervisor.cores().stop().await;
    }
}

#[actix::test]
async fn a_controller_that_panics_is_rebuilt_from_its_log() {
    let dir = TempDir::new().unwrap();
    let guarded = Guarded::start(Arc::new(RealDisk), dir.path(), 10);
    let started = &guarded.started;
    started.register().await;
    for round in 0..3 {
        assert_eq!(started.create(&format!("t{round}"), 2).await, 0);
        tell(&guarded.addr(), PanicNow);
        let deadline = Instant::now() + Duration::from_secs(30);
        while started.handle.allocate_producer_ids().await.is_err() {
            assert!(Instant::now() < deadline, "the controller was not restarted");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert!(started.image.load().topic(&format!("t{round}")).is_some());
    }
    assert_eq!(guarded.stop().await.topic_count(), 3);
}
