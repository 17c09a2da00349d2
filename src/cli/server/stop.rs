//! `ottla stop`: shuts the local broker down cleanly and waits for it to exit.

use std::process::ExitCode;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;

use super::here;
use super::process::{Holder, Process};
use crate::cli::failure::Failure;
use crate::cli::output::Output;

/// How long to wait before printing a progress message.
const PROGRESS_DELAY: Duration = Duration::from_secs(2);
/// How long a broker may take to close its logs.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(flatten)]
    place: here::Arguments,
    /// Output format
    #[arg(long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// Stops the broker that has the data directory open, and no other process.
pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode, Failure> {
    let found = arguments.place.find()?;
    if let Some(stranger) = found.foreign_holder_error() {
        return Err(stranger);
    }
    let report = |text: &str, pid: Option<_>| {
        let result = json!({"stopped": pid.is_some(), "process": pid, "data": found.paths()});
        arguments.output.print(text, &result)
    };
    let Holder::Broker(broker) = &found.holder else {
        report("", None)?;
        return Ok(found.report_not_running());
    };
    let pid = broker.pid;
    let cannot = |error| Failure::LocalBroker(format!("cannot stop process {pid}: {error}"));
    broker.send(Signal::TERM).map_err(cannot)?;
    if !wait_for_exit(broker).map_err(cannot)? {
        let seconds = STOP_TIMEOUT.as_secs();
        return Err(Failure::LocalBroker(format!(
            "process {pid} is still running {seconds} s after SIGTERM: see `ottla logs`"
        )));
    }
    report(&format!("Stopped: process {pid}, data in {}\n", found.dirs_text()), Some(pid))?;
    Ok(ExitCode::SUCCESS)
}

fn wait_for_exit(broker: &Process) -> std::io::Result<bool> {
    if broker.wait_for_exit(PROGRESS_DELAY)? {
        return Ok(true);
    }
    eprintln!("waiting for process {} to close its logs", broker.pid);
    broker.wait_for_exit(STOP_TIMEOUT.saturating_sub(PROGRESS_DELAY))
}
