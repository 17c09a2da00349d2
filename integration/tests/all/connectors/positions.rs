//! Sinks whose log changes beneath them. The runbook test covers the PostgreSQL sink.

use std::process::Command;

use ottla::connect::{Config, Offsets, Result, Setting, Sink, SinkRecord, Worker, plugins};
use ottla_client::Client;
use ottla_integration::{OttlaProcess, binary, tools, wait_for};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::rig::{Rest, WAIT, content, expect, file_sink, options, produce, quick, with};

#[track_caller]
fn ottla(line: &str) {
    let output = Command::new(binary::ottla()).args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// A paused sink of the topic `t`, which has written its only record, `a`.
struct PausedSink {
    broker: OttlaProcess,
    rest: Rest,
    directory: tempfile::TempDir,
}

impl PausedSink {
    fn start(more: Value) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let broker = options(directory.path()).start();
        let sink = Self { rest: Rest(broker.http().url()), broker, directory };
        // The transaction's marker takes the offset 1.
        let mut kcat = tools::kcat();
        kcat.args(["-P", "-t", "t", "-Xtransactional.id=t", "-b", &sink.broker.bootstrap()]);
        let input = sink.directory.path().join("in");
        std::fs::write(&input, "a").unwrap();
        assert!(kcat.arg(input).status().unwrap().success());
        sink.rest.create("out", &with(file_sink(&sink.directory.path().join("out"), "t"), more));
        sink.expect("a\n");
        wait_for("the marker", WAIT, || (sink.offset() == 2).then_some(()));
        sink.rest.call("PUT", "/connectors/out/pause", &Value::Null);
        sink.rest.wait_for("out", "PAUSED");
        sink
    }

    fn offset(&self) -> Value {
        let (_, found) = self.rest.call("GET", "/connectors/out/offsets", &Value::Null);
        found["offsets"][0]["offset"]["kafka_offset"].clone()
    }

    /// Writes `lines`, deletes what precedes `start`, and lets the sink run.
    fn resume_after(&self, lines: &str, start: i64) {
        let bootstrap = self.broker.bootstrap();
        produce(&bootstrap, "t", lines);
        ottla(&format!("trim t --offset {start} --yes -b {bootstrap}"));
        self.rest.call("PUT", "/connectors/out/resume", &Value::Null);
    }

    #[track_caller]
    fn expect(&self, written: &str) {
        expect(written, || content(&self.directory.path().join("out")));
    }

    /// Waits until the task's `field` has `words`, and returns its text.
    #[track_caller]
    fn says(&self, field: &str, words: &str) -> String {
        let text = || self.rest.task("out")[field].as_str().map(str::to_owned);
        wait_for(words, WAIT, || text().filter(|it| it.contains(words)))
    }

    /// Does what the command at the end of `text` does.
    fn acknowledge(&self, text: &str) {
        let time = text.trim_end_matches('`').rsplit('=').next();
        let change = json!({"ottla.warnings.acknowledged": time});
        assert_eq!(self.rest.call("PATCH", "/connectors/out/config", &change).0, 200);
    }
}

#[test]
#[ignore = "gate"]
fn a_sink_stays_at_a_gap_until_all_of_it_is_acknowledged() {
    let sink = PausedSink::start(json!({}));
    sink.resume_after("b\nc\nd\n", 4);
    let first = sink.says("trace", "t-0 from 1 to 3");
    sink.rest.call("POST", "/connectors/out/restart", &Value::Null);
    assert_eq!(sink.rest.wait_for("out", "FAILED")["trace"], first);
    wait_for("doctor's finding", WAIT, || {
        let mut doctor = Command::new(binary::ottla());
        let output = doctor.args(["doctor", "-b", &sink.broker.bootstrap()]).output();
        String::from_utf8_lossy(&output.unwrap().stdout).contains("may lack").then_some(())
    });

    sink.resume_after("e\n", 5);
    sink.acknowledge(&first);
    let second = sink.says("trace", "t-0 from 1 to 4");
    assert_eq!(sink.offset(), 2);
    sink.acknowledge(&second);
    sink.expect("a\ne\n");
    assert_eq!(sink.rest.wait_for("out", "RUNNING")["warning"], Value::Null);
}

#[test]
#[ignore = "gate"]
fn a_sink_with_a_reset_policy_passes_a_gap_and_warns_until_it_is_acknowledged() {
    let sink = PausedSink::start(json!({"consumer.override.auto.offset.reset": "earliest"}));
    sink.resume_after("b\nc\nd\n", 4);
    sink.expect("a\nd\n");
    sink.rest.call("POST", "/connectors/out/restart", &Value::Null);
    sink.acknowledge(&sink.says("warning", "t-0 from 1 to 3"));
    wait_for("a record of the new task", WAIT, || {
        produce(&sink.broker.bootstrap(), "t", "e\n");
        (sink.rest.task("out")["records"] != 0).then_some(())
    });
    assert_eq!(sink.rest.task("out")["warning"], Value::Null);
}

