//! The positions of a sink task: found for each assignment, and committed as it delivers.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use futures_util::FutureExt;
use ottla_client::consumer::Offsets as Commits;
use ottla_client::{
    Consumer, ConsumerRecord, LeaderEpoch, Offset, Position, ResetPolicy, TopicPartition,
};

use super::checkpoint::{Checkpoint, Mismatch, StoredPosition};
use super::delivery::{Delivered, Delivery};
use super::evidence::Group;
use super::resume::{Evidence, Log, Resume};
use super::{ACKNOWLEDGED, Epochs, Offsets, TopicIds, logs};
use crate::task::Task;
use crate::{Error, Result};

/// The most warnings that a status spells out.
const MAX_WARNINGS: usize = 5;
/// Unless this is set, a sink passes no deleted records by itself.
const OFFSET_RESET: &str = "consumer.override.auto.offset.reset";

#[derive(Default)]
pub(super) struct Positions {
    checkpoints: BTreeMap<TopicPartition, Checkpoint>,
    /// Whether a partition is paused, because it has no leader or its mirror is behind the sink.
    pub(super) is_incomplete: bool,
    /// Whether a partition stays at a gap, because nobody has acknowledged that.
    is_at_gap: bool,
}

impl Positions {
    /// Opens the sink for the assigned partitions, and moves each to where it must resume. Nothing
    /// may be delivered before the returned offsets are committed.
    pub(super) async fn open(
        &mut self,
        task: &Task,
        consumer: &Consumer,
        delivery: &mut Delivery<'_>,
    ) -> Result<Commits> {
        let previous = std::mem::take(self).checkpoints;
        let owned = Vec::from_iter(consumer.assignment());
        if owned.is_empty() {
            return Ok(Commits::new());
        }
        let topics = owned.iter().map(|it| it.topic.to_string()).collect();
        delivery.ids = TopicIds::look_up(&task.client, topics).await?;
        let committed = consumer.committed(&owned).await.map_err(Error::of_client)?;
        let group = Group { ids: &delivery.ids, committed: &committed };
        let keys = BTreeSet::from_iter(owned.iter().flat_map(|it| group.keys(it)));
        let offsets = delivery.sink.open(&Vec::from_iter(keys)).await?;
        let all = group.evidence(&owned, &offsets, delivery.sink.stored_epochs());
        // Before this task fenced it, another may have followed the reset and delivered records.
        if all.iter().any(|it| it.reset().is_some())
            && consumer.committed(&owned).await.map_err(Error::of_client)? != committed
        {
            return Err(Error::retriable("another task has taken over a partition of this one"));
        }
        let admin = task.client.admin().await?;
        let mut logs =
            logs::describe(&admin, &delivery.ids, &owned).await.map_err(Error::of_client)?;
        let configured = task.consumer_config()?.fetching.reset;
        for (partition, mut evidence) in owned.iter().zip(all) {
            let topic_id = delivery.ids.id(&partition.topic).to_string();
            let mut found = None;
            if let Some(log) = logs.get_mut(partition) {
                let added = logs::add_epoch_ends(&admin, partition, &evidence, log).await;
                added.map_err(Error::of_client)?;
                if let Some(offset) = evidence.follow_reset(log) {
                    tracing::info!(%partition, offset, "following a reset of the sink's group");
                    store(delivery, partition, offset).await?;
                }
                // All records of a topic that was created again are newer than the sink.
                let is_recreated = evidence.forget_deleted_topic(log)
                    || previous.get(partition).is_some_and(|it| it.topic_id != topic_id);
                let policy = match configured {
                    ResetPolicy::Latest if is_recreated => ResetPolicy::Earliest,
                    other => other,
                };
                found = Start { task, consumer, partition, log, policy }.find(evidence).await?;
            }
            seek(consumer, partition, found.as_ref()).map_err(Error::retriable)?;
            match found {
                Some(mut checkpoint) => {
                    checkpoint.topic_id = topic_id;
                    checkpoint.cluster_id.clone_from(&delivery.ids.cluster_id);
                    self.is_at_gap |= logs.get(partition).is_some_and(|it| {
                        it.gap_end(checkpoint.offset, checkpoint.accepted_end).is_some()
                    });
                    rewind_target(delivery, partition, &mut checkpoint).await?;
                    self.checkpoints.insert(partition.clone(), checkpoint);
                }
                None => self.is_incomplete = true,
            }
        }
        let mut commits = self.commits();
        commits.retain(|partition, commit| committed.get(partition) != Some(commit));
        Ok(commits)
    }

    /// Whether `records` come after what was delivered. If not, the log or the assignment is new.
    pub(super) fn precede(&self, records: &[ConsumerRecord]) -> bool {
        let mut runs = records.chunk_by(|a, b| a.partition == b.partition && a.topic == b.topic);
        runs.all(|run| {
            let checkpoint = self.checkpoints.get(&run[0].topic_partition());
            checkpoint.is_some_and(|it| it.offset <= run[0].offset.0)
        })
    }

