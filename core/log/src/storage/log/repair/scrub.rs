//! Scrubbing: reads one segment from the disk, in steps, to find damage that no reader has met.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use ottla_wire::base::{Bug, Offset};

use super::super::generation::Stamp;
use super::aborted::AbortedCheck;
use super::verify::has_wrong_epoch;
use super::{DamageCause, Log, MAX_TXN_INDEX};
use crate::partition::LeaderEpochCache;
use crate::storage::direct::UncachedFile;
use crate::storage::error_class::is_bad_sector;
use crate::storage::index::{IndexFile, LogLocation, TimeEntry};
use crate::storage::segment::{Part, ScanStart, ScanState, SegmentScanner};
use crate::storage::{Disk, ErrorClass, OpenMode, Problem, StorageError, names};

/// The bytes that one step checks.
const STEP_BYTES: u64 = 1 << 20;

/// The check of one segment, to run on a thread that may block.
pub struct ScrubJob {
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
    path: PathBuf,
    offsets: Range<Offset>,
    size: u32,
    log_end: Offset,
    /// The positions of the corrupt ranges that are known already, ascending.
    known: Vec<u32>,
    epochs: LeaderEpochCache,
    stamp: Stamp,
    scanner: Option<SegmentScanner>,
    wrong_epoch: Option<Range<Offset>>,
    aborted: AbortedCheck,
    /// The largest timestamp of the batches checked so far, or -1.
    largest_timestamp: i64,
    checked: u64,
    batches: u64,
    /// Present if the segment is the active one.
    active_reader: Option<Arc<()>>,
}

/// The result of one step of a [`ScrubJob`].
#[derive(Debug)]
pub enum ScrubStep {
    /// There is more to check.
    Continue,
    /// The segment has no new damage.
    Clean,
    /// The log has changed, or a resource was short, so the segment was not checked.
    Interrupted,
    /// The segment is damaged; pass this to its log.
    Found(ScrubFinding),
}

/// Damage that a [`ScrubJob`] has found.
#[derive(Debug)]
pub struct ScrubFinding {
    offsets: Range<Offset>,
    position: u64,
    cause: DamageCause,
    is_in_txn_index: bool,
    stamp: Stamp,
}

impl ScrubFinding {
    /// The segment's base offset, if only its transaction index is damaged.
    #[must_use]
    pub fn corrupt_txn_index(&self) -> Option<Offset> {
        self.is_in_txn_index.then_some(self.offsets.start)
    }

    /// The offset of the batch, if its leader epoch is what is wrong.
    pub(crate) fn wrong_epoch(&self) -> Option<Offset> {
        (self.cause == DamageCause::LeaderEpoch).then_some(self.offsets.start)
    }
}

