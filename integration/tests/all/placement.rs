//! Replicas go where there is room, and the commands that move them do not wait for a dead broker.

use std::fs;
use std::time::Duration;

use ottla_integration::records::{create_topic, produce, read_all};
use ottla_integration::{OttlaCluster, OttlaOptions, OttlaProcess, RawClient, wait_for};
use rustix::process::Signal;

use crate::cluster::stall_tolerant;
use crate::cluster_faults::{command_output, wait_for_line};
use crate::operations::assert_says;
use crate::resource_limits::SmallDisk;

const LIMIT: Duration = Duration::from_secs(60);

fn connect(broker: &OttlaProcess) -> RawClient {
    RawClient::connect(broker.port()).expect("the broker serves")
}

/// Writes `count` records of 250 kB, and retries those that are rejected.
#[track_caller]
fn write(broker: &OttlaProcess, topic: &str, partition: i32, count: usize) {
    let mut client = connect(broker);
    let value = vec![7; 250_000];
    for _ in 0..count {
        wait_for("a write", LIMIT, || {
            produce(&mut client, topic, partition, -1, &value).ok()?.ok()
        });
    }
}

/// Reassigns partition 0 of `large` by hand. `target` has the other fields of the file's entry.
#[track_caller]
fn reassign(bootstrap: &str, target: &str) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let json = format!(r#"{{"partitions":[{{"topic":"large","partition":0,{target}}}]}}"#);
    fs::write(file.path(), json).expect("written");
    let path = file.path().display();
    let words = format!("reassign-partitions --execute --reassignment-json-file {path}");
    assert_says(bootstrap, &words, "Successfully started");
}

fn options(base: OttlaOptions) -> OttlaOptions {
    stall_tolerant(base).set("ottla.balancer.mode", "off")
}

/// Two brokers. The topic `large` on the first does not fit on `disk`, which is the second's.
fn with_large_topic(disk: &SmallDisk) -> OttlaCluster {
    let mut cluster = OttlaCluster::start_single(&options(OttlaOptions::default()));
    cluster.join(&options(disk.broker()), false);
    let first = cluster.node(1).bootstrap();
    assert_says(&first, "topics create large --replica-assignment 1", "Created");
    assert_says(&first, "topics create small --replica-assignment 2", "Created");
    write(cluster.node(1), "large", 0, 70);
    cluster
}

#[test]
#[ignore = "gate"]
fn a_copy_that_does_not_fit_is_refused_or_paused_and_makes_way_for_producers() {
    let disk = SmallDisk::mount();
    let mut cluster = with_large_topic(&disk);
    let first = cluster.node(1).bootstrap();
    for option in ["--exclude 1", "--replication-factor 2"] {
        assert_says(&first, &format!("cluster balance --sample 0 {option}"), "does not fit");
    }

    reassign(&first, r#""replicas":[2]"#);
    wait_for_line("reassignment paused", || cluster.node(2).log());
    write(cluster.node(2), "small", 0, 1);
    assert!(!cluster.node(2).log().contains("rejecting records"));
    assert_says(&first, "doctor", "has no room to finish copying 1 partition (large-0)");
    // The copy pauses up to one fetch short of the limit, which is half of this disk.
    write(cluster.node(2), "small", 0, 40);
    wait_for_line("cancelled the reassignment", || cluster.node(2).log());
    assert_eq!(read_all(&mut connect(cluster.node(1)), "large", 0).len(), 70);
}

#[test]
#[ignore = "gate"]
fn one_command_cancels_a_paused_move() {
    let disk = SmallDisk::mount();
    let mut cluster = with_large_topic(&disk);
    let first = cluster.node(1).bootstrap();
    reassign(&first, r#""replicas":[2]"#);
    wait_for_line("reassignment paused", || cluster.node(2).log());
    assert_says(&first, "cluster cancel-moves", "Cancelled 1 move");
    assert_says(&first, "cluster cancel-moves", "No replica is moving");
    assert_eq!(read_all(&mut connect(cluster.node(1)), "large", 0).len(), 70);
}

#[test]
#[ignore = "gate"]
fn new_partitions_avoid_a_full_broker() {
    let disk = SmallDisk::mount();
    let mut cluster = OttlaCluster::start_single(&options(OttlaOptions::default()));
    cluster.join(&options(disk.broker()), false);
    let first = cluster.node(1).bootstrap();
    fs::write(disk.path("ballast"), vec![7; 15_000_000]).expect("written");
    let mut topics = (0..).map(|index| format!("t{index}"));
    wait_for("a topic that is only on broker 1", LIMIT, || {
        let topic = topics.next()?;
        assert_says(
            &first,
            &format!("topics create {topic} --partitions 2 --replication-factor 1"),
            "Created",
        );
        let described = command_output(&format!("topics --describe --topic {topic}"), &first);
        (described.matches("Replicas: 1").count() == 2).then_some(())
    });
}

#[test]
#[ignore = "gate"]
fn an_added_disk_takes_new_partitions_and_relieves_a_full_one() {
    let disk = SmallDisk::mount();
    let added = tempfile::tempdir().expect("a directory");
    disk.shell(added.path(), "mount -t tmpfs -o size=64m tmpfs \"$PWD\"");
    let mut broker = options(disk.broker()).start();
    create_topic(&mut connect(&broker), "old", 4);
    (0..4).for_each(|partition| write(&broker, "old", partition, 14));
    let full = broker.data_dir();
    broker.set("log.dirs", format!("{},{}", full.display(), added.path().display()));
    broker.restart();
    let bootstrap = broker.bootstrap();
    create_topic(&mut connect(&broker), "large", 8);
    (0..8).for_each(|partition| write(&broker, "large", partition, 1));
    assert!((0..8).all(|index| !disk.path(&format!("large-{index}")).exists()));

    write(&broker, "large", 0, 8);
    reassign(&bootstrap, &format!(r#""replicas":[1],"log_dirs":["{}"]"#, full.display()));
    wait_for_line("log dir reassignment paused", || broker.log());
    assert_says(&bootstrap, "cluster cancel-moves", "Cancelled 1 move");

    assert_says(&bootstrap, "cluster balance --execute", "(full disk)");
    for partition in 0..4 {
        write(&broker, "old", partition, 4);
        assert_eq!(read_all(&mut connect(&broker), "old", partition).len(), 18);
    }
}

#[test]
#[ignore = "full"]
fn decommission_goes_on_once_a_silent_broker_is_fenced() {
    let options = options(OttlaOptions::default());
    let mut cluster = OttlaCluster::start_single(&options);
    cluster.join(&options, false);
    cluster.join(&options, false);
    let first = cluster.node(1).bootstrap();
    assert_says(&first, "topics create t --replica-assignment 1:3", "Created");
    cluster.node(3).signal(Signal::STOP);
    let output = command_output("cluster decommission 3", &first);
    cluster.node(3).kill();
    assert!(output.contains("broker 3 does not respond"), "{output}");
    assert!(output.contains("Broker 3 is decommissioned"), "{output}");
}
