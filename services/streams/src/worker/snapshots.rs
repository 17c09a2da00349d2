//! Keeps the tasks of a worker informed of the watermarks of all others.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_runtime::monotonic_ms;
use ottla_streams_core::time::Snapshot;

use super::slots::Slot;
use super::{Lookup, TICK_MS, WAITING_TICK_MS, Worker, finished};
use crate::snapshot;

/// The time between snapshots once they have stopped changing.
const MAX_INTERVAL_MS: u64 = 500;

/// Times are monotonic.
#[derive(Default)]
pub(super) struct Snapshots {
    lookup: Option<Lookup<Snapshot>>,
    last: Option<Arc<Snapshot>>,
    requested_ms: u64,
    changed_ms: u64,
    /// Whether this worker has committed, or a task has begun to wait, since the last request.
    pub(super) is_outdated: bool,
}

impl Worker {
    pub(super) fn is_waiting(&self) -> bool {
        self.slots.values().any(Slot::is_waiting)
    }

    pub(super) fn poll_snapshot(&mut self) {
        if !self.instance.plan.time.needs_snapshots() && self.instance.config.idle_timeout.is_none()
        {
            return;
        }
        let now_ms = monotonic_ms();
        let Snapshots { requested_ms, changed_ms, is_outdated, .. } = self.snapshots;
        let shortest = if self.is_waiting() { WAITING_TICK_MS } else { TICK_MS };
        let interval = ((now_ms - changed_ms) / 4).clamp(shortest, MAX_INTERVAL_MS);
        if self.snapshots.lookup.is_none() && (is_outdated || now_ms >= requested_ms + interval) {
            self.snapshots.lookup = self.request_snapshot();
            self.snapshots.requested_ms = now_ms;
            self.snapshots.is_outdated = false;
        }
        match finished(&mut self.snapshots.lookup, &self.waker) {
            None => {}
            Some(Err(error)) => self.instance.report(self.index, error.into()),
            Some(Ok(snapshot)) => {
                let snapshot = Arc::new(snapshot);
                let last = self.snapshots.last.replace(snapshot.clone());
                if last.is_none_or(|last| last.partitions != snapshot.partitions) {
                    self.snapshots.changed_ms = now_ms;
                }
                for slot in self.slots.values_mut().filter(|slot| slot.is_processing()) {
                    slot.snapshot = Some(snapshot.clone());
                }
                self.waker.wake_by_ref();
            }
        }
    }

    /// Returns `None` if no task is running.
    fn request_snapshot(&self) -> Option<Lookup<Snapshot>> {
        let instance = self.instance.clone();
        let setup = self.setup.clone();
        let inputs = self.slots.values().filter(|it| it.is_processing()).flat_map(|it| &it.inputs);
        let mut wanted = BTreeSet::from_iter(inputs.map(|input| input.partition.clone()));
        if wanted.is_empty() {
            return None;
        }
        for (index, source) in instance.plan.sources.iter().enumerate() {
            if instance.plan.time.is_tracked(index) {
                wanted.extend(setup.partitions(&source.topic));
            }
        }
        Some(Box::pin(async move { snapshot::read(&instance, &setup, wanted).await }))
    }
}
