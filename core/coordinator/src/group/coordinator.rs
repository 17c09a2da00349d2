//! The group coordinator's state, and its inputs from the runtime.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_wire::base::{Tick, TimerId, TimerWheel};
pub(super) use ottla_wire::codec::text as wire_string;
use ottla_wire::record::Marker;

use super::cluster::EmptyCluster;
use super::consumer::Consumer;
use super::foreign::ForeignRecords;
use super::modern::Slot;
use super::offsets::Offsets;
use super::pending_members::PendingMembers;
use super::pending_offsets::PendingOffsets;
use super::share::Share;
use super::state::Group;
use super::streams::Streams;
use super::transactions::Guards;
use super::writes::Writes;
use super::{
    Assignor, Call, Cluster, CommittedOffset, Effect, Event, GroupId, GroupRecord, GroupType,
    MemberId, MemberMemory, OffsetKey, OffsetMemory, Outputs, PendingWrite, RecordError, Request,
    Response, TopicChange,
};
use crate::runtime::{Coordinator, EncodedRecord, Origin, PartialWrite, Sequence, Waiter};

/// How long no timer fires after a call was refused.
const PAUSE_MS: u64 = 500;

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
    /// Whether an offset outlasts that time while it lies within its log, as it does unless the
    /// time was set
    pub keeps_offsets_within_log: bool,
    /// `offsets.retention.check.interval.ms`
    pub retention_check_interval_ms: u64,
    /// `group.consumer.assignors`; the first is the default
    pub assignors: &'static [Assignor],
    /// Whether `group.consumer.migration.policy` lets a classic group with members be converted
    pub may_upgrade: bool,
    /// Whether that policy lets a consumer group with members be converted
    pub may_downgrade: bool,
}

