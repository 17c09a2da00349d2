//! Counts the records that only this cluster has, and saves them in a topic of their own.
//!
//! They are the records after the fork, and the earlier ones of transactions that only the source
//! has aborted. Records that were aborted here are left out.

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use ottla_client::admin::{NewTopic, OffsetSpec};
use ottla_client::{ClientError, IsolationLevel, Route};
use ottla_metadata::mirror::{AdoptedPartition, Fork};
use ottla_metadata::{ApiError, TopicImage};
use ottla_runtime::blocking;
use ottla_wire::base::{LeaderEpoch, Offset, TopicPartition};
use ottla_wire::codec::text;
use ottla_wire::record::{
    BatchBuilder, BatchHeader, BatchIter, Compression, MAX_DECOMPRESSED_BYTES, RecordError,
    RecordIter, TimestampType,
};

use super::log::OpenLog;
use crate::control::local::Local;
use crate::refusal;

/// The header with the offset that a saved record had.
const OFFSET_HEADER: &str = "ottla.diverged.offset";
/// The size of one read, and of one saved batch before its compression.
const CHUNK_BYTES: i32 = 1 << 20;
/// The most reads with which the records of a partition are counted.
const COUNTED_CHUNKS: usize = 8;
/// A partition uses this fraction of the free space before it asks again, because other partitions
/// and producers write meanwhile.
const ROOM_DIVISOR: u64 = 16;
const PRODUCE_TIMEOUT_MS: i32 = 4_000;
/// The last version of Produce with topic names.
const PRODUCE_BY_NAME: i16 = 12;

/// The saved records are the last copy, so nothing expires, and every write is fsynced.
const SETTINGS: [(&str, &str); 8] = [
    ("cleanup.policy", "delete"),
    ("flush.messages", "1"),
    ("max.message.bytes", "268435456"),
    ("message.timestamp.after.max.ms", "9223372036854775807"),
    ("message.timestamp.before.max.ms", "9223372036854775807"),
    ("message.timestamp.type", "CreateTime"),
    ("retention.bytes", "-1"),
    ("retention.ms", "-1"),
];

/// Reads the batches that only this cluster has.
struct Tail<'a> {
    log: &'a OpenLog<'a>,
    fork: &'a Fork,
    next: Offset,
}

impl<'a> Tail<'a> {
    fn new(log: &'a OpenLog<'a>, fork: &'a Fork) -> Self {
        let firsts = fork.aborted.iter().map(|it| Offset(it.first_offset));
        Self { log, fork, next: firsts.fold(fork.common_end, Offset::min).max(log.bounds.start) }
    }

    fn remaining(&self) -> i64 {
        (self.log.bounds.end.0 - self.next.0).max(0)
    }

    async fn read(&mut self) -> Result<Vec<(BatchHeader, Bytes)>, ApiError> {
        let data = self.log.fetch(self.next, Some(CHUNK_BYTES)).await?;
        let records = data.records.unwrap_or_default();
        let mut aborted = data.aborted_transactions.unwrap_or_default();
        let mut batches = Vec::new();
        let from = self.next;
        for batch in BatchIter::new(&records).map_while(Result::ok) {
            let header = batch.header;
            let is_in = |producer_id: i64, first_offset: i64| {
                header.is_transactional()
                    && header.producer_id.0 == producer_id
                    && header.last_offset().0 >= first_offset
            };
            let is_only_here = header.last_offset() >= self.fork.common_end
                || self.fork.aborted.iter().any(|it| is_in(it.producer_id, it.first_offset));
            if header.is_control() {
                aborted.retain(|it| !is_in(it.producer_id.0, it.first_offset));
            } else if is_only_here
                && header.records_count != 0
                && !aborted.iter().any(|it| is_in(it.producer_id.0, it.first_offset))
            {
                batches.push((header, records.slice_ref(batch.bytes)));
            }
            self.next = self.next.max(header.next_offset());
        }
        if self.next == from {
            return Err(self.log.error(format!("the batch at offset {from} is damaged")));
        }
        Ok(batches)
    }
}

/// Describes the local side of a partition for the operator.
pub(super) async fn count(log: &OpenLog<'_>, fork: &Fork) -> Result<AdoptedPartition, ApiError> {
    let mut found = AdoptedPartition {
        partition: log.at.partition,
        common_end: fork.common_end.0,
        local_end: log.bounds.end.0,
        ..AdoptedPartition::default()
    };
    let mut tail = Tail::new(log, fork);
    for _ in 0..COUNTED_CHUNKS {
        if tail.remaining() == 0 {
            break;
        }
        for (header, _) in tail.read().await? {
            let first = header.base_offset.max(log.bounds.start).0;
            found.first_only_here.get_or_insert(first);
            found.only_here +=
                i64::from(header.records_count).clamp(1, (header.next_offset().0 - first).max(1));
        }
    }
    found.is_estimate = tail.remaining() > 0;
    found.only_here += tail.remaining();
    Ok(found)
}

