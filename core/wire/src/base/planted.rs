//! Faults put in on purpose, which show whether a simulation finds such faults.
//!
//! Only a build with the feature `planted-bugs` has them, and in it only a thread that asked for
//! one. Everywhere else the question is answered when the code is compiled.

/// Something that goes wrong in a way that has cost others their users' data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A reader that meets damage cuts the log there.
    ReadCuts,
    /// Recovery sets aside what lies behind a missing segment.
    GapEndsLog,
    /// Recovery cuts off one batch too many.
    CutTooMuch,
    /// A record is acknowledged before it was synced, though its topic asks for that.
    EarlyAnswer,
    /// A search in the index ends one entry too far.
    IndexOffByOne,
    /// What producers have written is forgotten at a start.
    ForgottenProducers,
    /// A sync vouches for what was written after it began.
    StaleSync,
    /// Timers fire though they were cancelled.
    CancelledTimer,
    /// Of a commit with several partitions only the first is stored.
    HalfCommit,
    /// Deleting records takes those along that share a segment with them.
    DeleteTooMuch,
    /// Retention by size removes one segment too many.
    RetainTooLittle,
    /// With acks=all a record is acknowledged before followers have it.
    AckBeforeCommit,
    /// A follower does not learn what producers have written.
    FollowerForgets,
    /// A replica that lacks records is made leader.
    LaggardLeads,
    /// A leader does not hear that another one has been chosen.
    TwoLeaders,
    /// A broker takes part after a loss of power as if nothing was lost.
    LossIgnored,
    /// A new leader tells where its log ends before it knows what is committed.
    EarlyEnd,
    /// A coordinator that was taken for dead answers all the same.
    DeadCoordinator,
    /// A follower cuts its log where it knows that all is committed.
    CutToOwnMark,
    /// A follower keeps records of a former leader that the new one does not have.
    KeepsOtherHistory,
    /// A broker leads with new disks as if its records were on them.
    LostDiskLeads,
}

impl Bug {
    /// All of them.
    pub const ALL: [Self; 21] = [
        Self::ReadCuts,
        Self::GapEndsLog,
        Self::CutTooMuch,
        Self::EarlyAnswer,
        Self::IndexOffByOne,
        Self::ForgottenProducers,
        Self::StaleSync,
        Self::CancelledTimer,
        Self::HalfCommit,
        Self::DeleteTooMuch,
        Self::RetainTooLittle,
        Self::AckBeforeCommit,
        Self::FollowerForgets,
        Self::LaggardLeads,
        Self::TwoLeaders,
        Self::LossIgnored,
        Self::EarlyEnd,
        Self::DeadCoordinator,
        Self::CutToOwnMark,
        Self::KeepsOtherHistory,
        Self::LostDiskLeads,
    ];

    /// Whether this thread has this fault.
    #[cfg(debug_assertions)]
    #[must_use]
    pub fn is_planted(self) -> bool {
        planting::HERE.get() == Some(self)
    }

    /// Whether this thread has this fault: this build has none.
    #[cfg(not(debug_assertions))]
    #[must_use]
    #[inline(always)]
    pub const fn is_planted(self) -> bool {
        false
    }
}

#[cfg(debug_assertions)]
mod planting {
    use std::cell::Cell;

    use super::Bug;

    thread_local! {
        pub(super) static HERE: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    /// Gives this thread a fault, or none from now on.
    pub fn plant(bug: Option<Bug>) {
        HERE.set(bug);
    }
}

#[cfg(debug_assertions)]
pub use planting::plant;
