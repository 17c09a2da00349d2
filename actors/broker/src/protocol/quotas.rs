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
use super::overrides::Overrides;

/// How often a broker at its connection limit checks whether the limit was raised.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
struct Counts {
    total: usize,
    per_ip: HashMap<IpAddr, usize>,
    per_listener: HashMap<String, usize>,
    accepted: AcceptRate,
}

/// The number of connections that were accepted in the current second.
#[derive(Debug, Default)]
pub(super) struct AcceptRate {
    second: u64,
    count: i32,
}

impl AcceptRate {
    /// Counts a connection, and returns whether this second's `limit` is used up.
    fn reaches(&mut self, limit: i32, now_ms: u64) -> bool {
        if self.second != now_ms / 1_000 {
            *self = Self { second: now_ms / 1_000, count: 0 };
        }
        self.count = self.count.saturating_add(1);
        self.count >= limit
    }
}

/// The current configuration of `listener`, which has its own limits.
fn configured<'a>(
    settings: &'a Settings,
    listener: &Listener,
) -> Option<&'a ottla_config::Listener> {
    let controller = settings.quorum.iter().flat_map(|quorum| &quorum.listener);
    settings.listeners.iter().chain(controller).find(|it| it.name == listener.name)
}

/// Whether the broker-wide limits spare `listener`, so that the clients of other listeners cannot
/// keep replicas out (KIP-402, KIP-612).
fn is_exempt(settings: &Settings, listener: &Listener) -> bool {
    settings.quorum.is_some()
        && settings.listeners.len() > 1
        && listener.name == settings.inter_broker_listener_name
}

/// Counts open connections against the effective limits. At `max.connections`, of the broker or of
/// a listener, acceptors wait. Connections beyond `max.connections.per.ip` are closed at once.
pub(crate) struct ConnectionQuotas {
    settings: Arc<ArcSwap<Settings>>,
    overrides: ArcSwap<Overrides>,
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
            overrides: ArcSwap::default(),
            counts: Mutex::default(),
            capacity_available: Notify::new(),
            moves: AtomicU64::new(0),
        })
    }

    /// Whether `listener` may accept one more connection.
    #[must_use]
    pub(crate) fn has_capacity(&self, listener: &Listener) -> bool {
        let (settings, size) = (self.settings.load(), |limit| usize::try_from(limit).unwrap_or(0));
        let own = configured(&settings, listener).map(|it| size(it.max_connections));
        let counts = self.counts.lock();
        let of_listener = counts.per_listener.get(&listener.name).copied().unwrap_or(0);
        (counts.total < size(settings.max_connections) || is_exempt(&settings, listener))
            && of_listener < own.unwrap_or(listener.max_connections)
    }

    /// Waits until `listener` may accept one more connection, and the overrides are resolved.
    pub(crate) async fn capacity_available(&self, listener: &Listener) {
        if let Some(next) = self.overrides.load_full().successor(&self.settings.load_full()).await {
            self.overrides.store(Arc::new(next));
        }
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
    pub(super) fn throttle(
        &self,
        listener: &Listener,
        own: &mut AcceptRate,
        now_ms: u64,
    ) -> Option<Duration> {
        let settings = self.settings.load();
        let of_listener = configured(&settings, listener)
            .is_some_and(|it| own.reaches(it.max_connection_creation_rate, now_ms));
        let of_broker = !is_exempt(&settings, listener)
            && self.counts.lock().accepted.reaches(settings.max_connection_creation_rate, now_ms);
        (of_listener || of_broker).then(|| Duration::from_millis(1_000 - now_ms % 1_000))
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
        let of_ip = self.overrides.load().by_address.get(&ip).copied();
        let limit = of_ip.unwrap_or_else(|| self.settings.load().max_connections_per_ip);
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

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::protocol::{OVERRIDES, SecurityProtocol, resolve_overrides};

    const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn settings(limit: (&str, &str)) -> Arc<Settings> {
        let settings = Settings::with([
            ("listeners", "NODES://:1,CLIENTS://:2,CONTROLLER://:3"),
            (
                "listener.security.protocol.map",
                "NODES:PLAINTEXT,CLIENTS:PLAINTEXT,CONTROLLER:PLAINTEXT",
            ),
            ("inter.broker.listener.name", "NODES"),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.voters", "1@localhost:3,2@localhost:4"),
            ("node.id", "1"),
            limit,
        ]);
        Arc::new(settings.unwrap())
    }

    fn start(limit: (&str, &str)) -> (Arc<ConnectionQuotas>, [Arc<Listener>; 2]) {
        let listeners = ["NODES", "CLIENTS"].map(|name| Listener {
            name: name.into(),
            protocol: SecurityProtocol::Plaintext,
            bound: (LOCAL, 0).into(),
            advertised_host: String::new(),
            advertised_port: 0,
            max_connections: usize::MAX,
        });
        (ConnectionQuotas::new(Arc::new(settings(limit).into())), listeners.map(Arc::new))
    }

    #[test]
    fn the_inter_broker_listener_has_only_its_own_limits_which_can_change() {
        let (quotas, both) = start(("max.connections", "1"));
        let _open = quotas.admit(LOCAL, &both[1]).unwrap();
        let capacity = || both.each_ref().map(|it| quotas.has_capacity(it));
        assert_eq!(capacity(), [true, false]);
        quotas.settings.store(settings(("listener.name.nodes.max.connections", "0")));
        assert_eq!(capacity(), [false, true]);

        let pauses = || {
            both.each_ref().map(|it| quotas.throttle(it, &mut AcceptRate::default(), 0).is_some())
        };
        quotas.settings.store(settings(("max.connection.creation.rate", "1")));
        assert_eq!(pauses(), [false, true]);
        quotas.settings.store(settings(("listener.name.nodes.max.connection.creation.rate", "1")));
        assert_eq!(pauses(), [true, false]);
    }

    #[actix::test]
    async fn an_override_applies_to_the_addresses_of_a_name_or_is_refused() {
        let (quotas, [_, clients]) = start((OVERRIDES, ""));
        for (text, limit) in
            [("localhost:0", 0), ("localhost:1,127.0.0.1:2", 2), ("[::ffff:127.0.0.1]:3", 3)]
        {
            quotas.settings.store(settings((OVERRIDES, text)));
            quotas.capacity_available(&clients).await;
            assert_eq!(quotas.limit_of(LOCAL), limit, "{text}");
        }
        // The resolver is not asked for a name with a NUL.
        resolve_overrides(&settings((OVERRIDES, "a\0b:1"))).await.unwrap_err();
    }
}
