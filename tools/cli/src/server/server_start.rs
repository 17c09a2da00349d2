//! `kafka-server-start`: starts the broker with a properties file, in the foreground or background.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Instant;

use ottla_tools::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool};

use super::daemon::{DETACHED, Daemon, detach, log_dir, own_log_dir};
use super::start;
use crate::settings::ProcessEnv;

/// The file that receives a background broker's console output, named as by Kafka's script.
pub(crate) const CONSOLE: &str = "kafkaServer.out";

pub(crate) const TOOL: Tool = Tool {
    name: "server-start",
    about: "Start a broker from a properties file; -daemon runs it in the background",
    actions: &[Action::local("")],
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
        detach()?;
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

/// Starts the broker in the background.
fn daemon(given: &ParsedArgs, file: &str) -> Result<(), Stop> {
    let overrides = given.values("override");
    let options = overrides.iter().flat_map(|value| ["--override", value]);
    let daemon = Daemon {
        command: TOOL.name,
        arguments: std::iter::once(file).chain(options).collect(),
        console: CONSOLE,
        port_file: given.value("port-file")?.map(PathBuf::from),
        is_standalone: is_standalone(file, overrides.iter().map(|&it| it.to_owned()).collect()),
    };
    daemon.start()
}

/// Whether a broker with these settings can serve without other nodes.
fn is_standalone(file: &str, overrides: Vec<String>) -> bool {
    let settings = crate::settings::Arguments::new(PathBuf::from(file), overrides).load();
    let quorum = settings.ok().and_then(|loaded| loaded.settings.quorum);
    quorum.is_none_or(|quorum| quorum.voters.len() == 1)
}
