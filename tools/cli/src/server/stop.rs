//! `ottla stop`: shuts the local broker down cleanly and waits for it to exit.

use std::process::ExitCode;
use std::time::Duration;

use kafka_protocol::messages::describe_quorum_response::ReplicaState;
use ottla_client::Admin;
use ottla_inspect::probe::UNRESPONSIVE_MS;
use ottla_log::storage::{LogDir, RealDisk};
use rustix::process::Signal;
use serde_json::json;
use tokio::time::timeout;

use super::here::{self, LocalBroker};
use super::process::{Holder, Process};
use crate::failure::Failure;
use crate::output::Output;

/// How long to wait before printing a progress message.
const PROGRESS_DELAY: Duration = Duration::from_secs(2);
/// How long a broker may take to close its logs.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the look at the quorum may delay a stop.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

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
    if let Some(warning) = quorum_warning(&found, broker) {
        eprintln!("WARN {warning}");
    }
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

/// A warning if the running nodes lose their controller quorum with this one.
fn quorum_warning(found: &LocalBroker, process: &Process) -> Option<String> {
    process.settings().ok()?.settings.quorum?;
    let own = found.dirs.iter().find_map(|dir| LogDir::peek(&RealDisk, dir).ok()?)?.node_id;
    let config = found.access()?.client_config();
    let response = actix::System::new().block_on(async {
        let admin = Admin::start(config).ok()?;
        timeout(QUORUM_TIMEOUT, admin.describe_quorum()).await.ok()?.ok()
    })?;
    let quorum = response.topics.first()?.partitions.first()?;
    let voters = &quorum.current_voters;
    let newest = voters.iter().map(|it| it.last_fetch_timestamp).max()?;
    let remains = |node: &&ReplicaState| {
        let responds = newest.saturating_sub(node.last_fetch_timestamp) <= UNRESPONSIVE_MS;
        node.replica_id.0 != own && (responds || node.replica_id == quorum.leader_id)
    };
    let left = voters.iter().filter(remains).count();
    let has_others = left + quorum.observers.iter().filter(remains).count() > 0;
    (has_others && left * 2 <= voters.len()).then(|| {
        format!(
            "the controller quorum is lost without node {own}, which leaves {left} of {} voters: \
             until it is back, the other brokers serve no consumer groups and change no topics; \
             to retire a node, first run `ottla metadata-quorum remove-controller --controller-id \
             {own}`",
            voters.len()
        )
    })
}

fn wait_for_exit(broker: &Process) -> std::io::Result<bool> {
    if broker.wait_for_exit(PROGRESS_DELAY)? {
        return Ok(true);
    }
    eprintln!("waiting for process {} to close its logs", broker.pid);
    broker.wait_for_exit(STOP_TIMEOUT.saturating_sub(PROGRESS_DELAY))
}
