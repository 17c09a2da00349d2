//! DescribeCluster (key 60), versions 0–2: the cluster's id, controller and brokers (KIP-700).
//!
//! | version | added |
//! |---|---|
//! | 1 | endpoint type: brokers or controllers (KIP-919) |
//! | 2 | fenced brokers, if requested (KIP-1073) |
//!
//! Ottla's tagged fields add the [`NodeDirectory`], the [`ActorReport`] and the [`ClientReport`],
//! if the client may describe the cluster. Any client gets the [`HttpReport`]. Other fields carry
//! the requests of [`operations`]. The controller listener serves none of these.

use std::collections::BTreeSet;
use std::sync::Weak;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{
    BrokerId as WireBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::acl::{Operation, Resource};
use ottla_metadata::reports::{ActorReport, ClientReport, HttpReport};
use ottla_metadata::{NodeDirectory, OPERATIONS_OMITTED};

use super::{Request, actor_report, advertise, http_report, operations};
use crate::controller::Cluster;
use crate::node::Node;

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// Responds from the metadata image.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<DescribeClusterRequest>() else { return };
    for (tag, handler) in operations::OPERATIONS {
        if let Some(json) = body.unknown_tagged_fields.get(tag) {
            return handler(request, json);
        }
    }
    let mut response = match body.endpoint_type {
        BROKERS => build_response(&request, &body),
        CONTROLLERS => error_response(
            ResponseError::MismatchedEndpointType,
            "this is a broker endpoint, not a controller endpoint".to_owned(),
        ),
        other => unknown_endpoint_type(other),
    };
    if body.unknown_tagged_fields.contains_key(&HttpReport::TAG) {
        let json = serde_json::to_vec(&http_report::of(&request));
        response.unknown_tagged_fields.extend(json.map(|json| (HttpReport::TAG, json.into())));
    }
    let actor_filter = body.unknown_tagged_fields.get(&ActorReport::TAG);
    let actor_filter = actor_filter.map(|it| String::from_utf8_lossy(it).into_owned());
    let wants_clients = body.unknown_tagged_fields.contains_key(&ClientReport::TAG);
    if actor_filter.is_none() && !wants_clients {
        return request.respond(&response);
    }
    if let Err(denied) = request.check(Operation::Describe, Resource::CLUSTER) {
        return request.respond(&response.with_error_code(denied.code()));
    }
    ottla_runtime::spawn(async move {
        if let Some(filter) = actor_filter {
            let report = actor_report::take(&request.node.supervisor, &filter).await;
            let field = serde_json::to_vec(&report).map(|json| (ActorReport::TAG, json.into()));
            response.unknown_tagged_fields.extend(field);
        }
        if wants_clients {
            let report = client_report(&request.node).await;
            let field = serde_json::to_vec(&report).map(|json| (ClientReport::TAG, json.into()));
            response.unknown_tagged_fields.extend(field);
        }
        request.respond(&response);
    });
}

/// Responds on the controller listener.
pub(crate) fn handle_at_controller(mut request: Request) {
    let Ok(body) = request.decode::<DescribeClusterRequest>() else { return };
    let Some(cluster) = request.node.controller.cluster() else { return };
    let response = match body.endpoint_type {
        CONTROLLERS => describe_controllers(&request, cluster, &body),
        BROKERS => error_response(
            // Version 0 predates endpoint types and their errors.
            match request.header.version {
                0 => ResponseError::InvalidRequest,
                _ => ResponseError::MismatchedEndpointType,
            },
            "this is a controller endpoint, not a broker endpoint".to_owned(),
        ),
        other => unknown_endpoint_type(other),
    };
    request.respond(&response);
}

/// Lists the voters and the other nodes that have a controller listener, and names the quorum
/// leader, to which clients then send their requests.
fn describe_controllers(
    request: &Request,
    cluster: &Cluster,
    body: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let (image, listener) = (request.node.image.load(), cluster.controller_listener_name());
    let registered = image.brokers().filter(|it| it.endpoint(listener).is_some());
    let ids: BTreeSet<_> = registered.map(|it| it.id).chain(cluster.voters()).collect();
    let controllers = ids.into_iter().filter_map(|id| {
        let address = cluster.address_of(id)?;
        let described = DescribeClusterBroker::default()
            .with_broker_id(WireBroker(id.0))
            .with_host(StrBytes::from_string(address.host))
            .with_port(i32::from(address.port));
        Some(described)
    });
    let controllers: Vec<_> = controllers.collect();
    let leader = cluster.leader().map(|id| WireBroker(id.0));
    let leader = leader.filter(|id| controllers.iter().any(|it| it.broker_id == *id));
    common_response(request, body)
        .with_endpoint_type(CONTROLLERS)
        .with_controller_id(leader.unwrap_or(WireBroker(-1)))
        .with_brokers(controllers)
}

async fn client_report(node: &Node) -> ClientReport {
    let Some(server) = node.server.get().and_then(Weak::upgrade) else {
        return ClientReport::default();
    };
    let connections = server.list_connections().await;
    ClientReport::of(connections.iter().map(|it| it.report(node.broker_id)).collect())
}

fn error_response(code: ResponseError, text: String) -> DescribeClusterResponse {
    DescribeClusterResponse::default()
        .with_error_code(code.code())
        .with_error_message(Some(StrBytes::from_string(text)))
        .with_controller_id(WireBroker(-1))
        .with_cluster_authorized_operations(OPERATIONS_OMITTED)
}

fn unknown_endpoint_type(code: i8) -> DescribeClusterResponse {
    error_response(ResponseError::UnsupportedEndpointType, format!("unknown endpoint type {code}"))
}

/// A response with the fields that both endpoint types share.
fn common_response(request: &Request, body: &DescribeClusterRequest) -> DescribeClusterResponse {
    let operations = match body.include_cluster_authorized_operations {
        true => request.authorized_operations(Resource::CLUSTER),
        false => OPERATIONS_OMITTED,
    };
    DescribeClusterResponse::default()
        .with_cluster_id(StrBytes::from_string(request.node.cluster_id.to_string()))
        .with_cluster_authorized_operations(operations)
}

fn build_response(request: &Request, body: &DescribeClusterRequest) -> DescribeClusterResponse {
    let image = request.node.image.load();
    let visible = image.brokers().filter(|b| !b.fenced || body.include_fenced_brokers);
    let brokers = visible
        .filter_map(|broker| {
            let endpoint = broker.endpoint(&request.session.listener.name)?;
            let host = advertise::host(&request.node, request.peer, broker.id, endpoint);
            let described = DescribeClusterBroker::default()
                .with_broker_id(WireBroker(broker.id.0))
                .with_host(StrBytes::from_string(host.to_owned()))
                .with_port(i32::from(endpoint.port))
                .with_rack(broker.rack.clone().map(StrBytes::from_string))
                .with_is_fenced(broker.fenced);
            Some(described)
        })
        .collect();
    let controller = request.node.controller.reported_id(&image).0;
    let mut response = common_response(request, body);
    if body.unknown_tagged_fields.contains_key(&NodeDirectory::TAG)
        && request.check(Operation::Describe, Resource::CLUSTER).is_ok()
    {
        let cluster = request.node.controller.cluster();
        let voters = cluster.map_or_else(|| vec![request.node.broker_id], |it| it.voters());
        let directory = NodeDirectory::encode(&image, &voters);
        response.unknown_tagged_fields.insert(NodeDirectory::TAG, directory.into());
    }
    response.with_controller_id(WireBroker(controller)).with_brokers(brokers)
}
