//! The leader's fsync: a record is committed only when it is on the leader's disk.
//!
//! Followers fetch unflushed records and do not sync them, so the fsync runs beside replication. A
//! new leader inherits a high watermark whose records may be durable only on its predecessor. It
//! syncs at once, and a reassignment removes no replica until the leader has confirmed that.

use ottla_wire::base::{Bug, LeaderEpoch, Offset};

use super::machine::{LogState, Output, PartitionMachine};
use super::role::Role;

impl<A, W> PartitionMachine<A, W> {
    /// Handles the report that the log of the leader of `epoch` is durable below `upto`.
    pub fn on_flushed(&mut self, epoch: LeaderEpoch, upto: Offset, out: &mut Vec<Output<A, W>>) {
        let is_current = epoch == self.leadership.epoch && self.log == LogState::Ready;
        let Some(leading) = self.role.leading().filter(|_| is_current) else { return };
        leading.flushed = upto;
        self.advance_high_watermark(out);
        self.maybe_confirm_sync(out);
    }

    /// The offset up to which the leader's own log lets the high watermark advance.
    pub(super) fn committable_end(&self) -> Offset {
        match &self.role {
            Role::Leading(leading) if self.rules.fsync && !Bug::CommitBeforeFlush.is_planted() => {
                leading.flushed.min(self.bounds.log_end)
            }
            _ => self.bounds.log_end,
        }
    }

    /// Whether this broker leads, and is known to have every committed record on its disk. The
    /// high watermark of a new leader may lag, so all that it has inherited counts.
    #[must_use]
    pub fn has_flushed_committed(&self) -> bool {
        let Role::Leading(leading) = &self.role else { return false };
        let committed = leading.epoch_start_offset().map(|it| it.max(self.bounds.high_watermark));
        self.rules.fsync && committed.is_some_and(|committed| leading.flushed >= committed)
    }

    /// Whether only the leader's flush hides records that were answered with `acks=1`. Kafka would
    /// have committed them before its response.
    #[must_use]
    pub fn has_unflushed_answers(&self) -> bool {
        let Role::Leading(leading) = &self.role else { return false };
        self.isr_size() == 1
            && self.committable_end() < leading.answered_end.min(self.bounds.log_end)
    }

    /// Tells the controller once that a reassignment may remove its replicas, by proposing the ISR
    /// as it is.
    pub(super) fn maybe_confirm_sync(&mut self, out: &mut Vec<Output<A, W>>) {
        if !self.rules.is_removing_replicas || self.log != LogState::Ready {
            return;
        }
        let is_synced = !self.rules.fsync
            || self.has_flushed_committed()
            || Bug::DroppedBeforeSuccessorSynced.is_planted();
        let Some(leading) = self.role.leading().filter(|_| is_synced) else { return };
        if !(leading.has_confirmed_sync || leading.has_resigned || leading.has_pending_isr_change())
        {
            leading.has_confirmed_sync = true;
            self.propose_isr(self.leadership.isr.clone(), None, out);
        }
    }

