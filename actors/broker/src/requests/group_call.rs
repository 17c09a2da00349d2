//! Helpers shared by the group membership and group admin requests.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    ConsumerGroupDescribeResponse, DescribeGroupsResponse, ListGroupsResponse, OffsetFetchResponse,
    ShareGroupDescribeResponse, StreamsGroupDescribeResponse,
};
use kafka_protocol::protocol::{Encodable, Message};
use ottla_coordinator::group::{self, Caller, ClientLibrary, Response};
use ottla_metadata::acl::Resource;
use ottla_runtime::ReplyPort;
use uuid::Uuid;

use super::Request;
use crate::changes::EMBEDDED;
use crate::node::Node;

/// Describes the caller of a request. `fresh_id` is random if the request may create a member id.
pub(super) fn caller(request: &Request, fresh_id: Uuid) -> Caller {
    Caller {
        client_id: Arc::from(request.header.client_id.as_deref().unwrap_or_default()),
        client_host: match request.is_in_process() {
            true => Arc::from(EMBEDDED.1),
            false => Arc::from(java_host(request.session.client_address())),
        },
        version: request.header.version,
        fresh_id,
        engine: request.session.embedded().map(|client| client.run),
        library: match request.session.software.get() {
            Some(software) => ClientLibrary::named(&software.name),
            None if request.is_in_process() => ClientLibrary::Ottla,
            None => ClientLibrary::Other,
        },
    }
}

/// An address as Java's `InetAddress` prints it without a name: a slash, and IPv6 uncompressed.
fn java_host(peer: SocketAddr) -> String {
    match peer.ip().to_canonical() {
        IpAddr::V4(v4) => format!("/{v4}"),
        IpAddr::V6(v6) => {
            let parts: Vec<String> = v6.segments().iter().map(|part| format!("{part:x}")).collect();
            format!("/{}", parts.join(":"))
        }
    }
}

/// Why the group protocol of this name is not served, if it is not.
pub(super) fn why_disabled(node: &Node, protocol: &str) -> Option<String> {
    let is_disabled = !node.settings.enables_group_protocol(protocol);
    is_disabled.then(|| format!("group.coordinator.rebalance.protocols does not list {protocol}"))
}

/// Sends a call to the coordinator of `group_id`, if the client has the right to. `convert` turns
/// the reply into the wire response.
pub(super) fn forward<T: super::Response>(
    request: Request,
    group_id: &str,
    fresh_id: Uuid,
    what: group::Request,
    convert: impl FnOnce(Response, i16) -> Option<T> + Send + 'static,
) {
    let caller = caller(&request, fresh_id);
    let node = Arc::clone(&request.node);
    let allowed = request.authorize(Resource::group(group_id));
    let done = move |reply: Response| {
        warn_of_missing_group(&request, &reply);
        let version = request.header.version;
        match convert(reply, version) {
            Some(response) => request.respond(&response),
            // Dropping the request closes the connection.
            None => tracing::error!("group coordinator returned a response of the wrong type"),
        }
    };
    match allowed {
        Ok(()) => node.call_group(group_id, caller, what, done),
        Err(denied) => done(what.error_response(denied)),
    }
}

/// Logs why a heartbeat has found no group. librdkafka drops the message, and reports a group of
/// another type as one that does not exist.
fn warn_of_missing_group(request: &Request, reply: &Response) {
    let (code, message) = match reply {
        Response::ConsumerHeartbeat(it) => (it.error_code, &it.error_message),
        Response::Share(group::ShareResponse::Heartbeat(it)) => (it.error_code, &it.error_message),
        _ => return,
    };
    if code == ResponseError::GroupIdNotFound.code()
        && let Some(message) = message
    {
        request.warn_once(format_args!("{:?}", message.as_str()));
    }
}

/// A call, and its error if the client lacks the right to make it.
struct CheckedCall {
    call: group::Request,
    denied: Option<ResponseError>,
}

/// Sends each read-only call to the coordinator of its group, and returns the responses in order.
/// `None` means that memory was short and the handler will be run again: see [`Request::fan_out`].
pub(super) async fn query_each(
    request: Request,
    calls: impl Iterator<Item = group::Request>,
) -> Option<(Request, impl Iterator<Item = Response>)> {
    let caller = caller(&request, Uuid::nil());
    let check = |call: group::Request| {
        let denied = request.authorize(Resource::group(call.group().unwrap_or_default())).err();
        CheckedCall { call, denied }
    };
    let calls: Vec<_> = calls.map(check).collect();
    let send = |node: &Node, checked: CheckedCall, reply: ReplyPort<Option<Response>>| {
        let CheckedCall { call, denied } = checked;
        if let Some(denied) = denied {
            return reply.send(Some(call.error_response(denied)));
        }
        let group = call.group().unwrap_or_default().to_owned();
        node.call_group(&group, caller.clone(), call, |response| reply.send(Some(response)));
    };
    let (request, responses) = request.fan_out(calls, response_memory, send).await?;
    Some((request, responses.into_iter().flatten()))
}

/// The memory to reserve for a coordinator's response to a read-only call: once as structs, and
/// once more encoded.
pub(super) fn response_memory(response: &Option<Response>) -> usize {
    fn data<R: Message>(part: &impl Encodable) -> usize {
        2 * part.compute_size(R::VERSIONS.max).unwrap_or(0)
    }
    let parts = match response {
        Some(Response::Describe(group)) => {
            size_of_val(&*group.members) + data::<DescribeGroupsResponse>(group)
        }
        Some(Response::ConsumerDescribe(group)) => {
            size_of_val(&*group.members) + data::<ConsumerGroupDescribeResponse>(group)
        }
        Some(Response::StreamsDescribe(group)) => {
            size_of_val(&*group.members) + data::<StreamsGroupDescribeResponse>(group)
        }
        Some(Response::Fetch(group)) => {
            let partitions = group.topics.iter().map(|topic| size_of_val(&*topic.partitions));
            let structs = size_of_val(&*group.topics) + partitions.sum::<usize>();
            structs + data::<OffsetFetchResponse>(group)
        }
        Some(Response::Share(group::ShareResponse::Describe(group))) => {
            size_of_val(&*group.members) + data::<ShareGroupDescribeResponse>(group)
        }
        Some(Response::List(Ok(groups))) => {
            size_of_val(&**groups) + groups.iter().map(data::<ListGroupsResponse>).sum::<usize>()
        }
        _ => 0,
    };
    size_of::<Response>() + parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_formatted_as_in_java() {
        let host = |text: &str| java_host(text.parse().unwrap());
        assert_eq!(host("127.0.0.1:9092"), "/127.0.0.1");
        assert_eq!(host("[::1]:9092"), "/0:0:0:0:0:0:0:1");
        assert_eq!(host("[::ffff:10.0.0.7]:9092"), "/10.0.0.7");
    }
}
