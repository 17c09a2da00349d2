//! Envelope (key 58), version 0: what one controller says to another.
//!
//! Served only at the controllers' own listener, and advertised nowhere.

use kafka_protocol::messages::EnvelopeRequest;

use super::Request;

/// Hands it to this node's part in the metadata quorum.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<EnvelopeRequest>() else { return };
    let Some(cluster) = request.node.controller.cluster() else { return };
    let answer = cluster.answer(&body);
    actix_rt::spawn(async move {
        let answer = answer.await;
        request.respond(&answer);
    });
}
