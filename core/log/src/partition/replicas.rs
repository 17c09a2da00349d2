//! Replication: the leader tracks its followers and proposes ISR changes; a follower tracks its
//! leader's high watermark.

use std::ops::Range;

use ottla_wire::base::{BrokerId, Bug, LeaderEpoch, Offset, Tick};

use super::Leadership;
use super::error::PartitionError;
use super::machine::{IsrProposal, LogState, Output, PartitionMachine, WakeReason, wake};
use super::role::Role;

/// A follower's log after an append or a truncation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaProgress {
    /// The follower's log start offset.
    pub log_start: Offset,
    /// The follower's log end offset.
    pub log_end: Offset,
    /// The leader's high watermark; -1 if unknown.
    pub committed: Offset,
}

impl<A, W> PartitionMachine<A, W> {
    /// Checks that this broker is a follower in leader epoch `epoch`.
    ///
    /// # Errors
    /// When it is not, or its log is not open.
    pub fn check_following(&self, epoch: LeaderEpoch) -> Result<(), PartitionError> {
        match (&self.role, self.log) {
            (_, LogState::Failed) => Err(PartitionError::StorageError),
            // An elected replica is idle in its own epoch while it merges the others' logs.
            (Role::Following | Role::Idle, LogState::Ready) if epoch == self.leadership.epoch => {
                Ok(())
            }
            _ => Err(self.not_leader()),
        }
    }

    /// The broker that decides what this replica deletes, which is -1 without a leader; `None` if
    /// this replica leads or is the only one.
    #[must_use]
    pub fn followed(&self) -> Option<BrokerId> {
        (!self.is_leader() && self.leadership.is_replicated()).then_some(self.leadership.leader)
    }

    /// Whether the bounds follow replicated writes and truncations. These may finish after the
    /// leader has changed, or when there is none.
    #[must_use]
    pub fn accepts_replicated(&self) -> bool {
        !self.is_leader() && self.log == LogState::Ready
    }

    /// Whether `leadership` promotes this replica to leader. If so, the caller must read the log
    /// end offset again once any replicated writes or truncations still in flight have finished.
    #[must_use]
    pub fn is_promoted_by(&self, leadership: &Leadership) -> bool {
        self.accepts_replicated()
            && leadership.leader == self.local
            && leadership.epoch >= self.leadership.epoch
    }

    /// Updates a follower's bounds after an append or truncation.
    pub fn on_replicated(&mut self, progress: ReplicaProgress, out: &mut Vec<Output<A, W>>) {
        assert!(!self.is_leader(), "a leader's log was changed as a follower's");
        let ReplicaProgress { log_start, log_end, committed } = progress;
        let before = self.bounds.high_watermark;
        self.bounds.log_start = log_start;
        self.bounds.log_end = log_end;
        let committed = committed.max(self.bounds.high_watermark);
        self.bounds.high_watermark = committed.clamp(log_start, log_end);
        self.bounds.check();
        if self.bounds.high_watermark != before {
            // Consumers may fetch from this follower (KIP-392): wake their long polls, so that they
            // check how much is readable now.
            wake(&mut self.purgatory, self.bounds.high_watermark, WakeReason::Changed, out);
        }
        let stable = self.last_stable_offset();
        wake(&mut self.stable, stable, WakeReason::Changed, out);
    }

    /// Records whether the broker's metadata lease has expired, that is, whether its metadata may
    /// be stale and another broker may be the leader. While that is so, appends are rejected
    /// because they could be lost, and waiting requests are released because the followers may have
    /// switched leaders.
    pub fn set_lease_expired(&mut self, expired: bool, out: &mut Vec<Output<A, W>>) {
        self.lease_expired = expired && self.other_may_lead();
        if self.lease_expired {
            self.release_all(PartitionError::LEADER_UNKNOWN, out);
        }
    }

    /// Sets the eligible leader replicas. Call it before [`Self::on_leadership`] with the ISR of
    /// the same metadata, so that a replica that moves between the two is never in neither.
    pub fn set_elr(&mut self, elr: &[BrokerId]) {
        elr.clone_into(&mut self.elr);
    }

