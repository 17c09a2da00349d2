//! Two instances of Kafka Streams' `WordCountDemo` in a streams group (KIP-1071), and the command
//! that manages the group. The demo repartitions its input and keeps its counts in a store.
//! One instance is a static member.

use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;
use std::process::Stdio;

use kafka_protocol::messages::streams_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{
    ApiVersionsRequest, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest,
};
use ottla_integration::raw::RawClient;
use ottla_integration::tools::{self, Java};
use ottla_integration::{OttlaCluster, OttlaOptions};
use ottla_wire::codec::text;
use serde_json::Value;

use crate::cluster_faults::command_output;
use crate::transactions_exactly_once::{
    INPUT, OUTPUT, PROGRESS_TIMEOUT, assert_exact, line, start_static_streams, start_streams,
    wait_slowly, wait_until_counted,
};

const GROUP: &str = "streams-wordcount";

#[test]
#[ignore = "gate"]
fn kafka_streams_counts_exactly_through_a_handover_and_a_broker_crash() {
    let java = Java::fetch();
    let options = OttlaOptions::default()
        .set("num.partitions", 2)
        .set("offsets.topic.num.partitions", 1)
        .set("transaction.state.log.num.partitions", 1)
        .set("auto.create.topics.enable", false);
    let mut cluster = OttlaCluster::start(1, &options);
    let bootstrap = &cluster.bootstrap();
    for topic in [INPUT, OUTPUT] {
        command_output(&format!("topics --create --topic {topic}"), bootstrap);
    }
    let standby = "--add-config streams.num.standby.replicas=1";
    command_output(&format!("configs --alter --group {GROUP} {standby}"), bootstrap);
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    let mut first = start_static_streams(java, bootstrap, dirs[0].path());
    let mut second = start_streams(java, bootstrap, "streams", dirs[1].path());
    wait_for_tasks(bootstrap, &[[2, 1], [2, 1]]);
    count(&cluster, 0..100);
    compare_with_kafkas_tool(java, bootstrap);
    assert_shown_by_general_commands(&mut cluster);
    let reset = format!("streams-application-reset --application-id {GROUP}");
    assert!(command_output(&reset, bootstrap).contains("still has 2 members"));
    let refused = command("--delete --delete-all-internal-topics", bootstrap);
    assert!(refused.contains("could not be deleted"), "{refused}");

    cluster.node(1).kill();
    cluster.start_again(&[1]);
    count(&cluster, 100..200);
    first.stop(PROGRESS_TIMEOUT);
    let client = &mut RawClient::connect(cluster.node(1).port()).unwrap();
    remove_static_member(client);
    assert_newest_versions(java, client, &first.output());
    wait_for_tasks(bootstrap, &[[4, 0]]);
    count(&cluster, 200..300);
    assert_exact(&cluster.bootstrap(), 300);

    second.stop(PROGRESS_TIMEOUT);
    wait_for_tasks(bootstrap, &[]);
    reset_and_delete(bootstrap);
}

/// Checks that the stopped member has kept its tasks, and then removes it for good.
fn remove_static_member(client: &mut RawClient) {
    let request = StreamsGroupDescribeRequest::default()
        .with_group_ids(vec![text(GROUP).into()])
        .with_include_topology_description(true);
    let DescribedGroup { members, assignor_name, topology_description_status: status, .. } =
        client.call(1, &request).expect("a description").groups.remove(0);
    assert_eq!((assignor_name.as_deref(), status), (Some("sticky"), 1));
    let member = members.iter().find(|it| it.instance_id.as_deref() == Some("static-1"));
    let member = member.expect("the static member");
    assert!(member.member_epoch == -2 && !member.assignment.active_tasks.is_empty(), "{member:?}");
    let leave = StreamsGroupHeartbeatRequest::default()
        .with_group_id(text(GROUP).into())
        .with_member_id(member.member_id.clone())
        .with_instance_id(member.instance_id.clone())
        .with_member_epoch(-1);
    assert_eq!(client.call(1, &leave).expect("a response").error_code, 0);
}

