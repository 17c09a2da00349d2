//! Sinks whose log changes beneath them. The runbook test covers the PostgreSQL sink.

use std::process::Command;

use ottla::connect::{Config, Offsets, Result, Setting, Sink, SinkRecord, Worker, plugins};
use ottla_client::Client;
use ottla_integration::{OttlaProcess, binary, wait_for};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::rig::{Rest, WAIT, content, expect, file_sink, options, produce, quick};

#[track_caller]
fn ottla(line: &str) {
    let output = Command::new(binary::ottla()).args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
#[ignore = "gate"]
fn a_gap_is_reported_until_it_is_acknowledged() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("out");
    let broker = options(directory.path()).start();
    let bootstrap = broker.bootstrap();
    let rest = Rest(broker.http().url());
    produce(&bootstrap, "t", "a\n");
    rest.create("out", &file_sink(&file, "t"));
    expect("a\n", || content(&file));
    rest.call("PUT", "/connectors/out/pause", &Value::Null);
    rest.wait_for("out", "PAUSED");
    produce(&bootstrap, "t", "b\nc\nd\n");
    ottla(&format!("trim t --offset 3 --yes -b {bootstrap}"));
    rest.call("PUT", "/connectors/out/resume", &Value::Null);
    expect("a\nd\n", || content(&file));

    rest.call("POST", "/connectors/out/restart", &Value::Null);
    let warning = || rest.task("out")["warning"].as_str().map(str::to_owned);
    let text = wait_for("the warning", WAIT, warning);
    assert!(text.contains("t-0 from 1 to 2"), "{text}");
    wait_for("doctor's finding", WAIT, || {
        let output = Command::new(binary::ottla()).args(["doctor", "-b", &bootstrap]).output();
        String::from_utf8_lossy(&output.unwrap().stdout).contains("may lack").then_some(())
    });
    let time = text.trim_end_matches('`').rsplit('=').next();
    rest.call("PATCH", "/connectors/out/config", &json!({"ottla.warnings.acknowledged": time}));
    wait_for("a record of the new task", WAIT, || {
        produce(&bootstrap, "t", "e\n");
        (rest.task("out")["records"] != 0).then_some(())
    });
    assert_eq!(warning(), None);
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
