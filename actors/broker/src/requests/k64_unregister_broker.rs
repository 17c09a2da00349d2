//! UnregisterBroker (key 64), version 0: removes a decommissioned node from the cluster.

use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_metadata::ApiError;
use ottla_quorum::QuorumRole;
use ottla_runtime::{sleep, timeout};
use ottla_wire::base::BrokerId;

use super::Request;
use super::admin::{DEFAULT_TIMEOUT_MS, message, request_timeout};
use super::voters::{RoleChange, change_role, check_majority};
use crate::controller::is_responsive;

/// How long a request waits for the quorum to have a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// Unregisters the node and removes it from the metadata quorum.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<UnregisterBrokerRequest>() else { return };
    ottla_runtime::spawn(async move {
        let done = unregister(&request, BrokerId(body.broker_id.0)).await;
        let code = done.as_ref().err().map_or(0, |refusal| refusal.code.code());
        let response = UnregisterBrokerResponse::default()
            .with_error_code(code)
            .with_error_message(message(done.err()));
        request.respond(&response);
    });
}

pub(super) async fn unregister(request: &Request, node: BrokerId) -> Result<(), ApiError> {
    let controller = &request.node.controller;
    let removal = RoleChange { node, role: QuorumRole::NonMember };
    check_quorum(request, removal).await?;
    let unregistered =
        controller.unregister_broker(node, request_timeout(DEFAULT_TIMEOUT_MS)).await;
    let Some(cluster) = controller.cluster() else { return unregistered };
    let is_voter = cluster.voters().contains(&node);
    let removed = match unregistered {
        Ok(()) => change_role(request, removal, DEFAULT_TIMEOUT_MS).await,
        // An earlier request may have lost the quorum between its two steps.
        Err(error) if is_voter && error.code == ResponseError::BrokerIdNotRegistered => Err(error),
        Err(error) => return Err(error),
    };
    match removed {
        Err(error) if is_voter && error.code != ResponseError::VoterNotFound => {
            let text = format!(
                "node {node} is unregistered but still a voter ({error}): with a majority of the \
                 voters up, run `ottla metadata-quorum remove-controller --controller-id {node}`"
            );
            Err(ApiError::new(error.code, text))
        }
        // An observer that stays in the quorum's membership affects no majority.
        _ => Ok(()),
    }
}

/// Rejects the removal of a running controller, and of a voter that the majority depends on. The
/// registration shows neither: a node without the broker role is always fenced.
async fn check_quorum(request: &Request, removal: RoleChange) -> Result<(), ApiError> {
    let Some(cluster) = request.node.controller.cluster() else { return Ok(()) };
    // Stopping the node may have started an election.
    let status = async {
        loop {
            match cluster.quorum_status().await {
                Some(status) => return status,
                None => sleep(RETRY_BACKOFF).await,
            }
        }
    };
    let Some(quorum) = timeout(LEADER_TIMEOUT, status).await else {
        let text = "the controller quorum has no leader: start the voters that are down, and retry";
        return Err(ApiError::new(ResponseError::RequestTimedOut, text));
    };
    let node = removal.node;
    let image = request.node.image.load();
    let is_controller_only = image.broker(node).is_some_and(|it| !it.has_broker_role());
    let mut members = quorum.voters.iter().chain(&quorum.observers);
    if is_controller_only && members.any(|it| it.id == node && is_responsive(it.silent_ms)) {
        let mut text = format!("controller {node} is still running: stop it first");
        if quorum.voters.iter().any(|it| it.id == node) {
            text += &format!(
                ". The quorum may need its vote, so before that run \
                 `ottla metadata-quorum remove-controller -i {node}`"
            );
        }
        return Err(ApiError::new(ResponseError::InvalidRequest, text));
    }
    check_majority(cluster, quorum, removal).await
}
