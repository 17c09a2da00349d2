//! The requests that brokers send to a share coordinator (KIP-932).
//!
//! | key | name | versions |
//! |---|---|---|
//! | 83 | InitializeShareGroupState | 0 |
//! | 84 | ReadShareGroupState | 0 |
//! | 85 | WriteShareGroupState | 0–1 |
//! | 86 | DeleteShareGroupState | 0 |
//! | 87 | ReadShareGroupStateSummary | 0–1 |

use kafka_protocol::error::ResponseError;
use ottla_coordinator::share_state::{Call, Response, protocol};
use ottla_metadata::acl::Resource;
use ottla_runtime::ReplyPort;
use ottla_wire::codec::{RawBody, RawResponse, WireError};

use super::{Codes, Request};
use crate::node::Node;

/// The handler counts the error codes before it encodes them.
impl Codes for RawResponse {
    fn each_code(&self, _: &mut dyn FnMut(i16)) {}
}

/// Calls the coordinator of each partition. Responds once their records are committed.
pub(crate) fn handle(mut request: Request) {
    let api = request.header.api_key;
    let calls = request.decode_with(|body, version| {
        protocol::decode_request(api, version, &body).map_err(|_| WireError::Body { version })
    });
    if let Ok(calls) = calls {
        ottla_runtime::spawn(serve(request, calls));
    }
}

async fn serve(request: Request, calls: Vec<Call>) {
    let allowed = request.authorize(Resource::CLUSTER);
    let send = |node: &Node, call: &Call, reply: ReplyPort<Option<Response>>| match allowed {
        Ok(()) => node.persister.call_local(call.clone(), |response| reply.send(Some(response))),
        Err(denied) => reply.send(Some(Err(denied))),
    };
    // Only reads return ranges, and those may be repeated.
    let memory = |response: &Option<Response>| match response {
        Some(Ok(stored)) => 3 * size_of_val(&*stored.ranges),
        _ => 0,
    };
    let Some((request, responses)) = request.fan_out(&calls, memory, send).await else { return };
    let responses: Vec<_> =
        responses.into_iter().map(|it| it.unwrap_or(Err(ResponseError::NotCoordinator))).collect();
    if let Some(counts) = &request.node.requests {
        for error in responses.iter().map(|it| it.as_ref().err()) {
            counts.record_error(request.header.api_key, error.map_or(0, |it| it.code()));
        }
    }
    let body: RawResponse =
        RawBody(protocol::encode_response(&calls, &responses, request.header.version));
    request.respond(&body);
}
