//! The state of one named step in one task: an ordered map of bytes.
//!
//! ```text
//! put ─► entries ─► commit ─► checkpoint ─► Backend (on disk, optional)
//!          │  └─ changes ─► changelog
//!          └─ undo: of one record (a closure failed), or rollback: of the transaction
//! ```
//!
//! `entries` is write buffer and read cache at once, and holds all state if there is no backend.
//! Only committed values reach the backend. The changelog is its write-ahead log, so checkpoints
//! can be rare. Point access takes one hash lookup; keys are ordered only once a scan needs them.

pub(crate) mod keys;
mod queue;
#[cfg(test)]
mod tests;
pub(crate) mod versions;

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::ops::Bound;

pub use byteview::ByteView;
use foldhash::fast::FixedState;
use indexmap::IndexMap;
use ottla_wire::base::SeededState;
pub(crate) use queue::Queue;

use crate::fault::{Fault, Flow};

/// The longest key in bytes. The backend's limit is 65,535, and indexes add to a key.
const MAX_KEY_BYTES: usize = 65_000;

/// The bytes per key of the ordered index, whose nodes may be half empty.
const ORDERED_ENTRY_BYTES: usize = 64;

/// A key and its value.
pub type Pair = (ByteView, ByteView);

/// A key and its new value; `None` is a deletion.
pub type Write = (ByteView, Option<ByteView>);

/// The checkpointed state of a store. Errors are descriptions of damage.
pub trait Backend {
    /// Returns the value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<ByteView>, String>;

    /// Iterates in key order from `from` up to, but without, `to`.
    fn range(&self, from: &[u8], to: &[u8]) -> Box<dyn Iterator<Item = Result<Pair, String>>>;
}

/// Which state a read sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum View {
    Current,
    Committed,
}

/// A number that a step changes too often to keep it in an entry. All registers start at -1 and
/// are committed together, under one key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Register(pub(crate) usize);

impl Register {
    /// The step's watermark. It never falls.
    pub(crate) const TIME: Self = Self(0);
    /// Counts records, to keep those with equal keys and timestamps apart and in order.
    pub(crate) const SEQUENCE: Self = Self(1);
}

type Registers = [i64; 7];

struct Entry {
    /// `None` if the key is known to be absent.
    value: Option<ByteView>,
    /// The index in `dirty`, or `CLEAN`.
    dirty: u32,
    /// Whether the committed value is newer than the backend's.
    needs_checkpoint: bool,
    /// Whether the backend may have a value. If not, a deletion needs no tombstone.
    may_be_stored: bool,
}

const CLEAN: u32 = u32::MAX;

enum Undo {
    Value(usize, Option<ByteView>),
    Register(Register, i64),
    Cursor(usize),
}

/// The state of one named step in one task.
pub struct Store {
    entries: IndexMap<ByteView, Entry, FixedState>,
    /// The slots of the first `ordered.len()` entries, by key.
    ordered: BTreeMap<ByteView, usize>,
    /// The slots written since the commit, with their committed values.
    dirty: Vec<(usize, Option<ByteView>)>,
    undo: Vec<Undo>,
    registers: Registers,
    committed_registers: Registers,
    /// For each queue, the key at which its last scan stopped. It may be forgotten at any time.
    cursors: [Option<ByteView>; 3],
    backend: Option<Box<dyn Backend>>,
    max_record_bytes: usize,
    heap_bytes: usize,
    dirty_bytes: usize,
    /// The entries without a value.
    absent: usize,
    /// The deletions since `remove_absent` that the backend need not learn of, or has.
    deleted: usize,
}

/// The memory that a key or value takes besides its inline part, with the allocator's overhead.
#[inline]
fn heap_size(bytes: Option<&ByteView>) -> usize {
    bytes.map(ByteView::len).filter(|length| *length > 20).map_or(0, |it| it + it / 8 + 24)
}

impl Store {
    /// Opens a store whose changelog takes records of up to `max_record_bytes`.
    pub fn open(backend: Option<Box<dyn Backend>>, max_record_bytes: usize) -> Flow<Self> {
        let mut store = Self::in_memory(max_record_bytes);
        store.backend = backend;
        let registers = store.get_committed(&[keys::REGISTERS])?;
        store.load_registers(registers.as_deref().unwrap_or_default());
        Ok(store)
    }

