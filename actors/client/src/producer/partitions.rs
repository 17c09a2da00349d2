//! Publishes the partition counts by which the producer routes keys, so that callers who build
//! their own batches route each key alike.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::{Context, Handler, Message};
use ottla_runtime::watch;
use ottla_wire::base::TopicName;

use super::{Producer, ProducerActor};
use crate::machine::accumulator::Outputs;

/// How long a caller waits for a refresh, which may ask a broker whose metadata differs.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) type PublishedCounts = watch::Sender<BTreeMap<TopicName, i32>>;

/// Sent by a `Producer` handle: refresh this topic's metadata. There is no reply.
#[derive(Message)]
#[rtype(result = "()")]
struct RefreshTopic(TopicName);

impl Producer {
    /// The partition count by which the producer routes the keys of a topic, if it has one.
    pub(crate) fn partition_count(&self, topic: &str) -> Option<i32> {
        self.partition_counts().borrow().get(topic).copied().filter(|count| *count > 0)
    }

    /// Refreshes a topic that was found to have `count` partitions.
    pub(crate) async fn learn_partition_count(&self, topic: &str, count: i32) {
        let mut counts = self.partition_counts().clone();
        self.tell(RefreshTopic(topic.into()));
        let learned = counts.wait_for(|all| all.get(topic) == Some(&count));
        _ = tokio::time::timeout(REFRESH_TIMEOUT, learned).await;
    }
}

impl ProducerActor {
    pub(super) fn publish_partition_counts(&self) {
        let metadata = self.cluster.metadata();
        let counts = metadata.topics().map(|(name, it)| (name.clone(), it.partitions.len() as i32));
        self.partition_counts.send_replace(counts.collect());
    }
}

impl Handler<RefreshTopic> for ProducerActor {
    type Result = ();

    fn handle(&mut self, RefreshTopic(topic): RefreshTopic, ctx: &mut Context<Self>) {
        self.metadata.request([topic]);
        // The backoff is for topics that are missing, and this one was just found.
        self.metadata.skip_backoff();
        self.drive(Outputs::new(), ctx);
    }
}
