//! Why an actor ended, told by a field that outlives its panic, and what follows from it.

use std::fmt;

/// Why an actor ended. What its guardian does about it is said by [`reaction`](Self::reaction).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ExitReason {
    /// It was told to stop, or nobody needed it any more.
    Asked,
    /// Another broker leads its partition now.
    LeadershipLost,
    /// Its log cannot be written, read or understood: built anew it would end the same way.
    DiskFailed,
    /// Its code panicked.
    Panicked,
    /// What it works with has ended, or cannot be had now.
    UpstreamGone,
    /// It ended and did not say why, which is a mistake in its code.
    Unexplained,
}

/// What a guardian does about the end of an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reaction {
    /// Nothing: whoever ended it has taken its route away.
    Forget,
    /// It is built anew from what is on disk, after a pause. If that happens too often it is given
    /// up.
    Rebuild,
    /// It is not built again: what follows is what its [`LastResort`](super::LastResort) says.
    GiveUp,
}

impl ExitReason {
    /// What follows.
    #[must_use]
    pub fn reaction(self) -> Reaction {
        match self {
            Self::Asked | Self::LeadershipLost => Reaction::Forget,
            Self::Panicked | Self::UpstreamGone | Self::Unexplained => Reaction::Rebuild,
            Self::DiskFailed => Reaction::GiveUp,
        }
    }
}

impl fmt::Display for ExitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Asked => "it was asked to",
            Self::LeadershipLost => "another broker leads its partition",
            Self::DiskFailed => "its log failed",
            Self::Panicked => "it panicked",
            Self::UpstreamGone => "what it works with has ended",
            Self::Unexplained => "it did not say why",
        })
    }
}

/// A field of every guarded actor: when the actor is dropped, it reports why.
///
/// actix calls `stopped` while a panic unwinds, on half-changed state; only this field's drop
/// tells the two apart. An actor that ends on purpose has to say so with [`because`](Self::because)
/// before it stops.
pub struct Epitaph {
    reason: ExitReason,
    report: Option<Box<dyn FnOnce(ExitReason) + Send>>,
}

impl Epitaph {
    /// An epitaph that hands the reason to `report`.
    pub fn new(report: impl FnOnce(ExitReason) + Send + 'static) -> Self {
        Self { reason: ExitReason::Unexplained, report: Some(Box::new(report)) }
    }

    /// An epitaph nobody reads, for actors started without a guardian.
    #[must_use]
    pub fn unread() -> Self {
        Self { reason: ExitReason::Unexplained, report: None }
    }

    /// Sets the reason to be reported; the actor stops right after.
    pub fn because(&mut self, reason: ExitReason) {
        self.reason = reason;
    }
}

impl Drop for Epitaph {
    fn drop(&mut self) {
        let reason = if std::thread::panicking() { ExitReason::Panicked } else { self.reason };
        if let Some(report) = self.report.take() {
            report(reason);
        }
    }
}

impl fmt::Debug for Epitaph {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Epitaph").field("reason", &self.reason).finish_non_exhaustive()
    }
}
