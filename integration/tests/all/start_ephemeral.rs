//! `ottla start --ephemeral`: its line of JSON, and that nothing outlives it.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use ottla_integration::http::Http;
use ottla_integration::{binary, wait_for};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster_faults::command_output;

const LIMIT: Duration = Duration::from_secs(60);

/// Runs a shell script, in which `$0` is the binary, with `dir` for all of its files.
fn shell(script: &str, dir: &TempDir) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", script]).arg(binary::ottla()).process_group(0);
    command.env("TMPDIR", dir.path()).current_dir(dir);
    command
}

fn is_empty(dir: &TempDir) -> bool {
    fs::read_dir(dir).expect("the directory exists").next().is_none()
}

struct Started {
    child: Child,
    stdout: BufReader<ChildStdout>,
    ready: Value,
}

impl Started {
    fn new(mut command: Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().expect("it starts");
        let mut stdout = BufReader::new(child.stdout.take().expect("a pipe"));
        let mut line = String::new();
        stdout.read_line(&mut line).expect("a first line");
        Self { child, stdout, ready: serde_json::from_str(&line).expect("the line is JSON") }
    }

    /// Waits until the broker has closed its stdout, and returns the child's exit code.
    fn finish(mut self) -> Option<i32> {
        let mut rest = String::new();
        self.stdout.read_to_string(&mut rest).expect("the output ends");
        assert_eq!(rest, "");
        self.child.wait().expect("an exit status").code()
    }
}

#[test]
fn both_addresses_serve_whatever_the_variables_say_until_sigterm() {
    let dir = tempfile::tempdir().unwrap();
    let script = r#"exec "$0" start --ephemeral --override num.partitions=3 --override typo.key=1"#;
    let mut command = shell(script, &dir);
    command.env("KAFKA_ADVERTISED_LISTENERS", "not an address").stderr(Stdio::null());
    // The end of the thread that started it is not the end of its parent.
    let broker = std::thread::spawn(|| Started::new(command)).join().unwrap();
    let http = Http::new(broker.ready["http_url"].as_str().unwrap());
    http.post("/topics/orders", &json!({"records": []})).ok();
    let bootstrap = broker.ready["bootstrap_servers"].as_str().unwrap();
    let described = command_output("topics --describe --topic orders", bootstrap);
    assert!(described.contains("PartitionCount: 3"), "{described}");
    kill_process(Pid::from_child(&broker.child), Signal::TERM).unwrap();
    assert_eq!(broker.finish(), Some(0));
    assert!(is_empty(&dir));
}

#[test]
fn sigkill_of_the_broker_its_parent_or_their_group_leaves_nothing() {
    let directly = r#"exec "$0" start --ephemeral"#;
    let below_a_shell = r#""$0" start --ephemeral & wait"#;
    for (script, whole_group) in [(directly, false), (below_a_shell, false), (below_a_shell, true)]
    {
        let dir = tempfile::tempdir().unwrap();
        let broker = Started::new(shell(script, &dir));
        assert!(!is_empty(&dir));
        let kill = if whole_group { kill_process_group } else { kill_process };
        kill(Pid::from_child(&broker.child), Signal::KILL).unwrap();
        wait_for("the removal of the data", LIMIT, || is_empty(&dir).then_some(()));
        assert_eq!(broker.finish(), None);
    }
}

#[test]
fn a_failed_start_says_why_and_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    for (options, code, cause) in [
        ("--data kept", 2, "cannot be used with"),
        ("--override log.dirs=kept", 2, "omit this setting or --ephemeral"),
        ("--override num.partitions=many", 2, "num.partitions"),
        (format!("--port {port}").as_str(), 1, port.as_str()),
    ] {
        let output = shell(&format!(r#""$0" start --ephemeral {options}"#), &dir).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && error.contains(cause), "{error}");
        assert!(output.stdout.is_empty() && is_empty(&dir), "{options}");
    }
}
