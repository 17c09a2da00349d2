//! The open logs of one storage actor, by id.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use ottla_log::storage::PartitionLog;
use ottla_runtime::{ReplyPort, serial};
use ottla_wire::base::{HashMap, LeaderEpoch, Offset, TopicId, TopicPartition};

use super::Waiting;
use super::checkpoint::CheckpointStage;
use super::commit_evidence::CommitEvidence;
use super::events::{LogAppended, LogFlushed, LogFollowed, LogOwner};
use super::group_commit::GroupCommit;
use super::handles::HandleUse;
use super::messages::{AppendLog, HighWatermark, LogId, LogSize};
use super::offload::Offloaded;
use super::ops::{LogOp, OpQueue, Wait};
use super::room::Admission;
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
    /// Whether the journal has a job of this log. An fsync may be in flight beside it.
    pub(super) journaling: bool,
    /// The leader epoch, from its beginning until the log follows another replica.
    pub(super) leader_epoch: Option<LeaderEpoch>,
    /// The flushed offset that the partition has been told in that epoch.
    pub(super) reported_flushed: Option<Offset>,
    pub(super) group_commit: GroupCommit,
    pub(super) checkpoint: CheckpointStage,
    /// The replies to completed writes that wait for an fsync.
    pub(super) waiting: Waiting,
    /// The cleaner's pass and the transactions that wait for an fsync up to an offset. Unlike
    /// `waiting`, they delay no reply to a write.
    pub(super) sync_waiters: Vec<(Offset, ReplyPort<Option<()>>)>,
    pub(super) handles: HandleUse,
    /// The accepted appends that make up the next write.
    pub(super) inbox: Vec<AppendLog>,
    /// When the last write was, if it had a single append.
    pub(super) single_write_ms: Option<u64>,
    /// This log's share of the directory's dirty bytes.
    pub(super) dirty: DirtyShare,
    /// Alive while the scrubber reads the active segment.
    pub(super) scrubber: Weak<()>,
    /// Whether the log is in `Sweep::touched`, the list of logs whose checkpoint entries must be
    /// updated.
    pub(super) touched: bool,
    /// Whether the log is in `Sweep::unsynced`, the list of logs that `flush.ms` will fsync.
    pub(super) unsynced: bool,
    /// Whether the log is in `Sweep::deleting`, the list of logs with files to delete.
    pub(super) deleting: bool,
    /// Whether the log has damage that another replica may be able to repair.
    pub(super) awaits_repair: bool,
    /// Whether the partition has been mirrored since the log was opened.
    pub(super) was_mirrored: bool,
    /// The offset at which the log caught up, as a replica that a reassignment is adding.
    pub(super) copied_upto: Option<Offset>,
    /// The bytes for which a copy has found no room; 0 unless it is paused.
    pub(super) awaited_room: u64,
    /// The monotonic time from which a paused mirror may next look at its source.
    pub(super) next_probe_ms: u64,
    /// The room for the copied records that are being written.
    pub(super) admission: Option<Admission>,
    /// The end of a lost tail that the log has dropped as a follower, until it leads.
    pub(super) dropped_tail_end: Option<Offset>,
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
            journaling: false,
            leader_epoch: None,
            reported_flushed: None,
            group_commit: GroupCommit::default(),
            checkpoint: CheckpointStage::Unlisted,
            waiting: VecDeque::new(),
            sync_waiters: Vec::new(),
            handles: HandleUse::default(),
            inbox: Vec::new(),
            single_write_ms: None,
            dirty: DirtyShare::new(dirty),
            scrubber: Weak::new(),
            touched: false,
            unsynced: false,
            deleting: false,
            awaits_repair: false,
            was_mirrored: false,
            copied_upto: None,
            awaited_room: 0,
            next_probe_ms: 0,
            admission: None,
            dropped_tail_end: None,
        }
    }

    /// Whether a write may have to wait for a direct read of the scrubber.
    pub(super) fn is_being_scrubbed(&self) -> bool {
        self.scrubber.strong_count() > 0
    }

    /// Whether the log is fsynced up to `upto`, or as far as a truncation has left of that.
    pub(super) fn is_synced(&self, upto: Offset) -> bool {
        let log = self.log.log();
        upto.min(log.log_end_offset()) <= log.flushed_offset()
    }

    /// The leader epoch, if the high watermark waits for this log's flushes.
    pub(super) fn committing_epoch(&self) -> Option<LeaderEpoch> {
        self.leader_epoch.filter(|_| self.log.log().config().fsync)
    }

    /// Whether the high watermark waits for a flush now.
    pub(super) fn awaits_commit(&self) -> bool {
        self.committing_epoch().is_some() && !self.is_synced(Offset(i64::MAX))
    }

    /// Whether anything waits for a flush.
    pub(super) fn awaits_sync(&self) -> bool {
        self.awaits_commit() || !self.waiting.is_empty() || !self.sync_waiters.is_empty()
    }

    /// Tells a leader's partition the flushed offset, unless it knows it.
    pub(super) fn report_flushed(&mut self) {
        let upto = self.log.log().flushed_offset();
        if let Some(epoch) = self.committing_epoch()
            && self.reported_flushed.replace(upto) != Some(upto)
        {
            self.partition.notify(LogFlushed { epoch, upto });
        }
    }

    /// Replies to the `sync_waiters` whose fsync is done.
    pub(super) fn release_sync_waiters(&mut self) {
        let done = self.sync_waiters.iter().take_while(|(upto, _)| self.is_synced(*upto)).count();
        self.sync_waiters.drain(..done).for_each(|(_, reply)| reply.send(Some(())));
    }

    /// Takes the next reply whose fsync is done.
    pub(super) fn pop_synced(&mut self) -> Option<WriteReply> {
        let first = self.waiting.front()?;
        if !self.is_synced(first.upto) {
            return None;
        }
        self.waiting.pop_front().map(|synced| synced.reply)
    }
}

