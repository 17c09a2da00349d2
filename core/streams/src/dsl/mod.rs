//! The typed DSL. Each method adds a step to the plan and attaches its operator to the port of the
//! step before it.

mod async_map;
mod global;
mod group;
mod inputs;
mod join;
mod port;
mod processor;
mod stream;
mod table;
pub(crate) mod window;

use std::sync::Arc;

pub use async_map::AsyncLimits;
pub use global::GlobalTable;
pub use group::GroupedTable;
pub use join::JoinWindows;
use ottla_codec::Codec;
use ottla_wire::record::RecordRef;
use parking_lot::{Mutex, MutexGuard};
pub use processor::{KeyValueStore, Processor, ProcessorContext, StoreId, Timer};
pub use stream::Stream;
pub use table::Table;
pub use window::{SessionStream, SessionWindows, Windowed, WindowedStream, WindowedTable, Windows};

use crate::encoding::{format_of, input_key, input_value};
use crate::fault::Flow;
use crate::plan::{Description, Node, Plan, Source, StoreSpec, Timed};
use crate::task::Context;
use crate::time::{Route, Target, TimeGraph};

/// A plan under construction, shared by the handles of its steps.
#[derive(Clone)]
pub struct Graph(Arc<Mutex<Plan>>);

impl Graph {
    /// Starts the plan of an application.
    #[must_use]
    pub fn new(application: &str) -> Self {
        Self(Arc::new(Mutex::new(Plan { application: application.to_owned(), ..Plan::default() })))
    }

    /// Reads a topic as a stream.
    pub fn stream<K: Codec, V: Codec>(&self, topic: &str) -> Stream<K, V> {
        let mut stream = Stream::new(self.source(topic), false);
        stream.decode = Some(|record| Ok((input_key(record.key)?, input_value(record.value)?)));
        let out = stream.port.clone();
        stream.step.read(false, move |cx, record| {
            out.emit(cx, &input_key(record.key)?, &input_value(record.value)?, record.timestamp)
        });
        stream
    }

    /// Reads a topic as a table.
    pub fn table<K: Codec, V: Codec>(&self, name: &str, topic: &str) -> Table<K, V> {
        let source = self.source(topic);
        let (table, rows) = Table::stored(source.then(&format!("table {name}")), name, "table");
        // Repartitioning loses the order of the rows that a key has in different partitions.
        let orders_by_time = self.edit().origins.repartitions_inputs;
        let name = Arc::from(name);
        source.read(true, move |cx, record| {
            if record.key.is_none() {
                return cx.drop_null_key();
            }
            let value: Option<V> = input_value(record.value)?;
            let key: K = input_key(record.key)?;
            if orders_by_time && rows.has_newer(cx, &key, record.timestamp)? {
                rows.put_earlier(cx, &key, &value, record.timestamp)?;
                return cx.on_late(&name, &key, &value, record.timestamp);
            }
            rows.put(cx, &key, &value, record.timestamp)
        });
        table
    }

    /// Allows the start to delete the data of a step that the topology no longer has.
    pub fn retire(&self, name: &str) {
        self.edit().retired.insert(name.to_owned());
    }

    /// Writes the late records of all steps to a topic.
    pub fn late_records_to(&self, topic: &str) {
        let mut plan = self.edit();
        plan.late_sink = Some(plan.sink(topic));
    }

    /// Describes the steps so far.
    #[must_use]
    pub fn describe(&self) -> Description {
        Description::of(self.0.lock().clone())
    }

    /// Returns the plan, or the first mistake in it. No step can be added afterwards.
    pub fn finish(&self) -> Result<Arc<Plan>, String> {
        let mut plan = self.0.lock();
        plan.is_finished = true;
        plan.divide();
        plan.check()?;
        Ok(Arc::new(Plan { time: TimeGraph::of(&plan), ..plan.clone() }))
    }

    fn edit(&self) -> MutexGuard<'_, Plan> {
        let plan = self.0.lock();
        assert!(!plan.is_finished, "a step cannot be added to a topology that has been started");
        plan
    }

    fn step(&self, label: &str, parents: Vec<usize>) -> Step {
        let mut plan = self.edit();
        plan.nodes.push(Node { label: label.to_owned(), parents, remote: None, is_join: false });
        Step { graph: self.clone(), node: plan.nodes.len() - 1, routes: Vec::new() }
    }

    fn source(&self, topic: &str) -> Step {
        let plan = self.edit();
        let known = plan.sources.iter().position(|it| it.topic == topic);
        let routes = vec![Route::from_source(known.unwrap_or(plan.sources.len()))];
        if let Some(known) = known {
            return Step { graph: self.clone(), node: plan.sources[known].node, routes };
        }
        drop(plan);
        let step = Step { routes, ..self.step(&format!("from {topic}"), Vec::new()) };
        let (topic, node, readers) = (topic.to_owned(), step.node, Vec::new());
        self.edit().sources.push(Source {
            topic,
            node,
            repartition: None,
            is_table: false,
            extractor: None,
            readers,
        });
        step
    }
}

