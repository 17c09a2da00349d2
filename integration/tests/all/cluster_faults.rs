//! Operator mistakes and failures in a cluster: none loses a record, and a log line explains each.

use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::ReplicaState;
use kafka_protocol::messages::{EnvelopeRequest, FetchRequest, UnregisterBrokerRequest};
use ottla_integration::raw::{RawClient, batch};
use ottla_integration::{OttlaCluster, OttlaOptions, binary, poll_until, tools, wait_for};
use rustix::process::Signal;

use crate::cluster::{LINES, assert_has, ottla, replicated, send, short_sessions, stall_tolerant};
use crate::operations::wait_until_fenced;

pub(crate) const TOPIC: &str = "kept";
const LIMIT: Duration = Duration::from_secs(60);
const ANY_PORT: &str = "PLAINTEXT://127.0.0.1:0";
const VOTERS: &str = "controller.quorum.voters";

/// Starts three brokers that all replicate a topic with some records.
pub(crate) fn cluster_with_records(options: &OttlaOptions) -> OttlaCluster {
    let mut cluster = OttlaCluster::start(3, options);
    send(&mut cluster, TOPIC, 0, |_| {});
    cluster.wait_for_isr(TOPIC, 3);
    cluster
}

#[track_caller]
fn assert_still_serves(cluster: &mut OttlaCluster) {
    send(cluster, TOPIC, LINES, |_| {});
    assert_has(cluster, TOPIC, 0..2 * LINES);
}

#[track_caller]
pub(crate) fn wait_for_line(text: &str, mut log: impl FnMut() -> String) {
    assert!(poll_until(LIMIT, || log().find(text)).is_some(), "no {text:?} in:\n{}", log());
}

