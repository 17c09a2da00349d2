//! Damage in a log, and its repair with the batches of other replicas.
//!
//! | file | job |
//! |---|---|
//! | `verify` | checks the batches that a read is about to return |
//! | `scrub` | checks a whole segment, past the page cache |
//! | `aborted` | the part of that check for the transaction index |
//! | `wanted` | decides which batches of another replica belong in a damaged range |
//! | `splice` | decides whether ranges of differently compacted replicas fit together |
//! | `rewrite` | writes the segments that replace the damaged ones |
//!
//! An empty `.damaged` file marks a segment from the detection until the producer state has been
//! checked against the repaired batches, so that a restart forgets neither.

mod aborted;
mod rewrite;
mod scrub;
mod splice;
mod verify;
mod wanted;

use std::collections::BTreeSet;
use std::fmt;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;

use ottla_wire::base::Offset;
use ottla_wire::record::BatchHeader;
pub use rewrite::{RepairPlan, Rewrite, RewriteStep, Rewritten};
pub use scrub::{ScrubFinding, ScrubJob, ScrubStep};
pub(super) use verify::VerifyJob;
pub use wanted::{Supply, Wanted};

use super::aborted::add_missing;
use super::{Log, leftovers};
use crate::partition::AbortedTxn;
use crate::storage::index::LogLocation;
use crate::storage::segment::Segment;
use crate::storage::{DirEntry, OpenMode, Problem, StorageError, names};

/// The largest transaction index that is read whole.
const MAX_TXN_INDEX: usize = 1 << 30;
/// The most damaged ranges of one log that are listed. The others follow as these are repaired.
const MAX_LISTED: usize = 1_000;

/// A range of offsets, within one segment, that a log cannot serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The offsets; never empty.
    pub offsets: Range<Offset>,
    /// What is wrong.
    pub cause: DamageCause,
    /// Whether another replica may have the records.
    pub awaits_repair: bool,
    /// Whether the range was above the high watermark when it was abandoned. Its producers write it
    /// again, so it is an ordinary gap for all readers.
    pub is_uncommitted: bool,
}

impl Damage {
    /// A range that is withheld until the other replicas have been asked for it.
    const fn suspected(offsets: Range<Offset>, cause: DamageCause) -> Self {
        Self { offsets, cause, awaits_repair: true, is_uncommitted: false }
    }
}

/// Why a range of a log cannot be served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageCause {
    /// The bytes are not valid batches, or the segment is missing.
    Corrupt(Problem),
    /// A batch's leader epoch, which its checksum does not cover, contradicts the leader epoch
    /// cache. Either may be wrong, so the batch is served if no replica has a better one.
    LeaderEpoch,
}

impl fmt::Display for DamageCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Corrupt(problem) => problem.fmt(f),
            Self::LeaderEpoch => f.write_str("wrong leader epoch"),
        }
    }
}

/// What a log knows of its damage, apart from the corrupt ranges of its segments.
#[derive(Debug, Default)]
pub(super) struct DamageState {
    /// The damage that a scan does not find; at most one range per segment.
    suspected: Vec<Damage>,
    /// The base offsets of the segments whose leader epochs are accepted as they are.
    accepted: BTreeSet<Offset>,
    /// The ends of the corrupt ranges that no other replica has.
    abandoned: BTreeSet<Offset>,
    /// Those of these ranges that are [uncommitted](Damage::is_uncommitted).
    uncommitted: Vec<Range<Offset>>,
}

