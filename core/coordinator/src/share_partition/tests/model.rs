//! Compares the machine with a model that keeps one entry per offset, through random histories of
//! fetches, acknowledgements, lost writes, failovers, compaction and retention.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::share_state::{DeliveryState, StateRange};

const RECORDS: usize = 48;

#[derive(Clone, Copy, Debug, Default)]
struct Entry {
    /// The holder, and when its lock expires.
    lock: Option<(u64, u64)>,
    deliveries: i16,
    /// The lost locks that do not count.
    excused: i16,
    /// Whether its holder has had no other record since it last had none.
    is_alone: bool,
    due_ms: i64,
    is_accepted: bool,
    is_given_up: bool,
}

struct Model {
    queue: Queue,
    entries: [Entry; RECORDS],
    /// The entries as of the last committed write.
    confirmed: [Entry; RECORDS],
    write: Option<(Changes, [Entry; RECORDS])>,
    stored: [Option<StateRange>; RECORDS],
    stored_start: Offset,
    log_start: usize,
    compactions: usize,
    letters: BTreeSet<usize>,
    exits: Exits,
}

impl Model {
    fn is_stored_as_finished(&self, at: usize) -> bool {
        (at as i64) < self.stored_start.0
            || self.stored[at].is_some_and(|it| it.state.is_finished())
    }

    fn fetch(&mut self, holder: u64, budget: Budget) {
        for (first, last, count) in self.queue.fetch(holder, budget) {
            for at in first as usize..=last as usize {
                let (entry, record, now) = (self.entries[at], self.queue.log[at], self.queue.now);
                assert!(entry.lock.is_none() && !entry.is_accepted && !entry.is_given_up, "{at}");
                assert!(
                    !record.is_missing && now.wall_ms >= record.due_ms.max(entry.due_ms),
                    "{at}"
                );
                assert_eq!(count, entry.deliveries + entry.excused + 1);
                let same_key =
                    |it: &usize| record.key != 0 && self.queue.log[*it].key == record.key;
                for other in (0..RECORDS).filter(same_key) {
                    let Record { due_ms, is_missing, .. } = self.queue.log[other];
                    let is_out =
                        self.confirmed[other].is_given_up || self.is_stored_as_finished(other);
                    assert!(
                        other >= at || due_ms > 0 || is_missing || is_out,
                        "{at} passed {other}"
                    );
                    assert!(self.entries[other].lock.is_none(), "{at} is locked with {other}");
                }
                let lock = Some((holder, now.monotonic_ms + RULES.lock_ms));
                let mut is_alone = true;
                for other in
                    self.entries.iter_mut().filter(|it| it.lock.is_some_and(|it| it.0 == holder))
                {
                    other.is_alone = false;
                    is_alone = false;
                }
                self.entries[at] =
                    Entry { lock, deliveries: entry.deliveries + 1, is_alone, ..entry };
            }
        }
    }

    fn lose(&mut self, is_lost: impl Fn((u64, u64)) -> bool) {
        for entry in self.entries.iter_mut().filter(|it| !it.is_alone) {
            if entry.lock.take_if(|lock| is_lost(*lock)).is_some() {
                entry.deliveries -= 1;
                entry.excused += 1;
            }
        }
        self.release(|_, lock| is_lost(lock));
    }

    fn release(&mut self, is_released: impl Fn(usize, (u64, u64)) -> bool) {
        let rules = self.queue.machine.rules;
        for (at, entry) in self.entries.iter_mut().enumerate() {
            if entry.lock.take_if(|lock| is_released(at, *lock)).is_some() {
                let pause_ms = rules.backoff_max_ms.min(rules.backoff_ms << (entry.deliveries - 1));
                entry.due_ms = self.queue.now.wall_ms + pause_ms;
                entry.is_given_up = entry.deliveries == rules.delivery_limit;
            }
        }
    }

    fn settle(&mut self, holder: u64, first: usize, last: usize, kind: i8) {
        let offsets = first.max(self.queue.machine.start_offset().0 as usize)..last + 1;
        let holds =
            offsets.clone().all(|at| self.entries[at].lock.is_some_and(|it| it.0 == holder));
        assert_eq!(self.queue.settle(holder, first as i64, last as i64, kind).is_ok(), holds);
        for at in offsets.filter(|_| holds) {
            let entry = &mut self.entries[at];
            match kind {
                ACCEPT => (entry.lock, entry.is_accepted) = (None, true),
                REJECT => (entry.lock, entry.is_given_up) = (None, true),
                RENEW => entry.lock = Some((holder, self.queue.now.monotonic_ms + RULES.lock_ms)),
                _ => self.release(|it, _| it == at),
            }
        }
    }

    fn wait(&mut self, ms: u64) {
        self.queue.wait(ms);
        let now_ms = self.queue.now.monotonic_ms;
        self.lose(|(_, until_ms)| until_ms <= now_ms);
    }

    /// Commits the write in flight, and starts the next.
    fn write(&mut self) {
        if let Some((changes, entries)) = self.write.take() {
            for range in &changes.ranges {
                for at in (range.first.0..=range.last.0).map(Offset) {
                    self.stored[at.0 as usize] = Some(StateRange { first: at, last: at, ..*range });
                }
            }
            (self.stored_start, self.confirmed) = (changes.start_offset, entries);
            self.exits += changes.exits;
            self.queue.machine.on_committed(self.queue.now, changes);
        }
        self.write = self.queue.machine.take_changes().map(|it| (it, self.entries));
    }

