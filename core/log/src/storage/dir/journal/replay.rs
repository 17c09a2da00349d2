//! Writes the journal's records back to their segments after a crash, before any log is opened.
//!
//! Ordinary recovery then finds whole batches, and rebuilds the indexes and the producer state. A
//! replay creates no file and overwrites no intact batch, because an operator or a release without
//! a journal may have changed the logs since.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind, IoSlice};
use std::path::Path;

use ottla_wire::base::{Offset, TopicPartition};
use ottla_wire::record::{BatchHeader, BatchIter, verify_crc};

use super::MAX_BYTES;
use super::format::{BLOCK, Entry, Group, Place, decode_header};
use super::segments::SegmentId;
use crate::storage::bad_sectors::BadSectors;
use crate::storage::dir::{CLEAN_SHUTDOWN, LogDir, boot, layout};
use crate::storage::error::exists;
use crate::storage::free_space::RESERVE;
use crate::storage::names::JOURNAL;
use crate::storage::{Disk, DiskFile, ErrorClass, OpenMode, StorageError};

/// The position of the leader epoch in a batch. A lost sector that ends before it leaves the
/// checksum intact, so the bytes from here on identify a batch.
const EPOCH_POSITION: usize = 12;

/// The records that a journal holds.
#[derive(Debug, Default)]
pub(in crate::storage::dir) struct JournalContents {
    /// Each partition's records, in the order in which they were written.
    runs: BTreeMap<TopicPartition, Vec<Run>>,
    /// Whether a group other than the last is unreadable. The last one may have been torn, in
    /// which case none of its records was committed.
    is_damaged: bool,
}

/// Consecutive bytes of one segment.
#[derive(Debug)]
struct Run {
    place: Place,
    records: Vec<u8>,
}

impl JournalContents {
    /// Reads the journal of the log directory `dir`, if it has one to replay. Call it before the
    /// directory is judged, because damage is recorded like a disk failure.
    pub(in crate::storage::dir) fn read_at_start(
        disk: &dyn Disk,
        dir: &Path,
    ) -> Result<Option<Self>, StorageError> {
        let path = dir.join(JOURNAL);
        remove_if_present(disk, dir, &layout::temp_path(&path))?;
        // A clean shutdown leaves no journal, unless it was that of a release that knows none.
        if exists(disk, &dir.join(CLEAN_SHUTDOWN))? {
            return remove_if_present(disk, dir, &path).map(|()| None);
        }
        let contents = match Self::read(disk, &path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| StorageError::io("read", &path, error))?,
        };
        if contents.is_damaged {
            tracing::error!(
                path = %path.display(),
                "the journal is damaged. After a power loss, the logs of its directory may lack \
                 their newest records. Other replicas supply those; without any, they are lost, \
                 and their producers have to send them again"
            );
            boot::record_failure(disk, dir);
        }
        Ok(Some(contents))
    }

    fn read(disk: &dyn Disk, path: &Path) -> io::Result<Self> {
        let file = disk.open(path, OpenMode::Read)?;
        Ok(Self::decode(&read_range(&*file, 0, file.len()?.min(MAX_BYTES) as usize)?))
    }

    fn decode(journal: &[u8]) -> Self {
        let second_half = journal.split_at(journal.len() / 2).1;
        let salts = [journal, second_half].map(decode_header);
        let Some(salt) = salts.into_iter().flatten().next() else {
            return Self { is_damaged: true, ..Self::default() };
        };
        let blocks = (0..journal.len()).step_by(BLOCK);
        let groups = blocks.filter_map(|start| Group::decode(journal.get(start..)?, salt));
        let mut groups: BTreeMap<_, _> = groups.map(|it| (it.header.sequence, it)).collect();
        let Some(newest) = groups.values().next_back().map(|group| group.header) else {
            return Self { is_damaged: salts.contains(&None), ..Self::default() };
        };
        let live = groups.split_off(&newest.first_live);
        // A file that was cut has no header in its middle.
        let is_damaged = salts.contains(&None)
            || live.len() as u64 != newest.sequence.abs_diff(newest.first_live) + 1;
        let mut contents = Self { is_damaged, ..Self::default() };
        live.into_values().flat_map(Group::entries).for_each(|entry| contents.apply(entry));
        contents
    }

    fn apply(&mut self, entry: Entry<'_>) {
        match entry {
            Entry::Forget { partition, below } => {
                self.runs.entry(partition).or_default().retain(|it| it.place.base_offset >= below);
            }
            Entry::Records(place, records) => {
                let runs = self.runs.entry(place.partition.clone()).or_default();
                match runs.last_mut().filter(|run| run.is_continued_at(&place)) {
                    Some(run) => run.records.extend_from_slice(records),
                    None => runs.push(Run { place, records: records.to_vec() }),
                }
            }
        }
    }
}

/// Whether a start would replay all of the journal at `path`.
pub(in crate::storage) fn is_journal_intact(disk: &dyn Disk, path: &Path) -> bool {
    JournalContents::read(disk, path).is_ok_and(|contents| !contents.is_damaged)
}

impl Run {
    fn is_continued_at(&self, place: &Place) -> bool {
        (place.topic_id, place.base_offset) == (self.place.topic_id, self.place.base_offset)
            && place.position as usize == self.place.position as usize + self.records.len()
    }

