//! The open logs of one storage actor, by id.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_log::storage::PartitionLog;
use ottla_runtime::serial;
use ottla_wire::base::{HashMap, Offset, TopicId, TopicPartition};

use super::Waiting;
use super::commit_evidence::CommitEvidence;
use super::events::{LogAppended, LogFollowed, LogOwner};
use super::follow::FollowLog;
use super::handles::HandleUse;
use super::messages::{AppendLog, AwaitingScan, HighWatermark, LogId, LogSize, MoveLogStart};
use super::offload::Offloaded;
use super::swap::PendingSwap;
use super::write_back::{Dirty, DirtyShare};

/// One open log.
pub(super) struct Slot {
    pub(super) log: PartitionLog,
    pub(super) topic_id: TopicId,
    pub(super) partition: Arc<dyn LogOwner>,
    pub(super) high_watermark: Arc<HighWatermark>,
    pub(super) commits: CommitEvidence,
    /// Whether an fsync is in flight; at most one per log.
    pub(super) flushing: bool,
    /// Whether another fsync must follow the one in flight.
    pub(super) flush_again: bool,
    pub(super) waiting: Waiting,
    pub(super) handles: HandleUse,
    /// The queued appends, to be written together.
    pub(super) inbox: Vec<AppendLog>,
    /// This log's share of the directory's dirty bytes.
    pub(super) dirty: DirtyShare,
    /// Whether the log is in `Sweep::touched`, the list of logs whose checkpoint entries must be
    /// updated.
    pub(super) touched: bool,
    /// Whether the log is in `Sweep::unsynced`, the list of logs that `flush.ms` will fsync.
    pub(super) unsynced: bool,
    /// A pending advance of the log start offset, applied once the log is fsynced up to this
    /// offset.
    pub(super) pending_log_start: Option<(Offset, MoveLogStart)>,
    /// The requests that wait for a corruption scan.
    pub(super) awaiting_scan: Vec<AwaitingScan>,
    /// The message from the replica fetcher (such as an append or a truncation) that is about to be
    /// applied to this log.
    pub(super) following: Option<FollowLog>,
    /// The future replica that is about to replace this log.
    pub(super) pending_swap: Option<Box<PendingSwap>>,
}

/// The reply to a partition after a write.
pub(super) enum WriteReply {
    Appended(LogAppended),
    Followed(LogFollowed),
}

impl WriteReply {
    pub(super) fn send(self, partition: &dyn LogOwner) {
        match self {
            Self::Appended(appended) => partition.notify(appended),
            Self::Followed(followed) => partition.notify(followed),
        }
    }
}

/// A reply that is held until the log is fsynced up to an offset.
pub(super) struct PendingReply {
    pub(super) upto: Offset,
    pub(super) reply: WriteReply,
}

impl Slot {
    pub(super) fn new(
        log: PartitionLog,
        topic_id: TopicId,
        partition: Arc<dyn LogOwner>,
        high_watermark: Arc<HighWatermark>,
        dirty: &Arc<Dirty>,
    ) -> Self {
        Self {
            log,
            topic_id,
            partition,
            high_watermark,
            commits: CommitEvidence::default(),
            flushing: false,
            flush_again: false,
            waiting: VecDeque::new(),
            handles: HandleUse::default(),
            inbox: Vec::new(),
            dirty: DirtyShare::new(dirty),
            touched: false,
            unsynced: false,
            pending_log_start: None,
            awaiting_scan: Vec::new(),
            following: None,
            pending_swap: None,
        }
    }

    /// Whether a reply waits for an fsync.
    pub(super) fn awaits_sync(&self) -> bool {
        !self.waiting.is_empty() || self.pending_log_start.is_some()
    }

    /// Takes the pending advance of the log start offset, if its fsync is done.
    pub(super) fn take_synced_move(&mut self) -> Option<MoveLogStart> {
        let reached = self.log.log().recovery_point();
        self.pending_log_start.take_if(|(upto, _)| *upto <= reached).map(|(_, message)| message)
    }

    /// Takes the next reply whose fsync is done.
    pub(super) fn pop_synced(&mut self) -> Option<WriteReply> {
        let first = self.waiting.front()?;
        if first.upto > self.log.log().recovery_point() {
            return None;
        }
        self.waiting.pop_front().map(|synced| synced.reply)
    }
}

/// The open logs of one storage actor, by `LogId` and by partition.
#[derive(Default)]
pub(super) struct Slots {
    slots: Vec<Option<(u64, SlotState)>>,
    free: Vec<u32>,
    names: HashMap<TopicPartition, LogId>,
    /// The number of logs that worker threads currently hold.
    offloaded: usize,
}

