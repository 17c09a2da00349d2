//! Stores, closes, expires and finds windows.
//!
//! Aggregates are ordered by their window's end, so closing reads them in order. Sliding windows
//! and closed sessions are also indexed by key, for queries.

use std::fmt;
use std::ops::RangeInclusive;

use ottla_codec::Codec;

use super::{Windowed, Windows, session};
use crate::dsl::port::StreamPort;
use crate::encoding::{Stamped, state};
use crate::fault::{Fault, Flow};
use crate::plan::Timed;
use crate::store::keys::Series;
use crate::store::{Pair, Queue, Register, Store, View};
use crate::task::Context;
use crate::time::Lag;

const CLOSING: Queue = Queue { entries: 0, reader: 0 };
const EXPIRING: Queue = Queue { entries: 0, reader: 1 };
pub(super) const BY_KEY: Series = Series(0);

/// The kind and the size of windows, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    Fixed { size: i64, advance: i64 },
    Sliding { size: i64 },
    Session { gap: i64 },
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fixed { size, advance } if size == advance => write!(f, "tumbling size={size}ms"),
            Self::Fixed { size, advance } => write!(f, "hopping size={size}ms advance={advance}ms"),
            Self::Sliding { size } => write!(f, "sliding size={size}ms"),
            Self::Session { gap } => write!(f, "session gap={gap}ms"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Span {
    pub(super) start: i64,
    pub(super) end: i64,
}

impl Shape {
    #[inline]
    fn size(self) -> Option<i64> {
        match self {
            Self::Fixed { size, .. } | Self::Sliding { size } => Some(size),
            Self::Session { .. } => None,
        }
    }

    #[inline]
    pub(super) fn gap(self) -> i64 {
        if let Self::Session { gap } = self { gap } else { 0 }
    }

    /// Completes the store key of a window. Only a session's start does not follow from its end.
    #[inline]
    fn append_start(self, entry: &mut Vec<u8>, start: i64) {
        if self.size().is_none() {
            entry.extend_from_slice(&start.to_be_bytes());
        }
    }

    pub(crate) fn parse(self, entry: &[u8]) -> Flow<Windowed<&[u8]>> {
        let (end, rest) = Queue::parse(entry)?;
        if let Some(size) = self.size() {
            return Ok(Windowed::new(rest, end.saturating_sub(size), end));
        }
        let (key, start) = rest.split_last_chunk().ok_or_else(Fault::malformed)?;
        Ok(Windowed::new(key, i64::from_be_bytes(*start), end))
    }

    /// The bounds of a scan that covers the windows with these starts.
    fn bounds(self, starts: &RangeInclusive<i64>) -> [[u8; 9]; 2] {
        let first = starts.start().saturating_add(self.size().unwrap_or(0));
        let last = self.size().map_or(i64::MAX, |size| starts.end().saturating_add(size + 1));
        [CLOSING.prefix(first), CLOSING.prefix(last)]
    }

    /// The committed windows of all keys with these starts.
    pub(crate) fn find_all(
        self,
        store: &mut Store,
        starts: &RangeInclusive<i64>,
        limit: usize,
    ) -> Flow<Vec<Pair>> {
        let ([mut from, to], mut found) = (self.bounds(starts).map(Vec::from), Vec::new());
        while found.len() < limit {
            let page = store.scan(View::Committed, &from, &to, 256)?;
            let Some((last, _)) = page.last() else { break };
            from = [last, &[0][..]].concat();
            for pair in page {
                if found.len() < limit && starts.contains(&self.parse(&pair.0)?.start) {
                    found.push(pair);
                }
            }
        }
        Ok(found)
    }

    /// The committed windows of one key with these starts.
    pub(crate) fn find(
        self,
        store: &mut Store,
        key: &[u8],
        starts: &RangeInclusive<i64>,
    ) -> Flow<Vec<Pair>> {
        let mut spans = session::committed_spans(store, key)?;
        if let Self::Fixed { .. } = self {
            let [mut from, to] = self.bounds(starts);
            while let Some((entry, _)) = store.scan(View::Committed, &from, &to, 1)?.pop() {
                let Windowed { start, end, .. } = self.parse(&entry)?;
                spans.push(Span { start, end });
                from = CLOSING.prefix(end + 1);
            }
        }
        let [from, to] = BY_KEY.bounds(key, *starts.start(), *starts.end());
        for (entry, _) in store.scan(View::Committed, &from, &to, usize::MAX)? {
            spans.push(Series::parse(&entry).map(|it| Span { start: it.time, end: it.detail })?);
        }
        let mut found = Vec::new();
        for span in spans.iter().filter(|span| starts.contains(&span.start)) {
            let mut entry = CLOSING.key(span.end, key);
            self.append_start(&mut entry, span.start);
            found.extend(store.get_committed(&entry)?.map(|value| (entry.into(), value)));
        }
        Ok(found)
    }
}

/// The highest end of a closed window. With it, a longer grace period in a later version of the
/// application reopens none.
const CLOSED_UNTIL: Register = Register(2);

pub(super) struct WindowState<K, A> {
    pub(super) store: usize,
    pub(super) windows: Windows,
    /// Whether the order of its records depends on scheduling.
    pub(super) interleaves: bool,
    pub(super) updates: StreamPort<Windowed<K>, Option<A>>,
    pub(super) finals: StreamPort<Windowed<K>, A>,
}

impl<K: Codec + Clone, A: Codec> WindowState<K, A> {
    /// How long after its end a window closes.
    #[inline]
    fn delay(&self) -> i64 {
        let grace = self.windows.grace;
        match self.windows.shape {
            Shape::Fixed { .. } => grace,
            // These windows include their end, and another record with that time may still come.
            shape if self.interleaves => grace + shape.gap() + 1,
            // Kafka Streams emits the final result of a sliding window 1 ms before it refuses
            // records, and so may emit it twice. We close at whichever time the topology observes.
            Shape::Sliding { .. } if self.finals.is_used() => grace.max(1),
            Shape::Sliding { .. } => grace + 1,
            shape => grace + shape.gap(),
        }
    }

    /// The highest end of a window that is closed at this time.
    #[inline]
    pub(super) fn closed_until(&self, cx: &Context, now: i64) -> i64 {
        (now - self.delay()).max(cx.stores[self.store].register(CLOSED_UNTIL))
    }

    /// Returns the time that decides which windows are closed to a record; `None` if it is late.
    ///
    /// Which sliding windows and sessions exist depends on the records that came first. If that
    /// order varies, a record is judged by the one window that ends with it.
    #[inline]
    pub(super) fn admit(
        &self,
        cx: &Context,
        time: i64,
        partition_time: i64,
        watermark: i64,
    ) -> Option<i64> {
        let now = partition_time.max(watermark);
        if !self.interleaves || matches!(self.windows.shape, Shape::Fixed { .. }) {
            return Some(now);
        }
        (time > self.closed_until(cx, now)).then_some(watermark)
    }

    #[inline]
    pub(super) fn slot(&self, cx: &mut Context, key: &K, span: Span) -> Flow<usize> {
        cx.set_key(&CLOSING.prefix(span.end), key)?;
        self.windows.shape.append_start(&mut cx.key, span.start);
        cx.stores[self.store].slot(&cx.key)
    }

    #[inline]
    pub(super) fn read(&self, cx: &Context, slot: usize) -> Flow<(Option<A>, i64)> {
        Stamped::read(cx.stores[self.store].value(slot).map(|it| &**it))
    }

    /// Writes or deletes a window, and passes the update on.
    #[inline]
    pub(super) fn update(
        &self,
        cx: &mut Context,
        slot: usize,
        key: &K,
        span: Span,
        value: &Option<A>,
        time: i64,
    ) -> Flow {
        CLOSING.on_added(&mut cx.stores[self.store], span.end);
        cx.write(self.store, slot, value.as_ref(), time)?;
        if !self.updates.is_used() {
            return Ok(());
        }
        self.updates.emit(cx, &Windowed::new(key.clone(), span.start, span.end), value, time)
    }

    fn close(&self, cx: &mut Context, entry: &[u8], value: &Stamped<'_>) -> Flow {
        let Windowed { key, start, end } = self.windows.shape.parse(entry)?;
        let (store, is_retained) = (&mut cx.stores[self.store], self.windows.retention > 0);
        store.set_register(CLOSED_UNTIL, end.max(store.register(CLOSED_UNTIL)));
        if let Shape::Session { .. } = self.windows.shape {
            session::on_closed(store, key, Span { start, end }, is_retained)?;
        }
        if is_retained {
            store.put(entry, &Stamped { is_closed: true, ..*value }.to_vec())?;
            EXPIRING.on_added(store, end);
        } else {
            self.delete(store, entry)?;
        }
        if !self.finals.is_used() {
            return Ok(());
        }
        cx.emit_due(self.store, key, value, |cx| {
            let key = Windowed::new(state(Some(key))?, start, end);
            self.finals.emit(cx, &key, &state(value.bytes)?, value.timestamp)
        })
    }

    fn delete(&self, store: &mut Store, entry: &[u8]) -> Flow {
        if !matches!(self.windows.shape, Shape::Fixed { .. }) {
            let Windowed { key, start, end } = self.windows.shape.parse(entry)?;
            store.delete(&BY_KEY.key(key, start, end))?;
        }
        store.delete(entry)
    }
}

impl<K: Codec + Clone, A: Codec> Timed for WindowState<K, A> {
    fn next_due(&self, store: &Store) -> i64 {
        let expiry = EXPIRING.next(store).saturating_add(self.windows.retention);
        CLOSING.next(store).min(expiry).saturating_add(self.delay())
    }

    fn emits_on_watermark(&self) -> bool {
        self.finals.is_used()
    }

    /// A result has the timestamp of its window's last record.
    fn lag(&self) -> Lag {
        let span = self.delay() + self.windows.shape.size().unwrap_or(0);
        match self.windows.shape {
            Shape::Fixed { advance, .. } => Lag { behind: span - advance, multiple: advance, span },
            Shape::Sliding { .. } | Shape::Session { .. } => {
                Lag { behind: span, multiple: 1, span }
            }
        }
    }

    fn advance(&self, cx: &mut Context) -> Flow {
        let store = &mut cx.stores[self.store];
        let until = store.register(Register::TIME) - self.delay();
        // Windows expire only when none is left to close.
        if CLOSING.next(store) > until {
            let expired = EXPIRING.take_due(store, until - self.windows.retention)?;
            if EXPIRING.next(store) > store.register(CLOSED_UNTIL) {
                EXPIRING.suspend(store);
            }
            return expired.iter().try_for_each(|(entry, _)| self.delete(store, entry));
        }
        for (entry, stored) in CLOSING.take_due(store, until)? {
            let value = Stamped::parse(&stored)?;
            if !value.is_closed {
                self.close(cx, &entry, &value)?;
            }
        }
        Ok(())
    }
}
