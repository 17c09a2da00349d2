//! Reads records and offsets from a partition, with the messages that Fetch and ListOffsets use.
//! If another broker leads the partition, those requests are sent to it instead.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_broker::partition::messages::{DeleteRecords, ListOffset, Unwatch, Watch};
use ottla_broker::partition::{FetchWait, FetchWatcher};
use ottla_broker::storage::replies::ReadOutcome;
use ottla_client::machine::fetcher::AbortedTransactions;
use ottla_log::partition::{Isolation, ReadRequest};
use ottla_log::storage::FoundOffset;
use ottla_metadata::acl::{Operation, Resource};
use ottla_runtime::ReplyPort;
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{BatchIter, MAX_DECOMPRESSED_BYTES, RecordIter, TimestampType};
use tokio::time::Instant;

use super::append::stopped_or;
use super::routing::{Fetched, Router, Target, deadline_after};
use super::{EngineError, Partition, Record};

/// A consumer's `max.partition.fetch.bytes`.
const MAX_BYTES: u32 = 1 << 20;

/// Options for a read.
///
/// ```
/// # use ottla::{Batch, Engine, Offset, ReadOptions};
/// # use std::time::Duration;
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// let log = engine.topic("log").partition(0);
/// log.append(["a", "b"].into_iter().collect()).await?;
/// // waits up to five seconds for a kilobyte, which is not there yet
/// let options = ReadOptions { min_bytes: 1_000, ..ReadOptions::wait(Duration::from_secs(5)) };
/// let waiting = actix::spawn(log.read_with(Offset(0), options));
/// log.append(Batch::value([0_u8; 1_000])).await?;
/// assert_eq!(waiting.await??.next_offset, Offset(3));
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadOptions {
    /// The maximum bytes to read from the log, counting compressed batches at their stored size.
    /// The first batch is returned whole even if it is larger. The broker's `fetch.max.bytes` also
    /// applies. A read of data that is not in memory may return less while others append.
    pub max_bytes: u32,
    /// How long to wait if fewer than `min_bytes` are available.
    pub wait: Duration,
    /// The number of bytes that satisfies the read without waiting. Reads from an older segment
    /// never wait.
    pub min_bytes: u32,
}

impl Default for ReadOptions {
    /// 1 MiB at most, and no waiting.
    fn default() -> Self {
        Self { max_bytes: MAX_BYTES, wait: Duration::ZERO, min_bytes: 1 }
    }
}

impl ReadOptions {
    /// Waits up to `wait` for a first record.
    #[must_use]
    pub fn wait(wait: Duration) -> Self {
        Self { wait, ..Self::default() }
    }
}

/// The result of reading a partition.
///
/// ```
/// # use ottla::{Engine, Offset, Read};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// let log = engine.topic("log").partition(0);
/// log.append(["a", "b"].into_iter().collect()).await?;
/// let read: Read = log.read(Offset(1)).await?;
/// assert_eq!(read.records[0].value.as_deref(), Some(&b"b"[..]));
/// assert_eq!((read.next_offset, read.high_watermark), (Offset(2), Offset(2)));
/// // reading at the end of the log returns no records, not an error
/// assert!(log.read(read.next_offset).await?.records.is_empty());
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Read {
    /// The records, in offset order.
    pub records: Vec<Record>,
    /// The offset for the next read. It can advance without records, because transaction markers,
    /// aborted transactions and compaction leave gaps.
    pub next_offset: Offset,
    /// The high watermark: all records below it are committed, and later ones cannot be read yet.
    pub high_watermark: Offset,
    /// The log start offset.
    pub log_start: Offset,
}

/// A record found by timestamp.
///
/// ```
/// # use ottla::{Batch, Engine, Offset, TimedOffset};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// let log = engine.topic("log").partition(0);
/// let mut batch = Batch::new();
/// batch.push_at(1_000, None, Some(b"a"), &[]).push_at(2_000, None, Some(b"b"), &[]);
/// log.append(batch).await?;
/// let found: Option<TimedOffset> = log.at_or_after(1_500).await?;
/// assert_eq!(found, Some(TimedOffset { offset: Offset(1), timestamp: 2_000 }));
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedOffset {
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp.
    pub timestamp: i64,
}

/// Kafka's special timestamps (`ListOffsetsRequest`).
pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;

impl Partition {
    /// Reads up to 1 MiB of records starting at `offset`, without waiting. Returns no records at
    /// the end of the log.
    ///
    /// # Errors
    /// Fails if the offset is out of range, the partition does not exist or cannot be read now, or
    /// the engine has been stopped.
    pub fn read(
        &self,
        offset: Offset,
    ) -> impl Future<Output = Result<Read, EngineError>> + Send + use<> {
        self.read_with(offset, ReadOptions::default())
    }

