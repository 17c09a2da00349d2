//! Counts the requests of one connection, for the list of connected clients.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

use ottla_metadata::reports::{ClientIdentity, ReportedClient};
use ottla_runtime::monotonic_ms;
use ottla_wire::base::BrokerId;
use ottla_wire::codec::ApiKey;

use super::{ConnectionInfo, Routed};

/// Names that a client chooses are cut to this length.
const MAX_NAME_CHARS: usize = 200;

/// What a connection has been used for.
#[derive(Debug, Default)]
pub(super) struct Usage {
    pub(super) opened_ms: u64,
    client_id: OnceLock<String>,
    requests: AtomicU64,
    request_bytes: AtomicU64,
    produces: AtomicBool,
    fetches: AtomicBool,
}

impl Usage {
    pub(super) fn starting_now() -> Self {
        Self { opened_ms: monotonic_ms(), ..Self::default() }
    }

    /// Counts a request. Only the connection's actor writes, so no atomic addition is needed.
    #[inline]
    pub(super) fn record(&self, request: &Routed) {
        let add = |sum: &AtomicU64, amount: u64| sum.store(sum.load(Relaxed) + amount, Relaxed);
        add(&self.requests, 1);
        add(&self.request_bytes, request.body.len() as u64);
        if let Some(id) = &request.header.client_id {
            self.client_id.get_or_init(|| shortened(id.as_str()));
        }
        match request.header.api_key {
            ApiKey::Produce => self.produces.store(true, Relaxed),
            ApiKey::Fetch | ApiKey::ShareFetch => self.fetches.store(true, Relaxed),
            _ => {}
        }
    }
}

/// An open connection, as its host lists it.
#[derive(Debug)]
pub(crate) struct ListedConnection {
    pub(super) info: Arc<ConnectionInfo>,
    /// When bytes were last read or written, in monotonic milliseconds.
    pub(super) progress_ms: u64,
}

impl ListedConnection {
    pub(crate) fn report(&self, broker: BrokerId) -> ReportedClient {
        let info = &self.info;
        let now_ms = monotonic_ms();
        let software = info.software.get();
        let is_external = info.embedded().is_none();
        let has_principal = !is_external || !info.awaits_login();
        ReportedClient {
            identity: ClientIdentity {
                client_id: info.usage.client_id.get().cloned(),
                principal: has_principal.then(|| info.principal().to_string()),
                host: info.acl_host().to_canonical().to_string(),
                software: software
                    .map(|it| format!("{} {}", shortened(&it.name), shortened(&it.version))),
                listener: is_external.then(|| info.listener.name.clone()),
            },
            brokers: [broker.0].into(),
            connections: 1,
            requests: info.usage.requests.load(Relaxed),
            request_bytes: info.usage.request_bytes.load(Relaxed),
            produces: info.usage.produces.load(Relaxed),
            fetches: info.usage.fetches.load(Relaxed),
            connected_ms: now_ms.saturating_sub(info.usage.opened_ms),
            idle_ms: now_ms.saturating_sub(self.progress_ms),
        }
    }
}

fn shortened(name: &str) -> String {
    name.chars().take(MAX_NAME_CHARS).collect()
}
