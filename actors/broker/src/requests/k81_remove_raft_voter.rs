//! RemoveRaftVoter (key 81), version 0: removes a voter (KIP-853). If the node is running, it
//! continues as an observer.

use kafka_protocol::messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use ottla_quorum::QuorumRole;
use ottla_wire::base::BrokerId;

use super::Request;
use super::admin::{DEFAULT_TIMEOUT_MS, message};
use super::voters::{RoleChange, change_role, check_cluster};

/// Demotes the voter to an observer.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<RemoveRaftVoterRequest>() else { return };
    ottla_runtime::spawn(async move {
        let what = RoleChange { node: BrokerId(body.voter_id), role: QuorumRole::Observer };
        let done = match check_cluster(&request, body.cluster_id.as_ref()) {
            Ok(()) => change_role(&request, what, DEFAULT_TIMEOUT_MS).await,
            refused => refused,
        };
        let response = RemoveRaftVoterResponse::default()
            .with_error_code(done.as_ref().err().map_or(0, |refusal| refusal.code.code()))
            .with_error_message(message(done.err()));
        request.respond(&response);
    });
}
