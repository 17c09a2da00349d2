//! Tests of transactional appends and committed reads, against a scripted coordinator.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_log::partition::{Isolation, ReadRequest};
use ottla_log::storage::AppendOrigin;
use ottla_runtime::{ReplyFuture, ReplyPort, monotonic_ms, now};
use ottla_wire::base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition};
use ottla_wire::record::{BatchBuilder, Compression, Marker};
use tokio::sync::mpsc;

use super::messages::{Append, AppendConditions, Read, TransactionVerifier, Watch};
use super::testing::{Rig, batch, parked, spec};
use super::{FetchWait, FetchWatcher};
use crate::storage::replies::{AppendReply, ReadOutcome};

type Question = ReplyPort<Result<(), ResponseError>>;

struct Coordinator(mpsc::Sender<Question>);

impl TransactionVerifier for Coordinator {
    fn verify(&self, _: &TopicPartition, _: ProducerId, _: ProducerEpoch, reply: Question) {
        self.0.try_send(reply).unwrap();
    }
}

/// One partition, written by producer 7 in epoch 0.
struct Test {
    rig: Rig,
    coordinator: Arc<Coordinator>,
    questions: mpsc::Receiver<Question>,
    _dir: tempfile::TempDir,
}

fn partition() -> TopicPartition {
    TopicPartition::new("a", 0)
}

impl Test {
    fn run(test: impl AsyncFnOnce(&mut Self)) {
        actix_rt::System::new().block_on(async {
            let dir = tempfile::tempdir().unwrap();
            let rig = Rig::real(dir.path());
            rig.open(spec("a", 0)).await;
            let (sender, questions) = mpsc::channel(8);
            let coordinator = Arc::new(Coordinator(sender));
            let mut this = Self { rig, coordinator, questions, _dir: dir };
            test(&mut this).await;
            assert!(this.questions.is_empty(), "the coordinator was asked too often");
            assert!(this.rig.close().await);
        });
    }

    fn write(&self, sequence: i32) -> ReplyFuture<AppendReply> {
        let builder = BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(0), sequence);
        let mut builder = builder.transactional();
        builder.push(now().wall_ms, None, Some(b"value"), &[]);
        let records = builder.finish(Compression::None).into();
        let verifier: Arc<dyn TransactionVerifier> = self.coordinator.clone();
        let conditions = AppendConditions { verifier: Some(verifier), ..Default::default() };
        let (origin, (reply, response)) = (AppendOrigin::Client, ReplyPort::oneshot());
        let append = Append { records, acks: -1, timeout_ms: 1_000, origin, conditions, reply };
        self.rig.partitions.send(&partition(), append);
        response
    }

    async fn answer(&mut self, verdict: Result<(), ResponseError>) {
        self.questions.recv().await.unwrap().send(verdict);
    }

    async fn abort(&self) {
        let (producer_id, producer_epoch) = (ProducerId(7), ProducerEpoch(0));
        let marker = Marker { producer_id, producer_epoch, coordinator_epoch: 0, commit: false };
        let (reply, response) = ReplyPort::oneshot();
        self.rig.partitions.send(&partition(), Append::marker(marker, false, 1_000, reply));
        response.await.unwrap();
    }

    async fn read_committed(&self) -> ReadOutcome {
        let (reply, response) = ReplyPort::oneshot();
        let request = ReadRequest::at(Offset::ZERO, Isolation::ReadCommitted);
        let read = Read { request, max_bytes: 1 << 20, allows_follower: false, reply };
        self.rig.partitions.send(&partition(), read);
        response.await.unwrap()
    }
}

async fn outcome(append: ReplyFuture<AppendReply>) -> Result<i64, ResponseError> {
    append.await.map(|info| info.first_offset.0).map_err(|rejected| rejected.code)
}

#[test]
fn held_batches_keep_their_order_and_delay_no_other_producer() {
    Test::run(async |test| {
        let held = [0, 1, 2].map(|sequence| test.write(sequence));
        assert_eq!(outcome(test.rig.append(&partition(), -1, batch(1))).await, Ok(0));
        test.answer(Ok(())).await;
        for (offset, append) in (1..).zip(held) {
            assert_eq!(outcome(append).await, Ok(offset));
        }
        assert_eq!(outcome(test.write(3)).await, Ok(4));
    });
}

#[test]
fn a_write_that_an_abort_overtakes_opens_no_transaction() {
    Test::run(async |test| {
        let late = test.write(0);
        test.abort().await;
        test.answer(Ok(())).await;
        test.answer(Err(ResponseError::TransactionAbortable)).await;
        assert_eq!(outcome(late).await, Err(ResponseError::TransactionAbortable));
        let read = test.read_committed().await;
        assert_eq!((read.last_stable_offset, read.high_watermark), (Offset(1), Offset(1)));
    });
}

#[test]
fn a_batch_cannot_overtake_one_that_could_not_be_verified() {
    Test::run(async |test| {
        let first = test.write(5);
        test.answer(Err(ResponseError::NotCoordinator)).await;
        assert_eq!(outcome(first).await, Err(ResponseError::NotEnoughReplicas));
        let second = test.write(6);
        test.answer(Ok(())).await;
        assert_eq!(outcome(second).await, Err(ResponseError::OutOfOrderSequenceNumber));
        assert_eq!(outcome(test.write(5)).await, Ok(0));
        assert_eq!(outcome(test.write(6)).await, Ok(1));
    });
}

#[test]
fn a_new_leader_epoch_voids_verifications_and_fences_coordinators() {
    Test::run(async |test| {
        let held = test.write(0);
        let question = test.questions.recv().await.unwrap();
        let mut next = spec("a", 0);
        next.leadership.epoch = LeaderEpoch(2);
        test.rig.partitions.update(next);
        assert_eq!(outcome(held).await, Err(ResponseError::NotLeaderOrFollower));
        question.send(Ok(()));
        for (epoch, expected) in [(0, Err(ResponseError::NotLeaderOrFollower)), (2, Ok(0))] {
            let leader_epoch = Some(LeaderEpoch(epoch));
            let conditions = AppendConditions { leader_epoch, ..Default::default() };
            let (origin, (reply, response)) = (AppendOrigin::Coordinator, ReplyPort::oneshot());
            let records = batch(1).into();
            let append = Append { records, acks: -1, timeout_ms: 0, origin, conditions, reply };
            test.rig.partitions.send(&partition(), append);
            assert_eq!(outcome(response).await, expected);
        }
    });
}

#[test]
fn a_committed_read_waits_for_the_marker_and_lists_the_abort() {
    Test::run(async |test| {
        let first = test.write(0);
        test.answer(Ok(())).await;
        first.await.unwrap();
        let read = test.read_committed().await;
        assert!(read.records.is_none());
        assert_eq!((read.last_stable_offset, read.high_watermark), (Offset(0), Offset(1)));

        let (wait, woken) = FetchWait::new(1);
        let (deadline_ms, isolation) = (monotonic_ms() + 30_000, Isolation::ReadCommitted);
        let watcher = FetchWatcher { wait, index: 0, deadline_ms, isolation };
        test.rig.partitions.send(&partition(), Watch { seen: read.limit, watcher });
        test.write(1).await.unwrap();
        assert_eq!(parked(&test.rig.partitions, &partition()).await, (0, 1));
        test.abort().await;
        woken.await.unwrap();
        let read = test.read_committed().await;
        assert_eq!(read.last_stable_offset, Offset(3));
        let aborted = read.aborted.iter().map(|txn| (txn.producer_id.0, txn.first_offset.0));
        assert_eq!(aborted.collect::<Vec<_>>(), [(7, 0)]);
    });
}
