//! The state machine of one partition: leadership, the high watermark and delayed responses.
//!
//! The machine holds no records. The partition's actor consults it before an append
//! ([`PartitionMachine::admit`]) or a read ([`PartitionMachine::plan_read`]), lets the storage
//! actor do the work, and reports the outcome ([`PartitionMachine::on_appended`]). Handles for
//! acks=all replies (type `A`) and for waking long polls (watchers, type `W`) wait in the machine
//! and come back as [`Output`]s, each exactly once.
//!
//! The machine asserts invariants of the state that it derives itself. A [`Leadership`] is decided
//! by whichever node is the controller, so an inconsistent one must not cause a panic here.

use ottla_metadata::TieredRange;
use ottla_wire::base::{BrokerId, Bug, LeaderEpoch, Offset, Tick};

use super::error::PartitionError;
use super::mirroring::Writers;
use super::purgatory::{Purgatory, RequestId};
use super::role::Role;
use super::transactions::{TransactionChange, UnstableOffsets};

/// An action for the partition's actor to perform.
#[derive(Debug, PartialEq, Eq)]
pub enum Output<A, W> {
    /// Respond to a parked Produce or DeleteRecords request.
    Acked {
        /// The reply handle.
        port: A,
        /// `Ok` if the records are committed, otherwise the error.
        result: Result<(), PartitionError>,
    },
    /// Wake a long poll.
    Wake {
        /// The handle through which the waiting fetch request is notified.
        watcher: W,
        /// Why the long poll is woken.
        reason: WakeReason,
    },
    /// Send an ISR change to the controller, and report its response to
    /// [`PartitionMachine::on_isr_response`]. No other change is proposed until then.
    ProposeIsr(IsrProposal),
}

/// An ISR change that the leader proposes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrProposal {
    /// The leader epoch in which the change is proposed.
    pub leader_epoch: LeaderEpoch,
    /// The current ISR.
    pub from: Vec<BrokerId>,
    /// The proposed ISR.
    pub to: Vec<BrokerId>,
    /// The broker epoch of the follower that joins; `None` if the ISR shrinks.
    pub joining_epoch: Option<i64>,
}

/// A reply that is due once the ISR has reached an offset: with its log end offsets for acks=all,
/// with its log start offsets for DeleteRecords.
#[derive(Debug)]
pub struct PendingAck<A> {
    /// The offset after the last record appended or deleted.
    pub required: Offset,
    /// When the request times out, in monotonic milliseconds.
    pub deadline_ms: u64,
    /// The reply handle.
    pub port: A,
}

/// A long poll that waits for records.
#[derive(Debug)]
pub struct LongPoll<W> {
    /// The offset up to which the request has read the partition.
    pub seen: Offset,
    /// When the wait ends, in monotonic milliseconds.
    pub deadline_ms: u64,
    /// The request that waits.
    pub request: RequestId,
    /// The watcher to wake.
    pub watcher: W,
}

/// Why a long poll is woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WakeReason {
    /// More records became readable. If they are not enough for the fetch request, it waits again
    /// from offset `from`.
    Data {
        /// The number of bytes that became readable.
        bytes: u64,
        /// The new upper bound of readable offsets.
        from: Offset,
    },
    /// The partition's leadership or log changed, or it already has more data: read again now.
    Changed,
    /// Too many long polls already wait on this partition, so the request gets no further
    /// notifications from it.
    TooManyWatchers,
    /// The long poll's deadline has passed.
    Expired,
}

/// A partition's leader and replicas, according to the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The leader's id; -1 if there is none.
    pub leader: BrokerId,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// All assigned replicas.
    pub replicas: Vec<BrokerId>,
    /// The in-sync replicas (ISR).
    pub isr: Vec<BrokerId>,
}

impl Leadership {
    /// Whether the partition has replicas on several brokers.
    #[must_use]
    pub fn is_replicated(&self) -> bool {
        self.replicas.len() > 1
    }

    /// Whether the leader, if there is one, is in the ISR, and the ISR is within the replicas.
    #[must_use]
    pub fn is_consistent(&self) -> bool {
        self.allows_isr(&self.isr)
    }

