//! A mirror fetcher's side of this broker: its share of a mirror, and its writes.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::sync::Arc;

use ottla_log::mirror::{Assignment, LogEnd, MirrorCommand, MirrorWrite};
use ottla_log::partition::{Isolation, PartitionError, ReadRequest};
use ottla_log::storage::LogSlice;
use ottla_metadata::MetadataImage;
use ottla_metadata::mirror::{Mirror, MirrorChange};
use ottla_runtime::{ReplyPort, blocking};
use ottla_wire::base::{Offset, TopicPartition};
use ottla_wire::record::BatchHeader;

use super::MirrorHandles;
use crate::partition::messages::{PruneLog, Read};
use crate::partition::{Partitions, WriteMirrored};

/// The partitions of `mirror` that this broker leads.
pub(super) fn assignments(
    handles: &MirrorHandles,
    image: &MetadataImage,
    mirror: &Mirror,
) -> Vec<Assignment> {
    let mut assignments = Vec::new();
    let topics = image.topics_of_mirror(&mirror.name);
    for topic in topics.filter(|it| it.state.is_copy() && it.adoption.is_none()) {
        let count = image.topic_by_id(topic.id).map_or(0, |it| it.partitions.len());
        let is_paused = image.fetching_mirror(topic.id).is_none();
        let specs = (0..).take(count).filter_map(|index| {
            handles.partitions.spec(&TopicPartition::new(Arc::clone(&topic.name), index))
        });
        let led =
            specs.filter(|it| it.topic_id == topic.id && it.leadership.leader == handles.broker_id);
        assignments.extend(led.map(|spec| Assignment {
            partition: spec.partition.clone(),
            topic_id: topic.id,
            source_topic_id: topic.source_id,
            leader_epoch: spec.leadership.epoch,
            delete_retention_ms: spec.log.compact.then_some(spec.log.delete_retention_ms),
            may_drop_jobs: spec.log.max_expired_bytes.is_some(),
            since_ms: topic.since_ms,
            is_paused,
        }));
    }
    assignments
}

/// The bytes per second that each broker may fetch: the leaders share the throttle equally.
pub(super) fn throttle_share(image: &MetadataImage, mirror: &Mirror) -> Option<NonZeroU64> {
    let throttle = mirror.options.throttle?;
    let topics = image.topics_of_mirror(&mirror.name).filter(|it| it.state.is_copy());
    let partitions =
        topics.filter_map(|it| image.topic_by_id(it.id)).flat_map(|it| it.partitions.iter());
    let leaders: BTreeSet<_> =
        partitions.filter(|it| it.has_leader()).map(|it| it.leader).collect();
    NonZeroU64::new(throttle.div_ceil(leaders.len().max(1) as u64))
}

pub(super) async fn apply(
    handles: &MirrorHandles,
    command: MirrorCommand,
) -> Result<LogEnd, PartitionError> {
    let MirrorCommand { assignment, write, missed, dropped_end, .. } = command;
    let Assignment { partition, topic_id, leader_epoch: epoch, .. } = assignment;
    if let Some(missed) = missed {
        let reason = format!(
            "the source deleted offsets {} to {} of partition {} before they were copied",
            missed.start,
            missed.end.plus(-1),
            partition.partition
        );
        let record = handles.controller.change_mirror(MirrorChange::RecordGap { topic_id, reason });
        Box::pin(record).await.map_err(|_| PartitionError::Busy)?;
    }
    let partitions = &*handles.partitions;
    let is_append = matches!(write, MirrorWrite::Append { .. });
    let (reply, written) = ReplyPort::oneshot();
    partitions.send(&partition, WriteMirrored { topic_id, epoch, write, dropped_end, reply });
    let position = written.await?;
    let last_batch = match is_append || position.start == position.end {
        true => None,
        false => read_header(partitions, &partition, position.end.plus(-1)).await?,
    };
    Ok(LogEnd { offset: position.end, last_batch })
}

/// The header of the batch with `offset`; `None` if that is damaged or compacted away.
async fn read_header(
    partitions: &Partitions,
    partition: &TopicPartition,
    offset: Offset,
) -> Result<Option<BatchHeader>, PartitionError> {
    let request = ReadRequest::at(offset, Isolation::LogEnd);
    let (reply, read) = ReplyPort::oneshot();
    partitions.send(partition, Read { request, max_bytes: 1, allows_follower: false, reply });
    let slice: Option<LogSlice> = match read.await {
        Err(PartitionError::Damaged { .. }) => None,
        read => read?.records,
    };
    let Some(slice) = slice else { return Ok(None) };
    let read = blocking(move || {
        let mut bytes = vec![0; BatchHeader::SIZE.min(slice.length as usize)];
        slice.read_into(&mut bytes).map(|()| BatchHeader::parse_any(&bytes).ok())
    });
    read.await.ok().and_then(Result::ok).ok_or(PartitionError::StorageError)
}

/// Follows the source's log start offset. The machine repeats this, so the result is not needed.
pub(super) fn delete_records(partitions: &Partitions, assignment: &Assignment, before: Offset) {
    let prune = PruneLog {
        epoch: assignment.leader_epoch,
        before,
        if_synced: Offset::NONE,
        timeout_ms: 0,
        reply: ReplyPort::new(drop),
    };
    let missing = PartitionError::UnknownPartition;
    partitions.send_to(assignment.topic_id, &assignment.partition, prune, missing);
}
