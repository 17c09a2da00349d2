//! Checks one segment: its batches, and whether its indexes point to them.

use std::path::Path;

use ottla_wire::base::Offset;

use super::{Checked, Context, Severity, Wrong};
use crate::storage::index::{IndexFile, OffsetEntry, Place, TimeEntry};
use crate::storage::segment::{Damage, Part, Survey};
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
    checked: &mut Checked,
) -> Option<Offset> {
    let Segment { base, len, next, indexes } = segment;
    let (base, len) = (*base, *len);
    let place = Place { disk: context.disk, dir };
    let path = place.path(base, names::LOG);
    let file = match place.open(base, names::LOG, OpenMode::Read) {
        Ok(file) => file,
        // A running broker has just deleted the segment.
        Err(_) if context.in_use && !context.disk.exists(&path).unwrap_or(true) => return None,
        Err(error) => {
            checked.failed(&path, error);
            return None;
        }
    };
    let mut entries = OffsetEntries::read(context, place, base, indexes.offset && len > 0, checked);
    let size = u32::try_from(len).unwrap_or(u32::MAX);
    let mut survey = Survey::new(file, base, (0, base), size, *next);
    let mut seen = Seen { told: 0, damages: Vec::new(), more: 0 };
    loop {
        match survey.next() {
            Ok(Some(Part::Batch(batch))) => {
                entries.see(base, batch.position, batch.header.last_offset());
                checked.batches += 1;
                checked.bytes += batch.header.size_in_bytes() as u64;
                seen.tell(context, batch.position);
            }
            Ok(Some(Part::Damage(damage))) => seen.add(damage),
            Ok(None) => break,
            Err(error) => {
                checked.failed(&path, StorageError::io("read", &path, error));
                return None;
            }
        }
    }
    // Progress also counts bytes that are not valid batches.
    (context.read)(len - u64::from(seen.told));
    checked.segments += 1;
    let is_whole = seen.damages.is_empty();
    seen.report(context, &path, *next, checked);
    if len == 0 {
        return Some(survey.end_offset());
    }
    for (there, suffix) in [(indexes.offset, names::INDEX), (indexes.time, names::TIME_INDEX)] {
        if !there && !context.in_use {
            checked.add(Severity::Warning, &place.path(base, suffix), Wrong::NoIndex);
        }
    }
    // In a corrupt segment, dangling index entries are only a symptom.
    if is_whole && !context.in_use {
        if let Some(entry) = entries.wrong() {
            let path = place.path(base, names::INDEX);
            checked.add(Severity::Warning, &path, Wrong::IndexEntry { entry });
        }
        if indexes.time {
            time_index(place, base, survey.end_offset(), checked);
        }
    }
    Some(survey.end_offset())
}

/// The maximum number of corrupt ranges reported per file.
const PLACES: usize = 20;

/// The scan state of one segment.
struct Seen {
    /// The position up to which progress was reported.
    told: u32,
    damages: Vec<Damage>,
    /// The number of corrupt ranges beyond the reporting limit.
    more: usize,
}

impl Seen {
    fn tell(&mut self, context: &Context<'_>, position: u32) {
        (context.read)(u64::from(position - self.told));
        self.told = position;
    }

    fn add(&mut self, damage: Damage) {
        if self.damages.len() < PLACES {
            self.damages.push(damage);
        } else {
            self.more += 1;
        }
    }

    fn report(
        self,
        context: &Context<'_>,
        path: &Path,
        segment_behind: Option<Offset>,
        checked: &mut Checked,
    ) {
        for damage in &self.damages {
            let next = damage.next.or(segment_behind);
            let torn = next.is_none() && context.may_be_torn;
            // A write in progress on a running broker is not corruption.
            if torn && context.in_use {
                continue;
            }
            let severity = if torn { Severity::Warning } else { Severity::Error };
            let wrong = Wrong::Batches {
                partition: context.partition.clone(),
                position: damage.position.into(),
                bytes: (damage.end - damage.position).into(),
                problem: damage.problem,
                from: damage.from,
                next,
                torn,
            };
            checked.add(severity, path, wrong);
        }
        if self.more > 0 {
            checked.add(Severity::Error, path, Wrong::MorePlaces { count: self.more });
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
        place: Place<'_>,
        base: Offset,
        there: bool,
        checked: &mut Checked,
    ) -> Self {
        let mut found = Self { entries: Vec::new(), next: 0, wrong: None };
        if !there {
            return found;
        }
        match IndexFile::<OffsetEntry>::read_all(place, base) {
            Ok(entries) => found.entries = entries,
            Err(_) if context.in_use => {}
            Err(error) => {
                let path = place.path(base, names::INDEX);
                checked.add(Severity::Warning, &path, Wrong::Storage(error));
            }
        }
        found
    }

    /// Matches the entries against the segment's next batch.
    fn see(&mut self, base: Offset, position: u32, last: Offset) {
        while let Some(entry) = self.entries.get(self.next).filter(|e| e.position <= position) {
            let leads_here =
                entry.position == position && base.plus(i64::from(entry.relative_offset)) == last;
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
fn time_index(place: Place<'_>, base: Offset, end: Offset, checked: &mut Checked) {
    let path = place.path(base, names::TIME_INDEX);
    match IndexFile::<TimeEntry>::read_all(place, base) {
        Ok(entries) => {
            let beyond = |entry: &TimeEntry| base.plus(i64::from(entry.relative_offset)) >= end;
            if let Some(entry) = entries.iter().position(beyond) {
                checked.add(Severity::Warning, &path, Wrong::IndexEntry { entry });
            }
        }
        Err(error) => checked.add(Severity::Warning, &path, Wrong::Storage(error)),
    }
}
