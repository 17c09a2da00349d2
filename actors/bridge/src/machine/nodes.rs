//! The ephemeral znodes: the controllers' addresses, the brokers' registrations and `/controller`.
//!
//! The quorum notices a dead broker long before its session expires, so the znodes of a fenced
//! broker are deleted by the others. A broker writes its own again whenever it is active.

use ottla_metadata::BrokerEndpoint;

use super::plan::{Finding, Inputs, Plan, Term};
use super::tree;
use super::view::Blocked;
use crate::layout::{self, BROKER_IDS, CONTROLLER, CONTROLLER_EPOCH, PEERS, Registration, child};
use crate::znode::{Op, Znode};

/// Makes `path` an ephemeral znode of this session with `data`.
fn hold(path: &str, found: Option<&Znode>, data: &str) -> Vec<Op> {
    match found {
        Some(found) if found.is_own && found.data == data.as_bytes() => Vec::new(),
        Some(found) => vec![Op::delete(path, found), Op::ephemeral(path, data)],
        None => vec![Op::ephemeral(path, data)],
    }
}

/// Publishes this node's controller address and reads the others. This comes before the node
/// serves, because voters that have all moved need it to elect a leader.
pub(super) fn plan_peers(inputs: &Inputs<'_>) -> Result<Plan, Blocked> {
    let path = child(PEERS, inputs.identity.node_id);
    let (peers, found) = (tree::peers(inputs.view), inputs.view.get(&path));
    let (peers, found) = (peers?, found?);
    // A second process with this node id must not divert the other nodes to itself.
    let is_free = |own: &&str| {
        inputs.status.is_serving || found.is_none_or(|it| it.data == own.as_bytes() && !it.is_own)
    };
    let own = inputs.identity.controller_address.as_deref().filter(is_free);
    let ops = own.map(|own| hold(&path, found, own)).unwrap_or_default();
    Ok(Plan { finding: Some(Finding::Peers(peers)), ..Plan::write(ops) })
}

/// Registers an active broker, and contends for `/controller`.
pub(super) fn plan_own(inputs: &Inputs<'_>) -> Result<Plan, Blocked> {
    let (view, identity) = (inputs.view, inputs.identity);
    let own = inputs.image.broker(identity.node_id).filter(|it| it.has_broker_role());
    let Some(own) = own.filter(|it| inputs.status.is_serving && it.is_active()) else {
        return Ok(Plan::default());
    };
    let path = child(BROKER_IDS, own.id);
    let (found, epoch) = (view.get(&path), view.get(CONTROLLER_EPOCH));
    let (holder, found, epoch) = (view.get(CONTROLLER)?, found?, epoch?);
    let is_public = |it: &&BrokerEndpoint| it.name != identity.controller_listener;
    let endpoints: Vec<_> = own.endpoints.iter().filter(is_public).cloned().collect();
    let data = layout::broker(&Registration {
        endpoints: &endpoints,
        rack: own.rack.as_deref(),
        epoch: own.epoch,
        started_ms: identity.started_ms,
    });
    let ops = hold(&path, found, &data);
    if !ops.is_empty() {
        return Ok(Plan::write(ops));
    }
    let number = epoch.and_then(|it| layout::parse_number(&it.data)).unwrap_or(0);
    let other = holder.and_then(|it| layout::parse_controller(&it.data));
    let other = other.filter(|id| *id != own.id && inputs.image.is_alive(*id));
    match (holder, epoch, other) {
        (Some(holder), Some(epoch), _) if holder.is_own && holder.mzxid == epoch.mzxid => {
            let term = Term { epoch: number, version: epoch.version };
            Ok(Plan::found(Finding::Registered { holder: own.id, term: Some(term) }))
        }
        (_, _, Some(holder)) => Ok(Plan::found(Finding::Registered { holder, term: None })),
        _ => {
            let mut ops = Vec::from_iter(holder.map(|it| Op::delete(CONTROLLER, it)));
            ops.push(Op::ephemeral(CONTROLLER, layout::controller(own.id, inputs.now.wall_ms)));
            ops.push(Op::put(CONTROLLER_EPOCH, epoch, number.saturating_add(1).to_string()));
            Ok(Plan::write(ops))
        }
    }
}

/// Deletes the registrations of fenced brokers, so that tools place no replicas on them.
pub(super) fn plan_others(inputs: &Inputs<'_>) -> Result<Plan, Blocked> {
    let fenced: Vec<_> = inputs.image.brokers().filter(|it| it.fenced).collect();
    let found = inputs.view.get_all(fenced.iter().map(|it| child(BROKER_IDS, it.id)))?;
    let stale = fenced.iter().zip(found).filter_map(|(broker, found)| {
        // A higher epoch is that of a registration that this image does not have yet.
        let found =
            found.filter(|it| layout::parse_broker_epoch(&it.data) <= Some(broker.epoch))?;
        Some(Op::delete(&child(BROKER_IDS, broker.id), found))
    });
    Ok(Plan::write(stale.collect()))
}
