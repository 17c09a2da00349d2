//! Tells a revocation from a grant that the member is still applying.
//!
//! Java and librdkafka report the last assignment that they have finished applying. So a unit that
//! a report lacks may be one that the member is about to take, and a report releases nothing until
//! it shows the latest grant. Kafka has no such rule; its longer interval makes the race rare.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;

use super::{Context, Current, Group, Heartbeat, Kind, Member, Rejection};
use crate::group::GroupType;

impl<K: Kind> Member<K> {
    /// Remembers the units that `next` adds, if any.
    pub(super) fn note_grant(&mut self, next: &Current<K::Unit>) {
        let added = next.assigned.keys().filter(|it| !self.current.assigned.contains_key(it));
        let added: BTreeSet<_> = added.cloned().collect();
        if K::TYPE != GroupType::Share && !added.is_empty() {
            self.unconfirmed = Some(added);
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

    /// Takes the reported units as confirmed. A member that joins is applying nothing.
    pub(super) fn confirm_grant(&mut self, beat: &Heartbeat<'_, K::Unit>) {
        let (Some(member), Some(owned)) = (self.members.get_mut(beat.member_id), &beat.owned)
        else {
            return;
        };
        let all = || member.current.assigned.keys().cloned().collect();
        let unconfirmed = member.unconfirmed.get_or_insert_with(all);
        unconfirmed.retain(|unit| beat.epoch != 0 && !owned.contains(unit));
    }

    /// To a member that joins, its whole assignment is a grant.
    pub(super) fn note_rejoin(&mut self, beat: &Heartbeat<'_, K::Unit>) {
        if beat.epoch == 0
            && K::TYPE != GroupType::Share
            && let Some(member) = self.members.get_mut(beat.member_id)
        {
            member.unconfirmed = Some(member.current.assigned.keys().cloned().collect());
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
