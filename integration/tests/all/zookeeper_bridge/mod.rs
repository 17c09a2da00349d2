//! Brokers with `zookeeper.connect`, against Ottla's ZooKeeper server. The tests write the znodes
//! that Kafka's old tools write.

mod ensemble;
mod latency;
mod migration;

use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use kafka_protocol::messages::{MetadataRequest, MetadataResponse};
use ottla_bridge::{Ensemble, Listeners, Op, Read, Session, Value, ZkError, find_brokers};
use ottla_client::Tcp;
use ottla_integration::raw::RawClient;
use ottla_integration::{OttlaOptions, OttlaProcess, ZooKeeperProcess, binary, wait_for};

/// Some waits include the expiry of a killed broker's session, or the start of an ensemble.
const LIMIT: Duration = Duration::from_secs(120);
/// The session timeout of the test's own connections to ZooKeeper.
const SESSION: Duration = Duration::from_secs(30);
const THREE: &str = r#"{"version":1,"partitions":{"0":[0,1,2]}}"#;

/// A tree under a chroot.
struct Tree(String);

impl Tree {
    fn of(server: &ZooKeeperProcess) -> Self {
        Self(format!("{}/apps/kafka", server.address()))
    }

    fn broker(&self, id: i32) -> OttlaOptions {
        let options = OttlaOptions::default().set("broker.id", id).set("ottla.cores", 1);
        options.set("zookeeper.connect", &self.0)
    }

    /// Starts brokers 0, 1 and 2 at once.
    fn three_brokers(&self) -> [OttlaProcess; 3] {
        let starting = [0, 1, 2].map(|id| self.broker(id)).map(|it| thread::spawn(|| it.start()));
        let brokers = starting.map(|it| it.join().expect("the broker starts"));
        await_voters(&brokers[0], 3);
        brokers
    }

    /// Repeats `work` in a new session while ZooKeeper is unreachable, as during an election.
    fn with_session<T>(
        &self,
        work: impl AsyncFn(&Session) -> Result<T, ZkError>,
    ) -> Result<T, ZkError> {
        let attempt = async || {
            let session = Ensemble::new(&self.0, SESSION, Arc::new(Tcp)).connect().await?;
            let result = work(&session).await;
            session.close().await;
            result
        };
        wait_for("a response from ZooKeeper", LIMIT, || {
            let result = actix::System::new().block_on(attempt());
            (!matches!(result, Err(ZkError::Unreachable))).then_some(result)
        })
    }

    fn get(&self, path: &str) -> Option<String> {
        let read = Read::Data(path.to_owned());
        match self.with_session(async |it| it.read(&read, false).await).expect("a response") {
            Value::Data(znode) => String::from_utf8(znode.data).ok(),
            _ => None,
        }
    }

    fn put(&self, path: &str, data: &str) {
        let read = Read::Data(path.to_owned());
        // Each attempt reads again, because a creation without a response may have been applied.
        let written = self.with_session(async |it| {
            let op = match it.read(&read, false).await? {
                Value::Data(_) => {
                    Op::Set { path: path.to_owned(), data: data.to_owned(), version: -1 }
                }
                _ => Op::create(path, data),
            };
            it.write(std::slice::from_ref(&op)).await
        });
        written.expect("the write succeeds");
    }

    #[track_caller]
    fn await_data(&self, path: &str, part: &str) {
        wait_for(&format!("{part} in {path}"), LIMIT, || self.get(path)?.find(part));
    }

    #[track_caller]
    fn await_removal(&self, path: &str) {
        wait_for(&format!("the removal of {path}"), LIMIT, || {
            self.get(path).is_none().then_some(())
        });
    }

    fn brokers(&self) -> Vec<String> {
        actix::System::new()
            .block_on(find_brokers(&self.0, Listeners::Plaintext, SESSION))
            .expect("a response")
    }

    fn controller(&self) -> usize {
        let data = wait_for("a controller", LIMIT, || self.get("/controller"));
        let fields: serde_json::Value = serde_json::from_str(&data).expect("JSON");
        fields["brokerid"].as_u64().and_then(|id| id.try_into().ok()).expect("an id")
    }
}

