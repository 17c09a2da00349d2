//! The leader's state for one follower broker, kept between its fetches.
//!
//! A consumer's fetch session (KIP-227) omits unchanged partitions from the request, but the broker
//! still reads all of them. A follower has thousands of partitions, of which few get records at a
//! time, so in a follower's session a partition is only read when the request lists it or when it
//! has new data.

use ottla_wire::base::{HashMap, Offset};

use super::fetch_session::{FetchRequestPartition, FetchedState, TopicRef};

/// The fetch state of one partition for this follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The partition must be read.
    Due,
    /// The follower is caught up; a watcher (a long poll registered with the partition) reports
    /// when there is new data.
    Watched,
    /// The follower was sent records, an error or a diverging epoch, and will list the partition
    /// again.
    Sent,
}

#[derive(Debug)]
struct Slot {
    request: FetchRequestPartition,
    state: State,
    /// Whether the partition has been read since the follower listed it, and so knows its progress.
    is_reported: bool,
    /// A counter that identifies the long poll now registered with the partition; notifications
    /// that carry an older value are stale.
    watcher: u32,
    /// The leader's log start offset and log end offset, as of the last read.
    log: (Offset, Offset),
    /// The high watermark and log start offset last sent to the follower.
    sent: (Offset, Offset),
    /// Whether the slot is listed in `watermark_pending`.
    is_watermark_pending: bool,
}

/// What the leader does with the result of reading one partition for a follower's fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadAction {
    /// Include the result in the response.
    Respond,
    /// There is nothing to send: watch the partition for new data, and pass this number to
    /// `on_new_data` to identify the watcher.
    Watch(u32),
}

/// The partitions that one follower broker fetches from this broker.
#[derive(Debug, Default)]
pub struct FollowerSession {
    /// The partitions by slot number; `None` marks a free slot.
    slots: Vec<Option<Slot>>,
    free: Vec<u32>,
    numbers: HashMap<(TopicRef, i32), u32>,
    /// The slot numbers to read, in any order and possibly repeated.
    due: Vec<u32>,
    /// The slot numbers of the partitions whose latest high watermark the follower may not know
    /// yet.
    watermark_pending: Vec<u32>,
    /// Whether one of those has a log start offset that the follower has not been sent.
    has_new_log_start: bool,
    /// The first partition that did not fit in the last response. The next read begins there, so
    /// that a partition with a long backlog does not starve the others.
    first_deferred: Option<u32>,
}

impl FollowerSession {
    /// Adds or updates a partition that the follower's request lists, and marks it as due to be
    /// read.
    pub fn upsert(&mut self, request: FetchRequestPartition) {
        let key = (request.topic.clone(), request.partition);
        let number = self.numbers.get(&key).copied().unwrap_or_else(|| {
            let number = self.free.pop().unwrap_or_else(|| {
                self.slots.push(None);
                u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 partitions")
            });
            self.numbers.insert(key, number);
            number
        });
        let Some(slot) = self.slots.get_mut(number as usize) else { return };
        match slot {
            Some(slot) => {
                // A follower outside the ISR lists all its partitions in every request. Those that
                // still wait for their turn have nothing new to report.
                slot.is_reported &= slot.state == State::Due && slot.request == request;
                (slot.request, slot.state) = (request, State::Due);
            }
            None => {
                let none = (Offset::NONE, Offset::NONE);
                let state = State::Due;
                *slot = Some(Slot {
                    request,
                    state,
                    is_reported: false,
                    watcher: 0,
                    log: none,
                    sent: none,
                    is_watermark_pending: false,
                });
            }
        }
        self.due.push(number);
    }

    /// Removes a partition that the follower no longer replicates.
    pub fn forget(&mut self, topic: TopicRef, partition: i32) {
        let Some(number) = self.numbers.remove(&(topic, partition)) else { return };
        if let Some(slot) = self.slots.get_mut(number as usize) {
            *slot = None;
            self.free.push(number);
        }
    }

    /// Marks the partition in slot `number` as due to be read, because it has new data. Ignored
    /// unless `watcher` identifies the long poll now registered with the partition.
    pub fn on_new_data(&mut self, number: u32, watcher: u32) {
        let Some(slot) = self.slot_mut(number) else { return };
        if slot.state == State::Watched && slot.watcher == watcher {
            slot.state = State::Due;
            self.due.push(number);
        }
    }

