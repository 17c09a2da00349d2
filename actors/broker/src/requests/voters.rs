//! Helpers shared by the voter requests, which change a node's role in the metadata quorum.

use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::ApiError;
use ottla_quorum::{QuorumRole, QuorumStatus, RoleChangeError};
use ottla_runtime::{sleep, timeout};
use ottla_wire::base::BrokerId;

use super::Request;
use super::admin::bounded_timeout;
use crate::controller::{Cluster, is_responsive};

/// The retry backoff while the quorum is in the middle of a change.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// How many backoffs a new quorum leader gets to hear from a voter before that counts as down.
const FIRST_CONTACT_RETRIES: usize = 40;

/// A node and the quorum role that it is to have.
#[derive(Clone, Copy, Debug)]
pub(super) struct RoleChange {
    pub(super) node: BrokerId,
    pub(super) role: QuorumRole,
}

/// Converts the reason why a role change failed to a client error.
fn to_error(why: RoleChangeError, change: RoleChange) -> ApiError {
    let RoleChange { node, role } = change;
    let (code, text) = match why {
        RoleChangeError::Unavailable => return ApiError::bare(ResponseError::RequestTimedOut),
        RoleChangeError::NotObserver => (
            ResponseError::InvalidRequest,
            format!(
                "node {node} is not an observer of the metadata quorum: start it with \
                 controller.quorum.bootstrap.servers and a controller listener"
            ),
        ),
        RoleChangeError::Unchanged if role == QuorumRole::Voter => {
            (ResponseError::DuplicateVoter, format!("node {node} is already a voter"))
        }
        RoleChangeError::Unchanged => {
            (ResponseError::VoterNotFound, format!("node {node} is not a voter"))
        }
        RoleChangeError::LastVoter => {
            (ResponseError::InvalidRequest, format!("node {node} is the only voter"))
        }
    };
    ApiError::new(code, text)
}

/// Changes a node's quorum role, retrying until that is possible or the timeout expires.
pub(super) async fn change_role(
    request: &Request,
    change: RoleChange,
    timeout_ms: i32,
) -> Result<(), ApiError> {
    let Some(cluster) = request.node.controller.cluster() else {
        let text = "this node is standalone: it has no controller listener";
        return Err(ApiError::new(ResponseError::InvalidRequest, text));
    };
    if let Some(status) = cluster.quorum_status().await {
        check_majority(cluster, status, change).await?;
    }
    let changed = async {
        loop {
            match cluster.set_role(change.node, change.role).await {
                Err(RoleChangeError::Unavailable) => sleep(RETRY_BACKOFF).await,
                changed => return changed,
            }
        }
    };
    let changed = timeout(bounded_timeout(timeout_ms), changed).await;
    changed.unwrap_or(Err(RoleChangeError::Unavailable)).map_err(|why| to_error(why, change))
}

/// Rejects a role change that would leave no live majority of voters: the quorum could then commit
/// nothing, not even a change that undoes this one.
pub(super) async fn check_majority(
    cluster: &Cluster,
    mut status: QuorumStatus,
    change: RoleChange,
) -> Result<(), ApiError> {
    let count =
        |status: &_| count_live_voters(status, change, |id| cluster.was_recently_fenced(id));
    for _ in 0..FIRST_CONTACT_RETRIES {
        // A leader that has just been elected has not heard from the running voters yet.
        if count(&status).is_ok() || status.voters.iter().all(|it| it.silent_ms >= 0) {
            break;
        }
        sleep(RETRY_BACKOFF).await;
        status = cluster.quorum_status().await.unwrap_or(status);
    }
    count(&status)
}

/// Fails, naming the voters that are down, unless a majority would be live after `change`.
fn count_live_voters(
    status: &QuorumStatus,
    change: RoleChange,
    was_recently_fenced: impl Fn(BrokerId) -> bool,
) -> Result<(), ApiError> {
    let RoleChange { node, role } = change;
    let remaining = status.voters.iter().filter(|it| role == QuorumRole::Voter || it.id != node);
    let added = status.observers.iter().filter(|it| role == QuorumRole::Voter && it.id == node);
    let voters: Vec<_> = remaining.chain(added).collect();
    let down =
        voters.iter().filter(|it| !is_responsive(it.silent_ms) || was_recently_fenced(it.id));
    let down: Vec<_> = down.map(|it| it.id.to_string()).collect();
    if down.is_empty() || down.len() * 2 < voters.len() {
        return Ok(());
    }
    let (count, down) = (voters.len(), down.join(", "));
    let text = format!(
        "{count} voters would have no majority (down: {down}): start or remove those first"
    );
    Err(ApiError::new(ResponseError::InvalidRequest, text))
}

/// Rejects a request that carries another cluster's id.
pub(super) fn check_cluster(request: &Request, id: Option<&StrBytes>) -> Result<(), ApiError> {
    let is_other = id.is_some_and(|id| **id != *request.node.cluster_id);
    let refusal = || ApiError::bare(ResponseError::InconsistentClusterId);
    if is_other { Err(refusal()) } else { Ok(()) }
}
