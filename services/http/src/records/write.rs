//! Writes records. All of a request are encoded and checked before the first one is sent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::{HttpResponse, web};
use ottla_client::{Error, NewRecord, ProduceError, RecordMetadata};
use ottla_inspect::Reader;
use ottla_inspect::records::{Destination, Encoder, Placed, Placer, RecordInput, TargetSettings};
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedSemaphorePermit;
use utoipa::{IntoParams, ToSchema};

use super::encode::{bounded, encoder_for, invalid};
use super::scan::{unknown_partition, unknown_topic};
use crate::body::RawBody;
use crate::cluster::Ignore;
use crate::{ApiError, ApiResult, Caller, Operation, Resource};

/// The memory of a record that is being written, and of each of its headers, without their data.
const RECORD_BYTES: usize = 300;
const HEADER_BYTES: usize = 64;
/// How long a request may read a topic to find its keys.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) type Outcome = ApiResult<RecordMetadata>;

#[derive(Deserialize, IntoParams)]
pub(super) struct Placement {
    /// `murmur2`, `crc32` or `fnv1a`. By default a key goes where a compacted topic has it already,
    /// and else by `murmur2`.
    partitioner: Option<String>,
}

impl Placement {
    /// The placer of a request that holds no permit for a search. It waits for one if it must read.
    pub(super) async fn placer(&self, caller: &Caller) -> ApiResult<Placer> {
        let searches = Some(Arc::clone(&caller.state.searches.free));
        self.placer_with(caller, Reader { searches, ..reader_for(caller).await? })
    }

    pub(super) fn placer_with(&self, caller: &Caller, reader: Reader) -> ApiResult<Placer> {
        let mut placer = Placer::new(reader, caller.state.keys.clone());
        self.partitioner.as_ref().map_or(Ok(()), |name| placer.use_partitioner(name))?;
        Ok(placer)
    }
}

/// The reader of a request that holds a permit for a search.
pub(crate) async fn reader_for(caller: &Caller) -> ApiResult<Reader> {
    let limits = Some(Arc::clone(&caller.state.decompression));
    Ok(Reader { limits, ..Reader::new(caller.admin().await?) })
}

/// Limits the time of a lookup in a topic. `cure` is what the client can do instead.
pub(super) async fn in_time<T>(lookup: impl Future<Output = T>, cure: &str) -> ApiResult<T> {
    tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.map_err(|_| {
        ApiError::unavailable(format!("the topic was not read in {LOOKUP_TIMEOUT:?}: {cure}"))
    })
}

/// What became of a record.
struct Sent {
    outcome: Outcome,
    /// The further partitions that had its key, and so got it too.
    also: Vec<i32>,
}

#[derive(Deserialize, ToSchema)]
pub(super) struct NewRecords {
    #[serde(deserialize_with = "bounded")]
    records: Vec<RecordInput>,
}

/// The status is 207 if only some of the records were written.
#[derive(Serialize, ToSchema)]
pub(super) struct WrittenRecords {
    written: usize,
    records: Vec<WrittenRecord>,
}

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
enum WrittenRecord {
    Written {
        partition: i32,
        offset: String,
        /// The further partitions that had the key, and so got the record too.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        #[schema(required = false)]
        also: Vec<i32>,
    },
    Failed {
        error: String,
    },
}

pub(super) async fn produce(
    caller: Caller,
    topic: web::Path<String>,
    ignore: web::Query<Ignore>,
    placement: web::Query<Placement>,
    body: RawBody,
) -> ApiResult<HttpResponse> {
    let placer = placement.placer(&caller).await?;
    let mut target = Target::find(&caller, &topic, &ignore, &placer).await?;
    let encode = move || {
        encode_each(body.parse::<NewRecords>()?.records, |input| {
            let record = target.encoder.record(input)?;
            target.admit(record)
        })
    };
    let sent = send_by_key(&caller, caller.compute(encode).await??, placer).await?;
    let written = sent.iter().filter(|it| it.outcome.is_ok()).count();
    if let Some(Err(error)) = sent.first().map(|it| &it.outcome).filter(|_| written == 0) {
        return Err(error.clone());
    }
    let status = if written < sent.len() { StatusCode::MULTI_STATUS } else { StatusCode::OK };
    let records = sent.into_iter().map(|Sent { outcome, also }| match outcome {
        Ok(it) => WrittenRecord::Written {
            partition: it.partition.partition,
            offset: it.offset.0.to_string(),
            also,
        },
        Err(error) => WrittenRecord::Failed { error: error.to_string() },
    });
    Ok(HttpResponse::build(status).json(WrittenRecords { written, records: records.collect() }))
}

/// Encodes all inputs; an error names its record.
pub(crate) fn encode_each<T>(
    inputs: Vec<T>,
    mut encode: impl FnMut(T) -> ApiResult<NewRecord>,
) -> ApiResult<Vec<NewRecord>> {
    let numbered = inputs.into_iter().zip(1..);
    numbered.map(|(it, n)| encode(it).map_err(|error| error.at(format!("record {n}")))).collect()
}

