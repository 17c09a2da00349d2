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

/// The coordinator epoch of an abort marker in a gap, by which a repeated merge recognises it.
pub(super) const NO_COORDINATOR: i32 = -1;

/// Adjacent offsets that no replica has.
struct Gap {
    offsets: Range<Offset>,
    /// How many of them may have held a marker. Sequence numbers show that the others did not.
    unexplained: i64,
    /// The offset of the next marker to write.
    free: Offset,
}

/// A marker that is or may be lost.
struct Missing {
    marker: Marker,
    /// The indexes of the gaps that may have held it; none if that gap is already in the log.
    gaps: Range<usize>,
    /// The producer's next marker that is not lost, with its offset.
    next: Option<(Offset, Marker)>,
}

/// Follows the producers through the batches of a merge.
pub(super) struct LostMarkers {
    pub(super) producers: ProducerStates,
    may_lack_aborts: bool,
    gaps: Vec<Gap>,
    missing: Vec<Missing>,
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

    /// An interrupted merge has filled the gap below `end` with abort markers. The transactions
    /// that are still open there may have found no room in it.
    pub(super) fn on_full_gap(&mut self, end: Offset) {
        let open = self.open_below(end).into_iter();
        self.missing.extend(open.map(|it| Missing { gaps: 0..0, ..it }));
    }

    pub(super) fn on_marker(&mut self, batch: &ProducerBatch, marker: &Marker) {
        self.producers.apply_marker(batch, marker);
        let own = self.missing.iter_mut().filter(|it| it.marker.producer_id == marker.producer_id);
        own.for_each(|it| it.next = it.next.or(Some((batch.base_offset, *marker))));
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
            self.missing.push(Missing { marker, gaps: spanned, next: None });
        } else if own.is_some_and(|own| own.commit && own.producer_epoch > epoch) {
            // Only transaction version 2 commits in the next epoch, and it has one transaction per
            // epoch. So this one has not ended in an earlier gap. Only the epoch in which franz-go
            // switches to version 2 can have more, and nothing in the log shows that.
            let own = (batch.producer_id, epoch);
            self.missing.retain(|it| (it.marker.producer_id, it.marker.producer_epoch) != own);
        }
        Some(())
    }

    /// Assigns offsets to the markers. If a gap has no room for an abort marker, that takes the
    /// place of the producer's next commit marker, or else follows `end`, where the batches end.
    pub(super) fn finish(mut self, mut end: Offset) -> Markers {
        let open = if self.may_lack_aborts { self.open_below(end) } else { Vec::new() };
        let open = open.into_iter().filter(|it| !it.gaps.is_empty());
        let mut markers = Markers::new();
        for Missing { marker, gaps, next } in self.missing.into_iter().chain(open) {
            if !marker.commit && next.is_some_and(|(_, next)| !next.commit) {
                continue;
            }
            let may_hold = |gap: &&mut Gap| match marker.commit {
                true => gap.free < gap.offsets.end,
                false => gap.unexplained > 0,
            };
            let is_in_log = gaps.is_empty();
            let (offset, marker) =
                match self.gaps.get_mut(gaps).into_iter().flatten().find(may_hold) {
                    None if !is_in_log => continue,
                    Some(gap) if gap.free < gap.offsets.end => (take(&mut gap.free), marker),
                    _ => match next {
                        Some((offset, next)) => (offset, Marker { commit: false, ..next }),
                        None => (take(&mut end), marker),
                    },
                };
            markers.insert(offset, marker);
        }
        markers
    }

    /// The markers of the open transactions that began below `offset`, by producer id.
    fn open_below(&self, offset: Offset) -> Vec<Missing> {
        let missing = |(id, state): (ProducerId, &ProducerState)| {
            state.current_txn_first_offset.filter(|first| *first < offset)?;
            let (marker, gaps) = (self.marker_for(id, state), self.gaps_since(state)?);
            Some(Missing { marker, gaps, next: None })
        };
        let mut open: Vec<_> = self.producers.iter().filter_map(missing).collect();
        open.sort_by_key(|it| it.marker.producer_id);
        open
    }

    /// The indexes of the gaps after a producer's last batch.
    fn gaps_since(&self, state: &ProducerState) -> Option<Range<usize>> {
        let last = state.last_batch()?.last_offset;
        Some(self.gaps.partition_point(|gap| gap.offsets.start <= last)..self.gaps.len())
    }

    fn marker_for(&self, producer_id: ProducerId, state: &ProducerState) -> Marker {
        let commit = !self.may_lack_aborts;
        let coordinator_epoch =
            if commit { state.coordinator_epoch.max(0) } else { NO_COORDINATOR };
        Marker { producer_id, producer_epoch: state.epoch(), coordinator_epoch, commit }
    }
}

/// Returns the offset `next`, and advances it.
fn take(next: &mut Offset) -> Offset {
    std::mem::replace(next, next.plus(1))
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