/// A step's place in the plan.
#[derive(Clone)]
struct Step {
    graph: Graph,
    node: usize,
    /// Where its results may have come from.
    routes: Vec<Route>,
}

impl Step {
    fn then(&self, label: &str) -> Self {
        Self { routes: self.routes.clone(), ..self.graph.step(label, vec![self.node]) }
    }

    /// Gives this step an input gate, and returns its index. Its results then come from there.
    fn add_gate(&mut self, target: Target) -> usize {
        let gate = self.graph.edit().time.add_gate(target, std::mem::take(&mut self.routes));
        self.routes.push(Route::from_step(gate));
        gate
    }

    /// This step, for results to which the watermark of its input does not apply.
    fn with_own_time(&self) -> Self {
        Self { routes: self.routes.iter().map(|it| it.with_own_time()).collect(), ..self.clone() }
    }

    fn interleaves(&self) -> bool {
        let plan = self.graph.edit();
        plan.time.interleaves(&plan, &self.routes)
    }

    /// Puts `other` into the same task, as an input of this step.
    fn and(mut self, other: &Self) -> Self {
        self.check_same_topology(other);
        self.graph.edit().nodes[self.node].parents.push(other.node);
        self.routes.extend(&other.routes);
        self.routes.sort_unstable();
        self.routes.dedup();
        self
    }

    fn join(&self, other: &Self, label: &str) -> Self {
        let step = self.then(label).and(other);
        step.graph.edit().nodes[step.node].is_join = true;
        step
    }

    /// Notes an input of this step that is outside its task.
    fn after(&self, other: &Self) {
        self.check_same_topology(other);
        self.graph.edit().nodes[self.node].remote = Some(other.node);
    }

    fn check_same_topology(&self, other: &Self) {
        assert!(Arc::ptr_eq(&self.graph.0, &other.graph.0), "steps of two topologies cannot meet");
    }

    /// Records a mistake, which the start reports.
    fn refuse(&self, problem: String) {
        self.graph.edit().problems.push(problem);
    }

    fn refuse_duplicate(&self, name: &str) {
        self.refuse(format!("two steps are named {name}: each needs its own name"));
    }

    fn edit_source(&self, edit: impl FnOnce(&mut Source)) {
        let mut plan = self.graph.edit();
        edit(plan.sources.iter_mut().find(|it| it.node == self.node).expect("a source step"));
    }

    fn read(
        &self,
        is_table: bool,
        reader: impl Fn(&mut Context, &RecordRef<'_>) -> Flow + Send + Sync + 'static,
    ) {
        self.edit_source(|source| {
            source.is_table |= is_table;
            source.readers.push(Arc::new(reader));
        });
    }

    /// Adds a step that writes a topic, and returns it with the index of the sink.
    fn sink(&self, topic: &str) -> (Self, usize) {
        let step = self.then(&format!("to {topic}"));
        (step, self.graph.edit().sink(topic))
    }

    /// Gives this step a store, and returns its index.
    fn store<K: Codec, V>(&self, name: &str, kind: &str) -> usize {
        let definition = format!("{kind}, key={}, value={}", format_of::<K>(), format_of::<V>());
        if self.graph.edit().stores.iter().any(|store| store.name == name) {
            self.refuse_duplicate(name);
        }
        let mut plan = self.graph.edit();
        let (topic, name, node) = (plan.changelog(name), name.to_owned(), self.node);
        plan.origins.key_schemas.insert(topic.clone(), K::registered_schema_id);
        plan.stores.push(StoreSpec {
            name,
            topic,
            is_global: false,
            definition,
            node,
            timed: None,
        });
        plan.stores.len() - 1
    }

    fn set_timed(&self, store: usize, timed: Arc<dyn Timed>) {
        self.graph.edit().stores[store].timed = Some(timed);
    }
}

/// Implements `Debug` for handles, whose operators have nothing to show.
macro_rules! opaque_debug {
    ($($name:ident<$($parameter:ident),*>),*) => {$(
        impl<$($parameter),*> std::fmt::Debug for $name<$($parameter),*> {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }
    )*};
}

opaque_debug! {
    Stream<K, V>, Table<K, V>, GlobalTable<K, V>, GroupedTable<K, V>,
    WindowedStream<K, V>, SessionStream<K, V>, WindowedTable<K, V, A>, KeyValueStore<K, V>
}
