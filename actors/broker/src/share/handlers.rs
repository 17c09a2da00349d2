//! The message handlers of a share partition's actor.

use actix::{Context, Handler};
use kafka_protocol::error::ResponseError;
use ottla_coordinator::share_partition::SharePartition;
use ottla_coordinator::share_state::ShareState;
use ottla_runtime::{monotonic_ms, now};
use ottla_wire::base::Tick;
use ottla_wire::codec::reason;

use super::messages::{Acknowledge, Completed, Event, Inspect, SessionChanged};
use super::{Claim, Letters, NOT_LEADER, Queue, RETRY_MS, Reader, SharePartitionActor, Store};

/// The most requests for statistics that wait.
const MAX_INSPECTIONS: usize = 256;

impl Handler<Claim> for SharePartitionActor {
    type Result = ();

    fn handle(&mut self, claim: Claim, ctx: &mut Context<Self>) {
        self.used_ms = monotonic_ms();
        // Fetches that other partitions have served are removed at a constant cost per claim.
        if self.claims.len() == self.claims.capacity() {
            self.claims.retain(|claim| !claim.is_closed());
            self.claims.reserve(self.claims.len());
        }
        self.claims.push_back(claim);
        self.run(ctx);
    }
}

impl Handler<Acknowledge> for SharePartitionActor {
    type Result = ();

    fn handle(&mut self, message: Acknowledge, ctx: &mut Context<Self>) {
        let (Acknowledge { holder, acknowledgements, reply }, now) = (message, now());
        self.used_ms = now.monotonic_ms;
        match (self.refresh(), &mut self.queue) {
            (None, _) => reply.send(Err(NOT_LEADER)),
            (_, None) => reply.send(Err(ResponseError::InvalidRecordState)),
            (Some(view), Some(Queue { machine, store, .. })) => {
                match machine.acknowledge(now, holder, &acknowledgements, view.bounds.log_end) {
                    Ok(()) => store.confirm_when_committed(reply),
                    refused => reply.send(refused),
                }
            }
        }
        self.run(ctx);
    }
}

impl Handler<SessionChanged> for SharePartitionActor {
    type Result = ();

    fn handle(&mut self, change: SessionChanged, ctx: &mut Context<Self>) {
        match change {
            SessionChanged::Joined => self.needs_state = true,
            SessionChanged::Ended(holder, _) => {
                self.claims.retain(|claim| claim.holder() != holder)
            }
        }
        match (change, &mut self.queue) {
            (_, None) => {}
            (SessionChanged::Joined, Some(queue)) => queue.store.doubt(),
            (SessionChanged::Ended(holder, end), Some(queue)) => {
                queue.machine.release(now(), holder, end)
            }
        }
        self.run(ctx);
    }
}

impl Handler<Inspect> for SharePartitionActor {
    type Result = ();

    fn handle(&mut self, inspect: Inspect, ctx: &mut Context<Self>) {
        self.inspected_ms = monotonic_ms();
        if let Some(queue) = &mut self.queue
            && queue.store.state_epoch != inspect.state_epoch
        {
            queue.store.doubt();
        }
        if self.inspections.len() < MAX_INSPECTIONS {
            self.inspections.push(inspect);
        }
        self.run(ctx);
    }
}

impl Handler<Completed> for SharePartitionActor {
    type Result = ();

    fn handle(&mut self, Completed { generation, event }: Completed, ctx: &mut Context<Self>) {
        if generation != self.env.generation {
            return;
        }
        let now = now();
        if event.and_then(|event| self.on_event(now, event)).is_none() {
            self.unload();
        }
        self.run(ctx);
    }
}

impl SharePartitionActor {
    /// Returns `None` if the state is outdated.
    fn on_event(&mut self, now: Tick, event: Event) -> Option<()> {
        let (env, queue) = (&self.env, self.queue.as_mut());
        match event {
            Event::Loaded(result) => self.on_loaded(now, result),
            Event::Checked(result) => queue?.store.on_checked(env, now, result)?,
            Event::Written(result) => self.outcomes.add(now, queue?.on_written(env, now, result)?),
            Event::Read(result) => queue?.on_read(env, now, result, &mut self.claims),
            Event::LogChanged => queue?.reader.on_log_changed(),
            Event::LettersWritten(attempt) => queue?.on_letters_written(env, now, attempt),
        }
        Some(())
    }

    fn on_loaded(&mut self, now: Tick, result: Result<ShareState, ResponseError>) {
        self.is_loading = false;
        if matches!(result, Ok(_) | Err(ResponseError::UnknownTopicOrPartition)) {
            (self.needs_state, self.env.latest) = (false, Default::default());
        }
        let error = match result {
            Ok(ShareState { state_epoch, start_offset, ranges }) => {
                self.queue = Some(Queue {
                    machine: SharePartition::new(self.env.rules(), start_offset, ranges),
                    reader: Reader::default(),
                    store: Store::new(now, state_epoch),
                    letters: Letters::default(),
                    memory: self.env.shares.memory_share(),
                });
                return;
            }
            Err(error) => error,
        };
        self.load_at_ms = now.monotonic_ms + RETRY_MS;
        self.inspections.clear();
        // Java's consumer throws on the coordinator's errors, so fetches wait through those.
        match error {
            ResponseError::UnknownTopicOrPartition => self.fail_requests(error),
            ResponseError::FencedLeaderEpoch => self.fail_requests(NOT_LEADER),
            ResponseError::CoordinatorNotAvailable => {
                self.env.warn(format_args!("cannot load the share state: {}", reason(error)));
            }
            _ => tracing::debug!(key = %self.env.key, ?error, "cannot load the share state"),
        }
    }
}
