//! LeaveGroup (key 13), versions 0–5: members leave the group or are removed from it.
//!
//! | version | added |
//! |---|---|
//! | 1 | throttle time |
//! | 3 | several members, by id or static name (KIP-345) |
//! | 4 | flexible |
//! | 5 | the reason to leave (KIP-800) |

use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};
use ottla_coordinator::group::{self, Response};
use uuid::Uuid;

use super::{Request, group_call};

/// The first version whose request has several members.
const BATCHED: i16 = 3;

/// Forwards the request to the group coordinator.
pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<LeaveGroupRequest>() else { return };
    if request.header.version < BATCHED {
        let member = std::mem::take(&mut body.member_id);
        body.members = vec![MemberIdentity::default().with_member_id(member)];
    }
    let group_id = body.group_id.clone();
    let what = group::Request::Leave(body);
    group_call::forward(request, &group_id, Uuid::nil(), what, response);
}

fn response(reply: Response, version: i16) -> Option<LeaveGroupResponse> {
    let Response::Leave(mut reply) = reply else { return None };
    if version < BATCHED {
        let members = std::mem::take(&mut reply.members);
        if let Some(member) = members.first().filter(|_| reply.error_code == 0) {
            reply.error_code = member.error_code;
        }
    }
    Some(reply)
}
