//! Moves a replica between log directories while a producer writes and the broker is killed. Every
//! record must end up stored once, in one directory.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_integration::raw::{self, Producer, RawClient};
use ottla_integration::{OttlaOptions, OttlaProcess, binary, wait_for};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(60);
const TOPIC: &str = "orders";
/// The record size in bytes, and the number of records per batch.
const VALUE: usize = 10_000;
const BATCH: u64 = 10;
/// The number of records written before the replica starts moving to the other log directory.
const BEFORE: u64 = 600;
/// The throttle for copying the replica to the other log directory, in bytes per second. It is low
/// enough for the test to catch the copy in progress.
const RATE: &str = "4000000";
/// The interval between produced batches. The producer is paced because a throttled copy to another
/// log directory never catches up with a log that grows faster than the throttle.
const PACE: Duration = Duration::from_millis(20);

/// Starts a broker with two log directories, the first of which holds the metadata.
fn start(root: &Path) -> OttlaProcess {
    let dirs = format!("{0}/one,{0}/two", root.display());
    let options = OttlaOptions::default().data_dir(dirs).set("log.segment.bytes", 1 << 20);
    options.set("metadata.log.dir", root.join("one").display()).start()
}

fn value(number: u64) -> Bytes {
    let mut text = format!("{number}:");
    text.extend(std::iter::repeat_n('x', VALUE));
    text.into()
}

/// Sends batches one at a time and retries each until it is acknowledged, across broker crashes.
fn produce(port: u16, producer: Producer, over: &AtomicBool, stored: &AtomicU64) -> Duration {
    let mut longest = Duration::ZERO;
    let mut client = RawClient::connect(port).ok();
    while !over.load(Ordering::Relaxed) {
        let first = stored.load(Ordering::Relaxed);
        let values: Vec<Bytes> = (first..first + BATCH).map(value).collect();
        let sequence = i32::try_from(first).expect("few records");
        let batch = raw::batch(Some(Producer { sequence, ..producer }), &values);
        let sent = Instant::now();
        let answer = client.as_mut().map(|client| {
            client.send_batch(TOPIC, 0, -1, batch)?;
            client.produced()
        });
        match answer {
            Some(Ok(answer)) if matches!(answer.error, 0 | 46) => {
                longest = longest.max(sent.elapsed());
                stored.store(first + BATCH, Ordering::Relaxed);
                std::thread::park_timeout(PACE.saturating_sub(sent.elapsed()));
            }
            // The partition is not up yet.
            Some(Ok(answer)) if matches!(answer.error, 3 | 6) => {}
            Some(Ok(answer)) => panic!("batch {first} was refused with {}", answer.error),
            // The broker was killed; reconnect.
            _ => client = RawClient::connect(port).ok(),
        }
    }
    longest
}

fn reassign(broker: &OttlaProcess, file: &Path, words: &[&str]) -> String {
    let mut command = Command::new(binary::ottla());
    command.args(["reassign-partitions", "--bootstrap-server", &broker.bootstrap()]);
    let called = command.arg("--reassignment-json-file").arg(file).args(words).output();
    let called = called.expect("ottla runs");
    let said = String::from_utf8_lossy(&called.stdout).into_owned();
    let errors = String::from_utf8_lossy(&called.stderr);
    assert!(called.status.success(), "{said}{errors}");
    said
}

/// The entries of a log directory that belong to the partition.
fn found(root: &Path, dir: &str) -> Vec<String> {
    let entries = fs::read_dir(root.join(dir)).expect("a log directory");
    let names = entries.map(|entry| entry.expect("readable").file_name());
    let names = names.map(|name| name.to_string_lossy().into_owned());
    names.filter(|name| name.starts_with("orders-0") && !name.ends_with("-delete")).collect()
}

