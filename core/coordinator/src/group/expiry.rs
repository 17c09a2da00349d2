//! Removes offsets that have expired (KIP-211) or belong to deleted topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_wire::base::{Tick, TopicId, TopicName};

use super::append::Completion;
use super::coordinator::Timer;
use super::offsets::tombstone;
use super::state::Group;
use super::{
    Call, CommittedOffset, GroupCoordinator, GroupId, GroupRecord, GroupState, OffsetKey, Outputs,
    Request,
};

impl GroupCoordinator {
    /// Removes expired offsets, and groups that are empty and have none left.
    pub(super) fn expire_offsets(&mut self, now: Tick) {
        let next = now.monotonic_ms.saturating_add(self.settings.retention_check_interval_ms);
        self.timers.insert(next, Timer::Expiry);
        self.retry_purges();
        let ids: Vec<GroupId> = self.groups.keys().cloned().collect();
        for id in ids {
            // Skip a group with pending writes, since its offsets may be about to change; the next
            // expiry check covers it.
            if !self.appends.is_busy(&id) {
                self.expire_group(now, &id);
            }
        }
    }

    pub(super) fn expire_group(&mut self, now: Tick, id: &GroupId) {
        let Some(group) = self.groups.get(id) else { return };
        let (mut records, all) = self.expired(now, group);
        let unused = group.is(GroupState::Empty) && group.pending_join.is_empty();
        // A group of an unsupported type may have members that are unknown here.
        let delete = all && unused && !self.foreign.has(id);
        if delete {
            records.push(GroupRecord::Group(Arc::clone(id), None));
        }
        if records.is_empty() {
            return;
        }
        tracing::info!(group = %id, offsets = records.len() - usize::from(delete), delete,
            "removing expired offsets");
        self.append(id, records, Completion::Nothing);
        if delete {
            self.appends.seal(id);
        }
    }

    /// Returns tombstones for the expired offsets, and whether all offsets expired.
    fn expired(&self, now: Tick, group: &Group) -> (Vec<GroupRecord>, bool) {
        let Some(topics) = self.offsets.of_group(&group.id) else { return (Vec::new(), true) };
        let Some(rule) = ExpiryRule::of(group) else { return (Vec::new(), false) };
        let retention = self.settings.offsets_retention_ms;
        let mut records = Vec::new();
        let mut all = true;
        for (topic, partitions) in topics {
            let subscribed = group.is_subscribed_to(topic);
            for (partition, offset) in partitions {
                if !subscribed && rule.is_expired(offset, now.wall_ms, retention) {
                    records.push(tombstone(&group.id, topic, *partition));
                } else {
                    all = false;
                }
            }
        }
        (records, all)
    }

    /// Removes the group's offsets for deleted topics, regardless of the group state.
    pub(super) fn purge_topics(&mut self, id: &GroupId, topics: &[TopicName]) {
        let Some(offsets) = self.offsets.of_group(id) else { return };
        let gone = topics.iter().filter_map(|topic| offsets.get_key_value(topic));
        let keys = gone.flat_map(|(topic, all)| {
            all.keys().map(|partition| OffsetKey {
                group: Arc::clone(id),
                topic: Arc::clone(topic),
                partition: *partition,
            })
        });
        self.purge_offsets(id, keys.collect());
    }

    /// Removes the offsets of topics that were deleted without this coordinator being told: while
    /// another broker was the coordinator, or within a metadata snapshot. `exists` must reflect the
    /// current metadata. Offsets without a topic id stay, and so do all while the log is loading.
    pub fn reconcile_topics(
        &mut self,
        now: Tick,
        exists: impl Fn(TopicId) -> bool,
        out: &mut Outputs,
    ) {
        if !self.is_loaded() {
            return;
        }
        let mut stale: BTreeMap<GroupId, BTreeSet<TopicId>> = BTreeMap::new();
        for (key, offset) in self.offsets.after(None) {
            if !offset.topic_id.is_nil() && !exists(offset.topic_id) {
                stale.entry(key.group).or_default().insert(offset.topic_id);
            }
        }
        for (group, topic_ids) in stale {
            let request = Request::PurgeTopicIds(group, topic_ids.into_iter().collect());
            self.admit(now, Call::internal(request), out);
        }
        self.maybe_append(now, out);
    }

    /// Removes the group's offsets for these topic ids, but not those that it has committed since
    /// for new topics of the same names.
    pub(super) fn purge_topic_ids(&mut self, id: &GroupId, topic_ids: &[TopicId]) {
        let Some(offsets) = self.offsets.of_group(id) else { return };
        let keys = offsets.iter().flat_map(|(topic, all)| {
            let stale = all.iter().filter(|(_, offset)| topic_ids.contains(&offset.topic_id));
            stale.map(|(partition, _)| OffsetKey {
                group: Arc::clone(id),
                topic: Arc::clone(topic),
                partition: *partition,
            })
        });
        self.purge_offsets(id, keys.collect());
    }

    fn purge_offsets(&mut self, id: &GroupId, keys: Vec<OffsetKey>) {
        let records: Vec<_> = keys.iter().map(|k| GroupRecord::Offset(k.clone(), None)).collect();
        if !records.is_empty() {
            self.append(id, records, Completion::OffsetsPurged(keys));
        }
    }

    /// Schedules a retry for offsets of deleted topics whose removal failed.
    pub(super) fn schedule_purge_retry(&mut self, keys: Vec<OffsetKey>) {
        let left = keys.into_iter().filter_map(|key| {
            let offset = self.offsets.get(&key)?.clone();
            Some((key, offset))
        });
        self.purge_retries.extend(left);
    }

    /// Retries the failed removals of deleted topics' offsets, except for offsets committed again
    /// since: the topic may have been recreated under the same name.
    fn retry_purges(&mut self) {
        let mut groups: BTreeMap<GroupId, Vec<OffsetKey>> = BTreeMap::new();
        for (key, offset) in std::mem::take(&mut self.purge_retries) {
            if self.appends.is_busy(&key.group) {
                self.purge_retries.push((key, offset));
            } else if self.offsets.get(&key) == Some(&offset) {
                groups.entry(Arc::clone(&key.group)).or_default().push(key);
            }
        }
        for (id, keys) in groups {
            self.purge_offsets(&id, keys);
        }
    }
}

/// When the retention period of a group's offsets starts.
enum ExpiryRule {
    /// When the group became empty; if that time is unknown, at the commit.
    Emptied(Option<i64>),
    /// At the commit: for simple consumers, and for topics an active group no longer subscribes to.
    Committed,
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
            Self::Emptied(Some(since)) => *since,
            Self::Emptied(None) | Self::Committed => offset.commit_timestamp,
        };
        now_ms.saturating_sub(since) >= retention_ms
    }
}