    /// Writes the batches from offset `from` on to `file`, where it lacks them. Returns whether it
    /// lacked any.
    fn restore(&self, file: &dyn DiskFile, from: Offset) -> io::Result<bool> {
        let start = u64::from(self.place.position);
        let present = read_range(file, start, self.records.len())?;
        let mut lacking = None;
        for batch in BatchIter::new(&self.records).map_while(Result::ok) {
            let range = batch.position..batch.position + batch.bytes.len();
            if batch.header.next_offset() <= from || present.get(range.clone()) == Some(batch.bytes)
            {
                continue;
            }
            // A power loss leaves zeros, so only other bytes call for a search of the segment.
            let mut pairs = present.iter().skip(range.start).zip(batch.bytes);
            let mut position = start + range.start as u64;
            if lacking.is_none() && pairs.any(|(found, wanted)| *found != 0 && found != wanted) {
                position = start_of_batch_over(file, position)?;
            }
            let other = intact_batch_at(file, position)?;
            if other.is_some_and(|it| it.get(EPOCH_POSITION..) != batch.bytes.get(EPOCH_POSITION..))
            {
                break;
            }
            lacking.get_or_insert(range.clone()).end = range.end;
        }
        let Some(range) = lacking else { return Ok(false) };
        let position = start + range.start as u64;
        file.write_at(&[IoSlice::new(self.records.get(range).unwrap_or_default())], position)?;
        Ok(true)
    }
}

fn remove_if_present(disk: &dyn Disk, dir: &Path, path: &Path) -> Result<(), StorageError> {
    if !exists(disk, path)? {
        return Ok(());
    }
    let removed = disk.remove_file(path).and_then(|()| disk.sync_dir(dir));
    removed.map_err(|error| StorageError::io("delete", path, error))
}

/// Reads up to `len` bytes, with zeros in place of bad sectors.
fn read_range(file: &dyn DiskFile, position: u64, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len];
    let read = BadSectors::default().read_at(file, &mut bytes, position)?;
    bytes.truncate(read);
    Ok(bytes)
}

fn batch_size_at(file: &dyn DiskFile, position: u64) -> io::Result<Option<usize>> {
    let header = read_range(file, position, BatchHeader::SIZE)?;
    Ok(BatchHeader::parse_any(&header).ok().map(|header| header.size_in_bytes()))
}

/// Follows the headers to the batch that covers `position`. Returns `position` if they break off.
fn start_of_batch_over(file: &dyn DiskFile, position: u64) -> io::Result<u64> {
    let mut start = 0;
    while let Some(size) = batch_size_at(file, start)? {
        if start + size as u64 > position {
            return Ok(start);
        }
        start += size as u64;
    }
    Ok(position)
}

fn intact_batch_at(file: &dyn DiskFile, position: u64) -> io::Result<Option<Vec<u8>>> {
    let Some(size) = batch_size_at(file, position)? else { return Ok(None) };
    if position + size as u64 > file.len()? {
        return Ok(None);
    }
    Ok(Some(read_range(file, position, size)?).filter(|batch| verify_crc(batch).is_ok()))
}

impl LogDir {
    /// Makes the journal's records durable in their segments, and removes it. Blocks.
    pub(in crate::storage::dir) fn replay_journal(
        &self,
        contents: &JournalContents,
    ) -> Result<(), StorageError> {
        let mut segments = BTreeSet::<SegmentId>::new();
        let mut restored_logs = 0;
        for (partition, runs) in &contents.runs {
            let (disk, dir) = (&*self.env.disk, self.partition_dir(partition));
            let topic_id = layout::read_partition_metadata(disk, &dir)?
                .or_else(|| layout::read_topic_id_mark(disk, &dir));
            let mut is_restored = false;
            for run in runs.iter().filter(|it| topic_id.is_none_or(|id| id == it.place.topic_id)) {
                is_restored |= self.restore_with_reserve(run, contents.is_damaged)?;
                segments.insert((partition.clone(), run.place.base_offset));
            }
            restored_logs += usize::from(is_restored);
        }
        // A process that was killed has left its records in the page cache.
        self.sync_segments(&segments)?;
        if restored_logs > 0 {
            let dir = self.path.display();
            tracing::info!(%dir, logs = restored_logs, "restored records from the journal");
        }
        self.delete_journal_file()
    }

    /// The blocks that a power loss has freed may have been taken by another program since.
    fn restore_with_reserve(&self, run: &Run, is_damaged: bool) -> Result<bool, StorageError> {
        self.restore(run, is_damaged).or_else(|error| {
            let has_freed_space = error.trouble() == Some(ErrorClass::Full)
                && self.env.disk.remove_file(&self.path.join(RESERVE)).is_ok();
            if has_freed_space { self.restore(run, is_damaged) } else { Err(error) }
        })
    }

    fn restore(&self, run: &Run, is_damaged: bool) -> Result<bool, StorageError> {
        let Place { partition, base_offset, position, .. } = &run.place;
        let path = self.segment_path(partition, *base_offset);
        let failed = |error| StorageError::io("replay the journal into", &path, error);
        let file = match self.env.disk.open(&path, OpenMode::Write) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            opened => opened.map_err(failed)?,
        };
        // The bytes before a run were durable. Unless their group is damaged, a file without them
        // is not the one that the run was read from.
        if file.len().map_err(failed)? < u64::from(*position) && !is_damaged {
            return Ok(false);
        }
        run.restore(&*file, self.stored_recovery_point(partition)).map_err(failed)
    }
}
