//! Custom steps with key-value stores and durable timers.

use std::marker::PhantomData;
use std::ops::RangeBounds;
use std::sync::Arc;

use ottla_codec::Codec;

use super::port::StreamPort;
use super::{Graph, Stream};
use crate::encoding::{Stamped, encoded, state};
use crate::fault::{Fault, Flow, ProcessError};
use crate::key_order::KeyRange;
use crate::plan::Timed;
use crate::query::{self, Queryable};
use crate::store::versions::RowVersion;
use crate::store::{Queue, Register, Store, View};
use crate::task::Context;
use crate::time::{Lag, Lineage, Route, Target};

const EVENT_TIMERS: Queue = Queue { entries: 0, reader: 0 };
const CLOCK_TIMERS: Queue = Queue { entries: 1, reader: 1 };
const STREAM_TIME: Register = Register(2);

/// A custom step. It keeps its state in stores, so that the state is committed and restored.
pub trait Processor<K, V>: Send + Sync + 'static {
    /// The values that it forwards.
    type Output: 'static;

    /// Handles a record.
    ///
    /// # Errors
    /// The record's effects are undone, and it follows the error policy.
    fn process(
        &self,
        context: &mut ProcessorContext<'_, K, Self::Output>,
        key: &K,
        value: &V,
    ) -> Result<(), ProcessError>;

    /// Handles a timer that was scheduled for `key`.
    ///
    /// # Errors
    /// As [`process`](Self::process).
    fn on_timer(
        &self,
        context: &mut ProcessorContext<'_, K, Self::Output>,
        key: &K,
        timer: Timer,
    ) -> Result<(), ProcessError> {
        _ = (context, key, timer);
        Ok(())
    }
}

/// When a timer fires, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Timer {
    /// When the processor's watermark has reached this.
    EventTime(i64),
    /// When the wall clock has reached this, give or take 100 ms.
    WallClock(i64),
}

impl Timer {
    fn place(self) -> (Queue, i64) {
        match self {
            Self::EventTime(time) => (EVENT_TIMERS, time),
            Self::WallClock(time) => (CLOCK_TIMERS, time),
        }
    }
}

/// A store for processors. Each task has its own part of it.
pub struct KeyValueStore<K, V> {
    id: StoreId,
    name: Arc<str>,
    types: PhantomData<fn() -> (K, V)>,
}

/// Names a [`KeyValueStore`] in [`Stream::process`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreId(usize);

impl<K, V> KeyValueStore<K, V> {
    /// The id with which a processor declares that it uses this store.
    #[must_use]
    pub fn id(&self) -> StoreId {
        self.id
    }
}

impl<K, V> Clone for KeyValueStore<K, V> {
    fn clone(&self) -> Self {
        Self { id: self.id, name: self.name.clone(), types: PhantomData }
    }
}

impl<K, V> Queryable<K, V> for KeyValueStore<K, V> {
    fn store_name(&self) -> Option<&str> {
        Some(&self.name)
    }
}

impl Graph {
    /// Adds a store for processors.
    pub fn store<K: Codec, V>(&self, name: &str) -> KeyValueStore<K, V> {
        let id =
            StoreId(self.step(&format!("store {name}"), Vec::new()).store::<K, V>(name, "store"));
        KeyValueStore { id, name: name.into(), types: PhantomData }
    }
}

struct Wiring<K, O> {
    timers: usize,
    stores: Vec<StoreId>,
    out: StreamPort<K, O>,
}

/// What a processor can do for the current record or timer. If a method fails, so does the record,
/// even if the processor ignores the error.
pub struct ProcessorContext<'a, K, O> {
    cx: &'a mut Context,
    wiring: &'a Wiring<K, O>,
    key: &'a K,
    time: i64,
    result: Flow,
}

