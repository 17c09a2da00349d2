//! Windowed aggregates: their definitions and their DSL. `state` stores and closes windows of every
//! kind; `fixed`, `sliding` and `session` decide which windows a record belongs to.

mod fixed;
mod session;
mod sliding;
pub(crate) mod state;

use std::sync::Arc;
use std::time::Duration;

use ottla_codec::{Codec, CodecError};
use state::{Shape, WindowState};

use super::Stream;
use super::group::{Fold, aggregator, reducer};
use crate::fault::Flow;
use crate::millis;
use crate::store::Register;
use crate::task::Context;
use crate::time::{Lineage, Target};

/// The most hopping windows that one record may belong to.
const MAX_OVERLAP: i64 = 100_000;

/// Windows of a fixed size, by event time. Each accepts the records of an input partition until
/// that partition has passed its end by the grace period, and closes when all have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Windows {
    shape: Shape,
    grace: i64,
    retention: i64,
}

impl Windows {
    /// Adjacent windows, aligned to the Unix epoch. The end is not part of a window.
    #[must_use]
    pub fn tumbling(size: Duration, grace: Duration) -> Self {
        Self::hopping(size, size, grace)
    }

    /// Overlapping windows, one of which starts every `advance`.
    #[must_use]
    pub fn hopping(size: Duration, advance: Duration, grace: Duration) -> Self {
        Self::new(Shape::Fixed { size: millis(size), advance: millis(advance) }, grace)
    }

    /// One window for each distinct set of records that are at most `size` apart (KIP-450). The end
    /// is part of a window.
    #[must_use]
    pub fn sliding(size: Duration, grace: Duration) -> Self {
        Self::new(Shape::Sliding { size: millis(size) }, grace)
    }

    /// Keeps closed windows for queries for this much event time. By default they are deleted.
    #[must_use]
    pub fn retention(self, retention: Duration) -> Self {
        Self { retention: millis(retention), ..self }
    }

    fn new(shape: Shape, grace: Duration) -> Self {
        Self { shape, grace: millis(grace), retention: 0 }
    }
}

/// Periods of activity of a key, from its first record to its last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionWindows(Windows);

impl SessionWindows {
    /// Records at most `gap` apart share a session, which closes `gap + grace` after its end.
    #[must_use]
    pub fn new(gap: Duration, grace: Duration) -> Self {
        Self(Windows::new(Shape::Session { gap: millis(gap) }, grace))
    }

    /// As [`Windows::retention`].
    #[must_use]
    pub fn retention(self, retention: Duration) -> Self {
        Self(self.0.retention(retention))
    }
}

/// A key with a window. It is encoded like a session key of Kafka Streams: key, end, start.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct Windowed<K> {
    /// The key of the records.
    pub key: K,
    /// The window's start, in milliseconds since the Unix epoch.
    pub start: i64,
    /// The window's end.
    pub end: i64,
}

impl<K> Windowed<K> {
    /// Combines a key and a window.
    pub fn new(key: K, start: i64, end: i64) -> Self {
        Self { key, start, end }
    }
}

impl<K: Codec> Codec for Windowed<K> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        self.key.encode(out)?;
        self.end.encode(out)?;
        self.start.encode(out)
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let parts = bytes.split_last_chunk::<16>();
        let (key, times) = parts.ok_or_else(|| CodecError::new("it has no window"))?;
        let (end, start) = times.split_at(8);
        Ok(Self::new(K::decode(key)?, i64::decode(start)?, i64::decode(end)?))
    }

    fn registered_schema_id() -> Option<i32> {
        K::registered_schema_id()
    }
}

/// An aggregate `A` of the values `V` for each key and window. It can be queried.
pub struct WindowedTable<K, V, A> {
    pub(crate) name: String,
    pub(crate) shape: Shape,
    updates: Stream<Windowed<K>, Option<A>>,
    finals: Stream<Windowed<K>, A>,
    late: Stream<K, V>,
}

impl<K, V, A> WindowedTable<K, V, A> {
    /// Every update of a window. `None` retracts a session that has grown or merged.
    pub fn to_stream(&self) -> Stream<Windowed<K>, Option<A>> {
        self.updates.clone()
    }

    /// One result for each window, when it closes, in the order of the windows' ends.
    pub fn final_results(&self) -> Stream<Windowed<K>, A> {
        self.finals.clone()
    }

    /// The records that were too far out of order for any window.
    pub fn late_records(&self) -> Stream<K, V> {
        self.late.clone()
    }
}

/// A stream in windows, ready to be aggregated.
pub struct WindowedStream<K, V>(Stream<K, V>, Windows);

/// A stream in sessions, ready to be aggregated.
pub struct SessionStream<K, V>(WindowedStream<K, V>);

impl<K: Codec + Clone, V: Codec> Stream<K, V> {
    /// Groups the records of each key into windows.
    pub fn windowed_by(&self, windows: Windows) -> WindowedStream<K, V> {
        if let Shape::Fixed { size, advance } = windows.shape
            && !((1..=size).contains(&advance) && size / advance <= MAX_OVERLAP)
        {
            self.step.refuse(format!(
                "a window of {size} ms cannot advance by {advance} ms: the advance must be at \
                 least 1 ms and 1/{MAX_OVERLAP} of the size, and at most the size"
            ));
        }
        WindowedStream(self.clone(), windows)
    }