    /// Takes the partitions that are due to be read, with their slot numbers.
    pub fn take_due(&mut self) -> Vec<(u32, FetchRequestPartition)> {
        self.due.sort_unstable();
        self.due.dedup();
        if let Some(first) = self.first_deferred.take() {
            let before = self.due.partition_point(|number| *number < first);
            self.due.rotate_left(before);
        }
        let request = |number: u32| self.slots.get(number as usize)?.as_ref().map(|it| &it.request);
        self.due.drain(..).filter_map(|number| Some((number, request(number)?.clone()))).collect()
    }

    /// Whether the partition in slot `number` has been told the follower's fetch offset.
    #[must_use]
    pub fn is_reported(&self, number: u32) -> bool {
        matches!(self.slots.get(number as usize), Some(Some(slot)) if slot.is_reported)
    }

    /// Handles the result of reading a partition whose log end offset is `end`.
    pub fn on_read(
        &mut self,
        number: u32,
        found: &FetchedState,
        end: Offset,
    ) -> Option<ReadAction> {
        let slot = self.slots.get_mut(number as usize)?.as_mut()?;
        // The records that the follower has, or gets now, may not be committed yet.
        if !std::mem::replace(&mut slot.is_watermark_pending, true) {
            self.watermark_pending.push(number);
        }
        slot.log = (found.log_start, end);
        slot.is_reported = !found.failed && !found.diverging;
        if found.failed || found.has_records || found.diverging {
            slot.state = State::Sent;
            slot.sent = (found.high_watermark, found.log_start);
            return Some(ReadAction::Respond);
        }
        slot.state = State::Watched;
        slot.watcher = slot.watcher.wrapping_add(1);
        let (watcher, sent_start) = (slot.watcher, slot.sent.1);
        self.has_new_log_start |= found.log_start > sent_start.max(Offset::ZERO);
        Some(ReadAction::Watch(watcher))
    }

    /// Marks the partition in slot `number` to be read again on the next request, because its
    /// records did not fit in the response. The partition must know the follower's fetch offset.
    pub fn defer(&mut self, number: u32) {
        if let Some(slot) = self.slot_mut(number) {
            (slot.state, slot.is_reported) = (State::Due, true);
            self.due.push(number);
            self.first_deferred.get_or_insert(number);
        }
    }

    /// Delays reading the partition in slot `number` until `on_new_data` is called with the
    /// returned watcher number.
    pub fn hold(&mut self, number: u32) -> Option<u32> {
        let slot = self.slot_mut(number)?;
        slot.state = State::Watched;
        slot.watcher = slot.watcher.wrapping_add(1);
        Some(slot.watcher)
    }

    /// Whether a partition did not fit in the last response.
    #[must_use]
    pub fn has_deferred(&self) -> bool {
        self.first_deferred.is_some()
    }

    /// Whether any partition is due to be read.
    #[must_use]
    pub fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Whether the follower may have an outdated high watermark for any partition.
    #[must_use]
    pub fn has_pending_watermarks(&self) -> bool {
        !self.watermark_pending.is_empty()
    }

    /// Whether a log start offset has advanced, which a DeleteRecords request may be waiting for
    /// the follower to learn.
    #[must_use]
    pub fn has_new_log_start(&self) -> bool {
        self.has_new_log_start
    }

    /// Returns the caught-up partitions whose high watermark or log start offset has changed since
    /// it was last sent, each with both values. `committed` looks up the current high watermark.
    pub fn take_watermark_updates(
        &mut self,
        mut committed: impl FnMut(&FetchRequestPartition) -> Option<Offset>,
    ) -> Vec<(FetchRequestPartition, Offset, Offset)> {
        self.has_new_log_start = false;
        let mut updates = Vec::new();
        // A slot that was freed and used again may be listed twice.
        self.watermark_pending.sort_unstable();
        self.watermark_pending.dedup();
        let slots = &mut self.slots;
        self.watermark_pending.retain(|number| {
            let Some(slot) = slots.get_mut(*number as usize).and_then(Option::as_mut) else {
                return false;
            };
            if slot.state != State::Watched {
                return true;
            }
            let (log_start, end) = slot.log;
            let high_watermark = committed(&slot.request);
            slot.is_watermark_pending = high_watermark.is_some_and(|it| it < end);
            let Some(high_watermark) = high_watermark else { return false };
            if slot.sent != (high_watermark, log_start) {
                slot.sent = (high_watermark, log_start);
                updates.push((slot.request.clone(), high_watermark, log_start));
            }
            slot.is_watermark_pending
        });
        updates
    }

    fn slot_mut(&mut self, number: u32) -> Option<&mut Slot> {
        self.slots.get_mut(number as usize)?.as_mut()
    }
}

#[cfg(test)]
#[path = "follower_session_tests.rs"]
mod tests;
