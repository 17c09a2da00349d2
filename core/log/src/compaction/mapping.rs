//! The first phase of a pass: reads the dirty section into the key map.

use ottla_wire::base::{Bug, HashSet, Offset, ProducerId};
use ottla_wire::record::{Batch, Marker};

use super::CleanError;
use super::cursor::{Chunk, Cursor, Records};
use super::key_map::{HashedRecord, KeyMap};
use super::pass::Source;

pub(super) struct Mapping {
    pub(super) keys: KeyMap,
    first_dirty: Offset,
    /// The end of the mapped section. It moves down to the first key that the map has no room for.
    pub(super) end: Offset,
    /// One past the last record that has no key, and so no entry in the map.
    pub(super) keyless_end: Offset,
    cursor: Option<Cursor>,
    /// The offset from which the next segment is looked for.
    next: Offset,
    /// The producers whose current transaction was mapped as committed.
    committed: HashSet<ProducerId>,
    block: Vec<HashedRecord>,
}

impl Mapping {
    pub(super) fn new(keys: KeyMap, first_dirty: Offset, end: Offset) -> Self {
        Self {
            keys,
            first_dirty,
            end,
            keyless_end: Offset::ZERO,
            cursor: None,
            next: first_dirty,
            committed: HashSet::default(),
            block: Vec::new(),
        }
    }

    /// Maps one chunk. Returns false if nothing was left to map.
    pub(super) fn step(&mut self, source: &mut Source) -> Result<bool, CleanError> {
        if self.next >= self.end {
            return Ok(false);
        }
        let mut cursor = match self.cursor.take() {
            Some(cursor) => cursor,
            None => {
                let segments = source.snapshot.segments();
                let index = segments.partition_point(|it| it.end_offset <= self.next);
                source.open(index)?
            }
        };
        let mut chunk = cursor.read(&mut source.buffer)?;
        while let Some(batch) = cursor.peek(&chunk)? {
            let header = &batch.header;
            source.stats.bytes_read += batch.bytes.len() as u64;
            if header.last_offset() >= self.first_dirty {
                if header.is_control() {
                    self.end_transaction(&batch)?;
                } else if source.aborted.of_batch(header, cursor.segment())?.is_none() {
                    if header.is_transactional() && header.records_count > 0 {
                        self.committed.insert(header.producer_id);
                    }
                    self.map(batch, &cursor, &mut chunk)?;
                } else if Bug::AbortedRecordWinsKeyMap.is_planted() {
                    self.map(batch, &cursor, &mut chunk)?;
                }
            }
            if header.last_offset() >= self.end {
                return Ok(false);
            }
            cursor.advance(&mut chunk, &batch);
        }
        if cursor.remaining() > 0 {
            self.cursor = Some(cursor);
        } else {
            self.next = cursor.segment().end_offset;
        }
        Ok(true)
    }

    /// Checks a marker against what the transaction index said about the transaction's records.
    fn end_transaction(&mut self, batch: &Batch<'_>) -> Result<(), CleanError> {
        let was_mapped = self.committed.remove(&batch.header.producer_id);
        if was_mapped && Marker::parse(batch).is_some_and(|marker| !marker.commit) {
            return Err(CleanError::AbortNotIndexed(batch.header.base_offset));
        }
        Ok(())
    }

    fn map(
        &mut self,
        batch: Batch<'_>,
        cursor: &Cursor,
        chunk: &mut Chunk<'_>,
    ) -> Result<(), CleanError> {
        let corrupt = |problem| cursor.corrupt(problem);
        let unpacked = chunk.unpacker().unpack(batch).map_err(corrupt)?;
        let mut records = Records::new(&unpacked, &batch.header);
        while self.keys.hash_block(&mut records, &mut self.block).map_err(corrupt)? {
            for record in self.block.iter().filter(|record| record.offset >= self.first_dirty) {
                let Some(key) = record.key else {
                    self.keyless_end = record.offset.plus(1);
                    continue;
                };
                if !self.keys.put(key, record).map_err(CleanError::KeyMap)? {
                    self.end = record.offset;
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}