    /// Reads records starting at `offset`, with the given options. A read that finds only
    /// transaction markers or aborted records ends its wait early, with a new `next_offset`.
    ///
    /// ```
    /// # use ottla::{Batch, Engine, Offset, ReadOptions};
    /// # use std::time::Duration;
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # actix::System::new().block_on(async {
    /// # let engine = Engine::ephemeral().without_listener().start().await?;
    /// # let log = engine.topic("log").partition(0);
    /// # log.append(Batch::value("started")).await?;
    /// let options = ReadOptions::wait(Duration::from_secs(5));
    /// let waiting = actix::spawn(log.read_with(Offset(1), options));
    /// log.append(Batch::value("ready")).await?;
    /// let read = waiting.await??;
    /// assert_eq!(read.records[0].value.as_deref(), Some(&b"ready"[..]));
    /// assert_eq!(read.next_offset, Offset(2));
    /// # engine.stop().await;
    /// # Ok(())
    /// # })
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails like [`Self::read`].
    pub fn read_with(
        &self,
        offset: Offset,
        options: ReadOptions,
    ) -> impl Future<Output = Result<Read, EngineError>> + Send + use<> {
        let partition = self.clone();
        async move {
            let (mut from, mut options) = (offset, options);
            // Callers take a read without records for the end, so it continues over batches that
            // hold none for them. It does not wait again: they may be waiting to reach that end.
            loop {
                let read = partition.read_once(from, options).await?;
                if !read.records.is_empty() || read.next_offset <= from {
                    return Ok(read);
                }
                (from, options.wait) = (read.next_offset, Duration::ZERO);
            }
        }
    }

    async fn read_once(&self, from: Offset, options: ReadOptions) -> Result<Read, EngineError> {
        self.check(Operation::Read)?;
        let Some(router) = self.topic.shared().router() else {
            return self.read_local(from, options).await;
        };
        // An attempt at a new leader waits only for the rest of the time.
        let wait_until = deadline_after(options.wait);
        let local = || {
            let wait = wait_until.saturating_duration_since(Instant::now());
            self.read_local(from, ReadOptions { wait, ..options })
        };
        let committed = self.topic.reads_committed();
        let remote = |target| read_remote(router, target, from, options, committed, wait_until);
        // Boxed, so that the future stays small for an engine outside a cluster.
        Box::pin(self.at_leader(router, options.wait, local, remote)).await
    }

    fn check(&self, operation: Operation) -> Result<(), EngineError> {
        self.topic.shared().check(operation, Resource::topic(self.topic.name()))
    }

    fn isolation(&self) -> Isolation {
        Isolation::from_wire(self.topic.reads_committed().into())
    }

    /// Returns the log start offset.
    ///
    /// # Errors
    /// Fails if the partition does not exist or cannot be read now, or the engine has been stopped.
    pub async fn earliest(&self) -> Result<Offset, EngineError> {
        self.list(EARLIEST).await.map(|found| found.map_or(Offset::ZERO, |found| found.offset))
    }

    /// Looks up the [dropped end](ottla_wire::dropped_jobs), after a read or lookup has succeeded.
    pub(super) async fn dropped_end(&self) -> Result<Offset, EngineError> {
        let shared = self.topic.shared();
        let local =
            || async { Ok(shared.node()?.partitions.dropped_end(&self.topic.at(self.index))) };
        let Some(router) = shared.router() else { return local().await };
        let remote = |target| router.dropped_end(target);
        Box::pin(self.at_leader(router, Duration::ZERO, local, remote)).await
    }

    /// Returns the offset up to which this handle can read: the high watermark or, if it reads only
    /// committed transactions, the last stable offset.
    ///
    /// # Errors
    /// Fails like [`Self::earliest`].
    pub async fn latest(&self) -> Result<Offset, EngineError> {
        self.list(LATEST).await.map(|found| found.map_or(Offset::ZERO, |found| found.offset))
    }

    /// Finds the first record at or after `timestamp`, in milliseconds since 1970.
    ///
    /// # Errors
    /// Fails like [`Self::earliest`].
    pub async fn at_or_after(&self, timestamp: i64) -> Result<Option<TimedOffset>, EngineError> {
        let found = self.list(timestamp.max(0)).await?;
        Ok(found.map(|found| TimedOffset { offset: found.offset, timestamp: found.timestamp }))
    }

