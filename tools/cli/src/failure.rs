//! Errors of Ottla's own commands, and their exit codes.

use std::process::ExitCode;

use ottla_benches::BenchError;
use ottla_broker::broker::StartError;

/// The reason a command failed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each variant's comment covers its fields")]
pub enum Failure {
    /// A setting is invalid.
    #[error("{0}")]
    Settings(ottla_config::LoadError),
    /// RUST_LOG or `ottla.log.level` is not a valid log filter.
    #[error(
        "Invalid value {value} for {place}: {reason}; use error, warn, info, debug, trace, or \
         directives such as info,ottla::group=debug"
    )]
    LogLevel { place: &'static str, value: String, reason: String },
    /// The broker failed to start. `hints` adds context: where relative directories resolve to, and
    /// which source set the offending key.
    #[error("{error}{}", .hints.iter().flat_map(|hint| [" (", hint, ")"]).collect::<String>())]
    Start { error: StartError, hints: Vec<String> },
    /// Dynamic settings could not be reset.
    #[error("cannot reset the settings: {0}")]
    Reset(String),
    /// A restore point cannot be taken, read or restored.
    #[error("{0}")]
    Backup(String),
    /// A benchmark produced no result.
    #[error("{0}")]
    Bench(BenchError),
    /// The local broker cannot be found or stopped, or its files cannot be read.
    #[error("{0}")]
    LocalBroker(String),
    /// A request about connectors failed.
    #[error("{0}")]
    Connector(String),
    /// A group, a queue or a sink was not moved.
    #[error("{0}")]
    Rewind(String),
    /// A context or a client file is unusable, or the guard has refused the command.
    #[error("{0}")]
    Context(String),
    /// The broker hit a fatal error and should be restarted by its process manager.
    #[error("{why}; see the errors above")]
    Fatal { why: String },
    /// No broker responds.
    #[error("{0}")]
    Client(ottla_client::ClientError),
    /// An interactive display was requested, but stdout is not a terminal.
    #[error("standard output is not a terminal: use --once or --output json, or run in a terminal")]
    NoTerminal,
    /// A terminal operation failed.
    #[error("cannot use the terminal: {0}")]
    Terminal(std::io::Error),
    /// A file or the terminal could not be written.
    #[error("cannot write {what}: {source}")]
    Write { what: String, source: std::io::Error },
}

impl From<ottla_tools::kit::Stop> for Failure {
    fn from(stop: ottla_tools::kit::Stop) -> Self {
        Self::Context(stop.into())
    }
}

impl Failure {
    pub(super) fn exit_code(&self) -> ExitCode {
        match self {
            Self::Settings(_) | Self::LogLevel { .. } => ExitCode::from(2),
            Self::Bench(BenchError::Options { .. }) => ExitCode::from(2),
            Self::Bench(_)
            | Self::Backup(_)
            | Self::Start { .. }
            | Self::Fatal { .. }
            | Self::Client(_)
            | Self::NoTerminal
            | Self::Terminal(_)
            | Self::Connector(_)
            | Self::Context(_)
            | Self::LocalBroker(_)
            | Self::Reset(_)
            | Self::Rewind(_)
            | Self::Write { .. } => ExitCode::FAILURE,
        }
    }
}