impl Default for GroupSettings {
    /// The defaults.
    fn default() -> Self {
        Self {
            min_session_timeout_ms: 6_000,
            max_session_timeout_ms: 1_800_000,
            max_size: usize::MAX,
            initial_rebalance_delay_ms: 3_000,
            offset_metadata_max_bytes: 4_096,
            offsets_retention_ms: 10_080 * 60_000,
            keeps_offsets_within_log: true,
            retention_check_interval_ms: 600_000,
            assignors: &[Assignor::Uniform, Assignor::Range],
            may_upgrade: true,
            may_downgrade: true,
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
    /// A deadline of a consumer, share or streams group may have passed.
    Modern(GroupId),
    /// Look for expired offsets.
    Expiry,
}

/// The coordinator of the groups of one partition of `__consumer_offsets`.
#[derive(Debug)]
pub struct GroupCoordinator {
    pub(super) settings: GroupSettings,
    pub(super) cluster: Arc<dyn Cluster>,
    /// The classic groups.
    pub(super) groups: BTreeMap<GroupId, Group>,
    /// The groups of the other types. No id is in both maps.
    pub(super) modern: BTreeMap<GroupId, Slot>,
    /// The records that last removed one of those groups.
    pub(super) last_removal: Sequence,
    pub(super) offsets: Offsets,
    pub(super) timers: TimerWheel<Timer>,
    /// Set after a refusal: when the members' timeouts start afresh. No timer fires before then.
    paused_until: Option<u64>,
    pub(super) pending_offsets: PendingOffsets,
    pub(super) guards: Guards,
    pub(super) writes: Writes,
    pub(super) foreign: ForeignRecords,
    pub(super) pending_members: PendingMembers,
    /// The memory accounting for members, shared by all coordinators of the broker.
    pub(super) held: MemberMemory,
    pub(super) offset_memory: OffsetMemory,
    /// Committed offsets of deleted topics whose tombstones could not be written; retried at the
    /// next check for expired offsets.
    pub(super) purge_retries: Vec<(OffsetKey, CommittedOffset)>,
}

impl GroupCoordinator {
    /// A coordinator that has not loaded its log yet.
    #[must_use]
    pub fn new(settings: GroupSettings) -> Self {
        Self {
            settings,
            cluster: Arc::new(EmptyCluster),
            groups: BTreeMap::new(),
            modern: BTreeMap::new(),
            last_removal: Sequence::default(),
            offsets: Offsets::default(),
            timers: TimerWheel::new(),
            paused_until: None,
            pending_offsets: PendingOffsets::default(),
            guards: Guards::default(),
            writes: Writes::default(),
            foreign: ForeignRecords::default(),
            pending_members: PendingMembers::default(),
            held: MemberMemory::default(),
            offset_memory: OffsetMemory::default(),
            purge_retries: Vec::new(),
        }
    }

    /// Makes the coordinator account for its members' memory in the shared `held`.
    #[must_use]
    pub fn with_member_memory(mut self, held: MemberMemory) -> Self {
        self.held = held;
        self
    }

    /// Makes the coordinator count its groups and offsets against a shared budget.
    #[must_use]
    pub fn with_offset_memory(mut self, memory: OffsetMemory) -> Self {
        self.offset_memory = memory;
        self
    }

    /// Makes the coordinator read topics and group settings from `cluster`.
    #[must_use]
    pub fn with_cluster(mut self, cluster: Arc<dyn Cluster>) -> Self {
        self.cluster = cluster;
        self
    }

    pub(super) fn start_sessions(&mut self, now: Tick, id: &GroupId, out: &mut Outputs) {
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

    /// Gives every member its full time for the next heartbeat, and for its part of a rebalance.
    fn restart_timeouts(&mut self, now: Tick, out: &mut Outputs) {
        for id in self.groups.keys().cloned().collect::<Vec<_>>() {
            let group = &self.groups[&id];
            let armed = |timer: Option<TimerId>| self.timers.get(timer?);
            let is_joining = matches!(armed(group.join_timer), Some(Timer::Join(_)));
            let is_syncing = armed(group.sync_timer).is_some();
            // A new member sends no heartbeats until its JoinGroup is answered.
            let members = group.members.values().filter(|member| !member.is_new);
            for member in members.map(|it| Arc::clone(&it.id)).collect::<Vec<_>>() {
                self.restart_session(now, &id, &member);
            }
            if is_joining {
                self.wait_for_joins(now, &id);
            }
            if is_syncing {
                self.wait_for_syncs(now, &id);
            }
        }
        for id in self.modern.keys().cloned().collect::<Vec<_>>() {
            self.visit(now, &id, out, &|group, cx| group.restart_timeouts(cx));
        }
    }

    pub(super) fn run(&mut self, now: Tick, call: Call, waiter: Waiter, out: &mut Outputs) {
        if self.serve_classic_member(now, &call, waiter, out) {
            return;
        }
        let Call { caller, request } = call;
        match request {
            Request::Join(request) => self.join(now, &caller, request, waiter, out),
            Request::Sync(request) => self.sync(now, &caller, request, waiter, out),
            Request::Heartbeat(request) => self.heartbeat(now, &request, waiter, out),
            Request::Leave(request) => self.leave(now, &request, waiter, out),
            Request::ConsumerHeartbeat(request, filter) => {
                self.consumer_heartbeat(now, &caller, &request, filter.as_ref(), waiter, out);
            }
            Request::ConsumerDescribe(group) => self.describe_consumer(&group, waiter, out),
            Request::StreamsHeartbeat(request) => {
                self.streams_heartbeat(now, &caller, &request, waiter, out);
            }
            Request::StreamsDescribe(group) => self.describe_streams(&group, waiter, out),
            Request::Commit(request) => self.commit(now, &caller, &request, None, waiter, out),
            Request::TxnCommit { request, transaction, guard } => {
                match self.guards.admit(transaction, guard, caller.fresh_id) {
                    Ok(()) => self.commit(now, &caller, &request, Some(transaction), waiter, out),
                    Err(guard) => out.reply(waiter, Response::Unverified(guard)),
                }
            }
            Request::Marker { marker, bumps_epoch } => {
                self.guards.on_marker(&marker, bumps_epoch);
                out.write_marker(marker, bumps_epoch, PendingWrite::marker(waiter));
            }
            Request::Fetch { group, stable } => self.fetch(&group, stable, waiter, out),
            Request::Describe(group) => self.describe(&caller, &group, waiter, out),
            Request::List { states, types } => self.list(&states, &types, waiter, out),
            Request::Share(group, request) => {
                self.serve_share(now, &caller, &group, &request, waiter, out);
            }
            Request::Delete(group) if self.type_of(&group) == Some(GroupType::Share) => {
                self.delete_share(now, &group, waiter, out);
            }
            Request::Delete(group) => self.delete(&group, waiter, out),
            Request::DeleteOffsets(request) => self.delete_offsets(&request, waiter, out),
            Request::Recover(group, topic_id, position) => {
                self.recover(now, &group, topic_id, position, waiter, out);
            }
            Request::PurgeTopics(group, topics) => self.purge_topics(&group, &topics, out),
            Request::PurgeTopicIds(group, topic_ids) => {
                self.purge_topic_ids(&group, &topic_ids, out)
            }
        }
    }

    /// Loads a record that is neither an offset nor a classic group.
    fn replay_other(&mut self, record: EncodedRecord) {
        let is_loaded = self.replay_as::<Consumer>(&record)
            || self.replay_as::<Streams>(&record)
            || self.replay_as::<Share>(&record);
        if !is_loaded {
            self.foreign.put(record);
        }
    }

    /// Keeps an empty classic group for offsets that have no group, so that they expire.
    pub(super) fn keep_for_offsets(&mut self, id: &GroupId) {
        if self.type_of(id).is_none()
            && (self.offsets.of_group(id).is_some() || self.has_pending_offsets(id))
        {
            self.groups.insert(Arc::clone(id), Group::new(Arc::clone(id)));
        }
    }

    pub(super) fn cancel_timers(&mut self, group: &Group) {
        let members = group.members.values().filter_map(|member| member.timer);
        let pending = group.pending_join.values().flatten().copied();
        for timer in members.chain(pending).chain(group.join_timer).chain(group.sync_timer) {
            self.timers.cancel(timer);
        }
    }
}

impl Coordinator for GroupCoordinator {
    type Request = Call;
    type Response = Response;
    type Record = GroupRecord;
    type RecordError = RecordError;
    type Completion = PendingWrite;
    type Effect = Effect;
    type Event = Event;
    type Image = TopicChange;

    fn error_response(call: &Call, error: ResponseError) -> Response {
        call.request.error_response(error)
    }

    fn encode(record: &GroupRecord) -> Result<EncodedRecord, RecordError> {
        record.encode()
    }

    fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<GroupRecord, RecordError> {
        match GroupRecord::decode(key, value) {
            // The record was written by a newer Kafka version.
            Err(RecordError::UnknownVersion(_)) => Ok(GroupRecord::unknown(key, value)),
            other => other,
        }
    }

    fn replay(&mut self, origin: Origin, record: GroupRecord) {
        self.foreign.replaced_by(&record);
        match record {
            GroupRecord::Offset(key, Some(offset)) => {
                let group = &key.group;
                // Offsets without a group belong to a simple consumer, modelled as an empty group.
                if self.type_of(group).is_none() {
                    self.groups.insert(Arc::clone(group), Group::new(Arc::clone(group)));
                }
                match origin.transaction {
                    Some(producer) => {
                        self.pending_offsets.put(producer, origin.offset, key, offset)
                    }
                    None => {
                        self.pending_offsets.supersede(&key, origin.offset);
                        self.offsets.put(key, offset);
                    }
                }
            }
            GroupRecord::Offset(key, None) => {
                self.pending_offsets.remove(&key);
                self.offsets.remove(&key);
            }
            GroupRecord::Group(id, Some(metadata)) => match self.groups.get_mut(&id) {
                Some(group) => group.store(metadata),
                None => {
                    self.modern.remove(&id);
                    let group = Group::load(Arc::clone(&id), Some(metadata));
                    self.groups.insert(id, group);
                }
            },
            GroupRecord::Group(id, None) => {
                if let Some(group) = self.groups.remove(&id) {
                    self.cancel_timers(&group);
                }
                // Compaction during a load can remove the tombstone of an offset that was already
                // read (KAFKA-19862).
                self.keep_for_offsets(&id);
            }
            GroupRecord::Unknown(record) => self.replay_other(record),
        }
        self.count_memory();
    }

    fn replay_marker(&mut self, marker: &Marker) {
        for (key, offset) in self.pending_offsets.end(marker.producer_id, marker.commit) {
            self.offsets.put(key, offset);
        }
        self.count_memory();
    }

    /// Restores each group from its stored generation. Member sessions start now.
    fn on_loaded(&mut self, now: Tick, out: &mut Outputs) {
        self.offset_memory.warn_if_short(now);
        let ids: Vec<GroupId> = self.groups.keys().cloned().collect();
        for id in &ids {
            if let Some(group) = self.groups.get_mut(id) {
                *group = Group::load(Arc::clone(id), group.stored().cloned());
            }
            self.start_sessions(now, id, out);
        }
        for id in self.modern.keys().cloned().collect::<Vec<_>>() {
            self.visit(now, &id, out, &|group, cx| group.on_loaded(cx));
        }
        let next = now.monotonic_ms.saturating_add(self.settings.retention_check_interval_ms);
        self.timers.insert(next, Timer::Expiry);
    }

    fn on_request(&mut self, now: Tick, call: Call, waiter: Waiter, out: &mut Outputs) {
        self.remove_superseded(now, &call, out);
        self.admit(now, call, waiter, out);
    }

    fn on_event(&mut self, now: Tick, event: Event, out: &mut Outputs) {
        match event {
            Event::ShareStateChanged(group, result) => {
                self.on_share_state_changed(now, &group, result, out);
            }
        }
    }

    fn on_image(&mut self, now: Tick, change: TopicChange, out: &mut Outputs) {
        match change {
            TopicChange::Deleted(topics) => self.purge_in_all_groups(now, &topics, out),
            TopicChange::PartitionsAdded => self.track_added_partitions(now, out),
            TopicChange::Unknown(exists) => self.reconcile_topics(now, &*exists, out),
        }
    }

    fn on_written(
        &mut self,
        now: Tick,
        write: PendingWrite,
        outcome: Result<(), PartialWrite>,
        out: &mut Outputs,
    ) {
        self.finish_write(now, write, outcome, out);
    }

    fn on_timed_out(
        &mut self,
        now: Tick,
        write: &mut PendingWrite,
        partial: PartialWrite,
        out: &mut Outputs,
    ) {
        self.time_out_write(now, write, partial, out);
    }

    fn on_refusal(&mut self, now: Tick) {
        self.paused_until = Some(now.monotonic_ms.saturating_add(PAUSE_MS));
    }

    /// Fires every due timer, except those that the handler of an earlier timer cancels.
    fn on_time(&mut self, now: Tick, out: &mut Outputs) {
        if self.paused_until.is_some_and(|until| now.monotonic_ms < until) {
            return;
        }
        if self.paused_until.take().is_some() {
            self.restart_timeouts(now, out);
        }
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
                Timer::Modern(id) => {
                    if let Some(slot) = self.modern.get_mut(&id) {
                        slot.timer = None;
                    }
                    self.visit(now, &id, out, &|group, cx| group.on_time(cx));
                }
                Timer::Expiry => self.expire_offsets(now, out),
            }
        }
    }

    fn next_deadline(&self) -> Option<u64> {
        self.paused_until.or_else(|| self.timers.next_deadline())
    }

    fn validate(&self) -> usize {
        self.validate_state()
    }
}
