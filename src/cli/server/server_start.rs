//! `kafka-server-start`: the broker with a property file, in front or in the background.

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use ottla_tools::kit::{Given, Kind, Out, Spec, Stop, Tool};

use super::start;
use crate::cli::settings::Surroundings;

/// What the broker in the background is started with, so that it leaves the terminal.
const DETACHED: &str = "detached";
/// The file that a broker in the background prints to, as Kafka's script names it.
pub(crate) const CONSOLE: &str = "kafkaServer.out";

/// How long a broker may take to open its logs before whoever starts it gets on.
const LONGEST: Duration = Duration::from_secs(30);
/// How long that is for one of several: what is wrong with its settings or ports is known by then.
const AMONG_OTHERS: Duration = Duration::from_secs(1);
/// How often it is looked at.
const LOOK: Duration = Duration::from_millis(5);

pub(crate) const TOOL: Tool = Tool {
    name: "server-start",
    about: "Start a broker with a property file; -daemon starts it in the background",
    spec,
    run,
};

fn spec() -> Spec {
    Spec::joptsimple()
        .words(1)
        .example("-daemon server.properties --override node.id=2")
        .flag("daemon", "Run in the background, and print to LOG_DIR/kafkaServer.out.")
        .value("override", Kind::Text, "key=value", "One setting, which wins over the file.")
        .value("port-file", Kind::File, "file", "Where to write the address once clients can come.")
        .ours()
        .flag(DETACHED, "Leave the terminal; -daemon does this for you.")
        .ours()
}

fn run(given: &Given, _: &mut Out) -> Result<(), Stop> {
    let [file] = given.positional() else {
        return match given.positional() {
            [] => Err(given.usage("which server.properties?")),
            _ => Err(given.usage("one server.properties is enough")),
        };
    };
    if given.has("daemon") {
        return daemon(given, file);
    }
    let is_detached = given.has(DETACHED);
    if is_detached {
        rustix::process::setsid()
            .map_err(|error| Stop::error(format!("cannot leave the terminal: {error}")))?;
    }
    let beside = is_detached.then(own_log_dir);
    start::run(&told(given, file, beside)?, Instant::now())
        .map_err(|failure| Stop::error(format!("ottla: {failure}")))
}

/// What the broker is told.
fn told(given: &Given, file: &str, beside: Option<PathBuf>) -> Result<start::Arguments, Stop> {
    let overrides = given.values("override").into_iter().map(str::to_owned).collect();
    let port_file = given.value("port-file")?.map(PathBuf::from);
    Ok(start::Arguments::new(PathBuf::from(file), overrides, port_file, beside))
}

/// What these words, in the surroundings of another process, tell the broker that it runs; `None`
/// if it runs none.
pub(crate) fn arguments(words: &[String], there: &Surroundings) -> Option<start::Arguments> {
    let given = TOOL.given("server-start", words).ok()?;
    let [file] = given.positional() else { return None };
    let beside = || there.dir.join(log_dir(there.variable("LOG_DIR").map(OsString::from)));
    let beside = given.has(DETACHED).then(beside);
    (!given.has("daemon")).then(|| told(&given, file, beside).ok()).flatten()
}

/// Where a broker in the background writes what it has to say, by the variable LOG_DIR.
fn log_dir(variable: Option<OsString>) -> PathBuf {
    variable.map_or_else(|| PathBuf::from("logs"), PathBuf::from)
}

/// [`log_dir`] of a broker that this process starts.
pub(crate) fn own_log_dir() -> PathBuf {
    log_dir(std::env::var_os("LOG_DIR"))
}

/// Starts this program once more, away from the terminal, and waits until it serves or has ended.
fn daemon(given: &Given, file: &str) -> Result<(), Stop> {
    let failed = |what: &str, error: std::io::Error| Stop::error(format!("cannot {what}: {error}"));
    let program = std::env::current_exe().map_err(|error| failed("find this program", error))?;
    let dir = own_log_dir();
    fs::create_dir_all(&dir)
        .map_err(|error| failed(&format!("create {}", dir.display()), error))?;
    let console = dir.join(CONSOLE);
    // what an earlier broker has said stays, also of one that still runs
    let open = OpenOptions::new().create(true).append(true).open(&console);
    let out = open.map_err(|error| failed(&format!("write {}", console.display()), error))?;
    let said_before = out.metadata().map_or(0, |file| file.len());
    let err = out.try_clone().map_err(|error| failed("print there twice", error))?;
    let overrides: Vec<String> = given.values("override").into_iter().map(str::to_owned).collect();
    let mut command = Command::new(program);
    command.arg("server-start").arg(format!("--{DETACHED}")).arg(file);
    for value in &overrides {
        command.args(["--override", value]);
    }
    // one of several waits for the others, which may be started after it
    let is_alone = stands_alone(file, overrides);
    // the file is written once the broker serves
    let own = dir.join(format!(".started-{}", std::process::id()));
    let told = given.value("port-file")?.map(PathBuf::from);
    let ready = told.clone().or_else(|| is_alone.then(|| own.clone()));
    if let Some(ready) = &ready {
        command.arg("--port-file").arg(ready);
    }
    command.stdin(Stdio::null()).stdout(out).stderr(err);
    let of_ready = || ready.as_deref().and_then(identity);
    let before = of_ready();
    let broker = command.spawn().map_err(|error| failed("start the broker", error))?;
    let longest = if is_alone { LONGEST } else { AMONG_OTHERS };
    let ended = wait(broker, longest, || of_ready() != before);
    if told.is_none() {
        // there is none if the broker has ended
        drop(fs::remove_file(&own));
    }
    let Some(code) = ended else { return Ok(()) };
    let said = last_line(&console, said_before);
    Err(Stop::Said(format!("{said}\n(more in {})", console.display()), code))
}

/// Whether the broker of these settings needs no other to serve.
fn stands_alone(file: &str, overrides: Vec<String>) -> bool {
    let settings = crate::cli::settings::Arguments::new(PathBuf::from(file), overrides).load();
    let quorum = settings.ok().and_then(|loaded| loaded.settings.quorum);
    quorum.is_none_or(|quorum| quorum.voters.len() == 1)
}

/// Waits until the broker serves, or for so long; its exit code if it has ended.
fn wait(mut broker: Child, longest: Duration, serves: impl Fn() -> bool) -> Option<u8> {
    let begun = Instant::now();
    while begun.elapsed() < longest {
        if let Ok(Some(status)) = broker.try_wait() {
            return Some(status.code().and_then(|code| code.try_into().ok()).unwrap_or(1));
        }
        if serves() {
            return None;
        }
        std::thread::park_timeout(LOOK);
    }
    None
}

/// Which file has this name now.
fn identity(path: &Path) -> Option<u64> {
    fs::metadata(path).map(|file| file.ino()).ok()
}

/// The last line of a file behind so many bytes.
fn last_line(path: &Path, from: u64) -> String {
    let text = fs::read(path).unwrap_or_default();
    let new = text.get(usize::try_from(from).unwrap_or(0)..).unwrap_or_default();
    let new = String::from_utf8_lossy(new);
    new.lines().last().unwrap_or("the broker ended without a word").to_owned()
}
