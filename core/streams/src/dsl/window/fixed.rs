//! Tumbling and hopping windows.

use ottla_codec::Codec;

use super::Event;
use super::state::{Span, WindowState};
use crate::dsl::group::Fold;
use crate::fault::Flow;
use crate::task::Context;

/// Adds a record to its open windows. Returns whether it has any.
#[inline]
pub(super) fn add<K: Codec + Clone, V, A: Codec>(
    state: &WindowState<K, A>,
    cx: &mut Context,
    &Event { key, value, time, now }: &Event<'_, K, V>,
    size: i64,
    advance: i64,
    fold: &impl Fold<V, A>,
) -> Flow<bool> {
    let ends_after = time.max(state.closed_until(cx, now));
    let mut start = (ends_after - size + advance).max(0) / advance * advance;
    let is_accepted = start <= time;
    while start <= time {
        let span = Span { start, end: start + size };
        let slot = state.slot(cx, key, span)?;
        let (all, latest) = state.read(cx, slot)?;
        state.update(cx, slot, key, span, &Some(fold(all, value)), time.max(latest))?;
        start += advance;
    }
    Ok(is_accepted)
}
