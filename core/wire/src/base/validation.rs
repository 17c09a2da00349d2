//! Whether state machines validate their whole state after every step.

use std::cell::Cell;

thread_local! {
    static IS_ENABLED: Cell<bool> = const { Cell::new(false) };
}

/// Turns validation on for the current thread, also in an optimised build.
pub fn enable_validation() {
    IS_ENABLED.set(true);
}

/// Whether to validate: in debug builds, and on the simulator's threads.
#[must_use]
#[inline]
pub fn is_validating() -> bool {
    cfg!(debug_assertions) || IS_ENABLED.get()
}
