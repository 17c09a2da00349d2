//! A group and its members, and the changes that keep their indexes correct.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::base::TopicName;

use super::Kind;
use super::grants::ConfirmationWait;
use super::timing::Timing;
use crate::group::member_memory::Reservation;
use crate::group::rebalance_reasons::RebalanceReasons;
use crate::group::{GroupId, GroupState, GroupType, MemberId, Topic};

/// What a member says about itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Profile<D> {
    pub(crate) instance_id: Option<Arc<str>>,
    pub(crate) rack_id: Option<Arc<str>>,
    pub(crate) client_id: Arc<str>,
    pub(crate) client_host: Arc<str>,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) details: D,
}

/// How far a member has come towards the target assignment of its epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// It holds all its units.
    #[default]
    Stable = 0,
    /// It has yet to confirm that it has given up some units.
    Unrevoked = 1,
    /// It waits for units that other members still hold.
    Unreleased = 2,
}

impl MemberState {
    /// An unknown state counts as `Unrevoked`, in which the member's next report decides.
    pub(crate) fn from_code(code: i8) -> Self {
        match code {
            0 => Self::Stable,
            2 => Self::Unreleased,
            _ => Self::Unrevoked,
        }
    }
}

/// A member's current assignment. Each unit maps to the epoch in which it was assigned.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Current<U> {
    pub(crate) epoch: i32,
    pub(crate) previous_epoch: i32,
    pub(crate) state: MemberState,
    pub(crate) assigned: BTreeMap<U, i32>,
    pub(crate) revoking: BTreeMap<U, i32>,
}

impl<U> Default for Current<U> {
    fn default() -> Self {
        let (assigned, revoking) = (BTreeMap::new(), BTreeMap::new());
        Self { epoch: 0, previous_epoch: -1, state: MemberState::Stable, assigned, revoking }
    }
}

impl<U> Current<U> {
    /// The units that the member may be working on.
    pub(crate) fn held(&self) -> impl Iterator<Item = &U> {
        self.assigned.keys().chain(self.revoking.keys())
    }
}

/// What a member is known to have received; nothing, after a load.
///
/// librdkafka repeats a heartbeat that has timed out without adding what it owns, so the
/// coordinator must notice by itself that a response may have been lost.
#[derive(Debug, Default)]
pub(super) struct Receipts {
    /// The epoch of the member's last heartbeat.
    pub(super) epoch: i32,
    /// Whether it has reported exactly its current assignment.
    pub(super) has_assignment: bool,
    /// Whether the last response changed the assignment but not the epoch, so that the next
    /// heartbeat's epoch does not show whether it arrived.
    pub(super) is_in_doubt: bool,
}

/// One member of a group.
#[derive(Debug)]
pub(crate) struct Member<K: Kind> {
    pub(crate) id: MemberId,
    pub(crate) profile: Profile<K::Details>,
    pub(crate) target: BTreeSet<K::Unit>,
    pub(crate) current: Current<K::Unit>,
    /// When the member is removed unless it has done its part of a rebalance.
    pub(crate) rebalance_deadline: Option<u64>,
    pub(super) session_deadline: u64,
    /// Whether the profile has changed since the member was last reconciled.
    pub(super) has_changed: bool,
    pub(super) receipts: Receipts,
    /// The units of its latest grant that it has not yet reported; `None` after a load.
    pub(super) unconfirmed: Option<BTreeSet<K::Unit>>,
    pub(super) confirmation_wait: Option<ConfirmationWait<K::Unit>>,
    pub(super) reservation: Reservation,
}

impl<K: Kind> Member<K> {
    pub(crate) fn is_classic(&self) -> bool {
        K::classic_session_ms(&self.profile.details).is_some()
    }

    pub(super) fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.current.epoch == epoch && self.current.state == MemberState::Stable
    }
}

/// A group of kind `K`.
#[derive(Debug)]
pub(crate) struct Group<K: Kind> {
    pub(crate) id: GroupId,
    pub(crate) epoch: i32,
    pub(crate) target_epoch: i32,
    /// A hash of `topics`, by which a new coordinator notices changes that the last one missed.
    pub(crate) metadata_hash: i64,
    pub(crate) members: BTreeMap<MemberId, Member<K>>,
    /// The subscribed topics that exist.
    pub(crate) topics: BTreeMap<TopicName, Topic>,
    pub(crate) kind: K,
    /// The wall-clock time of the last target assignment; 0 if unknown.
    pub(super) target_timestamp: i64,
    pub(super) instances: BTreeMap<Arc<str>, MemberId>,
    /// Who holds each unit. Even an exclusive unit can have several holders while a compacted log
    /// is loaded (KAFKA-19862).
    holders: BTreeMap<K::Unit, Vec<MemberId>>,
    /// The keys of the kind's other records, with the memory that they stand for.
    pub(super) other_keys: BTreeMap<Bytes, Reservation>,
    /// The metadata version that `topics` and `timing` reflect; `None` if they are outdated.
    pub(super) version: Option<i64>,
    pub(super) timing: Timing,
    pub(super) needs_rebalance: bool,
    /// The monotonic time at which the epoch was last raised.
    pub(super) changed_at: u64,
    /// The monotonic time of the last target assignment.
    pub(crate) assigned_at: Option<u64>,
    pub(super) reasons: RebalanceReasons,
}

