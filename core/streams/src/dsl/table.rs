//! Tables: their rows, their stateless steps, and joins between them.

use std::sync::Arc;

use ottla_codec::{Codec, TypedTopic};

use super::port::{Change, TablePort};
use super::{Step, Stream};
use crate::encoding::Stamped;
use crate::fault::Flow;
use crate::query::Queryable;
use crate::store::versions::RowVersion;
use crate::task::Context;

/// Looks up a row and its timestamp, which is -1 if there is no row.
type Getter<K, V> =
    Arc<dyn Fn(&mut Context, &K, RowVersion) -> Flow<(Option<V>, i64)> + Send + Sync>;

/// The latest value of each key (Kafka Streams' `KTable`). The table of a named step can be
/// queried.
pub struct Table<K, V> {
    pub(super) step: Step,
    pub(super) port: TablePort<K, V>,
    pub(super) get: Getter<K, V>,
    /// The store that `get` reads.
    pub(super) backing_store: usize,
    store: Option<String>,
}

impl<K, V> Clone for Table<K, V> {
    fn clone(&self) -> Self {
        let (step, port) = (self.step.clone(), self.port.clone());
        Self { step, port, get: self.get.clone(), store: self.store.clone(), ..*self }
    }
}

impl<K, V> Queryable<K, V> for Table<K, V> {
    fn store_name(&self) -> Option<&str> {
        self.store.as_deref()
    }
}

/// Writes the rows of a stored table, and passes the changes on. A null value is a deletion.
pub(super) struct Rows<K, V> {
    store: usize,
    out: TablePort<K, V>,
}

impl<K: Codec, V: Codec> Rows<K, V> {
    pub(super) fn put(&self, cx: &mut Context, key: &K, new: &Option<V>, time: i64) -> Flow {
        let Some((slot, old)) = cx.row_slot(self.store, key)? else { return cx.drop_null_key() };
        self.replace(cx, key, slot, old.as_deref(), new, time)
    }

    /// Whether the row has a later timestamp, and not one in the future.
    pub(super) fn has_newer(&self, cx: &mut Context, key: &K, time: i64) -> Flow<bool> {
        let Some((_, Some(row))) = cx.row_slot(self.store, key)? else { return Ok(false) };
        let stored_time = Stamped::parse(&row)?.timestamp;
        Ok(stored_time > time && !cx.is_in_future(stored_time))
    }

    /// Keeps an update that is older than its row for the joins that need the rows of that time.
    pub(super) fn put_earlier(
        &self,
        cx: &mut Context,
        key: &K,
        row: &Option<V>,
        time: i64,
    ) -> Flow {
        if !cx.plan.time.keeps_versions(self.store) || cx.row_slot(self.store, key)?.is_none() {
            return Ok(());
        }
        cx.versions(self.store)?.insert_earlier(time, encode_version(row, time, true)?.as_deref())
    }

    /// Computes a row from its previous value. It gets the higher of the two timestamps.
    #[inline]
    pub(super) fn fold(
        &self,
        cx: &mut Context,
        key: &K,
        time: i64,
        fold: impl FnOnce(Option<V>) -> Option<V>,
    ) -> Flow {
        let Some((slot, old)) = cx.row_slot(self.store, key)? else { return cx.drop_null_key() };
        let (value, stored_time) = Stamped::read(old.as_deref())?;
        self.replace(cx, key, slot, old.as_deref(), &fold(value), time.max(stored_time))
    }

    #[inline]
    fn replace(
        &self,
        cx: &mut Context,
        key: &K,
        slot: usize,
        old: Option<&[u8]>,
        new: &Option<V>,
        time: i64,
    ) -> Flow {
        let new = if new.as_ref().is_some_and(V::is_null) { &None } else { new };
        if cx.plan.time.keeps_versions(self.store) {
            // A row with a wrong timestamp replaces all versions, or no record would meet it.
            let valid_from = if cx.is_in_future(time) { -1 } else { time };
            cx.versions(self.store)?.replace_at(valid_from)?;
            let version = encode_version(new, time, valid_from >= 0)?;
            cx.stores[self.store].set(slot, version.as_deref())?;
        } else {
            cx.write(self.store, slot, new.as_ref(), time)?;
        }
        self.out.update(cx, key, time, &Change { old: &|| Ok(Stamped::read(old)?.0), new })
    }
}

fn encode_version<V: Codec>(
    row: &Option<V>,
    time: i64,
    trusts_time: bool,
) -> Flow<Option<Vec<u8>>> {
    let Some(value) = row else { return Ok(None) };
    let mut bytes = Vec::new();
    Stamped::write(&mut bytes, time, value)?;
    if trusts_time {
        Stamped::mark_versioned(&mut bytes);
    }
    Ok(Some(bytes))
}

impl<K: Codec, V: Codec> Table<K, V> {
    pub(super) fn stored(step: Step, name: &str, definition: &str) -> (Self, Rows<K, V>) {
        let (store, port) = (step.store::<K, V>(name, definition), TablePort::default());
        let rows = Rows { store, out: port.clone() };
        let get: Getter<K, V> = Arc::new(move |cx, key, version| cx.row(store, key, version));
        (Self { step, port, get, backing_store: store, store: Some(name.to_owned()) }, rows)
    }

    /// Stores the result of [`filter`](Self::filter) or [`map_values`](Self::map_values), so that
    /// it can be queried.
    pub fn materialize(&self, name: &str) -> Self {
        let (table, rows) = Self::stored(self.step.then(&format!("table {name}")), name, "table");
        self.port
            .attach(Box::new(move |cx, key, time, change| rows.put(cx, key, change.new, time)));
        table
    }

