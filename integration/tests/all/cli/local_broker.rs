//! `status`, `stop` and `logs`: the commands that manage a broker on the local machine.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use ottla_integration::{OttlaOptions, OttlaProcess, binary};
use rustix::fs::{FlockOperation, fcntl_lock};
use serde_json::Value;

/// Builds a command that targets the broker of a data directory.
fn about(data: &Path, words: &[&str]) -> Command {
    let mut command = Command::new(binary::ottla());
    command.args(words).arg("--data").arg(data).env_remove("OTTLA_BIN");
    command
}

fn run(data: &Path, words: &[&str]) -> Output {
    about(data, words).output().expect("the binary runs")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn a_broker_is_found_and_stopped_by_its_data_directory() {
    let mut broker = OttlaProcess::with_defaults();
    let mut other = OttlaProcess::with_defaults();
    let data = broker.data_dir();
    let status = run(&data, &["status"]);
    let line = format!("Running: process {}, port {}, data in ", broker.id(), broker.port());
    assert_eq!(status.status.code(), Some(0), "{status:?}");
    assert_eq!(text(&status.stdout), format!("{line}{}\n", data.display()));
    let json = run(&data, &["status", "--output", "json"]);
    let json: Value = serde_json::from_slice(&json.stdout).expect("JSON");
    assert_eq!((&json["running"], &json["ports"][0]), (&true.into(), &broker.port().into()));

    let stopped = run(&data, &["stop"]);
    assert_eq!(stopped.status.code(), Some(0), "{stopped:?}");
    assert!(text(&stopped.stdout).starts_with(&format!("Stopped: process {}", broker.id())));
    assert!(!broker.is_alive() && other.is_alive());
    assert!(broker.log().contains("stopped"), "{}", broker.log());

    // With this broker stopped, `status` and `stop` must fail and mention the other broker, which
    // is still running.
    for command in ["status", "stop"] {
        let gone = run(&data, &[command]);
        assert_eq!(gone.status.code(), Some(3), "{gone:?}");
        let said = text(&gone.stderr);
        assert!(said.starts_with("Not running: no broker uses "), "{said}");
        assert!(said.contains(&format!("--data {}", other.data_dir().display())), "{said}");
    }
    assert!(other.is_alive());
    let nowhere = run(&data.join("nowhere"), &["status"]);
    assert!(text(&nowhere.stderr).contains("nowhere does not exist"), "{nowhere:?}");
}

#[test]
fn a_process_that_is_no_broker_is_left_alone() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    // Hold the data directory's lock, as a program that embeds Ottla as a library would.
    let lock = File::create(dir.path().join(".lock")).expect("a file");
    fcntl_lock(&lock, FlockOperation::NonBlockingLockExclusive).expect("nobody has it");
    for command in ["status", "stop", "logs"] {
        let refused = run(dir.path(), &[command]);
        assert_eq!(refused.status.code(), Some(1), "{refused:?}");
        let named = format!("is in use by process {} ", std::process::id());
        assert!(text(&refused.stderr).contains(&named), "{refused:?}");
    }
}

#[test]
fn the_log_is_found_where_the_broker_writes_it() {
    let printing = OttlaProcess::with_defaults();
    let log = run(&printing.data_dir(), &["logs"]);
    assert!(log.status.success() && text(&log.stdout).contains(" serves "), "{log:?}");
    let last = run(&printing.data_dir(), &["logs", "-n", "1"]);
    assert_eq!(text(&last.stdout).lines().count(), 1, "{last:?}");

    // A relative path is resolved against the broker's working directory.
    let mut broker = OttlaOptions::default().set("ottla.log.dir", "log").start();
    let data = broker.data_dir();
    let mut follow = about(&data, &["logs", "--follow"]);
    let mut follow = follow.stdout(Stdio::piped()).spawn().expect("the binary runs");
    let mut lines = BufReader::new(follow.stdout.take().expect("a pipe")).lines();
    let mut wait_for = |what: &str| {
        let found = lines.by_ref().map_while(Result::ok).any(|line| line.contains(what));
        assert!(found, "the log ended without {what}");
    };
    wait_for(" serves ");
    broker.stop();
    wait_for("stopped");
    // The broker starts a new log file each day, and `--follow` must switch to it.
    let next = data.with_file_name("log").join("ottla.9999-12-31.log");
    fs::write(next, "the next day\n").expect("a file");
    wait_for("the next day");
    follow.kill().expect("it runs");
    follow.wait().expect("an end");

    let empty = tempfile::tempdir().expect("a temporary directory");
    let mut none = about(&empty.path().join("data"), &["logs"]);
    let none = none.current_dir(empty.path()).output().expect("the binary runs");
    assert_eq!(none.status.code(), Some(1), "{none:?}");
    assert!(text(&none.stderr).contains("journalctl -u ottla"), "{none:?}");
}
