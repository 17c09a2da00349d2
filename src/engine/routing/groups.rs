//! Calls to the group coordinators on other brokers.

use std::collections::BTreeSet;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::OffsetFetchRequest;
use ottla_client::ClientError;
use ottla_client::brokers::Brokers;
use ottla_coordinator::group::{OFFSETS_TOPIC, Request, Response, partition_for};
use ottla_wire::base::{BrokerId, TopicPartition};
use uuid::Uuid;

use super::{Router, Target, failed_at};
use crate::engine::EngineError;

// The versions that have the same fields and errors as a call to a local coordinator.
const HEARTBEAT_VERSION: i16 = 4;
const OFFSETS_VERSION: i16 = 8;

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

    /// Runs `call` with the brokers that coordinate groups. Fails if some groups have no
    /// coordinator, or get another meanwhile, because the result may then lack them.
    pub(in crate::engine) async fn at_coordinators<T, F>(
        &self,
        call: impl FnOnce(BTreeSet<BrokerId>) -> F,
    ) -> Result<T, EngineError>
    where
        F: Future<Output = Result<T, EngineError>>,
    {
        let coordinators = self.coordinators()?;
        let brokers = coordinators.iter().map(Target::broker).collect();
        let mut changes: FuturesUnordered<_> =
            coordinators.iter().map(|it| self.leaders.changed(it.id, Some(it.leader))).collect();
        let result = tokio::select! {
            biased;
            result = call(brokers) => result,
            Some(()) = changes.next() => Err(EngineError::no_coordinator()),
        };
        let stayed = |target: &Target| self.leaders.of(target.id) == Ok(Some(target.leader));
        if coordinators.iter().all(stayed) { result } else { Err(EngineError::no_coordinator()) }
    }

    fn coordinators(&self) -> Result<Vec<Target>, EngineError> {
        let count = self.leaders.image().topic(OFFSETS_TOPIC).map_or(0, |it| it.partitions.len());
        let coordinator = |index| {
            let partition = TopicPartition::new(OFFSETS_TOPIC, index);
            self.leaders.target(&partition)?.ok_or_else(EngineError::no_coordinator)
        };
        (0..).take(count).map(coordinator).collect()
    }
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
        // The engine sends no other request to the coordinator of one group.
        _ => None,
    };
    response.ok_or(ClientError::Refused(ResponseError::UnknownServerError))
}
