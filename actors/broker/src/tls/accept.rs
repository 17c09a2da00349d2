//! The server's side of a handshake: its limits, the peer's principal, and the log of failures.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_client::ByteStream;
use ottla_config::SecurityProtocol;
use ottla_runtime::monotonic_ms;
use ottla_wire::base::Principal;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::{Instant, timeout};

use super::ListenerTls;
use super::slots::Slots;

/// A peer may keep its handshake waiting for so long in all.
const PEER_LIMIT: Duration = Duration::from_secs(10);
/// The same while other handshakes wait for a slot.
const CROWDED_PEER_LIMIT: Duration = Duration::from_secs(2);
/// How often the time of a handshake is checked, and how many times at most.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const MAX_CHECKS: usize = 120;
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

/// The handshakes of one listener.
#[derive(Default)]
pub(super) struct Handshakes {
    slots: Slots,
    failed: AtomicU64,
    log: FailureLog,
}

impl Handshakes {
    pub(super) fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }
}

/// When each recent failure was logged.
#[derive(Default)]
pub(super) struct FailureLog(Mutex<BTreeMap<(IpAddr, String), u64>>);

impl FailureLog {
    /// Whether to log a failure. Clients retry many times a second.
    pub(super) fn admit(&self, host: IpAddr, reason: &str, now_ms: u64) -> bool {
        let (mut logged, key) = (self.0.lock(), (host, reason.to_owned()));
        logged.retain(|_, at| now_ms < *at + LOG_INTERVAL_MS);
        logged.len() < MAX_LOGGED
            && !logged.contains_key(&key)
            && logged.insert(key, now_ms).is_none()
    }
}

impl ListenerTls {
    /// Performs the handshake with `peer`, and logs a failure. `pace` is awaited before each step
    /// of cryptography.
    pub(crate) async fn accept(
        &self,
        stream: BoxedStream,
        peer: SocketAddr,
        pace: impl AsyncFnMut(),
    ) -> Option<Accepted> {
        // The error is `None` for a peer that left without a word, as health checks do.
        let reason = match self.try_accept(stream, peer.ip(), pace).await {
            Ok(accepted) => return Some(accepted),
            Err(reason) => reason?,
        };
        self.handshakes.failed.fetch_add(1, Ordering::Relaxed);
        if self.handshakes.log.admit(peer.ip(), &reason, monotonic_ms()) {
            tracing::warn!(%peer, listener = self.name(), reason, "TLS handshake failed");
        }
        None
    }

    async fn try_accept(
        &self,
        stream: BoxedStream,
        host: IpAddr,
        mut pace: impl AsyncFnMut(),
    ) -> Result<Accepted, Option<String>> {
        let timed_out = || Some("timed out".to_owned());
        // Until its first byte, a peer takes no slot and no buffer.
        let mut stream = BufReader::with_capacity(1, stream);
        let first = timeout(PEER_LIMIT, stream.fill_buf()).await.map_err(|_| timed_out())?;
        let first = first.ok().and_then(|it| it.first().copied()).ok_or(None)?;
        if self.usage.accepts_plaintext && first != HANDSHAKE_RECORD {
            return Ok(Accepted { stream: Box::new(stream), principal: None });
        }
        let slot = timeout(PEER_LIMIT, self.handshakes.slots.acquire(host)).await;
        let slot = slot.map_err(|_| "too many handshakes are in progress".to_owned())?;
        // The time in `pace` is not the peer's fault; `None` while it is being awaited.
        let (started, paced) = (Instant::now(), Cell::new(Some(Duration::ZERO)));
        let mut handshake = pin!(self.handshake(stream, async || {
            let (before, since) = (paced.take(), Instant::now());
            pace().await;
            paced.set(before.map(|before| before + since.elapsed()));
        }));
        for _ in 0..MAX_CHECKS {
            if let Ok(outcome) = timeout(CHECK_INTERVAL, &mut handshake).await {
                return outcome;
            }
            let limit = if slot.is_contended() { CROWDED_PEER_LIMIT } else { PEER_LIMIT };
            if paced.get().is_some_and(|paced| started.elapsed() >= paced + limit) {
                break;
            }
        }
        Err(timed_out())
    }

    async fn handshake(
        &self,
        stream: BufReader<BoxedStream>,
        pace: impl AsyncFnMut(),
    ) -> Result<Accepted, Option<String>> {
        let loaded = self.current.load_full();
        let acceptor = loaded.acceptor.as_ref().ok_or(None)?;
        let stream = acceptor.accept(stream, pace).await.map_err(|error| error.to_string())?;
        let authenticates = self.usage.protocol == SecurityProtocol::Ssl;
        let Some(certificate) = stream.peer_certificate().filter(|_| authenticates) else {
            return Ok(Accepted { stream: Box::new(stream), principal: None });
        };
        let name = acceptor.user_name(&certificate).ok_or_else(|| {
            format!("no rule in ssl.principal.mapping.rules matches {}", certificate.subject)
        })?;
        let user = Principal::user(&name);
        let is_node = self.usage.is_between_nodes
            && acceptor.is_own_identity(&certificate)
            && !user.is_anonymous();
        let principal = Some(if is_node { user.into_node() } else { user });
        Ok(Accepted { stream: Box::new(stream), principal })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn failures_are_logged_once_per_host_and_reason_and_up_to_a_limit() {
        let (log, host) = (FailureLog::default(), |n: u32| Ipv4Addr::from(n).into());
        assert!(log.admit(host(0), "a", 0));
        assert!(!log.admit(host(0), "a", LOG_INTERVAL_MS - 1));
        assert!(log.admit(host(0), "a", LOG_INTERVAL_MS));
        let logged = (0..1000).filter(|n| log.admit(host(*n), "b", LOG_INTERVAL_MS));
        assert_eq!(logged.count(), MAX_LOGGED - 1);
    }
}
