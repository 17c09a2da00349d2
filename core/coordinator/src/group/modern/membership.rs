//! Members join, are fenced, leave and expire.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::error::ResponseError;

use super::{Context, Current, Group, Kind, Member, MemberState, Profile, Rejection};
use crate::group::rebalance::millis;
use crate::group::{Caller, GroupType, MemberId};

/// The maximum length of an id or a name. The offsets log allows 32,767 bytes.
pub(crate) const MAX_STRING_BYTES: usize = 32_000;

/// The epoch of a static member that has left and is expected back.
pub(crate) const STATIC_LEAVE_EPOCH: i32 = -2;

/// The maximum memory of one member: enough to name 100,000 topics.
const MAX_MEMBER_BYTES: usize = 32 << 20;

/// The fields that the heartbeats of all kinds have. `None` and -1 mean unchanged.
pub(crate) struct Heartbeat<'a, U> {
    pub(crate) caller: &'a Caller,
    pub(crate) member_id: &'a str,
    pub(crate) epoch: i32,
    pub(crate) instance_id: Option<&'a str>,
    pub(crate) rack_id: Option<&'a str>,
    pub(crate) rebalance_timeout_ms: i32,
    /// The units that the member says it owns.
    pub(crate) owned: Option<BTreeSet<U>>,
}

impl<K: Kind> Group<K> {
    /// Finds a member, unless another has taken over its instance id.
    pub(crate) fn member(&self, id: &str, instance: Option<&str>) -> Result<&Member<K>, Rejection> {
        match instance.map_or_else(|| self.members.get(id), |it| self.static_member(it)) {
            Some(member) if *member.id == *id => Ok(member),
            Some(other) => {
                let message = format!("The instance id now belongs to member {}.", other.id);
                Err(Rejection::new(ResponseError::FencedInstanceId, message))
            }
            None => {
                let message = format!("Group {} has no member {id}.", self.id);
                Err(Rejection::new(ResponseError::UnknownMemberId, message))
            }
        }
    }

    /// Checks a heartbeat's sender, and adds or updates the member. `update` copies the fields of
    /// the kind. Nothing has changed after an error.
    pub(crate) fn admit(
        &mut self,
        cx: &mut Context<'_>,
        beat: &Heartbeat<'_, K::Unit>,
        update: impl FnOnce(&mut K::Details),
    ) -> Result<(), Rejection> {
        let known = self.identify(cx, beat)?;
        let mut profile = known.map(|member| member.profile.clone()).unwrap_or_default();
        profile.instance_id = beat.instance_id.map(Arc::from).or(profile.instance_id);
        profile.rack_id = beat.rack_id.map(Arc::from).or(profile.rack_id);
        profile.client_id = Arc::clone(&beat.caller.client_id);
        profile.client_host = Arc::clone(&beat.caller.client_host);
        if beat.rebalance_timeout_ms != -1 {
            profile.rebalance_timeout_ms = beat.rebalance_timeout_ms;
        }
        update(&mut profile.details);
        let replaced = known.filter(|old| *old.id != *beat.member_id || old.current.epoch < 0);
        if replaced.is_none() && known.is_some_and(|member| member.profile == profile) {
            return Ok(());
        }
        if let Some(old) = replaced {
            check_released(old, &profile)?;
        }
        self.check_size(cx, known, beat.member_id, &profile)?;
        let id = MemberId::from(beat.member_id);
        let reason = known.map_or(Some("joined"), |old| {
            K::affects_assignment(&old.profile, &profile).then_some("changed its subscription")
        });
        match replaced.map(|old| Arc::clone(&old.id)) {
            Some(old) => self.replace(cx, &old, &id, profile),
            None => self.store_profile(cx, &id, profile),
        }
        self.restart_session(cx, &id);
        if let Some(reason) = reason {
            self.rebalance_after(&id, reason);
        }
        Ok(())
    }

