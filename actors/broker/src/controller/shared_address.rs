//! Warns when two live brokers advertise the same address, as after copying a config file.
//!
//! Clients and followers then reach only one of them, and no other log line points to the cause.

use ottla_metadata::{BrokerImage, MetadataImage};
use ottla_wire::base::{BrokerId, host_and_port};

use super::events::Change;

/// Logs each conflict that `change` introduces, on the brokers concerned and the active controller.
pub(super) fn warn(change: Change<'_>, me: BrokerId, is_active: bool) {
    for id in &change.delta.changed_brokers {
        let Some(broker) = change.after.broker(*id).filter(|broker| !broker.fenced) else {
            continue;
        };
        let was = change.before.broker(*id);
        if was.is_some_and(|was| !was.fenced && was.endpoints == broker.endpoints) {
            continue;
        }
        let conflicts = conflicts(change.after, broker);
        for (other, address) in conflicts.filter(|it| is_active || [*id, it.0].contains(&me)) {
            tracing::error!(
                brokers = %format_args!("{other},{id}"),
                %address,
                "two brokers advertise the same address, so clients and followers reach only one \
                 of them: set advertised.listeners of each broker to its own address"
            );
        }
    }
}

/// Returns the other live brokers that share an address with `broker`, each with that address.
fn conflicts<'a>(
    image: &'a MetadataImage,
    broker: &'a BrokerImage,
) -> impl Iterator<Item = (BrokerId, String)> + 'a {
    let others = image.brokers().filter(|other| other.id != broker.id && !other.fenced);
    others.filter_map(|other| {
        let shared = broker.endpoints.iter().find(|own| {
            other.endpoints.iter().any(|it| it.host == own.host && it.port == own.port)
        })?;
        Some((other.id, host_and_port(&shared.host, shared.port)))
    })
}
