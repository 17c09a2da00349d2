//! Fault injection for actors, to test that the broker survives their failures.
//!
//! A fault selects actors by name prefix; the next matching actor to be polled panics, before or
//! after draining its mailbox. While no fault is pending, the check in each poll only loads one
//! atomic flag.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::ActorName;

/// How the message of an injected panic begins. The actor's name follows.
pub const PANIC_PREFIX: &str = "fault injected into ";

static ARMED: AtomicBool = AtomicBool::new(false);
static FAULTS: Mutex<Vec<Fault>> = Mutex::new(Vec::new());

/// The point in a poll at which an actor panics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// Before it reads its mailbox.
    Before,
    /// After it has handled a batch of messages.
    After,
}

/// The kind of injected failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// The actor panics.
    Panic(Moment),
    /// The actor exits before it is polled, without an exit reason.
    Vanish,
}

enum Target {
    Prefix(String),
    /// Weak, so that a fault is forgotten if its actor ends without being polled again.
    This(Weak<str>),
}

struct Fault {
    target: Target,
    kind: FaultKind,
}

/// Makes the next actor whose name begins with `name` panic when it is polled.
pub fn panic_next(name: &str, moment: Moment) {
    arm(Fault { target: Target::Prefix(name.to_owned()), kind: FaultKind::Panic(moment) });
}

/// Makes exactly this actor, or its replacement after a restart, fail when it is next polled.
pub fn inject(name: &ActorName, kind: FaultKind) {
    arm(Fault { target: Target::This(Arc::downgrade(name)), kind });
}

/// Whether a fault from [`inject`] is still pending for this actor.
pub fn is_armed(name: &ActorName) -> bool {
    FAULTS.lock().iter().any(|fault| fault.target.is(name))
}

fn arm(fault: Fault) {
    let mut faults = FAULTS.lock();
    faults.push(fault);
    ARMED.store(true, Ordering::Release);
}

impl Target {
    fn is(&self, name: &ActorName) -> bool {
        match self {
            Self::Prefix(prefix) => name.starts_with(prefix),
            Self::This(this) => std::ptr::addr_eq(this.as_ptr(), Arc::as_ptr(name)),
        }
    }

    fn is_gone(&self) -> bool {
        matches!(self, Self::This(name) if name.strong_count() == 0)
    }
}

/// Whether every armed fault has triggered.
#[must_use]
pub fn all_triggered() -> bool {
    FAULTS.lock().is_empty()
}

/// Triggers a fault that matches this actor and moment: panics, or returns true if the actor must
/// exit.
#[inline]
pub(super) fn trigger(name: &ActorName, moment: Moment) -> bool {
    ARMED.load(Ordering::Relaxed) && trigger_armed(name, moment)
}

#[cold]
fn trigger_armed(name: &ActorName, moment: Moment) -> bool {
    let due = |kind: FaultKind| match kind {
        FaultKind::Panic(at) => at == moment,
        FaultKind::Vanish => moment == Moment::Before,
    };
    let mut faults = FAULTS.lock();
    faults.retain(|fault| !fault.target.is_gone());
    let index = faults.iter().position(|fault| due(fault.kind) && fault.target.is(name));
    let kind = index.map(|index| faults.remove(index).kind);
    ARMED.store(!faults.is_empty(), Ordering::Release);
    drop(faults);
    match kind {
        Some(FaultKind::Panic(_)) => panic!("{PANIC_PREFIX}{name}"),
        Some(FaultKind::Vanish) => true,
        None => false,
    }
}
