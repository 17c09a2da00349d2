//! What a worker knows of its actors, and how it opens and closes them as the group decides.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use actix::Addr;
use ottla_client::{Offset, TopicPartition};
use ottla_runtime::{ask, monotonic_ms, now, start_here};
use ottla_streams_core::store::Store;
use ottla_streams_core::task::Task;
use ottla_streams_core::time::Snapshot;

use super::{Lookup, Worker};
use crate::disk::{DiskStore, Mark};
use crate::error::Failure;
use crate::placement::KeyCheck;
use crate::task::{EndTransaction, Machine, Progress, TaskActor, Unit};
use crate::{TaskId, TaskPhase, TaskStatus};

pub(super) type Offsets = BTreeMap<TopicPartition, Offset>;

/// A partition from which a store is restored.
pub(super) struct Log {
    pub(super) partition: TopicPartition,
    /// The store has every committed record before this; `None` at the beginning.
    pub(super) position: Option<Offset>,
    /// Like `position`, but not past aborted records. A checkpoint ends here, so that it can be
    /// compared with the records before its offset.
    pub(super) applied: Option<Offset>,
    pub(super) lag: Option<i64>,
}

pub(super) struct StoreSlot {
    pub(super) index: usize,
    pub(super) logs: Vec<Log>,
    /// Set for a global table.
    pub(super) keys: Option<Arc<KeyCheck>>,
    pub(super) disk: Option<DiskStore>,
    /// As in `Mark`.
    pub(super) current_ms: i64,
    /// The highest timestamp of the changelog records that it was loaded from.
    pub(super) max_timestamp: Option<i64>,
    /// Whether it was loaded from committed records, directly or through a checkpoint.
    pub(super) has_history: bool,
}

pub(super) struct InputSlot {
    pub(super) source: usize,
    pub(super) keys: Option<Arc<KeyCheck>>,
    pub(super) partition: TopicPartition,
    pub(super) committed: Offset,
    /// The position after the batches that the task has been given.
    pub(super) fetched: Offset,
    /// The end of the partition at the last fetch.
    pub(super) end: Offset,
    /// The records before this were written before the last check for added partitions.
    pub(super) checked: Offset,
    /// The jobs that were dropped below this offset are no gap.
    pub(super) accepted_end: Offset,
    /// As in `Counters`.
    pub(super) expired: u64,
    pub(super) is_paused: bool,
    /// When the task last had room for records, in monotonic milliseconds.
    pub(super) wanted_ms: u64,
}

/// Where a task starts.
pub(super) struct Goal {
    pub(super) inputs: Offsets,
    /// For each input, the offset below which dropped jobs are no gap.
    pub(super) accepted_ends: Offsets,
    /// The metadata of the committed offsets.
    pub(super) metadata: BTreeMap<TopicPartition, String>,
    pub(super) has_commits: bool,
    pub(super) changelog_ends: Offsets,
}

pub(super) struct Slot {
    pub(super) id: TaskId,
    pub(super) actor: Addr<TaskActor>,
    pub(super) phase: TaskPhase,
    pub(super) stores: Vec<StoreSlot>,
    pub(super) inputs: Vec<InputSlot>,
    pub(super) lookup: Option<Lookup<Goal>>,
    pub(super) goal: Option<Goal>,
    pub(super) progress: Progress,
    /// Whether the task takes no input until its next commit.
    pub(super) is_commit_due: bool,
    /// A snapshot that the task has not been given yet.
    pub(super) snapshot: Option<Arc<Snapshot>>,
    /// When it last processed a record or had none waiting, in monotonic milliseconds.
    pub(super) unblocked_ms: u64,
    pub(super) restored: i64,
    /// The changelog bytes that a restart would have to read.
    pub(super) unsaved_bytes: usize,
    pub(super) checkpoint_ms: u64,
    /// The number of dropped and suspect records when they were last logged.
    pub(super) reported: u64,
}

impl Slot {
    pub(super) fn logs(&self) -> impl Iterator<Item = &Log> {
        self.stores.iter().flat_map(|store| &store.logs)
    }

    /// Whether it is a running task, which writes its changelogs instead of reading them.
    pub(super) fn is_processing(&self) -> bool {
        self.phase == TaskPhase::Running && !self.inputs.is_empty()
    }

