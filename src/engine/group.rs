//! The consumer group handle: the admin client's calls for one group.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{GroupId, OffsetFetchRequest, OffsetFetchResponse};
use ottla_client::{Admin, IsolationLevel, Route};
use ottla_log::partition::PartitionError;
use ottla_wire::base::{Offset, TopicPartition};
use ottla_wire::codec::text;

use super::shared::Shared;
use super::{EngineError, Topic};

/// The last version of OffsetFetch that identifies topics by name.
const FETCH_BY_NAME: i16 = 9;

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
        let offsets = by_partition(&self.shared, topic, offsets)?;
        let commit = |it: Admin| async move { it.alter_group_offsets(&self.id, &offsets).await };
        let results = self.shared.at_coordinator(commit).await?;
        results.into_iter().try_for_each(|(_, result)| result.map_err(EngineError::refused))
    }

    /// Like [`commit`](Self::commit), and lets the group's members pass over the jobs that were
    /// [dropped](EngineError::JobsDropped) so far, as `ottla groups --reset-offsets` does. They get
    /// those that still wait.
    ///
    /// # Errors
    /// Fails like [`Self::commit`].
    pub async fn reset(
        &self,
        topic: &str,
        offsets: &BTreeMap<i32, Offset>,
    ) -> Result<(), EngineError> {
        let offsets = by_partition(&self.shared, topic, offsets)?;
        let reset = |it: Admin| async move { it.reset_group_offsets(&self.id, &offsets).await };
        let results = self.shared.at_coordinator(reset).await?;
        results.into_iter().try_for_each(|(_, result)| result.map_err(EngineError::refused))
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
        let count = Topic::new(Arc::clone(&self.shared), topic).partition_count()?;
        if count == 0 {
            return Ok(BTreeMap::new());
        }
        let requested = OffsetFetchRequestTopics::default()
            .with_name(text(topic).into())
            .with_partition_indexes((0..count).collect());
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(self.wire_id())
            .with_topics(Some(vec![requested]));
        let request = OffsetFetchRequest::default().with_groups(vec![group]);
        let build = move |_| request.clone().with_require_stable(true);
        let route = Route::Coordinator(self.id().to_owned());
        let fetch =
            |it: Admin| async move { it.request_with(route, FETCH_BY_NAME, build, error_in).await };
        let response = self.shared.at_coordinator(fetch).await?;
        EngineError::check(error_in(&response), None)?;
        let topics = response.groups.into_iter().flat_map(|group| group.topics);
        let found = topics.flat_map(|topic| topic.partitions).filter(|it| it.committed_offset >= 0);
        let committed = found.map(|it| {
            let metadata = it.metadata.map(|text| text.to_string()).unwrap_or_default();
            (it.partition_index, CommittedOffset { offset: Offset(it.committed_offset), metadata })
        });
        Ok(committed.collect())
    }

    /// Waits until the group has a coordinator that serves it.
    pub(super) async fn await_coordinator(&self) -> Result<(), EngineError> {
        let describe = |it: Admin| async move { it.describe_group(&self.id).await };
        match self.shared.at_coordinator(describe).await {
            Err(error) if error.code() != ResponseError::GroupIdNotFound => Err(error),
            _ => Ok(()),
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

    pub(super) fn wire_id(&self) -> GroupId {
        text(&self.id).into()
    }
}

/// Pairs offsets with their partitions. Fails for a missing one, which the client would wait for.
pub(super) fn by_partition(
    shared: &Arc<Shared>,
    topic: &str,
    offsets: &BTreeMap<i32, Offset>,
) -> Result<BTreeMap<TopicPartition, Offset>, EngineError> {
    let topic = Topic::new(Arc::clone(shared), topic);
    let count = topic.partition_count()?;
    if count == 0 || offsets.keys().any(|index| !(0..count).contains(index)) {
        return Err(PartitionError::UnknownPartition.into());
    }
    Ok(offsets.iter().map(|(index, offset)| (topic.at(*index), *offset)).collect())
}

/// The first error of the group or a partition. The client repeats the request while that is
/// retriable, as it is for the offsets of an open transaction (KIP-447).
fn error_in(response: &OffsetFetchResponse) -> i16 {
    let topics = response.groups.iter().flat_map(|group| &group.topics);
    let of_partitions = topics.flat_map(|topic| &topic.partitions).map(|it| it.error_code);
    let mut codes = response.groups.iter().map(|group| group.error_code).chain(of_partitions);
    codes.find(|code| *code != 0).unwrap_or(0)
}
