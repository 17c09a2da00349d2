//! UnregisterBroker (key 64), version 0: removes the registration of a decommissioned broker.

use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_quorum::Part;
use ottla_wire::base::BrokerId;

use super::Request;
use super::admin::{DEFAULT_TIMEOUT_MS, message, request_timeout};

/// Unregisters the broker and removes the node from the metadata quorum.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<UnregisterBrokerRequest>() else { return };
    let broker = BrokerId(body.broker_id.0);
    actix_rt::spawn(async move {
        let limit = request_timeout(DEFAULT_TIMEOUT_MS);
        let done = request.node.controller.unregister_broker(broker, limit).await;
        if done.is_ok()
            && let Some(cluster) = request.node.controller.cluster()
        {
            // Errors are ignored: the node may not be in the quorum, and the last voter cannot be
            // removed.
            _ = cluster.give_part(broker, Part::Nothing).await;
        }
        let code = done.as_ref().err().map_or(0, |refusal| refusal.code.code());
        let response = UnregisterBrokerResponse::default()
            .with_error_code(code)
            .with_error_message(message(done.err()));
        request.respond(&response);
    });
}
