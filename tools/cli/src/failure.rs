//! Errors of Ottla's own commands, and their exit codes.

use std::fmt;
use std::process::ExitCode;

use ottla_benches::BenchError;
use ottla_broker::broker::StartError;

/// The reason a command failed.
#[derive(Debug)]
#[expect(missing_docs, reason = "each variant's comment covers its fields")]
pub enum Failure {
    /// A setting is invalid.
    Settings(ottla_config::LoadError),
    /// RUST_LOG or `ottla.log.level` is not a valid log filter.
    LogLevel { place: &'static str, value: String, reason: String },
    /// The broker failed to start. `hints` adds context: where relative directories resolve to, and
    /// which source set the offending key.
    Start { error: StartError, hints: Vec<String> },
    /// Dynamic settings could not be reset.
    Reset(String),
    /// A benchmark produced no result.
    Bench(BenchError),
    /// The local broker cannot be found or stopped, or its files cannot be read.
    LocalBroker(String),
    /// A request about connectors failed.
    Connector(String),
    /// The contexts file is unusable or lacks the requested context.
    Context(String),
    /// The broker hit a fatal error and should be restarted by its process manager.
    Fatal { why: String },
    /// No broker responds.
    Client(ottla_client::ClientError),
    /// An interactive display was requested, but stdout is not a terminal.
    NoTerminal,
    /// A terminal operation failed.
    Terminal(std::io::Error),
    /// A file or the terminal could not be written.
    Write { what: String, source: std::io::Error },
}

impl Failure {
    pub(super) fn exit_code(&self) -> ExitCode {
        match self {
            Self::Settings(_) | Self::LogLevel { .. } => ExitCode::from(2),
            Self::Bench(BenchError::Options { .. }) => ExitCode::from(2),
            Self::Bench(_)
            | Self::Start { .. }
            | Self::Fatal { .. }
            | Self::Client(_)
            | Self::NoTerminal
            | Self::Terminal(_)
            | Self::Connector(_)
            | Self::Context(_)
            | Self::LocalBroker(_)
            | Self::Reset(_)
            | Self::Write { .. } => ExitCode::FAILURE,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Settings(error) => error.fmt(f),
            Self::LogLevel { place, value, reason } => write!(
                f,
                "Invalid value {value} for {place}: {reason}; use error, warn, info, debug, trace, \
                 or directives such as info,ottla::group=debug"
            ),
            Self::Start { error, hints } => {
                error.fmt(f)?;
                hints.iter().try_for_each(|known| write!(f, " ({known})"))
            }
            Self::Bench(error) => error.fmt(f),
            Self::Connector(reason) | Self::Context(reason) | Self::LocalBroker(reason) => {
                f.write_str(reason)
            }
            Self::Fatal { why } => write!(f, "{why}; see the errors above"),
            Self::Reset(reason) => write!(f, "cannot reset the settings: {reason}"),
            Self::Client(error) => error.fmt(f),
            Self::NoTerminal => f.write_str(
                "standard output is not a terminal: use --once or --output json, or run in a \
                 terminal",
            ),
            Self::Terminal(source) => write!(f, "cannot use the terminal: {source}"),
            Self::Write { what, source } => write!(f, "cannot write {what}: {source}"),
        }
    }
}
