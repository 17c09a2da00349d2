//! Truncating and deleting segments, and loading a segment's end state.

use std::io::ErrorKind;
use std::path::PathBuf;

use ottla_wire::base::{Bug, Offset};

use super::{Segment, TimestampOffset, Walk, relative};
use crate::storage::error::exists;
use crate::storage::index::{IndexFile, LogLocation};
use crate::storage::{StorageError, names};

impl Segment {
    /// Truncates the batch that contains `offset` and all later ones.
    pub(crate) fn truncate_to(
        &mut self,
        location: LogLocation<'_>,
        offset: Offset,
    ) -> Result<(), StorageError> {
        // The segment becomes the active one, so nothing is missing after its last byte.
        self.corruptions.retain(|corruption| corruption.position < self.size);
        let Some(found) = self.find(location, offset)? else { return Ok(()) };
        let base = self.base_offset;
        let bound = relative(base, found.base_offset);
        // Truncate the indexes first: an index that points past the end is invalid, but a short one
        // is fine.
        self.offset_index.truncate(location, base, |entry| entry.relative_offset < bound)?;
        self.time_index.truncate(location, base, |entry| entry.relative_offset < bound)?;
        self.truncate_file(location, found.position)?;
        self.bytes_since_index = 0;
        self.recent = None;
        self.corruptions.retain(|corruption| corruption.position < found.position);
        self.reload_largest(location)?;
        if self.size == 0 {
            self.first_timestamp = None;
        }
        Ok(())
    }

    /// Prepares a segment that now ends at `end`, possibly in corrupt bytes, for appends. Their
    /// range must not cover the batches that follow. With `is_replicated`, bytes that held only
    /// later offsets are removed, because those are fetched again.
    pub(crate) fn end_corruption_at(
        &mut self,
        location: LogLocation<'_>,
        end: Offset,
        is_replicated: bool,
    ) -> Result<(), StorageError> {
        while let Some(last) = self.corruptions.pop_if(|it| is_replicated && it.from >= end) {
            self.truncate_file(location, last.position)?;
        }
        for corruption in &mut self.corruptions {
            corruption.next = Some(corruption.next.map_or(end, |next| next.min(end)));
        }
        Ok(())
    }

    /// Makes the indexes of an empty segment ready for appends without reading their files.
    pub(crate) fn load_indexes_if_empty(&mut self) {
        if self.size == 0 && !self.dirty {
            (self.offset_index, self.time_index) = (IndexFile::new(), IndexFile::new());
            self.largest = Some(TimestampOffset { timestamp: -1, offset: self.base_offset });
        }
    }

    /// Truncates the `.log` file to `size` bytes.
    pub(super) fn truncate_file(
        &mut self,
        location: LogLocation<'_>,
        size: u32,
    ) -> Result<(), StorageError> {
        let file = self.file(location)?;
        if !Bug::LateResponseAppended.is_planted() {
            self.file = self.handles.truncate(u64::from(size));
        }
        file.set_len(u64::from(size)).map_err(|error| {
            StorageError::io("truncate", &location.path(self.base_offset, names::LOG), error)
        })?;
        self.size = size;
        self.dirty = true;
        Ok(())
    }

    /// Loads the end offset and the first and largest timestamps, which appends need. Only walks
    /// the batches after the last index entry.
    ///
    /// Fails with `Corrupt` if an index or a batch header is invalid.
    pub(crate) fn load_end(&mut self, location: LogLocation<'_>) -> Result<Offset, StorageError> {
        if self.size == 0 {
            return Ok(self.base_offset);
        }
        self.offset_index.load(location, self.base_offset)?;
        self.time_index.load(location, self.base_offset)?;
        let end = self.reload_largest(location)?;
        let file = self.file(location)?;
        let mut walk = self.walk(&*file, None, self.size);
        let first = self.next_step(location, &mut walk)?;
        self.first_timestamp = first.map(|step| step.max_timestamp);
        Ok(end)
    }

    /// The end offset of the batches that can be walked without an index, for reporting.
    pub(crate) fn readable_end(&mut self, location: LogLocation<'_>) -> Offset {
        let file = self.file(location).ok();
        let offsets = file.and_then(|file| Walk::new(&*file, 0, self.size).offsets());
        offsets.map_or(self.base_offset, |offsets| offsets.end().plus(1))
    }

