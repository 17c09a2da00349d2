//! The errors of settings and of logins.

/// A SASL setting that cannot be honoured.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {reason}")]
pub struct ConfigError {
    /// The setting to change.
    pub key: String,
    /// What is wrong, and what to do.
    pub reason: String,
}

impl ConfigError {
    pub(crate) fn new(key: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { key: key.into(), reason: reason.into() }
    }
}

/// The class of a [`Failure`], which selects the error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The mechanism is not enabled.
    UnsupportedMechanism,
    /// The request is not allowed at this point of the login.
    IllegalState,
    /// The credentials are wrong or malformed.
    Rejected,
}

/// A failed login. The connection must be closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{cause}")]
pub struct Failure {
    /// The class of the failure.
    pub kind: FailureKind,
    /// The message for the peer.
    pub message: String,
    /// The cause, for the log. Unlike `message`, it may reveal whether a user exists.
    pub cause: String,
}

impl Failure {
    pub(crate) fn new(kind: FailureKind, cause: impl Into<String>) -> Self {
        let cause = cause.into();
        Self { kind, message: format!("Authentication failed: {cause}"), cause }
    }

    pub(crate) fn rejected(cause: impl Into<String>) -> Self {
        Self::new(FailureKind::Rejected, cause)
    }

    /// The name of an unknown user is not logged, because it may be a misplaced password.
    pub(crate) fn unknown_user() -> Self {
        Self::bad_credentials("unknown user".to_owned())
    }

    pub(crate) fn wrong_password(user: &str) -> Self {
        Self::bad_credentials(format!("wrong password for user {user:?}"))
    }

    fn bad_credentials(cause: String) -> Self {
        Self { cause, ..Self::rejected("Invalid username or password") }
    }
}

/// Checks the identity that a client wants to act as, which must be absent or its own.
pub(crate) fn check_authorization_id(wanted: &str, user: &str) -> Result<(), Failure> {
    if wanted.is_empty() || wanted == user {
        return Ok(());
    }
    Err(Failure::rejected("the authorization id differs from the user name"))
}