    /// Repeats the confirmation, which the controller ignores while something else keeps the
    /// reassignment from completing.
    pub(super) fn confirm_sync_again(&mut self, out: &mut Vec<Output<A, W>>) {
        if let Some(leading) = self.role.leading() {
            leading.has_confirmed_sync = false;
        }
        self.maybe_confirm_sync(out);
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::BrokerId;

    use super::*;
    use crate::partition::{
        AppendEffect, IsrProposal, Leadership, LogBounds, PartitionRules, PendingAck,
    };

    type Machine = PartitionMachine<u32, u32>;

    const EPOCH: LeaderEpoch = LeaderEpoch(5);

    fn leadership(epoch: LeaderEpoch, replicas: &[i32]) -> Leadership {
        let replicas: Vec<_> = replicas.iter().copied().map(BrokerId).collect();
        Leadership { leader: BrokerId(1), epoch, isr: replicas.clone(), replicas }
    }

    fn rules() -> PartitionRules {
        PartitionRules { fsync: true, ..PartitionRules::default() }
    }

    /// A leader that has inherited 20 records, and a high watermark of 15.
    fn leader(replicas: &[i32], rules: PartitionRules) -> Machine {
        let mut machine = Machine::new(BrokerId(1), leadership(EPOCH, replicas), rules, 100);
        let (log_start, high_watermark, log_end) = (Offset(0), Offset(15), Offset(20));
        let mut out = Vec::new();
        machine.on_attached(LogBounds { log_start, log_end, high_watermark }, &mut out);
        assert!(out.is_empty());
        machine
    }

    fn append(machine: &mut Machine, end: i64) -> Vec<Output<u32, u32>> {
        let effect = AppendEffect { log_end: Offset(end), log_start: Offset(0), bytes: 100 };
        let ack = PendingAck { required: Offset(end), deadline_ms: 1_000, port: 7 };
        let mut out = Vec::new();
        machine.on_appended(effect, Some(ack), &mut out);
        out
    }

    fn flush(machine: &mut Machine, epoch: LeaderEpoch, upto: i64) -> Vec<Output<u32, u32>> {
        let mut out = Vec::new();
        machine.on_flushed(epoch, Offset(upto), &mut out);
        out
    }

    #[test]
    fn a_single_replica_commits_when_it_has_flushed() {
        let mut machine = leader(&[1], rules());
        assert_eq!(append(&mut machine, 23), []);
        assert_eq!(flush(&mut machine, EPOCH, 22), []);
        assert_eq!(machine.bounds().high_watermark, Offset(22));
        assert_eq!(flush(&mut machine, EPOCH, 23), [Output::Acked { port: 7, result: Ok(()) }]);
    }

    #[test]
    fn a_commit_takes_both_the_followers_and_the_flush() {
        let mut machine = leader(&[1, 2], rules());
        append(&mut machine, 30);
        machine.update_follower_offset(BrokerId(2), Offset(25), &mut Vec::new());
        assert_eq!(machine.bounds().high_watermark, Offset(15));
        flush(&mut machine, EPOCH, 30);
        assert_eq!(machine.bounds().high_watermark, Offset(25));
    }

    #[test]
    fn an_inherited_high_watermark_is_never_lowered() {
        let mut machine = leader(&[1], rules());
        flush(&mut machine, EPOCH, 3);
        assert_eq!(machine.bounds().high_watermark, Offset(15));
        assert!(!machine.has_flushed_committed());
    }

    #[test]
    fn a_flush_counts_only_in_its_leader_epoch() {
        let mut machine = leader(&[1, 2], rules());
        flush(&mut machine, EPOCH, 20);
        machine.on_leadership(leadership(LeaderEpoch(7), &[1]), &mut Vec::new());
        flush(&mut machine, EPOCH, 20);
        assert_eq!(machine.bounds().high_watermark, Offset(15));
    }

    #[test]
    fn turning_the_fsync_off_releases_what_waits_for_it() {
        let mut machine = leader(&[1], rules());
        append(&mut machine, 23);
        machine.on_rules(PartitionRules::default());
        let mut out = Vec::new();
        machine.on_leadership(leadership(EPOCH, &[1]), &mut out);
        assert_eq!(out, [Output::Acked { port: 7, result: Ok(()) }]);
    }

    #[test]
    fn a_removal_is_confirmed_once_when_the_inherited_records_are_flushed() {
        let mut machine = leader(&[1, 2], PartitionRules { is_removing_replicas: true, ..rules() });
        assert_eq!(flush(&mut machine, EPOCH, 19), []);
        let isr = vec![BrokerId(1), BrokerId(2)];
        let unchanged =
            IsrProposal { leader_epoch: EPOCH, from: isr.clone(), to: isr, joining_epoch: None };
        assert_eq!(flush(&mut machine, EPOCH, 20), [Output::ProposeIsr(unchanged)]);
        let mut out = Vec::new();
        machine.on_isr_response(EPOCH, &mut out);
        assert_eq!(out, []);
    }
}
