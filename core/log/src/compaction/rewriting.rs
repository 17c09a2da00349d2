//! The second phase of a pass: filters the segments, group by group, into their replacements.

use std::ops::Range;

use ottla_wire::record::{Batch, BatchHeader, write_empty_batch};

use super::CleanError;
use super::cursor::Cursor;
use super::filter::{Filter, Place, Verdict};
use super::output::Output;
use super::pass::{Source, Step};
use super::transactions::OpenInSnapshots;
use crate::partition::AbortedTxn;
use crate::storage::{Expired, LogConfig, Problem, SegmentInfo};

/// The most segments in one replacement, whose renames delay the reads of that range.
const MAX_GROUP_SEGMENTS: usize = 128;

/// The number of segments at the front of `segments` that can be merged into one; at least 1. As in
/// Kafka, the sizes before compaction count.
pub(super) fn group_len(segments: &[SegmentInfo], config: &LogConfig) -> usize {
    /// The size of a time index entry, the larger of the two kinds.
    const INDEX_ENTRY: u64 = 12;
    let Some((first, rest)) = segments.split_first() else { return 0 };
    let bytes_per_entry = u64::from(config.index_interval_bytes).max(BatchHeader::SIZE as u64);
    let indexable = u64::from(config.segment_index_bytes) / INDEX_ENTRY * bytes_per_entry;
    let max_bytes = indexable.min(config.segment_bytes.into());
    let mut bytes = u64::from(first.size);
    let fits = |segment: &&SegmentInfo| {
        bytes += u64::from(segment.size);
        let span = segment.end_offset.0 - 1 - first.base_offset.0;
        segment.size == 0 || bytes <= max_bytes && span <= i64::from(i32::MAX)
    };
    1 + rest.iter().take(MAX_GROUP_SEGMENTS - 1).take_while(fits).count()
}

pub(super) struct Rewriting {
    filter: Filter,
    open_in_snapshots: OpenInSnapshots,
    /// The number of segments that the pass covers.
    count: usize,
    /// The last segment among them that has a batch.
    last_with_batches: Option<usize>,
    group: Range<usize>,
    /// The index of the segment at the cursor, or of the next one to open.
    current: usize,
    cursor: Option<Cursor>,
    /// `None` while the first segment of the group may turn out not to need rewriting.
    output: Option<Output>,
    /// The position up to which the current segment has been judged and found unchanged.
    unchanged: usize,
    /// The tombstones and markers that the output lacks.
    expired: Expired,
    /// A rewritten batch.
    scratch: Vec<u8>,
}

impl Rewriting {
    pub(super) fn new(filter: Filter, segments: &[SegmentInfo]) -> Self {
        Self {
            filter,
            open_in_snapshots: OpenInSnapshots::default(),
            count: segments.len(),
            last_with_batches: segments.iter().rposition(|segment| segment.size > 0),
            group: 0..0,
            current: 0,
            cursor: None,
            output: None,
            unchanged: 0,
            expired: Expired::default(),
            scratch: Vec::new(),
        }
    }

    /// Filters one chunk.
    pub(super) fn step(&mut self, source: &mut Source) -> Result<Step, CleanError> {
        let mut cursor = match self.cursor.take() {
            Some(cursor) => cursor,
            None if self.current == self.count => return Ok(Step::Done(self.filter.state())),
            None => self.open(source)?,
        };
        if !self.filter_chunk(&mut cursor, source)? {
            self.unchanged = cursor.position();
            self.create_output(source)?;
            cursor.rewind();
        }
        self.output.as_mut().map_or(Ok(()), Output::flush)?;
        if cursor.remaining() > 0 {
            self.cursor = Some(cursor);
            return Ok(Step::Continue);
        }
        source.stats.bytes_cleaned += u64::from(cursor.segment().size);
        (self.current, self.unchanged) = (self.current + 1, 0);
        if self.output.is_none() {
            // The segment stays as it is, and the next group starts behind it.
            source.stats.bytes_retained += u64::from(cursor.segment().size);
            self.group.end = self.current;
        }
        let Some(output) = self.output.take_if(|_| self.current == self.group.end) else {
            return Ok(Step::Continue);
        };
        let group = &source.snapshot.segments()[self.group.clone()];
        let mut replacement = output.finish(group)?;
        replacement.expired = std::mem::take(&mut self.expired);
        replacement.cleaned_end = self.filter.mapped_end();
        replacement.dropped_end = self.filter.dropped_end();
        Ok(Step::Replace(replacement))
    }

