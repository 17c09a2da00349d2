//! What all handles on one engine share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix::{Handler, Message};
use ottla_broker::changes::SetByHand;
use ottla_broker::node::Node;
use ottla_broker::partition::{PartitionActor, Refusable};
use ottla_log::partition::Refusal;
use ottla_runtime::{Clock, MemoryPermit, Purpose};
use ottla_wire::base::TopicPartition;

use super::EngineError;

/// The broker, and whether it still runs.
pub(super) struct Shared {
    node: Arc<Node>,
    stopped: AtomicBool,
    /// When offsets were last set without a member of their group.
    pub(super) set_by_hand: SetByHand,
}

impl Shared {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node, stopped: AtomicBool::new(false), set_by_hand: SetByHand::default() }
    }

    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
    }

    /// The time the broker goes by.
    pub(super) fn clock(&self) -> &Clock {
        self.node.cores.clock()
    }

    /// The broker, as long as it runs.
    pub(super) fn node(&self) -> Result<&Arc<Node>, EngineError> {
        if self.stopped.load(Ordering::Acquire) {
            Err(EngineError::Stopped)
        } else {
            Ok(&self.node)
        }
    }

    /// Waits until there is memory for a request of `bytes`, under the limit that connections have.
    pub(super) async fn admit(&self, bytes: usize) -> Result<MemoryPermit, EngineError> {
        let node = self.node()?;
        let limit = usize::try_from(node.settings.socket_request_max_bytes).unwrap_or(0);
        if bytes > limit {
            return Err(EngineError::TooLarge { bytes, limit });
        }
        Ok(node.credits.take(Purpose::Request, bytes).await)
    }

    /// Hands a message to a partition; one that cannot be delivered is answered with a refusal.
    pub(super) fn deliver<M>(&self, partition: &TopicPartition, message: M)
    where
        M: Refusable + Message + Send + 'static,
        M::Result: Send,
        PartitionActor: Handler<M>,
    {
        let image = self.node.image.load();
        match image.partition(&partition.topic, partition.partition) {
            Some(found) => {
                let missing =
                    Refusal::NotLeader { leader: found.leader, epoch: found.leader_epoch };
                self.node.partitions.send_or(partition, message, missing);
            }
            None => message.refuse(Refusal::UnknownPartition),
        }
    }
}
