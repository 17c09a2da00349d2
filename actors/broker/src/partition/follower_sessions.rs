//! The fetch sessions of this broker's followers, and detection of followers that stopped fetching.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_log::partition::{FollowerSession, SessionError, SessionRequest};
use ottla_runtime::random;
use ottla_wire::base::BrokerId;
use parking_lot::Mutex;

use super::ReadyPartitions;
use super::followed::FollowedPartitions;

/// The maximum number of sessions. Beyond it the oldest is evicted, and its follower opens another.
const MAX_SESSIONS: usize = 4_096;

/// How long a disconnected follower may take to reconnect.
const RECONNECT_MS: u64 = 300;

/// The slowest link that is allowed for: 10 Mbit/s, shared by two followers.
const MIN_BYTES_PER_MS: u64 = 600;

/// The cached session of one replica fetcher.
struct CachedSession {
    id: i32,
    follower: BrokerId,
    /// The client id of the fetcher.
    fetcher: String,
    /// The session; `None` while a request is using it.
    session: Option<Box<OpenSession>>,
    /// The time since the last request.
    idle_ms: u64,
}

/// A follower's session while one request is using it.
#[derive(Default)]
pub(crate) struct OpenSession {
    /// The session id; 0 if the session ends with the request.
    pub(crate) id: i32,
    /// The session epoch expected in the next request.
    epoch: i32,
    /// The per-partition state of the session.
    pub(crate) session: FollowerSession,
    /// The partitions that have signaled a change, such as new records, and must be read again.
    pub(crate) ready: Arc<ReadyPartitions>,
    pub(crate) followed: FollowedPartitions,
    /// From when a response with records carries all changed high watermarks again.
    pub(crate) watermarks_due_ms: u64,
    /// Whether the connection of the last request has closed.
    pub(crate) disconnected: bool,
    /// The time that the last response may need in transit, beyond the idle timeout.
    transit_ms: u64,
}

impl OpenSession {
    /// Records the size of a response's records. A follower asks for no more than it can receive
    /// within the idle timeout, but the first batch is sent whole, however large it is.
    pub(crate) fn on_response(&mut self, bytes: u64, max_bytes: u32) {
        self.transit_ms = if bytes > u64::from(max_bytes) { bytes / MIN_BYTES_PER_MS } else { 0 };
    }
}

/// The fetch sessions of all followers.
#[derive(Default)]
pub(crate) struct FollowerSessions(Mutex<Vec<CachedSession>>);

impl FollowerSessions {
    /// Takes the fetch session that a follower's request names out of the cache and applies the
    /// request's partition changes; a full fetch gets a new session. The session must be
    /// [released](Self::release) afterwards.
    ///
    /// # Errors
    /// The session is unknown or its epoch does not match.
    pub(crate) fn open(
        &self,
        follower: BrokerId,
        fetcher: &str,
        request: SessionRequest,
    ) -> Result<Box<OpenSession>, SessionError> {
        let mut kept = self.0.lock();
        let mut open = if request.epoch > 0 {
            let known = kept.iter_mut().find(|it| it.id == request.id && it.follower == follower);
            let known = known.ok_or(SessionError::NotFound)?;
            let is_next = |open: &mut Box<OpenSession>| open.epoch == request.epoch;
            known.session.take_if(is_next).ok_or(SessionError::InvalidEpoch)?
        } else {
            // A full fetch replaces the fetcher's previous session, which may be stale.
            kept.retain(|it| it.follower != follower || it.fetcher != fetcher);
            let id = if request.epoch < 0 { 0 } else { ((random() >> 33) as i32).max(1) };
            if id != 0 {
                if kept.len() == MAX_SESSIONS {
                    kept.remove(0);
                }
                let fetcher = fetcher.to_owned();
                kept.push(CachedSession { id, follower, fetcher, session: None, idle_ms: 0 });
            }
            Box::new(OpenSession { id, ..OpenSession::default() })
        };
        drop(kept);
        open.epoch = request.epoch.checked_add(1).unwrap_or(1);
        // Remove forgotten partitions before adding new ones: a partition whose leadership moved
        // away and came back may be in both lists.
        for (topic, partition) in request.forgotten {
            open.session.forget(topic, partition);
            // Another partition may get its number.
            open.followed = FollowedPartitions::default();
        }
        request.partitions.into_iter().for_each(|partition| open.session.upsert(partition));
        Ok(open)
    }

