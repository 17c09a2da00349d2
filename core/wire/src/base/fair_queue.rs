//! Fair queueing for scarce memory, and detection of clients that hold memory for too long.
//!
//! Requests for memory are granted in FIFO order. A request is granted in full or not at all, so a
//! holder never waits for more from the same queue and holders cannot deadlock. Large requests
//! (over half the capacity) are granted one at a time and do not count against the capacity: they
//! never block small ones, and no request is too large to be granted.

use std::collections::BTreeMap;

use super::HashMap;

/// A request for memory is large if it exceeds the queue's capacity divided by this value. Large
/// requests are granted one at a time, outside the capacity.
const LARGE_DIVISOR: u64 = 2;
/// The longest a client may take to send a request or read a response for which the broker holds
/// memory. By then the client has timed out anyway: Kafka's clients wait at most two minutes
/// (`delivery.timeout.ms`).
const TRANSFER_TIMEOUT_MS: u64 = 120_000;
/// How long a client may send a request or read a response before it can be judged too slow. The
/// transfer rate is also measured afresh after each such period, so a fast start cannot hide a
/// later slowdown.
const GRACE_MS: u64 = 15_000;
/// Replaces `GRACE_MS` for transfers above [`LARGE_TRANSFER`] bytes. It is shorter because such
/// transfers are expected on fast links only.
const LARGE_TRANSFER_GRACE_MS: u64 = 5_000;
const LARGE_TRANSFER: u64 = 1024 * 1024;

/// Identifies a memory request and its grant; later requests have higher ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GrantId(u64);

/// Grants memory from a fixed capacity, first come, first served.
#[derive(Debug)]
pub struct FairQueue {
    size: u64,
    /// The total bytes granted from the capacity, which excludes the one large grant.
    granted: u64,
    /// The small grants currently held, with their sizes in bytes.
    held: HashMap<GrantId, u64>,
    /// The one large request (over half the capacity) that is currently granted; it does not count
    /// against the capacity.
    large: Option<GrantId>,
    waiting_small: BTreeMap<GrantId, u64>,
    waiting_large: BTreeMap<GrantId, u64>,
    next: u64,
}

impl FairQueue {
    /// Creates a queue that grants up to `size` bytes in total, and in addition one request at a
    /// time that is larger than half of `size`.
    #[must_use]
    pub fn new(size: u64) -> Self {
        Self {
            size,
            granted: 0,
            held: HashMap::default(),
            large: None,
            waiting_small: BTreeMap::new(),
            waiting_large: BTreeMap::new(),
            next: 0,
        }
    }

    /// Requests `bytes`. Requests granted by this call are pushed to `granted`; if this one is not
    /// among them, a later call grants it.
    pub fn on_request(&mut self, bytes: u64, granted: &mut Vec<GrantId>) -> GrantId {
        self.next += 1;
        let id = GrantId(self.next);
        let is_large = bytes > self.size / LARGE_DIVISOR;
        let queue = if is_large { &mut self.waiting_large } else { &mut self.waiting_small };
        queue.insert(id, bytes);
        self.grant_waiting(granted);
        id
    }

    /// Releases a grant, or cancels a request that is still waiting.
    pub fn on_release(&mut self, id: GrantId, granted: &mut Vec<GrantId>) {
        if let Some(bytes) = self.held.remove(&id) {
            assert!(self.granted >= bytes, "more bytes released than granted");
            self.granted -= bytes;
        } else if self.large == Some(id) {
            self.large = None;
        } else {
            self.waiting_small.remove(&id);
            self.waiting_large.remove(&id);
        }
        self.grant_waiting(granted);
    }