    /// Whether `isr` contains the leader, if there is one, and only replicas.
    pub(super) fn allows_isr(&self, isr: &[BrokerId]) -> bool {
        (self.leader.0 < 0 || isr.contains(&self.leader))
            && isr.iter().all(|id| self.replicas.contains(id))
    }
}

/// The topic settings that a partition machine needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionRules {
    /// `min.insync.replicas`.
    pub min_insync_replicas: usize,
    /// Whether `cleanup.policy` contains `delete`.
    pub deletes: bool,
    /// The records that can be read from tiered storage.
    pub tiered: Option<TieredRange>,
    /// Whether the topic is internal, such as `__consumer_offsets`.
    pub internal: bool,
    /// `unclean.leader.election.enable`.
    pub unclean_election: bool,
    /// Who may write.
    pub writers: Writers,
    /// The offset at which the partition was promoted, if a mirror has created it.
    pub mirrored_end: Option<Offset>,
    /// `ottla.fsync.enable`: the high watermark does not pass the leader's flushed offset.
    pub fsync: bool,
    /// Whether a reassignment has copied the log, and is about to remove replicas.
    pub is_removing_replicas: bool,
}

impl PartitionRules {
    /// The rules while a reassignment adds replicas to `present` ones.
    ///
    /// `min.insync.replicas` is capped at the replication factor. Kafka counts the new replicas at
    /// once, so a topic with one replica rejects acks=all until a copy is complete. Here they do
    /// not count, unless the partition has an ELR: the controller counts them, and relies on
    /// nothing being committed while it lists replicas as eligible.
    #[must_use]
    pub fn while_adding_to(mut self, present: usize, has_elr: bool) -> Self {
        if !has_elr {
            self.min_insync_replicas = self.min_insync_replicas.min(present.max(1));
        }
        self
    }
}

impl Default for PartitionRules {
    fn default() -> Self {
        Self {
            min_insync_replicas: 1,
            deletes: true,
            tiered: None,
            internal: false,
            unclean_election: false,
            writers: Writers::All,
            mirrored_end: None,
            fsync: false,
            is_removing_replicas: false,
        }
    }
}

/// The offset bounds of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogBounds {
    /// The log start offset: the first offset that can be read from the local log.
    pub log_start: Offset,
    /// The log end offset: the next offset to be written.
    pub log_end: Offset,
    /// The high watermark; on opening, the value from the checkpoint.
    pub high_watermark: Offset,
}

impl LogBounds {
    /// The first offset a reader may not see.
    pub(super) fn limit(self, last_stable_offset: Offset, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted => last_stable_offset,
            Isolation::LogEnd => self.log_end,
        }
    }

    /// The plan of a read that has been admitted. Consumers are told the `earliest` offset of both
    /// tiers, and replicas the local log start offset.
    pub(super) fn plan(
        self,
        earliest: Offset,
        last_stable_offset: Offset,
        request: &ReadRequest,
    ) -> ReadPlan {
        let is_consumer = request.isolation != Isolation::LogEnd;
        let limit = self.limit(last_stable_offset, request.isolation);
        ReadPlan {
            is_follower: false,
            checks_only: false,
            follower_start: Offset::NONE,
            limit,
            high_watermark: self.high_watermark,
            last_stable_offset,
            log_start: if is_consumer { earliest } else { self.log_start },
            lists_aborted: request.isolation == Isolation::ReadCommitted,
            is_consumer,
            lookup: request.fetch_offset < limit || request.last_fetched_epoch.0 >= 0,
        }
    }

    fn is_ordered(self) -> bool {
        self.log_start <= self.high_watermark && self.high_watermark <= self.log_end
    }

    /// Asserts the invariant: log start offset, high watermark and log end offset are in order.
    pub(super) fn check(self) {
        let Self { log_start, high_watermark, log_end } = self;
        assert!(
            self.is_ordered(),
            "high watermark {high_watermark} is outside the log ({log_start} to {log_end})"
        );
    }
}

/// The parts of an append's result that the machine needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendEffect {
    /// The log end offset after the append.
    pub log_end: Offset,
    /// The log start offset after the append.
    pub log_start: Offset,
    /// Bytes written; 0 for a duplicate.
    pub bytes: u64,
}

