//! `kafka-server-start`: starts the broker with a properties file, in the foreground or background.

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use ottla_tools::kit::{Kind, Out, ParsedArgs, Spec, Stop, Tool};

use super::start;
use crate::cli::settings::ProcessEnv;

/// The flag that makes the background broker detach from the terminal.
const DETACHED: &str = "detached";
/// The file that receives a background broker's console output, named as by Kafka's script.
pub(crate) const CONSOLE: &str = "kafkaServer.out";

/// How long `-daemon` waits for the broker to open its logs before returning anyway.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long `-daemon` waits for a broker that cannot become ready until other quorum voters start.
/// Errors in its settings or ports have surfaced by then.
const CLUSTER_START_TIMEOUT: Duration = Duration::from_secs(1);
/// How often to poll the starting broker.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(crate) const TOOL: Tool = Tool {
    name: "server-start",
    about: "Start a broker from a properties file; -daemon runs it in the background",
    spec,
    run,
};

fn spec() -> Spec {
    Spec::joptsimple()
        .max_positionals(1)
        .example("-daemon server.properties --override node.id=2")
        .flag("daemon", "Run in the background, with console output in LOG_DIR/kafkaServer.out.")
        .value("override", Kind::Text, "key=value", "Override a setting of the file.")
        .value(
            "port-file",
            Kind::File,
            "file",
            "Write the listener address to this file once the broker is ready.",
        )
        .ottla_only()
        .flag(DETACHED, "Detach from the terminal; used by -daemon.")
        .ottla_only()
}

fn run(given: &ParsedArgs, _: &mut Out) -> Result<(), Stop> {
    let [file] = given.positional() else {
        return match given.positional() {
            [] => Err(given.usage("the path of server.properties is missing")),
            _ => Err(given.usage("only one server.properties can be given")),
        };
    };
    if given.has("daemon") {
        return daemon(given, file);
    }
    let is_detached = given.has(DETACHED);
    if is_detached {
        rustix::process::setsid()
            .map_err(|error| Stop::error(format!("cannot detach from the terminal: {error}")))?;
    }
    let background_log_dir = is_detached.then(own_log_dir);
    start::run(&start_arguments(given, file, background_log_dir)?, Instant::now())
        .map_err(|failure| Stop::error(format!("ottla: {failure}")))
}

/// Builds the broker's start arguments.
fn start_arguments(
    given: &ParsedArgs,
    file: &str,
    background_log_dir: Option<PathBuf>,
) -> Result<start::Arguments, Stop> {
    let overrides = given.values("override").into_iter().map(str::to_owned).collect();
    let port_file = given.value("port-file")?.map(PathBuf::from);
    Ok(start::Arguments::new(PathBuf::from(file), overrides, port_file, background_log_dir))
}

/// Parses the start arguments of another process from its command line and environment. Returns
/// `None` if it does not run a broker.
pub(crate) fn arguments(words: &[String], there: &ProcessEnv) -> Option<start::Arguments> {
    let given = TOOL.parse("server-start", words).ok()?;
    let [file] = given.positional() else { return None };
    let background_log_dir =
        || there.dir.join(log_dir(there.variable("LOG_DIR").map(OsString::from)));
    let background_log_dir = given.has(DETACHED).then(background_log_dir);
    (!given.has("daemon")).then(|| start_arguments(&given, file, background_log_dir).ok()).flatten()
}

/// Returns a background broker's log directory, given the LOG_DIR variable.
fn log_dir(variable: Option<OsString>) -> PathBuf {
    variable.map_or_else(|| PathBuf::from("logs"), PathBuf::from)
}

/// [`log_dir`] of a broker that this process starts.
pub(crate) fn own_log_dir() -> PathBuf {
    log_dir(std::env::var_os("LOG_DIR"))
}

/// Re-executes this program detached from the terminal, and waits until it is ready or has exited.
fn daemon(given: &ParsedArgs, file: &str) -> Result<(), Stop> {
    let failed = |what: &str, error: std::io::Error| Stop::error(format!("cannot {what}: {error}"));
    let program =
        std::env::current_exe().map_err(|error| failed("locate the ottla binary", error))?;
    let dir = own_log_dir();
    fs::create_dir_all(&dir)
        .map_err(|error| failed(&format!("create {}", dir.display()), error))?;
    let console = dir.join(CONSOLE);
    // Append, to keep the output of an earlier broker, which may still be running.
    let open = OpenOptions::new().create(true).append(true).open(&console);
    let out = open.map_err(|error| failed(&format!("write {}", console.display()), error))?;
    let previous_len = out.metadata().map_or(0, |file| file.len());
    let err = out.try_clone().map_err(|error| failed("redirect stderr", error))?;
    let overrides: Vec<String> = given.values("override").into_iter().map(str::to_owned).collect();
    let mut command = Command::new(program);
    command.arg("server-start").arg(format!("--{DETACHED}")).arg(file);
    for value in &overrides {
        command.args(["--override", value]);
    }
    // A broker in a cluster is not ready until the other nodes are up, and they may be started
    // later. So only a standalone broker gets the full wait.
    let is_alone = is_standalone(file, overrides);
    // Detect readiness through the port file, which the broker writes once it is ready. `own` is a
    // temporary path for it, used if `--port-file` is not given.
    let own = dir.join(format!(".started-{}", std::process::id()));
    let port_file = given.value("port-file")?.map(PathBuf::from);
    let ready = port_file.clone().or_else(|| is_alone.then(|| own.clone()));
    if let Some(ready) = &ready {
        command.arg("--port-file").arg(ready);
    }
    command.stdin(Stdio::null()).stdout(out).stderr(err);
    let of_ready = || ready.as_deref().and_then(inode);
    let before = of_ready();
    let broker = command.spawn().map_err(|error| failed("start the broker", error))?;
    let timeout = if is_alone { START_TIMEOUT } else { CLUSTER_START_TIMEOUT };
    let ended = wait(broker, timeout, || of_ready() != before);
    if port_file.is_none() {
        // Ignore a failure to remove the temporary port file: it does not exist if the broker
        // exited before becoming ready.
        drop(fs::remove_file(&own));
    }
    let Some(code) = ended else { return Ok(()) };
    let said = last_line(&console, previous_len);
    Err(Stop::Message(format!("{said}\n(see {})", console.display()), code))
}

/// Whether a broker with these settings can serve without other nodes.
fn is_standalone(file: &str, overrides: Vec<String>) -> bool {
    let settings = crate::cli::settings::Arguments::new(PathBuf::from(file), overrides).load();
    let quorum = settings.ok().and_then(|loaded| loaded.settings.quorum);
    quorum.is_none_or(|quorum| quorum.voters.len() == 1)
}

/// Waits until the broker is ready or the timeout expires. Returns the exit code if it exited.
fn wait(mut broker: Child, timeout: Duration, serves: impl Fn() -> bool) -> Option<u8> {
    let begun = Instant::now();
    while begun.elapsed() < timeout {
        if let Ok(Some(status)) = broker.try_wait() {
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
    new.lines().last().unwrap_or("the broker exited without any output").to_owned()
}
