//! Tests of a whole broker: its log directories follow the metadata, also across restarts.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest};
use kafka_protocol::protocol::StrBytes;
use ottla_config::Settings;
use ottla_log::storage::crash::{CrashDisk, Fault, Survival};
use ottla_log::storage::{Disk, DiskCall, DiskLayer, OpenMode, RealDisk};
use ottla_metadata::acl::{Acl, Operation, PatternType, Permission, ResourceKind};
use ottla_metadata::{
    DirectoryAssignment, MetadataRecord, PartitionRecord, ResourceAlteration, TopicRecord,
    read_incremental,
};
use ottla_runtime::{Child, LastResort, ReplyPort, tell};
use ottla_wire::base::{BrokerId, TopicPartition};
use tempfile::TempDir;
use tokio::time::Instant;
use uuid::Uuid;

use super::ReplicaManager;
use crate::broker::{Broker, StartError};
use crate::controller::{ApplyImage, BrokerRequest};
use crate::node::Node;
use crate::partition::testing::until;
use crate::replica::plan::Planner;

async fn start(dirs: &str) -> Broker {
    let pairs =
        [("log.dirs", dirs), ("listeners", "PLAINTEXT://127.0.0.1:0"), ("ottla.cores", "2")];
    let settings = Settings::with(pairs).unwrap();
    Broker::start(Arc::new(settings), Arc::new(RealDisk)).await.unwrap()
}

