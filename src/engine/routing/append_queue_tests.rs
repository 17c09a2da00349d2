//! Tests of the append queue: single rules, and random leader changes against a model partition.

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{BrokerId, ProducerEpoch, ProducerId};
use ottla_wire::record::{BatchBuilder, Compression};

use super::*;

/// The number of batches per producer that a leader retains for deduplication.
const RETAINED: usize = 5;
const TIMEOUT_MS: u32 = 3_600_000;

fn leader(is_local: bool, epoch: i32) -> Leader {
    Leader { broker: BrokerId(if is_local { 1 } else { 2 }), epoch: LeaderEpoch(epoch), is_local }
}

fn info(offset: usize) -> AppendInfo {
    let offset = Offset(i64::try_from(offset).unwrap());
    AppendInfo {
        first_offset: offset,
        last_offset: offset,
        log_append_time: -1,
        log_start: Offset::ZERO,
        log_end: offset.plus(1),
        bytes: 1,
        duplicate: false,
        rolled: false,
        transactions: Default::default(),
    }
}

fn rejected(code: ResponseError, write: WriteStatus) -> AppendReply {
    Err(AppendRejected { code, write, ..PartitionError::LEADER_UNKNOWN.into() })
}

fn not_leader() -> AppendReply {
    rejected(ResponseError::NotLeaderOrFollower, WriteStatus::NotWritten)
}

fn deposed(offset: usize, leader_epoch: LeaderEpoch) -> AppendReply {
    let write = WriteStatus::Written { info: Box::new(info(offset)), leader_epoch };
    rejected(ResponseError::NotLeaderOrFollower, write)
}

fn lost() -> AppendReply {
    rejected(ResponseError::NetworkException, WriteStatus::Unknown)
}

/// A queue whose waiters are the append ids, with everything that it has output.
struct Fixture {
    queue: AppendQueue<u64>,
    now: Instant,
    mailbox: VecDeque<Attempt>,
    results: Vec<(u64, Result<i64, ResponseError>)>,
}

impl Fixture {
    fn new() -> Self {
        let (mailbox, results) = (VecDeque::new(), Vec::new());
        Self { queue: AppendQueue::new(), now: Instant::now(), mailbox, results }
    }

    /// A queue whose local leader of epoch 0 has accepted append 0, so that it pipelines.
    fn pipelining() -> Self {
        let mut fixture = Self::new();
        fixture.append(leader(true, 0));
        fixture.reply(Ok(info(0)));
        fixture.results.clear();
        fixture
    }

    fn run<T>(
        &mut self,
        call: impl FnOnce(&mut AppendQueue<u64>, Instant, &mut Vec<Output<u64>>) -> T,
    ) -> T {
        let mut out = Vec::new();
        let returned = call(&mut self.queue, self.now, &mut out);
        for output in out {
            match output {
                Output::SendLocal(attempt) => self.mailbox.push_back(attempt),
                Output::Complete { waiter, result } => {
                    let result = result.map(|it| it.first_offset.0).map_err(|it| it.code);
                    self.results.push((waiter, result));
                }
                Output::StartDriver => {}
            }
        }
        returned
    }

    fn append(&mut self, leader: Leader) {
        let mut batch = BatchBuilder::new();
        batch.push(0, None, Some(b"v"), &[]);
        let (records, waiter) = (batch.finish(Compression::None).into(), self.queue.next_id);
        let append =
            NewAppend { records, acks: -1, timeout_ms: TIMEOUT_MS, expected_offset: None, waiter };
        self.run(|queue, now, out| queue.on_append(now, Some(leader), append, out));
    }

    /// Replies to the oldest append in the local partition's mailbox.
    fn reply(&mut self, reply: AppendReply) {
        let id = self.mailbox.pop_front().unwrap().id;
        self.run(|queue, now, out| queue.on_local_reply(now, id, reply, out));
    }

    /// Polls after any backoff, and supplies a producer id if one is needed.
    fn poll(&mut self, leader: Leader) -> Step {
        self.now += Duration::from_millis(100);
        match self.run(|queue, now, out| queue.poll(now, Some(leader), out)) {
            Step::InitProducerId => {
                self.queue.on_producer_id(Sequence {
                    id: ProducerId(7),
                    epoch: ProducerEpoch(0),
                    base: 0,
                });
                self.poll(leader)
            }
            step => step,
        }
    }

