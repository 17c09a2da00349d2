//! Schedules the downloads of extents, and keeps their contents within a limit on memory.
//!
//! The capacity follows the readers, so that each has room for its extent and for the next.
//! A download reserves its memory before it starts, so no number of readers can exceed the limit
//! (KAFKA-19763). When readers want more than fits, they take turns in order of arrival: an extent
//! stays until it has been read to its end, or has had its time. Read-ahead uses only what is left.

use std::collections::BTreeMap;

use crate::{Extent, Location};

const MAX_DOWNLOADS: usize = 16;
const MAX_QUEUED: usize = 256;
/// The least that an extent counts, which bounds the number of entries.
const MIN_ENTRY_BYTES: u64 = 64 << 10;
/// How many extents are downloaded ahead of a reader that finishes one within its turn.
const READ_AHEAD: usize = 8;
/// The capacity for each byte of the extents that readers are at. With the share that read-ahead
/// may take, it leaves room for one more extent per reader.
const CAPACITY_FACTOR: u64 = 3;
/// For how long a downloaded extent is safe from eviction, and a request for one stays queued.
const TURN_MS: u64 = 2_000;
/// For how long an extent stays after its last batch was read: a fetch may have had no room for it.
const LINGER_MS: u64 = 50;
/// After how long without a read an extent is dropped.
const IDLE_MS: u64 = 30_000;
/// For how long a failed download is reported instead of being repeated.
const RETRY_MS: u64 = 1_000;

/// The extents in memory, with contents `T` or error `E`. `L` is what a download needs to know of
/// the log. All times are monotonic milliseconds.
#[derive(Debug)]
pub struct ExtentCache<L, T, E> {
    min_capacity: u64,
    max_capacity: u64,
    entries: BTreeMap<Location, Entry<T, E>>,
    /// The extents to download, in order of arrival. None of them has an entry.
    queue: Vec<Wanted<L>>,
}

#[derive(Debug)]
struct Entry<T, E> {
    /// `None` during the download.
    result: Option<Result<T, E>>,
    /// 0 once its reader has moved on to the next extent.
    keep_until_ms: u64,
    used_ms: u64,
    first_read_ms: Option<u64>,
    /// Whether a reader has asked for it, which none has for read-ahead.
    is_demanded: bool,
}

#[derive(Debug)]
struct Wanted<L> {
    log: L,
    extent: Extent,
    /// How many extents it is ahead of its reader, which waits for it at 0. The nearest go first.
    distance: usize,
    asked_ms: u64,
}

fn cost(location: &Location) -> u64 {
    u64::from(location.length).max(MIN_ENTRY_BYTES)
}

impl<L: Clone, T: Clone, E: Clone> ExtentCache<L, T, E> {
    /// Creates a cache of `min_capacity` bytes, which its readers may raise to `max_capacity`. A
    /// single larger extent is admitted alone.
    #[must_use]
    pub fn new(min_capacity: u64, max_capacity: u64) -> Self {
        Self { min_capacity, max_capacity, entries: BTreeMap::new(), queue: Vec::new() }
    }

    fn capacity(&self) -> u64 {
        let current = self.entries.iter().filter(|(_, it)| it.is_demanded && it.keep_until_ms > 0);
        let awaited = self.queue.iter().filter(|it| it.distance == 0).map(|it| &it.extent.batches);
        let bytes: u64 = current.map(|(location, _)| location).chain(awaited).map(cost).sum();
        (CAPACITY_FACTOR * bytes).min(self.max_capacity).max(self.min_capacity)
    }

    /// Returns the first of `extents`, or else queues its download. The others follow it in the
    /// log, and `previous` precedes it.
    pub fn read(
        &mut self,
        now_ms: u64,
        log: &L,
        previous: Option<&Extent>,
        extents: &[Extent],
    ) -> Option<Result<T, E>> {
        let (extent, following) = extents.split_first()?;
        let wanted = |extent: &Extent, distance| Wanted {
            log: log.clone(),
            extent: *extent,
            distance,
            asked_ms: now_ms,
        };
        let previous = previous.and_then(|it| self.entries.get_mut(&it.batches));
        let previous_read_ms = previous.and_then(|entry| {
            // The reader has moved on, unless another one is still in the middle of that extent.
            if entry.keep_until_ms <= now_ms + LINGER_MS {
                entry.keep_until_ms = 0;
            }
            entry.first_read_ms
        });
        // What was downloaded ahead of this reader is in use, or more read-ahead would evict it.
        for next in following.iter().take(READ_AHEAD) {
            if let Some(entry) = self.entries.get_mut(&next.batches) {
                entry.used_ms = now_ms;
            }
        }
        let Some(entry) = self.entries.get_mut(&extent.batches) else {
            self.enqueue(wanted(extent, 0));
            return None;
        };
        entry.used_ms = now_ms;
        entry.is_demanded = true;
        let result = entry.result.clone();
        if matches!(result, Some(Ok(_))) && entry.first_read_ms.is_none() {
            entry.first_read_ms = Some(now_ms);
            entry.keep_until_ms = now_ms + TURN_MS;
            let depth = match previous_read_ms {
                Some(at_ms) if now_ms < at_ms + TURN_MS => READ_AHEAD,
                Some(_) => 1,
                None => 0,
            };
            for (extent, distance) in following.iter().zip(1..=depth) {
                self.enqueue(wanted(extent, distance));
            }
        }
        result
    }