impl<K: Kind> Group<K> {
    /// Epoch 1 has the empty assignment, for members that join before another is computed.
    pub(super) fn new(id: GroupId) -> Self {
        Self {
            id,
            epoch: 1,
            target_epoch: 1,
            metadata_hash: 0,
            members: BTreeMap::new(),
            topics: BTreeMap::new(),
            kind: K::default(),
            target_timestamp: 0,
            instances: BTreeMap::new(),
            holders: BTreeMap::new(),
            other_keys: BTreeMap::new(),
            version: None,
            timing: Timing::default(),
            needs_rebalance: false,
            changed_at: 0,
            assigned_at: None,
            reasons: RebalanceReasons::default(),
        }
    }

    pub(crate) fn state(&self) -> GroupState {
        if self.members.is_empty() {
            GroupState::Empty
        } else if K::TYPE == GroupType::Share {
            GroupState::Stable
        } else if !K::is_ready(self) {
            GroupState::NotReady
        } else if self.epoch != self.target_epoch {
            GroupState::Assigning
        } else if self.members.values().all(|it| it.is_reconciled_to(self.target_epoch)) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    /// Has the subscribed topics resolved again, at the latest when this step ends.
    pub(crate) fn invalidate(&mut self) {
        self.version = None;
    }

    /// Has the group epoch raised, at the latest when this step ends.
    pub(crate) fn request_rebalance(&mut self) {
        self.needs_rebalance = true;
    }

    /// The members that have been assigned `unit`, including those that are revoking it.
    pub(crate) fn holders<'a>(
        &'a self,
        unit: &K::Unit,
    ) -> impl Iterator<Item = &'a Member<K>> + use<'a, K> {
        self.holders.get(unit).into_iter().flatten().filter_map(|id| self.members.get(id))
    }

    pub(crate) fn static_member(&self, instance: &str) -> Option<&Member<K>> {
        self.members.get(self.instances.get(instance)?)
    }

    pub(super) fn member_or_new(&mut self, id: &MemberId) -> &mut Member<K> {
        let new = || Member {
            id: Arc::clone(id),
            profile: Profile::default(),
            target: BTreeSet::new(),
            current: Current::default(),
            rebalance_deadline: None,
            session_deadline: 0,
            has_changed: false,
            receipts: Receipts::default(),
            unconfirmed: None,
            confirmation_wait: None,
            reservation: Reservation::default(),
        };
        self.members.entry(Arc::clone(id)).or_insert_with(new)
    }

    pub(super) fn set_profile(&mut self, id: &MemberId, profile: Profile<K::Details>) {
        let instance = profile.instance_id.clone();
        let old = std::mem::replace(&mut self.member_or_new(id).profile, profile);
        if let Some(old) = old.instance_id.filter(|old| self.instances.get(old) == Some(id)) {
            self.instances.remove(&old);
        }
        self.instances.extend(instance.map(|instance| (instance, Arc::clone(id))));
    }

    pub(super) fn set_current(&mut self, id: &MemberId, current: Current<K::Unit>) {
        let old = std::mem::replace(&mut self.member_or_new(id).current, current);
        let new = &self.members[id].current;
        if old.held().eq(new.held()) {
            return;
        }
        for unit in old.held() {
            let Some(holders) = self.holders.get_mut(unit) else { continue };
            holders.retain(|holder| holder != id);
            if holders.is_empty() {
                self.holders.remove(unit);
            }
        }
        for unit in new.held() {
            self.holders.entry(unit.clone()).or_default().push(Arc::clone(id));
        }
    }

    pub(super) fn drop_member(&mut self, id: &MemberId) {
        self.set_current(id, Current::default());
        self.set_profile(id, Profile::default());
        self.members.remove(id);
    }

    /// Asserts that the indexes match the members. Returns the number of entries visited.
    pub(super) fn validate_indexes(&self) -> usize {
        let mut held = 0;
        for (id, member) in &self.members {
            assert_eq!(*id, member.id, "a member is filed under another id");
            for unit in member.current.held() {
                let is_indexed = self.holders.get(unit).is_some_and(|all| all.contains(id));
                assert!(is_indexed, "{id} is not listed as a holder of {unit:?}");
                held += 1;
            }
        }
        let indexed: usize = self.holders.values().map(Vec::len).sum();
        assert_eq!(held, indexed, "a released unit of {} still has a holder", self.id);
        for instance in self.instances.keys() {
            let owned = self.static_member(instance).and_then(|it| it.profile.instance_id.as_ref());
            assert_eq!(owned, Some(instance), "an instance id has no member");
        }
        1 + self.members.len() + held
    }
}
