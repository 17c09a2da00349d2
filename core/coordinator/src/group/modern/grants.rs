//! Tells a revocation from a grant that the member is still applying.
//!
//! Java and librdkafka report the last assignment that they have finished applying. So a unit that
//! a report lacks may be one that the member is about to take, and a report releases nothing until
//! it shows the latest grant. Kafka has no such rule; its longer interval makes the race rare.
//!
//! A consumer of several topics may leave one out for good, as with librdkafka's `topic.blacklist`.
//! So the wait for its confirmation is bounded, after which its reports count as they do in Kafka.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;

use super::{Context, Current, Group, Heartbeat, Kind, Member, Rejection};
use crate::group::GroupType;

/// How long a consumer of several topics may take to confirm a grant.
const CONFIRMATION_TIMEOUT_MS: u64 = 10_000;

/// The bounded wait for the confirmation of a member's latest grant.
#[derive(Debug)]
pub(super) struct ConfirmationWait<U> {
    deadline_ms: u64,
    /// The last report that answered the grant or a revocation. Clients do not repeat it.
    report: Option<BTreeSet<U>>,
}

impl<K: Kind> Member<K> {
    /// What the member owns, if it has left out units of its grant beyond the timeout.
    pub(super) fn standing_report(&self, now_ms: u64) -> Option<&BTreeSet<K::Unit>> {
        self.confirmation_wait.as_ref().filter(|wait| wait.deadline_ms <= now_ms)?.report.as_ref()
    }

    /// Remembers the units that `next` adds, if any.
    pub(super) fn note_grant(&mut self, next: &Current<K::Unit>) {
        let added = next.assigned.keys().filter(|it| !self.current.assigned.contains_key(it));
        let added: BTreeSet<_> = added.cloned().collect();
        if K::TYPE != GroupType::Share && !added.is_empty() {
            self.unconfirmed = Some(added);
            self.confirmation_wait = None;
        }
    }
}

impl<K: Kind> Group<K> {
    /// Confirmations are not stored, so after a load a member must report before it loses a unit.
    /// A coordinator error is the only way to make a client send all fields.
    pub(crate) fn require_report(
        &mut self,
        cx: &mut Context<'_>,
        beat: &Heartbeat<'_, K::Unit>,
    ) -> Result<(), Rejection> {
        if beat.owned.is_some() || self.members[beat.member_id].unconfirmed.is_some() {
            return Ok(());
        }
        self.update_target(cx);
        let member = &self.members[beat.member_id];
        let moves = |unit: &K::Unit| !member.target.contains(unit) && K::wants(self, member, unit);
        if member.is_reconciled_to(self.target_epoch) || !member.current.assigned.keys().any(moves)
        {
            return Ok(());
        }
        let message = "The coordinator has changed, and needs a heartbeat with all fields.";
        Err(Rejection::new(ResponseError::NotCoordinator, message))
    }

    /// Takes the reported units as confirmed, and gives up on those that are overdue.
    pub(super) fn confirm_grant(&mut self, now_ms: u64, beat: &Heartbeat<'_, K::Unit>) {
        let shows_grant = self.confirm_reported(beat);
        let may_ignore_a_topic = K::TYPE == GroupType::Consumer && self.topics.len() > 1;
        let Some(member) = self.members.get_mut(beat.member_id) else { return };
        let Some(unconfirmed) = &mut member.unconfirmed else { return };
        if may_ignore_a_topic && !unconfirmed.is_empty() {
            let deadline_ms = now_ms.saturating_add(CONFIRMATION_TIMEOUT_MS);
            member.confirmation_wait.get_or_insert(ConfirmationWait { deadline_ms, report: None });
        }
        let Some(wait) = &mut member.confirmation_wait else { return };
        if let Some(owned) = &beat.owned
            && (shows_grant || wait.report.is_some() || !member.current.revoking.is_empty())
        {
            let held = member.current.held().filter(|unit| owned.contains(*unit));
            wait.report = Some(held.cloned().collect());
        }
        if wait.deadline_ms <= now_ms {
            unconfirmed.clear();
        } else if unconfirmed.is_empty() {
            member.confirmation_wait = None;
        }
    }

    /// Returns whether the heartbeat confirms any unit. A member that joins is applying nothing.
    fn confirm_reported(&mut self, beat: &Heartbeat<'_, K::Unit>) -> bool {
        let (Some(member), Some(owned)) = (self.members.get_mut(beat.member_id), &beat.owned)
        else {
            return false;
        };
        let all = || member.current.assigned.keys().cloned().collect();
        let unconfirmed = member.unconfirmed.get_or_insert_with(all);
        let before = unconfirmed.len();
        unconfirmed.retain(|unit| beat.epoch != 0 && !owned.contains(unit));
        unconfirmed.len() < before
    }

    /// To a member that joins, its whole assignment is a grant.
    pub(super) fn note_rejoin(&mut self, beat: &Heartbeat<'_, K::Unit>) {
        if beat.epoch == 0
            && K::TYPE != GroupType::Share
            && let Some(member) = self.members.get_mut(beat.member_id)
        {
            member.unconfirmed = Some(member.current.assigned.keys().cloned().collect());
            member.confirmation_wait = None;
        }
    }

    /// The unconfirmed units, but for those of deleted or unsubscribed topics, which the member may
    /// never report.
    pub(super) fn being_taken<'a>(
        &'a self,
        member: &'a Member<K>,
    ) -> impl Iterator<Item = &'a K::Unit> {
        let units = member.unconfirmed.iter().flatten();
        units.filter(move |it| {
            member.current.assigned.contains_key(it) && K::wants(self, member, it)
        })
    }

    /// Whether the target takes back all that the member is taking. That must wait for the
    /// confirmation, or the reports from before the grant and after the revocation would be equal.
    pub(super) fn would_undo_grant(&self, member: &Member<K>) -> bool {
        let mut units = self.being_taken(member).peekable();
        units.peek().is_some() && units.all(|unit| !member.target.contains(unit))
    }
}
