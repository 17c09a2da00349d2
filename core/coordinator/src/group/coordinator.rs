//! The coordinator's state machine: calls, append results and time in, [`super::Output`]s out.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use ottla_wire::base::{Tick, TimerWheel, TopicName};

use super::append::Appends;
use super::calls::reply;
use super::deferred::Deferred;
use super::foreign::ForeignRecords;
use super::offsets::Offsets;
use super::pending_members::PendingMembers;
use super::rewrite::Rewrite;
use super::state::Group;
use super::{
    Call, CommittedOffset, GroupId, GroupRecord, MemberId, MemberMemory, OffsetKey, Outputs,
    Request,
};

/// The coordinator's settings, named after Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupSettings {
    /// `group.min.session.timeout.ms`
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`
    pub max_session_timeout_ms: i32,
    /// `group.max.size`
    pub max_size: usize,
    /// `group.initial.rebalance.delay.ms`
    pub initial_rebalance_delay_ms: i32,
    /// `offset.metadata.max.bytes`
    pub offset_metadata_max_bytes: usize,
    /// `offsets.retention.minutes`, in milliseconds
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`
    pub retention_check_interval_ms: u64,
    /// The maximum bytes of records that requests contribute to one append to the offsets log. An
    /// append can still be larger, if a single record is, or if it also carries records copied by a
    /// log rewrite (the coordinator's compaction): client size limits do not apply to the broker's
    /// own writes.
    pub append_max_bytes: usize,
    /// The offsets log is only compacted, by appending its live records again, once it holds more
    /// than this many records.
    pub rewrite_min_records: i64,
    /// The offsets log is only compacted once it holds more than this many records per live record
    /// (the latest record for a key).
    pub rewrite_ratio: i64,
}

impl Default for GroupSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            min_session_timeout_ms: 6_000,
            max_session_timeout_ms: 1_800_000,
            max_size: usize::MAX,
            initial_rebalance_delay_ms: 3_000,
            offset_metadata_max_bytes: 4_096,
            offsets_retention_ms: 10_080 * 60_000,
            retention_check_interval_ms: 600_000,
            append_max_bytes: 900_000,
            rewrite_min_records: 10_000,
            rewrite_ratio: 4,
        }
    }
}

/// The purpose of a timer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Timer {
    /// A member's session timeout expired.
    Session(GroupId, MemberId),
    /// The rebalance timeout expired before all members joined.
    Join(GroupId),
    /// The first rebalance of an empty group has waited `delay_ms` for more members to join, and
    /// may wait at most `remaining_ms` longer.
    InitialJoin { group: GroupId, delay_ms: u64, remaining_ms: u64 },
    /// The time for the members of a generation to send SyncGroup expired.
    Sync(GroupId, i32),
    /// Look for expired offsets.
    Expiry,
    /// The time that calls may wait for the log to load expired.
    Loading,
}

/// The coordinator of the groups of one partition of `__consumer_offsets`.
#[derive(Debug)]
pub struct GroupCoordinator {
    pub(super) settings: GroupSettings,
    pub(super) groups: BTreeMap<GroupId, Group>,
    pub(super) offsets: Offsets,
    pub(super) timers: TimerWheel<Timer>,
    pub(super) appends: Appends,
    pub(super) rewrite: Rewrite,
    pub(super) deferred: Deferred,
    pub(super) foreign: ForeignRecords,
    pub(super) pending_members: PendingMembers,
    /// The memory accounting for members, shared by all coordinators of the broker.
    pub(super) held: MemberMemory,
    /// Committed offsets of deleted topics whose tombstones could not be written; retried at the
    /// next check for expired offsets.
    pub(super) purge_retries: Vec<(OffsetKey, CommittedOffset)>,
    loaded: bool,
}

impl GroupCoordinator {
    /// A coordinator that has not loaded its log yet.
    #[must_use]
    pub fn new(settings: GroupSettings) -> Self {
        Self {
            settings,
            groups: BTreeMap::new(),
            offsets: Offsets::default(),
            timers: TimerWheel::new(),
            appends: Appends::default(),
            rewrite: Rewrite::default(),
            deferred: Deferred::default(),
            foreign: ForeignRecords::default(),
            pending_members: PendingMembers::default(),
            held: MemberMemory::default(),
            purge_retries: Vec::new(),
            loaded: false,
        }
    }

    /// Makes the coordinator account for its members' memory in the shared `held`.
    #[must_use]
    pub fn with_member_memory(mut self, held: MemberMemory) -> Self {
        self.held = held;
        self
    }

    /// Applies a log record. This is the only place where persistent state changes.
    pub(crate) fn apply(&mut self, record: GroupRecord) {
        self.foreign.replaced_by(&record);
        match record {
            GroupRecord::Offset(key, Some(offset)) => {
                let group = &key.group;
                // Offsets without a group belong to a simple consumer, modelled as an empty group.
                if !self.groups.contains_key(group) {
                    self.groups.insert(Arc::clone(group), Group::new(Arc::clone(group)));
                }
                self.offsets.put(key, offset);
            }
            GroupRecord::Offset(key, None) => self.offsets.remove(&key),
            GroupRecord::Group(id, Some(metadata)) => match self.groups.get_mut(&id) {
                Some(group) => group.store(metadata),
                None => {
                    let group = Group::load(Arc::clone(&id), Some(metadata));
                    self.groups.insert(id, group);
                }
            },
            GroupRecord::Group(id, None) => {
                if let Some(group) = self.groups.remove(&id) {
                    self.cancel_timers(&group);
                }
                // A log rewrite (compaction by appending the live records again) may put the
                // group's offsets and its tombstone out of order. If offsets remain, keep an empty
                // group for them.
                if self.offsets.of_group(&id).is_some() {
                    self.groups.insert(Arc::clone(&id), Group::new(id));
                }
            }
            GroupRecord::Unknown(record) => self.foreign.put(record),
        }
    }

