//! The broker under test, run as a separate process.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::binary;
use crate::child::ChildProcess;
use crate::cluster::free_ports;
use crate::wait::poll_until;

/// How long a test waits for the broker to start.
const START_TIMEOUT: Duration = Duration::from_secs(90);
/// How long a test waits for the broker to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// The file that the broker writes once it is ready to serve.
const PORT_FILE: &str = "port";

/// Options for starting a broker.
#[derive(Clone, Debug, Default)]
pub struct OttlaOptions {
    overrides: Vec<(String, String)>,
    data: Option<PathBuf>,
    binary: Option<PathBuf>,
    wrapper: Vec<String>,
    environment: Vec<(String, String)>,
}

impl OttlaOptions {
    /// Sets a property as `--override key=value` does.
    pub fn set(mut self, key: &str, value: impl ToString) -> Self {
        self.overrides.push((key.to_owned(), value.to_string()));
        self
    }

    /// Keeps the data in `dir` instead of a temporary directory.
    pub fn data_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.data = Some(dir.into());
        self
    }

    /// Runs this binary, such as that of an earlier release, instead of the one under test.
    pub fn binary(mut self, path: impl Into<PathBuf>) -> Self {
        self.binary = Some(path.into());
        self
    }

    /// Runs the broker under another program, such as `strace -f -o FILE`.
    pub fn under(mut self, command: &[&str]) -> Self {
        self.wrapper = command.iter().map(|&part| part.to_owned()).collect();
        self
    }

    /// Sets an environment variable for the broker.
    pub fn env(mut self, key: &str, value: impl ToString) -> Self {
        self.environment.push((key.to_owned(), value.to_string()));
        self
    }

    /// Spawns a broker with its files in `dir`, without waiting for it to become ready.
    pub fn spawn(&self, dir: &Path) -> ChildProcess {
        spawn(self, dir, 0)
    }

    /// The port of a broker that was [spawned](Self::spawn) in `dir`, once it is ready.
    pub fn ready_port(dir: &Path) -> Option<u16> {
        port_from(&fs::read_to_string(dir.join(PORT_FILE)).ok()?)
    }

    /// The last value that a property was set to.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.overrides.iter().rfind(|(known, _)| known == key).map(|(_, value)| value.as_str())
    }

    /// Starts the broker and waits until it is ready.
    #[track_caller]
    pub fn start(self) -> OttlaProcess {
        OttlaProcess::start(self)
    }
}

/// A running broker with its data directory; dropping it kills the process and removes the
/// directory.
#[derive(Debug)]
pub struct OttlaProcess {
    child: ChildProcess,
    options: OttlaOptions,
    port: u16,
    ready_after: Duration,
    dir: TempDir,
}

impl OttlaProcess {
    /// Starts a broker with default settings on a free port and an empty temporary directory.
    #[track_caller]
    pub fn with_defaults() -> Self {
        Self::start(OttlaOptions::default())
    }

    #[track_caller]
    fn start(options: OttlaOptions) -> Self {
        let dir =
            tempfile::Builder::new().prefix("ottla-").tempdir().expect("a temporary directory");
        let (child, port, ready_after) = launch(&options, dir.path(), free_ports(1)[0]);
        Self { child, options, port, ready_after, dir }
    }

    /// The bootstrap address, `127.0.0.1:port`.
    pub fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The options that the broker was started with.
    pub fn options(&self) -> &OttlaOptions {
        &self.options
    }

    /// The port of the listener.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The time from spawning the process until the port file appeared.
    pub fn ready_after(&self) -> Duration {
        self.ready_after
    }

    /// Resident memory in bytes.
    pub fn resident_bytes(&self) -> u64 {
        self.child.resident_bytes()
    }

    /// Resident memory in bytes, without the program's code.
    pub fn anonymous_bytes(&self) -> u64 {
        self.child.anonymous_bytes()
    }

    /// The CPU time used by all threads of the process.
    pub fn cpu_time(&self) -> Duration {
        self.child.cpu_time()
    }

    /// The broker's `log.dirs`.
    pub fn data_dir(&self) -> PathBuf {
        self.options.data.clone().unwrap_or_else(|| self.dir.path().join("data"))
    }

    /// Deletes the offset checkpoints of a killed broker, as if they had never been written. With
    /// those files, the broker would notice a lost tail and skip its offsets.
    pub fn lose_checkpoints(&self) {
        for name in ["replication-offset-checkpoint", "recovery-point-offset-checkpoint"] {
            if let Err(error) = std::fs::remove_file(self.data_dir().join(name)) {
                assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{error}");
            }
        }
    }

