//! The windowed join of two streams.
//!
//! Each side keeps its records in a series, with a queue that expires them as the watermark passes.
//! A record that an outer join must report waits in a third queue until it matches or is due.

use std::sync::Arc;
use std::time::Duration;

use ottla_codec::Codec;

use super::Stream;
use super::port::StreamPort;
use super::table::JoinKind;
use crate::encoding::{Stamped, encoded, format_of, state};
use crate::fault::Flow;
use crate::millis;
use crate::plan::Timed;
use crate::store::keys::{self, Series};
use crate::store::{Queue, Register, Store, View};
use crate::task::Context;
use crate::time::{Lag, Lineage, Target};

const UNMATCHED: Queue = Queue { entries: 2, reader: 2 };

/// How far apart in event time two records may be to join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinWindows {
    before: i64,
    after: i64,
    grace: i64,
}

impl JoinWindows {
    /// Joins records at most `difference` apart, and waits `grace` for those out of order.
    #[must_use]
    pub fn new(difference: Duration, grace: Duration) -> Self {
        Self { before: millis(difference), after: millis(difference), grace: millis(grace) }
    }

    /// Sets how much earlier the other stream's record may be.
    #[must_use]
    pub fn before(self, before: Duration) -> Self {
        Self { before: millis(before), ..self }
    }

    /// Sets how much later the other stream's record may be.
    #[must_use]
    pub fn after(self, after: Duration) -> Self {
        Self { after: millis(after), ..self }
    }
}

struct Side {
    /// Names it in its late records.
    name: Arc<str>,
    records: Series,
    expiry: Queue,
    /// Its highest timestamp.
    time: Register,
    /// How much later a record of the other side may be.
    reach: i64,
    keeps_unmatched: bool,
}

impl Side {
    fn new(name: String, index: u8, reach: i64, keeps_unmatched: bool) -> Self {
        let reader = usize::from(index);
        let (expiry, time) = (Queue { entries: index, reader }, Register(2 + reader));
        Self { name: name.into(), records: Series(index), expiry, time, reach, keeps_unmatched }
    }
}

type Joiner<V, T, R> = Box<dyn Fn(Option<&V>, Option<&T>) -> Option<R> + Send + Sync>;

struct Join<K, V, T, R> {
    store: usize,
    gate: usize,
    /// Whether a side has the records of several partitions.
    interleaves: bool,
    sides: [Side; 2],
    grace: i64,
    join: Joiner<V, T, R>,
    out: StreamPort<K, R>,
}

impl<K: Codec, V: Codec, T: Codec, R> Join<K, V, T, R> {
    fn emit(&self, cx: &mut Context, key: &K, result: Option<R>, time: i64) -> Flow {
        let Some(result) = result else { return Ok(()) };
        cx.with_lineage(Lineage::result_of(self.gate), |cx| self.out.emit(cx, key, &result, time))
    }

    /// For how much event time a record is kept.
    fn retention(&self) -> i64 {
        (self.sides[0].reach + self.sides[1].reach + self.grace).max(1)
    }

    fn on_record<Other: Codec>(
        &self,
        cx: &mut Context,
        side: usize,
        key: &K,
        value: &impl Codec,
        time: i64,
        join: impl Fn(Option<&Other>) -> Option<R>,
    ) -> Flow {
        let (own, other) = (&self.sides[side], &self.sides[1 - side]);
        let Some(bytes) = encoded(key)? else {
            return if own.keeps_unmatched && !value.is_null() {
                self.emit(cx, key, join(None), time)
            } else {
                cx.drop_null_key()
            };
        };
        let partition_time = cx.observe(self.gate, time)?;
        let retention = self.retention();
        let store = &mut cx.stores[self.store];
        let watermark = store.register(Register::TIME);
        // A timestamp beyond the partition time is in the future, and must not expire anything.
        let own_time = store.register(own.time).max(time.min(partition_time));
        store.set_register(own.time, own_time);
        own.expiry.expire(store, own_time.min(watermark) - retention - 1)?;
        if value.is_null() {
            return Ok(());
        }
        let mut oldest = time - other.reach;
        if time + (own.reach + self.grace).max(1) <= partition_time.max(watermark) {
            // As in Kafka Streams, a late record still joins what the other side has not expired.
            let other_time = if self.interleaves { i64::MAX } else { store.register(other.time) };
            oldest = oldest.max(other_time.min(partition_time) - retention + 1);
            cx.on_late(&own.name, key, value, time)?;
        }
        let store = &mut cx.stores[self.store];
        let [from, to] = other.records.bounds(&bytes, oldest, time + own.reach);
        let matches = store.scan(View::Current, &from, &to, usize::MAX)?;

        let entry = own.records.key(&bytes, time, store.next_sequence());
        Stamped::write(&mut cx.value, time, value)?;
        if time > partition_time - retention {
            store.put(&entry, &cx.value)?;
            own.expiry.push(store, time, &entry, &[])?;
        }
        if matches.is_empty() && own.keeps_unmatched {
            UNMATCHED.push(store, time + own.reach, &entry, &cx.value)?;
        }
        for (entry, stored) in matches {
            let (found, found_time) = Stamped::read::<Other>(Some(&stored))?;
            if other.keeps_unmatched {
                cx.stores[self.store].delete(&UNMATCHED.key(found_time + other.reach, &entry))?;
            }
            self.emit(cx, key, join(found.as_ref()), time.max(found_time))?;
        }
        Ok(())
    }
}

