//! The open logs of one storage actor, by number.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_log::storage::PartitionLog;
use ottla_runtime::serial;
use ottla_wire::base::{HashMap, Offset, TopicId, TopicPartition};

use super::Waiting;
use super::events::{LogAppended, LogFollowed, LogOwner};
use super::follow::FollowLog;
use super::handles::HandleUse;
use super::leaving::Leaving;
use super::lending::Lent;
use super::messages::{AppendLog, HighWatermark, LogId, LogSize, MoveLogStart, Puzzled};
use super::write_back::{Dirty, Share};

/// One open log.
pub(super) struct Slot {
    pub(super) log: PartitionLog,
    pub(super) topic_id: TopicId,
    pub(super) partition: Arc<dyn LogOwner>,
    pub(super) high_watermark: Arc<HighWatermark>,
    /// A sync is under way: at most one for each log.
    pub(super) flushing: bool,
    /// Another is to follow it.
    pub(super) flush_again: bool,
    pub(super) waiting: Waiting,
    pub(super) handles: HandleUse,
    /// Appends that are to be written together.
    pub(super) inbox: Vec<AppendLog>,
    /// What it has written that the disk may not have.
    pub(super) dirty: Share,
    /// Noted for the next checkpoint.
    pub(super) touched: bool,
    /// Noted for the next look at `flush.ms`.
    pub(super) unsynced: bool,
    /// The start is to be moved when the log is on disk up to an offset.
    pub(super) moving: Option<(Offset, MoveLogStart)>,
    /// What waits until a damaged segment has been read whole.
    pub(super) puzzled: Vec<Puzzled>,
    /// What its leader's log asks of it.
    pub(super) following: Option<FollowLog>,
    /// The copy that is to take its place.
    pub(super) leaving: Option<Box<Leaving>>,
}

/// What its partition is told of a write.
pub(super) enum Answer {
    Appended(LogAppended),
    Followed(LogFollowed),
}

impl Answer {
    pub(super) fn give(self, partition: &dyn LogOwner) {
        match self {
            Self::Appended(appended) => partition.notify(appended),
            Self::Followed(followed) => partition.notify(followed),
        }
    }
}

/// A write that is answered when the log is on disk up to an offset.
pub(super) struct Synced {
    pub(super) upto: Offset,
    pub(super) answer: Answer,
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
            flushing: false,
            flush_again: false,
            waiting: VecDeque::new(),
            handles: HandleUse::default(),
            inbox: Vec::new(),
            dirty: Share::new(dirty),
            touched: false,
            unsynced: false,
            moving: None,
            puzzled: Vec::new(),
            following: None,
            leaving: None,
        }
    }

    /// Whether an answer waits for a sync.
    pub(super) fn awaits_sync(&self) -> bool {
        !self.waiting.is_empty() || self.moving.is_some()
    }

    /// The move of the start, if the sync it waited for is done.
    pub(super) fn take_synced_move(&mut self) -> Option<MoveLogStart> {
        let reached = self.log.log().recovery_point();
        self.moving.take_if(|(upto, _)| *upto <= reached).map(|(_, message)| message)
    }

    /// The next answer whose sync is done.
    pub(super) fn pop_synced(&mut self) -> Option<Answer> {
        let first = self.waiting.front()?;
        if first.upto > self.log.log().recovery_point() {
            return None;
        }
        self.waiting.pop_front().map(|synced| synced.answer)
    }
}

/// Slots by number and by name.
#[derive(Default)]
pub(super) struct Slots {
    slots: Vec<Option<(u64, Place)>>,
    free: Vec<u32>,
    names: HashMap<TopicPartition, LogId>,
    /// How many are lent.
    lent: usize,
}

/// Where a slot is.
enum Place {
    Here(Box<Slot>),
    /// With a helper thread.
    Lent(Box<Lent>),
}

