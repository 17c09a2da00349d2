//! A command of this node on its way to a decision, and for how long it is retried.

use ottla_runtime::monotonic_ms;

use super::ControllerError;
use super::commands::Command;
use super::messages::Reply;

/// How long a command that a client waits for is retried.
const CLIENT_TIMEOUT_MS: u64 = 15_000;

/// The attempts after which a request of the broker fails, so that periodic ones do not block their
/// senders without a quorum.
const BROKER_ATTEMPTS: u32 = 3;

/// A command of this node that has no outcome yet.
#[derive(Debug)]
pub(super) struct Submission {
    pub(super) command: Command,
    /// `None` for a command of the controller itself, which is retried until it succeeds.
    pub(super) reply: Option<Reply>,
    failures: u32,
    first_failure_ms: Option<u64>,
}

impl Submission {
    pub(super) fn new(command: Command, reply: Option<Reply>) -> Self {
        Self { command, reply, failures: 0, first_failure_ms: None }
    }

    /// Whether its sender has stopped waiting. The command could then undo what its client has
    /// since done through another node.
    pub(super) fn is_abandoned(&self) -> bool {
        self.reply.as_ref().is_some_and(Reply::is_closed)
    }

    pub(super) fn fail(self, error: ControllerError) {
        // The sender may have stopped waiting.
        drop(self.reply.map(|reply| reply.send(Err(error))));
    }

    /// Counts a failed attempt. Returns the submission if another is due, or else fails it.
    /// `may_have_effect` says whether an attempt may still turn out to be committed.
    pub(super) fn retry(mut self, may_have_effect: bool) -> Option<Self> {
        let now_ms = monotonic_ms();
        self.failures = self.failures.saturating_add(1);
        let is_late = now_ms - *self.first_failure_ms.get_or_insert(now_ms) >= CLIENT_TIMEOUT_MS;
        let gives_up = match &self.command {
            _ if self.reply.is_none() => false,
            Command::Broker(_) => self.failures >= BROKER_ATTEMPTS,
            Command::AllocateProducerIds => is_late,
            command => command.is_from_client() && is_late,
        };
        if !gives_up && !self.is_abandoned() {
            return Some(self);
        }
        match may_have_effect && self.command.is_from_client() {
            true => self.fail(ControllerError::TimedOut),
            false => self.fail(ControllerError::Unavailable),
        }
        None
    }
}
