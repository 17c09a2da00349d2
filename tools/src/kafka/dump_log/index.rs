//! Dumps and checks the indexes of a segment.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use super::error::DumpError;
use super::log::timestamp_of;
use super::printer::Printer;
use super::segment::Segment;
use super::{Options, absolute, base_offset};

/// The size of an offset index entry, in bytes.
const OFFSET_ENTRY: usize = 8;
/// The size of a time index entry, in bytes.
const TIME_ENTRY: usize = 12;
/// The sentinel for a missing timestamp.
const NO_TIMESTAMP: i64 = -1;

/// For each faulty index file, its mismatches.
type Mismatches = Vec<(String, Vec<Mismatch>)>;

/// A value in an index, and the value that it disagrees with.
struct Mismatch {
    indexed: i64,
    other: i64,
}

/// The problems found in indexes.
#[derive(Default)]
pub(super) struct Faults {
    /// Offset index mismatches: the indexed offset and the log's.
    mismatches: Vec<(String, BTreeMap<i64, i64>)>,
    /// Time index mismatches: the indexed timestamp and the log's.
    timestamps: Mismatches,
    /// Out-of-order time index entries: the timestamp and the previous one.
    out_of_order: Mismatches,
    /// Time index entries whose offset is not the last offset of any batch: the indexed offset and
    /// the offset found in the log.
    not_found: Mismatches,
}

impl Faults {
    /// Prints the offset index mismatches in Kafka's format.
    pub(super) fn write_offsets(&self, err: &mut dyn Write) -> Result<(), DumpError> {
        for (file, offsets) in &self.mismatches {
            writeln!(err, "Mismatches in :{file}")?;
            for (index, log) in offsets.iter().rev() {
                writeln!(err, "  Index offset: {index}, log offset: {log}")?;
            }
        }
        Ok(())
    }

    /// Prints the time index problems in Kafka's format.
    pub(super) fn write_times(&self, err: &mut dyn Write) -> Result<(), DumpError> {
        for (file, pairs) in &self.timestamps {
            writeln!(err, "Found timestamp mismatch in :{file}")?;
            for Mismatch { indexed: index, other: log } in pairs {
                writeln!(err, "  Index timestamp: {index}, log timestamp: {log}")?;
            }
        }
        for (file, pairs) in &self.out_of_order {
            writeln!(err, "Found out of order timestamp in :{file}")?;
            for Mismatch { indexed: index, other: before } in pairs {
                let text = "Previously indexed timestamp";
                writeln!(err, "  Index timestamp: {index}, {text}: {before}")?;
            }
        }
        for (file, pairs) in &self.not_found {
            writeln!(err, "Offsets of the index not found in :{file}")?;
            for Mismatch { indexed: index, other: log } in pairs {
                writeln!(err, "Indexed offset: {index}, found log offset: {log}")?;
            }
        }
        Ok(())
    }
}

fn note(all: &mut Mismatches, path: &Path, mismatch: Mismatch) {
    let name = absolute(path);
    match all.last_mut().filter(|(file, _)| *file == name) {
        Some((_, found)) => found.push(mismatch),
        None => all.push((name, vec![mismatch])),
    }
}

/// The raw contents of an index file.
struct Index {
    path: PathBuf,
    base: i64,
    bytes: Vec<u8>,
}

impl Index {
    fn read(path: &Path, base: i64) -> Result<Self, DumpError> {
        let bytes = fs::read(path).map_err(DumpError::read(path))?;
        Ok(Self { path: path.to_owned(), base, bytes })
    }

    /// Returns the offset and position of each entry.
    fn offsets(&self) -> impl DoubleEndedIterator<Item = (i64, u64)> + '_ {
        self.bytes.as_chunks::<OFFSET_ENTRY>().0.iter().filter_map(|entry| {
            let (offset, rest) = entry.split_first_chunk()?;
            let position = i32::from_be_bytes(*rest.first_chunk()?);
            let offset = self.base.wrapping_add(i64::from(i32::from_be_bytes(*offset)));
            Some((offset, u64::try_from(position).unwrap_or(u64::MAX)))
        })
    }

    /// Returns the timestamp and offset of each entry.
    fn times(&self) -> impl DoubleEndedIterator<Item = (i64, i64)> + '_ {
        self.bytes.as_chunks::<TIME_ENTRY>().0.iter().filter_map(|entry| {
            let (timestamp, rest) = entry.split_first_chunk()?;
            let offset = i64::from(i32::from_be_bytes(*rest.first_chunk()?));
            Some((i64::from_be_bytes(*timestamp), self.base.wrapping_add(offset)))
        })
    }

    /// Returns the position from which to scan for `offset`: that of the last entry at or before
    /// it.
    fn position_before(&self, offset: i64) -> u64 {
        // Trailing zeros are preallocated space, not entries.
        let mut entries = self
            .offsets()
            .enumerate()
            .take_while(|(at, (entry, _))| *entry <= offset && (*at == 0 || *entry > self.base));
        entries.by_ref().last().map_or(0, |(_, (_, position))| position)
    }

    fn check_length(&self, entry: usize) -> Result<(), DumpError> {
        let (length, path) = (self.bytes.len(), absolute(&self.path));
        if length.is_multiple_of(entry) {
            return Ok(());
        }
        Err(DumpError::Index(format!("{path} ends within an entry: {length} bytes, {entry} each")))
    }

    fn check_last(&self, what: &str, last: i64, least: i64) -> Result<(), DumpError> {
        if last >= least {
            return Ok(());
        }
        let path = absolute(&self.path);
        Err(DumpError::Index(format!("{path} is corrupt: its last {what} {last} is below {least}")))
    }
}

