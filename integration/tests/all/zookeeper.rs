//! Tests of `zookeeper-server-start` and `zookeeper-server-stop`.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use ottla_integration::binary;
use ottla_integration::tools::{Python, or_skip};
use tempfile::TempDir;

const FILE: &str = "zookeeper.properties";

/// A directory with Kafka's script names and a properties file. Its server is killed on drop.
struct Sandbox(TempDir);

impl Sandbox {
    fn new() -> Self {
        let sandbox = Self(tempfile::tempdir().expect("a directory"));
        let mut install = Command::new(binary::ottla());
        install.arg("install-links").arg(sandbox.0.path().join("bin"));
        assert!(install.output().expect("the binary runs").status.success());
        sandbox.configure("clientPort=0");
        sandbox
    }

    fn configure(&self, lines: &str) {
        let text = format!("dataDir=data\nclientPortAddress=127.0.0.1\n{lines}\n");
        fs::write(self.0.path().join(FILE), text).expect("a file");
    }

    fn run(&self, script: &str, words: &[&str], signal: &str) -> Output {
        let mut command = Command::new(self.0.path().join("bin").join(script));
        command.args(words).current_dir(self.0.path()).env("SIGNAL", signal).env_remove("LOG_DIR");
        command.output().expect("the script runs")
    }

    fn try_start(&self) -> Output {
        self.run("zookeeper-server-start.sh", &["-daemon", FILE, "--port-file", "port"], "TERM")
    }

    /// Starts the server and returns its address.
    fn start(&self) -> String {
        let started = self.try_start();
        assert!(started.status.success(), "{started:?}");
        let line = fs::read_to_string(self.0.path().join("port")).expect("the port file");
        line.split_whitespace().last().expect("an address").to_owned()
    }

    fn stop(&self, signal: &str) -> bool {
        self.run("zookeeper-server-stop.sh", &[FILE], signal).status.success()
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        self.stop("KILL");
    }
}

/// Sends `bytes` and returns all that arrives until the server closes the connection.
fn exchange(address: &str, bytes: &[u8]) -> Vec<u8> {
    let mut socket = TcpStream::connect(address).expect("a connection");
    socket.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    socket.write_all(bytes).expect("sent");
    let mut received = Vec::new();
    socket.read_to_end(&mut received).expect("the server closes the connection");
    received
}

#[test]
fn kazoo_locks_elects_and_keeps_its_session_across_a_kill() {
    let Some(python) = or_skip(Python::fetch()) else { return };
    let sandbox = Sandbox::new();
    let address = sandbox.start();
    let mut client = python.program("zookeeper_recipes.py");
    let mut client = client.arg(&address).stdout(Stdio::piped()).spawn().expect("Python runs");
    let mut lines = BufReader::new(client.stdout.take().expect("a pipe")).lines();
    if lines.next().is_some() {
        assert!(sandbox.stop("KILL"));
        sandbox.configure(&address.replace("127.0.0.1:", "clientPort="));
        sandbox.start();
    }
    assert!(client.wait().expect("Python ends").success());
    assert_eq!(lines.next().and_then(Result::ok).as_deref(), Some("passed"));
}

#[test]
fn bad_clients_are_disconnected_and_the_server_goes_on() {
    let sandbox = Sandbox::new();
    sandbox.configure("clientPort=0\ntickTime=50");
    let address = sandbox.start();
    let mut connect = vec![0; 32];
    connect[3] = 28;
    let response_bytes = 4 + 36;
    assert_eq!(exchange(&address, &connect).len(), response_bytes, "a client that never pings");
    let oversized = [&connect[..], &2_000_000u32.to_be_bytes()].concat();
    assert!(exchange(&address, &oversized).len() <= response_bytes);
    let kafka_api_versions = b"\0\0\0\x0a\0\x12\0\0\0\0\0\x01\xff\xff";
    assert_eq!(exchange(&address, kafka_api_versions), b"");
    assert_eq!(exchange(&address, b"ruok"), b"imok");
    assert!(sandbox.stop("TERM"));
    assert!(!sandbox.stop("TERM"));
}

#[test]
fn a_refused_start_says_what_to_do() {
    let sandbox = Sandbox::new();
    let refusal = || String::from_utf8_lossy(&sandbox.try_start().stderr).into_owned();
    sandbox.start();
    assert!(refusal().contains("another ZooKeeper server uses data"), "{}", refusal());
    sandbox.configure("server.1=a:2888:3888");
    assert!(refusal().contains("zookeeper.properties:3: server.1 describes an ensemble"));
}