    /// Polls for a round of forwarded batches, replies to them, and returns their sequences.
    fn forward(&mut self, leader: Leader, replies: Vec<AppendReply>) -> Vec<(i16, i32)> {
        let Step::Forward(attempts) = self.poll(leader) else { panic!("nothing is forwarded") };
        assert_eq!(attempts.len(), replies.len());
        let replies =
            attempts.iter().zip(replies).map(|(it, reply)| Forwarded { id: it.id, reply });
        self.run(|queue, now, out| queue.on_forwarded(now, leader, replies.collect(), out));
        attempts.iter().flat_map(|it| it.sequence).map(|it| (it.epoch.0, it.base)).collect()
    }

    /// Polls for the question about epoch 0, and answers it.
    fn epoch_end(&mut self, leader: Leader, end: i64, high_watermark: i64) {
        assert!(matches!(self.poll(leader), Step::FindEpochEnd(LeaderEpoch(0))));
        let (epoch, end, high_watermark) = (LeaderEpoch(0), Offset(end), Offset(high_watermark));
        let answer = EpochEnd { requested: epoch, found: epoch, end, high_watermark };
        self.run(|queue, now, out| queue.on_epoch_end(now, leader, answer, out));
    }
}

#[test]
fn a_local_leader_gets_any_number_of_appends_without_a_driver_or_a_producer_id() {
    let mut fixture = Fixture::pipelining();
    (0..128).for_each(|_| fixture.append(leader(true, 0)));
    assert_eq!(fixture.mailbox.len(), 128);
    assert!(!fixture.queue.has_driver());
    assert!(fixture.mailbox.iter().all(|attempt| attempt.sequence.is_none()));
}

#[test]
fn a_local_write_completes_only_once_the_new_leader_has_committed_it() {
    let mut fixture = Fixture::pipelining();
    fixture.append(leader(true, 0));
    fixture.reply(deposed(1, LeaderEpoch(0)));
    fixture.epoch_end(leader(false, 1), 2, 1);
    assert_eq!(fixture.results, []);
    fixture.epoch_end(leader(false, 1), 2, 2);
    assert_eq!(fixture.results, [(1, Ok(1))]);
}

#[test]
fn a_local_write_that_one_leader_lacked_is_looked_for_at_the_next() {
    let mut fixture = Fixture::pipelining();
    fixture.append(leader(true, 0));
    fixture.reply(deposed(1, LeaderEpoch(0)));
    fixture.epoch_end(leader(false, 1), 1, 1);
    fixture.forward(leader(false, 1), vec![lost()]);
    // This node is elected again before it has truncated its log.
    fixture.epoch_end(leader(true, 2), 2, 2);
    assert_eq!(fixture.results, [(1, Ok(1))]);
}

#[test]
fn an_append_fails_if_a_retry_could_reorder_or_duplicate_it() {
    let mut fixture = Fixture::pipelining();
    (0..3).for_each(|_| fixture.append(leader(true, 0)));
    fixture.reply(not_leader());
    fixture.reply(Ok(info(1)));
    fixture.reply(rejected(ResponseError::NotLeaderOrFollower, WriteStatus::Unknown));
    let failed = Err(ResponseError::NotLeaderOrFollower);
    assert_eq!(fixture.results, [(1, failed), (2, Ok(1)), (3, failed)]);
    assert!(matches!(fixture.poll(leader(true, 0)), Step::Idle));
}

