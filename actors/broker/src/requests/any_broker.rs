//! Routes version 0 of OffsetCommit and OffsetFetch to the group's coordinator.
//!
//! That version predates coordinators: Kafka kept its offsets in ZooKeeper, so clients send it to
//! any broker. Without `zookeeper.connect`, Ottla keeps them with the group's other offsets.

use std::time::Duration;

use kafka_protocol::messages::{GroupId, TopicName};
use kafka_protocol::protocol::Request as WireRequest;
use ottla_metadata::CONSUMER_OFFSETS;
use ottla_metadata::acl::Resource;

use super::{Request, Response};
use crate::coordinator::coordinator_of;

/// How long the coordinator may take: twice the default `offsets.commit.timeout.ms`.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the client has its rights to all `topics`. The coordinator would see only this broker's
/// principal, so no other request is forwarded.
pub(super) fn may_forward<'a>(
    request: &Request,
    mut topics: impl Iterator<Item = &'a TopicName>,
) -> bool {
    topics.all(|topic| request.is_authorized(Resource::topic(topic)))
}

/// Forwards `body` if another broker is the coordinator. Otherwise, and if that broker cannot be
/// reached, `serve_here` responds, with an error where this broker is not the coordinator.
pub(super) fn route<R>(request: Request, group: GroupId, body: R, serve_here: fn(Request, R))
where
    R: WireRequest<Response: Response> + Clone + Send + 'static,
{
    ottla_runtime::spawn(async move {
        let node = &request.node;
        if node.image.load().topic(CONSUMER_OFFSETS).is_none() {
            // Without the topic there is no coordinator, which `serve_here` reports.
            _ = node.controller.create_internal_topic(CONSUMER_OFFSETS).await;
        }
        let coordinator = coordinator_of(&node.image.load(), CONSUMER_OFFSETS, group.as_str());
        if let Some(other) = coordinator.filter(|id| *id != node.broker_id) {
            let version = R::VERSIONS.min;
            let call = node.brokers.call(other, version..=version, body.clone(), TIMEOUT);
            if let Ok(response) = call.await {
                return request.respond(&response);
            }
        }
        serve_here(request, body);
    });
}
