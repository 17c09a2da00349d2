//! The state of a replica fetcher, its assignments, and the choice of its next step.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_wire::base::{Backoff, BrokerId, Offset, Tick};

use super::fetch_size::FetchSize;
use super::session::Session;
use super::{
    Assignment, Conditions, FollowerAction, FollowerConfig, FollowerOutput, FollowerPosition,
    LogCommand, PartitionId,
};
use crate::partition::Expired;

/// The backoff after an error that a leader change explains. It is short because acks=all requests
/// wait for this follower.
pub(super) const RETRY_MS: u64 = 100;
/// The backoff after corrupt records or a failed write.
const BACKOFF: Backoff = Backoff::from_millis(RETRY_MS, 10_000);
/// How often a fetcher that is paused, or whose broker is unregistered, checks whether it still is.
const CONDITIONS_POLL_MS: u64 = 20;
/// How often all log positions are read again if consumers fetch from this broker.
const REFRESH_MS: u64 = 5_000;

/// The fetch state of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The partition is in the fetch session at this position.
    Fetching(FollowerPosition),
    /// The log is asked for its position at this time.
    Paused { until_ms: u64 },
    /// The log lies outside the leader's, and waits for the leader's log start offset. It
    /// `is_redundant` if it only starts too late, and the leader has all of its records.
    OutOfRange { is_redundant: bool },
    /// The records at this log end offset are being fetched from another follower.
    Repairing(Offset),
    /// Another follower has supplied the records at log end offset `end`.
    Supplied { end: Offset, follower: BrokerId, records: Bytes, expired: Option<Expired> },
}

/// One replicated partition.
#[derive(Debug)]
pub(super) struct Partition {
    pub(super) assignment: Assignment,
    pub(super) state: State,
    /// The number of failed attempts to extend the log since it last grew.
    pub(super) failures: u32,
    /// The offset of the corrupt batch that was logged last.
    pub(super) corrupt_at: Option<Offset>,
    /// When to ask for the leader's log start offset. Set while the log rejects writes: it does not
    /// fetch then, but must still delete what the leader has deleted, to free its disk.
    pub(super) list_at_ms: Option<u64>,
}

impl Partition {
    /// Whether the replication throttle applies. Producers wait for the ISR, so it is exempt.
    pub(super) fn is_throttled(&self) -> bool {
        self.assignment.throttled && !self.assignment.in_sync
    }

    /// How long the replica must wait for the throttle or the reassignment rate.
    pub(super) fn pause_ms(&self, conditions: Conditions) -> Option<u32> {
        let for_throttle = conditions.throttle_pause_ms.filter(|_| self.is_throttled());
        for_throttle.max(conditions.rate_pause_ms.filter(|_| self.assignment.rate_limited))
    }

    pub(super) fn backoff_ms(&self) -> u64 {
        BACKOFF.delay_ms(self.failures.saturating_add(1))
    }
}

/// Why a [`LogCommand`] was issued, which decides what its result means.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    /// To read the position or pass on the leader's offsets.
    Report,
    /// To truncate the log.
    Truncate,
    /// To append the leader's records at this log end offset.
    Append(Offset),
    /// To append another follower's records at this log end offset.
    Repair(Offset, BrokerId),
}

/// The commands of one round, in order, each with its purpose.
#[derive(Default)]
pub(super) struct Commands {
    issued: Vec<(PartitionId, Purpose)>,
    commands: Vec<LogCommand>,
}

impl Commands {
    /// Adds a command without the leader's offsets, and returns it so that they can be set.
    pub(super) fn push(
        &mut self,
        id: PartitionId,
        partition: &Partition,
        action: FollowerAction,
        purpose: Purpose,
    ) -> &mut LogCommand {
        self.issued.push((id, purpose));
        self.commands.push(LogCommand {
            partition: partition.assignment.partition.clone(),
            topic_id: id.topic_id,
            epoch: partition.assignment.epoch,
            action,
            committed: Offset::NONE,
            leader_start: Offset::NONE,
            expired: None,
            late_writes_start: None,
            dropped_end: Offset::ZERO,
        });
        self.commands.last_mut().expect("a command was just added")
    }
}

/// What the machine waits for. A repair fetch runs beside any of these.
#[derive(Debug)]
pub(super) enum Phase {
    /// Nothing, or the time at which to poll again.
    Idle { wake_ms: Option<u64> },
    /// The response to a Fetch.
    Fetching { sent_ms: u64, wait_ms: u32 },
    /// The response to a ListOffsets for these partitions.
    Listing(Vec<PartitionId>),
    /// The results of these commands.
    Applying(Vec<(PartitionId, Purpose)>),
}