    /// Deletes all records before `offset`; pass [`latest`](Self::latest) to delete all. Returns
    /// the new log start offset.
    ///
    /// ```
    /// # use ottla::{Batch, Engine, Offset};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # actix::System::new().block_on(async {
    /// # let engine = Engine::ephemeral().without_listener().start().await?;
    /// let log = engine.topic("log").partition(0);
    /// log.append(["started", "ready", "stopped"].into_iter().collect()).await?;
    /// assert_eq!(log.delete_records_before(Offset(2)).await?, Offset(2));
    /// assert_eq!(log.earliest().await?, Offset(2));
    /// # engine.stop().await;
    /// # Ok(())
    /// # })
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the offset is beyond the end of the log or the topic is internal, and otherwise
    /// like [`Self::earliest`].
    pub async fn delete_records_before(&self, offset: Offset) -> Result<Offset, EngineError> {
        self.check(Operation::Delete)?;
        let local = || self.delete_local(offset);
        let begin = match self.topic.shared().router() {
            None => local().await?,
            Some(router) => {
                let remote = |target| router.delete_records(target, offset);
                self.at_leader(router, Duration::ZERO, local, remote).await?
            }
        };
        let begins = [(self.topic.name(), self.index, begin.0)];
        self.topic.shared().requester().deleted_records(begins.into_iter());
        Ok(begin)
    }

    /// Runs `local` or `remote` at the partition's leader. `wait` is how long they may take beyond
    /// the topic handle's timeout.
    async fn at_leader<T, L, R>(
        &self,
        router: &Router,
        wait: Duration,
        local: impl Fn() -> L,
        remote: impl Fn(Target) -> R,
    ) -> Result<T, EngineError>
    where
        L: Future<Output = Result<T, EngineError>>,
        R: Future<Output = Result<T, EngineError>>,
    {
        self.topic.shared().node()?;
        let timeout = self.topic.leader_timeout().saturating_add(wait);
        let result = router.at_leader(&self.topic.at(self.index), timeout, local, remote).await;
        result.map_err(|error| stopped_or(&self.topic, error))
    }

    async fn delete_local(&self, before: Offset) -> Result<Offset, EngineError> {
        let (reply, response) = ReplyPort::oneshot();
        let (_, timeout_ms) = self.topic.acks_and_timeout();
        self.deliver(DeleteRecords { before, timeout_ms, reply })?;
        response.await.map_err(|rejected| stopped_or(&self.topic, rejected.into()))
    }

    async fn list(&self, timestamp: i64) -> Result<Option<FoundOffset>, EngineError> {
        self.check(Operation::Describe)?;
        let local = || self.list_local(timestamp);
        let Some(router) = self.topic.shared().router() else { return local().await };
        let remote = |target| router.list_offset(target, timestamp, self.topic.isolation);
        self.at_leader(router, Duration::ZERO, local, remote).await
    }

    async fn list_local(&self, timestamp: i64) -> Result<Option<FoundOffset>, EngineError> {
        let (reply, response) = ReplyPort::oneshot();
        let isolation = self.isolation();
        let current_leader_epoch = LeaderEpoch::NONE;
        let message =
            ListOffset { timestamp, isolation, current_leader_epoch, inspects: false, reply };
        self.deliver(message)?;
        response.await.map_err(|rejected| stopped_or(&self.topic, rejected.into()))
    }

    async fn read_local(&self, from: Offset, options: ReadOptions) -> Result<Read, EngineError> {
        let outcome = self.fetch(from, options).await?;
        let mut records = Bytes::new();
        if let Some(slice) = &outcome.records {
            let at = self.topic.at(self.index);
            self.topic.shared().node()?.partitions.note_sent(&at, slice.length, false);
            records = slice.read_to_vec()?.into();
        }
        let aborted = outcome.aborted.iter().map(|it| (it.first_offset, it.producer_id));
        let aborted = AbortedTransactions::new(aborted.collect());
        let ReadOutcome { high_watermark, last_stable_offset: last_stable, log_start, .. } =
            outcome;
        decode(from, Fetched { records, high_watermark, last_stable, log_start, aborted })
    }

