//! A copy of the state that decides reads, for threads other than the partition's own.

use ottla_wire::base::{LeaderEpoch, Offset};

use super::machine::{Isolation, LogBounds, LogState, PartitionMachine, ReadPlan, ReadRequest};
use super::role::Role;

/// What is readable in a partition that has nothing to refuse. A view admits only reads that
/// [`PartitionMachine`] admits with the same plan; every error is left to the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadView {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// Whether this broker is the leader, as opposed to a follower.
    pub is_leader: bool,
    /// The offset bounds of the log.
    pub bounds: LogBounds,
    /// The first offset that a consumer can read from either tier.
    pub earliest: Offset,
    last_stable_offset: Offset,
}

impl<A, W> PartitionMachine<A, W> {
    /// The current view; `None` unless the log is open and this broker's role is beyond doubt.
    #[must_use]
    pub fn read_view(&self) -> Option<ReadView> {
        let is_leader = match &self.role {
            Role::Leading(leading) if !leading.has_resigned && !self.awaits_restart() => true,
            Role::Following => false,
            Role::Leading(_) | Role::Idle => return None,
        };
        (self.log == LogState::Ready && !self.lease_expired).then(|| ReadView {
            epoch: self.leadership.epoch,
            is_leader,
            bounds: self.bounds,
            earliest: self.earliest(),
            last_stable_offset: self.last_stable_offset(),
        })
    }
}

impl ReadView {
    /// The bounds of a read; `None` if the machine must decide it.
    #[must_use]
    pub fn plan(&self, request: &ReadRequest, allows_follower: bool) -> Option<ReadPlan> {
        let LogBounds { log_start, log_end, .. } = self.bounds;
        let (from, epoch) = (request.fetch_offset, request.current_leader_epoch);
        let is_admitted = (self.is_leader || allows_follower)
            && (epoch.0 < 0 || epoch == self.epoch)
            && (log_start.max(self.earliest)..=log_end).contains(&from);
        is_admitted.then(|| self.bounds.plan(self.earliest, self.last_stable_offset, request))
    }

    /// The first offset a reader may not see.
    #[must_use]
    pub fn limit(&self, isolation: Isolation) -> Offset {
        self.bounds.limit(self.last_stable_offset, isolation)
    }

    /// Whether both views belong to one leadership.
    #[must_use]
    pub fn continues(&self, earlier: &Self) -> bool {
        (self.epoch, self.is_leader) == (earlier.epoch, earlier.is_leader)
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::BrokerId;
    use proptest::prelude::*;

    use super::*;
    use crate::partition::{Leadership, PartitionRules, TransactionChange, UnstableOffsets};

    fn opened(leader: i32, first_open: Option<i64>) -> PartitionMachine<(), ()> {
        let replicas = vec![BrokerId(1), BrokerId(2)];
        let (leader, epoch, isr) = (BrokerId(leader), LeaderEpoch(5), replicas.clone());
        let leadership = Leadership { leader, epoch, replicas, isr };
        let mut machine =
            PartitionMachine::new(BrokerId(1), leadership, PartitionRules::default(), 9);
        let mut unstable = UnstableOffsets::default();
        unstable.apply(TransactionChange { first_open: first_open.map(Offset), completed: None });
        machine.set_unstable_offsets(unstable);
        let (log_start, high_watermark, log_end) = (Offset(2), Offset(5), Offset(8));
        machine.on_attached(LogBounds { log_start, log_end, high_watermark }, &mut Vec::new());
        machine
    }

    proptest! {
        #[test]
        fn a_view_admits_what_the_machine_admits(
            leader in -1..3_i32,
            first_open in prop::option::of(0..8_i64),
            from in 0..10_i64,
            epoch in prop::sample::select(vec![-1, 4, 5, 5, 6]),
            isolation in prop::sample::select(vec![
                Isolation::ReadUncommitted,
                Isolation::ReadCommitted,
                Isolation::LogEnd,
            ]),
            allows_follower: bool,
        ) {
            let machine = opened(leader, first_open);
            let request = ReadRequest::at(Offset(from), isolation);
            let request = ReadRequest { current_leader_epoch: LeaderEpoch(epoch), ..request };
            let expected = match allows_follower {
                true => machine.plan_follower_read(&request),
                false => machine.plan_read(&request),
            };
            let planned = machine.read_view().and_then(|view| view.plan(&request, allows_follower));
            prop_assert_eq!(planned, expected.ok());
        }
    }

    #[test]
    fn a_leader_in_doubt_has_no_view() {
        let doubts: [fn(&mut PartitionMachine<(), ()>); 5] = [
            |machine| machine.rules.tiered = Some(ottla_metadata::TieredRange::empty_at(Offset(9))),
            |machine| machine.set_lease_expired(true, &mut Vec::new()),
            |machine| machine.on_detached(&mut Vec::new()),
            |machine| machine.on_log_failed(&mut Vec::new()),
            |machine| {
                let ahead = ReadRequest {
                    current_leader_epoch: LeaderEpoch(5),
                    last_fetched_epoch: LeaderEpoch(5),
                    ..ReadRequest::at(Offset(9), Isolation::LogEnd)
                };
                machine.check_follower_not_ahead(BrokerId(2), &ahead, &mut Vec::new()).unwrap_err();
            },
        ];
        for doubt in doubts {
            let mut machine = opened(1, None);
            assert!(machine.read_view().is_some());
            doubt(&mut machine);
            assert_eq!(machine.read_view(), None);
        }
    }
}
