//! The end of a partition's log, as its actor publishes it to all cores.
//!
//! Most fetches find a partition unchanged, or want the batches that were just written. They are
//! served from here and wait here, without a message and without waking the partition's core.
//! Whatever this state cannot answer goes to the actor.

use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

use ottla_log::partition::{ReadPlan, ReadRequest, ReadView};
use ottla_log::storage::{AppendInfo, TailBatches, WrittenBatch};
use ottla_wire::base::{LeaderEpoch, Offset};
use parking_lot::Mutex;

use super::wait::{FetchWatcher, FollowerWatcher, Watcher};
use crate::storage::replies::ReadOutcome;

/// The maximum number of followers that wait here. Watchers of abandoned fetch sessions stay until
/// the next append, so further ones go to the actor, which expires them.
const MAX_FOLLOWERS: usize = 8;

/// The published state of one partition, and the fetches that wait for it to change.
#[derive(Default)]
pub(crate) struct Tail {
    state: Mutex<State>,
    /// The bytes per offset in the latest appends as a leader, on the high side; 0 without any.
    offset_bytes: AtomicU32,
}

/// The records that a read would start with, as far as is known without the log.
pub(crate) struct Backlog {
    pub(crate) plan: ReadPlan,
    /// An estimate of the bytes up to the plan's limit, if there is one. It is never 0.
    pub(crate) bytes: Option<u64>,
}

#[derive(Default)]
struct State {
    view: Option<ReadView>,
    /// The newest batches that this broker wrote as the leader of the view's epoch.
    batches: TailBatches,
    /// Each watcher with the offset up to which its fetch has read.
    consumers: Vec<(Offset, FetchWatcher)>,
    followers: Vec<(Offset, FollowerWatcher)>,
}

/// A read that any core may attempt.
#[derive(Clone, Copy)]
pub(crate) struct TailRead {
    pub(crate) request: ReadRequest,
    pub(crate) max_bytes: u32,
    pub(crate) allows_follower: bool,
    pub(crate) now_ms: u64,
}

impl Tail {
    /// Replaces the view, adds a batch that was written in the given epoch, and moves the watchers
    /// that this concerns to `woken`.
    pub(super) fn publish(
        &self,
        view: Option<ReadView>,
        written: Option<(LeaderEpoch, WrittenBatch)>,
        woken: &mut Vec<Watcher>,
    ) {
        let state = &mut *self.state.lock();
        let before = std::mem::replace(&mut state.view, view);
        let continued = view.zip(before).filter(|(view, before)| view.continues(before));
        if continued.is_none() {
            state.batches = TailBatches::default();
        }
        if let Some((epoch, batch)) = written
            && view.is_some_and(|view| view.is_leader && view.epoch == epoch)
        {
            state.batches.push(batch);
        }
        let consumers = state.consumers.extract_if(.., |(seen, watcher)| {
            continued.is_none_or(|(view, _)| has_news(&view, *seen, watcher))
        });
        woken.extend(consumers.map(|(_, watcher)| Watcher::Fetch(watcher)));
        let followers = state.followers.extract_if(.., |(seen, _)| {
            continued.is_none_or(|(view, before)| {
                view.bounds.log_end > *seen || view.bounds.log_start != before.bounds.log_start
            })
        });
        woken.extend(followers.map(|(_, watcher)| Watcher::Follower(watcher)));
    }

    /// Learns the size of the partition's records from an append. A smaller size takes effect
    /// slowly, so that transaction markers do not stand for the records between them.
    pub(super) fn note_append(&self, info: &AppendInfo) {
        let offsets = info.last_offset.0.abs_diff(info.first_offset.0) + 1;
        let latest = u32::try_from(info.bytes.div_ceil(offsets)).unwrap_or(u32::MAX);
        let before = self.offset_bytes.load(Ordering::Relaxed);
        self.offset_bytes.store(latest.max(before - before / 16), Ordering::Relaxed);
    }

