//! Routes a request to this broker's partitions and gathers their replies into one response.

use std::sync::Arc;

use ottla_log::partition::{PartitionError, TopicRef};
use ottla_metadata::acl::Resource;
use ottla_metadata::{BrokerEndpoint, MetadataImage, TopicImage};
use ottla_runtime::{Join, Reply, ReplyPort};
use ottla_wire::base::{BrokerId, LeaderEpoch, TopicId, TopicName, TopicPartition};
use tokio::sync::oneshot;

use super::Request;
use crate::node::Node;

/// A partition that exists in the metadata.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) topic_id: TopicId,
    pub(super) partition: TopicPartition,
    /// The error to return while this broker has no actor for the partition.
    pub(super) missing: PartitionError,
}

/// Looks up the partitions that a client names, after checking its right to their topics.
impl Request {
    pub(super) fn target_by_name(
        &self,
        image: &MetadataImage,
        topic: &str,
        partition: i32,
    ) -> Result<Target, PartitionError> {
        target(self.topic_by_name(image, topic)?, partition)
    }

    pub(super) fn target_by_id(
        &self,
        image: &MetadataImage,
        topic: TopicId,
        partition: i32,
    ) -> Result<Target, PartitionError> {
        target(self.topic_by_id(image, topic)?, partition)
    }

    pub(super) fn topic_by_ref<'a>(
        &self,
        image: &'a MetadataImage,
        topic: &TopicRef,
    ) -> Result<&'a TopicImage, PartitionError> {
        match topic {
            TopicRef::Name(name) => self.topic_by_name(image, name),
            TopicRef::Id(id) => self.topic_by_id(image, *id),
        }
    }

    pub(super) fn topic_by_name<'a>(
        &self,
        image: &'a MetadataImage,
        topic: &str,
    ) -> Result<&'a TopicImage, PartitionError> {
        let found = image.topic(topic);
        let allowed = match found {
            Some(found) => self.authorize_topic(image, found),
            None => self.authorize(Resource::topic(topic)),
        };
        allowed.map_err(|_| PartitionError::NotAuthorized)?;
        Ok(found.ok_or(PartitionError::UnknownPartition)?)
    }

    pub(super) fn topic_by_id<'a>(
        &self,
        image: &'a MetadataImage,
        topic: TopicId,
    ) -> Result<&'a TopicImage, PartitionError> {
        let found = image.topic_by_id(topic).ok_or(PartitionError::UnknownTopicId)?;
        self.authorize_topic(image, found).map_err(|_| PartitionError::NotAuthorized)?;
        Ok(found)
    }
}

/// Finds a partition of a topic given by name, for a sender with a right on the whole cluster.
pub(super) fn by_name(
    image: &MetadataImage,
    topic: &str,
    partition: i32,
) -> Result<Target, PartitionError> {
    target(image.topic(topic).ok_or(PartitionError::UnknownPartition)?, partition)
}

/// Finds a partition of a topic given by name or id, for a follower.
pub(super) fn by_ref(
    image: &MetadataImage,
    topic: &TopicRef,
    partition: i32,
) -> Result<Target, PartitionError> {
    match topic {
        TopicRef::Name(name) => by_name(image, name, partition),
        TopicRef::Id(id) => {
            target(image.topic_by_id(*id).ok_or(PartitionError::UnknownTopicId)?, partition)
        }
    }
}

pub(super) fn target(topic: &TopicImage, partition: i32) -> Result<Target, PartitionError> {
    named_target(topic, &topic.name, partition)
}

/// Returns the lookup of a topic's partitions for Produce and Fetch. Its targets share a copy of
/// the name, because all cores would contend for the reference count of a busy topic's own.
pub(super) fn in_topic(
    topic: Result<&TopicImage, PartitionError>,
) -> impl Fn(i32) -> Result<Target, PartitionError> {
    let named = topic.map(|topic| (topic, TopicName::from(&*topic.name)));
    move |partition| match &named {
        Ok((topic, name)) => named_target(topic, name, partition),
        Err(error) => Err(*error),
    }
}

