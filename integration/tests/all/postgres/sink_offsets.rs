//! Workers of this release and of the previous one share the sink's table of offsets.

use std::path::PathBuf;
use std::process::Command;

use ottla_integration::binary;
use serde_json::json;

use super::rig::{Rig, sink};
use crate::connectors::rig::Worker;

#[test]
#[ignore = "full: previous release"]
fn a_sink_that_moves_between_releases_writes_each_record_once() {
    let previous = PathBuf::from(std::env::var_os(binary::PREVIOUS).unwrap());
    let mut rig = Rig::start();
    rig.db.sql("CREATE TABLE t (id int)");
    let config = json!({"topics": "t", "consumer.override.session.timeout.ms": 6000});
    for id in 1..=4 {
        rig.produce("t", &format!("|{{\"id\":{id}}}\n"));
        let mut command =
            if id % 2 == 1 { Command::new(&previous) } else { Command::new(binary::ottla()) };
        command.arg("connect-distributed");
        let mut worker = Worker::run_command(command, &rig.broker.bootstrap(), "", &[]);
        if id == 1 {
            worker.rest.create("sink", &sink(&rig.db, &config));
        }
        rig.db.wait_for("SELECT count(*), max(id) FROM t", &format!("{id}|{id}"));
        let task = worker.rest.task("sink");
        assert!(task["warning"].is_null(), "{task}");
        worker.kill();
        // The next record has another leader epoch, which the previous release does not store.
        rig.broker.restart();
    }
}
