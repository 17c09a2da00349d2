//! The membership in a share group. Partitions are not exclusive, so an assignment applies at once.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use ottla_wire::base::TopicName;
use tokio::time::timeout;

use super::shared::Shared;
use crate::cluster::{Cluster, Route};
use crate::consumer::outputs::text;
use crate::machine::membership::{LEAVE_EPOCH, is_fenced};
use crate::{ClientError, ConsumerError};

/// The wait after an error that only an operator can cure.
const REFUSED_BACKOFF: Duration = Duration::from_secs(1);

/// Keeps the consumer in its group while it has a subscription and is polled. Never returns.
pub(super) async fn run(shared: &Shared, cluster: &Cluster) {
    let (mut epoch, mut confirmed) = (0, None);
    loop {
        let Some(topics) = subscription(shared) else {
            shared.change(|fetcher| fetcher.assign(BTreeSet::new(), &cluster.metadata()));
            leave(shared, cluster).await;
            (epoch, confirmed) = (0, None);
            shared.wake_member.notified().await;
            continue;
        };
        // The subscription is repeated after an error, which makes the coordinator repeat the
        // assignment.
        let changed = (confirmed.take().as_ref() != Some(&topics)).then_some(&topics);
        let wait = match heartbeat(shared, cluster, epoch, changed).await {
            Ok(response) => {
                (epoch, confirmed) = (response.member_epoch, Some(topics));
                if let Some(assignment) = response.assignment {
                    let assigned = assignment.topic_partitions.iter().flat_map(|topic| {
                        topic.partitions.iter().map(|index| (topic.topic_id, *index))
                    });
                    shared.change(|it| it.assign(assigned.collect(), &cluster.metadata()));
                }
                Duration::from_millis(response.heartbeat_interval_ms.max(1).unsigned_abs().into())
            }
            Err(ClientError::Refused(error)) if epoch > 0 && is_fenced(error) => {
                epoch = 0;
                Duration::ZERO
            }
            Err(error) if error.is_retriable() => cluster.config().retry_backoff,
            Err(error) => {
                shared.report(match error {
                    ClientError::Refused(error) => ConsumerError::Group(error),
                    error => error.into(),
                });
                REFUSED_BACKOFF
            }
        };
        _ = timeout(wait, shared.wake_member.notified()).await;
    }
}

/// The topics to be a member for, if any.
fn subscription(shared: &Shared) -> Option<BTreeSet<TopicName>> {
    let mut state = shared.state.lock();
    let is_wanted =
        !state.topics.is_empty() && state.idle_time() <= shared.config.max_poll_interval;
    state.is_member |= is_wanted;
    is_wanted.then(|| state.topics.clone())
}

/// Leaves the group. If that fails, the member is removed when its session times out.
pub(super) async fn leave(shared: &Shared, cluster: &Cluster) {
    if !shared.state.lock().is_member {
        return;
    }
    let moved = Some(ClientError::Refused(ResponseError::NotCoordinator));
    if heartbeat(shared, cluster, LEAVE_EPOCH, None).await.err() == moved {
        _ = heartbeat(shared, cluster, LEAVE_EPOCH, None).await;
    }
    shared.state.lock().is_member = false;
}

async fn heartbeat(
    shared: &Shared,
    cluster: &Cluster,
    epoch: i32,
    topics: Option<&BTreeSet<TopicName>>,
) -> Result<ShareGroupHeartbeatResponse, ClientError> {
    let group = &shared.config.group;
    let build = |_| {
        let names = topics.map(|topics| topics.iter().map(|it| text(it).into()).collect());
        ShareGroupHeartbeatRequest::default()
            .with_group_id(text(group).into())
            .with_member_id(text(&shared.member_id))
            .with_member_epoch(epoch)
            .with_rack_id(
                topics.and(shared.config.rack.as_deref()).filter(|it| !it.is_empty()).map(text),
            )
            .with_subscribed_topic_names(names)
    };
    let (route, limit) = (Route::Coordinator(group.clone()), cluster.config().request_timeout);
    let response = cluster.call(&route, 1, limit, build).await;
    response.and_then(|it| ClientError::check(it.error_code).map(|()| it)).inspect_err(|error| {
        tracing::debug!(group, %error, "share group heartbeat failed");
        cluster.invalidate(&route);
    })
}
