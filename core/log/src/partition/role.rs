//! A broker's role for a partition, and the state that only the leader keeps.

use std::collections::{BTreeMap, VecDeque};

use ottla_wire::base::{BrokerId, Offset};

use super::Leadership;

/// The maximum number of appends above the high watermark whose sizes are tracked individually.
const MAX_TRACKED_APPENDS: usize = 1_024;

/// The longest that the high watermark waits for the next fetch of a follower outside the ISR.
const MAX_JOIN_WAIT_MS: u64 = 2_000;

/// The wait for that fetch is twice the interval between the last two, plus this much.
const JOIN_WAIT_SLACK_MS: u64 = 200;

/// This broker's role for a partition.
#[derive(Debug)]
pub(super) enum Role {
    /// The broker is the leader: it accepts appends and serves reads.
    Leading(Leading),
    /// The broker is a follower that replicates from the leader.
    Following,
    /// The partition has no leader, or this broker is not one of its replicas.
    Idle,
}

/// The state that only the leader keeps.
#[derive(Debug, Default)]
pub(super) struct Leading {
    /// The progress of each follower; empty if the partition has one replica.
    followers: BTreeMap<BrokerId, Follower>,
    /// The end offset and size in bytes of each append above the high watermark.
    uncommitted: VecDeque<(Offset, u64)>,
    /// The log end offset at the time this broker became leader.
    began_at: Option<Offset>,
    /// Set while an ISR change is in flight; holds the replicas that it adds.
    proposed: Option<Vec<BrokerId>>,
    /// The followers outside the ISR for which the high watermark waits.
    awaited: Vec<Awaited>,
    /// Whether this leader has found that its log lacks records. Only a new epoch ends that.
    pub(super) has_resigned: bool,
    /// The highest log start offset that DeleteRecords has set under this leader.
    deleted_to: Offset,
    /// The offset up to which the log has reported itself durable under this leader.
    pub(super) flushed: Offset,
    /// The end of the last append that was answered without waiting for the high watermark.
    pub(super) answered_end: Offset,
    /// Whether the controller has been told that a reassignment may remove its replicas.
    pub(super) has_confirmed_sync: bool,
}

/// A follower that has caught up, and may join the ISR with its next fetch.
#[derive(Clone, Copy, Debug)]
struct Awaited {
    id: BrokerId,
    deadline_ms: u64,
}

/// The leader's view of one follower.
#[derive(Clone, Copy, Debug, Default)]
struct Follower {
    /// The follower's log end offset.
    end: Offset,
    /// The follower's log start offset: `None` before its first fetch, and -1 if it is of an older
    /// release, which does not report it.
    start: Option<Offset>,
    /// The time of the follower's last fetch, and the leader's log end offset at that time.
    last_fetch: (u64, Offset),
    /// When the follower was last caught up with the leader.
    caught_up_ms: u64,
    /// The time between the last two fetches, if the follower has received everything that the
    /// leader had at the earlier one.
    round_trip_ms: Option<u64>,
}

impl Role {
    /// Returns the role of broker `local` under `leadership`.
    pub(super) fn of(local: BrokerId, leadership: &Leadership) -> Self {
        if leadership.leader == local {
            Self::Leading(Leading::default())
        } else if leadership.leader.0 >= 0 && leadership.replicas.contains(&local) {
            Self::Following
        } else {
            Self::Idle
        }
    }

    /// The leader state, if this broker is the leader.
    pub(super) fn leading(&mut self) -> Option<&mut Leading> {
        match self {
            Self::Leading(leading) => Some(leading),
            Self::Following | Self::Idle => None,
        }
    }
}

impl Leading {
    /// Asserts that the state is bounded, and covers only followers.
    pub(super) fn validate(&self, leadership: &Leadership) {
        assert!(self.uncommitted.len() <= MAX_TRACKED_APPENDS, "too many appends are tracked");
        for id in self.followers.keys().filter(|_| leadership.is_consistent()) {
            let is_follower = *id != leadership.leader && leadership.replicas.contains(id);
            assert!(is_follower, "broker {id} is tracked as a follower of {leadership:?}");
        }
    }