    /// Finishes loading; `log` is the offset range of the log. Member sessions start now.
    pub fn on_loaded(&mut self, now: Tick, log: std::ops::Range<i64>, out: &mut Outputs) {
        let ids: Vec<GroupId> = self.groups.keys().cloned().collect();
        for id in &ids {
            if let Some(group) = self.groups.get_mut(id) {
                *group = Group::load(Arc::clone(id), group.stored().cloned());
            }
            self.start_sessions(now, id, out);
        }
        self.loaded = true;
        let next = now.monotonic_ms.saturating_add(self.settings.retention_check_interval_ms);
        self.timers.insert(next, Timer::Expiry);
        self.rewrite.set_log(log);
        self.run_deferred(now, out);
        self.maybe_append(now, out);
    }

    fn start_sessions(&mut self, now: Tick, id: &GroupId, out: &mut Outputs) {
        let Some(group) = self.groups.get(id) else { return };
        let members: Vec<MemberId> = group.members.keys().cloned().collect();
        for member in &members {
            self.account_member_memory(id, member);
            self.restart_session(now, id, member);
        }
        if members.len() > self.settings.max_size {
            tracing::info!(group = %id, size = members.len(), "group exceeds its maximum size");
            self.prepare_rebalance(now, id, out);
        }
    }

    /// Whether the log has been loaded.
    #[must_use]
    pub(crate) fn is_loaded(&self) -> bool {
        self.loaded
    }

    /// Handles a call.
    pub fn on_call(&mut self, now: Tick, call: Call, out: &mut Outputs) {
        self.admit(now, call, out);
        self.maybe_append(now, out);
    }

    /// Runs a call, or parks it until its group's pending records are written.
    pub(super) fn admit(&mut self, now: Tick, call: Call, out: &mut Outputs) {
        if !self.loaded {
            return self.defer_call(now, call, out);
        }
        match self.appends.gate(call) {
            Ok(call) => self.run(now, call, out),
            Err(None) => {}
            Err(Some(call)) => reject(out, &call, ResponseError::CoordinatorNotAvailable),
        }
    }

    fn run(&mut self, now: Tick, call: Call, out: &mut Outputs) {
        let Call { caller, request, waiter } = call;
        match request {
            Request::Join(request) => self.join(now, &caller, request, waiter, out),
            Request::Sync(request) => self.sync(now, &caller, request, waiter, out),
            Request::Heartbeat(request) => self.heartbeat(now, &request, waiter, out),
            Request::Leave(request) => self.leave(now, &request, waiter, out),
            Request::Commit(request) => self.commit(now, &caller, &request, waiter, out),
            Request::Fetch { group, .. } => self.fetch(&group, waiter, out),
            Request::Describe(group) => self.describe(&caller, &group, waiter, out),
            Request::List { states, types } => self.list(&states, &types, waiter, out),
            Request::Delete(group) => self.delete(&group, waiter, out),
            Request::DeleteOffsets(request) => self.delete_offsets(&request, waiter, out),
            Request::PurgeTopics(group, topics) => self.purge_topics(&group, &topics),
            Request::PurgeTopicIds(group, topic_ids) => self.purge_topic_ids(&group, &topic_ids),
        }
    }

    /// Fires every due timer, except those that the handler of an earlier timer cancels.
    pub fn on_time(&mut self, now: Tick, out: &mut Outputs) {
        // Bound the loop: timers armed by these handlers fire on the next call.
        for _ in 0..self.timers.len() {
            let Some(timer) = self.timers.next_due(now.monotonic_ms) else { break };
            match timer {
                Timer::Session(group, member) => self.session_expired(now, &group, &member, out),
                Timer::Join(group) => {
                    self.set_join_timer(&group, None);
                    self.complete_join(now, &group, out);
                }
                Timer::InitialJoin { group, delay_ms, remaining_ms } => {
                    self.set_join_timer(&group, None);
                    self.initial_delay_expired(now, &group, delay_ms, remaining_ms, out);
                }
                Timer::Sync(group, generation) => self.sync_expired(now, &group, generation, out),
                Timer::Expiry => self.expire_offsets(now),
                Timer::Loading => self.load_wait_expired(out),
            }
        }
        self.maybe_append(now, out);
    }

    /// When [`Self::on_time`] is due next.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        self.timers.next_deadline()
    }

    /// Removes the offsets committed for deleted topics.
    pub fn on_topics_deleted(&mut self, now: Tick, topics: &Arc<[TopicName]>, out: &mut Outputs) {
        if self.loaded {
            self.purge_in_all_groups(now, topics, out);
        } else {
            self.defer_purge(topics);
        }
        self.maybe_append(now, out);
    }

    pub(super) fn purge_in_all_groups(
        &mut self,
        now: Tick,
        topics: &Arc<[TopicName]>,
        out: &mut Outputs,
    ) {
        for group in self.offsets.groups_with(topics) {
            let request = Request::PurgeTopics(group, Arc::clone(topics));
            self.admit(now, Call::internal(request), out);
        }
    }

    fn cancel_timers(&mut self, group: &Group) {
        let members = group.members.values().filter_map(|member| member.timer);
        let pending = group.pending_join.values().flatten().copied();
        for timer in members.chain(pending).chain(group.join_timer).chain(group.sync_timer) {
            self.timers.cancel(timer);
        }
    }
}

pub(super) fn reject(out: &mut Outputs, call: &Call, error: ResponseError) {
    reply(out, call.waiter, call.request.error_response(error));
}

/// Copies a string for use in a response.
pub(super) fn wire_string(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
