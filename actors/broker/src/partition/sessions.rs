//! The broker's fetch sessions: those of clients, sharded to reduce lock contention between cores,
//! and those of followers.

use std::sync::Arc;

use ottla_log::partition::{
    FetchConclusion, FetchContext, FetchSessions, FetchedState, SessionError, SessionKind,
    SessionRequest,
};
use ottla_runtime::{MemoryBudget, machine_memory, monotonic_ms, random};
use parking_lot::Mutex;

use super::follower_sessions::FollowerSessions;
use crate::throttle::{ReassignmentRate, Side, Throttle};

const SHARDS: usize = 8;

/// The least memory budget for the requests of followers: enough for several to list 10,000
/// partitions each at once. Their records leave from the page cache, and do not count.
const REPLICATION_MEMORY_BYTES: usize = 64 << 20;
/// A large machine gives that budget its memory divided by this.
const REPLICATION_MEMORY_DIVISOR: usize = 128;

/// Every incremental fetch session of the broker (KIP-227).
pub struct FetchSessionCache {
    shards: Vec<Mutex<FetchSessions>>,
    random: Mutex<fastrand::Rng>,
    /// The sessions of followers.
    pub(crate) followers: FollowerSessions,
    /// The leader-side replication throttle for followers outside the ISR.
    pub(crate) throttle: Throttle,
    /// Limits what is sent to replicas that are being added.
    pub(crate) reassignment_rate: ReassignmentRate,
    /// The memory budget of the connections of other nodes. Produce requests with acks=all hold the
    /// clients' budget until followers have fetched or are fenced, so neither may wait for it.
    pub(crate) replication_memory: Arc<MemoryBudget>,
}

impl FetchSessionCache {
    /// Creates a cache for `slots` sessions (`max.incremental.fetch.session.cache.slots`).
    #[must_use]
    pub(crate) fn new(slots: usize) -> Self {
        let shard = |index: usize| {
            let slots = slots / SHARDS + usize::from(index < slots % SHARDS);
            let number = |value: usize| i32::try_from(value).unwrap_or(0);
            Mutex::new(FetchSessions::new(slots, number(index), number(SHARDS)))
        };
        let share = machine_memory().map_or(0, |memory| memory / REPLICATION_MEMORY_DIVISOR);
        Self {
            shards: (0..SHARDS).map(shard).collect(),
            random: Mutex::new(fastrand::Rng::with_seed(random())),
            followers: FollowerSessions::default(),
            throttle: Throttle::new(Side::Leader),
            reassignment_rate: ReassignmentRate::default(),
            replication_memory: MemoryBudget::new(share.max(REPLICATION_MEMORY_BYTES) as u64),
        }
    }

    /// Applies a fetch request to its session and returns the partitions to read.
    ///
    /// # Errors
    /// The request names an unusable session.
    pub(crate) fn begin(&self, request: SessionRequest) -> Result<FetchContext, SessionError> {
        self.with_shard(request.id, |shard| shard.begin(monotonic_ms(), request))
    }

    /// Updates the session with the read results and selects those that go into the response.
    ///
    /// # Errors
    /// Another request has advanced the session in the meantime.
    pub(crate) fn conclude(
        &self,
        context: &FetchContext,
        found: &[FetchedState],
    ) -> Result<FetchConclusion, SessionError> {
        let id = match context.kind {
            SessionKind::Incremental { id, .. } => id,
            // A new session goes to a random shard.
            SessionKind::Full => (self.next_random() >> 1).max(1).cast_signed(),
            SessionKind::Sessionless => 0,
        };
        self.with_shard(id, |shard| {
            shard.conclude(monotonic_ms(), context, found, || self.next_random())
        })
    }

    /// Calls `f` with the shard of session `id`. Fetches without a session, such as all of
    /// librdkafka's, get an empty shard of their own, so that they do not meet at one lock.
    fn with_shard<T>(&self, id: i32, f: impl FnOnce(&mut FetchSessions) -> T) -> T {
        if id == 0 {
            return f(&mut FetchSessions::new(0, 0, 1));
        }
        let index = usize::try_from(id.unsigned_abs()).unwrap_or(0) % SHARDS;
        f(&mut self.shards[index].lock())
    }

    /// Returns a pseudo-random number from a randomly seeded RNG, which is sufficient for session
    /// ids.
    fn next_random(&self) -> u32 {
        self.random.lock().u32(..)
    }
}
