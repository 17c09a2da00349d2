//! `zookeeper-server-start` and `zookeeper-server-stop`: a single ZooKeeper server.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_config::{Settings, is_ottla_image, line_of, read_properties, system_properties};
use ottla_log::storage::RealDisk;
use ottla_tools::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool};
use ottla_zookeeper::{Config, Server};
use rustix::process::geteuid;

use super::daemon::{DETACHED, Daemon, detach};
use super::process::Process;
use super::server_stop::signal;
use super::start::{Signals, write_port_file};
use crate::logging;
use crate::settings::ProcessEnv;

/// How long `zookeeper-server-stop` waits for a server to exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) const START: Tool = Tool {
    name: "zookeeper-server-start",
    about: "Start a single ZooKeeper server; -daemon runs it in the background",
    actions: &[Action::local("").previews()],
    spec: start_spec,
    run: start,
};

pub(crate) const STOP: Tool = Tool {
    name: "zookeeper-server-stop",
    about: "Stop your ZooKeeper servers, or the one started with a given file",
    actions: &[Action::local("")],
    spec: stop_spec,
    run: stop,
};

fn start_spec() -> Spec {
    Spec::joptsimple()
        .max_positionals(1)
        .example("-daemon zookeeper.properties")
        .flag("daemon", "Run in the background, with console output in LOG_DIR/zookeeper.out.")
        .value("port-file", Kind::File, "file", "Write the address to this file once it is ready.")
        .ottla_only()
        .flag("dry-run", "Check the settings and whether the port would close; start nothing.")
        .ottla_only()
        .flag(DETACHED, "Detach from the terminal; used by -daemon.")
        .ottla_only()
}

fn stop_spec() -> Spec {
    Spec::joptsimple().max_positionals(1).example("zookeeper.properties").allow_no_args()
}

fn failed(error: impl std::fmt::Display) -> Stop {
    Stop::error(format!("ottla: {error}"))
}

fn start(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let begun = Instant::now();
    let [file] = given.positional() else {
        return Err(given.usage("the path of zookeeper.properties is missing"));
    };
    let config = load(Path::new(file))?;
    if given.has("dry-run") {
        return dry_run(&config, out);
    }
    let port_file = given.value("port-file")?.map(PathBuf::from);
    if given.has("daemon") {
        let (command, arguments, console) = (START.name, vec![file.as_str()], "zookeeper.out");
        return Daemon { command, arguments, console, port_file, is_standalone: true }.start();
    }
    if given.has(DETACHED) {
        detach()?;
    }
    logging::start(&Settings::default(), None).map_err(failed)?;
    if !config.ignored.is_empty() {
        tracing::info!("ignoring settings that are not needed here: {}", config.ignored.join(", "));
    }
    actix::System::new().block_on(serve(config, port_file, begun))
}

/// Objects if other machines may have used a server that would now listen only on loopback.
fn dry_run(config: &Config, out: &mut Out) -> Result<(), Stop> {
    let has_data = fs::read_dir(&config.data_dir).map_or_else(
        |error| error.kind() != ErrorKind::NotFound,
        |mut entries| entries.next().is_some(),
    );
    if config.is_local_by_default() && has_data {
        out.line(
            "refused: the client port would close to other machines: to keep it open, set \
             clientPortAddress=0.0.0.0; to close it, set clientPortAddress=127.0.0.1",
        )?;
        return Err(Stop::Exit(1));
    }
    out.line("The settings are valid, and no port would close.")
}

fn load(file: &Path) -> Result<Config, Stop> {
    let mut config = Config::parse(&read_properties(file).map_err(failed)?).map_err(|error| {
        let line = line_of(file, &error.key).map(|line| format!(":{line}")).unwrap_or_default();
        failed(format!("{}{line}: {error}", file.display()))
    })?;
    let variables = ProcessEnv::current().environment;
    // A published port does not reach a container's loopback interface.
    config.is_open_by_default |= is_ottla_image(&variables);
    for (name, property) in system_properties(&variables) {
        let applied = config.set_system_property(name, property.value);
        applied.map_err(|error| failed(format!("{}: -Dzookeeper.{error}", property.variable)))?;
    }
    Ok(config)
}

async fn serve(config: Config, port_file: Option<PathBuf>, begun: Instant) -> Result<(), Stop> {
    let mut signals = Signals::new().map_err(failed)?;
    crate::os::announce(&[]);
    let data = config.data_dir.display().to_string();
    let advice = match config.is_local_by_default() {
        true => " (for other machines, set clientPortAddress=0.0.0.0)",
        false => "",
    };
    let mut server = Server::start(config, Arc::new(RealDisk)).map_err(failed)?;
    let (address, ms) = (server.address(), begun.elapsed().as_millis());
    tracing::info!(
        "ZooKeeper server listens on {address}{advice}, data in {data}, ready in {ms} ms"
    );
    if let Some(path) = &port_file {
        write_port_file(path, &format!("ZOOKEEPER {address}\n")).map_err(failed)?;
    }
    let failure = tokio::select! {
        _ = signals.next() => None,
        why = server.failure() => Some(why),
    };
    server.stop().await;
    tracing::info!("stopped");
    failure.map_or(Ok(()), |why| Err(failed(why)))
}

fn stop(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let wanted = given.positional().first().map(|file| {
        fs::canonicalize(file).map_err(|error| failed(format!("cannot read {file}: {error}")))
    });
    let (wanted, signal) = (wanted.transpose()?, signal()?);
    let servers = Process::ids().filter_map(Process::of);
    let servers: Vec<_> = servers.filter(|it| is_server(it, wanted.as_deref())).collect();
    if servers.is_empty() {
        out.line("No zookeeper server to stop")?;
        return Err(Stop::Exit(1));
    }
    for server in servers {
        let pid = server.pid;
        match server.send(signal).and_then(|()| server.wait_for_exit(STOP_TIMEOUT)) {
            Ok(true) => {}
            Ok(false) => return Err(failed(format!("process {pid} has not stopped"))),
            Err(error) => return Err(failed(format!("cannot stop process {pid}: {error}"))),
        }
    }
    Ok(())
}

/// Whether the process is a ZooKeeper server of this user that was started with `file`, if given.
fn is_server(process: &Process, file: Option<&Path>) -> bool {
    let call = process.invocation();
    if call.name != START.name || process.user() != Some(geteuid().as_raw()) {
        return false;
    }
    let Ok(given) = START.parse(START.name, &call.args) else { return false };
    let is_file = |named: &String| {
        let named = fs::canonicalize(process.process_env().dir.join(named)).ok();
        file.is_none_or(|file| named.as_deref() == Some(file))
    };
    !given.has("daemon") && given.positional().iter().any(is_file)
}
