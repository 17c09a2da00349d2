//! Why a command ends before its end.

use std::fmt;
use std::io::{self, Write};
use std::process::ExitCode;

use ottla_client::ClientError;
use ottla_client::admin::Refusal;

use super::say;

/// The exit code of a program whose reader went away, as a shell reports SIGPIPE.
const PIPE: u8 = 141;

/// Why a command ends before its end, and what is said about it.
#[derive(Debug, PartialEq, Eq)]
pub enum Stop {
    /// A text for standard error (without its last line end), and the exit code.
    Said(String, u8),
    /// All is said; the exit code.
    Exit(u8),
    /// Whoever read standard output has gone away: there is nobody to say anything to.
    Closed,
}

impl Stop {
    /// One message on standard error and exit code 1: what most errors of Kafka's tools come to.
    pub fn error(message: impl fmt::Display) -> Self {
        Self::Said(message.to_string(), 1)
    }

    /// A text for standard output, and the exit code once it is there.
    pub fn printed(text: &str, code: u8) -> Self {
        say(text).map_or_else(Self::from, |()| Self::Exit(code))
    }

    /// The message, if there is one: for commands that print their errors in a way of their own.
    pub fn message(&self) -> Option<&str> {
        match self {
            Self::Said(message, _) => Some(message),
            Self::Exit(_) | Self::Closed => None,
        }
    }

    /// What is wrong, in one line: the message without the way to the help.
    pub fn reason(&self) -> Option<&str> {
        self.message().map(|message| message.lines().next().unwrap_or_default())
    }

    /// Says what there is to say; the exit code of the process.
    pub fn end(&self) -> ExitCode {
        match self {
            Self::Said(message, code) => {
                // whoever reads this may have gone away too
                _ = writeln!(io::stderr(), "{message}");
                ExitCode::from(*code)
            }
            Self::Exit(code) => ExitCode::from(*code),
            Self::Closed => ExitCode::from(PIPE),
        }
    }
}

impl From<ClientError> for Stop {
    fn from(error: ClientError) -> Self {
        Self::error(error)
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::error(refusal)
    }
}

/// Errors of standard output; those of other files are worded where they happen.
impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::Closed,
            _ => Self::error(format!("cannot write standard output: {error}")),
        }
    }
}
