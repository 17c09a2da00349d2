//! The driver's stand-in for brokers and workers: logs, committed offsets, and a seeded scheduler.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

use ottla_wire::base::Offset;
use ottla_wire::record::{BatchBuilder, RecordCursor};

use super::cursor;
use crate::assignment::TaskId;
use crate::fault::{FailedRecord, Fault, Flow};
use crate::plan::Plan;
use crate::store::Store;
use crate::task::{Globals, Input, Settings, Task, restore};
use crate::time::{PartitionProgress, Snapshot};

/// The most times that records may pass through topics for one input.
const MAX_ROUNDS: usize = 100_000;

/// An input partition.
#[derive(Clone)]
struct Log {
    /// The records from the committed offset on.
    batches: VecDeque<RecordCursor>,
    /// Those of them that the task has not been given.
    unfetched: VecDeque<RecordCursor>,
    committed: Offset,
    metadata: String,
    end: Offset,
}

fn first_offset(batches: &VecDeque<RecordCursor>) -> Option<Offset> {
    Some(batches.front()?.peek().ok()?.offset)
}

impl Log {
    fn commit(&mut self, position: Offset) {
        self.committed = position;
        while let Some(batch) = self.batches.front_mut() {
            match batch.peek().map(|record| (record.offset, record.size)) {
                Ok((offset, _)) if offset >= position => break,
                Ok((_, size)) => batch.advance(size),
                Err(_) => _ = self.batches.pop_front(),
            }
        }
    }

    fn fetch(&mut self, input: &mut Input, max_batches: usize) {
        let batches = self.unfetched.drain(..max_batches.min(self.unfetched.len())).collect();
        let position = first_offset(&self.unfetched).unwrap_or(self.end);
        input.push(batches, position, Some(self.end.0 - position.0));
    }
}

pub(crate) struct Slot {
    id: TaskId,
    pub(crate) task: Task,
    /// The committed batches, each with its store.
    changelogs: Vec<(usize, RecordCursor)>,
    /// Whether it gets no turns, like a task whose instance has died.
    pub(crate) is_down: bool,
}

pub(crate) struct Cluster {
    pub(super) plan: Arc<Plan>,
    pub(super) settings: Arc<Settings>,
    pub(super) partitions: i32,
    pub(crate) slots: Vec<Slot>,
    pub(super) globals: Globals,
    /// By source and partition.
    logs: Vec<Vec<Log>>,
    pub(crate) output: BTreeMap<String, Vec<RecordCursor>>,
    pub(super) failures: Vec<FailedRecord>,
    pub(super) wall_ms: i64,
    /// Without it, tasks take turns in order.
    pub(super) random: Option<fastrand::Rng>,
    pub(super) crashes: bool,
    /// Whether an input is idle as soon as all records are processed.
    pub(super) skips_idle_timeout: bool,
    pub(crate) max_lead_bytes: usize,
    pub(crate) commits: usize,
}

impl Cluster {
    pub(super) fn new(plan: Arc<Plan>, settings: Settings, partitions: i32, wall_ms: i64) -> Self {
        let settings = Arc::new(settings);
        let global = || Rc::new(RefCell::new(Store::in_memory(usize::MAX)));
        let globals = Vec::from_iter(plan.stores.iter().map(|it| it.is_global.then(global)));
        let ids = (0..plan.subtopologies.len())
            .flat_map(|part| (0..partitions).map(move |partition| TaskId::new(part, partition)));
        let slots = ids.map(|id| {
            let task = Task::new(plan.clone(), settings.clone(), id, globals.clone());
            Slot { id, task, changelogs: Vec::new(), is_down: false }
        });
        let log = Log {
            batches: VecDeque::new(),
            unfetched: VecDeque::new(),
            committed: Offset::ZERO,
            metadata: String::new(),
            end: Offset::ZERO,
        };
        let mut cluster = Self {
            slots: slots.collect(),
            logs: vec![vec![log; partitions as usize]; plan.sources.len()],
            plan,
            settings,
            partitions,
            globals,
            output: BTreeMap::new(),
            failures: Vec::new(),
            wall_ms,
            random: None,
            crashes: false,
            skips_idle_timeout: false,
            max_lead_bytes: usize::MAX,
            commits: 0,
        };
        cluster.restart();
        cluster
    }

    /// Returns whether anything reads the topic.
    pub(crate) fn append(
        &mut self,
        topic: &str,
        partition: i32,
        batch: &BatchBuilder,
    ) -> Flow<bool> {
        let mut is_read = false;
        for (store, spec) in self.plan.stores.iter().enumerate().filter(|it| it.1.topic == topic) {
            let batch = cursor(batch, Offset::ZERO);
            if let Some(global) = &self.globals[store] {
                restore(spec, &mut global.borrow_mut(), batch)?;
                is_read = true;
            } else if let Some(slot) = self.slots.iter_mut().find(|slot| {
                let stores = &self.plan.subtopologies[slot.id.subtopology].stores;
                slot.id.partition == partition && stores.contains(&store)
            }) {
                slot.changelogs.push((store, batch));
            }
        }
        if let Some(source) = self.plan.sources.iter().position(|it| it.topic == topic) {
            let log = &mut self.logs[source][partition as usize];
            let records = cursor(batch, log.end);
            log.end = log.end.plus(batch.len() as i64);
            log.batches.push_back(records.clone());
            log.unfetched.push_back(records);
            is_read = true;
        }
        Ok(is_read)
    }

