//! The records between fetch and commit. This state machine decides which record may be handled
//! next, and which offsets and output may be committed. It does no I/O.
//!
//! Records are numbered in the order of their arrival. They leave the window in that order, so no
//! commit passes an unfinished record, and output keeps the order of its input.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};

use ottla_wire::base::HashMap;

use crate::machine::murmur2;
use crate::{ConsumerRecord, NewRecord, Position};

/// The limit in bytes for the input in the window, and for output that awaits a commit.
const MAX_BYTES: usize = 32 << 20;
/// The records per handler among which the window looks for distinct keys.
const LOOKAHEAD: usize = 64;
const MIN_CAPACITY: usize = 1024;

/// What the records that must be handled in order have in common.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Key {
    /// A partition and the hash of a key. A collision only costs concurrency.
    Hashed(i32, u32),
    /// The index of a handler.
    Handler(usize),
}

/// A record that a worker has taken.
pub(super) struct Job {
    number: u64,
    /// The handler that must be used. No other job has it at the same time.
    pub(super) handler: Option<usize>,
    pub(super) record: ConsumerRecord,
}

/// Which records may be started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Admission {
    #[default]
    All,
    /// Only those before a record that was started, whose work would otherwise be repeated.
    Gaps,
    None,
}

/// A record that was started or waits for its key.
struct Slot {
    partition: i32,
    after: Position,
    key: Option<Key>,
    /// The record, while it waits for an earlier one with its key.
    blocked: Option<Box<ConsumerRecord>>,
    /// The next record with the same key.
    successor: Option<u64>,
    /// Set when the record has finished.
    output: Option<Vec<NewRecord>>,
}

/// The result of the records that have left the window.
#[derive(Default)]
pub(super) struct Finished {
    pub(super) positions: BTreeMap<i32, Position>,
    pub(super) output: Vec<NewRecord>,
}

#[derive(Default)]
pub(super) struct Window {
    concurrency: usize,
    has_key_affinity: bool,
    /// The handler of each key, by a hash that is short enough to bound the map.
    handlers: HashMap<u16, usize>,
    pub(super) admission: Admission,
    /// The records that have no slot yet.
    queued: VecDeque<ConsumerRecord>,
    slots: VecDeque<Slot>,
    /// The number of the first slot.
    first: u64,
    last_started: u64,
    /// The last unfinished record of each key.
    last_of_key: HashMap<Key, u64>,
    unblocked: BinaryHeap<Reverse<u64>>,
    finished: Finished,
    input_bytes: usize,
    output_bytes: usize,
}

impl Window {
    pub(super) fn new(concurrency: usize, has_key_affinity: bool) -> Self {
        Self { concurrency, has_key_affinity, ..Self::default() }
    }

    /// How many more records to fetch; 0 until a batch is worthwhile.
    pub(super) fn room(&self) -> usize {
        let capacity = MIN_CAPACITY.max(self.concurrency * LOOKAHEAD);
        let room = capacity.saturating_sub(self.queued.len() + self.slots.len());
        if room < MIN_CAPACITY / 4 || self.input_bytes >= MAX_BYTES { 0 } else { room }
    }

    /// The partitions that have records in the window.
    pub(super) fn unfinished_partitions(&self) -> BTreeSet<i32> {
        let queued = self.queued.iter().map(|record| record.partition);
        queued.chain(self.slots.iter().map(|slot| slot.partition)).collect()
    }

    /// Whether the first record is unfinished, and all before it are taken for a commit.
    pub(super) fn is_waiting(&self) -> bool {
        self.finished.positions.is_empty() && !(self.queued.is_empty() && self.slots.is_empty())
    }

    pub(super) fn finished(&self) -> &Finished {
        &self.finished
    }

    /// Whether there is so much output that it should not wait for the commit interval.
    pub(super) fn needs_commit(&self) -> bool {
        self.output_bytes >= MAX_BYTES / 4 && !self.finished.output.is_empty()
    }

    pub(super) fn push(&mut self, records: Vec<ConsumerRecord>) {
        self.input_bytes += records.iter().map(input_size).sum::<usize>();
        match self.queued.is_empty() {
            true => self.queued = records.into(),
            false => self.queued.extend(records),
        }
    }

