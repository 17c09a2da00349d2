//! An incremental fetch session (KIP-227): a client's partitions, cached between requests.

use std::collections::BTreeMap;
use std::hash::BuildHasher;

use ottla_wire::base::{HashMap, LeaderEpoch, Offset, SeededState, TopicId, TopicName};

/// A topic reference in a Fetch request: by name up to version 12, by id from version 13.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TopicRef {
    /// The topic name.
    Name(TopicName),
    /// The topic id (KIP-516).
    Id(TopicId),
}

/// One partition of a fetch request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchRequestPartition {
    /// The topic name or id.
    pub topic: TopicRef,
    /// The partition's index.
    pub partition: i32,
    /// The first offset to fetch.
    pub fetch_offset: Offset,
    /// `max.partition.fetch.bytes`.
    pub max_bytes: i32,
    /// The leader epoch known to the client; -1 if not specified.
    pub current_leader_epoch: LeaderEpoch,
    /// The epoch of the client's last fetched record; -1 if not specified.
    pub last_fetched_epoch: LeaderEpoch,
    /// A follower's log start offset; -1 if not specified.
    pub log_start: Offset,
}

/// Removes duplicate partitions from a request. The last entry wins, at the position of the first
/// (`FetchRequest.fetchData`).
#[must_use]
pub fn dedup_partitions(partitions: Vec<FetchRequestPartition>) -> Vec<FetchRequestPartition> {
    if partitions.len() < 2 || !may_repeat(&partitions) {
        return partitions;
    }
    let mut indexes: HashMap<Key, usize> =
        HashMap::with_capacity_and_hasher(partitions.len(), SeededState::default());
    let mut unique: Vec<FetchRequestPartition> = Vec::with_capacity(partitions.len());
    for partition in partitions {
        let index = indexes.entry((partition.topic.clone(), partition.partition));
        let index = *index.or_insert(unique.len());
        match unique.get_mut(index) {
            Some(named) => *named = partition,
            None => unique.push(partition),
        }
    }
    unique
}

/// Whether two partitions have the same fingerprint. Sorting those is much cheaper than a map of
/// the partitions, which hardly any request needs.
fn may_repeat(partitions: &[FetchRequestPartition]) -> bool {
    let (hasher, mut prints) = (SeededState::default(), Vec::with_capacity(partitions.len()));
    for run in partitions.chunk_by(|one, next| one.topic == next.topic) {
        let topic = hasher.hash_one(run.first().map(|first| &first.topic));
        prints.extend(run.iter().map(|it| topic.wrapping_add_signed(it.partition.into())));
    }
    prints.sort_unstable();
    prints.array_windows().any(|[one, next]| one == next)
}

/// The parts of a partition's fetch result that the session tracks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchedState {
    /// Whether the response is an error.
    pub failed: bool,
    /// Whether the response has records.
    pub has_records: bool,
    /// Whether the response has a diverging epoch.
    pub diverging: bool,
    /// The high watermark in the response.
    pub high_watermark: Offset,
    /// The log start offset in the response.
    pub log_start: Offset,
}

/// A partition cached in a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SessionPartition {
    /// The client's latest fetch parameters for this partition.
    pub request: FetchRequestPartition,
    sent_high_watermark: Offset,
    sent_log_start: Offset,
}

impl SessionPartition {
    fn new(request: FetchRequestPartition) -> Self {
        Self { request, sent_high_watermark: Offset::NONE, sent_log_start: Offset::NONE }
    }

    /// Returns whether the response must include this partition, and records the offsets sent.
    fn update_for_response(&mut self, found: &FetchedState) -> bool {
        let mut must_respond = found.has_records || found.diverging;
        if self.sent_high_watermark != found.high_watermark {
            self.sent_high_watermark = found.high_watermark;
            must_respond = true;
        }
        if self.sent_log_start != found.log_start {
            self.sent_log_start = found.log_start;
            must_respond = true;
        }
        if found.failed {
            // Forget the high watermark that was sent, so that the partition is included in a
            // response again after the error clears, even with unchanged offsets.
            self.sent_high_watermark = Offset::NONE;
            must_respond = true;
        }
        must_respond
    }
}

type Key = (TopicRef, i32);

/// The state of one session. Partitions keep the client's order, but one that returned records
/// moves to the end, so that every partition gets its share of `max.bytes`.
#[derive(Debug)]
pub(crate) struct FetchSession {
    /// Whether the session identifies topics by id instead of by name.
    pub uses_topic_ids: bool,
    /// Whether the session belongs to a follower instead of a client.
    pub privileged: bool,
    /// When the session was created.
    pub created_ms: u64,
    /// When the session was last used.
    pub last_used_ms: u64,
    /// The epoch the next request must have.
    pub epoch: i32,
    order: BTreeMap<u64, SessionPartition>,
    ranks: HashMap<Key, u64>,
    next_rank: u64,
}

impl FetchSession {
    /// Creates an empty session at `now_ms`.
    #[must_use]
    pub(crate) fn new(now_ms: u64, uses_topic_ids: bool, privileged: bool) -> Self {
        Self {
            uses_topic_ids,
            privileged,
            created_ms: now_ms,
            last_used_ms: now_ms,
            epoch: 1,
            order: BTreeMap::new(),
            ranks: HashMap::default(),
            next_rank: 0,
        }
    }

    /// The number of partitions in the session.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.order.len()
    }

    /// Whether the session has no partitions.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// The session's partitions, in the order they are served.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = &FetchRequestPartition> {
        self.order.values().map(|partition| &partition.request)
    }

    /// Adds a partition or updates its fetch parameters.
    pub(crate) fn set(&mut self, request: FetchRequestPartition) {
        let key = (request.topic.clone(), request.partition);
        let known = self.ranks.get(&key).and_then(|rank| self.order.get_mut(rank));
        match known {
            Some(partition) => partition.request = request,
            None => {
                let rank = self.next_rank();
                self.ranks.insert(key, rank);
                self.order.insert(rank, SessionPartition::new(request));
            }
        }
    }

    /// Removes a partition.
    pub(crate) fn forget(&mut self, topic: TopicRef, partition: i32) {
        if let Some(rank) = self.ranks.remove(&(topic, partition)) {
            self.order.remove(&rank);
        }
    }

    /// Returns whether the response must include this partition, and records the offsets sent. A
    /// partition with records moves to the end.
    pub(crate) fn update_for_response(
        &mut self,
        topic: &TopicRef,
        partition: i32,
        found: &FetchedState,
    ) -> bool {
        let key = (topic.clone(), partition);
        let Some(rank) = self.ranks.get(&key).copied() else { return true };
        let Some(known) = self.order.get_mut(&rank) else { return true };
        let must_respond = known.update_for_response(found);
        if found.has_records
            && let Some(known) = self.order.remove(&rank)
        {
            let last = self.next_rank();
            self.ranks.insert(key, last);
            self.order.insert(last, known);
        }
        must_respond
    }

    fn next_rank(&mut self) -> u64 {
        self.next_rank += 1;
        self.next_rank
    }
}