impl<K: Codec, V: Codec, T: Codec, R> Timed for Join<K, V, T, R> {
    fn next_due(&self, store: &Store) -> i64 {
        UNMATCHED.next(store).saturating_add(self.grace + 1)
    }

    fn emits_on_watermark(&self) -> bool {
        self.sides.iter().any(|side| side.keeps_unmatched)
    }

    fn lag(&self) -> Lag {
        let waits = self.sides.iter().filter(|side| side.keeps_unmatched).map(|side| side.reach);
        Lag { behind: waits.max().unwrap_or(0) + self.grace, multiple: 1, span: self.retention() }
    }

    fn advance(&self, cx: &mut Context) -> Flow {
        let store = &mut cx.stores[self.store];
        let until = store.register(Register::TIME) - self.grace - 1;
        for (queued, stored) in UNMATCHED.take_due(store, until)? {
            cx.stores[self.store].delete(&queued)?;
            let (entry, value) = (Queue::parse(&queued)?.1, Stamped::parse(&stored)?);
            let key = Series::parse(entry)?.key;
            cx.emit_due(self.store, key, &value, |cx| {
                let result = if entry.starts_with(&[keys::SERIES]) {
                    (self.join)(Some(&state(value.bytes)?), None)
                } else {
                    (self.join)(None, Some(&state(value.bytes)?))
                };
                self.emit(cx, &state(Some(key))?, result, value.timestamp)
            })?;
        }
        Ok(())
    }
}

impl<K: Codec, V: Codec> Stream<K, V> {
    /// Joins each pair of records that have the same key and are close enough in event time. A
    /// record with a null value only advances the time.
    pub fn join_stream<T: Codec, R: 'static>(
        &self,
        name: &str,
        other: &Stream<K, T>,
        windows: JoinWindows,
        join: impl Fn(&V, &T) -> R + Send + Sync + 'static,
    ) -> Stream<K, R> {
        let join: Joiner<V, T, R> = Box::new(move |a, b| Some(join(a?, b?)));
        self.join_streams(name, other, windows, JoinKind::Inner, join)
    }

    /// Like [`join_stream`](Self::join_stream), and also emits each record of this stream that has
    /// no match when its window and the grace period have passed.
    pub fn left_join_stream<T: Codec, R: 'static>(
        &self,
        name: &str,
        other: &Stream<K, T>,
        windows: JoinWindows,
        join: impl Fn(&V, Option<&T>) -> R + Send + Sync + 'static,
    ) -> Stream<K, R> {
        let join: Joiner<V, T, R> = Box::new(move |a, b| Some(join(a?, b)));
        self.join_streams(name, other, windows, JoinKind::Left, join)
    }

    /// Like [`left_join_stream`](Self::left_join_stream), for the records of both streams.
    pub fn outer_join_stream<T: Codec, R: 'static>(
        &self,
        name: &str,
        other: &Stream<K, T>,
        windows: JoinWindows,
        join: impl Fn(Option<&V>, Option<&T>) -> R + Send + Sync + 'static,
    ) -> Stream<K, R> {
        let join: Joiner<V, T, R> = Box::new(move |a, b| Some(join(a, b)));
        self.join_streams(name, other, windows, JoinKind::Outer, join)
    }

    fn join_streams<T: Codec, R: 'static>(
        &self,
        name: &str,
        other: &Stream<K, T>,
        JoinWindows { before, after, grace }: JoinWindows,
        kind: JoinKind,
        join: Joiner<V, T, R>,
    ) -> Stream<K, R> {
        let left = self.partitioned(&format!("{name}-left"));
        let right = other.partitioned(&format!("{name}-right"));
        let definition = format!("stream {} before={before}ms after={after}ms", kind.name());
        let stored = format!("{definition}, other={}", format_of::<T>());
        let mut step = left.step.join(&right.step, &format!("{name}: {definition}"));
        let store = step.store::<K, V>(name, &stored);
        let gate = step.add_gate(Target::Store(store));
        let interleaves = left.step.interleaves() || right.step.interleaves();
        let joined = Stream::new(step, false);
        let sides = [
            Side::new(format!("{name}-left"), 0, after, kind != JoinKind::Inner),
            Side::new(format!("{name}-right"), 1, before, kind == JoinKind::Outer),
        ];
        let shared = Arc::new(Join {
            store,
            gate,
            interleaves,
            sides,
            grace,
            join,
            out: joined.port.clone(),
        });
        joined.step.set_timed(store, shared.clone());
        let join = shared.clone();
        left.attach(move |cx, key, value, time| {
            join.on_record(cx, 0, key, value, time, |other| (join.join)(Some(value), other))
        });
        right.attach(move |cx, key, value, time| {
            shared.on_record(cx, 1, key, value, time, |other| (shared.join)(other, Some(value)))
        });
        joined
    }
}
