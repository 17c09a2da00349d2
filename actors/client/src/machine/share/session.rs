//! The share session with one broker: its epoch, its locks and its unsent acknowledgements.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::share_acknowledge_request::{
    self as acknowledge, AcknowledgePartition, AcknowledgeTopic,
};
use kafka_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic,
};
use kafka_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest};
use ottla_wire::base::HashMap;

use super::record::{AcknowledgeType, PartitionId, Receipt};
use crate::machine::by_topic;

/// The session epoch that closes a session.
const FINAL_EPOCH: i32 = -1;

/// The acknowledgement of a range of offsets.
#[derive(Clone, Copy, Debug)]
pub(super) struct Range {
    pub(super) last: i64,
    pub(super) code: i8,
    /// The number of the fetch that acquired the offsets.
    pub(super) fetch: u64,
}

/// Acknowledgements that wait for a request, or travel in one.
#[derive(Debug, Default)]
pub(super) struct Acknowledgements {
    /// Each range by its first offset.
    pub(super) ranges: BTreeMap<PartitionId, BTreeMap<i64, Range>>,
    /// At most the number of flushes that preceded the oldest acknowledgement.
    since: Option<u64>,
}

impl Acknowledgements {
    pub(super) fn add(&mut self, id: PartitionId, first: i64, range: Range, flush: u64) {
        self.ranges.entry(id).or_default().insert(first, range);
        self.since = Some(self.since.map_or(flush, |since| since.min(flush)));
    }

    /// Withdraws the acknowledgement of an offset. Returns whether there was one.
    pub(super) fn remove(&mut self, id: PartitionId, offset: i64) -> bool {
        let is_removed = self.ranges.get_mut(&id).is_some_and(|it| it.remove(&offset).is_some());
        if is_removed {
            self.ranges.retain(|_, ranges| !ranges.is_empty());
            self.since = self.since.filter(|_| !self.ranges.is_empty());
        }
        is_removed
    }

    /// Finds a fetch up to the number `last` whose records are acknowledged here.
    fn fetch_up_to(&self, last: u64) -> Option<u64> {
        self.ranges.values().flat_map(BTreeMap::values).map(|it| it.fetch).find(|it| *it <= last)
    }

    /// Takes those of one fetch up to the number `suspect`, or else all.
    fn take(&mut self, suspect: u64) -> Self {
        let all = std::mem::take(self);
        let Some(fetch) = all.fetch_up_to(suspect) else { return all };
        let mut taken = Self::default();
        for (id, ranges) in all.ranges {
            for (first, range) in ranges {
                let to = if range.fetch == fetch { &mut taken } else { &mut *self };
                to.add(id, first, range, all.since.unwrap_or(0));
            }
        }
        taken
    }

    /// Whether some were made before the flush with this number.
    pub(super) fn precede(&self, flush: u64) -> bool {
        self.since.is_some_and(|since| since < flush)
    }

    /// Lists `partitions` for a fetch, each with its acknowledgements.
    fn topics<'a>(&self, partitions: impl Iterator<Item = &'a PartitionId>) -> Vec<FetchTopic> {
        let topics = by_topic(partitions).into_iter().map(|(id, indexes)| {
            let partitions = indexes.into_iter().map(|index| {
                FetchPartition::default()
                    .with_partition_index(index)
                    .with_acknowledgement_batches(self.batches((id, index)))
            });
            FetchTopic::default().with_topic_id(id).with_partitions(partitions.collect())
        });
        topics.collect()
    }

    fn alone(&self) -> Vec<AcknowledgeTopic> {
        let topics = by_topic(self.ranges.keys()).into_iter().map(|(topic_id, indexes)| {
            let partitions = indexes.into_iter().map(|index| {
                let batches = self.batches((topic_id, index)).into_iter().map(|batch| {
                    acknowledge::AcknowledgementBatch::default()
                        .with_first_offset(batch.first_offset)
                        .with_last_offset(batch.last_offset)
                        .with_acknowledge_types(batch.acknowledge_types)
                });
                AcknowledgePartition::default()
                    .with_partition_index(index)
                    .with_acknowledgement_batches(batches.collect())
            });
            AcknowledgeTopic::default()
                .with_topic_id(topic_id)
                .with_partitions(partitions.collect())
        });
        topics.collect()
    }

    fn batches(&self, id: PartitionId) -> Vec<AcknowledgementBatch> {
        let mut batches: Vec<AcknowledgementBatch> = Vec::new();
        for (&first_offset, range) in self.ranges.get(&id).into_iter().flatten() {
            let Range { last: last_offset, code, .. } = *range;
            match batches.last_mut() {
                Some(it)
                    if it.last_offset + 1 == first_offset && it.acknowledge_types == [code] =>
                {
                    it.last_offset = last_offset;
                }
                _ => batches.push(
                    AcknowledgementBatch::default()
                        .with_first_offset(first_offset)
                        .with_last_offset(last_offset)
                        .with_acknowledge_types(vec![code]),
                ),
            }
        }
        batches
    }
}

/// The lock on an acquired record.
#[derive(Debug)]
pub(super) struct Lock {
    pub(super) fetch: u64,
    /// Counted from the response, so the broker's lock has expired by then.
    pub(super) expires_at: u64,
    pub(super) is_renewable: bool,
}

/// The request that a session waits for.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    pub(super) acknowledgements: Acknowledgements,
    pub(super) is_renewal: bool,
    pub(super) max_records: usize,
}

