//! Checks one segment: its batches, and whether its indexes point to them.

use std::path::Path;

use ottla_wire::base::Offset;
use ottla_wire::record::BatchHeader;

use super::{CheckReport, Context, FindingKind, Severity};
use crate::storage::index::{IndexFile, LogLocation, OffsetEntry, TimeEntry};
use crate::storage::segment::{Corruption, Part, ScanStart, SegmentScanner};
use crate::storage::{OpenMode, StorageError, names};

/// Which index files exist.
pub(super) struct Indexes {
    pub(super) offset: bool,
    pub(super) time: bool,
}

/// A segment to check.
pub(super) struct Segment {
    pub(super) base: Offset,
    pub(super) len: u64,
    /// The base offset of the next segment; `None` for the last one.
    pub(super) next: Option<Offset>,
    pub(super) indexes: Indexes,
}

/// Checks a segment and returns one past its last offset.
pub(super) fn check(
    context: &Context<'_>,
    dir: &Path,
    segment: &Segment,
    checked: &mut CheckReport,
) -> Option<Offset> {
    let Segment { base, len, next, indexes } = segment;
    let (base, len) = (*base, *len);
    let location = LogLocation { disk: context.disk, dir };
    let path = location.path(base, names::LOG);
    let file = match location.open(base, names::LOG, OpenMode::Read) {
        Ok(file) => file,
        // A running broker has just deleted the segment.
        Err(_) if context.in_use && !context.disk.exists(&path).unwrap_or(true) => return None,
        Err(error) => {
            checked.failed(&path, error);
            return None;
        }
    };
    let mut entries =
        OffsetEntries::read(context, location, base, indexes.offset && len > 0, checked);
    let size = u32::try_from(len).unwrap_or(u32::MAX);
    let mut scanner = SegmentScanner::new(file, base, ScanStart::of_segment(base), size, *next);
    let mut seen = SegmentFindings { reported: 0, corruptions: Vec::new(), more: 0 };
    loop {
        match scanner.next() {
            Ok(Some(Part::Batch(batch))) => {
                entries.see(base, batch.position, &batch.header);
                checked.batches += 1;
                checked.bytes += batch.header.size_in_bytes() as u64;
                seen.report_progress(context, batch.position);
            }
            Ok(Some(Part::Corruption(corruption))) => seen.add(corruption),
            Ok(None) => break,
            Err(error) => {
                checked.failed(&path, StorageError::io("read", &path, error));
                return None;
            }
        }
    }
    // Report the rest of the file as progress, including any bytes that are not valid batches.
    (context.read)(len - u64::from(seen.reported));
    checked.segments += 1;
    let is_whole = seen.corruptions.is_empty();
    seen.report(context, &path, *next, checked);
    if len == 0 {
        return Some(scanner.end_offset());
    }
    for (there, suffix) in [(indexes.offset, names::INDEX), (indexes.time, names::TIME_INDEX)] {
        if !there && !context.in_use {
            checked.add(Severity::Warning, &location.path(base, suffix), FindingKind::NoIndex);
        }
    }
    // Check the indexes only if the segment is intact and not in use. In a corrupt segment, wrong
    // index entries are just a symptom of the corruption already reported.
    if is_whole && !context.in_use {
        if let Some(entry) = entries.wrong() {
            let path = location.path(base, names::INDEX);
            checked.add(Severity::Warning, &path, FindingKind::IndexEntry { entry });
        }
        if indexes.time {
            time_index(location, base, scanner.end_offset(), checked);
        }
    }
    Some(scanner.end_offset())
}

/// The maximum number of corrupt ranges reported per file.
const MAX_REPORTED: usize = 20;

/// The scan state of one segment.
struct SegmentFindings {
    /// The position up to which progress was reported.
    reported: u32,
    corruptions: Vec<Corruption>,
    /// The number of corrupt ranges beyond the reporting limit.
    more: usize,
}

impl SegmentFindings {
    fn report_progress(&mut self, context: &Context<'_>, position: u32) {
        (context.read)(u64::from(position - self.reported));
        self.reported = position;
    }

    fn add(&mut self, corruption: Corruption) {
        if self.corruptions.len() < MAX_REPORTED {
            self.corruptions.push(corruption);
        } else {
            self.more += 1;
        }
    }

    fn report(
        self,
        context: &Context<'_>,
        path: &Path,
        segment_behind: Option<Offset>,
        checked: &mut CheckReport,
    ) {
        for corruption in &self.corruptions {
            let next = corruption.next.or(segment_behind);
            let points = context.recovery_points.as_ref();
            let is_unsynced =
                points.is_some_and(|it| it.get(&context.partition) <= Some(&corruption.from));
            let torn = next.is_none() && context.may_be_torn || is_unsynced;
            // A write in progress on a running broker is not corruption.
            if torn && context.in_use {
                continue;
            }
            let severity = if torn { Severity::Warning } else { Severity::Error };
            let kind = FindingKind::Batches {
                partition: context.partition.clone(),
                position: corruption.position.into(),
                bytes: (corruption.end - corruption.position).into(),
                problem: corruption.problem,
                from: corruption.from,
                next,
                torn,
            };
            checked.add(severity, path, kind);
        }
        if self.more > 0 {
            checked.add(Severity::Error, path, FindingKind::MoreCorruption { count: self.more });
        }
    }
}

/// The entries of an offset index. Each must point to the batch whose last offset it holds.
struct OffsetEntries {
    entries: Vec<OffsetEntry>,
    /// The first entry not yet matched against a batch.
    next: usize,
    wrong: Option<usize>,
}

impl OffsetEntries {
    fn read(
        context: &Context<'_>,
        location: LogLocation<'_>,
        base: Offset,
        there: bool,
        checked: &mut CheckReport,
    ) -> Self {
        let mut found = Self { entries: Vec::new(), next: 0, wrong: None };
        if !there {
            return found;
        }
        match IndexFile::<OffsetEntry>::read_all(location, base) {
            Ok(entries) => found.entries = entries,
            Err(_) if context.in_use => {}
            Err(error) => {
                let path = location.path(base, names::INDEX);
                checked.add(Severity::Warning, &path, FindingKind::Storage(error));
            }
        }
        found
    }

    /// Checks the index entries up to `position` against the batch that starts there, and
    /// remembers the first mismatch. Up to Kafka 1.0, an entry has the batch's first offset.
    fn see(&mut self, base: Offset, position: u32, header: &BatchHeader) {
        while let Some(entry) = self.entries.get(self.next).filter(|e| e.position <= position) {
            let named = base.plus(i64::from(entry.relative_offset));
            let leads_here = entry.position == position
                && [header.base_offset, header.last_offset()].contains(&named);
            if !leads_here && self.wrong.is_none() {
                self.wrong = Some(self.next);
            }
            self.next += 1;
        }
    }

    fn wrong(&self) -> Option<usize> {
        self.wrong.or_else(|| (self.next < self.entries.len()).then_some(self.next))
    }
}

/// Checks that a time index's entries increase and stay within the segment.
fn time_index(location: LogLocation<'_>, base: Offset, end: Offset, checked: &mut CheckReport) {
    let path = location.path(base, names::TIME_INDEX);
    match IndexFile::<TimeEntry>::read_all(location, base) {
        Ok(entries) => {
            let beyond = |entry: &TimeEntry| base.plus(i64::from(entry.relative_offset)) >= end;
            if let Some(entry) = entries.iter().position(beyond) {
                checked.add(Severity::Warning, &path, FindingKind::IndexEntry { entry });
            }
        }
        Err(error) => checked.add(Severity::Warning, &path, FindingKind::Storage(error)),
    }
}
