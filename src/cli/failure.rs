//! Errors of Ottla's own commands, and their exit codes.

use std::fmt;
use std::process::ExitCode;

use ottla_benches::BenchError;

/// Why a command did not do what it was asked.
#[derive(Debug)]
pub(super) enum Failure {
    /// A setting cannot be used.
    Settings(ottla_config::LoadError),
    /// What RUST_LOG or `ottla.log.level` says is not a filter.
    LogLevel { place: &'static str, value: String, reason: String },
    /// The broker did not start. What else is known of it: where directories lie that were named
    /// from the current one, and who set the key that is at fault.
    Start { error: ottla::StartError, beside: Vec<String> },
    /// Settings that clients changed could not be reset.
    Reset(String),
    /// A measurement has no result.
    Bench(BenchError),
    /// The broker of this machine cannot be found, ended or read.
    Here(String),
    /// The file of contexts cannot be used, or has no such context.
    Context(String),
    /// The broker could not go on, and something should start it again.
    Lost { why: String },
    /// No broker answers.
    Client(ottla_client::ClientError),
    /// A screen is asked for where there is none.
    NoTerminal,
    /// The terminal does not do what it is told.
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
            | Self::Lost { .. }
            | Self::Client(_)
            | Self::NoTerminal
            | Self::Terminal(_)
            | Self::Context(_)
            | Self::Here(_)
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
                 or directives such as info,ottla_core=debug"
            ),
            Self::Start { error, beside } => {
                error.fmt(f)?;
                beside.iter().try_for_each(|known| write!(f, " ({known})"))
            }
            Self::Bench(error) => error.fmt(f),
            Self::Context(reason) | Self::Here(reason) => f.write_str(reason),
            Self::Lost { why } => write!(f, "{why}; see the errors above"),
            Self::Reset(reason) => write!(f, "the settings could not be reset: {reason}"),
            Self::Client(error) => error.fmt(f),
            Self::NoTerminal => f.write_str(
                "standard output is not a terminal: use --once or --output json, or run it in one",
            ),
            Self::Terminal(source) => write!(f, "the terminal cannot be used: {source}"),
            Self::Write { what, source } => write!(f, "cannot write {what}: {source}"),
        }
    }
}
