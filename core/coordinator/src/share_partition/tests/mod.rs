//! A share partition over a log in memory, and tests of single rules.

mod blame;
mod model;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::num::NonZeroU32;
use std::sync::Arc;

use kafka_protocol::error::ResponseError::{self, InvalidRecordState, InvalidRequest};
use kafka_protocol::messages::share_fetch_request::AcknowledgementBatch;
use ottla_wire::base::{Offset, Tick, TopicId};

use super::*;

const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// Every batch has this many offsets, and one byte for each.
const BATCH: i64 = 8;

const RULES: Rules = Rules {
    lock_ms: 100,
    allows_renewal: true,
    delivery_limit: 5,
    max_locks: 20,
    backoff_ms: 0,
    backoff_max_ms: 25,
    max_delayed: 1_000,
    max_age_ms: None,
    has_dead_letters: false,
    max_bytes: usize::MAX,
    slot: Slot { index: 0, count: 1 },
};
const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const ALL: Budget = Budget { records: 1_000, bytes: 1_000, is_empty: true };

#[derive(Clone, Copy, Debug, Default)]
struct Record {
    is_missing: bool,
    key: u32,
    due_ms: i64,
}

struct Queue {
    machine: SharePartition,
    log: Vec<Record>,
    now: Tick,
    /// By holder.
    members: Vec<Arc<Member>>,
}

fn batch(first_offset: i64, last_offset: i64, types: &[i8]) -> AcknowledgementBatch {
    AcknowledgementBatch::default()
        .with_first_offset(first_offset)
        .with_last_offset(last_offset)
        .with_acknowledge_types(types.to_vec())
}

impl Queue {
    fn new(rules: Rules, count: usize) -> Self {
        let machine = SharePartition::new(rules, Offset::ZERO, Vec::new());
        let members = (0..10).map(|it| Member::new(Holder(it), Host::new(ADDRESS))).collect();
        Self { machine, members, log: vec![Record::default(); count], now: Tick::at(1) }
    }

    fn end(&self) -> Offset {
        Offset(self.log.len() as i64)
    }

    /// Scans two batches.
    fn read(&mut self, wanted: &Wanted) -> [BatchExtent; 2] {
        let base = wanted.offsets.start / BATCH * BATCH;
        let offsets = wanted.offsets.start..wanted.offsets.end.min(base + 2 * BATCH);
        let mut scan = Scan::default();
        for at in offsets.clone() {
            let Record { is_missing, key, due_ms } = self.log[at as usize];
            if !is_missing {
                scan.push(Run {
                    offsets: at..at + 1,
                    timestamp: 0,
                    due_ms,
                    key: NonZeroU32::new(key),
                });
            }
        }
        self.machine.on_scan(self.now, &Scan { offsets, ..scan });
        let extent =
            |at| BatchExtent { offsets: at..at + BATCH, bytes: at as u32..(at + BATCH) as u32 };
        [base, base + BATCH].map(extent)
    }

    /// Returns the first offset, last offset and delivery count of each acquired range.
    fn fetch(&mut self, holder: u64, mut budget: Budget) -> Vec<(i64, i64, i16)> {
        let (mut from, mut all, mut bytes, limit) = (0, Vec::new(), 0, budget.bytes);
        while let Some(wanted) = self.machine.wanted(from, self.end()) {
            let batches = self.read(&wanted);
            let member = &self.members[holder as usize];
            let got = self.machine.acquire(self.now, member, from, &batches, &mut budget);
            for it in &got.records {
                let is_sent = |at| got.bytes.iter().any(|bytes| bytes.contains(&(at as u32)));
                assert!((it.first_offset..=it.last_offset).all(is_sent), "{got:?}");
                all.push((it.first_offset, it.last_offset, it.delivery_count));
            }
            bytes += got.bytes.iter().map(|it| it.end - it.start).sum::<u32>();
            from = from.max(got.end);
            if self.machine.wanted(from, self.end()) == Some(wanted) {
                break;
            }
        }
        assert!(bytes <= limit.max(BATCH as u32) && all.is_sorted());
        self.machine.validate();
        all
    }

    fn settle(
        &mut self,
        holder: u64,
        first: i64,
        last: i64,
        kind: i8,
    ) -> Result<(), ResponseError> {
        let (parsed, end) =
            (parse_acknowledgements(&[batch(first, last, &[kind])], true)?, self.end());
        self.machine.acknowledge(self.now, Holder(holder), &parsed, end)
    }

