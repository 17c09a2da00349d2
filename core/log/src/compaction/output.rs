//! Collects the retained batches of a group of segments in new segments.

use ottla_wire::base::Offset;
use ottla_wire::record::BatchHeader;

use crate::partition::AbortedTxn;
use crate::storage::{
    BatchMeta, CleanedSegment, Replacement, SegmentInfo, SegmentSnapshot, SegmentWriter,
    StorageError,
};

/// The new segments of one group. Dropping it removes their files.
pub(super) struct Output {
    snapshot: SegmentSnapshot,
    finished: Vec<CleanedSegment>,
    writer: SegmentWriter,
    /// The size at which a new segment is begun.
    max_bytes: usize,
    /// The batches that are not written yet.
    bytes: Vec<u8>,
    batches: Vec<BatchMeta>,
    /// The transaction index entries of the markers among them; `None` if there is no marker.
    aborted: Option<Vec<u8>>,
}

impl Output {
    pub(super) fn create(
        snapshot: &SegmentSnapshot,
        base_offset: Offset,
        group_bytes: usize,
    ) -> Result<Self, StorageError> {
        Ok(Self {
            snapshot: snapshot.clone(),
            finished: Vec::new(),
            writer: SegmentWriter::create(snapshot, base_offset)?,
            max_bytes: group_bytes.max(snapshot.config().segment_bytes as usize),
            bytes: Vec::new(),
            batches: Vec::new(),
            aborted: None,
        })
    }

    /// Adds a batch, with the aborted transaction that it is the marker of.
    pub(super) fn push(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        ends: Option<AbortedTxn>,
    ) -> Result<(), StorageError> {
        // Recompression and delete horizons can make the output larger than the input
        // (KAFKA-20036).
        let size = self.writer.size() as usize + self.bytes.len();
        let fits = size + batch.len() <= self.max_bytes
            && self.writer.can_hold(self.bytes.len() + batch.len(), header.last_offset());
        if !fits && size > 0 {
            self.flush()?;
            let next = SegmentWriter::create(&self.snapshot, self.writer.end_offset())?;
            self.finished.push(std::mem::replace(&mut self.writer, next).finish()?);
        }
        self.bytes.extend_from_slice(batch);
        self.batches.push(BatchMeta {
            size: u32::try_from(batch.len()).unwrap_or(u32::MAX),
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            max_timestamp: header.max_timestamp,
        });
        if header.is_control() {
            self.aborted.get_or_insert_default().extend(ends.iter().flat_map(AbortedTxn::encode));
        }
        Ok(())
    }

    /// Writes the batches that were added since the last call.
    pub(super) fn flush(&mut self) -> Result<(), StorageError> {
        if !self.batches.is_empty() {
            self.writer.append(&self.bytes, &self.batches)?;
            self.bytes.clear();
            self.batches.clear();
        }
        self.aborted.take().map_or(Ok(()), |entries| self.writer.append_aborted(&entries))
    }

    /// Syncs the new segments and returns them as the replacement of `group`.
    pub(super) fn finish(mut self, group: &[SegmentInfo]) -> Result<Replacement, StorageError> {
        self.flush()?;
        self.finished.push(self.writer.finish()?);
        self.snapshot.replacement(group, self.finished)
    }
}
