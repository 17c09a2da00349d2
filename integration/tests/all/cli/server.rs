//! Tests of `server-start` and `server-stop`.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_integration::{binary, poll_until};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(30);

/// Serializes the tests in this file, since `server-stop` inspects every broker of this user.
static SERIAL: Mutex<()> = Mutex::new(());

/// A directory for two brokers, with node ids that no other broker on this machine has.
struct Sandbox {
    dir: TempDir,
    _alone: MutexGuard<'static, ()>,
}

/// The property files of the two brokers.
const BOTH: [&str; 2] = ["server.properties", "second.properties"];

impl Sandbox {
    fn new() -> Self {
        let alone = SERIAL.lock().unwrap_or_else(PoisonError::into_inner);
        let sandbox =
            Self { dir: tempfile::tempdir().expect("a temporary directory"), _alone: alone };
        BOTH.iter().for_each(|file| sandbox.write(file));
        sandbox
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn id(file: &str) -> String {
        let base = if file == BOTH[0] { 1_000_000 } else { 500_000_000 };
        (base + std::process::id()).to_string()
    }

    fn write(&self, file: &str) {
        let (id, data) = (Self::id(file), self.file(&format!("data-{file}")));
        let listeners = "listeners=PLAINTEXT://127.0.0.1:0";
        let text = format!("node.id={id}\n{listeners}\nlog.dirs={}\n", data.display());
        fs::write(self.file(file), text).expect("a file");
    }

    /// Starts a broker in the background and returns its address once it is ready.
    #[track_caller]
    fn start(&self, file: &str) -> String {
        let name = format!("port-{file}");
        let started = self.run(&["server-start", "-daemon", file, "--port-file", &name], "TERM");
        assert!(started.status.success(), "{started:?}");
        let name = self.file(&name);
        poll_until(LIMIT, || port(&name)).unwrap_or_else(|| panic!("{}", self.console_output()))
    }

    fn stop(&self, id: &str, signal: &str) -> Output {
        self.run(&["server-stop", &format!("--node-id={id}")], signal)
    }

    fn list(&self, address: &str) -> Output {
        self.run(&["topics", "--list", "--bootstrap-server", address], "TERM")
    }

    fn run(&self, words: &[&str], signal: &str) -> Output {
        let mut command = Command::new(binary::ottla());
        command.args(words).current_dir(self.dir.path());
        command.env("LOG_DIR", self.dir.path().join("logs")).env("SIGNAL", signal);
        command.output().expect("the binary runs")
    }

    fn console_output(&self) -> String {
        fs::read_to_string(self.dir.path().join("logs/kafkaServer.out")).unwrap_or_default()
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        // Restore the property files, which `server-stop` needs to identify the brokers.
        BOTH.iter().for_each(|file| self.write(file));
        for file in BOTH {
            self.stop(&Self::id(file), "KILL");
        }
    }
}

fn port(file: &Path) -> Option<String> {
    let text = fs::read_to_string(file).ok()?;
    Some(text.split_once(' ')?.1.trim().to_owned())
}

#[test]
fn a_broker_in_the_background_is_stopped_by_its_id() {
    let sandbox = Sandbox::new();
    let address = sandbox.start(BOTH[0]);
    let list = sandbox.list(&address);
    assert!(list.status.success(), "{list:?}");

    let other = sandbox.stop("999999", "TERM");
    assert!(other.status.success(), "{other:?}");
    let list = sandbox.list(&address);
    assert!(list.status.success(), "another id's stop ended it: {list:?}");

    let stopped = sandbox.stop(&Sandbox::id(BOTH[0]), "TERM");
    assert!(stopped.status.success(), "{stopped:?}");
    let ended = poll_until(LIMIT, || sandbox.console_output().contains("stopped").then_some(()));
    assert!(ended.is_some(), "{}", sandbox.console_output());
}

#[test]
fn a_broker_with_a_deleted_file_does_not_shadow_another() {
    let sandbox = Sandbox::new();
    let left = sandbox.start(BOTH[1]);
    let meant = sandbox.start(BOTH[0]);
    fs::remove_file(sandbox.file(BOTH[1])).expect("it was there");

    let stopped = sandbox.stop(&Sandbox::id(BOTH[0]), "TERM");
    assert!(stopped.status.success(), "{stopped:?}");
    let ended = poll_until(LIMIT, || TcpStream::connect(&meant).err());
    assert!(ended.is_some(), "{}", sandbox.console_output());

    // Without its property file, the second broker's node id cannot be read, so `server-stop` must
    // fail and stop nothing.
    let unknown = sandbox.stop(&Sandbox::id(BOTH[1]), "TERM");
    assert_eq!(unknown.status.code(), Some(1), "{unknown:?}");
    let said = String::from_utf8_lossy(&unknown.stderr).into_owned();
    assert!(said.contains("cannot read the settings of process"), "{said}");
    let list = sandbox.list(&left);
    assert!(list.status.success(), "{list:?}");
}

#[test]
fn a_broker_that_cannot_start_says_why() {
    let sandbox = Sandbox::new();
    let bad = sandbox.run(&["server-start", "nowhere.properties"], "TERM");
    assert_eq!(bad.status.code(), Some(1));
    let said = String::from_utf8_lossy(&bad.stderr).into_owned();
    assert!(said.contains("nowhere.properties"), "{said}");
    let empty = sandbox.run(&["server-start"], "TERM");
    assert_eq!(empty.status.code(), Some(1));
}

#[test]
fn a_broker_in_the_background_keeps_the_log_of_the_one_before() {
    let sandbox = Sandbox::new();
    let missing = sandbox.run(&["server-start", "-daemon", "nowhere.properties"], "TERM");
    assert_eq!(missing.status.code(), Some(1), "{missing:?}");
    assert!(String::from_utf8_lossy(&missing.stderr).contains("nowhere.properties"));

    let address = sandbox.start(BOTH[0]);
    let before = sandbox.console_output();
    assert!(before.contains("nowhere.properties") && before.contains(" serves "), "{before}");
    let taken = format!("listeners=PLAINTEXT://{address}");
    let words = ["server-start", "-daemon", BOTH[1], "--override", &taken];
    let refused = sandbox.run(&words, "TERM");
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    let why = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(why.contains("the port is in use"), "{why}");
    assert!(sandbox.console_output().starts_with(&before), "{}", sandbox.console_output());

    // After startup, the broker logs to its log files instead of `kafkaServer.out`.
    let create = ["topics", "--create", "--topic", "t", "--bootstrap-server", &address];
    assert!(sandbox.run(&create, "TERM").status.success());
    let logs = fs::read_dir(sandbox.file("logs")).expect("a directory").flatten();
    let names: Vec<String> =
        logs.map(|file| file.file_name().to_string_lossy().into_owned()).collect();
    let file = names.iter().find(|name| name.starts_with("ottla.") && name.ends_with(".log"));
    let file = file.unwrap_or_else(|| panic!("{names:?}"));
    let text = fs::read_to_string(sandbox.file("logs").join(file)).expect("a file");
    assert!(text.contains(" serves ") && text.contains("topic created topic=t"), "{text}");
    assert!(!sandbox.console_output().contains("topic created"), "{}", sandbox.console_output());
    assert_eq!(names.len(), 2, "{names:?}");
}
