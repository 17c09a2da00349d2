//! The invariants of a replica fetcher's whole state.

use ottla_wire::base::is_validating;

use super::PartitionId;
use super::machine::{FollowerMachine, Phase, State};

impl FollowerMachine {
    /// Checks the state after an input, in debug builds and in the simulator.
    pub(super) fn validate(&self) {
        if !is_validating() {
            return;
        }
        let (mut waiting, mut lagging) = (self.waiting.iter(), self.lagging.iter());
        for (id, partition) in &self.partitions {
            match &partition.state {
                State::Fetching(at) => assert!(at.start <= at.end, "{id:?} fetches at {at:?}"),
                state => assert_eq!(waiting.next(), Some(id), "not waiting in {state:?}"),
            }
            if !partition.assignment.in_sync {
                assert_eq!(lagging.next(), Some(id), "outside the ISR, but not lagging");
            }
            if matches!(partition.state, State::Repairing(_)) {
                assert!(self.repair.is_some_and(|it| it.0 == *id), "{id:?} awaits no repair fetch");
            }
        }
        assert_eq!(waiting.next().or(lagging.next()), None, "waiting or lagging without cause");
        let is_assigned = |id: &PartitionId| self.partitions.contains_key(id);
        let is_fetching = |id: &PartitionId| is_assigned(id) && !self.waiting.contains(id);
        let session = &self.session;
        assert!(session.changed.iter().all(is_fetching), "a waiting partition is in the session");
        let awaits_only_assigned = match &self.phase {
            Phase::Idle { .. } => {
                let removes = !session.forgotten.is_empty();
                assert!(!(session.is_full() && removes), "a full fetch removes partitions");
                true
            }
            Phase::Fetching { .. } => true,
            Phase::Listing(listed) => listed.iter().all(is_assigned),
            Phase::Applying(issued) => issued.iter().all(|(id, _)| is_assigned(id)),
        };
        assert!(awaits_only_assigned, "an unassigned partition is in {:?}", self.phase);
        assert!(self.size.limit() <= self.config.response_max_bytes, "the fetch size is too large");
    }
}
