//! The consumer's fetch state machine: it turns positions into requests, and responses into
//! records.
//!
//! ```text
//! assign ─► Committed ─► Policy ─► Seek ─► Ready ─► Fetch ─► fetched bytes ─► take: records
//!              │  (no offset)       ▲  ▲      │ ▲
//!              └─ (an offset) ──────┼──┼──►   │ └ Validate ◄─ a new leader (KIP-320)
//!                             seek ─┘  └──────┘ out of range
//! ```
//!
//! Each partition is prefetched from the end of its buffered data, so that the next bytes arrive
//! while the application reads. Memory is bounded per partition and in total.
//!
//! A fetch goes to a broker only when all the partitions to fetch from that broker have buffer
//! space. A full partition that was left out could not be fetched again until the long poll for the
//! others had ended.
//!
//! Every seek or reset gives a partition a new version number, and responses to requests made under
//! an older version are dropped.

mod aborted;
mod batches;
mod config;
mod error;
mod fetched;
mod limits;
mod offsets;
mod partition;
pub mod read_queue;
mod record;
mod responses;
mod session;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

pub use aborted::AbortedTransactions;
pub use batches::FetchedBatches;
pub use config::{FetcherConfig, IsolationLevel, ResetPolicy, UnknownReset};
pub use error::FetchError;
use fetched::Fetched;
pub use fetched::FetchedRecords;
use kafka_protocol::messages::FetchRequest;
pub use limits::{DecompressionLimits, detach, size_of_record};
use ottla_wire::base::{
    BrokerId, HashMap, LeaderEpoch, Offset, Tick, TopicId, TopicName, TopicPartition,
};
use partition::{Origin, Partition, Phase};
pub use partition::{Position, SeekTo};
pub use record::ConsumerRecord;
pub use session::FETCH_BY_ID;
use session::{FetchParams, Session};

use super::Metadata;

/// A ListOffsets query for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OffsetQuery {
    /// The partition.
    pub partition: TopicPartition,
    /// The target: -2 for the earliest offset, -1 for the latest, otherwise the first record at or
    /// after this time.
    pub timestamp: i64,
    /// The current leader epoch, if known.
    pub leader_epoch: LeaderEpoch,
}

/// An OffsetForLeaderEpoch query that validates a position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EpochQuery {
    /// The partition.
    pub partition: TopicPartition,
    /// The epoch whose end offset is requested.
    pub epoch: LeaderEpoch,
    /// The current leader epoch, if known.
    pub leader_epoch: LeaderEpoch,
}

/// An action for the actor to perform.
#[derive(Debug, PartialEq)]
pub(crate) enum Output {
    /// Send a Fetch request and pass the response to [`Fetcher::on_fetched`].
    Fetch {
        /// The request id.
        id: u64,
        /// The target broker.
        node: BrokerId,
        /// The request, valid in any version from 4 to `max_version`.
        request: FetchRequest,
        /// A version with topic ids, unless the id of a topic is unknown.
        max_version: i16,
    },
    /// Send a ListOffsets request and pass the response to [`Fetcher::on_offsets`].
    ListOffsets {
        /// The request id.
        id: u64,
        /// The target broker.
        node: BrokerId,
        /// The offsets to look up.
        queries: Vec<OffsetQuery>,
    },
    /// Send an OffsetForLeaderEpoch request and pass the response to [`Fetcher::on_epoch_ends`].
    EpochEnds {
        /// The request id.
        id: u64,
        /// The target broker.
        node: BrokerId,
        /// The epochs to look up.
        queries: Vec<EpochQuery>,
    },
    /// Fetch the group's committed offsets and pass them to [`Fetcher::on_committed`].
    Committed {
        /// The request id.
        id: u64,
        /// The partitions whose offsets are needed.
        partitions: Vec<TopicPartition>,
    },
    /// Refresh this topic's metadata to find its leaders.
    NeedMetadata(TopicName),
}

/// The actions for the actor, in order.
pub(crate) type Outputs = Vec<Output>;

