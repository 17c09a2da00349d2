//! Decides which transaction markers a [merge](super::merge) writes at offsets that no replica has.
//!
//! The abort journal has every abort marker, so a transaction that ended among those offsets was
//! committed. Kafka and version 0.1.0 keep no journal: there a transaction that may have ended
//! among them is [in doubt](super::in_doubt), and the caller decides it. An abort needs a marker of
//! its own, because the producer's next commit marker would otherwise commit the records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_wire::base::{Offset, ProducerId};
use ottla_wire::record::Marker;

use crate::partition::{ProducerBatch, ProducerState, ProducerStates};

/// The markers to write, by offset.
pub(super) type Markers = BTreeMap<Offset, Marker>;

/// The coordinator epoch of the markers for transactions in doubt, by which a repeated merge
/// recognises them.
pub(super) const NO_COORDINATOR: i32 = -1;

/// Replaces that epoch if a gap had no room for an abort that precedes a commit. A repeated merge
/// no longer sees the gaps that are filled, but must still replace that commit marker.
pub(super) const OVERFLOWED: i32 = -2;

/// Adjacent offsets that no replica has.
#[derive(Clone)]
struct Gap {
    offsets: Range<Offset>,
    /// How many of them may have held a marker. Sequence numbers show that the others did not.
    unexplained: i64,
    /// The offset of the next marker to write.
    free: Offset,
}

/// A marker that is or may be lost.
pub(super) struct Missing {
    pub(super) marker: Marker,
    /// The offset of the last record that it ends; none if no evidence can decide its outcome.
    pub(super) last_offset: Offset,
    /// The producer's next marker that is not lost, with its offset.
    pub(super) next: Option<(Offset, Marker)>,
    /// Whether a commit marker of transaction version 2 ends the producer epoch of that record.
    pub(super) epoch_ends_with_commit: bool,
    /// The indexes of the gaps that may have held it; none if that gap is already in the log.
    gaps: Range<usize>,
}

impl Missing {
    /// The same for all that are missing between two surviving markers of a producer.
    fn series(&self) -> (ProducerId, Option<Offset>) {
        (self.marker.producer_id, self.next.map(|(offset, _)| offset))
    }
}

/// Why a marker needs an offset in a gap, from the strongest claim to the weakest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    /// The producer's next marker would commit its aborted records.
    AbortBeforeCommit,
    /// The producer's next marker would abort its committed records.
    CommitBeforeAbort,
    /// A commit that no marker follows yet.
    LastCommit,
    /// The producer's next marker can stand in for it, if that one is written.
    CommitBeforeCommit,
    /// An abort that no marker follows yet. It can as well follow the batches.
    LastAbort,
    /// An abort that precedes another missing one, which can stand in for it.
    AbortBeforeAbort,
}

/// Pairs the `missing` markers with their claims, and drops aborts that a surviving abort follows.
fn with_claims(missing: Vec<Missing>) -> Vec<(Claim, Missing)> {
    let mut later = BTreeMap::new();
    let claim = |it: Missing| {
        let next_commits = later.insert(it.series(), it.marker.commit);
        let claim = match (it.marker.commit, next_commits.or(it.next.map(|(_, it)| it.commit))) {
            (false, Some(true)) => Claim::AbortBeforeCommit,
            (true, Some(false)) => Claim::CommitBeforeAbort,
            (true, None) => Claim::LastCommit,
            (true, Some(true)) => Claim::CommitBeforeCommit,
            (false, None) => Claim::LastAbort,
            (false, Some(false)) => next_commits.map(|_| Claim::AbortBeforeAbort)?,
        };
        Some((claim, it))
    };
    let mut claims: Vec<_> = missing.into_iter().rev().filter_map(claim).collect();
    claims.reverse();
    claims
}

/// Follows the producers through the batches of a merge.
pub(super) struct LostMarkers {
    pub(super) producers: ProducerStates,
    may_lack_aborts: bool,
    gaps: Vec<Gap>,
    missing: Vec<Missing>,
    /// The end of the last gap that is already in the log, after an interrupted merge.
    pub(super) filled_end: Offset,
    /// The offset at which the batches end.
    end: Offset,
}

impl LostMarkers {
    pub(super) fn new(producers: ProducerStates, may_lack_aborts: bool) -> Self {
        Self {
            producers,
            may_lack_aborts,
            gaps: Vec::new(),
            missing: Vec::new(),
            filled_end: Offset::ZERO,
            end: Offset::ZERO,
        }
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
        for open in self.open_below(end) {
            // The outcome of records after the gap says nothing about those before it.
            let last_offset = if open.last_offset < end { open.last_offset } else { Offset::NONE };
            self.missing.push(Missing { gaps: 0..0, last_offset, ..open });
        }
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
        // Skipped records may as well have been in a gap that is already filled.
        let follows_filled = self.filled_end <= state.last_batch()?.last_offset;
        if own.is_none() && batch.producer_epoch == epoch && follows_filled {
            let skipped = i64::from(batch.base_sequence) - i64::from(state.last_sequence()) - 1;
            explain(self.gaps.get_mut(spanned.clone())?, skipped);
        }
        state.current_txn_first_offset?;
        // A transaction's own marker may have the next epoch.
        let is_of_later = batch.producer_epoch.0 > epoch.0.saturating_add(batch.control.into());
        if !spanned.is_empty() && (self.may_lack_aborts || is_of_later) {
            let missing = self.missing_for(batch.producer_id, state)?;
            self.producers.apply_marker(batch, &missing.marker);
            self.missing.push(missing);
        }
        // Only transaction version 2 commits in the next epoch.
        if own.is_some_and(|own| own.commit && own.producer_epoch.0.checked_sub(1) == Some(epoch.0))
        {
            let own = (batch.producer_id, epoch);
            let all = self.missing.iter_mut();
            all.filter(|it| (it.marker.producer_id, it.marker.producer_epoch) == own)
                .for_each(|it| it.epoch_ends_with_commit = true);
        }
        Some(())
    }

