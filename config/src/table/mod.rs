//! The table of all configuration keys, with one file for each area, such as logs, groups or
//! replication.

/// Marks keys as having no effect in Ottla. The first argument is the notice that is logged when
/// one of them is set.
macro_rules! noted {
    ($reason:expr, $($key:expr),+ $(,)?) => {
        &crate::definition::all_noted($reason, [$($key),+])
    };
}

mod group;
mod log;
mod modern_group;
mod node;
pub(crate) mod notes;
mod old;
mod ottla;
mod quota;
mod replication;
mod resource;
mod sasl;
mod security;
mod socket;
mod ssl;
mod tiered;
mod topic;
mod transaction;

use std::collections::HashMap;
use std::sync::LazyLock;

use crate::definition::{Definition, Scope, Standing};

/// The broker keys, grouped by area. Within an area, keys that have no effect for the same reason
/// form a group of their own.
static BROKER: &[&[&[Definition]]] = &[
    node::KEYS,
    socket::KEYS,
    log::KEYS,
    replication::KEYS,
    group::KEYS,
    modern_group::KEYS,
    transaction::KEYS,
    quota::KEYS,
    security::KEYS,
    sasl::KEYS,
    ssl::KEYS,
    tiered::KEYS,
    &[ottla::KEYS, old::KEYS, old::ZOOKEEPER],
];

/// Keys that accept a dynamic update, as in Kafka, but that a broker reads only when it starts.
const READ_AT_STARTUP: [&str; 5] = [
    "config.providers",
    "listener.security.protocol.map",
    "listeners",
    "num.recovery.threads.per.data.dir",
    "num.replica.fetchers",
];

impl Definition {
    /// Whether a dynamic update of this broker key takes effect in a running broker.
    #[must_use]
    pub fn applies_while_running(&self) -> bool {
        !self.read_only()
            && !READ_AT_STARTUP.contains(&self.name)
            && !self.name.starts_with("sasl.")
            && self.name != "ssl.client.auth"
    }

    /// Whether a dynamic update of this broker key is refused. Kafka accepts SASL settings, but a
    /// removed user would keep its access, and the passwords would be in the metadata log.
    #[doc(hidden)]
    #[must_use]
    pub fn refuses_updates(&self) -> bool {
        let is_unused = matches!(self.standing, Standing::Noted(_)) && !self.sensitive();
        self.read_only() || self.name.starts_with("sasl.") && !is_unused
    }
}

static INDEX: LazyLock<HashMap<(Scope, &'static str), &'static Definition>> = LazyLock::new(|| {
    all().map(|definition| ((definition.scope, definition.name), definition)).collect()
});

fn all() -> impl Iterator<Item = &'static Definition> {
    definitions().chain(topic::KEYS).chain(resource::KEYS)
}

/// Every key of a broker, area by area: Kafka's, Ottla's own, and those of older releases.
pub fn definitions() -> impl Iterator<Item = &'static Definition> {
    BROKER.iter().copied().flatten().copied().flatten()
}

/// Every key of a topic.
#[must_use]
pub fn topic_definitions() -> &'static [Definition] {
    topic::KEYS
}

/// The keys of groups, clients, addresses, metrics subscriptions, and a broker's dynamic quotas.
#[must_use]
pub fn resource_definitions() -> &'static [Definition] {
    resource::KEYS
}

/// Looks up the key `name` in `scope`.
#[must_use]
pub fn lookup(scope: Scope, name: &str) -> Option<&'static Definition> {
    INDEX.get(&(scope, name)).copied()
}

/// The broker key `name`.
#[must_use]
pub fn broker(name: &str) -> Option<&'static Definition> {
    lookup(Scope::Broker, name)
}

/// The topic key `name`.
#[must_use]
pub fn topic(name: &str) -> Option<&'static Definition> {
    lookup(Scope::Topic, name)
}

#[cfg(test)]
#[path = "../table_tests.rs"]
mod tests;
