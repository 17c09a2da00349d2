//! Failures of a database connection, and which of them are worth a retry.

use std::{fmt, io};

use ottla_connect::{Config, Error, Problem};

pub(crate) const UNIQUE_VIOLATION: &str = "23505";
pub(crate) const DUPLICATE_OBJECT: &str = "42710";
pub(crate) const UNDEFINED_TABLE: &str = "42P01";
/// The client gave up on the login.
pub(crate) const LOGIN_FAILURE: &str = "28P01";
/// The client could not set up TLS.
pub(crate) const TLS_FAILURE: &str = "08001";

pub(crate) type DbResult<T> = Result<T, DbError>;

/// An error of the server, or one of the client under the closest SQLSTATE.
#[derive(Debug)]
pub(crate) struct DbError {
    pub(crate) code: String,
    pub(crate) message: String,
}

impl DbError {
    pub(crate) fn new(code: &str, message: impl fmt::Display) -> Self {
        Self { code: code.to_owned(), message: message.to_string() }
    }

    pub(crate) fn malformed() -> Self {
        Self::new("08P01", "the server's response is not PostgreSQL's protocol")
    }

    /// Reads an ErrorResponse.
    pub(crate) fn parse(body: &[u8]) -> Self {
        let field = |tag: u8| {
            let found = body.split(|byte| *byte == 0).find_map(|it| it.strip_prefix(&[tag]));
            found.map(String::from_utf8_lossy)
        };
        let mut code = field(b'C').unwrap_or_default();
        // Before version 16, bad hstore text counts as an internal error.
        if code == "XX000" && field(b'F').is_some_and(|file| file == "hstore_io.c") {
            code = "22P02".into();
        }
        // The detail of a violated constraint repeats the whole row, which belongs in no log.
        let detail = field(b'D').filter(|_| code.starts_with('5'));
        let parts: Vec<_> = [field(b'M'), detail, field(b'H')].into_iter().flatten().collect();
        Self::new(&code, parts.join(": "))
    }

    /// Whether the SQLSTATE starts with one of `prefixes`.
    pub(crate) fn is(&self, prefixes: &[&str]) -> bool {
        prefixes.iter().any(|prefix| self.code.starts_with(prefix))
    }

    /// Whether a new attempt may succeed without a change of the configuration: after an outage, a
    /// failover, a deadlock, a shortage, or concurrent DDL.
    pub(crate) fn is_transient(&self) -> bool {
        self.is(&["08", "25", "40", "53", "55", "57", "58", "72", "XX"])
            || self.is(&[UNDEFINED_TABLE, DUPLICATE_OBJECT, UNIQUE_VIOLATION, "42703", "42P07"])
    }
}

impl fmt::Display for DbError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (SQLSTATE {})", self.message, self.code)
    }
}

impl From<io::Error> for DbError {
    fn from(error: io::Error) -> Self {
        Self::new("08006", format!("the connection to PostgreSQL failed: {error}"))
    }
}

impl From<DbError> for Error {
    fn from(error: DbError) -> Self {
        if error.is_transient() { Self::retriable(error) } else { Self::fatal(error) }
    }
}

/// A setting of another connector that cannot be honoured: its key, the value that asks for
/// nothing, and what to do instead.
pub(crate) type Unsupported = (&'static str, &'static str, &'static str);

pub(crate) fn refuse(config: &Config, settings: &[Unsupported]) -> Result<(), Problem> {
    for (key, harmless, cure) in settings {
        if config.get(key).is_some_and(|it| !it.eq_ignore_ascii_case(harmless)) {
            return Err(Problem::new(*key, format!("this is not supported, so remove it: {cure}")));
        }
    }
    Ok(())
}

/// The error of a task whose configuration has a problem.
pub(crate) fn invalid(problem: Problem) -> Error {
    Error::fatal(format!("{}: {}", problem.key, problem.message))
}
