//! `ottla status`: shows whether a local broker is running and, if it does not serve, why.
//!
//! The exit code is 0 if a broker is running and 3 if not, as for `systemctl status`. It is 1 if
//! that cannot be determined or another program uses the data directory.

use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::{Admin, ClientConfig, Security};
use ottla_config::Loaded;
use ottla_tools::kit;
use serde_json::json;

use super::here::{self, Access};
use super::process::{Holder, Process};
use crate::failure::Failure;
use crate::output::Output;

/// How long to wait for a response from the broker.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(flatten)]
    place: here::Arguments,
    /// Output format
    #[arg(long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// Prints whether the broker is running.
pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode, Failure> {
    let found = arguments.place.find()?;
    if let Some(stranger) = found.foreign_holder_error() {
        return Err(stranger);
    }
    let broker = match &found.holder {
        Holder::Broker(broker) => Some(broker),
        _ => None,
    };
    let starting = broker.and_then(startup_delay);
    let is_quorum_lost = starting.is_none() && found.access().is_some_and(has_lost_quorum);
    let why = starting.as_deref().or(is_quorum_lost.then_some(kit::NO_QUORUM));
    let delay = why.map(|why| format!("Not ready: {why}\n")).unwrap_or_default();
    let running = |it| format!("Running: {}, data in {}\n{delay}", describe(it), found.dirs_text());
    let (pid, ports) = (broker.map(|it| it.pid), broker.map(ports));
    let result = json!({
        "running": broker.is_some(), "process": pid, "ports": ports, "data": found.paths(),
        "starting": starting, "quorumLost": is_quorum_lost
    });
    arguments.output.print(&broker.map(running).unwrap_or_default(), &result)?;
    Ok(if broker.is_some() { ExitCode::SUCCESS } else { found.report_not_running() })
}

/// The broker's ports without that of the HTTP API, because scripts connect to the first one.
fn ports(broker: &Process) -> Vec<u16> {
    let http = broker.settings().ok().and_then(|it| it.settings.http_listener).map(|it| it.port);
    broker.ports().into_iter().filter(|port| Some(*port) != http).collect()
}

/// What the broker waits for, if it is a cluster node that is still starting.
fn startup_delay(broker: &Process) -> Option<String> {
    // Linux connects to the local host if an address is unspecified.
    let mut addresses = broker.addresses();
    let loaded = broker.settings().ok();
    // A listener with TLS would log a plain probe as a failed handshake.
    if let Some(Loaded { settings, .. }) = &loaded {
        let controllers = settings.quorum.iter().filter_map(|quorum| quorum.listener.as_ref());
        let all = settings.listeners.iter().chain(controllers).chain(&settings.metrics_listener);
        let skipped = all.filter(|it| it.protocol.uses_tls()).chain(&settings.http_listener);
        let skipped: Vec<_> = skipped.map(|it| it.port).collect();
        addresses.retain(|address| !skipped.contains(&address.port()));
    }
    let plain = |address| Access { address, security: Security::default() };
    let mut all: Vec<_> = addresses.iter().map(ToString::to_string).map(plain).collect();
    all.extend(loaded.and_then(|loaded| Access::as_node(&loaded.settings)));
    let probe = async |access: &Access| {
        kit::startup_delay(&*access.client_config().transport, &access.address).await
    };
    kit::block_on(async { join_all(all.iter().map(probe)).await }).into_iter().flatten().next()
}

/// Whether the broker reports that the controller quorum is lost.
fn has_lost_quorum(access: Access) -> bool {
    let config = ClientConfig { api_timeout: TIMEOUT, ..access.client_config() };
    kit::block_on(async {
        let Ok(admin) = Admin::start(config) else { return false };
        kit::is_quorum_lost(&admin).await
    })
}

/// Describes the broker's process and listening ports.
fn describe(broker: &Process) -> String {
    let ports: Vec<String> = ports(broker).iter().map(u16::to_string).collect();
    match &ports[..] {
        // No listening port is known: the broker is still recovering its logs, or belongs to
        // another user.
        [] => format!("process {}", broker.pid),
        [port] => format!("process {}, port {port}", broker.pid),
        _ => format!("process {}, ports {}", broker.pid, ports.join(", ")),
    }
}
