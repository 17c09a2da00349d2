//! `kafka-server-stop`: stops this user's brokers that `kafka-server-start` started.

use ottla_tools::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool};
use rustix::process::{Signal, geteuid};

use super::process::Process;

pub(crate) const TOOL: Tool = Tool {
    name: "server-stop",
    about: "Stop your brokers that were started with server-start",
    actions: &[Action::local("")],
    spec,
    run,
};

fn spec() -> Spec {
    Spec::joptsimple()
        .example("--node-id 2")
        .allow_no_args()
        .value("node-id", Kind::Text, "id", "Only the broker with this node.id.")
        .value("process-role", Kind::Text, "roles", "Only brokers with these process.roles.")
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let (role, id) = (given.value("process-role")?, given.value("node-id")?);
    if role.is_some() && id.is_some() {
        out.line("Warning: --process-role has no effect beside --node-id")?;
    }
    let signal = signal()?;
    let brokers: Vec<Process> = Process::ids().filter_map(broker).collect();
    if brokers.is_empty() {
        out.line("No kafka server to stop")?;
        return Err(Stop::Exit(1));
    }
    let (mut stopped, mut unreadable) = (false, None);
    for broker in brokers {
        let meant = match (id, role) {
            (None, None) => Ok(true),
            (Some(id), _) => has(&broker, "node.id", id),
            (None, Some(role)) => has(&broker, "process.roles", role),
        };
        match meant {
            Ok(true) => {
                broker.send(signal).map_err(|error| {
                    Stop::error(format!("cannot signal process {}: {error}", broker.pid))
                })?;
                stopped = true;
            }
            Ok(false) => {}
            // This broker's settings are unreadable, so it may not be the one to stop. Remember the
            // error and go on to the other brokers.
            Err(error) => unreadable = Some(error),
        }
    }
    // Unreadable settings are an error unless the broker with the requested `--node-id` was found
    // and stopped. With `--process-role` they always are, because several brokers may have that
    // role.
    unreadable.filter(|_| !stopped || id.is_none()).map_or(Ok(()), Err)
}

/// Returns the signal named by the SIGNAL variable, as in Kafka's script.
pub(super) fn signal() -> Result<Signal, Stop> {
    let name = std::env::var("SIGNAL").unwrap_or_else(|_| "TERM".to_owned());
    match name.strip_prefix("SIG").unwrap_or(&name) {
        "TERM" | "15" => Ok(Signal::TERM),
        "INT" | "2" => Ok(Signal::INT),
        "KILL" | "9" => Ok(Signal::KILL),
        "HUP" | "1" => Ok(Signal::HUP),
        "QUIT" | "3" => Ok(Signal::QUIT),
        other => Err(Stop::error(format!("SIGNAL={other} is not a signal that stops a broker"))),
    }
}

/// Returns the process if it is a broker of this user, started by `server-start`.
fn broker(pid: i32) -> Option<Process> {
    let process = Process::of(pid)?;
    let is_own = process.user()? == geteuid().as_raw();
    let is_meant = process.invocation().name == "server-start" && process.arguments().is_some();
    (is_own && is_meant).then_some(process)
}

/// Whether the broker was started with this value of a setting.
fn has(broker: &Process, key: &str, value: &str) -> Result<bool, Stop> {
    let loaded = broker.settings().map_err(|error| {
        Stop::error(format!("cannot read the settings of process {}: {error}", broker.pid))
    })?;
    Ok(loaded.settings.get(key).is_some_and(|found| found == value))
}