    /// Notes a delivery, and returns what to commit.
    pub(super) fn advance(&mut self, delivered: Delivered) -> Commits {
        let mut commits = Commits::new();
        for (partition, stored) in delivered {
            let Some(checkpoint) = self.checkpoints.get_mut(&partition) else { continue };
            checkpoint.offset = stored.offset;
            checkpoint.committed = stored.offset;
            checkpoint.epoch = checkpoint.epoch.max(stored.epoch.unwrap_or(-1));
            checkpoint.stored = Some(stored);
            commits.insert(partition, checkpoint.to_commit());
        }
        commits
    }

    /// Moves past the transaction markers that `consumer` has read, which would otherwise show as
    /// lag, and as a gap once they have expired. All records that it has returned must be
    /// delivered. Returns what to commit.
    pub(super) fn pass_markers(&mut self, consumer: &Consumer) -> Commits {
        let mut commits = Commits::new();
        for (partition, checkpoint) in &mut self.checkpoints {
            if let Some(Ok(position)) = consumer.position(partition).now_or_never()
                && position.0 > checkpoint.committed
            {
                checkpoint.committed = position.0;
                commits.insert(partition.clone(), checkpoint.to_commit());
            }
        }
        commits
    }

    /// What an idle task commits again from time to time.
    pub(super) fn refresh(&self, consumer: &Consumer) -> Commits {
        let owned = consumer.assignment();
        let mut commits = self.commits();
        commits.retain(|partition, _| owned.contains(partition));
        commits
    }

    /// What a task commits when it ends.
    pub(super) fn settled(&self, consumer: &Consumer) -> Commits {
        let settle = |it: &Checkpoint| Checkpoint { is_settled: true, ..it.clone() }.to_commit();
        let assignment = consumer.assignment();
        let owned = self.checkpoints.iter().filter(|it| assignment.contains(it.0));
        owned.map(|(partition, it)| (partition.clone(), settle(it))).collect()
    }

    fn commits(&self) -> Commits {
        self.checkpoints.iter().map(|(partition, it)| (partition.clone(), it.to_commit())).collect()
    }

    /// The warnings of all partitions, and how to end them.
    ///
    /// # Errors
    /// The same text, if the task must not go on before they are acknowledged.
    pub(super) fn check(&self, connector: &str) -> Result<Option<String>> {
        let all = self.checkpoints.iter().flat_map(|(partition, checkpoint)| {
            checkpoint.warnings.iter().map(move |warning| (partition, warning))
        });
        let Some(latest) = all.clone().map(|(_, it)| it.time_ms).max() else { return Ok(None) };
        let shown = all.clone().take(MAX_WARNINGS);
        let mut parts =
            Vec::from_iter(shown.map(|(partition, it)| it.mismatch.describe(partition)));
        if let more @ 1.. = all.count() - parts.len() {
            parts.push(format!("the worker's log has {more} more"));
        }
        let found = parts.join("; ");
        let command = format!("`ottla connect set {connector} {ACKNOWLEDGED}={latest}`");
        if self.is_at_gap {
            return Err(Error::fatal(format!("{found}. To go on without them, run {command}")));
        }
        Ok(Some(format!("{found}. Check the target, then end this warning with {command}")))
    }
}

/// Moves a partition to its checkpoint, or pauses it if it has none yet.
fn seek(
    consumer: &Consumer,
    partition: &TopicPartition,
    checkpoint: Option<&Checkpoint>,
) -> Result<(), ottla_client::ConsumerError> {
    let Some(&Checkpoint { offset, epoch, accepted_end, .. }) = checkpoint else {
        consumer.pause(slice::from_ref(partition))?;
        // Without any position, each poll could report that there is none.
        return consumer.seek(partition, Offset::ZERO);
    };
    let position = Position { offset: Offset(offset), epoch: LeaderEpoch(epoch) };
    consumer.accept_dropped_jobs(partition, Offset(accepted_end));
    consumer.seek_position(partition, position)?;
    consumer.resume(slice::from_ref(partition))
}

/// Replaces a stored offset without an epoch, which would look valid once the log has reached it.
/// One with an epoch stays until the next record, in case the former cluster takes over again.
async fn rewind_target(
    delivery: &mut Delivery<'_>,
    partition: &TopicPartition,
    checkpoint: &mut Checkpoint,
) -> Result<()> {
    if let Some(StoredPosition { offset, epoch: None }) = &mut checkpoint.stored
        && *offset > checkpoint.offset
    {
        *offset = checkpoint.offset;
        store(delivery, partition, *offset).await?;
    }
    Ok(())
}

/// Moves the offset that the target has stored.
async fn store(delivery: &mut Delivery<'_>, partition: &TopicPartition, offset: i64) -> Result<()> {
    let key = delivery.ids.key(&partition.topic, partition.partition);
    delivery.sink.set_epochs(Epochs::new());
    delivery.sink.put(&[], &Offsets::from([(key, offset)])).await
}

