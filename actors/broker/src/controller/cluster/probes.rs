//! Finds out whether an observer has died, by connecting to one of its client listeners.
//!
//! A refusal shows that only at an address that has worked: a broker may advertise one that the
//! controllers cannot reach, as `localhost` in a container. Any voter may be elected, so each looks
//! for such an address once for every process that registers.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use ottla_client::Transport;
use ottla_metadata::{BrokerImage, MetadataImage};
use ottla_runtime::monotonic_ms;
use ottla_wire::base::BrokerId;
use parking_lot::Mutex;
use uuid::Uuid;

use super::connection::probe;
use super::sessions::ObserverSessions;
use super::wire::Address;

/// The pause before the addresses of a broker are tried again, if none has worked.
const SEARCH_INTERVAL_MS: u64 = 30_000;

/// The addresses at which the observers have accepted a connection from this node.
pub(super) struct Probes {
    transport: Arc<dyn Transport>,
    sessions: Arc<ObserverSessions>,
    searches: Mutex<BTreeMap<BrokerId, Search>>,
    started_ms: u64,
}

struct Search {
    incarnation: Uuid,
    started_ms: u64,
    found: Option<Address>,
}

impl Probes {
    pub(super) fn new(transport: Arc<dyn Transport>, sessions: Arc<ObserverSessions>) -> Self {
        Self { transport, sessions, searches: Mutex::default(), started_ms: monotonic_ms() }
    }

    /// Forgets the brokers that are no longer registered.
    pub(super) fn retain_registered(&self, image: &MetadataImage) {
        self.searches.lock().retain(|id, _| image.broker(*id).is_some());
    }

    /// The search for a working address of `broker`, if one is due.
    pub(super) fn search(
        self: &Arc<Self>,
        broker: &Arc<BrokerImage>,
    ) -> Option<LocalBoxFuture<'static, ()>> {
        let (started_ms, incarnation) = (monotonic_ms(), broker.incarnation_id);
        let mut searches = self.searches.lock();
        let last = searches.get(&broker.id).filter(|it| it.incarnation == incarnation);
        if last
            .is_some_and(|it| it.found.is_some() || started_ms < it.started_ms + SEARCH_INTERVAL_MS)
        {
            return None;
        }
        searches.insert(broker.id, Search { incarnation, started_ms, found: None });
        let (probes, broker) = (Arc::clone(self), Arc::clone(broker));
        Some(Box::pin(async move {
            for endpoint in &broker.endpoints {
                let address = Address { host: endpoint.host.clone(), port: endpoint.port };
                if probe(&*probes.transport, &address).await.is_ok() {
                    let search = Search { incarnation, started_ms, found: Some(address) };
                    probes.searches.lock().insert(broker.id, search);
                    return;
                }
            }
        }))
    }

    /// The check whether `broker` refuses connections, if an address of it has worked. One that
    /// died before this process started has had no such chance. So in the first search interval,
    /// the first address of one that has never polled counts too.
    pub(super) fn check(
        self: &Arc<Self>,
        broker: &BrokerImage,
    ) -> Option<LocalBoxFuture<'static, ()>> {
        let (probes, first, broker) = (Arc::clone(self), broker.endpoints.first()?, broker.id);
        let address = self.searches.lock().get(&broker)?.found.clone().or_else(|| {
            let was_heard = self.sessions.contacts.update(|liveness, _| liveness.was_heard(broker));
            let is_new = monotonic_ms() < self.started_ms + SEARCH_INTERVAL_MS;
            (is_new && !was_heard).then(|| Address { host: first.host.clone(), port: first.port })
        })?;
        Some(Box::pin(async move {
            if let Err(error) = probe(&*probes.transport, &address).await {
                probes.sessions.connect_failed(broker, error.kind());
            }
        }))
    }
}
