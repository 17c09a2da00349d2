//! The cluster routes: what a restricted user sees, resets, and users.

use std::time::Duration;

use ottla_integration::http::Http;
use ottla_integration::{OttlaOptions, OttlaProcess, wait_for};
use serde_json::{Value, json};

use super::SECURED;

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
fn a_user_is_created_once_and_deleted_with_its_grants() {
    let (broker, admin) = seeded();
    let create = |password: &str| {
        admin.post("/api/users", &json!({"name": "bob", "password": password})).status
    };
    assert_eq!(["", "first", "second"].map(create), [400, 204, 409]);
    let acls = ["bob", "carol", "dave"].map(|user| acl(user, "Topic", "open"));
    assert_eq!(admin.post("/api/acls", &json!({"acls": acls})).status, 204);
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
