//! The server's side of a handshake: its limits, the peer's principal, and the log of failures.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_client::ByteStream;
use ottla_config::SecurityProtocol;
use ottla_runtime::monotonic_ms;
use ottla_tls::HandshakeError;
use ottla_wire::base::Principal;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::ListenerTls;

/// The most handshakes in progress on one listener. Further connections wait in the backlog.
const MAX_HANDSHAKES: usize = 1024;
/// A handshake may take [`PERIODS`] of these, but ends after any of them if the listener is at its
/// limit. So peers that send nothing cannot keep others waiting for long.
const PERIOD: Duration = Duration::from_secs(2);
const PERIODS: usize = 5;
/// The same failure of the same host is logged once in this interval.
const LOG_INTERVAL_MS: u64 = 60_000;
/// The most failures that are logged in one such interval.
const MAX_LOGGED: usize = 64;
/// The first byte of a TLS handshake. That of a Kafka request is the top of its length.
const HANDSHAKE_RECORD: u8 = 0x16;

pub(crate) type BoxedStream = Box<dyn ByteStream + Send>;

/// A connection whose handshake has succeeded.
pub(crate) struct Accepted {
    pub(crate) stream: BoxedStream,
    /// Who the client's certificate names, on a listener that authenticates by certificate.
    pub(crate) principal: Option<Principal>,
}

/// The right to perform one handshake on a listener.
pub(crate) struct HandshakeSlot {
    listener: Arc<ListenerTls>,
    _permit: Option<OwnedSemaphorePermit>,
}

/// The handshakes of one listener.
pub(super) struct Handshakes {
    permits: Arc<Semaphore>,
    failed: AtomicU64,
    /// When each recent failure was logged.
    logged: Mutex<BTreeMap<(IpAddr, String), u64>>,
}

impl Default for Handshakes {
    fn default() -> Self {
        let permits = Arc::new(Semaphore::new(MAX_HANDSHAKES));
        Self { permits, failed: AtomicU64::new(0), logged: Mutex::default() }
    }
}

impl Handshakes {
    pub(super) fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    /// Counts a failure, and returns whether to log it. Clients retry many times a second.
    fn record_failure(&self, host: IpAddr, reason: &str, now_ms: u64) -> bool {
        self.failed.fetch_add(1, Ordering::Relaxed);
        let (mut logged, key) = (self.logged.lock(), (host, reason.to_owned()));
        logged.retain(|_, at| now_ms < *at + LOG_INTERVAL_MS);
        logged.len() < MAX_LOGGED
            && !logged.contains_key(&key)
            && logged.insert(key, now_ms).is_none()
    }
}

impl ListenerTls {
    /// Waits until the listener may start another handshake.
    pub(crate) async fn slot(self: &Arc<Self>) -> HandshakeSlot {
        // The semaphore is never closed.
        let permit = Arc::clone(&self.handshakes.permits).acquire_owned().await.ok();
        HandshakeSlot { listener: Arc::clone(self), _permit: permit }
    }

    /// The error is `None` for a peer that left without a word, as health checks do.
    async fn handshake(
        &self,
        mut stream: BoxedStream,
        pace: impl AsyncFnMut(),
    ) -> Result<Accepted, Option<String>> {
        if self.usage.accepts_plaintext {
            let mut buffered = BufReader::with_capacity(1, stream);
            let first = buffered.fill_buf().await.ok().and_then(|it| it.first().copied());
            stream = Box::new(buffered);
            if first != Some(HANDSHAKE_RECORD) {
                return Ok(Accepted { stream, principal: None });
            }
        }
        let loaded = self.current.load_full();
        let acceptor = loaded.acceptor.as_ref().ok_or(None)?;
        let stream = acceptor.accept(stream, pace).await.map_err(|error| match error {
            HandshakeError::NoResponse => None,
            error => Some(error.to_string()),
        })?;
        let authenticates = self.usage.protocol == SecurityProtocol::Ssl;
        let Some(certificate) = stream.peer_certificate().filter(|_| authenticates) else {
            return Ok(Accepted { stream: Box::new(stream), principal: None });
        };
        let name = acceptor.user_name(&certificate).ok_or_else(|| {
            format!("no rule in ssl.principal.mapping.rules matches {}", certificate.subject)
        })?;
        let own = loaded.credentials.certificate().and_then(|own| acceptor.user_name(own));
        let user = Principal::user(&name);
        let is_node = self.usage.is_between_nodes && own == Some(name) && !user.is_anonymous();
        let principal = Some(if is_node { user.into_node() } else { user });
        Ok(Accepted { stream: Box::new(stream), principal })
    }
}

impl HandshakeSlot {
    /// Performs the handshake with `peer`, and logs a failure. `pace` is awaited before each step
    /// of cryptography.
    pub(crate) async fn accept(
        &self,
        stream: BoxedStream,
        peer: SocketAddr,
        pace: impl AsyncFnMut(),
    ) -> Option<Accepted> {
        let (listener, handshakes) = (self.listener.name(), &self.listener.handshakes);
        let mut handshake = pin!(self.listener.handshake(stream, pace));
        let mut reason = "timed out".to_owned();
        for _ in 0..PERIODS {
            match timeout(PERIOD, &mut handshake).await {
                Ok(Ok(accepted)) => return Some(accepted),
                Ok(Err(failure)) => reason = failure?,
                Err(_) if handshakes.permits.available_permits() > 0 => continue,
                Err(_) => reason = format!("too slow while {MAX_HANDSHAKES} were in progress"),
            }
            break;
        }
        if handshakes.record_failure(peer.ip(), &reason, monotonic_ms()) {
            tracing::warn!(%peer, listener, reason, "TLS handshake failed");
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn failures_are_logged_once_per_host_and_reason_and_up_to_a_limit() {
        let (handshakes, host) = (Handshakes::default(), |n: u32| Ipv4Addr::from(n).into());
        assert!(handshakes.record_failure(host(0), "a", 0));
        assert!(!handshakes.record_failure(host(0), "a", LOG_INTERVAL_MS - 1));
        assert!(handshakes.record_failure(host(0), "a", LOG_INTERVAL_MS));
        let logged =
            (0..1000).filter(|n| handshakes.record_failure(host(*n), "b", LOG_INTERVAL_MS));
        assert_eq!((logged.count(), handshakes.failed()), (MAX_LOGGED - 1, 1003));
    }
}
