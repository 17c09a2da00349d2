//! The memory budget for clients: incoming frames, requests in progress, and responses waiting to
//! be read.
//!
//! While less than half of the budget is used, memory is reserved at once, with only a counter
//! update. Beyond that, anything above a small allowance must queue for a [`MemoryGrant`] from the
//! other half. That half is split evenly between request frames and responses, so that neither can
//! starve the other. A grant covers a whole frame or response, so the connection that holds it
//! either finishes or is closed as too slow.
//!
//! Each thread counts its permits in a shard, and only whole units of a shard's count reach the
//! shared counter. Most small requests therefore write nothing that other cores read.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use ottla_wire::base::{FairQueue, GrantId, HashMap, LogLimit};
use parking_lot::Mutex;

use super::Cores;

/// The bytes that a connection may always hold, as part of its fixed overhead. Most requests fit,
/// so they are served even under memory pressure.
pub const BASE_ALLOWANCE: usize = 4 * 1024;
/// A frame or response larger than this can be reserved without queueing only while less than a
/// quarter of the budget is used, rather than half. That leaves room for smaller ones.
const LARGE_HOLDER_BYTES: u64 = 1024 * 1024;
/// A request may idle with its memory while at most so many eighths of the budget are used.
const IDLE_EIGHTHS: u64 = 3;
/// The budget consists of at least so many units.
const MIN_UNITS: u64 = 128 * Cores::SHARDS as u64;
/// The minimum interval between low-memory warnings.
const WARN_INTERVAL_MS: u64 = 60_000;

/// What a memory grant is for. Each purpose has its own queue and its own quarter of the budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The frame of a request.
    Request,
    /// A response.
    Response,
}

/// The memory budget, shared by all connections.
#[derive(Debug)]
pub struct MemoryBudget {
    pool: Arc<Pool>,
    shards: [Arc<Shard>; Cores::SHARDS],
    warnings: LogLimit<WARN_INTERVAL_MS>,
}

/// The part of the budget that all threads share.
#[derive(Debug)]
struct Pool {
    limit: u64,
    /// The size of a unit, which is a power of two, minus one.
    unit_mask: u64,
    /// The sum of the shards' bytes, each rounded down to whole units. It is signed because two
    /// threads may report their changes of one shard in either order.
    used: AtomicI64,
    requests: WaitQueue,
    responses: WaitQueue,
}

/// The bytes of the permits that one thread has created, aligned to avoid false sharing.
#[repr(align(128))]
#[derive(Debug)]
struct Shard {
    used: AtomicU64,
    pool: Arc<Pool>,
}

/// The queue of frames or responses that wait for a `MemoryGrant` while memory is short.
#[derive(Debug)]
struct WaitQueue {
    waiting: AtomicUsize,
    state: Mutex<(FairQueue, HashMap<GrantId, Waker>)>,
}

impl WaitQueue {
    fn new(bytes: u64) -> Self {
        let state = Mutex::new((FairQueue::new(bytes), HashMap::default()));
        Self { waiting: AtomicUsize::new(0), state }
    }

    fn change<T>(&self, change: impl FnOnce(&mut FairQueue, &mut Vec<GrantId>) -> T) -> T {
        let mut granted = Vec::new();
        let mut state = self.state.lock();
        let (fair_queue, wakers) = &mut *state;
        let result = change(fair_queue, &mut granted);
        self.waiting.store(fair_queue.waiting(), Ordering::Relaxed);
        let woken: Vec<Waker> = granted.iter().filter_map(|id| wakers.remove(id)).collect();
        // Unlock first: a woken task may release or request memory immediately.
        drop(state);
        woken.into_iter().for_each(Waker::wake);
        result
    }
}

impl MemoryBudget {
    /// Creates a budget of `limit` bytes.
    #[must_use]
    pub fn new(limit: u64) -> Arc<Self> {
        let pool = Arc::new(Pool {
            limit,
            unit_mask: (1 << (limit / MIN_UNITS).max(1).ilog2()) - 1,
            used: AtomicI64::new(0),
            requests: WaitQueue::new(limit / 4),
            responses: WaitQueue::new(limit / 4),
        });
        let shard = |_| Arc::new(Shard { used: AtomicU64::new(0), pool: Arc::clone(&pool) });
        let shards = std::array::from_fn(shard);
        Arc::new(Self { pool, shards, warnings: LogLimit::default() })
    }

