//! Pending batches: those that survived a power loss behind a lost page.
//!
//! Recovery ends a log at its first lost page and moves the later batches to `.log.aside.pending`
//! files. If no replica is known to be complete, the elected one merges these files of all replicas
//! into its log. Otherwise they are fetched from the leader again, and the files are deleted. If
//! the leader lacks some, the files become ordinary `.log.aside` files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use ottla_metadata::{EpochRange, Lineage, LogExtent};
use ottla_wire::base::Offset;

use super::names::{self, FileKind};
use super::runs::{Run, runs_of};
use super::{DirEntry, Disk, LogSlice, StorageError};

/// An index of one replica's pending files. They never change, and may overlap.
#[derive(Clone, Debug, Default)]
pub struct PendingBatches {
    /// Each file with the offset in its name.
    files: Vec<(Offset, Arc<Path>)>,
    /// The runs of all files, by first offset.
    runs: Vec<Run>,
}

impl PendingBatches {
    /// Indexes the pending ones of the `files` in `dir`; `None` if there are none. Blocks while it
    /// reads them.
    pub(super) fn scan(
        disk: &dyn Disk,
        dir: &Path,
        files: &[DirEntry],
    ) -> Result<Option<Self>, StorageError> {
        let mut pending = Self::default();
        for file in files {
            if let FileKind::Pending(base) = names::classify(&file.name) {
                pending.add(disk, &dir.join(&file.name), base)?;
            }
        }
        Ok((!pending.files.is_empty()).then_some(pending))
    }

    /// Indexes one more file, whose offsets are not below `base`.
    pub(super) fn add(
        &mut self,
        disk: &dyn Disk,
        path: &Path,
        base: Offset,
    ) -> Result<(), StorageError> {
        let path = Arc::from(path);
        let runs = runs_of(disk, &path, base).map_err(|it| StorageError::io("read", &path, it))?;
        self.runs.extend(runs);
        self.runs.sort_by_key(|run| run.range.start);
        self.files.push((base, path));
        Ok(())
    }

    pub(super) fn files(&self) -> &[(Offset, Arc<Path>)] {
        &self.files
    }

    /// The size of all batches.
    pub(super) fn bytes(&self) -> u64 {
        self.runs.iter().map(|run| u64::from(run.bytes)).sum()
    }

    /// An index of each file that has no offset from `end` on.
    pub(super) fn files_below(&self, end: Offset) -> Vec<Self> {
        let later = self.runs.iter().filter(|run| run.range.end > end);
        let later: BTreeSet<_> = later.map(|run| &run.path).collect();
        let index = |(base, path): &(Offset, Arc<Path>)| Self {
            files: vec![(*base, Arc::clone(path))],
            runs: self.runs.iter().filter(|run| run.path == *path).cloned().collect(),
        };
        self.files.iter().filter(|(_, path)| !later.contains(path)).map(index).collect()
    }

    /// Deletes the files of `part`.
    pub(super) fn delete(&mut self, disk: &dyn Disk, part: &Self) -> Result<(), StorageError> {
        for (_, path) in &part.files {
            disk.remove_file(path).map_err(|error| StorageError::io("delete", path, error))?;
            self.files.retain(|(_, other)| other != path);
            self.runs.retain(|run| run.path != *path);
        }
        Ok(())
    }

    /// Whether an abort marker may be lost with the offsets before some of the batches.
    pub(super) fn may_lack_aborts(&self) -> bool {
        self.files.iter().any(|(_, path)| names::may_lack_aborts(path))
    }

    /// The offsets at which batches follow one that these files lack.
    pub(super) fn gap_ends(&self) -> impl Iterator<Item = Offset> {
        let mut end = Offset::NONE;
        self.runs.iter().map(|it| it.range).filter_map(move |run| {
            let follows_gap = end < run.start;
            end = end.max(run.end);
            follows_gap.then_some(run.start)
        })
    }

    /// The pending offsets that continue `log`. Where the files of several power losses contradict
    /// each other, the later leader epoch counts; where they contradict the log, the log does.
    pub(super) fn ranges(&self, log: &LogExtent) -> Vec<EpochRange> {
        let last_epoch = log.epochs.last().map(|it| it.epoch);
        let mut by_epoch = BTreeMap::new();
        for range in self.runs.iter().map(|it| it.range).filter(|it| Some(it.epoch) >= last_epoch) {
            let known = by_epoch.entry(range.epoch).or_insert(range);
            known.end = known.end.max(range.end);
        }
        let mut ranges: Vec<EpochRange> = Vec::new();
        for range in by_epoch.into_values() {
            if last_epoch.is_some_and(|last| last < range.epoch) && range.start < log.end {
                break;
            }
            ranges.iter_mut().for_each(|older| older.end = older.end.min(range.start));
            ranges.push(EpochRange { start: range.start.max(log.end), ..range });
        }
        ranges.retain(|range| range.start < range.end);
        ranges
    }

    /// Whether every run of adjacent batches can be read and passes `test`. Blocks on reading them.
    pub(super) fn all(&self, disk: &dyn Disk, mut test: impl FnMut(&[u8]) -> bool) -> bool {
        let read = |run: &Run| run.slice(disk)?.read_to_vec();
        self.runs.iter().all(|run| read(run).is_ok_and(|records| test(&records)))
    }

    /// The parts of `lineage` from offset `from` on that these files lack.
    #[must_use]
    pub fn gaps(&self, lineage: &Lineage, from: Offset) -> Vec<EpochRange> {
        let mut gaps = Vec::new();
        for &EpochRange { epoch, start, end } in lineage.ranges() {
            let mut start = start.max(from);
            for run in self.runs.iter().map(|it| it.range).filter(|it| it.epoch == epoch) {
                gaps.push(EpochRange { epoch, start, end: run.start.min(end) });
                start = start.max(run.end);
            }
            gaps.push(EpochRange { epoch, start, end });
        }
        gaps.retain(|gap| gap.start < gap.end);
        gaps
    }

    /// Finds the first adjacent batches that end inside `wanted`. Blocks while it reads them.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn find(
        &self,
        disk: &dyn Disk,
        wanted: EpochRange,
    ) -> Result<Option<LogSlice>, StorageError> {
        let overlaps = |run: &&Run| {
            let EpochRange { epoch, start, end } = run.range;
            epoch == wanted.epoch && start.max(wanted.start) < end.min(wanted.end)
        };
        let Some(run) = self.runs.iter().find(overlaps) else { return Ok(None) };
        run.find(disk, wanted).map_err(|error| StorageError::io("read", &run.path, error))
    }
}
