//! Values keep their meaning without schemas, and stored connectors their keys and values.

use serde_json::{Value, json};

use super::database::Database;
use super::rig::{Rig, replica, sink, source, with};
use crate::connectors::rig::consume;
use crate::upgrade::previous_release;

/// Each of these could also be read in another encoding.
const AMBIGUOUS: &str = r"1200, '1971-07-08', '2024-05-05', '00:00:07', '\xd34d34'";
const CLEAR: &str = r"950, '1985-03-04', '2024-05-05', '13:14:15', '\x00ff10'";

fn create_table(db: &Database, schema: &str) {
    db.sql(&format!(
        "CREATE SCHEMA IF NOT EXISTS {schema};
         CREATE TABLE {schema}.t (id int UNIQUE, points numeric(10, 0), born timestamp,
            seen timestamp(3), at time, data bytea);
         ALTER TABLE {schema}.t REPLICA IDENTITY FULL"
    ));
}

/// Copies `t` to the schema `name`, through the topic `NAME.public.t`.
fn pipe(rig: &Rig, name: &str, settings: &Value) {
    let own = json!({"topic.prefix": name, "slot.name": name, "publication.name": name});
    rig.rest.create(name, &source(&rig.db, &with(own, settings)));
    let topics = json!({"topics": format!("{name}.public.t")});
    rig.rest.create(&format!("{name}-sink"), &with(replica(&rig.db, name, &[]), &topics));
}

#[track_caller]
fn assert_copied(rig: &Rig, schema: &str) {
    rig.db.wait_for(&format!("TABLE {schema}.t ORDER BY id"), &rig.db.sql("TABLE t ORDER BY id"));
}

#[test]
#[ignore = "gate"]
fn a_sink_reads_values_as_their_source_has_written_them() {
    let mut rig = Rig::start();
    for schema in ["public", "events", "flat"] {
        create_table(&rig.db, schema);
    }
    rig.db.sql(&format!(
        "ALTER TABLE t ADD PRIMARY KEY (id); ALTER TABLE flat.t ALTER seen TYPE timestamp;
         INSERT INTO t VALUES (1, {AMBIGUOUS})"
    ));
    let modes = json!({
        "decimal.handling.mode": "string", "time.precision.mode": "connect",
        "binary.handling.mode": "hex",
    });
    pipe(&rig, "events", &modes);
    let unwrap = "io.debezium.transforms.ExtractNewRecordState";
    pipe(&rig, "flat", &json!({"transforms": "u", "transforms.u.type": unwrap}));
    assert_copied(&rig, "events");
    assert_copied(&rig, "flat");

    // A new sink reads records of both precisions, after a restart and without their source.
    rig.db.sql(&format!(
        "ALTER TABLE t ALTER seen TYPE timestamp; INSERT INTO t VALUES (2, {AMBIGUOUS})"
    ));
    assert_copied(&rig, "flat");
    rig.printed_by("delete flat");
    rig.broker.restart();
    create_table(&rig.db, "later");
    rig.rest.create(
        "later",
        &with(replica(&rig.db, "later", &[]), &json!({"topics": "flat.public.t"})),
    );
    assert_copied(&rig, "later");
}

#[test]
#[ignore = "gate"]
fn a_tolerant_sink_skips_no_valid_change_of_another_producer() {
    let rig = Rig::start();
    rig.db.sql("CREATE TABLE t (id int PRIMARY KEY, born timestamp UNIQUE)");
    let produce = |id: i32, year: i64| {
        let row = json!({"id": id, "born": (year - 1970) * 366 * 86_400_000_000});
        rig.produce("t", &format!("|{}\n", json!({"op": "c", "source": {}, "after": row})));
    };
    let config = json!({
        "topics": "t", "insert.mode": "upsert", "pk.mode": "record_value", "pk.fields": "id",
        "errors.tolerance": "all",
    });
    let years = "SELECT array_agg(extract(year FROM born) ORDER BY id) FROM t";
    produce(1, 1971);
    rig.rest.create("sink", &sink(&rig.db, &config));
    assert!(rig.rest.wait_for("sink", "FAILED").to_string().contains("time.precision.mode"));
    for (id, year, expected) in [(2, 1990, "{1971,1990}"), (3, 1972, "{1971,1990,1972}")] {
        rig.control("sink", "stop");
        rig.rest.wait_for("sink", "STOPPED");
        produce(id, year);
        rig.control("sink", "resume");
        rig.db.wait_for(years, expected);
    }
    produce(4, 1990);
    produce(5, 1991);
    // The duplicate is no valid change, so it is skipped.
    rig.db.wait_for(years, "{1971,1990,1972,1991}");
}

