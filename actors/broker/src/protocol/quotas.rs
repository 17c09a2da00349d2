//! Connection limits: in total, per listener and per IP address.

use std::fmt;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use ottla_config::Settings;
use ottla_wire::base::HashMap;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Listener;

/// How often a broker at its connection limit checks whether the limit was raised.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
struct Counts {
    total: usize,
    per_ip: HashMap<IpAddr, usize>,
    per_listener: HashMap<String, usize>,
    /// The current second, and the number of connections accepted in it.
    this_second: (u64, i32),
}

/// Counts open connections against the effective limits. At `max.connections`, of the broker or of
/// a listener, acceptors wait. Connections beyond `max.connections.per.ip` are closed at once.
pub(crate) struct ConnectionQuotas {
    settings: Arc<ArcSwap<Settings>>,
    counts: Mutex<Counts>,
    capacity_available: Notify,
    moves: AtomicU64,
}

impl ConnectionQuotas {
    /// Creates the quotas with no connections counted.
    #[must_use]
    pub(crate) fn new(settings: Arc<ArcSwap<Settings>>) -> Arc<Self> {
        Arc::new(Self {
            settings,
            counts: Mutex::default(),
            capacity_available: Notify::new(),
            moves: AtomicU64::new(0),
        })
    }

    /// Whether `listener` may accept one more connection.
    #[must_use]
    pub(crate) fn has_capacity(&self, listener: &Listener) -> bool {
        let total = usize::try_from(self.settings.load().max_connections).unwrap_or(0);
        let counts = self.counts.lock();
        let of_listener = counts.per_listener.get(&listener.name).copied().unwrap_or(0);
        counts.total < total && of_listener < listener.max_connections
    }

    /// Waits until `listener` may accept one more connection.
    pub(crate) async fn capacity_available(&self, listener: &Listener) {
        loop {
            let room = self.capacity_available.notified();
            if self.has_capacity(listener) {
                return;
            }
            // Check again after a timeout too: the limit may have been raised, which sends no
            // notification.
            drop(tokio::time::timeout(RECHECK_INTERVAL, room).await);
        }
    }

    /// Counts an accept against `max.connection.creation.rate`. Returns the delay before the next
    /// accept if this second's quota is used up.
    pub(crate) fn throttle(&self, now_ms: u64) -> Option<Duration> {
        let rate = self.settings.load().max_connection_creation_rate.max(1);
        let mut counts = self.counts.lock();
        let (second, accepted) = &mut counts.this_second;
        if *second != now_ms / 1_000 {
            (*second, *accepted) = (now_ms / 1_000, 0);
        }
        *accepted = accepted.saturating_add(1);
        (*accepted >= rate).then(|| Duration::from_millis(1_000 - now_ms % 1_000))
    }

    /// The number of open connections.
    #[must_use]
    pub(crate) fn open(&self) -> usize {
        self.counts.lock().total
    }

    /// The number of open connections per listener, sorted by name.
    pub(super) fn by_listener(&self) -> Vec<(String, usize)> {
        let counts = self.counts.lock();
        let mut each: Vec<_> =
            counts.per_listener.iter().map(|(name, count)| (name.clone(), *count)).collect();
        each.sort_unstable();
        each
    }

    /// The IP address with the most connections, and their number.
    #[must_use]
    pub(crate) fn busiest_peer(&self) -> Option<(IpAddr, usize)> {
        let counts = self.counts.lock();
        counts.per_ip.iter().map(|(ip, count)| (*ip, *count)).max_by_key(|(_, count)| *count)
    }

    /// The number of times a connection has moved to the core that produces its responses.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn moves(&self) -> u64 {
        self.moves.load(Ordering::Relaxed)
    }

    /// Counts a connection from `ip`.
    ///
    /// # Errors
    /// Returns the limit for that address if it is reached.
    pub(crate) fn admit(
        self: &Arc<Self>,
        ip: IpAddr,
        listener: &Arc<Listener>,
    ) -> Result<ConnectionPermit, usize> {
        let limit = self.limit_of(ip);
        let mut counts = self.counts.lock();
        if counts.per_ip.get(&ip).copied().unwrap_or(0) >= limit {
            return Err(limit);
        }
        counts.total += 1;
        *counts.per_ip.entry(ip).or_default() += 1;
        *counts.per_listener.entry(listener.name.clone()).or_default() += 1;
        drop(counts);
        Ok(ConnectionPermit { quotas: Arc::clone(self), ip, listener: Arc::clone(listener) })
    }

    fn limit_of(&self, ip: IpAddr) -> usize {
        let settings = self.settings.load();
        let overrides = &settings.max_connections_per_ip_overrides;
        let of_ip = overrides.iter().find(|(address, _)| address.parse() == Ok(ip));
        let limit = of_ip.map_or(settings.max_connections_per_ip, |(_, limit)| *limit);
        usize::try_from(limit).unwrap_or(0)
    }
}

/// One connection's share of the quotas, released on drop.
pub(crate) struct ConnectionPermit {
    quotas: Arc<ConnectionQuotas>,
    ip: IpAddr,
    listener: Arc<Listener>,
}

impl ConnectionPermit {
    /// Records that the connection has moved to the core that produces its responses. It still
    /// counts against the limits.
    pub(super) fn record_move(&self) {
        self.quotas.moves.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.quotas.counts.lock();
        counts.total = counts.total.saturating_sub(1);
        uncount(&mut counts.per_ip, &self.ip);
        uncount(&mut counts.per_listener, &self.listener.name);
        drop(counts);
        self.quotas.capacity_available.notify_waiters();
    }
}

fn uncount<K: Eq + Hash>(counts: &mut HashMap<K, usize>, key: &K) {
    if let Some(count) = counts.get_mut(key) {
        *count = count.saturating_sub(1);
        if *count == 0 {
            counts.remove(key);
        }
    }
}

impl fmt::Debug for ConnectionPermit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionPermit").field("ip", &self.ip).finish_non_exhaustive()
    }
}
