//! `ottla.log-end-offsets`: the log end offset of each log in a directory, as of its last append.
//!
//! A log that was cut between two batches after a crash looks complete, unless the cut reaches one
//! of its checkpoints, which lag by seconds. This file does not lag: every append updates it, where
//! possible through a mapping. It is never synced, and is therefore evidence only while the page
//! cache lasts. After a power loss every log counts as incomplete anyway.
//!
//! A process fills a new file, which replaces the former one once the broker has registered and so
//! has reported the losses. Each log has a slot of eight little-endian words: a hash of the
//! partition's name, the offset, and padding that gives every log a cache line of its own. The
//! padding of the first slot has the incarnation id, because an earlier release leaves the file as
//! it is.

use std::hash::Hasher;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_wire::base::{HashMap, Offset, TopicPartition};
use siphasher::sip::SipHasher13;
use uuid::Uuid;

use super::{Disk, DiskFile, MappedWords, OpenMode};

const FILE: &str = "ottla.log-end-offsets";
/// The name of this process's file until it replaces the former one.
const NEW_FILE: &str = "ottla.log-end-offsets.tmp";
const SLOT_WORDS: usize = 8;
const SLOT_BYTES: usize = SLOT_WORDS * size_of::<u64>();
/// The position of the incarnation id in the file.
const INCARNATION_BYTES: Range<usize> = 16..32;
/// The file grows by this many slots at a time.
const CHUNK_SLOTS: usize = 256;
/// The size limit, in bytes, for reading the file: a million logs.
const MAX_FILE: usize = SLOT_BYTES << 20;

/// The place where one log records its end. The offset must never exceed the end that a recovery
/// would find, so it is raised after a write and lowered before a truncation.
#[derive(Clone, Debug)]
pub(super) struct EndSlot {
    chunk: Arc<dyn MappedWords>,
    first_word: usize,
}

impl EndSlot {
    pub(super) fn set(&self, end: Offset) {
        self.chunk.store(self.first_word + 1, end.0.cast_unsigned());
    }
}

/// The file of one log directory.
#[derive(Debug)]
pub(super) struct LogEnds {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The ends that the last registered process left, by key, until their logs are opened.
    former: HashMap<u64, Offset>,
    used: HashMap<u64, EndSlot>,
    free: Vec<EndSlot>,
    /// This process's incarnation id, once its file has replaced the former one.
    published_as: Option<Uuid>,
}

fn key_of(partition: &TopicPartition) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(partition.dir_name().as_bytes());
    hasher.finish()
}

impl LogEnds {
    /// Begins a new file in `dir`, and reads the former one if the process `crashed` wrote it.
    pub(super) fn open(disk: Arc<dyn Disk>, dir: &Path, crashed: Option<Uuid>) -> Self {
        // A file that is missing or cannot be read shows no loss.
        let content = crashed.and_then(|id| {
            let content = disk.read_small(&dir.join(FILE), MAX_FILE).ok()??;
            (content.get(INCARNATION_BYTES)? == id.as_bytes()).then_some(content)
        });
        let content = content.unwrap_or_default();
        let entries = content.as_chunks::<SLOT_BYTES>().0.iter().filter_map(|slot| {
            let (key, rest) = slot.split_first_chunk()?;
            Some((u64::from_le_bytes(*key), Offset(i64::from_le_bytes(*rest.first_chunk()?))))
        });
        let former = entries.filter(|(_, end)| *end > Offset::ZERO).collect();
        // An aborted start leaves this file behind.
        drop(disk.remove_file(&dir.join(NEW_FILE)));
        let (used, free) = Default::default();
        Self { disk, dir: dir.to_owned(), former, used, free, published_as: None }
    }

    /// Takes the end that a log had in the last registered process.
    pub(super) fn take_former(&mut self, partition: &TopicPartition) -> Option<Offset> {
        self.former.remove(&key_of(partition))
    }

    /// Returns the slot of a log, and assigns one if it has none.
    pub(super) fn slot(&mut self, partition: &TopicPartition) -> io::Result<EndSlot> {
        let key = key_of(partition);
        if let Some(slot) = self.used.get(&key) {
            return Ok(slot.clone());
        }
        if self.free.is_empty() {
            self.grow()?;
        }
        let slot = self.free.pop().expect("a new chunk has free slots");
        slot.chunk.store(slot.first_word, key);
        self.used.insert(key, slot.clone());
        Ok(slot)
    }

    /// Appends a chunk to the file, all of whose slots are in use.
    fn grow(&mut self) -> io::Result<()> {
        let name = if self.published_as.is_some() { FILE } else { NEW_FILE };
        let file = self.disk.open(&self.dir.join(name), OpenMode::Create)?;
        let position = (self.used.len() * SLOT_BYTES) as u64;
        // Unlike a store to a hole in the file, a write reports a full disk as an error.
        let zeros = vec![0; CHUNK_SLOTS * SLOT_BYTES];
        file.write_at(&[IoSlice::new(&zeros)], position)?;
        // The first chunk has the incarnation id, which the zeros have overwritten.
        if let Some(id) = self.published_as.filter(|_| position == 0) {
            write_incarnation(&*file, id)?;
        }
        let chunk = file.map_words(position, zeros.len())?;
        let slot = |index| EndSlot { chunk: Arc::clone(&chunk), first_word: index * SLOT_WORDS };
        self.free.extend((0..CHUNK_SLOTS).rev().map(slot));
        Ok(())
    }

    /// Frees the slot of a log that is about to be removed, and is no longer written to.
    pub(super) fn release(&mut self, partition: &TopicPartition) {
        self.take_former(partition);
        if let Some(slot) = self.used.remove(&key_of(partition)) {
            slot.set(Offset::ZERO);
            self.free.push(slot);
        }
    }

    /// Replaces the former file with that of this process, which has registered as `id`.
    pub(super) fn publish(&mut self, id: Uuid) -> io::Result<()> {
        if self.published_as.is_none() {
            let new = self.dir.join(NEW_FILE);
            write_incarnation(&*self.disk.open(&new, OpenMode::Create)?, id)?;
            self.disk.rename(&new, &self.dir.join(FILE))?;
            self.published_as = Some(id);
        }
        Ok(())
    }
}

fn write_incarnation(file: &dyn DiskFile, id: Uuid) -> io::Result<()> {
    file.write_at(&[IoSlice::new(id.as_bytes())], INCARNATION_BYTES.start as u64)
}
