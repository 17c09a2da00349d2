//! The earlier versions of a table's rows, for records that reach a join after later rows have.
//!
//! A replaced version stays in the table's own store, under the time until which it was valid. No
//! lookup goes back beyond the store's `Register::TIME`, so versions expire as that rises.

use super::keys::Series;
use super::{ByteView, Pair, Queue, Register, Store, View};
use crate::encoding::Stamped;
use crate::fault::Flow;

const VERSIONS: Series = Series(0);
const EXPIRY: Queue = Queue { entries: 0, reader: 0 };

/// The highest timestamp of the table's updates.
pub(crate) const HIGHEST: Register = Register(2);
/// An estimate of the memory that the versions take.
const BYTES: Register = Register(3);

/// The memory of a version's two entries, besides their keys and values.
const OVERHEAD_BYTES: usize = 400;

/// Which version of a row a lookup wants.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RowVersion {
    Current,
    /// The one that was valid at this time.
    At(i64),
    /// The same, or the next one if the key had no row then.
    AtOrNext(i64),
}

/// The versions of one row.
pub(crate) struct Versions<'a> {
    pub(crate) store: &'a mut Store,
    /// The encoded key of the records.
    pub(crate) key: &'a [u8],
    pub(crate) current: Option<ByteView>,
}

impl Versions<'_> {
    pub(crate) fn get(&mut self, wanted: RowVersion) -> Flow<Option<ByteView>> {
        let (RowVersion::At(time) | RowVersion::AtOrNext(time)) = wanted else {
            return Ok(self.current.clone());
        };
        let time = time.max(self.store.register(Register::TIME));
        let replaced = self.first_replaced_after(time)?.map(|(_, version)| version);
        let Some(version) = replaced.or_else(|| self.current.clone()) else { return Ok(None) };
        let is_later = matches!(wanted, RowVersion::At(_)) && Stamped::valid_from(&version)? > time;
        Ok((!is_later).then_some(version))
    }

    /// Keeps the version that an update at `time` is about to replace.
    pub(crate) fn replace_at(&mut self, time: i64) -> Flow {
        let replaced = self.get(RowVersion::At(time))?;
        // The last update wins, even over versions with later timestamps.
        let mut after = time;
        while let Some((entry, _)) = self.first_replaced_after(after)? {
            after = Series::parse(&entry)?.time;
            delete(self.store, &entry)?;
        }
        self.store.set_register(HIGHEST, self.store.register(HIGHEST).max(time));
        replaced.map_or(Ok(()), |version| self.keep(&version, time))
    }

    /// Adds an update that is older than the current row, and leaves that alone.
    pub(crate) fn insert_earlier(&mut self, time: i64, update: Option<&[u8]>) -> Flow {
        let Some(current) = &self.current else { return Ok(()) };
        let mut until = Stamped::valid_from(current)?;
        if let Some((entry, version)) = self.first_replaced_after(time)? {
            until = Stamped::valid_from(&version)?;
            if until <= time {
                until = Series::parse(&entry)?.time;
                delete(self.store, &entry)?;
                self.keep(&version, time)?;
            }
        }
        update.map_or(Ok(()), |version| self.keep(version, until))
    }

    fn first_replaced_after(&mut self, time: i64) -> Flow<Option<Pair>> {
        let last_update = match &self.current {
            Some(current) => Stamped::valid_from(current)?,
            None => self.store.register(HIGHEST),
        };
        if last_update <= time {
            return Ok(None);
        }
        let [from, to] = VERSIONS.bounds(self.key, time + 1, i64::MAX);
        Ok(self.store.scan(View::Current, &from, &to, 1)?.pop())
    }

    fn keep(&mut self, version: &[u8], until: i64) -> Flow {
        if until <= self.store.register(Register::TIME).max(Stamped::valid_from(version)?) {
            return Ok(());
        }
        let entry = VERSIONS.key(self.key, until, 0);
        delete(self.store, &entry)?;
        self.store.put(&entry, version)?;
        self.store.set_register(BYTES, self.store.register(BYTES) + size(&entry, version));
        EXPIRY.push(self.store, until, &entry, &[])
    }
}

fn size(entry: &[u8], version: &[u8]) -> i64 {
    (OVERHEAD_BYTES + 2 * entry.len() + version.len()) as i64
}

fn delete(store: &mut Store, entry: &[u8]) -> Flow {
    let freed = store.get(entry)?.map_or(0, |version| size(entry, version));
    store.set_register(BYTES, store.register(BYTES) - freed);
    store.delete(entry)
}

/// An estimate of the memory that the versions take, or would take without a backend.
pub(crate) fn bytes(store: &Store) -> usize {
    store.register(BYTES).max(0) as usize
}

/// Deletes some of the versions that no lookup can reach, and returns whether there were any.
pub(crate) fn expire(store: &mut Store) -> Flow<bool> {
    if EXPIRY.next(store) > store.register(Register::TIME) {
        return Ok(false);
    }
    for (key, _) in EXPIRY.take_due(store, store.register(Register::TIME))? {
        delete(store, Queue::parse(&key)?.1)?;
        store.delete(&key)?;
    }
    Ok(true)
}
