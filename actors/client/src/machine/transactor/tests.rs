//! Tests of the transaction state machine: the requests of each protocol version, and what each
//! failure is reported as.

use ottla_wire::base::{Offset, ProducerEpoch, ProducerId};

use super::*;
use crate::consumer::OffsetAndMetadata;
use crate::machine::accumulator::ProduceError;
use ResponseError as E;

fn producer(epoch: i16) -> ProducerIdAndEpoch {
    ProducerIdAndEpoch { id: ProducerId(7), epoch: ProducerEpoch(epoch) }
}

fn partition() -> TopicPartition {
    TopicPartition::new("t", 0)
}

fn offsets() -> GroupOffsets {
    GroupOffsets::new("g", [(partition(), OffsetAndMetadata::at(Offset(3)))].into())
}

fn refused(code: ResponseError) -> Result<Response, ClientError> {
    Err(ClientError::Refused(code))
}

fn cause(code: ResponseError) -> TransactionCause {
    ClientError::Refused(code).into()
}

/// A machine whose clock passes every backoff.
struct Bench {
    machine: Transactor,
    now_ms: u64,
}

impl Bench {
    fn new(transaction_version: i16) -> Self {
        let machine = Transactor::new(TransactionConfig::new("id"), 100);
        let mut bench = Self { machine, now_ms: 0 };
        let initialized = Response::Initialized { producer: producer(0), transaction_version };
        bench.expect("init -1", Ok(initialized));
        assert_eq!(bench.machine.result(Goal::Ready), Some(Ok(())));
        bench
    }

    /// A machine whose transaction has written to one partition.
    fn written(transaction_version: i16) -> Self {
        let mut bench = Self::new(transaction_version);
        bench.machine.on_write(&partition());
        if transaction_version < 2 {
            assert!(!bench.machine.may_write(&partition()));
            bench.expect("add partitions", Ok(Response::Done));
        }
        assert!(bench.machine.may_write(&partition()));
        bench
    }

    fn next(&mut self) -> Option<String> {
        self.now_ms += 100;
        self.machine.poll(self.now_ms, true).map(|request| match request {
            Request::Init(request) => format!("init {}", request.producer_epoch),
            Request::AddPartitions(_) => "add partitions".to_owned(),
            Request::AddOffsets(_) => "add offsets".to_owned(),
            Request::CommitOffsets(_) => "offsets".to_owned(),
            Request::End(end) if end.committed => format!("commit {}", end.producer_epoch),
            Request::End(end) => format!("abort {}", end.producer_epoch),
        })
    }

    #[track_caller]
    fn expect(&mut self, request: &str, result: Result<Response, ClientError>) {
        assert_eq!(self.next().as_deref(), Some(request));
        assert_eq!(self.next(), None, "one request at a time");
        self.machine.on_response(self.now_ms, result);
    }

    fn expect_bump(&mut self) {
        assert_eq!(self.machine.result(Goal::Ready), None);
        let bumped = Response::Initialized { producer: producer(1), transaction_version: 1 };
        self.expect("init 0", Ok(bumped));
        assert_eq!(self.machine.producer(), Some(producer(1)));
    }

    fn commit_error(&self) -> TransactionError {
        self.machine.result(Goal::Committed).unwrap().unwrap_err()
    }
}

#[test]
fn version_2_adds_nothing_and_takes_the_next_epoch_from_the_commit() {
    let mut bench = Bench::written(2);
    bench.machine.on_offsets(offsets());
    assert_eq!(bench.machine.result(Goal::OffsetsSent), None);
    bench.expect("offsets", Ok(Response::Done));
    assert_eq!(bench.machine.result(Goal::OffsetsSent), Some(Ok(())));
    bench.machine.on_commit();
    assert_eq!(bench.machine.poll(bench.now_ms, false), None, "records are in flight");
    // The coordinator changes the producer id when the epochs are used up.
    let next = ProducerIdAndEpoch { id: ProducerId(8), epoch: ProducerEpoch(0) };
    bench.expect("commit 0", Ok(Response::Ended(Some(next))));
    assert_eq!(bench.machine.result(Goal::Committed), Some(Ok(())));
    assert_eq!((bench.next(), bench.machine.producer()), (None, Some(next)));
}