    /// Writes every update to a topic, and a tombstone for each deletion.
    pub fn to(&self, topic: &(impl TypedTopic<K, V> + ?Sized)) {
        self.to_stream().write(topic.topic_name());
    }
}

impl<K: Codec, V: 'static> Table<K, V> {
    /// The updates of the table; `None` is a deletion.
    pub fn to_stream(&self) -> Stream<K, Option<V>> {
        let stream = Stream::new(self.step.then("to_stream"), false);
        let out = stream.port.clone();
        self.port
            .attach(Box::new(move |cx, key, time, change| out.emit(cx, key, change.new, time)));
        stream
    }

    /// Keeps the rows for which `keep` is true. A row that stops matching is deleted.
    pub fn filter(&self, keep: impl Fn(&K, &V) -> bool + Send + Sync + 'static) -> Self
    where
        V: Clone,
    {
        self.view("filter", move |key, value| keep(key, value).then(|| value.clone()))
    }

    /// Replaces each value. `map` runs again for each lookup, so it must be deterministic.
    pub fn map_values<V2: 'static>(
        &self,
        map: impl Fn(&V) -> V2 + Send + Sync + 'static,
    ) -> Table<K, V2> {
        self.view("map_values", move |_, value| Some(map(value)))
    }

    /// Like [`map_values`](Self::map_values), and also shows the key.
    pub fn map_values_with_key<V2: 'static>(
        &self,
        map: impl Fn(&K, &V) -> V2 + Send + Sync + 'static,
    ) -> Table<K, V2> {
        self.view("map_values", move |key, value| Some(map(key, value)))
    }

    /// A table without a store, whose rows are computed from this one's.
    fn view<V2: 'static>(
        &self,
        label: &str,
        map: impl Fn(&K, &V) -> Option<V2> + Send + Sync + 'static,
    ) -> Table<K, V2> {
        let map = Arc::new(move |key: &K, row: &Option<V>| map(key, row.as_ref()?));
        let (parent, map_row) = (self.get.clone(), map.clone());
        let get: Getter<K, V2> = Arc::new(move |cx, key, version| {
            let (row, time) = parent(cx, key, version)?;
            Ok(map_row(key, &row).map_or((None, -1), |row| (Some(row), time)))
        });
        let table = Table {
            step: self.step.then(label),
            port: TablePort::default(),
            get,
            backing_store: self.backing_store,
            store: None,
        };
        let out = table.port.clone();
        self.port.attach(Box::new(move |cx, key, time, change| {
            let (old, new) = (|| Ok(map(key, &(change.old)()?)), map(key, change.new));
            if new.is_none() && old()?.is_none() {
                return Ok(());
            }
            out.update(cx, key, time, &Change { old: &old, new: &new })
        }));
        table
    }

    /// Has a row for each key that both tables have.
    pub fn join<T: 'static, R: Codec>(
        &self,
        name: &str,
        other: &Table<K, T>,
        join: impl Fn(&V, &T) -> R + Send + Sync + 'static,
    ) -> Table<K, R> {
        self.join_tables(name, other, JoinKind::Inner, move |a, b| Some(join(a?, b?)))
    }

    /// Has a row for each key of this table.
    pub fn left_join<T: 'static, R: Codec>(
        &self,
        name: &str,
        other: &Table<K, T>,
        join: impl Fn(&V, Option<&T>) -> R + Send + Sync + 'static,
    ) -> Table<K, R> {
        self.join_tables(name, other, JoinKind::Left, move |a, b| Some(join(a?, b)))
    }

    /// Has a row for each key of either table.
    pub fn outer_join<T: 'static, R: Codec>(
        &self,
        name: &str,
        other: &Table<K, T>,
        join: impl Fn(Option<&V>, Option<&T>) -> R + Send + Sync + 'static,
    ) -> Table<K, R> {
        self.join_tables(name, other, JoinKind::Outer, move |a, b| {
            (a.is_some() || b.is_some()).then(|| join(a, b))
        })
    }

    fn join_tables<T: 'static, R: Codec>(
        &self,
        name: &str,
        other: &Table<K, T>,
        kind: JoinKind,
        join: impl Fn(Option<&V>, Option<&T>) -> Option<R> + Send + Sync + 'static,
    ) -> Table<K, R> {
        let step = self.step.join(&other.step, &format!("{} {name}", kind.name()));
        let (table, rows) = Table::stored(step, name, &format!("table {}", kind.name()));
        let (rows, join) = (Arc::new(rows), Arc::new(join));
        let flipped = join.clone();
        self.join_side(other, kind != JoinKind::Inner, rows.clone(), move |a, b| join(a, b));
        other.join_side(self, kind == JoinKind::Outer, rows, move |b, a| flipped(a, b));
        table
    }

    fn join_side<T: 'static, R: Codec>(
        &self,
        other: &Table<K, T>,
        keeps_unmatched: bool,
        rows: Arc<Rows<K, R>>,
        join: impl Fn(Option<&V>, Option<&T>) -> Option<R> + Send + Sync + 'static,
    ) {
        let get = other.get.clone();
        self.port.attach(Box::new(move |cx, key, time, change| {
            let (row, row_time) = get(cx, key, RowVersion::Current)?;
            // The stored result decides whether there is anything to delete: if both sides derive
            // from one table, each finds the other's row already gone.
            let is_unaffected = row.is_none() && !(keeps_unmatched && change.new.is_some());
            if is_unaffected && cx.row::<R>(rows.store, key, RowVersion::Current)?.0.is_none() {
                return Ok(());
            }
            rows.put(cx, key, &join(change.new.as_ref(), row.as_ref()), time.max(row_time))
        }));
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum JoinKind {
    Inner,
    Left,
    Outer,
}

impl JoinKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Inner => "join",
            Self::Left => "left join",
            Self::Outer => "outer join",
        }
    }
}
