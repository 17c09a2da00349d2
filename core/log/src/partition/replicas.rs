//! Replication: the leader tracks its followers and proposes ISR changes; a follower tracks its
//! leader's high watermark.

use ottla_wire::base::{BrokerId, Bug, LeaderEpoch, Offset, Tick};

use super::Leadership;
use super::machine::{LogState, Output, PartitionMachine, WakeReason, wake};
use super::refusal::Refusal;
use super::role::Role;

/// An ISR change that the leader proposes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InSync {
    /// The current ISR.
    pub from: Vec<BrokerId>,
    /// The proposed ISR.
    pub to: Vec<BrokerId>,
}

impl<A, W> PartitionMachine<A, W> {
    /// Checks that this broker is a follower in leader epoch `epoch`.
    ///
    /// # Errors
    /// When it is not, or its log is not open.
    pub fn check_following(&self, epoch: LeaderEpoch) -> Result<(), Refusal> {
        match (&self.role, self.log) {
            (_, LogState::Failed) => Err(Refusal::StorageError),
            (Role::Following, LogState::Ready) if epoch == self.leadership.epoch => Ok(()),
            _ => Err(self.not_leader()),
        }
    }

    /// Whether `leadership` promotes this follower to leader. Replicated writes or truncations may
    /// still be in flight, so the log end offset must be read again after them.
    #[must_use]
    pub fn is_promoted_by(&self, leadership: &Leadership) -> bool {
        matches!(self.role, Role::Following)
            && self.log == LogState::Ready
            && leadership.leader == self.local
            && leadership.epoch >= self.leadership.epoch
    }

    /// Updates a follower's bounds after an append or truncation; `committed` is the leader's high
    /// watermark.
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
            // Consumers may fetch from this follower; they check how much is readable.
            wake(&mut self.purgatory, self.bounds.high_watermark, WakeReason::Moved, out);
        }
    }

    /// The metadata lease has expired or been renewed. While another broker may be the leader,
    /// appends are rejected because they could be lost, and parked requests are released because
    /// the followers may have switched leaders.
    pub fn on_doubt(&mut self, in_doubt: bool, out: &mut Vec<Output<A, W>>) {
        // A leader that is the only ISR member cannot be replaced, so it carries on.
        let others_count = !self.leads() || self.in_sync() > 1;
        self.in_doubt = in_doubt && others_count;
        if self.in_doubt {
            self.release_all(Refusal::LEADER_UNKNOWN, out);
        }
    }

    /// Checks that the latest offset may be reported. A new leader's high watermark may lag behind
    /// the old leader's, and offsets must not appear to go backwards (KIP-207).
    ///
    /// # Errors
    /// When the high watermark has not yet reached the offset at which this broker became leader.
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

    /// Returns an ISR expansion to propose if follower `id`, which has just fetched, has caught up.
    /// Only this follower is considered: the offsets of others may predate a crash in which they
    /// lost data.
    ///
    /// From then on the follower counts towards the high watermark, as the controller may commit
    /// the change before this broker learns of it. Returns `None` while a proposal is in flight.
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

    /// Handles a follower's fetch at `log_end`, which shows that it has all earlier records.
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

    /// Returns an ISR shrink to propose if any followers have lagged for more than `max_lag_ms`, so
    /// that they stop delaying commits. Returns `None` while a proposal is in flight.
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

    /// Returns an ISR shrink to propose for follower `id`, which has stopped fetching, if it delays
    /// commits and the rest of the ISR is large enough. Returns `None` while a proposal is in
    /// flight.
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

    /// Handles the controller's response to an ISR proposal made in `epoch`. If it was accepted,
    /// the new leadership has already been applied here.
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
