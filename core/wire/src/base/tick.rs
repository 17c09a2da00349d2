//! Time as an input: the state machines in the `core` crates never read a clock themselves.

/// A reading of the monotonic and the wall clock, taken by an actor and passed to a state machine.
///
/// Deadlines use `monotonic_ms`. `wall_ms` is only for values that are persisted or compared with
/// record timestamps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tick {
    /// Milliseconds since some fixed moment in this process; never goes back.
    pub monotonic_ms: u64,
    /// Milliseconds since the Unix epoch; may jump when the machine's clock is set.
    pub wall_ms: i64,
}

impl Tick {
    /// A tick for tests: both clocks at `ms`.
    #[must_use]
    pub fn at(ms: u32) -> Self {
        Self { monotonic_ms: u64::from(ms), wall_ms: i64::from(ms) }
    }

    /// Returns this tick advanced by `ms` milliseconds.
    #[must_use]
    pub fn plus_ms(self, ms: u64) -> Self {
        let wall = i64::try_from(ms).unwrap_or(i64::MAX);
        Self {
            monotonic_ms: self.monotonic_ms.saturating_add(ms),
            wall_ms: self.wall_ms.saturating_add(wall),
        }
    }
}