    /// Takes the earliest record that may be handled now.
    pub(super) fn take(&mut self) -> Option<Job> {
        let is_full = self.output_bytes >= MAX_BYTES;
        if let Some(&Reverse(number)) = self.unblocked.peek() {
            let is_admitted = match self.admission {
                Admission::All => true,
                Admission::Gaps => number < self.last_started,
                Admission::None => false,
            };
            // Output behind the first record is released only when that one finishes.
            let frees_output = number == self.first && self.finished.output.is_empty();
            if !is_admitted || is_full && !frees_output {
                return None;
            }
            self.unblocked.pop();
            self.last_started = self.last_started.max(number);
            let record = *self.slot(number).blocked.take().expect("it is unblocked once");
            return Some(self.job(number, record));
        }
        if is_full || self.admission != Admission::All {
            return None;
        }
        loop {
            let key = match self.concurrency {
                1 => None,
                _ if self.has_key_affinity => Some(Key::Handler(self.next_handler()?)),
                _ => {
                    let next = self.queued.front()?;
                    next.key.as_ref().map(|key| Key::Hashed(next.partition, murmur2(key)))
                }
            };
            let record = self.queued.pop_front()?;
            let number = self.first + self.slots.len() as u64;
            let partition = record.partition;
            let after = Position { offset: record.offset.plus(1), epoch: record.leader_epoch };
            let slot = Slot { partition, after, key, blocked: None, successor: None, output: None };
            self.slots.push_back(slot);
            let Some(previous) = key.and_then(|key| self.last_of_key.insert(key, number)) else {
                self.last_started = number;
                return Some(self.job(number, record));
            };
            self.slot(previous).successor = Some(number);
            self.slot(number).blocked = Some(Box::new(record));
        }
    }

    /// Chooses the handler of the next queued record. New keys go round robin, and a record without
    /// a key waits for an idle handler.
    fn next_handler(&mut self) -> Option<usize> {
        let Some(key) = &self.queued.front()?.key else {
            let number = self.first as usize + self.slots.len();
            let mut handlers = (0..self.concurrency).map(|it| (number + it) % self.concurrency);
            return handlers.find(|it| !self.last_of_key.contains_key(&Key::Handler(*it)));
        };
        let next = self.handlers.len() % self.concurrency;
        Some(*self.handlers.entry((murmur2(key) >> 16) as u16).or_insert(next))
    }

    fn job(&mut self, number: u64, record: ConsumerRecord) -> Job {
        let handler = match self.slot(number).key {
            Some(Key::Handler(handler)) => Some(handler),
            _ => None,
        };
        Job { number, handler, record }
    }

    /// Whether output of a handler waits behind an unfinished record.
    pub(super) fn holds_output_of(&self, handler: usize) -> bool {
        let mut slots = self.slots.iter().filter(|slot| slot.key == Some(Key::Handler(handler)));
        slots.any(|slot| slot.output.as_ref().is_some_and(|output| !output.is_empty()))
    }

    /// Completes a job. One that is dropped instead holds back every later offset.
    pub(super) fn finish(&mut self, job: &Job, output: Vec<NewRecord>) {
        self.input_bytes -= input_size(&job.record);
        self.output_bytes += output_size(&output);
        let slot = self.slot(job.number);
        slot.output = Some(output);
        match (slot.successor, slot.key) {
            (Some(next), _) => self.unblocked.push(Reverse(next)),
            (None, Some(key)) => _ = self.last_of_key.remove(&key),
            (None, None) => {}
        }
        while let Some(Slot { partition, after, output: Some(output), .. }) = self.slots.front_mut()
        {
            self.finished.positions.insert(*partition, *after);
            self.finished.output.append(output);
            self.slots.pop_front();
            self.first += 1;
        }
    }

    /// Takes what may be committed.
    pub(super) fn take_finished(&mut self) -> Finished {
        self.output_bytes -= output_size(&self.finished.output);
        std::mem::take(&mut self.finished)
    }

    fn slot(&mut self, number: u64) -> &mut Slot {
        &mut self.slots[(number - self.first) as usize]
    }
}

fn input_size(record: &ConsumerRecord) -> usize {
    let size = |field: &Option<bytes::Bytes>| field.as_ref().map_or(0, bytes::Bytes::len);
    let headers = record.headers.iter().map(|header| header.key.len() + size(&header.value));
    size(&record.key) + size(&record.value) + headers.sum::<usize>()
}

fn output_size(output: &[NewRecord]) -> usize {
    output.iter().map(|record| size_of::<NewRecord>() + record.weight()).sum()
}

#[cfg(test)]
#[path = "window_tests.rs"]
mod tests;
