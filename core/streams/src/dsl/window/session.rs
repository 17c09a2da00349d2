//! Session windows. One row per key lists its open sessions, so a record needs no scan.

use ottla_codec::Codec;

use super::Event;
use super::state::{BY_KEY, Span, WindowState};
use crate::dsl::group::Fold;
use crate::fault::Flow;
use crate::store::{Store, keys};
use crate::task::Context;

fn parse(row: Option<&[u8]>) -> Vec<Span> {
    let pairs = row.unwrap_or_default().as_chunks().0.as_chunks().0.iter();
    pairs.map(|it| it.map(i64::from_be_bytes)).map(|[start, end]| Span { start, end }).collect()
}

fn write(store: &mut Store, slot: usize, open: &[Span]) -> Flow {
    let times = open.iter().flat_map(|span| [span.start, span.end]);
    let row: Vec<u8> = times.flat_map(i64::to_be_bytes).collect();
    store.set(slot, (!row.is_empty()).then_some(&row))
}

pub(super) fn committed_spans(store: &Store, key: &[u8]) -> Flow<Vec<Span>> {
    Ok(parse(store.get_committed(&keys::row(key))?.as_deref()))
}

pub(super) fn on_closed(store: &mut Store, key: &[u8], span: Span, is_retained: bool) -> Flow {
    if is_retained {
        store.put(&BY_KEY.key(key, span.start, span.end), &[])?;
    }
    let slot = store.slot(&keys::row(key))?;
    let mut open = parse(store.value(slot).map(|it| &**it));
    open.retain(|it| *it != span);
    write(store, slot, &open)
}

/// Merges a record with the sessions that it is near to. Returns false if the result is too old.
pub(super) fn add<K: Codec + Clone, V, A: Codec>(
    state: &WindowState<K, A>,
    cx: &mut Context,
    &Event { key, value, time, now }: &Event<'_, K, V>,
    fold: &impl Fold<V, A>,
    merge: &impl Fn(A, &A) -> A,
) -> Flow<bool> {
    let Some((row, listed)) = cx.row_slot(state.store, key)? else { return Ok(false) };
    let (mut open, gap) = (parse(listed.as_deref()), state.windows.shape.gap());
    let near = open.partition_point(|it| it.end < time - gap)
        ..open.partition_point(|it| it.start <= time + gap);
    let widen = |a: Span, b: &Span| Span { start: a.start.min(b.start), end: a.end.max(b.end) };
    let merged = open[near.clone()].iter().fold(Span { start: time, end: time }, widen);
    // As in Kafka Streams, a session that ends exactly at the limit is accepted and closed at once.
    if merged.end < state.closed_until(cx, now) {
        return Ok(false);
    }
    let mut all = None;
    for span in open.splice(near, [merged]) {
        let slot = state.slot(cx, key, span)?;
        all = all.into_iter().chain(state.read(cx, slot)?.0).reduce(|a, b| merge(a, &b));
        if merged.start != merged.end {
            state.update(cx, slot, key, span, &None, span.end)?;
        }
    }
    write(&mut cx.stores[state.store], row, &open)?;
    let slot = state.slot(cx, key, merged)?;
    state.update(cx, slot, key, merged, &Some(fold(all, value)), merged.end)?;
    Ok(true)
}
