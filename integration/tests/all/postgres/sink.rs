//! The sink with plain JSON, and with change events in JSON and Avro.

use std::process::Stdio;

use serde_json::{Value, json};

use super::database::eventually;
use super::rig::{Rig, replica, sink, with};
use super::source::create_types;

#[test]
#[ignore = "gate"]
fn a_bad_row_is_a_dead_letter_and_an_outage_is_not() {
    let mut rig = Rig::start();
    rig.db.sql("CREATE TABLE t (id int PRIMARY KEY, code varchar(3) UNIQUE, at timestamptz)");
    let hostile = r#"x\"); DROP TABLE t; --'"#;
    let lines = [
        r#"1|{"code":"a","at":1709212455123}"#,
        r#"2|{"code":"too long"}"#,
        r#"3|{"code":"a"}"#,
        r#"4|{"code":"\u0000"}"#,
        "5|[]",
        r#"|{"op":"u","source":{},"after":{"id":5}}"#,
        r#"|{"op":"d","source":{},"before":{"id":null,"code":"a"}}"#,
        &format!(r#"6|{{"{}":1}}"#, "n".repeat(64)),
        &format!(r#"7|{{"{hostile}":"{hostile}","price":10}}"#),
        r#"7|{"price":0.12345678901234567890}"#,
        r#"8|{"code":"b"}"#,
        "8|",
        r#"9|{"code":"b"}"#,
    ];
    rig.produce("t", &(lines.join("\n") + "\n"));
    let config = json!({
        "topics": "t", "insert.mode": "upsert", "pk.mode": "record_key", "pk.fields": "id",
        "delete.enabled": true, "auto.evolve": true, "errors.tolerance": "all",
        "errors.deadletterqueue.topic.name": "dead",
        "errors.deadletterqueue.topic.replication.factor": 1,
    });
    rig.rest.create("sink", &sink(&rig.db, &config));
    let rows = "1|a|2024-02-29 13:14:15.123+00||\n\
                7|||x\"); DROP TABLE t; --'|0.12345678901234567890\n9|b|||";
    rig.db.wait_for("SELECT * FROM t ORDER BY id", rows);

    rig.db.kill();
    // So many rows are first tried as COPY, which the existing keys reject.
    rig.produce("t", &(1..=2000).map(|id| format!("{id}|{{\"price\":1}}\n")).collect::<String>());
    rig.rest.wait_for("sink", "RESTARTING");
    rig.db.restart();
    rig.db.wait_for("SELECT sum(price), count(code) FROM t", "2000|2");
    rig.db.sql("ALTER TABLE t ALTER id TYPE bigint");
    rig.produce("t", "5000000000|{}\n");
    rig.db.wait_for("SELECT max(id) FROM t", "5000000000");
    rig.db.sql("ALTER TABLE t ADD parent bigint REFERENCES t");
    rig.produce("t", "0|{\"op\":\"c\",\"source\":{},\"after\":{\"parent\":-1}}\n");
    assert!(rig.rest.wait_for("sink", "FAILED").to_string().contains("drop the foreign key"));
    let bad: Vec<Value> =
        lines[1..8].iter().map(|it| it.split_once('|').unwrap().1.parse().unwrap()).collect();
    assert_eq!(rig.values("dead", bad.len()), bad);
}

#[test]
#[ignore = "gate"]
fn a_wider_schema_widens_its_columns_or_is_refused() {
    let rig = Rig::start();
    rig.db.sql("CREATE TABLE viewed (id int, f real); CREATE VIEW v AS TABLE viewed");
    let line = |[id, f]: [&str; 2], payload: Value| {
        let fields = json!([{"field": "id", "type": id}, {"field": "f", "type": f}]);
        format!(
            "|{}\n",
            json!({"schema": {"type": "struct", "fields": fields}, "payload": payload})
        )
    };
    let lines = [
        line(["int32", "float"], json!({"id": 1, "f": 0.5})),
        line(["int64", "double"], json!({"id": 2, "f": 1_234_567.891_234})),
        line(["int64", "double"], json!({"id": 5_000_000_000_i64, "f": 1})),
        line(["int64", "double"], json!({"id": 3, "f": 2})),
    ];
    for topic in ["t", "viewed"] {
        rig.produce(topic, &lines.concat());
    }
    let config = json!({
        "topics": "t,viewed", "auto.create": true, "auto.evolve": true, "errors.tolerance": "all",
        "value.converter": "JsonConverter", "value.converter.schemas.enable": true,
    });
    rig.rest.create("sink", &sink(&rig.db, &config));
    rig.db.wait_for("TABLE t ORDER BY id", "1|0.5\n2|1234567.891234\n3|2\n5000000000|1");
    rig.db.wait_for("TABLE viewed ORDER BY id", "1|0.5\n3|2");
}

#[test]
#[ignore = "gate"]
fn bad_rows_in_a_large_insert_cost_no_other_row() {
    let rig = Rig::start();
    rig.db.sql("CREATE TABLE t (id int CHECK (id <> 7))");
    // The server rejects one row while the sink, further on, rejects another.
    let line = |id| if id == 2000 { "|[]\n".to_owned() } else { format!("|{{\"id\":{id}}}\n") };
    rig.produce("t", &(1..=5000).map(line).collect::<String>());
    rig.rest.create("sink", &sink(&rig.db, &json!({"topics": "t", "errors.tolerance": "all"})));
    rig.db.wait_for("SELECT count(*), count(DISTINCT id), max(id) FROM t", "4998|4998|5000");
}

#[test]
#[ignore = "gate"]
fn a_task_that_stalls_in_a_copy_does_not_block_its_successor() {
    let rig = Rig::start();
    rig.db.sql("CREATE TABLE t (id int)");
    rig.produce("t", "|{\"id\":1}\n");
    rig.rest.create("sink", &sink(&rig.db, &json!({"topics": "t"})));
    rig.db.wait_for("SELECT sum(id) FROM t", "1");
    rig.control("sink", "stop");
    rig.rest.wait_for("sink", "STOPPED");

    // The session does not wait for its client yet, as when a lock holds up its `COPY`.
    let batch =
        "UPDATE ottla_sink_offsets SET next_offset = 2; SELECT pg_sleep(600); COPY t FROM STDIN";
    let mut stalled = rig.db.client("psql");
    let mut stalled = stalled.args(["-Xq", "-c", batch]).stdin(Stdio::piped()).spawn().unwrap();
    rig.db.wait_for("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'", "1");
    rig.produce("t", "|{\"id\":2}\n");
    rig.control("sink", "resume");
    rig.db.wait_for("SELECT sum(id) FROM t", "3");
    assert!(!stalled.wait().unwrap().success());
}

#[test]
#[ignore = "gate"]
fn keys_and_nulls_mean_what_they_mean_to_the_database() {
    let rig = Rig::start();
    rig.db.sql(
        "CREATE EXTENSION citext; CREATE TABLE t (id citext PRIMARY KEY, note text);
         ALTER ROLE postgres SET array_nulls = off",
    );
    rig.produce("t", "\"a\"|{\"note\":\"x\"}\n\"a\"|\n\"A\"|{\"note\":null}\n");
    let config = json!({
        "topics": "t", "insert.mode": "upsert", "pk.mode": "record_key", "pk.fields": "id",
        "delete.enabled": true,
    });
    rig.rest.create("sink", &sink(&rig.db, &config));
    rig.db.wait_for("SELECT id, note IS NULL FROM t", "A|t");
}

#[test]
#[ignore = "gate"]
fn a_partial_upsert_through_a_pooler_leaves_other_columns_and_sessions_alone() {
    let rig = Rig::start();
    let pooler = rig.db.pooler();
    rig.db.sql(
        "CREATE SCHEMA own; CREATE TABLE own.t (id int PRIMARY KEY, name text NOT NULL, n int);
         INSERT INTO own.t VALUES (1, 'kept')",
    );
    let session = "SELECT string_agg(name || setting, ' ') FROM pg_settings";
    let before = pooler.sql(&rig.db, session);
    rig.produce("t", "1|{\"n\":7}\n");
    let url = format!("postgres://postgres@127.0.0.1:{}/postgres?currentSchema=own", pooler.port);
    let config = json!({
        "connection.url": url, "topics": "t", "insert.mode": "upsert", "pk.mode": "record_key",
        "pk.fields": "id",
    });
    rig.rest.create("sink", &sink(&rig.db, &config));
    rig.db.wait_for("TABLE own.t", "1|kept|7");
    assert_eq!(pooler.sql(&rig.db, session), before);
}

fn change_events_keep_a_copy_equal(converters: impl Fn(&Rig) -> Value) {
    let rig = Rig::start();
    create_types(&rig);
    rig.db.sql(
        "CREATE TABLE docs (id int PRIMARY KEY, n int, body text NOT NULL);
         ALTER TABLE docs ALTER body SET STORAGE EXTERNAL;
         INSERT INTO docs SELECT n, 0, repeat(n::text, 3000) FROM generate_series(1, 3) n;
         CREATE TABLE twins (n int, doc json); ALTER TABLE twins REPLICA IDENTITY FULL;
         INSERT INTO twins VALUES (0); CREATE SCHEMA copy;
         CREATE TABLE copy.docs (LIKE docs INCLUDING ALL);
         CREATE TABLE ranks (id int PRIMARY KEY DEFERRABLE); INSERT INTO ranks VALUES (1), (2);
         ALTER TABLE ranks REPLICA IDENTITY FULL;
         CREATE TABLE copy.types AS SELECT id, c0, c1, c2, c3, c4, c5, c6 FROM types LIMIT 0;
         ALTER TABLE copy.types ADD PRIMARY KEY (id)",
    );
    rig.capture(&with(converters(&rig), &json!({ "skipped.operations": "none" })));
    rig.db.sql(
        "UPDATE docs SET n = 1; UPDATE docs SET id = 4 WHERE id = 2; DELETE FROM docs WHERE id = 3;
         ALTER TABLE docs ADD state text DEFAULT 'it''s new';
         INSERT INTO docs VALUES (5, 0, '', NULL); INSERT INTO types VALUES (2);
         UPDATE ranks SET id = id + 1;
         TRUNCATE twins; INSERT INTO twins VALUES (1, '{}'), (1, '{}'), (1, '{}'), (2, NULL);
         UPDATE twins SET n = 3 WHERE ctid = '(0,1)'; DELETE FROM twins WHERE n = 2",
    );
    let tables = ["types", "docs", "ranks", "twins"];
    rig.rest.create("sink", &with(replica(&rig.db, "copy", &tables), &converters(&rig)));
    for table in tables {
        let rows = |schema| format!("SELECT t::text FROM {schema}.{table} t ORDER BY 1");
        rig.db.wait_for(&rows("copy"), &rig.db.sql(&rows("public")));
    }
}

#[test]
#[ignore = "gate"]
fn change_events_in_json_keep_a_copy_equal() {
    change_events_keep_a_copy_equal(
        |_| json!({ "key.converter.schemas.enable": true, "value.converter.schemas.enable": true }),
    );
}

#[test]
#[ignore = "gate"]
fn change_events_in_avro_keep_a_copy_equal() {
    change_events_keep_a_copy_equal(|rig| {
        let (avro, url) =
            ("io.confluent.connect.avro.AvroConverter", format!("http://{}", rig.rest.0));
        json!({
            "key.converter": avro, "key.converter.schema.registry.url": url,
            "value.converter": avro, "value.converter.schema.registry.url": url,
        })
    });
}

#[test]
#[ignore = "gate"]
fn an_unused_key_is_ignored_and_a_time_in_an_unlikely_unit_is_refused_unless_stated() {
    let rig = Rig::start();
    rig.db.sql("CREATE TABLE guessed (id int PRIMARY KEY, at timestamptz)");
    rig.db.sql("CREATE TABLE told (LIKE guessed INCLUDING ALL)");
    rig.db.sql("CREATE TABLE insisted (LIKE guessed)");
    rig.produce("t", "table 4|{\"id\": 1, \"at\": 1798911471}\n");
    let to = |table| json!({"topics": "t", "table.name.format": table});
    let told = json!({
        "time.precision.mode": "seconds", "insert.mode": "upsert", "pk.mode": "record_key",
        "transforms": "k", "transforms.k.type": "ValueToKey", "transforms.k.fields": "id",
    });
    rig.rest.create("guessed", &sink(&rig.db, &to("guessed")));
    let millis = json!({"time.precision.mode": "connect"});
    rig.rest.create("insisted", &sink(&rig.db, &with(to("insisted"), &millis)));
    rig.rest.create("told", &sink(&rig.db, &with(to("told"), &told)));
    let by_key = json!({"pk.mode": "record_key", "pk.fields": "id"});
    rig.rest.create("keyed", &sink(&rig.db, &with(to("told"), &by_key)));
    rig.db.wait_for("SELECT extract(epoch FROM at)::float8 FROM told", "1798911471");
    let warning = |name| rig.rest.task(name)["warning"].to_string();
    let refusal = rig.rest.wait_for("guessed", "FAILED").to_string();
    assert!(refusal.contains("1970-01-21") && refusal.contains("time.precision.mode"), "{refusal}");
    rig.db.wait_for("SELECT count(*) FROM guessed", "0");
    eventually(|| warning("insisted").contains("1970-01-21"));
    assert_eq!(warning("told"), "null");
    assert!(rig.rest.wait_for("keyed", "FAILED").to_string().contains("key.converter"));

    rig.produce("t", "table 4|{\"id\": 1, \"at\": 1798911471.25}\n");
    rig.db.wait_for("SELECT extract(epoch FROM at)::float8 FROM told", "1798911471.25");
    rig.produce("fractions", "table 4|{\"id\": 1, \"at\": 1798911471.25}\n");
    let fractions = with(to("guessed"), &json!({"topics": "fractions"}));
    rig.rest.create("fractions", &sink(&rig.db, &fractions));
    assert!(rig.rest.wait_for("fractions", "FAILED").to_string().contains("unit of the times"));
}
