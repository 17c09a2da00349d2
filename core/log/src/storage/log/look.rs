//! Corruption handling: the affected segment is scanned in full on a thread that may block, and
//! reads skip its corrupt ranges from then on.

use std::path::Path;
use std::sync::Arc;

use ottla_wire::base::{Bug, Offset, Tick};

use super::Log;
use crate::storage::index::Place;
use crate::storage::names::{self, FileKind};
use crate::storage::segment::{Looked, Segment};
use crate::storage::{Disk, Problem, StorageError};

/// The minimum interval between full scans of one segment.
const AGAIN_MS: u64 = 60_000;
/// The maximum number of corrupt ranges logged per file.
const LINES: usize = 10;

/// What to do after a read has hit corruption.
#[derive(Debug)]
pub enum Look {
    /// Run this job, pass the result to [`Log::complete_scan`], and retry the read.
    Begin(LookJob),
    /// A scan is already in flight; retry when it completes.
    UnderWay,
    /// A scan will not help: the segment was scanned recently, or the error is of another kind.
    InVain,
}

/// A full scan of one segment, to run on a thread that may block. It changes no batch, but rebuilds
/// the indexes in temporary files and swaps them in.
#[derive(Debug)]
pub struct LookJob {
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
    base: Offset,
    size: u32,
    limit: Option<Offset>,
    interval: u32,
    history: Arc<()>,
}

/// The result of a segment scan, for [`Log::complete_scan`].
#[derive(Debug)]
pub struct LookFound {
    base: Offset,
    segment: Result<Segment, StorageError>,
    history: Arc<()>,
}

impl LookJob {
    /// Runs the scan.
    #[must_use]
    pub fn run(self) -> LookFound {
        let Self { base, size, limit, interval, .. } = self;
        let place = Place { disk: &*self.disk, dir: &self.dir };
        let segment = Segment::look(place, (base, size), limit, interval);
        LookFound { base, segment, history: self.history }
    }
}

impl Log {
    /// Decides how to handle an error from a read or lookup. A corrupt active segment is rolled
    /// first, so that appends continue in a new one.
    ///
    /// # Errors
    /// Fails if a new segment cannot be created.
    pub fn look_into(&mut self, now: Tick, error: &StorageError) -> Result<Look, StorageError> {
        let Some(base) = damaged_segment(error) else { return Ok(Look::InVain) };
        if base == self.active.base_offset() && self.active.size() > 0 {
            self.roll_at(now, self.next_offset)?;
        }
        let Some(at) = self.position_of(base) else { return Ok(Look::InVain) };
        let looked = self.closed.get(at).map_or(Looked::UnderWay, Segment::looked);
        match looked {
            Looked::UnderWay => return Ok(Look::UnderWay),
            Looked::At(then) if now.monotonic_ms.saturating_sub(then) < AGAIN_MS => {
                return Ok(Look::InVain);
            }
            Looked::At(_) | Looked::Never => {}
        }
        let job = self.look_job(at);
        if let Some(segment) = self.closed.get_mut(at) {
            segment.set_looked(Looked::UnderWay);
        }
        Ok(Look::Begin(job))
    }

    /// Applies the result of a scan and logs what it found.
    ///
    /// # Errors
    /// Fails if the scan could not read the segment.
    pub fn looked(&mut self, now: Tick, found: LookFound) -> Result<(), StorageError> {
        let LookFound { base, segment: found, history } = found;
        let Some(at) = self.position_of(base) else { return Ok(()) };
        let segment = self.closed.get_mut(at).unwrap_or(&mut self.active);
        segment.set_looked(Looked::At(now.monotonic_ms));
        let found = found?;
        // Discard the result if the log has been truncated since.
        if Arc::ptr_eq(&history, &self.history) {
            self.say_found(at, &found);
            if let (true, Some(damage)) = (Bug::ReadCuts.is_planted(), found.damage().first()) {
                return self.truncate_to(now, damage.from).map(drop);
            }
            self.closed.get_mut(at).unwrap_or(&mut self.active).adopt(found);
        }
        Ok(())
    }