    /// The member that the heartbeat continues; `None` if a new one may join.
    fn identify(
        &self,
        cx: &Context<'_>,
        beat: &Heartbeat<'_, K::Unit>,
    ) -> Result<Option<&Member<K>>, Rejection> {
        let invalid = |message| Err(Rejection::new(ResponseError::InvalidRequest, message));
        let mut ids = [Some(beat.member_id), beat.instance_id, beat.rack_id].into_iter().flatten();
        if ids.any(|id| id.trim().is_empty() || id.len() > MAX_STRING_BYTES) {
            return invalid("A member id, instance id or rack id is empty or too long.");
        }
        if beat.epoch != 0 {
            let member = self.member(beat.member_id, beat.instance_id)?;
            return check_epoch(member, beat).map(|()| Some(member));
        }
        let by_instance = beat.instance_id.and_then(|instance| self.static_member(instance));
        match (by_instance, self.members.get(beat.member_id)) {
            (Some(one), Some(other)) if one.id != other.id => {
                invalid("The member id and the instance id belong to different members.")
            }
            (None, None) if self.members.len() >= self.max_size(cx) => {
                let (size, kind) = (self.members.len(), K::TYPE.name());
                let message =
                    format!("The group is full at {size} members: group.{kind}.max.size.");
                Err(Rejection::new(ResponseError::GroupMaxSizeReached, message))
            }
            (by_instance, by_id) => Ok(by_instance.or(by_id)),
        }
    }

    fn max_size(&self, cx: &Context<'_>) -> usize {
        let default = if K::TYPE == GroupType::Share { 200 } else { usize::MAX };
        let set = cx.cluster.setting(&self.id, &format!("{}.max.size", K::TYPE.name()));
        set.and_then(|size| size.try_into().ok()).unwrap_or(default)
    }

    fn check_size(
        &self,
        cx: &Context<'_>,
        known: Option<&Member<K>>,
        id: &str,
        profile: &Profile<K::Details>,
    ) -> Result<(), Rejection> {
        let before = known.map_or(0, |member| member.reservation.bytes());
        let after = Self::member_size(id, profile);
        if after <= MAX_MEMBER_BYTES && cx.memory.allows(before, after) {
            return Ok(());
        }
        cx.memory.warn_full(cx.now, &self.id, after);
        let message = "The member exceeds the broker's memory limit for group members.";
        Err(Rejection::new(ResponseError::GroupMaxSizeReached, message))
    }

    /// Hands a static member's assignment to its successor, without a rebalance.
    fn replace(
        &mut self,
        cx: &mut Context<'_>,
        old_id: &MemberId,
        id: &MemberId,
        profile: Profile<K::Details>,
    ) {
        let old = &self.members[old_id];
        let current = Current { epoch: 0, previous_epoch: 0, ..old.current.clone() };
        let target = old.target.clone();
        self.erase_member(cx, old_id);
        self.store_profile(cx, id, profile);
        self.store_target(cx, id, target);
        self.store_current(cx, id, current);
    }

    /// Handles a heartbeat with a negative epoch. A static member that will be back keeps its
    /// assignment until its session expires.
    pub(crate) fn leave(
        &mut self,
        cx: &mut Context<'_>,
        beat: &Heartbeat<'_, K::Unit>,
    ) -> Result<(), Rejection> {
        let member = self.member(beat.member_id, beat.instance_id)?;
        let id = Arc::clone(&member.id);
        if beat.epoch != STATIC_LEAVE_EPOCH {
            self.remove(cx, &id, "left");
            return Ok(());
        }
        // Kafka wants the instance id in the request, but franz-go leaves it out.
        if member.profile.instance_id.is_none() {
            return Err(Rejection::new(
                ResponseError::InvalidRequest,
                "Epoch -2 is for static members.",
            ));
        }
        let current = Current {
            epoch: STATIC_LEAVE_EPOCH,
            previous_epoch: member.current.previous_epoch,
            state: MemberState::Stable,
            assigned: member.current.assigned.keys().map(|unit| (unit.clone(), 0)).collect(),
            revoking: BTreeMap::new(),
        };
        self.store_current(cx, &id, current);
        self.member_or_new(&id).rebalance_deadline = None;
        Ok(())
    }

    /// Removes a member, which releases its units.
    pub(crate) fn remove(&mut self, cx: &mut Context<'_>, id: &MemberId, reason: &str) {
        self.erase_member(cx, id);
        self.rebalance_after(id, reason);
    }