#[test]
fn appends_behind_an_invalid_one_continue_in_a_new_producer_epoch() {
    let (mut fixture, remote) = (Fixture::new(), leader(false, 0));
    (0..4).for_each(|_| fixture.append(remote));
    let error = |code| rejected(code, WriteStatus::Unknown);
    let gap = || error(ResponseError::OutOfOrderSequenceNumber);
    assert_eq!(fixture.forward(remote, vec![Ok(info(0))]), [(0, 0)]);
    let replies = vec![error(ResponseError::MessageTooLarge), gap(), gap()];
    assert_eq!(fixture.forward(remote, replies), [(0, 1), (0, 2), (0, 3)]);
    assert_eq!(fixture.forward(remote, vec![Ok(info(1))]), [(1, 0)]);
    assert_eq!(fixture.forward(remote, vec![Ok(info(2))]), [(1, 1)]);
    let too_large = Err(ResponseError::MessageTooLarge);
    assert_eq!(fixture.results, [(0, Ok(0)), (1, too_large), (2, Ok(1)), (3, Ok(2))]);
}

#[test]
fn the_append_after_a_refused_first_batch_starts_a_new_producer_epoch() {
    let (mut fixture, remote) = (Fixture::new(), leader(false, 0));
    (0..2).for_each(|_| fixture.append(remote));
    let refused = rejected(ResponseError::NotEnoughReplicas, WriteStatus::NotWritten);
    assert_eq!(fixture.forward(remote, vec![refused]), [(0, 0)]);
    assert_eq!(fixture.forward(remote, vec![Ok(info(0))]), [(1, 0)]);
}

#[test]
fn a_batch_in_doubt_keeps_its_sequence_until_it_has_a_result() {
    let (mut fixture, remote) = (Fixture::new(), leader(false, 0));
    (0..3).for_each(|_| fixture.append(remote));
    let code = ResponseError::UnknownProducerId;
    fixture.forward(remote, vec![Ok(info(0))]);
    fixture.forward(remote, vec![rejected(code, WriteStatus::Unknown), lost()]);
    assert_eq!(fixture.forward(remote, vec![Ok(info(1))]), [(0, 2)]);
    assert_eq!(fixture.results, [(0, Ok(0)), (2, Ok(1)), (1, Err(code))]);
}

#[test]
fn appends_expire_while_there_is_no_leader() {
    let mut fixture = Fixture::new();
    fixture.append(leader(false, 0));
    let Step::Wait(deadline) = fixture.run(|queue, now, out| queue.poll(now, None, out)) else {
        panic!("there is no leader to send to")
    };
    fixture.now = deadline;
    assert!(matches!(fixture.run(|queue, now, out| queue.poll(now, None, out)), Step::Idle));
    assert_eq!(fixture.results, [(0, Err(ResponseError::RequestTimedOut))]);
}

struct Logged {
    id: u64,
    epoch: LeaderEpoch,
    sequence: Option<Sequence>,
}

/// A replicated partition, seen as the log of its current leader.
struct Model {
    fixture: Fixture,
    log: Vec<Logged>,
    committed: usize,
    leader: Leader,
    /// The leader in this node's metadata, which may be behind.
    known: Leader,
    /// The offsets of the local appends that wait for replicas.
    parked: Vec<usize>,
    random: u64,
}