/// Runs an `ottla` command and returns its stdout and stderr, whatever the exit code.
pub(crate) fn command_output(words: &str, bootstrap: &str) -> String {
    let mut command = Command::new(binary::ottla());
    command.args(words.split(' ')).args(["--bootstrap-server", bootstrap]);
    let output = command.output().expect("it runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// Whether `doctor` has found nothing, but perhaps that this machine's disk is nearly full.
pub(crate) fn is_healthy(report: &str) -> bool {
    let is_nearly_full = report.contains("disk nearly full");
    report.ends_with(if is_nearly_full { "0 errors, 1 warning\n" } else { "nothing wrong\n" })
}

pub(crate) fn cluster_id(data: &Path) -> String {
    let meta = std::fs::read_to_string(data.join("meta.properties")).expect("a data directory");
    meta.lines().find_map(|line| line.strip_prefix("cluster.id=")).expect("an id").to_owned()
}

#[test]
#[ignore = "gate"]
fn a_second_node_with_one_id_is_refused() {
    let mut cluster = cluster_with_records(&replicated());
    let dir = tempfile::tempdir().expect("a directory");
    let elsewhere = "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0";
    let mut twin = cluster.node(2).options().clone().set("listeners", elsewhere).spawn(dir.path());
    assert!(!twin.wait_for_exit(LIMIT).success());
    wait_for_line("another node with this id is running", || twin.output());
    assert_still_serves(&mut cluster);
    cluster.wait_for_isr(TOPIC, 3);
}

/// A paused broker whose node id a new process has taken must have its fetches rejected, and must
/// exit when it resumes. Otherwise leaders would count the old process's fetches as progress of its
/// replacement.
#[test]
#[ignore = "gate"]
fn a_paused_node_with_a_reused_id_is_fenced_and_exits() {
    let mut cluster = cluster_with_records(&replicated());
    cluster.join(&replicated(), false);
    let bootstrap = cluster.node(1).bootstrap();
    let create = ["topics", "--create", "--topic", "all", "--replica-assignment", "1:2:3:4"];
    ottla(&[&create[..], &["--bootstrap-server", &bootstrap]].concat());
    cluster.node(4).signal(Signal::STOP);
    wait_for_line("brokers down: 4", || command_output("top --once", &bootstrap));
    let mut second = cluster.node(4).options().clone().set("listeners", ANY_PORT).start();

    let stale = ReplicaState::default().with_replica_id(4.into()).with_replica_epoch(0);
    let mut client = RawClient::connect(cluster.node(1).port()).expect("it listens");
    let answer = client.call(15, &FetchRequest::default().with_replica_state(stale));
    assert_eq!(answer.expect("an answer").error_code, ResponseError::StaleBrokerEpoch.code());

    cluster.node(4).signal(Signal::CONT);
    wait_for("the end of the first", LIMIT, || (!cluster.node(4).is_alive()).then_some(()));
    wait_for_line("another node has registered with this id and replaced", || {
        cluster.node(4).log()
    });
    send(&mut cluster, "all", 0, |_| {});
    cluster.wait_for_isr("all", 4);
    assert!(second.is_alive(), "{}", second.log());
    ottla(&["replica-verification", "--once", "--bootstrap-server", &bootstrap]);
}

/// Records in its response would lie beyond the bound by which elections skip a fenced replica.
#[test]
fn a_fetch_is_rejected_if_its_follower_is_fenced_while_it_waits() {
    let mut cluster = OttlaCluster::start(3, &stall_tolerant(replicated()));
    let mut probe = RawClient::connect(cluster.node(1).port()).expect("it listens");
    let mut client = RawClient::connect(cluster.node(1).port()).expect("it listens");
    let fetch = |epoch: i64| {
        let state = ReplicaState::default().with_replica_id(3.into()).with_replica_epoch(epoch);
        FetchRequest::default().with_replica_state(state)
    };
    let mut is_accepted =
        |epoch: i64| probe.call(15, &fetch(epoch)).expect("a response").error_code == 0;
    wait_for("the follower's registration", LIMIT, || (!is_accepted(0)).then_some(()));
    let epoch = (1..1_000).find(|epoch| is_accepted(*epoch)).expect("the broker epoch");

    client.send(15, &fetch(epoch).with_max_wait_ms(i32::MAX)).expect("it is sent");
    cluster.node(3).kill();
    wait_for("the end of its epoch", LIMIT, || (!is_accepted(epoch)).then_some(()));
    // This ends the wait, as new records would.
    client.shut_down_writes().expect("the connection is open");
    let (_, response) = client.receive::<FetchRequest>(15).expect("a response");
    assert_eq!(response.error_code, ResponseError::StaleBrokerEpoch.code());
}

#[test]
#[ignore = "gate"]
fn new_voters_that_wait_for_a_single_broker_join_its_cluster() {
    // This cluster is started and killed only to obtain the settings for three nodes.
    let options = OttlaOptions::default().env("KAFKA_MIN_INSYNC_REPLICAS", 2);
    let mut cluster = OttlaCluster::start(3, &options);
    (1..=3).for_each(|id| cluster.node(id).kill());
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let mut single = OttlaOptions::default().data_dir(dirs[0].path().join("data")).start();
    let mut client = RawClient::connect(single.port()).expect("it listens");
    assert_eq!(client.create_topic(TOPIC, 1).expect("an answer"), 0);
    single.stop();

    let mut spawn = |id: u64| cluster.node(id).options().spawn(dirs[id as usize - 1].path());
    let new = [spawn(2), spawn(3)];
    new.iter().for_each(|node| wait_for_line("waiting for all quorum voters", || node.output()));
    let _first = spawn(1);
    new.iter().for_each(|node| wait_for_line(" serves ", || node.output()));
    let ids = dirs.each_ref().map(|dir| cluster_id(&dir.path().join("data")));
    assert!(ids.iter().all(|id| *id == ids[0]), "{ids:?}");
    let third = cluster.node(3).bootstrap();
    assert_eq!(command_output("topics", &third), format!("{TOPIC}\n"));

    // The value in the environment applies, although the single broker started without it.
    let given = "min.insync.replicas=2";
    wait_for_line(given, || command_output("topics --describe", &third));
    // A dynamic value takes precedence, which must be reported.
    let alter = "configs --alter --broker-defaults";
    command_output(&format!("{alter} --add-config min.insync.replicas=1"), &third);
    wait_for_line(&format!("{given} has no effect"), || command_output("doctor", &third));
    command_output(&format!("{alter} --delete-config min.insync.replicas"), &third);
    wait_for("the cure", LIMIT, || {
        (!command_output("doctor", &third).contains("has no effect")).then_some(())
    });
}

#[test]
fn waiting_voters_adopt_a_cluster_id_set_later() {
    const ID: &str = "MkU3OEVBNTcwNTJENDM2Qk";
    // This cluster is started and killed only to obtain the settings for two nodes.
    let mut cluster = OttlaCluster::start(2, &OttlaOptions::default());
    (1..=2).for_each(|id| cluster.node(id).kill());
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let [first, second] = [1, 2].map(|id| cluster.node(id).options().clone());
    let first = first.env("CLUSTER_ID", ID).spawn(dirs[0].path());
    let without = second.spawn(dirs[1].path());
    wait_for_line("CLUSTER_ID set on all or none", || without.output());
    drop(without);
    let _second = second.env("CLUSTER_ID", ID).spawn(dirs[1].path());
    wait_for_line(" serves ", || first.output());
    assert_eq!(cluster_id(&dirs[1].path().join("data")), ID);
}

#[test]
fn a_node_that_remains_a_separate_cluster_logs_it() {
    let mut cluster = OttlaCluster::start_single(&OttlaOptions::default());
    let mut single = OttlaOptions::default().set("node.id", 7).start();
    single.stop();
    let options = cluster.node(1).options().clone().set("node.id", 7).data_dir(single.data_dir());
    let apart = options.set("listeners", format!("{ANY_PORT},CONTROLLER://127.0.0.1:0")).start();
    wait_for_line("belongs to another cluster, which this node will not join", || apart.log());
}

/// Node 1's settings name no other node, so after losing its disk it cannot find its old cluster
/// and bootstraps a new one. It must log that the old cluster still treats it as a member.
#[test]
fn a_wiped_first_node_is_warned_by_its_former_cluster() {
    let mut cluster = OttlaCluster::start_single(&OttlaOptions::default());
    cluster.join(&OttlaOptions::default(), false);
    cluster.node(1).kill();
    std::fs::remove_dir_all(cluster.node(1).data_dir()).expect("its data");
    cluster.node(1).start_again();
    wait_for_line("another cluster that treats this node as a member", || cluster.node(1).log());
}

#[test]
fn unregistering_the_only_replica_warns() {
    let mut cluster = OttlaCluster::start_single(&OttlaOptions::default());
    cluster.join(&OttlaOptions::default(), false);
    let bootstrap = cluster.node(1).bootstrap();
    command_output("topics --create --topic only --replica-assignment 2", &bootstrap);
    cluster.node(2).kill();
    wait_for_line("it has no leader", || command_output("doctor", &bootstrap));
    let forgotten = command_output("cluster unregister --id 2 --force", &bootstrap);
    assert!(
        forgotten.contains("the only complete replica of 1 offline partition, such as only-0"),
        "{forgotten}"
    );
}

#[test]
#[ignore = "gate"]
fn balance_reports_a_broker_that_it_cannot_replace() {
    let mut cluster = cluster_with_records(&replicated());
    let bootstrap = cluster.node(1).bootstrap();
    cluster.node(3).stop();
    wait_until_fenced(&bootstrap);
    command_output("cluster unregister --id 3", &bootstrap);
    wait_for_line("an unregistered broker in 1 partition", || {
        command_output("cluster balance", &bootstrap)
    });
}

#[test]
#[ignore = "gate"]
fn no_voter_is_removed_if_the_rest_would_have_no_majority() {
    let mut cluster = cluster_with_records(&replicated());
    let bootstrap = cluster.node(1).bootstrap();
    cluster.node(3).kill();
    wait_for_line("controller 3: is a quorum voter", || command_output("doctor", &bootstrap));
    let remove =
        |id: u8| command_output(&format!("metadata-quorum remove-controller -i {id}"), &bootstrap);
    let refused = remove(2);
    assert!(refused.contains("2 voters would have no majority (down: 3)"), "{refused}");
    assert!(remove(3).starts_with("Removed"));
    assert_still_serves(&mut cluster);
}

#[test]
#[ignore = "gate"]
fn a_node_of_another_cluster_is_rejected() {
    let mut other = OttlaCluster::start(3, &replicated());
    (1..=3).for_each(|id| other.node(id).kill());
    let mut cluster = cluster_with_records(&replicated());
    cluster.node(3).kill();
    let dir = tempfile::tempdir().expect("a directory");
    let options = cluster.node(3).options().clone().data_dir(other.node(3).data_dir());
    let stranger = options.spawn(dir.path());
    wait_for_line("belongs to another cluster", || stranger.output());
    wait_for_line("another cluster", || cluster.node(1).log() + &cluster.node(2).log());
    cluster.wait_for_isr(TOPIC, 2);
    assert_still_serves(&mut cluster);
}

/// The set of voters comes from the metadata log, not from the settings. So a node whose
/// `controller.quorum.voters` lists only itself must not bootstrap its own cluster.
#[test]
#[ignore = "gate"]
fn a_voter_list_that_differs_splits_nothing() {
    let mut cluster = cluster_with_records(&replicated());
    cluster.node(3).stop();
    let data = cluster.node(3).data_dir();
    let options = cluster.node(3).options().clone().data_dir(data);
    let own = options.get(VOTERS).and_then(|all| all.rsplit(',').next()).expect("a voter");
    let mistaken = options.clone().set(VOTERS, own).start();
    wait_for_line("controller.quorum.voters differs", || mistaken.log());
    assert_still_serves(&mut cluster);
    cluster.wait_for_isr(TOPIC, 3);
}

#[test]
#[ignore = "gate"]
fn a_voter_with_a_locally_changed_address_blocks_no_other() {
    // The others wait this long for the log of the broker that crashed with them.
    let mut cluster = cluster_with_records(&replicated().set("replica.lag.time.max.ms", 5_000));
    (1..=3).for_each(|id| cluster.node(id).kill());
    // Change the ports of voter 1, because it is the first to stand for election.
    let (data, dir) = (cluster.node(1).data_dir(), tempfile::tempdir().expect("a directory"));
    let options = cluster.node(1).options().clone().data_dir(data);
    let elsewhere = options.set("listeners", format!("{ANY_PORT},CONTROLLER://127.0.0.1:0"));
    let moved = elsewhere.spawn(dir.path());
    cluster.start_again(&[2, 3]);
    wait_for_line("cannot reach a controller voter=1@", || {
        cluster.node(2).log() + &cluster.node(3).log()
    });
    assert_still_serves(&mut cluster);
    wait_for_line("the active controller cannot connect to this voter", || moved.output());
    cluster.wait_for_isr(TOPIC, 3);
}

/// While node 3 is down, the leader deletes all records that node 3 has, and the metadata that node
/// 3 lacks is compacted into a snapshot.
#[test]
#[ignore = "gate"]
fn a_node_that_was_away_for_long_catches_up() {
    let mut cluster = cluster_with_records(&replicated());
    cluster.node(3).stop();
    assert_still_serves(&mut cluster);
    let (bootstrap, end) = (cluster.node(1).bootstrap(), (2 * LINES).to_string());
    ottla(&["trim", TOPIC, "--offset", &end, "--yes", "--bootstrap-server", &bootstrap]);
    let mut client = RawClient::connect(cluster.node(1).port()).expect("it listens");
    for change in 0..2_200 {
        let value = (1_000_000_000 + change).to_string();
        assert_eq!(client.set_topic_config(TOPIC, "retention.ms", &value).expect("an answer"), 0);
    }
    send(&mut cluster, TOPIC, 2 * LINES, |_| {});
    cluster.node(3).start_again();
    cluster.wait_for_isr(TOPIC, 3);
    wait_for_line("truncated the log: its end is outside the leader's log", || {
        cluster.node(3).log()
    });
    ottla(&["replica-verification", "--once", "--bootstrap-server", &bootstrap]);
    assert_has(&cluster, TOPIC, 2 * LINES..3 * LINES);
}

#[test]
#[ignore = "gate"]
fn garbage_and_huge_frames_from_peers_block_nothing() {
    let mut cluster = cluster_with_records(&replicated());
    let voters = cluster.node(1).options().get(VOTERS).expect("voters").to_owned();
    let id = cluster_id(&cluster.node(1).data_dir());
    let mut open = Vec::new();
    for port in voters.split(',').filter_map(|voter| voter.rsplit(':').next()?.parse().ok()) {
        let mut peer = RawClient::connect(port).expect("it listens");
        let nonsense = EnvelopeRequest::default()
            .with_request_principal(Some(id.clone().into()))
            .with_request_data(vec![0xff; 100].into());
        assert_ne!(peer.call(0, &nonsense).expect("an answer").error_code, 0);
        peer.send_frame(&[0xff; 100]).expect("sent");
        assert!(peer.receive_frame().is_err(), "the connection is closed");
        for _ in 0..8 {
            let mut peer = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
            let begun = [&(99_u32 << 20).to_be_bytes()[..], &[0, 58, 0, 0], &[0; 1_000]].concat();
            peer.write_all(&begun).expect("sent");
            open.push(peer);
        }
    }
    wait_for_line("connection closed", || cluster.node(1).log());
    // Kill a leader to check that the quorum can still commit.
    let leader = cluster.partitions(TOPIC)[0].0;
    cluster.node(leader).kill();
    assert_still_serves(&mut cluster);
}

/// Pauses the partition leader until another is elected, and returns the paused broker's id.
fn pause_leader(cluster: &mut OttlaCluster) -> u64 {
    let leader = cluster.partitions(TOPIC)[0].0;
    cluster.node(leader).signal(Signal::STOP);
    let another = || cluster.partitions(TOPIC).into_iter().find(|it| ![0, leader].contains(&it.0));
    wait_for("another leader", LIMIT, another);
    leader
}

#[test]
#[ignore = "gate"]
fn a_paused_leader_that_wakes_acknowledges_nothing() {
    let mut cluster = cluster_with_records(&short_sessions(replicated()));
    let paused = pause_leader(&mut cluster);
    let mut client = RawClient::connect(cluster.node(paused).port()).expect("the kernel listens");
    client.send_batch(TOPIC, 0, -1, batch(None, &[Bytes::from("late")])).expect("sent");
    send(&mut cluster, TOPIC, LINES, |cluster| cluster.node(paused).signal(Signal::CONT));
    assert_ne!(client.produced().expect("an answer").error, 0);
    wait_for_line("was fenced although it is running", || cluster.node(paused).log());
    cluster.wait_for_isr(TOPIC, 3);
    assert_has(&cluster, TOPIC, 0..2 * LINES);
    ottla(&["replica-verification", "--once", "--bootstrap-server", &cluster.bootstrap()]);
}

#[test]
#[ignore = "gate"]
fn a_silent_broker_keeps_its_partitions_for_the_session_that_was_set() {
    let mut cluster = cluster_with_records(&replicated().set("broker.session.timeout.ms", 9_000));
    let begun = Instant::now();
    pause_leader(&mut cluster);
    assert!(begun.elapsed() > Duration::from_secs(7), "after {:?}", begun.elapsed());
}

#[test]
#[ignore = "gate"]
fn a_paused_controller_stops_no_write_within_the_session_timeout() {
    let mut cluster = OttlaCluster::start_single(&stall_tolerant(OttlaOptions::default()));
    // The controller's timeout counts, not that of the brokers.
    (0..2).for_each(|_| cluster.join(&short_sessions(OttlaOptions::default()), false));
    let create = format!("topics --create --topic {TOPIC} --replica-assignment 2:3");
    command_output(&create, &cluster.bootstrap());
    send(&mut cluster, TOPIC, 0, |_| {});
    cluster.wait_for_isr(TOPIC, 2);
    let mut client = RawClient::connect(cluster.node(2).port()).expect("connected");
    cluster.node(1).signal(Signal::STOP);
    let failure = poll_until(Duration::from_secs(3), || {
        client.send_batch(TOPIC, 0, -1, batch(None, &[Bytes::from("value")])).expect("sent");
        Some(client.produced().expect("a response").error).filter(|code| *code != 0)
    });
    cluster.node(1).signal(Signal::CONT);
    assert_eq!(failure, None);
}

#[test]
fn a_broker_that_was_killed_with_its_controller_is_fenced_before_its_session_ends() {
    let options = OttlaOptions::default().set("broker.session.timeout.ms", 600_000);
    let mut cluster = OttlaCluster::start_single(&options);
    cluster.join(&options, false);
    (1..=2).for_each(|id| cluster.node(id).kill());
    cluster.node(1).start_again();
    wait_for_line("unresponsive broker fenced", || cluster.node(1).log());
}

#[test]
#[ignore = "gate"]
fn a_voter_that_was_copied_while_another_is_dead_serves_after_the_advised_deletion() {
    let mut cluster = cluster_with_records(&replicated());
    cluster.node(3).kill();
    cluster.node(2).stop();
    let data = cluster.node(2).data_dir();
    let original = data.with_extension("original");
    std::fs::rename(&data, &original).expect("renamed");
    assert!(Command::new("cp").arg("-a").args([&original, &data]).status().unwrap().success());

    let dir = tempfile::tempdir().expect("a directory");
    let options = cluster.node(2).options().clone().set("log.dirs", data.display());
    let waiting = options.spawn(dir.path());
    let advised = wait_for("the advice", LIMIT, || {
        let log = waiting.output();
        Some(log.split_once("stop this node, delete ")?.1.split_once(" and start")?.0.to_owned())
    });
    drop(waiting);
    std::fs::remove_file(advised).expect("the file exists");
    cluster.node(2).start_again();
    assert_still_serves(&mut cluster);
}

/// The node that survives is the metadata quorum's leader, and has not learned that it lost that
/// role when the other two die.
#[test]
#[ignore = "gate"]
fn commands_name_dead_brokers_and_a_lost_quorum() {
    let mut cluster = cluster_with_records(&short_sessions(replicated()).set("num.partitions", 3));
    let status = "metadata-quorum describe --status";
    let leader: u64 = wait_for("a leader", LIMIT, || {
        let table = command_output(status, &cluster.bootstrap());
        table.lines().find_map(|line| line.strip_prefix("LeaderId:")?.trim().parse().ok())
    });
    let (left, first) = (cluster.node(leader).bootstrap(), leader % 3 + 1);
    cluster.node(first).kill();
    let down = format!("brokers down: {first} · 3 under-replicated");
    wait_for_line(&down, || command_output("top --once", &left));
    wait_for_line(&format!("broker {first} is down"), || {
        command_output("replica-verification --once", &left)
    });
    wait_for_line(&format!("controller {first}: is a quorum voter"), || {
        command_output("doctor", &left)
    });
    cluster.node(first % 3 + 1).kill();
    wait_for_line("a majority of the voters is unreachable", || command_output(status, &left));
    wait_for_line("quorum lost: a majority of the voters", || command_output("doctor", &left));
    wait_for_line("no quorum", || command_output("top --once", &left));

    // The command would send this request to the broker with the lowest id, which may be dead.
    let id = i32::try_from(first).expect("an id");
    let request = UnregisterBrokerRequest::default().with_broker_id(id.into());
    let mut client = RawClient::connect(cluster.node(leader).port()).expect("it listens");
    let error = client.call(0, &request).expect("a response").error_message.expect("an error");
    assert!(error.contains("start the voters that are down, and retry"), "{error:?}");
    cluster.node(first % 3 + 1).start_again();
    let unregister = format!("cluster unregister --id {first} --force");
    wait_for_line("no longer registered", || command_output(&unregister, &left));
}

#[test]
#[ignore = "gate"]
fn a_node_with_a_new_disk_that_is_killed_while_it_joins_gets_everything() {
    let mut cluster = cluster_with_records(&replicated());
    (2..=3).for_each(|id| cluster.node(id).kill());
    let data = cluster.node(3).data_dir();
    std::fs::remove_dir_all(&data).expect("its data");
    // While voter 2 is down, node 3 cannot finish joining: it only opens its metadata log, which
    // leaves the `joining` marker file.
    let dir = tempfile::tempdir().expect("a directory");
    let mut joining = cluster.node(3).options().clone().data_dir(&data).spawn(dir.path());
    let mark = data.join("__cluster_metadata-0/joining");
    assert!(poll_until(LIMIT, || mark.exists().then_some(())).is_some(), "{}", joining.output());
    joining.kill();
    cluster.start_again(&[2, 3]);
    cluster.wait_for_isr(TOPIC, 3);
    assert_still_serves(&mut cluster);
    assert!(data.join(format!("{TOPIC}-0")).is_dir(), "{}", cluster.node(3).log());
    assert!(!mark.exists());
}

#[test]
#[ignore = "gate"]
fn a_node_with_a_new_disk_does_not_join_without_its_other_directory() {
    let mut cluster = cluster_with_records(&replicated());
    cluster.node(3).kill();
    let dir = tempfile::tempdir().expect("a directory");
    let (new, broken) = (dir.path().join("new"), dir.path().join("broken"));
    std::fs::write(&broken, "a file").expect("written");
    let dirs = format!("{},{}", new.display(), broken.display());
    let options = cluster.node(3).options().clone().set("log.dirs", dirs);
    let joining = options.set("metadata.log.dir", new.display()).spawn(dir.path());
    wait_for_line("all log directories must be usable", || joining.output());
    drop(joining);
    cluster.node(3).start_again();
    assert_still_serves(&mut cluster);
}

#[test]
#[ignore = "gate"]
fn librdkafka_learns_new_leaders_before_the_old_one_is_unlisted() {
    let mut cluster = cluster_with_records(&replicated());
    let address = cluster.node(1).bootstrap();
    let listed = |words: &[&str]| {
        let mut kcat = tools::kcat();
        let told = kcat.args(["-b", &address, "-L"]).args(words).output().expect("kcat runs");
        String::from_utf8_lossy(&told.stdout).into_owned()
    };
    cluster.node(3).kill();
    // Broker 3 may never have led, so only the ISR shows that it is fenced.
    let moved = |told: &String| {
        let has_left = told.split_once("isrs:").is_some_and(|(_, isr)| !isr.contains('3'));
        has_left && !told.contains("leader 3")
    };
    let told = poll_until(LIMIT, || Some(listed(&["-t", TOPIC])).filter(moved)).expect("moved");
    assert!(told.contains("broker 3 at"), "{told}");
    assert!(listed(&[]).contains("2 brokers"));
    wait_for_line("2 brokers", || listed(&["-t", TOPIC]));
}
