//! SyncGroup (key 14), versions 0–5: the group leader submits the assignment, and each member
//! receives its share.
//!
//! | version | added |
//! |---|---|
//! | 1 | throttle time |
//! | 3 | static members (KIP-345) |
//! | 4 | flexible |
//! | 5 | protocol type and name, checked (KIP-559) |

use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use ottla_coordinator::group::{self, Response};
use uuid::Uuid;

use super::{Request, group_call};

/// Forwards the request to the group coordinator.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<SyncGroupRequest>() else { return };
    let group_id = body.group_id.clone();
    let what = group::Request::Sync(body);
    group_call::forward(request, &group_id, Uuid::nil(), what, response);
}

fn response(reply: Response, _: i16) -> Option<SyncGroupResponse> {
    let Response::Sync(reply) = reply else { return None };
    Some(reply)
}