impl Model {
    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(self.random >> 33).unwrap() % bound
    }

    fn handle_local_append(&mut self) {
        let Some(id) = self.fixture.mailbox.front().map(|attempt| attempt.id) else { return };
        if !self.leader.is_local {
            return self.fixture.reply(not_leader());
        }
        self.fixture.mailbox.pop_front();
        self.parked.push(self.log.len());
        self.log.push(Logged { id, epoch: self.leader.epoch, sequence: None });
    }

    fn release_parked(&mut self, reply: impl Fn(usize) -> AppendReply) {
        for offset in std::mem::take(&mut self.parked) {
            let id = self.log[offset].id;
            self.fixture.run(|queue, now, out| queue.on_local_reply(now, id, reply(offset), out));
        }
    }

    fn commit(&mut self) {
        self.committed = self.log.len();
        self.release_parked(|offset| Ok(info(offset)));
    }

    fn elect(&mut self) {
        let is_local = self.below(2) == 0;
        // A mailbox is emptied faster than leadership can leave this node and return.
        while is_local && !self.fixture.mailbox.is_empty() {
            self.handle_local_append();
        }
        let epoch = self.leader.epoch;
        self.release_parked(|offset| deposed(offset, epoch));
        let replicated = self.committed + self.below(self.log.len() - self.committed + 1);
        self.log.truncate(replicated);
        self.leader = leader(is_local, epoch.0 + 1);
    }

    /// Applies the leader's sequence checks, and returns the batch's offset.
    fn write(&mut self, attempt: &Attempt) -> Result<usize, ResponseError> {
        let sequence = attempt.sequence.unwrap();
        let own = self.log.iter().enumerate().filter_map(|(at, it)| Some((at, it.sequence?)));
        let retained: Vec<_> = own.rev().take(RETAINED).collect();
        if let Some((offset, _)) = retained.iter().find(|(_, seen)| *seen == sequence) {
            return Ok(*offset);
        }
        let is_next = |(_, last): &(usize, Sequence)| match last.epoch == sequence.epoch {
            true => sequence.base == last.base + 1,
            false => sequence.epoch > last.epoch && sequence.base == 0,
        };
        if !retained.first().is_none_or(is_next) {
            return Err(ResponseError::OutOfOrderSequenceNumber);
        }
        self.log.push(Logged {
            id: attempt.id,
            epoch: self.leader.epoch,
            sequence: Some(sequence),
        });
        Ok(self.log.len() - 1)
    }

    fn forward(&mut self, attempts: &[Attempt], is_faulty: bool) {
        // The connection breaks after some requests, and before some of their responses.
        let sent = if is_faulty { self.below(attempts.len() + 1) } else { attempts.len() };
        let answered = if is_faulty { self.below(sent + 1) } else { sent };
        let mut replies = Vec::new();
        for (position, attempt) in attempts.iter().enumerate() {
            let mut reply = lost();
            if self.known.broker != self.leader.broker {
                reply = not_leader();
            } else if position < sent {
                let written = self.write(attempt);
                if position < answered {
                    self.commit();
                    let failed = |code| rejected(code, WriteStatus::Unknown);
                    reply = written.map_or_else(failed, |offset| Ok(info(offset)));
                }
            }
            replies.push(Forwarded { id: attempt.id, reply });
        }
        let known = self.known;
        self.fixture.run(|queue, now, out| queue.on_forwarded(now, known, replies, out));
    }

    fn drive(&mut self, is_faulty: bool) {
        if !self.fixture.queue.has_driver() {
            return;
        }
        let known = self.known;
        match self.fixture.poll(known) {
            Step::FindEpochEnd(requested) if known == self.leader => {
                let end = self.log.partition_point(|it| it.epoch <= requested);
                let answer = EpochEnd {
                    requested,
                    found: self.log[..end].last().map_or(requested, |it| it.epoch),
                    end: info(end).first_offset,
                    high_watermark: info(self.committed).first_offset,
                };
                self.fixture.run(|queue, now, out| queue.on_epoch_end(now, known, answer, out));
            }
            Step::Forward(attempts) => self.forward(&attempts, is_faulty),
            _ => {}
        }
    }
}

#[test]
fn every_append_is_written_once_and_in_order_under_random_leader_changes() {
    for seed in 0..1_000 {
        let first = leader(seed % 2 == 0, 0);
        let mut model = Model {
            fixture: Fixture::new(),
            log: Vec::new(),
            committed: 0,
            leader: first,
            known: first,
            parked: Vec::new(),
            random: seed,
        };
        for _ in 0..300 {
            match model.below(20) {
                0..4 => model.fixture.append(model.known),
                4..8 => model.handle_local_append(),
                8..10 => model.commit(),
                10 => model.elect(),
                11..13 => model.known = model.leader,
                13..15 => model.drive(true),
                _ => model.drive(false),
            }
        }
        model.known = model.leader;
        for _ in 0..500 {
            model.handle_local_append();
            model.commit();
            model.drive(false);
        }
        let all = 0..model.fixture.queue.next_id;
        let logged: Vec<u64> = model.log.iter().map(|it| it.id).collect();
        assert_eq!(logged, all.clone().collect::<Vec<_>>(), "seed {seed}");
        model.fixture.results.sort_by_key(|(id, _)| *id);
        let offsets: Vec<_> = all.map(|id| (id, Ok(id.cast_signed()))).collect();
        assert_eq!(model.fixture.results, offsets, "seed {seed}");
    }
}