    /// Whether the controller may elect another replica without this broker's knowledge: a member
    /// of the ISR, one that is joining it, one from the ELR, which exists only while the ISR is
    /// below its minimum, or any replica in an unclean election.
    fn other_may_lead(&self) -> bool {
        let Role::Leading(leading) = &self.role else { return true };
        self.isr_size() > 1
            || leading.has_pending_isr_change()
            || self.isr_size() < self.effective_min_isr()
            || self.rules.unclean_election && self.leadership.replicas.len() > 1
    }

    /// The followers in the ISR that can serve a consumer at `offset` (KIP-392). Retention may have
    /// deleted more on a follower than here.
    #[must_use]
    pub fn followers_with_offset(&self, offset: Offset) -> Vec<BrokerId> {
        let Role::Leading(leading) = &self.role else { return Vec::new() };
        self.leadership.isr.iter().copied().filter(|id| leading.has_offset(*id, offset)).collect()
    }

    /// Checks that the latest offset may be reported. A new leader's high watermark may lag behind
    /// the old leader's, and offsets must not appear to go backwards (KIP-207).
    ///
    /// # Errors
    /// When the high watermark has not yet reached the offset at which this broker became leader.
    pub fn check_latest_offset(&self) -> Result<(), PartitionError> {
        let epoch_start = match &self.role {
            Role::Leading(leading) => leading.epoch_start_offset(),
            Role::Following | Role::Idle => None,
        };
        match epoch_start {
            Some(epoch_start)
                if self.bounds.high_watermark < epoch_start
                    && !Bug::StaleLatestOffset.is_planted() =>
            {
                Err(PartitionError::LEADER_UNKNOWN)
            }
            _ => Ok(()),
        }
    }

    /// Proposes an ISR expansion if follower `id`, which has just fetched, has caught up. Only this
    /// follower is considered: the offsets of others may predate a crash in which they lost data.
    ///
    /// Once the expansion is proposed, the follower counts towards the high watermark, as the
    /// controller may commit the change before this broker learns of it. If the follower keeps up
    /// but cannot join yet, also because another proposal is in flight, the high watermark waits
    /// for its next fetch.
    pub fn maybe_expand_isr(
        &mut self,
        id: BrokerId,
        broker_epoch: i64,
        out: &mut Vec<Output<A, W>>,
    ) {
        let committed = self.bounds.high_watermark;
        let Role::Leading(leading) = &mut self.role else { return };
        if self.leadership.isr.contains(&id) {
            return;
        }
        if !leading.has_pending_isr_change()
            && leading.can_join_isr(id, &self.leadership, committed)
        {
            leading.stop_awaiting(id);
            let to = self.leadership.isr.iter().copied().chain([id]).collect();
            self.propose_isr(to, Some(broker_epoch), out);
        } else if !Bug::CaughtUpFollowerIgnored.is_planted() {
            leading.await_if_caught_up(id);
        }
    }

    /// Whether the log must confirm that follower `id`, whose log starts at `log_start`, lacks no
    /// records. Until then its fetch must not count: it could join the ISR, lead, and make all
    /// replicas delete those records. A replica that may be elected already is exempt, because an
    /// incomplete one is told to empty its log.
    #[must_use]
    pub fn must_check_log_start(&self, id: BrokerId, log_start: Offset) -> bool {
        let Role::Leading(leading) = &self.role else { return false };
        log_start > self.bounds.log_start
            && !leading.electable(&self.leadership, &self.elr).any(|it| it == id)
            && !Bug::LogStartInherited.is_planted()
            && !Bug::MissingSegmentIgnored.is_planted()
    }