    /// Whether the session is still the fetcher's latest.
    pub(crate) fn is_current(&self, open: &OpenSession) -> bool {
        open.id == 0 || self.0.lock().iter().any(|it| it.id == open.id)
    }

    /// Returns a session to the cache after its request has completed.
    pub(crate) fn release(&self, open: Box<OpenSession>) {
        if let Some(kept) = self.0.lock().iter_mut().find(|it| it.id == open.id) {
            (kept.session, kept.idle_ms) = (Some(open), 0);
        }
    }

    /// Advances idle times by `passed_ms` and returns the followers whose fetchers have all
    /// disconnected or been idle for `idle_timeout_ms`. A session is closed after `forget_ms`.
    ///
    /// The caller passes the elapsed time and no clock is read here, so that a stall of this broker
    /// does not make its followers look idle.
    pub(crate) fn absent(
        &self,
        passed_ms: u64,
        idle_timeout_ms: u64,
        forget_ms: u64,
    ) -> Vec<BrokerId> {
        let mut absent = BTreeMap::new();
        self.0.lock().retain_mut(|kept| {
            let is_absent = absent.entry(kept.follower).or_insert(true);
            let Some(session) = &kept.session else {
                *is_absent = false;
                return true;
            };
            let timeout_ms = if session.disconnected { RECONNECT_MS } else { idle_timeout_ms };
            *is_absent &= kept.idle_ms >= timeout_ms + session.transit_ms;
            kept.idle_ms += passed_ms;
            kept.idle_ms <= forget_ms + session.transit_ms
        });
        absent.into_iter().filter_map(|(id, is_absent)| is_absent.then_some(id)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLLOWER: BrokerId = BrokerId(2);

    fn open(sessions: &FollowerSessions, fetcher: &str) -> Box<OpenSession> {
        let request = SessionRequest {
            id: 0,
            epoch: 0,
            uses_topic_ids: true,
            privileged: false,
            partitions: Vec::new(),
            forgotten: Vec::new(),
        };
        sessions.open(FOLLOWER, fetcher, request).expect("a new session")
    }

    /// Returns which of the next twenty checks, half a second apart, report the follower absent.
    fn absences(sessions: &FollowerSessions) -> Vec<u32> {
        (0..20).filter(|_| sessions.absent(500, 2_000, 3_000) == [FOLLOWER]).collect()
    }

    #[test]
    fn a_follower_gets_time_to_receive_an_oversized_batch() {
        for (bytes, first_absence) in [(600_000, 4), (600_001, 6)] {
            let sessions = FollowerSessions::default();
            let mut session = open(&sessions, "a");
            session.on_response(bytes, 600_000);
            sessions.release(session);
            assert_eq!(absences(&sessions).first(), Some(&first_absence));
        }
    }

    #[test]
    fn each_fetcher_has_one_session() {
        let sessions = FollowerSessions::default();
        let opened = ["a", "b", "a"].map(|fetcher| open(&sessions, fetcher));
        assert_eq!(opened.map(|it| sessions.is_current(&it)), [false, true, true]);
    }

    #[test]
    fn a_follower_is_absent_when_none_of_its_fetchers_fetches() {
        let sessions = FollowerSessions::default();
        sessions.release(open(&sessions, "a"));
        let waiting = open(&sessions, "b");
        assert!(absences(&sessions).is_empty());
        sessions.release(waiting);
        assert_eq!(absences(&sessions), [4, 5, 6]);
        sessions.release(Box::new(OpenSession { disconnected: true, ..*open(&sessions, "a") }));
        assert_eq!(absences(&sessions), [1, 2, 3, 4, 5, 6]);
    }
}
