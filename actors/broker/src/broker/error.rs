//! Broker startup errors.

use std::path::Path;
use std::{fmt, io};

use ottla_config::{SettingError, Settings};
use ottla_log::storage::StorageError;
use ottla_log::storage::start::StartupConflict;

use crate::controller::ControllerError;

/// Why a broker failed to start, with advice.
#[derive(Debug)]
pub enum StartError {
    /// A setting is invalid.
    Setting(SettingError),
    /// The temporary directory could not be created.
    TemporaryDirectory(io::Error),
    /// The core threads could not be started.
    Cores(io::Error),
    /// `ottla.cores` is above 1, but a broker on its caller's arbiter has only one core.
    OneCore {
        /// The value of `ottla.cores`.
        asked: i32,
    },
    /// A log directory cannot be used.
    LogDir(StorageError),
    /// The controller did not start.
    Controller(ControllerError),
    /// Another node runs below the lowest supported metadata level. The text has the advice.
    OldPeer(String),
    /// A startup task ended unexpectedly.
    Interrupted,
    /// A listener's host cannot be resolved.
    UnknownHost {
        /// The listener as written in `listeners`, or `key=host:port` if it comes from another
        /// setting.
        listener: String,
        /// The resolver's error.
        source: io::Error,
    },
    /// A listener could not be bound.
    Listen {
        /// The listener as written in `listeners`, or `key=host:port` if it comes from another
        /// setting.
        listener: String,
        /// The operating system's error.
        source: io::Error,
    },
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Setting(source) => source.fmt(f),
            Self::TemporaryDirectory(source) => {
                write!(f, "cannot create a temporary directory: {source}")
            }
            Self::Cores(source) => write!(f, "cannot start the core threads: {source}"),
            Self::OneCore { asked } => {
                write!(
                    f,
                    "ottla.cores is {asked}, but an engine on its caller's arbiter has one \
                     core; remove the setting, or run the engine on its own threads"
                )
            }
            Self::LogDir(source) => source.fmt(f),
            Self::Controller(source) => {
                write!(f, "cannot start the controller: {source}")
            }
            Self::OldPeer(advice) => f.write_str(advice),
            Self::Interrupted => f.write_str("a startup task failed; see the log for the cause"),
            Self::UnknownHost { listener, source } => {
                write!(f, "cannot listen on {listener}: cannot resolve its host ({source})")
            }
            Self::Listen { listener, source } => {
                write!(f, "cannot listen on {listener}: {}", advice(listener, source))
            }
        }
    }
}

impl StartError {
    /// Returns the key of the setting that caused the error, if any; `settings` are those of the
    /// startup. If that setting's value was derived from another setting, returns the key that the
    /// user actually set.
    #[must_use]
    pub fn key(&self, settings: &Settings) -> Option<String> {
        let key = match self {
            Self::Setting(error) => error.key()?,
            Self::OneCore { .. } | Self::Cores(_) => "ottla.cores",
            Self::LogDir(error) => key_of_storage(error, settings)?,
            Self::UnknownHost { listener, .. } | Self::Listen { listener, .. } => {
                key_of_listener(listener)
            }
            Self::Controller(_)
            | Self::OldPeer(_)
            | Self::Interrupted
            | Self::TemporaryDirectory(_) => return None,
        };
        let of_port = matches!(self, Self::Listen { source, .. } if is_about_port(source));
        let mut key = key.to_owned();
        // A listener may be derived from separate host and port keys. `causes` lists the host key
        // first and the port key last.
        let follows_from = |key: &str| {
            let causes = settings.values().causes(key);
            if of_port { causes.last() } else { causes.first() }
        };
        while let Some(cause) = follows_from(&key) {
            key.clone_from(cause);
        }
        Some(key)
    }
}

/// Returns the setting key that a listener of [`StartError::Listen`] comes from.
fn key_of_listener(listener: &str) -> &str {
    listener.split_once('=').map_or("listeners", |(key, _)| key)
}

fn is_about_port(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied)
}

/// Returns the setting key that names the unusable directory or its owner.
fn key_of_storage(error: &StorageError, settings: &Settings) -> Option<&'static str> {
    match error {
        StorageError::Io { path, .. }
        | StorageError::Corrupt { path, .. }
        | StorageError::Damaged { path, .. }
        | StorageError::Unverified { path }
        | StorageError::Malformed { path, .. } => Some(key_of_dir(path, settings)),
        StorageError::Offline { dir, .. } | StorageError::Locked { dir } => {
            Some(key_of_dir(dir, settings))
        }
        StorageError::WrongOwner { key: "cluster.id", .. } => Some("ottla.cluster.id"),
        StorageError::WrongOwner { .. } => Some(key_of_id(settings)),
        StorageError::Refused(refusal) => match &**refusal {
            StartupConflict::OtherNode { .. } => Some(key_of_id(settings)),
            StartupConflict::MetadataElsewhere { .. } => Some("metadata.log.dir"),
            StartupConflict::Twice { first: dir, .. }
            | StartupConflict::Copy { first: dir, .. }
            | StartupConflict::Level { dir, .. }
            | StartupConflict::Unmounted { dir, .. }
            | StartupConflict::Unusable { dir, .. } => Some(key_of_dir(dir, settings)),
            _ => None,
        },
        _ => None,
    }
}

fn key_of_dir(path: &Path, settings: &Settings) -> &'static str {
    let is_given = |key| settings.values().given(key).is_some();
    if !settings.log_dirs.iter().any(|dir| path.starts_with(dir)) && is_given("metadata.log.dir") {
        "metadata.log.dir"
    } else if is_given("log.dirs") {
        "log.dirs"
    } else {
        "log.dir"
    }
}

/// Returns the key that sets this node's id.
pub(super) fn key_of_id(settings: &Settings) -> &'static str {
    let is_given = |key| settings.values().given(key).is_some();
    if !is_given("node.id") && is_given("broker.id") { "broker.id" } else { "node.id" }
}

/// Returns advice for a failed bind.
fn advice(listener: &str, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            let another = match (key_of_listener(listener), listener.split_once("://")) {
                // This is one of several listeners, so do not suggest `--override`: it would have
                // to repeat all of them.
                ("listeners", Some((name, _))) if name != "PLAINTEXT" => {
                    format!("another port for {name} in listeners")
                }
                ("listeners", _) => {
                    "another with --port, or in listeners if that is set".to_owned()
                }
                // An example without the host would open the port to other machines.
                (key, _) => format!("another port in {key}"),
            };
            format!("the port is in use; stop the process that uses it, or choose {another}")
        }
        io::ErrorKind::AddrNotAvailable => {
            "the address is not local to this machine; leave the host empty to listen on every \
             interface"
                .to_owned()
        }
        io::ErrorKind::PermissionDenied => {
            "permission denied; ports below 1024 need privileges, choose a higher one".to_owned()
        }
        _ => error.to_string(),
    }
}

impl std::error::Error for StartError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Setting(source) => Some(source),
            Self::LogDir(source) => Some(source),
            Self::Controller(source) => Some(source),
            Self::Interrupted | Self::OldPeer(_) | Self::OneCore { .. } => None,
            Self::Cores(source)
            | Self::TemporaryDirectory(source)
            | Self::UnknownHost { source, .. }
            | Self::Listen { source, .. } => Some(source),
        }
    }
}
