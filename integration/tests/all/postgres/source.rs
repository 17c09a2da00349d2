//! The source's values, its tables as they come and change, and its slot.

use std::process::Command;

use ottla_integration::binary;
use serde_json::{Value, json};

use super::database::eventually;
use super::rig::{Rig, source};

/// A column's type, a value, and the JSON that Debezium writes for it by default.
pub(super) const TYPES: [(&str, &str, &str); 22] = [
    ("boolean", "t", "true"),
    ("bigint", "9223372036854775807", "9223372036854775807"),
    ("real", "-0.1", "-0.1"),
    ("float8", "Infinity", r#""Infinity""#),
    ("numeric(10,2)", "-1.28", r#""gA==""#),
    ("numeric", "3.14159", r#"{"scale":5,"value":"BMsv"}"#),
    ("money", "9.99", r#""A+c=""#),
    ("text", "\"a\"\\\n\t茶", r#""\"a\"\\\n\t茶""#),
    ("char(5)", "ab", r#""ab   ""#),
    ("bytea", "\\x00ff10", r#""AP8Q""#),
    ("bit(10)", "1000000011", r#""AwI=""#),
    ("jsonb", r#"{"a":[2]}"#, r#""{\"a\": [2]}""#),
    ("date", "1969-12-31", "-1"),
    ("time(3)", "13:14:15.123", "47655123"),
    ("timetz", "23:30:00.5+00", r#""23:30:00.5Z""#),
    ("timestamp", "2024-02-29 13:14:15.123456", "1709212455123456"),
    ("timestamptz", "1970-01-01 02:00+02", r#""1970-01-01T00:00:00.000000Z""#),
    ("interval", "-24 hours", "-86400000000"),
    ("text[]", r#"{"c,d",NULL,"NULL",""}"#, r#"["c,d",null,"NULL",""]"#),
    ("numeric(6,2)[]", "{1.50,-2}", r#"["AJY=","/zg="]"#),
    ("int4range", "[1,5]", r#""[1,6)""#),
    ("point", "(0,0)", r#"{"x":0.0,"y":0.0,"wkb":"AQEAAAAAAAAAAAAAAAAAAAAAAAAA","srid":null}"#),
];

/// Creates the table `types` with one row.
pub(super) fn create_types(rig: &Rig) {
    let columns = TYPES.iter().enumerate().map(|(at, it)| format!("'{}'::{} AS c{at}", it.1, it.0));
    let columns = columns.collect::<Vec<_>>().join(", ");
    rig.db.sql(&format!("CREATE TABLE types AS SELECT 1 AS id, {columns}"));
    rig.db.sql("ALTER TABLE types ADD PRIMARY KEY (id)");
}

#[test]
#[ignore = "gate"]
fn values_are_debeziums_and_outlive_later_ddl() {
    let rig = Rig::start();
    create_types(&rig);
    rig.db.sql("CREATE TABLE late (id int PRIMARY KEY, n int, m int, pin text, card text)");
    rig.capture(&json!({
        "column.exclude.list": ".*\\.pin", "column.mask.with.3.chars": "public.late.card",
        "provide.transaction.metadata": true, "heartbeat.interval.ms": 60_000,
    }));
    rig.db.sql("UPDATE types SET id = 1; UPDATE types SET id = 2");
    rig.assert_events("types", "r1 u1 d1 c2");
    for event in &rig.values("db.public.types", 2)[..2] {
        for (at, (kind, _, json)) in TYPES.iter().enumerate() {
            assert_eq!(event["after"][format!("c{at}")], json.parse::<Value>().unwrap(), "{kind}");
        }
    }
    assert_eq!(rig.values("db.transaction", 2)[1]["event_count"], 3);
    assert!(rig.values("__debezium-heartbeat.db", 1)[0]["ts_ms"].is_i64());

    rig.db.sql(
        "INSERT INTO late VALUES (1, 7, NULL, '1234', '5678'); DELETE FROM late;
         ALTER TABLE late ALTER n TYPE text, ALTER m SET NOT NULL;
         CREATE TABLE gone (id int PRIMARY KEY); INSERT INTO gone VALUES (1); DROP TABLE gone",
    );
    let after = json!({ "id": 1, "n": 7, "m": null, "card": "***" });
    assert_eq!(rig.values("db.public.late", 1)[0]["after"], after);
    rig.assert_events("gone", "c1");
    let other = source(&rig.db, &json!({ "topic.prefix": "other" }));
    rig.assert_refused(&other, &["slot.name", "belongs to the topic.prefix db"]);
}

#[test]
#[ignore = "gate"]
fn added_tables_are_complete_and_the_application_can_always_update() {
    let rig = Rig::start();
    for table in ["first", "excluded"] {
        rig.db.sql(&format!(
            "CREATE TABLE {table} (id int PRIMARY KEY); INSERT INTO {table} VALUES (1)"
        ));
    }
    let mut command = Command::new(binary::ottla());
    let url = format!("postgres://postgres@127.0.0.1:{}/postgres", rig.db.port);
    command.args(["connect", "postgres", &url, "--url", &format!("http://{}", rig.rest.0)]);
    let options = "--name source --set topic.prefix=db --set table.exclude.list=public.excluded";
    let output = command.args(options.split(' ')).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    rig.db.wait_for("SELECT state FROM pg_stat_replication", "streaming");
    rig.db.sql(
        "CREATE TABLE born (id int PRIMARY KEY); INSERT INTO born VALUES (1); DELETE FROM born;
         CREATE TABLE keyless (id int); INSERT INTO keyless VALUES (1); UPDATE keyless SET id = 2;
         CREATE TABLE copied AS SELECT 1 AS id; UPDATE copied SET id = 2;
         CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY LIST (id);
         CREATE TABLE part PARTITION OF parts DEFAULT; INSERT INTO parts VALUES (1);
         DELETE FROM parts; ALTER TABLE born DROP CONSTRAINT born_pkey; DELETE FROM born",
    );
    rig.assert_events("born", "c1 d1");
    rig.assert_events("part", "c1 d1");
    rig.assert_events("copied", "r2");
    let warns = || rig.rest.task("source").to_string().contains("public.keyless has no replica");
    eventually(warns);
    assert!(warns());

    rig.stop_capture();
    rig.db.sql(
        "ALTER TABLE keyless ADD PRIMARY KEY (id);
         INSERT INTO first VALUES (2); INSERT INTO excluded VALUES (2)",
    );
    let wider = json!({ "table.exclude.list": "" });
    assert_eq!(rig.rest.call("PATCH", "/connectors/source/config", &wider).0, 200);
    rig.control("source", "resume");
    rig.assert_events("keyless", "c1 r2");
    rig.db.sql("INSERT INTO excluded VALUES (3)");
    rig.assert_events("excluded", "r1 r2 c3");
    rig.assert_events("first", "r1 c2");
}

#[test]
#[ignore = "gate"]
fn an_idle_slot_advances_and_a_lost_one_stops_the_connector() {
    let rig = Rig::start();
    rig.db.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)");
    rig.db.sql("CREATE PUBLICATION dbz_publication FOR ALL TABLES");
    rig.capture(&json!({}));
    let mut elsewhere = rig.db.client("psql");
    assert!(elsewhere.args(["-Xqc", "CREATE TABLE t ()", "template1"]).status().unwrap().success());
    let end = rig.db.sql("SELECT pg_current_wal_lsn()");
    rig.db.wait_for(
        &format!("CHECKPOINT; SELECT restart_lsn >= '{end}' FROM pg_replication_slots"),
        "t",
    );

    rig.rest.create("second", &source(&rig.db, &json!({})));
    assert!(rig.rest.wait_for("second", "FAILED").to_string().contains("its own slot.name"));
    rig.rest.call("DELETE", "/connectors/second", &Value::Null);

    let fails_with = |words: &str| {
        rig.control("source", "resume");
        eventually(|| rig.rest.task("source").to_string().contains(words));
        assert!(rig.rest.wait_for("source", "FAILED").to_string().contains(words));
    };
    rig.stop_capture();
    rig.db.sql("SELECT pg_drop_replication_slot('debezium'); INSERT INTO t VALUES (2)");
    fails_with("no longer exists");
    rig.db.sql("SELECT pg_create_logical_replication_slot('debezium', 'pgoutput')");
    rig.rest.call("POST", "/connectors/source/tasks/0/restart", &Value::Null);
    fails_with("was created again");
    rig.rest.call("PATCH", "/connectors/source/config", &json!({ "snapshot.mode": "when_needed" }));
    rig.assert_events("t", "r1 r1 r2");
}

#[test]
#[ignore = "full"]
fn a_requested_snapshot_ends_the_failure_of_a_slot_that_is_ahead() {
    let rig = Rig::start();
    rig.db.sql("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE u (id int PRIMARY KEY)");
    rig.capture(&json!({}));
    rig.stop_capture();
    rig.db.sql("INSERT INTO t VALUES (1); INSERT INTO u VALUES (2)");
    rig.db.sql("SELECT pg_replication_slot_advance('debezium', pg_current_wal_lsn())");
    rig.control("source", "resume");
    rig.assert_status("restored from a backup");
    assert!(rig.printed_by("snapshot source t").contains("snapshot of all tables has started"));
    rig.assert_events("t", "r1");
    rig.assert_events("u", "r2");
}
