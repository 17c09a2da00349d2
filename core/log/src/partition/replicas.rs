//! Partitions with several replicas: what a leader learns from its followers' fetches, and what a
//! follower learns from its leader.

use ottla_wire::base::{BrokerId, Bug, LeaderEpoch, Offset, Tick};

use super::Leadership;
use super::machine::{LogState, Output, PartitionMachine, WakeReason, wake};
use super::refusal::Refusal;
use super::role::Role;

/// A change of the in-sync replicas that a leader wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InSync {
    /// What they are.
    pub from: Vec<BrokerId>,
    /// What they shall be.
    pub to: Vec<BrokerId>,
}

impl<A, W> PartitionMachine<A, W> {
    /// May this broker follow the leader of `epoch`?
    ///
    /// # Errors
    /// When it does not, or its log is not open.
    pub fn check_following(&self, epoch: LeaderEpoch) -> Result<(), Refusal> {
        match (&self.role, self.log) {
            (_, LogState::Failed) => Err(Refusal::StorageError),
            (Role::Following, LogState::Ready) if epoch == self.leadership.epoch => Ok(()),
            _ => Err(self.not_leader()),
        }
    }

    /// Whether this broker follows, and leads from now on. While steps of the former leader are on
    /// their way to the log, where it ends is only known behind them: it is to be asked for anew.
    #[must_use]
    pub fn is_promoted_by(&self, leadership: &Leadership) -> bool {
        matches!(self.role, Role::Following)
            && self.log == LogState::Ready
            && leadership.leader == self.local
            && leadership.epoch >= self.leadership.epoch
    }

    /// The log of a follower has grown or was cut, and `committed` is what its leader says of the
    /// high watermark.
    pub fn on_followed(
        &mut self,
        (log_start, log_end): (Offset, Offset),
        committed: Offset,
        out: &mut Vec<Output<A, W>>,
    ) {
        let before = self.bounds.high_watermark;
        self.bounds.log_start = log_start;
        self.bounds.log_end = log_end;
        let committed = committed.max(self.bounds.high_watermark);
        self.bounds.high_watermark = committed.clamp(log_start, log_end);
        self.bounds.check();
        if self.bounds.high_watermark != before {
            // consumers may read here; how much there is for them, they look up
            wake(&mut self.purgatory, self.bounds.high_watermark, WakeReason::Moved, out);
        }
    }

    /// The metadata is not known to be today's, or is again. While another broker may lead, nothing
    /// is taken here that could be lost, and nobody waits for followers that may have gone to it.
    pub fn on_doubt(&mut self, in_doubt: bool, out: &mut Vec<Output<A, W>>) {
        // the last one in sync is the only one that may lead
        let others_count = !self.leads() || self.in_sync() > 1;
        self.in_doubt = in_doubt && others_count;
        if self.in_doubt {
            self.release_all(Refusal::LEADER_UNKNOWN, out);
        }
    }

    /// Whether a reader may be told where the log ends. A new leader does not know yet how much of
    /// what it has is committed, and what was read before must not seem to be gone (KIP-207).
    ///
    /// # Errors
    /// Not yet.
    pub fn check_end(&self) -> Result<(), Refusal> {
        let began_at = match &self.role {
            Role::Leading(leading) => leading.led_from(),
            Role::Following | Role::Idle => None,
        };
        match began_at {
            Some(began_at)
                if self.bounds.high_watermark < began_at && !Bug::EarlyEnd.is_planted() =>
            {
                Err(Refusal::LEADER_UNKNOWN)
            }
            _ => Ok(()),
        }
    }

    /// The follower `id` has just asked for more. If it is not in sync and has what it takes to be:
    /// the in-sync replicas to propose. What is known of others may be from before they died, and
    /// they may come back with less.
    ///
    /// From then on its progress counts, as the controller may have agreed before this broker hears
    /// of it. None while a proposal is under way.
    pub fn propose_in_sync(&mut self, id: BrokerId) -> Option<InSync> {
        let committed = self.bounds.high_watermark;
        let Role::Leading(leading) = &mut self.role else { return None };
        if leading.has_proposed() || !leading.is_ready(id, &self.leadership, committed) {
            return None;
        }
        let from = self.leadership.isr.clone();
        let to = from.iter().copied().chain([id]).collect();
        leading.proposes(Some(vec![id]));
        Some(InSync { from, to })
    }

    /// A follower asks for what is behind `log_end`, so it has everything before that.
    pub fn on_follower_asks(
        &mut self,
        now: Tick,
        id: BrokerId,
        log_end: Offset,
        out: &mut Vec<Output<A, W>>,
    ) {
        let end = self.bounds.log_end;
        if self.leadership.replicas.contains(&id)
            && let Some(leading) = self.role.leading()
        {
            leading.asks(now.monotonic_ms, id, log_end, end);
        }
        self.on_follower(id, log_end, out);
    }

    /// Some in sync have lagged for more than `most_ms`: the in-sync replicas to propose, so that
    /// nobody waits for them. None while a proposal is under way.
    pub fn propose_without_lagging(&mut self, now: Tick, most_ms: u64) -> Option<InSync> {
        let from = self.leadership.isr.clone();
        let (local, end) = (self.leadership.leader, self.bounds.log_end);
        let leading = self.role.leading().filter(|leading| !leading.has_proposed())?;
        let followers = from.iter().copied().filter(|id| *id != local);
        let lagging = leading.lagging(followers, (now.monotonic_ms, end), most_ms);
        if lagging.is_empty() {
            return None;
        }
        leading.proposes(Some(Vec::new()));
        let to = from.iter().copied().filter(|id| !lagging.contains(id)).collect();
        Some(InSync { from, to })
    }

    /// The follower `id` has stopped fetching. If records wait for it, and the others are enough to
    /// commit them: the in-sync replicas to propose. None while a proposal is under way.
    pub fn propose_without_absent(&mut self, id: BrokerId) -> Option<InSync> {
        let is_spare = self.leadership.isr.contains(&id) && self.in_sync() > self.min_in_sync();
        let leading = self.role.leading().filter(|leading| !leading.has_proposed())?;
        if !is_spare || !leading.waits_for(id, self.bounds.log_end) {
            return None;
        }
        leading.proposes(Some(Vec::new()));
        let from = self.leadership.isr.clone();
        let to = from.iter().copied().filter(|other| *other != id).collect();
        Some(InSync { from, to })
    }

    /// The controller has answered what was proposed in `epoch`. If it agreed, the new leadership
    /// is known here already.
    pub fn on_proposal_answered(&mut self, epoch: LeaderEpoch, out: &mut Vec<Output<A, W>>) {
        if epoch == self.leadership.epoch
            && let Some(leading) = self.role.leading()
        {
            leading.proposes(None);
        }
        self.advance_high_watermark(out);
    }
}

#[cfg(test)]
#[path = "replicas_tests.rs"]
mod tests;