/// Whether the storage actor or a worker thread holds an open log.
enum SlotState {
    Here(Box<Slot>),
    /// A worker thread holds the log; this is its placeholder.
    Offloaded(Box<Offloaded>),
}

impl Slots {
    pub(super) fn insert(&mut self, slot: Slot) -> LogId {
        // Serials are never reused, so a stale [`LogId`] matches no slot.
        let serial = serial();
        let name = slot.log.log().partition().clone();
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            u32::try_from(self.slots.len() - 1).unwrap_or(u32::MAX)
        });
        if let Some(state) = self.slots.get_mut(index as usize) {
            *state = Some((serial, SlotState::Here(Box::new(slot))));
        }
        let id = LogId { index, serial };
        self.names.insert(name, id);
        id
    }

    fn state_mut(&mut self, id: LogId) -> Option<&mut SlotState> {
        match self.slots.get_mut(id.index as usize) {
            Some(Some((serial, state))) if *serial == id.serial => Some(state),
            _ => None,
        }
    }

    /// Returns the open log with this id, unless it was removed or a worker thread holds it.
    pub(super) fn get_mut(&mut self, id: LogId) -> Option<&mut Slot> {
        match self.state_mut(id) {
            Some(SlotState::Here(slot)) => Some(slot),
            _ => None,
        }
    }

    /// Returns the placeholder of a log that a worker thread holds.
    pub(super) fn offloaded(&mut self, id: LogId) -> Option<&mut Offloaded> {
        match self.state_mut(id) {
            Some(SlotState::Offloaded(offloaded)) => Some(offloaded),
            _ => None,
        }
    }

    /// Whether a worker thread holds any of the logs.
    pub(super) fn any_offloaded(&self) -> bool {
        self.offloaded > 0
    }

    /// Takes a log out to hand it to a worker thread, and leaves a placeholder.
    pub(super) fn take_for_offload(&mut self, id: LogId) -> Option<Box<Slot>> {
        let state = self.state_mut(id)?;
        let SlotState::Here(slot) = state else { return None };
        let offloaded = SlotState::Offloaded(Box::new(Offloaded::of(slot)));
        let SlotState::Here(slot) = std::mem::replace(state, offloaded) else { return None };
        self.offloaded += 1;
        Some(slot)
    }

    /// Puts back a log that a worker thread has returned, and returns its placeholder. Returns the
    /// log's `Slot` as the error if the placeholder is gone.
    pub(super) fn put_back(
        &mut self,
        id: LogId,
        slot: Box<Slot>,
    ) -> Result<Box<Offloaded>, Box<Slot>> {
        let Some(state @ SlotState::Offloaded(_)) = self.state_mut(id) else { return Err(slot) };
        match std::mem::replace(state, SlotState::Here(slot)) {
            SlotState::Offloaded(offloaded) => {
                self.offloaded -= 1;
                Ok(offloaded)
            }
            SlotState::Here(slot) => Err(slot),
        }
    }

    pub(super) fn by_name(&self, partition: &TopicPartition) -> Option<LogId> {
        self.names.get(partition).copied()
    }

    /// Removes an open log; `None` if it is already removed or a worker thread holds it.
    pub(super) fn remove(&mut self, id: LogId) -> Option<Slot> {
        self.get_mut(id)?;
        let (_, SlotState::Here(slot)) = self.slots.get_mut(id.index as usize)?.take()? else {
            return None;
        };
        self.free.push(id.index);
        self.names.remove(slot.log.log().partition());
        Some(*slot)
    }

    /// Removes all open logs, and the placeholders of those that worker threads hold.
    pub(super) fn drain(&mut self) -> (Vec<Slot>, Vec<Offloaded>) {
        self.names.clear();
        self.free.clear();
        self.offloaded = 0;
        let (mut here, mut offloaded) = (Vec::new(), Vec::new());
        for (_, state) in self.slots.drain(..).flatten() {
            match state {
                SlotState::Here(slot) => here.push(*slot),
                SlotState::Offloaded(kept) => offloaded.push(*kept),
            }
        }
        (here, offloaded)
    }

    /// The size of every log.
    pub(super) fn sizes(&self) -> Vec<LogSize> {
        let known = self.names.iter().filter_map(|(partition, id)| {
            let (_, state) = self.slots.get(id.index as usize)?.as_ref()?;
            Some(match state {
                SlotState::Here(slot) => Offloaded::of(slot).size(partition),
                SlotState::Offloaded(offloaded) => offloaded.size(partition),
            })
        });
        known.collect()
    }

    pub(super) fn ids(&self) -> Vec<LogId> {
        self.names.values().copied().collect()
    }
}