/// The steps of a round, in order. Each runs once per round, so that none starves the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    ReadPositions,
    ListOffsets,
    Fetch,
}

/// What is known about the link to the leader.
#[derive(Debug, Default)]
pub(super) struct Link {
    /// Whether the current connection has served a partition. Only the leader of the requested
    /// epoch does that, which proves the peer's identity even if its handshake has none.
    pub(super) is_verified: bool,
    /// When the current, unverified connection first rejected a partition.
    pub(super) rejecting_since_ms: Option<u64>,
    /// When the current run of failures began.
    pub(super) failing_since_ms: Option<u64>,
    /// Whether that run has been logged.
    pub(super) is_logged: bool,
    /// No request is sent before this time.
    pub(super) retry_at_ms: u64,
}

/// The state machine of one replica fetcher. Call [`Self::poll`] after every input and at
/// [`Self::next_deadline`].
#[derive(Debug)]
pub struct FollowerMachine {
    pub(super) config: FollowerConfig,
    pub(super) partitions: BTreeMap<PartitionId, Partition>,
    /// The partitions whose state is not [`State::Fetching`].
    pub(super) waiting: BTreeSet<PartitionId>,
    /// The partitions outside the ISR. Every request lists them, because the leader considers an
    /// ISR expansion only then.
    pub(super) lagging: BTreeSet<PartitionId>,
    /// Assignment changes take effect between rounds, so that a response is always interpreted
    /// under the leader epoch of its request.
    pending: BTreeMap<PartitionId, Option<Assignment>>,
    pub(super) session: Session,
    pub(super) size: FetchSize,
    pub(super) link: Link,
    pub(super) phase: Phase,
    step: Step,
    /// The partition and the follower of the one repair fetch in flight.
    pub(super) repair: Option<(PartitionId, BrokerId)>,
    refresh_at_ms: u64,
}

impl FollowerMachine {
    /// Creates a machine without partitions.
    #[must_use]
    pub fn new(config: FollowerConfig) -> Self {
        Self {
            size: FetchSize::new(config.response_max_bytes),
            config,
            partitions: BTreeMap::new(),
            waiting: BTreeSet::new(),
            lagging: BTreeSet::new(),
            pending: BTreeMap::new(),
            session: Session::default(),
            link: Link::default(),
            phase: Phase::Idle { wake_ms: None },
            step: Step::ReadPositions,
            repair: None,
            refresh_at_ms: 0,
        }
    }

    /// Adds or updates a partition or, with `None`, removes it.
    pub fn on_assignment(&mut self, id: PartitionId, assignment: Option<Assignment>) {
        if assignment.is_some() || self.partitions.contains_key(&id) {
            self.pending.insert(id, assignment);
        } else {
            self.pending.remove(&id);
        }
    }

    /// Whether any partition is outside the ISR; otherwise the throttle is irrelevant.
    #[must_use]
    pub fn may_throttle(&self) -> bool {
        !self.lagging.is_empty() || !self.pending.is_empty()
    }