impl<K: Codec, O> ProcessorContext<'_, K, O> {
    /// The timestamp of the record, or the time of the timer.
    #[must_use]
    pub fn timestamp(&self) -> i64 {
        self.time
    }

    /// The highest timestamp that the processor has accepted in this task.
    #[must_use]
    pub fn stream_time(&self) -> i64 {
        self.cx.stores[self.wiring.timers].register(STREAM_TIME).max(self.watermark())
    }

    /// The event time that all partitions before the processor have reached; -1 at first.
    #[must_use]
    pub fn watermark(&self) -> i64 {
        self.cx.stores[self.wiring.timers].register(Register::TIME)
    }

    /// The wall clock, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn wall_clock(&self) -> i64 {
        self.cx.wall_ms
    }

    /// Passes a value to the following steps, with the current key and timestamp.
    pub fn forward(&mut self, value: &O) -> Result<(), ProcessError> {
        self.attempt(|it| it.wiring.out.emit(it.cx, it.key, value, it.time))
    }

    /// Reads a value.
    pub fn get<S: Codec, T: Codec>(
        &mut self,
        store: &KeyValueStore<S, T>,
        key: &S,
    ) -> Result<Option<T>, ProcessError> {
        self.attempt(|it| Ok(it.cx.row(it.index(store)?, key, RowVersion::Current)?.0))
    }

    /// Reads up to `limit` entries, in key order: numbers by value, others by their encoding.
    pub fn range<S: Codec, T: Codec>(
        &mut self,
        store: &KeyValueStore<S, T>,
        keys: impl RangeBounds<S>,
        limit: usize,
    ) -> Result<Vec<(S, T)>, ProcessError> {
        self.attempt(|it| {
            let store = it.index(store)?;
            let range = KeyRange::new(&keys)?;
            query::rows(&range.scan(&mut it.cx.stores[store], View::Current, limit)?)
        })
    }

    /// Writes a value. The key must not be null.
    pub fn put<S: Codec, T: Codec>(
        &mut self,
        store: &KeyValueStore<S, T>,
        key: &S,
        value: &T,
    ) -> Result<(), ProcessError> {
        self.attempt(|it| it.write(it.index(store)?, key, Some(value)))
    }

    /// Deletes a value.
    pub fn delete<S: Codec, T: Codec>(
        &mut self,
        store: &KeyValueStore<S, T>,
        key: &S,
    ) -> Result<(), ProcessError> {
        self.attempt(|it| it.write(it.index(store)?, key, None::<&T>))
    }

    /// Schedules a timer for the current key. It survives restarts, and fires once however often it
    /// was scheduled.
    pub fn schedule(&mut self, timer: Timer) -> Result<(), ProcessError> {
        self.attempt(|it| {
            let ((queue, time), key) = (timer.place(), encoded(it.key)?.ok_or_else(null_key)?);
            queue.push(&mut it.cx.stores[it.wiring.timers], time, &key, &[])
        })
    }

    /// Cancels a timer of the current key, if it has not fired.
    pub fn cancel(&mut self, timer: Timer) -> Result<(), ProcessError> {
        self.attempt(|it| {
            let ((queue, time), key) = (timer.place(), encoded(it.key)?.ok_or_else(null_key)?);
            it.cx.stores[it.wiring.timers].delete(&queue.key(time, &key))
        })
    }

    fn write(&mut self, store: usize, key: &impl Codec, value: Option<&impl Codec>) -> Flow {
        let (slot, _) = self.cx.row_slot(store, key)?.ok_or_else(null_key)?;
        self.cx.write(store, slot, value, self.time)
    }

    fn index<S, T>(&self, store: &KeyValueStore<S, T>) -> Flow<usize> {
        if self.wiring.stores.contains(&store.id) {
            return Ok(store.id.0);
        }
        Err(Fault::fatal(format_args!("pass the id of the store {} to process", store.name)))
    }

    fn attempt<T>(&mut self, work: impl FnOnce(&mut Self) -> Flow<T>) -> Result<T, ProcessError> {
        work(self).map_err(|fault| {
            let error = ProcessError::new(&fault);
            if self.result.is_ok() {
                self.result = Err(fault);
            }
            error
        })
    }
}