    /// What the local log has for a read; `None` if nothing, or if only the actor can tell.
    pub(crate) fn backlog(&self, request: &ReadRequest, allows_follower: bool) -> Option<Backlog> {
        let plan = self.view()?.plan(request, allows_follower)?;
        let offsets = u64::try_from(plan.limit.0 - request.fetch_offset.0).ok()?;
        let bytes = offsets.saturating_mul(self.offset_bytes.load(Ordering::Relaxed).into());
        (offsets > 0).then_some(Backlog { plan, bytes: (bytes > 0).then_some(bytes) })
    }

    /// Frees the copy of the newest batch.
    pub(super) fn drop_copy(&self) {
        self.state.lock().batches.drop_copy();
    }

    /// The partition's offsets and role; `None` while they are in doubt.
    pub(crate) fn view(&self) -> Option<ReadView> {
        self.state.lock().view
    }

    /// The result that the actor would give; `None` if only the actor knows it.
    pub(crate) fn read(&self, read: &TailRead) -> Option<ReadOutcome> {
        let TailRead { request, max_bytes, allows_follower, now_ms } = read;
        let state = self.state.lock();
        let view = state.view?;
        let plan = view.plan(request, *allows_follower)?;
        let (from, last_fetched) = (request.fetch_offset, request.last_fetched_epoch);
        // A log that ends in this leader's own epoch, and not beyond this log, has not diverged.
        let is_prefix = last_fetched == view.epoch && state.batches.reaches_back_to(from);
        if last_fetched.0 >= 0 && !is_prefix {
            return None;
        }
        let records = match from < plan.limit {
            true => Some(state.batches.read(*now_ms, from..plan.limit, *max_bytes)?),
            false => None,
        };
        Some(ReadOutcome { records, ..ReadOutcome::of(&plan) })
    }

    /// Wakes a consumer's fetch as soon as anything from `seen` on is readable. The watcher needs
    /// no removal. Returns false if only the partition's actor can watch.
    #[must_use]
    pub(crate) fn watch(&self, seen: Offset, watcher: FetchWatcher) -> bool {
        let mut state = self.state.lock();
        let Some(view) = state.view else { return false };
        if has_news(&view, seen, &watcher) {
            drop(state);
            watcher.wake_now();
            return true;
        }
        // Finished fetches are removed only when the list is full. Leaving half of it free then
        // keeps the cost per watcher constant, and the list within a multiple of the waiting ones.
        if state.consumers.len() == state.consumers.capacity() {
            state.consumers.retain(|(_, watcher)| watcher.wait.is_open());
            let waiting = state.consumers.len();
            state.consumers.reserve(waiting);
        }
        state.consumers.push((seen, watcher));
        true
    }

    /// Drops a follower's watcher as soon as the log's offsets are no longer `seen`.
    ///
    /// # Errors
    /// Returns the watcher if the partition's actor must hold it.
    pub(crate) fn watch_end(
        &self,
        seen: &Range<Offset>,
        watcher: FollowerWatcher,
    ) -> Result<(), FollowerWatcher> {
        let mut state = self.state.lock();
        let is_caught_up = |view: ReadView| {
            view.is_leader && (view.bounds.log_start..view.bounds.log_end) == *seen
        };
        // The session ignores its earlier watcher by now.
        state.followers.retain(|(_, earlier)| earlier.id() != watcher.id());
        if !state.view.is_some_and(is_caught_up) || state.followers.len() == MAX_FOLLOWERS {
            return Err(watcher);
        }
        state.followers.push((seen.end, watcher));
        Ok(())
    }

    /// The number of fetches that wait here.
    #[cfg(test)]
    pub(super) fn waiting_fetches(&self) -> usize {
        let state = self.state.lock();
        state.consumers.iter().filter(|(_, it)| it.wait.is_open()).count() + state.followers.len()
    }
}

/// Whether a consumer that has read up to `seen` must read again. That includes an offset
/// below the log start offset, which no limit is below.
fn has_news(view: &ReadView, seen: Offset, watcher: &FetchWatcher) -> bool {
    view.limit(watcher.isolation) > seen
}

#[cfg(test)]
#[path = "tail_tests.rs"]
mod tests;
