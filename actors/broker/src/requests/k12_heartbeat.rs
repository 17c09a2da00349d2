//! Heartbeat (key 12), versions 0–4: keeps a member's session alive and notifies it of rebalances.
//!
//! | version | added |
//! |---|---|
//! | 1 | throttle time |
//! | 3 | static members (KIP-345) |
//! | 4 | flexible |

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
use ottla_coordinator::group::{self, Response};
use uuid::Uuid;

use super::{Request, group_call};

/// Forwards the request to the group coordinator.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<HeartbeatRequest>() else { return };
    let group_id = body.group_id.clone();
    let what = group::Request::Heartbeat(body);
    group_call::forward(request, &group_id, Uuid::nil(), what, response);
}

fn response(reply: Response, _: i16) -> Option<HeartbeatResponse> {
    let Response::Heartbeat(reply) = reply else { return None };
    // As in Kafka, heartbeats succeed while the coordinator is loading, so that members need not
    // rejoin.
    let loading = ResponseError::CoordinatorLoadInProgress.code();
    match reply.error_code == loading {
        true => Some(reply.with_error_code(0)),
        false => Some(reply),
    }
}
