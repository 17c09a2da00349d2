//! When restore points are taken, and what they hold. The tests read the bucket's catalog.

use std::path::Path;
use std::time::Duration;

use actix::System;
use kafka_protocol::messages::DescribeClusterRequest;
use ottla_integration::metrics::{Page, sum};
use ottla_integration::records::{create_topic, produce};
use ottla_integration::{OttlaCluster, OttlaOptions, OttlaProcess, RawClient, wait_for};
use ottla_metadata::reports::{BackupProgress, BackupReport, BackupRequest};
use ottla_remote::Bucket;
use serde::de::DeserializeOwned;

use crate::cluster::stall_tolerant;
use crate::cluster_faults::command_output;

const PATIENCE: Duration = Duration::from_secs(120);

fn url(dir: &Path) -> String {
    format!("file://{}", dir.display())
}

fn backed_up(dir: &Path, interval_ms: u32) -> OttlaOptions {
    OttlaOptions::default()
        .set("ottla.remote.url", url(dir))
        .set("ottla.backup.enable", true)
        .set("ottla.backup.interval.ms", interval_ms)
}

fn ask<T: DeserializeOwned>(port: u16, request: BackupRequest) -> T {
    let json = serde_json::to_vec(&request).expect("encoded");
    let request = DescribeClusterRequest::default()
        .with_unknown_tagged_field(BackupRequest::TAG, json.into());
    let response = connect(port).call(0, &request).expect("answered");
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
    serde_json::from_slice(&response.unknown_tagged_fields[&BackupRequest::TAG]).expect("decoded")
}

fn connect(port: u16) -> RawClient {
    RawClient::connect(port).expect("connected")
}

/// Takes a restore point, and returns its sequence number.
fn take_point(port: u16) -> u64 {
    let mut last_ticket = None;
    wait_for("a restore point", PATIENCE, || {
        match ask(port, BackupRequest::Now { ticket: last_ticket }) {
            BackupProgress::Done(point) => Some(point.sequence),
            BackupProgress::Pending { ticket, reason } => {
                eprintln!("waiting for a restore point: {reason}");
                last_ticket = ticket;
                None
            }
        }
    })
}

fn wait_for_report(port: u16, what: &str, condition: impl Fn(&BackupReport) -> bool) {
    wait_for(what, PATIENCE, || condition(&ask(port, BackupRequest::Status)).then_some(()));
}

/// The end offsets of all saved logs at a restore point, or at the newest.
fn saved_ends(dir: &Path, point: Option<u64>) -> Vec<i64> {
    System::new().block_on(async {
        let bucket = Bucket::open(&url(dir), None).expect("opened");
        let sequence = match point {
            Some(sequence) => sequence,
            None => bucket.head().await.expect("read").point.expect("a point").sequence,
        };
        let catalog = bucket.catalog_at(sequence).await.expect("read");
        catalog.logs.values().map(|log| log.end.0).collect()
    })
}

/// Appends one record with acks=1, and returns the log end offset.
fn append(client: &mut RawClient, topic: &str, partition: i32) -> i64 {
    wait_for("an acknowledgement", PATIENCE, || {
        let offset = produce(client, topic, partition, 1, b"record").expect("answered").ok()?;
        Some(offset + 1)
    })
}

#[test]
#[ignore = "gate"]
fn a_point_is_one_instant_of_all_brokers_and_needs_only_the_leaders() {
    let bucket = tempfile::tempdir().expect("a directory");
    let mut cluster = OttlaCluster::start(3, &stall_tolerant(backed_up(bucket.path(), 1_000)));
    let ports = [1, 2, 3].map(|id| cluster.node(id).port());
    let survivor = cluster.node(3).bootstrap();
    let create = |topic: &str, replicas: &str| {
        let words = format!("topics --create --topic {topic} --replica-assignment {replicas}");
        wait_for("the topic", PATIENCE, || {
            let output = command_output(&words, &survivor);
            (output.contains("Created") || output.contains("already exists")).then_some(())
        });
    };
    create("relay", "1,2,3");

    // Each record is sent when the one before it is acknowledged, to the next broker.
    let mut clients = ports.map(connect);
    let mut lap = || (0..).zip(&mut clients).for_each(|(at, it)| _ = append(it, "relay", at));
    lap();
    let points = std::thread::spawn(move || [(); 20].map(|()| take_point(ports[2])));
    while !points.is_finished() {
        lap();
    }
    for point in points.join().expect("the points") {
        let ends = saved_ends(bucket.path(), Some(point));
        assert!(ends[0] >= ends[1] && ends[1] >= ends[2] && ends[2] >= ends[0] - 1, "{ends:?}");
    }

    create("replicated", "3:1");
    cluster.wait_for_isr("replicated", 2);
    cluster.node(1).kill();
    let end = append(&mut connect(ports[2]), "replicated", 0);
    wait_for_report(ports[2], "the offline partition to be named", |report| {
        report.error.as_ref().is_some_and(|it| it.contains("relay-0 has no working leader"))
    });
    wait_for("a point without the offline topic", PATIENCE, || {
        command_output("topics --delete --topic relay", &survivor);
        (saved_ends(bucket.path(), None) == [end]).then_some(())
    });
    let end = append(&mut connect(ports[2]), "replicated", 0);
    assert_eq!(saved_ends(bucket.path(), Some(take_point(ports[2]))), [end]);
}

