//! Starts connector workers, calls their REST API, and reads and writes topics.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use ottla_integration::cluster::free_ports;
use ottla_integration::http::Http;
use ottla_integration::{ChildProcess, OttlaOptions, binary, poll_until, tools, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(super) const WAIT: Duration = Duration::from_secs(90);

/// Broker settings for small internal topics and quick rebalances.
pub(super) const QUICK: [(&str, &str); 4] = [
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.min.session.timeout.ms", "1000"),
];

pub(super) fn quick() -> OttlaOptions {
    QUICK.iter().fold(OttlaOptions::default(), |it, (key, value)| it.set(key, value))
}

/// The options of a broker whose connectors may use the files in `directory`.
pub(crate) fn options(directory: &Path) -> OttlaOptions {
    quick().with_http().set("ottla.connect.allowed.paths", directory.display())
}

pub(crate) fn file_source(file: &Path, topic: &str) -> Value {
    let (class, converter) = ("FileStreamSource", "StringConverter");
    json!({"connector.class": class, "file": file, "topic": topic, "value.converter": converter})
}

pub(super) fn file_sink(file: &Path, topics: &str) -> Value {
    let (class, converter) = ("FileStreamSink", "StringConverter");
    json!({"connector.class": class, "file": file, "topics": topics, "value.converter": converter})
}

pub(super) fn with(mut base: Value, more: Value) -> Value {
    base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    base
}

pub(crate) fn append(file: &Path, text: &str) {
    let mut file = fs::File::options().create(true).append(true).open(file).unwrap();
    file.write_all(text.as_bytes()).unwrap();
}

/// Waits until `read` gives `expected`.
#[track_caller]
pub(crate) fn expect(expected: &str, mut read: impl FnMut() -> String) {
    if poll_until(WAIT, || (read() == expected).then_some(())).is_none() {
        assert_eq!(read(), expected);
    }
}

pub(crate) fn content(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_default()
}

/// The committed records of a topic in kcat's `format`. Further words of `topic` are options.
pub(crate) fn consume(bootstrap: &str, topic: &str, format: &str) -> String {
    let mut kcat = tools::kcat();
    kcat.args(["-Ceq", "-Xfetch.wait.max.ms=100", "-b", bootstrap, "-f", format, "-t"]);
    String::from_utf8_lossy(&kcat.args(topic.split(' ')).output().unwrap().stdout).into_owned()
}

pub(super) fn produce(bootstrap: &str, topic: &str, lines: &str) {
    let mut kcat = tools::kcat();
    let mut kcat =
        kcat.args(["-P", "-b", bootstrap, "-t", topic]).stdin(Stdio::piped()).spawn().unwrap();
    kcat.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
    assert!(kcat.wait().unwrap().success());
}

/// Connect's REST API at `host:port`, or at a URL.
pub(crate) struct Rest(pub(crate) String);

impl Rest {
    /// Sends a request, without a body for null.
    pub(crate) fn call(&self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let http = Http::new(format!("http://{}", self.0.trim_start_matches("http://")));
        let response = http.send(method, path, body.as_bytes());
        (response.status, response.body.parse().unwrap_or_default())
    }

    #[track_caller]
    pub(crate) fn create(&self, name: &str, config: &Value) {
        let (status, body) = self.call("PUT", &format!("/connectors/{name}/config"), config);
        assert!(matches!(status, 200 | 201), "{status} {body}");
    }

    /// The status of the first task.
    pub(crate) fn task(&self, name: &str) -> Value {
        self.call("GET", &format!("/connectors/{name}/status"), &Value::Null).1["tasks"][0].clone()
    }

    /// Waits until a connector is in `state`, and returns its first task.
    #[track_caller]
    pub(crate) fn wait_for(&self, name: &str, state: &str) -> Value {
        let status = || self.call("GET", &format!("/connectors/{name}/status"), &Value::Null).1;
        let found =
            poll_until(WAIT, || Some(status()).filter(|it| it["connector"]["state"] == state));
        let Some(found) = found else { panic!("not {state}: {}", status()) };
        found["tasks"][0].clone()
    }
}

/// A worker process.
pub(crate) struct Worker {
    pub(crate) rest: Rest,
    pub(super) process: ChildProcess,
    command: Command,
    directory: TempDir,
}

impl Worker {
    /// Starts `connect-distributed`, with further lines for its property file.
    pub(crate) fn start(bootstrap: &str, properties: &str) -> Self {
        Self::run("connect-distributed", bootstrap, properties, &[])
    }

    pub(super) fn run(tool: &str, bootstrap: &str, properties: &str, files: &[&Path]) -> Self {
        let mut command = Command::new(binary::ottla());
        command.arg(tool);
        Self::run_command(command, bootstrap, properties, files)
    }

    pub(crate) fn run_command(
        mut command: Command,
        bootstrap: &str,
        properties: &str,
        files: &[&Path],
    ) -> Self {
        let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(1)[0]);
        let properties = format!(
            "bootstrap.servers={bootstrap}\nlisteners=http://127.0.0.1:{port}\ngroup.id=workers\n\
             session.timeout.ms=6000\nottla.connect.secret=for tests\n{properties}"
        );
        fs::write(directory.path().join("worker.properties"), properties).unwrap();
        command.current_dir(&directory).args(["--port-file", "ready", "worker.properties"]);
        let process = launch(command.args(files), directory.path());
        Self { rest: Rest(format!("127.0.0.1:{port}")), process, command, directory }
    }

    pub(crate) fn kill(&mut self) {
        self.process.kill();
    }

    /// Kills the worker if it runs, and starts it again.
    pub(crate) fn restart(&mut self) {
        self.kill();
        self.process = launch(&mut self.command, self.directory.path());
    }

    pub(crate) fn log(&self) -> String {
        self.process.output()
    }
}

fn launch(command: &mut Command, directory: &Path) -> ChildProcess {
    let mut process = ChildProcess::start("worker", command, &directory.join("log")).unwrap();
    wait_for("the worker", WAIT, || {
        assert!(process.exit_status().is_none(), "{}", process.output());
        fs::remove_file(directory.join("ready")).ok()
    });
    process
}