/// An in-flight request to a broker or to the coordinator.
#[derive(Debug)]
struct InFlightRequest {
    node: Option<BrokerId>,
    /// Each requested partition, with its version (a number that changes on every seek or reset)
    /// and its offset at the time of the request.
    partitions: Vec<(TopicPartition, u64, Offset)>,
}

#[derive(Debug, Default)]
struct Node {
    session: Session,
    fetching: bool,
    not_before: u64,
}

/// The fetch state machine.
#[derive(Debug)]
pub(crate) struct Fetcher {
    config: FetcherConfig,
    pub(crate) limits: Option<Arc<DecompressionLimits>>,
    /// A batch whose header has only earlier timestamps is skipped.
    pub(crate) min_timestamp: i64,
    /// Whether a reset that would skip deleted records, and a fetch that would skip dropped jobs,
    /// is reported as an error instead.
    pub(crate) stops_at_gaps: bool,
    partitions: BTreeMap<TopicPartition, Partition>,
    nodes: BTreeMap<BrokerId, Node>,
    /// Fetched data that is not consumed yet, in arrival order.
    fetched: VecDeque<Fetched>,
    in_flight: HashMap<u64, InFlightRequest>,
    next_id: u64,
    next_version: u64,
    errors: VecDeque<FetchError>,
    /// The partitions consumed from since the application's last poll began.
    touched: BTreeSet<TopicPartition>,
    /// Whether buffer space was freed since the state machine was last polled.
    drained: bool,
}

impl Fetcher {
    /// Creates a fetcher without an assignment.
    #[must_use]
    pub(crate) fn new(config: FetcherConfig) -> Self {
        Self {
            config,
            limits: None,
            min_timestamp: 0,
            stops_at_gaps: false,
            partitions: BTreeMap::new(),
            nodes: BTreeMap::new(),
            fetched: VecDeque::new(),
            in_flight: HashMap::default(),
            next_id: 0,
            next_version: 0,
            errors: VecDeque::new(),
            touched: BTreeSet::new(),
            drained: false,
        }
    }

    /// The fetcher's settings.
    #[must_use]
    pub(crate) fn config(&self) -> &FetcherConfig {
        &self.config
    }

    /// Replaces the assignment. Retained partitions keep their positions. New ones start at the
    /// group's committed offset if `committed` is set, or else follow the reset policy.
    pub(crate) fn assign(&mut self, wanted: &BTreeSet<TopicPartition>, committed: bool) {
        self.partitions.retain(|partition, _| wanted.contains(partition));
        self.fetched.retain(|fetched| wanted.contains(&fetched.partition));
        self.errors.retain(|error| wanted.contains(error.partition()));
        let phase = if committed { Phase::Committed } else { Phase::Policy };
        for partition in wanted {
            if !self.partitions.contains_key(partition) {
                let state = Partition::new(phase, self.new_version());
                self.partitions.insert(partition.clone(), state);
            }
        }
    }

    /// The assigned partitions.
    pub(crate) fn assignment(&self) -> impl Iterator<Item = &TopicPartition> {
        self.partitions.keys()
    }

    /// The id of the topic that the positions belong to, for a consumer of one topic.
    pub(crate) fn topic_id(&self) -> Option<TopicId> {
        self.partitions.values().map(|state| state.topic_id).find(|id| !id.is_nil())
    }

    /// The known ids of the topics that the positions belong to.
    pub(crate) fn topic_ids(&self) -> BTreeMap<TopicName, TopicId> {
        let known = self.partitions.iter().filter(|(_, state)| !state.topic_id.is_nil());
        known.map(|(partition, state)| (partition.topic.clone(), state.topic_id)).collect()
    }

    /// Whether a partition is assigned.
    #[must_use]
    pub(crate) fn is_assigned(&self, partition: &TopicPartition) -> bool {
        self.partitions.contains_key(partition)
    }

    /// Seeks to a position. Returns false if the partition is not assigned.
    pub(crate) fn seek(&mut self, partition: &TopicPartition, to: Position) -> bool {
        let version = self.new_version();
        let Some(state) = self.partitions.get_mut(partition) else { return false };
        let leader = state.leader_epoch;
        state.move_to(to, leader, version);
        state.origin = Origin::Application;
        state.follows_group = false;
        self.discard_buffered(partition);
        true
    }

