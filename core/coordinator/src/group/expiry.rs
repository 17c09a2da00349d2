//! Removes offsets that have expired (KIP-211) or belong to deleted topics.
//!
//! A group that loses its offset skips the records behind it. So unless the retention was set, an
//! offset outlasts it while it lies within its log, and while the broker has the memory for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_wire::base::{Bug, COPIED_OFFSET_EPOCH, Tick, TopicId, TopicName};

use super::coordinator::Timer;
use super::offset_memory::GROUP_BYTES;
use super::offsets::{OFFSET_BYTES, tombstone};
use super::state::Group;
use super::writes::Completion;
use super::{
    Call, CommittedOffset, DeletedTopic, GroupCoordinator, GroupId, GroupRecord, GroupState,
    GroupType, OffsetKey, Outputs, Request, Waiter,
};

/// How often a mirror commits an unchanged offset again. Its group may have members in the source,
/// where the offset does not age.
pub const COPY_RENEWAL_MS: i64 = 10 * 60_000;

impl GroupCoordinator {
    /// Removes expired offsets, and groups that are empty and have none left.
    pub(super) fn expire_offsets(&mut self, now: Tick, out: &mut Outputs) {
        let next = now.monotonic_ms.saturating_add(self.settings.retention_check_interval_ms);
        self.timers.insert(next, Timer::Expiry);
        self.retry_purges(out);
        let evicted = self.groups_beyond_budget(now);
        let ids: Vec<GroupId> = self.groups.keys().cloned().collect();
        for id in ids {
            // Skip a group with pending writes, since its offsets may be about to change; the next
            // expiry check covers it.
            if !self.writes.is_busy(&id) {
                self.expire_classic(now, &id, evicted.contains(&id), out);
            }
        }
        // A share group's progress is not in offsets, and does not expire.
        for id in [GroupType::Consumer, GroupType::Streams].map(|it| self.ids_of(it)).concat() {
            if !self.writes.is_busy(&id) {
                self.expire_modern(now, &id, evicted.contains(&id), out);
            }
        }
    }

    /// The groups whose offsets no longer outlast the retention, because the broker has too many.
    /// Those that have committed nothing for the longest time come first.
    fn groups_beyond_budget(&mut self, now: Tick) -> BTreeSet<GroupId> {
        self.count_memory();
        let mut excess = self.offset_memory.excess();
        let mut evicted = BTreeSet::new();
        if excess == 0 {
            return evicted;
        }
        let mut groups = Vec::from_iter(&self.offsets.by_group);
        groups.sort_by_cached_key(|(_, topics)| {
            topics.values().flat_map(BTreeMap::values).map(|it| it.commit_timestamp).max()
        });
        for (id, _) in groups {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(match self.expired(now, id, true) {
                (_, true) => GROUP_BYTES + self.offsets.bytes_of(id),
                (expired, false) => expired.len() * OFFSET_BYTES,
            });
            evicted.insert(Arc::clone(id));
        }
        evicted
    }

    fn expire_modern(&mut self, now: Tick, id: &GroupId, is_evicted: bool, out: &mut Outputs) {
        let Some(slot) = self.modern.get(id) else { return };
        let (records, all) = self.expired(now, id, is_evicted);
        let delete = all && slot.group.check_delete().is_ok() && !self.has_pending_offsets(id);
        if !delete && records.is_empty() {
            return;
        }
        tracing::info!(group = %id, offsets = records.len(), delete, "removing expired offsets");
        match delete {
            true => self.delete_modern(id, out),
            false => self.append(id, records, Completion::Nothing, out),
        }
    }

    pub(super) fn expire_group(&mut self, now: Tick, id: &GroupId, out: &mut Outputs) {
        self.expire_classic(now, id, false, out);
    }

    fn expire_classic(&mut self, now: Tick, id: &GroupId, is_evicted: bool, out: &mut Outputs) {
        let Some(group) = self.groups.get(id) else { return };
        let (mut records, all) = self.expired(now, id, is_evicted);
        let unused = group.is(GroupState::Empty) && group.pending_join.is_empty();
        // A group of an unsupported type may have members that are unknown here.
        let delete = all && unused && !self.foreign.has(id) && !self.has_pending_offsets(id);
        if delete {
            records.push(GroupRecord::Group(Arc::clone(id), None));
        }
        if records.is_empty() {
            return;
        }
        tracing::info!(group = %id, offsets = records.len() - usize::from(delete), delete,
            "removing expired offsets");
        self.append(id, records, Completion::Nothing, out);
        if delete {
            self.writes.seal(id);
        }
    }

