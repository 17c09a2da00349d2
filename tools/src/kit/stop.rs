//! The reasons a command ends early.

use std::fmt;
use std::io::{self, Write};
use std::process::ExitCode;

use ottla_client::ClientError;
use ottla_client::admin::Refusal;

use super::{exception, printable_lines, write_stdout};

/// The exit code after stdout was closed by its reader, as a shell reports SIGPIPE.
const PIPE: u8 = 141;

/// The reason a command ends early, with its message.
#[derive(Debug, PartialEq, Eq)]
pub enum Stop {
    /// A message for stderr (without a trailing newline), and the exit code.
    Message(String, u8),
    /// An exit code. Any message has already been printed.
    Exit(u8),
    /// The reader closed stdout, so nothing more is printed.
    Closed,
}

impl Stop {
    /// Builds an error with one message on stderr and exit code 1, like most errors of Kafka's
    /// tools.
    pub fn error(message: impl fmt::Display) -> Self {
        Self::Message(message.to_string(), 1)
    }

    /// Prints `text` to stdout and returns a `Stop` that ends the command with this exit code.
    pub(crate) fn printed(text: &str, code: u8) -> Self {
        write_stdout(text).map_or_else(Self::from, |()| Self::Exit(code))
    }

    /// Returns the message, if any, for commands that format their errors themselves.
    pub fn message(&self) -> Option<&str> {
        match self {
            Self::Message(message, _) => Some(message),
            Self::Exit(_) | Self::Closed => None,
        }
    }

    /// Returns the first line of the message, without the pointer to the help.
    pub(crate) fn reason(&self) -> Option<&str> {
        self.message().map(|message| message.lines().next().unwrap_or_default())
    }

    /// Prints the message, if any, and returns the process exit code.
    pub(crate) fn end(&self) -> ExitCode {
        match self {
            Self::Message(message, code) => {
                // Ignore a write error: whatever reads stderr may have exited.
                _ = writeln!(io::stderr(), "{}", printable_lines(message));
                ExitCode::from(*code)
            }
            Self::Exit(code) => ExitCode::from(*code),
            Self::Closed => ExitCode::from(PIPE),
        }
    }
}

impl From<Stop> for String {
    fn from(stop: Stop) -> Self {
        stop.message().unwrap_or_default().to_owned()
    }
}

impl From<ClientError> for Stop {
    fn from(error: ClientError) -> Self {
        Self::error(error)
    }
}

impl From<ottla_client::PropertyError> for Stop {
    fn from(error: ottla_client::PropertyError) -> Self {
        Self::error(error)
    }
}

impl From<ottla_inspect::Error> for Stop {
    fn from(error: ottla_inspect::Error) -> Self {
        Self::error(match &error {
            ottla_inspect::Error::AclRefused(refusal) => {
                format!("Error while executing ACL command: {}", exception::refused(refusal))
            }
            ottla_inspect::Error::Obstacle { name, why } => {
                format!("{why}\nTo go on despite this, add --ignore {name}.")
            }
            _ => error.to_string(),
        })
    }
}

impl From<ottla_inspect::records::Error> for Stop {
    fn from(error: ottla_inspect::records::Error) -> Self {
        ottla_inspect::Error::from(error).into()
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::error(refusal)
    }
}

/// Converts stdout errors. Errors of other files are described where they occur.
impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::Closed,
            _ => Self::error(format!("cannot write standard output: {error}")),
        }
    }
}
