//! Runs a topology without a broker, with the same tasks as in production.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use ottla_codec::{Codec, Encode, TypedTopic};
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{BatchBuilder, BatchIter, Compression, RecordCursor, RecordIter};

use crate::assignment::TaskId;
use crate::dsl::{Windowed, WindowedTable};
use crate::encoding::{input_key, input_value};
use crate::fault::{FailedRecord, Fault, Flow, ProcessError};
use crate::plan::Plan;
use crate::query::{self, Query, Queryable, WindowQueries};
use crate::store::{Pair, Store};
use crate::task::{Globals, Input, Settings, Task, TopicLimits, restore};

/// The most times that records may pass through topics for one input.
const MAX_ROUNDS: usize = 100_000;

/// A record that a topology has written.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TestRecord<K, V> {
    /// The key.
    pub key: K,
    /// The value.
    pub value: V,
    /// The timestamp, in milliseconds since the Unix epoch.
    pub timestamp: i64,
}

/// Runs a topology on the calling thread, without a broker. Every topic has one partition, each
/// input is processed and committed at once, and the clock moves only when it is told to.
pub struct TestDriver {
    plan: Arc<Plan>,
    settings: Arc<Settings>,
    tasks: Vec<Task>,
    globals: Globals,
    changelogs: Vec<(usize, RecordCursor)>,
    output: BTreeMap<String, Vec<RecordCursor>>,
    ends: BTreeMap<String, Offset>,
    failures: Vec<FailedRecord>,
    wall_ms: i64,
}

/// Creates a driver. It sets the limits of the topics and the timer in `settings` itself.
#[must_use]
pub fn start(plan: Arc<Plan>, settings: &Settings, wall_ms: i64) -> TestDriver {
    let topic = TopicLimits { partitions: 1, max_record_bytes: usize::MAX };
    let (sinks, changelogs) = (vec![topic; plan.sinks.len()], vec![topic; plan.stores.len()]);
    let global = || Rc::new(RefCell::new(Store::in_memory(topic.max_record_bytes)));
    let mut driver = TestDriver {
        globals: plan.stores.iter().map(|store| store.is_global.then(global)).collect(),
        plan,
        settings: Arc::new(Settings { sinks, changelogs, sleep: None, ..*settings }),
        tasks: Vec::new(),
        changelogs: Vec::new(),
        output: BTreeMap::new(),
        ends: BTreeMap::new(),
        failures: Vec::new(),
        wall_ms,
    };
    driver.restart();
    driver
}

impl TestDriver {
    /// Processes a record of an input topic.
    ///
    /// # Errors
    /// The topology does not read the topic, or a record has failed under the policy to stop.
    pub fn send<K, V>(
        &mut self,
        topic: &(impl TypedTopic<K, V> + ?Sized),
        key: impl Encode<K>,
        value: impl Encode<V>,
        timestamp: i64,
    ) -> Result<(), ProcessError> {
        let (topic, mut batch) = (topic.topic_name(), BatchBuilder::new());
        let (mut key_buffer, mut value_buffer) = (Vec::new(), Vec::new());
        let key = key.encode_in(&mut key_buffer).map_err(ProcessError::new)?;
        let value = value.encode_in(&mut value_buffer).map_err(ProcessError::new)?;
        batch.push(timestamp, key, value, &[]);
        let batch = self.append(topic, &batch);
        if !self.deliver(topic, &batch).map_err(ProcessError)? {
            return Err(ProcessError::new(format_args!("the topology does not read {topic}")));
        }
        self.run(Waker::noop()).map_err(ProcessError)
    }

