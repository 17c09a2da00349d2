//! Reads a partition from an offset, without a consumer.

use std::fmt::Display;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use ottla_client::admin::OffsetSpec;
use ottla_client::{Admin, ClientError, ConsumerRecord, IsolationLevel};
use ottla_wire::base::{Offset, TopicPartition};

use crate::Error;

const MAX_RECORDS: usize = 10_000;
/// How often a read may return nothing, as a throttled one does.
const EMPTY_READS: u32 = 30;

/// The result of a read.
pub(crate) struct Read {
    pub(crate) records: Vec<ConsumerRecord>,
    pub(crate) next: Offset,
}

/// Reads at least one offset. Returns `None` if the log does not have `from`.
pub(crate) async fn read(
    admin: &Admin,
    at: &TopicPartition,
    from: Offset,
    bytes: i32,
    isolation: IsolationLevel,
) -> Result<Option<Read>, Error> {
    let message = |why: &dyn Display| format!("cannot read offset {from} of {at}: {why}");
    for _ in 0..EMPTY_READS {
        let mut fetched = match admin.fetch(at, from, bytes, isolation).await {
            Err(ClientError::Refused(ResponseError::OffsetOutOfRange)) => return Ok(None),
            fetched => fetched.map_err(|error| Error::reworded(&error, message(&error)))?,
        };
        let records: Result<_, _> = fetched.by_ref().take(MAX_RECORDS).collect();
        let records = records.map_err(|error| Error::Unavailable(message(&error)))?;
        if fetched.next_offset() > from {
            return Ok(Some(Read { records, next: fetched.next_offset() }));
        }
        if admin.offset(at, OffsetSpec::Latest).await?.is_some_and(|(end, _)| end <= from) {
            return Ok(None);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Err(Error::Unavailable(message(&"the leader returns no records")))
}
