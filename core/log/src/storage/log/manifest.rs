//! The manifest, `ottla.segments`: the segments in which a log has records.
//!
//! The files alone do not show that a segment is lost: without its first one a log looks as if
//! retention had run, and without another as if it had been compacted. So a segment is listed when
//! it is rolled to, gets its size when it is closed, and is unlisted before it is removed on
//! purpose. A power loss may drop the lines since the last flush, which the next start adds again,
//! but never leaves one too many. The last line about a segment counts, and size 0 unlists it.
//!
//! ```text
//! 00000000000000004711 0000065536      base offset, and the least size of the intact file
//! ```

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::IoSlice;
use std::ops::{Range, RangeBounds};

use ottla_metadata::CLUSTER_METADATA;
use ottla_wire::base::{Bug, Offset};

use super::{CleanedSegment, Log, OpenLog, SegmentSnapshot, leftovers};
use crate::storage::bad_sectors::read_derived;
use crate::storage::dir::write_atomically;
use crate::storage::index::LogLocation;
use crate::storage::names::{self, FileKind, MANIFEST};
use crate::storage::segment::Segment;
use crate::storage::{DirEntry, OpenMode, StorageError};

/// The size of a line in bytes.
const LINE: usize = 32;
/// The largest manifest that is read: eight million segments.
const MAX_BYTES: usize = 256 << 20;

/// The least size of each segment, by base offset.
pub(super) type Listed = BTreeMap<Offset, u32>;

/// Reads the intact lines of the manifest. Without one among `files`, lists the segments whose loss
/// the other files reveal.
pub(super) fn read(open: &OpenLog<'_>, files: &[DirEntry]) -> Result<Listed, StorageError> {
    if Bug::MissingSegmentIgnored.is_planted() {
        return Ok(Listed::new());
    }
    if !files.iter().any(|file| file.name == MANIFEST) {
        // A crash in the middle of a deletion leaves the same traces as a loss.
        return Ok(if open.state.clean { infer_lost(open, files) } else { Listed::new() });
    }
    let path = open.dir.join(MANIFEST);
    let content = read_derived(&*open.env.disk, &path, MAX_BYTES)?;
    if content.as_ref().is_some_and(Vec::is_empty) {
        // Lines that are appended to a file with a bad sector could not be read either.
        leftovers::remove(LogLocation { disk: &*open.env.disk, dir: open.dir }, MANIFEST)?;
    }
    let parse = |line: &[u8; LINE]| {
        let (base, size) = str::from_utf8(line).ok()?.strip_suffix('\n')?.split_once(' ')?;
        Some((Offset(base.parse().ok().filter(|base| *base >= 0)?), size.parse().ok()?))
    };
    let lines = content.iter().flat_map(|content| content.as_chunks::<LINE>().0);
    let mut listed: Listed = lines.filter_map(parse).collect();
    listed.retain(|_, size| *size > 0);
    Ok(listed)
}

fn encode(entries: &Listed) -> String {
    let lines = entries.iter().map(|(base, size)| format!("{:020} {size:010}\n", base.0));
    lines.collect::<Vec<_>>().concat()
}

/// Durably replaces the manifest. Blocks on fsync.
pub(super) fn write(log: &SegmentSnapshot, entries: &Listed) -> Result<(), StorageError> {
    write_atomically(log.location().disk, &log.dir().join(MANIFEST), encode(entries).as_bytes())
}

/// The manifests of a replacement of segments.
#[derive(Debug)]
pub(super) struct Transition {
    /// What holds with the old segments and with the new ones, so that a crash hides no loss.
    pub(super) during: Listed,
    pub(super) after: Listed,
}

/// The segments that have left an index behind, and the start of a log that retention never moves.
fn infer_lost(open: &OpenLog<'_>, files: &[DirEntry]) -> Listed {
    let (mut logs, mut expected) = (BTreeSet::new(), BTreeSet::new());
    for file in files {
        match names::classify(&file.name) {
            FileKind::Log(base) => logs.insert(base),
            FileKind::Index(base) | FileKind::TimeIndex(base) => expected.insert(base),
            _ => false,
        };
    }
    let start = open.state.log_start;
    let starts_late = logs.union(&expected).next().is_some_and(|first| *first > start);
    if starts_late && open.state.is_start_recorded && !open.config.delete {
        expected.insert(start);
    }
    expected.difference(&logs).map(|base| (*base, 1)).collect()
}

/// Marks the `listed` segments whose files are gone or too short as damaged. One that is gone gets
/// an empty placeholder in `closed`, which keeps the log start offset where it was.
pub(super) fn mark_losses(
    open: &OpenLog<'_>,
    listed: &Listed,
    closed: &mut VecDeque<Segment>,
    active_base: Offset,
) -> Result<(), StorageError> {
    let location = LogLocation { disk: &*open.env.disk, dir: open.dir };
    for (&base, &size) in listed.range(..active_base).rev() {
        let next = closed.partition_point(|segment| segment.base_offset() <= base);
        let end = closed.get(next).map_or(active_base, Segment::base_offset);
        if end <= open.state.log_start {
            break;
        }
        if let Some(found) = next.checked_sub(1).and_then(|at| closed.get_mut(at)) {
            if found.base_offset() == base {
                if found.size() < size {
                    found.mark_short(location, end, open.config.index_interval_bytes)?;
                }
                continue;
            }
            // The segment was merged into the one before it.
            if found.readable_end(location) > base {
                continue;
            }
        }
        location.open(base, names::LOG, OpenMode::Create)?;
        closed.insert(next, Segment::missing(base));
    }
    Ok(())
}

