//! The latest offset of each key in the dirty section, in bounded memory.
//!
//! Keys are identified by a 128-bit SipHash under a random key, so a producer cannot construct two
//! keys that the cleaner would confuse. The table is an anonymous mapping: its memory returns to
//! the operating system when the pass ends, and a failure to get it is an error and not an abort.

use std::io;
use std::ops::RangeInclusive;

use memmap2::MmapMut;
use ottla_wire::base::Offset;
use siphasher::sip128::SipHasher13;

use super::cursor::Records;
use crate::storage::Problem;

type Word = [u8; 8];
/// The two halves of a key's hash, and an [`Entry`] that is zero while the slot is free.
type Slot = [Word; 3];

/// The table grows eightfold, so that the old and the new table need little more than the new one.
const GROWTH_SHIFT: u32 = 3;
const MAX_INITIAL_SLOTS: usize = 16 * 1024;
/// Linear probing degrades sharply above this load.
const MAX_LOAD_FACTOR: f64 = 0.95;
/// The number of records whose slots are fetched from memory together.
const BLOCK: usize = 64;

/// The offset of a key's latest record and whether it is a tombstone. Ordered by offset.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry(u64);

impl Entry {
    fn of(record: &HashedRecord) -> Self {
        Self((record.offset.0.cast_unsigned() + 1) << 1 | u64::from(record.is_tombstone))
    }

    fn read(word: Word) -> Self {
        Self(u64::from_ne_bytes(word))
    }

    pub(super) fn offset(self) -> Offset {
        Offset(((self.0 >> 1) - 1).cast_signed())
    }

