//! Moves a sink whose position is in the database, with `ottla rewind` and with Kafka's tool.

use serde_json::{Value, json};

use super::rig::{Rig, sink};
use crate::cli::{linked, ottla};

/// The ids in the table, which gets a further row for each record that is written again.
const ROWS: &str = "SELECT string_agg(id::text, '' ORDER BY id) FROM t";

/// A sink that has written the ids 0 to 3.
fn start() -> Rig {
    let rig = Rig::start();
    rig.db.sql("CREATE TABLE t (id int)");
    write(&rig, 0..4);
    rig.rest.create("sink", &sink(&rig.db, &json!({"topics": "t"})));
    rig.db.wait_for(ROWS, "0123");
    rig
}

fn write(rig: &Rig, ids: std::ops::Range<i32>) {
    rig.produce(
        "t",
        &ids.map(|id| format!("|{}\n", json!({"id": id}))).collect::<Vec<_>>().concat(),
    );
}

fn stop(rig: &Rig) {
    rig.control("sink", "stop");
    rig.rest.wait_for("sink", "STOPPED");
}

fn shown(rig: &Rig) -> Value {
    let (_, found) = rig.rest.call("GET", "/connectors/sink/offsets", &Value::Null);
    found["offsets"][0]["offset"]["kafka_offset"].clone()
}

fn words(rig: &Rig, line: &str) -> Vec<String> {
    let line = format!("{line} --bootstrap-server {}", rig.broker.bootstrap());
    line.split(' ').map(str::to_owned).collect()
}

#[test]
#[ignore = "gate"]
fn a_sink_follows_each_reset_of_its_group_once() {
    let mut rig = start();
    let reset = |offset: i64| {
        let line = "--group connect-sink --reset-offsets --topic t --execute --to-offset";
        assert_eq!(
            linked("consumer-groups", &words(&rig, &format!("{line} {offset}")), "").exit,
            0
        );
        assert_eq!(shown(&rig), offset);
        rig.control("sink", "resume");
    };
    stop(&rig);
    reset(2);
    rig.db.wait_for(ROWS, "012233");
    stop(&rig);
    write(&rig, 4..6);
    reset(6);
    // The position now has no epoch, because no record has followed it.
    rig.db.wait_for("SELECT next_offset FROM ottla_sink_offsets", "6");
    stop(&rig);
    reset(5);
    rig.db.wait_for(ROWS, "0122335");
    rig.broker.restart();
    write(&rig, 6..7);
    rig.db.wait_for(ROWS, "01223356");
    assert_eq!(rig.rest.task("sink")["warning"], Value::Null);
}

#[test]
#[ignore = "gate"]
fn a_rewind_starts_from_the_position_in_the_database() {
    let rig = start();
    let rewind = |line: &str| {
        let outcome = ottla("rewind", &words(&rig, line), "");
        outcome.out + &outcome.err
    };
    let owner = rig.db.sql("SELECT owner FROM ottla_sink_offsets");
    let said = rewind("--sink sink --to 1h --yes");
    assert!(said.contains("ottla connect stop sink"), "{said}");
    assert_eq!(rig.db.sql("SELECT owner FROM ottla_sink_offsets"), owner, "a preview has fenced");
    stop(&rig);
    let http = rig.broker.http();
    let plan =
        |path: &str| http.post(&format!("{path}/offsets/plan"), &json!({"to": {"shift": -1}}));
    let outdated = plan("/api/connectors/sink").ok();

    // The database goes back to a backup of its own, while the group stays at 4.
    rig.db.sql("DELETE FROM t WHERE id > 1; UPDATE ottla_sink_offsets SET next_offset = 2");
    assert_eq!(shown(&rig), 2);
    assert_eq!(plan("/api/groups/connect-sink").ok()["offsets"][0]["current"], "2");
    assert_eq!(http.put("/api/connectors/sink/offsets", &outdated).status, 409);
    for line in ["connect-sink --shift -1 --dry-run", "--sink sink --shift -1 --yes"] {
        let said = rewind(line);
        assert!(said.contains("2    1    reads 1 again"), "{line}: {said}");
    }
    rig.control("sink", "resume");
    rig.db.wait_for(ROWS, "01123");
}

#[test]
#[ignore = "gate"]
fn a_rewind_that_the_database_refuses_leaves_the_sink_where_it_was() {
    let rig = Rig::start();
    rig.db.sql("CREATE TABLE t (id int)");
    write(&rig, 0..4);
    let settings = json!({"topics": "t", "consumer.override.group.id": "g"});
    rig.rest.create("sink", &sink(&rig.db, &settings));
    rig.db.wait_for(ROWS, "0123");
    stop(&rig);
    let rewind = |line: &str| ottla("rewind", &words(&rig, line), "");
    assert!(rewind("sink --shift -1 --yes").err.contains("write --sink sink"));
    rig.db.sql("DELETE FROM t WHERE id > 2; UPDATE ottla_sink_offsets SET next_offset = 3");
    rig.db.sql("ALTER TABLE ottla_sink_offsets ADD CONSTRAINT floor CHECK (next_offset >= 3)");
    assert!(rewind("g --shift -1 --dry-run").out.contains("3    2    reads 1 again"));
    let refused = rewind("g --shift -1 --yes");
    assert!(refused.exit != 0 && refused.err.contains("floor"), "{}", refused.err);
    assert_eq!(shown(&rig), 3);
    rig.control("sink", "resume");
    rig.db.wait_for(ROWS, "0123");
}