    fn write_letters(&mut self, count: usize) {
        let letters: Vec<_> =
            self.queue.machine.pending_letters(Offset::ZERO).take(count).collect();
        for letter in &letters {
            let at = letter.offset.0 as usize;
            match letter.reason {
                Reason::Deleted => assert!(at < self.log_start),
                _ => assert!(self.entries[at].is_given_up),
            }
        }
        self.letters.extend(letters.iter().map(|it| it.offset.0 as usize));
        self.queue.machine.on_letters_written(&letters);
    }

    fn fail_over(&mut self) {
        let mut ranges = Vec::<StateRange>::new();
        for it in self.stored[self.stored_start.0 as usize..].iter().flatten() {
            match ranges.last_mut() {
                Some(last)
                    if *it == (StateRange { first: last.last.plus(1), last: it.last, ..*last }) =>
                {
                    last.last = it.last;
                }
                _ => ranges.push(*it),
            }
        }
        self.queue.machine =
            SharePartition::new(self.queue.machine.rules, self.stored_start, ranges);
        (self.write, self.entries) = (None, self.confirmed);
        self.entries.iter_mut().for_each(|it| it.excused = 0);
        self.entries.iter_mut().for_each(|it| it.deliveries -= i16::from(it.lock.take().is_some()));
    }

    fn step(&mut self, action: u8, holder: u64, n: usize) {
        let held = (n..RECORDS).chain(0..n).find_map(|at| Some((at, self.entries[at].lock?.0)));
        let (at, owner) = held.unwrap_or((n, holder));
        let (records, bytes) = (n as i64 % 11, n as u32);
        match action {
            0..6 => self.fetch(holder, Budget { records, bytes, ..ALL }),
            6..14 => self.settle(owner, at, (at + n % 3).min(RECORDS - 1), action as i8 % 4 + 1),
            14 => self.settle(holder, n, n, ACCEPT),
            15..18 => self.wait(n as u64),
            18..22 => self.write(),
            22 => self.write_letters(n % 4),
            23 => {
                self.queue.machine.release(
                    self.queue.now,
                    Holder(holder),
                    SessionEnd::Disconnected,
                );
                self.lose(|lock| lock.0 == holder);
            }
            24 => {
                self.queue.log[n].is_missing = true;
                self.compactions += 1;
            }
            25 => self.log_start = self.log_start.max(n / 4),
            _ => self.fail_over(),
        }
        self.queue.log[..self.log_start].iter_mut().for_each(|it| it.is_missing = true);
        self.queue.machine.on_log_start(self.queue.now, Offset(self.log_start as i64));
        self.check();
    }

    fn check(&self) {
        self.queue.machine.validate();
        for (at, entry) in self.confirmed.iter().enumerate() {
            let is_safe = match entry.is_given_up {
                true => self.letters.contains(&at),
                false => entry.is_accepted || self.queue.log[at].is_missing,
            };
            let is_finished = self.is_stored_as_finished(at);
            let is_archiving = self.stored[at]
                .is_some_and(|it| it.state == DeliveryState::Archiving && it.delivery_count > 0);
            assert!(is_safe || !is_finished, "{at} is lost");
            assert!(is_finished || !entry.is_accepted && entry.is_given_up == is_archiving, "{at}");
        }
    }

    fn drain(&mut self) {
        for _ in 0..4 * RECORDS {
            self.wait(1_000);
            self.fetch(9, ALL);
            while let Some(at) = self.entries.iter().position(|it| it.lock.is_some()) {
                self.settle(9, at, at, ACCEPT);
            }
            self.write_letters(RECORDS);
            self.write();
        }
        self.check();
        assert_eq!(self.stored_start, self.queue.end());
        let accepted = self.confirmed.iter().filter(|it| it.is_accepted).count();
        assert_eq!(self.exits.accepted, accepted as i64);
        // An offset that was compacted before the scan is not known to have had a record.
        assert!((RECORDS - self.compactions..=RECORDS).contains(&(self.exits.total() as usize)));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(932), ..Default::default() })]

    #[test]
    fn no_record_is_lost_early_out_of_order_or_delivered_after_its_acceptance(
        records in prop::collection::vec((0..6_u32, -600..200_i64), RECORDS),
        (has_keys, has_delays, backoff_ms) in (any::<bool>(), any::<bool>(), 0..2_i64),
        steps in prop::collection::vec((0..27_u8, 0..3_u64, 0..RECORDS), 0..200),
    ) {
        let backoff_ms = 10 * backoff_ms;
        let rules = Rules { backoff_ms, delivery_limit: 4, has_dead_letters: true, ..RULES };
        let log = records.into_iter().map(|(key, due_ms)| Record {
            is_missing: false,
            key: if has_keys { key } else { 0 },
            due_ms: if has_delays { due_ms.max(0) } else { 0 },
        });
        let mut model = Model {
            queue: Queue { log: log.collect(), ..Queue::new(rules, 0) },
            entries: [Entry::default(); RECORDS],
            confirmed: [Entry::default(); RECORDS],
            write: None,
            stored: [None; RECORDS],
            stored_start: Offset::ZERO,
            log_start: 0,
            compactions: 0,
            letters: BTreeSet::new(),
            exits: Exits::default(),
        };
        steps.into_iter().for_each(|(action, holder, n)| model.step(action, holder, n));
        model.drain();
    }
}
