//! One partition's decisions: who leads, what is committed, who is answered when.
//!
//! The machine holds no records. Its actor asks it before an append ([`PartitionMachine::admit`])
//! or a read ([`PartitionMachine::plan_read`]), lets the storage actor do the work, and tells it
//! the outcome ([`PartitionMachine::on_appended`]). Replies of type `A` and watchers of type `W`
//! are parked here and come back as [`Output`]s, each exactly once.

use ottla_wire::base::{BrokerId, Bug, LeaderEpoch, Offset, Tick};

use super::purgatory::{Purgatory, RequestId};
use super::refusal::Refusal;
use super::role::Role;

/// What an actor carries out for its partition machine.
#[derive(Debug, PartialEq, Eq)]
pub enum Output<A, W> {
    /// Answer a parked produce.
    Acked {
        /// The reply.
        port: A,
        /// Committed, or why not.
        result: Result<(), Refusal>,
    },
    /// Tell a long poll about something.
    Wake {
        /// The long poll.
        watcher: W,
        /// What about.
        reason: WakeReason,
    },
}

/// Why a long poll is woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WakeReason {
    /// That many more bytes can be read at the offset it watched; watch again from `from` if
    /// that is not enough.
    Data {
        /// Bytes that became readable.
        bytes: u64,
        /// The new limit of what can be read.
        from: Offset,
    },
    /// The partition changed hands, or has more to read already: it should read again at once.
    Moved,
    /// No more are parked here: the request hears nothing of this partition until it is over.
    Crowded,
    /// Its deadline has passed.
    Expired,
}

/// Who leads a partition, as the metadata says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The leader's id; -1 if there is none.
    pub leader: BrokerId,
    /// Its epoch.
    pub epoch: LeaderEpoch,
    /// All replicas.
    pub replicas: Vec<BrokerId>,
    /// Those in sync.
    pub isr: Vec<BrokerId>,
}

/// The settings a partition machine obeys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionRules {
    /// `min.insync.replicas`.
    pub min_insync_replicas: usize,
    /// `cleanup.policy` contains `delete`.
    pub deletes: bool,
    /// The topic is Kafka's own (`__consumer_offsets` …).
    pub internal: bool,
}

impl Default for PartitionRules {
    fn default() -> Self {
        Self { min_insync_replicas: 1, deletes: true, internal: false }
    }
}

/// Where a log begins and ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogBounds {
    /// First offset that can be read.
    pub log_start: Offset,
    /// The next offset to be written.
    pub log_end: Offset,
    /// What was committed, as far as the checkpoint tells.
    pub high_watermark: Offset,
}

impl LogBounds {
    /// What holds of them whatever happens.
    pub(super) fn check(self) {
        let Self { log_start, high_watermark, log_end } = self;
        assert!(
            log_start <= high_watermark && high_watermark <= log_end,
            "a log from {log_start} to {log_end} is committed up to {high_watermark}"
        );
    }
}

/// What an append did, as far as the machine cares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendEffect {
    /// The next offset to be written.
    pub log_end: Offset,
    /// First offset that can be read.
    pub log_start: Offset,
    /// Bytes written; 0 for a duplicate.
    pub bytes: u64,
}

/// A read as a client asks for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    /// First offset wanted.
    pub fetch_offset: Offset,
    /// The leader epoch the client believes in; -1 if it does not say.
    pub current_leader_epoch: LeaderEpoch,
    /// The epoch of the last record the client has; -1 if it does not say.
    pub last_fetched_epoch: LeaderEpoch,
    /// How far to read.
    pub isolation: Isolation,
}

impl ReadRequest {
    /// That of a reader that says nothing of epochs.
    #[must_use]
    pub fn at(fetch_offset: Offset, isolation: Isolation) -> Self {
        let none = LeaderEpoch::NONE;
        Self { fetch_offset, current_leader_epoch: none, last_fetched_epoch: none, isolation }
    }
}

/// How far a reader may see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// Up to the high watermark.
    #[default]
    ReadUncommitted,
    /// Up to the last stable offset.
    ReadCommitted,
    /// Up to the end of the log: replicas, and this broker's own coordinators.
    LogEnd,
}

impl Isolation {
    /// From the wire: 1 is `read_committed`.
    #[must_use]
    pub fn from_wire(level: i8) -> Self {
        if level == 1 { Self::ReadCommitted } else { Self::ReadUncommitted }
    }
}

