//! The broker's cache of incremental fetch sessions, and its eviction policy (KIP-227).

use kafka_protocol::error::ResponseError;
use ottla_wire::base::HashMap;

use super::fetch_session::{FetchRequestPartition, FetchSession, FetchedState, TopicRef};

/// The session id that means "none".
const NO_SESSION: i32 = 0;
/// The epoch that opens a session.
const INITIAL_EPOCH: i32 = 0;
/// The epoch that requests no session, or closes one.
const FINAL_EPOCH: i32 = -1;
/// How long a session is protected from eviction
/// (`FetchSession.MIN_INCREMENTAL_FETCH_SESSION_EVICTION_MS`).
const EVICTION_MS: u64 = 120_000;
/// The maximum number of partitions cached by all sessions, at about 250 bytes each. Beyond it,
/// clients fetch without a session and list all their partitions in every request.
const MAX_CACHED_PARTITIONS: usize = 1_000_000;

/// The kind of a fetch request with respect to sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionKind {
    /// A full fetch without a session.
    Sessionless,
    /// A full fetch that asks for a new session.
    Full,
    /// An incremental fetch, which lists only the changes.
    Incremental {
        /// The session id.
        id: i32,
        /// The request's epoch.
        epoch: i32,
    },
}

/// Why a request cannot use the session it names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// The session does not exist: it was evicted, or the broker restarted.
    #[error("fetch session not found")]
    NotFound,
    /// The epoch is unexpected: a request was lost or duplicated.
    #[error("invalid fetch session epoch")]
    InvalidEpoch,
    /// The session identifies topics by id and the request by name, or vice versa.
    #[error("fetch session mixes topic ids and topic names")]
    TopicId,
}

impl SessionError {
    /// The Kafka error code.
    #[must_use]
    pub fn code(self) -> ResponseError {
        match self {
            Self::NotFound => ResponseError::FetchSessionIdNotFound,
            Self::InvalidEpoch => ResponseError::InvalidFetchSessionEpoch,
            Self::TopicId => ResponseError::FetchSessionTopicIdError,
        }
    }
}

/// The session fields of a fetch request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionRequest {
    /// The session id; 0 for none.
    pub id: i32,
    /// The session epoch, which numbers the requests within the session.
    pub epoch: i32,
    /// Whether topics are identified by id.
    pub uses_topic_ids: bool,
    /// Whether the request comes from a follower.
    pub privileged: bool,
    /// The partitions of the request.
    pub partitions: Vec<FetchRequestPartition>,
    /// The partitions to remove from the session.
    pub forgotten: Vec<(TopicRef, i32)>,
}

/// A fetch request resolved against its session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchContext {
    /// The kind of fetch.
    pub kind: SessionKind,
    /// Whether topics are identified by id.
    pub uses_topic_ids: bool,
    /// Whether the request comes from a follower.
    pub privileged: bool,
    /// The partitions to read, in order.
    pub partitions: Vec<FetchRequestPartition>,
}

/// What the fetch session decides about a response: its session id and which partitions it
/// includes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchConclusion {
    /// The session id for the response.
    pub session_id: i32,
    /// For each partition of the `FetchContext`, in order, whether the response includes it.
    pub included: Vec<bool>,
}

/// One shard of the broker's cache of fetch sessions.
#[derive(Debug)]
pub struct FetchSessions {
    sessions: HashMap<i32, FetchSession>,
    /// The total number of partitions in this shard's sessions.
    partitions: usize,
    slots: usize,
    /// The shard index: this shard's session ids have this remainder modulo `shards`.
    shard: i32,
    shards: i32,
}

impl FetchSessions {
    /// Creates shard `shard` of `shards`, with capacity for `slots` sessions
    /// (`max.incremental.fetch.session.cache.slots` divided among the shards).
    #[must_use]
    pub fn new(slots: usize, shard: i32, shards: i32) -> Self {
        Self { sessions: HashMap::default(), partitions: 0, slots, shard, shards: shards.max(1) }
    }

    /// The number of sessions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Whether there are no sessions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Resolves a request against its session and returns the partitions to read.
    ///
    /// # Errors
    /// When the request names a session that it cannot use.
    pub fn begin(
        &mut self,
        now_ms: u64,
        request: SessionRequest,
    ) -> Result<FetchContext, SessionError> {
        let SessionRequest { id, epoch, uses_topic_ids, privileged, partitions, forgotten } =
            request;
        let context =
            |kind, partitions| FetchContext { kind, uses_topic_ids, privileged, partitions };
        if epoch == INITIAL_EPOCH || epoch == FINAL_EPOCH {
            // A full request closes the session it names.
            if id != NO_SESSION {
                self.remove(id);
            }
            let sessionless = epoch == FINAL_EPOCH;
            let kind = if sessionless { SessionKind::Sessionless } else { SessionKind::Full };
            return Ok(context(kind, partitions));
        }
        let session = self.sessions.get_mut(&id).ok_or(SessionError::NotFound)?;
        if session.epoch != epoch {
            return Err(SessionError::InvalidEpoch);
        }
        if session.uses_topic_ids != uses_topic_ids {
            return Err(SessionError::TopicId);
        }
        let before = session.len();
        for partition in &partitions {
            session.set(partition.clone());
        }
        for (topic, partition) in forgotten {
            session.forget(topic, partition);
        }
        self.partitions = self.partitions - before + session.len();
        if session.is_empty() {
            self.sessions.remove(&id);
            return Ok(context(SessionKind::Sessionless, partitions));
        }
        if self.partitions > self.max_partitions() {
            // The cache now holds too many partitions: close the session. The client falls back to
            // a full fetch and is served without a session.
            self.remove(id);
            return Err(SessionError::NotFound);
        }
        let session = self.sessions.get_mut(&id).ok_or(SessionError::NotFound)?;
        session.last_used_ms = now_ms;
        session.epoch = next_epoch(epoch);
        let kind = SessionKind::Incremental { id, epoch };
        Ok(context(kind, session.partitions().cloned().collect()))
    }

