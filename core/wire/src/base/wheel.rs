//! A hierarchical timer wheel: it tracks many deadlines, so that its owner needs only one runtime
//! timer, for the earliest.
//!
//! Eleven levels of 64 slots cover every `u64` millisecond. A deadline is stored on the level of
//! the highest bit in which it differs from the wheel's current time, so inserting and cancelling
//! are O(1) and a timer cascades at most once per level before it fires. Levels are allocated on
//! first use, and an empty wheel holds no allocation.

use super::Bug;

/// Bits of a deadline that one level resolves.
const BITS: u32 = 6;
/// Slots on one level.
const SLOTS: usize = 1 << BITS;
/// No entry: the end of a slot's list.
const NIL: u32 = u32::MAX;

/// Identifies a timer in a [`TimerWheel`] for cancellation; stale ids are harmless.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TimerId {
    index: u32,
    generation: u32,
}

/// A set of deadlines in milliseconds, each with a key that is returned when it expires.
#[derive(Debug)]
pub struct TimerWheel<K> {
    now: u64,
    levels: Vec<Option<Box<Level>>>,
    due: Slot,
    entries: Vec<Entry<K>>,
    free: u32,
    len: usize,
    /// The number of timers ever inserted. It is each new timer's `generation`, so that a stale
    /// `TimerId` does not match a reused entry.
    armed: u32,
}

#[derive(Debug)]
struct Level {
    occupied: u64,
    slots: [Slot; SLOTS],
}

/// A doubly linked list of entries; `earliest` is a lower bound of their deadlines.
#[derive(Clone, Copy, Debug)]
struct Slot {
    head: u32,
    earliest: u64,
}

#[derive(Debug)]
struct Entry<K> {
    deadline: u64,
    generation: u32,
    next: u32,
    previous: u32,
    location: Location,
    key: Option<K>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Location {
    Free,
    Due,
    Slot { level: u8, slot: u8 },
}

impl Slot {
    const EMPTY: Self = Self { head: NIL, earliest: u64::MAX };
}

impl<K> Default for TimerWheel<K> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K> TimerWheel<K> {
    /// Creates an empty wheel whose current time is 0.
    #[must_use]
    pub fn new() -> Self {
        Self {
            now: 0,
            levels: Vec::new(),
            due: Slot::EMPTY,
            entries: Vec::new(),
            free: NIL,
            len: 0,
            armed: 0,
        }
    }

    /// The number of pending timers.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether no timers are pending.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Arms a timer; a deadline already past is due at once.
    pub fn insert(&mut self, deadline_ms: u64, key: K) -> TimerId {
        let index = self.allocate();
        self.armed = self.armed.wrapping_add(1);
        let generation = self.armed;
        if let Some(entry) = self.entry_mut(index) {
            entry.deadline = deadline_ms;
            entry.generation = generation;
            entry.key = Some(key);
        }
        self.link(index, deadline_ms);
        self.len += 1;
        TimerId { index, generation }
    }

    /// The key of a timer; `None` if it has fired or was cancelled.
    #[must_use]
    pub fn get(&self, id: TimerId) -> Option<&K> {
        let entry = self.entries.get(id.index as usize)?;
        entry.key.as_ref().filter(|_| entry.generation == id.generation)
    }

    /// Cancels a timer and returns its key; `None` if it already fired or was cancelled.
    pub fn cancel(&mut self, id: TimerId) -> Option<K> {
        let entry = self.entries.get(id.index as usize)?;
        if entry.generation != id.generation || entry.location == Location::Free {
            return None;
        }
        if Bug::CancelledTimer.is_planted() {
            return None;
        }
        self.unlink(id.index);
        self.release(id.index)
    }

    /// Removes and returns the earliest timer that is due at `now_ms`. Time going backwards is
    /// ignored.
    ///
    /// After a stall many timers are due at once, and handling one may cancel others. They are
    /// returned one at a time so that a cancelled timer never fires.
    pub fn next_due(&mut self, now_ms: u64) -> Option<K> {
        loop {
            let index = self.due.head;
            if index != NIL {
                self.unlink(index);
                return self.release(index);
            }
            match self.first_occupied() {
                Some((level, slot, start)) if start <= now_ms => {
                    self.now = self.now.max(start);
                    let head = self.take_slot(level, slot);
                    self.cascade(head);
                }
                _ => break,
            }
        }
        self.now = self.now.max(now_ms);
        if self.len == 0 {
            self.entries = Vec::new();
            self.free = NIL;
        }
        None
    }

