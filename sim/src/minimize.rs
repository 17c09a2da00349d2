//! Minimizes a failing fault schedule.

use crate::{Options, Outcome, run_plan};

/// Removes faults one by one, keeping each removal after which the run still has a violation.
#[must_use]
pub fn minimize(found: Outcome, options: &Options) -> Outcome {
    let mut shortest = found;
    let mut at = shortest.plan.len();
    while at > 0 {
        at -= 1;
        let mut plan = shortest.plan.clone();
        plan.remove(at);
        let again = run_plan(|| {}, shortest.seed, options, plan);
        if !again.violations.is_empty() {
            shortest = again;
        }
    }
    shortest
}
