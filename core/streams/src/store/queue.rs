//! Entries that are ordered by time and visited when it has come: windows, timers and expiries.

use super::{Pair, Register, Store, Undo, View, keys};
use crate::fault::{Fault, Flow};

/// The most entries that one call visits, so that a jump in time is spread over transactions.
const MAX_DUE: usize = 64;

/// A reader of time-ordered entries. A register holds the earliest time that it has not finished,
/// so the check for due entries costs one comparison, and deleted entries are not scanned again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Queue {
    /// Selects the entries. Two readers may share them.
    pub(crate) entries: u8,
    /// Selects the register and the cursor: 0, 1 or 2.
    pub(crate) reader: usize,
}

impl Queue {
    #[inline]
    fn register(self) -> Register {
        Register(4 + self.reader)
    }

    /// The part of an entry's key before its suffix.
    #[inline]
    pub(crate) fn prefix(self, time: i64) -> [u8; 9] {
        let mut prefix = [keys::QUEUE + self.entries; 9];
        prefix[1..].copy_from_slice(&keys::number(time));
        prefix
    }

    pub(crate) fn key(self, time: i64, suffix: &[u8]) -> Vec<u8> {
        [&self.prefix(time), suffix].concat()
    }

    /// Splits an entry's key into its time and its suffix.
    pub(crate) fn parse(key: &[u8]) -> Flow<(i64, &[u8])> {
        keys::first_number(key.get(1..).ok_or_else(Fault::malformed)?)
    }

    /// A lower bound of the next entry's time; `i64::MAX` if there is none.
    #[inline]
    pub(crate) fn next(self, store: &Store) -> i64 {
        store.register(self.register())
    }

    /// Notes that an entry with this time was added.
    #[inline]
    pub(crate) fn on_added(self, store: &mut Store, time: i64) {
        if time <= self.next(store) {
            store.set_register(self.register(), time);
            store.cursors[self.reader] = None;
        }
    }

    /// Visits nothing until the next call of `on_added`.
    pub(crate) fn suspend(self, store: &mut Store) {
        store.set_register(self.register(), i64::MAX);
    }

    pub(crate) fn push(self, store: &mut Store, time: i64, suffix: &[u8], value: &[u8]) -> Flow {
        self.on_added(store, time);
        store.put(&self.key(time, suffix), value)
    }

    /// Returns some of the entries up to the time `until`, oldest first, and moves past them. An
    /// entry that the caller leaves in the store may be returned again.
    pub(crate) fn take_due(self, store: &mut Store, until: i64) -> Flow<Vec<Pair>> {
        let next = self.next(store);
        if next > until {
            return Ok(Vec::new());
        }
        let from = store.cursors[self.reader].take().unwrap_or_else(|| self.prefix(next).into());
        let (last, to) = (self.prefix(until), [keys::QUEUE + self.entries + 1]);
        let is_due = |key: &[u8]| key.get(..last.len()) <= Some(&last[..]);
        let mut due = store.scan_while(View::Current, &from, &to, MAX_DUE + 1, is_due)?;
        let is_full = due.len() > MAX_DUE;
        let cursor = due.pop_if(|(key, _)| is_full || !is_due(key)).map(|(key, _)| key);
        let next = cursor.as_deref().map(Self::parse).transpose()?.map_or(i64::MAX, |it| it.0);
        store.set_register(self.register(), next);
        store.cursors[self.reader] = cursor;
        store.undo.push(Undo::Cursor(self.reader));
        Ok(due)
    }

    /// Deletes some due entries, and the entries whose keys are their suffixes.
    pub(crate) fn expire(self, store: &mut Store, until: i64) -> Flow {
        // A second's delay lets one scan serve many entries.
        if self.next(store) > until.saturating_sub(1_000) {
            return Ok(());
        }
        for (key, _) in self.take_due(store, until)? {
            store.delete(Self::parse(&key)?.1)?;
            store.delete(&key)?;
        }
        Ok(())
    }
}