impl Log {
    /// The known damage above the log start offset, in offset order.
    #[must_use]
    pub fn damage(&self) -> Vec<Damage> {
        let is_replicated = self.config.replicated;
        let segments = self.closed.iter().chain([&self.active]).enumerate();
        let corrupt = segments.flat_map(|(at, segment)| {
            segment.corruptions().iter().map(move |it| {
                let end = it.next.unwrap_or_else(|| self.end_of(at));
                let awaits_repair = is_replicated && !self.damage.abandoned.contains(&end);
                let cause = DamageCause::Corrupt(it.problem);
                let is_uncommitted = self.damage.uncommitted.contains(&(it.from..end));
                Damage { offsets: it.from..end, cause, awaits_repair, is_uncommitted }
            })
        });
        let suspected = self.damage.suspected.iter().filter(|_| is_replicated).cloned();
        // A lost tail is fetched again by ordinary replication.
        let end = self.lost_tail_start().unwrap_or(self.next_offset);
        let within = suspected.chain(corrupt).filter_map(|it| {
            let offsets = it.offsets.start.max(self.log_start)..it.offsets.end.min(end);
            (!offsets.is_empty()).then_some(Damage { offsets, ..it })
        });
        let mut all: Vec<Damage> = within.take(MAX_LISTED).collect();
        all.sort_by_key(|it| it.offsets.start);
        all
    }

    /// The base offsets of the closed segments whose only corruption is stray bytes: those between
    /// two consecutive offsets.
    pub(crate) fn segments_with_stray_bytes(&self) -> Vec<Offset> {
        let stray = self.closed.iter().enumerate().filter(|(at, segment)| {
            let (all, end) = (segment.corruptions(), self.end_of(*at));
            !all.is_empty() && all.iter().all(|it| it.from >= it.next.unwrap_or(end))
        });
        stray.map(|(_, segment)| segment.base_offset()).collect()
    }

    /// Whether any offset from `start` on may await a repair.
    pub(crate) fn awaits_repair_from(&self, start: Offset) -> bool {
        let damage = self.damage();
        damage.len() == MAX_LISTED
            || damage.iter().any(|it| it.awaits_repair && start < it.offsets.end)
    }

    /// What is left of the first header in the corrupt range that has `offset`. Blocks.
    pub(crate) fn damaged_header(&mut self, offset: Offset) -> Option<BatchHeader> {
        let mut bytes = [0; BatchHeader::SIZE];
        let read = self.with_segment(self.segment_for(offset), |location, segment| {
            let Some(position) = segment.corruption_at(offset).map(|it| it.position) else {
                return Ok(None);
            };
            Ok(segment.file(location)?.read_at(&mut bytes, position.into()).ok())
        });
        BatchHeader::parse_unchecked(bytes.get(..read.ok()??)?)
    }

    /// Adds those of `aborted` that the transaction index of the damaged segment at `base` lacks.
    /// Its other entries stay, because their markers may be unreadable. Blocks.
    pub(crate) fn complete_txn_index(
        &mut self,
        base: Offset,
        aborted: &[AbortedTxn],
    ) -> Result<(), StorageError> {
        let indexed = self.indexed_aborts(base)?;
        let mut all = indexed.clone().unwrap_or_default();
        add_missing(&mut all, aborted);
        if indexed.is_some_and(|indexed| indexed == all) {
            return Ok(());
        }
        self.rewrite_txn_index(base, &all)
    }

    /// Records that no other replica has the damaged range, so that readers stop waiting for it.
    pub(crate) fn abandon(&mut self, damage: &Damage, high_watermark: Option<Offset>) {
        if !self.damage().contains(damage) {
            return;
        }
        let (base, end) = (self.segment_base(damage.offsets.start), damage.offsets.end);
        if !matches!(damage.cause, DamageCause::Corrupt(_)) {
            self.damage.suspected.retain(|it| it.offsets.end != end);
            self.damage.accepted.insert(base);
            return;
        }
        self.damage.abandoned.insert(end);
        // An only replica commits each record at once, whatever its checkpoint says.
        let is_above = high_watermark.is_some_and(|mark| mark <= damage.offsets.start);
        if is_above && self.config.replicated {
            self.damage.uncommitted.push(damage.offsets.clone());
        }
    }

    /// Abandons the damage from `start` on, where a new leader has found the tail of its log lost.
    pub(crate) fn abandon_tail(&mut self, start: Offset, high_watermark: Option<Offset>) {
        for damage in self.damage().into_iter().filter(|it| it.offsets.start >= start) {
            self.abandon(&damage, high_watermark);
        }
    }