    /// Everything the broker has logged, across restarts.
    pub fn log(&self) -> String {
        self.child.output()
    }

    /// Whether the process still runs.
    pub fn is_alive(&mut self) -> bool {
        self.child.exit_status().is_none()
    }

    /// Sends a signal to the process.
    pub fn signal(&mut self, signal: Signal) {
        self.child.signal(signal);
    }

    /// Sends SIGKILL. Data in the page cache survives, unlike in a power loss.
    pub fn kill(&mut self) {
        self.child.kill();
    }

    /// Sends SIGTERM and asserts that the broker exits with code 0.
    #[track_caller]
    pub fn stop(&mut self) {
        let status = self.child.stop(STOP_TIMEOUT);
        assert!(status.success(), "the broker ended with {status}:\n{}", self.child.tail());
    }

    /// Starts the broker again after [`kill`](Self::kill) or [`stop`](Self::stop), with the same
    /// data and port.
    #[track_caller]
    pub fn start_again(&mut self) {
        assert!(!self.is_alive(), "stop or kill the broker first");
        let (child, port, ready_after) = launch(&self.options, self.dir.path(), self.port);
        assert_eq!(port, self.port, "the broker must come back on the port that was asked for");
        self.child = child;
        self.ready_after = ready_after;
    }

    /// Announces that the first listener has another port from the next start on.
    pub fn expect_port(&mut self, port: u16) {
        self.port = port;
    }

    /// Sets a property for the next start.
    pub fn set(&mut self, key: &str, value: impl ToString) {
        self.options.overrides.push((key.to_owned(), value.to_string()));
    }

    /// Selects the binary for the next start; `None` is the one under test.
    pub fn set_binary(&mut self, path: Option<PathBuf>) {
        self.options.binary = path;
    }

    /// Shuts the broker down cleanly and starts it again.
    #[track_caller]
    pub fn restart(&mut self) {
        self.stop();
        self.start_again();
    }

    /// Kills the broker and starts it again.
    #[track_caller]
    pub fn crash(&mut self) {
        self.kill();
        self.start_again();
    }
}

fn spawn(options: &OttlaOptions, dir: &Path, port: u16) -> ChildProcess {
    let port_file = dir.join(PORT_FILE);
    let _ = fs::remove_file(&port_file);
    let ottla = options.binary.as_deref().unwrap_or_else(|| binary::ottla());
    let mut command = match options.wrapper.split_first() {
        Some((program, rest)) => {
            let mut command = Command::new(program);
            command.args(rest).arg(ottla);
            command
        }
        None => Command::new(ottla),
    };
    let data = options.data.clone().unwrap_or_else(|| dir.join("data"));
    command.arg("start").arg("--port-file").arg(&port_file);
    command.arg("--override").arg(format!("log.dirs={}", data.display()));
    command.arg("--override").arg(format!("listeners=PLAINTEXT://127.0.0.1:{port}"));
    // The brokers of concurrent tests would compete for the default port.
    command.args(["--override", "ottla.http.listener="]);
    for (key, value) in &options.overrides {
        command.arg("--override").arg(format!("{key}={value}"));
    }
    binary::hide_test_variables(&mut command);
    command.current_dir(dir);
    command.envs(options.environment.iter().map(|(key, value)| (key, value)));
    ChildProcess::start("ottla", &mut command, &dir.join("ottla.log")).expect("the binary runs")
}

#[track_caller]
fn launch(options: &OttlaOptions, dir: &Path, port: u16) -> (ChildProcess, u16, Duration) {
    // Build the binary first, so that the build does not count as startup time.
    binary::ottla();
    let started = Instant::now();
    let mut child = spawn(options, dir, port);
    let found = poll_until(START_TIMEOUT, || {
        if let Some(status) = child.exit_status() {
            panic!("the broker ended at start with {status}:\n{}", child.tail());
        }
        OttlaOptions::ready_port(dir)
    });
    match found {
        Some(port) => (child, port, started.elapsed()),
        None => panic!("the broker wrote no port file in {START_TIMEOUT:?}:\n{}", child.tail()),
    }
}

/// Parses the port at the end of the first complete line, such as `PLAINTEXT 127.0.0.1:9092`.
fn port_from(text: &str) -> Option<u16> {
    let (line, _) = text.split_once('\n')?;
    line.trim().rsplit(':').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::port_from;

    #[test]
    fn a_port_is_read_only_from_a_whole_line() {
        assert_eq!(port_from("90"), None);
        assert_eq!(port_from("9092\n"), Some(9092));
        assert_eq!(port_from("PLAINTEXT 127.0.0.1:9092\n"), Some(9092));
    }
}