    pub(crate) fn in_memory(max_record_bytes: usize) -> Self {
        let hasher = FixedState::with_seed(SeededState::default().hash_one(0_u8));
        Self {
            entries: IndexMap::with_hasher(hasher),
            ordered: BTreeMap::new(),
            dirty: Vec::new(),
            undo: Vec::new(),
            registers: [-1; _],
            committed_registers: [-1; _],
            cursors: Default::default(),
            backend: None,
            max_record_bytes,
            heap_bytes: 0,
            dirty_bytes: 0,
            absent: 0,
            deleted: 0,
        }
    }

    fn load_registers(&mut self, bytes: &[u8]) {
        for (register, bytes) in self.registers.iter_mut().zip(bytes.as_chunks().0) {
            *register = i64::from_be_bytes(*bytes);
        }
        self.committed_registers = self.registers;
    }

    #[inline]
    pub(crate) fn register(&self, register: Register) -> i64 {
        self.registers[register.0]
    }

    #[inline]
    pub(crate) fn set_register(&mut self, register: Register, value: i64) {
        let old = std::mem::replace(&mut self.registers[register.0], value);
        if old != value {
            self.undo.push(Undo::Register(register, old));
        }
    }

    pub(crate) fn next_sequence(&mut self) -> i64 {
        let next = self.register(Register::SEQUENCE) + 1;
        self.set_register(Register::SEQUENCE, next);
        next
    }

    /// Finds or loads the entry of a key. The slot is valid until the next commit or rollback.
    #[inline]
    pub(crate) fn slot(&mut self, key: &[u8]) -> Flow<usize> {
        if let Some(slot) = self.entries.get_index_of(key) {
            return Ok(slot);
        }
        let value = self.load(key)?;
        Ok(self.insert(key, value))
    }

    fn load(&self, key: &[u8]) -> Flow<Option<ByteView>> {
        check_key(key)?;
        self.backend.as_ref().map_or(Ok(None), |it| it.get(key).map_err(Fault::damaged))
    }

    fn insert(&mut self, key: &[u8], value: Option<ByteView>) -> usize {
        let key = ByteView::new(key);
        self.heap_bytes += heap_size(Some(&key)) + heap_size(value.as_ref());
        self.absent += usize::from(value.is_none());
        let may_be_stored = value.is_some();
        let entry = Entry { value, dirty: CLEAN, needs_checkpoint: false, may_be_stored };
        self.entries.insert_full(key, entry).0
    }

    #[inline]
    pub(crate) fn value(&self, slot: usize) -> Option<&ByteView> {
        self.entries[slot].value.as_ref()
    }

    #[inline]
    pub(crate) fn get(&mut self, key: &[u8]) -> Flow<Option<&ByteView>> {
        if self.backend.is_none() {
            return Ok(self.entries.get(key).and_then(|entry| entry.value.as_ref()));
        }
        let slot = self.slot(key)?;
        Ok(self.value(slot))
    }

    pub(crate) fn get_committed(&self, key: &[u8]) -> Flow<Option<ByteView>> {
        match self.entries.get(key) {
            Some(entry) => Ok(self.visible(entry, View::Committed).cloned()),
            None => self.load(key),
        }
    }

    fn visible<'a>(&'a self, entry: &'a Entry, view: View) -> Option<&'a ByteView> {
        let committed = self.dirty.get(entry.dirty as usize).filter(|_| view == View::Committed);
        committed.map_or(&entry.value, |(_, value)| value).as_ref()
    }

    /// Writes or deletes the value in a slot.
    #[inline]
    pub(crate) fn set(&mut self, slot: usize, value: Option<&[u8]>) -> Flow {
        let (key, entry) = self.entries.get_index_mut(slot).expect("the slot is from this store");
        let length = value.map_or(0, <[u8]>::len);
        if key.len() + length > self.max_record_bytes {
            return Err(Fault::too_large("its state", key.len() + length, self.max_record_bytes));
        }
        let old_length = entry.value.as_ref().map_or(0, ByteView::len);
        if entry.dirty == CLEAN {
            entry.dirty = u32::try_from(self.dirty.len()).expect("commits bound the dirty entries");
            self.dirty.push((slot, entry.value.clone()));
            self.dirty_bytes += size_of::<Write>() + key.len() + old_length;
        }
        self.dirty_bytes += length.saturating_sub(old_length);
        let old = self.replace(slot, value.map(ByteView::new));
        self.undo.push(Undo::Value(slot, old));
        Ok(())
    }

