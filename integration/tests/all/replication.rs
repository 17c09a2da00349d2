//! Followers on slow or misdirected links, corrupt leaders, and deletions that a broker missed.

use std::fs::OpenOptions;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    DeleteRecordsRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use ottla_integration::raw::{RawClient, batch};
use ottla_integration::{OttlaCluster, OttlaOptions, OttlaProcess, wait_for};
use rustix::process::Signal;

use crate::cluster::{ottla, replicated};
use crate::cluster_faults::{command_output, wait_for_line};
use crate::resource_limits::SmallDisk;

const LIMIT: Duration = Duration::from_secs(60);
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

fn t() -> TopicName {
    StrBytes::from_static_str("t").into()
}

/// Options under which a paused broker is not fenced during a test.
fn patient() -> OttlaOptions {
    replicated().set("broker.session.timeout.ms", 120_000)
}

/// Runs an `ottla` command against broker 1, and asserts that it succeeds.
fn run(cluster: &mut OttlaCluster, words: &str) -> String {
    let bootstrap = cluster.node(1).bootstrap();
    ottla(&words.split(' ').chain(["--bootstrap-server", &bootstrap]).collect::<Vec<_>>())
}

fn create(cluster: &mut OttlaCluster, topic: &str, replicas: &str) {
    run(cluster, &format!("topics --create --topic {topic} --replica-assignment {replicas}"));
}

pub(crate) fn reassign(cluster: &mut OttlaCluster, topic: &str, replicas: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let (plan, partition) = (dir.path().join("plan.json"), format!(r#""topic":"{topic}""#));
    let partition = format!(r#"{{{partition},"partition":0,"replicas":[{replicas}]}}"#);
    std::fs::write(&plan, format!(r#"{{"version":1,"partitions":[{partition}]}}"#))
        .expect("written");
    let plan = plan.display();
    run(cluster, &format!("reassign-partitions --execute --reassignment-json-file {plan}"));
}

/// Writes `batches` batches of one record to topic `t` on its leader.
fn write(leader: &OttlaProcess, batches: usize, bytes: usize, acks: i16) {
    let mut client = RawClient::connect(leader.port()).expect("it listens");
    let records = batch(None, &[Bytes::from(vec![7; bytes])]);
    for _ in 0..batches {
        wait_for("an acknowledgement", LIMIT, || {
            client.send_batch("t", 0, acks, records.clone()).expect("sent");
            (client.produced().expect("a response").error == 0).then_some(())
        });
    }
}

fn list_offset(node: &OttlaProcess, timestamp: i64) -> Option<ListOffsetsPartitionResponse> {
    let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default().with_name(t()).with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default().with_replica_id((-1).into());
    let mut client = RawClient::connect(node.port()).expect("it listens");
    let mut response = client.call(4, &request.with_topics(vec![topic])).expect("a response");
    response.topics.pop()?.partitions.pop().filter(|found| found.error_code == 0)
}

/// The names of a broker's directories that start with `prefix`.
fn dirs(node: &OttlaProcess, prefix: &str) -> Vec<String> {
    let entries = std::fs::read_dir(node.data_dir()).expect("a log directory").flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.filter(|name| name.starts_with(prefix)).collect()
}

/// The port that a broker's client listener is bound to, whichever it advertises.
fn bound_port(node: &OttlaProcess) -> u16 {
    let listener = node.options().get("listeners").and_then(|all| all.split(',').next());
    listener.and_then(|it| it.rsplit(':').next()?.parse().ok()).expect("a client listener")
}

/// Forwards each new connection to the port in `target`.
struct Relay {
    port: u16,
    target: Arc<AtomicU16>,
}

impl Relay {
    /// Starts a cluster in which the others reach broker 1 through a relay that passes on
    /// `bytes_per_ms`.
    fn before_broker_1(options: &OttlaOptions, bytes_per_ms: usize) -> (Self, OttlaCluster) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let advertised = format!("PLAINTEXT://127.0.0.1:{port}");
        let first = options.clone().set("advertised.listeners", advertised);
        let mut cluster = OttlaCluster::start_each(&[first, options.clone(), options.clone()]);
        let target = Arc::new(AtomicU16::new(bound_port(cluster.node(1))));
        let relay = Self { port, target: Arc::clone(&target) };
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let port @ 1.. = target.load(Ordering::Relaxed) else { return };
                let Ok(far) = TcpStream::connect(("127.0.0.1", port)) else { continue };
                pump(&near, &far, usize::MAX);
                pump(&far, &near, bytes_per_ms);
            }
        });
        (relay, cluster)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.target.store(0, Ordering::Relaxed);
        drop(TcpStream::connect(("127.0.0.1", self.port)));
    }
}

fn pump(from: &TcpStream, to: &TcpStream, bytes_per_ms: usize) {
    let (mut from, mut to) =
        (from.try_clone().expect("a socket"), to.try_clone().expect("a socket"));
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(read @ 1..) = from.read(&mut buffer) {
            thread::park_timeout(Duration::from_millis((read / bytes_per_ms) as u64));
            if to.write_all(&buffer[..read]).is_err() {
                break;
            }
        }
        drop(to.shutdown(Shutdown::Both));
    });
}