    /// The bytes currently in use. This reads every shard, so it is not for each request.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.shards.iter().map(|shard| shard.used.load(Ordering::Relaxed)).sum()
    }

    /// The total budget in bytes.
    #[must_use]
    pub fn limit(&self) -> u64 {
        self.pool.limit
    }

    /// Whether a caller that already holds `held` bytes may reserve more without queueing for a
    /// `MemoryGrant`.
    #[must_use]
    pub fn has_capacity(&self, held: usize) -> bool {
        let share = if held as u64 > LARGE_HOLDER_BYTES { 4 } else { 2 };
        self.pool.used_at_most() < self.limit() / share
    }

    /// Whether memory is tight enough that retained buffers should be shrunk to fit.
    #[must_use]
    pub fn is_tight(&self) -> bool {
        self.pool.used_at_most() >= self.limit() / 4
    }

    /// Returns the number of waiters for memory.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.pool.waiting()
    }

    /// Whether to log a low-memory warning now; rate-limited.
    #[must_use]
    pub fn should_warn(&self, now_ms: u64) -> bool {
        self.warnings.allows(now_ms)
    }

    /// Returns a permit that reserves no bytes yet.
    #[must_use]
    pub fn permit(self: &Arc<Self>) -> MemoryPermit {
        MemoryPermit { shard: Arc::clone(&self.shards[Cores::shard()]), bytes: 0, grant: None }
    }

    /// Queues for `bytes` from the quarter of the budget that is set aside for `purpose`.
    #[must_use]
    pub fn request_grant(self: &Arc<Self>, purpose: Purpose, bytes: u64) -> MemoryGrant {
        let id =
            self.queue(purpose).change(|fair_queue, granted| fair_queue.on_request(bytes, granted));
        MemoryGrant { budget: Arc::clone(self), purpose, id, is_granted: false }
    }

    /// Reserves `bytes` if they are available without waiting.
    #[must_use]
    pub fn try_take(self: &Arc<Self>, bytes: usize) -> Option<MemoryPermit> {
        let mut permit = self.permit();
        permit.try_grow(bytes).then_some(permit)
    }

    /// Waits until `bytes` are available for `purpose`, and reserves them.
    pub async fn take(self: &Arc<Self>, purpose: Purpose, bytes: usize) -> MemoryPermit {
        if let Some(permit) = self.try_take(bytes) {
            return permit;
        }
        let mut grant = self.request_grant(purpose, bytes as u64);
        poll_fn(|cx| grant.poll_granted(cx)).await;
        let mut permit = self.permit();
        permit.attach(grant);
        permit.hold(bytes);
        permit
    }

    fn queue(&self, purpose: Purpose) -> &WaitQueue {
        match purpose {
            Purpose::Request => &self.pool.requests,
            Purpose::Response => &self.pool.responses,
        }
    }
}

impl Shard {
    fn add(&self, bytes: u64) {
        let before = self.used.fetch_add(bytes, Ordering::Relaxed);
        self.pool.on_shard_change(before, before + bytes);
    }

    fn free(&self, bytes: u64) {
        let before = self.used.fetch_sub(bytes, Ordering::Relaxed);
        self.pool.on_shard_change(before, before - bytes);
        if self.pool.waiting() > 0 {
            self.pool.distribute_spare(self.pool.used_at_most());
        }
    }
}

impl Pool {
    fn on_shard_change(&self, before: u64, after: u64) {
        let whole_units = |bytes: u64| (bytes & !self.unit_mask).cast_signed();
        let change = whole_units(after) - whole_units(before);
        if change != 0 {
            self.used.fetch_add(change, Ordering::Relaxed);
        }
    }

    /// An upper bound of the bytes in use, which is too high by less than 1% of the budget.
    fn used_at_most(&self) -> u64 {
        let unreported = self.unit_mask * Cores::SHARDS as u64;
        unreported.saturating_add_signed(self.used.load(Ordering::Relaxed))
    }

    fn waiting(&self) -> usize {
        self.requests.waiting.load(Ordering::Relaxed)
            + self.responses.waiting.load(Ordering::Relaxed)
    }

    /// Offers what is free in the first half of the budget, which normally needs no queueing, to
    /// the waiters for a grant: half to the request queue and half to the response queue.
    #[cold]
    fn distribute_spare(&self, used: u64) {
        let spare = (self.limit / 2).saturating_sub(used) / 2;
        for queue in [&self.requests, &self.responses] {
            // Checking a queue takes its lock, which is not worth it for small amounts.
            if spare > self.limit / 32 && queue.waiting.load(Ordering::Relaxed) > 0 {
                queue.change(|fair_queue, granted| fair_queue.on_spare(spare, granted));
            }
        }
    }
}

/// A place in the queue for memory while memory is short, and then the memory granted. Dropping it
/// releases the memory or leaves the queue.
#[derive(Debug)]
pub struct MemoryGrant {
    budget: Arc<MemoryBudget>,
    purpose: Purpose,
    id: GrantId,
    is_granted: bool,
}

