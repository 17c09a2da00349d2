//! Members that were given an id and have to join with it (KIP-394). Most come back at once; those
//! that never do are waited for, but only the latest of them. Groups that were only joined by
//! somebody who was refused count with them.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_wire::base::Tick;

use super::coordinator::Timer;
use super::rebalance::millis;
use super::{GroupCoordinator, GroupId, GroupState, MemberId, Outputs};

/// The most that one coordinator waits for.
const MOST: usize = 10_000;

/// The most bytes that their ids and the names of their groups may take.
const MOST_BYTES: usize = 16 << 20;

/// Who was given an id, oldest first. Who has joined since still stands here: it costs little, and
/// goes out with the others.
#[derive(Debug, Default)]
pub(super) struct Newcomers {
    queue: VecDeque<(GroupId, MemberId)>,
    bytes: usize,
}

impl Newcomers {
    fn push(&mut self, group: &GroupId, member: &MemberId) {
        self.bytes += group.len() + member.len();
        self.queue.push_back((Arc::clone(group), Arc::clone(member)));
    }

    /// The oldest, if there are too many.
    fn excess(&mut self) -> Option<(GroupId, MemberId)> {
        if self.queue.len() <= MOST && self.bytes <= MOST_BYTES {
            return None;
        }
        let (group, member) = self.queue.pop_front()?;
        self.bytes -= group.len() + member.len();
        Some((group, member))
    }
}

impl GroupCoordinator {
    /// Waits for a member to come back with the id it was given.
    pub(super) fn expect(
        &mut self,
        now: Tick,
        id: &GroupId,
        member: &MemberId,
        session_ms: i32,
        out: &mut Outputs,
    ) {
        let Some(group) = self.groups.get_mut(id) else { return };
        let timer = Timer::Session(Arc::clone(id), Arc::clone(member));
        let deadline = now.monotonic_ms.saturating_add(millis(session_ms));
        let timer = self.timers.insert(deadline, timer);
        group.pending_join.insert(Arc::clone(member), Some(timer));
        self.newcomers.push(id, member);
        self.forget_excess(now, out);
    }

    /// A group was made for somebody who was refused.
    pub(super) fn note_refused(&mut self, now: Tick, id: &GroupId, out: &mut Outputs) {
        self.newcomers.push(id, &MemberId::from(""));
        self.forget_excess(now, out);
    }

    fn forget_excess(&mut self, now: Tick, out: &mut Outputs) {
        while let Some((id, member)) = self.newcomers.excess() {
            self.expect_no_more(now, &id, &member, out);
        }
    }

    /// Others came after it. If it does come back it is told to begin anew.
    fn expect_no_more(&mut self, now: Tick, id: &GroupId, member: &MemberId, out: &mut Outputs) {
        let Some(group) = self.groups.get_mut(id) else { return };
        match group.pending_join.remove(member) {
            Some(timer) => {
                if let Some(timer) = timer {
                    self.timers.cancel(timer);
                }
                tracing::debug!(group = %id, member = %member, "member is not waited for any more");
            }
            // A client without an id was refused, and so never waited for.
            None if member.is_empty() => {}
            None => return,
        }
        match group.state {
            GroupState::PreparingRebalance => self.maybe_complete_join(now, id, out),
            // The group was made for this member alone.
            GroupState::Empty if !self.appends.is_busy(id) => self.expire_group(now, id),
            _ => {}
        }
    }
}
