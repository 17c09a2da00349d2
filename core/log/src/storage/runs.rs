//! The runs of intact batches in a quarantined file, in which any page may be lost.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use ottla_metadata::EpochRange;
use ottla_wire::base::Offset;
use ottla_wire::record::BatchIter;

use super::segment::{MAX_SIZE, Part, ScanStart, SegmentScanner};
use super::{Disk, LogSlice, OpenMode};

/// The size from which a run takes no more batches. A run is read whole.
const RUN_BYTES: u32 = 1 << 20;

/// Batches of one leader epoch that are adjacent both in a file and in their offsets.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub(super) path: Arc<Path>,
    pub(super) position: u32,
    pub(super) bytes: u32,
    pub(super) range: EpochRange,
}

impl Run {
    pub(super) fn slice(&self, disk: &dyn Disk) -> io::Result<LogSlice> {
        let file = disk.open(&self.path, OpenMode::Read)?;
        let (position, segment_base_offset) = (self.position.into(), self.range.start);
        Ok(LogSlice { file, position, length: self.bytes, segment_base_offset })
    }

    pub(super) fn find(&self, disk: &dyn Disk, wanted: EpochRange) -> io::Result<Option<LogSlice>> {
        let mut slice = self.slice(disk)?;
        let bytes = slice.read_to_vec()?;
        slice.length = 0;
        for batch in BatchIter::new(&bytes) {
            let batch = batch.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            match batch.header.next_offset() {
                next if next <= wanted.start => slice.position += batch.bytes.len() as u64,
                next if next <= wanted.end => slice.length += batch.bytes.len() as u32,
                _ => break,
            }
        }
        Ok((!slice.is_empty()).then_some(slice))
    }
}

/// The bytes and the offsets of the intact batches in a quarantined file. `base` is the offset in
/// its name. Blocks while it reads the file.
///
/// # Errors
/// The file cannot be read.
pub fn intact_batches(
    disk: &dyn Disk,
    path: &Path,
    base: Offset,
) -> io::Result<Vec<(Range<u64>, Range<Offset>)>> {
    let extent = |Run { position, bytes, range, .. }| {
        (position.into()..u64::from(position + bytes), range.start..range.end)
    };
    Ok(runs_of(disk, &Arc::from(path), base)?.into_iter().map(extent).collect())
}

pub(super) fn runs_of(disk: &dyn Disk, path: &Arc<Path>, base: Offset) -> io::Result<Vec<Run>> {
    runs_from(disk, path, ScanStart::of_segment(base))
}

/// The runs of a file from the batch at `first` on.
pub(super) fn runs_from(
    disk: &dyn Disk,
    path: &Arc<Path>,
    first: ScanStart,
) -> io::Result<Vec<Run>> {
    let file = disk.open(path, OpenMode::Read)?;
    let size = file.len()?.min(MAX_SIZE.into()) as u32;
    let mut scanner = SegmentScanner::new(file, first.offset, first, size, None);
    let mut runs: Vec<Run> = Vec::new();
    while let Some(part) = scanner.next()? {
        let Part::Batch(batch) = part else { continue };
        let (header, position) = (batch.header, batch.position);
        let (epoch, start) = (header.partition_leader_epoch, header.base_offset);
        let (end, bytes) = (header.next_offset(), header.size_in_bytes() as u32);
        match runs.last_mut() {
            Some(run)
                if (run.range.epoch, run.range.end) == (epoch, start)
                    && run.position + run.bytes == position
                    && run.bytes < RUN_BYTES =>
            {
                (run.range.end, run.bytes) = (end, run.bytes + bytes);
            }
            _ => {
                let range = EpochRange { epoch, start, end };
                runs.push(Run { path: Arc::clone(path), position, bytes, range });
            }
        }
    }
    Ok(runs)
}
