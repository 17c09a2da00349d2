//! Global tables, and joins with them.

use std::marker::PhantomData;

use ottla_codec::Codec;

use super::{Graph, Step, Stream};
use crate::encoding::Stamped;
use crate::fault::Fault;
use crate::query::Queryable;
use crate::store::keys;

/// A table of which every instance has all partitions (Kafka Streams' `GlobalKTable`). It is loaded
/// before processing starts, and then follows its topic regardless of event time.
pub struct GlobalTable<K, V> {
    step: Step,
    store: usize,
    name: String,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K, V> Queryable<K, V> for GlobalTable<K, V> {
    fn store_name(&self) -> Option<&str> {
        Some(&self.name)
    }
}

impl Graph {
    /// Reads a topic as a global table.
    pub fn global_table<K: Codec, V>(&self, name: &str, topic: &str) -> GlobalTable<K, V> {
        let step = self.step(&format!("global table {name} from {topic}"), Vec::new());
        let store = step.store::<K, V>(name, "global table");
        let spec = &mut self.edit().stores[store];
        (spec.topic, spec.is_global) = (topic.to_owned(), true);
        GlobalTable { step, store, name: name.to_owned(), types: PhantomData }
    }
}

impl<K: 'static, V: 'static> Stream<K, V> {
    /// Joins each record with the row whose key `select` returns, and drops it if there is none.
    /// The stream is not repartitioned.
    pub fn join_global<G: Codec, T: Codec, R: 'static>(
        &self,
        table: &GlobalTable<G, T>,
        select: impl Fn(&K, &V) -> G + Send + Sync + 'static,
        join: impl Fn(&V, &T) -> R + Send + Sync + 'static,
    ) -> Stream<K, R> {
        self.look_up_global(table, select, move |value, row| Some(join(value, row?)))
    }

    /// Like [`join_global`](Self::join_global), but keeps records without a row.
    pub fn left_join_global<G: Codec, T: Codec, R: 'static>(
        &self,
        table: &GlobalTable<G, T>,
        select: impl Fn(&K, &V) -> G + Send + Sync + 'static,
        join: impl Fn(&V, Option<&T>) -> R + Send + Sync + 'static,
    ) -> Stream<K, R> {
        self.look_up_global(table, select, move |value, row| Some(join(value, row)))
    }

    fn look_up_global<G: Codec, T: Codec, R: 'static>(
        &self,
        table: &GlobalTable<G, T>,
        select: impl Fn(&K, &V) -> G + Send + Sync + 'static,
        join: impl Fn(&V, Option<&T>) -> Option<R> + Send + Sync + 'static,
    ) -> Stream<K, R> {
        let (step, store) = (self.step.then("join_global"), table.store);
        step.after(&table.step);
        let undecodable = format!("cannot decode its row in {}", table.name);
        self.pipe(step, move |cx, key, value, time, out| {
            let mut row = None;
            if cx.set_key(&[keys::ROW], &select(key, value))? {
                let global = cx.globals[store].as_ref().expect("tasks have all global stores");
                if let Some(bytes) = global.borrow_mut().get(&cx.key)? {
                    let decoded = T::decode_nullable(Stamped::parse(bytes)?.bytes);
                    row = Some(decoded.map_err(|error| Fault::codec(&undecodable, error))?);
                }
            }
            join(value, row.as_ref()).map_or(Ok(()), |result| out.emit(cx, key, &result, time))
        })
    }
}
