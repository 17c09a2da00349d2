//! The S3 client against a real server, SeaweedFS, over TLS, and behind a proxy.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use ottla_integration::{OttlaOptions, binary, tools, wait_for};

const URL: &str = "s3://ottla/some/prefix";

struct Server {
    script: Child,
    /// The `NAME=value` pairs that reach it.
    variables: Vec<String>,
}

impl Server {
    fn start(dir: &Path) -> Self {
        let mut command = tools::seaweedfs();
        command.arg("--tls").arg(dir).stdin(Stdio::piped()).stdout(Stdio::piped());
        let script = command.spawn().expect("the script runs");
        let mut server = Self { script, variables: Vec::new() };
        let output = BufReader::new(server.script.stdout.take().expect("a pipe"));
        let line = output.lines().next().expect("the server starts").expect("a line");
        server.variables = line.split(' ').map(str::to_owned).collect();
        server
    }

    /// Runs a command with no other variables than the server's and `overrides`.
    fn run(&self, overrides: &[&str], arguments: &str) -> Result<String, String> {
        let mut command = Command::new("env");
        command.arg("-i").args(&self.variables).args(overrides).arg(binary::ottla());
        let output = command.args(arguments.split(' ')).output().expect("the binary runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    fn broker(&self) -> OttlaOptions {
        let mut launcher = vec!["env", "-i"];
        launcher.extend(self.variables.iter().map(String::as_str));
        OttlaOptions::default().under(&launcher).set("ottla.remote.url", URL)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Waiting closes the script's input, which stops it.
        _ = self.script.wait();
    }
}

#[test]
#[ignore = "gate"]
fn a_backup_in_s3_is_collected_and_restored_and_mistakes_are_explained() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&dir.path().join("store"));
    let succeed = |arguments: String| server.run(&[], &arguments).unwrap();
    let options = server.broker().set("ottla.backup.enable", true);
    let options = options.set("ottla.backup.interval.ms", 200);
    let mut broker = options.set("ottla.backup.retention.ms", 1_000).start();
    let address = format!("--bootstrap-server {}", broker.bootstrap());
    succeed(format!("topics create orders {address}"));
    succeed(format!("backup now {address}"));
    wait_for("old objects are deleted", Duration::from_secs(120), || {
        broker.log().contains("deleted the objects in the bucket").then_some(())
    });
    broker.stop();

    succeed(format!("backup verify {URL}"));
    let data = dir.path().join("data");
    let file = dir.path().join("server.properties");
    let settings = format!("log.dirs={}\nottla.remote.url={URL}\n", data.display());
    std::fs::write(&file, settings).unwrap();
    succeed(format!("restore {URL} {}", file.display()));
    let restored = server.broker().data_dir(data).start();
    let topics = succeed(format!("topics list --bootstrap-server {}", restored.bootstrap()));
    assert!(topics.contains("orders"), "{topics}");

    for (variable, url, advice) in [
        (Some("AWS_SECRET_ACCESS_KEY=wrong-secret-key"), URL, "access is denied"),
        (Some("AWS_ACCESS_KEY_ID=wrong-access-key"), URL, "access is denied"),
        (Some("AWS_CA_BUNDLE="), URL, "to the trust store (AWS_CA_BUNDLE)"),
        (None, "s3://absent/prefix", "the bucket does not exist"),
        (None, "s3://ottla/some", "no backup at this URL"),
    ] {
        let error = server.run(variable.as_slice(), &format!("backup list {url}")).unwrap_err();
        assert!(error.contains(advice), "{error}");
        assert!(!error.contains("secret-key") && !error.contains("access-key"), "{error}");
    }
}

#[test]
fn a_store_that_the_proxy_cannot_reach_is_named_with_no_proxy() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            drop(stream.write_all(b"HTTP/1.1 503 Unavailable\r\nConnection: close\r\n\r\n"));
        }
    });
    // Only the proxy would look the store's name up.
    for endpoint in ["http://store.test:9000", "https://store.test:9000"] {
        let mut command = Command::new(binary::ottla());
        command.env_clear().env("ALL_PROXY", format!("http://ann:sesame@{proxy}"));
        command.envs([
            ("AWS_ACCESS_KEY_ID", "a"),
            ("AWS_SECRET_ACCESS_KEY", "b"),
            ("AWS_ENDPOINT_URL", endpoint),
        ]);
        let output = command.args(["backup", "list", URL]).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        let advice = format!("the proxy {proxy}: to bypass it, add store.test to NO_PROXY");
        assert!(error.contains(&advice) && !error.contains("sesame"), "{error}");
    }
}
