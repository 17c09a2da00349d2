//! Pending members, which were assigned an id and must rejoin with it (KIP-394). Most rejoin at
//! once; those that never do are limited in number, by evicting the oldest. Empty groups created by
//! a rejected join count towards that limit too.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_wire::base::Tick;

use super::coordinator::Timer;
use super::rebalance::millis;
use super::{GroupCoordinator, GroupId, GroupState, MemberId, Outputs};

/// The maximum number of pending members per coordinator.
const MAX_PENDING: usize = 10_000;

/// The maximum total size of the pending members' member ids and group ids, in bytes.
const MAX_PENDING_BYTES: usize = 16 << 20;

/// The members that were assigned an id, oldest first. Members that have since joined stay in the
/// queue: their entries are small and are evicted in turn.
#[derive(Debug, Default)]
pub(super) struct PendingMembers {
    queue: VecDeque<(GroupId, MemberId)>,
    bytes: usize,
}

impl PendingMembers {
    fn push(&mut self, group: &GroupId, member: &MemberId) {
        self.bytes += group.len() + member.len();
        self.queue.push_back((Arc::clone(group), Arc::clone(member)));
    }

    /// Pops the oldest entry if a limit is exceeded.
    fn excess(&mut self) -> Option<(GroupId, MemberId)> {
        if self.queue.len() <= MAX_PENDING && self.bytes <= MAX_PENDING_BYTES {
            return None;
        }
        let (group, member) = self.queue.pop_front()?;
        self.bytes -= group.len() + member.len();
        Some((group, member))
    }
}

impl GroupCoordinator {
    /// Adds a pending member, which must rejoin with its assigned id.
    pub(super) fn add_pending_member(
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
        self.pending_members.push(id, member);
        self.evict_excess(now, out);
    }

    /// Queues a group that was created by a rejected join under an empty member id, so that such
    /// groups count towards the limit on pending members.
    pub(super) fn track_rejected_join(&mut self, now: Tick, id: &GroupId, out: &mut Outputs) {
        self.pending_members.push(id, &MemberId::from(""));
        self.evict_excess(now, out);
    }

    fn evict_excess(&mut self, now: Tick, out: &mut Outputs) {
        while let Some((id, member)) = self.pending_members.excess() {
            self.evict_pending_member(now, &id, &member, out);
        }
    }

    /// Evicts a pending member to make space for newer ones. If it does rejoin, it must start over.
    fn evict_pending_member(
        &mut self,
        now: Tick,
        id: &GroupId,
        member: &MemberId,
        out: &mut Outputs,
    ) {
        let Some(group) = self.groups.get_mut(id) else { return };
        match group.pending_join.remove(member) {
            Some(timer) => {
                if let Some(timer) = timer {
                    self.timers.cancel(timer);
                }
                tracing::debug!(group = %id, member = %member, "pending member evicted");
            }
            // The entry is for a rejected join, which never had a pending member.
            None if member.is_empty() => {}
            None => return,
        }
        match group.state {
            GroupState::PreparingRebalance => self.maybe_complete_join(now, id, out),
            // The group may have been created only for the evicted member or rejected join: delete
            // it if it is unused.
            GroupState::Empty if !self.writes.is_busy(id) => self.expire_group(now, id, out),
            _ => {}
        }
    }
}
