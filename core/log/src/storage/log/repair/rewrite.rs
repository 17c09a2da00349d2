//! Writes the segments that replace damaged ones. All of it blocks.
//!
//! A segment is rewritten from its own valid batches and those that other replicas supply for the
//! rest. Corrupt bytes that no replica can replace are carried over, and missing batches stay
//! missing. So every reader gets at least as far as before.
//!
//! Replicas are compacted independently, so a range from one does not always fit into another: it
//! may lack the tombstone of a value that is still here, or have a value whose tombstone is gone
//! here. If that is possible and the segment does not come out at its old size, the rewrite ends as
//! a misfit. The remedy is to copy the log from its start, which is checked in the same way.
//!
//! A gap in the source may also be a segment that it lost before it had a manifest. So the local
//! batches that a copy drops are quarantined.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use ottla_wire::base::Offset;
use ottla_wire::dropped_jobs::end_of_gaps;
use ottla_wire::record::BatchHeader;

use super::super::quarantine::copy_range;
use super::splice::Splice;
use super::verify::has_wrong_epoch;
use super::{Damage, DamageCause, Log, MAX_TXN_INDEX, Supply, Wanted};
use crate::partition::LeaderEpochCache;
use crate::storage::bad_sectors::{BadSectors, read_derived};
use crate::storage::segment::{
    BatchMeta, Corruption, PLACEHOLDER, Part, ScanStart, SegmentScanner,
};
use crate::storage::{
    CleanedSegment, DiskFile, Expired, Problem, Replacement, RetentionHold, SegmentInfo,
    SegmentSnapshot, SegmentWriter, StorageError, names,
};

/// The local bytes that one step copies.
const STEP_BYTES: u32 = 1 << 20;

const NO_ROOM_TO_RESTORE: &str = "the missing records would leave too little space for new ones: \
    free some, or delete the oldest records on all replicas with `ottla trim`";

/// The damage of a log at one moment, with all that is needed to repair it. Retention waits for the
/// plan and for its results.
#[derive(Clone, Debug)]
pub struct RepairPlan {
    snapshot: SegmentSnapshot,
    epochs: Arc<LeaderEpochCache>,
    damage: Vec<Damage>,
    expired: Expired,
    /// The offset below which the replicas may have gaps from compaction.
    compacted_end: Offset,
    hold: RetentionHold,
}

impl Log {
    /// The plan for the known damage; `None` until its segments are closed and synced.
    pub(crate) fn repair_plan(
        &self,
        epochs: &LeaderEpochCache,
        expired: Expired,
    ) -> Option<RepairPlan> {
        let (snapshot, damage) = (self.segment_snapshot(), self.damage());
        let end = snapshot.segments().last()?.end_offset;
        let is_ready = damage.iter().all(|it| it.offsets.end <= end) && expired.end <= end;
        is_ready.then(|| RepairPlan {
            snapshot,
            epochs: Arc::new(epochs.clone()),
            damage,
            expired,
            compacted_end: self.compacted_end().max(expired.end),
            hold: self.hold_retention(),
        })
    }
}

impl RepairPlan {
    /// The damaged ranges.
    #[must_use]
    pub fn damage(&self) -> &[Damage] {
        &self.damage
    }

