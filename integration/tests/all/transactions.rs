//! Clients that request transactions or the new group protocol get an immediate error that these
//! are unsupported.

use std::process::Command;
use std::time::Duration;

use ottla_integration::tools::{Java, Node, Python, or_skip};
use ottla_integration::{Broker, ClientProgram, OttlaProcess};
use serde_json::json;

/// A timeout well below the minute that clients spend on retriable errors. It includes client
/// startup.
const AT_ONCE: Duration = Duration::from_secs(30);

/// Asserts that starting a transaction fails with a client error that contains `words`.
fn assert_rejected(name: &str, command: Command, words: &str) {
    let broker = Broker::start(&[]);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut client = ClientProgram::start(name, command, &broker.bootstrap(), dir.path());
    let answer = client.call_within(&json!({"do": "transact"}), AT_ONCE);
    let refused = answer.last().and_then(|event| event["refused"].as_str()).unwrap_or_default();
    assert!(refused.contains(words), "{name} says only: {refused:?}");
}

#[test]
fn java_client_shows_the_reason() {
    if let Some(java) = or_skip(Java::fetch()) {
        assert_rejected(
            "java",
            java.program("Client"),
            "this broker does not support transactions",
        );
    }
}

#[test]
fn librdkafka_shows_the_reason() {
    if let Some(python) = or_skip(Python::fetch()) {
        assert_rejected(
            "confluent",
            python.program("confluent.py"),
            "this broker does not support transactions",
        );
    }
}

#[test]
fn librdkafka_and_the_log_tell_that_the_new_group_protocol_is_refused() {
    let Some(python) = or_skip(Python::fetch()) else { return };
    let broker = OttlaProcess::with_defaults();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let program = python.program("confluent.py");
    let mut client = ClientProgram::start("confluent", program, &broker.bootstrap(), dir.path());
    let answer = client.call_within(&json!({"do": "new_protocol"}), AT_ONCE);
    let refused = answer.last().and_then(|event| event["refused"].as_str()).unwrap_or_default();
    assert!(refused.contains("ConsumerGroupHeartbeat"), "{refused:?}");
    assert!(broker.log().contains("does not support group.protocol=consumer"), "{}", broker.log());
}

/// These clients show only the name of the error code, not the broker's message.
#[test]
fn clients_without_texts_give_up_at_once() {
    if let Some(python) = or_skip(Python::fetch()) {
        assert_rejected("kafka-python", python.program("kafkapython.py"), "UnsupportedVersion");
        assert_rejected("aiokafka", python.program("aio.py"), "UnsupportedVersion");
    }
    if let Some(node) = or_skip(Node::fetch()) {
        assert_rejected("kafkajs", node.program("kafkajs.js"), "Failed to find group coordinator");
    }
}
