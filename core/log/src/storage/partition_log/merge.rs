//! Merges [pending batches](PendingBatches) into the log of a replica that is about to lead.
//!
//! An empty batch takes the offsets that no replica has, but for those of [`LostMarkers`].

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use ottla_metadata::{EpochRange, Lineage, PendingMerge, is_internal_topic};
use ottla_wire::base::{LeaderEpoch, Offset, Tick, TopicPartition};
use ottla_wire::record::{
    Batch, BatchBuilder, BatchHeader, BatchIter, Compression, Marker, write_empty_batch,
};

use super::lost_markers::{LostMarkers, Markers, OVERFLOWED};
use super::{PartitionLog, StorageError, TransactionInDoubt};
use crate::partition::{ProducerBatch, SequenceVerdict};
use crate::storage::{
    BatchVisitor, Disk, LogDir, PendingBatches, Truncation, TruncationReason, saved_aborts,
};

/// The batches of a lineage, in order.
#[derive(Clone)]
struct Reader {
    disk: Arc<dyn Disk>,
    pending: Arc<PendingBatches>,
    lineage: Lineage,
    next: Offset,
    /// The batches end at the first gap that does not start below this offset.
    gaps_below: Offset,
    may_lack_aborts: bool,
}

impl Reader {
    /// Returns the next adjacent batches, with the header of the first.
    fn read(&mut self, dir: &LogDir) -> Result<Option<(BatchHeader, Vec<u8>)>, StorageError> {
        for range in self.lineage.ranges() {
            let wanted = EpochRange { start: range.start.max(self.next), ..*range };
            let Some(slice) = self.pending.find(&*self.disk, wanted)? else { continue };
            let bytes =
                slice.read_to_vec().map_err(|it| StorageError::io("read", dir.path(), it))?;
            let mut headers = BatchIter::new(&bytes).map_while(Result::ok).map(|it| it.header);
            let Some(first) = headers.next() else { continue };
            if (self.gaps_below..first.base_offset).contains(&self.next) {
                break;
            }
            self.next = headers.last().unwrap_or(first).next_offset();
            return Ok(Some((first, bytes)));
        }
        Ok(None)
    }
}

impl PartitionLog {
    /// The batches behind a lost page, if there are any.
    #[must_use]
    pub fn pending(&self) -> Option<&Arc<PendingBatches>> {
        self.pending.as_ref()
    }

