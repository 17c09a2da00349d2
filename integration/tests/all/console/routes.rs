//! The cluster routes: what a restricted user sees, resets, users, clients and samples.

use std::time::Duration;

use kafka_protocol::messages::DescribeClusterRequest;
use ottla_client::{Admin, ClientConfig, Route};
use ottla_integration::http::Http;
use ottla_integration::{OttlaOptions, OttlaProcess, wait_for};
use serde_json::{Value, json};

use super::SECURED;
use crate::monitoring::run;

/// A broker whose topics `open` and `hidden` have ten records each, written at 1 to 10 s after the
/// epoch. Its groups `ours` and `theirs` are at offset 4 of both.
fn seeded() -> (OttlaProcess, Http) {
    let options = OttlaOptions::default().with_http().set("log.retention.ms", -1);
    let broker = SECURED.iter().fold(options, |all, (key, value)| all.set(key, value)).start();
    let admin = broker.http().login("admin", "secret");
    let records: Value = (1..=10).map(|n| json!({"value": "v", "timestamp": n * 1_000})).collect();
    for topic in ["open", "hidden"] {
        assert_eq!(admin.post("/api/topics", &json!({"name": topic, "partitions": 1})).status, 204);
        admin.post(&format!("/api/topics/{topic}/records"), &json!({"records": records})).ok();
        for group in ["ours", "theirs"] {
            let offsets = json!({"offsets": [{"topic": topic, "partition": 0, "offset": 4}]});
            assert_eq!(admin.put(&format!("/api/groups/{group}/offsets"), &offsets).status, 204);
        }
    }
    (broker, admin)
}

fn acl(user: &str, kind: &str, name: &str) -> Value {
    json!({"principal": format!("User:{user}"), "host": "*", "permission": "Allow",
        "operation": "Describe", "resource_type": kind, "pattern_type": "Literal",
        "resource_name": name})
}

#[test]
fn lists_and_history_cover_only_what_the_caller_may_describe() {
    let (broker, admin) = seeded();
    let acls = [acl("alice", "Topic", "open"), acl("alice", "Group", "ours")];
    assert_eq!(admin.post("/api/acls", &json!({"acls": acls})).status, 204);
    let alice = broker.http().login("alice", "secret");
    let lag = |user: &Http, query: &str| {
        wait_for("a sample", Duration::from_secs(90), || {
            user.get(&format!("/api/history{query}")).ok()["lag"].as_array()?.last()?.as_f64()
        })
    };
    assert_eq!([lag(&alice, ""), lag(&admin, "")], [6.0, 24.0]);
    assert_eq!([lag(&alice, "?topic=hidden"), lag(&alice, "?group=theirs")], [0.0, 0.0]);
    for path in ["/api/topics", "/api/groups", "/api/groups/ours"] {
        let body = alice.get(path).ok().to_string();
        assert!(body.contains("open") && !body.contains("hidden") && !body.contains("theirs"));
    }
    let age = |user: &Http| user.get("/api/groups/ours").ok()["lag_seconds"].as_f64();
    assert!(age(&admin) > Some(1e9) && age(&alice).is_none(), "timestamps need Read");
    for dry_run in [true, false] {
        let request = json!({"from": "open", "dry_run": dry_run});
        assert_eq!(alice.post("/api/groups/ours/redrive", &request).status, 403);
    }
}

#[test]
fn resets_stay_within_the_log_and_bad_requests_change_nothing() {
    let (_broker, admin) = seeded();
    for (to, expected) in [
        (json!("earliest"), "0"),
        (json!("latest"), "10"),
        (json!({"shift": -1}), "3"),
        (json!({"shift": i64::MAX}), "10"),
        (json!({"offset": "-5"}), "0"),
        (json!({"timestamp": 6_500}), "6"),
        (json!({"timestamp": -1}), "0"),
        (json!({"timestamp": 99_000}), "10"),
    ] {
        let plan = admin.post("/api/groups/ours/offsets/plan", &json!({"to": to})).ok();
        assert_eq!([0, 1].map(|at| plan["offsets"][at]["offset"].as_str()), [Some(expected); 2]);
    }
    let offsets = [0, 9].map(|index| json!({"topic": "open", "partition": index, "offset": "9"}));
    assert_eq!(admin.put("/api/groups/ours/offsets", &json!({"offsets": offsets})).status, 404);
    assert_eq!(admin.delete("/api/topics/open/records?partition=1").status, 400);
    assert_eq!(admin.get("/api/groups/ours").ok()["lag"], 12);
    assert_eq!(admin.delete("/api/groups/ours").status, 204);
    for path in ["/api/groups/ours", "/api/topics/absent", "/api/brokers/9/actors"] {
        assert_eq!(admin.get(path).status, 404, "{path}");
    }
}

