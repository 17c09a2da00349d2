//! Raises the group epoch, updates the target assignment, and moves a member towards it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_wire::base::Bug;

use super::timing::Timing;
use super::{Context, Current, Group, Heartbeat, Kind, Member, MemberState};
use crate::group::{GroupType, Topic};

/// How long after a change a group that is not ready, or not assigned, is expected to become so.
const SETTLING_MS: u64 = 10_000;

/// What the response to a heartbeat says.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outcome {
    pub(crate) epoch: i32,
    pub(crate) interval_ms: i32,
    /// Whether the member may not know its current assignment.
    pub(crate) send_assignment: bool,
}

impl<K: Kind> Group<K> {
    /// Completes the heartbeat of a member that has been admitted.
    pub(crate) fn settle(
        &mut self,
        cx: &mut Context<'_>,
        beat: &Heartbeat<'_, K::Unit>,
    ) -> Outcome {
        self.update_target(cx);
        self.confirm_grant(cx.now.monotonic_ms, beat);
        let is_reassigned = self.must_repeat(beat) || self.reconcile(cx, beat);
        self.note_rejoin(beat);
        let is_unconfirmed = self.update_receipts(beat, is_reassigned);
        self.restart_session(cx, beat.member_id);
        let Current { epoch, state, .. } = &self.members[beat.member_id].current;
        let is_recent = cx.now.monotonic_ms < self.changed_at.saturating_add(SETTLING_MS);
        let is_settling = is_reassigned
            || *state != MemberState::Stable
            || is_recent && (self.epoch != self.target_epoch || !K::is_ready(self));
        Outcome {
            epoch: *epoch,
            interval_ms: self.timing.heartbeat_interval_ms(cx, beat.caller.library, is_settling),
            send_assignment: is_reassigned || is_unconfirmed,
        }
    }

    /// Whether to send the last assignment again before changing it. A consumer that has missed a
    /// partition would never confirm its revocation.
    fn must_repeat(&mut self, beat: &Heartbeat<'_, K::Unit>) -> bool {
        let member = self.members.get_mut(beat.member_id).expect("the member was admitted");
        let may_be_lost =
            std::mem::take(&mut member.receipts.is_in_doubt) || beat.epoch != member.current.epoch;
        K::TYPE == GroupType::Consumer && beat.owned.is_none() && may_be_lost
    }

    /// Returns whether the member owes a report of its current assignment.
    fn update_receipts(&mut self, beat: &Heartbeat<'_, K::Unit>, is_reassigned: bool) -> bool {
        let member = self.members.get_mut(beat.member_id).expect("the member was admitted");
        member.receipts.epoch = beat.epoch;
        member.receipts.has_assignment = match &beat.owned {
            Some(owned) => owned.iter().eq(member.current.assigned.keys()),
            None => {
                K::TYPE != GroupType::Consumer || member.receipts.has_assignment && !is_reassigned
            }
        };
        !member.receipts.has_assignment
    }

    /// Reads the topics and settings from the metadata.
    pub(super) fn refresh(&mut self, cx: &mut Context<'_>) {
        // The version is read first, so that a concurrent change leads to another refresh.
        self.version = Some(cx.cluster.version());
        self.timing = Timing::read(cx.cluster, &self.id, K::TYPE);
        let names = K::subscribed_topics(self);
        let topics = names.iter().filter_map(|name| cx.cluster.topic(name));
        self.topics = topics.map(|topic| (Arc::clone(&topic.name), topic)).collect();
        let hash = hash(self.topics.values());
        let has_changed = std::mem::replace(&mut self.metadata_hash, hash) != hash;
        if (K::refresh(self, cx) || has_changed) && !self.needs_rebalance {
            self.reasons.add("topics or settings", "changed");
            self.request_rebalance();
        }
    }

    /// Carries out [`Self::invalidate`] and [`Self::request_rebalance`].
    pub(super) fn update_epoch(&mut self, cx: &mut Context<'_>) {
        if self.version.is_none() {
            self.refresh(cx);
        }
        if !std::mem::take(&mut self.needs_rebalance) {
            return;
        }
        self.epoch = self.epoch.checked_add(1).unwrap_or(1).max(1);
        self.changed_at = cx.now.monotonic_ms;
        self.store_epoch(cx);
        if self.members.is_empty() {
            // The retention of the group's offsets starts at this record's timestamp.
            self.store_target_epoch(cx);
            let after = std::mem::take(&mut self.reasons).to_string();
            tracing::info!(group = %self.id, epoch = self.epoch, after, "group is now empty");
        }
    }