impl MemoryGrant {
    /// Whether [`Self::poll_granted`] has seen the grant succeed.
    #[must_use]
    pub fn is_granted(&self) -> bool {
        self.is_granted
    }

    /// Ready once the memory is granted.
    pub fn poll_granted(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if !self.is_granted {
            let mut state = self.budget.queue(self.purpose).state.lock();
            let (fair_queue, wakers) = &mut *state;
            if !fair_queue.is_granted(self.id) {
                wakers.insert(self.id, cx.waker().clone());
                return Poll::Pending;
            }
            drop(state);
            self.is_granted = true;
        }
        Poll::Ready(())
    }
}

impl Drop for MemoryGrant {
    fn drop(&mut self) {
        let queue = self.budget.queue(self.purpose);
        if !self.is_granted {
            queue.state.lock().1.remove(&self.id);
        }
        queue.change(|fair_queue, granted| fair_queue.on_release(self.id, granted));
    }
}

/// Bytes reserved from the [`MemoryBudget`] and released on drop. If they had to be queued for, the
/// permit also holds the `MemoryGrant` that was received.
#[derive(Debug)]
pub struct MemoryPermit {
    shard: Arc<Shard>,
    bytes: u64,
    grant: Option<Box<MemoryGrant>>,
}

impl MemoryPermit {
    /// Resizes the permit to `bytes` in total.
    pub fn hold(&mut self, bytes: usize) {
        let bytes = bytes as u64;
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes > before {
            self.shard.add(bytes - before);
        } else if bytes < before {
            self.shard.free(before - bytes);
        }
    }

    /// Grows the permit to at least `bytes` in total, if that is possible without waiting.
    #[must_use]
    pub fn try_grow(&mut self, bytes: usize) -> bool {
        let bytes = bytes as u64;
        let Some(more @ 1..) = bytes.checked_sub(self.bytes) else { return true };
        let pool = &self.shard.pool;
        let limit = pool.limit / if bytes > LARGE_HOLDER_BYTES { 4 } else { 2 };
        if pool.used_at_most().saturating_add(more) > limit {
            return false;
        }
        self.shard.add(more);
        // Check again, so that two cores cannot both take the last free bytes.
        if pool.used_at_most() > limit {
            self.shard.free(more);
            return false;
        }
        self.bytes = bytes;
        true
    }

    /// Releases the permit's `MemoryGrant`, while its bytes stay counted against the budget.
    /// Required before waiting for another grant: requests that each hold one grant and wait for
    /// another would deadlock.
    pub fn release_grant(&mut self) {
        self.grant = None;
    }

    /// Keeps `grant` for as long as the bytes are held.
    pub fn attach(&mut self, grant: MemoryGrant) {
        self.grant = Some(Box::new(grant));
    }

    /// Whether the permit holds a `MemoryGrant`, which other requests may be queued for.
    #[must_use]
    pub fn has_grant(&self) -> bool {
        self.grant.is_some()
    }

    /// Whether the bytes may be held for as long as a client likes. Such holders stay well within
    /// the half of the budget that needs no queueing, so that nobody ever queues because of them.
    #[must_use]
    pub fn may_idle(&self) -> bool {
        let pool = &self.shard.pool;
        !self.has_grant() && pool.used_at_most() <= pool.limit / 8 * IDLE_EIGHTHS
    }

    /// The bytes held.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for MemoryPermit {
    fn drop(&mut self) {
        self.hold(0);
    }
}

/// The resources of one request: the memory reserved for its frame and for its response.
/// Dropped after the last byte of the response is sent.
#[derive(Debug)]
pub struct RequestTicket {
    _memory: Option<MemoryPermit>,
    response: Option<Box<MemoryPermit>>,
}

impl RequestTicket {
    /// Creates a ticket for a request whose frame is covered by `memory`.
    #[must_use]
    pub fn new(memory: MemoryPermit) -> Self {
        Self { _memory: Some(memory), response: None }
    }

    /// Creates a ticket for an in-process request, which has no frame.
    #[must_use]
    pub fn free() -> Self {
        Self { _memory: None, response: None }
    }

    /// Attaches the permit that covers the response.
    pub fn set_response_permit(&mut self, memory: MemoryPermit) {
        self.response = Some(Box::new(memory));
    }

    /// Returns the response's permit, if it needed one.
    pub fn response_permit_mut(&mut self) -> Option<&mut MemoryPermit> {
        self.response.as_deref_mut()
    }

    /// Whether the response has a permit.
    #[must_use]
    pub fn has_response_permit(&self) -> bool {
        self.response.is_some()
    }
}

#[cfg(test)]
#[path = "memory_budget_tests.rs"]
mod tests;