#[test]
#[ignore = "gate"]
fn a_follower_keeps_up_with_a_burst_at_ten_megabits() {
    let options = OttlaOptions::default().set("replica.fetch.max.bytes", 10 << 20);
    let (_relay, mut cluster) = Relay::before_broker_1(&options, 1_250);
    create(&mut cluster, "t", "1:2");
    write(cluster.node(1), 1, 10, -1);
    write(cluster.node(1), 70, 100_000, 1);
    write(cluster.node(1), 1, 10, -1);
    cluster.wait_for_isr("t", 2);
    let log: String = (1..=3).map(|id| cluster.node(id).log()).collect();
    // A loaded machine may stall the follower once.
    assert!(log.matches("ISR shrank broker=2").count() <= 1, "{log}");
}

#[test]
#[ignore = "gate"]
fn a_follower_that_reaches_the_wrong_broker_says_so_and_reconnects() {
    let (relay, mut cluster) = Relay::before_broker_1(&patient(), usize::MAX);
    create(&mut cluster, "t", "1:2");
    cluster.node(2).stop();
    relay.target.store(cluster.node(3).port(), Ordering::Relaxed);
    cluster.node(2).start_again();
    wait_for_line("node 3 responds at this address", || cluster.node(2).log());
    relay.target.store(bound_port(cluster.node(1)), Ordering::Relaxed);
    cluster.wait_for_isr("t", 2);
}

#[test]
#[ignore = "gate"]
fn fetchers_log_no_warning_in_a_rolling_restart() {
    let mut cluster = OttlaCluster::start(3, &patient());
    create(&mut cluster, "t", "1:2:3,2:3:1,3:1:2");
    for id in 1..=3 {
        cluster.node(id).restart();
        cluster.wait_for_isr("t", 3);
    }
    let log: String = (1..=3).map(|id| cluster.node(id).log()).collect();
    assert!(!log.contains("replica fetcher"), "{log}");
}

#[test]
#[ignore = "gate"]
fn a_batch_that_is_corrupt_on_the_leader_comes_from_another_replica() {
    let mut cluster = OttlaCluster::start(3, &patient());
    create(&mut cluster, "t", "1:2");
    write(cluster.node(1), 20, 1_000, -1);
    let segment = |node: &OttlaProcess| node.data_dir().join("t-0/00000000000000000000.log");
    let file = OpenOptions::new().write(true).open(segment(cluster.node(1))).expect("a segment");
    file.write_all_at(b"A", 5_800).expect("written");
    reassign(&mut cluster, "t", "1,2,3");
    cluster.wait_for_isr("t", 3);
    let [intact, new] = [2, 3].map(|id| std::fs::read(segment(cluster.node(id))).expect("read"));
    assert!(intact == new, "the new replica differs from the intact one");
    assert!(cluster.node(3).log().matches("records are corrupt").count() <= 1);
    wait_for("the leader's repair", LIMIT, || {
        (std::fs::read(segment(cluster.node(1))).ok()? == intact).then_some(())
    });
}

#[test]
#[ignore = "gate"]
fn a_follower_deletes_expired_records_only_after_its_leader() {
    const DELAY: &str = "log.initial.task.delay.ms";
    let eager = OttlaOptions::default().set(DELAY, 0).set("log.retention.check.interval.ms", 100);
    let mut cluster = OttlaCluster::start_single(&eager.clone().set(DELAY, 3_600_000));
    cluster.join(&eager, false);
    let is_deleted = |node: &OttlaProcess, topic: &str| {
        !node.data_dir().join(format!("{topic}-0/{:020}.log", 0)).exists()
    };
    for (topic, replicas, leader) in [("t", "1:2", 1), ("control", "2:1", 2)] {
        create(&mut cluster, topic, replicas);
        cluster.wait_for_isr(topic, 2);
        let mut client = RawClient::connect(cluster.node(leader).port()).expect("it listens");
        wait_for("an acknowledgement", LIMIT, || {
            client.send_batch(topic, 0, -1, batch(None, &["old".into()])).expect("sent");
            (client.produced().expect("a response").error == 0).then_some(())
        });
        assert_eq!(client.set_topic_config(topic, "retention.ms", "1").expect("a response"), 0);
    }
    // Broker 1 never checks retention, and yet frees what its leader has deleted.
    wait_for("the deletion", LIMIT, || is_deleted(cluster.node(1), "control").then_some(()));
    assert!(!is_deleted(cluster.node(2), "t"));
}