#[derive(Debug, Default)]
pub(super) struct Session {
    /// The epoch of the request in flight, or else of the next one; 0 while no session is open.
    pub(super) epoch: i32,
    /// The member's partitions that this broker leads.
    pub(super) assigned: BTreeSet<PartitionId>,
    /// The partitions of the last fetch.
    pub(super) fetched: BTreeSet<PartitionId>,
    pub(super) locks: HashMap<(PartitionId, i64), Lock>,
    pub(super) unsent: Acknowledgements,
    /// Sent apart, because a broker that refuses them also refuses what travels with them.
    pub(super) renewals: Acknowledgements,
    pub(super) in_flight: Option<InFlight>,
    /// The number of the last fetch.
    pub(super) fetch: u64,
    /// The records of the fetches up to this number are acknowledged one fetch at a time.
    suspect: u64,
    pub(super) retry_at: u64,
}

impl Session {
    pub(super) fn holds(&self, now: u64, receipt: &Receipt) -> bool {
        let lock = self.locks.get(&(receipt.partition, receipt.offset));
        lock.is_some_and(|it| it.fetch == receipt.fetch && (now < it.expires_at || self.renews()))
    }

    fn renews(&self) -> bool {
        self.in_flight.as_ref().is_some_and(|request| request.is_renewal)
    }

    /// Whether every acknowledgement from before this flush has its result.
    pub(super) fn is_settled(&self, flush: u64) -> bool {
        let sent = self.in_flight.iter().map(|request| &request.acknowledgements);
        !sent.chain([&self.unsent, &self.renewals]).any(|it| it.precede(flush))
    }

    /// Forgets the expired locks, and renews those that expire before `renew_before`.
    pub(super) fn check_locks(&mut self, now: u64, renew_before: u64) {
        if self.renews() {
            return;
        }
        self.locks.retain(|_, lock| now < lock.expires_at);
        for (&(id, offset), lock) in &self.locks {
            if lock.is_renewable && lock.expires_at < renew_before {
                let range =
                    Range { last: offset, code: AcknowledgeType::Renew as i8, fetch: lock.fetch };
                self.renewals.add(id, offset, range, 0);
            }
        }
    }

    /// Queues refused acknowledgements again if they belong to several fetches. One lost lock makes
    /// the broker refuse all of a partition's, and those of the other fetches may still be valid.
    pub(super) fn retry_apart(&mut self, id: PartitionId, ranges: &BTreeMap<i64, Range>) -> bool {
        let newest = ranges.values().map(|range| range.fetch).max().unwrap_or(0);
        if self.epoch == 0 || ranges.values().all(|range| range.fetch == newest) {
            return false;
        }
        self.suspect = self.suspect.max(newest);
        for (&first, &range) in ranges {
            let is_renewal = range.code == AcknowledgeType::Renew as i8;
            let queue = if is_renewal { &mut self.renewals } else { &mut self.unsent };
            queue.add(id, first, range, 0);
        }
        true
    }

    /// Whether a fetch may be next. It would add the partitions that it acknowledges to the
    /// session, and a renewal must not come after the acknowledgement that ends its lock.
    pub(super) fn can_fetch(&self, now: u64) -> bool {
        !self.assigned.is_empty()
            && self.retry_at <= now
            && self.renewals.ranges.is_empty()
            && self.unsent.fetch_up_to(self.suspect).is_none()
            && self.unsent.ranges.keys().all(|id| self.assigned.contains(id))
    }

    pub(super) fn start_fetch(&mut self, number: u64, max_records: usize) -> ShareFetchRequest {
        let acknowledgements = std::mem::take(&mut self.unsent);
        let forgotten = self.fetched.difference(&self.assigned).filter(|_| self.epoch > 0);
        let forgotten = by_topic(forgotten).into_iter().map(|(id, partitions)| {
            ForgottenTopic::default().with_topic_id(id).with_partitions(partitions)
        });
        let limit = i32::try_from(max_records).unwrap_or(i32::MAX);
        let request = ShareFetchRequest::default()
            .with_share_session_epoch(self.epoch)
            .with_max_records(limit)
            .with_batch_size(limit)
            .with_topics(acknowledgements.topics(self.assigned.iter()))
            .with_forgotten_topics_data(forgotten.collect());
        self.fetched.clone_from(&self.assigned);
        self.fetch = number;
        self.in_flight = Some(InFlight { acknowledgements, is_renewal: false, max_records });
        request
    }

    /// Sends the renewals, or else the other acknowledgements, which may also close the session.
    pub(super) fn start_acknowledge(&mut self, is_closing: bool) -> ShareAcknowledgeRequest {
        let is_renewal = !self.renewals.ranges.is_empty();
        let queue = if is_renewal { &mut self.renewals } else { &mut self.unsent };
        let acknowledgements = queue.take(self.suspect);
        if is_closing && !is_renewal && self.unsent.ranges.is_empty() {
            self.epoch = FINAL_EPOCH;
            self.locks.clear();
        }
        let request = ShareAcknowledgeRequest::default()
            .with_share_session_epoch(self.epoch)
            .with_is_renew_ack(is_renewal)
            .with_topics(acknowledgements.alone());
        self.in_flight = Some(InFlight { acknowledgements, is_renewal, max_records: 0 });
        request
    }

    /// Ends the request in flight, which the broker has accepted for this session.
    pub(super) fn advance(&mut self) -> InFlight {
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        self.in_flight.take().unwrap_or_default()
    }
}