    /// Forgets the abandoned ranges that a truncation at `end` has removed.
    pub(super) fn forget_abandoned_above(&mut self, end: Offset) {
        self.damage.abandoned.retain(|range_end| *range_end <= end);
        self.damage.uncommitted.retain(|range| range.end <= end);
    }

    /// Withholds `offsets` from readers until the other replicas have been asked for them.
    fn suspect(&mut self, offsets: Range<Offset>, cause: DamageCause) {
        let segment =
            self.segment_base(offsets.start)..self.end_of(self.segment_for(offsets.start));
        self.forget_suspicions(&segment);
        self.damage.suspected.push(Damage::suspected(offsets, cause));
    }

    /// Forgets what was suspected of `offsets`, which now hold other bytes.
    pub(crate) fn forget_suspicions(&mut self, offsets: &Range<Offset>) {
        self.damage.suspected.retain(|it| !offsets.contains(&it.offsets.end.plus(-1)));
    }

    /// Whether the segment that holds `offset` has known corruption.
    pub(crate) fn is_corrupt_at(&self, offset: Offset) -> bool {
        let segment = self.closed.get(self.segment_for(offset)).unwrap_or(&self.active);
        !segment.corruptions().is_empty()
    }

    fn location(&self) -> LogLocation<'_> {
        LogLocation { disk: &*self.env.disk, dir: &self.dir }
    }

    /// Creates the `.damaged` file of the segment at `base`.
    pub(crate) fn mark_damaged(&self, base: Offset) -> Result<(), StorageError> {
        self.location().open(base, names::DAMAGED, OpenMode::Create).map(drop)
    }

    /// Removes the `.damaged` file of the segment at `base`.
    pub(crate) fn unmark_damaged(&self, base: Offset) -> Result<(), StorageError> {
        leftovers::remove(self.location(), &names::segment_file(base, names::DAMAGED))
    }

    /// The base offsets of the `.damaged` files among `files`.
    pub(crate) fn marked_damaged(files: &[DirEntry]) -> BTreeSet<Offset> {
        let base = |name: &str| name.strip_suffix(names::DAMAGED)?.strip_suffix('.')?.parse().ok();
        files.iter().filter_map(|file| base(&file.name)).map(Offset).collect()
    }

    /// Finds the corrupt ranges of the closed segment at `base`, unless some are known. Blocks.
    pub(crate) fn rescan(&mut self, base: Offset) -> Result<(), StorageError> {
        let unknown = self.closed_at(base).filter(|it| it.corruptions().is_empty());
        let Some(size @ 1..) = unknown.map(|it| it.size()) else { return Ok(()) };
        let (end, interval) =
            (self.end_of(self.segment_for(base)), self.config.index_interval_bytes);
        let found = Segment::rescan(self.location(), base, size, Some(end), interval)?;
        if let Some(segment) = self.closed_at(base) {
            segment.adopt(found);
        }
        Ok(())
    }

    /// Syncs all records and the partition directory, whether or not a flush is in flight. Blocks.
    pub(crate) fn sync_records(&self) -> Result<(), StorageError> {
        let segments = self.closed.iter().chain([&self.active]);
        let unsynced = segments.skip(self.segment_for(self.recovery_point()));
        for segment in unsynced.filter(|it| it.size() > 0) {
            match self.sync_file(segment.base_offset(), names::LOG) {
                // The file was deleted externally, which the next read reports.
                Err(StorageError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {}
                synced => synced?,
            }
        }
        let mut dirs = self.dir.ancestors().take(2);
        self.check_synced(dirs.try_for_each(|dir| self.env.disk.sync_dir(dir)))
    }

    /// Syncs one file of the segment at `base`. Blocks.
    pub(crate) fn sync_file(&self, base: Offset, suffix: &str) -> Result<(), StorageError> {
        let file = self.location().open(base, suffix, OpenMode::Write)?;
        self.synced(&self.location().path(base, suffix), file.sync_data())
    }

    fn synced(&self, path: &Path, result: std::io::Result<()>) -> Result<(), StorageError> {
        result.map_err(|error| self.env.health.fail(StorageError::io("sync", path, error)))
    }
}
