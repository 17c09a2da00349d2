//! Exit reasons of actors, the drop guard that reports them even after a panic, and the
//! supervisor's reactions.

use std::fmt;

/// Why an actor exited. `reaction` says what its supervisor does about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ExitReason {
    /// The actor was told to stop, or was no longer needed.
    Requested,
    /// Another broker has become the leader of the actor's partition.
    LeadershipLost,
    /// The actor's log cannot be written, read or parsed; a restart would fail the same way.
    DiskFailed,
    /// The actor panicked.
    Panicked,
    /// A dependency of the actor has stopped or is unavailable.
    UpstreamGone,
    /// The actor stopped without setting a reason, which is a bug.
    Unexplained,
}

/// What a supervisor does when an actor exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Reaction {
    /// Nothing: the code that stopped the actor has already removed its address from the
    /// `Registry`.
    Ignore,
    /// Restart the actor from its on-disk state after a backoff. Too many restarts fail it
    /// permanently.
    Restart,
    /// Skip the normal restart and apply the actor's [`LastResort`](super::LastResort).
    FailPermanently,
}

impl ExitReason {
    /// Returns the supervisor's reaction to this reason.
    #[must_use]
    pub(crate) fn reaction(self) -> Reaction {
        match self {
            Self::Requested | Self::LeadershipLost => Reaction::Ignore,
            Self::Panicked | Self::UpstreamGone | Self::Unexplained => Reaction::Restart,
            Self::DiskFailed => Reaction::FailPermanently,
        }
    }
}

impl fmt::Display for ExitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Requested => "stop requested",
            Self::LeadershipLost => "partition leadership lost",
            Self::DiskFailed => "its log failed",
            Self::Panicked => "it panicked",
            Self::UpstreamGone => "a dependency stopped",
            Self::Unexplained => "no reason given",
        })
    }
}

/// A field of every supervised actor that reports the exit reason when the actor is dropped.
///
/// actix also calls `Actor::stopped` while a panic unwinds, on half-updated state, so only dropping
/// an `ExitNotice` can tell a panic from a normal stop. An actor that stops on purpose must call
/// [`set_reason`](Self::set_reason) first.
pub struct ExitNotice {
    reason: ExitReason,
    report: Option<Box<dyn FnOnce(ExitReason) + Send>>,
}

impl ExitNotice {
    /// Creates a notice that passes the exit reason to `report`.
    pub(crate) fn new(report: impl FnOnce(ExitReason) + Send + 'static) -> Self {
        Self { reason: ExitReason::Unexplained, report: Some(Box::new(report)) }
    }

    /// Creates a notice that reports nothing, for unsupervised actors.
    #[must_use]
    pub fn unsupervised() -> Self {
        Self { reason: ExitReason::Unexplained, report: None }
    }

    /// Sets the reason to be reported; the actor stops right after.
    pub fn set_reason(&mut self, reason: ExitReason) {
        self.reason = reason;
    }
}

impl Drop for ExitNotice {
    fn drop(&mut self) {
        let reason = if std::thread::panicking() { ExitReason::Panicked } else { self.reason };
        if let Some(report) = self.report.take() {
            report(reason);
        }
    }
}

impl fmt::Debug for ExitNotice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExitNotice").field("reason", &self.reason).finish_non_exhaustive()
    }
}