    /// Combines [`Log::request_scan`] and [`Log::complete_scan`], for callers that may block and
    /// exclude concurrent appends. Returns true if a retry is worthwhile.
    ///
    /// # Errors
    /// Fails if the segment cannot be read.
    pub fn look_now(&mut self, error: &StorageError) -> Result<bool, StorageError> {
        let Some(at) = damaged_segment(error).and_then(|base| self.position_of(base)) else {
            return Ok(false);
        };
        let segment = self.closed.get(at).unwrap_or(&self.active);
        if segment.looked() != Looked::Never {
            return Ok(false);
        }
        let found = self.look_job(at).run();
        self.looked(Tick::at(0), found)?;
        Ok(true)
    }

    fn look_job(&self, at: usize) -> LookJob {
        let segment = self.closed.get(at).unwrap_or(&self.active);
        LookJob {
            disk: Arc::clone(&self.env.disk),
            dir: Arc::clone(&self.dir),
            base: segment.base_offset(),
            size: segment.size(),
            limit: Some(self.end_of(at)).filter(|end| *end > segment.base_offset()),
            interval: self.config.index_interval_bytes,
            history: Arc::clone(&self.history),
        }
    }

    /// The index of the segment at `base`. The active segment comes after the closed ones.
    fn position_of(&self, base: Offset) -> Option<usize> {
        if base == self.active.base_offset() {
            return Some(self.closed.len());
        }
        self.closed.binary_search_by_key(&base, Segment::base_offset).ok()
    }

    /// The upper bound of the offsets in the segment at index `at`: the next base offset, or the
    /// log end offset.
    pub(super) fn end_of(&self, at: usize) -> Offset {
        match at.checked_add(1) {
            Some(next) if next < self.closed.len() => {
                self.closed.get(next).map_or(self.next_offset, Segment::base_offset)
            }
            Some(next) if next == self.closed.len() => self.active.base_offset(),
            _ => self.next_offset,
        }
    }

    /// Logs a segment's corrupt ranges.
    fn say_damage(&self, at: usize, segment: &Segment) {
        let (partition, path) = (&self.partition, self.segment_path(segment.base_offset()));
        let (file, end) = (path.display(), self.end_of(at));
        for damage in segment.damage().iter().take(LINES) {
            tracing::warn!(
                %partition, %file, position = damage.position, problem = %damage.problem,
                from_offset = %damage.from, next_offset = %damage.next.unwrap_or(end),
                "corrupt records cannot be read; later records are still served: see ottla doctor"
            );
        }
        let places = segment.damage().len();
        if places > LINES {
            tracing::warn!(%partition, %file, places, "the segment has more corrupt ranges");
        }
    }

    /// Calls [`Log::log_corruption`] for every segment with known corruption.
    pub(super) fn say_all_damage(&self) {
        for (at, segment) in self.closed.iter().chain(std::iter::once(&self.active)).enumerate() {
            if !segment.damage().is_empty() {
                self.say_damage(at, segment);
            }
        }
    }

    fn say_found(&self, at: usize, found: &Segment) {
        let (partition, path) = (&self.partition, self.segment_path(found.base_offset()));
        let file = path.display();
        if found.size() == 0 {
            tracing::warn!(%partition, %file, "segment file is missing: its records are lost");
        } else if found.damage().is_empty() {
            tracing::warn!(%partition, %file, "rebuilt a corrupt index");
        } else {
            self.say_damage(at, found);
        }
    }
}

/// The base offset of the segment that the error reports as corrupt, if a scan may help.
fn damaged_segment(error: &StorageError) -> Option<Offset> {
    let StorageError::Corrupt { path, problem, .. } = error else { return None };
    if *problem == Problem::OldFormat {
        return None;
    }
    match names::classify(path.file_name()?.to_str()?) {
        FileKind::Log(base) | FileKind::Index(base) | FileKind::TimeIndex(base) => Some(base),
        _ => None,
    }
}
