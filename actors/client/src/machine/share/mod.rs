//! The state machine that fetches and acknowledges for a share consumer (KIP-932).
//!
//! A fetch locks records and counts as a delivery, so nothing is fetched ahead of the application.
//! Each broker has one session with one request in flight. Times are monotonic milliseconds.

mod record;
mod responses;
mod session;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest};
use ottla_wire::base::{BrokerId, TopicId, TopicName, TopicPartition};
pub(crate) use record::PartitionId;
use record::Receipt;
pub use record::{AcknowledgeType, ShareRecord};
use session::{Range, Session};

use super::Metadata;
use crate::ClientError;

/// The longest wait of a fetch while other brokers wait for their turn.
const TURN_MS: u64 = 50;
/// Kafka's default, for a broker that names no lock duration.
const DEFAULT_LOCK_MS: u64 = 30_000;
/// How often the locks are checked within their duration.
const CHECKS_PER_LOCK: u64 = 8;

const LOCK_LOST: ClientError = ClientError::Refused(ResponseError::InvalidRecordState);

/// Whether the broker has confirmed all acknowledgements of each partition. After an error, some of
/// the partition's records may be delivered again.
pub type AcknowledgeResults = BTreeMap<TopicPartition, Result<(), ClientError>>;

/// A request to send, without the fields that never change.
#[derive(Debug)]
pub(crate) enum Request {
    Fetch(ShareFetchRequest),
    Acknowledge(ShareAcknowledgeRequest),
}

/// The part of `ShareConsumerConfig` that the state machine needs.
#[derive(Debug, Default)]
pub(crate) struct Options {
    pub(crate) record_limit: bool,
    pub(crate) implicit_acknowledgement: bool,
    pub(crate) renew_locks: bool,
    pub(crate) check_crcs: bool,
    pub(crate) max_wait_ms: u64,
    pub(crate) retry_backoff_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct ShareFetcher {
    options: Options,
    assigned: BTreeSet<PartitionId>,
    names: BTreeMap<TopicId, TopicName>,
    sessions: BTreeMap<BrokerId, Session>,
    buffered: VecDeque<ShareRecord>,
    /// What the next flush accepts, with implicit acknowledgement.
    delivered: BTreeSet<Receipt>,
    fetches: u64,
    flushes: u64,
    /// When records last arrived.
    acquired_at: Option<u64>,
    locks_checked_at: u64,
    /// How many records the application waits for.
    pub(crate) wanted: usize,
    pub(crate) is_closing: bool,
    pub(crate) needs_metadata: bool,
    pub(crate) lock_ms: Option<u64>,
    pub(crate) results: AcknowledgeResults,
}

impl ShareFetcher {
    pub(crate) fn new(options: Options) -> Self {
        Self { options, ..Self::default() }
    }

    /// Replaces the assignment. Records of other partitions can still be acknowledged.
    pub(crate) fn assign(&mut self, assigned: BTreeSet<PartitionId>, metadata: &Metadata) {
        let is_idle = |it: &Session| it.locks.is_empty() && it.is_settled(u64::MAX);
        if self.delivered.is_empty() && self.sessions.values().all(is_idle) {
            let used = self.sessions.values().flat_map(|it| &it.fetched);
            let used: BTreeSet<TopicId> = used.map(|id| id.0).collect();
            self.names.retain(|id, _| used.contains(id));
        }
        self.assigned = assigned;
        self.on_metadata(metadata);
    }

    /// Gives each assigned partition to the session with its leader.
    pub(crate) fn on_metadata(&mut self, metadata: &Metadata) {
        self.sessions.values_mut().for_each(|session| session.assigned.clear());
        for &(id, index) in &self.assigned {
            let leader = metadata.name_of(id).and_then(|name| {
                self.names.insert(id, name.clone());
                metadata.leader(&TopicPartition::new(name.clone(), index))
            });
            match leader {
                Some(it) => _ = self.sessions.entry(it).or_default().assigned.insert((id, index)),
                None => self.needs_metadata = true,
            }
        }
    }

    pub(crate) fn assignment(&self) -> BTreeSet<TopicPartition> {
        self.assigned.iter().filter_map(|id| self.name(*id)).collect()
    }

    fn name(&self, (id, index): PartitionId) -> Option<TopicPartition> {
        Some(TopicPartition::new(self.names.get(&id)?.clone(), index))
    }

    /// Whether records have arrived or every partition was fetched, which fixes its start offset.
    pub(crate) fn has_started(&self) -> bool {
        let open = self.sessions.values().filter(|session| session.epoch > 0);
        let fetched: usize = open.map(|session| session.assigned.len()).sum();
        self.acquired_at.is_some() || fetched >= self.assigned.len().max(1)
    }

    /// Takes up to `limit` records that are still locked. If there are none, it asks for as many.
    pub(crate) fn take(&mut self, now: u64, limit: usize) -> Vec<ShareRecord> {
        let mut taken = Vec::with_capacity(limit.min(self.buffered.len()));
        while taken.len() < limit
            && let Some(record) = self.buffered.pop_front()
        {
            let session = self.sessions.get(&record.receipt.broker);
            if session.is_some_and(|it| it.holds(now, &record.receipt)) {
                taken.push(record);
            }
        }
        if self.options.implicit_acknowledgement {
            self.delivered.extend(taken.iter().map(|record| record.receipt));
        }
        self.wanted = if taken.is_empty() { limit } else { 0 };
        taken
    }

