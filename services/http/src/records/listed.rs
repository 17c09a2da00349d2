//! Records that a request names by their partitions and offsets.

use ottla_client::ConsumerRecord;
use ottla_client::machine::fetcher::{detach, size_of_record};
use ottla_inspect::records::Period;

use super::scan::{Source, unreadable};
use crate::{ApiError, ApiResult, Caller};

const MAX_LISTED: usize = 1000;

pub(super) struct Address {
    pub(super) partition: i32,
    pub(super) offset: i64,
}

/// Reads all the records, in their order in the list.
pub(super) async fn read_listed(
    caller: &Caller,
    topic: &str,
    listed: &[Address],
) -> ApiResult<Vec<ConsumerRecord>> {
    let (_permit, mut records, mut bytes) = (caller.state.searches.take(1)?, Vec::new(), 0);
    for Address { partition, offset } in listed {
        if listed.len() > MAX_LISTED || bytes > caller.options().max_body_bytes {
            return Err(ApiError::new(413, "too many records are listed: select them by a query"));
        }
        let record = read_one(caller, topic, *partition, *offset).await?;
        bytes += size_of_record(&record);
        records.push(record);
    }
    Ok(records)
}

/// Reads the record at an offset, also if its transaction is open or aborted.
pub(super) async fn read_one(
    caller: &Caller,
    topic: &str,
    partition: i32,
    offset: i64,
) -> ApiResult<ConsumerRecord> {
    let source = Source::open(caller, topic, &[partition], Some("read_uncommitted")).await?;
    source.require_online()?;
    let missing = ApiError::not_found(format!("partition {partition} has no record at {offset}"));
    let ranges = source.ranges(caller, Period::default()).await?;
    if !ranges.values().any(|it| it.contains(&offset)) {
        return Err(missing);
    }
    let mut fetched = source.fetch(partition, offset, 0).await?;
    match caller.compute(move || (fetched.next(), fetched.next_offset())).await? {
        (Some(Ok(record)), _) if record.offset.0 == offset => Ok(detach(record)),
        (Some(Err(error)), _) => Err(unreadable(error)),
        (None, next) if next.0 == offset => Err(ApiError::new(429, "a quota is exceeded")),
        _ => Err(missing),
    }
}
