//! A worker's housekeeping: the memory budget, checkpoints, and periodic clean-up.

use std::collections::BTreeMap;

use ottla_runtime::{ask, monotonic_ms, now};

use super::slots::{Offsets, Slot};
use super::timing::Contact;
use super::{Lookup, Worker, finished};
use crate::disk::Mark;
use crate::error::Failure;
use crate::task::{BeginCheckpoint, EndCheckpoint, Unit};
use crate::{Counters, StreamsError, TaskPhase};

/// The most changelog bytes that a worker reads again after a crash.
const MAX_UNSAVED_BYTES: usize = 16 << 20;
const CHECKPOINT_INTERVAL_MS: u64 = 60_000;
const REVIEW_INTERVAL_MS: u64 = 10_000;
/// How long the local state of a task is kept after the task has moved away.
const UNUSED_STATE_MS: u64 = 600_000;

#[derive(Default)]
pub(super) struct Upkeep {
    /// Finds out whether the topics have changed.
    review: Option<Lookup<bool>>,
    next_review_ms: u64,
    pub(super) contact: Contact,
    purged: Offsets,
    /// The stores on disk that no task has, and since when.
    unused: BTreeMap<String, u64>,
}

impl Worker {
    pub(super) async fn keep_up(&mut self) -> Result<(), Failure> {
        self.limit_memory().await?;
        let unsaved = self.slots.iter().filter(|(_, slot)| slot.unsaved_bytes > 0);
        let total: usize = unsaved.clone().map(|(_, slot)| slot.unsaved_bytes).sum();
        let now = monotonic_ms();
        let is_due = |it: &Slot| {
            total > MAX_UNSAVED_BYTES || now > it.checkpoint_ms + CHECKPOINT_INTERVAL_MS
        };
        if let Some((unit, _)) =
            unsaved.filter(|it| is_due(it.1)).max_by_key(|it| it.1.unsaved_bytes)
        {
            self.checkpoint(*unit, false).await?;
        }
        if now >= self.upkeep.next_review_ms && self.upkeep.review.is_none() {
            self.upkeep.next_review_ms = now + REVIEW_INTERVAL_MS;
            self.slots.values_mut().for_each(|slot| slot.log(&self.instance.plan.application));
            self.upkeep.review = Some(self.review());
            self.delete_unused_state(now).await?;
        }
        match finished(&mut self.upkeep.review, &self.waker) {
            Some(Ok(true)) => return Err(Failure::TopicsChanged),
            Some(Err(error)) => self.instance.report(self.index, error.into()),
            Some(Ok(false)) => self.upkeep.contact.on_response(),
            None => {}
        }
        Ok(())
    }

    pub(super) fn memory(&self) -> usize {
        self.slots.values().map(|slot| slot.progress.memory).sum()
    }

    /// Moves the largest stores to disk until the rest fit.
    async fn limit_memory(&mut self) -> Result<(), Failure> {
        if self.memory() <= self.budget.stores {
            return Ok(());
        }
        if self.disk.is_none() {
            return Err(Failure::Fatal(StreamsError::State(format!(
                "the state does not fit the memory budget of {} MiB: set a state_dir to keep it on \
                 disk, or raise memory_budget",
                self.instance.config.memory_budget >> 20
            ))));
        }
        let mut units =
            Vec::from_iter(self.slots.iter().map(|(unit, it)| (it.progress.memory, *unit)));
        units.sort_unstable();
        while self.memory() > self.budget.stores
            && let Some((_, unit)) = units.pop()
        {
            if !self.slots[&unit].has_uncommitted_work() {
                self.checkpoint(unit, true).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn checkpoint_all(&mut self) -> Result<(), Failure> {
        for unit in Vec::from_iter(self.slots.keys().copied()) {
            self.checkpoint(unit, false).await?;
        }
        Ok(())
    }

    /// Writes the committed state to disk. With `evict`, also frees its memory.
    pub(super) async fn checkpoint(&mut self, unit: Unit, evict: bool) -> Result<(), Failure> {
        let Some(slot) = self.slots.get_mut(&unit) else { return Ok(()) };
        for store in &slot.stores {
            let Some(disk) = &store.disk else { continue };
            let writes = ask(&slot.actor, BeginCheckpoint(store.index)).await?;
            // Changes that cancel out leave no writes, but still move the offsets.
            if !writes.is_empty() || slot.unsaved_bytes > 0 {
                let offsets = store.logs.iter().map(|log| log.applied.map(|it| it.0)).collect();
                // The records that this worker has written have the time of their commit.
                let max_timestamp = store.max_timestamp.max(Some(store.current_ms));
                let mark = Mark { offsets, current_ms: store.current_ms, max_timestamp };
                disk.checkpoint(writes, &mark).await?;
            }
            slot.progress.memory =
                ask(&slot.actor, EndCheckpoint { store: store.index, evict }).await?;
        }
        (slot.unsaved_bytes, slot.checkpoint_ms) = (0, monotonic_ms());
        Ok(())
    }

    /// Deletes the processed records of repartition topics, and checks the topics for changes.
    fn review(&mut self) -> Lookup<bool> {
        self.upkeep.contact.on_request(now().wall_ms);
        let (instance, setup) = (self.instance.clone(), self.setup.clone());
        let inputs = self.slots.values().filter(|it| it.is_processing()).flat_map(|it| &it.inputs);
        let inputs = inputs.filter(|it| instance.plan.sources[it.source].repartition.is_some());
        let mut processed: Offsets =
            inputs.map(|it| (it.partition.clone(), it.committed)).collect();
        let purged = std::mem::replace(&mut self.upkeep.purged, processed.clone());
        processed.retain(|partition, offset| purged.get(partition) != Some(offset));
        Box::pin(async move {
            if setup.is_outdated(&instance.client).await? {
                return Ok(true);
            }
            for (partition, result) in
                instance.client.admin().await?.delete_records_of(&processed).await?
            {
                if let Err(error) = result {
                    tracing::warn!(%partition, %error, "cannot purge a repartition topic");
                }
            }
            Ok(false)
        })
    }

    async fn delete_unused_state(&mut self, now: u64) -> Result<(), Failure> {
        let Some(disk) = self.disk.as_ref().filter(|_| self.identity.is_some()) else {
            return Ok(());
        };
        let stores =
            self.slots.values().flat_map(|it| it.stores.iter().map(|store| (store.index, it.id)));
        let used = Vec::from_iter(stores.map(|(store, task)| self.disk_name(store, task)));
        let known = std::mem::take(&mut self.upkeep.unused);
        for store in disk.stores().into_iter().filter(|store| !used.contains(store)) {
            let since = known.get(&store).copied().unwrap_or(now);
            if now < since + UNUSED_STATE_MS {
                self.upkeep.unused.insert(store, since);
            } else {
                tracing::info!(store, "deleting local state that no task here uses");
                disk.delete(&store).await?;
                self.advertise_state();
            }
        }
        Ok(())
    }
}

impl Slot {
    pub(super) fn log(&mut self, application: &str) {
        self.log_stall(application);
        let (task, restored, remaining) = (self.id, self.restored, self.status().restore_lag);
        if self.phase == TaskPhase::Restoring {
            tracing::info!(application, %task, restored, remaining, "restoring a stream task");
        }
        let Counters { late, null_keys, future_timestamps, .. } = self.progress.counters;
        let irregular = late + null_keys + future_timestamps;
        if std::mem::replace(&mut self.reported, irregular) != irregular {
            let message = "records were late, had no key, or had a timestamp in the future";
            tracing::warn!(application, %task, late, null_keys, future_timestamps, "{message}");
        }
    }
}
