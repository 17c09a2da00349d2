//! `-daemon`: runs a server as a background process, detached from the terminal.

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use ottla_tools::kit::Stop;

/// The flag that makes the background process detach from the terminal.
pub(super) const DETACHED: &str = "detached";

/// How long to wait for a server to open its files before returning anyway.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for a broker that cannot become ready until other quorum voters start. Errors
/// in its settings or ports have surfaced by then.
const CLUSTER_START_TIMEOUT: Duration = Duration::from_secs(1);
/// How often to poll the starting server.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Returns a background server's log directory, given the LOG_DIR variable.
pub(super) fn log_dir(variable: Option<OsString>) -> PathBuf {
    variable.map_or_else(|| PathBuf::from("logs"), PathBuf::from)
}

/// [`log_dir`] of a server that this process starts.
pub(super) fn own_log_dir() -> PathBuf {
    log_dir(std::env::var_os("LOG_DIR"))
}

/// Detaches this process from its terminal.
pub(super) fn detach() -> Result<(), Stop> {
    let session = rustix::process::setsid().map(drop);
    session.map_err(|error| Stop::error(format!("cannot detach from the terminal: {error}")))
}

/// A server to start in the background.
pub(super) struct Daemon<'a> {
    /// The command that runs it.
    pub(super) command: &'a str,
    pub(super) arguments: Vec<&'a str>,
    /// The name of the file in the log directory that receives its console output.
    pub(super) console: &'a str,
    pub(super) port_file: Option<PathBuf>,
    /// Whether it becomes ready without other nodes, which may be started later.
    pub(super) is_standalone: bool,
}

impl Daemon<'_> {
    /// Executes this program again, and waits until the server is ready or has exited.
    pub(super) fn start(self) -> Result<(), Stop> {
        let failed =
            |what: &str, error: std::io::Error| Stop::error(format!("cannot {what}: {error}"));
        // macOS reports the link that was called, whose name would select the command again.
        let program = std::env::current_exe().and_then(fs::canonicalize);
        let program = program.map_err(|error| failed("locate the ottla binary", error))?;
        let dir = own_log_dir();
        fs::create_dir_all(&dir)
            .map_err(|error| failed(&format!("create {}", dir.display()), error))?;
        let console = dir.join(self.console);
        // Append, to keep the output of an earlier server, which may still be running.
        let open = OpenOptions::new().create(true).append(true).open(&console);
        let out = open.map_err(|error| failed(&format!("write {}", console.display()), error))?;
        let previous_len = out.metadata().map_or(0, |file| file.len());
        let err = out.try_clone().map_err(|error| failed("redirect stderr", error))?;
        let mut command = Command::new(program);
        command.arg(self.command).arg(format!("--{DETACHED}")).args(&self.arguments);
        // Detect readiness through the port file, which the server writes once it is ready. `own`
        // is a temporary path for it, used if `--port-file` is not given.
        let own = dir.join(format!(".started-{}", std::process::id()));
        let ready = self.port_file.clone().or_else(|| self.is_standalone.then(|| own.clone()));
        if let Some(ready) = &ready {
            command.arg("--port-file").arg(ready);
        }
        command.stdin(Stdio::null()).stdout(out).stderr(err);
        let of_ready = || ready.as_deref().and_then(inode);
        let before = of_ready();
        let server = command.spawn().map_err(|error| failed("start the server", error))?;
        let timeout = if self.is_standalone { START_TIMEOUT } else { CLUSTER_START_TIMEOUT };
        let ended = wait(server, timeout, || of_ready() != before);
        if self.port_file.is_none() {
            // Ignore a failure to remove the temporary port file: it does not exist if the server
            // exited before becoming ready.
            drop(fs::remove_file(&own));
        }
        let Some(code) = ended else { return Ok(()) };
        let said = last_line(&console, previous_len);
        Err(Stop::Message(format!("{said}\n(see {})", console.display()), code))
    }
}

/// Waits until the server is ready or the timeout expires. Returns the exit code if it exited.
fn wait(mut server: Child, timeout: Duration, serves: impl Fn() -> bool) -> Option<u8> {
    let begun = Instant::now();
    while begun.elapsed() < timeout {
        if let Ok(Some(status)) = server.try_wait() {
            return Some(status.code().and_then(|code| code.try_into().ok()).unwrap_or(1));
        }
        if serves() {
            return None;
        }
        std::thread::park_timeout(POLL_INTERVAL);
    }
    None
}

/// Returns the inode that `path` currently refers to.
fn inode(path: &Path) -> Option<u64> {
    fs::metadata(path).map(|file| file.ino()).ok()
}

/// Returns the last line of a file after byte position `from`.
fn last_line(path: &Path, from: u64) -> String {
    let text = fs::read(path).unwrap_or_default();
    let new = text.get(usize::try_from(from).unwrap_or(0)..).unwrap_or_default();
    let new = String::from_utf8_lossy(new);
    new.lines().last().unwrap_or("the server exited without any output").to_owned()
}