#[test]
#[ignore = "gate"]
fn plain_rows_may_mix_milliseconds_and_microseconds() {
    let rig = Rig::start();
    rig.db.sql("CREATE TABLE t (at timestamp)");
    let times = [1_709_212_455_123_000_i64, 1_709_212_455_123, 32_503_593_600_000];
    rig.produce("t", &times.map(|at| format!("|{}\n", json!({"at": at}))).concat());
    rig.rest.create("sink", &sink(&rig.db, &json!({"topics": "t"})));
    let years = "SELECT array_agg(extract(year FROM at) ORDER BY at) FROM t";
    rig.db.wait_for(years, "{2024,2024,2999}");
}

#[test]
#[ignore = "gate"]
fn a_sink_with_the_positions_of_0_1_1_goes_on_reading_by_the_default_encodings() {
    let rig = Rig::start();
    rig.db.sql("CREATE TABLE t (born timestamp)");
    let produce = |year: i64| {
        let row = json!({"born": (year - 1970) * 366 * 86_400_000_000});
        rig.produce("t", &format!("|{}\n", json!({"op": "c", "source": {}, "after": row})));
    };
    let years = "SELECT array_agg(extract(year FROM born) ORDER BY born) FROM t";
    produce(1990);
    rig.rest.create("sink", &sink(&rig.db, &json!({"topics": "t"})));
    rig.db.wait_for(years, "{1990}");
    rig.control("sink", "stop");
    rig.rest.wait_for("sink", "STOPPED");
    // That release noted nothing but positions. A new sink would fail on this value.
    rig.db.sql("DELETE FROM ottla_sink_offsets WHERE partition < 0");
    produce(1971);
    rig.control("sink", "resume");
    rig.db.wait_for(years, "{1971,1990}");
}

#[test]
#[ignore = "full: previous release"]
fn connectors_of_the_previous_release_keep_their_keys_and_values() {
    let mut rig = Rig::of_release(Database::start(), previous_release());
    create_table(&rig.db, "public");
    rig.db.sql(&format!("INSERT INTO t VALUES (1, {CLEAR})"));
    let names = ["plain", "typed"];
    for name in names {
        create_table(&rig.db, name);
        let settings = json!({
            "decimal.handling.mode": "string", "key.converter.schemas.enable": name == "typed",
            "value.converter.schemas.enable": name == "typed",
        });
        pipe(&rig, name, &settings);
        assert_copied(&rig, name);
        rig.control(&format!("{name}-sink"), "pause");
        rig.rest.wait_for(&format!("{name}-sink"), "PAUSED");
    }
    rig.db.sql(&format!("INSERT INTO t VALUES (2, {CLEAR})"));
    rig.values("plain.public.t", 2);
    rig.broker.set_binary(None);
    // The second start finds the offsets of this release.
    for change in
        ["UPDATE t SET id = id WHERE id = 1", &format!("INSERT INTO t VALUES (3, {AMBIGUOUS})")]
    {
        rig.broker.restart();
        for name in names {
            rig.control(&format!("{name}-sink"), "resume");
        }
        assert_copied(&rig, "plain");
        rig.db.sql(change);
        for name in names {
            rig.values(&format!("{name}.public.t"), 3);
            assert_copied(&rig, name);
        }
    }
    assert_eq!(consume(&rig.broker.bootstrap(), "plain.public.t", "%k;"), ";;;;");
    for (name, row) in [("plain", "/after"), ("typed", "/payload/after")] {
        let topic = format!("{name}.public.t");
        let values = rig.values(&topic, 4);
        assert_eq!(values[0].pointer(row).unwrap(), values[2].pointer(row).unwrap());
        assert_eq!(values[0]["schema"], values[2]["schema"]);
        let keys = consume(&rig.broker.bootstrap(), &topic, "%k;");
        assert_eq!(keys.split(';').next(), keys.split(';').nth(2));
        let report = rig.printed_by(&format!("verify {name}"));
        assert!(report.contains("The copy is equal"), "{report}");
    }
}