    async fn fetch(&self, from: Offset, options: ReadOptions) -> Result<ReadOutcome, EngineError> {
        let outcome = self.fetch_once(from, options).await?;
        let missing = outcome.missing_bytes(options.min_bytes.into(), options.max_bytes);
        if missing == 0 || outcome.more || options.wait.is_zero() {
            return Ok(outcome);
        }
        let wait_ms = u64::try_from(options.wait.as_millis()).unwrap_or(u64::MAX);
        let clock = self.topic.shared().clock();
        let deadline_ms = clock.monotonic_ms().saturating_add(wait_ms);
        let (wait, woken) = FetchWait::new(missing);
        let watcher = FetchWatcher {
            wait: Arc::clone(&wait),
            index: 0,
            deadline_ms,
            isolation: self.isolation(),
        };
        self.deliver(Watch { seen: outcome.limit, watcher })?;
        let watching = WatchGuard(self, wait);
        // Whether woken or timed out, read what is available now.
        _ = clock.timeout(options.wait, woken).await;
        drop(watching);
        self.fetch_once(from, options).await
    }

    async fn fetch_once(
        &self,
        fetch_offset: Offset,
        options: ReadOptions,
    ) -> Result<ReadOutcome, EngineError> {
        let (reply, response) = ReplyPort::oneshot();
        let request = ReadRequest::at(fetch_offset, self.isolation());
        let max = self.topic.shared().node()?.settings.fetch_max_bytes;
        let max_bytes = options.max_bytes.min(u32::try_from(max).unwrap_or(0));
        let message = ottla_broker::partition::messages::Read {
            request,
            max_bytes,
            allows_follower: false,
            reply,
        };
        self.deliver(message)?;
        response.await.map_err(|rejected| stopped_or(&self.topic, rejected.into()))
    }

    fn deliver<M>(&self, message: M) -> Result<(), EngineError>
    where
        M: ottla_broker::partition::Refusable + actix::Message + Send + 'static,
        M::Result: Send,
        ottla_broker::partition::PartitionActor: actix::Handler<M>,
    {
        self.topic.shared().node()?;
        self.topic.shared().deliver(&self.topic.at(self.index), message);
        Ok(())
    }
}

/// A guard that removes a read's watcher from its partition, however the read ends.
struct WatchGuard<'a>(&'a Partition, Arc<FetchWait>);

impl Drop for WatchGuard<'_> {
    fn drop(&mut self) {
        if self.1.close().ended_by.is_none() {
            // A stopped engine has no watchers to remove.
            _ = self.0.deliver(Unwatch(Arc::clone(&self.1)));
        }
    }
}

/// Reads from another broker. Requests are shared with other reads and return at the first record,
/// so `min_bytes` is reached by fetching again behind the records so far.
async fn read_remote(
    router: &Router,
    target: Target,
    from: Offset,
    options: ReadOptions,
    is_committed_only: bool,
    wait_until: Instant,
) -> Result<Read, EngineError> {
    let wait_until = if options.min_bytes == 0 { Instant::now() } else { wait_until };
    let size = |fetched: &Fetched| u32::try_from(fetched.records.len()).unwrap_or(u32::MAX);
    let first =
        router.fetch(&target, from, options.max_bytes, is_committed_only, wait_until).await?;
    let mut bytes = size(&first);
    let mut read = decode(from, first)?;
    while bytes < options.min_bytes.min(options.max_bytes) && Instant::now() < wait_until {
        let room = options.max_bytes - bytes;
        let fetched =
            router.fetch(&target, read.next_offset, room, is_committed_only, wait_until).await?;
        if !(1..=room).contains(&size(&fetched)) {
            break;
        }
        bytes += size(&fetched);
        let mut more = decode(read.next_offset, fetched)?;
        read.records.append(&mut more.records);
        read = Read { records: read.records, ..more };
    }
    Ok(read)
}

/// Decodes the records from offset `from` on. Batches are read whole, so earlier records are
/// skipped.
fn decode(from: Offset, fetched: Fetched) -> Result<Read, EngineError> {
    let Fetched { records: bytes, high_watermark, log_start, mut aborted, .. } = fetched;
    let mut read = Read { records: Vec::new(), next_offset: from, high_watermark, log_start };
    for batch in BatchIter::new(&bytes) {
        let batch = batch?;
        let header = &batch.header;
        read.next_offset = read.next_offset.max(header.next_offset());
        if aborted.is_aborted(&batch) || header.is_control() {
            continue;
        }
        let appended = header.timestamp_type() == TimestampType::LogAppendTime;
        for record in RecordIter::of_batch(&bytes, &batch, MAX_DECOMPRESSED_BYTES)? {
            let record = record?;
            let offset = header.base_offset.plus(i64::from(record.offset_delta));
            if offset < from {
                continue;
            }
            let created = header.base_timestamp.wrapping_add(record.timestamp_delta);
            read.records.push(Record {
                offset,
                timestamp: if appended { header.max_timestamp } else { created },
                key: record.key,
                value: record.value,
                headers: record.headers,
            });
        }
    }
    Ok(read)
}
