//! The requests to this cluster, which the actor sends as an ordinary client in the same process.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_client::{Admin, ClientConfig, IsolationLevel, Route, Transport};
use ottla_metadata::mirror::{
    Mirror, MirrorChange, MirrorOutcome, MirrorRequest, MirroredTopic, PartitionProgress,
    SourceTopic,
};
use ottla_metadata::{ApiError, MetadataImage};
use ottla_wire::base::{BrokerId, TopicPartition};
use ottla_wire::codec::text;

use super::{Host, Transports};
use crate::machine::Offsets;
use crate::source::{Source, TOPICS_PER_REQUEST};

/// The limit for one call with its retries.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The timestamp with which ListOffsets asks for the end of a log.
const LATEST: i64 = -1;

/// This cluster.
pub(super) struct Local {
    pub(super) host: Arc<dyn Host>,
    pub(super) admin: Admin,
    network: Arc<dyn Transport>,
}

/// All partitions of `topics`, sorted.
pub(super) fn partitions_of<'a>(
    image: &MetadataImage,
    topics: impl IntoIterator<Item = &'a Arc<MirroredTopic>>,
) -> Vec<TopicPartition> {
    let mut partitions = Vec::new();
    for topic in topics.into_iter().filter_map(|it| image.topic_by_id(it.id)) {
        let indexes = (0..).take(topic.partitions.len());
        partitions.extend(indexes.map(|index| TopicPartition::new(topic.name.clone(), index)));
    }
    partitions.sort();
    partitions
}

impl Local {
    pub(super) fn new(host: Arc<dyn Host>, transports: Transports) -> Self {
        let config = ClientConfig {
            client_id: "ottla-mirror".to_owned(),
            api_timeout: CALL_TIMEOUT,
            transport: transports.local,
            // This transport finds brokers by their ids, and uses no address.
            ..ClientConfig::new("localhost:0")
        };
        let admin = Admin::start(config).expect("the address is valid");
        Self { host, admin, network: transports.network }
    }

    pub(super) async fn connect(&self, mirror: &Arc<Mirror>) -> Result<Source, ApiError> {
        Source::connect(mirror, &self.network, &self.host.image()).await
    }

    pub(super) async fn sync_topics(
        &self,
        mirror: &Arc<Mirror>,
        topics: &[SourceTopic],
        dry_run: bool,
    ) -> Result<MirrorOutcome, ApiError> {
        let mut all = MirrorOutcome::default();
        for topics in topics.chunks(TOPICS_PER_REQUEST) {
            let mirror = Arc::clone(mirror);
            let change = MirrorChange::SyncTopics { mirror, topics: topics.to_vec(), dry_run };
            let outcome = self.host.change(change).await?;
            all.topics.extend(outcome.topics);
            all.skipped.extend(outcome.skipped);
        }
        Ok(all)
    }

    /// The end offsets of those `partitions` whose leaders serve in their current epochs. Such a
    /// leader has committed all that was appended in earlier epochs (KIP-207).
    pub(super) async fn ends(
        &self,
        partitions: &[TopicPartition],
        isolation: IsolationLevel,
    ) -> Offsets {
        let image = self.host.image();
        let mut by_leader: BTreeMap<BrokerId, BTreeMap<&str, Vec<_>>> = BTreeMap::new();
        for at in partitions {
            let led = image.partition(&at.topic, at.partition).filter(|it| it.has_leader());
            let Some(state) = led else { continue };
            let entry = ListOffsetsPartition::default()
                .with_partition_index(at.partition)
                .with_current_leader_epoch(state.leader_epoch.0)
                .with_timestamp(LATEST);
            by_leader.entry(state.leader).or_default().entry(&at.topic).or_default().push(entry);
        }
        let requests = by_leader.into_iter().map(|(leader, topics)| {
            let topics = topics.into_iter().map(|(name, partitions)| {
                ListOffsetsTopic::default().with_name(text(name).into()).with_partitions(partitions)
            });
            let request = ListOffsetsRequest::default()
                .with_replica_id((-1).into())
                .with_isolation_level((isolation == IsolationLevel::ReadCommitted).into())
                .with_topics(topics.collect());
            self.admin.ask(Route::Broker(leader), request)
        });
        let mut ends = Offsets::new();
        for topic in join_all(requests).await.into_iter().flatten().flat_map(|it| it.topics) {
            for it in topic.partitions.iter().filter(|it| it.error_code == 0) {
                ends.insert(
                    TopicPartition::new(topic.name.as_str(), it.partition_index),
                    it.offset,
                );
            }
        }
        ends
    }

    /// Asks the leaders of `partitions` how far they have fetched for a mirror. Each catches up
    /// with the metadata before it responds.
    pub(super) async fn progress(
        &self,
        mirror: &str,
        partitions: &[TopicPartition],
    ) -> Vec<PartitionProgress> {
        let image = self.host.image();
        let states = partitions.iter().filter_map(|at| image.partition(&at.topic, at.partition));
        let leaders: BTreeSet<_> =
            states.filter(|it| it.has_leader()).map(|it| it.leader).collect();
        let request = MirrorRequest::Progress { name: mirror.to_owned() };
        let requests = leaders.into_iter().map(|leader| {
            let route = Route::Broker(leader);
            self.admin.operation::<Vec<PartitionProgress>>(route, MirrorRequest::TAG, &request)
        });
        join_all(requests).await.into_iter().filter_map(|it| it.ok()?.ok()).flatten().collect()
    }
}
