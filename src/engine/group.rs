//! The consumer group handle and its committed offsets, implemented with messages to the
//! coordinator, or with requests if it is on another broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, OffsetCommitResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_broker::changes::EMBEDDED;
use ottla_client::IsolationLevel;
use ottla_coordinator::group::{Caller, ClientLibrary, OFFSETS_TOPIC, Request, Response};
use ottla_log::partition::PartitionError;
use ottla_metadata::acl::{Operation, Resource};
use ottla_wire::base::Offset;
use ottla_wire::codec::text;
use tokio::sync::oneshot;
use uuid::Uuid;

use super::EngineError;
use super::routing::Retry;
use super::shared::Shared;

/// The API version that in-process group requests claim, which selects the coordinator's rules.
const VERSION: i16 = 8;

/// How long a call is retried while the coordinator is loading, outside a cluster.
const LOAD_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a call waits for a coordinator in a cluster, where one may have to be elected first.
pub(super) const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(30);

/// A handle to a consumer group, which may also have members over TCP.
///
/// ```
/// # use ottla::{Batch, Engine, Offset};
/// # use std::collections::BTreeMap;
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// engine.topic("orders").append(Batch::value("one espresso")).await?;
/// let billing = engine.group("billing");
/// billing.commit("orders", &BTreeMap::from([(0, Offset(1))])).await?;
/// assert_eq!(billing.committed("orders").await?[&0].offset, Offset(1));
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone)]
pub struct Group {
    shared: Arc<Shared>,
    id: Arc<str>,
    pub(super) isolation: IsolationLevel,
}

/// A group's committed offset for a partition.
///
/// ```
/// # use ottla::{Batch, CommittedOffset, Engine, Offset};
/// # use std::collections::BTreeMap;
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// engine.topic("orders").append(Batch::value("one espresso")).await?;
/// let billing = engine.group("billing");
/// assert!(billing.committed("orders").await?.is_empty());
/// billing.commit("orders", &BTreeMap::from([(0, Offset(1))])).await?;
/// let committed: &CommittedOffset = &billing.committed("orders").await?[&0];
/// assert_eq!((committed.offset, &*committed.metadata), (Offset(1), ""));
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The next offset the group reads.
    pub offset: Offset,
    /// The metadata string committed with the offset.
    pub metadata: String,
}

impl Group {
    pub(super) fn new(shared: Arc<Shared>, id: &str) -> Self {
        Self { shared, id: id.into(), isolation: IsolationLevel::ReadCommitted }
    }

    /// Sets what members that [`join`](Self::join) through this handle see of transactions, like
    /// [`Topic::isolation`](super::Topic::isolation).
    #[must_use]
    pub fn isolation(mut self, isolation: IsolationLevel) -> Self {
        self.isolation = isolation;
        self
    }

    /// Commits the next offsets to read for partitions of one topic. As with a Kafka consumer that
    /// uses manual assignment, the group must have no members at that time.
    ///
    /// # Errors
    /// Fails if a partition does not exist, the group has members, or its coordinator is
    /// unavailable.
    pub async fn commit(
        &self,
        topic: &str,
        offsets: &BTreeMap<i32, Offset>,
    ) -> Result<(), EngineError> {
        let response = self.send_commit(topic, offsets).await?;
        let now_ms = self.shared.clock().monotonic_ms();
        if self.shared.set_by_hand.should_log(now_ms) {
            let to = offsets.iter().map(|(index, offset)| (topic.to_owned(), *index, offset.0));
            self.shared.requester().set_offsets(&self.id, &to.collect::<Vec<_>>(), &response);
        }
        Ok(())
    }