/// Checks that the broker offers the newest version of each API that Java knows, and that the
/// clients inside Kafka Streams, whose `log` this is, use it.
fn assert_newest_versions(java: &Java, client: &mut RawClient, log: &str) {
    let mut program = java.program("Client");
    program.arg("unused:1").stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut program = program.spawn().expect("java runs");
    let mut stdin = program.stdin.take().expect("a pipe");
    stdin.write_all(br#"{"do": "versions"}"#).expect("java reads");
    drop(stdin);
    let output = program.wait_with_output().expect("java ends");
    let mut event: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let newest: BTreeMap<String, (i16, i16)> =
        serde_json::from_value(event["apis"].take()).expect("keys and versions");
    let offered = client.call(0, &ApiVersionsRequest::default()).expect("a response").api_keys;
    for (name, &(key, version)) in &newest {
        let is_lacking = name.contains("DELEGATION_TOKEN") || name.contains("TELEMETRY");
        let found = offered.iter().find(|it| it.api_key == key).map(|it| it.max_version);
        assert_eq!(found, (!is_lacking).then_some(version), "{name}");
    }
    // A consumer falls back to an older version while it does not know a topic's id.
    let mut sent = BTreeMap::new();
    for header in log.split("RequestHeader(apiKey=").skip(1) {
        let (name, rest) = header.split_once(", apiVersion=").expect("a version");
        let version: i16 = rest.split(',').next().and_then(|it| it.parse().ok()).expect("a number");
        let highest = sent.entry(name).or_insert(version);
        *highest = version.max(*highest);
    }
    assert!(sent.iter().all(|(name, version)| newest[*name].1 == *version), "{sent:?}");
    let expected =
        ["API_VERSIONS", "FETCH", "PRODUCE", "STREAMS_GROUP_HEARTBEAT", "TXN_OFFSET_COMMIT"];
    assert!(expected.iter().all(|name| sent.contains_key(name)), "{sent:?}");
}

fn command(words: &str, bootstrap: &str) -> String {
    command_output(&format!("streams-groups --group {GROUP} {words}"), bootstrap)
}

/// The list `field` of the group's description.
fn described(field: &str, bootstrap: &str) -> Option<Vec<Value>> {
    let text = command(&format!("--describe --{field} --output json"), bootstrap);
    // Notices follow the data.
    let groups = serde_json::Deserializer::from_str(&text).into_iter::<Value>().next()?.ok()?;
    groups[0][field].as_array().cloned()
}

/// Waits until each member has these numbers of active and standby tasks.
fn wait_for_tasks(bootstrap: &str, expected: &[[usize; 2]]) {
    wait_slowly(&format!("members with {expected:?} tasks"), || {
        let counts = described("members", bootstrap)?.into_iter().map(|member| {
            ["activeTasks", "standbyTasks"].map(|role| member[role].as_array().map_or(0, Vec::len))
        });
        counts.eq(expected.iter().copied()).then_some(())
    });
}

fn count(cluster: &OttlaCluster, lines: Range<usize>) {
    let mut kcat = tools::kcat();
    kcat.args(["-b", &cluster.bootstrap(), "-P", "-t", INPUT, "-K:"]).stdin(Stdio::piped());
    let mut kcat = kcat.spawn().expect("kcat runs");
    let input = kcat.stdin.as_mut().expect("a pipe");
    lines.clone().for_each(|at| writeln!(input, "{at}:{}", line(at)).expect("kcat reads"));
    assert!(kcat.wait().expect("kcat ends").success());
    wait_until_counted(&cluster.bootstrap(), lines.end);
}

fn compare_with_kafkas_tool(java: &Java, bootstrap: &str) {
    let view = "--describe --members --verbose";
    let mut tool = java.program("org.apache.kafka.tools.streams.StreamsGroupCommand");
    tool.args(["--bootstrap-server", bootstrap, "--group", GROUP]).args(view.split(' '));
    let output = tool.output().expect("java runs");
    assert_eq!(command(view, bootstrap), String::from_utf8_lossy(&output.stdout));
}

fn assert_shown_by_general_commands(cluster: &mut OttlaCluster) {
    let bootstrap = &cluster.bootstrap();
    let listed = command_output("groups", bootstrap);
    assert!(listed.contains(" streams\n"), "{listed}");
    let members = command_output(&format!("groups {GROUP} --members --verbose"), bootstrap);
    assert!(members.contains(INPUT) && members.contains("-repartition:"), "{members}");
    let file = cluster.node(1).data_dir().join(format!("__consumer_offsets-0/{:020}.log", 0));
    let args = ["--offsets-decoder".to_owned(), format!("--files={}", file.display())];
    let dump = crate::cli::ottla("dump-log", &args, "").out;
    assert!(dump.contains("stateChangelogTopics") && !dump.contains("skipping"), "{dump}");
}

fn reset_and_delete(bootstrap: &str) {
    let input_lag = || -> i64 {
        let rows = described("offsets", bootstrap).expect("the offsets");
        rows.iter().filter(|row| row["topic"] == INPUT).filter_map(|row| row["lag"].as_i64()).sum()
    };
    let internal_topics = || command_output("topics --list", bootstrap).matches("KSTREAM").count();
    let rewind = "--reset-offsets --all-input-topics --to-earliest --execute";
    let refused = command(&format!("{rewind} --delete-internal-topic {OUTPUT}"), bootstrap);
    assert!(refused.contains("is not an internal topic"), "{refused}");
    assert_eq!(input_lag(), 0);
    command(rewind, bootstrap);
    assert_eq!(input_lag(), 300);
    command("--delete-offsets --all-input-topics", bootstrap);
    assert_eq!((input_lag(), internal_topics()), (0, 2));
    command("--delete --delete-all-internal-topics", bootstrap);
    assert_eq!((described("members", bootstrap), internal_topics()), (None, 0));
    assert!(command_output("topics --list", bootstrap).contains(OUTPUT));
}
