//! The requests about the balancer, of clients and of other brokers.

use ottla_metadata::acl::Operation;
use ottla_metadata::reports::BalancerReport;

use super::Request;
use super::operations::serve;
use crate::balancer::BalancerRequest;

/// Responds to a client with the [`BalancerReport`].
pub(super) fn handle(request: Request, json: &[u8]) {
    let right = |(): &()| Operation::Describe;
    serve(request, BalancerReport::TAG, json, right, async |request: &Request, (): ()| {
        request.node.balancer_handles().report().await
    });
}

/// Serves another broker's [`BalancerRequest`].
pub(super) fn handle_peer(request: Request, json: &[u8]) {
    let right = |_: &BalancerRequest| Operation::ClusterAction;
    let execute = async |request: &Request, body: BalancerRequest| {
        Ok(request.node.balancer_handles().answer(body).await)
    };
    serve(request, BalancerRequest::TAG, json, right, execute);
}