/// What may be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadPlan {
    /// The first offset that may not be read.
    pub limit: Offset,
    /// For the answer.
    pub high_watermark: Offset,
    /// For the answer.
    pub last_stable_offset: Offset,
    /// For the answer.
    pub log_start: Offset,
    /// There is something to look up; if false the answer is empty.
    pub lookup: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogState {
    Opening,
    Ready,
    Failed,
}

/// The decisions of one partition.
pub struct PartitionMachine<A, W> {
    pub(super) local: BrokerId,
    pub(super) leadership: Leadership,
    pub(super) role: Role,
    rules: PartitionRules,
    pub(super) log: LogState,
    /// Whether another broker may lead by now.
    pub(super) in_doubt: bool,
    pub(super) bounds: LogBounds,
    pub(super) purgatory: Purgatory<A, W>,
    /// Followers that wait for the log to grow, whatever is committed.
    followers: Purgatory<A, W>,
}

impl<A, W> PartitionMachine<A, W> {
    /// A partition on broker `local` whose log is not open yet.
    #[must_use]
    pub fn new(
        local: BrokerId,
        leadership: Leadership,
        rules: PartitionRules,
        max_waiters: usize,
    ) -> Self {
        Self {
            local,
            role: Role::of(local, &leadership),
            leadership,
            rules,
            log: LogState::Opening,
            in_doubt: false,
            bounds: LogBounds::default(),
            purgatory: Purgatory::new(max_waiters),
            followers: Purgatory::new(max_waiters),
        }
    }

    /// Where the log begins and ends, and what is committed.
    #[must_use]
    pub fn bounds(&self) -> LogBounds {
        self.bounds
    }

