//! The leader's state for one follower broker, kept between its fetches.
//!
//! A consumer's session (KIP-227) omits unchanged partitions from the request, but still reads all
//! of them. A follower has thousands of partitions, of which few get records at a time, so here a
//! partition is only read when the follower's request lists it or when it has new data.

use std::collections::BTreeSet;

use ottla_wire::base::{HashMap, Offset};

use super::fetch_session::{FetchRequestPartition, FetchedState, TopicRef};

/// The fetch state of one partition for this follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The partition must be read.
    Due,
    /// The follower is caught up; a watcher reports new data.
    Watched,
    /// The follower was sent records, an error or a diverging epoch, and will list the partition
    /// again.
    Given,
}

#[derive(Debug)]
struct Place {
    asked: FetchRequestPartition,
    state: State,
    /// The generation of the current watcher; notifications from older watchers are stale.
    watcher: u32,
    /// The leader's log start offset and log end offset, as of the last read.
    log: (Offset, Offset),
    /// The high watermark and log start offset last sent to the follower.
    told: (Offset, Offset),
}

/// What to do with the result of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// Include the result in the response.
    Tell,
    /// There is nothing to send: register a watcher with this generation.
    Watch(u32),
}

/// The partitions that one follower broker fetches from this broker.
#[derive(Debug, Default)]
pub struct FollowerSession {
    /// The partitions by slot number; `None` marks a free slot.
    places: Vec<Option<Place>>,
    free: Vec<u32>,
    numbers: HashMap<(TopicRef, i32), u32>,
    due: BTreeSet<u32>,
    /// The slots whose latest high watermark the follower may not know yet.
    unsettled: BTreeSet<u32>,
}

impl FollowerSession {
    /// Adds or updates a partition that the follower's request lists, and marks it due.
    pub fn name(&mut self, asked: FetchRequestPartition) {
        let key = (asked.topic.clone(), asked.partition);
        let number = self.numbers.get(&key).copied().unwrap_or_else(|| {
            let number = self.free.pop().unwrap_or_else(|| {
                self.places.push(None);
                u32::try_from(self.places.len() - 1).expect("fewer than 2^32 partitions")
            });
            self.numbers.insert(key, number);
            number
        });
        let Some(place) = self.places.get_mut(number as usize) else { return };
        match place {
            Some(place) => (place.asked, place.state) = (asked, State::Due),
            None => {
                let none = (Offset::NONE, Offset::NONE);
                let state = State::Due;
                *place = Some(Place { asked, state, watcher: 0, log: none, told: none });
            }
        }
        self.due.insert(number);
    }

    /// Removes a partition that the follower no longer replicates.
    pub fn forget(&mut self, topic: TopicRef, partition: i32) {
        let Some(number) = self.numbers.remove(&(topic, partition)) else { return };
        if let Some(place) = self.places.get_mut(number as usize) {
            *place = None;
            self.free.push(number);
        }
        self.due.remove(&number);
        self.unsettled.remove(&number);
    }

    /// Marks a partition due when its current watcher reports new data.
    pub fn on_news(&mut self, number: u32, watcher: u32) {
        let Some(place) = self.place(number) else { return };
        if place.state == State::Watched && place.watcher == watcher {
            place.state = State::Due;
            self.due.insert(number);
        }
    }

    /// Takes the partitions that are due to be read, with their slot numbers.
    pub fn take_due(&mut self) -> Vec<(u32, FetchRequestPartition)> {
        let due = std::mem::take(&mut self.due);
        let asked = |number: u32| self.places.get(number as usize)?.as_ref().map(|it| &it.asked);
        due.into_iter().filter_map(|number| Some((number, asked(number)?.clone()))).collect()
    }

    /// Handles the result of reading a partition whose log end offset is `end`.
    pub fn on_found(&mut self, number: u32, found: &FetchedState, end: Offset) -> Option<Finding> {
        let place = self.place(number)?;
        place.log = (found.log_start, end);
        if found.failed || found.has_records || found.diverging {
            place.state = State::Given;
            place.told = (found.high_watermark, found.log_start);
            // The follower learns later how much of this is committed.
            self.unsettled.insert(number);
            return Some(Finding::Tell);
        }
        place.state = State::Watched;
        place.watcher = place.watcher.wrapping_add(1);
        let watcher = place.watcher;
        self.unsettled.insert(number);
        Some(Finding::Watch(watcher))
    }

    /// Defers a result that did not fit in the response; it is read again on the next request.
    pub fn put_off(&mut self, number: u32) {
        if let Some(place) = self.place(number) {
            place.state = State::Due;
            self.due.insert(number);
        }
    }

    /// Delays reading a partition until the watcher with the returned generation fires.
    pub fn hold(&mut self, number: u32) -> Option<u32> {
        let place = self.place(number)?;
        place.state = State::Watched;
        place.watcher = place.watcher.wrapping_add(1);
        Some(place.watcher)
    }

    /// Whether any partition is due to be read.
    #[must_use]
    pub fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Whether the follower may have an outdated high watermark for any partition.
    #[must_use]
    pub fn is_unsettled(&self) -> bool {
        !self.unsettled.is_empty()
    }

    /// Returns the caught-up partitions whose high watermark or log start offset has changed since
    /// it was last sent, each with both values. `committed` looks up the current high watermark.
    pub fn settle(
        &mut self,
        mut committed: impl FnMut(&FetchRequestPartition) -> Option<Offset>,
    ) -> Vec<(FetchRequestPartition, Offset, Offset)> {
        let mut news = Vec::new();
        let places = &mut self.places;
        self.unsettled.retain(|number| {
            let Some(place) = places.get_mut(*number as usize).and_then(Option::as_mut) else {
                return false;
            };
            if place.state != State::Watched {
                return true;
            }
            let (log_start, end) = place.log;
            let Some(high_watermark) = committed(&place.asked) else { return false };
            if place.told != (high_watermark, log_start) {
                place.told = (high_watermark, log_start);
                news.push((place.asked.clone(), high_watermark, log_start));
            }
            high_watermark < end
        });
        news
    }

    fn place(&mut self, number: u32) -> Option<&mut Place> {
        self.places.get_mut(number as usize)?.as_mut()
    }
}

#[cfg(test)]
#[path = "follower_session_tests.rs"]
mod tests;