/// The open logs of one storage actor, by `LogId` and by partition.
#[derive(Default)]
pub(super) struct Slots {
    slots: Vec<Option<Entry>>,
    free: Vec<u32>,
    names: HashMap<TopicPartition, LogId>,
    /// The number of logs that worker threads currently hold.
    offloaded: usize,
    /// The operations that were queued for logs that are gone.
    orphans: VecDeque<(LogId, LogOp)>,
}

struct Entry {
    serial: u64,
    state: SlotState,
    queue: OpQueue,
}

/// Where a log is.
pub(super) enum Place<'a> {
    Here(&'a mut Slot),
    /// A worker thread holds it, and will return it.
    Offloaded,
    /// It has been closed, deleted or moved, or its directory has failed.
    Gone,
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
        if let Some(entry) = self.slots.get_mut(index as usize) {
            *entry = Some(Entry {
                serial,
                state: SlotState::Here(Box::new(slot)),
                queue: OpQueue::default(),
            });
        }
        let id = LogId { index, serial };
        self.names.insert(name, id);
        id
    }

    fn entry(&mut self, id: LogId) -> Option<&mut Entry> {
        self.slots.get_mut(id.index as usize)?.as_mut().filter(|entry| entry.serial == id.serial)
    }

    fn state_mut(&mut self, id: LogId) -> Option<&mut SlotState> {
        self.entry(id).map(|entry| &mut entry.state)
    }

    /// Finds a log, for work that does not go through its queue.
    pub(super) fn locate(&mut self, id: LogId) -> Place<'_> {
        match self.state_mut(id) {
            Some(SlotState::Here(slot)) => Place::Here(slot),
            Some(SlotState::Offloaded(_)) => Place::Offloaded,
            None => Place::Gone,
        }
    }

    /// Returns the log of a running operation; `None` if it is gone. No operation runs while a
    /// worker thread holds its log.
    pub(super) fn get_mut(&mut self, id: LogId) -> Option<&mut Slot> {
        let place = self.locate(id);
        debug_assert!(!matches!(place, Place::Offloaded), "an operation on an offloaded log");
        if let Place::Here(slot) = place { Some(slot) } else { None }
    }

    /// Returns a log if it is here and none of its segments is being replaced.
    pub(super) fn idle(&mut self, id: LogId) -> Option<&mut Slot> {
        match self.locate(id) {
            Place::Here(slot) if slot.log.log().replacing().is_none() => Some(slot),
            _ => None,
        }
    }

    /// Whether any operation on a log can run at once, without a look at its queue.
    pub(super) fn is_ready(&mut self, id: LogId) -> bool {
        self.entry(id).is_some_and(|entry| match &entry.state {
            SlotState::Here(slot) => entry.queue.is_empty() && slot.log.log().replacing().is_none(),
            SlotState::Offloaded(_) => false,
        })
    }

    /// The queue of a log that is not gone.
    pub(super) fn queue(&mut self, id: LogId) -> Option<&mut OpQueue> {
        self.entry(id).map(|entry| &mut entry.queue)
    }

    pub(super) fn enqueue(&mut self, id: LogId, op: LogOp, wait: Wait) {
        match self.queue(id) {
            Some(queue) => queue.push(op, wait),
            None => self.orphans.push_back((id, op)),
        }
    }

    /// Takes the next queued operation of a log that can run now.
    pub(super) fn pop_ready(&mut self, id: LogId) -> Option<LogOp> {
        let Entry { state: SlotState::Here(slot), queue, .. } = self.entry(id)? else {
            return None;
        };
        queue.pop_ready(slot)
    }

    pub(super) fn pop_orphan(&mut self) -> Option<(LogId, LogOp)> {
        self.orphans.pop_front()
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

    /// Puts back a log that a worker thread has returned; the error holds it if it is gone.
    pub(super) fn put_back(&mut self, id: LogId, slot: Box<Slot>) -> Result<(), Box<Slot>> {
        let Some(state @ SlotState::Offloaded(_)) = self.state_mut(id) else { return Err(slot) };
        *state = SlotState::Here(slot);
        self.offloaded -= 1;
        Ok(())
    }

    pub(super) fn by_name(&self, partition: &TopicPartition) -> Option<LogId> {
        self.names.get(partition).copied()
    }

    /// Removes the log of a running operation; `None` if it is gone. Its queued operations become
    /// orphans.
    pub(super) fn remove(&mut self, id: LogId) -> Option<Slot> {
        self.get_mut(id)?;
        let Entry { state, queue, .. } = self.slots.get_mut(id.index as usize)?.take()?;
        let SlotState::Here(slot) = state else { return None };
        self.orphans.extend(queue.into_ops().map(|op| (id, op)));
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
        for (index, entry) in (0..).zip(self.slots.drain(..)) {
            let Some(Entry { serial, state, queue }) = entry else { continue };
            self.orphans.extend(queue.into_ops().map(|op| (LogId { index, serial }, op)));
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
            let state = &self.slots.get(id.index as usize)?.as_ref()?.state;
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
