//! The registry's errors, with the codes of Confluent's REST API.

use std::fmt;

use ottla_schema::SchemaError;

pub(crate) const BAD_REQUEST: u32 = 400;
pub(crate) const FORBIDDEN: u32 = 40301;
pub(crate) const NO_SUBJECT: u32 = 40401;
pub(crate) const NO_VERSION: u32 = 40402;
pub(crate) const NO_SCHEMA: u32 = 40403;
pub(crate) const SUBJECT_DELETED: u32 = 40404;
pub(crate) const SUBJECT_NOT_DELETED: u32 = 40405;
pub(crate) const VERSION_DELETED: u32 = 40406;
pub(crate) const VERSION_NOT_DELETED: u32 = 40407;
pub(crate) const NO_LEVEL: u32 = 40408;
pub(crate) const NO_MODE: u32 = 40409;
pub(crate) const INCOMPATIBLE: u32 = 40901;
pub(crate) const INVALID_VALUE: u32 = 422;
pub(crate) const INVALID_SCHEMA: u32 = 42201;
pub(crate) const INVALID_VERSION: u32 = 42202;
pub(crate) const INVALID_LEVEL: u32 = 42203;
pub(crate) const INVALID_MODE: u32 = 42204;
pub(crate) const NOT_PERMITTED: u32 = 42205;
pub(crate) const REFERENCED: u32 = 42206;
pub(crate) const ID_DIFFERS: u32 = 42207;
pub(crate) const INVALID_SUBJECT: u32 = 42208;
pub(crate) const TOO_LARGE: u32 = 42209;
pub(crate) const BUSY: u32 = 429;
pub(crate) const STORE_FAILED: u32 = 50001;
pub(crate) const TIMED_OUT: u32 = 50002;
pub(crate) const UNREACHABLE: u32 = 503;

/// Why a call of the registry failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("{message}")]
pub struct RegistryError {
    /// The `error_code` of the REST API, such as 40401 for an unknown subject.
    pub code: u32,
    /// What is wrong, and where possible what to do.
    pub message: String,
}

pub(crate) type Result<T, E = RegistryError> = std::result::Result<T, E>;

pub(crate) fn error(code: u32, message: impl fmt::Display) -> RegistryError {
    RegistryError { code, message: message.to_string() }
}

pub(crate) fn fail<T>(code: u32, message: impl fmt::Display) -> Result<T> {
    Err(error(code, message))
}

/// Refuses a setting or a parameter that would have no effect.
pub(crate) fn unsupported<T>(name: &str) -> Result<T> {
    fail(NOT_PERMITTED, format!("{name:.100} is not supported"))
}

pub(crate) fn invalid_schema(reason: impl fmt::Display) -> RegistryError {
    error(INVALID_SCHEMA, format!("invalid schema: {reason}"))
}

impl RegistryError {
    /// The HTTP status, which is the first three digits of the code.
    #[must_use]
    pub fn status(&self) -> u16 {
        u16::try_from(if self.code < 1000 { self.code } else { self.code / 100 }).unwrap_or(500)
    }

    /// Whether a subject, version or schema does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.status() == 404
    }

    /// Whether the same call may succeed later.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        matches!(self.status(), 408 | 429 | 500..)
    }
}

impl From<SchemaError> for RegistryError {
    fn from(cause: SchemaError) -> Self {
        error(INVALID_VALUE, cause)
    }
}

impl From<ottla_client::Error> for RegistryError {
    fn from(cause: ottla_client::Error) -> Self {
        error(STORE_FAILED, format!("the schema registry is unavailable: {cause}"))
    }
}
