//! Where a command is decided, and in which order.
//!
//! Fencing and the nodes' own commands, such as ISR changes, go into the next entry at once. The
//! commands of clients fill that entry only up to a size and a decision time, and the others wait
//! in the backlog, so that no burst of them delays a failover.

use actix::Context;
use ottla_metadata::{Decision, MetadataRecord, replace_ids_after_election, update_min_isr};
use ottla_runtime::monotonic_ms;

use super::commands::{Basis, Command, Origin};
use super::encoding::Encoded;
use super::forwarding::ReceivedBatch;
use super::outputs::Waiter;
use super::submission::Submission;
use super::{ControllerActor, ControllerError};

/// The most commands that wait. Further ones are refused with a retriable error.
pub(super) const MAX_BACKLOG: usize = 65_536;

/// An entry with this many records gets no further command of a client.
const MAX_ENTRY_RECORDS: usize = 5_000;

/// Nor does one whose decisions have taken this long. The core must also run the quorum.
const DECISION_BUDGET_MS: u64 = 50;

/// Commands of clients that are not decided yet.
pub(super) enum Undecided {
    Own(Submission),
    Forwarded(ReceivedBatch),
}

impl ControllerActor {
    /// Forwards a command of this node, or decides it as soon as its turn has come.
    pub(super) fn admit(&mut self, submission: Submission, ctx: &mut Context<Self>) {
        if self.consensus.is_none() {
            submission.fail(ControllerError::Unavailable);
        } else if self.forwards(&submission.command) {
            self.forward(submission, ctx);
        } else if !submission.command.is_from_client() || self.may_decide_for_client() {
            self.decide_own(submission, ctx);
        } else if self.backlog.len() < MAX_BACKLOG {
            self.backlog.push_back(Undecided::Own(submission));
        } else {
            submission.fail(ControllerError::Busy);
        }
    }

    /// Whether a new command of a client may be decided at once.
    pub(super) fn may_decide_for_client(&self) -> bool {
        self.backlog.is_empty() && (self.pipeline.is_idle() || self.has_room_in_entry())
    }

    pub(super) fn has_room_in_entry(&self) -> bool {
        self.pipeline.pending_records() < MAX_ENTRY_RECORDS && self.deciding_ms < DECISION_BUDGET_MS
    }

    /// Adds the oldest commands of the backlog to the next entry, and proposes that. If any are
    /// left, a proposal is in flight, and its outcome leads here again.
    pub(super) fn decide_backlog(&mut self, ctx: &mut Context<Self>) {
        self.deciding_ms = 0;
        self.pipeline.pause();
        while self.pipeline.is_idle() || self.has_room_in_entry() {
            match self.backlog.pop_front() {
                Some(Undecided::Own(submission)) if submission.is_abandoned() => {}
                Some(Undecided::Own(submission)) if self.forwards(&submission.command) => {
                    self.forward(submission, ctx)
                }
                Some(Undecided::Own(submission)) => self.decide_own(submission, ctx),
                Some(Undecided::Forwarded(batch)) => self.decide_forwarded(batch, ctx),
                None => break,
            }
        }
        let mut out = Vec::new();
        self.pipeline.resume(&mut out);
        self.run(out, ctx);
    }

    fn decide_own(&mut self, submission: Submission, ctx: &mut Context<Self>) {
        self.raise_level_to_floor(ctx);
        let started_ms = monotonic_ms();
        let Decision { records, response } = self.decide(&submission.command, &self.context.origin);
        self.submit(records, Waiter::Own(submission, response), ctx);
        self.deciding_ms += monotonic_ms() - started_ms;
    }

    /// Decides `command` on the newest image, including pending records.
    pub(super) fn decide(&self, command: &Command, origin: &Origin) -> Decision<Encoded> {
        let (image, voters) = (self.pipeline.tip(), &self.quorum_voters());
        let basis = Basis {
            image,
            voters,
            active_controller: self.quorum_leader(),
            awaits_brokers: self.awaits_brokers(),
        };
        let completed = self.with_running_brokers(command);
        let mut decision = completed.as_ref().unwrap_or(command).decide(origin, basis);
        self.append_due_records(&mut decision.records, origin);
        decision
    }

    /// Adds `records` to the next entry. Returns false if they conflict with the metadata.
    pub(super) fn stage(&mut self, mut records: Vec<MetadataRecord>) -> bool {
        records.extend(replace_ids_after_election(self.pipeline.tip(), &records));
        records.extend(update_min_isr(self.pipeline.tip(), &records));
        let staged = self.pipeline.stage(records);
        if let Err(error) = &staged {
            tracing::error!(%error, "a decision conflicts with the metadata it was based on");
        }
        staged.is_ok()
    }

    /// Submits `records` to the pipeline; `waiter` learns the outcome.
    pub(super) fn submit(
        &mut self,
        records: Vec<MetadataRecord>,
        waiter: Waiter,
        ctx: &mut Context<Self>,
    ) {
        if !self.stage(records) {
            return waiter.fail();
        }
        let mut out = Vec::new();
        self.pipeline.await_staged(waiter, &mut out);
        self.run(out, ctx);
    }
}