    pub(super) fn is_tombstone(self) -> bool {
        self.0 & 1 == 1
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct KeyHash([Word; 2]);

/// What the cleaner needs to know of a record.
#[derive(Clone, Copy, Debug)]
pub(super) struct HashedRecord {
    pub(super) offset: Offset,
    /// `None` for a record without a key.
    pub(super) key: Option<KeyHash>,
    pub(super) is_tombstone: bool,
}

/// An open-addressing table that always has a free slot.
struct Table(MmapMut);

impl Table {
    fn new(slots: usize) -> io::Result<Self> {
        let memory = MmapMut::map_anon(slots * size_of::<Slot>())?;
        // Huge pages save a TLB miss on most lookups. The table also works without them.
        crate::os::advise_huge_pages(&memory);
        Ok(Self(memory))
    }

    fn slots(&self) -> &[Slot] {
        self.0.as_chunks().0.as_chunks().0
    }

    fn words_mut(&mut self) -> &mut [Word] {
        self.0.as_chunks_mut().0
    }

    fn set(&mut self, index: usize, slot: Slot) {
        self.words_mut().as_chunks_mut().0[index] = slot;
    }

    fn home(&self, key: KeyHash) -> usize {
        ((u128::from(u64::from_ne_bytes(key.0[0])) * self.slots().len() as u128) >> 64) as usize
    }

    /// The index of the slot that holds `key` or is free for it, and the entry there.
    #[inline(always)]
    fn find(&self, key: KeyHash) -> (usize, Option<Entry>) {
        let (slots, mut index) = (self.slots(), self.home(key));
        loop {
            let [first, second, entry] = slots[index];
            if entry == [0; 8] {
                return (index, None);
            }
            if [first, second] == key.0 {
                return (index, Some(Entry::read(entry)));
            }
            index = if index + 1 == slots.len() { 0 } else { index + 1 };
        }
    }
}

/// The size limits of a [`KeyMap`].
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyMapSize {
    pub(super) bytes: usize,
    pub(super) load_factor: f64,
    /// An upper bound of the number of keys that will be offered.
    pub(super) keys: usize,
}

pub(super) struct KeyMap {
    hasher: SipHasher13,
    table: Table,
    len: usize,
    /// The table has `max_slots >> shift` slots.
    shift: u32,
    max_slots: usize,
    /// The most keys that the largest table takes; at least one, so that every pass advances.
    capacity: usize,
    /// The most keys that the configured memory would take.
    configured_capacity: usize,
}

impl KeyMap {
    pub(super) fn new(size: KeyMapSize, seed: [u64; 2]) -> io::Result<Self> {
        let allowed = (size.bytes / size_of::<Slot>()).max(2);
        let load_factor = size.load_factor.min(MAX_LOAD_FACTOR);
        let configured_capacity = ((allowed as f64 * load_factor) as usize).clamp(1, allowed - 1);
        let max_slots = allowed.min(size.keys.saturating_mul(2).max(2));
        let mut shift = 0;
        while max_slots >> shift > MAX_INITIAL_SLOTS {
            shift += GROWTH_SHIFT;
        }
        Ok(Self {
            hasher: SipHasher13::new_with_keys(seed[0], seed[1]),
            table: Table::new(max_slots >> shift)?,
            len: 0,
            shift,
            max_slots,
            capacity: configured_capacity.min(max_slots - 1),
            configured_capacity,
        })
    }

    /// The share of the configured memory that the keys take, from 0 to 1.
    pub(super) fn utilization(&self) -> f64 {
        self.len as f64 / self.configured_capacity as f64
    }

    /// Replaces the content of `block` with the next few of `records`. Returns false if there are
    /// none.
    pub(super) fn hash_block(
        &self,
        records: &mut Records<'_>,
        block: &mut Vec<HashedRecord>,
    ) -> Result<bool, Problem> {
        block.clear();
        while block.len() < BLOCK
            && let Some(record) = records.next_record()?
        {
            let hash = record.key.map(|key| self.hasher.hash(key));
            let key = hash.map(|hash| KeyHash([hash.h1.to_ne_bytes(), hash.h2.to_ne_bytes()]));
            block.push(HashedRecord {
                offset: record.offset,
                key,
                is_tombstone: record.is_tombstone && key.is_some(),
            });
        }
        // These loads do not depend on each other, so their cache misses overlap.
        let slots = self.table.slots();
        let homes = block.iter().filter_map(|it| it.key).map(|key| &slots[self.table.home(key)]);
        std::hint::black_box(homes.fold(0, |sum, slot| sum ^ slot[0][0] ^ slot[2][7]));
        Ok(!block.is_empty())
    }

    /// Makes `record` the latest of `key`. Returns false if the map has no room for another key.
    #[inline]
    pub(super) fn put(&mut self, key: KeyHash, record: &HashedRecord) -> io::Result<bool> {
        let (index, earlier) = self.table.find(key);
        if earlier.is_none() {
            if self.len == self.capacity {
                return Ok(false);
            }
            self.len += 1;
        }
        self.table.set(index, [key.0[0], key.0[1], Entry::of(record).0.to_ne_bytes()]);
        if self.shift > 0 && self.len > self.table.slots().len() / 4 * 3 {
            self.grow()?;
        }
        Ok(true)
    }

    fn grow(&mut self) -> io::Result<()> {
        let mut larger = Table::new(self.max_slots >> (self.shift - GROWTH_SHIFT))?;
        for slot in self.table.slots().iter().filter(|slot| slot[2] != [0; 8]) {
            let (index, _) = larger.find(KeyHash([slot[0], slot[1]]));
            larger.set(index, *slot);
        }
        (self.table, self.shift) = (larger, self.shift - GROWTH_SHIFT);
        Ok(())
    }

    /// The offset of the latest record of a key.
    #[inline]
    pub(super) fn latest(&self, key: KeyHash) -> Option<Offset> {
        self.table.find(key).1.map(Entry::offset)
    }

    /// Sorts the entries by offset in place, which gives up the keys.
    pub(super) fn into_survivors(mut self) -> Survivors {
        let (words, mut len) = (self.table.words_mut(), 0);
        for index in (2..words.len()).step_by(3) {
            words[len] = words[index];
            len += usize::from(words[index] != [0; 8]);
        }
        words[..len].sort_unstable_by_key(|word| u64::from_ne_bytes(*word));
        Survivors { table: self.table, next: 0, len }
    }
}

/// The mapped records that are the latest of their keys. With them, the dirty section is filtered
/// without hashing it again, and most of its batches without decompressing them again.
pub(super) struct Survivors {
    table: Table,
    next: usize,
    len: usize,
}

impl Survivors {
    /// The survivors at `offsets`, which must not start below those of the previous call.
    pub(super) fn within(
        &mut self,
        offsets: RangeInclusive<Offset>,
    ) -> impl Iterator<Item = Entry> {
        let words: &[Word] = &self.table.0.as_chunks().0[..self.len];
        let entries = |from: usize| words[from..].iter().copied().map(Entry::read);
        self.next += entries(self.next).take_while(|it| it.offset() < *offsets.start()).count();
        entries(self.next).take_while(move |entry| entry.offset() <= *offsets.end())
    }
}