    /// Whether it has records that wait for the progress of other partitions.
    pub(super) fn is_waiting(&self) -> bool {
        self.progress.inputs.iter().any(|input| input.is_waiting)
    }

    pub(super) fn has_uncommitted_work(&self) -> bool {
        let mut inputs = self.inputs.iter().zip(&self.progress.inputs);
        self.progress.uncommitted_bytes > 0
            || self.progress.is_unpublished
            || inputs.any(|(it, now)| it.committed != now.position)
    }

    pub(super) fn status(&self) -> TaskStatus {
        let restore_lag =
            if self.is_processing() { Some(0) } else { self.logs().map(|it| it.lag).sum() };
        let Progress { counters: mut records, lag, memory, .. } = self.progress;
        records.expired = self.inputs.iter().map(|input| input.expired).sum();
        let Self { id, phase, restored, .. } = *self;
        let watermark = self.progress.watermark.clone();
        TaskStatus { id, phase, records, lag, watermark, restored, restore_lag, memory }
    }
}

impl Worker {
    pub(super) async fn apply_group_changes(&mut self) -> Result<(), Failure> {
        let changes = std::mem::take(&mut self.member.state.lock().changes);
        for task in changes.revoked {
            // Its state is kept until the next assignment, which may return the task.
            self.assignment.active.remove(&task);
            self.assignment.standby.insert(task);
            self.identity = None;
            self.suspend(task).await;
        }
        if let Some((identity, assignment)) = changes.assigned {
            if assignment.is_inherited {
                self.consumer.enforce_rebalance();
            }
            self.instance.board.lock().owners = assignment.owners.clone();
            (self.identity, self.assignment) = (Some(identity), assignment);
            let mut idle = self.consumer.assignment();
            let running = self.slots.values().filter(|slot| slot.is_processing());
            running.flat_map(|slot| &slot.inputs).for_each(|it| _ = idle.remove(&it.partition));
            // Here and elsewhere, an error means a revocation, which the next round handles.
            idle.into_iter().for_each(|partition| _ = self.consumer.pause(&[partition]));
        }
        let plan = self.instance.plan.clone();
        let globals =
            (0..plan.stores.len()).filter(|it| plan.stores[*it].is_global).map(Unit::Global);
        let tasks = self.assignment.active.union(&self.assignment.standby).copied().map(Unit::Task);
        let wanted = Vec::from_iter(globals.chain(tasks));
        if !self.slots.keys().eq(&wanted) {
            for unit in Vec::from_iter(self.slots.keys().copied().filter(|it| !wanted.contains(it)))
            {
                self.checkpoint(unit, false).await?;
                self.close(unit);
            }
            for unit in wanted {
                if !self.slots.contains_key(&unit) {
                    self.open(unit).await?;
                }
            }
            self.advertise_state();
        }
        Ok(())
    }

    /// Discards a task's uncommitted work, and lets it follow its changelogs.
    pub(super) async fn suspend(&mut self, task: TaskId) {
        let Some(slot) = self.slots.get_mut(&Unit::Task(task)) else { return };
        slot.inputs
            .iter()
            .for_each(|it| _ = self.consumer.pause(std::slice::from_ref(&it.partition)));
        let Ok(memory) = ask(&slot.actor, EndTransaction::Rollback).await else {
            return self.close(Unit::Task(task));
        };
        if slot.is_processing() {
            slot.logs().for_each(|log| self.changelogs.add(log.partition.clone(), log.position));
        }
        slot.progress =
            Progress { memory, counters: slot.progress.counters, ..Progress::default() };
        (slot.phase, slot.is_commit_due) = (TaskPhase::Standby, false);
        (slot.lookup, slot.goal, slot.snapshot) = (None, None, None);
    }

    fn close(&mut self, unit: Unit) {
        let mut slot = self.slots.remove(&unit);
        slot.iter_mut().for_each(|slot| slot.log(&self.instance.plan.application));
        slot.iter().flat_map(Slot::logs).for_each(|log| self.changelogs.remove(&log.partition));
    }