/// Checks the caller's rights, and that the topics and partitions exist. The producer would wait
/// for them.
pub(super) async fn check(caller: &Caller, records: &[NewRecord]) -> ApiResult<()> {
    let mut counts = BTreeMap::new();
    for NewRecord { topic, partition, timestamp, .. } in records {
        if !counts.contains_key(topic) {
            counts.insert(topic, partition_count(caller, topic).await?);
        }
        if let Some(partition) = partition.filter(|it| !(0..counts[topic]).contains(it)) {
            return Err(unknown_partition(topic, partition));
        }
        if timestamp.is_some_and(|it| it < 0) {
            return Err(invalid("a timestamp cannot be negative"));
        }
    }
    Ok(())
}

/// The number of partitions of a topic that the caller may write to.
async fn partition_count(caller: &Caller, topic: &str) -> ApiResult<i32> {
    caller.require(Operation::Write, Resource::topic(topic))?;
    match caller.client().partition_count(topic).await {
        Err(Error::UnknownTopic(_)) => Err(unknown_topic(topic)),
        count => Ok(count?),
    }
}

/// The schemas and the limits of a topic that a route under `/api` writes to.
pub(super) struct Target {
    pub(super) encoder: Encoder,
    pub(super) destination: Destination,
}

impl Target {
    pub(super) async fn find(
        caller: &Caller,
        topic: &str,
        ignore: &Ignore,
        placer: &Placer,
    ) -> ApiResult<Self> {
        let count = partition_count(caller, topic).await?;
        let settings = match caller.may(Operation::DescribeConfigs, Resource::topic(topic)) {
            true => TargetSettings::find(&caller.admin().await?, topic).await,
            false => TargetSettings::default(),
        };
        let mut destination = Destination::new(topic, &settings, &ignore.names());
        destination.partition_count = Some(count);
        let mut encoder = encoder_for(caller, topic)?;
        encoder.review.heed(&ignore.names());
        in_time(encoder.review.find_schemas(placer), "try again").await??;
        Ok(Self { encoder, destination })
    }

    /// Puts a record right for the topic, or refuses it. It may block.
    pub(super) fn admit(&mut self, mut record: NewRecord) -> ApiResult<NewRecord> {
        self.encoder.conform(&mut record, None)?;
        self.destination.check(&record)?;
        Ok(record)
    }
}

/// Reserves memory for `records`. The largest request takes half of the budget.
pub(crate) fn reserve(caller: &Caller, records: &[NewRecord]) -> ApiResult<OwnedSemaphorePermit> {
    let memory = |it: &NewRecord| RECORD_BYTES + it.topic.len() + it.headers.len() * HEADER_BYTES;
    caller
        .state
        .memory
        .take(records.iter().map(memory).sum::<usize>().min(caller.state.memory.most / 2))
}

/// Writes the records in order, with `acks=all`, and returns what became of each.
pub(crate) async fn send(caller: &Caller, records: Vec<NewRecord>) -> ApiResult<Vec<Outcome>> {
    let _reserved = reserve(caller, &records)?;
    check(caller, &records).await?;
    let client = caller.client();
    let (producer, mut deliveries) = (client.producer().await?, Vec::new());
    let topics: Vec<_> = records.iter().map(|record| record.topic.clone()).collect();
    for record in records {
        deliveries.push(match deliveries.last() {
            // Each further record would wait as long again.
            Some(Err(ProduceError::BufferFull)) => Err(ProduceError::BufferFull),
            _ => producer.send(record).await,
        });
    }
    let mut outcomes = Vec::with_capacity(deliveries.len());
    for (delivery, topic) in deliveries.into_iter().zip(topics) {
        outcomes.push(async { delivery?.await }.await.map_err(|error| {
            let reason = producer.rejections().reason_for(&topic, error);
            reason.map_or_else(|| error.into(), invalid)
        }));
    }
    Ok(outcomes)
}

/// Like [`send`], but writes each key where it already lies.
async fn send_by_key(
    caller: &Caller,
    records: Vec<NewRecord>,
    mut placer: Placer,
) -> ApiResult<Vec<Sent>> {
    let reserved = reserve(caller, &records)?;
    let cure = "to find the keys, try again or use `ottla produce`; or else name a partitioner";
    let placed = in_time(placer.place(records), cure).await;
    drop(reserved);
    let Placed { records, repeats } = placed??;
    let mut all = Vec::<Sent>::new();
    for (index, outcome) in send(caller, records).await?.into_iter().enumerate() {
        match (all.last_mut().filter(|_| repeats.contains(&index)), outcome) {
            (Some(first), Ok(repeat)) => first.also.push(repeat.partition.partition),
            (Some(first), failure) => first.outcome = failure,
            (None, outcome) => all.push(Sent { outcome, also: Vec::new() }),
        }
    }
    Ok(all)
}

/// Writes the records by key, and adds them to `written`. Fails unless all were written.
pub(super) async fn send_all(
    caller: &Caller,
    records: Vec<NewRecord>,
    placer: Placer,
    written: &mut usize,
) -> ApiResult<()> {
    let (sent, first) = (send_by_key(caller, records, placer).await?, *written + 1);
    *written += sent.iter().filter(|it| it.outcome.is_ok()).count();
    let mut numbered = sent.into_iter().zip(first..);
    numbered.try_for_each(|(it, n)| it.outcome.map(drop).map_err(|it| it.at(format!("record {n}"))))
}

/// Tells the client what a failed request has changed.
pub(super) fn after(written: usize, error: ApiError) -> ApiError {
    if written == 0 {
        error
    } else {
        error.at(format!("{written} records were written, others not"))
    }
}
