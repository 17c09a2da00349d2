//! The commands of clients that wait to be decided again after a lost race.
//!
//! The quorum leader reserves a turn only briefly. Deciding a long backlog at once would miss that
//! turn each time, and hold up the fencing and the ISR changes in the same entry.

use actix::Context;
use ottla_runtime::monotonic_ms;

use super::commands::refuse;
use super::messages::Command;
use super::{ControllerActor, ControllerError};

/// The most commands that wait. Further ones are refused with a retriable error.
const MAX_BACKLOG: usize = 65_536;

/// How many commands of the backlog go into one entry, and for how long more are decided.
const MAX_COMMANDS_PER_ENTRY: usize = 64;
const DECISION_BUDGET_MS: u64 = 50;

impl ControllerActor {
    /// Decides a new command, unless it must wait behind the earlier ones of clients.
    pub(super) fn admit(&mut self, command: Command, ctx: &mut Context<Self>) {
        if self.backlog.is_empty() || !command.is_from_client() {
            self.decide(command, ctx);
        } else if self.backlog.len() < MAX_BACKLOG {
            self.backlog.push_back(command);
        } else {
            refuse(command, ControllerError::Busy);
        }
    }

    /// Adds the oldest commands of the backlog to the next entry, and proposes that. If any are
    /// left, a proposal is in flight, and its outcome leads here again.
    pub(super) fn decide_backlog(&mut self, ctx: &mut Context<Self>) {
        // If a retry was stale too, a single command may take longer than a turn.
        let limit = if self.stale_proposals > 1 { 0 } else { MAX_COMMANDS_PER_ENTRY };
        let deadline_ms = monotonic_ms() + DECISION_BUDGET_MS;
        let mut decided = 0;
        self.pipeline.pause();
        while self.pipeline.is_idle() || (decided < limit && monotonic_ms() < deadline_ms) {
            let Some(command) = self.backlog.pop_front() else { break };
            // An abandoned command could undo what its client has since done through another node.
            if !command.is_abandoned() {
                self.decide(command, ctx);
                decided += 1;
            }
        }
        let mut out = Vec::new();
        self.pipeline.resume(&mut out);
        self.run(out, ctx);
    }
}
