//! Finds corruption in a log before it is opened.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use ottla_wire::base::Offset;

use crate::storage::error::exists;
use crate::storage::index::LogLocation;
use crate::storage::names::{self, FileKind};
use crate::storage::segment::{Part, ScanStart, SegmentScanner};
use crate::storage::{Disk, OpenMode, Problem, StorageError};

/// A range of offsets that cannot be read, and the cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogCorruption {
    /// The segment file.
    pub path: PathBuf,
    /// The byte position of the first bytes that are not a valid batch.
    pub position: u64,
    /// The length of the corrupt range; 0 if the batches are missing altogether
    /// ([`Problem::Missing`]).
    pub bytes: u64,
    /// The problem at the start of the range.
    pub problem: Problem,
    /// The first offset that cannot be read.
    pub from: Offset,
    /// The offset of the next valid batch, in this file or a later one. `None` if there is none, in
    /// which case this may just be a torn tail.
    pub next: Option<Offset>,
}

impl fmt::Display for LogCorruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, position, problem, from, next, .. } = self;
        write!(f, "{} is corrupt at byte {position} ({problem}): ", path.display())?;
        match next {
            Some(next) => write!(f, "offsets {from} to {} cannot be read", next.0 - 1),
            None => write!(f, "nothing from offset {from} on can be read"),
        }
    }
}

/// Reads the whole log in the partition directory `dir` without opening or changing it, and returns
/// its corrupt ranges in order. A missing directory has none.
///
/// Opening a log truncates a torn tail, such as a power loss leaves. If every append was synced
/// before the next (as in the metadata log), only the last append can be torn, so corruption with a
/// `next` means lost entries.
///
/// # Errors
/// Fails if a file cannot be read.
pub(crate) fn find_corruption(
    disk: &dyn Disk,
    dir: &Path,
) -> Result<Vec<LogCorruption>, StorageError> {
    let there = exists(disk, dir)?;
    let files = if there { disk.list(dir) } else { Ok(Vec::new()) };
    let files = files.map_err(|error| StorageError::io("list", dir, error))?;
    let segments: BTreeMap<Offset, u64> = files
        .iter()
        .filter_map(|file| match names::classify(&file.name) {
            FileKind::Log(base) => Some((base, file.len)),
            _ => None,
        })
        .collect();
    let mut found = Found { corruptions: Vec::new(), end: None };
    for (base, len) in &segments {
        let next = segments.range(base.plus(1)..).next().map(|(next, _)| *next);
        scan_segment(LogLocation { disk, dir }, *base, *len, next, &mut found)?;
    }
    Ok(found.corruptions)
}

struct Found {
    corruptions: Vec<LogCorruption>,
    /// One past the last offset of the valid batches seen so far.
    end: Option<Offset>,
}

impl Found {
    /// Sets `at`, the base offset of a valid batch, as the next readable offset of the corrupt
    /// ranges that have none yet.
    fn resume_at(&mut self, at: Offset) {
        for corruption in self.corruptions.iter_mut().rev() {
            if corruption.next.is_some() {
                return;
            }
            corruption.next = Some(at);
        }
    }
}

fn scan_segment(
    location: LogLocation<'_>,
    base: Offset,
    len: u64,
    next: Option<Offset>,
    found: &mut Found,
) -> Result<(), StorageError> {
    let path = location.path(base, names::LOG);
    let file = location.open(base, names::LOG, OpenMode::Read)?;
    let size = u32::try_from(len).unwrap_or(u32::MAX);
    let mut scanner = SegmentScanner::new(file, base, ScanStart::of_segment(base), size, next);
    loop {
        let part = scanner.next().map_err(|error| StorageError::io("read", &path, error))?;
        match part {
            None => return Ok(()),
            Some(Part::Batch(batch)) => {
                let first = batch.header.base_offset;
                let known =
                    found.corruptions.last().is_some_and(|corruption| corruption.next.is_none());
                if let Some(end) = found.end.filter(|end| !known && *end < first) {
                    found.corruptions.push(LogCorruption {
                        path: path.clone(),
                        position: batch.position.into(),
                        bytes: 0,
                        problem: Problem::Missing,
                        from: end,
                        next: None,
                    });
                }
                found.resume_at(first);
                found.end = Some(batch.header.next_offset());
            }
            Some(Part::Corruption(corruption)) => found.corruptions.push(LogCorruption {
                path: path.clone(),
                position: corruption.position.into(),
                bytes: (corruption.end - corruption.position).into(),
                problem: corruption.problem,
                from: corruption.from,
                next: None,
            }),
        }
    }
}