fn sibling(path: &Path, ending: &str) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let stem = name.split('.').next().unwrap_or_default();
    path.with_file_name(format!("{stem}.{ending}"))
}

/// Dumps an offset index, looking up the batch of each entry.
pub(super) fn dump_offsets(
    path: &Path,
    options: &Options,
    faults: &mut Faults,
    out: &mut Printer<'_>,
) -> Result<(), DumpError> {
    let base = base_offset(path)?;
    let mut log = Segment::open(&sibling(path, "log"), u64::MAX)?;
    let index = Index::read(path, base)?;
    let shown = path.display();
    if index.bytes.len() < OFFSET_ENTRY {
        return Ok(out.sentence(&format!("{shown} is empty."), "empty", &[])?);
    }
    if options.sanity_only {
        let last = index.offsets().next_back().map_or(base, |(offset, _)| offset);
        index.check_last("offset", last, base)?;
        index.check_length(OFFSET_ENTRY)?;
        return passed(path, out);
    }
    let max_bytes = u64::try_from(options.max_message_size).unwrap_or(0);
    let mut found = BTreeMap::new();
    let mut outcome = Ok(());
    for (at, (offset, position)) in index.offsets().enumerate() {
        // A later entry with relative offset 0 is the zero-filled space at the end of an index that
        // was not closed cleanly, so stop there.
        if at > 0 && offset == base {
            break;
        }
        let batch = log.batch_at(position, position.saturating_add(max_bytes));
        match batch.and_then(|batch| batch.ok_or_else(|| no_batch(path, position))) {
            Ok(batch) => {
                let last = batch.header.last_offset().0;
                if last != offset {
                    found.insert(offset, last);
                }
            }
            Err(error) => {
                outcome = Err(error);
                break;
            }
        }
        if !options.verify_only {
            out.entry("index", &[("offset", offset.into()), ("position", position.into())])?;
        }
    }
    if !found.is_empty() {
        faults.mismatches.push((absolute(path), found));
    }
    outcome
}

fn passed(path: &Path, out: &mut Printer<'_>) -> Result<(), DumpError> {
    Ok(out.sentence(&format!("{} passed sanity check.", path.display()), "passed", &[])?)
}

fn no_batch(path: &Path, position: u64) -> DumpError {
    DumpError::NoBatch { path: sibling(path, "log"), position }
}

/// Dumps a time index, looking up the batch of each entry.
pub(super) fn dump_times(
    path: &Path,
    options: &Options,
    faults: &mut Faults,
    out: &mut Printer<'_>,
) -> Result<(), DumpError> {
    let base = base_offset(path)?;
    let mut log = Segment::open(&sibling(path, "log"), u64::MAX)?;
    let offsets = Index::read(&sibling(path, "index"), base)?;
    let index = Index::read(path, base)?;
    if options.sanity_only {
        let last = index.times().next_back();
        if let (Some((last, offset)), Some((first, _))) = (last, index.times().next()) {
            index.check_last("timestamp", last, first)?;
            index.check_last("offset", offset, base)?;
        }
        index.check_length(TIME_ENTRY)?;
        return passed(path, out);
    }
    let mut previous = NO_TIMESTAMP;
    for (at, (timestamp, offset)) in index.times().enumerate() {
        if at > 0 && offset == base {
            break;
        }
        match newest(&mut log, offsets.position_before(offset), offset)? {
            Newest::NotFound(last) => {
                note(&mut faults.not_found, path, Mismatch { indexed: offset, other: last })
            }
            Newest::Found(newest) => {
                if newest != timestamp {
                    note(
                        &mut faults.timestamps,
                        path,
                        Mismatch { indexed: timestamp, other: newest },
                    );
                }
                if previous >= timestamp {
                    note(
                        &mut faults.out_of_order,
                        path,
                        Mismatch { indexed: timestamp, other: previous },
                    );
                }
            }
        }
        if !options.verify_only {
            out.entry("timeIndex", &[("timestamp", timestamp.into()), ("offset", offset.into())])?;
        }
        previous = timestamp;
    }
    Ok(())
}

/// The result of looking up a time index entry in the log.
enum Newest {
    /// The maximum timestamp of the batch that ends at the offset.
    Found(i64),
    /// No batch ends at the offset. Holds the last offset of the batch that contains it, if any.
    NotFound(i64),
}

fn newest(log: &mut Segment, from: u64, offset: i64) -> Result<Newest, DumpError> {
    let mut position = from;
    while let Some(batch) = log.batch_at(position, u64::MAX)? {
        let last = batch.header.last_offset().0;
        if last < offset {
            position += batch.size();
            continue;
        }
        if last != offset {
            return Ok(Newest::NotFound(last));
        }
        let mut newest = NO_TIMESTAMP;
        for record in batch.records().map_err(log.fault(position))? {
            let record = record.map_err(log.fault(position))?;
            newest = newest.max(timestamp_of(&batch.header, &record));
        }
        return Ok(Newest::Found(newest));
    }
    Ok(Newest::NotFound(-1))
}

#[cfg(test)]
#[path = "index_tests.rs"]
mod tests;
