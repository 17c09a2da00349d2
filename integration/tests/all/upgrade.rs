//! Upgrades clusters of the previous release node by node. `.ci/test --full upgrade` builds that
//! release.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use ottla_integration::cluster::free_ports;
use ottla_integration::raw::RawClient;
use ottla_integration::{OttlaCluster, binary, tools, wait_for};
use ottla_metadata::MetadataLevel;
use serde_json::json;

use crate::cluster::{LINES, assert_has, replicated, send};
use crate::cluster_faults::{command_output, wait_for_line};
use crate::cluster_status::{of_nodes, wait_for_status};
use crate::features::metadata_level;
use crate::offsets_topic::{commit_end_offsets, wait_for_committed_offset};

/// The topic that is written throughout.
const LOADED: &str = "loaded";
/// The topic that is reassigned while versions are mixed.
const MOVED: &str = "moved";
/// More metadata entries than a node writes between two snapshots.
const ENTRIES_PER_SNAPSHOT: u32 = 2_100;
const LIMIT: Duration = Duration::from_secs(60);

pub(crate) fn previous_release() -> PathBuf {
    std::env::var_os(binary::PREVIOUS).expect("OTTLA_PREVIOUS_BIN names a binary").into()
}

/// The level of a cluster that runs the previous release.
fn previous_level(bootstrap: &str) -> i16 {
    metadata_level(bootstrap).parse().expect("a level")
}

/// An idempotent producer that writes numbered records with acks=all until it is finished.
struct Load {
    stop: Sender<()>,
    writer: JoinHandle<u32>,
}

impl Load {
    fn start(bootstrap: &str) -> Self {
        let mut kcat = tools::kcat();
        // Without -E, kcat exits once every broker has been down, even at different times.
        kcat.args(["-b", bootstrap, "-P", "-E", "-t", LOADED, "-K", ":"]);
        kcat.args(["-X", "acks=all", "-X", "enable.idempotence=true"]).stdin(Stdio::piped());
        let (stop, stopped) = mpsc::channel();
        let writer = thread::spawn(move || {
            let mut kcat = kcat.spawn().expect("kcat runs");
            let mut input = kcat.stdin.take().expect("a pipe");
            let mut count = 0;
            while stopped.recv_timeout(Duration::from_millis(2)) == Err(RecvTimeoutError::Timeout) {
                writeln!(input, "{}:{count}", count % 7).expect("kcat reads");
                count += 1;
            }
            drop(input);
            assert!(kcat.wait().expect("kcat ends").success(), "a record was not acknowledged");
            count
        });
        Self { stop, writer }
    }

    /// Returns the number of records, once all are acknowledged.
    fn finish(self) -> u32 {
        drop(self.stop);
        self.writer.join().expect("the producer succeeds")
    }
}

/// Restarts a node with the binary `path`, or with the one under test.
fn replace_binary(cluster: &mut OttlaCluster, id: u64, path: Option<PathBuf>) {
    cluster.node(id).stop();
    cluster.node(id).set_binary(path);
    cluster.node(id).start_again();
    cluster.wait_for_isr(LOADED, 3);
}

/// Creates a topic, changes a setting and reassigns a partition to `replicas`, all through `node`.
fn make_changes(cluster: &mut OttlaCluster, node: u64, topic: &str, replicas: [u64; 2]) {
    let address = cluster.node(node).bootstrap();
    command_output(&format!("topics --create --topic {topic} --partitions 2"), &address);
    send(cluster, topic, 0, |_| {});
    let alter = format!("configs --alter --topic {topic} --add-config retention.ms=123456789");
    command_output(&alter, &address);

    let mut plan = tempfile::NamedTempFile::new().expect("a file");
    let partition = json!({"topic": MOVED, "partition": 0, "replicas": replicas});
    write!(plan, "{}", json!({"version": 1, "partitions": [partition]})).expect("written");
    let reassign =
        format!("reassign-partitions --reassignment-json-file {}", plan.path().display());
    command_output(&format!("{reassign} --execute"), &address);
    wait_for_line("is completed", || command_output(&format!("{reassign} --verify"), &address));
}

/// Writes metadata through `node` until it has a snapshot.
fn fill_metadata_log(cluster: &mut OttlaCluster, node: u64) {
    let mut client = RawClient::connect(cluster.node(node).port()).expect("a connection");
    for n in 0..ENTRIES_PER_SNAPSHOT {
        let value = (1_000_000_000 + n).to_string();
        wait_for("a config change", LIMIT, || {
            (client.set_topic_config(MOVED, "retention.ms", &value).ok()? == 0).then_some(())
        });
    }
    let dir = cluster.node(node).data_dir().join("__cluster_metadata-0");
    wait_for("a snapshot", LIMIT, || {
        let mut files = std::fs::read_dir(&dir).ok()?.flatten();
        files.find(|file| file.path().extension().is_some_and(|it| it == "checkpoint"))
    });
}