#[test]
fn the_older_protocol_adds_each_partition_and_group_once_per_transaction() {
    let mut bench = Bench::written(1);
    bench.machine.on_write(&partition());
    bench.machine.on_offsets(offsets());
    bench.expect("add offsets", refused(E::ConcurrentTransactions));
    bench.expect("add offsets", Ok(Response::Done));
    bench.expect("offsets", Ok(Response::Done));
    bench.machine.on_offsets(offsets());
    bench.machine.on_commit();
    bench.expect("offsets", Ok(Response::Done));
    bench.expect("commit 0", Ok(Response::Ended(None)));
    assert_eq!((bench.next(), bench.machine.producer()), (None, Some(producer(0))));
    assert!(!bench.machine.may_write(&partition()));
}

#[test]
fn a_producer_can_be_held_to_the_older_protocol() {
    let config = TransactionConfig { max_version: 1, ..TransactionConfig::new("id") };
    let mut bench = Bench { machine: Transactor::new(config, 100), now_ms: 0 };
    let initialized = Response::Initialized { producer: producer(0), transaction_version: 2 };
    bench.expect("init -1", Ok(initialized));
    assert!(!bench.machine.is_v2());
}

#[test]
fn an_empty_transaction_needs_no_request() {
    for version in [1, 2] {
        let mut bench = Bench::new(version);
        bench.machine.on_commit();
        assert_eq!((bench.next(), bench.machine.result(Goal::Committed)), (None, Some(Ok(()))));
        bench.machine.on_abort();
        assert_eq!((bench.next(), bench.machine.result(Goal::Ready)), (None, Some(Ok(()))));
    }
}

#[test]
fn a_failed_record_turns_the_commit_into_an_abort() {
    let failure = TransactionCause::Record(ProduceError::TimedOut(None));
    let mut bench = Bench::written(1);
    bench.machine.on_commit();
    bench.machine.on_failure(failure.clone());
    assert!(!bench.machine.accepts_writes());
    bench.expect("abort 0", Ok(Response::Ended(None)));
    assert_eq!(bench.machine.result(Goal::Committed), None);
    // The failed record may have left a gap in the sequence numbers.
    bench.expect_bump();
    assert_eq!(bench.commit_error(), TransactionError::Abortable(failure));
    assert!(bench.machine.accepts_writes());
}

#[test]
fn offsets_of_a_member_that_has_lost_its_partitions_doom_the_transaction() {
    let mut bench = Bench::written(2);
    bench.machine.on_offsets(offsets());
    bench.expect("offsets", refused(E::IllegalGeneration));
    let error = TransactionError::Abortable(cause(E::IllegalGeneration));
    assert_eq!(bench.machine.result(Goal::OffsetsSent), Some(Err(error.clone())));
    bench.machine.on_commit();
    bench.expect("abort 0", Ok(Response::Ended(Some(producer(1)))));
    assert_eq!(bench.commit_error(), error);
}

#[test]
fn offsets_that_nobody_waited_for_doom_the_transaction() {
    let mut bench = Bench::written(2);
    bench.machine.on_offsets(offsets());
    bench.machine.on_offsets(offsets());
    bench.machine.on_commit();
    bench.expect("abort 0", Ok(Response::Ended(Some(producer(1)))));
    assert!(bench.commit_error().is_abortable());
}

