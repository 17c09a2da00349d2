//! The invariants of a partition's whole state.

use ottla_wire::base::{Offset, is_validating};

use super::machine::{LogState, PartitionMachine};
use super::role::Role;

impl<A, W> PartitionMachine<A, W> {
    /// Checks the state after a step, in debug builds and in the simulator.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn validate(&self) {
        if !is_validating() {
            return;
        }
        let (bounds, stable) = (self.bounds, self.last_stable_offset());
        bounds.check();
        assert!(stable <= bounds.high_watermark, "last stable offset {stable} exceeds {bounds:?}");
        self.unstable.validate();
        assert_eq!(self.is_leader(), self.leadership.leader == self.local, "stale role");
        if let Role::Leading(leading) = &self.role {
            leading.validate(&self.leadership);
            let has_start = leading.epoch_start_offset().is_some();
            assert!(has_start || !self.serves(), "a leader serves without an epoch start offset");
        }
        self.purgatory.validate(bounds.high_watermark, bounds.log_end);
        self.stable.validate(stable, Offset::NONE);
        self.followers.validate(bounds.log_end, Offset::NONE);
        let (acks, polls) = self.parked();
        let for_leader = acks + self.deletions.len() + self.followers.len().1;
        assert!(for_leader == 0 || self.serves(), "requests wait at a replica that does not lead");
        assert!(polls == 0 || self.log == LogState::Ready, "fetches wait for a closed log");
    }
}
