//! Translates the messages of a `TaskActor` into calls of its state machine.

use actix::{Context, Handler, MessageResult};
use ottla_runtime::{monotonic_ms, now};
use ottla_streams_core::fault::{Fault, Flow};
use ottla_streams_core::store::{Pair, Write};
use ottla_streams_core::task::{Input, Prepared, restore};

use super::messages::*;
use super::{Machine, TaskActor};

/// How long a task processes before queries and other tasks have their turn.
const SLICE_MS: u64 = 5;

/// The most steps between two looks at the clock and the memory.
const MAX_STRIDE: usize = 64;

/// Also ends a slice, because a simulated clock stands still.
const MAX_STRIDES: usize = 1_000;

impl Handler<ProcessBatches> for TaskActor {
    type Result = MessageResult<ProcessBatches>;

    fn handle(&mut self, message: ProcessBatches, _: &mut Context<Self>) -> Self::Result {
        let (task, started) = (self.machine.task(), now());
        task.max_lead_bytes = message.lead;
        if let Some(snapshot) = message.snapshot {
            task.on_snapshot(snapshot);
        }
        for (input, fetched) in task.inputs.iter_mut().zip(message.fetched) {
            input.push(fetched.batches, fetched.position, fetched.lag);
        }
        let limit = task.memory() + task.uncommitted_bytes() + message.allowance;
        let (mut result, mut stride) = (Ok(false), 1);
        for _ in 0..MAX_STRIDES {
            result = task.run(started.wall_ms, stride, message.drains, &self.waker);
            if !matches!(result, Ok(true))
                || task.memory() + task.uncommitted_bytes() >= limit
                || monotonic_ms() >= started.monotonic_ms + SLICE_MS
            {
                break;
            }
            stride = MAX_STRIDE.min(stride * 2);
        }
        let inputs = task.inputs.iter().map(|input| InputProgress {
            position: input.position(),
            is_empty: input.is_empty(),
            is_waiting: input.is_waiting(),
        });
        MessageResult(Progress {
            is_busy: matches!(result, Ok(true)),
            fault: result.err(),
            can_commit: task.can_commit(),
            is_unpublished: task.has_unpublished_progress(),
            watermark: task.watermark(),
            inputs: inputs.collect(),
            uncommitted_bytes: task.uncommitted_bytes(),
            memory: task.memory(),
            lag: task.inputs.iter().map(Input::lag).sum(),
            counters: task.counters(),
        })
    }
}

impl Handler<RestoreBatches> for TaskActor {
    type Result = Flow<usize>;

    fn handle(&mut self, message: RestoreBatches, _: &mut Context<Self>) -> Flow<usize> {
        let RestoreBatches { store, batches } = message;
        for batch in batches {
            self.machine.with_store(store, |it| restore(&self.plan.stores[store], it, batch))?;
        }
        Ok(self.machine.memory())
    }
}

impl Handler<StartTask> for TaskActor {
    type Result = ();

    fn handle(&mut self, start: StartTask, _: &mut Context<Self>) {
        let task = self.machine.task();
        task.start(now().wall_ms, start.inputs);
        if start.has_new_input {
            task.request_commit();
        }
    }
}

impl Handler<PrepareCommit> for TaskActor {
    type Result = Flow<Option<Prepared>>;

    fn handle(&mut self, _: PrepareCommit, _: &mut Context<Self>) -> Self::Result {
        self.machine.task().prepare()
    }
}

impl Handler<EndTransaction> for TaskActor {
    type Result = usize;

    fn handle(&mut self, outcome: EndTransaction, _: &mut Context<Self>) -> usize {
        match outcome {
            EndTransaction::Commit => self.machine.task().commit(),
            EndTransaction::Rollback => self.machine.task().rollback(),
        }
        self.machine.memory()
    }
}

impl Handler<BeginCheckpoint> for TaskActor {
    type Result = Vec<Write>;

    fn handle(&mut self, message: BeginCheckpoint, _: &mut Context<Self>) -> Vec<Write> {
        self.machine.with_store(message.0, |store| store.checkpoint())
    }
}

impl Handler<EndCheckpoint> for TaskActor {
    type Result = usize;

    fn handle(&mut self, message: EndCheckpoint, _: &mut Context<Self>) -> usize {
        self.machine.with_store(message.store, |store| store.on_checkpointed(message.evict));
        self.machine.memory()
    }
}

impl Handler<ReadStore> for TaskActor {
    type Result = Option<Flow<Vec<Pair>>>;

    fn handle(&mut self, message: ReadStore, _: &mut Context<Self>) -> Self::Result {
        let is_stale = matches!(&self.machine, Machine::Task(task) if task.inputs.is_empty());
        if is_stale && !message.allows_stale {
            return None;
        }
        match self.machine.with_store(message.store, |store| message.query.run(store)) {
            Err(fault) if matches!(*fault, Fault::Damaged(_)) => {
                self.damage.replace(Some(fault));
                self.waker.wake_by_ref();
                None
            }
            found => Some(found),
        }
    }
}