    /// Takes the records that were written to a topic since the last call.
    ///
    /// # Errors
    /// The topology does not write the topic, or a record is not of these types.
    pub fn read<K: Codec, V: Codec>(
        &mut self,
        topic: &(impl TypedTopic<K, V> + ?Sized),
    ) -> Result<Vec<TestRecord<K, V>>, ProcessError> {
        let topic = topic.topic_name();
        if !self.plan.sinks.iter().any(|sink| sink == topic) {
            return Err(ProcessError::new(format_args!("the topology does not write {topic}")));
        }
        let mut records = Vec::new();
        for mut batch in self.output.remove(topic).unwrap_or_default() {
            while let Ok(record) = batch.peek() {
                let key = input_key(record.key).map_err(ProcessError)?;
                let value = input_value(record.value).map_err(ProcessError)?;
                records.push(TestRecord { key, value, timestamp: record.timestamp });
                batch.advance(record.size);
            }
        }
        Ok(records)
    }

    /// Takes the records that the error policy has skipped or would have sent to dead letters.
    pub fn failures(&mut self) -> Vec<FailedRecord> {
        std::mem::take(&mut self.failures)
    }

    /// The wall clock, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn clock(&self) -> i64 {
        self.wall_ms
    }

    /// Moves the wall clock, which fires timers and the idle timeout.
    ///
    /// # Errors
    /// A result has failed under the policy to stop.
    pub fn advance_clock(&mut self, by: Duration) -> Result<(), ProcessError> {
        self.wall_ms = (self.wall_ms + crate::millis(by)).min(crate::MAX_TIME);
        self.tasks.iter_mut().for_each(|task| task.on_caught_up(self.wall_ms));
        self.run(Waker::noop()).map_err(ProcessError)
    }

    /// Waits for the calls of async steps. The driver applies no timeout and no backoff to them.
    ///
    /// # Errors
    /// A record has failed under the policy to stop.
    pub async fn settle(&mut self) -> Result<(), ProcessError> {
        let settled = std::future::poll_fn(|cx| {
            self.run(cx.waker()).map_err(ProcessError)?;
            if self.tasks.iter().all(Task::can_commit) {
                Poll::Ready(Ok(()))
            } else {
                Poll::Pending
            }
        });
        settled.await
    }

    /// Rebuilds all tasks from their changelogs. Input that is not committed yet is discarded.
    pub fn restart(&mut self) {
        self.tasks.clear();
        for (index, part) in self.plan.subtopologies.iter().enumerate() {
            let (id, globals) = (TaskId::new(index, 0), self.globals.clone());
            let mut task = Task::new(self.plan.clone(), self.settings.clone(), id, globals);
            for (store, batch) in self.changelogs.iter().filter(|it| part.stores.contains(&it.0)) {
                let restored =
                    restore(&self.plan.stores[*store], task.store(*store), batch.clone());
                restored.expect("a task wrote this changelog");
            }
            let inputs = part.sources.iter().map(|source| Input::new(*source, Offset::ZERO));
            task.start(self.wall_ms, inputs.collect());
            task.inputs.iter_mut().for_each(|it| it.push(Vec::new(), Offset::ZERO, Some(0)));
            self.tasks.push(task);
        }
    }

    /// Reads the value of a key.
    ///
    /// # Errors
    /// The table has no store in this topology.
    pub fn get<K: Codec, V: Codec>(
        &mut self,
        table: &impl Queryable<K, V>,
        key: impl Encode<K>,
    ) -> Result<Option<V>, ProcessError> {
        let found = self.query(table.store_name(), query::key(&key).map(|key| Query::row(&key)))?;
        Ok(query::rows::<K, V>(&found).map_err(ProcessError)?.pop().map(|(_, value)| value))
    }

    /// Reads a range of keys, in the order of their encodings.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    pub fn range<K: Codec, V: Codec>(
        &mut self,
        table: &impl Queryable<K, V>,
        keys: impl RangeBounds<K>,
    ) -> Result<Vec<(K, V)>, ProcessError> {
        let found = self.query(table.store_name(), Query::rows(&keys, usize::MAX))?;
        query::rows(&found).map_err(ProcessError)
    }

    /// Reads the open and the retained windows of a key that start in a range.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    pub fn windows<K: Codec, V, A: Codec>(
        &mut self,
        table: &WindowedTable<K, V, A>,
        key: impl Encode<K>,
        starts: impl RangeBounds<i64>,
    ) -> Result<Vec<(Windowed<K>, A)>, ProcessError> {
        let queries = WindowQueries::of(table);
        let query = query::key(&key).map(|key| queries.by_key(&key, &starts));
        queries.decode(self.query(Some(&queries.store), query)?).map_err(ProcessError)
    }

    fn query(&mut self, name: Option<&str>, query: Flow<Query>) -> Result<Vec<Pair>, ProcessError> {
        let found = query.and_then(|query| {
            let store = query::store_index(&self.plan, name)?;
            if let Some(global) = &self.globals[store] {
                return query.run(&mut global.borrow_mut());
            }
            let task = self.plan.subtopologies.iter().position(|it| it.stores.contains(&store));
            query.run(self.tasks[task.expect("the plan has no unused store")].store(store))
        });
        found.map_err(ProcessError)
    }

    /// Gives a batch the next offsets of a topic.
    fn append(&mut self, topic: &str, batch: &BatchBuilder) -> RecordCursor {
        let end = self.ends.entry(topic.to_owned()).or_insert(Offset::ZERO);
        let base = std::mem::replace(end, end.plus(batch.len() as i64));
        cursor(batch, base)
    }

    /// Returns whether anything reads the topic.
    fn deliver(&mut self, topic: &str, batch: &RecordCursor) -> Flow<bool> {
        let mut is_read = false;
        for (spec, global) in self.plan.stores.iter().zip(&self.globals) {
            if let Some(global) = global.as_ref().filter(|_| spec.topic == topic) {
                restore(spec, &mut global.borrow_mut(), batch.clone())?;
                is_read = true;
            }
        }
        let mut inputs = self.tasks.iter_mut().flat_map(|task| &mut task.inputs);
        if let Some(input) = inputs.find(|input| self.plan.sources[input.source].topic == topic) {
            input.push(vec![batch.clone()], self.ends[topic], Some(0));
            is_read = true;
        }
        Ok(is_read)
    }

    fn run(&mut self, waker: &Waker) -> Flow {
        for _ in 0..MAX_ROUNDS {
            let mut is_busy = false;
            for index in 0..self.tasks.len() {
                is_busy |= self.run_task(index, waker).inspect_err(|_| self.restart())?;
            }
            if !is_busy {
                return Ok(());
            }
        }
        Err(Fault::fatal("the topology does not come to rest: records or timers form a loop"))
    }

    fn run_task(&mut self, index: usize, waker: &Waker) -> Flow<bool> {
        let task = &mut self.tasks[index];
        let mut is_busy = task.run(self.wall_ms, 1_000, false, waker)?;
        if !task.can_commit() {
            return Ok(is_busy);
        }
        let prepared = task.prepare()?.unwrap_or_default();
        task.commit();
        self.failures.extend(prepared.failures);
        let changes = prepared.changelogs.iter();
        self.changelogs.extend(changes.map(|it| (it.target, cursor(&it.batch, Offset::ZERO))));
        for output in prepared.output {
            let topic = self.plan.sinks[output.target].clone();
            let batch = self.append(&topic, &output.batch);
            is_busy |= self.deliver(&topic, &batch)?;
            self.output.entry(topic).or_default().push(batch);
        }
        Ok(is_busy)
    }
}

impl std::fmt::Debug for TestDriver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TestDriver").field("clock", &self.wall_ms).finish_non_exhaustive()
    }
}

pub(crate) fn cursor(batch: &BatchBuilder, base: Offset) -> RecordCursor {
    let bytes = batch.build(base, LeaderEpoch::NONE, Compression::None);
    let batch = BatchIter::new(&bytes).next().and_then(Result::ok).expect("it was just built");
    let records = RecordIter::of_batch(&bytes, &batch, usize::MAX);
    records.and_then(|it| RecordCursor::new(batch.header, it, base)).expect("it was just built")
}
