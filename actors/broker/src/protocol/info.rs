//! Per-connection state, shared by the requests of that connection.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use ottla_coordinator::group::EngineRun;
use ottla_metadata::MetadataImage;
use ottla_metadata::acl::GrantCache;
use ottla_runtime::{MemoryBudget, ReplyPort, monotonic_ms, serial};
use ottla_wire::base::Principal;
use parking_lot::Mutex;

use super::Listener;
use super::first_batches::FirstBatches;
use super::usage::Usage;
use crate::access::TokenDigest;
use crate::changes::ManualCommitLimiter;
use crate::client_quotas::ClientQuotas;
use crate::login::{StoredLogin, uses_sasl};

/// A connection id, never reused within a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ConnectionId(pub u64);

impl fmt::Display for ConnectionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The client library behind a connection (KIP-511).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClientSoftware {
    /// The library name, for example `apache-kafka-java`.
    pub name: String,
    /// The library version.
    pub version: String,
}

/// A client in the process of an embedded engine, whose node vouches for it.
#[derive(Clone, Debug)]
pub(crate) struct EmbeddedClient {
    /// Who the host application acts as; a node if it has full access.
    pub(crate) principal: Principal,
    pub(crate) run: EngineRun,
    /// The address of the HTTP client that the requests are made for, if any.
    pub(crate) host: Option<IpAddr>,
}

/// The shared state of one connection.
#[derive(Debug)]
pub(crate) struct ConnectionInfo {
    /// The connection id.
    pub id: ConnectionId,
    /// The remote address.
    pub peer: SocketAddr,
    /// The listener that accepted the connection.
    pub listener: Arc<Listener>,
    /// The client library, once the client has reported it in ApiVersions.
    pub software: OnceLock<ClientSoftware>,
    pub(super) usage: Usage,
    /// Who the peer has authenticated as.
    principal: OnceLock<Principal>,
    /// The latest login, if it rests on a SCRAM credential from the metadata.
    pub(super) stored_login: Mutex<Option<StoredLogin>>,
    /// The client whose identity replaces the peer's own.
    embedded: OnceLock<EmbeddedClient>,
    /// What the ACLs have recently allowed the peer.
    pub(crate) grants: Mutex<GrantCache>,
    /// The quotas of the latest request that looked them up.
    pub(crate) quotas: Mutex<Option<Arc<ClientQuotas>>>,
    /// The first batches of producers that are not written yet.
    pub(crate) first_batches: Mutex<FirstBatches>,
    /// The memory budget that replaces the clients' budget on this connection, if any.
    budget: OnceLock<Arc<MemoryBudget>>,
    /// The digest of the token with which the peer claims to be a node.
    pub(crate) node_token: OnceLock<TokenDigest>,
    /// The socket under the TLS stream, if there is one.
    pub(super) tls_socket: OnceLock<Weak<tokio::net::TcpStream>>,
    /// Whether the next request must wait for the response to the one just started.
    holds: AtomicBool,
    /// Whether the connection closes as soon as all its requests are answered.
    is_dismissed: AtomicBool,
    /// When the client's throttle time ends, in monotonic milliseconds; 0 if it has none.
    throttled_until_ms: AtomicU64,
    /// The time before which no fetch that may wait is read, in monotonic milliseconds; 0 if none.
    pub(crate) next_fetch_ms: AtomicU64,
    /// Whether the last consumer fetch returned no records.
    pub(crate) was_fetch_empty: AtomicBool,
    /// The last pause after a fetch that had no memory to wait with; 0 after one with records.
    pub(crate) fetch_backoff_ms: AtomicU64,
    /// Completed when the connection has closed and its last request has ended; or earlier, with
    /// `Some`, if the broker is the cause.
    pub(crate) on_close: Mutex<Option<ReplyPort<Option<()>>>>,
    /// How much longer than `connections.max.idle.ms` the client may be silent.
    extra_idle_ms: AtomicU64,
    /// Whether a permanent rejection of this client has been logged.
    warned: AtomicBool,
    /// Rate-limits the log lines about offsets that are committed on this connection by a client
    /// that is not a member of the group.
    pub(crate) set_by_hand: ManualCommitLimiter,
}

impl ConnectionInfo {
    /// Whether the client identifies as librdkafka or as a library built on it.
    pub(crate) fn is_librdkafka(&self) -> bool {
        let software = self.software.get();
        software.is_some_and(|it| it.name.contains("rdkafka") || it.version.contains("rdkafka"))
    }

    /// Creates the state of a newly accepted connection.
    #[must_use]
    pub(crate) fn new(peer: SocketAddr, listener: Arc<Listener>) -> Self {
        let id = ConnectionId(serial());
        Self {
            id,
            peer,
            warned: AtomicBool::new(false),
            listener,
            software: OnceLock::new(),
            usage: Usage::starting_now(),
            principal: OnceLock::new(),
            stored_login: Mutex::default(),
            embedded: OnceLock::new(),
            grants: Mutex::default(),
            quotas: Mutex::default(),
            first_batches: Mutex::default(),
            budget: OnceLock::new(),
            node_token: OnceLock::new(),
            tls_socket: OnceLock::new(),
            holds: AtomicBool::new(false),
            is_dismissed: AtomicBool::new(false),
            throttled_until_ms: AtomicU64::new(0),
            next_fetch_ms: AtomicU64::new(0),
            was_fetch_empty: AtomicBool::new(false),
            fetch_backoff_ms: AtomicU64::new(0),
            on_close: Mutex::default(),
            extra_idle_ms: AtomicU64::new(0),
            set_by_hand: ManualCommitLimiter::default(),
        }
    }