#[test]
fn a_commit_is_unknown_exactly_if_an_attempt_may_have_taken_effect() {
    let mut bench = Bench::written(2);
    bench.machine.on_commit();
    bench.expect("commit 0", refused(E::ProducerFenced));
    bench.expect("abort 0", refused(E::ProducerFenced));
    assert_eq!(bench.commit_error(), TransactionError::Fatal(TransactionCause::Fenced));

    for first in [Err(ClientError::Disconnected), refused(E::NotCoordinator)] {
        let mut bench = Bench::written(2);
        bench.machine.on_commit();
        bench.expect("commit 0", first);
        let pending = bench.machine.on_timeout(Goal::Committed);
        assert!(pending.is_outcome_unknown() && !pending.is_fatal());
        // An abort must not follow a commit that may have been decided.
        bench.machine.on_abort();
        bench.expect("commit 0", refused(E::ProducerFenced));
        assert_eq!(bench.commit_error(), TransactionError::CommitUnknown(TransactionCause::Fenced));
    }

    let mut bench = Bench::written(2);
    bench.machine.on_commit();
    bench.expect("commit 0", refused(E::UnknownServerError));
    assert!(bench.commit_error().is_outcome_unknown());
}

#[test]
fn a_transaction_that_timed_out_is_reported_as_aborted() {
    let mut bench = Bench::written(2);
    bench.machine.on_commit();
    bench.expect("commit 0", Err(ClientError::TimedOut));
    bench.expect("commit 0", refused(E::InvalidTxnState));
    bench.expect("abort 0", Ok(Response::Ended(Some(producer(1)))));
    assert_eq!(bench.commit_error(), TransactionError::Abortable(cause(E::InvalidTxnState)));

    let mut bench = Bench::written(2);
    bench.machine.on_commit();
    bench.expect("commit 0", refused(E::ProducerFenced));
    bench.expect("abort 0", Ok(Response::Ended(Some(producer(1)))));
    assert_eq!(bench.commit_error(), TransactionError::Abortable(TransactionCause::Fenced));
    assert_eq!(bench.machine.result(Goal::Ready), Some(Ok(())));
}

#[test]
fn a_commit_that_may_arrive_twice_cannot_end_the_next_transaction() {
    let mut bench = Bench::written(1);
    bench.machine.on_commit();
    bench.expect("commit 0", Err(ClientError::TimedOut));
    bench.expect("commit 0", Ok(Response::Ended(None)));
    assert_eq!(bench.machine.result(Goal::Committed), Some(Ok(())));
    bench.expect_bump();
}

#[test]
fn an_abort_succeeds_although_the_coordinator_never_began_the_transaction() {
    let mut bench = Bench::new(1);
    bench.machine.on_write(&partition());
    bench.expect("add partitions", refused(E::TopicAuthorizationFailed));
    bench.machine.on_abort();
    bench.expect("abort 0", refused(E::InvalidTxnState));
    bench.expect_bump();
}

#[test]
fn a_fenced_producer_stays_failed() {
    let mut bench = Bench::written(2);
    bench.machine.on_abort();
    bench.expect("abort 0", refused(E::ProducerFenced));
    bench.machine.on_commit();
    assert_eq!(bench.next(), None);
    for goal in [Goal::Ready, Goal::OffsetsSent, Goal::Committed] {
        let error = bench.machine.result(goal).unwrap().unwrap_err();
        assert!(error.is_fatal() && error.is_fenced() && !error.is_outcome_unknown());
    }
}

#[test]
fn retries_back_off_up_to_the_limit() {
    let mut machine = Transactor::new(TransactionConfig::new("id"), 10);
    let mut now_ms = 0;
    for backoff in [2, 4, 8, 10, 10] {
        assert!(machine.poll(now_ms, true).is_some());
        machine.on_response(now_ms, refused(E::CoordinatorLoadInProgress));
        now_ms += backoff;
        assert_eq!(machine.next_deadline(), Some(now_ms));
        assert_eq!(machine.poll(now_ms - 1, true), None);
    }
    let timed_out = TransactionError::TimedOut(cause(E::CoordinatorLoadInProgress));
    assert_eq!(machine.on_timeout(Goal::Ready), timed_out);
}
