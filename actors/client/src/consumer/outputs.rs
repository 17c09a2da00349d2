//! Sends the broker requests that the consumer's state machines output, such as fetches and offset
//! lookups.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::{AsyncContext, Context};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{FetchRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest};
use ottla_runtime::tell;
use ottla_wire::base::{BrokerId, TopicName, TopicPartition};
pub(crate) use ottla_wire::codec::text;

use super::commit::{self, Offsets};
use super::messages::{Answered, Completion};
use super::{ConsumerActor, topic_tag};
use crate::cluster::{Cluster, Lane, Route};
use crate::machine::fetcher::{EpochQuery, IsolationLevel, OffsetQuery, Output, Outputs};

/// The first OffsetForLeaderEpoch version that a consumer may use. Kafka 2.1 and 2.2 serve the
/// earlier ones only to principals that may act as brokers (KIP-320).
const MIN_EPOCH_END_VERSION: i16 = 3;

impl ConsumerActor {
    pub(super) fn apply_outputs(&mut self, outputs: Outputs, ctx: &mut Context<Self>) {
        for output in outputs {
            match output {
                Output::Fetch { id, node, request, max_version } => {
                    self.fetch(id, node, request, max_version, ctx)
                }
                Output::ListOffsets { id, node, queries } => {
                    self.list_offsets(id, node, &queries, ctx)
                }
                Output::EpochEnds { id, node, queries } => self.epoch_ends(id, node, &queries, ctx),
                Output::Committed { id, partitions } => self.committed(id, partitions, ctx),
                Output::NeedMetadata(topic) => self.metadata.request([topic]),
            }
        }
    }

    /// Fetches the group's committed offsets. Without a group, there are none.
    fn committed(&mut self, id: u64, partitions: Vec<TopicPartition>, ctx: &mut Context<Self>) {
        let group = self.group.as_ref().map(|group| group.membership.config().group.clone());
        let shared = Arc::clone(&self.hold.0);
        self.spawn_request(ctx, async move |cluster| {
            let response = match group {
                Some(group) => tokio::select! {
                    biased;
                    found = commit::committed(&cluster, &group, &partitions) => found,
                    () = shared.closed() => Err(crate::ClientError::Closed),
                },
                None => Ok(Offsets::new()),
            };
            let response = async { topic_tag::rewind_stale(&cluster, response?).await }.await;
            Completion::Committed { id, response }
        });
    }

    /// Spawns a request and sends its result back to the actor.
    pub(super) fn spawn_request(
        &self,
        ctx: &mut Context<Self>,
        request: impl AsyncFnOnce(Rc<Cluster>) -> Completion + 'static,
    ) {
        // A weak address, so that in-flight requests do not keep a dropped consumer alive.
        let (cluster, actor) = (Rc::clone(&self.cluster), ctx.address().downgrade());
        ottla_runtime::spawn(async move {
            let response = request(cluster).await;
            if let Some(actor) = actor.upgrade() {
                tell(&actor, Answered(response));
            }
        });
    }

    fn fetch(
        &mut self,
        id: u64,
        node: BrokerId,
        request: FetchRequest,
        max_version: i16,
        ctx: &mut Context<Self>,
    ) {
        self.spawn_request(ctx, async move |cluster| {
            let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
            let timeout = cluster.config().request_timeout.saturating_add(wait);
            let route = Route::Broker(node);
            let build = |_| request.clone();
            let response = cluster.call_on(Lane::Fetch, &route, max_version, timeout, build).await;
            Completion::Fetched { id, response }
        });
    }

    fn list_offsets(
        &mut self,
        id: u64,
        node: BrokerId,
        queries: &[OffsetQuery],
        ctx: &mut Context<Self>,
    ) {
        let isolation = self.hold.0.lock().fetcher.config().isolation;
        let request = list_offsets(queries, isolation);
        self.spawn_request(ctx, async move |cluster| {
            let timeout = cluster.config().request_timeout;
            let build = |_| request.clone();
            let response = cluster.call(&Route::Broker(node), i16::MAX, timeout, build).await;
            Completion::Offsets { id, response }
        });
    }

    fn epoch_ends(
        &mut self,
        id: u64,
        node: BrokerId,
        queries: &[EpochQuery],
        ctx: &mut Context<Self>,
    ) {
        let request = epoch_ends(queries);
        self.spawn_request(ctx, async move |cluster| {
            let versions = MIN_EPOCH_END_VERSION..=i16::MAX;
            let response = cluster.call_within(&Route::Broker(node), versions, |_| request).await;
            Completion::EpochEnds { id, response }
        });
    }
}

/// Builds an OffsetForLeaderEpoch request for several partitions of one broker.
pub(crate) fn epoch_ends(queries: &[EpochQuery]) -> OffsetForLeaderEpochRequest {
    let mut topics: BTreeMap<&TopicName, Vec<OffsetForLeaderPartition>> = BTreeMap::new();
    for query in queries {
        let asked = OffsetForLeaderPartition::default()
            .with_partition(query.partition.partition)
            .with_current_leader_epoch(query.leader_epoch.0)
            .with_leader_epoch(query.epoch.0);
        topics.entry(&query.partition.topic).or_default().push(asked);
    }
    let topics = topics.into_iter().map(|(topic, partitions)| {
        OffsetForLeaderTopic::default().with_topic(text(topic).into()).with_partitions(partitions)
    });
    OffsetForLeaderEpochRequest::default()
        .with_replica_id((-1).into())
        .with_topics(topics.collect())
}

/// Builds a ListOffsets request for several partitions of one broker.
pub(crate) fn list_offsets(
    queries: &[OffsetQuery],
    isolation: IsolationLevel,
) -> ListOffsetsRequest {
    let mut topics: BTreeMap<&TopicName, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for query in queries {
        let asked = ListOffsetsPartition::default()
            .with_partition_index(query.partition.partition)
            .with_current_leader_epoch(query.leader_epoch.0)
            .with_timestamp(query.timestamp);
        topics.entry(&query.partition.topic).or_default().push(asked);
    }
    let topics = topics.into_iter().map(|(topic, partitions)| {
        ListOffsetsTopic::default().with_name(text(topic).into()).with_partitions(partitions)
    });
    ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_isolation_level(isolation.code())
        .with_unknown_tagged_fields(ottla_wire::dropped_jobs::ask())
        .with_topics(topics.collect())
}
