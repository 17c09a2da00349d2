//! One grammar for all nouns, and one spelling of times, durations and sizes.

use ottla_integration::OttlaOptions;
use serde_json::json;

use super::fixture::Fixture;

fn start() -> Fixture {
    let options = OttlaOptions::default().with_http().set("offsets.topic.num.partitions", 1);
    Fixture::with(options.set("share.coordinator.state.topic.num.partitions", 1))
}

#[test]
fn the_http_api_refuses_to_delete_a_misspelt_setting() {
    let fixture = start();
    let http = fixture.broker.http();
    assert_eq!(http.post("/api/topics", &json!({"name": "t"})).status, 204);
    let patch = |body: &str| http.send("PATCH", "/api/topics/t/settings", body.as_bytes());
    let refused = patch(r#"{"retention.mss": null}"#);
    assert!(refused.status == 400 && refused.body.contains("mean retention.ms?"), "{refused:?}");
    assert_eq!(patch(r#"{"retention.ms": null}"#).status, 204);
}

#[test]
fn commands_and_the_http_api_take_the_same_times_and_units() {
    let fixture = start();
    let http = fixture.broker.http();
    let topic = json!({"name": "t", "settings": {"retention.bytes": "1.5GB"}});
    assert_eq!(http.post("/api/topics", &topic).status, 204);
    let changed = http.send("PATCH", "/api/topics/t/settings", br#"{"retention.ms": "36500d"}"#);
    assert_eq!(changed.status, 204, "{changed:?}");
    let settings = fixture.out("config --topic t", "");
    assert!(
        settings.contains("=1500000000 ") && settings.contains("=3153600000000 "),
        "{settings}"
    );

    // The first record was written on 2020-01-01 at 00:00 UTC.
    let records = json!([{"value": "old", "timestamp": 1_577_836_800_000_i64}, {"value": "new"}]);
    http.post("/api/topics/t/records", &json!({"records": records})).ok();
    for time in ["2019-12-31T22:45:00-0130", "1h30m"] {
        assert_eq!(fixture.out(&format!("consume t --since {time} --max-messages 1"), ""), "new\n");
        assert_eq!(fixture.out(&format!("get-offsets --topic t --time {time}"), ""), "t:0:1\n");
        let found = http.get(&format!("/api/topics/t/records?since={time}&timeout_ms=30s")).ok();
        assert_eq!(found["records"].as_array().unwrap().len(), 1, "{found}");
    }
    let reset = fixture.out("groups reset-offsets g --topic t --by-duration 1h --export", "");
    assert_eq!(reset.trim(), "t,0,1");
    assert!(fixture.refused("cluster balance --throttle 50M").contains("50MB, not '50M'"));
    fixture.out("cluster balance --throttle 50MB/s --timeout 2m", "");
}

#[test]
fn nouns_list_and_take_verbs() {
    let fixture = start();
    fixture.out("queues add jobs --group workers --config ottla.share.backoff.ms=2s", "");
    assert_eq!(fixture.json("queues list")[0]["topics"], json!(["jobs"]));
    assert!(fixture.out("queues describe jobs", "").contains("workers"));
    assert!(fixture.refused("queues describe mail").contains("there is no queue mail"));
    assert!(fixture.refused("queues lst").contains("list, describe, create"));
    for noun in ["configs", "context", "log-dirs", "reassign-partitions", "users"] {
        fixture.json(&format!("{noun} list"));
    }
    assert!(fixture.out("log-dirs --describe list a b", "").contains("jobs-0"));
    assert_eq!(fixture.json("scrub")[0]["damagedLogs"], 0);

    for kind in ["int", "long"] {
        fixture.write("s.avsc", &format!("\"{kind}\""));
        fixture.out("schemas register s --file s.avsc", "");
    }
    fixture.out("schemas delete s --version 2", "");
    assert_eq!(fixture.json("schemas")[0]["versions"], json!([1]));
    for line in [
        "schemas --version",
        "schemas --version list",
        "schemas list --version",
        "schemas --version --context prod",
        "topics --version list",
        "topics --version=1",
        "consume --version jobs",
    ] {
        assert_eq!(fixture.out(line, ""), "4.4.0\n", "{line}");
    }
    fixture.refused("schemas delete s --version");
    assert!(fixture.refused("topics delete jobs --version 2").contains("unknown option"));
}

#[test]
#[ignore = "gate"]
fn only_a_terminal_gets_tables_as_lists() {
    let fixture = start();
    fixture.out("queues create jobs --group workers", "");
    let (_, table) = fixture.on_terminal("topics", "");
    assert!(table.contains("PARTITIONS") && !table.contains("__consumer_offsets"), "{table}");
    let names = fixture.out("topics list", "");
    assert!(names.contains("__consumer_offsets\n") && names.ends_with("\njobs\n"), "{names}");
    assert!(fixture.on_terminal("groups list", "").1.contains("workers"));
    assert!(!fixture.out("groups list", "").contains("workers"));
}
