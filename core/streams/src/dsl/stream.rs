//! Streams: their stateless steps, their sinks, and repartitioning.

use std::sync::Arc;

use ottla_codec::{Codec, TypedTopic};
use ottla_wire::record::RecordRef;

use super::port::StreamPort;
use super::{Step, Table};
use crate::fault::Flow;
use crate::plan::Extractor;
use crate::store::versions::RowVersion;
use crate::task::{AddedHeader, Context};
use crate::time::{TableLookup, Target, version_choice};

type Decoder<K, V> = fn(&RecordRef<'_>) -> Flow<(K, V)>;

/// A sequence of records (Kafka Streams' `KStream`). Any number of steps may follow it.
///
/// Its methods panic if the topology has been started, or if an argument is from another topology.
pub struct Stream<K, V> {
    pub(super) step: Step,
    pub(super) port: StreamPort<K, V>,
    /// Whether a record may be in another partition than its key.
    pub(super) is_rekeyed: bool,
    /// Set if these are the records of a topic, before any step.
    pub(super) decode: Option<Decoder<K, V>>,
}

impl<K, V> Clone for Stream<K, V> {
    fn clone(&self) -> Self {
        Self { step: self.step.clone(), port: self.port.clone(), ..*self }
    }
}

impl<K: 'static, V: 'static> Stream<K, V> {
    pub(super) fn new(step: Step, is_rekeyed: bool) -> Self {
        Self { step, port: StreamPort::default(), is_rekeyed, decode: None }
    }

    pub(super) fn attach(
        &self,
        operator: impl Fn(&mut Context, &K, &V, i64) -> Flow + Send + Sync + 'static,
    ) {
        self.port.attach(Box::new(operator));
    }

    /// Attaches the operator of `step`, which is given the port of the returned stream.
    pub(super) fn pipe<K2: 'static, V2: 'static, F>(
        &self,
        step: Step,
        operator: F,
    ) -> Stream<K2, V2>
    where
        F: Fn(&mut Context, &K, &V, i64, &StreamPort<K2, V2>) -> Flow + Send + Sync + 'static,
    {
        let next = Stream::new(step, self.is_rekeyed);
        let out = next.port.clone();
        self.attach(move |cx, key, value, time| operator(cx, key, value, time, &out));
        next
    }

    pub(super) fn rekeyed(self) -> Self {
        Self { is_rekeyed: true, ..self }
    }

    /// Keeps the records for which `keep` is true.
    pub fn filter(&self, keep: impl Fn(&K, &V) -> bool + Send + Sync + 'static) -> Self {
        self.pipe(self.step.then("filter"), move |cx, key, value, time, out| {
            if keep(key, value) { out.emit(cx, key, value, time) } else { Ok(()) }
        })
    }

    /// Replaces each value. [`map_values_with_key`](Self::map_values_with_key) also shows the key.
    pub fn map_values<V2: 'static>(
        &self,
        map: impl Fn(&V) -> V2 + Send + Sync + 'static,
    ) -> Stream<K, V2> {
        self.map_values_with_key(move |_, value| map(value))
    }

    /// Replaces each value, given its key. Unlike [`map`](Self::map), it causes no repartitioning.
    pub fn map_values_with_key<V2: 'static>(
        &self,
        map: impl Fn(&K, &V) -> V2 + Send + Sync + 'static,
    ) -> Stream<K, V2> {
        self.pipe(self.step.then("map_values"), move |cx, key, value, time, out| {
            out.emit(cx, key, &map(key, value), time)
        })
    }

    /// Replaces each value by any number of values. An `Option` filters and maps at once.
    pub fn flat_map_values<I: IntoIterator<Item: 'static>>(
        &self,
        map: impl Fn(&V) -> I + Send + Sync + 'static,
    ) -> Stream<K, I::Item> {
        self.flat_map_values_with_key(move |_, value| map(value))
    }

    /// Like [`flat_map_values`](Self::flat_map_values), and also shows the key.
    pub fn flat_map_values_with_key<I: IntoIterator<Item: 'static>>(
        &self,
        map: impl Fn(&K, &V) -> I + Send + Sync + 'static,
    ) -> Stream<K, I::Item> {
        self.pipe(self.step.then("flat_map_values"), move |cx, key, value, time, out| {
            map(key, value).into_iter().try_for_each(|value| out.emit(cx, key, &value, time))
        })
    }

    /// Replaces each key and value. The next stateful step repartitions the stream, so prefer
    /// [`map_values_with_key`](Self::map_values_with_key) if the key stays.
    pub fn map<K2: 'static, V2: 'static>(
        &self,
        map: impl Fn(&K, &V) -> (K2, V2) + Send + Sync + 'static,
    ) -> Stream<K2, V2> {
        let mapped = self.pipe(self.step.then("map"), move |cx, key, value, time, out| {
            let (key, value) = map(key, value);
            out.emit(cx, &key, &value, time)
        });
        mapped.rekeyed()
    }

    /// Replaces each record by any number of records. The next stateful step repartitions.
    pub fn flat_map<K2: 'static, V2: 'static, I: IntoIterator<Item = (K2, V2)>>(
        &self,
        map: impl Fn(&K, &V) -> I + Send + Sync + 'static,
    ) -> Stream<K2, V2> {
        let mapped = self.pipe(self.step.then("flat_map"), move |cx, key, value, time, out| {
            map(key, value)
                .into_iter()
                .try_for_each(|(key, value)| out.emit(cx, &key, &value, time))
        });
        mapped.rekeyed()
    }

    /// Replaces each key. The next stateful step repartitions the stream.
    pub fn select_key<K2: 'static>(
        &self,
        select: impl Fn(&K, &V) -> K2 + Send + Sync + 'static,
    ) -> Stream<K2, V> {
        let keyed = self.pipe(self.step.then("select_key"), move |cx, key, value, time, out| {
            out.emit(cx, &select(key, value), value, time)
        });
        keyed.rekeyed()
    }

    /// Takes the event time from the record's contents, in milliseconds since the Unix epoch.
    ///
    /// Call it before any repartitioning, which mixes the times of partitions. Directly on the
    /// stream of a topic it also orders the inputs of a task, and may run twice for a record. In a
    /// join with a table it orders them only if the rows have their times from the payload too.
    pub fn with_timestamps(&self, time: impl Fn(&K, &V) -> i64 + Send + Sync + 'static) -> Self {
        let time = Arc::new(time);
        if let Some(decode) = self.decode {
            let time = time.clone();
            let extractor: Extractor =
                Arc::new(move |record| decode(record).map(|(key, value)| time(&key, &value)));
            self.step.edit_source(|source| _ = source.extractor.get_or_insert(extractor));
        }
        let step = self.step.then("with_timestamps").with_own_time();
        self.pipe(step, move |cx, key, value, _, out| {
            let lineage = cx.lineage.with_own_time();
            cx.with_lineage(lineage, |cx| out.emit(cx, key, value, time(key, value)))
        })
    }

    /// Shows each record to `look`. After a failure, it sees uncommitted records again.
    pub fn peek(&self, look: impl Fn(&K, &V) + Send + Sync + 'static) -> Self {
        self.pipe(self.step.then("peek"), move |cx, key, value, time, out| {
            look(key, value);
            out.emit(cx, key, value, time)
        })
    }

    /// Splits the stream into the records for which `test` is true, and the others.
    pub fn branch(&self, test: impl Fn(&K, &V) -> bool + Send + Sync + 'static) -> (Self, Self) {
        let others = Self::new(self.step.then("branch"), self.is_rekeyed);
        let rest = others.port.clone();
        let matching = self.pipe(others.step.clone(), move |cx, key, value, time, out| {
            if test(key, value) { out } else { &rest }.emit(cx, key, value, time)
        });
        (matching, others)
    }

    /// Combines the records of two streams.
    pub fn merge(&self, other: &Self) -> Self {
        let step = self.step.then("merge").and(&other.step);
        let merged = Self::new(step, self.is_rekeyed || other.is_rekeyed);
        for input in [self, other] {
            let out = merged.port.clone();
            input.attach(move |cx, key, value, time| out.emit(cx, key, value, time));
        }
        merged
    }
}

