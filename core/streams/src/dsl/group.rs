//! Aggregates by key, of streams and of tables.

use ottla_codec::{Codec, CodecError};

use super::{Stream, Table};
use crate::encoding::encoded;

impl<K: 'static, V: 'static> Stream<K, V> {
    /// Groups by another key, for the aggregate that follows. The same as
    /// [`select_key`](Self::select_key).
    pub fn group_by<K2: 'static>(
        &self,
        select: impl Fn(&K, &V) -> K2 + Send + Sync + 'static,
    ) -> Stream<K2, V> {
        self.select_key(select)
    }

    /// Drops the values, so that a count does not repartition them.
    pub(super) fn keys(&self) -> Stream<K, ()> {
        self.pipe(self.step.then("keys"), |cx, key, _, time, out| out.emit(cx, key, &(), time))
    }
}

impl<K: Codec, V: 'static> Stream<K, V> {
    /// Counts the records of each key.
    pub fn count(&self, name: &str) -> Table<K, i64> {
        self.keys().fold(name, "count", |count, ()| count.unwrap_or(0) + 1)
    }
}

impl<K: Codec, V: Codec> Stream<K, V> {
    /// Combines the values of each key, starting with the first.
    pub fn reduce(
        &self,
        name: &str,
        add: impl Fn(V, &V) -> V + Send + Sync + 'static,
    ) -> Table<K, V>
    where
        V: Clone,
    {
        self.fold(name, "reduce", reducer(add))
    }

    /// Folds the values of each key into `initial`. A null result deletes the row.
    pub fn aggregate<A: Codec + Clone + Sync>(
        &self,
        name: &str,
        initial: A,
        add: impl Fn(A, &V) -> A + Send + Sync + 'static,
    ) -> Table<K, A> {
        self.fold(name, "aggregate", aggregator(initial, add))
    }

    fn fold<A: Codec>(&self, name: &str, kind: &str, add: impl Fold<V, A>) -> Table<K, A> {
        let input = self.partitioned(name);
        let (table, rows) = Table::stored(input.step.then(&format!("{kind} {name}")), name, kind);
        input.attach(move |cx, key, value, time| {
            rows.fold(cx, key, time, |it| Some(add(it, value)))
        });
        table
    }
}

/// Adds a value to an aggregate, which is `None` at first.
pub(super) trait Fold<V, A>: Fn(Option<A>, &V) -> A + Send + Sync + 'static {}

impl<V, A, F: Fn(Option<A>, &V) -> A + Send + Sync + 'static> Fold<V, A> for F {}

pub(super) fn reducer<V: Clone>(add: impl Fn(V, &V) -> V) -> impl Fn(Option<V>, &V) -> V {
    move |all, value| all.map_or_else(|| value.clone(), |all| add(all, value))
}

pub(super) fn aggregator<V, A: Clone>(
    initial: A,
    add: impl Fn(A, &V) -> A,
) -> impl Fn(Option<A>, &V) -> A {
    move |all, value| add(all.unwrap_or_else(|| initial.clone()), value)
}

/// The value that leaves a group and the one that enters it, in one record (KIP-904). Each is
/// encoded as a length and its bytes; the length -1 is null, and -2 is no value.
struct Delta<V>([Option<V>; 2]);

impl<V: Codec> Codec for Delta<V> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        for value in &self.0 {
            let start = out.len();
            out.extend_from_slice(&[0; 4]);
            let length = match value {
                None => -2,
                Some(value) if value.is_null() => -1,
                Some(value) => {
                    value.encode(out)?;
                    i32::try_from(out.len() - start - 4).map_err(CodecError::new)?
                }
            };
            out[start..start + 4].copy_from_slice(&length.to_be_bytes());
        }
        Ok(())
    }

    fn decode(mut bytes: &[u8]) -> Result<Self, CodecError> {
        let mut next = || {
            let mut take = |length| {
                bytes.split_off(..length).ok_or_else(|| CodecError::new("it is truncated"))
            };
            match i32::decode(take(4)?)? {
                -2 => Ok(None),
                length => V::decode_nullable(usize::try_from(length).ok().map(take).transpose()?)
                    .map(Some),
            }
        };
        Ok(Self([next()?, next()?]))
    }
}

/// The rows of a table in groups, ready to be aggregated. An update subtracts the old row from its
/// group, and then adds the new one. A group that becomes empty keeps its row.
pub struct GroupedTable<K, V>(Stream<K, Delta<V>>);

impl<K: Codec, V: 'static> Table<K, V> {
    /// Gives each row a group and a value to aggregate. `select` must be deterministic.
    pub fn group_by<K2: Codec, V2: Codec>(
        &self,
        select: impl Fn(&K, &V) -> (K2, V2) + Send + Sync + 'static,
    ) -> GroupedTable<K2, V2> {
        let deltas = Stream::new(self.step.then("group_by"), true);
        let out = deltas.port.clone();
        self.port.attach(Box::new(move |cx, key, time, change| {
            let old = (change.old)()?.map(|row| select(key, &row));
            let mut emit = |group: K2, delta| out.emit(cx, &group, &Delta(delta), time);
            match (old, change.new.as_ref().map(|row| select(key, row))) {
                (Some(old), Some(new)) if encoded(&old.0)? == encoded(&new.0)? => {
                    emit(new.0, [Some(old.1), Some(new.1)])
                }
                (old, new) => {
                    old.map_or(Ok(()), |(group, old)| emit(group, [Some(old), None]))?;
                    new.map_or(Ok(()), |(group, new)| emit(group, [None, Some(new)]))
                }
            }
        }));
        GroupedTable(deltas)
    }
}

impl<K: Codec, V: Codec> GroupedTable<K, V> {
    /// Counts the rows of each group.
    pub fn count(&self, name: &str) -> Table<K, i64> {
        self.fold(name, "table count", |count, _| count.unwrap_or(0) + 1, |count, _| count - 1)
    }

    /// Combines the values of each group, starting with the first.
    pub fn reduce(
        &self,
        name: &str,
        add: impl Fn(V, &V) -> V + Send + Sync + 'static,
        subtract: impl Fn(V, &V) -> V + Send + Sync + 'static,
    ) -> Table<K, V>
    where
        V: Clone,
    {
        self.fold(name, "table reduce", reducer(add), subtract)
    }

    /// Folds the values of each group into `initial`.
    pub fn aggregate<A: Codec + Clone + Sync>(
        &self,
        name: &str,
        initial: A,
        add: impl Fn(A, &V) -> A + Send + Sync + 'static,
        subtract: impl Fn(A, &V) -> A + Send + Sync + 'static,
    ) -> Table<K, A> {
        self.fold(name, "table aggregate", aggregator(initial, add), subtract)
    }

    fn fold<A: Codec>(
        &self,
        name: &str,
        kind: &str,
        add: impl Fold<V, A>,
        subtract: impl Fn(A, &V) -> A + Send + Sync + 'static,
    ) -> Table<K, A> {
        let input = self.0.repartition(name);
        let (table, rows) = Table::stored(input.step.then(&format!("{kind} {name}")), name, kind);
        input.attach(move |cx, key, Delta([old, new]), time| {
            rows.fold(cx, key, time, |all| {
                let all = all.map(|all| old.iter().fold(all, &subtract));
                new.iter().fold(all, |all, new| Some(add(all, new)))
            })
        });
        table
    }
}
