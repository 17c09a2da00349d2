//! Snapshot and segments, read in order.

use std::path::{Path, PathBuf};

use ottla_metadata::{
    LogEntry, MetadataImage, MetadataRecord, decode_entry, decode_records, decode_snapshot,
};
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{BatchIter, RecordIter, decompress, verify_crc};

use super::pieces::{Piece, pieces};
use super::{MetadataFault, MetadataSeen};
use crate::storage::names::{self, FileKind};
use crate::storage::{Disk, Problem, StorageError};

/// The largest file that is read: segments end before this.
const MAX_FILE: usize = 1 << 31;
/// The most bytes one batch may decompress to.
const MAX_BATCH: usize = 64 << 20;
/// The file with the vote.
const VOTE: &str = "quorum-state";
/// Ends the name of a snapshot.
const CHECKPOINT: &str = ".checkpoint";

/// The files of a metadata log.
pub(super) struct Files {
    /// One past the last entry that the newest snapshot holds, its epoch and its file.
    pub(super) snapshot: Option<(Offset, LeaderEpoch, PathBuf)>,
    /// Base offset and file of each segment, rising.
    pub(super) segments: Vec<(Offset, PathBuf)>,
    /// Whether a vote was written down.
    voted: bool,
}

impl Files {
    /// Lists them; `None` if there is no such directory, or nothing in it.
    pub(super) fn list(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, StorageError> {
        let there = disk.exists(dir).map_err(|error| StorageError::io("stat", dir, error))?;
        if !there {
            return Ok(None);
        }
        let entries = disk.list(dir).map_err(|error| StorageError::io("list", dir, error))?;
        let (mut snapshot, mut segments, mut voted) = (None, Vec::new(), false);
        for entry in entries.iter().filter(|entry| !entry.is_dir) {
            let path = dir.join(&entry.name);
            if let FileKind::Log(base) = names::classify(&entry.name) {
                segments.push((base, path));
            } else if let Some((end, epoch)) = snapshot_name(&entry.name) {
                snapshot = snapshot.max(Some((end, epoch, path)));
            }
            voted |= entry.name == VOTE;
        }
        segments.sort_unstable();
        let there = voted || snapshot.is_some() || !segments.is_empty();
        Ok(there.then_some(Self { snapshot, segments, voted }))
    }

    /// The first offset that no snapshot holds.
    pub(super) fn needed_from(&self) -> Offset {
        self.snapshot.as_ref().map_or(Offset::ZERO, |(end, _, _)| *end)
    }
}

/// `<end offset>-<epoch>.checkpoint`.
fn snapshot_name(name: &str) -> Option<(Offset, LeaderEpoch)> {
    let (end, epoch) = name.strip_suffix(CHECKPOINT)?.split_once('-')?;
    Some((Offset(end.parse().ok()?), LeaderEpoch(epoch.parse().ok()?)))
}

pub(super) fn read_file(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>, StorageError> {
    let read = disk.read_small(path, MAX_FILE);
    Ok(read.map_err(|error| StorageError::io("read", path, error))?.unwrap_or_default())
}

/// Reads the metadata log in `dir`; `None` if there is none. `was_closed` says that it was closed
/// in order, after which not even its end may be torn.
///
/// # Errors
/// A file cannot be read. What it holds is no error but a [`MetadataFault`].
pub fn read_metadata(
    disk: &dyn Disk,
    dir: &Path,
    was_closed: bool,
) -> Result<Option<MetadataSeen>, StorageError> {
    let Some(files) = Files::list(disk, dir)? else { return Ok(None) };
    let is_joining = super::JoiningMark::of(dir).is_set(disk)?;
    Ok(Some(MetadataSeen { is_joining, ..scan(disk, &files, was_closed)?.finish(&files) }))
}

/// What is wrong with a metadata log that a crash may have torn, if anything.
pub(super) fn fault_of(
    disk: &dyn Disk,
    files: &Files,
) -> Result<Option<MetadataFault>, StorageError> {
    Ok(scan(disk, files, false)?.seen.fault)
}

fn scan(disk: &dyn Disk, files: &Files, was_closed: bool) -> Result<Reading, StorageError> {
    let needed = files.needed_from();
    let mut reading = Reading { needed, next: needed, ..Reading::default() };
    if let Some((_, _, path)) = &files.snapshot {
        reading.snapshot(&read_file(disk, path)?, path);
    }
    let bounds = files.segments.iter().skip(1).map(|(base, _)| *base).map(Some).chain([None]);
    for ((base, path), bound) in files.segments.iter().zip(bounds) {
        let bytes = read_file(disk, path)?;
        reading.segment(&bytes, (*base, bound), path, was_closed);
    }
    Ok(reading)
}

/// What was read so far.
#[derive(Default)]
struct Reading {
    seen: MetadataSeen,
    /// What each entry changes, in order.
    entries: Vec<Vec<MetadataRecord>>,
    /// The first entry that no snapshot holds.
    needed: Offset,
    /// That of the last entry.
    epoch: LeaderEpoch,
    /// The first entry that is still to come.
    next: Offset,
}

impl Reading {
    fn fault(&mut self, fault: MetadataFault) {
        // the first is the one to look at
        self.seen.fault.get_or_insert(fault);
    }

    fn snapshot(&mut self, bytes: &[u8], path: &Path) {
        if let Ok(content) = decode_snapshot(bytes) {
            return self.entries.push(content.records);
        }
        let whole = BatchIter::new(bytes)
            .all(|batch| batch.is_ok_and(|batch| verify_crc(batch.bytes).is_ok()));
        let path = path.to_owned();
        self.fault(if whole && !bytes.is_empty() {
            MetadataFault::Foreign { path }
        } else {
            MetadataFault::Damaged { path, position: 0, problem: Problem::Checksum }
        });
        for batch in BatchIter::new(bytes).map_while(Result::ok) {
            self.entries.extend(readable(batch.bytes).into_iter().map(|record| vec![record]));
        }
    }

    /// Reads a segment that begins at `base`; another one goes on at `bound`.
    fn segment(
        &mut self,
        bytes: &[u8],
        (base, bound): (Offset, Option<Offset>),
        path: &Path,
        was_closed: bool,
    ) {
        if base > self.next {
            self.missing(None, path);
            self.next = base;
        }
        // which entries the bad bytes were, the next whole one says, or the next segment
        let mut bad = None;
        for piece in pieces(bytes, base) {
            match piece {
                Piece::Whole { position, header, bytes } => {
                    let offset = header.base_offset;
                    if bound.is_some_and(|bound| offset >= bound) {
                        break;
                    }
                    // what the snapshot holds may be damaged, and nothing in front of the rest
                    if offset > self.next || bad.is_some() && offset > self.needed {
                        self.missing(bad, path);
                    }
                    bad = None;
                    // no checksum covers the epoch, which never falls
                    if header.partition_leader_epoch < self.epoch && offset > self.needed {
                        self.missing(Some((position, Problem::Header, false)), path);
                    }
                    self.epoch = header.partition_leader_epoch;
                    self.batch(bytes, offset, path);
                    self.next = self.next.max(header.next_offset());
                }
                Piece::Bad { position, problem, torn } => {
                    bad = Some((position, problem, torn && !was_closed));
                }
            }
        }
        match (bad, bound) {
            (_, Some(bound)) if bound > self.next => {
                let end = (bytes.len(), Problem::Truncated, false);
                self.missing(Some(bad.unwrap_or(end)), path);
                self.next = bound;
            }
            (Some((_, _, false)), None) => self.missing(bad, path),
            _ => {}
        }
    }

    /// Entries that are needed are not there: for these bytes, or for no reason that can be seen.
    fn missing(&mut self, bad: Option<(usize, Problem, bool)>, path: &Path) {
        let path = path.to_owned();
        self.fault(match bad {
            Some((position, problem, _)) => {
                MetadataFault::Damaged { path, position: position as u64, problem }
            }
            None => MetadataFault::Missing { path },
        });
    }

    fn batch(&mut self, batch: &[u8], offset: Offset, path: &Path) {
        let entries = match decode_entry(batch) {
            Ok((_, _, LogEntry::Records(records))) => vec![records],
            Ok(_) => Vec::new(),
            Err(_) => {
                self.fault(MetadataFault::Foreign { path: path.to_owned() });
                // each record counts for itself
                readable(batch).into_iter().map(|record| vec![record]).collect()
            }
        };
        let deleted = entries.iter().flatten().filter_map(|record| match record {
            MetadataRecord::RemoveTopic { topic_id } => Some(*topic_id),
            _ => None,
        });
        self.seen.deleted.extend(deleted);
        if offset >= self.next {
            self.entries.extend(entries);
        }
    }

    fn finish(mut self, files: &Files) -> MetadataSeen {
        self.seen.is_empty = files.voted && self.next == Offset::ZERO;
        let all: Vec<MetadataRecord> = self.entries.iter().flatten().cloned().collect();
        let whole = MetadataImage::default().apply(&all);
        self.seen.image = whole.map_or_else(|_| self.one_by_one(), |(image, _)| image);
        self.seen
    }

    /// The state where an entry contradicts those before it, which changes nothing.
    fn one_by_one(&self) -> MetadataImage {
        let mut image = MetadataImage::default();
        for entry in &self.entries {
            if let Ok((next, _)) = image.apply(entry) {
                image = next;
            }
        }
        image
    }
}

/// The metadata records of a batch that are known, of those that stand alone in a record each.
fn readable(batch: &[u8]) -> Vec<MetadataRecord> {
    let read = || {
        let batch = BatchIter::new(batch).next()?.ok()?;
        if batch.header.is_control() {
            return None;
        }
        let codec = batch.header.compression().ok()?;
        let section = decompress(codec, batch.payload(), MAX_BATCH).ok()?;
        let records = RecordIter::new(section, batch.header.records_count).map_while(Result::ok);
        let values = records.filter_map(|record| record.value);
        Some(values.filter_map(|value| decode_records(&value).ok()).flatten().collect())
    };
    read().unwrap_or_default()
}
