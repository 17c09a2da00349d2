//! Kafka's own exactly-once applications on three brokers that are killed again and again.
//!
//! A Connect worker copies a growing file to a topic with `FileStreamSource`, and Kafka Streams'
//! `WordCountDemo` counts the topic's words. The demo has no cache, so it writes every count of a
//! word: a lost or repeated record anywhere shows as a gap or a repetition in that sequence.
//!
//! `OTTLA_TEST_KILLS` sets the number of brokers to kill.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use ottla_integration::cluster::free_ports;
use ottla_integration::http::Http;
use ottla_integration::tools::{self, Java};
use ottla_integration::{ChildProcess, OttlaCluster, binary, wait_for};
use serde_json::json;

use crate::cluster::replicated;

/// The topics that the demo reads and writes.
pub(crate) const INPUT: &str = "streams-plaintext-input";
pub(crate) const OUTPUT: &str = "streams-wordcount-output";
const WORD_COUNT: &str = "org.apache.kafka.streams.examples.wordcount.WordCountDemo";
const WORDS_PER_LINE: usize = 3;
/// The interval at which the file grows by a line.
const PACE: Duration = Duration::from_millis(20);
/// The time that the applications have to start or to catch up, on a busy machine.
pub(crate) const PROGRESS_TIMEOUT: Duration = Duration::from_secs(240);

#[test]
#[ignore = "full"]
fn streams_and_connect_count_exactly_while_brokers_are_killed() {
    let java = Java::fetch();
    let kills = std::env::var("OTTLA_TEST_KILLS").map_or(3, |it| it.parse().expect("a number"));
    let options = replicated()
        .set("num.partitions", 3)
        .set("offsets.topic.num.partitions", 3)
        .set("transaction.state.log.num.partitions", 3)
        .set("group.initial.rebalance.delay.ms", 0);
    let mut cluster = OttlaCluster::start(3, &options);
    for topic in [INPUT, OUTPUT] {
        let mut create = std::process::Command::new(binary::ottla());
        create.args(["topics", "--create", "--topic", topic, "--bootstrap-server"]);
        let output = create.arg(cluster.bootstrap()).output().expect("the binary runs");
        assert!(output.status.success(), "{output:?}");
    }
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut file = File::create(dir.path().join("lines")).expect("a file");
    let _streams = start_streams(java, &cluster.bootstrap(), "classic", dir.path());
    let _connect = start_connect(java, &cluster, dir.path());

    let lines = &AtomicUsize::new(0);
    let mut slowest = Duration::ZERO;
    thread::scope(|scope| {
        // The file grows until this sender is dropped, which a panic also does.
        let (_growing, stopped) = channel::<()>();
        scope.spawn(move || {
            while stopped.recv_timeout(PACE) == Err(RecvTimeoutError::Timeout) {
                let text = line(lines.fetch_add(1, Ordering::Relaxed)) + "\n";
                file.write_all(text.as_bytes()).expect("the file grows");
            }
        });
        let wait_for_new_line = |cluster: &OttlaCluster| {
            wait_until_counted(&cluster.bootstrap(), lines.load(Ordering::Relaxed) + 1);
        };
        wait_for_new_line(&cluster);
        for victims in schedule(kills) {
            cluster.wait_for_isr("__transaction_state", 3);
            let killed_at = Instant::now();
            victims.iter().for_each(|&id| cluster.node(id).kill());
            if victims.len() == 1 {
                wait_for_new_line(&cluster);
            }
            cluster.start_again(&victims);
            wait_for_new_line(&cluster);
            slowest = slowest.max(killed_at.elapsed());
        }
    });
    let lines = lines.load(Ordering::Relaxed);
    wait_until_counted(&cluster.bootstrap(), lines);
    assert_exact(&cluster.bootstrap(), lines);
    let aborted = [(INPUT, lines), (OUTPUT, lines * WORDS_PER_LINE)].map(|(topic, committed)| {
        read(&cluster.bootstrap(), topic, "read_uncommitted", &["-f", "\n"]).len() - committed
    });
    println!("{kills} kills, {lines} lines, {aborted:?} aborted, slowest round {slowest:?}");
}

/// The brokers to kill in each round: alternately one and two, `kills` in all.
fn schedule(kills: u64) -> Vec<Vec<u64>> {
    let mut rounds: Vec<Vec<u64>> = Vec::new();
    for kill in 0..kills {
        // The second term rotates the roles, so that each broker also dies alone.
        let id = (kill + kill / 3) % 3 + 1;
        match rounds.last_mut() {
            Some(round) if kill % 3 == 2 => round.push(id),
            _ => rounds.push(vec![id]),
        }
    }
    rounds
}

pub(crate) fn line(number: usize) -> String {
    format!("a{} b{} line{number}", number % 7, number % 31)
}

/// Starts one of Kafka's programs with a properties file.
fn start(
    java: &Java,
    class: &str,
    properties: &str,
    env: &[(&str, &str)],
    dir: &Path,
) -> ChildProcess {
    let file = dir.join(format!("{class}.properties"));
    fs::write(&file, properties).expect("a file");
    let mut command = java.program(class);
    command.envs(env.iter().copied());
    // RocksDB unpacks its library, and a killed JVM does not remove it.
    command.arg(file).env("ROCKSDB_SHAREDLIB_DIR", dir).current_dir(dir);
    ChildProcess::start(class, &mut command, &dir.join(format!("{class}.log"))).expect("java runs")
}

