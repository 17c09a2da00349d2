//! One segment: its batches, and whether its indexes lead to them.

use std::path::Path;

use ottla_wire::base::Offset;

use super::{Checked, Context, Severity, Wrong};
use crate::storage::index::{IndexFile, OffsetEntry, Place, TimeEntry};
use crate::storage::segment::{Damage, Part, Survey};
use crate::storage::{OpenMode, StorageError, names};

/// Which index files there are.
pub(super) struct Indexes {
    pub(super) offset: bool,
    pub(super) time: bool,
}

/// A segment to look at.
pub(super) struct Segment {
    pub(super) base: Offset,
    pub(super) len: u64,
    /// Base offset of the next one; none if this is the last.
    pub(super) next: Option<Offset>,
    pub(super) indexes: Indexes,
}

/// Looks at a segment; one past its last offset.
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
        // the broker has just deleted it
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
    // Progress counts what is not a whole batch, too.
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
    // where a segment is damaged, entries lead nowhere because of it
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

/// The most places of one file that are reported.
const PLACES: usize = 20;

/// What was seen of a segment.
struct Seen {
    /// The progress that was told.
    told: u32,
    damages: Vec<Damage>,
    /// Damage beyond what is reported.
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
            // what a broker was just writing is no damage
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

/// The entries of an offset index, each of which must lead to the batch whose last offset it names.
struct OffsetEntries {
    entries: Vec<OffsetEntry>,
    /// The first that has not been met.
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

    /// The next batch of the segment.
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

/// A time index's entries must rise and stay within the segment.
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
