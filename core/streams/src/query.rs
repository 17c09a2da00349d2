//! Reads of committed state. A query travels as bytes, and its caller decodes the answer.

use std::ops::{Bound, RangeBounds, RangeInclusive};

use ottla_codec::{Codec, Encode};

use crate::dsl::window::state::Shape;
use crate::dsl::{Windowed, WindowedTable};
use crate::encoding::{Stamped, state};
use crate::fault::{Fault, Flow};
use crate::key_order::KeyRange;
use crate::plan::Plan;
use crate::store::{Pair, Store, View, keys};

/// State that can be read by key: a table, a global table or a processor's store.
pub trait Queryable<K, V> {
    /// The name of the store; `None` for a table that is computed from another.
    fn store_name(&self) -> Option<&str>;
}

/// Finds a store in the plan.
pub fn store_index(plan: &Plan, name: Option<&str>) -> Flow<usize> {
    let name =
        name.ok_or_else(|| Fault::fatal("the table has no store: call materialize on it"))?;
    let index = plan.stores.iter().position(|store| store.name == name);
    index.ok_or_else(|| Fault::fatal(format_args!("the topology has no store named {name}")))
}

/// Encodes the key of a query.
pub fn key<K>(key: &impl Encode<K>) -> Flow<Vec<u8>> {
    let mut buffer = Vec::new();
    let bytes = key.encode_in(&mut buffer).map_err(Fault::fatal)?;
    bytes.map(<[u8]>::to_vec).ok_or_else(|| Fault::fatal("the key is null"))
}

/// A read of one store.
#[derive(Clone, Debug)]
pub struct Query(Kind);

#[derive(Clone, Debug)]
enum Kind {
    Row(Vec<u8>),
    Rows(KeyRange, usize),
    Windows(Shape, Vec<u8>, RangeInclusive<i64>),
    AllWindows(Shape, RangeInclusive<i64>, usize),
}

impl Query {
    /// The row of a key.
    #[must_use]
    pub fn row(key: &[u8]) -> Self {
        Self(Kind::Row(keys::row(key)))
    }

    /// The first rows in a range of keys.
    pub fn rows<K: Codec>(keys: &impl RangeBounds<K>, limit: usize) -> Flow<Self> {
        Ok(Self(Kind::Rows(KeyRange::new(keys)?, limit)))
    }

    /// Orders the answers of several tasks.
    pub fn sort(&self, entries: &mut [Pair]) {
        match &self.0 {
            Kind::Rows(range, _) => range.order.sort(entries),
            _ => entries.sort(),
        }
    }

    /// Reads the committed entries.
    pub fn run(&self, store: &mut Store) -> Flow<Vec<Pair>> {
        match &self.0 {
            Kind::Row(key) => {
                Ok(Vec::from_iter(store.get_committed(key)?.map(|value| (key[..].into(), value))))
            }
            Kind::Rows(range, limit) => range.scan(store, View::Committed, *limit),
            Kind::Windows(shape, key, starts) => shape.find(store, key, starts),
            Kind::AllWindows(shape, starts, limit) => shape.find_all(store, starts, *limit),
        }
    }
}

/// Decodes the answer to a query for rows.
pub fn rows<K: Codec, V: Codec>(pairs: &[Pair]) -> Flow<Vec<(K, V)>> {
    let row =
        |(key, value): &Pair| Ok((state(key.get(1..))?, state(Stamped::parse(value)?.bytes)?));
    pairs.iter().map(row).collect()
}

/// Builds and decodes the queries of a windowed table.
#[derive(Clone, Debug)]
pub struct WindowQueries {
    /// The name of the store.
    pub store: String,
    shape: Shape,
}

impl WindowQueries {
    /// The queries of this table.
    #[must_use]
    pub fn of<K, V, A>(table: &WindowedTable<K, V, A>) -> Self {
        Self { store: table.name.clone(), shape: table.shape }
    }

    /// The windows of a key that start in a range.
    pub fn by_key(&self, key: &[u8], starts: &impl RangeBounds<i64>) -> Query {
        Query(Kind::Windows(self.shape, key.to_vec(), inclusive(starts)))
    }

    /// The first windows of all keys that start in a range.
    pub fn all(&self, starts: &impl RangeBounds<i64>, limit: usize) -> Query {
        Query(Kind::AllWindows(self.shape, inclusive(starts), limit))
    }

    /// Decodes an answer, in the order of the windows' ends.
    pub fn decode<K: Codec, A: Codec>(&self, mut pairs: Vec<Pair>) -> Flow<Vec<(Windowed<K>, A)>> {
        pairs.sort();
        let window = |(entry, value): &Pair| {
            let Windowed { key, start, end } = self.shape.parse(entry)?;
            Ok((Windowed::new(state(Some(key))?, start, end), state(Stamped::parse(value)?.bytes)?))
        };
        pairs.iter().map(window).collect()
    }
}

fn inclusive(range: &impl RangeBounds<i64>) -> RangeInclusive<i64> {
    let bound = |bound: Bound<&i64>, step, open| match bound {
        Bound::Included(time) => *time,
        Bound::Excluded(time) => time.saturating_add(step),
        Bound::Unbounded => open,
    };
    bound(range.start_bound(), 1, 0)..=bound(range.end_bound(), -1, i64::MAX)
}
