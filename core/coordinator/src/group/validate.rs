//! The invariants of the group coordinator's whole state.

use std::sync::Arc;

use ottla_wire::base::{HashMap, TimerId};

use super::coordinator::Timer;
use super::state::Group;
use super::{GroupCoordinator, GroupState, MemberId};

impl GroupCoordinator {
    /// Panics if an invariant is broken. Returns the number of entries visited.
    pub(super) fn validate_state(&self) -> usize {
        let mut visited = self.pending_offsets.validate() + self.writes.validate();
        for (id, group) in &self.groups {
            assert_eq!(*id, group.id, "a group is filed under another id");
            group.assert_invariants();
            validate_members(group);
            self.validate_timers(group);
            visited += 1 + group.members.len() + group.pending_join.len() + group.supporters.len();
        }
        for (id, slot) in &self.modern {
            assert!(!self.groups.contains_key(id), "{id} has two types");
            let armed = slot.timer.filter(|(timer, _)| self.timers.get(*timer).is_some());
            visited += slot.group.validate(armed.map(|(_, deadline)| deadline));
        }
        // Offsets expire only through their group.
        let pending = self.pending_offsets.keys().map(|key| &key.group);
        for id in self.offsets.by_group.keys().chain(pending) {
            assert!(self.type_of(id).is_some(), "the offsets of {id} have no group");
        }
        let bytes: usize = self.offsets.by_group.keys().map(|id| self.offsets.bytes_of(id)).sum();
        assert_eq!(bytes, self.offsets.bytes(), "the memory of offsets is miscounted");
        visited += self.offsets.by_group.values().flatten().map(|it| it.1.len()).sum::<usize>();
        visited
    }

    /// Every wait of a group has a deadline.
    fn validate_timers(&self, group: &Group) {
        let Group { id, state, .. } = group;
        let armed = |timer: Option<TimerId>| timer.and_then(|timer| self.timers.get(timer));
        let ends_join = matches!(
            armed(group.join_timer),
            Some(Timer::Join(of) | Timer::InitialJoin { group: of, .. }) if of == id
        );
        let is_joining = *state == GroupState::PreparingRebalance;
        assert_eq!(ends_join, is_joining, "the join timer of {id} does not fit {state}");
        let ends_sync =
            armed(group.sync_timer) == Some(&Timer::Sync(Arc::clone(id), group.generation));
        assert!(ends_sync || group.pending_sync.is_empty(), "{id} waits for SyncGroup for ever");
        let silent = group.members.values().filter(|member| !member.has_satisfied_heartbeat());
        for (member, timer) in silent.map(|it| (&it.id, &it.timer)).chain(&group.pending_join) {
            let session = Timer::Session(Arc::clone(id), Arc::clone(member));
            assert_eq!(armed(*timer), Some(&session), "a session never expires");
        }
    }
}

/// The counts and indexes of a group match its members, and requests wait only in their phase.
fn validate_members(group: &Group) {
    let Group { id, state, members, .. } = group;
    let check = |holds: bool, problem: &str| assert!(holds, "{id} is {state}, and {problem}");
    let mut supporters: HashMap<Arc<str>, usize> = HashMap::default();
    for (key, member) in members {
        check(*key == member.id, "a member is filed under another id");
        let may_sync = *state == GroupState::CompletingRebalance;
        check(may_sync || member.awaiting_sync.is_none(), "a SyncGroup waits");
        for protocol in &member.protocols {
            *supporters.entry(Arc::clone(&protocol.name)).or_default() += 1;
        }
    }
    check(supporters == group.supporters, "the supporters of its protocols are miscounted");
    let joined = members.values().filter(|member| member.awaiting_join.is_some()).count();
    check(joined == group.joined, "its joined members are miscounted");
    for (instance, owner) in &group.static_members {
        let owned = members.get(owner).and_then(|member| member.instance_id.as_ref());
        check(owned == Some(instance), "an instance id has no member");
    }
    let is_member = |id: &MemberId| members.contains_key(id);
    check(group.pending_sync.iter().all(is_member), "a non-member owes a SyncGroup");
    check(!group.pending_join.keys().any(is_member), "a member is also pending");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::GroupSettings;

    #[test]
    #[should_panic(expected = "the join timer of g does not fit PreparingRebalance")]
    fn a_rebalance_without_a_deadline_is_invalid() {
        let mut coordinator = GroupCoordinator::new(GroupSettings::default());
        let group = coordinator.groups.entry("g".into()).or_insert(Group::new("g".into()));
        group.state = GroupState::PreparingRebalance;
        coordinator.validate_state();
    }
}
