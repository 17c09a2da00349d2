//! Passes fetched batches to the running tasks, at the pace of each.

use ottla_client::{Consumer, FetchedBatches};
use ottla_runtime::{ask, monotonic_ms};

use super::slots::{InputSlot, Slot};
use super::{CHUNK_BYTES, TICK_MS, Worker};
use crate::StreamsError;
use crate::error::Failure;
use crate::task::{ProcessBatches, Progress};

/// The most chunks that a task takes in a row. Its state stays in the CPU's cache meanwhile.
const CHUNKS_PER_TURN: usize = 8;

/// A task that has waited this long for other partitions is logged.
const STALL_MS: u64 = 30_000;

impl Worker {
    pub(super) async fn process(&mut self, is_stopping: bool) -> Result<(), Failure> {
        let allowance = self.budget.uncommitted / self.slots.len().max(2);
        // A task without stores may feed those of another.
        let is_stateful = self.instance.plan.stores.iter().any(|store| !store.is_global);
        let inputs: usize = self.slots.values().map(|slot| slot.inputs.len()).sum();
        let lead = self.budget.lead / inputs.max(1);
        let was_waiting = self.is_waiting();
        for slot in self.slots.values_mut().filter(|slot| slot.is_processing()) {
            let before = slot.progress.counters.processed;
            let drains = is_stopping || slot.is_commit_due;
            slot.take_turn(&self.consumer, allowance, lead, drains, is_stateful).await?;
            let has_processed = slot.progress.counters.processed != before;
            if has_processed || !slot.is_waiting() {
                slot.unblocked_ms = monotonic_ms();
            }
            if slot.progress.is_busy || has_processed {
                self.waker.wake_by_ref();
            }
        }
        self.snapshots.is_outdated |= !was_waiting && self.is_waiting();
        // Tasks have read rows of global tables into memory.
        for (slot, store) in self.slots.values_mut().zip(self.globals.iter().flatten()) {
            slot.progress.memory = store.borrow().memory();
        }
        Ok(())
    }
}

/// The consumer resets a position beyond the end of a log to its start, from where a stateful
/// application would count every record again.
fn truncated(InputSlot { partition, committed, .. }: &InputSlot) -> Failure {
    Failure::Fatal(StreamsError::Conflict(format!(
        "{partition} has been truncated below its committed offset {committed}, so records could \
         count twice; set the offset with ottla consumer-groups --reset-offsets, or start over \
         with ottla streams-application-reset"
    )))
}

impl InputSlot {
    /// Takes batches of about `max_bytes`, and the current lag.
    fn take(
        &mut self,
        consumer: &Consumer,
        max_bytes: usize,
        is_stateful: bool,
    ) -> Result<FetchedBatches, Failure> {
        let Some(fetched) = consumer.take_batches(&self.partition, max_bytes)? else {
            return Ok(FetchedBatches {
                batches: Vec::new(),
                position: self.fetched,
                lag: None,
                expired: 0,
            });
        };
        if is_stateful && fetched.position < self.fetched {
            let is_committed = fetched.position < self.committed;
            return Err(if is_committed { truncated(self) } else { Failure::TopicsChanged });
        }
        self.fetched = fetched.position;
        self.end = fetched.position.plus(fetched.lag.unwrap_or(0));
        self.expired += fetched.expired;
        self.keys.iter().for_each(|check| check.observe(&self.partition, &fetched.batches));
        Ok(fetched)
    }
}

impl Slot {
    /// Processes until the task has to wait, has used up a time slice, or has grown by `allowance`.
    async fn take_turn(
        &mut self,
        consumer: &Consumer,
        allowance: usize,
        lead: usize,
        drains: bool,
        is_stateful: bool,
    ) -> Result<(), Failure> {
        let used = |it: &Progress| it.memory + it.uncommitted_bytes;
        let limit = used(&self.progress) + allowance;
        for _ in 0..CHUNKS_PER_TURN {
            let allowance = limit - used(&self.progress);
            let snapshot = self.snapshot.take();
            let fetched = self.fetch(consumer, is_stateful)?;
            let has_more = fetched.iter().any(|it| !it.batches.is_empty() && it.lag != Some(0));
            let batches = ProcessBatches { fetched, drains, allowance, lead, snapshot };
            self.progress = ask(&self.actor, batches).await?;
            self.progress.fault.take().map_or(Ok(()), Err)?;
            if !has_more || self.progress.is_busy || used(&self.progress) >= limit {
                break;
            }
        }
        Ok(())
    }

    /// Takes batches for the inputs that have run empty, and the lag of all.
    ///
    /// The consumer stops fetching while its buffers are full. So an input that is not being
    /// consumed is paused, which takes it out of that count. Its lag is then unknown: an outdated
    /// zero would let the other inputs overtake it.
    fn fetch(
        &mut self,
        consumer: &Consumer,
        is_stateful: bool,
    ) -> Result<Vec<FetchedBatches>, Failure> {
        let (now, mut is_starved, mut all) = (monotonic_ms(), false, Vec::new());
        for (index, input) in self.inputs.iter_mut().enumerate() {
            let is_empty = self.progress.inputs.get(index).is_none_or(|it| it.is_empty);
            if is_empty {
                input.wanted_ms = now;
                if std::mem::take(&mut input.is_paused) {
                    consumer.resume_batches(&input.partition);
                }
            }
            let max_bytes = if is_empty { CHUNK_BYTES } else { 0 };
            let fetched = input.take(consumer, max_bytes, is_stateful)?;
            is_starved |= is_empty && fetched.batches.is_empty() && fetched.lag != Some(0);
            all.push(fetched);
        }
        let inputs = self.inputs.iter_mut().zip(&self.progress.inputs);
        for ((input, progress), fetched) in inputs.zip(&mut all) {
            if !input.is_paused
                && !progress.is_empty
                && (is_starved || progress.is_waiting || now > input.wanted_ms + TICK_MS)
            {
                input.is_paused = true;
                _ = consumer.pause(std::slice::from_ref(&input.partition));
            }
            fetched.lag.take_if(|_| input.is_paused);
        }
        Ok(all)
    }

    pub(super) fn log_stall(&self, application: &str) {
        for (input, progress) in self.inputs.iter().zip(&self.progress.inputs) {
            if progress.is_waiting && monotonic_ms() > self.unblocked_ms + STALL_MS {
                let message = "an input waits for slower partitions; see the status of the tasks";
                let partition = &input.partition;
                tracing::warn!(application, task = %self.id, %partition, "{message}");
            }
        }
    }
}
