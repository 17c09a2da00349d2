//! The lifecycle of one broker process, and its metadata lease.
//!
//! ```text
//! Starting ─► Active ◄─► Fenced        by the active controller; the broker registers again
//!    │          │   ◄─► SelfFenced    by a stalled core or an unwritable metadata log
//!    │          ├─► Stopping
//!    └──────────┴─► Replaced          another process has the node id
//! ```
//!
//! The lease is valid while nobody can have fenced the broker without its knowledge.
//!
//! A process is identified by its node id and incarnation id. Every observation of another
//! incarnation goes to [`Lifecycle::on_duplicate`], which alone decides whether this one must end.

use ottla_metadata::{BrokerImage, MetadataImage};
use ottla_wire::base::{BrokerId, Bug};
use uuid::Uuid;

use crate::timing::MIN_SESSION_MS;

/// How long the active controller must keep rejecting this process before the other one counts as
/// running. It exceeds [`MIN_SESSION_MS`], for which a silent predecessor keeps the node id.
const DUPLICATE_AFTER_MS: u64 = MIN_SESSION_MS + 1_000;

/// The state of a broker process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// It has not registered yet.
    Starting,
    /// It is registered and serves.
    Active,
    /// The active controller has fenced it.
    Fenced,
    /// It cannot work, and ignores its peers so that they fence it.
    SelfFenced,
    /// Another process has its node id. This state is final.
    Replaced,
    /// It is shutting down. This state is final.
    Stopping,
}

/// A local fault for which a broker fences itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A core does not respond, as when a disk hangs.
    StalledCore,
    /// The metadata log cannot be written, so the broker would not learn of new leaders.
    MetadataUnwritable,
}

/// An observation of another incarnation with this node's id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Duplicate {
    /// It responded at this address.
    Listening(String),
    /// It has the node's session with the active controller.
    HoldsSession,
    /// It has registered after this process.
    Registered,
}

/// What the broker must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Stop accepting writes to replicated partitions.
    LeaseExpired,
    /// Accept them again.
    LeaseRenewed,
    /// Report that a majority of the voters is unreachable.
    QuorumLost,
    /// Report that it is reachable again.
    QuorumRestored,
    /// End the process, for this reason.
    Exit(String),
}

/// The lifecycle state machine.
#[derive(Debug)]
pub struct Lifecycle {
    node: BrokerId,
    incarnation: Uuid,
    /// The broker epoch of this process's first registration.
    first_epoch: Option<i64>,
    is_fenced: bool,
    is_stalled: bool,
    is_metadata_unwritable: bool,
    has_failed: bool,
    is_stopping: bool,
    /// Why this process must end, once another one is known to have its id.
    duplicate: Option<String>,
    /// The current series of rejections by the active controller.
    rejections: Option<Rejections>,
    /// When the local metadata was last known to be current; 0 if never.
    confirmed_ms: u64,
    lease_ms: u64,
    /// What the last outputs said.
    announced_lease: bool,
    announced_quorum: bool,
}

#[derive(Clone, Copy, Debug)]
struct Rejections {
    first_ms: u64,
    last_ms: u64,
}

impl Lifecycle {
    /// A process that is starting.
    #[must_use]
    pub fn new(node: BrokerId, incarnation: Uuid) -> Self {
        Self {
            node,
            incarnation,
            first_epoch: None,
            is_fenced: false,
            is_stalled: false,
            is_metadata_unwritable: false,
            has_failed: false,
            is_stopping: false,
            duplicate: None,
            rejections: None,
            confirmed_ms: 0,
            lease_ms: MIN_SESSION_MS,
            announced_lease: true,
            announced_quorum: true,
        }
    }

    /// The current state.
    #[must_use]
    pub fn state(&self) -> State {
        if self.duplicate.is_some() {
            State::Replaced
        } else if self.is_stopping {
            State::Stopping
        } else if self.first_epoch.is_none() {
            State::Starting
        } else if self.is_self_fenced() {
            State::SelfFenced
        } else if self.is_fenced {
            State::Fenced
        } else {
            State::Active
        }
    }

    /// Whether a local fault keeps this node from talking to its peers.
    #[must_use]
    pub fn is_self_fenced(&self) -> bool {
        self.is_stalled || self.is_metadata_unwritable
    }

    /// Why this process must end, in state [`State::Replaced`].
    #[must_use]
    pub fn duplicate(&self) -> Option<&str> {
        self.duplicate.as_deref()
    }

    /// Until when a majority of the voters counts as reachable.
    #[must_use]
    pub fn quorum_deadline_ms(&self) -> u64 {
        if self.confirmed_ms == 0 { 0 } else { self.confirmed_ms.saturating_add(self.lease_ms) }
    }

    /// How long the metadata lease lasts after each renewal.
    #[must_use]
    pub fn lease_ms(&self) -> u64 {
        self.lease_ms
    }

    /// Until when the metadata lease is valid.
    #[must_use]
    pub fn lease_deadline_ms(&self) -> u64 {
        if Bug::ZombieCoordinator.is_planted() {
            u64::MAX
        } else if self.is_self_fenced() || self.has_failed || self.duplicate.is_some() {
            0
        } else {
            self.quorum_deadline_ms()
        }
    }

