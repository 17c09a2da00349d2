//! `ottla.log-end-offsets`: the log end offset of each log in a directory, as of its last append.
//!
//! A log that was cut between two batches after a crash looks complete, unless the cut reaches one
//! of its checkpoints, which lag by seconds. This file does not lag: it is mapped into memory, so
//! an append updates it without a system call. It is never synced, and is therefore evidence only
//! while the page cache lasts. After a power loss every log counts as incomplete anyway.
//!
//! A process fills a new file, which replaces the former one once the broker has registered and so
//! has reported the losses. Each log has a slot of eight little-endian words: a hash of the
//! partition's name, the offset, and padding that gives every log a cache line of its own.

use std::hash::Hasher;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_wire::base::{HashMap, Offset, TopicPartition};
use siphasher::sip::SipHasher13;

use super::{Disk, MappedWords, OpenMode};

const FILE: &str = "ottla.log-end-offsets";
/// The name of this process's file until it replaces the former one.
const NEW_FILE: &str = "ottla.log-end-offsets.tmp";
const SLOT_WORDS: usize = 8;
const SLOT_BYTES: usize = SLOT_WORDS * size_of::<u64>();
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
    /// Whether this process's file has replaced the former one.
    is_published: bool,
}

fn key_of(partition: &TopicPartition) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(partition.dir_name().as_bytes());
    hasher.finish()
}

impl LogEnds {
    /// Begins a new file in `dir`, and reads the former one if it `is_evidence`.
    pub(super) fn open(disk: Arc<dyn Disk>, dir: &Path, is_evidence: bool) -> Self {
        // A file that is missing or cannot be read shows no loss.
        let content = is_evidence.then(|| disk.read_small(&dir.join(FILE), MAX_FILE).ok()?);
        let content = content.flatten().unwrap_or_default();
        let entries = content.chunks_exact(SLOT_BYTES).filter_map(|slot| {
            let (key, rest) = slot.split_first_chunk()?;
            Some((u64::from_le_bytes(*key), Offset(i64::from_le_bytes(*rest.first_chunk()?))))
        });
        let former = entries.filter(|(_, end)| *end > Offset::ZERO).collect();
        // An aborted start leaves this file behind.
        drop(disk.remove_file(&dir.join(NEW_FILE)));
        let (used, free) = Default::default();
        Self { disk, dir: dir.to_owned(), former, used, free, is_published: false }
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
        let name = if self.is_published { FILE } else { NEW_FILE };
        let file = self.disk.open(&self.dir.join(name), OpenMode::Create)?;
        let position = (self.used.len() * SLOT_BYTES) as u64;
        // Unlike a store to a hole in the file, a write reports a full disk as an error.
        let zeros = vec![0; CHUNK_SLOTS * SLOT_BYTES];
        file.write_at(&[IoSlice::new(&zeros)], position)?;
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

    /// Replaces the former file with this process's.
    pub(super) fn publish(&mut self) -> io::Result<()> {
        let (new, path) = (self.dir.join(NEW_FILE), self.dir.join(FILE));
        if self.is_published {
            return Ok(());
        }
        // This process has no file if the directory has no logs, or its disk is full.
        if self.disk.exists(&new)? {
            self.disk.rename(&new, &path)?;
        } else if self.disk.exists(&path)? {
            self.disk.remove_file(&path)?;
        }
        self.is_published = true;
        Ok(())
    }
}