    pub(super) fn discard_input(&mut self) {
        self.logs.iter_mut().flatten().for_each(|log| log.commit(log.end));
    }

    pub(crate) fn restart(&mut self) {
        (0..self.slots.len()).for_each(|slot| self.restart_task(slot));
    }

    fn restart_task(&mut self, slot: usize) {
        let Slot { id, task, changelogs, .. } = &mut self.slots[slot];
        *task = Task::new(self.plan.clone(), self.settings.clone(), *id, self.globals.clone());
        for (store, batch) in changelogs {
            let restored = restore(&self.plan.stores[*store], task.store(*store), batch.clone());
            restored.expect("a task wrote this changelog");
        }
        let inputs = self.plan.subtopologies[id.subtopology].sources.iter().map(|source| {
            let log = &mut self.logs[*source][id.partition as usize];
            log.unfetched = log.batches.clone();
            Input::new(*source, log.committed).with_metadata(log.metadata.clone())
        });
        task.start(self.wall_ms, inputs.collect());
    }

    /// Runs the tasks until none has anything to do.
    pub(super) fn run(&mut self, waker: &Waker) -> Flow {
        let backlog: usize = self.logs.iter().flatten().map(|log| log.batches.len()).sum();
        for _ in 0..MAX_ROUNDS + backlog {
            self.run_at_random(waker)?;
            let snapshot = self.snapshot();
            let mut is_busy = false;
            for slot in 0..self.slots.len() {
                self.slots[slot].task.on_snapshot(snapshot.clone());
                is_busy |= self.process(slot, 1_000, waker)?;
                is_busy |= self.commit(slot)?;
            }
            if !is_busy && self.skips_idle_timeout {
                is_busy = self.slots.iter().all(|slot| slot.task.can_commit())
                    && self.slots.iter_mut().any(|slot| slot.task.skip_idle_timeout());
            }
            if !is_busy {
                return Ok(());
            }
        }
        Err(Fault::fatal("the topology does not come to rest: records or timers form a loop"))
    }

    /// Gives short turns to tasks chosen by the seed, until several in a row had nothing to do.
    fn run_at_random(&mut self, waker: &Waker) -> Flow {
        let Some(mut random) = self.random.as_mut().map(fastrand::Rng::fork) else { return Ok(()) };
        let mut idle_turns = 0;
        for _ in 0..50 * self.slots.len() {
            let slot = random.usize(..self.slots.len());
            if random.bool() {
                let snapshot = self.snapshot();
                self.slots[slot].task.on_snapshot(snapshot);
            }
            let is_busy = self.process(slot, 1 << random.u32(..6), waker)?;
            // A restart begins the idle timeout again, so only a task with input crashes.
            let has_input = self.slots[slot].task.inputs.iter().any(|it| it.lag() > Some(0));
            if self.crashes && has_input && random.u8(..8) == 0 {
                self.restart_task(slot);
            } else if random.bool() {
                self.commit(slot)?;
            }
            idle_turns = if is_busy { 0 } else { idle_turns + 1 };
            if idle_turns > self.slots.len() {
                break;
            }
        }
        Ok(())
    }

    fn snapshot(&self) -> Arc<Snapshot> {
        let progress = |log: &Log| PartitionProgress {
            committed: Some(log.committed),
            metadata: log.metadata.clone(),
            end: Some(log.end),
        };
        let partitions = self.logs.iter().map(|logs| logs.iter().map(progress).collect());
        Arc::new(Snapshot::new(&self.plan, self.wall_ms, partitions.collect()))
    }

    /// Returns whether the task has made progress.
    fn process(&mut self, slot: usize, steps: usize, waker: &Waker) -> Flow<bool> {
        let Slot { id, task, is_down: false, .. } = &mut self.slots[slot] else { return Ok(false) };
        for input in &mut task.inputs {
            self.logs[input.source][id.partition as usize].fetch(input, steps);
        }
        task.max_lead_bytes = self.max_lead_bytes;
        let before = task.counters().processed;
        Ok(task.run(self.wall_ms, steps, false, waker)? || task.counters().processed > before)
    }

    /// Returns whether there was anything to commit.
    fn commit(&mut self, slot: usize) -> Flow<bool> {
        let Slot { id, task, is_down, .. } = &mut self.slots[slot];
        if *is_down || !task.can_commit() {
            return Ok(false);
        }
        let prepared = task.prepare()?;
        task.commit();
        let Some(prepared) = prepared else { return Ok(false) };
        for (input, metadata) in task.inputs.iter().zip(prepared.metadata) {
            let log = &mut self.logs[input.source][id.partition as usize];
            log.commit(input.position());
            log.metadata = metadata;
        }
        self.failures.extend(prepared.failures);
        let plan = self.plan.clone();
        for change in prepared.changelogs {
            self.append(&plan.stores[change.target].topic, change.partition, &change.batch)?;
        }
        for output in prepared.output {
            let topic = &plan.sinks[output.target];
            self.append(topic, output.partition, &output.batch)?;
            self.output.entry(topic.clone()).or_default().push(cursor(&output.batch, Offset::ZERO));
        }
        self.commits += 1;
        Ok(true)
    }
}
