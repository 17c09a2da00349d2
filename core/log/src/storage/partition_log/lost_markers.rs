//! Decides which transaction markers a [merge](super::merge) writes at offsets that no replica has.
//!
//! The abort journal has every abort marker, so a transaction that ended among those offsets was
//! committed. Kafka and version 0.1.0 keep no journal: there a transaction that may have ended
//! among them is aborted, because the producer's next commit marker would otherwise commit it.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_wire::base::{Offset, ProducerId};
use ottla_wire::record::Marker;

use crate::partition::{ProducerBatch, ProducerState, ProducerStates};

/// The markers to write, by offset.
pub(super) type Markers = BTreeMap<Offset, Marker>;

/// Adjacent offsets that no replica has.
struct Gap {
    offsets: Range<Offset>,
    /// How many of them may have held a marker. Sequence numbers show that the others did not.
    unexplained: i64,
    /// The offset of the next marker to write.
    free: Offset,
}

/// Follows the producers through the batches of a merge.
pub(super) struct LostMarkers {
    pub(super) producers: ProducerStates,
    may_lack_aborts: bool,
    gaps: Vec<Gap>,
    /// Each missing marker, with the indexes of the gaps that may have held it.
    missing: Vec<(Marker, Range<usize>)>,
}

impl LostMarkers {
    pub(super) fn new(producers: ProducerStates, may_lack_aborts: bool) -> Self {
        Self { producers, may_lack_aborts, gaps: Vec::new(), missing: Vec::new() }
    }

    pub(super) fn on_gap(&mut self, offsets: Range<Offset>) {
        if !offsets.is_empty() {
            let (unexplained, free) = (offsets.end.0 - offsets.start.0, offsets.start);
            self.gaps.push(Gap { offsets, unexplained, free });
        }
    }

    /// Ends the open transaction of the producer of `batch`, if it has or may have ended in a gap
    /// before `batch`. `own` is the marker in `batch`.
    pub(super) fn before(&mut self, batch: &ProducerBatch, own: Option<&Marker>) -> Option<()> {
        let state = self.producers.get(batch.producer_id)?;
        let (epoch, spanned) = (state.epoch(), self.gaps_since(state)?);
        if own.is_none() && batch.producer_epoch == epoch {
            let skipped = i64::from(batch.base_sequence) - i64::from(state.last_sequence()) - 1;
            explain(self.gaps.get_mut(spanned.clone())?, skipped);
        }
        state.current_txn_first_offset?;
        // A transaction's own marker may have the next epoch.
        let is_of_later = batch.producer_epoch.0 > epoch.0.saturating_add(batch.control.into());
        if !spanned.is_empty() && (self.may_lack_aborts || is_of_later) {
            let marker = self.marker_for(batch.producer_id, state);
            self.producers.apply_marker(batch, &marker);
            self.missing.push((marker, spanned));
        } else if own.is_some_and(|own| own.commit && own.producer_epoch > epoch) {
            // Only transaction version 2 commits in the next epoch, and it has one transaction per
            // epoch. So this one has not ended in an earlier gap. Only the epoch in which franz-go
            // switches to version 2 can have more, and nothing in the log shows that.
            let transaction = (batch.producer_id, epoch);
            self.missing.retain(|(it, _)| (it.producer_id, it.producer_epoch) != transaction);
        }
        Some(())
    }

    /// Assigns offsets to the markers. The error lists the gaps that are too small for their abort
    /// markers, each with the offsets that it needs.
    pub(super) fn finish(mut self) -> Result<Markers, Vec<Range<Offset>>> {
        let open = self.producers.iter().filter(|(_, it)| it.current_txn_first_offset.is_some());
        let mut doubtful: Vec<_> = open
            .filter(|_| self.may_lack_aborts)
            .filter_map(|(id, state)| Some((self.marker_for(id, state), self.gaps_since(state)?)))
            .collect();
        doubtful.sort_by_key(|(marker, _)| marker.producer_id);
        let mut markers = Markers::new();
        for (marker, spanned) in self.missing.into_iter().chain(doubtful) {
            let may_hold = |gap: &&mut Gap| match marker.commit {
                true => gap.free < gap.offsets.end,
                false => gap.unexplained > 0,
            };
            if let Some(gap) = self.gaps.get_mut(spanned).into_iter().flatten().find(may_hold) {
                markers.insert(gap.free, marker);
                gap.free = gap.free.plus(1);
            }
        }
        let too_small = self.gaps.iter().filter(|gap| gap.free > gap.offsets.end);
        let needed: Vec<_> = too_small.map(|gap| gap.offsets.start..gap.free).collect();
        if needed.is_empty() { Ok(markers) } else { Err(needed) }
    }

    /// The indexes of the gaps after a producer's last batch.
    fn gaps_since(&self, state: &ProducerState) -> Option<Range<usize>> {
        let last = state.last_batch()?.last_offset;
        Some(self.gaps.partition_point(|gap| gap.offsets.start <= last)..self.gaps.len())
    }

    fn marker_for(&self, producer_id: ProducerId, state: &ProducerState) -> Marker {
        Marker {
            producer_id,
            producer_epoch: state.epoch(),
            coordinator_epoch: state.coordinator_epoch.max(0),
            commit: !self.may_lack_aborts,
        }
    }
}

/// Accounts for `skipped` records of one producer in `gaps`: each gap has held at least those that
/// do not fit in the others.
fn explain(gaps: &mut [Gap], skipped: i64) {
    let size = |gap: &Gap| gap.offsets.end.0 - gap.offsets.start.0;
    let total: i64 = gaps.iter().map(size).sum();
    if skipped <= total {
        gaps.iter_mut().for_each(|gap| gap.unexplained -= (skipped - (total - size(gap))).max(0));
    }
}