    /// False once the log has been truncated, closed, deleted or moved.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.snapshot.is_current()
    }

    /// What to ask the other replicas for, to learn whether they can repair `damage`.
    #[must_use]
    pub fn wanted(&self, damage: &Damage) -> Wanted {
        let needs_epoch = damage.cause == DamageCause::LeaderEpoch;
        let is_lost = matches!(damage.cause, DamageCause::Corrupt(_));
        Wanted { needs_epoch, is_lost, ..self.range(damage.offsets.clone()) }
    }

    fn range(&self, offsets: Range<Offset>) -> Wanted {
        let is_first = offsets.start == self.snapshot.log_start_offset();
        let segment = self.segments(&offsets).next().filter(|_| is_first);
        Wanted {
            floor: segment.map_or(offsets.start, |it| it.base_offset),
            offsets,
            epochs: Arc::clone(&self.epochs),
            needs_epoch: false,
            is_lost: false,
            follows_loss: false,
            expired_end: self.expired.end,
            compacted_end: self.compacted_end,
        }
    }

    fn segments(&self, offsets: &Range<Offset>) -> impl Iterator<Item = SegmentInfo> {
        let all = self.snapshot.segments().iter().copied();
        all.filter(|it| it.end_offset > offsets.start && it.base_offset < offsets.end)
    }

    /// Starts to rewrite the segment that holds `damage`.
    #[must_use]
    pub fn rewrite(&self, damage: &Damage) -> Rewrite {
        self.rewrite_range(&damage.offsets, false)
    }

    /// Rewrites the segment at `base` from its own batches; `None` if they are not enough.
    pub(crate) fn rewrite_locally(&self, base: Offset) -> Result<Option<Rewritten>, StorageError> {
        let mut rewrite = self.rewrite_range(&(base..base.plus(1)), false);
        let start = self.snapshot.log_start_offset();
        if rewrite.old.iter().all(|it| it.end_offset <= start) {
            return Ok(None);
        }
        rewrite.output.fetched_bytes = Some(0);
        loop {
            match rewrite.step(None)? {
                RewriteStep::Continue => {}
                RewriteStep::Done(rewritten) => return Ok(Some(*rewritten)),
                RewriteStep::Fetch(_) | RewriteStep::Unchanged | RewriteStep::Misfit(_) => {
                    return Ok(None);
                }
            }
        }
    }

    /// Starts to copy the log from its start, for as far as the local batches may not fit. With
    /// `is_unclean`, the copy is completed even if deleted or aborted records may return.
    #[must_use]
    pub fn copy(&self, is_unclean: bool) -> Rewrite {
        let offsets = self.snapshot.log_start_offset()..self.copy_end();
        Rewrite { is_unclean, ..self.rewrite_range(&offsets, true) }
    }

    /// The offset from which this log is intact and has all its tombstones and markers.
    fn copy_end(&self) -> Offset {
        self.damage.iter().map(|it| it.offsets.end).fold(self.expired.end, Offset::max)
    }

    fn rewrite_range(&self, offsets: &Range<Offset>, is_copy: bool) -> Rewrite {
        let old: Vec<_> = self.segments(offsets).collect();
        let splice = if is_copy { Splice::Empty } else { Splice::Uniform(self.expired) };
        Rewrite {
            plan: self.clone(),
            pending: old.iter().copied().collect(),
            old,
            is_copy,
            is_unclean: false,
            current: None,
            output: Output { splice, ..Output::default() },
        }
    }
}

/// What a [`Rewrite`] needs next.
#[derive(Debug)]
pub enum RewriteStep {
    /// Another step.
    Continue,
    /// Another step, with what the other replicas have of this range.
    Fetch(Wanted),
    /// Nothing: the segments are ready to replace the old ones.
    Done(Box<Rewritten>),
    /// Nothing: no replica has supplied anything.
    Unchanged,
    /// Nothing: the segment that ends at this offset could bring back deleted or aborted records.
    Misfit(Offset),
}

/// Repaired segments. Dropping them removes their files.
#[derive(Debug)]
pub struct Rewritten {
    pub(crate) replacement: Replacement,
    pub(crate) snapshot: SegmentSnapshot,
    _hold: RetentionHold,
    /// Whether the replicas may be compacted differently in the range of the segments.
    pub(crate) is_compacted: bool,
    /// Whether the segments have come out at their intact size, and so lack nothing that they had.
    pub has_old_size: bool,
    /// The base offsets of the segments that still have corrupt bytes.
    pub(crate) corrupt: Vec<Offset>,
    /// The leader epochs of the fetched batches.
    pub(crate) epochs: LeaderEpochCache,
    /// The offset after the last tombstone or marker that a source has removed.
    pub(crate) expired_end: Offset,
    /// Whether the log was copied from its start.
    pub is_copy: bool,
    /// The bytes that came from other replicas.
    pub fetched_bytes: u64,
}

/// The rewriting of damaged segments. Dropping it removes its files.
pub struct Rewrite {
    plan: RepairPlan,
    old: Vec<SegmentInfo>,
    pending: VecDeque<SegmentInfo>,
    is_copy: bool,
    is_unclean: bool,
    current: Option<SegmentRewrite>,
    output: Output,
}

#[derive(Default)]
struct Output {
    segments: Vec<CleanedSegment>,
    corrupt: Vec<Offset>,
    epochs: LeaderEpochCache,
    expired_end: Offset,
    /// The end of the last gap in what other replicas have supplied.
    gaps_end: Offset,
    /// `None` until a replica has supplied a range, which may be empty.
    fetched_bytes: Option<u64>,
    splice: Splice,
    dropped: Vec<Dropped>,
    /// Whether a segment differs in size from the intact one.
    is_resized: bool,
}

