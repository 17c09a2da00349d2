//! What `status`, `stop` and `logs` share: which broker of this machine is meant.
//!
//! It is the one that has the data directory open. That directory is named as for `ottla start`, by
//! `--data` or by settings, so that the same words lead to the broker that they have started.

use std::path::PathBuf;
use std::process::ExitCode;

use ottla_config::Settings;
use ottla_tools::kit::{absolute, listed};

use super::process::{Holder, Process};
use crate::cli::failure::Failure;

/// The exit code where no broker runs, as of `systemctl status`.
const NOT_RUNNING: u8 = 3;

#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(flatten)]
    settings: crate::cli::settings::Arguments,
    /// The data directory of the broker [default: data, below the current one]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

/// What there is to find.
#[derive(Debug)]
pub(crate) struct Found {
    /// The settings that the command line leads to.
    pub(crate) settings: Settings,
    /// The data directories, as absolute paths.
    pub(crate) dirs: Vec<PathBuf>,
    /// Who has one of them open.
    pub(crate) holder: Holder,
}

impl Arguments {
    /// Looks who has the data directory open.
    pub(crate) fn find(&self) -> Result<Found, Failure> {
        let settings = self.settings.with_data(self.data.as_deref()).load()?.settings;
        let dirs = directories(&settings);
        let mut holder = Holder::Nobody;
        for dir in &dirs {
            holder = Holder::of(dir).map_err(|error| {
                Failure::Here(format!("cannot tell who uses {}: {error}", dir.display()))
            })?;
            if !matches!(holder, Holder::Nobody) {
                break;
            }
        }
        Ok(Found { settings, dirs, holder })
    }
}

impl Found {
    /// The data directories, for sentences.
    pub(crate) fn place(&self) -> String {
        listed(&self.dirs)
    }

    /// The data directories, for programs.
    pub(crate) fn paths(&self) -> Vec<String> {
        self.dirs.iter().map(|dir| dir.display().to_string()).collect()
    }

    /// Says that no broker runs there, and where others do.
    pub(crate) fn nobody(&self) -> ExitCode {
        let there = match self.dirs.iter().any(|dir| dir.exists()) {
            true => format!("no broker uses {}", self.place()),
            false => format!("{} does not exist", self.place()),
        };
        eprintln!("Not running: {there}");
        for broker in Process::ids().filter_map(Process::of).filter(|it| it.arguments().is_some()) {
            let (pid, dirs) = (broker.pid, broker.data());
            match dirs.first() {
                Some(dir) => {
                    eprintln!("Another one runs (process {pid}): add --data {}", dir.display());
                }
                None => eprintln!("Another one runs (process {pid}), of another user: try sudo"),
            }
        }
        ExitCode::from(NOT_RUNNING)
    }

    /// What to say of a holder that is no broker that can be dealt with.
    pub(crate) fn stranger(&self) -> Option<Failure> {
        let place = self.place();
        let text = match &self.holder {
            Holder::Nobody | Holder::Broker(_) => return None,
            Holder::Other(pid, name) => {
                format!("{place} is in use by process {pid} ({name}), which is no `ottla start`")
            }
            Holder::Hidden => {
                format!(
                    "{place} is in use by a process that cannot be seen here, as in a container"
                )
            }
        };
        Some(Failure::Here(text))
    }
}

/// The data directories, as absolute paths.
pub(crate) fn directories(settings: &Settings) -> Vec<PathBuf> {
    settings.log_dirs.iter().map(absolute).collect()
}
