//! The levels of this process's log lines, as far as they change while it runs.
//!
//! Who writes the lines is the program around the broker. If it gives away its levels here, clients
//! can change them (KIP-412).

use std::sync::OnceLock;

/// Stands for all loggers without a level of their own, as in Kafka.
pub const ROOT_LOGGER: &str = "root";

/// What can have a level of its own: the module of a line begins with one of these, with dots, as
/// Kafka's tools take no colons in names.
pub const LOGGERS: [&str; 14] = [
    "openraft",
    "ottla",
    "ottla_actors.client",
    "ottla_actors.controller",
    "ottla_actors.group",
    "ottla_actors.partition",
    "ottla_actors.protocol",
    "ottla_actors.replica",
    "ottla_actors.requests",
    "ottla_actors.storage",
    "ottla_core.controller",
    "ottla_core.group",
    "ottla_core.partition",
    "ottla_core.storage",
];

/// Whoever writes the log lines of this process.
pub trait LogLevels: Send + Sync {
    /// The level of [`ROOT_LOGGER`] or one of [`LOGGERS`], as `ottla_config::log_level` names it.
    fn level(&self, logger: &str) -> &'static str;

    /// Gives a logger a level, or takes it back.
    fn set(&self, logger: &str, level: Option<&'static str>);

    /// `ottla.log.level` says this from now on.
    fn follow(&self, setting: &str);
}

static LEVELS: OnceLock<Box<dyn LogLevels>> = OnceLock::new();

/// Lets brokers of this process change its log levels; the first who says so counts.
pub fn share_log_levels(levels: Box<dyn LogLevels>) {
    // the others write their lines as before
    _ = LEVELS.set(levels);
}

/// The log levels of this process, if they can change.
pub fn log_levels() -> Option<&'static dyn LogLevels> {
    LEVELS.get().map(|levels| &**levels)
}