async fn create(node: &Node, name: &str, partitions: i32) {
    let topic = CreatableTopic::default()
        .with_name(StrBytes::from_string(name.to_owned()).into())
        .with_num_partitions(partitions)
        .with_replication_factor(-1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    let response = node.controller.create_topics(request).await.unwrap();
    assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
}

async fn delete(node: &Node, name: &str) {
    let names = vec![StrBytes::from_string(name.to_owned()).into()];
    let request = DeleteTopicsRequest::default().with_topic_names(names);
    let response = node.controller.delete_topics(request).await.unwrap();
    assert_eq!(response.responses[0].error_code, 0);
}

async fn alter(node: &Node, kind: i8, name: &str, key: &str, value: &str) {
    let alteration = read_incremental([(key, 0, Some(value))].into_iter());
    let resource = ResourceAlteration { kind, name: name.to_owned(), alteration };
    let answers = node.controller.alter_configs(vec![resource], false).await.unwrap();
    assert_eq!(answers, [Ok(())]);
}

fn dirs_of(path: &Path, topic: &str) -> Vec<String> {
    let names = std::fs::read_dir(path).unwrap().map(|e| e.unwrap().file_name());
    let mut names: Vec<String> = names.map(|n| n.to_string_lossy().into_owned()).collect();
    names.retain(|name| name.starts_with(topic));
    names.sort();
    names
}

#[actix::test]
async fn directories_are_created_and_deleted_with_their_topics() {
    let dir = TempDir::new().unwrap();
    let broker = start(dir.path().to_str().unwrap()).await;
    let node = Arc::clone(broker.node());
    create(&node, "t", 2).await;
    assert_eq!(dirs_of(dir.path(), "t"), ["t-0", "t-1"]);
    assert!(node.partitions.route(&TopicPartition::new("t", 1)).is_some());
    let first = node.image.load().topic("t").unwrap().id;

    delete(&node, "t").await;
    assert!(node.partitions.is_empty());
    let left = dirs_of(dir.path(), "t");
    assert!(left.iter().all(|name| name.ends_with("-delete")), "{left:?}");

    create(&node, "t", 1).await;
    assert_ne!(node.image.load().topic("t").unwrap().id, first);
    assert!(dirs_of(dir.path(), "t").contains(&"t-0".to_owned()));
    drop(node);
    broker.stop().await;

    let broker = start(dir.path().to_str().unwrap()).await;
    assert_eq!(broker.node().partitions.len(), 1);
    assert!(dirs_of(dir.path(), "t").contains(&"t-0".to_owned()));
    broker.stop().await;
}

#[actix::test]
async fn replicas_spread_over_directories_and_are_found_there_again() {
    let (a, b) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let dirs = format!("{},{}", a.path().display(), b.path().display());
    let broker = start(&dirs).await;
    create(broker.node(), "t", 10).await;
    let (in_a, in_b) = (dirs_of(a.path(), "t"), dirs_of(b.path(), "t"));
    assert_eq!((in_a.len(), in_b.len()), (5, 5));

    // The directory assignments reach the metadata asynchronously.
    let node = Arc::clone(broker.node());
    let known = || {
        let image = node.image.load();
        let topic = image.topic("t").unwrap();
        topic.partitions.iter().all(|p| node.storage.dir(p.directories[0]).is_some())
    };
    let deadline = Instant::now() + Duration::from_secs(30);
    while !known() {
        assert!(Instant::now() < deadline, "the directory assignments were not recorded");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    drop(node);
    broker.stop().await;

    let broker = start(&dirs).await;
    assert_eq!((dirs_of(a.path(), "t"), dirs_of(b.path(), "t")), (in_a, in_b));
    assert_eq!(broker.node().partitions.len(), 10);
    broker.stop().await;
}

#[actix::test]
async fn a_directory_that_another_process_has_recorded_is_corrected() {
    let dir = TempDir::new().unwrap();
    let broker = start(dir.path().to_str().unwrap()).await;
    let node = Arc::clone(broker.node());
    create(&node, "t", 1).await;
    let topic_id = node.image.load().topic("t").unwrap().id;
    let foreign = DirectoryAssignment { topic_id, partition: 0, directory: Uuid::from_u128(777) };
    node.controller.request(BrokerRequest::AssignDirectories(vec![foreign])).await;
    let recorded = || node.image.load().partition("t", 0).unwrap().directory_of(node.broker_id);
    let deadline = Instant::now() + Duration::from_secs(30);
    while node.storage.dir(recorded()).is_none() {
        assert!(Instant::now() < deadline, "the foreign directory stays in the metadata");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    drop(node);
    broker.stop().await;
}

#[actix::test]
async fn settings_take_effect_at_once_and_after_a_restart() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().to_str().unwrap();
    let broker = start(path).await;
    let node = Arc::clone(broker.node());
    create(&node, "t", 1).await;
    let spec = |node: &Node| node.partitions.spec(&TopicPartition::new("t", 0)).unwrap();
    assert_eq!(spec(&node).log.retention_ms, 604_800_000);
    alter(&node, 4, "", "log.retention.ms", "777777").await;
    assert_eq!(spec(&node).log.retention_ms, 777_777);
    alter(&node, 2, "t", "retention.ms", "5000").await;
    assert_eq!(spec(&node).log.retention_ms, 5_000);
    drop(node);
    broker.stop().await;

    let broker = start(path).await;
    assert_eq!(spec(broker.node()).log.retention_ms, 5_000);
    assert_eq!(broker.node().dynamic.load().log_retention_ms, 777_777);
    broker.stop().await;
}

#[actix::test]
async fn a_deleted_topics_directory_that_came_back_is_quarantined() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().to_str().unwrap();
    let broker = start(path).await;
    create(broker.node(), "t", 1).await;
    create(broker.node(), "ghost", 1).await;
    delete(broker.node(), "ghost").await;
    broker.stop().await;
    // A power loss undoes the rename.
    let deleted = dirs_of(dir.path(), "ghost").remove(0);
    std::fs::rename(dir.path().join(deleted), dir.path().join("ghost-0")).unwrap();
    std::fs::create_dir(dir.path().join("backup-2024")).unwrap();

    let broker = start(path).await;
    assert_eq!(broker.node().partitions.len(), 1);
    let ghosts = dirs_of(dir.path(), "ghost");
    assert!(ghosts.len() == 1 && ghosts[0].ends_with("-stray"), "{ghosts:?}");
    assert_eq!(
        dirs_of(dir.path(), "backup"),
        ["backup-2024"],
        "an unrelated directory is left alone"
    );
    broker.stop().await;
}

#[actix::test]
async fn a_log_is_durably_removed_before_its_name_is_used_in_another_directory() {
    let disk = CrashDisk::new();
    let broker = start_in("/a,/b", disk.clone(), "refuse").await.unwrap();
    let has = |disk: &CrashDisk, path: &str| disk.exists(Path::new(path)).unwrap();
    create(broker.node(), "first", 1).await;
    create(broker.node(), "t", 1).await;
    assert!(has(&disk, "/b/t-0"));
    disk.sync_dir(Path::new("/b")).unwrap();
    delete(broker.node(), "first").await;
    delete(broker.node(), "t").await;
    create(broker.node(), "t", 1).await;
    assert!(has(&disk, "/a/t-0"));
    assert!(!has(&disk.copy(Survival::Synced), "/b/t-0"));
    broker.stop().await;
}

async fn start_on(disk: CrashDisk, unknown: &str) -> Result<Broker, StartError> {
    start_in("/logs", disk, unknown).await
}

async fn start_in(
    dirs: &str,
    disk: impl Disk + 'static,
    unknown: &str,
) -> Result<Broker, StartError> {
    let pairs = [
        ("log.dirs", dirs),
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("ottla.cores", "1"),
        ("ottla.unknown.logs", unknown),
        // A node without an authorizer refuses a cluster that has ACLs.
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
    ];
    Broker::start(Arc::new(Settings::with(pairs).unwrap()), Arc::new(disk)).await
}

#[actix::test]
async fn power_may_go_at_any_call_while_topics_are_imported() {
    let disk = CrashDisk::new();
    let broker = start_on(disk.clone(), "refuse").await.unwrap();
    create(broker.node(), "t", 2).await;
    broker.stop().await;
    disk.remove_dir_all(Path::new("/logs/__cluster_metadata-0")).unwrap();
    // The files of a log without records are never synced, and the import needs them.
    disk.write_back();
    assert!(start_on(disk.clone(), "refuse").await.is_err());
    for call in (0..).step_by(7) {
        let first = disk.restart(Survival::Written);
        let end = first.calls() + call;
        first.fault_at(end, Fault::PowerLoss);
        if let Ok(broker) = start_on(first.clone(), "take-in").await {
            broker.discard().await;
        }
        let done = first.calls() <= end;
        let second = first.restart(Survival::Random(call));
        let broker = start_on(second, "take-in").await.unwrap();
        let image = broker.node().image.load_full();
        let partitions = image.topic("t").map(|topic| topic.partitions.len());
        assert_eq!(partitions, Some(2), "power loss at call {call}");
        broker.discard().await;
        if done {
            break;
        }
    }
}

#[actix::test]
async fn power_may_go_at_any_call_while_a_corrupt_metadata_log_is_imported() {
    let (disk, limit) = (CrashDisk::new(), Duration::from_secs(60));
    let broker = start_on(disk.clone(), "refuse").await.unwrap();
    let acl = Acl {
        kind: ResourceKind::Topic,
        name: "t".to_owned(),
        pattern: PatternType::Literal,
        principal: "User:a".to_owned(),
        host: "*".to_owned(),
        operation: Operation::All,
        permission: Permission::Deny,
    };
    broker.node().controller.create_acls(&[acl].into(), limit).await.unwrap();
    create(broker.node(), "t", 1).await;
    alter(broker.node(), 2, "t", "retention.ms", "77").await;
    broker.stop().await;
    // After a clean shutdown, not even the tail of the log may be invalid.
    let path = Path::new("/logs/__cluster_metadata-0/00000000000000000000.log");
    let (file, length) = (disk.open(path, OpenMode::Write).unwrap(), disk.stat(path).unwrap());
    file.write_at(&[std::io::IoSlice::new(&[0xff; 99])], length.unwrap().len).unwrap();
    assert!(start_on(disk.clone(), "refuse").await.is_err());
    for call in (0..).step_by(3) {
        let first = disk.restart(Survival::Written);
        let end = first.calls() + call;
        first.fault_at(end, Fault::PowerLoss);
        if let Ok(broker) = start_on(first.clone(), "take-in").await {
            broker.discard().await;
        }
        let done = first.calls() <= end;
        let second = first.restart(Survival::Random(call));
        let broker = start_on(second.clone(), "take-in").await.unwrap();
        let image = broker.node().image.load_full();
        let retention = image.topic_config("t").get("retention.ms").cloned();
        assert_eq!((image.acls().count(), retention.as_deref()), (1, Some("77")), "call {call}");
        assert!(!second.exists(Path::new("/logs/__cluster_metadata-0.import")).unwrap());
        broker.discard().await;
        if done {
            break;
        }
    }
}

#[actix::test]
async fn a_lost_directory_takes_its_partitions_offline_and_no_others() {
    let (a, b) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let dirs = format!("{},{}", a.path().display(), b.path().display());
    let broker = start(&dirs).await;
    let node = Arc::clone(broker.node());
    create(&node, "t", 4).await;
    let lost = node.storage.dirs()[1].id();
    let leaders = || {
        let image = node.image.load();
        let topic = image.topic("t").unwrap();
        topic.partitions.iter().map(|p| (p.directories[0], p.leader.0)).collect::<Vec<_>>()
    };
    let deadline = Instant::now() + Duration::from_secs(30);
    while leaders().iter().any(|(dir, _)| dir.is_nil()) {
        assert!(Instant::now() < deadline, "the directory assignments were not recorded");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let usable = vec![node.storage.dirs()[0].id()];
    node.controller.log_dirs_failed(node.broker_id, usable).await.unwrap();
    for (dir, leader) in leaders() {
        assert_eq!(leader, if dir == lost { -1 } else { 1 });
    }
    drop(node);
    broker.stop().await;

    // With all directories online again, every partition has a leader.
    let broker = start(&dirs).await;
    let image = broker.node().image.load_full();
    assert!(image.topic("t").unwrap().partitions.iter().all(|p| p.leader.0 == 1));
    broker.stop().await;
}

/// A disk that cannot create the logs of topic `t` in `/b`.
#[derive(Clone, Debug, Default)]
struct FailsInB {
    inner: CrashDisk,
    creates_directories: bool,
    /// Whether it cannot even tell what exists there.
    is_unreadable: bool,
    /// Whether the error is one that leaves the log directory online.
    is_transient: Arc<AtomicBool>,
}

impl DiskLayer for FailsInB {
    fn inner(&self) -> &dyn Disk {
        &self.inner
    }

    fn before(&self, call: DiskCall<'_>) -> std::io::Result<()> {
        let fails = match call {
            DiskCall::CreateDir(_) => !self.creates_directories,
            _ => self.is_unreadable || matches!(call, DiskCall::Open(..)),
        };
        if !fails || !call.path().to_string_lossy().starts_with("/b/t-") {
            Ok(())
        } else if self.is_transient.load(Ordering::Relaxed) {
            Err(std::io::ErrorKind::StorageFull.into())
        } else {
            Err(std::io::ErrorKind::ReadOnlyFilesystem.into())
        }
    }
}

#[actix::test]
async fn a_new_log_goes_to_another_directory_if_the_first_fails() {
    let disk = FailsInB::default();
    let broker = start_in("/a,/b", disk.clone(), "refuse").await.unwrap();
    let node = Arc::clone(broker.node());
    create(&node, "t", 4).await;
    let [working, failed] = node.storage.dirs() else { panic!("not two directories") };
    assert!(!failed.is_online());
    for index in 0..4 {
        assert!(disk.inner.exists(Path::new(&format!("/a/t-{index}"))).unwrap());
        let state = || node.image.load().partition("t", index).unwrap().clone();
        until(async || state().directory_of(node.broker_id) == working.id()).await;
        assert_eq!(state().leader, node.broker_id);
    }
    drop(node);
    broker.stop().await;
}

#[actix::test]
async fn a_new_log_avoids_a_directory_that_cannot_be_read() {
    let disk = FailsInB { is_unreadable: true, ..FailsInB::default() };
    let broker = start_in("/a,/b", disk.clone(), "refuse").await.unwrap();
    create(broker.node(), "t", 2).await;
    assert!(["/a/t-0", "/a/t-1"].iter().all(|log| disk.inner.exists(Path::new(log)).unwrap()));
    broker.stop().await;
}

#[actix::test]
async fn a_replica_that_stays_in_a_failed_directory_does_not_lead() {
    for fails_later in [false, true] {
        let is_transient = Arc::new(AtomicBool::new(fails_later));
        let disk = FailsInB { creates_directories: true, is_transient, ..FailsInB::default() };
        let broker = start_in("/a,/b", disk.clone(), "refuse").await.unwrap();
        let node = Arc::clone(broker.node());
        create(&node, "t", 2).await;
        disk.is_transient.store(false, Ordering::Relaxed);
        until(async || !node.image.load().partition("t", 1).unwrap().has_leader()).await;
        assert!(node.image.load().partition("t", 0).unwrap().has_leader());
        assert!(!disk.inner.exists(Path::new("/a/t-1")).unwrap(), "it would be in two directories");
        drop(node);
        broker.stop().await;
    }
}

#[derive(actix::Message)]
#[rtype(result = "()")]
struct PanicNow;

impl actix::Handler<PanicNow> for ReplicaManager {
    type Result = ();

    fn handle(&mut self, _: PanicNow, _: &mut actix::Context<Self>) {
        panic!("panic requested by the test");
    }
}

#[actix::test]
async fn a_restarted_manager_keeps_running_partitions() {
    let dir = TempDir::new().unwrap();
    let broker = start(dir.path().to_str().unwrap()).await;
    let node = Arc::clone(broker.node());
    create(&node, "t", 3).await;
    let ran = TopicPartition::new("t", 2);
    let before = node.partitions.generation(&ran);

    // A second manager stands in for the broker's own, whose address the test does not have.
    let starts = Arc::new(AtomicUsize::new(0));
    let (managed, counted) = (Arc::clone(&node), Arc::clone(&starts));
    let child = Child::new("manager", 0, LastResort::StopBroker, move |_, exit_notice| {
        counted.fetch_add(1, Ordering::Relaxed);
        ReplicaManager::new(managed.replica_handles(), exit_notice)
    });
    let manager = node.supervisor.start(child);
    tell(&manager, PanicNow);
    let deadline = Instant::now() + Duration::from_secs(30);
    while starts.load(Ordering::Relaxed) < 2 {
        assert!(Instant::now() < deadline, "the manager was not restarted");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    assert_eq!(node.partitions.generation(&ran), before, "running partitions are not restarted");
    create(&node, "u", 1).await;
    delete(&node, "t").await;
    assert_eq!(node.partitions.list(), [TopicPartition::new("u", 0)]);
    assert_eq!(dirs_of(dir.path(), "u"), ["u-0"]);
    broker.stop().await;
}

/// One delta may move a partition off a broker and then delete its topic. A partition that kept
/// running would serve a new topic of that name.
#[actix::test]
async fn a_deleted_topic_is_also_stopped_on_brokers_outside_its_last_replicas() {
    let dir = TempDir::new().unwrap();
    let broker = start(dir.path().to_str().unwrap()).await;
    create(broker.node(), "t", 1).await;
    let before = broker.node().image.load_full();
    let topic_id = before.topic("t").unwrap().id;
    let (image, delta) = before.apply(&[MetadataRecord::RemoveTopic { topic_id }]).unwrap();
    let settings = &broker.node().settings;
    let plan =
        Planner { broker: BrokerId(99), image: &image, settings, is_durable: true }.changes(&delta);
    assert_eq!(plan.delete, [TopicPartition::new("t", 0)]);
    broker.stop().await;
}

/// A snapshot is an image without a delta. It may hold a new topic under the name of a running one.
#[actix::test]
async fn a_snapshot_quarantines_the_logs_of_topics_that_it_lacks() {
    let dir = TempDir::new().unwrap();
    let broker = start(dir.path().to_str().unwrap()).await;
    let node = Arc::clone(broker.node());
    for name in ["gone", "kept", "reused"] {
        create(&node, name, 1).await;
    }
    std::fs::create_dir(dir.path().join("backup-2024")).unwrap();
    let before = node.image.load_full();
    let id = |name| before.topic(name).unwrap().id;
    let topic_id = ottla_runtime::new_id();
    let records = [
        MetadataRecord::RemoveTopic { topic_id: id("gone") },
        MetadataRecord::RemoveTopic { topic_id: id("reused") },
        MetadataRecord::Topic(TopicRecord { name: "reused".into(), topic_id }),
        MetadataRecord::Partition(PartitionRecord {
            directories: vec![uuid::Uuid::nil()],
            ..PartitionRecord::new(topic_id, 0, vec![node.broker_id])
        }),
    ];
    let snapshot = before.apply(&records).unwrap().0.at(before.offset().plus(9), before.epoch());

    let handles = node.replica_handles();
    let child = Child::new("manager", 0, LastResort::StopBroker, move |_, exit_notice| {
        ReplicaManager::new(handles.clone(), exit_notice)
    });
    let manager = node.supervisor.start(child);
    // The older image arrives late, and must change nothing.
    for image in [Arc::new(snapshot), before] {
        let (done, applied) = ReplyPort::oneshot();
        tell(&manager, ApplyImage { image, delta: None, done });
        assert!(applied.await.is_some());
    }
    let (gone, reused) = (dirs_of(dir.path(), "gone"), dirs_of(dir.path(), "reused"));
    assert!(gone.len() == 1 && gone[0].ends_with("-stray"), "{gone:?}");
    assert!(reused.len() == 2 && reused[1].ends_with("-stray"), "{reused:?}");
    assert_eq!(node.partitions.spec(&TopicPartition::new("reused", 0)).unwrap().topic_id, topic_id);
    assert_eq!(dirs_of(dir.path(), "kept"), ["kept-0"]);
    assert_eq!(dirs_of(dir.path(), "backup"), ["backup-2024"]);
    broker.stop().await;
}

#[actix::test]
async fn losing_the_last_log_directory_is_fatal() {
    let disk = CrashDisk::new();
    let pairs = [("log.dirs", "/logs"), ("listeners", "PLAINTEXT://127.0.0.1:0")];
    let settings = Arc::new(Settings::with(pairs).unwrap());
    let broker = Broker::start(settings, Arc::new(disk.clone())).await.unwrap();
    create(broker.node(), "t", 1).await;
    disk.fault_at(disk.calls(), Fault::Error);
    let topic = CreateTopicsRequest::default().with_topics(vec![
        CreatableTopic::default()
            .with_name(StrBytes::from_static_str("u").into())
            .with_num_partitions(1)
            .with_replication_factor(1),
    ]);
    // The outcome does not matter: the write takes the only directory offline.
    drop(broker.node().controller.create_topics(topic).await);
    broker.fatal_error().await;
    broker.stop().await;
}
