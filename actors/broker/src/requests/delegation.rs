//! Both ends of the exchange by which a node hands one of its connections to an embedded client.
//!
//! The node connects as itself, then names the client in a tagged field of ApiVersions. From then
//! on the connection has that client's rights and quotas, for good. The response repeats the tag if
//! that has happened.
//!
//! The field is text: the engine's run, then, unless access is full, the client's address or a
//! dash, and the principal with its groups. Spaces separate them.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_client::{ClientError, Connection};
use ottla_coordinator::group::EngineRun;
use ottla_wire::base::Principal;

use super::Request;
use crate::protocol::EmbeddedClient;

const DELEGATION_TAG: i32 = 1_010;

/// Asks the other end to serve `client`, and returns whether it does.
pub(crate) async fn request(
    connection: &Connection,
    client: &EmbeddedClient,
    timeout: Duration,
) -> Result<bool, ClientError> {
    let EmbeddedClient { principal, run, host } = client;
    let host = host.map_or("-".to_owned(), |host| host.to_string());
    let field = if principal.is_node() {
        run.to_string()
    } else {
        format!("{run} {host} {}", principal.encode())
    };
    let request = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("ottla"))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")))
        .with_unknown_tagged_field(DELEGATION_TAG, field.into());
    let response = connection.call(3, &request, timeout).await?;
    Ok(response.unknown_tagged_fields.contains_key(&DELEGATION_TAG))
}

/// Applies and acknowledges a delegation, if `body` has one and comes from a node.
pub(super) fn accept(
    request: &Request,
    body: &ApiVersionsRequest,
    response: &mut ApiVersionsResponse,
) {
    if let Some(client) = body.unknown_tagged_fields.get(&DELEGATION_TAG).and_then(|it| parse(it))
        && !request.session.awaits_login()
        && request.session.listener.name == request.node.settings.inter_broker_listener_name
        && request.is_from_node()
        && request.session.serve_embedded(client)
    {
        response.unknown_tagged_fields.insert(DELEGATION_TAG, Bytes::new());
    }
}

fn parse(field: &[u8]) -> Option<EmbeddedClient> {
    let text = str::from_utf8(field).ok()?;
    let (run, host, principal) = match text.splitn(3, ' ').collect::<Vec<_>>()[..] {
        [run] => (run, None, Principal::ANONYMOUS.into_node()),
        [run, "-", principal] => (run, None, Principal::decode(principal)?),
        [run, host, principal] => (run, Some(host.parse().ok()?), Principal::decode(principal)?),
        _ => return None,
    };
    Some(EmbeddedClient { principal, run: EngineRun::of(run)?, host })
}