    /// The batches end at `end`.
    pub(super) fn on_end(&mut self, end: Offset) {
        self.end = end;
        if self.may_lack_aborts {
            let open = self.open_below(end).into_iter();
            self.missing.extend(open.filter(|it| !it.gaps.is_empty()));
        }
        let is_explained = |it: &Missing| {
            let gaps = self.gaps.get(it.gaps.clone()).unwrap_or_default();
            self.filled_end <= it.last_offset
                && !gaps.is_empty()
                && gaps.iter().all(|gap| gap.unexplained <= 0)
        };
        self.missing.retain(|it| it.marker.commit || !is_explained(it));
    }

    /// The markers whose outcome this log does not show.
    pub(super) fn into_doubts(self) -> Vec<Missing> {
        let is_in_doubt = |it: &Missing| !it.marker.commit && it.last_offset != Offset::NONE;
        self.missing.into_iter().filter(is_in_doubt).collect()
    }

    /// Assigns offsets to the markers. `committed` has the last offsets of the transactions in
    /// doubt that were committed.
    ///
    /// If the gaps have no room for an abort marker, it takes the place of the producer's next
    /// marker, or else follows the batches.
    pub(super) fn finish(mut self, committed: &BTreeSet<Offset>) -> Markers {
        let mut missing = std::mem::take(&mut self.missing);
        missing.iter_mut().for_each(|it| it.marker.commit |= committed.contains(&it.last_offset));
        let mut claims = with_claims(missing);
        // The markers are in the order of their last gaps, in which they fit if they can at all.
        let fit_together = |weakest: &Claim| {
            let mut gaps = self.gaps.clone();
            let mut wanted = claims.iter().filter(|it| it.0 <= *weakest && !it.1.gaps.is_empty());
            wanted.all(|(_, it)| take_offset(&mut gaps, it).is_some())
        };
        let together = [Claim::LastCommit, Claim::CommitBeforeAbort].into_iter().find(fit_together);
        claims.sort_by_key(|(claim, _)| together.max(Some(*claim)));
        let (mut markers, mut postponed) = (Markers::new(), BTreeMap::new());
        let mut has_overflow = false;
        for (claim, it) in claims {
            // A commit marker would also commit the records whose abort comes later.
            let follows_abort = postponed.get(&it.series()).is_some_and(|at| *at <= it.last_offset);
            if it.marker.commit && follows_abort {
                continue;
            }
            if let Some(offset) = take_offset(&mut self.gaps, &it) {
                markers.insert(offset, it.marker);
            } else if matches!(claim, Claim::AbortBeforeCommit | Claim::LastAbort) {
                has_overflow |= claim == Claim::AbortBeforeCommit;
                postponed.entry(it.series()).or_insert(it.last_offset);
                let (offset, next) = it.next.unwrap_or_else(|| (take(&mut self.end), it.marker));
                markers.insert(offset, Marker { producer_epoch: next.producer_epoch, ..it.marker });
            }
        }
        let aborts = markers.values_mut().filter(|it| has_overflow && !it.commit);
        aborts.for_each(|it| it.coordinator_epoch = OVERFLOWED);
        markers
    }

    /// The markers of the open transactions that began below `offset`, by producer id.
    pub(super) fn open_below(&self, offset: Offset) -> Vec<Missing> {
        let missing = |(id, state): (ProducerId, &ProducerState)| {
            state.current_txn_first_offset.filter(|first| *first < offset)?;
            self.missing_for(id, state)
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

    fn missing_for(&self, producer_id: ProducerId, state: &ProducerState) -> Option<Missing> {
        let commit = !self.may_lack_aborts;
        let coordinator_epoch =
            if commit { state.coordinator_epoch.max(0) } else { NO_COORDINATOR };
        Some(Missing {
            marker: Marker {
                producer_id,
                producer_epoch: state.epoch(),
                coordinator_epoch,
                commit,
            },
            last_offset: state.last_batch()?.last_offset,
            next: None,
            epoch_ends_with_commit: false,
            gaps: self.gaps_since(state)?,
        })
    }
}

/// Takes the first free offset in the gaps of `missing`.
fn take_offset(gaps: &mut [Gap], missing: &Missing) -> Option<Offset> {
    let mut gaps = gaps.get_mut(missing.gaps.clone())?.iter_mut();
    gaps.find(|gap| gap.free < gap.offsets.end).map(|gap| take(&mut gap.free))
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
