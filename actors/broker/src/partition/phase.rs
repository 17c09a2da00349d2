//! The phases of a partition actor: how it gets its log from a storage actor, loses it, and
//! releases it.
//!
//! ```text
//! Attaching ──> Open <──> Moving
//! ```
//!
//! Any phase becomes `Failed` if the log is unavailable, and `Attaching` if the storage actor asks
//! for that. The actor stops only from `Open` or `Failed`, so that it leaves no log behind.

use std::sync::Arc;

use actix::{ActorContext, Addr, AsyncContext, Context, Handler};
use ottla_log::partition::{LogBounds, PartitionError};
use ottla_runtime::{ExitReason, tell};
use ottla_wire::base::{LeaderEpoch, Offset};

use super::messages::{Stop, WhenOpen};
use super::relocating::PendingRelocation;
use super::{PartitionActor, Relocated};
use crate::storage::events::{Attached, AttachedLog, LogLost, LogOwner, NotOpenYet};
use crate::storage::{Attach, LogId, Release, StorageActor};

/// What a partition actor has of its log.
pub(super) enum Phase {
    /// The actor waits for the log, and refuses requests with a retriable error.
    Attaching,
    /// The log is open.
    Open(LogHandle),
    /// A future replica is replacing the log. Messages for the log are queued until it is open in
    /// the new directory, or the swap has failed.
    Moving(LogHandle, PendingRelocation),
    /// The log cannot be opened, or its directory is offline. Requests get a storage error.
    Failed,
}

/// An open log and the storage actor that owns it.
#[derive(Clone)]
pub(super) struct LogHandle {
    pub(super) id: LogId,
    pub(super) storage: Arc<Addr<StorageActor>>,
}

impl Phase {
    /// Whether requests for the log are accepted.
    pub(super) fn has_log(&self) -> bool {
        matches!(self, Self::Open(_) | Self::Moving(..))
    }
}

impl PartitionActor {
    /// Checks that requests for the log are accepted.
    pub(super) fn log(&self) -> Result<(), PartitionError> {
        if self.phase.has_log() {
            return Ok(());
        }
        self.machine.check_leader(LeaderEpoch::NONE)?;
        Err(PartitionError::StorageError)
    }

    /// Requests the log from this core's storage actor.
    pub(super) fn attach(&mut self, ctx: &mut Context<Self>) {
        self.attach_attempt += 1;
        let spec = self.cell.spec.load().log_spec();
        let me: Arc<dyn LogOwner> = Arc::new(ctx.address());
        // If the storage actor is restarting, the `Attach` message is lost. So register with the
        // directory first: the restarted storage actor tells every registered partition to attach
        // again.
        let dir = self.cell.dir.load_full();
        dir.attach(self.core, &spec.partition, &me);
        let previous = std::mem::replace(&mut self.attached_dir, Arc::clone(&dir));
        if previous.id() != dir.id() {
            // The log has moved, so a failure of the old directory no longer concerns it.
            previous.detach(self.core, &spec.partition);
        }
        let Some(storage) = dir.storage(self.core) else { return };
        let high_watermark = Arc::clone(&self.high_watermark);
        let attempt = self.attach_attempt;
        tell(&storage, Attach { spec, partition: me, high_watermark, attempt });
    }

    /// Fails the requests that wait for the log, and requests it again.
    pub(super) fn reattach(&mut self, ctx: &mut Context<Self>) {
        self.detach();
        self.attach(ctx);
    }

    fn detach(&mut self) {
        self.phase = Phase::Attaching;
        self.machine.on_detached(&mut self.out);
    }

    /// Compares the log that has arrived with what this actor knows, and starts to use it.
    fn log_attached(&mut self, log: AttachedLog, storage: Arc<Addr<StorageActor>>) {
        let AttachedLog { id, topic_id, bounds, unstable } = log;
        let spec = self.cell.spec.load_full();
        assert_eq!(topic_id, spec.topic_id, "{} got the log of another topic", spec.partition);
        self.compare_offsets(bounds);
        self.replicated = None;
        let log = LogHandle { id, storage };
        if let Phase::Moving(current, _) = &mut self.phase {
            // The log has only moved, so the state machine's offsets are still right.
            *current = log;
            self.finish_relocation(Relocated::Done);
        } else {
            self.phase = Phase::Open(log);
            self.machine.set_unstable_offsets(unstable);
            self.machine.on_attached(bounds, &mut self.out);
            self.check_lease();
        }
        // The settings may have changed since the storage actor last got them.
        self.configure_log(&spec);
        self.begin_epoch(false);
        self.raise_log_start();
        let opened = Ok(self.machine.bounds());
        self.open_waiters.drain(..).for_each(|waiter| waiter.send(opened));
    }