    /// Records an append of `bytes` that ends at `end`.
    pub(super) fn appended(&mut self, end: Offset, bytes: u64) {
        let mut written = (end, bytes);
        if self.uncommitted.len() >= MAX_TRACKED_APPENDS {
            // A follower is far behind: merge the last two entries to bound the queue.
            written.1 += self.uncommitted.pop_back().map_or(0, |(_, bytes)| bytes);
        }
        self.uncommitted.push_back(written);
    }

    /// Forgets what is known beyond `end`, to which the log of a mirrored partition was truncated.
    pub(super) fn truncated(&mut self, end: Offset) {
        self.began_at = self.began_at.min(Some(end));
        self.flushed = self.flushed.min(end);
        self.uncommitted.retain(|(to, _)| *to <= end);
        self.followers.values_mut().for_each(|known| known.end = known.end.min(end));
    }

    /// Sets a follower's log end offset.
    pub(super) fn set_follower_end(&mut self, follower: BrokerId, end: Offset) {
        self.followers.entry(follower).or_default().end = end;
    }

    /// Sets a follower's log start offset.
    pub(super) fn set_follower_start(&mut self, follower: BrokerId, start: Offset) {
        self.followers.entry(follower).or_default().start = Some(start);
    }

    /// Makes `start` the lowest log start offset with which a follower counts as caught up.
    pub(super) fn require_log_start(&mut self, start: Offset) {
        self.deleted_to = self.deleted_to.max(start);
    }

    /// Whether a follower has deleted the records before `offset`, or cannot report that.
    pub(super) fn has_deleted(&self, id: BrokerId, offset: Offset) -> bool {
        let start = self.followers.get(&id).and_then(|known| known.start).unwrap_or(Offset::ZERO);
        start >= offset || start == Offset::NONE
    }

    /// Whether a follower has reported a log that contains `offset` or ends there.
    pub(super) fn has_offset(&self, id: BrokerId, offset: Offset) -> bool {
        let contains = |known: &Follower| {
            known.start.is_some_and(|start| (start..=known.end).contains(&offset))
        };
        self.followers.get(&id).is_some_and(contains)
    }

    /// The replicas that the ISR change in flight adds.
    pub(super) fn joining(&self) -> impl Iterator<Item = &BrokerId> {
        self.proposed.iter().flatten()
    }

