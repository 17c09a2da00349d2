//! Keeps a node from starting beside nodes that run below the lowest supported metadata level.
//!
//! The controller of this release raises the level at once, which would stop them. So a node whose
//! own metadata is below that level asks every node that it knows for its API versions.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_client::{Connection, Transport};
use ottla_cluster::timing::CONNECT_MS;
use ottla_config::Settings;
use ottla_metadata::{METADATA_LEVEL_FEATURE, MetadataImage, MetadataLevel};
use ottla_runtime::{monotonic_ms, sleep, timeout};
use ottla_wire::base::BrokerId;

use super::directory::parse_address;
use super::wire::{Address, NodeIdentity};

const FLOOR: i16 = MetadataLevel::FLOOR.0;
const CONNECT: Duration = Duration::from_millis(CONNECT_MS);
const BACKOFF: Duration = Duration::from_millis(500);

/// How long a node of 0.4.0 may stay below the floor, as it does while its cluster forms.
const FORMING_MS: u64 = 10_000;

/// The nodes that a starting node knows of.
pub(crate) struct OldPeers {
    node_id: BrokerId,
    cluster_id: String,
    /// Whether this node's own metadata shows that the cluster is an old one.
    has_old_metadata: bool,
    targets: Vec<(Address, Arc<dyn Transport>)>,
}

/// What one node says about the metadata level.
#[derive(Clone, Copy, Debug)]
struct Levels {
    min: i16,
    max: i16,
    /// The cluster's level; `None` until the node has loaded its metadata.
    finalized: Option<i16>,
}

/// What the [`Levels`] of one node mean for the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// No other node need be asked.
    Start,
    Undecided,
    /// The level is too low, but may be about to rise.
    Wait,
    Refuse,
}

impl Levels {
    fn of(response: &ApiVersionsResponse) -> Option<Self> {
        let supported =
            response.supported_features.iter().find(|it| &*it.name == METADATA_LEVEL_FEATURE)?;
        let finalized = response.finalized_features.iter().find(|it| it.name == supported.name);
        let finalized = finalized.filter(|_| response.finalized_features_epoch > 0);
        let (min, max) = (supported.min_version, supported.max_version);
        Some(Self { min, max, finalized: finalized.map(|it| it.max_version_level) })
    }

    fn verdict(self, has_old_metadata: bool) -> Verdict {
        match (self, has_old_metadata) {
            (Self { finalized: Some(FLOOR..), .. }, _) => Verdict::Start,
            (Self { min: FLOOR.., .. }, false) => Verdict::Start,
            (Self { min: FLOOR.., .. }, true) => Verdict::Undecided,
            (Self { max: ..FLOOR, .. }, _) => Verdict::Refuse,
            (Self { finalized: None, .. }, false) => Verdict::Undecided,
            (Self { finalized: Some(_), .. }, true) => Verdict::Refuse,
            _ => Verdict::Wait,
        }
    }
}

impl OldPeers {
    /// The nodes in the settings and in `image`, which is the metadata on this node's disk. Returns
    /// `None` if there is nothing to check.
    pub(crate) fn new(
        settings: &Settings,
        image: &MetadataImage,
        cluster_id: &str,
        controllers: &Arc<dyn Transport>,
        brokers: &Arc<dyn Transport>,
    ) -> Option<Self> {
        let quorum = settings.quorum.as_ref().filter(|_| image.metadata_level().0 < FLOOR)?;
        let node_id = BrokerId(settings.node_id);
        let listed = quorum.voters.iter().filter(|it| it.id != node_id.0).map(Address::from);
        let servers = quorum.bootstrap.iter().cloned().map(|(host, port)| Address { host, port });
        let mut targets: Vec<_> =
            listed.chain(servers).map(|it| (it, Arc::clone(controllers))).collect();
        for node in image.brokers().filter(|node| node.id != node_id) {
            let listeners =
                [(&quorum.name, controllers), (&settings.inter_broker_listener_name, brokers)];
            targets.extend(listeners.into_iter().find_map(|(name, transport)| {
                let endpoint = node.endpoint(name)?;
                let address = Address { host: endpoint.host.clone(), port: endpoint.port };
                Some((address, Arc::clone(transport)))
            }));
        }
        targets.sort_by(|a, b| a.0.cmp(&b.0));
        targets.dedup_by(|a, b| a.0 == b.0);
        let has_old_metadata = image.brokers().next().is_some();
        Some(Self { node_id, cluster_id: cluster_id.to_owned(), has_old_metadata, targets })
    }

