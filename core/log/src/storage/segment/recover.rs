//! Sequential scan of a segment, when its log is opened or a read has hit corruption.
//!
//! Every batch is checked for size, checksum and ascending offsets. After an unclean shutdown a
//! torn tail is truncated, and after a power loss that tail starts at the first invalid batch that
//! was not synced. Any other corruption stays in the file and is recorded. The indexes are rebuilt
//! as appends would have built them.

use ottla_wire::base::Offset;
use ottla_wire::record::{Batch, BatchHeader, Marker, verify_crc};

use super::scanner::{ScanStart, ValidBatch};
use super::{
    BatchMeta, Corruption, Part, Segment, SegmentScanner, Step, TimestampOffset, relative,
    time_entry,
};
use crate::storage::bad_sectors::probe_disk;
use crate::storage::error::Problem;
use crate::storage::index::{LogLocation, OffsetEntry};
use crate::storage::{DiskFile, StorageError, names};

/// The segment size from which the first release preallocated space past the end of the file.
const MIN_PREALLOCATE_SIZE: u32 = 1 << 20;

/// Receives the headers of all batches that recovery reads, in order.
pub trait BatchVisitor {
    /// Announces the offset at which recovery starts reading; the headers follow up to the log end
    /// offset. Not called if nothing has to be read.
    fn begin(&mut self, from: Offset);
    /// Receives the next batch's header.
    fn visit(&mut self, header: &BatchHeader);
    /// Receives the transaction marker of the batch that was just visited.
    fn marker(&mut self, _header: &BatchHeader, _marker: Marker) {}
}

/// Reads the transaction marker of the batch at `position`, if it is one. A checksum mismatch is
/// the inner error.
pub(crate) fn read_marker(
    file: &dyn DiskFile,
    position: u64,
    header: &BatchHeader,
) -> std::io::Result<Result<Option<Marker>, Problem>> {
    if !may_be_marker(header) {
        return Ok(Ok(None));
    }
    let mut bytes = vec![0; header.size_in_bytes()];
    file.read_at(&mut bytes, position)?;
    Ok(parse_marker(header, &bytes))
}

pub(super) fn may_be_marker(header: &BatchHeader) -> bool {
    /// Far above the 78 bytes of a marker; the size in an unverified header may be corrupt.
    const MAX_BYTES: usize = 4096;
    header.is_control() && header.has_producer_id() && header.size_in_bytes() <= MAX_BYTES
}

pub(super) fn parse_marker(header: &BatchHeader, bytes: &[u8]) -> Result<Option<Marker>, Problem> {
    verify_crc(bytes).map_err(|_| Problem::Checksum)?;
    Ok(Marker::parse(&Batch { header: *header, position: 0, bytes }))
}

/// A no-op visitor.
impl BatchVisitor for () {
    fn begin(&mut self, _from: Offset) {}
    fn visit(&mut self, _header: &BatchHeader) {}
}

/// Saves the valid batches that follow a corrupt range, before they are truncated.
pub(crate) type KeepRest<'a> = &'a dyn Fn(&Corruption) -> Result<(), StorageError>;

/// The parameters of a segment scan.
pub(crate) struct Scan<'a> {
    pub(crate) location: LogLocation<'a>,
    /// `index.interval.bytes`.
    pub(crate) interval: u32,
    /// Base offset of the next segment, if there is one.
    pub(crate) limit: Option<Offset>,
    /// For the last segment, the checkpointed recovery point: an offset at which a batch ends.
    pub(crate) recovery_point: Option<Offset>,
    /// An invalid tail is truncated if it starts at or after this offset; earlier data was synced
    /// and cannot be torn. `None` if the segment was written completely.
    pub(crate) torn_from: Option<Offset>,
    /// Set if any unsynced page may be lost, so that a torn tail may contain valid batches.
    pub(crate) keep_rest: Option<KeepRest<'a>>,
    pub(crate) visitor: &'a mut dyn BatchVisitor,
    /// A progress callback that receives the number of bytes read.
    pub(crate) progress: &'a dyn Fn(u64),
}