#[test]
#[ignore = "gate"]
fn deleted_records_stay_deleted_under_the_next_leader() {
    let mut cluster = OttlaCluster::start(3, &patient());
    cluster.join(&patient(), false);
    create(&mut cluster, "t", "1:4");
    write(cluster.node(1), 10, 10, -1);
    let mut client = RawClient::connect(cluster.node(1).port()).expect("it listens");
    let mut delete = |timeout_ms| {
        let partitions = vec![DeleteRecordsPartition::default().with_offset(6)];
        let topic = DeleteRecordsTopic::default().with_name(t()).with_partitions(partitions);
        let request = DeleteRecordsRequest::default().with_timeout_ms(timeout_ms);
        let response = client.call(2, &request.with_topics(vec![topic])).expect("a response");
        response.topics[0].partitions[0].error_code
    };
    cluster.node(4).signal(Signal::STOP);
    assert_eq!(delete(300), ResponseError::RequestTimedOut.code());
    cluster.node(4).signal(Signal::CONT);
    assert_eq!(delete(20_000), 0);
    cluster.node(1).stop();
    let earliest = wait_for("a new leader", LIMIT, || list_offset(cluster.node(4), EARLIEST));
    assert_eq!(earliest.offset, 6);
}

#[test]
#[ignore = "gate"]
fn trimming_a_topic_frees_the_disk_of_a_full_follower() {
    let disk = SmallDisk::mount();
    // The replica must stay on the full disk.
    let options = OttlaOptions::default().set("ottla.balancer.mode", "off");
    let mut cluster = OttlaCluster::start_each(&[options.clone(), options, disk.broker()]);
    create(&mut cluster, "t", "1:3");
    write(cluster.node(1), 40, 500_000, -1);
    cluster.wait_for_isr("t", 1);
    run(&mut cluster, "trim t --before 0s");
    cluster.wait_for_isr("t", 2);
}

#[test]
#[ignore = "full"]
fn a_full_leader_with_uncommitted_records_can_be_trimmed() {
    let disk = SmallDisk::mount();
    let nodes = [disk.broker().with_http(), OttlaOptions::default(), OttlaOptions::default()];
    // The balancer would move the partition off the full disk.
    let mut cluster =
        OttlaCluster::start_each(&nodes.map(|it| it.set("ottla.balancer.mode", "off")));
    let min_isr =
        |count| format!("configs --alter --topic t --add-config min.insync.replicas={count}");
    create(&mut cluster, "t", "1:3");
    run(&mut cluster, &min_isr(2));
    write(cluster.node(1), 8, 500_000, -1);
    cluster.node(3).stop();
    cluster.wait_for_isr("t", 1);
    write(cluster.node(1), 1, 10, 1);
    // The next leader epoch begins above the high watermark, so clients get no latest offset.
    cluster.node(1).stop();
    cluster.start_again(&[1]);
    write(cluster.node(1), 1, 10, 1);
    let bootstrap = cluster.node(1).bootstrap();
    let said = |words: &str| command_output(words, &bootstrap);
    wait_for_line("Would delete 8 records", || said("trim t --before 0s --dry-run"));
    assert!(run(&mut cluster, "trim t --before 1d").starts_with("Deleted 0 records"));
    let preview = said("trim t --offset 2 --dry-run");
    assert!(preview.contains("cannot be confirmed") && preview.contains("broker 3"), "{preview}");
    // The leader deletes the records, but node 3 is still eligible to lead.
    let assert_unconfirmed = || {
        let output = said("trim t --offset 2");
        assert!(output.contains("t was trimmed on its leaders"), "{output}");
        assert!(output.contains("the records return"), "{output}");
    };
    std::thread::scope(|threads| {
        threads.spawn(assert_unconfirmed);
        wait_for_line("Would delete 6 records", || said("trim t --before 0s --dry-run"));
        // A repeated trim has nothing left to delete, but is no more confirmed.
        assert_unconfirmed();
    });
    assert_eq!(list_offset(cluster.node(1), EARLIEST).map(|it| it.offset), Some(2));

    disk.fill();
    wait_for_line("refuses records for t-0", || said("cluster status"));
    let refusal = said("trim t --before 0s");
    assert!(refusal.contains("was not trimmed") && refusal.contains(&min_isr(1)), "{refusal}");
    let emptied = cluster.node(1).http().delete("/api/topics/t/records");
    assert!(emptied.status == 409 && emptied.body.contains("frees-nothing"), "{emptied:?}");
    run(&mut cluster, &min_isr(1));
    wait_for_line("Deleted 8 records", || said("trim t --before 0s"));
    write(cluster.node(1), 1, 10, -1);
}