/// A client's read request for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    /// The first offset to fetch.
    pub fetch_offset: Offset,
    /// The leader epoch known to the client; -1 if not specified.
    pub current_leader_epoch: LeaderEpoch,
    /// The epoch of the client's last fetched record; -1 if not specified.
    pub last_fetched_epoch: LeaderEpoch,
    /// The isolation level, which bounds the read.
    pub isolation: Isolation,
}

impl ReadRequest {
    /// Creates a request without leader epochs.
    #[must_use]
    pub fn at(fetch_offset: Offset, isolation: Isolation) -> Self {
        let none = LeaderEpoch::NONE;
        Self { fetch_offset, current_leader_epoch: none, last_fetched_epoch: none, isolation }
    }
}

/// The upper bound of what a reader may see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// Up to the high watermark.
    #[default]
    ReadUncommitted,
    /// Up to the last stable offset.
    ReadCommitted,
    /// Up to the log end offset: for followers and this broker's own coordinators.
    LogEnd,
}

impl Isolation {
    /// Converts the protocol's isolation level: 1 is `read_committed`.
    #[must_use]
    pub fn from_wire(level: i8) -> Self {
        if level == 1 { Self::ReadCommitted } else { Self::ReadUncommitted }
    }
}

/// The bounds of an admitted read, and the offsets for its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadPlan {
    /// The first offset that may not be read.
    pub limit: Offset,
    /// The high watermark for the response.
    pub high_watermark: Offset,
    /// The last stable offset for the response.
    pub last_stable_offset: Offset,
    /// The log start offset for the response.
    pub log_start: Offset,
    /// Whether the reader needs the aborted transactions among the records.
    pub lists_aborted: bool,
    /// Whether the reader is a consumer, as opposed to a replica or a coordinator.
    pub is_consumer: bool,
    /// Whether the reader is a follower, which must get past records that no replica has.
    pub is_follower: bool,
    /// Whether the reader's position is only checked. `limit` then admits no records.
    pub checks_only: bool,
    /// The follower's log start offset, if the log must check it; otherwise -1.
    pub follower_start: Offset,
    /// Whether the log must be consulted, for records or to check for a diverging epoch; if false,
    /// the response is empty.
    pub lookup: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogState {
    Opening,
    Ready,
    Failed,
}

/// The state machine of one partition.
pub struct PartitionMachine<A, W> {
    pub(super) local: BrokerId,
    pub(super) leadership: Leadership,
    /// The eligible leader replicas.
    pub(super) elr: Vec<BrokerId>,
    pub(super) role: Role,
    pub(super) rules: PartitionRules,
    pub(super) log: LogState,
    /// Whether this broker's metadata lease has expired: its metadata may be stale, so another
    /// broker may be the leader by now.
    pub(super) lease_expired: bool,
    pub(super) bounds: LogBounds,
    pub(super) purgatory: Purgatory<A, W>,
    /// Follower fetches that wait for the log end offset to advance, not the high watermark.
    pub(super) followers: Purgatory<A, W>,
    /// `read_committed` fetches, which wait for the last stable offset to advance.
    pub(super) stable: Purgatory<A, W>,
    pub(super) unstable: UnstableOffsets,
    /// DeleteRecords replies that wait for the possible leaders.
    pub(super) deletions: Vec<PendingAck<A>>,
}

