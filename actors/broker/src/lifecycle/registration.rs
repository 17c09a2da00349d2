//! Registers a starting node, and reports what it may have lost since its previous run.

use ottla_config::SecurityProtocol;
use ottla_metadata::{BrokerEndpoint, RegisterBrokerRecord};
use uuid::Uuid;

use super::loss::Loss;
use crate::controller::ControllerError;
use crate::node::Node;

/// Must be called before the controller starts, and so before any log is opened.
pub(super) fn prepare(node: &Node) {
    if node.controller.cluster().is_some() {
        let lost = node.storage.dirs().iter().filter(|dir| dir.log_dir().lost_power());
        lost.for_each(|dir| dir.log_dir().set_loss_unreported(true));
    }
}

/// Registers this process under `node.incarnation_id`.
pub(super) async fn register(node: &Node) -> Result<(), ControllerError> {
    let dirs = node.storage.dirs();
    let clean = dirs.iter().all(|dir| dir.log_dir().was_clean());
    let loss = Loss::of(node, clean, dirs.iter().any(|dir| dir.log_dir().lost_power())).await;
    if let Some(loss) = &loss {
        node.controller.request(loss.before_registration()).await;
    }
    node.controller.register_broker(registration(node), !clean).await?;
    if let Some(loss) = loss
        && node.controller.request(loss.after_registration()).await
    {
        dirs.iter().for_each(|dir| dir.log_dir().set_loss_unreported(false));
    }
    Ok(())
}

/// Whether this node is a broker, and not only a controller.
pub(super) fn serves(node: &Node) -> bool {
    !node.settings.listeners.is_empty()
}

fn registration(node: &Node) -> RegisterBrokerRecord {
    let listeners = node.listeners.get().map(Vec::as_slice).unwrap_or_default();
    let endpoints = listeners
        .iter()
        .chain(node.controller.cluster().and_then(|cluster| cluster.listener()))
        .map(|listener| BrokerEndpoint {
            name: listener.name.clone(),
            host: listener.advertised_host.clone(),
            port: listener.advertised_port,
            security_protocol: protocol_id(listener.protocol),
        })
        .collect();
    let record = RegisterBrokerRecord {
        broker_id: node.broker_id,
        incarnation_id: node.incarnation_id,
        endpoints,
        features: RegisterBrokerRecord::features_of_this_build(),
        rack: node.settings.broker_rack.clone(),
        log_dirs: usable(node),
        ..RegisterBrokerRecord::default()
    };
    if serves(node) { record } else { record.controller_only() }
}

/// Kafka's numbers (`SecurityProtocol.id`).
fn protocol_id(protocol: SecurityProtocol) -> i16 {
    match protocol {
        SecurityProtocol::Plaintext => 0,
        SecurityProtocol::Ssl => 1,
        SecurityProtocol::SaslPlaintext => 2,
        SecurityProtocol::SaslSsl => 3,
    }
}

/// The ids of the log directories that are online.
pub(super) fn usable(node: &Node) -> Vec<Uuid> {
    node.storage.dirs().iter().filter(|dir| dir.is_online()).map(|dir| dir.id()).collect()
}