/// Runs a tool against `broker`, and returns its output if it succeeds.
fn run(broker: &OttlaProcess, tool: &str, words: &str) -> Option<String> {
    let mut command = Command::new(binary::ottla());
    command.args([tool, "--bootstrap-server", &broker.bootstrap()]).args(words.split(' '));
    let output = command.output().expect("the tool runs");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

#[track_caller]
fn await_output(broker: &OttlaProcess, tool: &str, words: &str, part: &str) {
    wait_for(&format!("{part} from {tool} {words}"), LIMIT, || {
        run(broker, tool, words)?.find(part)
    });
}

#[track_caller]
fn await_voters(broker: &OttlaProcess, count: usize) {
    wait_for("the voters", LIMIT, || {
        let table = run(broker, "metadata-quorum", "describe --replication")?;
        let voters = table.lines().filter(|it| it.contains("Follower") || it.contains("Leader"));
        (voters.count() == count).then_some(())
    });
}

fn metadata(broker: &OttlaProcess) -> Option<MetadataResponse> {
    let request = MetadataRequest::default().with_topics(Some(Vec::new()));
    RawClient::connect(broker.port()).ok()?.call(1, &request).ok()
}

/// Waits until `live` lists only two brokers, so that it sends no tool to the dead one.
#[track_caller]
fn await_fencing(live: &OttlaProcess) {
    wait_for("the fencing", LIMIT, || (metadata(live)?.brokers.len() == 2).then_some(()));
}

#[track_caller]
fn await_same_controller(tree: &Tree, broker: &OttlaProcess) {
    wait_for("the holder of /controller in a Metadata response", LIMIT, || {
        let response = metadata(broker)?;
        (usize::try_from(response.controller_id.0) == Ok(tree.controller())).then_some(())
    });
}

#[test]
#[ignore = "gate"]
fn brokers_form_one_cluster_and_execute_what_tools_write() {
    let server = ZooKeeperProcess::start();
    let tree = Tree::of(&server);
    let brokers = tree.three_brokers();
    brokers.iter().for_each(|broker| await_same_controller(&tree, broker));
    tree.put("/config/topics/t", r#"{"version":1,"config":{"retention.ms":"777777"}}"#);
    tree.put("/brokers/topics/t", THREE);
    tree.await_data("/brokers/topics/t/partitions/0/state", r#""isr":[0,1,2]"#);
    await_output(&brokers[2], "topics", "--describe --topic t", "retention.ms=777777");

    let mut fourth = tree.broker(3).start();
    let all: Vec<_> = brokers.iter().chain([&fourth]).map(OttlaProcess::bootstrap).collect();
    for (id, address) in all.iter().enumerate() {
        tree.await_data(&format!("/brokers/ids/{id}"), address);
    }
    assert_eq!(tree.brokers(), all);
    let moved = r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[3,0,1]}]}"#;
    tree.put("/admin/reassign_partitions", moved);
    tree.await_removal("/admin/reassign_partitions");
    assert_eq!(tree.get("/brokers/topics/t"), Some(THREE.replace("0,1,2", "3,0,1")));
    tree.put("/admin/preferred_replica_election", moved);
    tree.await_data("/brokers/topics/t/partitions/0/state", r#""leader":3"#);

    tree.put("/brokers/topics/t", r#"{"version":1,"partitions":{"0":[3,0,1],"1":[1,2,3]}}"#);
    await_output(&fourth, "topics", "--describe --topic t", "PartitionCount: 2");
    run(&fourth, "configs", "--alter --topic t --add-config retention.ms=888888").expect("altered");
    tree.await_data("/config/topics/t", "888888");
    tree.put("/config/topics/t", "{not json");
    tree.await_data("/config/topics/t", "888888");
    tree.put("/admin/delete_topics/t", "");
    tree.await_removal("/admin/delete_topics/t");
    assert_eq!((tree.get("/brokers/topics/t"), tree.get("/config/topics/t")), (None, None));
    fourth.stop();
    assert_eq!(tree.brokers().len(), 3);
}

#[test]
#[ignore = "gate"]
fn failover_works_without_zookeeper_and_the_bridge_moves() {
    let mut server = ZooKeeperProcess::start();
    let tree = Tree::of(&server);
    let mut brokers = tree.three_brokers();
    let dead = tree.controller();
    let live = (dead + 1) % 3;
    tree.put("/brokers/topics/t", THREE);
    brokers[dead].kill();
    server.kill();
    await_fencing(&brokers[live]);
    let create = "--create --if-not-exists --topic u --replication-factor 2";
    wait_for("a topic without ZooKeeper", LIMIT, || run(&brokers[live], "topics", create));
    server.start_again();
    tree.await_data("/brokers/topics/u", "partitions");
    tree.await_removal(&format!("/brokers/ids/{dead}"));
    assert_ne!(tree.controller(), dead);
    await_same_controller(&tree, &brokers[live]);
    await_output(&brokers[live], "topics", "--list", "t\nu\n");

    // The voters remember each other, so the whole cluster restarts without ZooKeeper.
    server.kill();
    brokers.iter_mut().for_each(OttlaProcess::kill);
    thread::scope(|scope| {
        for broker in &mut brokers {
            scope.spawn(|| broker.start_again());
        }
    });
    await_output(&brokers[dead], "topics", "--list", "t\nu\n");
}

#[test]
#[ignore = "gate"]
fn data_that_ran_alone_keeps_serving_and_is_never_merged() {
    let server = ZooKeeperProcess::start();
    let (tree, dir) = (Tree::of(&server), tempfile::tempdir().expect("a directory"));
    let options = |id: i32| tree.broker(id).data_dir(dir.path().join(id.to_string()));
    for (id, topic) in [(0, "a"), (1, "b")] {
        let mut alone = options(id).set("zookeeper.connect", "").start();
        run(&alone, "topics", &format!("--create --topic {topic}")).expect("created");
        alone.stop();
    }
    let mut first = options(0).start();
    tree.await_data("/brokers/topics/a", "[0]");
    let mut second = options(1).start();
    wait_for("a warning", LIMIT, || second.log().find("belong to the Ottla cluster"));
    assert_eq!(run(&second, "topics", "--list").as_deref(), Some("b\n"));
    assert_eq!((tree.brokers(), tree.get("/brokers/topics/b")), (vec![first.bootstrap()], None));

    // The warning advises another chroot.
    let other = Tree(format!("{}/other", server.address()));
    second.stop();
    let second = options(1).set("zookeeper.connect", &other.0).start();
    other.await_data("/brokers/ids/1", &second.bootstrap());
    other.await_data("/brokers/topics/b", "[1]");

    // An empty broker waits for the owner of the tree, even with that broker's id.
    first.stop();
    let empty = tempfile::tempdir().expect("a directory");
    let waiting = tree.broker(0).spawn(empty.path());
    wait_for("a reason", LIMIT, || waiting.output().find("waiting for a broker of the cluster"));
    assert!(waiting.output().contains("add an unused chroot"), "{}", waiting.output());
    drop(waiting);
    let unused = Tree(format!("{}/unused", server.address()));
    let founder = unused.broker(0).data_dir(empty.path().join("data")).start();
    unused.await_data("/brokers/ids/0", &founder.bootstrap());
    let without = options(0).set("zookeeper.connect", "").start();
    assert_eq!(run(&without, "topics", "--list").as_deref(), Some("a\n"));
}

#[test]
fn an_empty_broker_waits_then_starts_alone_and_attaches_later() {
    let mut server = ZooKeeperProcess::start();
    let tree = Tree::of(&server);
    server.kill();
    let broker = tree.broker(0).set("zookeeper.connection.timeout.ms", 1_000).start();
    let log = broker.log();
    assert!(log.contains("waiting for ZooKeeper at") && log.contains("starting alone"), "{log}");
    run(&broker, "topics", "--create --topic t").expect("created");
    server.start_again();
    tree.await_data("/brokers/topics/t/partitions/0/state", r#""leader":0"#);
    tree.await_data("/brokers/ids/0", &broker.bootstrap());
    assert_eq!(tree.brokers(), [broker.bootstrap()]);
}