    /// Recomputes the largest timestamp from the time index and the batches after the last index
    /// entry. Returns the segment's end offset.
    fn reload_largest(&mut self, location: LogLocation<'_>) -> Result<Offset, StorageError> {
        self.largest = None;
        let mut largest = self.largest(location)?;
        let mut end = self.base_offset;
        if self.size > 0 {
            let start = self.offset_index.last();
            let mut leader_epoch = None;
            let file = self.file(location)?;
            let mut walk = self.walk(&*file, start, self.size);
            while let Some(step) = self.next_step(location, &mut walk)? {
                if step.max_timestamp > largest.timestamp {
                    largest =
                        TimestampOffset { timestamp: step.max_timestamp, offset: step.last_offset };
                }
                end = step.last_offset.plus(1);
                leader_epoch = Some(step.leader_epoch);
            }
            self.loaded_leader_epoch = leader_epoch;
        }
        self.largest = Some(largest);
        Ok(end)
    }

    /// Renames the segment's files, and the producer snapshot at its base offset, for deletion.
    /// Returns the new paths. Outstanding slices remain readable.
    pub(crate) fn retire(
        &mut self,
        location: LogLocation<'_>,
    ) -> Result<Vec<PathBuf>, StorageError> {
        self.close();
        let mut renamed = location.retire(self.base_offset, &names::SEGMENT_FILES)?;
        renamed.extend(location.retire(self.base_offset, &[names::SNAPSHOT])?);
        Ok(renamed)
    }

    /// Deletes the files of an empty segment.
    pub(crate) fn remove_empty(&mut self, location: LogLocation<'_>) -> Result<(), StorageError> {
        assert!(self.size == 0, "a non-empty segment must be quarantined, not deleted");
        for path in self.retire(location)? {
            let removed = location.disk.remove_file(&path);
            removed.map_err(|error| StorageError::io("delete", &path, error))?;
        }
        Ok(())
    }

    /// Quarantines the `.log` file under a name that is not loaded as part of the log, and deletes
    /// the segment's other files. Returns the new path.
    pub(crate) fn quarantine(
        &mut self,
        location: LogLocation<'_>,
        ending: &str,
    ) -> Result<PathBuf, StorageError> {
        self.release();
        let from = location.path(self.base_offset, names::LOG);
        let to = unused_quarantine_path(location, self.base_offset, ending)?;
        let renamed = location.disk.rename(&from, &to);
        renamed.map_err(|error| StorageError::io("rename", &from, error))?;
        for suffix in [names::INDEX, names::TIME_INDEX, names::TXN_INDEX, names::SNAPSHOT] {
            let path = location.path(self.base_offset, suffix);
            match location.disk.remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(StorageError::io("delete", &path, error));
                }
                _ => {}
            }
        }
        Ok(to)
    }

    /// Whether the newest record is from before `cutoff_ms`, by its timestamp or, without one, by
    /// the file's modification time (`LogSegment.largestTimestamp`). A timestamp after `future_ms`
    /// counts as none.
    ///
    /// `end` is the segment's end offset. Fails like [`Self::verify_largest`].
    pub(crate) fn is_too_old(
        &mut self,
        location: LogLocation<'_>,
        cutoff_ms: i64,
        future_ms: i64,
        end: Offset,
    ) -> Result<bool, StorageError> {
        let largest = self.largest(location)?.timestamp;
        let newest_ms = match (0..=future_ms).contains(&largest) {
            true => largest,
            false => self.written_ms(location)?,
        };
        if newest_ms >= cutoff_ms {
            return Ok(false);
        }
        self.verify_largest(location, cutoff_ms, end)?;
        Ok(true)
    }

    /// The file's modification time.
    pub(super) fn written_ms(&self, location: LogLocation<'_>) -> Result<i64, StorageError> {
        let path = location.path(self.base_offset, names::LOG);
        let stat = location.disk.stat(&path).map_err(|e| StorageError::io("stat", &path, e))?;
        Ok(stat.map_or(self.created_ms, |stat| stat.modified_ms))
    }
}

/// The first of `<offset>.log<ending>`, `<ending>.1`, `<ending>.2` and so on that does not exist,
/// so that no quarantined file is ever replaced.
pub(crate) fn unused_quarantine_path(
    location: LogLocation<'_>,
    first_offset: Offset,
    ending: &str,
) -> Result<PathBuf, StorageError> {
    let suffix = [names::LOG, ending].concat();
    let mut path = location.path(first_offset, &suffix);
    let mut number = 0_u64;
    while exists(location.disk, &path)? {
        number += 1;
        path = location.path(first_offset, &format!("{suffix}.{number}"));
    }
    Ok(path)
}
