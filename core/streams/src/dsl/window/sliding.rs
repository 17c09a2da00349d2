//! Sliding windows (KIP-450). Each record defines a window that ends with it, and one that starts
//! just after it and exists once it has a record.
//!
//! The records are kept, and a new window is computed from them. So it is complete even if the
//! windows beside it have closed.

use ottla_codec::Codec;

use super::Event;
use super::state::{BY_KEY, Span, WindowState};
use crate::dsl::group::Fold;
use crate::encoding::{self, Stamped, encoded};
use crate::fault::Flow;
use crate::store::keys::Series;
use crate::store::{ByteView, Queue, View};
use crate::task::Context;

const RECORDS: Series = Series(1);
const EXPIRY: Queue = Queue { entries: 1, reader: 2 };

struct Kept {
    time: i64,
    sequence: i64,
    value: ByteView,
}

/// Adds a record to its open windows, and creates those that it defines. Returns whether any open
/// window contains it.
pub(super) fn add<K: Codec + Clone, V: Codec, A: Codec>(
    state: &WindowState<K, A>,
    cx: &mut Context,
    &Event { key, value, time, now }: &Event<'_, K, V>,
    size: i64,
    fold: &impl Fold<V, A>,
) -> Flow<bool> {
    let first_open = state.closed_until(cx, now) - size + 1;
    if time < first_open {
        return Ok(false);
    }
    let (bytes, store) = (encoded(key)?.unwrap_or_default(), &mut cx.stores[state.store]);
    let [from, to] = RECORDS.bounds(&bytes, time - 2 * size - 1, time + size + 1);
    let mut kept = Vec::new();
    for (entry, value) in store.scan(View::Current, &from, &to, usize::MAX)? {
        kept.push(Series::parse(&entry).map(|it| Kept {
            time: it.time,
            sequence: it.detail,
            value,
        })?);
    }
    let times: Vec<i64> = kept.iter().map(|it| it.time).collect();
    let mut starts = affected(&times, time, size);
    starts.retain(|start| *start >= first_open);
    if starts.iter().all(|start| *start > time) {
        return Ok(false);
    }
    kept.sort_by_key(|it| it.sequence);
    let entry = RECORDS.key(&bytes, time, store.next_sequence());
    Stamped::write(&mut cx.value, time, value)?;
    store.put(&entry, &cx.value)?;
    EXPIRY.push(store, time, &entry, &[])?;
    EXPIRY.expire(store, first_open - size - 2)?;

    let mut previous = None;
    for start in starts {
        let span = Span { start, end: start + size };
        let slot = state.slot(cx, key, span)?;
        let (mut all, mut latest) = state.read(cx, slot)?;
        if all.is_none() {
            cx.stores[state.store].put(&BY_KEY.key(&bytes, start, span.end), &[])?;
            for record in kept.iter().filter(|it| (start..=span.end).contains(&it.time)) {
                all = Some(fold(all, &encoding::state(Stamped::parse(&record.value)?.bytes)?));
                latest = latest.max(record.time);
            }
        }
        if previous.replace(start) != Some(start) && start <= time {
            (all, latest) = (Some(fold(all, value)), latest.max(time));
        }
        state.update(cx, slot, key, span, &all, latest)?;
    }
    Ok(true)
}

/// The starts of the windows that a record at `time` changes or creates, in the order in which
/// Kafka Streams emits them. `others` has the sorted times of the records around it.
fn affected(others: &[i64], time: i64, size: i64) -> Vec<i64> {
    let left_of = |time: i64| (time - size).max(0);
    let has_record = |start: i64| {
        others.get(others.partition_point(|it| *it < start)).is_some_and(|it| *it <= start + size)
    };
    let defined = others.iter().flat_map(|it| [left_of(*it), it + 1]);
    let mut existing: Vec<i64> = defined.filter(|start| has_record(*start)).collect();
    existing.sort_unstable();
    existing.dedup();
    let is_new = |start: &i64| existing.binary_search(start).is_err();
    let left = left_of(time);
    let containing = existing.iter().copied().filter(|start| (left..=time).contains(start));
    let right = Some(time + 1).filter(|start| is_new(start) && has_record(*start));
    // If the window after the previous record is also this record's own, Kafka Streams emits it
    // twice, provided that a window starts within `size` before it.
    let repeats = existing.iter().any(|start| (left - size..left).contains(start));
    let previous = others.iter().rfind(|it| **it < time).map(|it| it + 1);
    let previous = previous.filter(|it| is_new(it) && (*it > left || *it == left && repeats));
    if time < size {
        return containing.filter(|it| *it > 0).chain(right).chain(previous).chain([0]).collect();
    }
    containing.rev().chain(previous).chain(Some(left).filter(is_new)).chain(right).collect()
}