/// The search for the first offset of one partition.
struct Start<'a> {
    task: &'a Task,
    consumer: &'a Consumer,
    partition: &'a TopicPartition,
    log: &'a Log,
    policy: ResetPolicy,
}

impl Start<'_> {
    /// Returns `None` if the partition must wait, and a checkpoint before a gap if it must stay
    /// there.
    async fn find(&self, evidence: Evidence) -> Result<Option<Checkpoint>> {
        let Self { task, partition, log, .. } = *self;
        let mut mismatches = Vec::new();
        // Unless the sink has yet to read them, the jobs that were dropped so far are no gap.
        let mut accepted_end = log.dropped_end;
        let mut offset = match evidence.resume(log) {
            Resume::At(offset, mismatch) => {
                if mismatch.is_some() || !evidence.has_passed(log.dropped_end) {
                    accepted_end = evidence.accepted_end;
                }
                mismatches.extend(mismatch);
                offset
            }
            Resume::New => self.reset("has no offset").await?,
            Resume::Lost => {
                let offset = self.reset("does not have the sink's position").await?;
                mismatches.push(Mismatch::Unverified(offset));
                offset
            }
            Resume::AheadOfMirror => {
                tracing::info!(%partition, "waiting for the mirror to reach the sink's position");
                return Ok(None);
            }
            Resume::Superseded => {
                return Err(Error::fatal(format!(
                    "a restored or promoted copy of this cluster has written {partition} to the \
                     target. To go on from this cluster instead, stop the connector in both, and \
                     run `ottla rewind --sink {} --shift 0`",
                    task.config.name()
                )));
            }
            Resume::UncertainReset(offset) => {
                return Err(Error::fatal(format!(
                    "the sink's group was reset to offset {offset} of {partition}, but the log \
                     lacks that offset, or a restore or a failover may have brought back an old \
                     reset. Stop the connector, and choose with `ottla rewind --sink {}`: --shift \
                     0 keeps the target's position",
                    task.config.name()
                )));
            }
        };
        let acknowledged = task.config.int(ACKNOWLEDGED);
        if let Some(end) = log.gap_end(offset, accepted_end) {
            let known = evidence.checkpoint.as_ref().and_then(|it| it.gap_time(offset..end));
            if task.config.get(OFFSET_RESET).is_some() {
                let next = self.reset(&format!("no longer has offset {offset}")).await?;
                mismatches.push(Mismatch::Gap(offset, next.max(end)));
                (offset, accepted_end) = (offset.max(next), log.dropped_end);
            } else if known.is_some_and(|time_ms| time_ms <= acknowledged) {
                (offset, accepted_end) = (offset.max(log.start), log.dropped_end);
            } else if known.is_none() {
                // A restart keeps the time, and so the command that the status has given.
                mismatches.push(Mismatch::Gap(offset, end));
            }
        }
        if evidence.may_repeat(log, offset) || evidence.may_skip(log, offset) {
            mismatches.push(Mismatch::Unverified(offset));
        }
        let mut checkpoint = evidence.checkpoint.unwrap_or_default();
        if checkpoint.offset != offset || !(offset..=log.end).contains(&checkpoint.committed) {
            checkpoint.committed = offset;
        }
        checkpoint.offset = offset;
        checkpoint.accepted_end = accepted_end;
        checkpoint.epoch = log.epoch;
        checkpoint.stored = evidence.stored;
        checkpoint.is_settled = log.is_mirrored;
        checkpoint.warnings.retain(|it| it.time_ms > acknowledged);
        // No acknowledgement covers a later mismatch, whatever the clocks say.
        let time_ms = ottla_runtime::now().wall_ms.max(acknowledged.saturating_add(1));
        for mismatch in mismatches {
            tracing::warn!(offset, "{}", mismatch.describe(partition));
            checkpoint.warn(mismatch, time_ms);
        }
        Ok(Some(checkpoint))
    }

    /// Applies `auto.offset.reset`.
    async fn reset(&self, reason: &str) -> Result<i64> {
        let Self { consumer, partition, log, .. } = *self;
        match self.policy {
            ResetPolicy::Earliest => return Ok(log.start),
            ResetPolicy::Latest => {}
            ResetPolicy::ByDuration(age_ms) => {
                let since = ottla_runtime::now().wall_ms.saturating_sub_unsigned(age_ms);
                let found = consumer.offsets_for_times(&[(partition.clone(), since)].into()).await;
                if let Some(found) = found.map_err(Error::of_client)?.get(partition) {
                    return Ok(found.offset.0);
                }
            }
            ResetPolicy::None => {
                return Err(Error::fatal(format!(
                    "{partition} {reason}: set the sink's offsets, or set {OFFSET_RESET}=earliest"
                )));
            }
        }
        let ends = consumer.end_offsets(slice::from_ref(partition)).await;
        Ok(ends.map_err(Error::of_client)?.get(partition).map_or(log.end, |end| end.0))
    }
}
