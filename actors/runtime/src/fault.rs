//! Ends of actors on purpose, for tests that show how the broker lives through them.
//!
//! A fault names actors by how their names begin; the next of them that takes its turn panics,
//! before or after it has worked off its mailbox. While no fault is armed this costs each turn one
//! load of a flag.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::ActorName;

static ARMED: AtomicBool = AtomicBool::new(false);
static FAULTS: Mutex<Vec<Fault>> = Mutex::new(Vec::new());

/// When in its turn an actor panics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// With its mailbox unread.
    Before,
    /// With its mailbox worked off.
    After,
}

/// What an actor does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// It panics.
    Panic(Moment),
    /// It is gone before its turn, without a word.
    Vanish,
}

enum Whom {
    Prefix(String),
    This(ActorName),
}

struct Fault {
    whom: Whom,
    way: Way,
}

/// The next actor whose name begins with `name` panics in its next turn.
pub fn panic_next(name: &str, moment: Moment) {
    arm(Fault { whom: Whom::Prefix(name.to_owned()), way: Way::Panic(moment) });
}

/// This very actor, or its next incarnation, ends in its next turn.
pub fn end_this(name: &ActorName, way: Way) {
    arm(Fault { whom: Whom::This(Arc::clone(name)), way });
}

/// Whether [`end_this`] still waits for a turn of this actor.
pub fn is_armed(name: &ActorName) -> bool {
    FAULTS.lock().iter().any(|fault| fault.whom.is(name))
}

fn arm(fault: Fault) {
    FAULTS.lock().push(fault);
    ARMED.store(true, Ordering::Release);
}

impl Whom {
    fn is(&self, name: &ActorName) -> bool {
        match self {
            Self::Prefix(prefix) => name.starts_with(prefix),
            Self::This(this) => Arc::ptr_eq(this, name),
        }
    }
}

/// Whether every fault has struck.
#[must_use]
pub fn all_struck() -> bool {
    FAULTS.lock().is_empty()
}

/// Panics if a fault is meant for this actor at this moment; true if it is to be gone.
pub(super) fn strike(name: &ActorName, moment: Moment) -> bool {
    if !ARMED.load(Ordering::Relaxed) {
        return false;
    }
    let due = |way: Way| match way {
        Way::Panic(at) => at == moment,
        Way::Vanish => moment == Moment::Before,
    };
    let mut faults = FAULTS.lock();
    let meant = |fault: &Fault| due(fault.way) && fault.whom.is(name);
    let Some(index) = faults.iter().position(meant) else { return false };
    let Fault { way, .. } = faults.remove(index);
    ARMED.store(!faults.is_empty(), Ordering::Release);
    drop(faults);
    match way {
        Way::Panic(_) => panic!("fault injected into {name}"),
        Way::Vanish => true,
    }
}
