//! Gathers what a sink's group and its target say about its partitions. A task that starts and a
//! request for the sink's offsets judge the same evidence, so what is shown is what decides.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::consumer::{OffsetAndMetadata, Offsets as Commits, split_accepted_end};
use ottla_client::{Offset, TopicPartition};

use super::checkpoint::{Checkpoint, StoredPosition};
use super::resume::{EPOCH_JUMP, Evidence};
use super::topic_ids::stored_key;
use super::{Epochs, Offsets, StoredOffsets, TopicIds, existing_topics, logs};
use crate::task::Task;
use crate::{Error, Result};

/// The commits of a sink's group, beside the topics as they are now.
pub(super) struct Group<'a> {
    pub(super) ids: &'a TopicIds,
    pub(super) committed: &'a Commits,
}

impl Group<'_> {
    fn is_of_same_topic(&self, partition: &TopicPartition, checkpoint: &Checkpoint) -> bool {
        checkpoint.topic_id == self.ids.id(&partition.topic).to_string()
    }

    fn has_jumped_since(&self, partition: &TopicPartition, checkpoint: &Checkpoint) -> bool {
        self.ids.leader_epoch(partition) > Some(checkpoint.epoch.saturating_add(EPOCH_JUMP))
    }

    /// The checkpoint of any topic id, unless a tool has only kept it in a reset.
    fn any_checkpoint(&self, partition: &TopicPartition) -> Option<Checkpoint> {
        let found = Checkpoint::read(self.committed.get(partition)?)?;
        let is_reset = found.is_moved
            && found.cluster_id == self.ids.cluster_id
            && self.is_of_same_topic(partition, &found)
            && !self.has_jumped_since(partition, &found);
        (!is_reset).then_some(found)
    }

    /// A recovered or mirrored topic continues the log of another id, after a jump in its epochs.
    fn checkpoint(&self, partition: &TopicPartition) -> Option<Checkpoint> {
        self.any_checkpoint(partition).filter(|it| {
            self.is_of_same_topic(partition, it) || self.has_jumped_since(partition, it)
        })
    }

    /// The keys under which the target may have the offset of a partition, the present one first.
    pub(super) fn keys(&self, partition: &TopicPartition) -> Vec<(String, i32)> {
        let TopicPartition { topic, partition: index } = partition;
        let former = self.checkpoint(partition).map(|it| stored_key(topic, &it.topic_id, *index));
        [self.ids.key(topic, *index)].into_iter().chain(former).collect()
    }

    /// The evidence for each of `partitions`, given what the target has stored.
    pub(super) fn evidence(
        &self,
        partitions: &[TopicPartition],
        offsets: &Offsets,
        epochs: Option<&Epochs>,
    ) -> Vec<Evidence> {
        let stored = |key| {
            let epoch = epochs.and_then(|all| all.get(&key)).copied().filter(|epoch| *epoch >= 0);
            let offset = offsets.get(&key).copied().filter(|offset| *offset >= 0)?;
            Some(StoredPosition { offset, epoch })
        };
        let known = partitions_of(offsets);
        let all = partitions.iter().map(|partition| {
            let (commit, any) = (self.committed.get(partition), self.any_checkpoint(partition));
            let checkpoint = self.checkpoint(partition);
            Evidence {
                committed: commit.map(|it| it.offset.0),
                accepted_end: commit.map_or(0, |it| split_accepted_end(&it.metadata).0.0),
                is_of_other_topic: any.is_some() && checkpoint.is_none(),
                is_of_this_cluster: any.is_some_and(|it| it.cluster_id == self.ids.cluster_id),
                checkpoint,
                stored: self.keys(partition).into_iter().find_map(stored),
                knows_name: known.contains(partition),
                stores_offsets: epochs.is_some() || !offsets.is_empty(),
            }
        });
        all.collect()
    }
}

/// The partitions for which the target has an offset, under any topic id.
fn partitions_of(offsets: &Offsets) -> BTreeSet<TopicPartition> {
    let partition =
        |(key, index): &(String, i32)| Some(TopicPartition::new(key.split_once('@')?.0, *index));
    offsets.keys().filter_map(partition).collect()
}

/// Where the sink would resume if it started now. Changes nothing.
pub(crate) async fn current_offsets(
    task: &Task,
    stored: &StoredOffsets,
) -> Result<BTreeMap<TopicPartition, Offset>> {
    let admin = task.client.admin().await?;
    let committed = admin.committed_offsets(&task.group()).await.map_err(Error::of_client)?;
    let committed = Commits::from_iter(committed.into_iter().map(|(partition, it)| {
        (partition, OffsetAndMetadata { metadata: it.metadata, ..OffsetAndMetadata::at(it.offset) })
    }));
    let mut current = BTreeMap::from_iter(committed.iter().map(|(at, it)| (at.clone(), it.offset)));
    if stored.offsets.is_empty() {
        return Ok(current);
    }
    let topics = existing_topics(task).await?;
    let mut partitions = Vec::from_iter(partitions_of(&stored.offsets));
    partitions.retain(|it| topics.contains(&*it.topic));
    let ids = TopicIds::look_up(&task.client, topics).await?;
    let group = Group { ids: &ids, committed: &committed };
    let all = group.evidence(&partitions, &stored.offsets, Some(&stored.epochs));
    let mut logs = logs::describe(&admin, &ids, &partitions).await.map_err(Error::of_client)?;
    for (partition, mut evidence) in partitions.into_iter().zip(all) {
        let Some(stored) = evidence.stored else { continue };
        let position = match logs.get_mut(&partition) {
            Some(log) => {
                let added = logs::add_epoch_ends(&admin, &partition, &evidence, log).await;
                added.map_err(Error::of_client)?;
                evidence.forget_deleted_topic(log);
                evidence.follow_reset(log);
                evidence.position(log)
            }
            None => evidence.reset().or(Some(stored.offset)),
        };
        current.remove(&partition);
        current.extend(position.map(|offset| (partition, Offset(offset))));
    }
    Ok(current)
}