impl Log {
    /// The entries for the segments whose base offset `is_wanted`.
    fn manifest_entries(&self, is_wanted: impl Fn(&Offset) -> bool) -> Listed {
        let entry = |it: &Segment| (it.base_offset(), it.size() + u32::from(it.ends_short()));
        // A log that has never rolled needs no manifest.
        let active = Some(self.active.base_offset()).filter(|base| *base > Offset::ZERO);
        let all = self.closed.iter().map(entry).chain(active.map(|base| (base, 1)));
        all.filter(|(base, size)| *size > 0 && is_wanted(base)).collect()
    }

    /// Corrects the manifest of a log that has just been opened, which holds `listed`.
    pub(super) fn adopt_manifest(&mut self, listed: &Listed) -> Result<(), StorageError> {
        let mut entries = self.manifest_entries(|_| true);
        if listed.keys().any(|base| !entries.contains_key(base)) {
            return self.unlist_segments(..Offset::ZERO);
        }
        // A loss may have been inferred from files that are gone now, and is then not in the file.
        entries.retain(|base, size| listed.get(base) != Some(size) || self.is_corrupt_at(*base));
        self.append_to_manifest(&entries).or_else(StorageError::ignore_if_transient)
    }

    /// Records that the active segment is about to be closed, and followed by one at `next`.
    pub(super) fn list_roll(&mut self, next: Offset) -> Result<(), StorageError> {
        let entries = Listed::from([(self.active.base_offset(), self.active.size()), (next, 1)]);
        self.append_to_manifest(&entries).or_else(StorageError::ignore_if_transient)
    }

    /// Writes the manifest again if it lacks segments, as it may after a full disk.
    pub(super) fn complete_manifest(&mut self) -> Result<(), StorageError> {
        match self.is_manifest_behind && self.replacing.is_none() {
            true => self.unlist_segments(..Offset::ZERO),
            false => Ok(()),
        }
    }

    /// Adds the segments with these base offsets to the manifest.
    pub(super) fn list_segments(
        &mut self,
        bases: impl RangeBounds<Offset>,
    ) -> Result<(), StorageError> {
        let entries = self.manifest_entries(|base| bases.contains(base));
        self.append_to_manifest(&entries).or_else(StorageError::ignore_if_transient)
    }

    /// Takes the segments with these base offsets out of the manifest, before they are removed.
    pub(super) fn unlist_segments(
        &mut self,
        bases: impl RangeBounds<Offset>,
    ) -> Result<(), StorageError> {
        self.remove_manifest()?;
        let kept = self.manifest_entries(|base| !bases.contains(base));
        // Deleting segments is the remedy for a full disk, so it must not need space.
        self.append_to_manifest(&kept).or_else(StorageError::ignore_if_transient)
    }

    /// The manifests for replacing the segments in `bases` with `new`. An old segment is unlisted
    /// early only if none of its batches stays.
    pub(super) fn manifest_transition(
        &self,
        bases: &Range<Offset>,
        new: &[CleanedSegment],
    ) -> Transition {
        let old = self.manifest_entries(|base| bases.contains(base));
        let mut after = self.manifest_entries(|base| !bases.contains(base));
        let mut during = after.clone();
        for it in new {
            during.extend(old.range(it.base_offset..it.end_offset.max(it.base_offset.plus(1))));
            during.entry(it.base_offset).and_modify(|size| *size = it.size.min(*size));
            after.insert(it.base_offset, it.size);
        }
        Transition { during, after }
    }

    fn remove_manifest(&mut self) -> Result<(), StorageError> {
        // Unlike a write, an unlink reaches the disk before later renames without any sync.
        let removed = leftovers::remove(self.parts().0, MANIFEST);
        self.poison(removed)?;
        self.is_manifest_behind = false;
        Ok(())
    }

    fn append_to_manifest(&mut self, entries: &Listed) -> Result<(), StorageError> {
        // The metadata log has no gaps and starts at its snapshot, so any loss is evident.
        if entries.is_empty() || *self.partition.topic == *CLUSTER_METADATA {
            return Ok(());
        }
        let (text, path) = (encode(entries), self.dir.join(MANIFEST));
        let file = self.env.disk.open(&path, OpenMode::Create);
        let written = file.map_err(|e| StorageError::io("open", &path, e)).and_then(|file| {
            let end = file.len().map(|len| len / LINE as u64 * LINE as u64);
            let written = end.and_then(|end| file.write_at(&[IoSlice::new(text.as_bytes())], end));
            written.map_err(|error| StorageError::io("write", &path, error))
        });
        self.flush.replaced(MANIFEST);
        self.is_manifest_behind |= written.is_err();
        self.poison(written)
    }
}
