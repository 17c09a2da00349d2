//! Calls to the group coordinators on other brokers.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, ListGroupsRequest,
    OffsetFetchRequest, ShareGroupDescribeRequest,
};
use ottla_client::ClientError;
use ottla_client::brokers::Brokers;
use ottla_coordinator::group::{
    OFFSETS_TOPIC, Request, Response, ShareRequest, ShareResponse, partition_for,
};
use ottla_wire::base::{BrokerId, TopicPartition};
use ottla_wire::messages::StreamsGroupDescribeRequest;
use uuid::Uuid;

use super::{Router, Target, failed_at};
use crate::engine::EngineError;
use crate::engine::group::text;

// The versions that have the same fields and errors as a call to a local coordinator.
const HEARTBEAT_VERSION: i16 = 4;
const OFFSETS_VERSION: i16 = 8;
const DESCRIBE_VERSION: i16 = 6;
const LIST_VERSION: i16 = 4;
const DELETE_VERSION: i16 = 2;

impl Router {
    /// Returns a group's partition of the offsets topic, if another broker leads it.
    pub(in crate::engine) fn remote_coordinator(&self, group: &str) -> Option<Target> {
        let count = self.leaders.image().topic(OFFSETS_TOPIC)?.partitions.len();
        let index = partition_for(group, i32::try_from(count).ok()?);
        let target = self.leaders.target(&TopicPartition::new(OFFSETS_TOPIC, index)).ok()??;
        (!target.leader.is_local).then_some(target)
    }

    /// Sends a request to a coordinator. If that is unreachable or replaced, the response has the
    /// error NOT_COORDINATOR, as from a local coordinator that resigns.
    pub(in crate::engine) async fn call_coordinator(
        &self,
        target: Target,
        request: Request,
    ) -> Result<Response, EngineError> {
        let moved = request.error_response(ResponseError::NotCoordinator);
        let broker = target.leader.broker;
        let call = self.call(move |connections| async move {
            send(&connections, broker, request).await.map_err(failed_at(broker))
        });
        tokio::select! {
            biased;
            result = call => match result {
                Err(error) if error.is_retriable() => Ok(moved),
                result => result,
            },
            () = self.leaders.changed(target.id, Some(target.leader)) => Ok(moved),
        }
    }

    /// Lists the groups of all other brokers. Fails if some groups have no coordinator.
    pub(in crate::engine) async fn list_groups(&self) -> Result<Vec<ListedGroup>, EngineError> {
        let coordinators = self.coordinators()?;
        let remote = coordinators.iter().filter(|target| !target.leader.is_local);
        let brokers: BTreeSet<BrokerId> = remote.map(|target| target.leader.broker).collect();
        let listed = self.call(move |connections| async move {
            let mut groups = Vec::new();
            for broker in brokers {
                let request = ListGroupsRequest::default();
                let response = connections.call(broker, LIST_VERSION, &request).await;
                let response = response.map_err(failed_at(broker))?;
                EngineError::check(response.error_code, None)?;
                groups.extend(response.groups);
            }
            Ok(groups)
        });
        let groups = listed.await?;
        // Groups whose coordinator has moved meanwhile may be missing.
        let stayed = |target: &Target| self.leaders.of(target.id) == Ok(Some(target.leader));
        if coordinators.iter().all(stayed) { Ok(groups) } else { Err(no_coordinator()) }
    }

    fn coordinators(&self) -> Result<Vec<Target>, EngineError> {
        let count = self.leaders.image().topic(OFFSETS_TOPIC).map_or(0, |it| it.partitions.len());
        let coordinator = |index| {
            let partition = TopicPartition::new(OFFSETS_TOPIC, index);
            self.leaders.target(&partition)?.ok_or_else(no_coordinator)
        };
        (0..).take(count).map(coordinator).collect()
    }
}

fn no_coordinator() -> EngineError {
    EngineError::Refused { code: ResponseError::CoordinatorNotAvailable, message: None }
}

/// Sends a coordinator's request as the Kafka request that it stands for.
async fn send(
    connections: &Brokers,
    broker: BrokerId,
    request: Request,
) -> Result<Response, ClientError> {
    let response = match request {
        Request::Heartbeat(request) => {
            Some(Response::Heartbeat(connections.call(broker, HEARTBEAT_VERSION, &request).await?))
        }
        // The coordinator's broker fills in topic ids, which this version cannot carry.
        Request::Commit(mut request) => {
            request.topics.iter_mut().for_each(|topic| topic.topic_id = Uuid::nil());
            Some(Response::Commit(connections.call(broker, OFFSETS_VERSION, &request).await?))
        }
        Request::Fetch { mut group, stable } => {
            group.topics.iter_mut().flatten().for_each(|topic| topic.topic_id = Uuid::nil());
            let request =
                OffsetFetchRequest::default().with_groups(vec![group]).with_require_stable(stable);
            let mut response = connections.call(broker, OFFSETS_VERSION, &request).await?;
            response.groups.pop().map(Response::Fetch)
        }
        Request::Describe(group) => {
            let request = DescribeGroupsRequest::default().with_groups(vec![text(&group).into()]);
            let mut response = connections.call(broker, DESCRIBE_VERSION, &request).await?;
            response.groups.pop().map(Response::Describe)
        }
        Request::ConsumerDescribe(group) => {
            let ids = vec![text(&group).into()];
            let request = ConsumerGroupDescribeRequest::default().with_group_ids(ids);
            let mut response = connections.call(broker, 1, &request).await?;
            response.groups.pop().map(Response::ConsumerDescribe)
        }
        Request::Share(group, ShareRequest::Describe) => {
            let ids = vec![text(&group).into()];
            let request = ShareGroupDescribeRequest::default().with_group_ids(ids);
            let mut response = connections.call(broker, 1, &request).await?;
            response.groups.pop().map(ShareResponse::Describe).map(Response::Share)
        }
        Request::StreamsDescribe(group) => {
            let ids = vec![text(&group).into()];
            let request = StreamsGroupDescribeRequest::default().with_group_ids(ids);
            let mut response = connections.call(broker, 0, &request).await?;
            response.groups.pop().map(Response::StreamsDescribe)
        }
        Request::Delete(group) => {
            let groups = vec![text(&group).into()];
            let request = DeleteGroupsRequest::default().with_groups_names(groups);
            let mut response = connections.call(broker, DELETE_VERSION, &request).await?;
            let error =
                response.results.pop().map(|it| ResponseError::try_from_code(it.error_code));
            error.map(|error| Response::Delete(error.map_or(Ok(()), Err)))
        }
        // The engine sends no other request to the coordinator of one group.
        _ => None,
    };
    response.ok_or(ClientError::Refused(ResponseError::UnknownServerError))
}