    /// The replicas that a clean election may choose: the ISR, those that are joining it, and the
    /// eligible leader replicas `elr`.
    pub(super) fn electable<'a>(
        &'a self,
        leadership: &'a Leadership,
        elr: &'a [BrokerId],
    ) -> impl Iterator<Item = BrokerId> {
        leadership.isr.iter().chain(self.joining()).chain(elr).copied()
    }

    /// Records a follower's fetch at offset `end` while the leader's log ends at `log_end`. A
    /// follower that is behind now, but has everything the leader had at the time of the previous
    /// fetch, counts as caught up at that earlier time.
    pub(super) fn record_fetch(
        &mut self,
        now_ms: u64,
        follower: BrokerId,
        end: Offset,
        log_end: Offset,
    ) {
        let known = self.followers.entry(follower).or_default();
        if end >= log_end {
            known.caught_up_ms = now_ms;
        } else if end >= known.last_fetch.1 {
            known.caught_up_ms = known.caught_up_ms.max(known.last_fetch.0);
        }
        let (previous_ms, previous_end) = known.last_fetch;
        let has_kept_up = previous_ms > 0 && end >= previous_end;
        known.round_trip_ms = has_kept_up.then(|| now_ms.saturating_sub(previous_ms));
        known.last_fetch = (now_ms, log_end);
    }

    /// Makes the high watermark wait for the next fetch of a follower outside the ISR, if its last
    /// one has shown that it keeps up. Under steady writes it would otherwise always be one round
    /// trip behind the high watermark (KAFKA-4485). Kafka waits for `replica.lag.time.max.ms`; the
    /// wait here is short, so that a follower that dies meanwhile hardly delays producers.
    pub(super) fn await_if_caught_up(&mut self, id: BrokerId) {
        let Some(known) = self.followers.get(&id) else { return };
        let Some(round_trip_ms) = known.round_trip_ms else { return };
        if round_trip_ms >= MAX_JOIN_WAIT_MS || !self.has_deleted(id, self.deleted_to) {
            return;
        }
        let wait_ms = (2 * round_trip_ms + JOIN_WAIT_SLACK_MS).min(MAX_JOIN_WAIT_MS);
        let deadline_ms = known.last_fetch.0 + wait_ms;
        self.stop_awaiting(id);
        self.awaited.push(Awaited { id, deadline_ms });
    }

    /// Ends the wait that [`Self::await_if_caught_up`] has begun.
    pub(super) fn stop_awaiting(&mut self, id: BrokerId) {
        self.awaited.retain(|it| it.id != id);
    }

    /// When the first wait for a follower outside the ISR ends.
    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.awaited.iter().map(|it| it.deadline_ms).min()
    }

    /// Ends the waits whose deadline has passed.
    pub(super) fn expire_awaited(&mut self, now_ms: u64) {
        self.awaited.retain(|it| it.deadline_ms > now_ms);
    }

    /// Returns the members of `isr` that have not been caught up for more than `max_lag_ms`. For a
    /// follower that has never fetched, that period starts now.
    pub(super) fn lagging(
        &mut self,
        isr: impl Iterator<Item = BrokerId>,
        now_ms: u64,
        log_end: Offset,
        max_lag_ms: u64,
    ) -> Vec<BrokerId> {
        let mut lags = |id: &BrokerId| {
            let known = self.followers.entry(*id).or_default();
            // A caught-up follower omits idle partitions from its fetch; it is not lagging.
            if known.caught_up_ms == 0 || known.end >= log_end {
                known.caught_up_ms = now_ms;
            }
            now_ms.saturating_sub(known.caught_up_ms) > max_lag_ms
        };
        isr.filter(|id| lags(id)).collect()
    }

    /// Whether a follower has fetched from this leader and is still behind `log_end` or a
    /// deletion of records.
    pub(super) fn waits_for(&self, id: BrokerId, log_end: Offset) -> bool {
        self.followers.get(&id).is_some_and(|known| {
            known.last_fetch.0 > 0
                && (known.end < log_end || !self.has_deleted(id, self.deleted_to))
        })
    }

    /// Drops the state of followers that are no longer replicas.
    pub(super) fn retain_followers(&mut self, replicas: &[BrokerId]) {
        self.followers.retain(|id, _| replicas.contains(id));
        self.awaited.retain(|it| replicas.contains(&it.id));
    }

    /// Records the log end offset at which this broker became leader, unless it is already set.
    pub(super) fn began_at(&mut self, end: Offset) {
        self.began_at.get_or_insert(end);
    }

    /// The log end offset at the time this broker became leader.
    pub(super) fn epoch_start_offset(&self) -> Option<Offset> {
        self.began_at
    }

    /// Whether a follower outside the ISR may join it: it has reached both the high watermark and
    /// the offset at which this broker became leader, and has applied all deletions.
    pub(super) fn can_join_isr(
        &self,
        id: BrokerId,
        leadership: &Leadership,
        committed: Offset,
    ) -> bool {
        let needed = self.began_at.unwrap_or(Offset(i64::MAX)).max(committed);
        leadership.replicas.contains(&id)
            && !leadership.isr.contains(&id)
            && self.followers.get(&id).is_some_and(|known| known.end >= needed)
            && self.has_deleted(id, self.deleted_to)
    }

    /// Whether an ISR change is in flight.
    pub(super) fn has_pending_isr_change(&self) -> bool {
        self.proposed.is_some()
    }

    /// Marks an ISR change that adds `joining` as in flight; `None` clears it after the response.
    pub(super) fn set_pending_isr_change(&mut self, joining: Option<Vec<BrokerId>>) {
        self.proposed = joining;
    }

    /// The lowest log end offset among the leader (`end`), `followers`, and the replicas that are
    /// joining the ISR or are about to.
    pub(super) fn min_log_end<'a>(
        &'a self,
        followers: impl Iterator<Item = &'a BrokerId>,
        end: Offset,
    ) -> Offset {
        let reached = followers
            .chain(self.joining())
            .chain(self.awaited.iter().map(|it| &it.id))
            .map(|id| self.followers.get(id).map_or(Offset::ZERO, |known| known.end));
        reached.fold(end, Offset::min)
    }

    /// Marks everything below `end` as committed; returns the newly committed bytes that were
    /// tracked.
    pub(super) fn commit(&mut self, end: Offset) -> u64 {
        let mut bytes = 0;
        while let Some((_, more)) = self.uncommitted.pop_front_if(|(to, _)| *to <= end) {
            bytes += more;
        }
        bytes
    }
}
