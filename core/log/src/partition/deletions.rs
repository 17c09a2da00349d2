//! DeleteRecords on a leader: the response waits until every replica that may be elected has
//! deleted the records too, so that no new leader brings them back (KIP-107).
//!
//! Kafka waits for every live replica. Here the other replicas are not waited for, because one
//! with a full disk does not fetch, and deleting records is the remedy for that. Instead, they
//! cannot join the ISR before they have deleted them.

use ottla_wire::base::{BrokerId, Bug, LeaderEpoch, Offset};

use super::error::PartitionError;
use super::machine::{Output, PartitionMachine, PendingAck};
use super::role::Role;

/// The maximum number of DeleteRecords responses that wait in one partition.
const MAX_WAITING: usize = 1_024;

impl<A, W> PartitionMachine<A, W> {
    /// Handles the leader of `epoch` having advanced its log start offset to `ack.required`. The
    /// port comes back as [`Output::Acked`] once all possible leaders have followed.
    pub fn on_records_deleted(
        &mut self,
        epoch: LeaderEpoch,
        ack: PendingAck<A>,
        out: &mut Vec<Output<A, W>>,
    ) {
        let has_capacity = self.deletions.len() < MAX_WAITING;
        let admitted = match self.check_leader(LeaderEpoch::NONE) {
            Ok(()) if epoch != self.leadership.epoch => Err(self.not_leader()),
            Ok(()) if !has_capacity => Err(PartitionError::Busy),
            checked => checked,
        };
        if admitted.is_err() {
            return out.push(Output::Acked { port: ack.port, result: admitted });
        }
        self.role.leading().expect("checked above").require_log_start(ack.required);
        self.deletions.push(ack);
        self.complete_deletions(out);
    }

    /// Records the log start offset in a follower's fetch; -1 if it does not report one.
    pub fn on_follower_log_start(
        &mut self,
        id: BrokerId,
        log_start: Offset,
        out: &mut Vec<Output<A, W>>,
    ) {
        let is_follower = id != self.local && self.leadership.replicas.contains(&id);
        if let Some(leading) = self.role.leading().filter(|_| is_follower) {
            leading.set_follower_start(id, log_start);
            self.complete_deletions(out);
        }
    }

    /// Responds to the deletions that all possible leaders have applied.
    pub(super) fn complete_deletions(&mut self, out: &mut Vec<Output<A, W>>) {
        let Role::Leading(leading) = &self.role else { return };
        let elr: &[_] = if Bug::TrimIgnoresEligibleReplica.is_planted() { &[] } else { &self.elr };
        let has_deleted =
            |id, ack: &PendingAck<A>| id == self.local || leading.has_deleted(id, ack.required);
        let is_done = |ack: &mut PendingAck<A>| {
            leading.electable(&self.leadership, elr).all(|id| has_deleted(id, ack))
        };
        for ack in self.deletions.extract_if(.., is_done) {
            debug_assert!(
                self.elr.iter().all(|id| has_deleted(*id, &ack)),
                "a clean election could undo an acknowledged deletion"
            );
            out.push(Output::Acked { port: ack.port, result: Ok(()) });
        }
    }

    /// Fails the deletions whose deadline is at or before `due_ms`.
    pub(super) fn fail_deletions(
        &mut self,
        due_ms: u64,
        error: PartitionError,
        out: &mut Vec<Output<A, W>>,
    ) {
        let failed = self.deletions.extract_if(.., |ack| ack.deadline_ms <= due_ms);
        out.extend(failed.map(|ack| Output::Acked { port: ack.port, result: Err(error) }));
    }
}
