//! Deletes the oldest records of a topic, and finds out what a timeout has left of them.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use ottla_client::admin::OffsetSpec;
use ottla_client::{Admin, ClientError};
use ottla_wire::base::{Offset, TopicPartition};

use crate::lag::offsets;
use crate::uncommitted::UncommittedTails;
use crate::{Error, counted};

/// Deletes the records of `topic` below `before`. As in DeleteRecords, -1 stands for the high
/// watermark.
///
/// # Errors
/// A partition was not trimmed, or a replica that may be elected has not confirmed its trim.
pub async fn delete_records(
    admin: &Admin,
    topic: &str,
    before: &BTreeMap<TopicPartition, Offset>,
) -> Result<(), Error> {
    let mut late = Vec::new();
    for (at, result) in admin.delete_records_of(before).await? {
        match result {
            Ok(_) => {}
            Err(ClientError::TimedOut | ClientError::Refused(ResponseError::RequestTimedOut)) => {
                late.push(at);
            }
            Err(error @ ClientError::Refused(ResponseError::PolicyViolation)) => {
                return Err(Error::reworded(&error, policy_refusal(topic)));
            }
            Err(error) => return Err(Error::reworded(&error, format!("{at}: {error}"))),
        }
    }
    if late.is_empty() {
        return Ok(());
    }
    // A timeout does not tell whether the leader has acted.
    let starts = offsets(admin, late.iter(), OffsetSpec::Earliest).await?;
    // A leader with an uncommitted tail may report no latest offset, however long it is asked.
    let tails = UncommittedTails::find(admin, topic).await;
    let known = |at: &TopicPartition| {
        before.get(at).copied().filter(|it| it.0 >= 0).or(tails.high_watermark(at.partition))
    };
    let unknown = late.iter().filter(|at| known(at).is_none());
    let ends = offsets(admin, unknown, OffsetSpec::Latest).await?;
    let is_trimmed = |at: &TopicPartition| {
        let wanted = known(at).or(ends.get(at).copied());
        starts.get(at).zip(wanted).is_some_and(|(start, wanted)| *start >= wanted)
    };
    if let Some(at) = late.iter().find(|at| !is_trimmed(at)) {
        return Err(Error::Unavailable(format!("{at} was not trimmed: the request timed out")));
    }
    Err(Error::Unavailable(format!(
        "{topic} was trimmed on its leaders, which frees their space, but the trim is unconfirmed \
         in up to {}. A replica that may be elected is down or does not fetch; `ottla doctor` \
         names it. It applies the trim when it follows again. If it becomes the leader first, the \
         records return",
        counted(late.len(), "partition")
    )))
}

/// Why a topic whose records are only compacted cannot be trimmed.
#[must_use]
pub fn policy_refusal(topic: &str) -> String {
    format!(
        "{topic} was not trimmed: its cleanup.policy does not include delete. A compacted topic \
         keeps the last record of each key, until a null value deletes it"
    )
}