    /// Groups the records of each key into sessions.
    pub fn windowed_by_session(&self, sessions: SessionWindows) -> SessionStream<K, V> {
        SessionStream(self.windowed_by(sessions.0))
    }
}

/// A record on its way into windows.
struct Event<'a, K, V> {
    key: &'a K,
    value: &'a V,
    time: i64,
    /// The time that decides which windows are closed to this record.
    now: i64,
}

impl<K: Codec + Clone, V: Codec> WindowedStream<K, V> {
    /// Counts the records of each window.
    pub fn count(&self, name: &str) -> WindowedTable<K, V, i64> {
        self.fold(name, "count", |count, _| count.unwrap_or(0) + 1)
    }

    /// Combines the values of each window, starting with the first.
    pub fn reduce(
        &self,
        name: &str,
        add: impl Fn(V, &V) -> V + Send + Sync + 'static,
    ) -> WindowedTable<K, V, V>
    where
        V: Clone,
    {
        self.fold(name, "reduce", reducer(add))
    }

    /// Folds the values of each window into `initial`.
    pub fn aggregate<A: Codec + Clone + Sync>(
        &self,
        name: &str,
        initial: A,
        add: impl Fn(A, &V) -> A + Send + Sync + 'static,
    ) -> WindowedTable<K, V, A> {
        self.fold(name, "aggregate", aggregator(initial, add))
    }

    fn fold<A: Codec>(
        &self,
        name: &str,
        kind: &str,
        add: impl Fold<V, A>,
    ) -> WindowedTable<K, V, A> {
        self.build(name, kind, move |state, cx, event| match state.windows.shape {
            Shape::Fixed { size, advance } => fixed::add(state, cx, event, size, advance, &add),
            Shape::Sliding { size } => sliding::add(state, cx, event, size, &add),
            Shape::Session { .. } => unreachable!("sessions have a stream type of their own"),
        })
    }

    /// Adds the step. `add` returns whether any window took the record.
    fn build<A: Codec, F>(&self, name: &str, kind: &str, add: F) -> WindowedTable<K, V, A>
    where
        F: Fn(&WindowState<K, A>, &mut Context, &Event<'_, K, V>) -> Flow<bool>,
        F: Send + Sync + 'static,
    {
        let (input, windows) = (self.0.partitioned(name), self.1);
        let definition = format!("{kind} {}", windows.shape);
        let mut step = input.step.then(&format!("{name}: {definition}"));
        let store = step.store::<K, A>(name, &definition);
        let late_step = step.with_own_time();
        let interleaves = step.interleaves();
        let gate = step.add_gate(Target::Store(store));
        let (updates, finals) = (Stream::new(step.clone(), true), Stream::new(step.clone(), true));
        let state = WindowState {
            store,
            windows,
            interleaves,
            updates: updates.port.clone(),
            finals: finals.port.clone(),
        };
        let state = Arc::new(state);
        step.set_timed(store, state.clone());
        let step_name = Arc::from(name);
        let late = input.pipe(late_step, move |cx, key, value, time, late| {
            if key.is_null() {
                return cx.drop_null_key();
            }
            let partition_time = cx.observe(gate, time)?;
            let watermark = cx.stores[store].register(Register::TIME);
            if let Some(now) = state.admit(cx, time, partition_time, watermark) {
                let event = Event { key, value, time, now };
                if cx.with_lineage(Lineage::result_of(gate), |cx| add(&state, cx, &event))? {
                    return Ok(());
                }
            }
            cx.on_late(&step_name, key, value, time)?;
            cx.with_lineage(cx.lineage.with_own_time(), |cx| late.emit(cx, key, value, time))
        });
        WindowedTable { name: name.to_owned(), shape: windows.shape, updates, finals, late }
    }
}

impl<K: Codec + Clone, V: Codec> SessionStream<K, V> {
    /// Counts the records of each session.
    pub fn count(&self, name: &str) -> WindowedTable<K, V, i64> {
        self.fold(name, "count", |count, _| count.unwrap_or(0) + 1, |a, b| a + b)
    }

    /// Combines the values of each session, and the results of sessions that merge.
    pub fn reduce(
        &self,
        name: &str,
        add: impl Fn(V, &V) -> V + Clone + Send + Sync + 'static,
    ) -> WindowedTable<K, V, V>
    where
        V: Clone,
    {
        self.fold(name, "reduce", reducer(add.clone()), add)
    }

    /// Folds the values of each session into `initial`. When a record connects two sessions,
    /// `merge` gets the earlier and the later aggregate.
    pub fn aggregate<A: Codec + Clone + Sync>(
        &self,
        name: &str,
        initial: A,
        add: impl Fn(A, &V) -> A + Send + Sync + 'static,
        merge: impl Fn(A, &A) -> A + Send + Sync + 'static,
    ) -> WindowedTable<K, V, A> {
        self.fold(name, "aggregate", aggregator(initial, add), merge)
    }

    fn fold<A: Codec>(
        &self,
        name: &str,
        kind: &str,
        add: impl Fold<V, A>,
        merge: impl Fn(A, &A) -> A + Send + Sync + 'static,
    ) -> WindowedTable<K, V, A> {
        self.0
            .build(name, kind, move |state, cx, event| session::add(state, cx, event, &add, &merge))
    }
}