/// The result of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Scanned {
    /// The segment's end offset: one past its last offset.
    pub(crate) end_offset: Offset,
    /// Batches that were read.
    pub(crate) batches: u64,
    /// Bytes that were read.
    pub(crate) bytes: u64,
    /// The torn tail that was truncated.
    pub(crate) torn: Option<Corruption>,
}

impl Scanned {
    /// The number of bytes truncated.
    pub(crate) fn truncated_bytes(&self) -> u32 {
        self.torn.map_or(0, |torn| torn.end - torn.position)
    }
}

impl Segment {
    /// Validates the segment from `recovery_point` on, or from its start if the indexes cannot be
    /// trusted up to there. Truncates a torn tail and rebuilds the indexes.
    pub(crate) fn recover(
        &mut self,
        scan: &mut Scan<'_>,
        recovery_point: Offset,
    ) -> Result<Scanned, StorageError> {
        let location = scan.location;
        let base = self.base_offset;
        self.recent = None;
        let start = match self.trusted_start(location, recovery_point) {
            Some((entry, step)) => {
                let kept = entry.relative_offset;
                self.offset_index.keep_trusted(location, base, |e| e.relative_offset <= kept)?;
                self.time_index.keep_trusted(location, base, |e| e.relative_offset <= kept)?;
                self.largest = None;
                ScanStart { position: step.position, offset: step.base_offset }
            }
            None => {
                self.offset_index.reset(location, base)?;
                self.time_index.reset(location, base)?;
                self.largest = Some(TimestampOffset { timestamp: -1, offset: base });
                self.timestamps_unverified_from = None;
                ScanStart::of_segment(base)
            }
        };
        // Count the bytes before the scan's start, which need no validation, as recovery progress.
        (scan.progress)(u64::from(start.position));
        let mut scanned = self.scan(scan, start)?;
        if let Some(torn) = &mut scanned.torn {
            scan.keep_rest.map_or(Ok(()), |keep| keep(torn))?;
            torn.end = self.size;
            self.truncate_file(location, torn.position)?;
            // Another power loss must not bring the old bytes back between new batches.
            self.sync(location)?;
        } else if self.size >= MIN_PREALLOCATE_SIZE {
            // Release the preallocated space that a crash leaves past the end.
            let path = location.path(base, names::LOG);
            let given_back = self.file(location)?.set_len(self.size.into());
            given_back.map_err(|error| StorageError::io("truncate", &path, error))?;
        }
        self.dirty = true;
        self.first_timestamp = None;
        self.write_indexes(location)?;
        self.release_indexes();
        Ok(scanned)
    }

    /// The last index entry at or before `recovery_point` and its batch, if the two agree.
    /// Everything before the recovery point was synced and needs no validation.
    fn trusted_start(
        &mut self,
        location: LogLocation<'_>,
        recovery_point: Offset,
    ) -> Option<(OffsetEntry, Step)> {
        if recovery_point <= self.base_offset {
            return None;
        }
        let base = self.base_offset;
        // An unreadable index is rebuilt like a corrupt one.
        self.time_index.load(location, base).ok()?;
        let bound = relative(base, recovery_point);
        let entry = self
            .offset_index
            .last_trusted(location, base, |entry| entry.relative_offset < bound)
            .ok()
            .flatten()?;
        let file = self.file(location).ok()?;
        let mut walk = super::Walk::new(&*file, entry.position, self.size);
        let step = walk.next().ok().flatten()?;
        // A scan needs the batch's first offset, which a wrapper's header lacks.
        let matches = step.last_offset == base.plus(i64::from(entry.relative_offset))
            && step.base_offset > base
            && !step.is_wrapper;
        matches.then_some((entry, step))
    }