    fn wait(&mut self, ms: u64) {
        self.now = self.now.plus_ms(ms);
        self.machine.on_time(self.now);
    }
}

#[test]
fn a_slow_record_costs_one_span_and_holds_up_nothing() {
    let mut queue = Queue::new(RULES, 5_000);
    assert_eq!(queue.fetch(1, Budget { records: 1, ..ALL }), [(0, 0, 1)]);
    for _ in 0..264 {
        for (first, last, _) in queue.fetch(2, ALL) {
            queue.settle(2, first, last, ACCEPT).unwrap();
        }
    }
    assert_eq!(queue.machine.spans.iter().len(), 1);
    let changes = queue.machine.take_changes().unwrap();
    assert_eq!((changes.start_offset, changes.ranges.len()), (Offset(0), 1));
    queue.settle(1, 0, 0, ACCEPT).unwrap();
    let changes = queue.machine.take_changes().unwrap();
    assert_eq!((changes.start_offset, changes.ranges.len()), (Offset(5_000), 0));
}

#[test]
fn only_the_bytes_of_the_first_batch_exceed_a_limit() {
    let mut queue = Queue::new(RULES, 64);
    assert_eq!(queue.fetch(1, Budget { bytes: 1, is_empty: false, ..ALL }), []);
    assert_eq!(queue.fetch(1, Budget { records: 0, ..ALL }), []);
    assert_eq!(queue.fetch(1, Budget { bytes: 1, ..ALL }), [(0, 7, 1)]);
    assert_eq!(queue.fetch(1, Budget { records: 1, ..ALL }), [(8, 8, 1)]);
    assert_eq!(queue.fetch(1, ALL), [(9, 19, 1)]);
    assert!(queue.machine.awaits_acknowledgements() && queue.fetch(2, ALL).is_empty());
}

#[test]
fn batches_shrink_until_a_poison_record_travels_alone() {
    let mut queue = Queue::new(RULES, 8);
    for expected in [(0, 7, 1), (0, 7, 2), (0, 7, 3), (0, 3, 4), (0, 0, 5)] {
        assert_eq!(queue.fetch(1, ALL), [expected]);
        queue.settle(1, expected.0, expected.1, RELEASE).unwrap();
    }
    assert_eq!(queue.machine.start_offset(), Offset(1));
}

#[test]
fn the_backoff_doubles_up_to_its_maximum() {
    let mut queue = Queue::new(Rules { backoff_ms: 10, ..RULES }, 1);
    for (count, pause_ms) in (1..).zip([10, 20, 25]) {
        assert_eq!(queue.fetch(1, ALL), [(0, 0, count)]);
        queue.settle(1, 0, 0, RELEASE).unwrap();
        assert_eq!(queue.machine.next_deadline(queue.now), Some(queue.now.monotonic_ms + pause_ms));
        queue.wait(pause_ms - 1);
        assert_eq!(queue.fetch(1, ALL), []);
        queue.wait(1);
    }
}

#[test]
fn a_clock_that_is_set_back_stretches_no_backoff() {
    let rules = Rules { backoff_ms: 10, ..RULES };
    for fails_over in [false, true] {
        let mut queue = Queue::new(rules, 1);
        (queue.log[0].due_ms, queue.now.wall_ms) = (9_000, 9_000);
        queue.fetch(1, ALL);
        queue.settle(1, 0, 0, RELEASE).unwrap();
        queue.now.wall_ms = 1_000;
        if fails_over {
            let changes = queue.machine.take_changes().unwrap();
            queue.machine = SharePartition::new(rules, changes.start_offset, changes.ranges);
        }
        assert_eq!(queue.fetch(1, ALL), []);
        queue.wait(10);
        assert_eq!(queue.fetch(1, ALL), [(0, 0, 2)]);
    }
}

#[test]
fn the_scan_pauses_at_the_limit_of_delayed_records() {
    let mut queue = Queue::new(Rules { max_delayed: 16, ..RULES }, 17);
    queue.log[..16].fill(Record { due_ms: 50, ..Record::default() });
    assert!(queue.fetch(1, ALL).is_empty() && queue.machine.is_full());
    let statistics = queue.machine.statistics(queue.now, queue.end());
    let expected =
        QueueStatistics { depth: 17, delayed: 16, is_stalled: true, ..Default::default() };
    assert_eq!(statistics, expected);
    assert!(!queue.machine.is_stalled(Offset(16)), "no later record waits");
    assert_eq!(QueueStatistics::decode(&statistics.encode()), Some(statistics));
    queue.wait(49);
    assert_eq!(queue.fetch(1, ALL), [(0, 15, 1), (16, 16, 1)]);
}

