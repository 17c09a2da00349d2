//! The records that a share consumer acquires, and how they are picked from a response.

use std::ops::{Deref, RangeInclusive};

use kafka_protocol::messages::share_fetch_response::PartitionData;
use ottla_wire::base::{BrokerId, Offset, TopicId, TopicPartition};

use crate::machine::fetcher::{ConsumerRecord, FetchError, FetchedRecords, IsolationLevel};

/// The acknowledgement for an offset that holds no record for the application.
pub(super) const GAP: i8 = 0;

/// A topic id and a partition index.
pub(crate) type PartitionId = (TopicId, i32);

/// What a share consumer tells the broker about a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AcknowledgeType {
    /// The record was processed.
    Accept = 1,
    /// Deliver the record again, unless it has reached the group's delivery limit.
    Release = 2,
    /// Never deliver the record again. It goes to the group's dead-letter topic, if there is one.
    Reject = 3,
    /// The record is still being processed: restart its lock.
    Renew = 4,
}

/// One delivery of a record to a share consumer. It dereferences to the record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareRecord {
    /// The record.
    pub record: ConsumerRecord,
    /// How often the group has been given this record, counting this time.
    pub delivery_count: u16,
    pub(super) receipt: Receipt,
}

impl Deref for ShareRecord {
    type Target = ConsumerRecord;

    fn deref(&self) -> &ConsumerRecord {
        &self.record
    }
}

/// Identifies a delivery, so that a late acknowledgement does not count for the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Receipt {
    pub(super) offset: i64,
    pub(super) partition: PartitionId,
    pub(super) broker: BrokerId,
    /// The number of the fetch that acquired the record.
    pub(super) fetch: u64,
}

/// What a response has acquired in one partition.
#[derive(Default)]
pub(super) struct Acquired {
    /// The records with their delivery counts.
    pub(super) records: Vec<(ConsumerRecord, u16)>,
    /// The offsets without a record, with the acknowledgement that they get.
    pub(super) missing: Vec<(RangeInclusive<i64>, i8)>,
    pub(super) error: Option<FetchError>,
}

impl Acquired {
    /// Picks the acquired records from batches that may also hold those of other members.
    pub(super) fn of(partition: &TopicPartition, data: &PartitionData, check_crcs: bool) -> Self {
        let mut found = Self::default();
        let mut ranges: Vec<_> = data.acquired_records.iter().collect();
        ranges.sort_by_key(|range| range.first_offset);
        let Some(from) = ranges.first().map(|it| Offset(it.first_offset)) else { return found };
        let bytes = data.records.clone().unwrap_or_default();
        // The broker has left out aborted records if the group asks for that.
        let all = IsolationLevel::ReadUncommitted;
        let mut records = FetchedRecords::new(partition.clone(), from, bytes, Vec::new(), all);
        records.check_crcs(check_crcs);
        let mut ahead = None;
        for range in ranges {
            let (mut next, end) = (range.first_offset, range.last_offset.saturating_add(1));
            while next < end && found.error.is_none() {
                match ahead.take().or_else(|| records.next()) {
                    Some(Ok(record)) if record.offset.0 < next => {}
                    Some(Ok(record)) if record.offset.0 < end => {
                        found.skip(next, record.offset.0, GAP);
                        next = record.offset.0 + 1;
                        found.records.push((record, range.delivery_count.unsigned_abs()));
                    }
                    Some(Err(error)) => {
                        let (partition, offset) = (partition.clone(), Offset(next));
                        found.error = Some(FetchError::Broken { partition, offset, error });
                    }
                    later => {
                        ahead = later;
                        break;
                    }
                }
            }
            // A gap is archived, so only an offset that the batches have passed counts as one.
            let read = records.next_offset().0.min(end).max(next);
            found.skip(next, read, GAP);
            found.skip(read, end, AcknowledgeType::Release as i8);
        }
        found
    }

    fn skip(&mut self, from: i64, end: i64, code: i8) {
        if from < end {
            self.missing.push((from..=end - 1, code));
        }
    }
}
