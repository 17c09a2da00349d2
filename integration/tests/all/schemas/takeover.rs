//! A topic `_schemas` that Karapace wrote gives the same answers here.

use std::time::Duration;

use ottla_integration::{OttlaOptions, wait_for};
use serde_json::Value;

use super::{cli, fixed, json_lines};

fn includes(found: &Value, expected: &Value) -> bool {
    match (found, expected) {
        (_, Value::Object(fields)) => fields.iter().all(|(name, it)| includes(&found[name], it)),
        (Value::Array(found), Value::Array(all)) => {
            found.len() == all.len() && all.iter().all(|it| found.contains(it))
        }
        _ => found == expected,
    }
}

#[test]
fn karapaces_topic_keeps_its_answers_and_ids_with_either_tombstone() {
    let broker = OttlaOptions::default().with_http().start();
    let (http, at) = (broker.http(), &broker.bootstrap());
    // The id that the first round assigns stays taken after its topic is deleted.
    for (tombstone, next_id) in [("", 11), ("NULL", 12)] {
        wait_for("an empty registry", Duration::from_secs(60), || {
            (http.get("/subjects").body == "[]").then_some(())
        });
        let mut lines = String::new();
        for record in json_lines(include_str!("../../../fixtures/karapace-records.jsonl")) {
            let value = record["value"].as_str().filter(|it| !it.is_empty()).unwrap_or(tombstone);
            lines.extend([record["key"].as_str().unwrap(), "|", value, "\n"]);
        }
        cli(at, "produce _schemas --key-separator | --reader-property null.marker=NULL", &lines)
            .unwrap();
        for answer in json_lines(include_str!("../../../fixtures/karapace-answers.jsonl")) {
            let found = http.get(answer["get"].as_str().unwrap());
            let is_same =
                answer["status"] == found.status && includes(&found.json(), &answer["body"]);
            assert!(is_same, "{answer}: {}", found.body);
        }
        let mark = cli(at, "consume _schemas --max-messages 21 --timeout-ms 60000", "").unwrap();
        assert!(mark.ends_with("{\"ottla.max.id\":10}\n"), "{mark}");
        assert_eq!(http.post("/subjects/new/versions", &fixed(1)).ok()["id"], next_id);
        http.get(&format!("/schemas/ids/{next_id}")).ok();
        let refusal = cli(at, "topics --delete --topic _schemas", "").unwrap_err();
        assert!(refusal.contains("cleanup.policy=delete"), "{refusal}");
        cli(at, "configs --alter --topic _schemas --add-config cleanup.policy=delete", "").unwrap();
        cli(at, "topics --delete --topic _schemas", "").unwrap();
    }
}

#[test]
fn a_copy_with_shifted_offsets_keeps_its_ids_and_doctor_reports_it() {
    let broker = OttlaOptions::default().with_http().start();
    let at = &broker.bootstrap();
    let key = r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1,"seq":5}"#;
    let value = r#"{"id":1,"schema":"\"int\""}"#;
    cli(at, "produce _schemas --key-separator |", &format!("{key}|{value}\n")).unwrap();
    let report = cli(at, "doctor", "").unwrap_err();
    assert!(
        report.contains("meant for offset 5") && report.contains("flush.messages=1"),
        "{report}"
    );
    assert_eq!(broker.http().post("/subjects/b/versions", &fixed(1)).ok()["id"], 2);
    assert!(!cli(at, "doctor", "").unwrap_err().contains("flush.messages=1"));
}