    /// Seeks to the beginning, the end or a timestamp. Returns false if the partition is not
    /// assigned.
    pub(crate) fn seek_to(&mut self, partition: &TopicPartition, to: SeekTo) -> bool {
        let version = self.new_version();
        let Some(state) = self.partitions.get_mut(partition) else { return false };
        state.reset(Phase::Seek(to), version);
        state.follows_group = false;
        self.discard_buffered(partition);
        true
    }

    /// Restarts all partitions at the group's committed offsets.
    pub(crate) fn seek_to_committed(&mut self) {
        let version = self.new_version();
        self.partitions.values_mut().for_each(|state| state.reset(Phase::Committed, version));
        self.fetched.clear();
        self.errors.clear();
    }

    /// Discards the data and errors buffered for a partition's previous position.
    fn discard_buffered(&mut self, partition: &TopicPartition) {
        self.fetched.retain(|fetched| fetched.partition != *partition);
        self.errors.retain(|error| error.partition() != partition);
    }

    /// Pauses or resumes a partition. Returns false if it is not assigned.
    pub(crate) fn pause(&mut self, partition: &TopicPartition, paused: bool) -> bool {
        let state = self.partitions.get_mut(partition);
        state.is_some_and(|state| {
            state.paused = paused;
            true
        })
    }

    /// The paused partitions.
    pub(crate) fn paused(&self) -> impl Iterator<Item = &TopicPartition> {
        self.partitions.iter().filter(|(_, state)| state.paused).map(|(partition, _)| partition)
    }

    /// The position in a partition, once it is known.
    #[must_use]
    pub(crate) fn position(&self, partition: &TopicPartition) -> Option<Position> {
        self.partitions.get(partition)?.valid_position()
    }

    /// The offset below which the dropped jobs of a partition are no gap.
    #[must_use]
    pub(crate) fn accepted_end(&self, partition: &TopicPartition) -> Offset {
        self.partitions.get(partition).map_or(Offset::ZERO, |state| state.accepted_end)
    }

    /// Raises [`Self::accepted_end`].
    pub(crate) fn accept_dropped_jobs(&mut self, partition: &TopicPartition, end: Offset) {
        if let Some(state) = self.partitions.get_mut(partition) {
            state.accepted_end = state.accepted_end.max(end);
        }
    }

    /// The positions of all partitions that have one.
    #[must_use]
    pub(crate) fn positions(&self) -> BTreeMap<TopicPartition, Position> {
        let known = self.partitions.iter();
        known.filter_map(|(name, state)| Some((name.clone(), state.valid_position()?))).collect()
    }

    /// The positions at the start of the application's last poll. Records before these positions
    /// count as processed, so auto-commit may commit them.
    #[must_use]
    pub(crate) fn processed(&self) -> BTreeMap<TopicPartition, Position> {
        let known = self.partitions.iter();
        known.filter_map(|(name, state)| Some((name.clone(), state.processed?))).collect()
    }

    /// The consumer lag in a partition, according to the last fetch response: measured to the high
    /// watermark, or to the last stable offset under `read_committed`.
    #[must_use]
    pub(crate) fn lag(&self, partition: &TopicPartition) -> Option<i64> {
        let state = self.partitions.get(partition)?;
        let end = match self.config.isolation {
            IsolationLevel::ReadUncommitted => state.high_watermark,
            IsolationLevel::ReadCommitted => state.last_stable,
        };
        (end.0 >= 0).then_some(end.0.saturating_sub(state.valid_position()?.offset.0).max(0))
    }