    /// Returns tombstones for the expired offsets, and whether all offsets expired.
    fn expired(&self, now: Tick, id: &GroupId, is_evicted: bool) -> (Vec<GroupRecord>, bool) {
        let Some(topics) = self.offsets.of_group(id) else { return (Vec::new(), true) };
        let Some(rule) = self.expiry_rule(id) else { return (Vec::new(), false) };
        let retention = self.settings.offsets_retention_ms;
        let keeps_within_log = self.settings.keeps_offsets_within_log
            && !is_evicted
            && !Bug::OffsetExpiresWithinLog.is_planted();
        let mut records = Vec::new();
        let mut all = true;
        for (topic, partitions) in topics {
            let subscribed = self.is_subscribed(id, topic);
            for (partition, offset) in partitions {
                let is_needed = || {
                    keeps_within_log
                        && offset.expire_timestamp.is_none()
                        && self.cluster.is_within_log(topic, *partition, offset.offset)
                };
                // A tombstone would also remove the offset of an open transaction.
                if !subscribed
                    && rule.is_expired(offset, now.wall_ms, retention)
                    && !is_needed()
                    && !self.pending_offsets.contains(id, topic, *partition)
                {
                    records.push(tombstone(id, topic, *partition));
                } else {
                    all = false;
                }
            }
        }
        (records, all)
    }

    /// `None` if the group's offsets do not age in its present state.
    fn expiry_rule(&self, id: &GroupId) -> Option<ExpiryRule> {
        match self.modern.get(id) {
            Some(slot) => {
                Some(slot.group.emptied_at().map_or(ExpiryRule::Committed, ExpiryRule::Unused))
            }
            None => ExpiryRule::of(self.groups.get(id)?),
        }
    }

    /// Removes the offsets of deleted topics, in each group after its pending writes.
    pub(super) fn purge_in_all_groups(
        &mut self,
        now: Tick,
        topics: &Arc<[DeletedTopic]>,
        out: &mut Outputs,
    ) {
        let names: Vec<TopicName> = topics.iter().map(|topic| Arc::clone(&topic.name)).collect();
        let mut groups = self.offsets.groups_with(&names);
        let pending = self.pending_offsets.keys().filter(|key| names.contains(&key.topic));
        groups.extend(pending.map(|key| Arc::clone(&key.group)));
        for group in groups {
            let request = Request::PurgeTopics(group, Arc::clone(topics));
            self.admit(now, Call::internal(request), Waiter::NONE, out);
        }
    }

    /// Removes the group's offsets for deleted topics, regardless of the group state. Those that
    /// it has committed, or is committing, for new topics of the same names stay.
    pub(super) fn purge_topics(
        &mut self,
        id: &GroupId,
        topics: &[DeletedTopic],
        out: &mut Outputs,
    ) {
        let names: BTreeSet<&TopicName> = topics.iter().map(|topic| &topic.name).collect();
        let ids: BTreeSet<TopicId> = topics.iter().map(|topic| topic.id).collect();
        let is_stale =
            |offset: &CommittedOffset| offset.topic_id.is_nil() || ids.contains(&offset.topic_id);
        let keys = self
            .offset_keys(id)
            .into_iter()
            .filter(|key| names.contains(&key.topic) && self.candidates(key).all(is_stale));
        self.purge_offsets(id, keys.collect(), out);
    }

    /// Removes the offsets of topics that were deleted without this coordinator being told: while
    /// another broker was the coordinator, or within a metadata snapshot. Offsets without a topic
    /// id stay.
    pub(super) fn reconcile_topics(
        &mut self,
        now: Tick,
        exists: &dyn Fn(TopicId) -> bool,
        out: &mut Outputs,
    ) {
        let pending = self
            .pending_offsets
            .keys()
            .flat_map(|key| self.pending_offsets.values(key).map(|offset| (key.clone(), offset)));
        let mut stale: BTreeMap<GroupId, BTreeSet<TopicId>> = BTreeMap::new();
        for (key, offset) in self.offsets.iter().chain(pending) {
            if !offset.topic_id.is_nil() && !exists(offset.topic_id) {
                stale.entry(key.group).or_default().insert(offset.topic_id);
            }
        }
        for (group, topic_ids) in stale {
            let request = Request::PurgeTopicIds(group, topic_ids.into_iter().collect());
            self.admit(now, Call::internal(request), Waiter::NONE, out);
        }
    }