#[test]
fn the_position_of_a_redrive_is_deleted_only_on_request() {
    let (_broker, admin) = seeded();
    for group in ["ours.redrive", "absent.redrive"] {
        let offsets = json!({"offsets": [{"topic": "open", "partition": 0, "offset": 4}]});
        assert_eq!(admin.put(&format!("/api/groups/{group}/offsets"), &offsets).status, 204);
    }
    let paths = ["absent.redrive", "ours.redrive", "ours.redrive?ignore=redrive-position"];
    assert_eq!(paths.map(|it| admin.delete(&format!("/api/groups/{it}")).status), [204, 409, 204]);
}

#[test]
fn a_user_is_created_once_and_deleted_with_its_grants() {
    let (broker, admin) = seeded();
    let create = |password: &str| {
        admin.post("/api/users", &json!({"name": "bob", "password": password})).status
    };
    assert_eq!(["", "first", "second"].map(create), [400, 204, 409]);
    let acls = ["bob", "carol", "dave"].map(|user| acl(user, "Topic", "open"));
    assert_eq!(admin.post("/api/acls", &json!({"acls": acls})).status, 204);
    for name in ["open*", "open "] {
        let slip = json!({"acls": [acl("bob", "Topic", name)]});
        assert_eq!(admin.post("/api/acls", &slip).status, 409);
    }
    let bob = broker.http().login("bob", "first");
    bob.get("/api/topics/open").ok();
    admin.delete("/api/users/bob").ok();
    assert_eq!(admin.post("/api/acls/delete", &json!({"acls": [acls[1]]})).status, 204);
    assert_eq!(admin.get("/api/acls").ok()["acls"], json!([acls[2]]));
    // The server remembers a verified password for a few seconds, but the grant is gone at once.
    wait_for("the end of the login", Duration::from_secs(60), || {
        let status = bob.get("/api/topics/open").status;
        assert_ne!(status, 200);
        (status == 401).then_some(())
    });
}

#[actix::test]
async fn a_broker_reports_its_clients_only_to_those_who_may_describe_the_cluster() {
    const CLIENT_REPORT_TAG: i32 = 1_021;
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    for (super_user, is_reported) in [("User:ANONYMOUS", true), ("User:admin", false)] {
        let options = OttlaOptions::default().set("authorizer.class.name", authorizer);
        let broker = options.set("super.users", super_user).start();
        let admin = Admin::start(ClientConfig::new(&broker.bootstrap())).unwrap();
        let request = DescribeClusterRequest::default()
            .with_unknown_tagged_field(CLIENT_REPORT_TAG, "".into());
        let response = admin.ask(Route::Any, request).await.unwrap();
        assert_eq!(response.unknown_tagged_fields.contains_key(&CLIENT_REPORT_TAG), is_reported);
    }
}

#[test]
fn samples_can_be_produced_and_plain_text_cannot() {
    let broker = OttlaOptions::default().with_http().start();
    let http = broker.http();
    let avro = json!({"type": "record", "name": "Order", "fields": [
        {"name": "id", "type": {"type": "fixed", "name": "Id", "size": 4}},
        {"name": "size", "type": {"type": "enum", "name": "Size", "symbols": ["S"]}},
        {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 4}},
        {"name": "next", "type": ["Order", "null"]}]});
    let json = json!({"properties": {"id": {"type": "integer", "minimum": 1}}});
    let protobuf = r#"syntax = "proto3"; message Order { int64 id = 1; Order next = 2; }"#;
    for (format, schema) in
        [("AVRO", avro.to_string()), ("JSON", json.to_string()), ("PROTOBUF", protobuf.to_owned())]
    {
        let produce = || run(&format!("produce {format}"), &broker.bootstrap(), "espresso\n").err;
        assert!(produce().starts_with("Sent 1 record"));
        let schema = json!({"schemaType": format, "schema": schema});
        http.post(&format!("/subjects/{format}-value/versions"), &schema).ok();
        assert!(produce().contains("--ignore schema"));

        let samples = http.get(&format!("/api/topics/{format}/samples")).ok();
        let sample = samples["value"].as_str().unwrap();
        assert!(sample.starts_with(r#"{"id":"#) && samples["key"].is_null(), "{samples}");
        let done = run(&format!("produce {format} --schema latest"), &broker.bootstrap(), sample);
        assert!(done.err.starts_with("Sent 1 record"), "{done:?}");
    }
}

#[test]
#[cfg(all(target_os = "linux", not(ottla_posix)))]
fn recording_starts_without_a_visit_unless_there_is_no_topic() {
    let is_recording = |broker: &OttlaProcess| {
        let mut threads =
            std::fs::read_dir(format!("/proc/{}/task", broker.id())).unwrap().flatten();
        threads.any(|it| {
            std::fs::read_to_string(it.path().join("comm"))
                .is_ok_and(|name| name.contains("history"))
        })
    };
    let unused = OttlaOptions::default().with_http().start();
    let used = OttlaOptions::default().with_http().start();
    assert_eq!(run("topics create t", &used.bootstrap(), "").code, 0);
    wait_for("the recorder", Duration::from_secs(90), || is_recording(&used).then_some(()));
    assert!(!is_recording(&unused));
}