    /// The log start offset of a partition, according to the last response.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn log_start(&self, partition: &TopicPartition) -> Option<Offset> {
        Some(self.partitions.get(partition)?.log_start).filter(|start| start.0 >= 0)
    }

    /// Notes that the application polls again, so all records returned before count as processed.
    pub(crate) fn on_application_poll(&mut self) {
        for partition in std::mem::take(&mut self.touched) {
            if let Some(state) = self.partitions.get_mut(&partition) {
                state.processed = state.valid_position();
            }
        }
    }

    /// Whether [`take`](Self::take) has records or an error to return.
    #[must_use]
    pub(crate) fn has_records(&self) -> bool {
        let ready = |fetched: &Fetched| {
            let state = self.partitions.get(&fetched.partition);
            state.is_some_and(|state| !state.paused && state.broken.is_none())
        };
        !self.errors.is_empty() || self.fetched.iter().any(ready) || self.broken().is_some()
    }

    /// Takes up to `limit` records from any partitions, in order within each partition.
    ///
    /// # Errors
    /// A partition cannot be read. Corrupt records are reported on every call until the application
    /// seeks or pauses, but only when there are no other records to return.
    pub(crate) fn take(&mut self, limit: usize) -> Result<Vec<ConsumerRecord>, FetchError> {
        if let Some(error) = self.errors.pop_front() {
            return Err(error);
        }
        let mut records = Vec::new();
        let mut held = VecDeque::new();
        let mut bytes_left = self.limits.as_ref().map_or(usize::MAX, |it| it.reader_bytes);
        while let Some(mut fetched) = self.fetched.pop_front() {
            if records.len() >= limit || bytes_left == 0 {
                self.fetched.push_front(fetched);
                break;
            }
            let Some(state) = self.partitions.get_mut(&fetched.partition) else { continue };
            if state.paused || state.broken.is_some() {
                held.push_back(fetched);
                continue;
            }
            records
                .reserve((limit - records.len()).min(fetched.size() / size_of::<ConsumerRecord>()));
            let failed = fill(&mut records, limit, &mut bytes_left, &mut fetched, &self.config);
            let next = fetched.next;
            debug_assert!(next >= state.position.offset, "{}: back to {next}", fetched.partition);
            state.position.offset = next;
            if fetched.epoch.0 >= 0 {
                state.position.epoch = fetched.epoch;
            }
            self.touched.insert(fetched.partition.clone());
            match failed {
                None if records.len() >= limit || bytes_left == 0 => {
                    self.fetched.push_front(fetched)
                }
                None => {
                    state.buffered = state.buffered.saturating_sub(fetched.size());
                    state.halted &= state.buffered > 0;
                    self.drained = true;
                }
                Some(error) => {
                    let (partition, offset) = (fetched.partition.clone(), fetched.next);
                    state.broken = Some(FetchError::Broken { partition, offset, error });
                    held.push_back(fetched);
                }
            }
        }
        held.append(&mut self.fetched);
        self.fetched = held;
        match self.broken() {
            Some(error) if records.is_empty() => Err(error.clone()),
            _ => Ok(records),
        }
    }

    /// The corruption error of the first unpaused partition that has one.
    fn broken(&self) -> Option<&FetchError> {
        let wanted = self.partitions.values().filter(|state| !state.paused);
        wanted.filter_map(|state| state.broken.as_ref()).next()
    }

    fn new_version(&mut self) -> u64 {
        self.next_version += 1;
        self.next_version
    }

    fn id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    /// Whether the application has freed buffer space, so that a [`poll`](Self::poll) may fetch
    /// more.
    #[must_use]
    pub(crate) fn has_freed_space(&self) -> bool {
        self.drained
    }

    /// Emits the requests that are due.
    pub(crate) fn poll(&mut self, now: Tick, metadata: &Metadata, out: &mut Outputs) {
        self.drained = false;
        self.check_topic_ids(metadata);
        self.apply_policy(now);
        self.check_leader_changes(metadata, out);
        self.request_offsets(now, metadata, out);
        self.fetch(now, metadata, out);
    }

    /// When this state machine must be polled next if no event comes first, in monotonic
    /// milliseconds.
    #[must_use]
    pub(crate) fn next_deadline(&self, now: Tick) -> Option<u64> {
        let partitions = self.partitions.values().filter(|state| !state.lookup_in_flight);
        let partitions = partitions.map(|state| state.not_before);
        let nodes = self.nodes.values().filter(|node| !node.fetching).map(|node| node.not_before);
        partitions.chain(nodes).filter(|at| *at > now.monotonic_ms).min()
    }

    fn fetch(&mut self, now: Tick, metadata: &Metadata, out: &mut Outputs) {
        let share = usize::try_from(self.config.partition_max_bytes).unwrap_or(0);
        let held: usize = self
            .partitions
            .values()
            .filter(|state| !state.paused)
            .map(|state| state.buffered)
            .sum();
        if held >= self.config.buffer_bytes.max(1) {
            return;
        }
        let mut requests: BTreeMap<BrokerId, Vec<&TopicPartition>> = BTreeMap::new();
        let mut full = BTreeSet::new();
        for (partition, state) in &self.partitions {
            if !state.is_fetchable() {
                continue;
            }
            let Some(leader) = metadata.leader(partition) else { continue };
            if state.buffered >= share.max(1) {
                full.insert(leader);
            } else if state.not_before <= now.monotonic_ms {
                requests.entry(leader).or_default().push(partition);
            }
        }
        let requests: Vec<(BrokerId, Vec<TopicPartition>)> = requests
            .into_iter()
            .filter(|(leader, _)| !full.contains(leader))
            .map(|(leader, partitions)| (leader, partitions.into_iter().cloned().collect()))
            .collect();
        for (node, partitions) in requests {
            let known = self.nodes.entry(node).or_default();
            if !known.fetching && known.not_before <= now.monotonic_ms {
                self.fetch_from(node, partitions, out);
            }
        }
    }

    fn fetch_from(&mut self, node: BrokerId, names: Vec<TopicPartition>, out: &mut Outputs) {
        let id = self.id();
        let mut requests = BTreeMap::new();
        let mut partitions = Vec::new();
        let known = self.nodes.entry(node).or_default();
        for name in names {
            let Some(state) = self.partitions.get(&name) else { continue };
            // A session reports a high watermark only when it changes. If that report was dropped
            // by a seek or a new assignment, only a full fetch makes the lag known.
            if state.high_watermark == Offset::NONE && known.session.contains(&name) {
                known.session.on_no_response();
            }
            let (offset, leader_epoch) = (state.next_fetch, state.leader_epoch);
            let (topic_id, max_bytes) = (state.topic_id, self.config.partition_max_bytes);
            requests
                .insert(name.clone(), FetchParams { topic_id, offset, leader_epoch, max_bytes });
            partitions.push((name, state.version, offset));
        }
        known.fetching = true;
        let mut request = known
            .session
            .request(requests)
            .with_replica_id((-1).into())
            .with_max_wait_ms(self.config.max_wait_ms)
            .with_min_bytes(self.config.min_bytes)
            .with_max_bytes(self.config.max_bytes)
            .with_isolation_level(self.config.isolation.code());
        if self.stops_at_gaps {
            request.unknown_tagged_fields = ottla_wire::dropped_jobs::ask();
        }
        self.in_flight.insert(id, InFlightRequest { node: Some(node), partitions });
        out.push(Output::Fetch { id, node, request, max_version: known.session.max_version() });
    }

    /// Returns the requests that close the fetch sessions.
    #[must_use]
    pub(crate) fn close(&mut self) -> Vec<(BrokerId, FetchRequest)> {
        self.partitions.clear();
        self.fetched.clear();
        let closing = self.nodes.iter_mut();
        closing.filter_map(|(node, known)| Some((*node, known.session.close()?))).collect()
    }
}

fn fill(
    records: &mut Vec<ConsumerRecord>,
    limit: usize,
    bytes_left: &mut usize,
    fetched: &mut Fetched,
    config: &FetcherConfig,
) -> Option<ottla_wire::record::RecordError> {
    while records.len() < limit && *bytes_left > 0 {
        match fetched.next_record(config) {
            Some(Ok(record)) if fetched.limits.is_some() => {
                *bytes_left = bytes_left.saturating_sub(size_of_record(&record));
                // The last record may be large, and keeps at most one batch in memory.
                records.push(if *bytes_left == 0 { record } else { detach(record) });
            }
            Some(Ok(record)) => records.push(record),
            Some(Err(error)) => return Some(error),
            None => return None,
        }
    }
    None
}

#[cfg(test)]
mod tests;