fn plan(root: &Path, dir: &str) -> std::path::PathBuf {
    let file = root.join(format!("to-{dir}.json"));
    let path = root.join(dir);
    let partition = json!({
        "topic": TOPIC, "partition": 0, "replicas": [1], "log_dirs": [path.display().to_string()],
    });
    let plan = json!({ "version": 1, "partitions": [partition] });
    fs::write(&file, plan.to_string()).expect("written");
    file
}

#[test]
fn a_replica_changes_its_disk_under_load_and_a_kill() {
    let root = tempfile::tempdir().expect("a directory");
    let root = root.path();
    let mut broker = start(root);
    let mut client = RawClient::connect(broker.port()).expect("a connection");
    assert_eq!(client.create_topic(TOPIC, 1).expect("an answer"), 0);
    let producer = client.init_producer().expect("a producer id");
    let (from, to) = match found(root, "one").is_empty() {
        true => ("two", "one"),
        false => ("one", "two"),
    };
    let (over, stored) = (AtomicBool::new(false), AtomicU64::new(0));
    let (port, there, back) = (broker.port(), plan(root, to), plan(root, from));
    let longest = std::thread::scope(|scope| {
        let writer = scope.spawn(|| produce(port, producer, &over, &stored));
        let _over = StopOnDrop(&over);
        wait_for("records", TIMEOUT, || {
            assert!(!writer.is_finished(), "the producer gave up");
            (stored.load(Ordering::Relaxed) >= BEFORE).then_some(())
        });
        let said =
            reassign(&broker, &there, &["--execute", "--replica-alter-log-dirs-throttle", RATE]);
        assert!(said.contains("Successfully started moving log directory to"), "{said}");
        let said = reassign(&broker, &there, &["--verify"]);
        assert!(
            said.contains("Reassignment of replica orders-0-1 is still in progress."),
            "{said}"
        );
        wait_for("a copy on its way", TIMEOUT, || {
            let names = found(root, to);
            names.iter().any(|name| name.ends_with("-future")).then_some(())
        });

        broker.crash();
        assert_eq!(found(root, from), ["orders-0"]);
        // Request the move to the other log directory again, with a much higher throttle; the
        // interrupted copy must resume.
        let fast = ["--execute", "--replica-alter-log-dirs-throttle", "1000000000"];
        reassign(&broker, &there, &fast);
        let done = "Reassignment of replica orders-0-1 completed successfully.";
        let verified = || reassign(&broker, &there, &["--verify"]).contains(done).then_some(());
        wait_for("the copy to go on and take the log's place", TIMEOUT, verified);
        assert_eq!((found(root, from), found(root, to)), (vec![], vec!["orders-0".to_owned()]));

        // Move the replica back, without a throttle or a crash.
        let acknowledged = stored.load(Ordering::Relaxed);
        reassign(&broker, &back, &["--execute"]);
        let verified = || reassign(&broker, &back, &["--verify"]).contains(done).then_some(());
        wait_for("the way back", TIMEOUT, verified);
        wait_for("more records", TIMEOUT, || {
            (stored.load(Ordering::Relaxed) > acknowledged + 5 * BATCH).then_some(())
        });
        over.store(true, Ordering::Relaxed);
        writer.join().expect("every batch was taken in the end")
    });
    assert!(longest < Duration::from_secs(10), "an append took {longest:?}");

    for _ in 0..2 {
        let mut client = RawClient::connect(broker.port()).expect("a connection");
        let mut next = 0;
        loop {
            let offset = i64::try_from(next).expect("few records");
            let records = client.fetch(TOPIC, 0, offset).expect("a fetch");
            if records.is_empty() {
                break;
            }
            for record in records {
                assert!(record.value.expect("a value").starts_with(format!("{next}:").as_bytes()));
                next += 1;
            }
        }
        assert!(next >= stored.load(Ordering::Relaxed), "{next} records");
        broker.restart();
        assert_eq!((found(root, from), found(root, to)), (vec!["orders-0".to_owned()], vec![]));
    }
}

/// Stops the producer on drop, even if the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