    async fn send_commit(
        &self,
        topic: &str,
        offsets: &BTreeMap<i32, Offset>,
    ) -> Result<OffsetCommitResponse, EngineError> {
        self.shared.check(Operation::Read, Resource::topic(topic))?;
        let topic_id = {
            let image = self.shared.node()?.image.load();
            let found = image.topic(topic).ok_or(PartitionError::UnknownPartition)?;
            if offsets.keys().any(|index| image.partition(topic, *index).is_none()) {
                return Err(PartitionError::UnknownPartition.into());
            }
            found.id
        };
        let partition = |(index, offset): (&i32, &Offset)| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(*index)
                .with_committed_offset(offset.0)
                .with_committed_leader_epoch(-1)
                .with_committed_metadata(Some(StrBytes::default()))
        };
        let topic = OffsetCommitRequestTopic::default()
            .with_name(text(topic).into())
            .with_topic_id(topic_id)
            .with_partitions(offsets.iter().map(partition).collect());
        let request = OffsetCommitRequest::default()
            .with_group_id(self.wire_id())
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        let Response::Commit(response) = self.call(&Request::Commit(request)).await? else {
            return Err(EngineError::unexpected());
        };
        let mut answered = response.topics.iter().flat_map(|topic| &topic.partitions);
        answered.try_for_each(|partition| EngineError::check(partition.error_code, None))?;
        Ok(response)
    }

    /// Returns the group's committed offsets for a topic. Partitions without one are omitted. If an
    /// open transaction has offsets for the topic, waits for its outcome.
    ///
    /// # Errors
    /// Fails if the group's coordinator is unavailable, or such a transaction stays open for 30
    /// seconds.
    pub async fn committed(
        &self,
        topic: &str,
    ) -> Result<BTreeMap<i32, CommittedOffset>, EngineError> {
        let mut retry = Retry::new(COORDINATOR_TIMEOUT);
        loop {
            let result = self.stable_offsets(topic).await;
            if !result.as_ref().is_err_and(is_unstable) || !retry.back_off().await {
                return result;
            }
        }
    }

    async fn stable_offsets(
        &self,
        topic: &str,
    ) -> Result<BTreeMap<i32, CommittedOffset>, EngineError> {
        self.shared.check(Operation::Describe, Resource::topic(topic))?;
        let requested = {
            let image = self.shared.node()?.image.load();
            let Some(found) = image.topic(topic) else { return Ok(BTreeMap::new()) };
            OffsetFetchRequestTopics::default()
                .with_name(text(topic).into())
                .with_topic_id(found.id)
                .with_partition_indexes((0i32..).zip(&found.partitions).map(|(i, _)| i).collect())
        };
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(self.wire_id())
            .with_topics(Some(vec![requested]));
        let request = Request::Fetch { group, stable: true };
        let Response::Fetch(response) = self.call(&request).await? else {
            return Err(EngineError::unexpected());
        };
        EngineError::check(response.error_code, None)?;
        let mut committed = BTreeMap::new();
        for partition in response.topics.into_iter().flat_map(|topic| topic.partitions) {
            EngineError::check(partition.error_code, None)?;
            if partition.committed_offset >= 0 {
                let metadata = partition.metadata.map(|text| text.to_string()).unwrap_or_default();
                let offset = Offset(partition.committed_offset);
                committed.insert(partition.partition_index, CommittedOffset { offset, metadata });
            }
        }
        Ok(committed)
    }

    /// Sends a request to the coordinator, retrying while it loads its partition of the offsets
    /// topic or moves to another broker.
    async fn call(&self, request: &Request) -> Result<Response, EngineError> {
        self.check(request)?;
        self.ensure_coordinator().await?;
        let is_in_cluster = self.shared.router().is_some();
        let mut retry = Retry::new(if is_in_cluster { COORDINATOR_TIMEOUT } else { LOAD_TIMEOUT });
        loop {
            let attempt = self.call_once(request.clone());
            let response = match is_in_cluster {
                false => attempt.await?,
                true => match tokio::time::timeout_at(retry.deadline(), attempt).await {
                    Ok(response) => response?,
                    Err(_) => request.error_response(ResponseError::CoordinatorNotAvailable),
                },
            };
            if !is_coordinator_missing(&response) || !retry.back_off().await {
                return Ok(response);
            }
        }
    }

    /// Creates the offsets topic if it does not exist, as FindCoordinator does.
    pub(super) async fn ensure_coordinator(&self) -> Result<(), EngineError> {
        let node = self.shared.node()?;
        if node.image.load().topic(OFFSETS_TOPIC).is_none() {
            let created = node.controller.auto_create(vec![Arc::from(OFFSETS_TOPIC)]).await?;
            created.into_iter().try_for_each(|(_, outcome)| outcome)?;
        }
        Ok(())
    }

    pub(super) async fn call_once(&self, request: Request) -> Result<Response, EngineError> {
        let node = self.shared.node()?;
        self.check(&request)?;
        if let Some(router) = self.shared.router()
            && let Some(coordinator) = router.remote_coordinator(&self.id)
        {
            return router.call_coordinator(coordinator, request).await;
        }
        if let Request::Fetch { stable, .. } = request
            && let Err(error) = node.confirm_coordinators(stable).await
        {
            return Ok(request.error_response(error));
        }
        let (sender, receiver) = oneshot::channel();
        // The caller may be gone; the request took effect regardless.
        node.call_group(&self.id, caller(&self.shared), request, move |it| drop(sender.send(it)));
        receiver.await.map_err(|_| EngineError::Stopped)
    }

    /// Waits until the group has a coordinator that serves it.
    pub(super) async fn await_coordinator(&self) -> Result<(), EngineError> {
        let mut retry = Retry::new(COORDINATOR_TIMEOUT);
        loop {
            match self.describe_classic().await {
                Err(error) if error.code() == ResponseError::GroupIdNotFound => return Ok(()),
                Err(error) if error.is_retriable() && retry.back_off().await => {}
                result => return result.map(drop),
            }
        }
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// The `group.id`.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Checks the right to send `request` to the group's coordinator.
    fn check(&self, request: &Request) -> Result<(), EngineError> {
        let operation = match request {
            Request::Fetch { .. } => Operation::Describe,
            _ => Operation::Read,
        };
        self.shared.check(operation, Resource::group(&self.id))
    }

    pub(super) fn wire_id(&self) -> GroupId {
        text(&self.id).into()
    }
}

/// The caller identity and request version for an in-process request.
pub(super) fn caller(shared: &Shared) -> Caller {
    Caller {
        client_id: Arc::from(EMBEDDED.0),
        client_host: Arc::from(EMBEDDED.1),
        version: VERSION,
        fresh_id: Uuid::nil(),
        engine: Some(shared.clients.run()),
        library: ClientLibrary::Ottla,
    }
}

/// Whether an error code means that the group has no coordinator that can serve it yet.
pub(super) fn is_coordinator_error(code: i16) -> bool {
    use ResponseError as E;
    matches!(
        E::try_from_code(code),
        Some(E::CoordinatorLoadInProgress | E::NotCoordinator | E::CoordinatorNotAvailable)
    )
}

/// Whether an open transaction is about to change the offsets that were asked for (KIP-447).
fn is_unstable(error: &EngineError) -> bool {
    error.code() == ResponseError::UnstableOffsetCommit
}

fn is_coordinator_missing(response: &Response) -> bool {
    match response {
        Response::Commit(response) => {
            let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.any(|partition| is_coordinator_error(partition.error_code))
        }
        Response::Fetch(response) => is_coordinator_error(response.error_code),
        _ => false,
    }
}
