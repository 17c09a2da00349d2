//! Connects a node with `zookeeper.connect` to its [bridge](ottla_bridge).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::LocalBoxFuture;
use ottla_bridge::{BridgeHandle, Command, Ensemble, Host, Identity, Status};
use ottla_client::Transport;
use ottla_config::{Settings, ZooKeeperSettings};
use ottla_metadata::MetadataImage;
use ottla_wire::base::{BrokerId, host_and_port};
use uuid::Uuid;

use crate::controller::ControllerHandle;
use crate::node::Node;

/// The ensemble that `settings` name.
pub(crate) fn ensemble(settings: &ZooKeeperSettings, transport: Arc<dyn Transport>) -> Ensemble {
    Ensemble::new(&settings.connect, Duration::from_millis(settings.session_timeout_ms), transport)
}

/// Starts the bridge of `node`, if it has an ensemble that it can use.
pub(crate) fn start(
    node: &Node,
    transport: Arc<dyn Transport>,
    started_ms: i64,
) -> Option<BridgeHandle> {
    let settings = node.settings.zookeeper.as_ref()?;
    if let Some(key) = settings.unsupported {
        tracing::warn!("{key}=true is not supported, so this node does not use ZooKeeper");
        return None;
    }
    let listener = node.controller.cluster().and_then(|cluster| cluster.listener());
    let identity = Identity {
        node_id: node.broker_id,
        cluster_id: node.cluster_id.to_string(),
        controller_listener: listener.map(|it| it.name.clone()).unwrap_or_default(),
        controller_address: listener
            .map(|it| host_and_port(&it.advertised_host, it.advertised_port)),
        started_ms,
    };
    let host = Arc::new(BridgeHost {
        node_id: node.broker_id,
        incarnation_id: node.incarnation_id,
        image: Arc::clone(&node.image),
        settings: Arc::clone(&node.dynamic),
        controller: node.controller.clone(),
    });
    let ensemble = ensemble(settings, transport);
    let bridge = BridgeHandle::start(&node.supervisor, identity, ensemble, host);
    node.zookeeper_offsets.get_or_init(|| bridge.offsets());
    Some(bridge)
}

struct BridgeHost {
    node_id: BrokerId,
    incarnation_id: Uuid,
    image: Arc<ArcSwap<MetadataImage>>,
    settings: Arc<ArcSwap<Settings>>,
    controller: ControllerHandle,
}

impl Host for BridgeHost {
    fn status(&self) -> Status {
        let image = self.image.load_full();
        let is_serving = match self.controller.cluster() {
            Some(cluster) => cluster.has_lease() && cluster.own_registration(&image).is_some(),
            None => image
                .broker(self.node_id)
                .is_some_and(|it| it.incarnation_id == self.incarnation_id),
        };
        let settings = self.settings.load();
        Status {
            image,
            is_serving,
            may_delete_topics: settings.delete_topic_enable,
            has_authorizer: settings.authorizer.is_some(),
        }
    }

    fn catch_up(&self) -> LocalBoxFuture<'_, bool> {
        Box::pin(self.controller.catch_up())
    }

    fn execute(&self, command: Command) -> LocalBoxFuture<'_, Option<Vec<String>>> {
        Box::pin(async { self.controller.execute_bridged(command).await.ok().flatten() })
    }

    fn set_peers(&self, peers: BTreeMap<BrokerId, String>) {
        if let Some(cluster) = self.controller.cluster() {
            cluster.set_published(&peers);
        }
    }

    fn set_controller(&self, id: BrokerId) {
        self.controller.set_elected(id);
    }
}
