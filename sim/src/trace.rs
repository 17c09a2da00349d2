//! A hash of everything that happened in a run, equal for two runs that behaved identically.

use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use ottla_runtime::monotonic_ms;
use parking_lot::Mutex;

use crate::START_TIME;

/// Formats the simulated time since the start of the run.
pub(crate) fn elapsed_text() -> String {
    time_text(monotonic_ms())
}

/// Formats a monotonic time as the time since the start of the run.
pub(crate) fn time_text(at_ms: u64) -> String {
    let since = at_ms.saturating_sub(START_TIME.monotonic_ms);
    format!("{:.3} s", since as f64 / 1000.0)
}

/// A running hash of the events of one simulation run. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trace(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    hash: DefaultHasher,
    steps: u64,
}

impl Trace {
    /// Adds a step to the hash.
    pub(crate) fn note(&self, what: &str, number: u64, bytes: &[u8]) {
        let mut state = self.0.lock();
        tracing::trace!(step = state.steps, what, number, length = bytes.len());
        state.hash.write(what.as_bytes());
        state.hash.write_u64(number);
        state.hash.write(bytes);
        state.steps += 1;
    }

    /// Returns the hash and the number of steps.
    pub(crate) fn sum(&self) -> (u64, u64) {
        let state = self.0.lock();
        (state.hash.finish(), state.steps)
    }
}
