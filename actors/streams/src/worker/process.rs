//! Passes fetched batches to the running tasks, at the pace of each.

use ottla_client::{Consumer, FetchedBatches};
use ottla_runtime::{ask, monotonic_ms};

use super::slots::{InputSlot, Slot};
use super::{CHUNK_BYTES, TICK_MS, Worker};
use crate::StreamsError;
use crate::error::Failure;
use crate::task::ProcessBatches;

impl Worker {
    pub(super) async fn process(&mut self, is_stopping: bool) -> Result<(), Failure> {
        let allowance = self.budget.uncommitted / self.slots.len().max(2);
        // A task without stores may feed those of another.
        let is_stateful = self.instance.plan.stores.iter().any(|store| !store.is_global);
        for slot in self.slots.values_mut().filter(|slot| slot.is_processing()) {
            let (caught_up_ms, drains) = (slot.take_probe(), is_stopping || slot.is_commit_due);
            let fetched = slot.fetch(&self.consumer, is_stateful)?;
            let before = slot.progress.counters.processed;
            let batches = ProcessBatches { fetched, drains, allowance, caught_up_ms };
            slot.progress = ask(&slot.actor, batches).await?;
            slot.progress.fault.take().map_or(Ok(()), Err)?;
            if slot.progress.is_busy || slot.progress.counters.processed != before {
                self.waker.wake_by_ref();
            }
        }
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

impl Slot {
    /// Takes batches for the inputs that have run empty.
    ///
    /// The consumer stops fetching while its buffers are full. So an input that is not being
    /// consumed is paused, which takes it out of that count.
    fn fetch(
        &mut self,
        consumer: &Consumer,
        is_stateful: bool,
    ) -> Result<Vec<Option<FetchedBatches>>, Failure> {
        let (now, mut is_starved, mut all) = (monotonic_ms(), false, Vec::new());
        for (index, input) in self.inputs.iter_mut().enumerate() {
            let progress = self.progress.inputs.get(index);
            let mut fetched = None;
            if progress.is_none_or(|it| it.is_empty) {
                input.wanted_ms = now;
                if std::mem::take(&mut input.is_paused) {
                    _ = consumer.resume(std::slice::from_ref(&input.partition));
                }
                fetched = consumer.take_batches(&input.partition, CHUNK_BYTES)?;
                let is_rewound = fetched.as_ref().is_some_and(|it| it.position < input.committed);
                if is_rewound && is_stateful {
                    return Err(truncated(input));
                }
                is_starved |=
                    fetched.as_ref().is_none_or(|it| it.batches.is_empty() && it.lag != Some(0));
            }
            all.push(fetched);
        }
        for (input, progress) in self.inputs.iter_mut().zip(&self.progress.inputs) {
            if !input.is_paused
                && !progress.is_empty
                && (is_starved || now > input.wanted_ms + TICK_MS)
            {
                input.is_paused = true;
                _ = consumer.pause(std::slice::from_ref(&input.partition));
            }
        }
        Ok(all)
    }

    /// The time of the probe, if the task has processed all input that existed then.
    fn take_probe(&mut self) -> Option<i64> {
        let reached = self.probe.take_if(|(_, ends)| {
            self.inputs.iter().enumerate().all(|(index, input)| {
                self.progress.inputs.get(index).map(|it| &it.position) >= ends.get(&input.partition)
            })
        });
        reached.map(|(wall_ms, _)| wall_ms)
    }
}
