//! Decides how the state of a share partition here follows that of its source.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_coordinator::share_state::Progress;
use ottla_metadata::mirror::{Attention, Difference, DifferenceKind};
use ottla_wire::base::{Offset, TopicPartition};

use super::Offsets;
use super::compare::topics_of;
use super::offsets::{Group, LocalGroup, Position, Positions, Target, Targets};

/// What a share group has besides its start offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueState {
    /// `None` from Kafka and earlier releases of Ottla, which do not tell it.
    pub(crate) progress: Option<Arc<Progress>>,
    /// The number of unfinished offsets, if the broker tells that but not the progress.
    pub(crate) lag: Option<i64>,
}

impl Position {
    /// What is known to be done in a share partition.
    pub(crate) fn progress(&self) -> Arc<Progress> {
        let start_only = || Arc::new(Progress::new(Offset(self.offset), []));
        self.queue.progress.clone().unwrap_or_else(start_only)
    }

    /// Forgets all work from `end` on.
    pub(crate) fn truncate(&mut self, end: i64) {
        self.offset = self.offset.min(end);
        self.queue.progress = self.queue.progress.take().map(|it| Arc::new(it.below(Offset(end))));
    }

    /// How many records of a source that ends at `end` may be finished without a copy knowing it.
    fn untold_jobs(&self, end: i64) -> i64 {
        match self.queue.progress {
            Some(_) => 0,
            None => {
                end.saturating_sub(self.offset).saturating_sub(self.queue.lag.unwrap_or(0)).max(0)
            }
        }
    }
}

/// Whether the source's `group` has done work in a partition that the `local` one lacks.
pub(super) fn lacks_progress(
    group: &Group,
    local: Option<&LocalGroup>,
    at: &TopicPartition,
) -> bool {
    let Some(there) = group.positions.get(at).and_then(|it| it.queue.progress.as_ref()) else {
        return false;
    };
    match local.and_then(|it| it.queue.get(at)) {
        Some(here) => !here.progress().covers(there),
        None => **there != Progress::new(there.start_offset(), []),
    }
}

/// Says how many jobs in the `compared` partitions may run again, because the source does not tell
/// which are finished.
pub(super) fn untold_jobs(
    group: &Group,
    local: Option<&LocalGroup>,
    compared: &Offsets,
    source_ends: &Offsets,
) -> Option<Difference> {
    let counts = compared.keys().filter(|_| group.is_share).filter_map(|at| {
        let end = *source_ends.get(at)?;
        let start_here = local.and_then(|it| it.offsets.get(at)).copied().unwrap_or(0);
        let count = group.positions.get(at)?.untold_jobs(end).min(end - start_here);
        (count > 0).then_some((at, count))
    });
    let counts: BTreeMap<_, _> = counts.collect();
    let total = counts.values().copied().reduce(i64::saturating_add)?;
    let what = format!(
        "up to {total} finished jobs may run again, because the source tells only its first \
         unfinished one"
    );
    let topics = topics_of(counts.into_keys());
    let found = Difference::of_group(DifferenceKind::Queues, &group.id, topics, what);
    Some(found.attention(Attention::Note).advice("let its workers empty the queue before it moves"))
}

/// The positions to write for the source's `group`, by whether they are pure copies.
pub(crate) fn imports(
    group: &Group,
    local: &Positions,
    copied: &Positions,
    targets: &Targets,
    is_latest: bool,
) -> BTreeMap<bool, Positions> {
    let mut writes: BTreeMap<bool, Positions> = BTreeMap::new();
    for (at, source) in &group.positions {
        let Some(target) = targets.0.get(&at.topic) else { continue };
        let here = local.get(at).map(Position::progress);
        let is_copied = copied.contains_key(at);
        let next = next_state(&source.progress(), here.as_deref(), target, is_copied, is_latest);
        let mut position = source.clone();
        let is_copy = match next {
            None => continue,
            Some(Import::Copy) => true,
            Some(Import::Union(progress)) => {
                position.offset = progress.start_offset().0;
                position.queue.progress = Some(Arc::new(progress));
                false
            }
        };
        writes.entry(is_copy).or_default().insert(at.clone(), position);
    }
    writes
}

/// A new state for a share partition.
#[derive(Debug, PartialEq, Eq)]
enum Import {
    /// The source's state.
    Copy,
    /// The work of both clusters, which the source's state must never replace.
    Union(Progress),
}

/// The state to write, if any. `is_copied` says that no member here has changed the `local` one.
/// Only the source's latest state may move that back.
fn next_state(
    source: &Progress,
    local: Option<&Progress>,
    target: &Target,
    is_copied: bool,
    is_latest: bool,
) -> Option<Import> {
    let is_mirroring = matches!(target, Target::Copy);
    match local {
        None => is_mirroring.then_some(Import::Copy),
        Some(local) if local == source => None,
        Some(local) if source.covers(local) => (is_mirroring || is_copied).then_some(Import::Copy),
        Some(_) if !is_mirroring => None,
        Some(_) if is_copied => is_latest.then_some(Import::Copy),
        Some(local) => (!local.covers(source)).then(|| Import::Union(local.union(source))),
    }
}

#[cfg(test)]
mod tests {
    use ottla_coordinator::share_state::{DeliveryState, StateRange};

    use super::*;

    fn finished(start: i64, ranges: &[(i64, i64)]) -> Progress {
        let ranges = ranges.iter().map(|(first, last)| StateRange {
            first: Offset(*first),
            last: Offset(*last),
            state: DeliveryState::Archived,
            delivery_count: 2,
            due_ms: 0,
        });
        Progress::new(Offset(start), ranges)
    }

    #[test]
    fn work_that_was_done_here_is_never_undone() {
        let source = finished(0, &[(1, 5)]);
        let next = |local: &[(i64, i64)], is_copied| {
            next_state(&source, Some(&finished(0, local)), &Target::Copy, is_copied, true)
        };
        assert_eq!(next(&[(1, 2), (3, 5)], true), None);
        assert_eq!(next(&[(1, 3)], false), Some(Import::Copy));
        assert_eq!(next(&[(1, 9)], true), Some(Import::Copy));
        assert_eq!(next(&[(1, 9)], false), None);
        assert_eq!(next(&[(4, 9)], false), Some(Import::Union(finished(0, &[(1, 9)]))));
    }

    #[test]
    fn progress_survives_its_encoding_and_a_truncation() {
        let progress = finished(3, &[(4, 4), (200, 1 << 40)]);
        let bytes = progress.encode_ranges();
        assert_eq!(Progress::decode(Offset(3), &bytes), Some(progress.clone()));
        assert!((0..bytes.len()).all(|end| Progress::decode(Offset(3), &bytes[..end]).is_none()));
        assert_eq!(progress.below(Offset(202)), finished(3, &[(4, 4), (200, 201)]));
        assert_eq!(progress.below(Offset(2)), finished(2, &[]));
    }

    #[test]
    fn the_lag_of_a_source_without_ranges_bounds_its_finished_jobs() {
        let mut position = Position { offset: 10, ..Position::default() };
        assert_eq!(position.untold_jobs(111), 101);
        position.queue.lag = Some(1);
        assert_eq!(position.untold_jobs(111), 100);
    }
}
