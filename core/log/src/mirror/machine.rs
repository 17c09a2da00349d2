//! The state of a mirror fetcher, and the choice of its next steps.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use ottla_metadata::mirror::PartitionProgress;
use ottla_wire::base::{BrokerId, Offset, Tick, TopicPartition};

use super::partition::{Partition, State};
use super::{Assignment, MirrorCommand, MirrorOutput, MirrorWrite, SourceBroker, Ticket};

/// The exchange with one broker of the source.
pub(super) struct Exchange {
    pub(super) broker: SourceBroker,
    /// The partitions of the request in flight.
    pub(super) requested: Vec<Ticket>,
    /// Whether a request or its appends are in flight.
    pub(super) is_busy: bool,
    /// Whether the last response had records.
    pub(super) is_active: bool,
}

/// The state machine that copies one mirror's partitions on one broker.
#[derive(Default)]
pub struct MirrorMachine {
    /// The source's cluster id; empty if it has none.
    pub(super) cluster_id: String,
    pub(super) partitions: BTreeMap<Ticket, Partition>,
    last_ticket: Ticket,
    pub(super) exchanges: BTreeMap<BrokerId, Exchange>,
    pub(super) awaits_metadata: bool,
    /// The earliest time of the next Metadata request.
    pub(super) metadata_at_ms: u64,
    /// The throttle, in bytes per second.
    pub(super) rate: Option<NonZeroU64>,
    /// When the throttle allows the next fetch, in monotonic microseconds.
    pub(super) fetch_at_us: u64,
    pub(super) responses: u64,
    pub(super) fetched_bytes: u64,
    deadline_ms: Option<u64>,
}

impl MirrorMachine {
    /// Creates the machine for the source with this cluster id, which is empty if it has none.
    #[must_use]
    pub fn new(cluster_id: String) -> Self {
        Self { cluster_id, ..Self::default() }
    }

    /// Sets the throttle, in bytes per second.
    pub fn set_rate(&mut self, rate: Option<NonZeroU64>) {
        if std::mem::replace(&mut self.rate, rate) != rate {
            self.fetch_at_us = 0;
        }
    }

    /// Replaces the set of partitions. Those whose assignment is unchanged are not interrupted.
    pub fn assign(&mut self, assignments: Vec<Assignment>) {
        let mut known: BTreeMap<_, _> = std::mem::take(&mut self.partitions)
            .into_iter()
            .map(|(ticket, it)| (it.assignment.partition.clone(), (ticket, it)))
            .collect();
        for assignment in assignments {
            self.last_ticket.0 += 1;
            let (ticket, partition) = match known.remove(&assignment.partition) {
                Some((ticket, same)) if same.assignment == assignment => (ticket, same),
                Some((_, changed)) => (self.last_ticket, changed.reassigned(assignment)),
                None => (self.last_ticket, Partition::new(assignment)),
            };
            self.partitions.insert(ticket, partition);
        }
    }

    /// Starts whatever is due. Call it after every input, and at [`Self::next_deadline`].
    pub fn poll(&mut self, now: Tick, out: &mut Vec<MirrorOutput>) {
        let now_ms = now.monotonic_ms;
        let mut deadline_ms = None::<u64>;
        let mut is_due = |at_ms: u64| {
            if now_ms < at_ms {
                deadline_ms = Some(deadline_ms.map_or(at_ms, |it| it.min(at_ms)));
            }
            at_ms <= now_ms
        };
        let mut commands = Vec::new();
        let mut by_leader = BTreeMap::<BrokerId, Vec<Ticket>>::new();
        let mut lacks_leader = false;
        for (ticket, partition) in &mut self.partitions {
            match (partition.state, partition.leader) {
                (State::Waiting { until_ms }, _) if is_due(until_ms) => {
                    partition.state = State::Locating;
                    commands.push(command(*ticket, partition, MirrorWrite::Locate));
                }
                _ if partition.assignment.is_paused => {}
                (State::Ready | State::OutOfRange, None) => lacks_leader = true,
                (State::Ready | State::OutOfRange, Some(leader)) => {
                    by_leader.entry(leader.broker).or_default().push(*ticket);
                }
                _ => {}
            }
        }
        if !commands.is_empty() {
            out.push(MirrorOutput::Apply { source: None, commands });
        }
        if lacks_leader && !self.awaits_metadata && is_due(self.metadata_at_ms) {
            self.awaits_metadata = true;
            out.push(MirrorOutput::Metadata(self.metadata_request()));
        }
        if !by_leader.is_empty() && is_due(self.fetch_at_us / 1_000) {
            for (broker, tickets) in by_leader {
                out.extend(self.request(broker, tickets));
            }
        }
        self.deadline_ms = deadline_ms;
    }

    /// When [`Self::poll`] next has something to do without an input.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        self.deadline_ms
    }

    /// The known brokers of the source.
    pub fn brokers(&self) -> impl Iterator<Item = &SourceBroker> {
        self.exchanges.values().map(|exchange| &exchange.broker)
    }

    /// The progress of every partition.
    #[must_use]
    pub fn progress(&self, now: Tick) -> Vec<PartitionProgress> {
        self.partitions.values().map(|partition| partition.progress(now)).collect()
    }

    /// A partition that has not been copied for some seconds, with the reason.
    #[must_use]
    pub fn first_error(&self, now: Tick) -> Option<(&TopicPartition, &str)> {
        self.partitions.values().find_map(|it| Some((&it.assignment.partition, it.error(now)?)))
    }

    /// The bytes of records that the source has sent.
    #[must_use]
    pub fn fetched_bytes(&self) -> u64 {
        self.fetched_bytes
    }
}

pub(super) fn command(ticket: Ticket, partition: &Partition, write: MirrorWrite) -> MirrorCommand {
    let assignment = partition.assignment.clone();
    MirrorCommand { ticket, assignment, write, missed: None, dropped_end: Offset::ZERO }
}
