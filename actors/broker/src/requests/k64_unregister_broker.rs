//! UnregisterBroker (key 64), version 0: removes the registration of a decommissioned broker.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_metadata::{ApiError, unregister_broker};
use ottla_quorum::Part;
use ottla_runtime::timeout;
use ottla_wire::base::BrokerId;

use super::Request;
use super::admin::{DEFAULT_TIMEOUT_MS, message, request_timeout};
use crate::controller::Wish;

/// Unregisters the broker and removes the node from the metadata quorum.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<UnregisterBrokerRequest>() else { return };
    let broker = BrokerId(body.broker_id.0);
    actix_rt::spawn(async move {
        let decided = unregister_broker(&request.node.image.load(), broker).map(drop);
        let done = match decided {
            Ok(()) => {
                let forgotten = request.node.controller.insist(Wish::Forget(broker));
                let forgotten = timeout(request_timeout(DEFAULT_TIMEOUT_MS), forgotten).await;
                (forgotten == Some(true))
                    .then_some(())
                    .ok_or_else(|| ApiError::bare(ResponseError::RequestTimedOut))
            }
            refused => refused,
        };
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
