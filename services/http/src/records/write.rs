//! Writes records. All of a request are encoded and checked before the first one is sent.

use std::collections::BTreeMap;

use actix_web::http::StatusCode;
use actix_web::{HttpResponse, web};
use ottla_client::{Error, NewRecord, ProduceError, RecordMetadata};
use ottla_inspect::records::{RETENTION, RecordInput, TargetSettings};
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedSemaphorePermit;
use utoipa::ToSchema;

use super::encode::{bounded, encoder_for, invalid};
use super::scan::{unknown_partition, unknown_topic};
use crate::body::RawBody;
use crate::cluster::Ignore;
use crate::{ApiError, ApiResult, Caller, Operation, Resource};

/// The memory of a record that is being written, and of each of its headers, without their data.
const RECORD_BYTES: usize = 300;
const HEADER_BYTES: usize = 64;

pub(crate) type Outcome = ApiResult<RecordMetadata>;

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
    Written { partition: i32, offset: String },
    Failed { error: String },
}

pub(super) async fn produce(
    caller: Caller,
    topic: web::Path<String>,
    ignore: web::Query<Ignore>,
    body: RawBody,
) -> ApiResult<HttpResponse> {
    let mut encoder = encoder_for(&caller, &topic)?;
    let encode = move || {
        encode_each(body.parse::<NewRecords>()?.records, |input| Ok(encoder.record(input)?))
    };
    let records = caller.compute(encode).await??;
    check_retention(&caller, &topic, &records, &ignore).await?;
    let outcomes = send(&caller, records).await?;
    let written = outcomes.iter().flatten().count();
    if let Some(Err(error)) = outcomes.first().filter(|_| written == 0) {
        return Err(error.clone());
    }
    let status = if written < outcomes.len() { StatusCode::MULTI_STATUS } else { StatusCode::OK };
    let records = outcomes.into_iter().map(|outcome| match outcome {
        Ok(it) => WrittenRecord::Written {
            partition: it.partition.partition,
            offset: it.offset.0.to_string(),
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
            caller.require(Operation::Write, Resource::topic(topic))?;
            match caller.client().partition_count(topic).await {
                Err(Error::UnknownTopic(_)) => return Err(unknown_topic(topic)),
                count => counts.insert(topic, count?),
            };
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

/// Fails if retention would delete one of the `records` of `topic` at once.
pub(super) async fn check_retention(
    caller: &Caller,
    topic: &str,
    records: &[NewRecord],
    ignore: &Ignore,
) -> ApiResult<()> {
    if ignore.names().contains(&RETENTION) || records.iter().all(|it| it.timestamp.is_none()) {
        return Ok(());
    }
    // A missing topic is the graver mistake.
    check(caller, records).await?;
    let settings = match caller.may(Operation::DescribeConfigs, Resource::topic(topic)) {
        true => TargetSettings::find(&caller.admin().await?, topic).await,
        false => TargetSettings::default(),
    };
    let Some(retention) = settings.retention(topic) else { return Ok(()) };
    records.iter().zip(1..).try_for_each(|(record, n)| {
        retention.check(record).map_err(|error| ApiError::from(error).at(format!("record {n}")))
    })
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

/// Writes the records and adds them to `written`. Fails unless all were written.
pub(super) async fn send_all(
    caller: &Caller,
    records: Vec<NewRecord>,
    written: &mut usize,
) -> ApiResult<()> {
    let outcomes = send(caller, records).await?;
    *written += outcomes.iter().flatten().count();
    outcomes.into_iter().try_for_each(|outcome| outcome.map(drop))
}

/// Tells the client what a failed request has changed.
pub(super) fn after(written: usize, error: ApiError) -> ApiError {
    if written == 0 {
        error
    } else {
        error.at(format!("{written} records were written, others not"))
    }
}
