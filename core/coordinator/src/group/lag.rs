//! The definition of consumer lag, shared by the metrics and every command that shows it.
//!
//! The lag in a partition is the last stable offset minus the committed offset, or 0 if no readable
//! record lies between them. Markers, aborted records and batches that compaction has emptied take
//! offsets, and many consumers commit only the offset after their last record, so without that
//! exception an idle group would never reach 0.
//!
//! A group's lag covers all partitions of the topics that it consumes. Where the lag of a partition
//! cannot be determined, the total is only a lower bound, and is never presented as 0.

use std::fmt;

use ottla_wire::base::{Offset, ProducerId};
use ottla_wire::record::{BatchHeader, TimestampType};

/// The offsets that determine a group's lag in one partition; `None` where one is not known.
#[derive(Clone, Copy, Debug, Default)]
pub struct LagOffsets {
    /// The group's committed offset.
    pub committed: Option<Offset>,
    /// An offset before which the group has nothing left to read: the log start offset, or how far
    /// a [`Scan`] from the committed offset has come.
    pub start: Option<Offset>,
    /// The last stable offset.
    pub end: Option<Offset>,
}

/// A transaction that a `read_committed` fetch lists as aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Aborted {
    /// The offset of its first record.
    pub first_offset: Offset,
    /// Its producer.
    pub producer_id: ProducerId,
}

/// The search for the first record, from some offset on, that a `read_committed` consumer gets. It
/// needs only batch headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scan {
    /// No readable record lies between the scan's first offset and this one.
    pub next: Offset,
    /// The readable batch at `next`, once it has been found.
    pub found: Option<BatchHeader>,
}

impl Scan {
    /// Starts a scan.
    #[must_use]
    pub fn at(next: Offset) -> Self {
        Self { next, found: None }
    }

    /// Whether more must be read to tell if a readable record lies before `end`.
    #[must_use]
    pub fn is_open(&self, end: Offset) -> bool {
        self.found.is_none() && self.next < end
    }

    /// Returns the timestamp of the first record of the batch that was found.
    #[must_use]
    pub fn written_ms(&self) -> Option<i64> {
        let header = self.found?;
        // In a batch with a delete horizon, that takes the place of the first timestamp.
        let has_first = header.timestamp_type() == TimestampType::CreateTime
            && header.delete_horizon_ms().is_none();
        let at = if has_first { header.base_timestamp } else { header.max_timestamp };
        (at >= 0).then_some(at)
    }

    /// Continues with the result of a `read_committed` fetch at [`next`](Self::next).
    pub fn advance(&mut self, headers: impl Iterator<Item = BatchHeader>, aborted: &[Aborted]) {
        let mut aborted = aborted.to_vec();
        aborted.sort_unstable();
        let mut upcoming = aborted.into_iter().peekable();
        let mut aborting = std::collections::BTreeSet::new();
        for header in headers {
            while let Some(begun) = upcoming.next_if(|it| it.first_offset <= header.last_offset()) {
                aborting.insert(begun.producer_id);
            }
            if header.is_control() {
                aborting.remove(&header.producer_id);
            }
            let is_aborted = header.is_transactional() && aborting.contains(&header.producer_id);
            let has_records = !header.is_control() && !is_aborted && header.records_count > 0;
            if has_records && header.next_offset() > self.next {
                // The header of an old compressed message does not have its first offset.
                let first = if header.is_wrapper() { self.next } else { header.base_offset };
                *self = Self { next: self.next.max(first), found: Some(header) };
                return;
            }
            self.next = self.next.max(header.next_offset());
        }
    }

    /// Like [`advance`](Self::advance), for the bytes of a fetch response. Of the last batch, the
    /// header is enough.
    pub fn advance_over(&mut self, mut batches: &[u8], aborted: &[Aborted]) {
        let headers = std::iter::from_fn(|| {
            let header = BatchHeader::parse_any(batches).ok()?;
            batches = batches.get(header.size_in_bytes()..).unwrap_or_default();
            Some(header)
        });
        self.advance(headers, aborted);
    }
}

/// The lag of a group in any number of partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// The unconsumed records in the partitions whose lag is known.
    pub records: i64,
    /// The partitions whose last stable offset is unknown, because no leader reported it.
    pub unavailable: usize,
    /// The partitions that hold records but have no committed offset. Whether the group will read
    /// those records depends on its members' `auto.offset.reset`.
    pub uncommitted: usize,
}

impl Lag {
    /// The lag of a group that has no committed offset and no assignment.
    pub const UNKNOWN: Self = Self { records: 0, unavailable: 0, uncommitted: 1 };

    /// Returns the lag in one partition.
    #[must_use]
    pub fn of(offsets: LagOffsets) -> Self {
        let none = Self::default();
        let Some(end) = offsets.end else { return Self { unavailable: 1, ..none } };
        // Clients commit -1 to mean that they have no position.
        match offsets.committed.filter(|committed| committed.0 >= 0) {
            _ if offsets.start.unwrap_or(Offset(0)) >= end => none,
            Some(committed) => Self { records: end.0.saturating_sub(committed.0).max(0), ..none },
            None => Self { uncommitted: 1, ..none },
        }
    }