    /// Adds pending batches of another replica, which keeps them until the merge has ended.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn add_pending(
        &mut self,
        records: &[u8],
        may_lack_aborts: bool,
    ) -> Result<(), StorageError> {
        let Ok(first) = BatchHeader::parse(records) else { return Ok(()) };
        let path = self.log.write_pending(first.base_offset, records, may_lack_aborts)?;
        let pending = Arc::make_mut(self.pending.get_or_insert_default());
        pending.add(&**self.log.disk(), &path, first.base_offset)
    }

    /// Gives the pending batches up if a leader's log has replaced them, or `has_caught_up` with
    /// that log. Until then the log is kept durable, because it shows which of them are stale.
    /// Blocks on fsync, if there are pending batches.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn settle_pending(&mut self, has_caught_up: bool) -> Result<(), StorageError> {
        if self.pending.is_none() {
            return Ok(());
        }
        self.log.sync_records()?;
        if has_caught_up || self.extent(Offset::ZERO).pending.is_empty() {
            self.retire_pending()?;
        }
        self.make_room_for_pending()
    }

    /// If the pending batches do not fit on the disk twice, deletes the files whose batches are in
    /// the log already. Blocks on fsync.
    fn make_room_for_pending(&mut self) -> Result<(), StorageError> {
        let Some(pending) = &self.pending else { return Ok(()) };
        if pending.may_lack_aborts() || self.log.health().has_room_for(pending.bytes()) {
            return Ok(());
        }
        let disk = Arc::clone(self.log.disk());
        for file in pending.files_below(self.log.log_end_offset()) {
            if file.all(&*disk, |records| self.has_batches(records).is_some())
                && let Some(pending) = &mut self.pending
            {
                self.log.sync_records()?;
                Arc::make_mut(pending).delete(&*disk, &file)?;
            }
        }
        Ok(())
    }

    /// Deletes the pending files if the durable log has all their batches, and otherwise keeps them
    /// as `.log.aside` files.
    fn retire_pending(&mut self) -> Result<(), StorageError> {
        let Some(pending) = self.pending.clone() else { return Ok(()) };
        let disk = Arc::clone(self.log.disk());
        let is_redundant = pending.all(&*disk, |records| self.has_batches(records).is_some());
        self.log.retire_pending(&pending, !is_redundant)?;
        self.pending = None;
        Ok(())
    }

    /// Returns `None` unless the log has these adjacent batches, in any leader epoch, or has
    /// deleted them.
    fn has_batches(&mut self, records: &[u8]) -> Option<()> {
        let (start, end) = (self.log.log_start_offset(), self.log.log_end_offset());
        let checksum = |it: Batch<'_>| (it.header.base_offset, it.header.crc);
        let wanted = BatchIter::new(records).map_while(Result::ok);
        let mut wanted =
            wanted.filter(|it| start < it.header.next_offset()).map(checksum).peekable();
        while let Some(&(from, _)) = wanted.peek() {
            let max_bytes = u32::try_from(records.len()).ok()?;
            let own = self.read(from.max(start), max_bytes, end).ok()?.read_to_vec().ok()?;
            let own = BatchIter::new(&own).map_while(Result::ok).map(checksum);
            own.take_while(|own| wanted.next_if_eq(own).is_some()).last()?;
        }
        Some(())
    }

    /// The transactions whose markers the merge cannot restore by itself. Blocks on reading the
    /// pending batches and, if there are such transactions, the end of the log.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn merge_in_doubt(
        &mut self,
        dir: &LogDir,
        merge: &PendingMerge,
    ) -> Result<Vec<TransactionInDoubt>, StorageError> {
        let Some(mut reader) = self.reader(merge) else { return Ok(Vec::new()) };
        // With every offset committed, the review finds no batch to drop.
        let lost = self.review(dir, reader.clone(), Offset(i64::MAX))?;
        let doubts = lost.map(LostMarkers::into_doubts).unwrap_or_default();
        if doubts.is_empty() {
            return Ok(Vec::new());
        }
        let path = self.log.dir();
        let indexes = saved_aborts::read(&*reader.disk, path);
        let indexes = indexes.map_err(|error| StorageError::io("read", path, error))?;
        let mut evidence = self.gather_evidence(doubts, indexes)?;
        while let Some((_, records)) = reader.read(dir)? {
            for batch in BatchIter::new(&records).map_while(Result::ok) {
                evidence.visit(&batch.header);
                if let Some(marker) = Marker::parse(&batch) {
                    evidence.marker(&batch.header, marker);
                }
            }
        }
        Ok(evidence.finish())
    }

    /// Appends the pending batches of the merge's lineage, of which this log must be a prefix.
    /// `committed` has the last offsets of the [transactions in doubt](Self::merge_in_doubt) that
    /// were committed. Blocks on reading the batches and on fsync. May be repeated after a failure.
    ///
    /// If a replica that takes no part may have the lost offsets, all batches from the first gap on
    /// get the merge's leader epoch, so that it truncates its log there when it returns.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn merge_pending(
        &mut self,
        dir: &LogDir,
        now: Tick,
        merge: &PendingMerge,
        committed: &BTreeSet<Offset>,
        cause: Truncation,
    ) -> Result<(), StorageError> {
        let Some(mut reader) = self.reader(merge) else { return Ok(()) };
        let (start, reached) = (self.log.log_start_offset(), self.log.log_end_offset());
        let lost_tail = self.log.lost_tail_start();
        self.truncate_in(dir, now, lost_tail.unwrap_or(reached), TruncationReason::LostTail)?;
        let markers = loop {
            reader.next = self.log.log_end_offset();
            match self.review(dir, reader.clone(), cause.high_watermark)? {
                Ok(lost) => break lost.finish(committed),
                Err(offset) => {
                    reader.lineage.discard_from(offset);
                    self.truncate_in(dir, now, offset, cause)?;
                }
            }
        };
        let (from, new_epoch) = (reader.next, merge.is_unclean.then_some(merge.leader_epoch));
        let mut lost = self.append_merged(dir, now, &mut reader, new_epoch, &markers)?;
        let end = lost_tail.map(|_| reached).max(markers.keys().last().map(|last| last.plus(1)));
        if let Some((end, epoch)) = end.zip(new_epoch.or(self.last_epoch())) {
            lost += self.skip_to(now, end, epoch, &markers)?;
        }
        self.advance_log_start(start.min(self.log.log_end_offset()))?;
        self.log.sync_records()?;
        let restored = self.log.log_end_offset().0 - from.0 - lost;
        assert!(restored >= 0, "a merge has shortened the log");
        assert!(self.log.lost_tail_start().is_none(), "a merged log ends in a gap");
        self.retire_pending()?;
        log_merge(self.log.partition(), restored, lost, &markers);
        Ok(())
    }

    /// The reader of the batches that `merge` appends; `None` if there are no pending batches.
    fn reader(&self, merge: &PendingMerge) -> Option<Reader> {
        let (pending, reached) = (self.pending.clone()?, self.log.log_end_offset());
        // What follows an uncommitted gap is uncommitted too, and its producers retry it in order.
        let may_lack_committed = merge.may_lack_committed && !self.log.fsyncs_every_write();
        Some(Reader {
            disk: Arc::clone(self.log.disk()),
            lineage: merge.lineage.clone(),
            next: self.log.lost_tail_start().unwrap_or(reached),
            gaps_below: if may_lack_committed { Offset(i64::MAX) } else { reached },
            may_lack_aborts: merge.may_lack_aborts || pending.may_lack_aborts(),
            pending,
        })
    }

    /// Appends the batches of `reader` with `markers`, and returns the number of lost offsets.
    fn append_merged(
        &mut self,
        dir: &LogDir,
        now: Tick,
        reader: &mut Reader,
        new_epoch: Option<LeaderEpoch>,
        markers: &Markers,
    ) -> Result<i64, StorageError> {
        let mut lost = 0;
        while let Some((first, mut records)) = reader.read(dir)? {
            if !reader.may_lack_aborts {
                self.make_room_for_pending()?;
            }
            if let Some(base) = self.begins_inside(&records) {
                let cause = TruncationReason::StartsInsideBatch;
                self.truncate_fully_and_start_at(dir, now, base, cause)?;
            }
            // A gap has the epoch of what follows, so that a follower truncates a stale tail.
            let epoch = new_epoch.unwrap_or(first.partition_leader_epoch);
            lost += self.skip_to(now, first.base_offset, epoch, markers)?;
            let mut batches = BatchIter::new(&records).map_while(Result::ok);
            let replaced = batches.find(|it| markers.contains_key(&it.header.base_offset));
            let replaced = replaced.map(|it| (it.position, it.header.next_offset()));
            if let Some((position, next)) = replaced {
                records.truncate(position);
                reader.next = next;
            }
            if new_epoch.is_some() && self.last_epoch() == new_epoch {
                records = in_epoch(&records, epoch);
            }
            if let Some(damage) = self.append_as_follower(now, &records)?.corruption {
                let error = io::Error::new(io::ErrorKind::InvalidData, damage);
                return Err(StorageError::io("merge a pending file in", dir.path(), error));
            }
            assert!(
                replaced.is_some() || self.log.log_end_offset() >= reader.next,
                "a merge would skip offsets whose batches it has"
            );
            self.skip_to(now, reader.next, epoch, markers)?;
        }
        Ok(lost)
    }

    /// Fills a lost tail with an empty batch, so that consumers reach the log end offset, which
    /// stays the same. Blocks on fsync.
    ///
    /// # Errors
    /// Fails on a log directory error, which takes the directory offline if the log has changed.
    pub fn fill_lost_tail(
        &mut self,
        dir: &LogDir,
        now: Tick,
        epoch: LeaderEpoch,
    ) -> Result<(), StorageError> {
        let Some(start) = self.log.lost_tail_start() else { return Ok(()) };
        let (log_start, end) = (self.log.log_start_offset(), self.log.log_end_offset());
        // A new epoch would tell the consumers beyond `start` that the log was truncated.
        let epoch = self.epochs.epoch_for_offset(start).unwrap_or(epoch);
        self.check_free_space()?;
        let truncated = self.truncate_in(dir, now, start, TruncationReason::LostTail);
        let filled = truncated.and_then(|_| self.skip_to(now, end, epoch, &Markers::new()));
        filled
            .and_then(|_| self.advance_log_start(log_start))
            .map_err(|it| self.log.health().fail(it))?;
        self.log.sync_records()
    }

    /// The ends of the gaps that an interrupted merge has filled with abort markers, if those did
    /// not all fit.
    fn full_gaps(&mut self, reader: &Reader) -> Result<Vec<Offset>, StorageError> {
        let (start, mut found) = (self.log.log_start_offset(), Vec::new());
        for end in reader.pending.gap_ends().filter(|end| start < *end && *end <= reader.next) {
            let bytes = self.read(end.plus(-1), 1, end)?.read_to_vec();
            let bytes = bytes.map_err(|error| StorageError::io("read", self.log.dir(), error))?;
            let marker = BatchIter::new(&bytes).next().and_then(|it| Marker::parse(&it.ok()?));
            if marker.is_some_and(|it| it.coordinator_epoch == OVERFLOWED) {
                found.push(end);
            }
        }
        Ok(found)
    }

    /// Finds the markers that are lost. The inner error is the offset of a batch that a later
    /// leader has written again, so that it and the rest of its epoch were not committed.
    fn review(
        &mut self,
        dir: &LogDir,
        mut reader: Reader,
        committed: Offset,
    ) -> Result<Result<LostMarkers, Offset>, StorageError> {
        let mut review = LostMarkers::new(self.producers.clone(), reader.may_lack_aborts);
        let filled = reader.pending.gap_ends().filter(|end| *end <= reader.next);
        review.filled_end = filled.max().unwrap_or_default();
        if reader.may_lack_aborts {
            self.full_gaps(&reader)?.into_iter().for_each(|end| review.on_full_gap(end));
        }
        let mut end = reader.next;
        // A coordinator gives all its batches the same sequence.
        let has_sequences = !is_internal_topic(&self.log.partition().topic);
        while let Some((first, records)) = reader.read(dir)? {
            review.on_gap(std::mem::replace(&mut end, reader.next)..first.base_offset);
            let is_stale = |offset: Offset| {
                let mut older = reader
                    .lineage
                    .ranges()
                    .iter()
                    .filter(|it| it.epoch < first.partition_leader_epoch);
                has_sequences
                    && committed <= offset
                    && older.any(|it| (it.start..it.end).contains(&offset))
            };
            for stored in BatchIter::new(&records).map_while(Result::ok) {
                let batch = ProducerBatch::from(&stored.header);
                let marker = Marker::parse(&stored);
                review.before(&batch, marker.as_ref());
                if let Some(marker) = marker {
                    review.on_marker(&batch, &marker);
                } else if let Ok(SequenceVerdict::Duplicate(seen)) =
                    review.producers.check(&[batch])
                    && is_stale(seen.first_offset())
                {
                    return Ok(Err(seen.first_offset()));
                } else {
                    review.producers.apply(&batch);
                }
            }
        }
        review.on_end(end);
        Ok(Ok(review))
    }

    /// Fills the offsets up to `end` with empty batches of the latest leader epoch.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn pad_to(&mut self, now: Tick, end: Offset) -> Result<(), StorageError> {
        let epoch = self.epochs.latest_epoch().unwrap_or(LeaderEpoch(0));
        self.skip_to(now, end, epoch, &Markers::new()).map(drop)
    }

    /// Fills the offsets up to `end` with `markers` and empty batches, and returns their number.
    fn skip_to(
        &mut self,
        now: Tick,
        end: Offset,
        partition_leader_epoch: LeaderEpoch,
        markers: &Markers,
    ) -> Result<i64, StorageError> {
        let start = self.log.log_end_offset();
        let (mut batches, mut base_offset) = (Vec::new(), start);
        while base_offset < end {
            let (batch, count) = match markers.get(&base_offset) {
                Some(marker) => (marker.to_batch(now.wall_ms), 1),
                None => {
                    let empty = BatchBuilder::new().into_bytes(Compression::None);
                    (empty, i32::try_from(end.0 - base_offset.0).unwrap_or(i32::MAX))
                }
            };
            let header = BatchHeader::parse(&batch).expect("the batch was just built");
            let last_offset_delta = count - 1;
            let header =
                BatchHeader { base_offset, partition_leader_epoch, last_offset_delta, ..header };
            match batch.get(BatchHeader::SIZE..).filter(|records| !records.is_empty()) {
                // The checksum covers neither the base offset nor the leader epoch.
                Some(records) => batches.extend([&header.encode(), records].concat()),
                None => _ = write_empty_batch(&header, &mut batches),
            }
            base_offset = header.next_offset();
        }
        self.append_as_follower(now, &batches)?;
        Ok(base_offset.0 - start.0)
    }
}

fn log_merge(partition: &TopicPartition, restored: i64, lost: i64, markers: &Markers) {
    for (offset, marker) in markers.iter().filter(|(_, marker)| !marker.commit) {
        tracing::warn!(
            %partition, %offset, producer_id = marker.producer_id.0,
            "aborted a transaction whose marker may have been lost under Kafka or version 0.1.0; \
             read_uncommitted consumers still get its records"
        );
    }
    match lost {
        0 => tracing::info!(%partition, restored, "merged the replicas' logs after a power loss"),
        _ => tracing::warn!(
            %partition, restored, lost,
            "merged the replicas' logs after a power loss; consumers skip the lost offsets"
        ),
    }
}

/// Copies `records` with another leader epoch, which their checksums do not cover.
fn in_epoch(records: &[u8], partition_leader_epoch: LeaderEpoch) -> Vec<u8> {
    let mut copy = Vec::with_capacity(records.len());
    for batch in BatchIter::new(records).map_while(Result::ok) {
        copy.extend(BatchHeader { partition_leader_epoch, ..batch.header }.encode());
        copy.extend(batch.payload());
    }
    copy
}

#[cfg(test)]
#[path = "merge_tests.rs"]
mod tests;
