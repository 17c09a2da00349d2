//! Reads a partition from an offset, without a consumer.

use std::fmt::Display;
use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use kafka_protocol::error::ResponseError;
use ottla_client::admin::OffsetSpec;
use ottla_client::machine::fetcher::{DecompressionLimits, FetchedRecords, size_of_record};
use ottla_client::{Admin, ClientError, ConsumerRecord, IsolationLevel};
use ottla_wire::base::{Offset, TopicPartition};
use ottla_wire::record::MAX_DECOMPRESSED_BYTES;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::Error;
use crate::hidden::is_denial;

const MAX_RECORDS: usize = 10_000;
/// How often a read may return nothing, as a throttled one does.
const EMPTY_READS: u32 = 30;
/// A search usually ends in its first batch, so its reads begin small and grow.
const SEARCH_BYTES: Range<i32> = 4 << 10..1 << 20;
const CONCURRENT_SEARCHES: usize = 16;
/// Precedes every timestamp, also that of a record without one.
pub(crate) const ANY_TIME: i64 = i64::MIN;

/// Searches may run in a server. They open any batch that a broker does, but large ones in turn.
static SEARCH_LIMITS: LazyLock<Arc<DecompressionLimits>> = LazyLock::new(|| {
    Arc::new(DecompressionLimits {
        reader_bytes: 4 << 20,
        record_bytes: MAX_DECOMPRESSED_BYTES,
        batch_bytes: MAX_DECOMPRESSED_BYTES,
        turn: ().into(),
    })
});

/// The result of a read.
pub(crate) struct Read {
    pub(crate) records: Vec<ConsumerRecord>,
    pub(crate) next: Offset,
}

/// Reads with the rights of a client, and within the limits of the server that it runs in.
#[derive(Clone)]
pub struct Reader {
    /// The client.
    pub admin: Admin,
    /// `None` in a command.
    pub limits: Option<Arc<DecompressionLimits>>,
    /// The server's permits for searches; `None` if the caller holds one or needs none.
    pub searches: Option<Arc<Semaphore>>,
}

impl Reader {
    /// A reader without limits.
    #[must_use]
    pub fn new(admin: Admin) -> Self {
        Self { admin, limits: None, searches: None }
    }

    /// Waits until a search may begin.
    pub(crate) async fn permit(&self) -> Option<SemaphorePermit<'_>> {
        self.searches.as_ref()?.acquire().await.ok()
    }

    /// Reads at least one offset. Returns `None` if the log does not have `from`.
    pub(crate) async fn read(
        &self,
        at: &TopicPartition,
        from: Offset,
        bytes: i32,
        isolation: IsolationLevel,
    ) -> Result<Option<Read>, Error> {
        read_since(self, at, from, bytes, isolation, ANY_TIME).await
    }

    async fn unpack(&self, mut fetched: FetchedRecords) -> Result<Read, String> {
        let Some(limits) = &self.limits else { return first_records(fetched, usize::MAX) };
        let max_bytes = limits.reader_bytes;
        fetched.limit_decompression(Arc::clone(limits));
        // A large batch waits for its turn, which the server's thread must not.
        let read = ottla_runtime::blocking(move || first_records(fetched, max_bytes)).await;
        read.map_err(|error| error.to_string())?
    }
}

fn first_records(mut fetched: FetchedRecords, max_bytes: usize) -> Result<Read, String> {
    let (mut records, mut bytes) = (Vec::new(), 0);
    while records.len() < MAX_RECORDS
        && bytes < max_bytes
        && let Some(record) = fetched.next()
    {
        let record = record.map_err(|error| error.to_string())?;
        bytes += size_of_record(&record);
        records.push(record);
    }
    Ok(Read { records, next: fetched.next_offset() })
}

/// The first offset in the ascending `ranges` that has a record at or after the time `since`, and
/// so is no marker. Where the caller cannot read, it is the first one that is not ruled out.
pub(crate) async fn first_record(
    admin: &Admin,
    at: &TopicPartition,
    ranges: &[Range<i64>],
    since: i64,
    isolation: IsolationLevel,
) -> Result<Option<i64>, Error> {
    let is_wanted = |record: &&ConsumerRecord| {
        let index = ranges.partition_point(|it| it.end <= record.offset.0);
        record.timestamp >= since && ranges.get(index).is_some_and(|it| it.start <= record.offset.0)
    };
    let mut stable_end = i64::MAX;
    if isolation == IsolationLevel::ReadCommitted && !ranges.is_empty() {
        let wanted = [(at.clone(), OffsetSpec::Latest)].into();
        let found = admin.offsets_with(&wanted, isolation).await?.remove(at);
        stable_end = found.transpose()?.flatten().map_or(0, |it| it.offset.0);
    }
    let reader = Reader { limits: Some(Arc::clone(&SEARCH_LIMITS)), ..Reader::new(admin.clone()) };
    let (mut from, mut bytes) = (0, SEARCH_BYTES.start);
    for range in ranges {
        from = from.max(range.start);
        while from < range.end {
            if from >= stable_end {
                return Ok(Some(from));
            }
            let read = match read_since(&reader, at, Offset(from), bytes, isolation, since).await {
                Err(Error::Refused(it)) if is_denial(&ClientError::Refused(it.error)) => None,
                read => read?,
            };
            let Some(Read { records, next }) = read else { return Ok(Some(from)) };
            if let Some(record) = records.iter().find(is_wanted) {
                return Ok(Some(record.offset.0));
            }
            (from, bytes) = (next.0, (bytes * 4).min(SEARCH_BYTES.end));
        }
    }
    Ok(None)
}

/// Runs the searches of several partitions, and returns their results in order.
pub(crate) fn search_all<T>(
    searches: Vec<impl Future<Output = Result<T, Error>>>,
) -> impl Future<Output = Result<Vec<T>, Error>> {
    stream::iter(searches).buffered(CONCURRENT_SEARCHES).try_collect()
}

/// Like [`Reader::read`], without the batches whose headers have only timestamps before `since`.
async fn read_since(
    reader: &Reader,
    at: &TopicPartition,
    from: Offset,
    bytes: i32,
    isolation: IsolationLevel,
    since: i64,
) -> Result<Option<Read>, Error> {
    let admin = &reader.admin;
    let message = |why: &dyn Display| format!("cannot read offset {from} of {at}: {why}");
    for _ in 0..EMPTY_READS {
        let mut fetched = match admin.fetch(at, from, bytes, isolation).await {
            Err(ClientError::Refused(ResponseError::OffsetOutOfRange)) => return Ok(None),
            fetched => fetched.map_err(|error| Error::reworded(&error, message(&error)))?,
        };
        fetched.skip_batches_before(since);
        let read = reader.unpack(fetched).await.map_err(|it| Error::Unavailable(message(&it)))?;
        if read.next > from {
            return Ok(Some(read));
        }
        if admin.offset(at, OffsetSpec::Latest).await?.is_some_and(|(end, _)| end <= from) {
            return Ok(None);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Err(Error::Unavailable(message(&"the leader returns no records")))
}