#[test]
#[ignore = "full: previous release"]
fn a_cluster_is_upgraded_node_by_node_under_load() {
    let options = replicated().set("offsets.topic.num.partitions", 3).binary(previous_release());
    let mut cluster = OttlaCluster::start(3, &options);
    let (bootstrap, first) = (cluster.bootstrap(), cluster.node(1).bootstrap());
    command_output(&format!("topics --create --topic {LOADED} --partitions 3"), &bootstrap);
    command_output(
        &format!("topics --create --topic {MOVED} --replica-assignment 1:2"),
        &bootstrap,
    );
    send(&mut cluster, MOVED, 0, |_| {});
    commit_end_offsets(MOVED, &bootstrap);
    let load = Load::start(&bootstrap);
    let (before, latest) = (previous_level(&first), MetadataLevel::LATEST.0);

    replace_binary(&mut cluster, 1, None);
    make_changes(&mut cluster, 1, "one-new", [2, 3]);
    make_changes(&mut cluster, 3, "two-old", [3, 1]);
    let status = wait_for_status(&bootstrap, |it| it["status"] == "healthy");
    assert_eq!(of_nodes(&status, "supportedLevel"), json!([latest, before, before]));
    if before < latest {
        let upgrade = format!("features upgrade --feature ottla.metadata.level={}", before + 1);
        let refused = command_output(&upgrade, &first);
        // The active controller decides, and may be of either release.
        let reasons = ["not supported by node 2, 3", "this node supports levels"];
        assert!(reasons.iter().any(|it| refused.contains(it)), "{refused}");
    }

    // Until the level rises a node can be rolled back, also to a snapshot with a shrunken ISR.
    cluster.node(3).kill();
    cluster.wait_for_isr(LOADED, 2);
    fill_metadata_log(&mut cluster, 1);
    cluster.node(3).start_again();
    cluster.wait_for_isr(LOADED, 3);
    replace_binary(&mut cluster, 1, Some(previous_release()));
    replace_binary(&mut cluster, 1, None);

    replace_binary(&mut cluster, 2, None);
    make_changes(&mut cluster, 2, "two-new", [1, 2]);
    make_changes(&mut cluster, 3, "one-old", [2, 3]);
    for id in 1..=3 {
        cluster.node(id).kill();
        cluster.wait_for_isr(LOADED, 2);
        cluster.node(id).start_again();
        cluster.wait_for_isr(LOADED, 3);
        wait_for_status(&bootstrap, |it| it["status"] == "healthy");
    }
    assert_eq!(metadata_level(&first), before.to_string());

    replace_binary(&mut cluster, 3, None);
    wait_for_status(&bootstrap, |it| it["status"] == "healthy" && it["metadataLevel"] == latest);
    let count = load.finish();
    assert_has(&cluster, LOADED, 0..count);
    assert_has(&cluster, MOVED, 0..LINES);
    wait_for_committed_offset(&bootstrap);
    for topic in ["one-new", "two-old", "two-new", "one-old"] {
        assert_has(&cluster, topic, 0..LINES);
        let settings = command_output(&format!("configs --describe --topic {topic}"), &bootstrap);
        assert!(settings.contains("retention.ms=123456789"), "{settings}");
    }

    if before == latest {
        replace_binary(&mut cluster, 3, Some(previous_release()));
        return assert_has(&cluster, LOADED, 0..count);
    }
    // At the new level the previous release refuses to start, and leaves the data usable.
    cluster.node(3).stop();
    let data = cluster.node(3).data_dir();
    let old = cluster.node(3).options().clone().data_dir(data).binary(previous_release());
    let dir = tempfile::tempdir().expect("a directory");
    assert!(!old.spawn(dir.path()).wait_for_exit(LIMIT).success());
    cluster.node(3).start_again();
    wait_for_status(&bootstrap, |it| it["status"] == "healthy");
}

#[test]
#[ignore = "full: previous release"]
fn a_node_that_fell_behind_gets_a_snapshot_from_the_other_release() {
    let options = replicated().binary(previous_release());
    let mut cluster = OttlaCluster::start(3, &options);
    let bootstrap = cluster.bootstrap();
    for topic in [LOADED, MOVED] {
        command_output(&format!("topics --create --topic {topic}"), &bootstrap);
    }
    let catch_up = |cluster: &mut OttlaCluster, topic: &str, binary| {
        cluster.node(3).stop();
        command_output(
            &format!("topics --create --topic {topic} --replica-assignment 1:2"),
            &bootstrap,
        );
        // The others purge their logs, so only a snapshot has that topic.
        (0..2).for_each(|_| fill_metadata_log(cluster, 1));
        cluster.node(3).set_binary(binary);
        cluster.node(3).start_again();
        cluster.wait_for_isr(LOADED, 3);
        let address = cluster.node(3).bootstrap();
        wait_for_line(topic, || command_output("topics --list", &address));
    };
    catch_up(&mut cluster, "from-old", None);
    replace_binary(&mut cluster, 3, Some(previous_release()));
    (1..=2).for_each(|id| replace_binary(&mut cluster, id, None));
    catch_up(&mut cluster, "from-new", Some(previous_release()));
}