    /// The leader epoch in force.
    #[must_use]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leadership.epoch
    }

    /// True once the log is open and this broker leads.
    #[must_use]
    pub fn serves(&self) -> bool {
        self.log == LogState::Ready && self.leads()
    }

    /// When [`Self::on_tick`] next has something to do.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        let deadlines = [self.purgatory.next_deadline(), self.followers.next_deadline()];
        deadlines.into_iter().flatten().min()
    }

    /// How many acks and watchers are parked.
    #[must_use]
    pub fn parked(&self) -> (usize, usize) {
        let (acks, watchers) = self.purgatory.len();
        (acks, watchers + self.followers.len().1)
    }

    pub(super) fn leads(&self) -> bool {
        matches!(self.role, Role::Leading(_))
    }

    fn last_stable_offset(&self) -> Offset {
        // no transactions yet: nothing below the high watermark is undecided
        self.bounds.high_watermark
    }

    /// The log is open.
    pub fn on_attached(&mut self, bounds: LogBounds, out: &mut Vec<Output<A, W>>) {
        self.log = LogState::Ready;
        let committed = bounds.high_watermark.max(self.bounds.high_watermark);
        self.bounds = LogBounds {
            high_watermark: committed.clamp(bounds.log_start, bounds.log_end),
            ..bounds
        };
        self.begin_leading();
        self.advance_high_watermark(out);
    }

    /// The log is gone for now: its storage actor died and opens it anew.
    pub fn on_detached(&mut self, out: &mut Vec<Output<A, W>>) {
        self.log = LogState::Opening;
        if let Some(leading) = self.role.leading() {
            leading.commit(Offset(i64::MAX));
        }
        self.release_all(self.not_leader(), out);
    }

    /// The log cannot be opened or its directory is offline.
    pub fn on_log_failed(&mut self, out: &mut Vec<Output<A, W>>) {
        self.log = LogState::Failed;
        self.release_all(Refusal::StorageError, out);
    }

    /// The metadata names a leader. An epoch older than the known one is stale and ignored.
    pub fn on_leadership(&mut self, leadership: Leadership, out: &mut Vec<Output<A, W>>) {
        if leadership.epoch < self.leadership.epoch {
            return;
        }
        if Bug::TwoLeaders.is_planted() && self.leads() && leadership.leader != self.local {
            return;
        }
        let is_new =
            leadership.epoch > self.leadership.epoch || leadership.leader != self.leadership.leader;
        self.leadership = leadership;
        if is_new {
            self.in_doubt = false;
            self.role = Role::of(self.local, &self.leadership);
            self.begin_leading();
            self.release_all(self.not_leader(), out);
        } else if let Some(leading) = self.role.leading() {
            leading.keep(&self.leadership.replicas);
        }
        self.advance_high_watermark(out);
    }

    /// Followers are in sync only with what was there when this broker began to lead.
    fn begin_leading(&mut self) {
        let (end, is_ready) = (self.bounds.log_end, self.log == LogState::Ready);
        if let Some(leading) = self.role.leading().filter(|_| is_ready) {
            leading.began_at(end);
        }
    }

    /// The settings changed.
    pub fn on_rules(&mut self, rules: PartitionRules) {
        self.rules = rules;
    }

    /// The log now begins at `log_start`: retention, or deleted records.
    pub fn on_log_start(&mut self, log_start: Offset, out: &mut Vec<Output<A, W>>) {
        self.bounds.log_start = self.bounds.log_start.max(log_start);
        self.bounds.high_watermark = self.bounds.high_watermark.max(log_start);
        self.bounds.check();
        // who waits below the new start must learn that its offset is out of range
        wake(&mut self.purgatory, log_start, WakeReason::Moved, out);
        // a follower's log begins where this one does
        wake(&mut self.followers, Offset(i64::MAX), WakeReason::Moved, out);
    }

    /// KIP-320: is the client's view of the leader the one in force?
    ///
    /// # Errors
    /// When the epochs differ, when another broker leads, or when the log is not open.
    pub fn check_leader(&self, client_epoch: LeaderEpoch) -> Result<(), Refusal> {
        self.check_epoch(client_epoch)?;
        match self.log {
            LogState::Failed => Err(Refusal::StorageError),
            LogState::Opening => Err(self.not_leader()),
            LogState::Ready if !self.leads() => Err(self.not_leader()),
            LogState::Ready => Ok(()),
        }
    }

    fn check_epoch(&self, client_epoch: LeaderEpoch) -> Result<(), Refusal> {
        let current = self.leadership.epoch;
        match client_epoch {
            LeaderEpoch(..0) => Ok(()),
            older if older < current => Err(Refusal::FencedLeaderEpoch { current }),
            newer if newer > current => Err(Refusal::UnknownLeaderEpoch { current }),
            _ => Ok(()),
        }
    }

    /// May a client write here? Kafka's own topics belong to the broker.
    ///
    /// # Errors
    /// When it is one of them.
    pub fn admit_client(&self) -> Result<(), Refusal> {
        match self.rules.internal {
            true => Err(Refusal::InternalTopic),
            false => Ok(()),
        }
    }

    /// May an append with these `acks` begin? Returns the epoch to stamp.
    ///
    /// # Errors
    /// As [`Self::check_leader`], or when too few replicas are in sync.
    pub fn admit(&self, acks: i16) -> Result<LeaderEpoch, Refusal> {
        if !(-1..=1).contains(&acks) {
            return Err(Refusal::InvalidRequiredAcks);
        }
        self.check_leader(LeaderEpoch::NONE)?;
        if self.in_doubt {
            return Err(Refusal::LEADER_UNKNOWN);
        }
        if acks == -1 && self.in_sync() < self.min_in_sync() {
            return Err(Refusal::NotEnoughReplicas);
        }
        Ok(self.leadership.epoch)
    }

    /// Records were written. With acks=all the reply comes as [`Output::Acked`], now or later;
    /// otherwise pass no reply.
    pub fn on_appended(
        &mut self,
        effect: AppendEffect,
        ack: Option<(Offset, u64, A)>,
        out: &mut Vec<Output<A, W>>,
    ) {
        self.bounds.log_end = self.bounds.log_end.max(effect.log_end);
        self.bounds.log_start = self.bounds.log_start.max(effect.log_start);
        if let Some(leading) = self.role.leading() {
            leading.appended(effect.log_end, effect.bytes);
        }
        wake(&mut self.followers, effect.log_end, WakeReason::Moved, out);
        self.advance_high_watermark(out);
        let Some((required, deadline_ms, port)) = ack else { return };
        if self.bounds.high_watermark >= required || Bug::AckBeforeCommit.is_planted() {
            out.push(Output::Acked { port, result: self.committed() });
        } else if let Err(port) = self.purgatory.park_ack(required, deadline_ms, port) {
            out.push(Output::Acked { port, result: Err(Refusal::Busy) });
        }
    }

    /// What may be read at an offset.
    ///
    /// # Errors
    /// As [`Self::check_leader`], or when the offset lies outside the log.
    pub fn plan_read(&self, request: &ReadRequest) -> Result<ReadPlan, Refusal> {
        self.check_leader(request.current_leader_epoch)?;
        self.plan(request)
    }

    /// As [`Self::plan_read`], also where another broker leads: a copy has what is committed, as
    /// far as it knows (KIP-392).
    ///
    /// # Errors
    /// As [`Self::plan_read`]; also while nobody tells this broker what is committed.
    pub fn plan_read_of_copy(&self, request: &ReadRequest) -> Result<ReadPlan, Refusal> {
        if !self.is_copy() {
            return self.plan_read(request);
        }
        self.check_epoch(request.current_leader_epoch)?;
        self.plan(request)
    }

    /// Whether consumers may read here what another broker leads.
    fn is_copy(&self) -> bool {
        self.log == LogState::Ready && matches!(self.role, Role::Following) && !self.in_doubt
    }

    fn plan(&self, request: &ReadRequest) -> Result<ReadPlan, Refusal> {
        let from = request.fetch_offset;
        // whose history ends later may have another one: that is told first, by the log
        let is_behind = from > self.bounds.log_end && request.last_fetched_epoch.0 < 0;
        if from < self.bounds.log_start || is_behind {
            let log_start = self.bounds.log_start;
            return Err(Refusal::OffsetOutOfRange { requested: from, log_start });
        }
        let limit = self.limit(request.isolation);
        Ok(ReadPlan {
            limit,
            high_watermark: self.bounds.high_watermark,
            last_stable_offset: self.last_stable_offset(),
            log_start: self.bounds.log_start,
            lookup: from < limit || request.last_fetched_epoch.0 >= 0,
        })
    }

    /// The first offset a reader may not see.
    #[must_use]
    pub fn limit(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::ReadUncommitted => self.bounds.high_watermark,
            Isolation::ReadCommitted => self.last_stable_offset(),
            Isolation::LogEnd => self.bounds.log_end,
        }
    }

    /// Wakes the watcher `w` of `request` when something can be read at an offset, which has been
    /// read up to `seen`.
    pub fn on_watch(
        &mut self,
        seen: Offset,
        deadline_ms: u64,
        request: RequestId,
        w: W,
        out: &mut Vec<Output<A, W>>,
    ) {
        let is_open = self.serves() || self.is_copy();
        let has_more = !is_open || seen < self.bounds.high_watermark;
        watch(&mut self.purgatory, has_more, (seen, deadline_ms, request), w, out);
    }

    /// As [`Self::on_watch`], for a follower: it waits for the log to grow, whatever is committed.
    pub fn on_watch_end(
        &mut self,
        seen: Offset,
        deadline_ms: u64,
        request: RequestId,
        w: W,
        out: &mut Vec<Output<A, W>>,
    ) {
        let has_more = !self.serves() || seen < self.bounds.log_end;
        watch(&mut self.followers, has_more, (seen, deadline_ms, request), w, out);
    }

    /// A request is over: its watcher is given back, if it is still parked.
    pub fn on_request_over(&mut self, request: RequestId) -> Option<W> {
        self.purgatory.take_watcher(request).or_else(|| self.followers.take_watcher(request))
    }

    /// Up to where DeleteRecords may delete: -1 means the high watermark.
    ///
    /// # Errors
    /// As [`Self::check_leader`]; when the policy keeps records; when the offset is not committed.
    pub fn plan_delete(&self, offset: Offset) -> Result<Offset, Refusal> {
        if self.rules.internal {
            return Err(Refusal::InternalTopic);
        }
        self.check_leader(LeaderEpoch::NONE)?;
        if !self.rules.deletes {
            return Err(Refusal::PolicyViolation);
        }
        self.plan_trim(offset)
    }

    /// Up to where the partition's own coordinator may delete: -1 means the high watermark.
    ///
    /// # Errors
    /// As [`Self::check_leader`]; when the offset is not committed.
    pub fn plan_trim(&self, offset: Offset) -> Result<Offset, Refusal> {
        self.check_leader(LeaderEpoch::NONE)?;
        let high_watermark = self.bounds.high_watermark;
        let target = if offset == Offset::NONE { high_watermark } else { offset };
        if target.0 < 0 || target > high_watermark {
            let log_start = self.bounds.log_start;
            return Err(Refusal::OffsetOutOfRange { requested: offset, log_start });
        }
        Ok(target)
    }

    /// Time has passed.
    pub fn on_tick(&mut self, now: Tick, out: &mut Vec<Output<A, W>>) {
        let (mut acks, mut watchers) = (Vec::new(), Vec::new());
        for parked in [&mut self.purgatory, &mut self.followers] {
            parked.expire(now.monotonic_ms, &mut acks, &mut watchers);
        }
        let late = |port| Output::Acked { port, result: Err(Refusal::TimedOut) };
        out.extend(acks.into_iter().map(late));
        let old = |watcher| Output::Wake { watcher, reason: WakeReason::Expired };
        out.extend(watchers.into_iter().map(old));
    }

    /// A follower has everything below `log_end`.
    pub fn on_follower(&mut self, id: BrokerId, log_end: Offset, out: &mut Vec<Output<A, W>>) {
        let is_follower = self.leadership.replicas.contains(&id) && id != self.local;
        if let Some(leading) = self.role.leading().filter(|_| is_follower) {
            leading.has(id, log_end);
            self.advance_high_watermark(out);
        }
    }

    pub(super) fn not_leader(&self) -> Refusal {
        Refusal::NotLeader { leader: self.leadership.leader, epoch: self.leadership.epoch }
    }

    pub(super) fn in_sync(&self) -> usize {
        self.leadership.isr.len()
    }

    /// Kafka's `effectiveMinIsr`: one replica cannot be asked for more than itself.
    pub(super) fn min_in_sync(&self) -> usize {
        self.rules.min_insync_replicas.min(self.leadership.replicas.len())
    }

    fn committed(&self) -> Result<(), Refusal> {
        if self.in_sync() >= self.min_in_sync() {
            Ok(())
        } else {
            Err(Refusal::NotEnoughReplicasAfterAppend)
        }
    }

    /// The high watermark is what every in-sync replica has; it never goes back, and stands still
    /// while too few are in sync: any replica that has all below it may lead later (KIP-966).
    pub(super) fn advance_high_watermark(&mut self, out: &mut Vec<Output<A, W>>) {
        let may_advance = self.log == LogState::Ready && self.in_sync() >= self.min_in_sync();
        let Some(leading) = self.role.leading().filter(|_| may_advance) else { return };
        let followers = self.leadership.isr.iter().filter(|id| **id != self.local);
        let committed = leading.common(followers, self.bounds.log_end);
        if committed <= self.bounds.high_watermark {
            return;
        }
        self.bounds.high_watermark = committed;
        self.bounds.check();
        // what was written before the log was opened is not counted, but can be read now
        let bytes = leading.commit(committed).max(1);
        while let Some(port) = self.purgatory.pop_acked(committed) {
            out.push(Output::Acked { port, result: self.committed() });
        }
        let reason = WakeReason::Data { bytes, from: committed };
        wake(&mut self.purgatory, committed, reason, out);
    }

    pub(super) fn release_all(&mut self, refusal: Refusal, out: &mut Vec<Output<A, W>>) {
        let end = Offset(i64::MAX);
        while let Some(port) = self.purgatory.pop_acked(end) {
            out.push(Output::Acked { port, result: Err(refusal) });
        }
        wake(&mut self.purgatory, end, WakeReason::Moved, out);
        wake(&mut self.followers, end, WakeReason::Moved, out);
    }
}

/// Wakes those that have read less than `end`.
pub(super) fn wake<A, W>(
    parked: &mut Purgatory<A, W>,
    end: Offset,
    reason: WakeReason,
    out: &mut Vec<Output<A, W>>,
) {
    while let Some((_, watcher)) = parked.pop_watcher(end) {
        out.push(Output::Wake { watcher, reason });
    }
}

/// Parks a watcher by what it has seen, its deadline and its request, unless there is more already.
fn watch<A, W>(
    parked: &mut Purgatory<A, W>,
    has_more: bool,
    (seen, deadline_ms, request): (Offset, u64, RequestId),
    watcher: W,
    out: &mut Vec<Output<A, W>>,
) {
    if has_more {
        out.push(Output::Wake { watcher, reason: WakeReason::Moved });
    } else if let Err(watcher) = parked.park_watcher(seen, deadline_ms, request, watcher) {
        out.push(Output::Wake { watcher, reason: WakeReason::Crowded });
    }
}

#[cfg(test)]
#[path = "machine_tests.rs"]
mod tests;
