//! Finds the local broker for `status`, `stop`, `logs` and `doctor`.
//!
//! The broker is the process that has the data directory open. The directory is given as for `ottla
//! start`, by `--data` or by settings, so the arguments that started a broker also find it.

use std::path::PathBuf;
use std::process::ExitCode;

use ottla_broker::broker::read_tls;
use ottla_client::{ClientConfig, Security};
use ottla_config::{SecurityProtocol, Settings};
use ottla_log::storage::{Disk, RealDisk};
use ottla_tools::kit::{absolute, listed};
use ottla_wire::base::host_and_port;

use super::process::{Holder, Process};
use crate::failure::Failure;

/// The exit code if no broker is running, the same as for `systemctl status`.
const NOT_RUNNING: u8 = 3;

#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(flatten)]
    settings: crate::settings::Arguments,
    /// The broker's data directory [default: ./data]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

/// A listener of the local broker, and how to connect to it.
pub(crate) struct Access {
    pub(crate) address: String,
    pub(crate) security: Security,
}

impl Access {
    /// The inter-broker listener with the node's own stores, if it uses TLS and they can be read.
    /// No login is included.
    pub(crate) fn as_node(settings: &Settings) -> Option<Self> {
        let name = &settings.inter_broker_listener_name;
        let security = read_tls(settings, &RealDisk).ok()?.node_security(name)?;
        // The certificate names the advertised host.
        let mut all = settings.advertised_listeners.iter();
        let listener = all.find(|it| it.name == *name && it.port != 0)?;
        let own_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let host = if listener.host.is_empty() { &own_name } else { &listener.host };
        Some(Self { address: host_and_port(host, listener.port), security })
    }

    pub(crate) fn client_config(&self) -> ClientConfig {
        ClientConfig::new(&self.address).with_security(&self.security)
    }
}

/// The result of looking for the local broker.
#[derive(Debug)]
pub(crate) struct LocalBroker {
    /// The settings that result from the command line.
    pub(crate) settings: Settings,
    /// The data directories, as absolute paths.
    pub(crate) dirs: Vec<PathBuf>,
    /// The process that has one of the directories open.
    pub(crate) holder: Holder,
}

impl Arguments {
    /// Finds the process that has the data directory open.
    pub(crate) fn find(&self) -> Result<LocalBroker, Failure> {
        let settings = self.settings.with_data(self.data.as_deref()).load()?.settings;
        LocalBroker::with(settings)
    }
}

impl LocalBroker {
    /// Finds the process that has a data directory of these settings open.
    pub(crate) fn with(settings: Settings) -> Result<Self, Failure> {
        let dirs = directories(&settings);
        let mut holder = Holder::Nobody;
        for dir in &dirs {
            holder = Holder::of(dir).map_err(|error| {
                Failure::LocalBroker(format!(
                    "cannot determine which process uses {}: {error}",
                    dir.display()
                ))
            })?;
            if !matches!(holder, Holder::Nobody) {
                break;
            }
        }
        if matches!(holder, Holder::Nobody) {
            holder = starting_broker(&dirs).map_or(Holder::Nobody, Holder::Broker);
        }
        Ok(Self { settings, dirs, holder })
    }

    /// Returns how this command can query the running broker: on a PLAINTEXT client listener, or
    /// else as the node itself on an inter-broker listener with TLS. `None` if no broker runs, or
    /// it has no such listener with a fixed port.
    pub(crate) fn access(&self) -> Option<Access> {
        let Holder::Broker(process) = &self.holder else { return None };
        // The broker's own command line may set the port, which this command was not told.
        let loaded = process.settings().ok();
        let settings = loaded.as_ref().map_or(&self.settings, |loaded| &loaded.settings);
        let mut all = settings.listeners.iter();
        let plain = all.find(|it| it.port != 0 && it.protocol == SecurityProtocol::Plaintext);
        let Some(listener) = plain else {
            let needs_no_login = settings.inter_broker_protocol() == SecurityProtocol::Ssl;
            return Access::as_node(settings).filter(|_| needs_no_login);
        };
        let host = match listener.host.as_str() {
            "" | "0.0.0.0" | "::" => "localhost",
            host => host,
        };
        Some(Access { address: host_and_port(host, listener.port), security: Security::default() })
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.holder, Holder::Broker(_))
    }

    /// Returns the data directories as text for messages.
    pub(crate) fn dirs_text(&self) -> String {
        listed(&self.dirs)
    }

    /// Returns the data directories as a list for JSON output.
    pub(crate) fn paths(&self) -> Vec<String> {
        self.dirs.iter().map(|dir| dir.display().to_string()).collect()
    }

    /// Reports that no broker uses the directories, and lists other running brokers.
    pub(crate) fn report_not_running(&self) -> ExitCode {
        let there = match self.dirs.iter().any(|dir| dir.exists()) {
            true => format!("no broker uses {}", self.dirs_text()),
            false => format!("{} does not exist", self.dirs_text()),
        };
        eprintln!("Not running: {there}");
        for broker in Process::ids().filter_map(Process::of).filter(|it| it.arguments().is_some()) {
            let (pid, dirs) = (broker.pid, broker.data_dirs());
            match dirs.first() {
                Some(dir) => {
                    eprintln!(
                        "Another broker is running (process {pid}): add --data {}",
                        dir.display()
                    );
                }
                None => eprintln!(
                    "Another broker is running (process {pid}) as a different user: try sudo"
                ),
            }
        }
        ExitCode::from(NOT_RUNNING)
    }

    /// Returns an error if the data directory is locked by a process that these commands cannot
    /// manage: one that is not a broker, or one that is not visible from here.
    pub(crate) fn foreign_holder_error(&self) -> Option<Failure> {
        let place = self.dirs_text();
        let text = match &self.holder {
            Holder::Nobody | Holder::Broker(_) => return None,
            Holder::Other(pid, name) => {
                format!("{place} is in use by process {pid} ({name}), {}", crate::os::NOT_A_BROKER)
            }
            Holder::Hidden => {
                format!(
                    "{place} is in use by a process that is not visible from here, perhaps in a \
                     container"
                )
            }
        };
        Some(Failure::LocalBroker(text))
    }
}

/// Finds a broker that is configured for one of `dirs` but has not opened any directory yet, as
/// while it waits for the other controllers of a new cluster.
fn starting_broker(dirs: &[PathBuf]) -> Option<Process> {
    let brokers = Process::ids().filter_map(Process::of).filter(|it| it.arguments().is_some());
    // Another user's process shows neither its open files nor its working directory.
    let mut starting = brokers.filter(|it| it.data_dirs().is_empty() && !it.ports().is_empty());
    let resolve = |dir: PathBuf| RealDisk.real_path(&dir).unwrap_or(dir);
    let dirs: Vec<PathBuf> = dirs.iter().cloned().map(resolve).collect();
    starting.find(|broker| {
        let base = broker.process_env().dir;
        let is_wanted = |dir: &PathBuf| dirs.contains(&resolve(base.join(dir)));
        broker.settings().is_ok_and(|loaded| loaded.settings.log_dirs.iter().any(is_wanted))
    })
}

/// The data directories, as absolute paths.
pub(crate) fn directories(settings: &Settings) -> Vec<PathBuf> {
    settings.log_dirs.iter().map(absolute).collect()
}