#[test]
fn retention_waits_for_a_store_that_is_down_and_producers_do_not() {
    let dir = tempfile::tempdir().expect("a directory");
    let bucket = dir.path().join("bucket");
    let aside = dir.path().join("aside");
    std::fs::create_dir(&bucket).expect("created");
    let broker = backed_up(&bucket, 1_000)
        .set("log.retention.check.interval.ms", 100)
        .set("log.initial.task.delay.ms", 0)
        .start();
    let mut client = connect(broker.port());
    create_topic(&mut client, "events", 2);
    append(&mut client, "events", 0);
    take_point(broker.port());

    // A link to itself fails every access, and cannot be replaced by a new directory.
    std::fs::rename(&bucket, &aside).expect("moved");
    std::os::unix::fs::symlink(&bucket, &bucket).expect("linked");
    append(&mut client, "events", 1);
    assert_eq!(client.set_topic_config("events", "retention.ms", "1").expect("answered"), 0);
    let earliest = || command_output("get-offsets --topic events --time -2", &broker.bootstrap());
    let wait_for_start = |line: &str| {
        wait_for("retention", PATIENCE, || earliest().contains(line).then_some(()));
    };
    wait_for_start("events:0:1");
    wait_for_report(broker.port(), "the store's error", |report| report.error.is_some());
    assert!(earliest().contains("events:1:0"), "an unsaved record was deleted");

    std::fs::remove_file(&bucket).expect("removed");
    std::fs::rename(&aside, &bucket).expect("moved");
    wait_for_start("events:1:1");
}

fn metric(broker: &mut OttlaProcess, name: &str) -> f64 {
    wait_for(name, PATIENCE, || sum(&Page::scrape(broker), name))
}

#[test]
fn partitions_share_their_requests_and_a_clean_stop_takes_a_last_point() {
    const PUTS: &str = "ottla_remote_requests_total{operation=\"put\"";
    let bucket = tempfile::tempdir().expect("a directory");
    let mut broker =
        backed_up(bucket.path(), 3_600_000).set("ottla.metrics.listener", "127.0.0.1:0").start();
    let mut client = connect(broker.port());
    create_topic(&mut client, "wide", 50);
    let mut append_to_all = || (0..50).for_each(|at| _ = append(&mut client, "wide", at));
    take_point(broker.port());
    let before = metric(&mut broker, PUTS);
    append_to_all();
    assert_eq!(saved_ends(bucket.path(), Some(take_point(broker.port()))), [1; 50]);
    assert!(metric(&mut broker, PUTS) - before < 10.0);
    append_to_all();
    broker.stop();
    assert_eq!(saved_ends(bucket.path(), None), [2; 50]);
}

#[test]
fn idle_rounds_send_no_request() {
    let bucket = tempfile::tempdir().expect("a directory");
    let mut broker =
        backed_up(bucket.path(), 100).set("ottla.metrics.listener", "127.0.0.1:0").start();
    let mut client = connect(broker.port());
    create_topic(&mut client, "events", 1);
    append(&mut client, "events", 0);
    take_point(broker.port());
    wait_for("three rounds without a request", PATIENCE, || {
        let before = metric(&mut broker, "ottla_remote_requests_total");
        for _ in 0..3 {
            let mut paused = || metric(&mut broker, "ottla_backup_write_pause_seconds_total");
            let earlier = paused();
            wait_for("a round", PATIENCE, || (paused() > earlier).then_some(()));
        }
        (metric(&mut broker, "ottla_remote_requests_total") == before).then_some(())
    });
}

#[test]
fn a_restart_uploads_no_record_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut broker = backed_up(dir.path(), 1_000).start();
    let saved_extents = |port| {
        let bucket = Bucket::open(&url(dir.path()), None).expect("opened");
        let catalog = System::new().block_on(bucket.catalog_at(take_point(port))).expect("read");
        catalog.logs.values().map(|log| (log.end, log.extents.clone())).collect::<Vec<_>>()
    };
    create_topic(&mut connect(broker.port()), "events", 1);
    for stop in [OttlaProcess::stop, OttlaProcess::kill] {
        append(&mut connect(broker.port()), "events", 0);
        let before = saved_extents(broker.port());
        stop(&mut broker);
        broker.start_again();
        assert_eq!(saved_extents(broker.port()), before);
    }
}
