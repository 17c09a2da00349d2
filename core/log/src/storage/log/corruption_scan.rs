//! Corruption handling: the affected segment is scanned in full on a thread that may block, and
//! reads skip its corrupt ranges from then on.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use ottla_wire::base::{Bug, Offset, Tick};

use super::generation::Stamp;
use super::{Log, TruncationReason};
use crate::storage::index::LogLocation;
use crate::storage::names::{self, FileKind};
use crate::storage::segment::{ScanState, Segment};
use crate::storage::{Disk, Problem, StorageError};

/// The minimum interval between full scans of one segment.
const RESCAN_INTERVAL_MS: u64 = 60_000;
/// The same after a checksum mismatch or a bad sector, which is certain to be new damage.
const CHECKSUM_RESCAN_INTERVAL_MS: u64 = 1_000;
/// The maximum number of corrupt ranges logged per file.
const MAX_LOGGED_RANGES: usize = 10;

/// What to do after a read has hit corruption.
#[derive(Debug)]
pub enum ScanDecision {
    /// Run this job, pass the result to `Log::complete_scan`, and retry the read.
    Start(ScanJob),
    /// A scan is already in flight; retry when it completes.
    InFlight,
    /// A scan will not help: the segment was scanned recently, or the error is of another kind.
    Skip,
}

/// A full scan of one segment, to run on a thread that may block. It changes no batch, but rebuilds
/// the indexes in temporary files and swaps them in.
#[derive(Debug)]
pub struct ScanJob {
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
    base: Offset,
    size: u32,
    limit: Option<Offset>,
    interval: u32,
    /// Whether the scan only checks the largest timestamp, and nothing is known to be wrong.
    is_routine: bool,
    stamp: Stamp,
}

/// The result of a segment scan, for `Log::complete_scan`.
#[derive(Debug)]
pub struct ScanResult {
    base: Offset,
    segment: Result<Segment, StorageError>,
    is_routine: bool,
    stamp: Stamp,
}

impl ScanJob {
    /// Runs the scan.
    #[must_use]
    pub fn run(self) -> ScanResult {
        let Self { base, size, limit, interval, .. } = self;
        let location = LogLocation { disk: &*self.disk, dir: &self.dir };
        let mut segment = Segment::scan_whole(location, base, size, limit, interval);
        if let Ok(found) = &mut segment {
            // In a later generation, the index files with these names may index other batches.
            self.stamp.while_current(|| found.replace_indexes(location));
        }
        ScanResult { base, segment, is_routine: self.is_routine, stamp: self.stamp }
    }
}

impl Log {
    /// Decides how to handle an error from a read or lookup. A corrupt active segment is rolled
    /// first, so that appends continue in a new one.
    ///
    /// # Errors
    /// Fails if a new segment cannot be created.
    pub(crate) fn request_scan(
        &mut self,
        now: Tick,
        error: &StorageError,
    ) -> Result<ScanDecision, StorageError> {
        let Some(base) = corrupt_segment(error) else { return Ok(ScanDecision::Skip) };
        if base == self.active.base_offset() && self.active.size() > 0 {
            self.roll_at(now, self.next_offset)?;
        }
        let Some(at) = self.position_of(base) else { return Ok(ScanDecision::Skip) };
        let looked = self.closed.get(at).map_or(ScanState::InFlight, Segment::scan_state);
        let interval_ms = match error {
            StorageError::Corrupt { problem: Problem::Checksum | Problem::Unreadable, .. } => {
                CHECKSUM_RESCAN_INTERVAL_MS
            }
            _ => RESCAN_INTERVAL_MS,
        };
        match looked {
            ScanState::InFlight => return Ok(ScanDecision::InFlight),
            ScanState::At(then) if now.monotonic_ms.saturating_sub(then) < interval_ms => {
                return Ok(ScanDecision::Skip);
            }
            ScanState::At(_) | ScanState::Never => {}
        }
        let is_routine = matches!(error, StorageError::Unverified { .. });
        let job = ScanJob { is_routine, ..self.scan_job(at) };
        if let Some(segment) = self.closed.get_mut(at) {
            segment.set_scan_state(ScanState::InFlight);
        }
        Ok(ScanDecision::Start(job))
    }

    /// Applies the result of a scan and logs what it found.
    ///
    /// # Errors
    /// Fails if the scan could not read the segment. A disk failure takes the directory offline.
    pub(crate) fn complete_scan(
        &mut self,
        now: Tick,
        found: ScanResult,
    ) -> Result<(), StorageError> {
        let ScanResult { base, segment: found, is_routine, stamp } = found;
        let Some(at) = self.position_of(base) else { return Ok(()) };
        let segment = self.closed.get_mut(at).unwrap_or(&mut self.active);
        if !self.generation.accepts(&stamp) {
            // The next read that meets corruption starts another scan.
            segment.set_scan_state(ScanState::Never);
            return Ok(());
        }
        segment.set_scan_state(ScanState::At(now.monotonic_ms));
        let mut found = found.map_err(|error| match &error {
            // The file was shortened during the scan.
            StorageError::Io { source, .. } if source.kind() == ErrorKind::UnexpectedEof => error,
            _ => self.env.health.handle_error(error),
        })?;
        if found.size() == 0 && segment.size() > 0 {
            found = Segment::missing(base);
        }
        if !(is_routine && found.corruptions().is_empty() && segment.has_largest_of(&found)) {
            self.log_scan_result(at, &found);
        }
        let segment = self.closed.get_mut(at).unwrap_or(&mut self.active);
        segment.adopt(found);
        let damage = segment.corruptions().first().filter(|_| Bug::ReadTruncatesLog.is_planted());
        if let Some(from) = damage.map(|it| it.from) {
            self.truncate_to(now, from, TruncationReason::RecordsLost)?;
        }
        Ok(())
    }