fn named_target(
    topic: &TopicImage,
    name: &TopicName,
    partition: i32,
) -> Result<Target, PartitionError> {
    let index = usize::try_from(partition).map_err(|_| PartitionError::UnknownPartition)?;
    let found = topic.partitions.get(index).ok_or(PartitionError::UnknownPartition)?;
    Ok(Target {
        topic_id: topic.id,
        partition: TopicPartition { topic: Arc::clone(name), partition },
        missing: PartitionError::NotLeader { leader: found.leader, epoch: found.leader_epoch },
    })
}

/// The partition that a lookup has found.
pub(super) fn name(target: &Result<Target, PartitionError>) -> Option<&TopicPartition> {
    target.as_ref().ok().map(|target| &target.partition)
}

/// Sends a message to the target partition, or rejects it if the lookup failed.
pub(super) fn deliver<M>(node: &Node, target: &Result<Target, PartitionError>, message: M)
where
    M: crate::partition::Refusable + actix::Message + Send + 'static,
    M::Result: Send,
    crate::partition::PartitionActor: actix::Handler<M>,
{
    match target {
        Ok(target) => {
            node.partitions.send_to(target.topic_id, &target.partition, message, target.missing);
        }
        Err(refusal) => message.refuse(*refusal),
    }
}

/// Like [`deliver`], but rejects the message if this broker may be deposed and the partition may
/// not know that yet.
pub(super) fn deliver_to_leader<M>(node: &Node, target: &Result<Target, PartitionError>, message: M)
where
    M: crate::partition::Refusable + actix::Message + Send + 'static,
    M::Result: Send,
    crate::partition::PartitionActor: actix::Handler<M>,
{
    match target.as_ref().ok().and_then(|target| leader_refusal(node, target)) {
        Some(refusal) => message.refuse(refusal),
        None => deliver(node, target, message),
    }
}

/// Why this broker must not act as the leader of `target`. The partitions learn of a published
/// image only after the previous one is applied, and of an expired lease at the next tick, which
/// requests may overtake after a pause.
fn leader_refusal(node: &Node, target: &Target) -> Option<PartitionError> {
    if let PartitionError::NotLeader { leader, .. } = target.missing
        && leader != node.broker_id
    {
        return Some(target.missing);
    }
    let is_expiry_unknown = node.controller.cluster().is_some_and(|it| !it.has_lease())
        && !node.partitions.is_expiry_announced();
    let is_replicated =
        || node.partitions.spec(&target.partition).is_some_and(|it| it.leadership.is_replicated());
    (is_expiry_unknown && is_replicated()).then_some(PartitionError::LEADER_UNKNOWN)
}

/// Returns `count` reply ports and a future that resolves to all their replies, in order.
pub(super) fn gather<T: Reply>(
    count: usize,
) -> (impl Iterator<Item = ReplyPort<T>>, oneshot::Receiver<Vec<T>>) {
    let (sender, receiver) = oneshot::channel();
    let ports = Join::ports(count, move |replies| {
        // Sending fails if the request was dropped meanwhile. That is harmless: its operations took
        // effect regardless.
        drop(sender.send(replies));
    });
    (ports, receiver)
}

/// A leader's endpoint and rack, for clients of the request's listener (KIP-951).
pub(super) fn leader_endpoint<'a>(
    image: &'a MetadataImage,
    request: &Request,
    leader: BrokerId,
) -> Option<(&'a BrokerEndpoint, Option<&'a str>)> {
    let broker = image.broker(leader)?;
    let endpoint = broker.endpoint(&request.session.listener.name)?;
    Some((endpoint, broker.rack.as_deref()))
}

/// The distinct leaders that a response names.
pub(super) fn leaders(
    found: impl Iterator<Item = Option<(BrokerId, LeaderEpoch)>>,
) -> Vec<BrokerId> {
    let mut ids: Vec<_> = found.flatten().map(|(id, _)| id).filter(|id| id.0 >= 0).collect();
    ids.sort_unstable();
    ids.dedup();
    ids
}
