//! A tolerant sink skips a duplicate value, unless the order of arrival can explain it.

use serde_json::json;

use super::rig::{Rig, replica, source, with};

#[test]
#[ignore = "gate"]
fn a_duplicate_fails_a_tolerant_sink_only_if_it_may_be_valid() {
    let rig = Rig::start();
    rig.db.sql(
        "CREATE TABLE t (id int PRIMARY KEY, email text UNIQUE, name text); CREATE SCHEMA copy;
         CREATE TABLE copy.t (id int PRIMARY KEY, email text UNIQUE, name text UNIQUE);
         INSERT INTO copy.t VALUES (0, 'taken', 'taken'); INSERT INTO t VALUES (1, 'a', 'taken')",
    );
    rig.rest.create("source", &source(&rig.db, &json!({"topic.creation.default.partitions": 3})));
    rig.values("db.public.t", 1);
    let tolerant = json!({
        "topics": "db.public.t", "errors.tolerance": "all",
        "errors.deadletterqueue.topic.name": "dead",
    });
    rig.rest.create("sink", &with(replica(&rig.db, "copy", &[]), &tolerant));
    assert_eq!(rig.values("dead", 1)[0]["after"]["id"], 1);
    // Another partition could still bring the change that frees this address.
    rig.db.sql("INSERT INTO t VALUES (2, 'taken', 'b')");
    assert!(rig.rest.wait_for("sink", "FAILED").to_string().contains("drop this constraint"));
}