    async fn open(&mut self, unit: Unit) -> Result<(), Failure> {
        let (plan, setup, id) = (self.instance.plan.clone(), self.setup.clone(), unit.task_id());
        let (mut stores, mut inputs) = (Vec::new(), Vec::new());
        let machine = if let Unit::Global(index) = unit {
            let (store, slot) = self.open_store(index, id).await?;
            stores.push(slot);
            Machine::Global(self.globals[index].insert(Rc::new(RefCell::new(store))).clone())
        } else {
            let mut task =
                Task::new(plan.clone(), setup.settings.clone(), id, self.globals.clone());
            for index in &plan.subtopologies[id.subtopology].stores {
                let (store, slot) = self.open_store(*index, id).await?;
                *task.store(*index) = store;
                stores.push(slot);
            }
            inputs.extend(setup.inputs(&plan, id).into_iter().map(|(source, partition)| {
                InputSlot {
                    source,
                    keys: setup.placement.of_source(source),
                    partition,
                    committed: Offset::NONE,
                    fetched: Offset::NONE,
                    end: Offset::NONE,
                    checked: Offset::NONE,
                    accepted_end: Offset::ZERO,
                    expired: 0,
                    is_paused: true,
                    wanted_ms: 0,
                }
            }));
            Machine::Task(Box::new(task))
        };
        let name = format!("stream task {} {id}", plan.application);
        let actor =
            TaskActor { plan, machine, waker: self.waker.clone(), damage: self.damage.clone() };
        let slot = Slot {
            id,
            actor: start_here(name, actor),
            phase: TaskPhase::Standby,
            stores,
            inputs,
            lookup: None,
            goal: None,
            progress: Progress::default(),
            is_commit_due: false,
            snapshot: None,
            unblocked_ms: monotonic_ms(),
            restored: 0,
            unsaved_bytes: 0,
            checkpoint_ms: monotonic_ms(),
            reported: 0,
        };
        slot.logs().for_each(|log| self.changelogs.add(log.partition.clone(), log.position));
        self.slots.insert(unit, slot);
        Ok(())
    }

    async fn open_store(&self, index: usize, task: TaskId) -> Result<(Store, StoreSlot), Failure> {
        let spec = &self.instance.plan.stores[index];
        let mut partitions = self.setup.partitions(&spec.topic);
        partitions.retain(|it| spec.is_global || it.partition == task.partition);
        let (mut disk, mut mark) =
            (None, Mark { offsets: Vec::new(), current_ms: now().wall_ms, max_timestamp: None });
        if let Some(database) = &self.disk {
            let name = self.disk_name(index, task);
            let (mut store, mut found) = database.store(&name).await?;
            if let Some(old) = &found
                && let Some(reason) = self.why_stale(index, &store, old, &partitions).await?
            {
                tracing::info!(%task, name, "rebuilding local state: {reason}");
                database.delete(&name).await?;
                (store, found) = database.store(&name).await?;
            }
            (disk, mark) = (Some(store), found.unwrap_or(mark));
        }
        let positions = mark.offsets.iter().map(|it| it.map(Offset)).chain(std::iter::repeat(None));
        let logs = partitions.into_iter().zip(positions);
        let logs = logs
            .map(|(partition, position)| Log { partition, position, applied: position, lag: None })
            .collect();
        let limit = self.setup.settings.changelogs[index].max_record_bytes;
        let store = Store::open(disk.clone().map(|it| Box::new(it) as _), limit)?;
        Ok((
            store,
            StoreSlot {
                index,
                logs,
                keys: self.setup.placement.of_global(index),
                disk,
                current_ms: mark.current_ms,
                max_timestamp: mark.max_timestamp,
                has_history: mark.offsets.iter().any(Option::is_some),
            },
        ))
    }

    /// Has the topic's id, so that state from before a reset is never used.
    pub(super) fn disk_name(&self, store: usize, task: TaskId) -> String {
        let spec = &self.instance.plan.stores[store];
        format!("{}.{}.{}", spec.name, self.setup.topics[&spec.topic].id, task.partition)
    }

    /// Tells the next rebalance of which tasks this worker has state.
    pub(super) fn advertise_state(&self) {
        let stored = self.disk.as_ref().map(|disk| disk.stores()).unwrap_or_default();
        let warm = self.setup.all_tasks().filter(|task| {
            let mut stores = self.instance.plan.subtopologies[task.subtopology].stores.iter();
            self.slots.contains_key(&Unit::Task(*task))
                || stores.any(|store| stored.contains(&self.disk_name(*store, *task)))
        });
        self.member.state.lock().warm = warm.collect();
    }
}
