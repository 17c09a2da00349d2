//! Truncates this broker's replicas of a topic that a mirror adopts.

use futures_util::future::join_all;
use ottla_log::follower::{FollowerAction, LogCommand};
use ottla_metadata::MetadataImage;
use ottla_metadata::mirror::TruncatedReplica;
use ottla_runtime::ReplyPort;
use ottla_wire::base::{Offset, TopicPartition};

use crate::partition::{Partitions, Replicate};

/// Returns the replicas that have done it. Each acts only in the leader epoch that `image` has.
pub(crate) async fn truncate_adopted(
    partitions: &Partitions,
    image: &MetadataImage,
    name: &str,
) -> Vec<TruncatedReplica> {
    let Some(topic) = image.topic(name) else { return Vec::new() };
    let forks = image.truncating_adoption(topic.id).into_iter().flat_map(|it| &it.forks);
    let truncations =
        forks.zip(&topic.partitions).zip(0..).map(|((fork, state), index)| async move {
            let partition = TopicPartition::new(topic.name.clone(), index);
            let action = FollowerAction::Rewind(Box::new(fork.clone()));
            let command = LogCommand {
                partition: partition.clone(),
                topic_id: topic.id,
                epoch: state.leader_epoch,
                action,
                committed: Offset::NONE,
                leader_start: Offset::NONE,
                expired: None,
                late_writes_start: None,
                dropped_end: Offset::ZERO,
            };
            let (reply, applied) = ReplyPort::oneshot();
            partitions.send(&partition, Replicate { command, reply });
            let position = applied.await.ok()?;
            Some(TruncatedReplica {
                partition: index,
                leader_epoch: state.leader_epoch.0,
                is_compacted: position.end > fork.restart_at.unwrap_or(fork.common_end),
            })
        });
    join_all(truncations).await.into_iter().flatten().collect()
}
