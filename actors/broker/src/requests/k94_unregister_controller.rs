//! UnregisterController (key 94), version 0: removes a decommissioned controller (KIP-1312).
//!
//! A node has one registration for all its roles. So this is UnregisterBroker, with its checks, for
//! a node that is only a controller.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{UnregisterControllerRequest, UnregisterControllerResponse};
use ottla_metadata::ApiError;
use ottla_wire::base::BrokerId;

use super::Request;
use super::admin::message;
use super::k64_unregister_broker::unregister;
use crate::node::Node;

/// Unregisters the controller and removes it from the metadata quorum.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<UnregisterControllerRequest>() else { return };
    ottla_runtime::spawn(async move {
        let id = BrokerId(body.controller_id);
        let done = match check_role(&request.node, id) {
            Ok(()) => unregister(&request, id).await,
            refused => refused,
        };
        let response = UnregisterControllerResponse::default()
            .with_error_code(done.as_ref().err().map_or(0, |refusal| refusal.code.code()))
            .with_error_message(message(done.err()));
        request.respond(&response);
    });
}

fn check_role(node: &Node, id: BrokerId) -> Result<(), ApiError> {
    let image = node.image.load();
    let listener = node.controller.cluster().map(|it| it.controller_listener_name());
    match image.broker(id) {
        Some(known) if !known.has_broker_role() => Ok(()),
        Some(known) if listener.is_none_or(|name| known.endpoint(name).is_some()) => {
            let text = format!(
                "node {id} is also a broker: `ottla cluster unregister --id {id}` removes it in \
                 both roles"
            );
            Err(ApiError::new(ResponseError::InvalidRequest, text))
        }
        _ => {
            let text = format!("no controller {id} is registered");
            Err(ApiError::new(ResponseError::ControllerIdNotRegistered, text))
        }
    }
}
