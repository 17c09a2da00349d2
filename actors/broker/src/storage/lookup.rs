//! Lookups by time. They read indexes and batches that are rarely cached, so the log is offloaded.
//!
//! The log's other operations wait meanwhile. So work that grows with the number of segments is
//! done in steps, between which the log returns, and a few logs at a time take turns at them.

use std::collections::VecDeque;

use actix::{Context, Handler};
use ottla_log::partition::PartitionError;
use ottla_log::storage::{FoundOffset, LocalTier, OffsetQuery, StorageError};
use ottla_runtime::now;
use ottla_wire::base::Offset;

use super::StorageActor;
use super::data::NOT_OPEN;
use super::messages::{FindBoundaries, FindOffset, LogId};
use super::offload::OffloadTask;
use super::ops::LogOp;
use super::slot::Slot;
use super::tiering::FindLocalTier;

/// The steps that run at once, per directory and core.
const MAX_STEPS: usize = 8;

/// The steps of lookups and of retention on worker threads.
#[derive(Default)]
pub(super) struct Steps {
    running: usize,
    /// The operations that wait for a turn, while their logs go on serving. Each belongs to a
    /// request that holds memory permits, or to a retention check.
    waiting: VecDeque<(LogId, LogOp)>,
}

/// A lookup on its way to a worker thread.
pub(super) enum Lookup {
    Offset(FindOffset),
    Boundaries(FindBoundaries),
    /// With the high watermark.
    LocalTier(FindLocalTier, Offset),
}

/// A lookup with its result.
pub(super) enum LookedUp {
    /// It needs another step.
    Unfinished(FindOffset),
    Offset(FindOffset, Result<Option<FoundOffset>, StorageError>),
    Boundaries(FindBoundaries, Result<Vec<Offset>, StorageError>),
    LocalTier(FindLocalTier, Result<LocalTier, StorageError>),
}

impl Slot {
    /// Takes one step of a lookup.
    pub(super) fn look_up(&mut self, lookup: Lookup) -> LookedUp {
        match lookup {
            Lookup::Offset(msg) => match self.log.prepare_query(msg.query) {
                Ok(false) => LookedUp::Unfinished(msg),
                prepared => {
                    let found = prepared.and_then(|_| self.log.find_offset(msg.query));
                    LookedUp::Offset(msg, found)
                }
            },
            Lookup::Boundaries(msg) => {
                let log = self.log.log();
                let found = match msg.before {
                    Some(time) => log.boundaries_before(time, msg.max_count, now().wall_ms),
                    None => Ok(vec![log.log_start_offset(); msg.max_count.min(1)]),
                };
                LookedUp::Boundaries(msg, found)
            }
            Lookup::LocalTier(msg, high_watermark) => {
                let found = self.log.local_tier(now(), msg.retention_ms, high_watermark);
                LookedUp::LocalTier(msg, found)
            }
        }
    }

    /// Whether a lookup may touch files.
    fn may_read_for(&self, lookup: &Lookup) -> bool {
        match lookup {
            Lookup::Offset(msg) => msg.query != OffsetQuery::Earliest,
            Lookup::Boundaries(msg) => msg.before.is_some_and(|time| time < now().wall_ms),
            Lookup::LocalTier(msg, high_watermark) => {
                self.log.log().may_be_too_old(now(), msg.retention_ms, *high_watermark)
            }
        }
    }
}

impl Lookup {
    fn refuse(self) {
        match self {
            Self::Offset(msg) => msg.reply.send(Err(NOT_OPEN)),
            Self::Boundaries(msg) => msg.reply.send(Err(NOT_OPEN)),
            Self::LocalTier(msg, _) => msg.reply.send(Err(NOT_OPEN)),
        }
    }

    fn into_op(self) -> LogOp {
        match self {
            Self::Offset(msg) => LogOp::FindOffset(msg),
            Self::Boundaries(msg) => LogOp::FindBoundaries(msg),
            Self::LocalTier(msg, _) => LogOp::FindLocalTier(msg),
        }
    }
}

impl Handler<FindOffset> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: FindOffset, _: &mut Context<Self>) {
        self.submit(msg.log, LogOp::FindOffset(msg));
    }
}

impl Handler<FindBoundaries> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: FindBoundaries, _: &mut Context<Self>) {
        self.submit(msg.log, LogOp::FindBoundaries(msg));
    }
}

impl StorageActor {
    pub(super) fn look_up(&mut self, id: LogId, lookup: Lookup) {
        let Some(slot) = self.slots.get_mut(id) else { return lookup.refuse() };
        if !slot.may_read_for(&lookup) {
            let done = slot.look_up(lookup);
            self.looked_up(id, done);
        } else if self.close_later.is_some() {
            // The shutdown waits until no log is offloaded.
            lookup.refuse();
        } else if self.steps.running < MAX_STEPS {
            self.offload_step(id, OffloadTask::LookUp(lookup));
        } else {
            self.queue_step(id, lookup.into_op());
        }
    }

    /// Replies to a lookup, or has it continued.
    pub(super) fn looked_up(&mut self, id: LogId, done: LookedUp) {
        self.handles.used(id, &mut self.slots);
        match done {
            LookedUp::Unfinished(msg) => self.queue_step(id, LogOp::FindOffset(msg)),
            LookedUp::Offset(msg, Ok(found)) => {
                let earliest = found.filter(|found| found.timestamp < 0);
                let visible = found.filter(|found| found.offset < msg.limit);
                msg.reply.send(Ok(visible.or(earliest)));
            }
            LookedUp::Offset(msg, Err(error)) => {
                let Some(msg) = self.defer_for_scan(id, &error, msg) else { return };
                msg.reply.send(Err(self.read_failed(id, error)));
            }
            LookedUp::Boundaries(msg, Ok(mut offsets)) => {
                offsets.iter_mut().for_each(|offset| *offset = msg.limit.min(*offset));
                offsets.dedup();
                msg.reply.send(Ok(offsets));
            }
            LookedUp::Boundaries(msg, Err(error)) => {
                msg.reply.send(Err(self.read_failed(id, error)));
            }
            LookedUp::LocalTier(msg, found) => {
                msg.reply.send(found.map_err(|error| match self.start_scan(id, &error) {
                    true => PartitionError::Busy,
                    false => self.read_failed(id, error),
                }));
            }
        }
    }

    /// Offloads a log for a step, which counts until [`Self::step_done`].
    pub(super) fn offload_step(&mut self, id: LogId, task: OffloadTask) {
        self.steps.running += 1;
        self.offload(id, task);
    }

    /// Has `op` run in its turn. Call it only while a step is running.
    pub(super) fn queue_step(&mut self, id: LogId, op: LogOp) {
        debug_assert!(self.steps.running > 0, "nothing would start the operation");
        self.steps.waiting.push_back((id, op));
    }

    /// Passes the turn of a step on.
    pub(super) fn step_done(&mut self) {
        self.steps.running -= 1;
        while self.steps.running < MAX_STEPS
            && let Some((id, op)) = self.steps.waiting.pop_front()
        {
            self.submit(id, op);
        }
    }
}

#[cfg(test)]
#[path = "lookup_tests.rs"]
mod tests;
