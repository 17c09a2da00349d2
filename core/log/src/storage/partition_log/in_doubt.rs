//! Transactions in doubt: those whose marker may have been lost under Kafka or version 0.1.0.
//!
//! This module finds what the partition itself shows of their outcome, and what the coordinator's
//! log has to show otherwise.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use ottla_wire::base::{HashMap, LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use ottla_wire::record::{BatchHeader, Marker};

use super::lost_markers::{LostMarkers, Missing, NO_COORDINATOR};
use super::{PartitionLog, StorageError};
use crate::storage::BatchVisitor;
use crate::storage::saved_aborts::SavedIndex;

/// The records of a transaction up to an offset at which its marker may be lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionInDoubt {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch of the last record.
    pub producer_epoch: ProducerEpoch,
    /// The offset of the last record.
    pub last_offset: Offset,
    /// Whether the transaction was committed, if the partition shows its outcome.
    pub is_committed: Option<bool>,
    /// Whether the producer's next surviving marker is a commit that may be the transaction's own.
    pub may_have_commit: bool,
    /// The earliest and the latest time at which the producer's previous marker may have been
    /// written, by the leader's clock. The transaction is the first that started after it.
    pub follows: RangeInclusive<i64>,
}

/// What a log has shown of a producer up to some offset.
#[derive(Clone, Copy, Default)]
struct Past {
    /// The offset and the timestamp of its last marker.
    marker: Option<(Offset, i64)>,
    /// The latest time of a marker in a deleted topic of this name, which the coordinator does not
    /// tell from this one: the timestamp of the first batch, if that has the first sequence.
    first_ms: Option<i64>,
    /// The epoch of its records after that marker.
    open_epoch: Option<ProducerEpoch>,
    /// The last epoch that began with a commit of transaction version 2. It has one transaction.
    /// Another epoch may have more: franz-go switches to version 2 without an epoch bump.
    version_2_epoch: Option<ProducerEpoch>,
}

/// Collects the evidence for some transactions from the batches around them.
pub(super) struct Evidence {
    /// The transactions by last offset, each with the past of its producer at that offset.
    doubts: BTreeMap<Offset, (Missing, Past)>,
    producers: HashMap<ProducerId, Past>,
    /// The offset of the first gap after each marker, and the timestamp of the next marker.
    gaps: Vec<(Offset, Option<i64>)>,
    indexes: Vec<SavedIndex>,
    next: Offset,
    leader_epoch: LeaderEpoch,
}

impl PartitionLog {
    /// The open transactions, for the case that their markers were lost with the end of the log.
    /// Blocks on reading the log.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    pub fn open_in_doubt(&mut self) -> Result<Vec<TransactionInDoubt>, StorageError> {
        let lost = LostMarkers::new(self.producers.clone(), true);
        let doubts = lost.open_below(self.log.log_end_offset());
        if doubts.is_empty() {
            return Ok(Vec::new());
        }
        Ok(self.gather_evidence(doubts, Vec::new())?.finish())
    }

    /// Reads the log from the segment before the one in which the first open transaction began.
    pub(super) fn gather_evidence(
        &mut self,
        doubts: Vec<Missing>,
        indexes: Vec<SavedIndex>,
    ) -> Result<Evidence, StorageError> {
        let doubts = doubts.into_iter().map(|it| (it.last_offset, (it, Past::default()))).collect();
        let (producers, gaps) = Default::default();
        let (next, leader_epoch) = (Offset::ZERO, LeaderEpoch(0));
        let mut evidence = Evidence { doubts, producers, gaps, indexes, next, leader_epoch };
        let first = self.producers.first_open_offset().unwrap_or(self.log.log_end_offset());
        let earlier: Vec<_> = self.log.base_offsets().filter(|base| *base <= first).collect();
        let from = earlier.iter().rev().nth(1).copied().unwrap_or_default();
        self.log.visit(from, &mut evidence)?;
        Ok(evidence)
    }
}

impl BatchVisitor for Evidence {
    fn begin(&mut self, _from: Offset) {}

