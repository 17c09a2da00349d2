//! The connection hosts of all cores, and the round-robin assignment of connections to them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_runtime::{Registry, Route};

use super::ConnectionHost;

/// The connection hosts of all cores.
#[derive(Default)]
pub(crate) struct Hosts {
    by_core: Registry<usize, ConnectionHost>,
    turn: AtomicUsize,
}

impl Hosts {
    /// Publishes the host of a core.
    pub(crate) fn publish(&self, core: usize, route: Route<ConnectionHost>) {
        self.by_core.publish(core, route);
    }

    /// Returns the host of a core, or `None` before it has started.
    #[must_use]
    pub(crate) fn get(&self, core: usize) -> Option<Arc<Route<ConnectionHost>>> {
        self.by_core.get(&core)
    }

    /// Returns all hosts.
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