    fn open(&mut self, source: &mut Source) -> Result<Cursor, CleanError> {
        let cursor = source.open(self.current)?;
        if self.current == self.group.end {
            source.hold.release_below(cursor.segment().base_offset);
            let segments = &source.snapshot.segments()[self.current..self.count];
            let len = group_len(segments, source.snapshot.config());
            self.group = self.current..self.current + len;
            // A segment is copied only to merge it with at least as many bytes, so that a large one
            // is not rewritten for every small one that follows it.
            if len > 1 && cursor.remaining() <= size_of_all(&segments[1..len]) {
                self.create_output(source)?;
            }
        }
        Ok(cursor)
    }

    fn create_output(&mut self, source: &Source) -> Result<(), CleanError> {
        let group = &source.snapshot.segments()[self.group.clone()];
        let output = Output::create(&source.snapshot, group[0].base_offset, size_of_all(group))?;
        self.output = Some(output);
        Ok(())
    }

    /// Returns false, with the cursor at that batch, if a batch changes while there is no output.
    fn filter_chunk(
        &mut self,
        cursor: &mut Cursor,
        source: &mut Source,
    ) -> Result<bool, CleanError> {
        let mut chunk = cursor.read(&mut source.buffer)?;
        while let Some(batch) = cursor.peek(&chunk)? {
            let header = &batch.header;
            source.stats.bytes_read += batch.bytes.len() as u64;
            let mut aborted = source.aborted.of_batch(header, cursor.segment())?;
            let mut verdict = Verdict::Copy;
            if cursor.position() >= self.unchanged {
                if header.is_control() {
                    let open = self.open_in_snapshots.take(&source.snapshot, self.current)?;
                    self.filter.keep_markers_of(open);
                }
                let ends_segment = cursor.remaining() == batch.bytes.len();
                let is_last = ends_segment && self.last_with_batches == Some(self.current);
                let place = Place { is_aborted: aborted.is_some(), is_last };
                let judged = self.filter.judge(batch, place, chunk.unpacker());
                verdict = judged.map_err(|problem| cursor.corrupt(problem))?;
                if self.output.is_none() && !matches!(verdict, Verdict::Copy) {
                    return Ok(false);
                }
                if self.filter.expires(header, &verdict) {
                    self.expired = self.expired.union(Expired::batch(header.next_offset()));
                }
                // Readers need a transaction's index entry for as long as it has batches.
                aborted = aborted.filter(|_| self.filter.has_data(header));
                self.filter.advance(header);
            }
            let ends = aborted.filter(|it| it.last_offset == header.base_offset);
            let written = self.write(&batch, verdict, ends, cursor)? as u64;
            source.stats.bytes_written += written;
            source.stats.bytes_retained += written;
            cursor.advance(&mut chunk, &batch);
        }
        Ok(true)
    }

    /// Adds what stays of a batch to the output, if there is one, and returns its size.
    fn write(
        &mut self,
        batch: &Batch<'_>,
        verdict: Verdict<'_>,
        ends: Option<AbortedTxn>,
        cursor: &Cursor,
    ) -> Result<usize, CleanError> {
        let Some(output) = &mut self.output else { return Ok(0) };
        self.scratch.clear();
        let (header, bytes) = match verdict {
            Verdict::Drop => return Ok(0),
            Verdict::Copy => (batch.header, batch.bytes),
            Verdict::Empty => (write_empty_batch(&batch.header, &mut self.scratch), &*self.scratch),
            Verdict::Rewrite { unpacked, delete_horizon_ms } => {
                let keep = self.filter.keep();
                let header = unpacked.write_retained(keep, delete_horizon_ms, &mut self.scratch);
                (header.map_err(|_| cursor.corrupt(Problem::Records))?, &*self.scratch)
            }
        };
        output.push(&header, bytes, ends)?;
        Ok(bytes.len())
    }
}

fn size_of_all(segments: &[SegmentInfo]) -> usize {
    segments.iter().map(|segment| segment.size as usize).sum()
}