impl<K: Codec, V: Codec> Stream<K, V> {
    /// Writes the records to a topic, each to the partition that Kafka's Java producer would choose
    /// for its key, with the headers of the input record that caused it.
    pub fn to(&self, topic: &(impl TypedTopic<K, V> + ?Sized)) {
        self.write(topic.topic_name());
    }

    pub(super) fn write(&self, topic: &str) {
        let (_, sink) = self.step.sink(topic);
        self.attach(move |cx, key, value, time| cx.send(sink, key, value, time, None));
    }

    /// Sends the records through the topic `{application}-{name}-repartition`, which places them by
    /// key and has as many partitions as the topics that they are then joined with.
    pub fn repartition(&self, name: &str) -> Self {
        let graph = &self.step.graph;
        let topic = graph.edit().repartition_topic(name);
        graph.edit().origins.add_repartition::<K, V>(&topic);
        if graph.edit().sinks.contains(&topic) {
            self.step.refuse_duplicate(name);
        }
        let (mut writer, sink) = self.step.sink(&topic);
        let gate = writer.add_gate(Target::Sink(sink));
        self.attach(move |cx, key, value, time| {
            let time = time.max(-1);
            let partition_time = cx.pass_gate(gate, time);
            let header = (partition_time > time)
                .then(|| AddedHeader::PartitionTime(partition_time.to_be_bytes()));
            cx.output.stage(sink, key, value, time, header)
        });
        let next = graph.stream(&topic);
        next.step.after(&writer);
        next.step.edit_source(|source| source.repartition = Some(name.to_owned()));
        next
    }