impl ScrubJob {
    /// The offset at which the next segment starts.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        self.offsets.end
    }

    /// The log end offset when the job was created.
    #[must_use]
    pub fn log_end_offset(&self) -> Offset {
        self.log_end
    }

    /// A reference that is alive while this job may read the active segment. A direct read holds
    /// the inode's lock until the disk has responded, so an append may block meanwhile.
    #[must_use]
    pub fn active_reader(&self) -> Weak<()> {
        self.active_reader.as_ref().map_or_else(Weak::new, Arc::downgrade)
    }

    /// The bytes checked so far.
    #[must_use]
    pub fn checked_bytes(&self) -> u64 {
        self.checked
    }

    /// The batches checked so far.
    #[must_use]
    pub fn checked_batches(&self) -> u64 {
        self.batches
    }

    /// Checks about a megabyte.
    pub fn step(&mut self) -> ScrubStep {
        let step = match self.check() {
            Ok(step @ (ScrubStep::Continue | ScrubStep::Clean)) => return step,
            step => step,
        };
        if !self.stamp.is_current() || !self.stamp.is_retained(self.offsets.start) {
            return ScrubStep::Interrupted;
        }
        // The page cache may still hold what the disk has lost, and would hide it from the scan.
        if let Ok(file) = self.disk.open(&self.path, OpenMode::Read) {
            file.evict();
        }
        step.unwrap_or_else(|error| {
            let cause = match error.kind() {
                ErrorKind::NotFound => DamageCause::Corrupt(Problem::Missing),
                ErrorKind::UnexpectedEof => DamageCause::Corrupt(Problem::Truncated),
                _ if ErrorClass::of(&error) != ErrorClass::Damage => return ScrubStep::Interrupted,
                _ => {
                    let file = self.path.display();
                    tracing::error!(%file, %error, "the scrubber cannot read a segment");
                    DamageCause::Corrupt(Problem::Unreadable)
                }
            };
            self.found(self.offsets.clone(), cause)
        })
    }

    fn check(&mut self) -> io::Result<ScrubStep> {
        let mut scanner = match self.scanner.take() {
            Some(scanner) => scanner,
            None => {
                let file = Arc::new(UncachedFile(self.disk.open(&self.path, OpenMode::Read)?));
                let Range { start: base, end } = self.offsets;
                let index = self.path.with_extension(names::TXN_INDEX);
                let index = match self.disk.read_small(&index, MAX_TXN_INDEX) {
                    Err(error) if is_bad_sector(&error) => return Ok(self.found_in_txn_index()),
                    index => index?.unwrap_or_default(),
                };
                let appended_from = if end < self.log_end { Offset(i64::MAX) } else { end };
                self.aborted = AbortedCheck::new(&index, appended_from);
                SegmentScanner::new(file, base, ScanStart::of_segment(base), self.size, Some(end))
            }
        };
        let until = self.checked + STEP_BYTES;
        while self.checked < until {
            match scanner.next()? {
                Some(Part::Batch(batch)) => {
                    let header = &batch.header;
                    self.aborted.visit(header, scanner.marker(&batch)?);
                    self.largest_timestamp = self.largest_timestamp.max(header.max_timestamp);
                    self.batches += 1;
                    self.checked += header.size_in_bytes() as u64;
                    if has_wrong_epoch(header, &self.epochs) {
                        self.wrong_epoch.get_or_insert(header.base_offset..header.next_offset());
                    }
                }
                Some(Part::Corruption(it)) if self.known.binary_search(&it.position).is_ok() => {
                    self.checked = it.end.into();
                }
                Some(Part::Corruption(it)) => {
                    return Ok(self.found(self.offsets.clone(), DamageCause::Corrupt(it.problem)));
                }
                None => return Ok(self.conclude()),
            }
        }
        self.scanner = Some(scanner);
        Ok(ScrubStep::Continue)
    }

    /// The result, once all batches have been read.
    fn conclude(&self) -> ScrubStep {
        if let Some(offsets) = self.wrong_epoch.clone() {
            self.found(offsets, DamageCause::LeaderEpoch)
        } else if !self.known.is_empty() {
            // The indexes may describe batches that cannot be read.
            ScrubStep::Clean
        } else if !self.aborted.matches() {
            self.found_in_txn_index()
        } else if self.has_wrong_time_index() {
            self.found(self.offsets.clone(), DamageCause::Corrupt(Problem::Index))
        } else {
            ScrubStep::Clean
        }
    }

    /// Whether the segment is closed, and its time index does not end with its largest timestamp.
    fn has_wrong_time_index(&self) -> bool {
        if self.active_reader.is_some() || Bug::TimeIndexTrusted.is_planted() {
            return false;
        }
        let mut index = IndexFile::<TimeEntry>::on_disk();
        match index.load(LogLocation { disk: &*self.disk, dir: &self.dir }, self.offsets.start) {
            Ok(()) => index.last().map_or(-1, |last| last.timestamp) != self.largest_timestamp,
            Err(error) => matches!(error, StorageError::Corrupt { .. }),
        }
    }

    fn found(&self, offsets: Range<Offset>, cause: DamageCause) -> ScrubStep {
        ScrubStep::Found(self.finding(offsets, cause))
    }

    fn found_in_txn_index(&self) -> ScrubStep {
        let finding = self.finding(self.offsets.clone(), DamageCause::Corrupt(Problem::Index));
        ScrubStep::Found(ScrubFinding { is_in_txn_index: true, ..finding })
    }

    fn finding(&self, offsets: Range<Offset>, cause: DamageCause) -> ScrubFinding {
        let stamp = self.stamp.clone();
        ScrubFinding { offsets, position: self.checked, cause, is_in_txn_index: false, stamp }
    }
}

impl Log {
    /// The check of the first segment that has batches at or after `from`.
    pub(crate) fn scrub_job(&self, from: Offset, epochs: &LeaderEpochCache) -> Option<ScrubJob> {
        let from = Some(from.max(self.log_start)).filter(|from| *from < self.next_offset)?;
        let segments = self.closed.iter().chain([&self.active]).enumerate();
        let (at, segment) = segments.skip(self.segment_for(from)).find(|(_, it)| it.size() > 0)?;
        let base = segment.base_offset();
        Some(ScrubJob {
            disk: Arc::clone(&self.env.disk),
            dir: Arc::clone(&self.dir),
            path: self.segment_path(base),
            offsets: base..self.end_of(at),
            size: segment.size(),
            log_end: self.next_offset,
            known: segment.corruptions().iter().map(|it| it.position).collect(),
            epochs: if self.checks_epochs(base) { epochs.clone() } else { Default::default() },
            stamp: self.generation.stamp(),
            scanner: None,
            wrong_epoch: None,
            aborted: AbortedCheck::default(),
            largest_timestamp: -1,
            checked: 0,
            batches: 0,
            active_reader: (at == self.closed.len()).then(Arc::default),
        })
    }

    /// Takes note of a finding. Returns the error with which to request a scan, if it needs one.
    pub(crate) fn note_finding(&mut self, finding: ScrubFinding) -> Option<StorageError> {
        let ScrubFinding { offsets, position, cause, stamp, .. } = finding;
        if !self.generation.accepts(&stamp) || offsets.end <= self.log_start {
            return None;
        }
        let DamageCause::Corrupt(problem) = cause else {
            self.suspect(offsets, cause);
            return None;
        };
        if let Some(segment) = self.closed_at(offsets.start)
            && segment.scan_state() != ScanState::InFlight
        {
            segment.set_scan_state(ScanState::Never);
        }
        Some(StorageError::Corrupt { path: self.segment_path(offsets.start), position, problem })
    }
}
