//! Ends the doubt about transactions that follows an unclean stop of Kafka or version 0.1.0.
//!
//! Once all brokers have started and all replicas are in sync, every inherited record lies below
//! its partition's high watermark. When the last stable offsets have reached those, no inherited
//! transaction is open, so no marker can end the wrong one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_log::partition::Isolation;
use ottla_log::storage::LogDir;
use ottla_metadata::{MetadataImage, MetadataLevel};
use ottla_runtime::{Child, ExitNotice, ExitReason, LastResort, ReplyPort, blocking, sleep};
use ottla_wire::base::{BrokerId, Offset, TopicId, TopicPartition};
use uuid::Uuid;

use crate::controller::{BrokerRequest, CONTROL_CORE, ControllerHandle};
use crate::interbroker::BrokerClient;
use crate::node::Node;
use crate::partition::Partitions;
use crate::partition::messages::ListOffset;
use crate::transaction::wire_topic;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The timestamp with which ListOffsets asks for the end of a partition.
const LATEST: i64 = -1;

/// Starts the actor, if a log directory of this registered broker has such a loss.
pub(super) fn start(node: &Node) {
    let dirs = node.storage.dirs().iter().map(|dir| Arc::clone(dir.log_dir()));
    let dirs: Vec<_> = dirs.filter(|dir| dir.has_legacy_loss()).collect();
    if dirs.is_empty() {
        return;
    }
    let handles = Arc::new(Handles {
        broker_id: node.broker_id,
        incarnation: node.incarnation_id,
        dirs,
        image: Arc::clone(&node.image),
        partitions: Arc::clone(&node.partitions),
        brokers: node.brokers.clone(),
        controller: node.controller.clone(),
    });
    let factory = move |_: &mut Context<LegacyLossActor>, exit_notice| LegacyLossActor {
        handles: Arc::clone(&handles),
        exit_notice,
    };
    node.supervisor.start(Child::new("legacy loss", CONTROL_CORE, LastResort::KeepTrying, factory));
}

/// The actor that clears this broker's mark of a legacy loss, and then stops.
///
/// Runs on the control core under the supervisor, takes no messages and never blocks. After a panic
/// it checks all partitions again.
struct LegacyLossActor {
    handles: Arc<Handles>,
    exit_notice: ExitNotice,
}

impl Actor for LegacyLossActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let handles = Arc::clone(&self.handles);
        let work = async move {
            handles.await_inherited_transactions().await;
            handles.clear().await;
        };
        ctx.spawn(work.into_actor(self).map(|(), actor, ctx| {
            actor.exit_notice.set_reason(ExitReason::Requested);
            ctx.stop();
        }));
    }
}

struct Handles {
    broker_id: BrokerId,
    incarnation: Uuid,
    dirs: Vec<Arc<LogDir>>,
    image: Arc<ArcSwap<MetadataImage>>,
    partitions: Arc<Partitions>,
    brokers: BrokerClient,
    controller: ControllerHandle,
}

/// Whether no broker can still write or bring back records of Kafka or version 0.1.0.
fn is_settled(image: &MetadataImage) -> bool {
    let mut partitions = image.topics().flat_map(|topic| topic.partitions.iter());
    image.brokers().all(|it| it.supported_level() >= MetadataLevel::FLOOR)
        && image.recovering_partitions().next().is_none()
        && partitions.all(|it| it.has_leader() && it.isr.len() == it.replicas.len())
}

impl Handles {
    async fn await_inherited_transactions(&self) {
        while !is_settled(&self.image.load_full()) {
            sleep(CHECK_INTERVAL).await;
        }
        let image = self.image.load_full();
        let topics: BTreeMap<_, _> = image.topics().map(|topic| (&topic.name, topic)).collect();
        for (name, topic) in topics {
            for index in (0..).take(topic.partitions.len()) {
                self.await_stable(topic.id, &TopicPartition::new(Arc::clone(name), index)).await;
            }
        }
    }

    /// Waits until the transactions that are open in `partition` have ended, or it is deleted.
    async fn await_stable(&self, topic_id: TopicId, partition: &TopicPartition) {
        let mut high_watermark = None;
        while self.image.load().topic_by_id(topic_id).is_some() {
            if high_watermark.is_none() {
                high_watermark = self.end_offset(partition, Isolation::ReadUncommitted).await;
            }
            if high_watermark.is_some()
                && self.end_offset(partition, Isolation::ReadCommitted).await >= high_watermark
            {
                return;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// The end of `partition` for a consumer; `None` if its leader does not tell.
    async fn end_offset(&self, partition: &TopicPartition, isolation: Isolation) -> Option<Offset> {
        let image = self.image.load_full();
        let state = image.partition(&partition.topic, partition.partition)?;
        let current_leader_epoch = state.leader_epoch;
        if state.leader == self.broker_id {
            let (reply, found) = ReplyPort::oneshot();
            let message = ListOffset {
                timestamp: LATEST,
                isolation,
                current_leader_epoch,
                inspects: false,
                reply,
            };
            self.partitions.send(partition, message);
            return Some(found.await.ok()??.offset);
        }
        let wanted = ListOffsetsPartition::default()
            .with_partition_index(partition.partition)
            .with_current_leader_epoch(current_leader_epoch.0)
            .with_timestamp(LATEST);
        let topic = ListOffsetsTopic::default().with_name(wire_topic(&partition.topic));
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_isolation_level(i8::from(isolation == Isolation::ReadCommitted))
            .with_topics(vec![topic.with_partitions(vec![wanted])]);
        let response = self.brokers.call(state.leader, 5..=5, request, REQUEST_TIMEOUT).await;
        let found = response.ok()?.topics.pop()?.partitions.pop()?;
        (found.error_code == 0).then_some(Offset(found.offset))
    }

    /// Clears the directories before the registration: the next start would take a mark that only a
    /// directory has for a new loss.
    async fn clear(&self) {
        let dirs = self.dirs.clone();
        let cleared = blocking(move || dirs.iter().try_for_each(|dir| dir.clear_legacy_loss()));
        let Ok(cleared) = cleared.await else { return };
        let request = BrokerRequest::ClearLegacyLoss { incarnation: self.incarnation };
        if let Err(error) = cleared {
            tracing::warn!(%error, "the next start will look for inherited transactions again");
        } else if self.controller.request(request).await {
            tracing::info!("no transaction of Kafka or version 0.1.0 remains open");
        }
    }
}