    fn enqueue(&mut self, wanted: Wanted<L>) {
        let location = wanted.extent.batches;
        let known = self.queue.iter().position(|it| it.extent.batches == location);
        if let Some(at) = known {
            if self.queue[at].distance <= wanted.distance {
                self.queue[at].asked_ms = wanted.asked_ms;
                return;
            }
            self.queue.remove(at);
        }
        let max_queued = if wanted.distance == 0 { MAX_QUEUED } else { MAX_QUEUED / 2 };
        if self.queue.len() < max_queued && !self.entries.contains_key(&location) {
            self.queue.push(wanted);
        }
    }

    /// Notes that a read has reached the end of `extent`.
    pub fn on_read_to_end(&mut self, now_ms: u64, extent: &Extent) {
        if let Some(entry) = self.entries.get_mut(&extent.batches) {
            entry.keep_until_ms = entry.keep_until_ms.min(now_ms + LINGER_MS);
        }
    }

    /// Drops a downloaded extent whose contents are outdated.
    pub fn invalidate(&mut self, extent: &Extent) {
        self.entries.retain(|location, it| *location != extent.batches || it.result.is_none());
    }

    /// The next download to start. Its result must be passed to [`Self::on_downloaded`].
    pub fn next_download(&mut self, now_ms: u64) -> Option<(L, Extent)> {
        let (at, next) = self.queue.iter().enumerate().min_by_key(|(_, it)| it.distance)?;
        if self.entries.values().filter(|it| it.result.is_none()).count() >= MAX_DOWNLOADS {
            return None;
        }
        let location = next.extent.batches;
        let is_demanded = next.distance == 0;
        if !self.make_room(now_ms, cost(&location), is_demanded) {
            return None;
        }
        let Wanted { log, extent, .. } = self.queue.remove(at);
        let entry = Entry {
            result: None,
            keep_until_ms: u64::MAX,
            used_ms: now_ms,
            first_read_ms: None,
            is_demanded,
        };
        self.entries.insert(location, entry);
        Some((log, extent))
    }

    /// Evicts the least recently used extents for `bytes`, if enough of them may go.
    fn make_room(&mut self, now_ms: u64, bytes: u64, is_demanded: bool) -> bool {
        // Read-ahead leaves a part free for other readers, and evicts nothing that is in use.
        let capacity = self.capacity();
        let limit = if is_demanded { capacity } else { capacity / 4 * 3 };
        let may_go = |entry: &Entry<T, E>| {
            let is_unused = entry.keep_until_ms == 0 || entry.used_ms + TURN_MS <= now_ms;
            entry.keep_until_ms <= now_ms && (is_demanded || is_unused)
        };
        let kept: u64 =
            self.entries.iter().filter(|(_, it)| !may_go(it)).map(|(at, _)| cost(at)).sum();
        if kept > 0 && kept + bytes > limit {
            return false;
        }
        while self.bytes() + bytes > capacity {
            let candidates = self.entries.iter().filter(|(_, it)| may_go(it));
            let oldest = candidates.min_by_key(|(_, it)| (it.keep_until_ms > 0, it.used_ms));
            let Some(location) = oldest.map(|(location, _)| *location) else { break };
            self.entries.remove(&location);
        }
        true
    }

    /// Completes a download.
    pub fn on_downloaded(&mut self, now_ms: u64, extent: &Extent, result: Result<T, E>) {
        let entry = self.entries.get_mut(&extent.batches).expect("a download is never evicted");
        entry.keep_until_ms = now_ms + if result.is_ok() { TURN_MS } else { RETRY_MS };
        entry.used_ms = now_ms;
        entry.result = Some(result);
    }

    /// Drops idle extents, old failures, and requests that their readers have not repeated.
    pub fn expire(&mut self, now_ms: u64) {
        self.entries.retain(|_, entry| match entry.result {
            None => true,
            Some(Ok(_)) => now_ms < entry.used_ms + IDLE_MS,
            Some(Err(_)) => now_ms < entry.keep_until_ms,
        });
        self.queue.retain(|it| now_ms < it.asked_ms + TURN_MS);
    }

    /// The memory that is used or reserved.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.entries.keys().map(cost).sum()
    }

    /// Whether time changes nothing.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.entries.is_empty() && self.queue.is_empty()
    }
}