impl<A, W> PartitionMachine<A, W> {
    /// Creates the machine for a partition on broker `local` whose log is not open yet.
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
            elr: Vec::new(),
            rules,
            log: LogState::Opening,
            lease_expired: false,
            bounds: LogBounds::default(),
            purgatory: Purgatory::new(max_waiters),
            followers: Purgatory::new(max_waiters),
            stable: Purgatory::new(max_waiters),
            unstable: UnstableOffsets::default(),
            deletions: Vec::new(),
        }
    }

    /// The log start offset, log end offset and high watermark.
    #[must_use]
    pub fn bounds(&self) -> LogBounds {
        self.bounds
    }

    /// The records that can be read from tiered storage.
    #[must_use]
    pub fn tiered(&self) -> Option<TieredRange> {
        self.rules.tiered
    }

    /// The first offset that a consumer can read from either tier.
    #[must_use]
    pub fn earliest(&self) -> Offset {
        let LogBounds { log_start, high_watermark, .. } = self.bounds;
        self.rules.tiered.map_or(log_start, |it| it.log_start(log_start).min(high_watermark))
    }

    /// The current leader epoch.
    #[must_use]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leadership.epoch
    }

    /// Whether the log must be fsynced after a change to `leadership` and `rules`. A replica that
    /// is removed may have the only fsynced copy of a commit marker. And after a power loss, a
    /// merge assumes that each committed record had the current `min.insync.replicas` copies.
    #[must_use]
    pub fn must_sync_for(&self, leadership: &Leadership, rules: PartitionRules) -> bool {
        self.leadership.replicas.iter().any(|id| !leadership.replicas.contains(id))
            || self.rules.min_insync_replicas < rules.min_insync_replicas
    }

    /// Whether the log is open and this broker is the leader.
    #[must_use]
    pub fn serves(&self) -> bool {
        self.log == LogState::Ready && self.is_leader()
    }

    /// When [`Self::on_tick`] next has something to do.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        let deadlines =
            [&self.purgatory, &self.followers, &self.stable].map(Purgatory::next_deadline);
        let deletions = self.deletions.iter().map(|ack| ack.deadline_ms);
        let awaited = match &self.role {
            Role::Leading(leading) => leading.next_deadline(),
            Role::Following | Role::Idle => None,
        };
        deadlines.into_iter().flatten().chain(deletions).chain(awaited).min()
    }

    /// The numbers of waiting acks=all replies and of waiting long polls.
    #[must_use]
    pub fn parked(&self) -> (usize, usize) {
        let (acks, watchers) = self.purgatory.len();
        (acks, watchers + self.followers.len().1 + self.stable.len().1)
    }

    pub(super) fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leading(_))
    }

    /// The offset below which every transaction has a committed marker.
    #[must_use]
    pub fn last_stable_offset(&self) -> Offset {
        // Retention and DeleteRecords may remove the start of an open transaction.
        self.unstable.last_stable_offset(self.bounds.high_watermark).max(self.bounds.log_start)
    }

    /// The first offset of the oldest transaction without a marker.
    #[must_use]
    pub fn first_open_offset(&self) -> Option<Offset> {
        self.unstable.first_open()
    }

    /// Takes over the log's view of its transactions. Call it before [`Self::on_attached`] and
    /// [`Self::on_replicated`].
    pub fn set_unstable_offsets(&mut self, unstable: UnstableOffsets) {
        self.unstable = unstable;
    }

    /// Applies what an append up to `log_end` did to transactions. Call it before
    /// [`Self::on_appended`]. An append that was already known when the log was attached is
    /// ignored.
    pub fn on_transaction_change(&mut self, log_end: Offset, change: TransactionChange) {
        if log_end > self.bounds.log_end {
            self.unstable.apply(change);
        }
    }

    /// Handles the log being opened.
    pub fn on_attached(&mut self, bounds: LogBounds, out: &mut Vec<Output<A, W>>) {
        self.log = LogState::Ready;
        let committed = bounds.high_watermark.max(self.bounds.high_watermark);
        self.bounds = LogBounds {
            high_watermark: committed.clamp(bounds.log_start, bounds.log_end),
            ..bounds
        };
        self.bounds.check();
        self.begin_leading();
        self.advance_high_watermark(out);
        self.maybe_confirm_sync(out);
    }

    /// Handles the log becoming temporarily unavailable: its storage actor died and will reopen it.
    pub fn on_detached(&mut self, out: &mut Vec<Output<A, W>>) {
        self.log = LogState::Opening;
        if let Some(leading) = self.role.leading() {
            leading.commit(Offset(i64::MAX));
            // The log may be shorter when it has been recovered.
            leading.flushed = Offset::ZERO;
        }
        self.release_all(self.not_leader(), out);
    }

    /// Handles a log that cannot be opened or whose directory is offline.
    pub fn on_log_failed(&mut self, out: &mut Vec<Output<A, W>>) {
        self.log = LogState::Failed;
        self.release_all(PartitionError::StorageError, out);
    }

    /// Applies the leadership from the metadata. An update with an older epoch is ignored as stale.
    pub fn on_leadership(&mut self, leadership: Leadership, out: &mut Vec<Output<A, W>>) {
        if leadership.epoch < self.leadership.epoch {
            return;
        }
        if Bug::TwoLeaders.is_planted() && self.is_leader() && leadership.leader != self.local {
            return;
        }
        let is_new =
            leadership.epoch > self.leadership.epoch || leadership.leader != self.leadership.leader;
        self.leadership = leadership;
        if is_new {
            self.role = Role::of(self.local, &self.leadership);
            self.begin_leading();
            self.release_all(self.not_leader(), out);
        } else if let Some(leading) = self.role.leading() {
            leading.retain_followers(&self.leadership.replicas);
        }
        self.advance_high_watermark(out);
        self.complete_deletions(out);
        self.confirm_sync_again(out);
    }

    /// Records the log end offset at which this broker became leader; followers must reach it to
    /// join the ISR.
    fn begin_leading(&mut self) {
        let (end, is_ready) = (self.bounds.log_end, self.log == LogState::Ready);
        if let Some(leading) = self.role.leading().filter(|_| is_ready) {
            leading.began_at(end);
        }
    }

    /// Applies changed settings.
    pub fn on_rules(&mut self, rules: PartitionRules) {
        self.rules = rules;
    }

    /// Advances the log start offset, after retention or DeleteRecords.
    pub fn on_log_start(&mut self, log_start: Offset, out: &mut Vec<Output<A, W>>) {
        self.bounds.log_start = self.bounds.log_start.max(log_start);
        self.bounds.high_watermark = self.bounds.high_watermark.max(log_start);
        // A leader restarts its log at the end of the tiered range, if that is further.
        self.bounds.log_end = self.bounds.log_end.max(log_start);
        self.bounds.check();
        // Wake the long polls that wait below the new log start offset: their offset is now out of
        // range.
        wake(&mut self.purgatory, log_start, WakeReason::Changed, out);
        wake(&mut self.stable, log_start, WakeReason::Changed, out);
        // Followers must learn the new log start offset.
        wake(&mut self.followers, Offset(i64::MAX), WakeReason::Changed, out);
    }

    /// Checks that this broker is the leader and that the client's leader epoch is current
    /// (KIP-320).
    ///
    /// # Errors
    /// When the epochs differ, when another broker leads, or when the log is not open.
    pub fn check_leader(&self, client_epoch: LeaderEpoch) -> Result<(), PartitionError> {
        self.check_epoch(client_epoch)?;
        match self.log {
            LogState::Failed => Err(PartitionError::StorageError),
            LogState::Opening => Err(self.not_leader()),
            LogState::Ready if !self.is_leader() => Err(self.not_leader()),
            LogState::Ready if self.awaits_restart() => Err(self.not_leader()),
            LogState::Ready => Ok(()),
        }
    }

    /// Like [`Self::check_leader`], but a follower passes too.
    ///
    /// # Errors
    /// The client's epoch is not the current one, or this replica cannot be read.
    pub fn check_replica(&self, client_epoch: LeaderEpoch) -> Result<(), PartitionError> {
        match self.is_readable_follower() {
            true => self.check_epoch(client_epoch),
            false => self.check_leader(client_epoch),
        }
    }

    /// Whether this leader's log has yet to restart at the end of the tiered range. Until then its
    /// offsets would reset consumers, and make the uploader truncate the bucket's copy.
    pub(super) fn awaits_restart(&self) -> bool {
        self.rules.tiered.is_some_and(|it| self.bounds.log_end < it.end)
    }

    fn check_epoch(&self, client_epoch: LeaderEpoch) -> Result<(), PartitionError> {
        let current = self.leadership.epoch;
        match client_epoch {
            LeaderEpoch(..0) => Ok(()),
            older if older < current => Err(PartitionError::FencedLeaderEpoch { current }),
            newer if newer > current => Err(PartitionError::UnknownLeaderEpoch { current }),
            _ => Ok(()),
        }
    }

    /// Checks that clients may write to this partition: only the broker writes to internal topics.
    ///
    /// # Errors
    /// When the topic is internal.
    pub fn admit_client(&self) -> Result<(), PartitionError> {
        match self.rules.internal {
            true => Err(PartitionError::InternalTopic),
            false => Ok(()),
        }
    }

    /// Checks that an append with these `acks` may start. Returns the leader epoch for its batches.
    ///
    /// # Errors
    /// As [`Self::check_leader`], or when the ISR is too small.
    pub fn admit(&self, acks: i16) -> Result<LeaderEpoch, PartitionError> {
        if !(-1..=1).contains(&acks) {
            return Err(PartitionError::InvalidRequiredAcks);
        }
        self.check_leader(LeaderEpoch::NONE)?;
        if self.lease_expired || matches!(&self.role, Role::Leading(it) if it.has_resigned) {
            return Err(PartitionError::LEADER_UNKNOWN);
        }
        if acks == -1 && self.isr_size() < self.effective_min_isr() {
            return Err(PartitionError::NotEnoughReplicas);
        }
        Ok(self.leadership.epoch)
    }

    /// Handles a completed append. With acks=all, pass the reply as `ack`: it comes back as
    /// [`Output::Acked`], now or once the records are committed. With other acks, pass `None`.
    pub fn on_appended(
        &mut self,
        effect: AppendEffect,
        ack: Option<PendingAck<A>>,
        out: &mut Vec<Output<A, W>>,
    ) {
        self.bounds.log_end = self.bounds.log_end.max(effect.log_end);
        self.bounds.log_start = self.bounds.log_start.max(effect.log_start);
        if let Some(leading) = self.role.leading() {
            leading.appended(effect.log_end, effect.bytes);
            if ack.is_none() {
                leading.answered_end = effect.log_end;
            }
        }
        wake(&mut self.followers, effect.log_end, WakeReason::Changed, out);
        self.advance_high_watermark(out);
        debug_assert!(self.bounds.is_ordered(), "after an append: {:?}", self.bounds);
        let Some(PendingAck { required, deadline_ms, port }) = ack else { return };
        debug_assert!(required <= self.bounds.log_end, "an ack waits for unwritten {required}");
        if self.bounds.high_watermark >= required || Bug::AckBeforeCommit.is_planted() {
            out.push(Output::Acked { port, result: self.committed() });
        } else if let Err(error) = self.admit(1) {
            // Leadership was lost during the write, so no follower will ever confirm it.
            out.push(Output::Acked { port, result: Err(error) });
        } else if let Err(port) = self.purgatory.park_ack(required, deadline_ms, port) {
            out.push(Output::Acked { port, result: Err(PartitionError::Busy) });
        }
    }

    /// Validates a read and returns its bounds.
    ///
    /// # Errors
    /// As [`Self::check_leader`], or when the offset is out of range.
    pub fn plan_read(&self, request: &ReadRequest) -> Result<ReadPlan, PartitionError> {
        self.check_leader(request.current_leader_epoch)?;
        self.plan(request)
    }

    /// Like [`Self::plan_read`], but also allowed on a follower, up to its own high watermark
    /// (KIP-392).
    ///
    /// # Errors
    /// As [`Self::plan_read`]; also when this follower has no leader, or when the broker's metadata
    /// lease has expired, so that its metadata may be stale.
    pub fn plan_follower_read(&self, request: &ReadRequest) -> Result<ReadPlan, PartitionError> {
        if !self.is_readable_follower() {
            return self.plan_read(request);
        }
        self.check_epoch(request.current_leader_epoch)?;
        self.plan(request)
    }

    /// Whether this broker is a follower that may serve consumers.
    fn is_readable_follower(&self) -> bool {
        self.log == LogState::Ready && matches!(self.role, Role::Following) && !self.lease_expired
    }

    fn plan(&self, request: &ReadRequest) -> Result<ReadPlan, PartitionError> {
        let from = request.fetch_offset;
        // If the request has a last fetched epoch, an offset past the log end may mean that the
        // reader's log has diverged. It is not rejected here, because the log checks for divergence
        // first.
        let is_past_end = from > self.bounds.log_end && request.last_fetched_epoch.0 < 0;
        let may_be_copied = self.is_mirrored() && request.isolation != Isolation::LogEnd;
        if is_past_end && (self.lease_expired || may_be_copied) {
            // A newer leader or the mirror's source may have the offset, and out of range would
            // reset the consumer.
            return Err(PartitionError::LEADER_UNKNOWN);
        }
        let plan = self.bounds.plan(self.earliest(), self.last_stable_offset(), request);
        let may_be_tiered = self.rules.tiered.is_some() && from < self.bounds.log_start;
        if may_be_tiered && plan.is_consumer && !self.is_leader() {
            // A follower may have deleted its segments before it has the range that allowed it.
            return Err(self.not_leader());
        }
        if from < plan.log_start || is_past_end {
            let log_start = plan.log_start;
            return Err(PartitionError::OffsetOutOfRange { requested: from, log_start });
        }
        Ok(plan)
    }

    /// The first offset a reader may not see.
    #[must_use]
    pub fn limit(&self, isolation: Isolation) -> Offset {
        self.bounds.limit(self.last_stable_offset(), isolation)
    }

    /// Wakes a long poll once records that it has not seen become readable.
    pub fn on_watch(&mut self, poll: LongPoll<W>, out: &mut Vec<Output<A, W>>) {
        let is_open = self.serves() || self.is_readable_follower();
        let has_more = !is_open || poll.seen < self.bounds.high_watermark;
        watch(&mut self.purgatory, has_more, poll, out);
    }

    /// Like [`Self::on_watch`], for a `read_committed` fetch: waits for the last stable offset to
    /// advance.
    pub fn on_watch_stable(&mut self, poll: LongPoll<W>, out: &mut Vec<Output<A, W>>) {
        let is_open = self.serves() || self.is_readable_follower();
        let has_more = !is_open || poll.seen < self.last_stable_offset();
        watch(&mut self.stable, has_more, poll, out);
    }

    /// Like [`Self::on_watch`], for a follower: waits for the log end offset to advance, not the
    /// high watermark.
    pub fn on_watch_end(&mut self, poll: LongPoll<W>, out: &mut Vec<Output<A, W>>) {
        let has_more = !self.serves() || poll.seen < self.bounds.log_end;
        watch(&mut self.followers, has_more, poll, out);
    }

    /// Removes and returns the long-poll watcher of a finished fetch request, if it is still
    /// waiting.
    pub fn on_request_finished(&mut self, request: RequestId) -> Option<W> {
        let parked = [&mut self.purgatory, &mut self.stable, &mut self.followers];
        parked.into_iter().find_map(|parked| parked.take_watcher(request))
    }

    /// Returns the offset up to which DeleteRecords may delete; -1 means the high watermark.
    ///
    /// # Errors
    /// As [`Self::check_leader`]; when the cleanup policy forbids deletion; when the offset is
    /// above the high watermark.
    pub fn plan_delete(&self, offset: Offset) -> Result<Offset, PartitionError> {
        if self.rules.internal {
            return Err(PartitionError::InternalTopic);
        }
        self.check_leader(LeaderEpoch::NONE)?;
        if !self.rules.deletes || self.is_mirrored() {
            return Err(PartitionError::PolicyViolation);
        }
        let high_watermark = self.bounds.high_watermark;
        let target = if offset == Offset::NONE { high_watermark } else { offset };
        if target.0 < 0 || target > high_watermark {
            let log_start = self.earliest();
            return Err(PartitionError::OffsetOutOfRange { requested: offset, log_start });
        }
        Ok(target)
    }

    /// Expires the waits whose deadline has passed: for followers outside the ISR, and those of
    /// acks=all replies and long polls.
    pub fn on_tick(&mut self, now: Tick, out: &mut Vec<Output<A, W>>) {
        if let Some(leading) = self.role.leading() {
            leading.expire_awaited(now.monotonic_ms);
            self.advance_high_watermark(out);
        }
        let (mut acks, mut watchers) = (Vec::new(), Vec::new());
        for parked in [&mut self.purgatory, &mut self.followers, &mut self.stable] {
            parked.expire(now.monotonic_ms, &mut acks, &mut watchers);
        }
        let late = |port| Output::Acked { port, result: Err(PartitionError::TimedOut) };
        out.extend(acks.into_iter().map(late));
        let old = |watcher| Output::Wake { watcher, reason: WakeReason::Expired };
        out.extend(watchers.into_iter().map(old));
        self.fail_deletions(now.monotonic_ms, PartitionError::TimedOut, out);
    }

    /// Updates a follower's log end offset, which may advance the high watermark.
    pub(crate) fn update_follower_offset(
        &mut self,
        id: BrokerId,
        log_end: Offset,
        out: &mut Vec<Output<A, W>>,
    ) {
        let is_follower = self.leadership.replicas.contains(&id) && id != self.local;
        if let Some(leading) = self.role.leading().filter(|_| is_follower) {
            leading.set_follower_end(id, log_end);
            self.advance_high_watermark(out);
        }
    }

    pub(super) fn not_leader(&self) -> PartitionError {
        PartitionError::NotLeader { leader: self.leadership.leader, epoch: self.leadership.epoch }
    }

    pub(super) fn isr_size(&self) -> usize {
        self.leadership.isr.len()
    }

    /// Like Kafka's `effectiveMinIsr`: `min.insync.replicas`, capped at the replication factor.
    pub(super) fn effective_min_isr(&self) -> usize {
        self.rules.min_insync_replicas.min(self.leadership.replicas.len())
    }

    fn committed(&self) -> Result<(), PartitionError> {
        if self.isr_size() >= self.effective_min_isr() {
            Ok(())
        } else {
            Err(PartitionError::NotEnoughReplicasAfterAppend)
        }
    }

    /// Advances the high watermark to the lowest log end offset in the ISR and among the replicas
    /// that are about to join it, but not past what the leader has flushed. The high watermark
    /// never moves back, and does not advance while the ISR is below `min.insync.replicas`, so any
    /// replica that has reached it may lead later (KIP-966).
    pub(super) fn advance_high_watermark(&mut self, out: &mut Vec<Output<A, W>>) {
        let may_advance =
            self.log == LogState::Ready && self.isr_size() >= self.effective_min_isr();
        let own_end = self.committable_end();
        let Some(leading) = self.role.leading().filter(|_| may_advance) else { return };
        let followers = self.leadership.isr.iter().filter(|id| **id != self.local);
        let committed = leading.min_log_end(followers, own_end);
        if committed <= self.bounds.high_watermark {
            return;
        }
        let before = std::mem::replace(&mut self.bounds.high_watermark, committed);
        self.bounds.check();
        // The number of newly committed bytes, for the long polls woken below. Bytes written before
        // the log was opened are not tracked, so report at least 1.
        let bytes = leading.commit(committed).max(1);
        while let Some(port) = self.purgatory.pop_acked(committed) {
            out.push(Output::Acked { port, result: self.committed() });
        }
        let reason = WakeReason::Data { bytes, from: committed };
        wake(&mut self.purgatory, committed, reason, out);
        // With transactions, the newly committed bytes are not those that became stable.
        let was_stable = self.unstable.last_stable_offset(before) == before;
        self.unstable.forget_replicated(committed);
        let stable = self.last_stable_offset();
        let reason = if was_stable && stable == committed { reason } else { WakeReason::Changed };
        wake(&mut self.stable, stable, reason, out);
    }

    pub(super) fn release_all(&mut self, error: PartitionError, out: &mut Vec<Output<A, W>>) {
        let end = Offset(i64::MAX);
        self.fail_deletions(u64::MAX, error, out);
        while let Some(port) = self.purgatory.pop_acked(end) {
            out.push(Output::Acked { port, result: Err(error) });
        }
        wake(&mut self.purgatory, end, WakeReason::Changed, out);
        wake(&mut self.followers, end, WakeReason::Changed, out);
        wake(&mut self.stable, end, WakeReason::Changed, out);
    }
}

/// Wakes the long polls in `parked` that wait at an offset below `end`.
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

/// Parks a long poll, or wakes it at once if there is more data.
fn watch<A, W>(
    parked: &mut Purgatory<A, W>,
    has_more: bool,
    poll: LongPoll<W>,
    out: &mut Vec<Output<A, W>>,
) {
    let LongPoll { seen, deadline_ms, request, watcher } = poll;
    if has_more {
        out.push(Output::Wake { watcher, reason: WakeReason::Changed });
    } else if let Err(watcher) = parked.park_watcher(seen, deadline_ms, request, watcher) {
        out.push(Output::Wake { watcher, reason: WakeReason::TooManyWatchers });
    }
}

#[cfg(test)]
#[path = "machine_tests.rs"]
mod tests;
