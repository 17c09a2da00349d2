//! What a leader remembers of a broker that follows it, from one fetch to the next.
//!
//! Consumers' sessions (KIP-227) leave out of a request what has not changed, and read all the same
//! what they have. A follower has thousands of partitions of which few get records at a time: here
//! a partition is read when its follower names it, and then not before it has news.

use std::collections::BTreeSet;

use ottla_wire::base::{HashMap, Offset};

use super::fetch_session::{FetchRequestPartition, FetchedState, TopicRef};

/// How a partition stands with its follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It is to be read.
    Due,
    /// The follower has all there was. A watcher tells of more.
    Watched,
    /// The follower was given records, or a reason to look at what it has: it names it again.
    Given,
}

#[derive(Debug)]
struct Place {
    asked: FetchRequestPartition,
    state: State,
    /// Counts its watchers: what one before the last tells is old.
    watcher: u32,
    /// Where the leader's log begins and ends, as of the last read.
    log: (Offset, Offset),
    /// The high watermark and the log's start that the follower was told last.
    told: (Offset, Offset),
}

/// What is done with what was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The follower is told.
    Tell,
    /// There is nothing to tell: this watcher is to wait for more.
    Watch(u32),
}

/// The partitions that one broker follows here.
#[derive(Debug, Default)]
pub struct FollowerSession {
    /// By number; none where one was forgotten.
    places: Vec<Option<Place>>,
    free: Vec<u32>,
    numbers: HashMap<(TopicRef, i32), u32>,
    due: BTreeSet<u32>,
    /// Those of which the follower may not know yet what is committed.
    unsettled: BTreeSet<u32>,
}

impl FollowerSession {
    /// The follower names a partition: for the first time, or as it has changed there.
    pub fn name(&mut self, asked: FetchRequestPartition) {
        let key = (asked.topic.clone(), asked.partition);
        let number = self.numbers.get(&key).copied().unwrap_or_else(|| {
            let number = self.free.pop().unwrap_or_else(|| {
                self.places.push(None);
                u32::try_from(self.places.len() - 1).expect("memory ends before that")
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

    /// The follower does not follow a partition any more.
    pub fn forget(&mut self, topic: TopicRef, partition: i32) {
        let Some(number) = self.numbers.remove(&(topic, partition)) else { return };
        if let Some(place) = self.places.get_mut(number as usize) {
            *place = None;
            self.free.push(number);
        }
        self.due.remove(&number);
        self.unsettled.remove(&number);
    }

    /// A partition has news, as one of its watchers says.
    pub fn on_news(&mut self, number: u32, watcher: u32) {
        let Some(place) = self.place(number) else { return };
        if place.state == State::Watched && place.watcher == watcher {
            place.state = State::Due;
            self.due.insert(number);
        }
    }

    /// What is to be read now, by number.
    pub fn take_due(&mut self) -> Vec<(u32, FetchRequestPartition)> {
        let due = std::mem::take(&mut self.due);
        let asked = |number: u32| self.places.get(number as usize)?.as_ref().map(|it| &it.asked);
        due.into_iter().filter_map(|number| Some((number, asked(number)?.clone()))).collect()
    }

    /// A partition was read, and its log ends at `end`.
    pub fn on_found(&mut self, number: u32, found: &FetchedState, end: Offset) -> Option<Finding> {
        let place = self.place(number)?;
        place.log = (found.log_start, end);
        if found.failed || found.has_records || found.diverging {
            place.state = State::Given;
            place.told = (found.high_watermark, found.log_start);
            // what is committed of it, the follower learns later
            self.unsettled.insert(number);
            return Some(Finding::Tell);
        }
        place.state = State::Watched;
        place.watcher = place.watcher.wrapping_add(1);
        let watcher = place.watcher;
        self.unsettled.insert(number);
        Some(Finding::Watch(watcher))
    }

    /// What was found did not fit into the answer: it is read again with the next request.
    pub fn put_off(&mut self, number: u32) {
        if let Some(place) = self.place(number) {
            place.state = State::Due;
            self.due.insert(number);
        }
    }

    /// A partition is not to be read yet: a watcher with this number says when it is.
    pub fn hold(&mut self, number: u32) -> Option<u32> {
        let place = self.place(number)?;
        place.state = State::Watched;
        place.watcher = place.watcher.wrapping_add(1);
        Some(place.watcher)
    }

    /// Whether something is to be read at once.
    #[must_use]
    pub fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Whether there may be partitions of which the follower does not know how much is committed.
    #[must_use]
    pub fn is_unsettled(&self) -> bool {
        !self.unsettled.is_empty()
    }

    /// The partitions of which the follower has all and does not know how much is committed, or
    /// where the log begins now, each with both; `committed` says what is.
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
