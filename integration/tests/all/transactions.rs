//! Transactions of third-party clients. Each client performs single steps on command, so that one
//! scenario serves all of them.

use std::process::Command;

use ottla_integration::tools::{Go, Java, Node, Python};
use ottla_integration::{Broker, ClientProgram};
use serde_json::{Value, json};
use tempfile::TempDir;

/// A transaction timeout that no test reaches.
const LONG_MS: u32 = 600_000;
/// A transaction timeout that leaves time for one write on a busy machine.
const SHORT_MS: u32 = 10_000;

/// A client program with named transactional producers. All topics have one partition.
pub(crate) struct Client {
    program: ClientProgram,
    _dir: TempDir,
}

impl Client {
    pub(crate) fn start(command: Command, bootstrap: &str, topics: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut program = ClientProgram::start("client", command, bootstrap, dir.path());
        for topic in topics {
            program.call(&json!({"do": "create", "topic": topic, "partitions": 1}));
        }
        Self { program, _dir: dir }
    }

    #[track_caller]
    fn attempt(&mut self, producer: &str, step: &str, mut command: Value) -> Value {
        command["do"] = json!("transaction");
        command["producer"] = json!(producer);
        command["step"] = json!(step);
        self.program.call(&command).pop().expect("a last event")
    }

    #[track_caller]
    fn step_with(&mut self, producer: &str, step: &str, fields: Value) -> Value {
        let done = self.attempt(producer, step, fields);
        assert!(done["refused"].is_null(), "{step} of {producer}: {done}");
        done
    }

    /// Performs `begin`, `commit`, `abort` or `close`.
    #[track_caller]
    pub(crate) fn step(&mut self, producer: &str, step: &str) {
        self.step_with(producer, step, json!({}));
    }

    /// Starts a producer with the transactional id `id`.
    #[track_caller]
    pub(crate) fn init(&mut self, producer: &str, id: &str) {
        self.step_with(producer, "init", json!({"id": id, "timeout_ms": LONG_MS}));
    }

    /// Writes a record in the open transaction and waits for its acknowledgement.
    #[track_caller]
    pub(crate) fn send(&mut self, producer: &str, topic: &str, value: &str) {
        self.step_with(producer, "send", json!({"topic": topic, "value": value}));
    }

    /// Begins a transaction and writes `value` to each topic.
    #[track_caller]
    pub(crate) fn write(&mut self, producer: &str, topics: &[&str], value: &str) {
        self.step(producer, "begin");
        topics.iter().for_each(|topic| self.send(producer, topic, value));
    }

    /// Starts a producer that is named after `group`, and begins a transaction that holds the
    /// group's offset after its next record of the topic `in`. Returns that record's value.
    #[track_caller]
    pub(crate) fn consume(&mut self, group: &str) -> String {
        self.init_member(group);
        self.consume_next(group)
    }

    /// Starts the producer of [`Self::consume`].
    #[track_caller]
    pub(crate) fn init_member(&mut self, group: &str) {
        let fields = json!({"id": group, "timeout_ms": LONG_MS, "group": group, "topic": "in"});
        self.step_with(group, "init", fields);
    }

    /// Like [`Self::consume`], with the producer that is running already.
    #[track_caller]
    pub(crate) fn consume_next(&mut self, group: &str) -> String {
        self.step(group, "begin");
        let done = self.step_with(group, "consume", json!({"group": group, "topic": "in"}));
        done["value"].as_str().expect("a value").to_owned()
    }

    /// The error of a commit that must fail.
    #[track_caller]
    pub(crate) fn failed_commit(&mut self, producer: &str) -> String {
        let done = self.attempt(producer, "commit", json!({}));
        done["refused"].as_str().expect("the commit fails").to_owned()
    }

    /// The committed values that a new consumer reads, up to the poll that returns `last`.
    pub(crate) fn read_committed(&mut self, topic: &str, last: &str) -> Vec<String> {
        let isolation = "read_committed";
        let command = json!({"do": "values", "topic": topic, "isolation": isolation, "last": last});
        let mut done = self.program.call(&command).pop().expect("a last event");
        serde_json::from_value(done["values"].take()).expect("values")
    }

