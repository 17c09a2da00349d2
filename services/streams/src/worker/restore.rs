//! Brings stores up to date from their changelogs, and starts the tasks that are.

use std::rc::Rc;

use ottla_client::admin::OffsetSpec;
use ottla_client::consumer::split_accepted_end;
use ottla_client::{Client, Consumer, ConsumerError, FetchError};
use ottla_runtime::{ask, now};
use ottla_streams_core::task::Input;
use ottla_wire::record::RecordCursor;

use super::slots::{Goal, Slot};
use super::{CHUNK_BYTES, Lookup, Worker, finished};
use crate::error::Failure;
use crate::task::{RestoreBatches, StartTask, Unit};
use crate::{StreamsError, TaskPhase};

impl Worker {
    pub(super) async fn restore(&mut self) -> Result<(), Failure> {
        self.upkeep.contact.check(now().wall_ms, &self.setup.tombstone_retention_ms)?;
        match self.changelogs.consumer().take_error() {
            Err(ConsumerError::Fetch(
                error @ (FetchError::OffsetOutOfRange { .. } | FetchError::Truncated { .. }),
            )) => return Err(Failure::Damaged(error.to_string())),
            result => result?,
        }
        // Global tables sort first, and no task starts before they are loaded.
        let mut has_globals = true;
        for (unit, slot) in self.slots.iter_mut().filter(|(_, slot)| !slot.is_processing()) {
            let is_global = matches!(unit, Unit::Global(_));
            if slot.phase == TaskPhase::Standby
                && (is_global || self.assignment.active.contains(&slot.id))
            {
                slot.phase = TaskPhase::Restoring;
            }
            if slot.phase == TaskPhase::Restoring && slot.goal.is_none() {
                if slot.lookup.is_none() {
                    slot.lookup = Some(look_up(&self.instance.client, &self.consumer, slot));
                }
                slot.goal = finished(&mut slot.lookup, &self.waker).transpose()?;
            }
            if slot.read_changelogs(self.changelogs.consumer()).await? {
                self.waker.wake_by_ref();
            }
            if (is_global || has_globals) && slot.is_restored() {
                slot.start(&self.consumer).await?;
                slot.logs()
                    .filter(|_| !is_global)
                    .for_each(|it| self.changelogs.remove(&it.partition));
                let (application, task) = (&self.instance.plan.application, slot.id);
                tracing::info!(application, %task, restored = slot.restored, "task is running");
            }
            has_globals &= !is_global || slot.phase == TaskPhase::Running;
        }
        Ok(())
    }
}

/// The order matters. Stable offsets wait for the last owner's transaction to end, so the high
/// watermarks read after them cover all state that belongs to those offsets.
fn look_up(client: &Client, consumer: &Rc<Consumer>, slot: &Slot) -> Lookup<Goal> {
    let (client, consumer) = (client.clone(), consumer.clone());
    let mut partitions = Vec::from_iter(slot.inputs.iter().map(|it| it.partition.clone()));
    let logs = Vec::from_iter(slot.logs().map(|log| log.partition.clone()));
    Box::pin(async move {
        let committed = if partitions.is_empty() {
            Default::default()
        } else {
            consumer.committed(&partitions).await?
        };
        partitions.retain(|partition| !committed.contains_key(partition));
        let mut inputs = client.offsets(&partitions, OffsetSpec::Earliest).await?;
        let mut accepted_ends = client.admin().await?.dropped_ends(partitions).await?;
        accepted_ends.extend(
            committed.iter().map(|(at, it)| (at.clone(), split_accepted_end(&it.metadata).0)),
        );
        let has_commits = !committed.is_empty();
        let metadata = committed.iter().map(|(at, it)| (at.clone(), it.metadata.clone())).collect();
        inputs.extend(committed.into_iter().map(|(partition, it)| (partition, it.offset)));
        Ok(Goal {
            inputs,
            accepted_ends,
            metadata,
            has_commits,
            changelog_ends: client.offsets(&logs, OffsetSpec::Latest).await?,
        })
    })
}

impl Slot {
    /// Returns whether there were records.
    async fn read_changelogs(&mut self, reader: &Consumer) -> Result<bool, Failure> {
        let mut has_read = false;
        for store in &mut self.stores {
            for log in &mut store.logs {
                let Some(fetched) = reader.take_batches(&log.partition, CHUNK_BYTES)? else {
                    continue;
                };
                if let Some(mut last) = fetched.batches.last().cloned() {
                    while let Ok(record) = last.peek() {
                        // A commit marker may follow the record.
                        log.applied = Some(fetched.position.min(record.offset.plus(2)));
                        last.advance(record.size);
                    }
                    store.keys.iter().for_each(|it| it.observe(&log.partition, &fetched.batches));
                    self.unsaved_bytes +=
                        fetched.batches.iter().map(RecordCursor::size).sum::<usize>();
                    // All records in a batch of a changelog have the same timestamp.
                    let times =
                        fetched.batches.iter().filter_map(|it| Some(it.peek().ok()?.timestamp));
                    store.max_timestamp = store.max_timestamp.max(times.max());
                    let batches = RestoreBatches { store: store.index, batches: fetched.batches };
                    self.progress.memory = ask(&self.actor, batches).await??;
                    (has_read, store.has_history) = (true, true);
                }
                self.restored += fetched.position.0 - log.position.map_or(0, |it| it.0);
                (log.position, log.lag) = (Some(fetched.position), fetched.lag);
            }
            if has_read && store.logs.iter().all(|log| log.lag == Some(0)) {
                store.current_ms = now().wall_ms;
            }
        }
        Ok(has_read)
    }

    /// A position beyond the goal counts only once a fetch has confirmed that the log has it.
    fn is_restored(&self) -> bool {
        let Some(goal) = &self.goal else { return false };
        self.logs().all(|log| {
            let end = goal.changelog_ends.get(&log.partition).copied();
            log.position == end || log.position > end && log.lag.is_some()
        })
    }

    async fn start(&mut self, consumer: &Consumer) -> Result<(), Failure> {
        let goal = self.goal.take().expect("the task has reached its goal");
        if let Some(input) = self.inputs.first().filter(|_| !goal.has_commits)
            && self.stores.iter().any(|store| store.has_history)
            && goal.changelog_ends.values().any(|end| end.0 > 0)
        {
            return Err(Failure::Fatal(StreamsError::Conflict(format!(
                "task {} has state, but its group has no offset for {}, so records could count \
                 twice; set the offsets with ottla consumer-groups --reset-offsets, or start over \
                 with ottla streams-application-reset",
                self.id, input.partition
            ))));
        }
        for input in &mut self.inputs {
            (input.committed, input.is_paused) = (goal.inputs[&input.partition], true);
            input.fetched = input.committed;
            input.accepted_end = goal.accepted_ends[&input.partition];
            consumer.accept_dropped_jobs(&input.partition, input.accepted_end);
            _ = consumer.seek(&input.partition, input.committed);
        }
        if !self.inputs.is_empty() {
            let inputs = self.inputs.iter().map(|input| {
                let metadata = goal.metadata.get(&input.partition).cloned().unwrap_or_default();
                Input::new(input.source, input.committed).with_metadata(metadata)
            });
            let has_new_input = goal.metadata.len() < self.inputs.len();
            ask(&self.actor, StartTask { inputs: inputs.collect(), has_new_input }).await?;
        }
        self.stores.iter_mut().for_each(|store| store.current_ms = now().wall_ms);
        self.phase = TaskPhase::Running;
        Ok(())
    }
}
