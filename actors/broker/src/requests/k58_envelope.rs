//! Envelope (key 58), version 0: carries messages between controllers.
//!
//! Served only on the controller listener, and never advertised.

use kafka_protocol::messages::EnvelopeRequest;

use super::Request;

/// Passes the message to this node's member of the metadata quorum.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<EnvelopeRequest>() else { return };
    let Some(cluster) = request.node.controller.cluster() else { return };
    let response = cluster.respond(&body, &request.session);
    actix_rt::spawn(async move {
        let response = response.await;
        request.respond(&response);
    });
}
