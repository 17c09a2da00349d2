//! `ottla cluster status` tells the truth about healthy, degraded and unavailable clusters.

use std::process::Command;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::UnregisterControllerRequest;
use ottla_integration::raw::RawClient;
use ottla_integration::{OttlaCluster, OttlaProcess, binary, poll_until};
use ottla_metadata::MetadataLevel;
use serde_json::{Value, json};

use crate::cluster::replicated;
use crate::cluster_faults::{command_output, wait_for_line};

const LEVEL: i16 = MetadataLevel::LATEST.0;

/// Polls `cluster status` until `is_expected` accepts its JSON, and returns that.
#[track_caller]
pub(crate) fn wait_for_status(bootstrap: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
    let mut last = Value::Null;
    let found = poll_until(Duration::from_secs(60), || {
        let mut command = Command::new(binary::ottla());
        command.args(["cluster", "status", "--output", "json", "--bootstrap-server", bootstrap]);
        let output = command.output().expect("it runs");
        last = serde_json::from_slice(&output.stdout).unwrap_or_default();
        assert_eq!(output.status.success(), last["status"] == "healthy", "{output:?}");
        is_expected(&last).then_some(())
    });
    assert!(found.is_some(), "unexpected status: {last:#}");
    last
}

/// The value of `field` for each node of a status.
pub(crate) fn of_nodes(status: &Value, field: &str) -> Value {
    status["nodes"].as_array().into_iter().flatten().map(|node| node[field].clone()).collect()
}

#[test]
fn a_single_broker_is_healthy() {
    let broker = OttlaProcess::with_defaults();
    command_output("topics --create --topic t --partitions 2", &broker.bootstrap());
    let text = command_output("cluster status", &broker.bootstrap());
    let row = text.lines().find(|line| line.starts_with("1 ")).unwrap_or_default();
    let (address, version) = (broker.bootstrap(), env!("CARGO_PKG_VERSION"));
    let expected =
        ["1", "broker,controller", &address, version, &LEVEL.to_string(), "up", "2", "2"];
    assert_eq!(row.split_whitespace().collect::<Vec<_>>(), expected, "{text}");
    assert!(
        text.contains("Active controller: 1\n") && text.ends_with("Status: healthy\n"),
        "{text}"
    );
}

#[test]
fn the_verdict_follows_the_failures() {
    let mut cluster = OttlaCluster::start(3, &replicated());
    let bootstrap = cluster.node(1).bootstrap();
    command_output("topics --create --topic t --replica-assignment 1:2:3", &bootstrap);
    command_output("topics --create --topic lone --replica-assignment 3", &bootstrap);
    let status = wait_for_status(&bootstrap, |it| {
        it["status"] == "healthy" && it["metadataLevel"] == LEVEL && it["partitions"] == 2
    });
    assert_eq!(of_nodes(&status, "replicas"), json!([1, 1, 2]));

    cluster.node(3).kill();
    let status = wait_for_status(&bootstrap, |it| {
        of_nodes(it, "state") == json!(["up", "up", "fenced"]) && it["activeController"].is_i64()
    });
    assert_eq!(
        (&status["status"], &status["offlinePartitions"]),
        (&json!("unavailable"), &json!(1))
    );
    command_output("topics --delete --topic lone", &bootstrap);
    wait_for_status(&bootstrap, |it| it["status"] == "degraded");

    // Without a quorum nobody fences broker 2, so the metadata still lists it as running.
    cluster.node(2).kill();
    let status =
        wait_for_status(&bootstrap, |it| it.is_object() && it["activeController"].is_null());
    assert_eq!(status["status"], "unavailable");
    assert_eq!(of_nodes(&status, "state"), json!(["up", "unreachable", "fenced"]));
}

#[test]
fn a_controller_is_listed_gets_no_replicas_and_is_not_unregistered_while_it_runs() {
    let mut cluster = OttlaCluster::start_single(&replicated());
    let bootstrap = cluster.node(1).bootstrap();
    let options = cluster.node(1).options().clone();
    let dir = tempfile::tempdir().expect("a directory");
    let mut controller = options
        .set("node.id", 9)
        .set("process.roles", "controller")
        .set("listeners", "CONTROLLER://127.0.0.1:0")
        .spawn(dir.path());
    let is_healthy_pair = |it: &Value| {
        it["status"] == "healthy"
            && of_nodes(it, "roles") == json!([["broker", "controller"], ["controller"]])
            && of_nodes(it, "supportedLevel") == json!([LEVEL, LEVEL])
    };
    wait_for_status(&bootstrap, is_healthy_pair);
    for (command, reason) in [
        ("topics --create --topic t --replication-factor 2", "exceeds the broker count of 1"),
        ("topics --create --topic t --replica-assignment 1:9", "only a controller"),
        ("cluster unregister --id 9", "controller 9 is still running"),
    ] {
        let output = command_output(command, &bootstrap);
        assert!(output.contains(reason), "{command}: {output}");
    }
    let mut client = RawClient::connect(cluster.node(1).port()).expect("it listens");
    let mut unregister = |id| {
        let request = UnregisterControllerRequest::default().with_controller_id(id);
        ResponseError::try_from_code(client.call(0, &request).expect("a response").error_code)
    };
    assert_eq!([1, 9].map(&mut unregister), [Some(ResponseError::InvalidRequest); 2]);
    wait_for_status(&bootstrap, is_healthy_pair);

    // One of two voters must leave the quorum before it stops, or the other has no majority.
    let run = |words: &str| command_output(words, &bootstrap);
    wait_for_line("Follower", || run("metadata-quorum describe --replication"));
    wait_for_line("Removed", || run("metadata-quorum remove-controller -i 9"));
    controller.stop(Duration::from_secs(60));
    poll_until(Duration::from_secs(60), || unregister(9).is_none().then_some(())).expect("done");
    wait_for_line("not registered", || run("cluster unregister --id 9"));
    assert_eq!(unregister(9), Some(ResponseError::ControllerIdNotRegistered));
}