    /// Removes each member for which there is a reason.
    pub(super) fn remove_where(
        &mut self,
        cx: &mut Context<'_>,
        reason: &dyn Fn(&Member<K>) -> Option<&'static str>,
    ) {
        let members = self.members.values();
        let found = members.filter_map(|it| reason(it).map(|why| (Arc::clone(&it.id), why)));
        for (id, reason) in found.collect::<Vec<_>>() {
            self.remove(cx, &id, reason);
        }
    }

    pub(crate) fn rebalance_after(&mut self, member: &str, what: &str) {
        tracing::debug!(group = %self.id, member, "member {what}");
        self.reasons.add(member, what);
        self.invalidate();
        self.request_rebalance();
    }

    pub(crate) fn restart_session(&mut self, cx: &mut Context<'_>, id: &str) {
        let Some(member) = self.members.get_mut(id) else { return };
        let own = K::classic_session_ms(&member.profile.details).map(millis);
        let timeout = own.unwrap_or(self.timing.session_ms);
        member.session_deadline = cx.now.monotonic_ms.saturating_add(timeout);
        cx.wake_at(member.session_deadline);
    }

    /// Starts the member's rebalance timeout, unless that is running.
    pub(crate) fn start_rebalance_timeout(&mut self, cx: &mut Context<'_>, id: &str) {
        let Some(member) = self.members.get_mut(id) else { return };
        let timeout = millis(member.profile.rebalance_timeout_ms);
        let deadline = cx.now.monotonic_ms.saturating_add(timeout);
        cx.wake_at(*member.rebalance_deadline.get_or_insert(deadline));
    }

    pub(crate) fn stop_rebalance_timeout(&mut self, id: &str) {
        if let Some(member) = self.members.get_mut(id) {
            member.rebalance_deadline = None;
        }
    }

    /// Starts the timeouts of members that were loaded or converted.
    pub(crate) fn start_timeouts(&mut self, cx: &mut Context<'_>) {
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.restart_session(cx, &id);
            if self.members[&id].current.state == MemberState::Unrevoked {
                self.start_rebalance_timeout(cx, &id);
            }
        }
    }

    /// Removes the members whose time is up. A group has one timer, for its earliest deadline, so
    /// that a heartbeat need only store a number.
    pub(super) fn expire_members(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.monotonic_ms;
        self.remove_where(cx, &|member| match member.rebalance_deadline {
            Some(deadline) if deadline <= now => Some("hit its rebalance timeout"),
            _ => (member.session_deadline <= now).then_some("hit its session timeout"),
        });
        if let Some(deadline) = self.earliest_deadline() {
            cx.wake_at(deadline);
        }
    }

    pub(super) fn earliest_deadline(&self) -> Option<u64> {
        let members = self.members.values();
        members.map(|it| it.session_deadline.min(it.rebalance_deadline.unwrap_or(u64::MAX))).min()
    }
}

/// The previous epoch is valid too if the member has merely missed a response.
fn check_epoch<K: Kind>(
    member: &Member<K>,
    beat: &Heartbeat<'_, K::Unit>,
) -> Result<(), Rejection> {
    let Current { epoch, previous_epoch, assigned, .. } = &member.current;
    let owns_only_assigned = || match &beat.owned {
        Some(owned) => owned.iter().all(|unit| assigned.contains_key(unit)),
        None => K::TYPE == GroupType::Share || member.receipts.epoch != *epoch,
    };
    let sent = beat.epoch;
    if sent == *epoch || sent < *epoch && sent == *previous_epoch && owns_only_assigned() {
        return Ok(());
    }
    let message = format!(
        "The member's epoch is {epoch}, not {sent}. It must drop its assignment and rejoin."
    );
    Err(Rejection::new(ResponseError::FencedMemberEpoch, message))
}

/// A static member must leave before it is replaced, except in the classic protocol, which has no
/// request for that.
fn check_released<K: Kind>(old: &Member<K>, new: &Profile<K::Details>) -> Result<(), Rejection> {
    if old.current.epoch < 0 || old.is_classic() || K::classic_session_ms(&new.details).is_some() {
        return Ok(());
    }
    let message = format!("Member {} still uses the instance id.", old.id);
    Err(Rejection::new(ResponseError::UnreleasedInstanceId, message))
}
