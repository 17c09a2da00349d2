//! `ottla schemas import` copies a live registry.

use std::time::Duration;

use ottla_integration::{OttlaOptions, wait_for};
use serde_json::{Value, json};

use super::{cli, fixed};

#[test]
#[ignore = "gate"]
fn an_import_is_complete_and_repeatable_and_stops_at_a_conflict() {
    let brokers = [(); 2].map(|()| OttlaOptions::default().with_http().start());
    let [old, new] = brokers.each_ref().map(|it| it.http());
    let register =
        |subject: &str, body: Value| old.post(&format!("/subjects/{subject}/versions"), &body).ok();
    let user = json!({
        "schema": r#"{"type":"array","items":"F"}"#,
        "references": [{"name": "F", "subject": "z/shared", "version": 1}],
        "metadata": {"properties": {"owner": "shop"}},
    });
    old.put("/config", &json!({"compatibility": "NONE", "validateNewSchemas": false})).ok();
    for (subject, size) in [("z%2Fshared", 1), ("z%2Fshared", 2), (":.test:z%2Fshared", 3)] {
        register(subject, fixed(size));
    }
    register("a", user.clone());
    register(":.test:a", user);
    let erased = register("erased", fixed(4))["id"].as_i64();
    for path in ["erased", "erased?permanent=true", ":.test:a", ":.test:z%2Fshared"] {
        old.delete(&format!("/subjects/{path}")).ok();
    }
    old.put("/config/a", &json!({"compatibility": "FULL"})).ok();
    old.put("/config/:.test:", &json!({"compatibility": "FORWARD"})).ok();
    old.put("/mode/a", &json!({"mode": "READONLY"})).ok();

    let import = |options: &str| {
        let words = format!("schemas import --from {} {options}", old.url());
        cli(&brokers[1].bootstrap(), &words, "")
    };
    let copy = || {
        let report: Value = import("--output json").unwrap().parse().unwrap();
        for path in ["/schemas?deleted=true", "/config", "/config/a", "/config/:.test:", "/mode/a"]
        {
            assert_eq!(new.get(path).ok(), old.get(path).ok(), "{path}");
        }
        report["changed_versions"].clone()
    };
    import("--dry-run").unwrap();
    assert_eq!(copy(), 5);
    assert_eq!(copy(), 0);
    old.delete("/subjects/z%2Fshared/versions/2").ok();
    assert_eq!(copy(), 1);

    assert!(new.post("/subjects/z%2Fshared/versions", &fixed(5)).ok()["id"].as_i64() > erased);
    register("late", fixed(6));
    register("later", fixed(7));
    assert!(import("--output json").unwrap_err().contains("version 1 of late"));
    assert_eq!(new.get("/subjects/later/versions").status, 404);
}

#[test]
fn an_import_stops_at_settings_that_it_cannot_copy() {
    let brokers = [(); 2].map(|()| OttlaOptions::default().with_http().start());
    let [old, new] = brokers.each_ref().map(|it| it.http());
    old.post("/subjects/a/versions", &fixed(1)).ok();
    // As Confluent's registry stores it.
    let key = json!({"keytype": "CONFIG", "subject": "a", "magic": 0});
    let value = json!({"compatibilityLevel": "FULL", "compatibilityGroup": "major"});
    let record = format!("{key}|{value}\n");
    cli(&brokers[0].bootstrap(), "produce _schemas --key-separator |", &record).unwrap();
    let import = |options: &str| {
        let words = format!("schemas import --from {} {options}", old.url());
        cli(&brokers[1].bootstrap(), &words, "")
    };
    wait_for("the setting", Duration::from_secs(120), || {
        old.get("/config/a").body.contains("major").then_some(())
    });
    assert!(import("--output json").unwrap_err().contains("--ignore settings"));
    assert_eq!(new.get("/subjects/a/versions").status, 404);
    import("--ignore settings").unwrap();
}
