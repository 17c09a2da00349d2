//! Configuration errors.

use std::borrow::Cow;
use std::fmt;
use std::path::PathBuf;

/// What is shown in place of a secret.
const HIDDEN: &str = "[hidden]";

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
    /// No broker, topic, group or client key has this name.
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
    // Errors also name variables, whose values their callers have judged.
    if crate::definition_of(key).is_some() { shown_value(key, &value).into_owned() } else { value }
}

/// The value of the broker key `key` without its secrets. That of an unknown key may be one too.
#[doc(hidden)]
#[must_use]
pub fn shown_value<'a>(key: &str, value: &'a str) -> Cow<'a, str> {
    let is_secret = crate::definition_of(key).is_none_or(|(_, definition)| definition.sensitive());
    if is_secret { HIDDEN.into() } else { without_credentials(value) }
}

/// Hides the user, the password and the query, if `value` is an HTTP URL.
#[doc(hidden)]
#[must_use]
pub fn without_credentials(value: &str) -> Cow<'_, str> {
    let is_web = |scheme: &str| ["http", "https"].contains(&&*scheme.trim().to_lowercase());
    let Some((scheme, rest)) = value.split_once("://").filter(|it| is_web(it.0)) else {
        return value.into();
    };
    // Either part may contain the other's separator unescaped, and then all is hidden.
    let start = rest.rfind('@').map_or(0, |at| at + 1);
    let end = rest.find('?').unwrap_or(rest.len());
    let credentials = if start > 0 { format!("{HIDDEN}@") } else { String::new() };
    let query = if end < rest.len() { format!("?{HIDDEN}") } else { String::new() };
    format!("{scheme}://{credentials}{}{query}", rest.get(start..end).unwrap_or_default()).into()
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
            Self::Unknown { scope: "broker", key } => {
                write!(f, "Unknown broker config name: {key}; {}", crate::load::advice(key))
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