fn null_key() -> Box<Fault> {
    Fault::record("a store or a timer needs a key", "it is null")
}

struct Hosted<K, V, P: Processor<K, V>> {
    processor: P,
    wiring: Wiring<K, P::Output>,
}

impl<K, O> Wiring<K, O> {
    fn call(
        &self,
        cx: &mut Context,
        key: &K,
        time: i64,
        call: impl FnOnce(&mut ProcessorContext<'_, K, O>) -> Result<(), ProcessError>,
    ) -> Flow {
        let mut context = ProcessorContext { cx, wiring: self, key, time, result: Ok(()) };
        // The guard keeps the cause if the processor unwraps an error of a store.
        let result = crate::fault::guarded(|| call(&mut context).map_err(|error| error.0));
        context.result.and(result)
    }
}

impl<K: Codec, V, P: Processor<K, V>> Timed for Hosted<K, V, P> {
    fn next_due(&self, store: &Store) -> i64 {
        EVENT_TIMERS.next(store)
    }

    fn next_due_by_clock(&self, store: &Store) -> i64 {
        CLOCK_TIMERS.next(store)
    }

    fn lag(&self) -> Lag {
        Lag::NONE
    }

    fn advance(&self, cx: &mut Context) -> Flow {
        let timers = self.wiring.timers;
        let now = cx.stores[timers].register(Register::TIME);
        self.fire(cx, Timer::EventTime, now)?;
        self.fire(cx, Timer::WallClock, cx.wall_ms)
    }
}

impl<K: Codec, V, P: Processor<K, V>> Hosted<K, V, P> {
    fn fire(&self, cx: &mut Context, timer: fn(i64) -> Timer, now: i64) -> Flow {
        let (timers, queue) = (self.wiring.timers, timer(now).place().0);
        for (entry, _) in queue.take_due(&mut cx.stores[timers], now)? {
            let ((time, key), store) = (Queue::parse(&entry)?, &mut cx.stores[timers]);
            // An earlier timer may have scheduled one before this, or cancelled this.
            if queue.next(store) < time {
                break;
            }
            if store.get(&entry)?.is_none() {
                continue;
            }
            store.delete(&entry)?;
            let value = Stamped { timestamp: time, is_closed: false, bytes: None };
            cx.emit_due(timers, key, &value, |cx| {
                let key = state(Some(key))?;
                self.wiring
                    .call(cx, &key, time, |it| self.processor.on_timer(it, &key, timer(time)))
            })?;
        }
        Ok(())
    }
}

impl<K: Codec, V: Codec> Stream<K, V> {
    /// Runs a processor that uses these stores. `name` names the store of its timers.
    pub fn process<P: Processor<K, V>>(
        &self,
        name: &str,
        stores: &[StoreId],
        processor: P,
    ) -> Stream<K, P::Output> {
        let input = self.partitioned(name);
        let mut step = input.step.then(&format!("process {name}"));
        for StoreId(store) in stores {
            let mut plan = step.graph.edit();
            let node = plan.stores[*store].node;
            plan.nodes[step.node].parents.push(node);
        }
        let timers = step.store::<K, ()>(name, "processor");
        let gate = step.add_gate(Target::Store(timers));
        let output = Stream::new(step, false);
        let wiring = Wiring { timers, stores: stores.to_vec(), out: output.port.clone() };
        let hosted = Arc::new(Hosted::<K, V, P> { processor, wiring });
        output.step.set_timed(timers, hosted.clone());
        input.attach(move |cx, key, value, time| {
            let partition_time = cx.observe(gate, time)?;
            if time > cx.stores[timers].register(STREAM_TIME) && !cx.is_in_future(time) {
                cx.stores[timers].set_register(STREAM_TIME, time);
            }
            cx.with_lineage(Lineage { route: Route::from_step(gate), partition_time }, |cx| {
                hosted.wiring.call(cx, key, time, |it| hosted.processor.process(it, key, value))
            })
        });
        output
    }
}