    /// Adds the `host:port` of controllers that were found in ZooKeeper.
    pub(crate) fn add(&mut self, addresses: &[String], transport: &Arc<dyn Transport>) {
        let parsed = addresses.iter().filter_map(|it| parse_address(it));
        self.targets.extend(parsed.map(|address| (address, Arc::clone(transport))));
    }

    /// Asks all nodes.
    ///
    /// # Errors
    /// One of them runs below the floor. The text names the way to upgrade.
    pub(crate) async fn check(&self) -> Result<(), String> {
        let deadline_ms = monotonic_ms() + FORMING_MS;
        while let Some((address, verdict)) = self.find().await {
            if verdict == Verdict::Refuse || monotonic_ms() >= deadline_ms {
                return Err(format!(
                    "the node at {address} runs below metadata level {FLOOR}, and this version \
                     cannot run beside it. Either upgrade all nodes to 0.4.0 first, and run `ottla \
                     features upgrade --feature {METADATA_LEVEL_FEATURE}={FLOOR}`; or stop all \
                     nodes, and then start them with this version"
                ));
            }
            sleep(BACKOFF).await;
        }
        Ok(())
    }

    /// Repeats the check until the `level` has risen, for the nodes that start after this one.
    pub(crate) async fn watch(
        &self,
        level: impl Fn() -> MetadataLevel,
    ) -> Result<Infallible, String> {
        loop {
            sleep(BACKOFF * 2).await;
            if level().0 >= FLOOR {
                return std::future::pending().await;
            }
            self.check().await?;
        }
    }

    /// A node that is in the way, if there is one.
    async fn find(&self) -> Option<(&Address, Verdict)> {
        let mut pending = FuturesUnordered::new();
        for (address, transport) in &self.targets {
            pending.push(async move {
                (address, timeout(CONNECT, self.ask(address, &**transport)).await)
            });
        }
        let mut found = None;
        while let Some((address, levels)) = pending.next().await {
            match levels.flatten().map(|it| it.verdict(self.has_old_metadata)) {
                Some(Verdict::Start) => return None,
                Some(Verdict::Refuse) => return Some((address, Verdict::Refuse)),
                Some(Verdict::Wait) => found = Some((address, Verdict::Wait)),
                Some(Verdict::Undecided) | None => {}
            }
        }
        found
    }

    /// The levels of the node at `address`, if it is another one of this cluster.
    async fn ask(&self, address: &Address, transport: &dyn Transport) -> Option<Levels> {
        let Address { host, port } = address;
        let connection =
            Connection::connect(transport, host, *port, "ottla-controller", CONNECT).await.ok()?;
        let is_unrelated =
            |it: NodeIdentity| it.node_id == self.node_id || *it.cluster_id != self.cluster_id;
        if NodeIdentity::of(&connection).is_some_and(is_unrelated) {
            return None;
        }
        let request = ApiVersionsRequest::default()
            .with_client_software_name("ottla".into())
            .with_client_software_version(env!("CARGO_PKG_VERSION").into());
        Levels::of(&connection.call(3, &request, CONNECT).await.ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Refuse, Start, Undecided, Wait};
    use super::*;

    #[test]
    fn only_a_node_that_would_serve_below_the_floor_is_in_the_way() {
        for (peer, min, max, finalized, if_empty, if_old) in [
            ("0.3.0", 1, 8, Some(8), Refuse, Refuse),
            ("0.3.0, starting", 1, 8, None, Refuse, Refuse),
            ("0.4.0", 1, 9, Some(9), Start, Start),
            ("0.4.0, held lower or forming", 1, 9, Some(1), Wait, Refuse),
            ("0.4.0, starting", 1, 9, None, Undecided, Wait),
            ("this release", 9, 10, Some(10), Start, Start),
            ("this release, before the rise", 9, 10, Some(8), Start, Undecided),
            ("this release, starting", 9, 10, None, Start, Undecided),
        ] {
            let levels = Levels { min, max, finalized };
            assert_eq!([false, true].map(|it| levels.verdict(it)), [if_empty, if_old], "{peer}");
        }
    }
}