#[test]
fn a_new_leader_reaches_pending_dead_letters_without_a_fetch() {
    let rules = Rules { has_dead_letters: true, ..RULES };
    let mut queue = Queue::new(rules, 64);
    queue.fetch(1, ALL);
    queue.settle(1, 19, 19, REJECT).unwrap();
    let changes = queue.machine.take_changes().unwrap();
    queue.machine = SharePartition::new(rules, changes.start_offset, changes.ranges);
    while let Some(wanted) = queue.machine.wanted_for_letters(queue.end()) {
        queue.read(&wanted);
    }
    assert!(queue.machine.pending_letters(Offset::ZERO).map(|it| it.offset).eq([Offset(19)]));
}

#[test]
fn a_job_that_cannot_wait_for_its_time_becomes_a_dead_letter_and_its_neighbours_run() {
    const DAY_MS: i64 = 86_400_000;
    let letters = |rules: Rules| {
        let mut queue = Queue::new(rules, 8);
        queue.log[1].due_ms = queue.now.wall_ms + 365 * DAY_MS;
        queue.log[2].due_ms = queue.now.wall_ms + 401 * DAY_MS;
        queue.log[3].due_ms = Run::MALFORMED_TIME;
        assert_eq!(queue.fetch(1, ALL), [(0, 0, 1), (4, 7, 1)]);

        // A new leader finds the reason again.
        let changes = queue.machine.take_changes().unwrap();
        queue.machine = SharePartition::new(rules, changes.start_offset, changes.ranges);
        queue.fetch(2, ALL);
        let letters = queue.machine.pending_letters(Offset::ZERO);
        let invalid = letters.filter(|letter| letter.reason == Reason::InvalidDelay);
        invalid.map(|letter| letter.offset.0).collect::<Vec<_>>()
    };
    let rules = Rules { has_dead_letters: true, ..RULES };
    assert_eq!(letters(rules), [2, 3]);
    assert_eq!(letters(Rules { max_age_ms: Some(30 * DAY_MS), ..rules }), [1, 2, 3]);
}

#[test]
fn without_dead_letters_a_distant_job_waits() {
    let mut queue = Queue::new(RULES, 8);
    queue.log[0].due_ms = i64::MAX;
    assert_eq!(queue.fetch(1, ALL), [(1, 7, 1)]);
    assert_eq!(queue.machine.start_offset(), Offset::ZERO);
}

#[test]
fn a_record_that_a_client_reports_as_a_gap_gets_a_dead_letter() {
    let mut queue = Queue::new(Rules { has_dead_letters: true, ..RULES }, 8);
    queue.fetch(1, ALL);
    queue.settle(1, 2, 4, GAP).unwrap();
    assert!(queue.machine.pending_letters(Offset(3)).map(|it| it.offset.0).eq([3, 4]));
}

#[test]
fn bad_acknowledgements_change_nothing() {
    for batches in [
        vec![batch(1, 0, &[ACCEPT])],
        vec![batch(i64::MIN, 0, &[ACCEPT; 2])],
        vec![batch(0, i64::MAX, &[ACCEPT])],
        vec![batch(0, 0, &[])],
        vec![batch(0, 0, &[RENEW])],
        vec![batch(0, 2, &[ACCEPT; 2])],
        vec![batch(0, 1, &[ACCEPT]), batch(1, 2, &[ACCEPT])],
    ] {
        assert_eq!(parse_acknowledgements(&batches, false), Err(InvalidRequest), "{batches:?}");
    }
    let mut queue = Queue::new(Rules { allows_renewal: false, ..RULES }, 16);
    queue.fetch(1, Budget { records: 1, ..ALL });
    assert_eq!(queue.settle(1, 0, 16, ACCEPT), Err(InvalidRequest));
    assert_eq!(queue.settle(1, 0, 8, REJECT), Err(InvalidRecordState));
    assert_eq!(queue.settle(1, 0, 0, RENEW), Err(InvalidRecordState));
    assert!(queue.machine.take_changes().is_none());
}