    #[inline]
    fn replace(&mut self, slot: usize, value: Option<ByteView>) -> Option<ByteView> {
        self.heap_bytes += heap_size(value.as_ref());
        self.absent += usize::from(value.is_none());
        let old = std::mem::replace(&mut self.entries[slot].value, value);
        self.heap_bytes -= heap_size(old.as_ref());
        self.absent -= usize::from(old.is_none());
        old
    }

    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) -> Flow {
        let slot = self.slot(key)?;
        self.set(slot, Some(value))
    }

    pub(crate) fn delete(&mut self, key: &[u8]) -> Flow {
        let slot = self.slot(key)?;
        if self.value(slot).is_some() { self.set(slot, None) } else { Ok(()) }
    }

    /// Returns up to `limit` entries in key order, from `from` up to, but without, `to`.
    pub(crate) fn scan(
        &mut self,
        view: View,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Flow<Vec<Pair>> {
        self.scan_while(view, from, to, limit, |_| true)
    }

    /// Like `scan`, but ends with the first key that `goes_on` refuses.
    fn scan_while(
        &mut self,
        view: View,
        from: &[u8],
        to: &[u8],
        limit: usize,
        goes_on: impl Fn(&[u8]) -> bool,
    ) -> Flow<Vec<Pair>> {
        check_key(from).and(check_key(to))?;
        let mut found: Vec<Pair> = Vec::new();
        if from >= to {
            return Ok(found);
        }
        let known = self.ordered.len();
        let added = self.entries[known..].keys().cloned().zip(known..);
        if known == 0 {
            // Building from sorted keys is several times faster than inserting them.
            self.ordered = added.collect();
        } else {
            self.ordered.extend(added);
        }
        let bounds = (Bound::Included(from), Bound::Excluded(to));
        let mut cached = self.ordered.range::<[u8], _>(bounds).peekable();
        let mut stored = self.backend.iter().flat_map(|it| it.range(from, to));
        let mut read = || stored.next().transpose().map_err(Fault::damaged);
        let mut next = read()?;
        while found.len() < limit && found.last().is_none_or(|(key, _)| goes_on(key)) {
            let stored_key = next.as_ref().map(|(key, _)| key);
            if let Some((key, slot)) = cached.next_if(|it| stored_key.is_none_or(|key| it.0 <= key))
            {
                if stored_key == Some(key) {
                    next = read()?;
                }
                let value = self.visible(&self.entries[*slot], view);
                found.extend(value.map(|value| (key.clone(), value.clone())));
            } else {
                let Some(pair) = next else { break };
                found.push(pair);
                next = read()?;
            }
        }
        Ok(found)
    }

    /// Accepts the writes so far: `undo` no longer reverts them.
    #[inline]
    pub(crate) fn savepoint(&mut self) {
        self.undo.clear();
    }

    /// Reverts the writes since the last savepoint.
    pub(crate) fn undo(&mut self) {
        while let Some(undo) = self.undo.pop() {
            match undo {
                Undo::Value(slot, value) => drop(self.replace(slot, value)),
                Undo::Register(register, value) => self.registers[register.0] = value,
                Undo::Cursor(reader) => self.cursors[reader] = None,
            }
        }
    }

    /// The uncommitted changes, one per key, for the changelog.
    pub(crate) fn changes(&mut self) -> Flow<impl Iterator<Item = (&[u8], Option<&[u8]>)>> {
        if self.registers != self.committed_registers {
            self.put(&[keys::REGISTERS], self.registers.map(i64::to_be_bytes).as_flattened())?;
        }
        Ok(self.dirty.iter().filter_map(|(slot, committed)| {
            let (key, entry) = self.entries.get_index(*slot)?;
            (entry.value != *committed).then_some((&**key, entry.value.as_deref()))
        }))
    }

    /// Makes the current state the committed one, once the changelog has the `changes`.
    pub(crate) fn commit(&mut self) {
        for (slot, committed) in std::mem::take(&mut self.dirty) {
            let entry = &mut self.entries[slot];
            entry.dirty = CLEAN;
            entry.needs_checkpoint |= entry.value != committed;
            if entry.value.is_none() && !entry.may_be_stored {
                entry.needs_checkpoint = false;
                self.deleted += 1;
            }
        }
        self.committed_registers = self.registers;
        self.dirty_bytes = 0;
        self.savepoint();
        self.remove_absent();
    }

    /// Returns to the committed state.
    pub(crate) fn rollback(&mut self) {
        for (slot, committed) in std::mem::take(&mut self.dirty) {
            self.replace(slot, committed);
            self.entries[slot].dirty = CLEAN;
        }
        self.registers = self.committed_registers;
        self.cursors = Default::default();
        self.commit();
    }

    /// Frees the entries without a value once they are a third of all. With a backend, lookups of
    /// missing keys do not count, because their entries save reads.
    fn remove_absent(&mut self) {
        let useless = if self.backend.is_some() { self.deleted } else { self.absent };
        if useless.min(self.absent) <= 64 + self.entries.len() / 3 {
            return;
        }
        self.entries.retain(|key, entry| {
            let is_useless = entry.value.is_none() && !entry.may_be_stored;
            self.heap_bytes -= heap_size(is_useless.then_some(key));
            self.absent -= usize::from(is_useless);
            !is_useless
        });
        self.entries.shrink_to(self.entries.len() * 4);
        self.ordered.clear();
        self.deleted = 0;
    }

    /// Applies a committed record of the changelog.
    pub(crate) fn restore(&mut self, key: &[u8], value: Option<&[u8]>) -> Flow {
        assert!(self.dirty.is_empty(), "a store is restored between transactions");
        check_key(key)?;
        if key == [keys::REGISTERS] {
            self.load_registers(value.unwrap_or_default());
        }
        let slot = self.entries.get_index_of(key).unwrap_or_else(|| self.insert(key, None));
        self.replace(slot, value.map(ByteView::new));
        let entry = &mut self.entries[slot];
        (entry.needs_checkpoint, entry.may_be_stored) = (true, self.backend.is_some());
        self.remove_absent();
        Ok(())
    }

    /// The committed writes that the backend lacks, in no order.
    #[must_use]
    pub fn checkpoint(&self) -> Vec<Write> {
        let entries = self.entries.iter().filter(|(_, entry)| entry.needs_checkpoint);
        entries.map(|(key, it)| (key.clone(), self.visible(it, View::Committed).cloned())).collect()
    }

    /// Notes that the backend has the writes of `checkpoint`. With `evict`, also frees the cache,
    /// unless it has uncommitted writes.
    pub fn on_checkpointed(&mut self, evict: bool) {
        if evict && self.dirty.is_empty() {
            self.entries = IndexMap::with_hasher(self.entries.hasher().clone());
            self.ordered.clear();
            (self.heap_bytes, self.absent, self.deleted) = (0, 0, 0);
        }
        for entry in self.entries.values_mut().filter(|entry| entry.needs_checkpoint) {
            let committed = self.dirty.get(entry.dirty as usize).map_or(&entry.value, |it| &it.1);
            (entry.needs_checkpoint, entry.may_be_stored) = (false, committed.is_some());
            self.deleted += usize::from(committed.is_none());
        }
    }

    /// An estimate of the memory in use, in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        // An entry also has its hash and a bucket of the table.
        let entry = size_of::<(ByteView, Entry)>() + 20;
        self.entries.capacity() * entry + self.ordered.len() * ORDERED_ENTRY_BYTES + self.heap_bytes
    }

    /// An estimate of the uncommitted bytes.
    pub(crate) fn uncommitted_bytes(&self) -> usize {
        self.dirty_bytes
    }
}

fn check_key(key: &[u8]) -> Flow {
    if key.len() > MAX_KEY_BYTES {
        return Err(Fault::too_large("its key", key.len(), MAX_KEY_BYTES));
    }
    Ok(())
}