impl Slots {
    pub(super) fn insert(&mut self, slot: Slot) -> LogId {
        // It never comes again, so that a stale [`LogId`] names nothing.
        let serial = serial();
        let name = slot.log.log().partition().clone();
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            u32::try_from(self.slots.len() - 1).unwrap_or(u32::MAX)
        });
        if let Some(place) = self.slots.get_mut(index as usize) {
            *place = Some((serial, Place::Here(Box::new(slot))));
        }
        let id = LogId { index, serial };
        self.names.insert(name, id);
        id
    }

    fn place(&mut self, id: LogId) -> Option<&mut Place> {
        match self.slots.get_mut(id.index as usize) {
            Some(Some((serial, place))) if *serial == id.serial => Some(place),
            _ => None,
        }
    }

    /// The slot, unless it is gone or lent.
    pub(super) fn get_mut(&mut self, id: LogId) -> Option<&mut Slot> {
        match self.place(id) {
            Some(Place::Here(slot)) => Some(slot),
            _ => None,
        }
    }

    /// What is kept of a slot that is lent.
    pub(super) fn lent(&mut self, id: LogId) -> Option<&mut Lent> {
        match self.place(id) {
            Some(Place::Lent(lent)) => Some(lent),
            _ => None,
        }
    }

    /// Whether any slot is lent.
    pub(super) fn any_lent(&self) -> bool {
        self.lent > 0
    }

    /// Takes a slot out for a while.
    pub(super) fn lend(&mut self, id: LogId) -> Option<Box<Slot>> {
        let place = self.place(id)?;
        let Place::Here(slot) = place else { return None };
        let lent = Place::Lent(Box::new(Lent::of(slot)));
        let Place::Here(slot) = std::mem::replace(place, lent) else { return None };
        self.lent += 1;
        Some(slot)
    }

    /// Puts a slot back that was lent, and tells what was kept of it; gives the slot back if its
    /// place is gone.
    pub(super) fn put_back(&mut self, id: LogId, slot: Box<Slot>) -> Result<Box<Lent>, Box<Slot>> {
        let Some(place @ Place::Lent(_)) = self.place(id) else { return Err(slot) };
        match std::mem::replace(place, Place::Here(slot)) {
            Place::Lent(lent) => {
                self.lent -= 1;
                Ok(lent)
            }
            Place::Here(slot) => Err(slot),
        }
    }

    pub(super) fn by_name(&self, partition: &TopicPartition) -> Option<LogId> {
        self.names.get(partition).copied()
    }

    /// Gives a slot up; none if it is gone or lent.
    pub(super) fn remove(&mut self, id: LogId) -> Option<Slot> {
        self.get_mut(id)?;
        let (_, Place::Here(slot)) = self.slots.get_mut(id.index as usize)?.take()? else {
            return None;
        };
        self.free.push(id.index);
        self.names.remove(slot.log.log().partition());
        Some(*slot)
    }

    /// Gives all slots up, and what is kept of those that are lent.
    pub(super) fn drain(&mut self) -> (Vec<Slot>, Vec<Lent>) {
        self.names.clear();
        self.free.clear();
        self.lent = 0;
        let (mut here, mut lent) = (Vec::new(), Vec::new());
        for (_, place) in self.slots.drain(..).flatten() {
            match place {
                Place::Here(slot) => here.push(*slot),
                Place::Lent(kept) => lent.push(*kept),
            }
        }
        (here, lent)
    }

    /// The size of every log.
    pub(super) fn sizes(&self) -> Vec<LogSize> {
        let known = self.names.iter().filter_map(|(partition, id)| {
            let (_, place) = self.slots.get(id.index as usize)?.as_ref()?;
            Some(match place {
                Place::Here(slot) => Lent::of(slot).size(partition),
                Place::Lent(lent) => lent.size(partition),
            })
        });
        known.collect()
    }

    pub(super) fn ids(&self) -> Vec<LogId> {
        self.names.values().copied().collect()
    }
}