/// A run of valid local batches, of which a copy lacks at least the first and the last.
struct Dropped {
    segment: Offset,
    first_offset: Offset,
    bytes: Range<u32>,
}

impl Rewrite {
    /// The plan that the rewrite carries out.
    #[must_use]
    pub fn plan(&self) -> &RepairPlan {
        &self.plan
    }

    /// Whether the log is copied from its start.
    #[must_use]
    pub fn is_copy(&self) -> bool {
        self.is_copy
    }

    /// Does a bounded part of the work. `supply` answers a preceding [`RewriteStep::Fetch`].
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn step(&mut self, supply: Option<Supply>) -> Result<RewriteStep, StorageError> {
        let mut segment = match self.current.take() {
            Some(segment) => segment,
            None => match self.pending.pop_front() {
                Some(info) => SegmentRewrite::open(&self.plan, info, self.is_copy)?,
                None => return self.finish(),
            },
        };
        if let Some(supply) = supply.as_ref().filter(|_| self.is_copy) {
            let noted = segment.note_dropped(supply, &mut self.output.dropped);
            noted.map_err(|error| segment.read_failed(error))?;
        }
        segment.take(supply, &mut self.output)?;
        let wanted = segment.copy_local(&self.plan, &mut self.output)?;
        let end = segment.info.end_offset;
        let is_misfit = match self.is_copy {
            true => self.output.splice == Splice::Misfit && !self.is_unclean,
            false => segment.next == end && !segment.fits(&self.plan, &self.output),
        };
        if is_misfit {
            // Removing the files blocks, so it is not left to the caller.
            self.output = Output::default();
            return Ok(RewriteStep::Misfit(end));
        }
        if segment.next < end {
            self.current = Some(segment);
        } else {
            assert!(
                segment.uncopied_batches == 0 || segment.replaces_valid_batches,
                "the repair of {} would drop intact batches below offset {end}",
                self.plan.snapshot.partition()
            );
            self.output.is_resized |= !segment.has_old_size(&self.plan);
            self.output.segments.push(segment.writer.finish()?);
        }
        Ok(wanted.map_or(RewriteStep::Continue, RewriteStep::Fetch))
    }

