//! Encodes a follower's Fetch requests and decodes their responses.
//!
//! Every replicated batch passes here twice. The generated codec would build a map of tagged fields
//! for each structure, and take several times as long.

use bytes::Bytes;
use ottla_wire::base::fields::{FieldError, Reader, Writer};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicId};
use ottla_wire::dropped_jobs;

use super::{FollowerPosition, LogCommand, PartitionId};
use crate::partition::Expired;

/// The tagged field of a request that has the follower's id and broker epoch, and its size.
const REPLICA_STATE_TAG: u32 = 1;
const REPLICA_STATE_BYTES: u32 = 13;
const DIVERGING_EPOCH_TAG: u16 = 0;

/// A Fetch request.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ReplicaFetch {
    /// How long the broker may delay its response.
    pub max_wait_ms: u32,
    /// The follower and its broker epoch; `None` to read like a consumer.
    pub(super) replica: Option<(BrokerId, i64)>,
    pub(super) max_bytes: u32,
    pub(super) partition_max_bytes: u32,
    pub(super) session_id: i32,
    pub(super) session_epoch: i32,
    pub(super) partitions: Vec<ListedPartition>,
    pub(super) forgotten: Vec<PartitionId>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ListedPartition {
    pub(super) id: PartitionId,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) position: FollowerPosition,
}

impl ReplicaFetch {
    /// The version of requests and responses: the first with the follower's broker epoch.
    pub const VERSION: i16 = 15;

    /// Encodes the body.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let signed = |value: u32| i32::try_from(value).unwrap_or(i32::MAX);
        let mut out = Writer::with_capacity(64 + 52 * self.partitions.len());
        out.i32(signed(self.max_wait_ms));
        // min_bytes
        out.i32(1);
        out.i32(signed(self.max_bytes));
        // isolation_level
        out.i8(0);
        out.i32(self.session_id);
        out.i32(self.session_epoch);
        let topics = self.partitions.chunk_by(|one, next| one.id.topic_id == next.id.topic_id);
        out.length(topics.clone().count());
        for partitions in topics {
            out.uuid(partitions.first().expect("a chunk is not empty").id.topic_id);
            out.list(partitions, |out, ListedPartition { id, leader_epoch, position }| {
                out.i32(id.index);
                out.i32(leader_epoch.0);
                out.i64(position.end.0);
                out.i32(position.last_epoch.0);
                out.i64(position.start.0);
                out.i32(signed(self.partition_max_bytes));
                out.no_tagged();
            });
            out.no_tagged();
        }
        out.list(&self.forgotten, |out, id| {
            out.uuid(id.topic_id);
            out.list(&[id.index], |out, index| out.i32(*index));
            out.no_tagged();
        });
        // rack_id
        out.string("");
        out.varint(self.replica.is_some().into());
        if let Some((broker, epoch)) = self.replica {
            out.varint(REPLICA_STATE_TAG);
            out.varint(REPLICA_STATE_BYTES);
            out.i32(broker.0);
            out.i64(epoch);
            out.no_tagged();
        }
        out.into_bytes()
    }
}

/// The response to a [`ReplicaFetch`].
#[derive(Debug)]
pub struct Fetched {
    /// The error of the whole request.
    pub error_code: i16,
    /// The leader's time, if this response carries it.
    pub wall_ms: Option<i64>,
    pub(super) session_id: i32,
    pub(super) partitions: Vec<FetchedPartition>,
}

#[derive(Debug)]
pub(super) struct FetchedPartition {
    pub(super) id: PartitionId,
    pub(super) error_code: i16,
    pub(super) high_watermark: Offset,
    pub(super) log_start: Offset,
    pub(super) records: Bytes,
    pub(super) diverging: Option<(LeaderEpoch, Offset)>,
    pub(super) expired: Option<Expired>,
    pub(super) late_writes_start: Option<Offset>,
    pub(super) dropped_end: Offset,
}

impl Fetched {
    /// The tagged field of a response that carries the leader's time.
    pub const CLOCK_TAG: u16 = 1_002;

    /// Decodes a body without copying its records.
    ///
    /// # Errors
    /// The body is malformed.
    pub fn decode(body: &Bytes) -> Result<Self, FieldError> {
        let mut reader: Reader<'_> = Reader::new(body);
        let _throttle_time_ms = reader.i32()?;
        let error_code = reader.i16()?;
        let session_id = reader.i32()?;
        let mut partitions = Vec::new();
        for _ in 0..reader.count()? {
            let topic_id = reader.uuid()?;
            for _ in 0..reader.count()? {
                partitions.push(decode_partition(body, &mut reader, topic_id)?);
            }
            reader.no_tagged()?;
        }
        let mut wall_ms = None;
        reader.tagged(|tag, field| {
            if tag == u32::from(Self::CLOCK_TAG) {
                wall_ms = Some(field.i64()?);
            }
            Ok(())
        })?;
        Ok(Self { error_code, wall_ms, session_id, partitions })
    }

    /// The size of all records.
    #[must_use]
    pub fn record_bytes(&self) -> usize {
        self.partitions.iter().map(|partition| partition.records.len()).sum()
    }
}

fn decode_partition(
    body: &Bytes,
    reader: &mut Reader<'_>,
    topic_id: TopicId,
) -> Result<FetchedPartition, FieldError> {
    let id = PartitionId { topic_id, index: reader.i32()? };
    let error_code = reader.i16()?;
    let high_watermark = Offset(reader.i64()?);
    let _last_stable_offset = reader.i64()?;
    let log_start = Offset(reader.i64()?);
    for _ in 0..reader.count()? {
        let _aborted_transaction = reader.take(16)?;
        reader.no_tagged()?;
    }
    let _preferred_read_replica = reader.i32()?;
    let length = reader.count()?;
    let mut partition = FetchedPartition {
        id,
        error_code,
        high_watermark,
        log_start,
        records: body.slice_ref(reader.take(length)?),
        diverging: None,
        expired: None,
        late_writes_start: None,
        dropped_end: Offset::ZERO,
    };
    reader.tagged(|tag, field| {
        match u16::try_from(tag) {
            Ok(DIVERGING_EPOCH_TAG) => {
                let epoch = LeaderEpoch(field.i32()?);
                let end = Offset(field.i64()?);
                partition.diverging = (end >= Offset::ZERO).then_some((epoch, end));
            }
            Ok(Expired::TAG) => partition.expired = Expired::decode(field.rest()),
            Ok(LogCommand::LATE_WRITES_TAG) => {
                partition.late_writes_start = Some(Offset(field.i64()?));
            }
            Ok(dropped_jobs::TAG) => partition.dropped_end = Offset(field.i64()?),
            _ => {}
        }
        Ok(())
    })?;
    Ok(partition)
}
