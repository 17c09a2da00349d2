//! Statements that replace a table's files, with or without changing its rows.

use serde_json::json;

use super::database::Database;
use super::rig::Rig;

#[test]
#[ignore = "gate"]
fn the_status_names_exactly_the_tables_that_changed_without_events() {
    let rig = Rig::start();
    let partitioned = "CREATE TABLE @_0 (id int PRIMARY KEY, note text);
        CREATE TABLE @ (LIKE @_0 INCLUDING ALL) PARTITION BY LIST (id);
        CREATE TABLE @_1 PARTITION OF @ FOR VALUES IN (1); INSERT INTO @ VALUES (1)";
    let grow = "CREATE TABLE @_2 PARTITION OF @ DEFAULT; INSERT INTO @ VALUES (2)";
    let narrow = "CREATE TABLE @ (id int PRIMARY KEY); INSERT INTO @ VALUES (1);
        ALTER TABLE @ ADD n int DEFAULT 1";
    let wide = &*format!("{narrow}, ADD note text; ALTER TABLE @ ALTER n DROP DEFAULT");
    let convert = "ALTER TABLE @ ALTER n TYPE int USING n * 2";
    let cases = [
        ("vacuumed", narrow, "VACUUM FULL @", false),
        ("clustered", wide, "CLUSTER @ USING @_pkey", false),
        ("narrow", narrow, convert, true),
        ("wide", wide, convert, true),
        ("truncated", partitioned, "TRUNCATE @_1", true),
        (
            "swapped",
            partitioned,
            "DROP TABLE @_1; ALTER TABLE @ ATTACH PARTITION @_0 DEFAULT",
            true,
        ),
        ("young", partitioned, &format!("BEGIN; {grow}; COMMIT; TRUNCATE @_2"), true),
        ("grown", partitioned, grow, false),
        ("attached", partitioned, "ALTER TABLE @ ATTACH PARTITION @_0 DEFAULT", false),
        ("emptied", partitioned, "TRUNCATE @", false),
        // Only the stream knows this partition, so its warning comes last.
        ("brief", partitioned, &format!("{grow}; DROP TABLE @_2"), true),
    ];
    for (name, create, ..) in cases {
        rig.db.sql(&create.replace('@', name));
    }
    rig.capture(&json!({ "publish.via.partition.root": true, "ottla.migration.mode": "warn" }));
    rig.assert_events("young", "r1");
    for (name, _, statement, _) in cases {
        rig.db.sql(&statement.replace('@', name));
    }
    rig.assert_status("public.brief ");
    let status = rig.rest.task("source").to_string();
    for (name, .., is_named) in cases {
        assert_eq!(status.contains(&format!("public.{name} ")), is_named, "{name}: {status}");
    }
}

#[test]
#[ignore = "gate"]
fn a_truncate_of_a_root_that_waits_for_a_synchronous_standby_causes_no_warning() {
    let rig = Rig::on(Database::start().with_absent_standby());
    rig.db.sql(
        "CREATE TABLE t (id int PRIMARY KEY, note text) PARTITION BY LIST (id);
         CREATE TABLE t_1 PARTITION OF t DEFAULT; INSERT INTO t VALUES (1);
         CREATE TABLE later (id int PRIMARY KEY); INSERT INTO later VALUES (1)",
    );
    rig.capture(&json!({ "publish.via.partition.root": true, "ottla.migration.mode": "warn" }));
    // `pgoutput` describes the root only before its first truncate.
    rig.db.sql("TRUNCATE t; INSERT INTO t VALUES (2)");
    rig.assert_events("t", "r1 c2");
    rig.db.commit_slowly("TRUNCATE t");
    rig.db.sql("ALTER TABLE later ADD n int DEFAULT 1");
    rig.assert_status("public.later ");
    let status = rig.rest.task("source").to_string();
    assert!(!status.contains("public.t "), "{status}");
}