    /// This process's registration in `image`, while it may act as that broker.
    #[must_use]
    pub fn registration<'a>(&self, image: &'a MetadataImage) -> Option<&'a BrokerImage> {
        let acts = matches!(self.state(), State::Active | State::Fenced | State::SelfFenced);
        self.own(image).filter(|own| acts && own.has_broker_role())
    }

    fn own<'a>(&self, image: &'a MetadataImage) -> Option<&'a BrokerImage> {
        image.broker(self.node).map(|it| &**it).filter(|it| it.incarnation_id == self.incarnation)
    }

    /// This process has registered, and `image` includes that.
    pub fn on_registered(&mut self, image: &MetadataImage) {
        assert!(self.first_epoch.is_none(), "a process leaves the starting state once");
        // If another incarnation has registered already, the next tick finds its epoch higher.
        self.first_epoch = Some(self.own(image).map_or(-1, |own| own.epoch));
    }

    /// The local metadata was current at `at_ms`, and allows for a lease of `lease_ms`.
    pub fn on_confirmed(&mut self, at_ms: u64, lease_ms: u64) {
        self.lease_ms = lease_ms;
        self.confirmed_ms = self.confirmed_ms.max(at_ms);
    }

    /// A local fault is present, or is not. Returns whether that is a change.
    pub fn on_fault(&mut self, fault: Fault, is_present: bool) -> bool {
        let known = match fault {
            Fault::StalledCore => &mut self.is_stalled,
            Fault::MetadataUnwritable => &mut self.is_metadata_unwritable,
        };
        std::mem::replace(known, is_present) != is_present
    }

    /// The broker has had a fatal error, which ends the lease for good.
    pub fn on_fatal_error(&mut self) {
        self.has_failed = true;
    }

    /// The broker begins its controlled shutdown.
    pub fn on_stop(&mut self) {
        self.is_stopping = true;
    }

    /// The active controller has accepted this process.
    pub fn on_accepted(&mut self) {
        self.rejections = None;
    }

    /// Another incarnation with this node's id was observed.
    pub fn on_duplicate(&mut self, now_ms: u64, duplicate: Duplicate) {
        if matches!(self.state(), State::Replaced | State::Stopping) {
            return;
        }
        if duplicate == Duplicate::HoldsSession {
            let series = self.rejections.filter(|it| now_ms < it.last_ms + MIN_SESSION_MS);
            let first_ms = series.map_or(now_ms, |it| it.first_ms);
            self.rejections = Some(Rejections { first_ms, last_ms: now_ms });
            if now_ms < first_ms + DUPLICATE_AFTER_MS {
                return;
            }
        }
        let running = |place: &str| {
            format!("another node with this id is running {place}: give this node a different id")
        };
        self.duplicate = Some(match duplicate {
            Duplicate::Listening(address) => running(&format!("at {address}")),
            _ if self.first_epoch.is_none() => running("in this cluster"),
            _ => "another node has registered with this id and replaced this one: change the id \
                  of one of them"
                .to_owned(),
        });
    }

    /// Time has passed, and `image` is the newest that this broker has applied.
    pub fn on_tick(&mut self, now_ms: u64, image: &MetadataImage, out: &mut Vec<Output>) {
        let Some(first_epoch) = self.first_epoch else { return };
        self.is_fenced = self.own(image).is_some_and(|own| own.fenced && own.has_broker_role());
        let known = image.broker(self.node);
        if known.is_some_and(|it| it.incarnation_id != self.incarnation && it.epoch > first_epoch) {
            self.on_duplicate(now_ms, Duplicate::Registered);
        }
        if let Some(reason) = self.duplicate.clone().filter(|_| !self.has_failed) {
            self.has_failed = true;
            out.push(Output::Exit(reason));
        }
        let has_quorum = now_ms < self.quorum_deadline_ms();
        if std::mem::replace(&mut self.announced_quorum, has_quorum) != has_quorum {
            out.push(if has_quorum { Output::QuorumRestored } else { Output::QuorumLost });
        }
        let has_lease = now_ms < self.lease_deadline_ms();
        if std::mem::replace(&mut self.announced_lease, has_lease) != has_lease {
            out.push(if has_lease { Output::LeaseRenewed } else { Output::LeaseExpired });
        }
        let may_serve = has_quorum && !matches!(self.state(), State::SelfFenced | State::Replaced);
        assert!(
            may_serve || !has_lease || Bug::ZombieCoordinator.is_planted(),
            "a lease needs a quorum and a working broker"
        );
    }

    /// The outputs of the last tick may not have been executed, because the actor has restarted.
    pub fn on_restart(&self, out: &mut Vec<Output>) {
        if self.first_epoch.is_some() {
            let has_lease = self.announced_lease;
            out.push(if has_lease { Output::LeaseRenewed } else { Output::LeaseExpired });
            out.extend(self.duplicate.clone().map(Output::Exit));
        }
    }
}

#[cfg(test)]
#[path = "lifecycle_tests.rs"]
mod tests;