    fn quarantine(&self, dropped: Dropped) -> Result<(), StorageError> {
        let (Dropped { segment, first_offset, bytes }, log) = (dropped, &self.plan.snapshot);
        if let Some(kept) =
            copy_range(&log.0.env, log.location(), segment, bytes, first_offset, names::ASIDE)?
        {
            tracing::warn!(
                partition = %log.partition(), file = %kept.path.display(),
                "kept records that the source of a repair lacks; it has probably compacted them"
            );
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<RewriteStep, StorageError> {
        let Output {
            segments,
            corrupt,
            epochs,
            expired_end,
            gaps_end,
            fetched_bytes,
            dropped,
            is_resized,
            ..
        } = std::mem::take(&mut self.output);
        let Some(fetched_bytes) = fetched_bytes else { return Ok(RewriteStep::Unchanged) };
        dropped.into_iter().try_for_each(|it| self.quarantine(it))?;
        let (snapshot, is_copy) = (self.plan.snapshot.clone(), self.is_copy);
        let mut replacement = snapshot.replacement(&self.old, segments)?;
        replacement.is_repair = true;
        if !snapshot.config().compact {
            replacement.dropped_end = gaps_end;
        }
        let done = Rewritten {
            _hold: self.plan.hold.clone(),
            is_compacted: replacement.range().start < self.plan.compacted_end.max(expired_end),
            has_old_size: !is_resized && corrupt.is_empty(),
            replacement,
            snapshot,
            corrupt,
            epochs,
            expired_end,
            is_copy,
            fetched_bytes,
        };
        Ok(RewriteStep::Done(Box::new(done)))
    }
}

/// Why a range has been asked for, which decides what happens if no replica has it.
enum Asked {
    Corrupt(Corruption),
    Suspected,
    Copy,
}

/// The rewriting of one segment.
struct SegmentRewrite {
    snapshot: SegmentSnapshot,
    info: SegmentInfo,
    local: Option<(Arc<dyn DiskFile>, SegmentScanner)>,
    /// The part of the old file that has been read, but not yet passed.
    part: Option<Part>,
    /// Whether batches are missing after the end of the old file.
    is_cut: bool,
    suspected: Option<Damage>,
    /// False once no replica had a better batch than a suspected one.
    checks_epochs: bool,
    /// Whether no corrupt range has followed the last [`Dropped`] run of this segment.
    extends_dropped: bool,
    writer: SegmentWriter,
    /// The first offset that is still to be written.
    next: Offset,
    asked: Option<Asked>,
    /// The size of the old parts below the log start offset, which are left out.
    deleted_bytes: u32,
    /// The number of local batches to take before a copy asks its source again.
    local_batches: u64,
    /// How often in a row a copy has found no source; each time it takes twice as many.
    misses: u32,
    /// The valid local batches above the log start offset that have been read but not copied.
    uncopied_batches: u64,
    /// Whether a source has supplied a range that is not corrupt here.
    replaces_valid_batches: bool,
}

impl SegmentRewrite {
    fn open(plan: &RepairPlan, info: SegmentInfo, is_copy: bool) -> Result<Self, StorageError> {
        let (snapshot, base, end) = (plan.snapshot.clone(), info.base_offset, info.end_offset);
        let (local, size) = match snapshot.open(&info) {
            Ok(file) => {
                let len = file.len().map_err(|e| StorageError::io("stat", snapshot.dir(), e))?;
                let size = u32::try_from(len).unwrap_or(u32::MAX).min(info.size);
                let start = ScanStart::of_segment(base);
                let scanner = SegmentScanner::new(Arc::clone(&file), base, start, size, Some(end));
                (Some((file, scanner)), size)
            }
            Err(StorageError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {
                (None, 0)
            }
            Err(error) => return Err(error),
        };
        let own = || plan.damage.iter().filter(|it| (base..end).contains(&it.offsets.start));
        let is_corrupt = |it: &&Damage| matches!(it.cause, DamageCause::Corrupt(_));
        let mut writer = SegmentWriter::create(&snapshot, base)?;
        // If corrupt bytes remain, the old index knows more than the batches do.
        let path = snapshot.location().path(base, names::TXN_INDEX);
        if let Some(entries) = read_derived(snapshot.location().disk, &path, MAX_TXN_INDEX)? {
            writer.append_aborted(&entries)?;
        }
        Ok(Self {
            next: base.max(snapshot.log_start_offset()),
            snapshot,
            info,
            local,
            part: None,
            is_cut: size < info.size || own().filter(is_corrupt).any(|it| it.offsets.end == end),
            suspected: own().find(|it| !is_corrupt(it)).cloned(),
            writer,
            checks_epochs: true,
            extends_dropped: false,
            asked: None,
            deleted_bytes: 0,
            local_batches: if is_copy { 0 } else { u64::MAX },
            misses: 0,
            uncopied_batches: 0,
            replaces_valid_batches: false,
        })
    }

    /// Adds the local batches that `supply` replaces with a gap to `dropped`.
    fn note_dropped(&mut self, supply: &Supply, dropped: &mut Vec<Dropped>) -> io::Result<()> {
        let (start, segment) = (self.next, self.info.base_offset);
        while self.next < supply.next {
            let (position, header) = match self.peek()? {
                Some(Part::Batch(it)) if it.header.base_offset < supply.next => {
                    (it.position, it.header)
                }
                Some(Part::Corruption(it)) => {
                    self.next = it.next.unwrap_or(self.info.end_offset);
                    self.extends_dropped = false;
                    continue;
                }
                _ => break,
            };
            self.next = header.next_offset();
            let found = supply.headers.binary_search_by_key(&self.next, BatchHeader::next_offset);
            if found.is_ok() || header.records_count == 0 {
                continue;
            }
            let bytes = position..position + BatchMeta::from(&header).size;
            match dropped.last_mut().filter(|_| self.extends_dropped) {
                Some(last) => last.bytes.end = bytes.end,
                None => dropped.push(Dropped { segment, first_offset: header.base_offset, bytes }),
            }
            self.extends_dropped = true;
        }
        self.next = start;
        Ok(())
    }

    /// Applies the answer to the last request.
    fn take(&mut self, supply: Option<Supply>, output: &mut Output) -> Result<(), StorageError> {
        match (self.asked.take(), supply) {
            (None, _) => {}
            (Some(asked), Some(supply)) => {
                let Supply { bytes, headers, next, expired, follows_loss, source, .. } = supply;
                if let Asked::Corrupt(it) = asked {
                    self.check_room(it, bytes.len())?;
                    if follows_loss {
                        self.keep_corrupt(it, output)?;
                    }
                } else {
                    self.replaces_valid_batches = true;
                }
                let records: i64 = headers.iter().map(|it| i64::from(it.records_count)).sum();
                let anything = Expired::unknown(Offset(i64::MAX), source.0.unsigned_abs().into());
                output.splice.extend(self.next..next, records, expired.unwrap_or(anything));
                output.expired_end = output.expired_end.max(expired.unwrap_or_default().end);
                let gaps_end = end_of_gaps(self.next..next, headers.iter().copied());
                output.gaps_end = output.gaps_end.max(gaps_end);
                let batches: Vec<_> = headers.iter().map(BatchMeta::from).collect();
                self.append(&bytes, &batches, output)?;
                for header in &headers {
                    output.epochs.assign(header.partition_leader_epoch, header.base_offset);
                }
                *output.fetched_bytes.get_or_insert(0) += bytes.len() as u64;
                (self.next, self.misses) = (next, 0);
            }
            (Some(Asked::Corrupt(it)), None) => {
                self.keep_corrupt(it, output)?;
                self.next = it.next.unwrap_or(self.info.end_offset);
            }
            (Some(Asked::Suspected), None) => (self.suspected, self.checks_epochs) = (None, false),
            (Some(Asked::Copy), None) => {
                self.local_batches = 2_u64.saturating_pow(self.misses);
                self.misses += 1;
            }
        }
        Ok(())
    }

    /// Restoring missing batches takes space for good, and an operator may have removed them
    /// because the disk was full.
    fn check_room(&self, range: Corruption, bytes: usize) -> Result<(), StorageError> {
        let health = &self.snapshot.0.env.health;
        if range.problem != Problem::Missing || health.has_ample_room_for(bytes as u64) {
            return Ok(());
        }
        let full = io::Error::new(ErrorKind::StorageFull, NO_ROOM_TO_RESTORE);
        Err(StorageError::io("restore", &self.snapshot.path(&self.info), full))
    }

    /// Carries over a corrupt range, of which no replica has the part from `next` on.
    fn keep_corrupt(&mut self, it: Corruption, output: &mut Output) -> Result<(), StorageError> {
        if it.position == it.end {
            self.writer.append_corrupt(PLACEHOLDER)?;
        }
        let mut bad_sectors = BadSectors::default();
        for from in (it.position..it.end).step_by(STEP_BYTES as usize) {
            let mut bytes = vec![0; (it.end - from).min(STEP_BYTES) as usize];
            if let Some((file, _)) = &self.local {
                let read = bad_sectors.read_at(&**file, &mut bytes, from.into());
                bytes.truncate(read.map_err(|error| self.read_failed(error))?);
            }
            self.writer.append_corrupt(&bytes)?;
        }
        output.corrupt.push(self.writer.base_offset());
        Ok(())
    }

    /// Whether the complete new segment is as large as the old one was before its damage.
    fn has_old_size(&self, plan: &RepairPlan) -> bool {
        let SegmentInfo { end_offset, size, .. } = self.info;
        let missing = DamageCause::Corrupt(Problem::Missing);
        let was_longer =
            plan.damage.iter().any(|it| it.cause == missing && it.offsets.end == end_offset);
        !was_longer && self.writer.size() + self.deleted_bytes == size
    }

    /// Whether the complete new segment fits between the log's other segments.
    fn fits(&self, plan: &RepairPlan, output: &Output) -> bool {
        let mut splice = output.splice;
        splice.extend(self.info.end_offset..Offset(i64::MAX), 0, plan.expired);
        let is_compacted = self.info.base_offset < plan.compacted_end.max(output.expired_end);
        self.has_old_size(plan) || splice != Splice::Misfit || !is_compacted
    }

    /// Copies a run of local batches. Returns the range to fetch, if that is what ended the run.
    fn copy_local(
        &mut self,
        plan: &RepairPlan,
        output: &mut Output,
    ) -> Result<Option<Wanted>, StorageError> {
        let (mut batches, mut run, mut wanted) = (Vec::new(), 0..0, None);
        let (from, end, mut records) = (self.next, self.info.end_offset, 0);
        if from >= plan.copy_end() {
            self.local_batches = u64::MAX;
        }
        while wanted.is_none() && self.next < end && run.end - run.start < STEP_BYTES {
            if self.local_batches == 0 {
                wanted = Some((Asked::Copy, plan.range(self.next..end)));
            } else if let Some(it) = &self.suspected
                && it.offsets.contains(&self.next)
            {
                let rest = Damage { offsets: self.next..it.offsets.end, ..*it };
                wanted = Some((Asked::Suspected, plan.wanted(&rest)));
            } else {
                match self.peek().map_err(|error| self.read_failed(error))? {
                    None => self.next = end,
                    Some(Part::Corruption(it)) => {
                        let offsets = self.next..it.next.unwrap_or(end);
                        let lost = Wanted { is_lost: true, ..plan.range(offsets) };
                        wanted = Some((Asked::Corrupt(it), lost));
                    }
                    Some(Part::Batch(it)) if it.header.base_offset > self.next => {
                        self.next = it.header.base_offset;
                    }
                    Some(Part::Batch(it))
                        if self.checks_epochs && has_wrong_epoch(&it.header, &plan.epochs) =>
                    {
                        let (offsets, cause) =
                            (self.next..it.header.next_offset(), DamageCause::LeaderEpoch);
                        self.suspected = Some(Damage::suspected(offsets, cause));
                    }
                    Some(Part::Batch(it)) if !run.is_empty() && it.position != run.end => break,
                    Some(Part::Batch(it)) => {
                        let batch = BatchMeta::from(&it.header);
                        let start = if run.is_empty() { it.position } else { run.start };
                        run = start..it.position + batch.size;
                        batches.push(batch);
                        records += i64::from(it.header.records_count);
                        self.next = it.header.next_offset();
                        self.local_batches -= 1;
                        self.uncopied_batches -= 1;
                    }
                }
            }
        }
        if self.next > end {
            return Err(StorageError::OutOfOrder { expected: self.next, got: end });
        }
        output.splice.extend(from..self.next, records, plan.expired);
        let bytes = self.read(run)?;
        self.append(&bytes, &batches, output)?;
        let (asked, wanted) = wanted.unzip();
        self.asked = asked;
        Ok(wanted)
    }

    /// The first part of the old file that ends above `next`.
    fn peek(&mut self) -> io::Result<Option<Part>> {
        loop {
            if let (None, Some((_, scanner))) = (&self.part, &mut self.local) {
                self.part = scanner.next()?;
                if let Some(Part::Batch(it)) = &self.part
                    && it.header.next_offset() > self.snapshot.log_start_offset()
                {
                    self.uncopied_batches += 1;
                }
            }
            let (end, size) = match &self.part {
                Some(Part::Batch(it)) => {
                    (it.header.next_offset(), BatchMeta::from(&it.header).size)
                }
                Some(Part::Corruption(it)) => {
                    (it.next.unwrap_or(self.info.end_offset), it.end - it.position)
                }
                None => {
                    let (problem, from) = (Problem::Missing, self.next);
                    let rest = Corruption { position: 0, end: 0, problem, from, next: None };
                    return Ok(self.is_cut.then_some(Part::Corruption(rest)));
                }
            };
            if end > self.next {
                return Ok(self.part);
            }
            self.deleted_bytes += if end <= self.snapshot.log_start_offset() { size } else { 0 };
            self.part = None;
        }
    }

    fn read(&self, range: Range<u32>) -> Result<Vec<u8>, StorageError> {
        let mut bytes = vec![0; range.len()];
        if let Some((file, _)) = self.local.as_ref().filter(|_| !range.is_empty()) {
            let read = file.read_at(&mut bytes, range.start.into());
            bytes.truncate(read.map_err(|error| self.read_failed(error))?);
        }
        Ok(bytes)
    }

    fn read_failed(&self, error: io::Error) -> StorageError {
        StorageError::io("read", &self.snapshot.path(&self.info), error)
    }

    fn append(
        &mut self,
        bytes: &[u8],
        batches: &[BatchMeta],
        output: &mut Output,
    ) -> Result<(), StorageError> {
        let Some(last) = batches.last() else { return Ok(()) };
        // A source that is less compacted may have more bytes than fit in a segment.
        if self.writer.end_offset() > self.writer.base_offset()
            && !self.writer.can_hold(bytes.len(), last.last_offset)
        {
            let next = SegmentWriter::create(&self.snapshot, self.writer.end_offset())?;
            output.segments.push(std::mem::replace(&mut self.writer, next).finish()?);
        }
        self.writer.append(bytes, batches)
    }
}