    /// The number of partitions that [`records`](Self::records) does not cover.
    #[must_use]
    pub fn unknown_partitions(self) -> usize {
        self.unavailable + self.uncommitted
    }

    /// The number to report: the lag or a positive lower bound of it, otherwise `None`.
    #[must_use]
    pub fn value(self) -> Option<i64> {
        (self.records > 0 || self.unknown_partitions() == 0).then_some(self.records)
    }
}

impl std::ops::AddAssign for Lag {
    fn add_assign(&mut self, more: Self) {
        self.records = self.records.saturating_add(more.records);
        self.unavailable += more.unavailable;
        self.uncommitted += more.uncommitted;
    }
}

impl std::iter::Sum for Lag {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        let mut total = Self::default();
        parts.for_each(|part| total += part);
        total
    }
}

/// Formats the lag as `999`, as `999+` if that is a lower bound, or as `unknown`.
impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.value(), self.unknown_partitions()) {
            (None, _) => f.write_str("unknown"),
            (Some(records), 0) => write!(f, "{records}"),
            (Some(records), _) => write!(f, "{records}+"),
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::{LeaderEpoch, ProducerEpoch};

    use super::*;

    fn lag(committed: Option<i64>, start: Option<i64>, end: Option<i64>) -> Lag {
        let [committed, start, end] = [committed, start, end].map(|offset| offset.map(Offset));
        Lag::of(LagOffsets { committed, start, end })
    }

    #[test]
    fn the_lag_of_a_partition_is_exact_or_unknown() {
        for (lag, text) in [
            (lag(Some(1), None, Some(1_000)), "999"),
            (lag(Some(7), None, Some(5)), "0"),
            (lag(Some(1), Some(4), Some(5)), "4"),
            (lag(Some(1), Some(5), Some(5)), "0"),
            (lag(Some(1), None, None), "unknown"),
            (lag(None, Some(0), Some(5)), "unknown"),
            (lag(Some(-1), None, Some(5)), "unknown"),
            (lag(None, Some(5), Some(5)), "0"),
            (lag(None, None, Some(0)), "0"),
        ] {
            assert_eq!(lag.to_string(), text, "{lag:?}");
        }
    }

    /// Scans batches of two offsets each, written as a kind and a producer: `d` plain data, `t`
    /// transactional data, `m` a marker, `e` an empty batch, `-` a gap. `aborted` are the indexes
    /// of the batches that begin an aborted transaction.
    fn scan(log: &str, aborted: &[i64], from: i64) -> Scan {
        let (mut bytes, mut listed) = (Vec::new(), Vec::new());
        for (index, word) in (0..).zip(log.split(' ')).filter(|(_, word)| *word != "-") {
            let (kind, producer) = word.split_at(1);
            let header = BatchHeader {
                base_offset: Offset(2 * index),
                batch_length: 49,
                partition_leader_epoch: LeaderEpoch(0),
                magic: BatchHeader::MAGIC,
                crc: 0,
                attributes: match kind {
                    "t" => 0x10,
                    "m" => 0x30,
                    _ => 0,
                },
                last_offset_delta: 1,
                base_timestamp: 0,
                max_timestamp: 0,
                producer_id: ProducerId(producer.parse().unwrap_or(-1)),
                producer_epoch: ProducerEpoch(0),
                base_sequence: 0,
                records_count: if kind == "e" { 0 } else { 2 },
            };
            if aborted.contains(&index) {
                let (first_offset, producer_id) = (header.base_offset, header.producer_id);
                listed.push(Aborted { first_offset, producer_id });
            }
            bytes.extend(header.encode());
        }
        let mut scan = Scan::at(Offset(from));
        scan.advance_over(&bytes, &listed);
        scan
    }

    #[test]
    fn a_scan_passes_everything_that_a_consumer_does_not_get() {
        for (log, aborted, from, next, is_found) in [
            ("t1 m1", &[][..], 2, 4, false),
            ("t1 m1", &[], 1, 1, true),
            ("m1 t1 t1 m1", &[1], 0, 8, false),
            ("t1 m1 t1 m1", &[0], 0, 4, true),
            ("t1 t2 m1 m2", &[0], 0, 2, true),
            ("t1 t2 m2 m1 t1 m1", &[4, 1, 0], 0, 12, false),
            ("t1 d1 m1", &[0], 0, 2, true),
            ("d - - e", &[], 2, 8, false),
            ("- - e d", &[], 1, 6, true),
        ] {
            let scan = scan(log, aborted, from);
            assert_eq!((scan.next.0, scan.found.is_some()), (next, is_found), "{log} from {from}");
        }
    }

    #[test]
    fn an_incomplete_total_is_a_lower_bound_and_never_zero() {
        let (behind, done) = (lag(Some(1), None, Some(1_000)), lag(Some(5), None, Some(5)));
        let offline = lag(Some(1), None, None);
        let total = |parts: &[Lag]| parts.iter().copied().sum::<Lag>();
        assert_eq!(total(&[behind, done]).to_string(), "999");
        assert_eq!(total(&[behind, offline]).to_string(), "999+");
        assert_eq!(total(&[done, offline]).value(), None);
    }
}