    /// Handles a log whose offsets are not those that this actor knows. That is no assertion,
    /// because the recovery of a damaged log changes them.
    fn compare_offsets(&mut self, found: LogBounds) {
        let known = self.machine.bounds();
        let is_changed_by_move =
            matches!(self.phase, Phase::Moving(..)) && found.log_end != known.log_end;
        if is_changed_by_move {
            // The queued messages were admitted for the old offsets.
            self.detach();
        }
        let warn = |what: &str, expected: Offset| {
            let partition = &self.cell.spec.load().partition;
            tracing::warn!(%partition, log_end = %found.log_end, %expected, "{what}");
        };
        if is_changed_by_move {
            warn("the log ends at another offset in its new directory", known.log_end);
        } else if found.log_end < known.high_watermark {
            warn("the reopened log ends below its high watermark", known.high_watermark);
        }
    }

    /// Marks the log as failed: pending and future requests get a storage error.
    fn log_failed(&mut self) {
        self.phase = Phase::Failed;
        self.machine.on_log_failed(&mut self.out);
        let failed = Err(PartitionError::StorageError);
        self.open_waiters.drain(..).for_each(|waiter| waiter.send(failed));
    }

    /// Releases the log and stops the actor, if that was requested and the phase allows it.
    pub(super) fn stop_if_requested(&mut self, ctx: &mut Context<Self>) {
        let log = match &self.phase {
            Phase::Attaching | Phase::Moving(..) => return,
            Phase::Open(log) => Some(log),
            Phase::Failed => None,
        };
        let Some(Stop { delete, reply }) = self.stop_request.take() else { return };
        match log {
            Some(log) => tell(&log.storage, Release { log: log.id, delete, reply }),
            None => reply.send(Some(())),
        }
        self.exit_notice.set_reason(ExitReason::Requested);
        ctx.stop();
    }
}

impl Handler<WhenOpen> for PartitionActor {
    type Result = ();

    fn handle(&mut self, WhenOpen(reply): WhenOpen, _: &mut Context<Self>) {
        match self.phase {
            Phase::Attaching => self.open_waiters.push(reply),
            Phase::Open(_) | Phase::Moving(..) => reply.send(Ok(self.machine.bounds())),
            Phase::Failed => reply.send(Err(PartitionError::StorageError)),
        }
    }
}

impl Handler<Stop> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: Stop, ctx: &mut Context<Self>) {
        self.stop_request = Some(msg);
        self.stop_if_requested(ctx);
    }
}

impl Handler<Attached> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: Attached, ctx: &mut Context<Self>) {
        if msg.attempt != self.attach_attempt {
            // The log may have changed since, and the reply to the later attempt follows.
            return;
        }
        let has_failed = msg.log.is_none();
        match msg.log {
            Some(log) => self.log_attached(log, msg.storage),
            None => self.log_failed(),
        }
        self.run(ctx);
        if has_failed && self.stop_request.is_none() && self.cell.dir.load().is_online() {
            // The directory is online, so this log itself is corrupt and a restart would not help.
            self.exit_notice.set_reason(ExitReason::DiskFailed);
            return ctx.stop();
        }
        self.stop_if_requested(ctx);
    }
}

impl Handler<NotOpenYet> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: NotOpenYet, ctx: &mut Context<Self>) {
        if msg.attempt == self.attach_attempt {
            self.log_failed();
            self.run(ctx);
            self.stop_if_requested(ctx);
        }
    }
}

impl Handler<LogLost> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: LogLost, ctx: &mut Context<Self>) {
        match msg {
            LogLost::Reattach => self.reattach(ctx),
            LogLost::Failed => self.log_failed(),
        }
        self.run(ctx);
        self.stop_if_requested(ctx);
    }
}

#[cfg(test)]
#[path = "phase_tests.rs"]
mod tests;
