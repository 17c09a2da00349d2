//! Appends a saved log to a partition that this broker leads, as a mirror fetcher would.

use bytes::Bytes;
use futures_util::StreamExt;
use ottla_bucket::recovery::{batches_from, marker_batches, padding};
use ottla_log::follower::FollowerPosition;
use ottla_log::mirror::MirrorWrite;
use ottla_log::partition::PartitionError;
use ottla_runtime::ReplyPort;
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::dropped_jobs::end_of_gaps;
use ottla_wire::record::{BatchIter, Marker};

use super::RecoveryError;
use super::job::Job;
use super::progress::Task;
use super::source::Source;
use crate::partition::WriteMirrored;
use crate::partition::messages::DescribeProducers;

/// How often a write waits for the ISR, for a second each time. A failure would discard the
/// extents that have been read ahead.
const COMMIT_ATTEMPTS: usize = 30;

impl Job {
    /// Succeeds once the ISR has the whole log, with no transaction open.
    pub(super) async fn recover_records(
        &self,
        source: &Source,
        task: Task,
    ) -> Result<(), RecoveryError> {
        let log =
            source.log(&task.topic_partition(&self.topic)).ok_or(RecoveryError::OtherPoint)?;
        let mut position = self.write(task, MirrorWrite::Locate).await?;
        if position.end < log.start {
            position = self.write(task, MirrorWrite::StartAt(log.start)).await?;
        }
        let missing = log.extents_from(position.end);
        let missing_bytes: u64 = missing.iter().map(|it| u64::from(it.batches.length)).sum();
        let mut copied = log.bytes() - missing_bytes;
        self.update(|progress| _ = progress.copied_bytes.insert(task.partition, copied));
        let mut reads = source.read(missing);
        while let Some(batches) = reads.next().await.transpose()? {
            position = self.append(task, position, batches_from(&batches, position.end)).await?;
            copied += batches.len() as u64;
            self.update(|progress| {
                progress.copied_bytes.insert(task.partition, copied);
                progress.problem = None;
            });
        }
        if position.end < log.end {
            position = self.append(task, position, padding(log.end, position.last_epoch)).await?;
        }
        self.end_transactions(source, task, position).await
    }

    /// Ends the open transactions as a start after a crash at the restore point would.
    async fn end_transactions(
        &self,
        source: &Source,
        task: Task,
        position: FollowerPosition,
    ) -> Result<(), RecoveryError> {
        let (reply, producers) = ReplyPort::oneshot();
        let describe = DescribeProducers { leader_only: true, reply };
        self.host.partitions.send(&task.topic_partition(&self.topic), describe);
        let mut open = producers.await?;
        open.retain(|producer| producer.current_txn_start != Offset::NONE);
        if open.is_empty() {
            return Ok(());
        }
        let committing = source.committing_producers().await?;
        let markers = open.iter().map(|producer| Marker {
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            coordinator_epoch: producer.coordinator_epoch.max(0),
            commit: committing.contains(&producer.producer_id),
        });
        let batches =
            marker_batches(markers.collect(), position.end, position.last_epoch, source.time_ms);
        self.append(task, position, batches).await.map(drop)
    }

    /// Appends all of `records` at `position`. The log itself stops silently at a damaged batch.
    async fn append(
        &self,
        task: Task,
        position: FollowerPosition,
        records: Bytes,
    ) -> Result<FollowerPosition, RecoveryError> {
        let end = match BatchIter::new(&records).last() {
            None => return Ok(position),
            Some(Ok(last)) => last.header.next_offset(),
            Some(Err(_)) => return Err(RecoveryError::Batch(position.end)),
        };
        let reached = self.write(task, MirrorWrite::Append { from: position.end, records }).await?;
        if reached.end == end { Ok(reached) } else { Err(RecoveryError::Batch(reached.end)) }
    }

    async fn write(
        &self,
        task: Task,
        mut next: MirrorWrite,
    ) -> Result<FollowerPosition, PartitionError> {
        let partition = task.topic_partition(&self.topic);
        let epoch = LeaderEpoch(task.leader_epoch);
        let is_compacted = self.host.partitions.spec(&partition).is_some_and(|it| it.log.compact);
        for _ in 0..COMMIT_ATTEMPTS {
            let write = std::mem::replace(&mut next, MirrorWrite::Locate);
            let dropped_end = match &write {
                MirrorWrite::Append { from, records } if !is_compacted => {
                    let headers = BatchIter::new(records).map_while(Result::ok).map(|it| it.header);
                    end_of_gaps(*from..*from, headers)
                }
                _ => Offset::ZERO,
            };
            let (reply, written) = ReplyPort::oneshot();
            let message =
                WriteMirrored { topic_id: self.topic.id, epoch, write, dropped_end, reply };
            self.host.partitions.send(&partition, message);
            match written.await {
                Err(PartitionError::TimedOut) => {}
                result => return result,
            }
        }
        Err(PartitionError::TimedOut)
    }
}
