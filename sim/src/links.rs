//! The links between hosts: network partitions, added latency and limited bandwidth.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::net::{CLIENTS, HostId};
use crate::plan::ALL_MACHINES;

/// The most bytes in flight in one direction of a connection, unless a run sets another limit.
pub(crate) const DEFAULT_WINDOW: usize = 256 * 1024;
/// The one-way latency of a distant link.
const DISTANT_LATENCY: Duration = Duration::from_millis(150);
/// The time that a slow link of 10 Mbit/s takes for one byte.
const SLOW_BYTE_TIME: Duration = Duration::from_nanos(800);

/// The state of all links. Slow and distant links connect machines; clients are always near.
#[derive(Debug, Default)]
pub(crate) struct Links(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// For each sender and receiver, the time until which traffic is blocked. Blocked data arrives
    /// afterwards, as TCP retransmits it.
    blocked_until: BTreeMap<(HostId, HostId), Instant>,
    /// For each sender and receiver on a slow link, the time until which earlier data occupies it.
    /// All their connections share the bandwidth.
    busy_until: BTreeMap<(HostId, HostId), Instant>,
    /// For each broker, the time until which its fetches and its responses to followers are held.
    replication_stalled_until: BTreeMap<HostId, Instant>,
    quality: LinkQuality,
    window: Option<usize>,
}

/// The machines with impaired links: each field names one machine, or `ALL_MACHINES`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LinkQuality {
    pub(crate) slow: Option<HostId>,
    pub(crate) distant: Option<HostId>,
}

fn affects(machine: Option<HostId>, from: HostId, to: HostId) -> bool {
    let is_between_machines = from != to && from != CLIENTS && to != CLIENTS;
    is_between_machines && machine.is_some_and(|it| [ALL_MACHINES, from, to].contains(&it))
}

impl Links {
    pub(crate) fn set_quality(&self, quality: LinkQuality) {
        self.0.lock().quality = quality;
    }

    pub(crate) fn set_window(&self, bytes: usize) {
        self.0.lock().window = Some(bytes);
    }

    /// The most bytes in flight in one direction of a connection. Beyond that, the writer blocks.
    pub(crate) fn window(&self) -> usize {
        self.0.lock().window.unwrap_or(DEFAULT_WINDOW)
    }

    /// Blocks traffic in one direction until the given time.
    pub(crate) fn block(&self, from: HostId, to: HostId, until: Instant) {
        self.0.lock().blocked_until.insert((from, to), until);
    }

    /// Returns the time at which the last network partition ends, if there has been any.
    pub(crate) fn all_open_at(&self) -> Option<Instant> {
        self.0.lock().blocked_until.values().max().copied()
    }

    /// Holds what `broker` sends for replication until the given time. The quorum is not affected.
    pub(crate) fn stall_replication(&self, broker: HostId, until: Instant) {
        self.0.lock().replication_stalled_until.insert(broker, until);
    }

    pub(crate) fn replication_resumes_at(&self, broker: HostId) -> Option<Instant> {
        self.0.lock().replication_stalled_until.get(&broker).copied()
    }

    /// Returns the earliest time at which data sent now can get through.
    pub(crate) fn open_at(&self, from: HostId, to: HostId) -> Instant {
        self.0.lock().blocked_until.get(&(from, to)).copied().unwrap_or_else(Instant::now)
    }

    /// Returns the one-way latency that distance adds.
    pub(crate) fn latency(&self, from: HostId, to: HostId) -> Duration {
        let is_distant = affects(self.0.lock().quality.distant, from, to);
        if is_distant { DISTANT_LATENCY } else { Duration::ZERO }
    }

    /// Sends `bytes` bytes with a base latency of `delay`, and returns their arrival time.
    pub(crate) fn transmit(
        &self,
        from: HostId,
        to: HostId,
        bytes: usize,
        delay: Duration,
    ) -> Instant {
        let mut sent = Instant::now();
        let mut state = self.0.lock();
        if affects(state.quality.slow, from, to) {
            let busy = state.busy_until.entry((from, to)).or_insert(sent);
            sent = sent.max(*busy) + SLOW_BYTE_TIME * u32::try_from(bytes).unwrap_or(u32::MAX);
            *busy = sent;
        }
        drop(state);
        (sent + delay).max(self.open_at(from, to)) + self.latency(from, to)
    }
}
