//! Runs a topology without a broker, with the same tasks as in production.

mod cluster;

use std::ops::RangeBounds;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use cluster::Cluster;
use ottla_codec::{Codec, Encode, TypedTopic};
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{BatchBuilder, BatchIter, Compression, RecordCursor, RecordIter};

use crate::dsl::{Windowed, WindowedTable};
use crate::encoding::{input_key, input_value};
use crate::fault::{FailedRecord, Flow, ProcessError};
use crate::plan::Plan;
use crate::query::{self, Query, Queryable, WindowQueries};
use crate::store::Pair;
use crate::task::{Settings, TopicLimits};
use crate::time::Watermark;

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

/// Runs a topology on the calling thread, without a broker. Unless it is paused, each input is
/// processed and committed at once. The clock moves only when it is told to.
pub struct TestDriver {
    pub(crate) cluster: Cluster,
    is_paused: bool,
}

/// Creates a driver with one partition. It sets the limits and the timer in `settings` itself.
#[must_use]
pub fn start(plan: Arc<Plan>, settings: &Settings, wall_ms: i64) -> TestDriver {
    let mut driver = start_partitioned(plan, settings, wall_ms, 1, None);
    driver.cluster.skips_idle_timeout = true;
    driver
}

/// Creates a driver whose topics all have this many partitions, at least one.
#[must_use]
pub fn start_partitioned(
    plan: Arc<Plan>,
    settings: &Settings,
    wall_ms: i64,
    partitions: i32,
    seed: Option<u64>,
) -> TestDriver {
    let topic = TopicLimits { partitions, max_record_bytes: usize::MAX };
    let (sinks, changelogs) = (vec![topic; plan.sinks.len()], vec![topic; plan.stores.len()]);
    let settings = Settings { sinks, changelogs, sleep: None, ..settings.clone() };
    let mut cluster = Cluster::new(plan, settings, partitions, wall_ms);
    cluster.random = seed.map(fastrand::Rng::with_seed);
    TestDriver { cluster, is_paused: false }
}

impl TestDriver {
    /// Processes a record of an input topic, in the partition that Kafka's Java producer chooses
    /// for its key. A null key goes to partition 0.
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
        let mut buffer = Vec::new();
        let bytes = key.encode_in(&mut buffer).map_err(ProcessError::new)?;
        let Cluster { settings, partitions, .. } = &self.cluster;
        let partition = bytes.map_or(0, |bytes| (settings.partitioner)(bytes, *partitions));
        self.send_to(topic, partition, key, value, timestamp)
    }

    /// Like [`send`](Self::send), to a given partition.
    ///
    /// # Errors
    /// As [`send`](Self::send), or there is no such partition.
    pub fn send_to<K, V>(
        &mut self,
        topic: &(impl TypedTopic<K, V> + ?Sized),
        partition: i32,
        key: impl Encode<K>,
        value: impl Encode<V>,
        timestamp: i64,
    ) -> Result<(), ProcessError> {
        if !(0..self.cluster.partitions).contains(&partition) {
            return Err(ProcessError::new(format_args!("the driver has no partition {partition}")));
        }
        let (topic, mut batch) = (topic.topic_name(), BatchBuilder::new());
        let (mut key_buffer, mut value_buffer) = (Vec::new(), Vec::new());
        let key = key.encode_in(&mut key_buffer).map_err(ProcessError::new)?;
        let value = value.encode_in(&mut value_buffer).map_err(ProcessError::new)?;
        batch.push(timestamp, key, value, &[]);
        if !self.cluster.append(topic, partition, &batch).map_err(ProcessError)? {
            return Err(ProcessError::new(format_args!("the topology does not read {topic}")));
        }
        self.run(Waker::noop()).map_err(ProcessError)
    }

    /// Stops processing, so that the records that are sent form a backlog.
    pub fn pause(&mut self) {
        self.is_paused = true;
    }

    /// Processes the backlog, and further input at once.
    ///
    /// # Errors
    /// A record has failed under the policy to stop.
    pub fn resume(&mut self) -> Result<(), ProcessError> {
        self.is_paused = false;
        self.run(Waker::noop()).map_err(ProcessError)
    }

    /// Sets whether tasks crash at moments chosen by the seed, and resume from their last commit.
    pub fn inject_crashes(&mut self, crashes: bool) {
        self.cluster.crashes = crashes;
        self.cluster.random.get_or_insert_with(|| fastrand::Rng::with_seed(0));
    }

    /// The lowest watermark of all tasks, unless no step depends on time.
    #[must_use]
    pub fn watermark(&self) -> Option<Watermark> {
        self.cluster.slots.iter().filter_map(|it| it.task.watermark()).min_by_key(|it| it.time)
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
        if !self.cluster.plan.sinks.iter().any(|sink| sink == topic) {
            return Err(ProcessError::new(format_args!("the topology does not write {topic}")));
        }
        let mut records = Vec::new();
        for mut batch in self.cluster.output.remove(topic).unwrap_or_default() {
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
        std::mem::take(&mut self.cluster.failures)
    }

    /// The wall clock, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn clock(&self) -> i64 {
        self.cluster.wall_ms
    }

    /// Moves the wall clock, which fires timers and the idle timeout.
    ///
    /// # Errors
    /// A result has failed under the policy to stop.
    pub fn advance_clock(&mut self, by: Duration) -> Result<(), ProcessError> {
        self.cluster.wall_ms = (self.cluster.wall_ms + crate::millis(by)).min(crate::MAX_TIME);
        self.run(Waker::noop()).map_err(ProcessError)
    }

    /// Waits for the calls of async steps. The driver applies no timeout and no backoff to them.
    ///
    /// # Errors
    /// A record has failed under the policy to stop.
    pub async fn settle(&mut self) -> Result<(), ProcessError> {
        let settled = std::future::poll_fn(|cx| {
            self.run(cx.waker()).map_err(ProcessError)?;
            if self.is_paused || self.cluster.slots.iter().all(|slot| slot.task.can_commit()) {
                Poll::Ready(Ok(()))
            } else {
                Poll::Pending
            }
        });
        settled.await
    }

    /// Rebuilds all tasks from their changelogs. Input that is not committed yet is discarded,
    /// unless the driver is paused.
    pub fn restart(&mut self) {
        if !self.is_paused {
            self.cluster.discard_input();
        }
        self.cluster.restart();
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
            let store = query::store_index(&self.cluster.plan, name)?;
            if let Some(global) = &self.cluster.globals[store] {
                return query.run(&mut global.borrow_mut());
            }
            let mut found = Vec::new();
            // The store is empty in the tasks of other sub-topologies.
            for slot in &mut self.cluster.slots {
                found.extend(query.run(slot.task.store(store))?);
            }
            query.sort(&mut found);
            Ok(found)
        });
        found.map_err(ProcessError)
    }

    fn run(&mut self, waker: &Waker) -> Flow {
        if self.is_paused {
            return Ok(());
        }
        self.cluster.run(waker).inspect_err(|_| self.restart())
    }
}

impl std::fmt::Debug for TestDriver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TestDriver").field("clock", &self.cluster.wall_ms).finish_non_exhaustive()
    }
}

pub(crate) fn cursor(batch: &BatchBuilder, base: Offset) -> RecordCursor {
    let bytes = batch.build(base, LeaderEpoch::NONE, Compression::None);
    let batch = BatchIter::new(&bytes).next().and_then(Result::ok).expect("it was just built");
    let records = RecordIter::of_batch(&bytes, &batch, usize::MAX);
    records.and_then(|it| RecordCursor::new(batch.header, it, base)).expect("it was just built")
}
