//! What the coordinator does with a group whose kind it need not know.

use std::any::Any;
use std::fmt::Debug;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::OffsetCommitRequest;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ottla_wire::base::TopicName;

use super::{Context, Group, Kind};
use crate::group::{EncodedRecord, EngineRun, GroupState, GroupType};

/// A [`Group`] of any kind.
pub(crate) trait AnyGroup: Any + Debug + Send {
    fn group_type(&self) -> GroupType;
    fn group_state(&self) -> GroupState;
    fn size(&self) -> usize;
    /// See [`Kind::state_bytes`].
    fn state_bytes(&self) -> usize;
    /// The subscribed topics that exist.
    fn topic_names(&self) -> Vec<TopicName>;
    fn is_subscribed_to(&self, topic: &str) -> bool;
    /// The wall-clock time at which the last member left; `None` if the group has members.
    fn emptied_at(&self) -> Option<i64>;
    fn check_commit(
        &self,
        request: &OffsetCommitRequest,
        version: i16,
        in_transaction: bool,
    ) -> Result<(), ResponseError>;
    fn check_fetch(&self, request: &OffsetFetchRequestGroup) -> Result<(), ResponseError>;
    fn check_delete(&self) -> Result<(), ResponseError>;
    fn tombstones(&self) -> Vec<EncodedRecord>;
    fn on_loaded(&mut self, cx: &mut Context<'_>);
    fn on_time(&mut self, cx: &mut Context<'_>);
    /// Starts the members' running timeouts afresh.
    fn restart_timeouts(&mut self, cx: &mut Context<'_>);
    /// Removes the dynamic members that earlier runs of an engine have left behind.
    fn remove_superseded(&mut self, cx: &mut Context<'_>, run: EngineRun);
    fn end_step(&mut self, cx: &mut Context<'_>);
    /// Asserts the invariants, given the deadline of the group's timer. Returns the number of
    /// entries visited.
    fn validate(&self, timer: Option<u64>) -> usize;
}

impl dyn AnyGroup {
    pub(super) fn of_kind<K: Kind>(&self) -> Option<&Group<K>> {
        (self as &dyn Any).downcast_ref()
    }

    pub(super) fn of_kind_mut<K: Kind>(&mut self) -> Option<&mut Group<K>> {
        (self as &mut dyn Any).downcast_mut()
    }
}

impl<K: Kind> AnyGroup for Group<K> {
    fn group_type(&self) -> GroupType {
        K::TYPE
    }

    fn group_state(&self) -> GroupState {
        self.state()
    }

    fn size(&self) -> usize {
        self.members.len()
    }

    fn state_bytes(&self) -> usize {
        self.kind.state_bytes()
    }

    fn topic_names(&self) -> Vec<TopicName> {
        self.topics.keys().cloned().collect()
    }

    fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.members.is_empty() && self.topics.contains_key(topic)
    }

    fn emptied_at(&self) -> Option<i64> {
        self.members.is_empty().then_some(self.target_timestamp)
    }

    fn check_commit(
        &self,
        request: &OffsetCommitRequest,
        version: i16,
        in_transaction: bool,
    ) -> Result<(), ResponseError> {
        self.check_committer(request, version, in_transaction)
    }

    fn check_fetch(&self, request: &OffsetFetchRequestGroup) -> Result<(), ResponseError> {
        self.check_fetcher(request)
    }

    fn check_delete(&self) -> Result<(), ResponseError> {
        match self.members.is_empty() {
            true => K::check_delete(self),
            false => Err(ResponseError::NonEmptyGroup),
        }
    }

    fn tombstones(&self) -> Vec<EncodedRecord> {
        self.all_keys().map(|key| EncodedRecord { key, value: None }).collect()
    }

    fn on_loaded(&mut self, cx: &mut Context<'_>) {
        // Only the member's own record reserves memory.
        self.remove_where(cx, &|it| (it.reservation.bytes() == 0).then_some("has no metadata"));
        self.refresh(cx);
        self.start_timeouts(cx);
        K::on_time(self, cx);
    }

    fn on_time(&mut self, cx: &mut Context<'_>) {
        self.expire_members(cx);
        K::on_time(self, cx);
    }

    fn restart_timeouts(&mut self, cx: &mut Context<'_>) {
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.restart_session(cx, &id);
            if self.member_or_new(&id).rebalance_deadline.take().is_some() {
                self.start_rebalance_timeout(cx, &id);
            }
        }
    }

    fn remove_superseded(&mut self, cx: &mut Context<'_>, run: EngineRun) {
        self.remove_where(cx, &|member| {
            let is_dead = member.profile.instance_id.is_none() && run.supersedes(&member.id);
            is_dead.then_some("ended with its engine")
        });
    }

    fn end_step(&mut self, cx: &mut Context<'_>) {
        self.update_epoch(cx);
    }

    fn validate(&self, timer: Option<u64>) -> usize {
        if let Some(deadline) = self.earliest_deadline() {
            assert!(timer.is_some_and(|at| at <= deadline), "{} would miss a deadline", self.id);
        }
        assert!(!self.needs_rebalance, "the epoch of {} was not raised", self.id);
        self.validate_indexes()
    }
}
