//! A consumer that asks for the group protocol of KIP-848 gets an immediate error.

use std::time::Duration;

use ottla_integration::tools::{Python, or_skip};
use ottla_integration::{ClientProgram, OttlaProcess};
use serde_json::json;

/// A timeout well below the minute that clients spend on retriable errors. It includes client
/// startup.
const AT_ONCE: Duration = Duration::from_secs(30);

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