    pub(crate) fn acknowledge(&mut self, now: u64, record: &ShareRecord, kind: AcknowledgeType) {
        self.delivered.remove(&record.receipt);
        if let Err(error) = self.enqueue(now, record.receipt, kind) {
            self.results.insert(record.topic_partition(), Err(error));
        }
    }

    /// Fails if the lock is lost. The broker would refuse the partition's other acknowledgements
    /// together with this one.
    fn enqueue(&mut self, now: u64, of: Receipt, kind: AcknowledgeType) -> Result<(), ClientError> {
        let session = self.sessions.get_mut(&of.broker).filter(|it| it.holds(now, &of));
        let session = session.ok_or(LOCK_LOST)?;
        let queue = if kind == AcknowledgeType::Renew {
            &mut session.renewals
        } else {
            session.locks.remove(&(of.partition, of.offset));
            &mut session.unsent
        };
        let range = Range { last: of.offset, code: kind as i8, fetch: of.fetch };
        queue.add(of.partition, of.offset, range, self.flushes);
        Ok(())
    }

    /// Makes all acknowledgements due. Returns the number to pass to [`Self::is_settled`].
    pub(crate) fn flush(&mut self, now: u64) -> u64 {
        for receipt in std::mem::take(&mut self.delivered) {
            if let Err(error) = self.enqueue(now, receipt, AcknowledgeType::Accept) {
                self.note_result(receipt.partition, Err(error));
            }
        }
        self.flushes += 1;
        self.flushes
    }

    /// Whether every acknowledgement from before this flush has its result.
    pub(crate) fn is_settled(&self, flush: u64) -> bool {
        self.sessions.values().all(|session| session.is_settled(flush))
    }

    /// Keeps the first error of a partition until the application takes the results.
    fn note_result(&mut self, id: PartitionId, result: Result<(), ClientError>) {
        let Some(partition) = self.name(id) else { return };
        let known = self.results.entry(partition).or_insert(Ok(()));
        if known.is_ok() {
            *known = result;
        }
    }

    /// Returns the requests that are due.
    pub(crate) fn poll(&mut self, now: u64) -> Vec<(BrokerId, Request)> {
        self.check_locks(now);
        let brokers = self.sessions.values().filter(|it| !it.assigned.is_empty()).count().max(1);
        let (mut room, share) = self.room(brokers);
        let is_shared = self.options.record_limit && brokers > 1;
        let short_wait = self.short_wait(now, is_shared && self.wanted < brokers);
        let mut idle: Vec<_> =
            self.sessions.iter_mut().filter(|(_, it)| it.in_flight.is_none()).collect();
        idle.sort_by_key(|(_, session)| session.fetch);
        let mut requests = Vec::new();
        for (&broker, session) in idle {
            let max_records = room.min(share);
            if max_records > 0 && session.can_fetch(now) {
                let is_busy = !session.locks.is_empty() || !session.unsent.ranges.is_empty();
                let wait = match session.epoch {
                    0 => short_wait.min(TURN_MS),
                    _ if is_shared || is_busy => short_wait,
                    _ => self.options.max_wait_ms,
                };
                room -= max_records;
                self.fetches += 1;
                let mut request = session.start_fetch(self.fetches, max_records);
                request.max_wait_ms = i32::try_from(wait).unwrap_or(i32::MAX);
                requests.push((broker, Request::Fetch(request)));
            } else if !session.is_settled(if max_records > 0 { u64::MAX } else { self.flushes })
                || self.is_closing && session.epoch > 0
            {
                let request = session.start_acknowledge(self.is_closing);
                requests.push((broker, Request::Acknowledge(request)));
            }
        }
        requests
    }

    /// How many records new fetches may ask for: together, and each.
    fn room(&self, brokers: usize) -> (usize, usize) {
        if self.is_closing || !self.buffered.is_empty() {
            return (0, 0);
        }
        if !self.options.record_limit {
            return (usize::MAX, self.wanted);
        }
        let in_flight = self.sessions.values().filter_map(|session| session.in_flight.as_ref());
        let asked: usize = in_flight.map(|request| request.max_records).sum();
        (self.wanted.saturating_sub(asked), (self.wanted / brokers).max(1))
    }

    /// The wait of a fetch that holds up acknowledgements or other brokers. It grows with the time
    /// since the last record, so short jobs are confirmed soon and long ones cost few requests.
    fn short_wait(&self, now: u64, takes_turns: bool) -> u64 {
        let quiet = self.acquired_at.map_or(u64::MAX, |at| now.saturating_sub(at));
        let limit = if takes_turns { TURN_MS } else { self.lock_duration() / CHECKS_PER_LOCK };
        (quiet / 2).min(limit).max(1).min(self.options.max_wait_ms)
    }

    fn lock_duration(&self) -> u64 {
        self.lock_ms.unwrap_or(DEFAULT_LOCK_MS)
    }

    fn next_lock_check(&self) -> u64 {
        self.locks_checked_at + self.lock_duration().div_ceil(CHECKS_PER_LOCK)
    }

    /// Renews a lock after a third of its duration, which leaves time for a slow request.
    fn check_locks(&mut self, now: u64) {
        if now >= self.next_lock_check() {
            self.locks_checked_at = now;
            let margin = if self.options.renew_locks { self.lock_duration() * 2 / 3 } else { 0 };
            self.sessions.values_mut().for_each(|it| it.check_locks(now, now + margin));
        }
    }

    /// When to poll next if nothing else happens.
    pub(crate) fn next_deadline(&self, now: u64) -> u64 {
        let retries = self.sessions.values().map(|session| session.retry_at);
        retries.filter(|at| *at > now).fold(self.next_lock_check(), u64::min)
    }
}

#[cfg(test)]
mod tests;
