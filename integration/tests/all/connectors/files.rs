//! The file source among files that it may not read.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::process::Command;

use ottla_integration::{binary, wait_for};

use super::rig::*;

#[test]
fn an_unreadable_file_keeps_its_offset_and_does_not_stop_the_others() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name| directory.path().join(name);
    let set_mode = |mode| fs::set_permissions(at("a.log"), Permissions::from_mode(mode)).unwrap();
    let mut command = Command::new(binary::ottla());
    if directory.path().metadata().unwrap().uid() == 0 {
        // Without its capabilities, root obeys permissions too.
        command = Command::new("setpriv");
        command.args(["--bounding-set=-all", "--inh-caps=-all"]).arg(binary::ottla());
    }
    command.arg("connect-standalone");
    let broker = quick().start();
    let properties = format!(
        "offset.storage.file.filename=offsets\nottla.connect.allowed.paths={}",
        directory.path().display()
    );
    let worker = Worker::run_command(command, &broker.bootstrap(), &properties, &[]);
    let restart = || worker.rest.create("in", &file_source(&at("*.log"), "lines"));
    append(&at("a.log"), "1\n");
    restart();
    worker.rest.create("out", &file_sink(&at("out"), "lines"));
    expect("1\n", || content(&at("out")));

    set_mode(0o200);
    restart();
    let warning = || worker.rest.task("in")["warning"].to_string();
    wait_for("the warning", WAIT, || warning().contains("a.log: Permission").then_some(()));
    append(&at("a.log"), "3\n");
    append(&at("b.log"), "2\n");
    expect("1\n2\n", || content(&at("out")));

    restart();
    set_mode(0o600);
    expect("1\n2\n3\n", || content(&at("out")));
}
