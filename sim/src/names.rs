//! The addresses and host names of machines, and a name service that can be late or wrong.

use std::collections::BTreeMap;
use std::io;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::net::{CLIENTS, HostId};

const ADDRESS_PREFIX: &str = "10.0.0.";
const NAME_PREFIX: &str = "node-";

/// Returns the IP address of a host.
pub(crate) fn address(host_id: HostId) -> String {
    format!("{ADDRESS_PREFIX}{host_id}")
}

/// Returns the host name of a host.
pub(crate) fn name(host_id: HostId) -> String {
    format!("{NAME_PREFIX}{host_id}")
}

/// The name service of the machines. Clients always get the right answer.
#[derive(Debug, Default)]
pub(crate) struct Names(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The names that do not always resolve, each with the time from which it does, if any.
    published_at: BTreeMap<HostId, Option<Instant>>,
    /// The two names that resolve to each other's address.
    swapped: Option<[HostId; 2]>,
}

impl Names {
    /// Makes a host's name resolve from the time `at` on; with `None`, not at all.
    pub(crate) fn publish(&self, host_id: HostId, at: Option<Instant>) {
        self.0.lock().published_at.insert(host_id, at);
    }

    /// Swaps the addresses behind two names, or corrects them with `None`.
    pub(crate) fn swap(&self, hosts: Option<[HostId; 2]>) {
        self.0.lock().swapped = hosts;
    }

    pub(crate) fn is_swapped(&self) -> bool {
        self.0.lock().swapped.is_some()
    }

    /// Resolves a host name or an IP address on the host `from`.
    ///
    /// # Errors
    /// The name is unknown at the moment.
    pub(crate) fn resolve(&self, from: HostId, host: &str) -> io::Result<HostId> {
        let number = |prefix| host.strip_prefix(prefix)?.parse::<HostId>().ok();
        if let Some(host_id) = number(ADDRESS_PREFIX) {
            return Ok(host_id);
        }
        let host_id = number(NAME_PREFIX).ok_or(io::ErrorKind::NotFound)?;
        if from == CLIENTS {
            return Ok(host_id);
        }
        let state = self.0.lock();
        let published_at = state.published_at.get(&host_id);
        if published_at.is_some_and(|at| at.is_none_or(|at| at > Instant::now())) {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(match state.swapped {
            Some([one, other] | [other, one]) if one == host_id => other,
            _ => host_id,
        })
    }
}