    /// Combines [`Log::request_scan`] and [`Log::complete_scan`], for callers that may block and
    /// exclude concurrent appends. Returns false if the error names no segment.
    ///
    /// # Errors
    /// Fails if the segment cannot be read.
    pub(crate) fn scan_now(&mut self, error: &StorageError) -> Result<bool, StorageError> {
        let Some(at) = corrupt_segment(error).and_then(|base| self.position_of(base)) else {
            return Ok(false);
        };
        let found = self.scan_job(at).run();
        self.complete_scan(Tick::at(0), found)?;
        if at == self.closed.len() {
            // The segment stays the active one, so its last corrupt range needs an end.
            let end = self.next_offset;
            let (location, _, active) = self.parts();
            active.end_corruption_at(location, end, false)?;
        }
        Ok(true)
    }

    /// Like [`Self::with_segment`], but scans the segment and tries again if it is corrupt. Blocks.
    pub(super) fn with_scanned_segment<T>(
        &mut self,
        at: usize,
        query: impl Fn(LogLocation<'_>, &mut Segment) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        match self.with_segment(at, &query) {
            Err(error) if self.scan_now(&error)? => self.with_segment(at, &query),
            result => result,
        }
    }

    fn scan_job(&self, at: usize) -> ScanJob {
        let segment = self.closed.get(at).unwrap_or(&self.active);
        ScanJob {
            disk: Arc::clone(&self.env.disk),
            dir: Arc::clone(&self.dir),
            base: segment.base_offset(),
            size: segment.size(),
            limit: Some(self.end_of(at)).filter(|end| *end > segment.base_offset()),
            interval: self.config.index_interval_bytes,
            is_routine: false,
            stamp: self.generation.stamp(),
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

    /// Logs a segment's corrupt ranges, and marks it for repair.
    fn log_corruption(&self, at: usize, segment: &Segment) {
        if self.config.replicated {
            // Without the mark, a restart only delays the repair until the damage is met again.
            drop(self.mark_damaged(segment.base_offset()));
        }
        let (partition, path) = (&self.partition, self.segment_path(segment.base_offset()));
        let (file, end) = (path.display(), self.end_of(at));
        for damage in segment.corruptions().iter().take(MAX_LOGGED_RANGES) {
            let effect = match damage.problem {
                Problem::Missing => {
                    "records are missing, and are copied back if another replica has them; to \
                     free space, use `ottla trim` instead of removing files"
                }
                _ => "corrupt records cannot be read; later records are still served",
            };
            tracing::warn!(
                %partition, %file, position = damage.position, problem = %damage.problem,
                from_offset = %damage.from, next_offset = %damage.next.unwrap_or(end),
                "{effect}: see ottla doctor"
            );
        }
        if segment.corruptions().iter().any(|it| it.problem == Problem::Unreadable) {
            self.env.health.note_unreadable_segment(&path);
        }
        let places = segment.corruptions().len();
        if places > MAX_LOGGED_RANGES {
            tracing::warn!(%partition, %file, places, "the segment has more corrupt ranges");
        }
    }

    /// Calls [`Log::log_corruption`] for every segment with known corruption.
    pub(super) fn log_all_corruption(&self) {
        for (at, segment) in self.closed.iter().chain(std::iter::once(&self.active)).enumerate() {
            if !segment.corruptions().is_empty() {
                self.log_corruption(at, segment);
            }
        }
    }

    fn log_scan_result(&self, at: usize, found: &Segment) {
        let (partition, path) = (&self.partition, self.segment_path(found.base_offset()));
        let file = path.display();
        if found.size() == 0 && !self.config.replicated {
            tracing::warn!(%partition, %file, "segment file is missing: its records are lost");
        } else if found.corruptions().is_empty() {
            tracing::warn!(%partition, %file, "rebuilt a corrupt index");
        } else {
            self.log_corruption(at, found);
        }
    }
}

/// The base offset of the segment that the error names, if a scan may help.
pub(super) fn corrupt_segment(error: &StorageError) -> Option<Offset> {
    let (StorageError::Corrupt { path, .. } | StorageError::Unverified { path }) = error else {
        return None;
    };
    match names::classify(path.file_name()?.to_str()?) {
        FileKind::Log(base) | FileKind::Index(base) | FileKind::TimeIndex(base) => Some(base),
        _ => None,
    }
}