    /// When to call [`TimerWheel::next_due`] next. This is the earliest pending deadline, or an
    /// earlier time if a timer with an earlier deadline was cancelled. `None` if no timers are
    /// pending.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        if self.due.head != NIL {
            return Some(self.due.earliest);
        }
        let (level, slot, _) = self.first_occupied()?;
        self.slot(level, slot).map(|slot| slot.earliest)
    }

    /// Reinserts every entry of the list at `head`, just taken from a slot, on the level that its
    /// deadline belongs to at the current time.
    fn cascade(&mut self, head: u32) {
        let mut index = head;
        while let Some(entry) = self.entries.get(index as usize) {
            let (next, deadline) = (entry.next, entry.deadline);
            self.link(index, deadline);
            index = next;
        }
    }

    /// Returns the earliest occupied slot and its start time. Lower levels come first, because a
    /// deadline's level is the highest bit in which it differs from the current time.
    fn first_occupied(&self) -> Option<(usize, usize, u64)> {
        for (index, level) in self.levels.iter().enumerate() {
            let Some(level) = level.as_ref().filter(|level| level.occupied != 0) else { continue };
            let shift = BITS * u32::try_from(index).ok()?;
            let slot = level.occupied.trailing_zeros();
            let above = shift + BITS;
            let base = if above >= u64::BITS { 0 } else { (self.now >> above) << above };
            return Some((index, slot as usize, base | (u64::from(slot) << shift)));
        }
        None
    }

    fn link(&mut self, index: u32, deadline: u64) {
        let location = self.location_of(deadline);
        let head = match location {
            Location::Slot { level, slot } => {
                self.level_mut(level as usize).occupied |= 1 << slot;
                self.push_front(location, index, deadline)
            }
            Location::Due | Location::Free => self.push_front(Location::Due, index, deadline),
        };
        if let Some(entry) = self.entry_mut(index) {
            entry.location = location;
            entry.previous = NIL;
            entry.next = head;
        }
        if let Some(next) = self.entry_mut(head) {
            next.previous = index;
        }
    }

    /// Makes `index` the head of a slot and returns the previous head.
    fn push_front(&mut self, location: Location, index: u32, deadline: u64) -> u32 {
        let Some(slot) = self.slot_mut(location) else { return NIL };
        let head = std::mem::replace(&mut slot.head, index);
        slot.earliest = slot.earliest.min(deadline);
        head
    }

    fn unlink(&mut self, index: u32) {
        let Some(entry) = self.entries.get(index as usize) else { return };
        let (location, previous, next) = (entry.location, entry.previous, entry.next);
        if let Some(after) = self.entry_mut(next) {
            after.previous = previous;
        }
        if let Some(before) = self.entry_mut(previous) {
            before.next = next;
            return;
        }
        let Some(slot) = self.slot_mut(location) else { return };
        slot.head = next;
        if next == NIL {
            *slot = Slot::EMPTY;
            if let Location::Slot { level, slot } = location {
                self.level_mut(level as usize).occupied &= !(1 << slot);
            }
        }
    }

    fn location_of(&self, deadline: u64) -> Location {
        if deadline <= self.now {
            return Location::Due;
        }
        let level = (u64::BITS - 1 - (deadline ^ self.now).leading_zeros()) / BITS;
        let slot = (deadline >> (level * BITS)) & (SLOTS as u64 - 1);
        match (u8::try_from(level), u8::try_from(slot)) {
            (Ok(level), Ok(slot)) => Location::Slot { level, slot },
            _ => Location::Due,
        }
    }

    fn take_slot(&mut self, level: usize, slot: usize) -> u32 {
        let level = self.level_mut(level);
        level.occupied &= !(1 << slot);
        match level.slots.get_mut(slot) {
            Some(slot) => std::mem::replace(slot, Slot::EMPTY).head,
            None => NIL,
        }
    }

    fn slot(&self, level: usize, slot: usize) -> Option<&Slot> {
        self.levels.get(level)?.as_ref()?.slots.get(slot)
    }

    fn slot_mut(&mut self, location: Location) -> Option<&mut Slot> {
        match location {
            Location::Free => None,
            Location::Due => Some(&mut self.due),
            Location::Slot { level, slot } => {
                self.levels.get_mut(level as usize)?.as_mut()?.slots.get_mut(slot as usize)
            }
        }
    }

    fn level_mut(&mut self, level: usize) -> &mut Level {
        if self.levels.len() <= level {
            self.levels.resize_with(level + 1, || None);
        }
        let fresh = || Box::new(Level { occupied: 0, slots: [Slot::EMPTY; SLOTS] });
        #[expect(clippy::indexing_slicing, reason = "resized to hold this level just above")]
        self.levels[level].get_or_insert_with(fresh)
    }

    fn entry_mut(&mut self, index: u32) -> Option<&mut Entry<K>> {
        self.entries.get_mut(index as usize)
    }

    fn allocate(&mut self) -> u32 {
        let index = self.free;
        if let Some(entry) = self.entry_mut(index) {
            self.free = entry.next;
            return index;
        }
        let index = u32::try_from(self.entries.len()).unwrap_or(NIL);
        self.entries.push(Entry {
            deadline: 0,
            generation: 0,
            next: NIL,
            previous: NIL,
            location: Location::Free,
            key: None,
        });
        index
    }

    fn release(&mut self, index: u32) -> Option<K> {
        let free = self.free;
        let entry = self.entry_mut(index)?;
        entry.location = Location::Free;
        entry.next = free;
        entry.previous = NIL;
        let key = entry.key.take();
        self.free = index;
        self.len -= 1;
        key
    }
}

#[cfg(test)]
#[path = "wheel_tests.rs"]
mod tests;
