//! Envelope (key 58), version 0: carries messages between controllers.
//!
//! Served only on the controller listener, and never advertised.

use kafka_protocol::messages::EnvelopeRequest;
use ottla_metadata::acl::Subject;
use ottla_wire::base::Bug;

use super::Request;
use crate::controller::cluster::Sender;

/// Passes the message to this node's member of the metadata quorum.
pub(crate) fn handle(mut request: Request) {
    // Clients hold their budget while they wait for the quorum, as for the entry that fences a
    // follower. A node's first envelope is small enough to be read even when that is used up.
    if !Bug::QuorumSharesClientBudget.is_planted() {
        request.session.set_budget(&request.node.fetch_sessions.replication_memory);
    }
    let Ok(body) = request.decode::<EnvelopeRequest>() else { return };
    let Some(cluster) = request.node.controller.cluster() else { return };
    let (sender, response) = (Sender::of(&body), cluster.respond(&body, &request.session));
    ottla_runtime::spawn(async move {
        let response = response.await;
        if let Some(control) = request.node.access.as_ref().filter(|_| response.error_code == 0)
            && let Some(Sender { node_id, .. }) = sender
            && request.node.image.load().broker(node_id).is_some()
        {
            let (principal, host) = (request.session.principal(), request.peer.ip());
            control.on_node_request(node_id, Subject { principal, host });
        }
        request.respond(&response);
    });
}
