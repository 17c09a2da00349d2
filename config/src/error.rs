//! Configuration errors.

use std::fmt;
use std::path::PathBuf;

/// An invalid setting, with a description of what is valid.
///
/// AlterConfigs responses carry these messages to clients. Scripts match on the prefix `Invalid
/// value … for configuration …:`, which is the same as Kafka's.
#[derive(Debug)]
pub enum SettingError {
    /// The value is of the wrong type or out of range.
    Invalid {
        /// The property name.
        key: String,
        /// The rejected value.
        value: String,
        /// A description of the valid values.
        allowed: String,
    },
    /// A list that requires at least one item is empty.
    EmptyList {
        /// The property name.
        key: String,
        /// A description of the valid values.
        allowed: String,
    },
    /// A list contains an empty item.
    EmptyMember {
        /// The property name.
        key: String,
    },
    /// Two or more settings conflict.
    Conflict {
        /// The property name to change first.
        key: String,
        /// The value of that property.
        value: String,
        /// The conflict, and how to resolve it.
        reason: String,
    },
    /// No topic, group or client key has this name.
    Unknown {
        /// The resource type in which the key was looked up: `topic`, `group`…
        scope: &'static str,
        /// The unknown key.
        key: String,
    },
    /// The key cannot be changed at runtime.
    NotDynamic {
        /// The property name.
        key: String,
        /// How to set the key instead.
        reason: String,
    },
    /// An `--override` is not of the form `key=value`.
    Override {
        /// The malformed argument.
        given: String,
    },
    /// The property file cannot be read.
    File {
        /// The file's path.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The property file is not in Java's property format.
    Syntax {
        /// The file's path.
        path: PathBuf,
        /// The location and description of the error.
        reason: String,
    },
}

impl SettingError {
    pub(crate) fn invalid(key: &str, value: &str, allowed: impl Into<String>) -> Self {
        Self::Invalid { key: key.into(), value: shown(key, value.into()), allowed: allowed.into() }
    }

    pub(crate) fn conflict(key: &str, value: impl Into<String>, reason: impl Into<String>) -> Self {
        Self::Conflict { key: key.into(), value: shown(key, value.into()), reason: reason.into() }
    }

    /// The property name at fault, where there is one.
    #[must_use]
    pub fn key(&self) -> Option<&str> {
        match self {
            Self::Invalid { key, .. }
            | Self::EmptyList { key, .. }
            | Self::EmptyMember { key }
            | Self::Conflict { key, .. }
            | Self::Unknown { key, .. }
            | Self::NotDynamic { key, .. } => Some(key),
            Self::Override { .. } | Self::File { .. } | Self::Syntax { .. } => None,
        }
    }
}

/// The value of `key` as an error may quote it.
pub(crate) fn shown(key: &str, value: String) -> String {
    let is_secret = crate::definition_of(key).is_some_and(|(_, definition)| definition.sensitive());
    if is_secret { "[hidden]".to_owned() } else { value }
}

impl fmt::Display for SettingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid { key, value, allowed } => {
                write!(f, "Invalid value {value} for configuration {key}: expected {allowed}")
            }
            Self::EmptyList { key, allowed } => write!(f, "{key} is empty: expected {allowed}"),
            Self::EmptyMember { key } => write!(f, "{key} contains an empty list item"),
            Self::Conflict { key, value, reason } => {
                write!(f, "Invalid value {value} for configuration {key}: {reason}")
            }
            Self::Unknown { scope, key } => write!(f, "Unknown {scope} config name: {key}"),
            Self::NotDynamic { key, reason } => write!(f, "{key}: {reason}"),
            Self::Override { given } => {
                write!(f, "--override takes key=value, not '{given}'")
            }
            Self::File { path, source } => {
                write!(f, "cannot read the property file {}: {source}", path.display())
            }
            Self::Syntax { path, reason } => {
                write!(f, "{} is not a property file: {reason}", path.display())
            }
        }
    }
}

impl std::error::Error for SettingError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::File { source, .. } => Some(source),
            _ => None,
        }
    }
}
