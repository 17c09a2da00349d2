//! The requests to this cluster, which the actor sends as an ordinary client in the same process.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::{Admin, ClientConfig, IsolationLevel, Route, Transport};
use ottla_metadata::mirror::{
    Mirror, MirrorChange, MirrorOutcome, MirrorRequest, MirroredTopic, PartitionProgress,
    SourceTopic,
};
use ottla_metadata::{ApiError, MetadataImage};
use ottla_wire::base::{BrokerId, TopicPartition};

use super::{Host, Transports};
use crate::list_offsets::{self, LATEST, Listed, Query};
use crate::machine::Offsets;
use crate::machine::ends::LocalOffsets;
use crate::source::{Source, TOPICS_PER_REQUEST};

/// The limit for one call with its retries.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// This cluster.
pub(super) struct Local {
    pub(super) host: Arc<dyn Host>,
    pub(super) admin: Admin,
    pub(super) config: ClientConfig,
    /// Held while ACLs are selected and copied, so that a poll does not narrow the ACLs that a
    /// mirror's creation has been told to copy whole.
    pub(super) copying_acls: tokio::sync::Mutex<()>,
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
        let admin = Admin::start(config.clone()).expect("the address is valid");
        let copying_acls = tokio::sync::Mutex::default();
        Self { host, admin, config, copying_acls, network: transports.network }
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
        let queries = partitions.iter().map(|at| (at, LATEST)).collect();
        list_offsets::offsets(self.list(queries, isolation).await)
    }

    pub(super) async fn offsets(&self, partitions: &[TopicPartition]) -> LocalOffsets {
        let ends = self.ends(partitions, IsolationLevel::ReadUncommitted).await;
        let responding = Vec::from_iter(ends.keys().cloned());
        LocalOffsets { ends, stable: self.ends(&responding, IsolationLevel::ReadCommitted).await }
    }

    /// Looks up a timestamp in each partition.
    pub(super) async fn list(
        &self,
        timestamps: Vec<(&TopicPartition, i64)>,
        isolation: IsolationLevel,
    ) -> Listed {
        let image = self.host.image();
        let queries = timestamps.into_iter().filter_map(|(at, timestamp)| {
            let state = image.partition(&at.topic, at.partition).filter(|it| it.has_leader())?;
            Some(Query { at, leader: state.leader, epoch: state.leader_epoch, timestamp })
        });
        list_offsets::list(&self.admin, queries.collect(), isolation).await
    }

    /// The brokers that serve clients.
    pub(super) fn brokers(&self) -> Vec<BrokerId> {
        let image = self.host.image();
        image.brokers().filter(|it| !it.fenced && it.has_broker_role()).map(|it| it.id).collect()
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
