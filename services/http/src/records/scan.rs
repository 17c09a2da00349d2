//! A search through a topic: it merges the lanes of the partitions by timestamp, and can stop at
//! any point with a cursor. It ends at the offsets that the partitions had when it began.

use std::collections::{BTreeMap, BinaryHeap};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use ottla_client::admin::{OffsetSpec, TopicDescription};
pub(crate) use ottla_client::machine::fetcher::size_of_record;
use ottla_client::machine::fetcher::{DecompressionLimits, FetchedRecords};
use ottla_client::{Admin, ClientError, ConsumerRecord, IsolationLevel, Offset, TopicPartition};
use ottla_inspect::records::{EarlyStop, Filter, LatestOffsets, Period};
use ottla_wire::record::RecordError;
use serde::Deserialize;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};
use utoipa::{IntoParams, ToSchema};

use super::cursor::Cursor;
use super::lane::{Lane, Window};
use crate::state::Limit;
use crate::{ApiError, ApiResult, Caller};

/// The memory for the matches that wait in all lanes, and for one page.
const MATCH_BYTES: usize = 16 << 20;
const PAGE_BYTES: usize = 8 << 20;
/// A page is held as records, as text and base64, and in the growing buffer of its response.
pub(super) const PAGE_COPIES: usize = 8;
const FETCH_BYTES: RangeInclusive<u64> = 16 << 10..=1 << 20;
const SLOW_WINDOW: Duration = Duration::from_millis(200);
/// The longest timeout of a request, and the longest time for one window.
const MAX_TIME: Duration = Duration::from_secs(30);
const EMPTY_FETCH_BACKOFF: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Order {
    Newest,
    Oldest,
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
pub(crate) struct Selection {
    /// Which records come first.
    #[param(inline)]
    pub(crate) order: Option<Order>,
    /// The most records.
    pub(crate) limit: Option<usize>,
    /// The offset to begin with, in each partition.
    pub(crate) offset: Option<i64>,
    /// The earliest timestamp: milliseconds, a date of RFC 3339, or an age such as `10m`.
    #[serde(deserialize_with = "ottla_inspect::spelled::time")]
    pub(crate) since: Option<i64>,
    /// The first timestamp after the period. A date means its first instant.
    #[serde(deserialize_with = "ottla_inspect::spelled::time")]
    pub(crate) until: Option<i64>,
    /// Ends a partition at its first record from `until` on, which misses any that came late.
    pub(crate) stop_early: bool,
    /// Considers only the last record of each key in its partition and period.
    pub(crate) latest: bool,
    /// Continues after the response that had this cursor, or repeats the one with this snapshot.
    pub(crate) cursor: String,
    /// When to stop with a cursor: 5,000 by default, and at most 30,000.
    #[serde(deserialize_with = "ottla_inspect::spelled::duration")]
    pub(crate) timeout_ms: Option<u64>,
}

impl Selection {
    pub(crate) fn deadline(&self) -> ApiResult<Instant> {
        let timeout = Duration::from_millis(self.timeout_ms.unwrap_or(5000));
        let deadline = (timeout <= MAX_TIME).then(|| Instant::now() + timeout);
        deadline.ok_or_else(|| ApiError::bad_request("timeout_ms must be at most 30000"))
    }
}

pub(crate) async fn describe(caller: &Caller, topic: &str) -> ApiResult<TopicDescription> {
    let found = caller.admin().await?.describe_topics(&[topic.to_owned()], i32::MAX).await?.pop();
    found.ok_or(ClientError::NotKnown)?.map_err(|refusal| match refusal.error {
        ResponseError::UnknownTopicOrPartition => unknown_topic(topic),
        _ => refusal.into(),
    })
}

pub(crate) fn unknown_topic(topic: &str) -> ApiError {
    ApiError::new(40401, format!("topic {topic} does not exist"))
}

pub(crate) fn unknown_partition(topic: &str, partition: i32) -> ApiError {
    ApiError::new(40402, format!("topic {topic} has no partition {partition}"))
}

pub(super) fn unreadable(error: RecordError) -> ApiError {
    if !matches!(error, RecordError::DecompressedTooLarge { .. }) {
        return ApiError::internal(error);
    }
    ApiError::new(422, format!("{error}: use a Kafka client, or raise this node's memory limit"))
}

/// Reserves the memory for `copies` of polled records. The largest poll fits if it is alone.
pub(crate) fn reserve_polled(
    caller: &Caller,
    records: &[ConsumerRecord],
    copies: usize,
) -> ApiResult<OwnedSemaphorePermit> {
    let memory = &caller.state.memory;
    let bytes: usize = records.iter().map(size_of_record).sum();
    memory.take((copies * bytes).min(memory.most / 4 * 3))
}

/// Some partitions of a topic, as one caller reads them.
pub(crate) struct Source {
    admin: Admin,
    limits: Arc<DecompressionLimits>,
    topic: String,
    pub(super) isolation: IsolationLevel,
    pub(super) online: Vec<i32>,
    pub(super) offline: Vec<i32>,
}

impl Source {
    /// Opens the partitions in `wanted`, or all if that is empty.
    pub(super) async fn open(
        caller: &Caller,
        topic: &str,
        wanted: &[i32],
        isolation: Option<&str>,
    ) -> ApiResult<Self> {
        let isolation = IsolationLevel::from_name(isolation.unwrap_or("read_committed"));
        let why = "isolation must be read_committed or read_uncommitted";
        let isolation = isolation.ok_or_else(|| ApiError::bad_request(why))?;
        let mut all = describe(caller, topic).await?.partitions;
        if let Some(missing) = wanted.iter().find(|it| all.get(**it as usize).is_none()) {
            return Err(unknown_partition(topic, *missing));
        }
        all.retain(|it| wanted.is_empty() || wanted.contains(&it.partition));
        let [online, offline] = [true, false].map(|is_led| {
            all.iter().filter(|it| it.leader.is_some() == is_led).map(|it| it.partition).collect()
        });
        Ok(Self {
            admin: caller.admin().await?,
            limits: Arc::clone(&caller.state.decompression),
            topic: topic.into(),
            isolation,
            online,
            offline,
        })
    }

    pub(crate) fn require_online(&self) -> ApiResult<()> {
        match &self.offline[..] {
            [] => Ok(()),
            offline => Err(ApiError::unavailable(format!("partitions {offline:?} have no leader"))),
        }
    }

    fn name(&self, partition: i32) -> TopicPartition {
        TopicPartition::new(&*self.topic, partition)
    }

    /// An offset of each partition that is online and has one.
    pub(super) async fn offsets(&self, spec: OffsetSpec) -> ApiResult<BTreeMap<i32, i64>> {
        let wanted = self.online.iter().map(|it| (self.name(*it), spec)).collect();
        let mut offsets = BTreeMap::new();
        for (name, listed) in self.admin.offsets_with(&wanted, self.isolation).await? {
            offsets.extend(listed?.map(|it| (name.partition, it.offset.0)));
        }
        Ok(offsets)
    }

    /// Fetches from `from`, or from the log's start if retention has passed that.
    pub(super) async fn fetch(
        &self,
        partition: i32,
        from: i64,
        bytes: u64,
    ) -> ApiResult<FetchedRecords> {
        let bytes = bytes.clamp(*FETCH_BYTES.start(), *FETCH_BYTES.end()) as i32;
        let (name, mut from) = (self.name(partition), Offset(from));
        loop {
            let fetched = self.admin.fetch(&name, from, bytes, self.isolation).await;
            if matches!(fetched, Err(ClientError::Refused(ResponseError::OffsetOutOfRange)))
                && let Some((start, _)) = self.admin.offset(&name, OffsetSpec::Earliest).await?
                && start > from
            {
                from = start;
                continue;
            }
            let mut fetched = fetched.map_err(|error| ApiError::from(error).at(&name))?;
            fetched.limit_decompression(Arc::clone(&self.limits));
            return Ok(fetched);
        }
    }

    /// The offsets of each partition that can have records of the period.
    pub(super) async fn ranges(
        &self,
        caller: &Caller,
        period: Period,
    ) -> ApiResult<BTreeMap<i32, Range<i64>>> {
        let at = |ms: i64| OffsetSpec::At(ms.max(0));
        let starts = self.offsets(period.since.map_or(OffsetSpec::Earliest, at)).await?;
        let mut ends = self.offsets(OffsetSpec::Latest).await?;
        if let Some(until) = period.until.filter(|_| period.early_stop != EarlyStop::Never) {
            for (partition, later) in self.offsets(at(until)).await? {
                let mut fetched = self.fetch(partition, later, 0).await?;
                let ends_period = move || fetched.next()?.ok().filter(|it| period.ends_at(it));
                if let Some(record) = caller.compute(ends_period).await? {
                    ends.entry(partition).and_modify(|end| *end = record.offset.0.min(*end));
                }
            }
        }
        Ok(ends.iter().filter_map(|(it, end)| Some((*it, *starts.get(it)?..*end))).collect())
    }
}

/// The part of a search that moves to a worker with each fetch.
struct Work {
    filter: Arc<Filter>,
    period: Period,
    lanes: Vec<Lane>,
    /// Whether only the last record of each key can match.
    is_latest_only: bool,
    latest: LatestOffsets,
    /// The bytes of all matches so far.
    match_bytes: usize,
    reserved: OwnedSemaphorePermit,
    scanned: Scanned,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Scanned {
    pub(super) records: u64,
    pub(super) bytes: u64,
}

/// What a range of a lane is read for.
enum Pass {
    Search(Window),
    /// To learn which keys have later records.
    Keys(Range<i64>),
}

impl Pass {
    fn rest(&mut self) -> &mut Range<i64> {
        match self {
            Self::Search(window) => &mut window.rest,
            Self::Keys(range) => range,
        }
    }

    /// The first offset that is not examined although it was fetched.
    fn limit(&self) -> i64 {
        match self {
            Self::Search(window) => window.limit,
            Self::Keys(range) => range.end,
        }
    }
}

impl Work {
    /// Examines one fetch, and returns whether the pass goes on.
    fn on_fetch(
        &mut self,
        lane: usize,
        pass: &mut Pass,
        mut fetched: FetchedRecords,
    ) -> ApiResult<bool> {
        let (matches, end, limit) = (self.filter.matcher(), pass.rest().end, pass.limit());
        fetched.skip_batches_before(self.period.since.unwrap_or(0));
        for record in fetched.by_ref() {
            let record = record.map_err(unreadable)?;
            if record.offset.0 >= limit {
                break;
            }
            self.scanned.records += 1;
            self.scanned.bytes +=
                record.key.iter().chain(&record.value).map(|it| it.len() as u64).sum::<u64>();
            let is_candidate = self.period.contains(&record)
                && self.filter.has_key(&record)
                && (!self.is_latest_only || self.latest.note(&record)?);
            if let Pass::Search(window) = pass {
                let is_match = is_candidate && matches(&record)?;
                self.match_bytes += if is_match { size_of_record(&record) } else { 0 };
                if !self.lanes[lane].on_record(window, record, is_match) {
                    return Ok(false);
                }
            }
        }
        pass.rest().start = fetched.next_offset().0;
        Ok(pass.rest().start < end)
    }

    fn cursor(&self) -> Cursor {
        let ranges = self.lanes.iter().map(|it| (it.partition, it.remaining()));
        let ranges = ranges.filter(|(_, range)| !range.is_empty()).collect();
        Cursor { since: self.period.since, until: self.period.until, ranges }
    }

    /// Raises the reservation to what the keys, the lanes and a page of `page_bytes` may take.
    fn reserve(&mut self, memory: &Limit, page_bytes: usize) -> ApiResult<()> {
        let in_lanes = self.match_bytes.min(MATCH_BYTES).min(self.lanes.len() * PAGE_BYTES / 2);
        // A hash map has spare capacity. The largest search must fit if it is alone.
        let needed = 2 * self.latest.bytes() + in_lanes + PAGE_COPIES * page_bytes;
        let more = needed.min(memory.most / 4 * 3).saturating_sub(self.reserved.num_permits());
        self.reserved.merge(memory.take(more)?);
        Ok(())
    }
}

pub(crate) struct Scan {
    caller: Caller,
    pub(crate) source: Source,
    pub(crate) filter: Arc<Filter>,
    /// The size at which a page ends early.
    pub(super) page_bytes: usize,
    /// The cursor from which the search began, with which another selects the same records.
    pub(super) snapshot: String,
    /// Locked by one thread at a time, because a scan waits for its worker.
    work: Arc<parking_lot::Mutex<Work>>,
    /// For `latest`: what each lane must read for its keys before it searches.
    later: BTreeMap<usize, Range<i64>>,
    _permit: OwnedSemaphorePermit,
}

impl Scan {
    /// Begins a search, in `order` unless the selection has one.
    pub(crate) async fn start(
        caller: &Caller,
        topic: &str,
        selection: &Selection,
        filter: Filter,
        order: Order,
    ) -> ApiResult<Self> {
        let permit = caller.state.searches.take(1)?;
        let is_backward = selection.order.unwrap_or(order) == Order::Newest;
        let cursor = Cursor::parse(&selection.cursor)?;
        let isolation = filter.isolation.as_deref();
        let source = Source::open(caller, topic, &filter.partitions, isolation).await?;
        let (since, until) =
            cursor.as_ref().map_or((selection.since, selection.until), |it| (it.since, it.until));
        let period = Period::new(since, until, selection.stop_early);
        let period = period.in_topic(&source.admin, topic).await;
        let ranges = source.ranges(caller, period).await?;
        let capacity = (MATCH_BYTES / ranges.len().max(1)).min(PAGE_BYTES / 2);
        let (mut lanes, mut later) = (Vec::new(), BTreeMap::new());
        for (partition, whole) in ranges {
            let wanted = match (&cursor, selection.offset) {
                (Some(cursor), _) => cursor.ranges.get(&partition).cloned().unwrap_or(0..0),
                (None, Some(offset)) if is_backward => 0..offset.saturating_add(1),
                (None, offset) => offset.unwrap_or(0)..i64::MAX,
            };
            let range = whole.start.max(wanted.start)..whole.end.min(wanted.end);
            let rest = if is_backward { range.end } else { range.start }..whole.end;
            if selection.latest && !rest.is_empty() {
                later.insert(lanes.len(), rest);
            }
            lanes.push(Lane::new(partition, range, is_backward, capacity));
        }
        let filter = Arc::new(filter);
        let work = Work {
            filter: Arc::clone(&filter),
            period,
            is_latest_only: selection.latest,
            latest: LatestOffsets::new(ottla_schema::budget::limit()),
            lanes,
            match_bytes: 0,
            reserved: caller.state.memory.take(0)?,
            scanned: Scanned::default(),
        };
        Ok(Self {
            caller: caller.clone(),
            source,
            filter,
            page_bytes: PAGE_BYTES,
            snapshot: work.cursor().to_string(),
            work: Arc::new(work.into()),
            later,
            _permit: permit,
        })
    }

    /// Returns up to `limit` further matches. After `deadline`, it reads no more and returns what
    /// it has found, although a partition that it has not reached may have earlier matches.
    pub(crate) async fn next_page(
        &mut self,
        limit: usize,
        deadline: Instant,
    ) -> ApiResult<Vec<ConsumerRecord>> {
        let entry = |lanes: &[Lane], index: usize| {
            (!lanes[index].remaining().is_empty()).then(|| (lanes[index].priority(), index))
        };
        let mut queue: BinaryHeap<_> = {
            let lanes = &self.work.lock().lanes;
            (0..lanes.len()).filter_map(|index| entry(lanes, index)).collect()
        };
        // Every call makes progress, however short its time.
        let (mut page, mut bytes, mut has_advanced) = (Vec::new(), 0, false);
        while page.len() < limit
            && bytes < self.page_bytes
            && let Some((_, index)) = queue.pop()
        {
            let next = self.work.lock().lanes[index].pop();
            match next {
                Some(record) => {
                    bytes += size_of_record(&record);
                    self.work.lock().reserve(&self.caller.state.memory, bytes)?;
                    page.push(record);
                }
                None if has_advanced && Instant::now() >= deadline => continue,
                None => has_advanced |= self.fill(index).await?,
            }
            queue.extend(entry(&self.work.lock().lanes, index));
        }
        Ok(page)
    }

    /// Reads a lane's next window, and returns whether it was read to its end.
    async fn fill(&mut self, index: usize) -> ApiResult<bool> {
        if let Some(range) = self.later.remove(&index) {
            self.read(index, Pass::Keys(range)).await?;
        }
        let (window, began) = (self.work.lock().lanes[index].open_window(), Instant::now());
        let mut pass = self.read(index, Pass::Search(window)).await?;
        if let Pass::Search(window) = &pass {
            let Work { lanes, latest, .. } = &mut *self.work.lock();
            lanes[index].close_window(window, began.elapsed() > SLOW_WINDOW, |record| {
                !latest.is_superseded(record)
            });
        }
        Ok(Range::is_empty(pass.rest()))
    }

    async fn read(&self, index: usize, mut pass: Pass) -> ApiResult<Pass> {
        let (partition, began) = (self.work.lock().lanes[index].partition, Instant::now());
        while began.elapsed() < MAX_TIME {
            let (Range { start, end }, scanned) = (pass.rest().clone(), self.scanned());
            let record_bytes = 64 + scanned.bytes / scanned.records.max(1);
            let bytes = end.abs_diff(start).saturating_mul(record_bytes);
            let fetched = self.source.fetch(partition, start, bytes).await?;
            let work = Arc::clone(&self.work);
            let examine = move || (work.lock().on_fetch(index, &mut pass, fetched), pass);
            let goes_on;
            (goes_on, pass) = self.caller.compute(examine).await?;
            self.work.lock().reserve(&self.caller.state.memory, 0)?;
            if !goes_on? {
                return Ok(pass);
            }
            if pass.rest().start == start {
                sleep(EMPTY_FETCH_BACKOFF).await;
            }
        }
        Err(ApiError::unavailable(format!(
            "partition {partition} takes too long to read: narrow the search, or check the quotas"
        )))
    }

    pub(super) fn scanned(&self) -> Scanned {
        self.work.lock().scanned
    }

    /// Where a later request continues; `None` at the end.
    pub(super) fn cursor(&self) -> Option<String> {
        let cursor = self.work.lock().cursor();
        (!cursor.ranges.is_empty()).then(|| cursor.to_string())
    }
}