    /// Removes the group's offsets for these topic ids, but not those that it has committed since,
    /// or is committing in a transaction, for new topics of the same names.
    pub(super) fn purge_topic_ids(&mut self, id: &GroupId, stale: &[TopicId], out: &mut Outputs) {
        let keys = self
            .offset_keys(id)
            .into_iter()
            .filter(|key| self.candidates(key).all(|offset| stale.contains(&offset.topic_id)));
        self.purge_offsets(id, keys.collect(), out);
    }

    /// The key's committed offset and the pending ones that may replace it, in log order.
    fn candidates(&self, key: &OffsetKey) -> impl Iterator<Item = &CommittedOffset> {
        self.offsets.get(key).into_iter().chain(self.pending_offsets.values(key))
    }

    fn purge_offsets(&mut self, id: &GroupId, keys: Vec<OffsetKey>, out: &mut Outputs) {
        let records: Vec<_> = keys.iter().map(|k| GroupRecord::Offset(k.clone(), None)).collect();
        if !records.is_empty() {
            self.append(id, records, Completion::OffsetsPurged(keys), out);
        }
    }

    /// Schedules a retry for offsets of deleted topics whose removal failed.
    pub(super) fn schedule_purge_retry(&mut self, keys: Vec<OffsetKey>) {
        for key in keys {
            if let Some(offset) = self.candidates(&key).last().cloned() {
                self.purge_retries.push((key, offset));
            }
        }
    }

    /// Retries the failed removals of deleted topics' offsets, except for offsets committed again
    /// since: the topic may have been recreated under the same name.
    fn retry_purges(&mut self, out: &mut Outputs) {
        let mut groups: BTreeMap<GroupId, Vec<OffsetKey>> = BTreeMap::new();
        for (key, offset) in std::mem::take(&mut self.purge_retries) {
            if self.writes.is_busy(&key.group) {
                self.purge_retries.push((key, offset));
            } else if self.candidates(&key).last() == Some(&offset) {
                groups.entry(Arc::clone(&key.group)).or_default().push(key);
            }
        }
        for (id, keys) in groups {
            self.purge_offsets(&id, keys, out);
        }
    }
}

/// When the retention period of a group's offsets starts.
enum ExpiryRule {
    /// When the group became empty; if that time is unknown, at the commit.
    Emptied(Option<i64>),
    /// At the commit: for simple consumers, and for topics an active group no longer subscribes to.
    Committed,
    /// When the group became empty or at the commit, whichever is later.
    Unused(i64),
}

impl ExpiryRule {
    fn of(group: &Group) -> Option<Self> {
        match (&group.protocol_type, group.state) {
            (None, _) => Some(Self::Committed),
            (Some(_), GroupState::Empty) => Some(Self::Emptied(group.state_timestamp)),
            (Some(_), GroupState::Stable) if group.subscribed_topics.is_some() => {
                Some(Self::Committed)
            }
            (Some(_), _) => None,
        }
    }

    fn is_expired(&self, offset: &CommittedOffset, now_ms: i64, retention_ms: i64) -> bool {
        // An explicit expiry time from an old client overrides the retention.
        if let Some(expires) = offset.expire_timestamp {
            return now_ms >= expires;
        }
        let since = match self {
            // A copy was in use until its next renewal was due, and one may have been late.
            _ if offset.leader_epoch == COPIED_OFFSET_EPOCH => {
                let in_use_until = offset.commit_timestamp.saturating_add(2 * COPY_RENEWAL_MS);
                match self {
                    Self::Emptied(Some(since)) | Self::Unused(since) => in_use_until.max(*since),
                    Self::Emptied(None) | Self::Committed => in_use_until,
                }
            }
            Self::Emptied(Some(since)) => *since,
            Self::Unused(since) => offset.commit_timestamp.max(*since),
            Self::Emptied(None) | Self::Committed => offset.commit_timestamp,
        };
        now_ms.saturating_sub(since) >= retention_ms
    }
}