    fn visit(&mut self, header: &BatchHeader) {
        // A new leader epoch may reuse the offsets of a lost tail.
        let is_adjacent =
            (self.next, self.leader_epoch) == (header.base_offset, header.partition_leader_epoch);
        if !is_adjacent || header.records_count == 0 {
            self.on_gap(self.next);
        }
        (self.next, self.leader_epoch) = (header.next_offset(), header.partition_leader_epoch);
        if header.is_transactional() && !header.is_control() {
            let past = self.producers.entry(header.producer_id).or_default();
            past.open_epoch = Some(header.producer_epoch);
            let first_ms = if header.base_sequence == 0 { header.max_timestamp } else { i64::MAX };
            past.first_ms.get_or_insert(first_ms);
            if let Some((_, known)) = self.doubts.get_mut(&header.last_offset()) {
                *known = *past;
            }
        }
    }

    fn marker(&mut self, header: &BatchHeader, marker: Marker) {
        let (offset, timestamp) = (header.base_offset, header.max_timestamp);
        if marker.coordinator_epoch <= NO_COORDINATOR {
            // A merge has written it, so its timestamp says nothing.
            return self.on_gap(offset);
        }
        if let Some((_, next)) = self.gaps.last_mut() {
            next.get_or_insert(timestamp);
        }
        let past = self.producers.entry(marker.producer_id).or_default();
        past.marker = Some((offset, timestamp));
        let open_epoch = past.open_epoch.take();
        if !marker.commit {
            self.indexes.iter_mut().for_each(|it| it.confirm(marker.producer_id, offset));
        } else if open_epoch.is_some_and(|epoch| epoch < marker.producer_epoch) {
            past.version_2_epoch = Some(marker.producer_epoch);
        }
    }
}

impl Evidence {
    fn on_gap(&mut self, offset: Offset) {
        if self.gaps.last().is_none_or(|(_, next)| next.is_some()) {
            self.gaps.push((offset, None));
        }
    }

    /// The last entry of `gaps` below `offset`.
    fn gap_below(&self, offset: Offset) -> Option<(Offset, Option<i64>)> {
        let count = self.gaps.partition_point(|(start, _)| *start < offset);
        self.gaps.get(count.checked_sub(1)?).copied()
    }

    pub(super) fn finish(&self) -> Vec<TransactionInDoubt> {
        self.doubts.values().map(|(missing, past)| self.judge(missing, past)).collect()
    }

    fn judge(&self, missing: &Missing, past: &Past) -> TransactionInDoubt {
        let Missing { marker: Marker { producer_id, producer_epoch, .. }, last_offset, .. } =
            *missing;
        let (marker_offset, earliest) = past.marker.unwrap_or((Offset::NONE, i64::MIN));
        let latest = match self.gap_below(last_offset.plus(1)) {
            Some((start, next)) if marker_offset < start => next.unwrap_or(i64::MAX),
            _ => past.marker.map(|_| earliest).or(past.first_ms).unwrap_or(i64::MAX),
        };
        // An abort would be the next surviving marker, or in a gap before that.
        let last_abort_offset = missing.next.map(|(offset, next)| match self.gap_below(offset) {
            Some((start, _)) if next.commit => start,
            _ => offset,
        });
        let has_commit = missing.epoch_ends_with_commit
            && past.version_2_epoch == Some(producer_epoch)
            || self
                .indexes
                .iter()
                .any(|it| it.shows_commit(producer_id, last_offset, last_abort_offset));
        let has_abort = self.indexes.iter().any(|it| it.shows_abort(producer_id, last_offset));
        let may_have_commit = missing.next.is_some_and(|(_, next)| {
            next.commit && next.producer_epoch.0 <= producer_epoch.0.saturating_add(1)
        });
        TransactionInDoubt {
            producer_id,
            producer_epoch,
            last_offset,
            is_committed: (has_commit != has_abort).then_some(has_commit),
            may_have_commit,
            follows: earliest..=latest,
        }
    }
}