#[test]
#[ignore = "gate"]
fn a_single_replica_accepts_acks_all_while_it_gains_another() {
    let mut cluster = OttlaCluster::start(3, &patient());
    create(&mut cluster, "t", "1");
    write(cluster.node(1), 1, 10, -1);
    // A rate of 0 keeps the new replica from ever catching up.
    run(
        &mut cluster,
        "configs --alter --topic t --add-config leader.replication.throttled.replicas=*",
    );
    run(
        &mut cluster,
        "configs --alter --broker 1 --add-config leader.replication.throttled.rate=0",
    );
    reassign(&mut cluster, "t", "1,2");
    wait_for("the new replica", LIMIT, || dirs(cluster.node(2), "t-0").pop());
    write(cluster.node(1), 3, 10, -1);
    assert_eq!(cluster.partitions("t")[0].1.len(), 1);
}

#[test]
fn an_epoch_without_records_has_an_end_after_a_crash() {
    let mut broker = OttlaOptions::default().start();
    let mut client = RawClient::connect(broker.port()).expect("it listens");
    assert_eq!(client.create_topic("t", 1).expect("a response"), 0);
    write(&broker, 3, 10, -1);
    broker.crash();
    let latest = wait_for("the end", LIMIT, || list_offset(&broker, LATEST));
    broker.crash();
    wait_for("the end", LIMIT, || list_offset(&broker, LATEST));
    let partition = OffsetForLeaderPartition::default().with_leader_epoch(latest.leader_epoch);
    let topic = OffsetForLeaderTopic::default().with_topic(t()).with_partitions(vec![partition]);
    let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
    let mut client = RawClient::connect(broker.port()).expect("it listens");
    let response = client.call(3, &request).expect("a response");
    assert_eq!(response.topics[0].partitions[0].end_offset, 3);
}

#[test]
#[ignore = "gate"]
fn a_broker_catches_up_on_deletions_and_reassignments_that_it_missed() {
    let mut cluster = OttlaCluster::start(3, &patient().set("log.segment.delete.delay.ms", 0));
    for topic in ["old-deleted", "old-moved", "reused"] {
        create(&mut cluster, topic, "1:2:3");
        wait_for("the replica", LIMIT, || dirs(cluster.node(3), topic).pop());
    }
    cluster.node(3).stop();
    run(&mut cluster, "topics --delete --topic old-deleted");
    run(&mut cluster, "topics --delete --topic reused");
    create(&mut cluster, "reused", "1:2:3");
    reassign(&mut cluster, "old-moved", "1,2");
    cluster.node(3).start_again();
    wait_for("the removal of the old logs", LIMIT, || {
        let node = cluster.node(3);
        (dirs(node, "old-").is_empty() && dirs(node, "reused") == ["reused-0"]).then_some(())
    });
    cluster.node(3).restart();
    cluster.wait_for_isr("reused", 3);
}

#[test]
#[ignore = "gate"]
fn a_new_coordinator_drops_the_offsets_of_a_topic_whose_deletion_nobody_applied() {
    let mut cluster = OttlaCluster::start(3, &replicated());
    create(&mut cluster, "__consumer_offsets", "3:2:1");
    create(&mut cluster, "t", "1:2");
    write(cluster.node(1), 5, 10, -1);
    run(&mut cluster, "consumer-groups --group g --topic t --reset-offsets --to-latest --execute");
    let bootstrap = cluster.node(1).bootstrap();
    let offsets = || command_output("consumer-groups --describe --group g", &bootstrap);
    let has_offset = |text: String| text.lines().any(|line| line.starts_with("g "));
    assert!(has_offset(offsets()), "{}", offsets());
    cluster.node(3).signal(Signal::STOP);
    let mut client =
        ottla_integration::RawClient::connect(cluster.node(1).port()).expect("it listens");
    ottla_integration::records::delete_topic(&mut client, "t");
    cluster.node(3).kill();
    create(&mut cluster, "t", "1:2");
    wait_for("a coordinator without the offset", LIMIT, || {
        let is_listed =
            command_output("consumer-groups --list", &bootstrap).lines().any(|it| it == "g");
        (is_listed && !has_offset(offsets())).then_some(())
    });
}
