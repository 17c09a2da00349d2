//! AddRaftVoter (key 80), versions 0–1: promotes an observer of the metadata log to a voter
//! (KIP-853). The response always waits for the commit, although version 1 can waive that.

use kafka_protocol::messages::{AddRaftVoterRequest, AddRaftVoterResponse};
use ottla_quorum::QuorumRole;
use ottla_wire::base::BrokerId;

use super::Request;
use super::admin::message;
use super::voters::{RoleChange, change_role, check_cluster};

/// Promotes the node. Its endpoint is the one that the node itself reported.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<AddRaftVoterRequest>() else { return };
    ottla_runtime::spawn(async move {
        let what = RoleChange { node: BrokerId(body.voter_id), role: QuorumRole::Voter };
        let done = match check_cluster(&request, body.cluster_id.as_ref()) {
            Ok(()) => change_role(&request, what, body.timeout_ms).await,
            refused => refused,
        };
        let response = AddRaftVoterResponse::default()
            .with_error_code(done.as_ref().err().map_or(0, |refusal| refusal.code.code()))
            .with_error_message(message(done.err()));
        request.respond(&response);
    });
}
