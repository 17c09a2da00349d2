//! Performance limits that the broker must meet, each measured on a running process.
//!
//! The scripts in `integration/scripts/` measure these limits at full size on a release build; the
//! tests check only those that are quick to measure.

mod footprint;
mod recovery;
mod sendfile;

use std::fmt;

pub use footprint::{binary_size, idle, memory_at_scale};
pub use recovery::recovery;
pub use sendfile::sendfile;

/// One measurement and its limit.
#[derive(Clone, Debug)]
pub struct Finding {
    /// A description of the measured quantity.
    pub what: String,
    /// The measured value.
    pub found: f64,
    /// The limit that the value must meet.
    pub limit: Limit,
    /// The unit of both the value and the limit.
    pub unit: &'static str,
}

/// An upper or lower bound for a measurement.
#[derive(Clone, Copy, Debug)]
pub enum Limit {
    /// The value must be less than this.
    Below(f64),
    /// The value must be at least this.
    AtLeast(f64),
}

impl Finding {
    fn new(what: impl Into<String>, found: f64, limit: Limit, unit: &'static str) -> Self {
        Self { what: what.into(), found, limit, unit }
    }

    /// Whether the value meets its limit.
    pub fn passes(&self) -> bool {
        match self.limit {
            Limit::Below(limit) => self.found < limit,
            Limit::AtLeast(limit) => self.found >= limit,
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.passes() { "pass" } else { "FAIL" };
        let Self { what, found, unit, .. } = self;
        let (side, limit) = match self.limit {
            Limit::Below(limit) => ("<", limit),
            Limit::AtLeast(limit) => (">=", limit),
        };
        write!(f, "{verdict} {what}: {found:.1} {unit} (must be {side} {limit} {unit})")
    }
}

#[expect(clippy::cast_precision_loss, reason = "figures for people, far below 2^52")]
fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / 1_048_576.0
}
