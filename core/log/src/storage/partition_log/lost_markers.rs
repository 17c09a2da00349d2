//! Decides which transaction markers a [merge](super::merge) writes at offsets that no replica has.
//!
//! The abort journal has every abort marker, so a transaction that ended among those offsets was
//! committed. Kafka and version 0.1.0 keep no journal: there its outcome is unknown, and it is
//! aborted, because the producer's next commit marker would otherwise commit it.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_wire::base::Offset;
use ottla_wire::record::Marker;

use crate::partition::{ProducerBatch, ProducerState, ProducerStates};

/// The markers to write, by offset.
pub(super) type Markers = BTreeMap<Offset, Marker>;

/// Follows the producers through the batches of a merge.
pub(super) struct LostMarkers {
    pub(super) producers: ProducerStates,
    pub(super) markers: Markers,
    /// The lost offsets so far.
    gaps: Vec<Range<i64>>,
    may_lack_aborts: bool,
}

impl LostMarkers {
    pub(super) fn new(producers: ProducerStates, may_lack_aborts: bool) -> Self {
        Self { producers, markers: Markers::new(), gaps: Vec::new(), may_lack_aborts }
    }

    pub(super) fn on_gap(&mut self, gap: Range<Offset>) {
        if !gap.is_empty() {
            self.gaps.push(gap.start.0..gap.end.0);
        }
    }

    /// Ends the open transaction of the producer of `batch`, if it has or may have ended in a gap
    /// before `batch`. `own` is the marker in `batch`.
    pub(super) fn before(&mut self, batch: &ProducerBatch, own: Option<&Marker>) -> Option<()> {
        let state = self.producers.get(batch.producer_id)?;
        state.current_txn_first_offset?;
        let (producer_id, producer_epoch) = (batch.producer_id, state.epoch());
        let last = state.last_batch()?.last_offset;
        let gaps = self.gaps.get(self.gaps.partition_point(|gap| gap.start <= last.0)..)?;
        if gaps.is_empty() {
            // Only transaction version 2 commits in the next epoch, and it has one transaction per
            // epoch. So that transaction has not ended in an earlier gap.
            if own.is_some_and(|own| own.commit && own.producer_epoch > producer_epoch) {
                let transaction = (producer_id, producer_epoch);
                self.markers.retain(|_, it| (it.producer_id, it.producer_epoch) != transaction);
            }
            return None;
        }
        let mut lost = gaps.iter().cloned().flatten().map(Offset);
        let free = lost.find(|offset| !self.markers.contains_key(offset));
        let base_offset = match self.may_lack_aborts {
            true if lost_only_records(state, batch, gaps) => return None,
            // If more transactions are open than offsets are lost, the marker replaces `batch`.
            true => free.unwrap_or(batch.base_offset),
            false => free.filter(|_| is_of_later_transaction(state, batch))?,
        };
        let (coordinator_epoch, commit) = (state.coordinator_epoch.max(0), !self.may_lack_aborts);
        let marker = Marker { producer_id, producer_epoch, coordinator_epoch, commit };
        self.producers.apply_marker(&ProducerBatch { base_offset, ..*batch }, &marker);
        self.markers.insert(base_offset, marker);
        Some(())
    }
}

/// Whether the epoch of `batch` shows that the producer's open transaction has ended.
fn is_of_later_transaction(state: &ProducerState, batch: &ProducerBatch) -> bool {
    // A transaction's own marker may have the next epoch.
    batch.producer_epoch.0 > state.epoch().0.saturating_add(batch.control.into())
}

/// Whether the sequence of `batch` shows that this producer's records took all offsets of `gaps`.
fn lost_only_records(state: &ProducerState, batch: &ProducerBatch, gaps: &[Range<i64>]) -> bool {
    let skipped = i64::from(batch.base_sequence) - i64::from(state.last_sequence()) - 1;
    let lost: i64 = gaps.iter().map(|gap| gap.end - gap.start).sum();
    batch.producer_epoch == state.epoch() && skipped == lost
}