    /// Asserts what a new consumer reads, up to the poll that returns the last expected value.
    #[track_caller]
    pub(crate) fn assert_reads(&mut self, isolation: &str, topic: &str, expected: &[&str]) {
        let last = expected.last();
        let command = json!({"do": "values", "topic": topic, "isolation": isolation, "last": last});
        let done = self.program.call(&command).pop().expect("a last event");
        assert_eq!(done["values"], json!(expected), "{isolation} of {topic}");
    }
}

/// Runs the whole scenario. `fenced` is a part of the client's error for a fenced producer.
fn run(command: Command, fenced: &str) {
    let broker = Broker::start(&[
        ("group.initial.rebalance.delay.ms", "0"),
        ("offsets.topic.num.partitions", "3"),
        ("transaction.state.log.num.partitions", "3"),
    ]);
    let topics = ["a", "b", "in", "out", "fenced", "slow"];
    let client = &mut Client::start(command, &broker.bootstrap(), &topics);
    client.init("main", "main");
    commit_and_abort(client);

    // This transaction times out while the next parts run.
    client.step_with("slow", "init", json!({"id": "slow", "timeout_ms": SHORT_MS}));
    client.write("slow", &["slow"], "late");
    client.write("main", &["slow"], "behind");
    client.step("main", "commit");

    offsets_in_the_transaction(client);
    fencing(client, fenced);

    client.assert_reads("read_committed", "slow", &["behind"]);
    client.failed_commit("slow");
    client.init("restarted", "slow");
    client.write("restarted", &["slow"], "in time");
    client.step("restarted", "commit");
    client.assert_reads("read_committed", "slow", &["behind", "in time"]);
}

fn commit_and_abort(client: &mut Client) {
    let topics = ["a", "b"];
    for (value, end) in [("1", "commit"), ("2", "abort"), ("3", "commit")] {
        client.write("main", &topics, value);
        client.step("main", end);
    }
    client.write("main", &topics, "4");
    for topic in topics {
        client.assert_reads("read_uncommitted", topic, &["1", "2", "3", "4"]);
        client.assert_reads("read_committed", topic, &["1", "3"]);
    }
    client.step("main", "commit");
    topics.iter().for_each(|topic| client.assert_reads("read_committed", topic, &["1", "3", "4"]));
}

fn offsets_in_the_transaction(client: &mut Client) {
    for value in ["x", "y"] {
        client.write("main", &["in"], value);
        client.step("main", "commit");
    }
    for (value, end) in [("x", "abort"), ("x", "commit"), ("y", "commit")] {
        assert_eq!(client.consume("copy"), value);
        client.send("copy", "out", value);
        client.step("copy", end);
        client.step("copy", "close");
    }
    client.assert_reads("read_committed", "out", &["x", "y"]);
}

fn fencing(client: &mut Client, fenced: &str) {
    client.init("old", "shared");
    client.write("old", &["fenced"], "old");
    client.init("new", "shared");
    client.write("new", &["fenced"], "new");
    let error = client.failed_commit("old");
    assert!(error.contains(fenced), "{error}");
    client.step("new", "commit");
    client.assert_reads("read_committed", "fenced", &["new"]);
}

#[test]
#[ignore = "gate"]
fn java_client() {
    let java = Java::fetch();
    run(java.program("Client"), "ProducerFencedException");
}

#[test]
#[ignore = "gate"]
fn librdkafka() {
    let python = Python::fetch();
    run(python.program("confluent.py"), "_FENCED");
}

#[test]
#[ignore = "gate"]
fn kafka_python() {
    let python = Python::fetch();
    run(python.program("kafkapython.py"), "ProducerFenced");
}

#[test]
#[ignore = "gate"]
fn aiokafka() {
    let python = Python::fetch();
    run(python.program("aio.py"), "ProducerFenced");
}

#[test]
#[ignore = "gate"]
fn franz_go() {
    let go = Go::fetch();
    run(go.client("franz-go"), "PRODUCER_FENCED");
}

#[test]
#[ignore = "gate"]
fn sarama() {
    let go = Go::fetch();
    run(go.client("sarama"), "which fences the current one");
}

/// KafkaJS sends a version of EndTxn that is older than `PRODUCER_FENCED`.
#[test]
#[ignore = "gate"]
fn kafkajs() {
    let node = Node::fetch();
    run(node.program("kafkajs.js"), "INVALID_PRODUCER_EPOCH");
}