pub(crate) fn start_streams(
    java: &Java,
    bootstrap: &str,
    protocol: &str,
    dir: &Path,
) -> ChildProcess {
    start(java, WORD_COUNT, &streams_properties(bootstrap, protocol), &[], dir)
}

/// Starts a static member of a streams group, which logs the header of each of its requests.
pub(crate) fn start_static_streams(java: &Java, bootstrap: &str, dir: &Path) -> ChildProcess {
    let properties = streams_properties(bootstrap, "streams") + "group.instance.id=static\n";
    start(java, WORD_COUNT, &properties, &[("NETWORK_LOG_LEVEL", "debug")], dir)
}

fn streams_properties(bootstrap: &str, protocol: &str) -> String {
    format!(
        "bootstrap.servers={bootstrap}\n\
         group.protocol={protocol}\n\
         processing.guarantee=exactly_once_v2\n\
         state.dir=state\n"
    )
}

fn start_connect(java: &Java, cluster: &OttlaCluster, dir: &Path) -> ChildProcess {
    let port = free_ports(1)[0];
    let properties = format!(
        "bootstrap.servers={}\n\
         listeners=http://127.0.0.1:{port}\n\
         group.id=connect\n\
         exactly.once.source.support=enabled\n\
         key.converter=org.apache.kafka.connect.storage.StringConverter\n\
         value.converter=org.apache.kafka.connect.storage.StringConverter\n\
         config.storage.topic=connect-configs\n\
         offset.storage.topic=connect-offsets\n\
         offset.storage.partitions=3\n\
         status.storage.topic=connect-status\n\
         status.storage.partitions=1\n\
         plugin.discovery=service_load\n",
        cluster.bootstrap()
    );
    let worker =
        start(java, "org.apache.kafka.connect.cli.ConnectDistributed", &properties, &[], dir);
    let config = json!({
        "connector.class": "FileStreamSource",
        "file": dir.join("lines"),
        "topic": INPUT,
        "exactly.once.support": "required",
        // After a full batch, the connector holds back buffered lines until the file grows again.
        "batch.size": 1_000_000,
        // Most kills then find a transaction of the worker open.
        "transaction.boundary": "interval",
        "transaction.boundary.interval.ms": 1500,
    })
    .to_string();
    let http = Http::new(format!("http://127.0.0.1:{port}"));
    wait_slowly("Connect to accept the connector", || {
        let response = http.try_send("PUT", "/connectors/lines/config", config.as_bytes()).ok()?;
        (200..300).contains(&response.status).then_some(())
    });
    worker
}

/// Waits for a condition that is expensive to check.
#[track_caller]
pub(crate) fn wait_slowly(what: &str, mut check: impl FnMut() -> Option<()>) {
    wait_for(what, PROGRESS_TIMEOUT, || {
        thread::park_timeout(Duration::from_millis(250));
        check()
    });
}

/// Waits until the committed output has as many records as `lines` lines have words.
#[track_caller]
pub(crate) fn wait_until_counted(bootstrap: &str, lines: usize) {
    wait_slowly(&format!("the words of {lines} lines"), || {
        let counted = read(bootstrap, OUTPUT, "read_committed", &["-f", "\n"]).len();
        (counted >= lines * WORDS_PER_LINE).then_some(())
    });
}

/// The lines that kcat prints for a topic. They are incomplete if a broker is unavailable.
fn read(bootstrap: &str, topic: &str, isolation: &str, format: &[&str]) -> Vec<String> {
    let mut kcat = tools::kcat();
    kcat.args(["-b", bootstrap, "-C", "-t", topic, "-e", "-q"]).args(format);
    kcat.args(["-X", "fetch.wait.max.ms=10", "-X", &format!("isolation.level={isolation}")]);
    let output = kcat.output().expect("kcat runs");
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

pub(crate) fn assert_exact(bootstrap: &str, lines: usize) {
    let mut written: Vec<String> = (0..lines).map(line).collect();
    let mut copied = read(bootstrap, INPUT, "read_committed", &[]);
    written.sort();
    copied.sort();
    let differs = written.iter().zip(&copied).find(|(written, copied)| written != copied);
    assert_eq!((copied.len(), differs), (lines, None), "Connect's copy of the file");

    let mut expected: BTreeMap<&str, u64> = BTreeMap::new();
    for word in written.iter().flat_map(|line| line.split(' ')) {
        *expected.entry(word).or_default() += 1;
    }
    let updates = read(bootstrap, OUTPUT, "read_committed", &["-s", "value=>Q", "-f", "%k %s\n"]);
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for update in &updates {
        let (word, count) = update.split_once(' ').expect("a word and its count");
        let next = counts.entry(word).or_default();
        *next += 1;
        assert_eq!(count, next.to_string(), "the next count of {word}");
    }
    assert!(counts == expected, "{} counts for {lines} lines", updates.len());
}