    /// This stream, with each record in the partition of its key.
    pub(super) fn partitioned(&self, name: &str) -> Self {
        if self.is_rekeyed { self.repartition(name) } else { self.clone() }
    }

    /// Keeps the latest value of each key. A null value deletes the row.
    pub fn to_table(&self, name: &str) -> Table<K, V>
    where
        V: Clone,
    {
        self.step.note_table_input(name);
        let input = self.partitioned(name);
        let (table, rows) = Table::stored(input.step.then(&format!("table {name}")), name, "table");
        input.attach(move |cx, key, value, time| rows.put(cx, key, &Some(value.clone()), time));
        table
    }

    /// Joins each record with the row that its key had at its time, and drops it if there was none.
    /// `name` names the repartition topic, if one is needed.
    pub fn join<T: 'static, R: 'static>(
        &self,
        name: &str,
        table: &Table<K, T>,
        join: impl Fn(&V, &T) -> R + Send + Sync + 'static,
    ) -> Stream<K, R> {
        self.look_up(name, table, move |value, row| Some(join(value, row?)))
    }

    /// Like [`join`](Self::join), but keeps records without a row.
    pub fn left_join<T: 'static, R: 'static>(
        &self,
        name: &str,
        table: &Table<K, T>,
        join: impl Fn(&V, Option<&T>) -> R + Send + Sync + 'static,
    ) -> Stream<K, R> {
        self.look_up(name, table, move |value, row| Some(join(value, row)))
    }

    fn look_up<T: 'static, R: 'static>(
        &self,
        name: &str,
        table: &Table<K, T>,
        join: impl Fn(&V, Option<&T>) -> Option<R> + Send + Sync + 'static,
    ) -> Stream<K, R> {
        let (input, get) = (self.partitioned(name), table.get.clone());
        let mut step = input.step.join(&table.step, &format!("join {name}"));
        // Only the stream causes results, so a quiet table holds no watermark back.
        step.routes.clone_from(&input.step.routes);
        let store = table.backing_store;
        let choice = version_choice(&step.graph.edit(), &step.routes, &table.step.routes, store);
        let versioned_store = choice.map(|_| store);
        let lookup = TableLookup {
            stream: input.step.node,
            routes: step.routes.clone(),
            table: table.step.node,
            versioned_store,
        };
        step.graph.edit().time.lookups.push(lookup);
        input.pipe(step, move |cx, key, value, time, out| {
            let version = match choice {
                Some(version_at) if time >= 0 => version_at(time),
                _ => RowVersion::Current,
            };
            match join(value, get(cx, key, version)?.0.as_ref()) {
                Some(result) => out.emit(cx, key, &result, time),
                None if key.is_null() => cx.drop_null_key(),
                None => Ok(()),
            }
        })
    }
}