#[test]
#[ignore = "full: previous release"]
fn a_controller_of_the_previous_release_holds_the_level_and_gets_no_replicas() {
    let options = replicated().binary(previous_release());
    let mut cluster = OttlaCluster::start_single(&options);
    let bootstrap = cluster.bootstrap();
    let dir = tempfile::tempdir().expect("a directory");
    let controller = cluster.node(1).options().clone().set("node.id", 9);
    let controller =
        controller.set("process.roles", "controller").set("listeners", "CONTROLLER://127.0.0.1:0");
    let _controller = controller.spawn(dir.path());
    let quorum = "metadata-quorum describe --status";
    wait_for_line(r#""CONTROLLER://127.0.0.1:"#, || {
        let text = command_output(quorum, &bootstrap);
        text.split_once(r#""id": 9"#).map(|(_, rest)| rest.to_owned()).unwrap_or_default()
    });

    let before = previous_level(&bootstrap);
    cluster.node(1).stop();
    cluster.node(1).set_binary(None);
    cluster.node(1).start_again();
    let status = wait_for_status(&bootstrap, |it| it["status"] == "healthy");
    assert_eq!(of_nodes(&status, "roles"), json!([["broker", "controller"], ["controller"]]));
    assert_eq!(status["metadataLevel"], before);
    let refused = command_output("topics --create --topic t --replica-assignment 1:9", &bootstrap);
    assert!(refused.contains("only a controller"), "{refused}");
}

/// The contents of all files below `dir`.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = std::fs::read_dir(dir).expect("a directory").flatten().map(|it| it.path());
    let contents = paths.flat_map(|path| match std::fs::read(&path) {
        Ok(bytes) => BTreeMap::from([(path, bytes)]),
        Err(_) => files(&path),
    });
    contents.collect()
}

#[test]
#[ignore = "full: previous release"]
fn a_cluster_below_the_floor_refuses_a_new_node_until_it_has_stopped_once() {
    let held = replicated().set("ottla.metadata.level.auto.upgrade", false);
    let mut cluster = OttlaCluster::start(3, &held.binary(previous_release()));
    let (bootstrap, below) = (cluster.bootstrap(), (MetadataLevel::FLOOR.0 - 1).to_string());
    let raise = format!("features upgrade --feature ottla.metadata.level={below}");
    wait_for_line("was upgraded", || command_output(&raise, &bootstrap));
    command_output(&format!("topics --create --topic {LOADED} --partitions 3"), &bootstrap);
    let load = Load::start(&bootstrap);

    cluster.node(1).stop();
    cluster.node(1).set_binary(None);
    let upgraded = cluster.node(1).options().clone();
    let listener = format!("PLAINTEXT://127.0.0.1:{}", free_ports(1)[0]);
    let added = upgraded.clone().set("node.id", 4).set("process.roles", "broker");
    let (dir, empty) = (tempfile::tempdir().expect("made"), tempfile::tempdir().expect("made"));
    for (options, data) in [
        (upgraded, cluster.node(1).data_dir()),
        (added.set("listeners", listener), empty.path().to_owned()),
    ] {
        let before = files(&data);
        let mut refused = options.data_dir(&data).spawn(dir.path());
        assert!(!refused.wait_for_exit(LIMIT).success());
        let said = refused.output();
        let last = said.lines().last().unwrap_or_default();
        assert!(last.contains("upgrade all nodes to 0.4.0") && last.contains("stop all"), "{said}");
        let after = files(&data);
        let changed =
            before.keys().chain(after.keys()).filter(|it| before.get(*it) != after.get(*it));
        assert_eq!(Vec::from_iter(changed), [] as [&PathBuf; 0]);
    }
    cluster.node(1).set_binary(Some(previous_release()));
    cluster.node(1).start_again();
    cluster.wait_for_isr(LOADED, 3);
    assert_eq!(metadata_level(&bootstrap), below);
    let count = load.finish();

    for id in 1..=3 {
        cluster.node(id).stop();
        cluster.node(id).set_binary(None);
    }
    cluster.start_again(&[1, 2, 3]);
    // The setting still holds every level above the floor.
    let floor = MetadataLevel::FLOOR.0;
    wait_for_status(&bootstrap, |it| it["status"] == "healthy" && it["metadataLevel"] == floor);
    assert_has(&cluster, LOADED, 0..count);
}
