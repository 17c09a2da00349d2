//! The log levels of this process that can be changed at run time.
//!
//! Logging is set up by the program that runs the broker. If that program calls `share_log_levels`,
//! clients can change the levels (KIP-412).

use std::sync::OnceLock;

/// Stands for all loggers without a level of their own, as in Kafka.
pub const ROOT_LOGGER: &str = "root";

/// The loggers that can have their own level, one per part. They are written with dots because
/// Kafka's tools do not accept colons in names.
pub const LOGGERS: [&str; 31] = [
    "openraft",
    "ottla",
    "ottla.audit",
    "ottla.authorizer",
    "ottla.backup",
    "ottla.balancer",
    "ottla.broker",
    "ottla.cleaner",
    "ottla.cli",
    "ottla.client",
    "ottla.connect",
    "ottla.controller",
    "ottla.coordinator",
    "ottla.group",
    "ottla.http",
    "ottla.metrics",
    "ottla.mirror",
    "ottla.network",
    "ottla.partition",
    "ottla.quorum",
    "ottla.registry",
    "ottla.repair",
    "ottla.replication",
    "ottla.requests",
    "ottla.runtime",
    "ottla.sasl",
    "ottla.storage",
    "ottla.tiering",
    "ottla.tls",
    "ottla.transaction",
    "ottla.zookeeper",
];

/// The interface to this process's log filter.
pub trait LogLevels: Send + Sync {
    /// The level of [`ROOT_LOGGER`] or one of [`LOGGERS`], as `ottla_config::log_level` names it.
    fn level(&self, logger: &str) -> &'static str;

    /// Sets a logger's level, or resets it with `None`.
    fn set(&self, logger: &str, level: Option<&'static str>);

    /// Applies a new value of `ottla.log.level`.
    fn follow(&self, setting: &str);
}

static LEVELS: OnceLock<Box<dyn LogLevels>> = OnceLock::new();

/// Lets the brokers in this process change its log levels. Only the first call takes effect.
pub fn share_log_levels(levels: Box<dyn LogLevels>) {
    // If levels are already registered, this call is ignored: the brokers cannot change the
    // `levels` passed here.
    _ = LEVELS.set(levels);
}

/// Returns this process's log levels, if they can be changed.
pub fn log_levels() -> Option<&'static dyn LogLevels> {
    LEVELS.get().map(|levels| &**levels)
}
