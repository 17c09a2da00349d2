//! Counts ISR changes and unclean elections for the metrics.
//!
//! The active controller counts the events that it logs, so a sum over all nodes has each of them
//! once. A replay of the metadata log counts only the unclean elections of its last entry.

use parking_lot::Mutex;

use super::events::Event;

/// The events that this process has seen as the active controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EventTotals {
    /// Replicas that left an ISR.
    pub(crate) isr_shrinks: u64,
    /// Replicas that joined an ISR.
    pub(crate) isr_expands: u64,
    /// Elections of a leader that may lack committed records.
    pub(crate) unclean_elections: u64,
}

/// The [`EventTotals`] of a node. They outlive restarts of the controller actor.
#[derive(Debug, Default)]
pub(crate) struct EventCounts(Mutex<EventTotals>);

impl EventCounts {
    /// Counts an event that happened to this many partitions.
    pub(super) fn add(&self, event: Event, partitions: usize) {
        let mut totals = self.0.lock();
        let total = match event {
            Event::IsrShrank { .. } => &mut totals.isr_shrinks,
            Event::IsrExpanded { .. } => &mut totals.isr_expands,
            Event::UncleanElection => &mut totals.unclean_elections,
            _ => return,
        };
        *total += partitions as u64;
    }

    pub(crate) fn totals(&self) -> EventTotals {
        *self.0.lock()
    }
}