    /// When [`Self::poll`] has something to do without further input, in monotonic milliseconds.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        match self.phase {
            Phase::Idle { wake_ms } => wake_ms,
            Phase::Fetching { .. } | Phase::Listing(_) | Phase::Applying(_) => None,
        }
    }

    /// Whether no step is in flight.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle { .. })
    }

    /// Starts the next step, unless one is in flight.
    pub fn poll(&mut self, now: Tick, conditions: Conditions, out: &mut Vec<FollowerOutput>) {
        if self.is_idle() {
            self.take_assignments(out);
            // The next request empties the session's lists.
            self.validate();
            self.phase = self.next_phase(now.monotonic_ms, conditions, out);
        } else {
            self.validate();
        }
    }

    fn next_phase(
        &mut self,
        now_ms: u64,
        conditions: Conditions,
        out: &mut Vec<FollowerOutput>,
    ) -> Phase {
        if self.partitions.is_empty() {
            return Phase::Idle { wake_ms: None };
        }
        if now_ms < self.link.retry_at_ms {
            return Phase::Idle { wake_ms: Some(self.link.retry_at_ms) };
        }
        if conditions.is_paused {
            return Phase::Idle { wake_ms: Some(now_ms + CONDITIONS_POLL_MS) };
        }
        if self.step == Step::ReadPositions {
            self.step = Step::ListOffsets;
            let commands = self.local_commands(now_ms);
            if let Some(phase) = Self::apply(commands, out) {
                return phase;
            }
        }
        let Some(broker_epoch) = conditions.broker_epoch else {
            self.step = Step::ReadPositions;
            self.session.reset();
            return Phase::Idle { wake_ms: Some(now_ms + CONDITIONS_POLL_MS) };
        };
        if self.step == Step::ListOffsets {
            self.step = Step::Fetch;
            if let Some(phase) = self.list_offsets(now_ms, out) {
                return phase;
            }
        }
        self.step = Step::ReadPositions;
        if self.waiting.len() == self.partitions.len() {
            let due = |partition: &Partition| match partition.state {
                State::Paused { until_ms } => Some(until_ms),
                State::OutOfRange { .. } | State::Supplied { .. } => Some(now_ms),
                State::Fetching(_) | State::Repairing(_) => None,
            };
            return Phase::Idle { wake_ms: self.partitions.values().filter_map(due).min() };
        }
        self.fetch(now_ms, broker_epoch, conditions, out)
    }

    /// The commands that need no response from the leader.
    fn local_commands(&mut self, now_ms: u64) -> Commands {
        let mut commands = Commands::default();
        for id in &self.waiting {
            let partition = self.partitions.get(id).expect("a waiting partition is assigned");
            match &partition.state {
                State::Paused { until_ms } if *until_ms <= now_ms => {
                    commands.push(*id, partition, FollowerAction::ReportPosition, Purpose::Report);
                }
                State::Supplied { end, follower, records, expired } => {
                    let action = FollowerAction::Append(records.clone());
                    commands
                        .push(*id, partition, action, Purpose::Repair(*end, *follower))
                        .expired = *expired;
                }
                _ => {}
            }
        }
        if self.config.serves_consumers && now_ms >= self.refresh_at_ms {
            self.refresh_at_ms = now_ms + REFRESH_MS;
            for (id, partition) in &self.partitions {
                if matches!(partition.state, State::Fetching(_)) {
                    commands.push(*id, partition, FollowerAction::ReportPosition, Purpose::Report);
                }
            }
        }
        commands
    }

    /// Issues `commands`, if there are any, and returns the phase that awaits their results.
    pub(super) fn apply(commands: Commands, out: &mut Vec<FollowerOutput>) -> Option<Phase> {
        let Commands { issued, commands } = commands;
        if commands.is_empty() {
            return None;
        }
        out.push(FollowerOutput::Apply(commands));
        Some(Phase::Applying(issued))
    }

    fn take_assignments(&mut self, out: &mut Vec<FollowerOutput>) {
        if self.pending.is_empty() {
            return;
        }
        for (id, assignment) in std::mem::take(&mut self.pending) {
            match assignment {
                Some(assignment) => self.assign(id, assignment),
                None => self.remove(id),
            }
        }
        if self.partitions.is_empty() {
            self.session.reset();
            self.link = Link::default();
            out.push(FollowerOutput::Disconnect);
        }
    }

    fn assign(&mut self, id: PartitionId, assignment: Assignment) {
        let in_sync = assignment.in_sync;
        match self.partitions.get_mut(&id) {
            Some(known) if known.assignment.epoch == assignment.epoch => {
                let has_left_isr = known.assignment.in_sync && !in_sync;
                known.assignment = assignment;
                // The replica may have left the ISR because its disk is full. It must not fetch its
                // way back in before its log confirms that it accepts writes.
                if has_left_isr && matches!(known.state, State::Fetching(_)) {
                    self.set_state(id, State::Paused { until_ms: 0 });
                }
            }
            _ => {
                self.remove(id);
                let state = State::Paused { until_ms: 0 };
                let partition = Partition {
                    assignment,
                    state,
                    failures: 0,
                    corrupt_at: None,
                    list_at_ms: None,
                };
                self.partitions.insert(id, partition);
                self.waiting.insert(id);
                // Producers may be waiting for this replica, so skip any backoff.
                self.link.retry_at_ms = 0;
                self.step = Step::ReadPositions;
            }
        }
        if in_sync {
            self.lagging.remove(&id);
        } else {
            self.lagging.insert(id);
        }
    }

    fn remove(&mut self, id: PartitionId) {
        if self.partitions.remove(&id).is_some() && !self.waiting.remove(&id) {
            self.session.remove(id);
        }
        self.lagging.remove(&id);
    }

    pub(super) fn partition_mut(&mut self, id: PartitionId) -> &mut Partition {
        self.partitions.get_mut(&id).expect("assignments do not change during a round")
    }

    /// Changes a partition's state, and keeps exactly the fetching partitions in the session.
    pub(super) fn set_state(&mut self, id: PartitionId, state: State) {
        let is_fetching = matches!(state, State::Fetching(_));
        let previous = std::mem::replace(&mut self.partition_mut(id).state, state);
        if is_fetching {
            if !matches!(previous, State::Fetching(_)) {
                self.waiting.remove(&id);
            }
            self.session.changed.push(id);
        } else if self.waiting.insert(id) {
            self.session.remove(id);
        }
    }
}