#[test]
fn sessions_check_epochs_rotate_partitions_and_end_with_their_connection() {
    let key = |member: &str| SessionKey { group: "g".into(), member: member.into() };
    let (mut sessions, one, none) = (Sessions::<()>::default(), key("one"), BTreeSet::new());
    assert_eq!(sessions.advance(&one, 1).err(), Some(ResponseError::ShareSessionNotFound));
    assert_eq!(sessions.open(&one, 7, ADDRESS, 1), Ok(None));
    assert_eq!(
        sessions.open(&key("two"), 7, ADDRESS, 1),
        Err(ResponseError::ShareSessionLimitReached)
    );
    let holder = sessions.advance(&one, OPEN_EPOCH).unwrap().holder;
    assert_eq!(sessions.advance(&one, 2).err(), Some(ResponseError::InvalidShareSessionEpoch));
    let [a, b] = [0, 1].map(|index| (TopicId::nil(), index));
    assert_eq!(sessions.update(&one, vec![a, b], &none).unwrap().partitions, [a, b]);
    assert_eq!(sessions.update(&one, vec![], &none).unwrap().partitions, [b, a]);
    assert_eq!(sessions.update(&one, vec![a], &[a].into()).unwrap().partitions, [b]);
    assert_eq!(sessions.open(&one, 7, ADDRESS, 1), Ok(None));
    assert_eq!(sessions.open(&one, 8, ADDRESS, 1), Ok(Some(holder)));
    assert_eq!((sessions.disconnect(7).len(), sessions.disconnect(8).len()), (0, 1));
    assert!(sessions.member(&one).is_none());
}

#[test]
fn a_purge_empties_a_queue_that_has_used_up_its_memory() {
    let rules = Rules { backoff_ms: 10, max_bytes: 1_000, has_dead_letters: true, ..RULES };
    let mut queue = Queue::new(rules, 65);
    queue.log.fill(Record { key: 1, ..Record::default() });
    queue.log[1].due_ms = 9_000;
    assert_eq!(queue.fetch(1, ALL), [(0, 0, 1)]);
    queue.settle(1, 0, 0, RELEASE).unwrap();
    assert!(queue.machine.is_full() && queue.machine.memory_bytes() < 2_200);
    queue.machine.on_log_start(queue.now, Offset(64));
    let letters: Vec<_> = queue.machine.pending_letters(Offset::ZERO).collect();
    queue.machine.on_letters_written(&letters);
    let changes = queue.machine.take_changes().unwrap();
    let exits = Exits { accepted: 0, dead_lettered: [0, 0, 1, 0], dropped: [0, 0, 63, 0] };
    assert_eq!(changes.exits, exits);
    queue.machine.on_committed(queue.now, changes);
    assert_eq!(queue.fetch(1, ALL), [(64, 64, 1)]);
}

#[test]
fn statistics_scan_only_the_head_of_a_queue() {
    let mut queue = Queue::new(RULES, 5_000);
    queue.log.fill(Record { key: 1, ..Record::default() });
    queue.log[100].is_missing = true;
    while let Some(wanted) = queue.machine.wanted_for_statistics(queue.end()) {
        queue.read(&wanted);
    }
    assert!(queue.machine.scanned < 1_100);
    assert_eq!(queue.machine.statistics(queue.now, queue.end()).depth, 4_999);
}

#[test]
fn a_fetch_does_not_wait_while_another_broker_has_a_backlog() {
    let member = Member::new(Holder(1), Host::new(ADDRESS));
    let wait_ms = |now_ms| member.on_fetch(now_ms, FetchStyle::RoundRobin, 500);
    member.on_backlog_elsewhere(0);
    assert_eq!(wait_ms(1), 0);
    assert_eq!([member.on_backlog(2), member.on_backlog(3)], [true, false]);
    assert_eq!([4, 60_000, 60_001].map(wait_ms), [20, 0, 500]);
}

#[test]
fn a_paused_fetch_passes_only_to_its_successor_with_the_same_partitions() {
    let key = SessionKey { group: "g".into(), member: "one".into() };
    let [a, b] = [0, 1].map(|index| (TopicId::nil(), index));
    let none = BTreeSet::new();
    let mut sessions = Sessions::default();
    sessions.open(&key, 7, ADDRESS, 1).unwrap();
    let first_id = sessions.update(&key, vec![a], &none).unwrap().fetch_id;
    let mut fetch_id = first_id;
    let steps = [(a, &none, true), (b, &none, false), (a, &BTreeSet::from([b]), false)];
    for (named, forgotten, is_passed) in steps {
        sessions.pause(&key, fetch_id, ());
        let update = sessions.update(&key, vec![named], forgotten).unwrap();
        assert_eq!(update.paused.is_some(), is_passed);
        fetch_id = update.fetch_id;
    }
    sessions.pause(&key, first_id, ());
    assert!(sessions.update(&key, vec![], &none).unwrap().paused.is_none());
}