    /// Grants the longest-waiting requests from `spare` bytes of memory that the caller has outside
    /// this queue's capacity. Stops at the first request that does not fit.
    pub fn on_spare(&mut self, mut spare: u64, granted: &mut Vec<GrantId>) {
        while let Some(id) = self.first_waiting() {
            let small = self.waiting_small.get(&id);
            let Some(bytes) = small.or_else(|| self.waiting_large.get(&id)).copied() else {
                return;
            };
            if bytes > spare {
                return;
            }
            spare -= bytes;
            self.waiting_small.remove(&id);
            self.waiting_large.remove(&id);
            self.held.insert(id, 0);
            granted.push(id);
        }
    }

    /// Whether the request has been granted and not yet released.
    #[must_use]
    pub fn is_granted(&self, id: GrantId) -> bool {
        self.held.contains_key(&id) || self.large == Some(id)
    }

    /// The number of waiting requests.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting_small.len() + self.waiting_large.len()
    }

    /// Whether there are no grants and no waiting requests.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn is_idle(&self) -> bool {
        self.held.is_empty() && self.large.is_none() && self.waiting() == 0
    }

    fn first_waiting(&self) -> Option<GrantId> {
        let first = |queue: &BTreeMap<GrantId, u64>| queue.first_key_value().map(|(id, _)| *id);
        match (first(&self.waiting_small), first(&self.waiting_large)) {
            (Some(small), Some(large)) => Some(small.min(large)),
            (small, large) => small.or(large),
        }
    }

    fn grant_waiting(&mut self, granted: &mut Vec<GrantId>) {
        while let Some(first) = self.waiting_small.first_entry() {
            if self.granted + first.get() > self.size {
                break;
            }
            let (id, bytes) = first.remove_entry();
            self.granted += bytes;
            self.held.insert(id, bytes);
            granted.push(id);
        }
        if self.large.is_none()
            && let Some((id, _)) = self.waiting_large.pop_first()
        {
            self.large = Some(id);
            granted.push(id);
        }
    }
}

/// Tracks a client's progress on a transfer that holds memory and that only the client can finish:
/// sending the rest of a frame, or reading a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransferProgress {
    since_ms: u64,
    /// The bytes that were left to transfer at `since_ms`, the start of the current rate
    /// measurement.
    total: u64,
    left: u64,
    last_progress_ms: u64,
    grace_ms: u64,
}

impl TransferProgress {
    /// Starts tracking a transfer of `bytes` at `now_ms`.
    #[must_use]
    pub fn new(now_ms: u64, bytes: u64) -> Self {
        let grace_ms = if bytes > LARGE_TRANSFER { LARGE_TRANSFER_GRACE_MS } else { GRACE_MS };
        Self { since_ms: now_ms, total: bytes, left: bytes, last_progress_ms: now_ms, grace_ms }
    }

    /// Records that `left` bytes remain to be transferred. Returns false if more bytes remain than
    /// at the last update, which means that a new transfer has started.
    pub fn update(&mut self, now_ms: u64, left: u64) -> bool {
        if left > self.left {
            return false;
        }
        if left < self.left {
            self.last_progress_ms = now_ms;
        }
        if now_ms.saturating_sub(self.since_ms) >= self.grace_ms && !self.is_too_slow(now_ms) {
            (self.since_ms, self.total) = (now_ms, self.left);
        }
        self.left = left;
        true
    }

    /// Whether the client's transfer has stalled, or at its current rate would take longer than
    /// `TRANSFER_TIMEOUT_MS`.
    #[must_use]
    pub fn is_too_slow(&self, now_ms: u64) -> bool {
        let elapsed_ms = now_ms.saturating_sub(self.since_ms);
        let done = u128::from(self.total.saturating_sub(self.left));
        let is_behind = done * u128::from(TRANSFER_TIMEOUT_MS)
            < u128::from(self.total) * u128::from(elapsed_ms);
        let has_stopped = now_ms.saturating_sub(self.last_progress_ms) >= self.grace_ms;
        elapsed_ms >= self.grace_ms && (is_behind || has_stopped)
    }
}

#[cfg(test)]
#[path = "fair_queue_tests.rs"]
mod tests;
