//! The flush of a few appended bytes through the log directory's journal.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use ottla_wire::base::{Offset, Tick, TopicPartition};

use super::flush::{Covered, FilePosition};
use super::{Flushed, Log};
use crate::storage::DiskFile;

/// The most bytes of one log that are journaled at once. The journal writes them twice, whereas
/// from this size on an fsync of the segment writes hardly more than the records.
const MAX_JOURNALED_BYTES: u32 = 64 << 10;

/// The bytes that a log has appended since its last flush, for
/// [`LogDir::write_journal`](crate::storage::LogDir::write_journal). Report completion with
/// [`Log::flushed`].
#[derive(Debug)]
pub struct JournalJob {
    pub(in crate::storage) partition: TopicPartition,
    pub(in crate::storage) base_offset: Offset,
    pub(in crate::storage) bytes: Range<u32>,
    file: Arc<dyn DiskFile>,
    flushed: Flushed,
}

impl JournalJob {
    /// Fills `records` from the page cache. Fails if the log has been truncated meanwhile.
    pub(in crate::storage) fn read(&self, records: &mut [u8]) -> io::Result<()> {
        if !self.flushed.stamp.is_current() {
            return Err(io::Error::other("the log has changed"));
        }
        let read = self.file.read_at(records, self.bytes.start.into())?;
        if read == records.len() { Ok(()) } else { Err(ErrorKind::UnexpectedEof.into()) }
    }

    /// Completes the job once the journal has been synced.
    pub(in crate::storage) fn complete(self) -> Flushed {
        self.flushed
    }
}

impl Log {
    /// The unflushed bytes of the active segment, if they are few and nothing else needs a sync for
    /// them to be found after a power loss.
    fn journalable_bytes(&self) -> Option<Range<u32>> {
        let FilePosition { base_offset, position } = self.flush.flushed_position?;
        let bytes = position..self.active.size();
        let is_small = (1..=MAX_JOURNALED_BYTES as usize).contains(&bytes.len());
        (self.config.fsync && base_offset == self.active.base_offset() && is_small).then_some(bytes)
    }

    /// Whether the unflushed records qualify for the journal.
    #[must_use]
    pub fn can_use_journal(&self) -> bool {
        self.journalable_bytes().is_some() && self.active.is_open()
    }

    /// Returns the job that makes all records durable through the journal, if they qualify. The
    /// segment stays unsynced, so the job may overlap a [`FlushJob`](super::FlushJob), or be
    /// dropped in favour of one.
    pub(crate) fn take_journal_job(&mut self, now: Tick) -> Option<JournalJob> {
        let bytes = self.journalable_bytes().filter(|_| self.active.is_open())?;
        let (location, _, active) = self.parts();
        let file = active.file(location).ok()?;
        self.flush.records_taken(now);
        Some(JournalJob {
            partition: self.partition.clone(),
            base_offset: self.active.base_offset(),
            bytes,
            file,
            flushed: self.outcome_of_flush(self.next_offset, Covered::Journal),
        })
    }
}