    /// Who the peer is: anonymous until it has authenticated.
    pub(crate) fn principal(&self) -> &Principal {
        static ANONYMOUS: Principal = Principal::ANONYMOUS;
        self.embedded().map(|it| &it.principal).or(self.principal.get()).unwrap_or(&ANONYMOUS)
    }

    /// The embedded client that this connection serves, if any.
    pub(crate) fn embedded(&self) -> Option<&EmbeddedClient> {
        self.embedded.get()
    }

    /// Gives all later requests the identity of `client`. Returns false if the connection already
    /// serves one.
    pub(crate) fn serve_embedded(&self, client: EmbeddedClient) -> bool {
        *self.grants.lock() = GrantCache::default();
        self.embedded.set(client).is_ok()
    }

    /// The address that ACLs are matched against. An embedded client has the same on every node.
    pub(crate) fn acl_host(&self) -> IpAddr {
        self.embedded().map_or(self.peer.ip(), |it| it.host.unwrap_or(Ipv4Addr::LOCALHOST.into()))
    }

    /// The address that logs and group descriptions show for the client.
    pub(crate) fn client_address(&self) -> SocketAddr {
        self.embedded().and_then(|it| it.host).map_or(self.peer, |host| (host, 0).into())
    }

    /// Whether [`Self::authenticate`] has been called.
    pub(super) fn has_authenticated(&self) -> bool {
        self.principal.get().is_some()
    }

    /// Whether the listener requires a SASL login that the peer has not completed.
    pub(crate) fn awaits_login(&self) -> bool {
        uses_sasl(self.listener.protocol) && !self.has_authenticated()
    }

    /// Records who the peer has authenticated as. Returns false, and changes nothing, if it has
    /// authenticated as somebody else before.
    #[must_use]
    pub(crate) fn authenticate(&self, principal: &Principal) -> bool {
        self.principal.get_or_init(|| principal.clone()) == principal
    }

    /// Whether the credential of the peer's login has been changed or deleted. A registered node
    /// is exempt: it has proved more than a password, and gets the new one only with a restart.
    pub(super) fn is_revoked(&self, image: &MetadataImage) -> bool {
        self.stored_login.lock().as_ref().is_some_and(|login| login.is_revoked(image))
            && !self.node_token.get().is_some_and(|token| token.is_registered(image))
    }

    /// Counts this connection's later requests against `budget`.
    pub(crate) fn set_budget(&self, budget: &Arc<MemoryBudget>) {
        self.budget.get_or_init(|| Arc::clone(budget));
    }

    /// The connection's memory budget: its own if it has one, otherwise `shared`.
    pub(crate) fn budget_or<'a>(&'a self, shared: &'a Arc<MemoryBudget>) -> &'a Arc<MemoryBudget> {
        self.budget.get().unwrap_or(shared)
    }

    /// Records that the client got an error that retrying cannot fix. Returns true the first time,
    /// so that it is logged once per connection.
    pub(crate) fn is_first_rejection(&self) -> bool {
        !self.warned.swap(true, Ordering::Relaxed)
    }

    /// Makes the connection's next request wait for the response to the current one. A handler
    /// calls this before it returns if it has not passed its request to the actors yet, so that the
    /// next request cannot overtake it.
    pub(crate) fn hold_next(&self) {
        self.holds.store(true, Ordering::Relaxed);
    }

    /// Closes the connection once all its requests are answered, if it is older than `age_ms`.
    pub(crate) fn dismiss_if_older(&self, age_ms: u64) {
        if monotonic_ms() > self.usage.opened_ms.saturating_add(age_ms) {
            self.is_dismissed.store(true, Ordering::Relaxed);
        }
    }

    pub(super) fn is_dismissed(&self) -> bool {
        self.is_dismissed.load(Ordering::Relaxed)
    }

    /// Keeps the connection from starting a request for `time_ms`, as when a quota is exceeded.
    /// Returns by how many milliseconds that extends its pause.
    pub(crate) fn throttle(&self, time_ms: u32) -> u64 {
        let now_ms = monotonic_ms();
        let until_ms = now_ms + u64::from(time_ms);
        let before_ms = self.throttled_until_ms.fetch_max(until_ms, Ordering::Relaxed);
        until_ms.saturating_sub(before_ms.max(now_ms))
    }

    /// Lets the client be silent for `time_ms` beyond the idle timeout.
    pub(crate) fn extend_idle_timeout(&self, time_ms: u64) {
        self.extra_idle_ms.fetch_max(time_ms, Ordering::Relaxed);
    }

    pub(super) fn extra_idle_ms(&self) -> u64 {
        self.extra_idle_ms.load(Ordering::Relaxed)
    }

    /// What is left of the throttle time, if anything.
    pub(super) fn throttle_time(&self) -> Option<Duration> {
        let (until, relaxed) = (&self.throttled_until_ms, Ordering::Relaxed);
        let until_ms = Some(until.load(relaxed)).filter(|until_ms| *until_ms > 0)?;
        let left_ms = until_ms.saturating_sub(monotonic_ms());
        if left_ms == 0 {
            // This fails if another thread has just extended the time, which the next call sees.
            _ = until.compare_exchange(until_ms, 0, relaxed, relaxed);
        }
        (left_ms > 0).then(|| Duration::from_millis(left_ms))
    }

    /// Returns and clears the flag that a handler on the same thread set with `hold_next`.
    pub(super) fn take_hold(&self) -> bool {
        self.holds.load(Ordering::Relaxed) && self.holds.swap(false, Ordering::Relaxed)
    }
}