    /// Decides which partition results go into the fetch response; `found` is in the order of
    /// `context.partitions`. A full fetch gets a new session if there is capacity, with an id drawn
    /// from `random`.
    ///
    /// # Errors
    /// When another request has advanced the session epoch meanwhile.
    pub fn conclude(
        &mut self,
        now_ms: u64,
        context: &FetchContext,
        found: &[FetchedState],
        random: impl FnMut() -> u32,
    ) -> Result<FetchConclusion, SessionError> {
        let everything =
            |session_id| FetchConclusion { session_id, included: vec![true; found.len()] };
        match context.kind {
            SessionKind::Sessionless => Ok(everything(NO_SESSION)),
            SessionKind::Full => Ok(everything(self.create(now_ms, context, found, random))),
            SessionKind::Incremental { id, epoch } => {
                let Some(session) = self.sessions.get_mut(&id) else { return Ok(everything(id)) };
                if session.epoch != next_epoch(epoch) {
                    return Err(SessionError::InvalidEpoch);
                }
                let requested = context.partitions.iter();
                let included = requested
                    .zip(found)
                    .map(|(requested, found)| {
                        session.update_for_response(&requested.topic, requested.partition, found)
                    })
                    .collect();
                Ok(FetchConclusion { session_id: id, included })
            }
        }
    }

    fn create(
        &mut self,
        now_ms: u64,
        context: &FetchContext,
        found: &[FetchedState],
        random: impl FnMut() -> u32,
    ) -> i32 {
        let size = context.partitions.len();
        if size > self.max_partitions() {
            return NO_SESSION;
        }
        while self.sessions.len() >= self.slots || self.partitions + size > self.max_partitions() {
            if !self.evict(now_ms, context.privileged, size) {
                return NO_SESSION;
            }
        }
        let Some(id) = self.free_id(random) else { return NO_SESSION };
        let mut session = FetchSession::new(now_ms, context.uses_topic_ids, context.privileged);
        for (requested, found) in context.partitions.iter().zip(found) {
            session.set(requested.clone());
            // Record the offsets sent. `has_records` is cleared because a partition with records
            // would move to the end and change the client's partition order.
            let told = FetchedState { has_records: false, ..*found };
            session.update_for_response(&requested.topic, requested.partition, &told);
        }
        self.partitions += session.len();
        self.sessions.insert(id, session);
        id
    }

    fn remove(&mut self, id: i32) -> bool {
        let removed = self.sessions.remove(&id);
        self.partitions -= removed.as_ref().map_or(0, FetchSession::len);
        debug_assert!(
            !self.sessions.is_empty() || self.partitions == 0,
            "no sessions, no partitions"
        );
        removed.is_some()
    }

    /// This shard's share of `MAX_CACHED_PARTITIONS`.
    fn max_partitions(&self) -> usize {
        MAX_CACHED_PARTITIONS / usize::try_from(self.shards).unwrap_or(1)
    }

    fn free_id(&self, mut random: impl FnMut() -> u32) -> Option<i32> {
        let per_shard = i32::MAX / self.shards - 1;
        (0..64).find_map(|_| {
            let drawn = i32::try_from(random() >> 1).unwrap_or(1) % per_shard.max(1);
            let id = drawn * self.shards + self.shard;
            (id > 0 && !self.sessions.contains_key(&id)).then_some(id)
        })
    }

    /// Evicts one session to make room for a new one of `size` partitions. Takes the least recently
    /// used session if it has been idle for over `EVICTION_MS`. Otherwise takes the smallest
    /// session that is older than `EVICTION_MS` and smaller than the new one. A follower's
    /// (`privileged`) session outranks a consumer's, whatever their age and size.
    fn evict(&mut self, now_ms: u64, privileged: bool, size: usize) -> bool {
        let stale = self
            .sessions
            .iter()
            .min_by_key(|(id, session)| (session.last_used_ms, **id))
            .filter(|(_, session)| now_ms.saturating_sub(session.last_used_ms) > EVICTION_MS)
            .map(|(id, _)| *id);
        let victim = stale.or_else(|| {
            let is_evictable = |session: &FetchSession| {
                now_ms.saturating_sub(session.created_ms) > EVICTION_MS
                    || (privileged && !session.privileged)
            };
            self.sessions
                .iter()
                .filter(|(_, session)| is_evictable(session))
                .map(|(id, session)| ((session.privileged, session.len()), *id))
                .min()
                .filter(|(rank, _)| *rank < (privileged, size))
                .map(|(_, id)| id)
        });
        victim.is_some_and(|id| self.remove(id))
    }
}

/// Returns the fetch session epoch after `epoch`: epochs count from 1 and wrap back to 1.
fn next_epoch(epoch: i32) -> i32 {
    match epoch {
        i32::MIN..0 => FINAL_EPOCH,
        i32::MAX => 1,
        _ => epoch + 1,
    }
}

#[cfg(test)]
#[path = "session_cache_tests.rs"]
mod tests;
