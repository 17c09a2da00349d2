//! The `ConnectionHost` actors, each of which owns the connections of one core, and the round-robin
//! assignment of connections to them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_runtime::{Registry, Route};

use super::ConnectionHost;
use super::gate::Gate;

/// The `ConnectionHost` actor of each core, which owns that core's connections.
#[derive(Default)]
pub(crate) struct Hosts {
    by_core: Registry<usize, ConnectionHost>,
    turn: AtomicUsize,
    /// The connections of all hosts.
    pub(super) gate: Gate,
}

impl Hosts {
    /// Publishes the address of a core's `ConnectionHost`.
    pub(crate) fn publish(&self, core: usize, route: Route<ConnectionHost>) {
        self.by_core.publish(core, route);
    }

    /// Returns the `ConnectionHost` of a core, or `None` before that actor has started.
    #[must_use]
    pub(crate) fn get(&self, core: usize) -> Option<Arc<Route<ConnectionHost>>> {
        self.by_core.get(&core)
    }

    /// Returns the `ConnectionHost` of every core.
    #[must_use]
    pub(crate) fn all(&self) -> Vec<Arc<Route<ConnectionHost>>> {
        self.by_core.all().into_iter().map(|(_, host)| host).collect()
    }

    /// Picks the core for the next long-lived connection, round-robin.
    #[must_use]
    pub(crate) fn next_core(&self) -> usize {
        self.turn.fetch_add(1, Ordering::Relaxed) % self.by_core.len().max(1)
    }

    /// The number of connections that have been assigned a core.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn assigned(&self) -> usize {
        self.turn.load(Ordering::Relaxed)
    }
}
