//! Why a broker does not start.

use std::path::Path;
use std::{fmt, io};

use ottla_config::{SettingError, Settings};
use ottla_log::storage::StorageError;
use ottla_log::storage::start::StartRefusal;

use crate::controller::ControllerError;

/// Why a broker does not start, and what to do about it.
#[derive(Debug)]
pub enum StartError {
    /// A setting that an embedding program gave cannot be used.
    Setting(SettingError),
    /// No temporary directory could be made.
    TemporaryDirectory(io::Error),
    /// The threads of the cores could not be made.
    Cores(io::Error),
    /// A broker on the arbiter of its caller has one core, not as many as `ottla.cores` says.
    OneCore {
        /// What it says.
        asked: i32,
    },
    /// A log directory cannot be used.
    LogDir(StorageError),
    /// The controller did not start.
    Controller(ControllerError),
    /// A part of the start died.
    Interrupted,
    /// A listener's host has no address.
    UnknownHost {
        /// The listener, as in `listeners`, or another key with its address: `key=host:port`.
        listener: String,
        /// What the resolver says.
        source: io::Error,
    },
    /// A listener could not be bound.
    Listen {
        /// The listener, as in `listeners`, or another key with its address: `key=host:port`.
        listener: String,
        /// What the system says.
        source: io::Error,
    },
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Setting(source) => source.fmt(f),
            Self::TemporaryDirectory(source) => {
                write!(f, "cannot make a temporary directory: {source}")
            }
            Self::Cores(source) => write!(f, "cannot start the threads of the cores: {source}"),
            Self::OneCore { asked } => {
                write!(
                    f,
                    "ottla.cores is {asked}, but on its caller's arbiter an engine has one \
                           core; leave the setting out, or let the engine have threads of its own"
                )
            }
            Self::LogDir(source) => source.fmt(f),
            Self::Controller(source) => {
                write!(f, "cannot start the controller: {source}")
            }
            Self::Interrupted => f.write_str("a part of the start died; its log line says why"),
            Self::UnknownHost { listener, source } => {
                write!(f, "cannot listen on {listener}: its host has no address ({source})")
            }
            Self::Listen { listener, source } => {
                write!(f, "cannot listen on {listener}: {}", advice(listener, source))
            }
        }
    }
}

impl StartError {
    /// The key whose value caused it, if a setting did; `settings` are those of the start. Where a
    /// value followed from another one, it is the key that somebody gave.
    #[must_use]
    pub fn key(&self, settings: &Settings) -> Option<String> {
        let key = match self {
            Self::Setting(error) => error.key()?,
            Self::OneCore { .. } | Self::Cores(_) => "ottla.cores",
            Self::LogDir(error) => key_of_storage(error, settings)?,
            Self::UnknownHost { listener, .. } | Self::Listen { listener, .. } => {
                listens_by(listener)
            }
            Self::Controller(_) | Self::Interrupted | Self::TemporaryDirectory(_) => return None,
        };
        let of_port = matches!(self, Self::Listen { source, .. } if is_about_port(source));
        let mut key = key.to_owned();
        // host and port were keys of their own once, in this order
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

/// The key that a listener of [`StartError::Listen`] stands under.
fn listens_by(listener: &str) -> &str {
    listener.split_once('=').map_or("listeners", |(key, _)| key)
}

fn is_about_port(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied)
}

/// The key that leads to a directory which cannot be used, or that says whose it is.
fn key_of_storage(error: &StorageError, settings: &Settings) -> Option<&'static str> {
    match error {
        StorageError::Io { path, .. }
        | StorageError::Corrupt { path, .. }
        | StorageError::Damaged { path, .. }
        | StorageError::Malformed { path, .. } => Some(key_of_dir(path, settings)),
        StorageError::Offline { dir, .. } | StorageError::Locked { dir } => {
            Some(key_of_dir(dir, settings))
        }
        StorageError::WrongOwner { key: "cluster.id", .. } => Some("ottla.cluster.id"),
        StorageError::WrongOwner { .. } => Some(key_of_id(settings)),
        StorageError::Refused(refusal) => match &**refusal {
            StartRefusal::OtherNode { .. } => Some(key_of_id(settings)),
            StartRefusal::MetadataElsewhere { .. } => Some("metadata.log.dir"),
            StartRefusal::Twice { first: dir, .. }
            | StartRefusal::Copy { first: dir, .. }
            | StartRefusal::Level { dir, .. }
            | StartRefusal::Unmounted { dir, .. }
            | StartRefusal::Unusable { dir, .. } => Some(key_of_dir(dir, settings)),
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

/// The key that says which node this one is.
pub(super) fn key_of_id(settings: &Settings) -> &'static str {
    let is_given = |key| settings.values().given(key).is_some();
    if !is_given("node.id") && is_given("broker.id") { "broker.id" } else { "node.id" }
}

/// What to do where nobody can listen.
fn advice(listener: &str, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            let another = match (listens_by(listener), listener.split_once("://")) {
                // one of several, which a new value would have to name all
                ("listeners", Some((name, _))) if name != "PLAINTEXT" => {
                    format!("another port for {name} in listeners")
                }
                ("listeners", _) => {
                    "another with --override listeners=PLAINTEXT://:PORT".to_owned()
                }
                (key, _) => format!("another with --override {key}=:PORT"),
            };
            format!("the port is in use; stop the process that has it, or choose {another}")
        }
        io::ErrorKind::AddrNotAvailable => {
            "the address is not one of this machine's; to listen on every interface leave the host \
             empty"
                .to_owned()
        }
        io::ErrorKind::PermissionDenied => {
            "not permitted; ports below 1024 need a privilege, choose a higher one".to_owned()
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
            Self::Interrupted | Self::OneCore { .. } => None,
            Self::Cores(source)
            | Self::TemporaryDirectory(source)
            | Self::UnknownHost { source, .. }
            | Self::Listen { source, .. } => Some(source),
        }
    }
}