/// Builds a batch of records from `from` on, each with its offset in a header. Returns it,
/// unless there are none, with the offset from which to continue.
fn repack(
    batches: &[(BatchHeader, Bytes)],
    mut from: Offset,
) -> Result<Option<(Bytes, Offset)>, RecordError> {
    let mut builder = BatchBuilder::new();
    let mut count = 0;
    for batch in batches.iter().flat_map(|(_, bytes)| BatchIter::new(bytes)) {
        let batch = batch?.exact(MAX_DECOMPRESSED_BYTES)?;
        let header = batch.header;
        if header.last_offset() < from || builder.size_in_bytes() >= CHUNK_BYTES as usize {
            continue;
        }
        for record in RecordIter::copied(&batch, MAX_DECOMPRESSED_BYTES)? {
            let record = record?;
            let offset = header.base_offset.plus(record.offset_delta.into());
            if offset < from {
                continue;
            }
            let timestamp = match header.timestamp_type() {
                TimestampType::CreateTime => {
                    header.base_timestamp.saturating_add(record.timestamp_delta)
                }
                TimestampType::LogAppendTime => header.max_timestamp,
            };
            let origin = offset.to_string();
            let mut headers: Vec<_> =
                record.headers.iter().map(|it| (&*it.key, it.value.as_deref())).collect();
            headers.push((OFFSET_HEADER.as_bytes(), Some(origin.as_bytes())));
            let key = record.key.as_deref();
            builder.push_at(count, timestamp, key, record.value.as_deref(), headers.into_iter());
            count += 1;
            from = offset.plus(1);
        }
    }
    Ok((count > 0)
        .then(|| (builder.build(Offset::ZERO, LeaderEpoch::NONE, Compression::Lz4), from)))
}

impl Local {
    /// Appends the records to the same partition of `saved_as`, after those of an earlier attempt.
    pub(super) async fn save_tail(
        &self,
        topic: &TopicImage,
        log: &OpenLog<'_>,
        fork: &Fork,
        saved_as: &str,
    ) -> Result<(), ApiError> {
        let target = TopicPartition::new(saved_as, log.at.partition);
        let failed = |error: ClientError| refusal(format!("{target} cannot be written: {error}"));
        let mut tail = Tail::new(log, fork);
        if tail.remaining() > 0 && self.host.image().topic(saved_as).is_some() {
            tail.next = tail.next.max(self.saved_end(&target).await.map_err(failed)?);
        }
        let mut allowance = 0;
        while tail.remaining() > 0 {
            let mut from = tail.next;
            let batches = tail.read().await?;
            loop {
                let batches = batches.clone();
                let packed = blocking(move || repack(&batches, from)).await;
                let packed = packed.map_err(|it| log.error(it))?.map_err(|it| log.error(it))?;
                let Some((batch, next)) = packed else { break };
                self.create_like(topic, saved_as).await?;
                let bytes = batch.len() as u64;
                if allowance < bytes {
                    allowance = self.allowance(&target, bytes).await?;
                }
                allowance -= bytes;
                self.append(&target, batch).await.map_err(failed)?;
                from = next;
            }
        }
        Ok(())
    }

    /// How much may be appended to `target` now, which is at least `bytes`. These appends are
    /// ordinary Produce requests, which the brokers would let take the producers' space.
    async fn allowance(&self, target: &TopicPartition, bytes: u64) -> Result<u64, ApiError> {
        match self.host.least_room(target).await {
            Some((broker, room)) if room < bytes => Err(refusal(format!(
                "saving {target} is paused: the rest of the disk of broker {broker} is kept for \
                 producers"
            ))),
            known => Ok(known.map_or(0, |(_, room)| room / ROOM_DIVISOR).max(bytes)),
        }
    }

    /// The former offset after that of the last saved record.
    async fn saved_end(&self, target: &TopicPartition) -> Result<Offset, ClientError> {
        let end = self.admin.offset(target, OffsetSpec::Latest).await?;
        let Some((end @ Offset(1..), _)) = end else { return Ok(Offset::ZERO) };
        let read = self.admin.fetch(target, end.plus(-1), 1, IsolationLevel::ReadUncommitted);
        let last = read.await?.next().and_then(Result::ok);
        let header = last.and_then(|mut it| it.headers.pop()).filter(|it| it.key == OFFSET_HEADER);
        let offset = header.and_then(|it| str::from_utf8(&it.value?).ok()?.parse().ok());
        Ok(offset.map_or(Offset::ZERO, |it| Offset(it).plus(1)))
    }

    async fn create_like(&self, topic: &TopicImage, name: &str) -> Result<(), ApiError> {
        if self.host.image().topic(name).is_some() {
            return Ok(());
        }
        let factor = topic.partitions.iter().map(|it| it.target_replicas().len()).min();
        let new = NewTopic {
            name: name.to_owned(),
            partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
            replication_factor: factor.and_then(|it| i16::try_from(it).ok()).unwrap_or(-1),
            assignments: Vec::new(),
            configs: SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        };
        let failed = |why: String| refusal(format!("{name} cannot be created: {why}"));
        let results = self.admin.create_topics(&[new], false).await;
        match results.map_err(|error| failed(error.to_string()))?.pop() {
            Some((_, Err(why))) if why.error != ResponseError::TopicAlreadyExists => {
                Err(failed(why.to_string()))
            }
            _ => Ok(()),
        }
    }

    async fn append(&self, target: &TopicPartition, batch: Bytes) -> Result<(), ClientError> {
        let data =
            PartitionProduceData::default().with_index(target.partition).with_records(Some(batch));
        let topic = TopicProduceData::default().with_name(text(&target.topic).into());
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(PRODUCE_TIMEOUT_MS)
            .with_topic_data(vec![topic.with_partition_data(vec![data])]);
        let code = |response: &ProduceResponse| {
            let mut partitions = response.responses.iter().flat_map(|it| &it.partition_responses);
            partitions.next().map_or(ResponseError::UnknownServerError.code(), |it| it.error_code)
        };
        let route = Route::Leader(target.clone());
        let call = self.admin.request_with(route, PRODUCE_BY_NAME, move |_| request.clone(), code);
        ClientError::check(code(&call.await?))
    }
}