    /// Reads batches from `start`. Records corruption and fills the indexes, but changes no file of
    /// the segment. Fails if a bad sector turns out to be a failure of the disk.
    pub(super) fn scan(
        &mut self,
        scan: &mut Scan<'_>,
        start: ScanStart,
    ) -> Result<Scanned, StorageError> {
        let path = scan.location.path(self.base_offset, names::LOG);
        let file = self.file(scan.location)?;
        let mut scanner = SegmentScanner::new(file, self.base_offset, start, self.size, scan.limit);
        let mut largest = self.largest(scan.location)?;
        self.bytes_since_index = 0;
        let (mut batches, mut torn) = (0, None);
        let mut end_offset = start.offset;
        let failed = |error| StorageError::io("read", &path, error);
        while let Some(part) = scanner.next().map_err(failed)? {
            match part {
                Part::Batch(batch) if self.is_misplaced(&batch, end_offset, scan) => {
                    self.corruptions.push(Corruption {
                        position: batch.position,
                        end: self.size,
                        problem: Problem::Offsets,
                        from: end_offset,
                        next: None,
                    });
                }
                Part::Batch(batch) => {
                    end_offset = batch.header.next_offset();
                    scan.visitor.visit(&batch.header);
                    if let Some(marker) = scanner.marker(&batch).map_err(failed)? {
                        scan.visitor.marker(&batch.header, marker);
                    }
                    let meta = meta_of(&batch.header);
                    self.index_recovered(batch.position, &meta, &mut largest, scan.interval);
                    batches += 1;
                    (scan.progress)(u64::from(meta.size));
                }
                Part::Corruption(corruption) => {
                    let may_be_torn = scan.torn_from.is_some_and(|from| corruption.from >= from);
                    if may_be_torn && (corruption.next.is_none() || scan.keep_rest.is_some()) {
                        torn = Some(corruption);
                        break;
                    }
                    self.corruptions.push(corruption);
                }
            }
        }
        if scanner.has_bad_sector() {
            // Opening a log removes `.deleted` files.
            let probe = scan.location.path(self.base_offset, &["probe", names::DELETED].concat());
            probe_disk(scan.location.disk, &probe)?;
        }
        self.largest = Some(largest);
        if largest.timestamp >= 0 {
            self.time_index.maybe_push(time_entry(self.base_offset, largest));
        }
        let bytes = u64::from(self.size - start.position);
        Ok(Scanned { end_offset, batches, bytes, torn })
    }

    /// Whether `batch` is the last of its log and has a corrupt base offset, which neither its
    /// checksum nor a later batch can show: it follows a gap, and without that gap it would end at
    /// the recovery point. `expected` is the end of the previous batch.
    fn is_misplaced(&self, batch: &ValidBatch, expected: Offset, scan: &Scan<'_>) -> bool {
        let header = &batch.header;
        header.base_offset > expected
            && scan.recovery_point == Some(expected.plus(i64::from(header.last_offset_delta) + 1))
            && batch.position + meta_of(header).size == self.size
            && self.corruptions.last().is_none_or(|last| last.end < batch.position)
    }

    /// Updates the indexes as an append would have (`LogSegment.recover`).
    fn index_recovered(
        &mut self,
        position: u32,
        batch: &BatchMeta,
        largest: &mut TimestampOffset,
        interval: u32,
    ) {
        if batch.max_timestamp > largest.timestamp {
            *largest =
                TimestampOffset { timestamp: batch.max_timestamp, offset: batch.last_offset };
        }
        if self.bytes_since_index > interval {
            let relative_offset = relative(self.base_offset, batch.last_offset);
            self.offset_index.push(OffsetEntry { relative_offset, position });
            self.time_index.maybe_push(time_entry(self.base_offset, *largest));
            self.bytes_since_index = 0;
        }
        self.bytes_since_index = self.bytes_since_index.saturating_add(batch.size);
    }
}

impl From<&BatchHeader> for BatchMeta {
    fn from(header: &BatchHeader) -> Self {
        meta_of(header)
    }
}

fn meta_of(header: &BatchHeader) -> BatchMeta {
    BatchMeta {
        size: u32::try_from(header.size_in_bytes()).unwrap_or(u32::MAX),
        base_offset: header.base_offset,
        last_offset: header.last_offset(),
        max_timestamp: header.max_timestamp,
    }
}