#[test]
#[ignore = "gate"]
fn a_deleted_marker_is_no_gap_and_a_new_sink_has_none() {
    let sink = PausedSink::start(json!({}));
    sink.resume_after("b\n", 2);
    sink.expect("a\nb\n");
    let file = sink.directory.path().join("new");
    sink.rest.create("new", &file_sink(&file, "t"));
    expect("b\n", || content(&file));
}

#[test]
#[ignore = "gate"]
fn nothing_is_repeated_after_an_empty_topic_was_created_again() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("out");
    let broker = options(directory.path()).start();
    let (rest, bootstrap) = (Rest(broker.http().url()), broker.bootstrap());
    let topics = |action: &str| ottla(&format!("topics {action} --topic t -b {bootstrap}"));
    topics("--create");
    rest.create("out", &file_sink(&file, "t"));
    wait_for("the first commit", WAIT, || {
        let (_, found) = rest.call("GET", "/connectors/out/offsets", &Value::Null);
        found["offsets"].get(0).map(drop)
    });
    topics("--delete");
    topics("--create");
    produce(&bootstrap, "t", "a\n");
    expect("a\n", || content(&file));
    rest.call("PUT", "/connectors/out/pause", &Value::Null);
    rest.wait_for("out", "PAUSED");
    produce(&bootstrap, "t", "b\n");
    rest.call("PUT", "/connectors/out/resume", &Value::Null);
    let written = wait_for("b", WAIT, || Some(content(&file)).filter(|it| it.contains('b')));
    assert_eq!(written, "a\nb\n");
}

/// What [`Letters`] has written, with its offsets.
static TARGET: Mutex<(String, Offsets)> = Mutex::new((String::new(), Offsets::new()));

/// A sink that stores offsets, and knows nothing of epochs.
struct Letters;

impl Sink for Letters {
    const CLASSES: &[&str] = &["Letters"];
    const SETTINGS: &[Setting] = &[];

    async fn start(_: &Config) -> Result<Self> {
        Ok(Self)
    }

    async fn open(&mut self, _: &[(String, i32)]) -> Result<Offsets> {
        Ok(TARGET.lock().1.clone())
    }

    async fn put(&mut self, records: &[SinkRecord], offsets: &Offsets) -> Result<()> {
        let mut target = TARGET.lock();
        target.0.extend(records.iter().filter_map(|it| it.record.value.value.as_str()));
        target.1.extend(offsets.clone());
        Ok(())
    }
}

/// Runs the sink until it has written `expected`, and returns its warning.
async fn run_sink(broker: &OttlaProcess, expected: &str) -> Option<String> {
    let client = Client::connect(&broker.bootstrap()).await.unwrap();
    let worker = Worker::builder(&client, "app", plugins().sink::<Letters>());
    let worker = worker.set("value.converter", "StringConverter").start().await.unwrap();
    worker.put("out", [("connector.class", "Letters"), ("topics", "t")]).await.unwrap();
    expect(expected, || TARGET.lock().0.clone());
    let warning = worker.status("out").await.unwrap().tasks[0].warning.clone();
    worker.close().await;
    warning
}

#[actix::test]
#[ignore = "gate"]
async fn an_applications_sink_gets_each_record_once_after_a_recovery_and_a_restore() {
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("file://{}", bucket.path().display());
    let mut broker = quick()
        .set("ottla.remote.url", &url)
        .set("ottla.backup.enable", true)
        .set("ottla.backup.interval.ms", 3_600_000)
        .start();
    let bootstrap = broker.bootstrap();
    let run = |line: &str| ottla(&format!("{line} -b {bootstrap}"));
    produce(&bootstrap, "t", "a\n");
    assert_eq!(run_sink(&broker, "a").await, None);
    // At each point, the group is behind the log, and the target later gets ahead of it.
    produce(&bootstrap, "t", "b\n");
    run("backup now");
    produce(&bootstrap, "t", "X\n");
    assert_eq!(run_sink(&broker, "abX").await, None);
    run("topics --delete --topic t");
    run("backup recover t");
    produce(&bootstrap, "t", "c\nd\n");
    assert!(run_sink(&broker, "abXcd").await.unwrap().contains("back to offset 2"));

    produce(&bootstrap, "t", "e\n");
    run("backup now");
    produce(&bootstrap, "t", "Y\n");
    run_sink(&broker, "abXcdeY").await;
    broker.kill();
    let home = tempfile::tempdir().unwrap();
    let data = home.path().join("data");
    ottla(&format!("restore {url} --data {}", data.display()));
    let restored = quick().data_dir(data).start();
    produce(&restored.bootstrap(), "t", "f\ng\n");
    run_sink(&restored, "abXcdeYfg").await;
}