    /// Computes a new target assignment if one is due.
    pub(crate) fn update_target(&mut self, cx: &mut Context<'_>) {
        if self.version != Some(cx.cluster.version()) {
            self.invalidate();
        }
        self.update_epoch(cx);
        let (now, members) = (cx.now.monotonic_ms, self.members.len());
        let pause = self.timing.assignment_interval_ms(members);
        let is_early = self.assigned_at.is_some_and(|last| now < last.saturating_add(pause));
        if self.epoch == self.target_epoch || is_early {
            return;
        }
        let Some(mut target) = K::assign(self, cx) else { return };
        let changed = self.members.values().filter_map(|member| {
            let units = target.remove(&member.id).unwrap_or_default();
            (units != member.target).then(|| (Arc::clone(&member.id), units))
        });
        for (id, units) in changed.collect::<Vec<_>>() {
            self.store_target(cx, &id, units);
        }
        self.store_target_epoch(cx);
        self.assigned_at = Some(now);
        let after = std::mem::take(&mut self.reasons).to_string();
        tracing::info!(group = %self.id, epoch = self.epoch, members, after, "group reassigned");
    }

    /// Moves a member one step towards its target. Returns whether its assignment is news to it.
    fn reconcile(&mut self, cx: &mut Context<'_>, beat: &Heartbeat<'_, K::Unit>) -> bool {
        let member = &self.members[beat.member_id];
        let is_behind = beat.epoch == 0 || beat.epoch != member.current.epoch;
        if self.would_undo_grant(member) {
            self.start_rebalance_timeout(cx, beat.member_id);
            return is_behind;
        }
        let standing = member.standing_report(cx.now.monotonic_ms).cloned();
        let owned = beat.owned.as_ref().or(standing.as_ref());
        let owned = owned.filter(|_| self.being_taken(member).next().is_none());
        let member = self.members.get_mut(beat.member_id).expect("the member was admitted");
        let has_changed = std::mem::take(&mut member.has_changed);
        // A member that is revoking gets nothing until it has finished, not even the same units
        // back: its confirmation could otherwise release them later (KAFKA-16147).
        if member.is_reconciled_to(self.target_epoch) && !has_changed
            || may_own_any(owned, &member.current.revoking)
        {
            return is_behind;
        }
        member.rebalance_deadline = None;
        let member = &self.members[beat.member_id];
        let next = self.next_assignment(member, beat.epoch, owned);
        if next == member.current {
            return is_behind;
        }
        let is_reassigned = !next.assigned.keys().eq(member.current.assigned.keys());
        let id = Arc::clone(&member.id);
        if next.state == MemberState::Unrevoked {
            self.start_rebalance_timeout(cx, &id);
        }
        self.member_or_new(&id).receipts.is_in_doubt = is_reassigned && next.epoch == beat.epoch;
        self.member_or_new(&id).note_grant(&next);
        self.store_current(cx, &id, next);
        is_behind || is_reassigned
    }

    fn next_assignment(
        &self,
        member: &Member<K>,
        sent_epoch: i32,
        owned: Option<&BTreeSet<K::Unit>>,
    ) -> Current<K::Unit> {
        let Current { epoch, mut previous_epoch, .. } = member.current;
        let is_wanted = |unit: &K::Unit| K::wants(self, member, unit);
        let held = member.current.assigned.clone().into_iter();
        let (mut assigned, revoking): (BTreeMap<_, _>, BTreeMap<_, _>) =
            held.partition(|(unit, _)| member.target.contains(unit) && is_wanted(unit));
        if K::TYPE != GroupType::Share && may_own_any(owned, &revoking) {
            let state = MemberState::Unrevoked;
            return Current { epoch, previous_epoch, state, assigned, revoking };
        }
        let mut state = MemberState::Stable;
        for unit in &member.target {
            if assigned.contains_key(unit) || !is_wanted(unit) {
                continue;
            }
            if K::is_free(self, member, unit) || Bug::AssignedBeforeRevoked.is_planted() {
                assigned.insert(unit.clone(), self.target_epoch);
            } else {
                state = MemberState::Unreleased;
            }
        }
        if epoch != self.target_epoch {
            // The epoch that the member is known to have, so that it survives several lost
            // responses in a row.
            previous_epoch = sent_epoch;
        }
        let (epoch, revoking) = (self.target_epoch, BTreeMap::new());
        Current { epoch, previous_epoch, state, assigned, revoking }
    }
}

fn may_own_any<U: Ord>(owned: Option<&BTreeSet<U>>, units: &BTreeMap<U, i32>) -> bool {
    units.keys().any(|unit| owned.is_none_or(|owned| owned.contains(unit)))
}

/// FNV-1a, offset so that no topics give 0. The hash is stored, so it must be the same in every
/// process. Kafka's differs, which costs a group that Kafka has stored one more epoch.
fn hash<'a>(topics: impl Iterator<Item = &'a Topic>) -> i64 {
    const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    let bytes =
        topics.flat_map(|it| it.id.into_bytes().into_iter().chain(it.partitions.to_be_bytes()));
    let hash =
        bytes.fold(BASIS, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
    (hash ^ BASIS).cast_signed()
}