    /// Handles a follower's fetch, which shows that it has all records before `read.start`.
    /// `read.end` is the log end offset at the time of the read, up to which it gets records.
    pub fn on_follower_fetch(
        &mut self,
        now: Tick,
        id: BrokerId,
        read: Range<Offset>,
        out: &mut Vec<Output<A, W>>,
    ) {
        // Check that `id` is really a follower: any client can claim a replica id, including the
        // leader's own.
        if id != self.local
            && self.leadership.replicas.contains(&id)
            && let Some(leading) = self.role.leading()
        {
            leading.record_fetch(now.monotonic_ms, id, read.start, read.end);
        }
        self.update_follower_offset(id, read.start, out);
    }

    /// Proposes an ISR shrink if any followers have lagged for more than `max_lag_ms`, so that they
    /// stop delaying commits. Does nothing while a proposal is in flight.
    pub fn maybe_shrink_isr(&mut self, now: Tick, max_lag_ms: u64, out: &mut Vec<Output<A, W>>) {
        let leading = self.role.leading().filter(|leading| !leading.has_pending_isr_change());
        let Some(leading) = leading else { return };
        let followers = self.leadership.isr.iter().copied().filter(|id| *id != self.local);
        let lagging = leading.lagging(followers, now.monotonic_ms, self.bounds.log_end, max_lag_ms);
        if !lagging.is_empty() {
            self.propose_isr_without(&lagging, out);
        }
        self.confirm_sync_again(out);
    }

    /// Proposes an ISR shrink for follower `id`, which has stopped fetching, if it delays commits
    /// and the rest of the ISR is large enough. Does nothing while a proposal is in flight.
    pub fn maybe_remove_stalled_follower(&mut self, id: BrokerId, out: &mut Vec<Output<A, W>>) {
        let is_spare =
            self.leadership.isr.contains(&id) && self.isr_size() > self.effective_min_isr();
        let Role::Leading(leading) = &self.role else { return };
        if is_spare
            && !leading.has_pending_isr_change()
            && leading.waits_for(id, self.bounds.log_end)
        {
            self.propose_isr_without(&[id], out);
        }
    }

    fn propose_isr_without(&mut self, leaving: &[BrokerId], out: &mut Vec<Output<A, W>>) {
        let to = self.leadership.isr.iter().copied().filter(|id| !leaving.contains(id)).collect();
        self.propose_isr(to, None, out);
    }

    pub(super) fn propose_isr(
        &mut self,
        to: Vec<BrokerId>,
        joining_epoch: Option<i64>,
        out: &mut Vec<Output<A, W>>,
    ) {
        let leadership = &self.leadership;
        assert!(
            leadership.allows_isr(&to) || !leadership.is_consistent(),
            "ISR {to:?} lacks the leader or exceeds the replicas of {leadership:?}"
        );
        let Some(leading) = self.role.leading() else { return };
        assert!(!leading.has_pending_isr_change(), "two ISR changes in flight");
        let (leader_epoch, from) = (leadership.epoch, leadership.isr.clone());
        let joining = to.iter().copied().filter(|id| !from.contains(id)).collect();
        leading.set_pending_isr_change(Some(joining));
        out.push(Output::ProposeIsr(IsrProposal { leader_epoch, from, to, joining_epoch }));
    }

    /// Takes over an ISR proposal that an earlier machine has made, and that has no response yet.
    pub fn resume_isr_change(&mut self, proposal: &IsrProposal) {
        if proposal.leader_epoch == self.leadership.epoch
            && let Some(leading) = self.role.leading()
        {
            let joining = proposal.to.iter().copied().filter(|id| !proposal.from.contains(id));
            leading.set_pending_isr_change(Some(joining.collect()));
            leading.has_resigned = proposal.to.is_empty();
        }
    }

    /// Handles the controller's response to an ISR proposal made in `epoch`. If it was accepted,
    /// the new leadership has already been applied here.
    pub fn on_isr_response(&mut self, epoch: LeaderEpoch, out: &mut Vec<Output<A, W>>) {
        if epoch == self.leadership.epoch
            && let Some(leading) = self.role.leading()
        {
            leading.set_pending_isr_change(None);
        }
        self.advance_high_watermark(out);
        self.complete_deletions(out);
        self.maybe_confirm_sync(out);
    }
}

#[cfg(test)]
#[path = "replicas_tests.rs"]
mod tests;
