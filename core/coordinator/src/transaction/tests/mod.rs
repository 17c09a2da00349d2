//! Tests of the transaction coordinator, driven through the coordinator runtime.

mod bounds;
mod legacy_commits;
mod losses;
mod overflow;
mod protocol;
mod records;
mod recovery;

use std::ops::{Deref, DerefMut};

use kafka_protocol::error::ResponseError as E;
use ottla_wire::base::{ProducerId, TopicPartition};

use super::TransactionState::*;
use super::TransactionVersion::{V1, V2};
use super::*;
use crate::runtime::testing::Driver;

const ID: &str = "tx";
const TIMEOUT_MS: i32 = 10_000;
const EXPIRATION_MS: u64 = 100_000;
const ADDED: Response = Response::Added { missing: Vec::new() };

fn settings() -> TransactionSettings {
    TransactionSettings {
        has_legacy_loss: false,
        max_timeout_ms: 900_000,
        id_expiration_ms: EXPIRATION_MS,
        expiration_check_interval_ms: 1_000,
        id_memory_bytes: 1 << 30,
        max_batch_bytes: 1 << 20,
        min_unrotated_producer_id: ProducerId(0),
        min_producer_id: ProducerId(0),
        first_id_after_restore: ProducerId(0),
    }
}

fn partitions(indexes: &[i32]) -> Vec<TopicPartition> {
    indexes.iter().map(|index| TopicPartition::new("t", *index)).collect()
}

fn init(id: &str, current: Option<Producer>) -> Request {
    Request::Init(InitProducer { transactional_id: id.into(), timeout_ms: TIMEOUT_MS, current })
}

fn add(producer: Producer, indexes: &[i32], mode: AddMode) -> Request {
    let partitions = partitions(indexes);
    Request::Add(AddPartitions { transactional_id: ID.into(), producer, partitions, mode })
}

fn end(producer: Producer, commit: bool, version: TransactionVersion) -> Request {
    Request::End(EndTransaction { transactional_id: ID.into(), producer, commit, version })
}

/// A stored state without partitions.
fn stored(producer: Producer, state: TransactionState) -> Transaction {
    Transaction {
        producer,
        previous_id: ProducerId::NONE,
        previous_epoch: state::LAST_PRODUCER_EPOCH,
        next_id: ProducerId::NONE,
        is_renewed: false,
        timeout_ms: TIMEOUT_MS,
        state,
        version: V1,
        partitions: Arc::default(),
        updated_ms: 1_000_000,
        started_ms: 1_000_000,
        outcomes: Outcomes::default(),
    }
}

struct Harness {
    driver: Driver<TransactionCoordinator>,
    stats: Arc<TransactionStats>,
    last_id: i64,
}

impl Deref for Harness {
    type Target = Driver<TransactionCoordinator>;

    fn deref(&self) -> &Self::Target {
        &self.driver
    }
}

impl DerefMut for Harness {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.driver
    }
}

impl Harness {
    fn new() -> Self {
        Self::with(settings())
    }

    fn with(settings: TransactionSettings) -> Self {
        let stats = Arc::<TransactionStats>::default();
        let shared = Arc::clone(&stats);
        let driver =
            Driver::new(move || TransactionCoordinator::new(settings.clone(), shared.clone()));
        Self { driver, stats, last_id: 99 }
    }

    /// A coordinator that has loaded `transaction` for `ID`.
    fn loading(transaction: Transaction) -> Self {
        let record = TransactionRecord::new(ID.into(), Some(transaction));
        let mut harness = Self::new();
        harness.seed(&[record.encode().unwrap()]);
        harness.fail_over();
        harness
    }

    /// A coordinator with an ongoing transaction of `ID` in partition 0.
    fn ongoing(version: TransactionVersion) -> (Self, Producer) {
        let mut harness = Self::new();
        let producer = harness.producer(init(ID, None));
        assert_eq!(harness.ask(add(producer, &[0], AddMode::Add(version))), ADDED);
        (harness, producer)
    }

    /// Replaces the coordinator; the markers of the old one are dropped.
    fn fail_over(&mut self) {
        self.effects.clear();
        self.reload();
    }

    /// Sends a request with an unused producer id, and does not wait for the response.
    fn send(&mut self, request: Request) -> crate::runtime::Waiter {
        self.last_id += 1;
        let fresh_id = Some(ProducerId(self.last_id));
        self.call(Call { request, fresh_id, connection: None })
    }

    /// Returns the immediate response, supplying a producer id only on demand.
    fn ask(&mut self, request: Request) -> Response {
        let mut waiter = self.call(request.clone().into());
        if self.responses.get(&waiter) == Some(&Response::NeedsProducerId) {
            waiter = self.send(request);
        }
        self.responses.remove(&waiter).expect("the request does not wait")
    }

    fn producer(&mut self, request: Request) -> Producer {
        match self.ask(request) {
            Response::Producer(producer) => producer,
            other => panic!("{other:?}"),
        }
    }

    /// Asserts that `request` fails with `error` and changes nothing.
    #[track_caller]
    fn rejects(&mut self, request: Request, error: E) {
        let before = (self.log.len(), self.effects.len());
        assert_eq!(self.ask(request), Response::Failed(error));
        assert_eq!((self.log.len(), self.effects.len()), before);
    }

    /// Reports the one order for markers as written, and returns it.
    fn write_markers(&mut self) -> Markers {
        self.write_markers_at(Vec::new())
    }

    fn write_markers_at(&mut self, bounds: Vec<(TopicPartition, MarkerBound)>) -> Markers {
        assert_eq!(self.effects.len(), 1);
        let markers = self.effects.remove(0);
        let transactional_id = markers.transactional_id.clone();
        self.event(MarkersDone { transactional_id, outcome: MarkerOutcome::Written(bounds) });
        markers
    }

    fn state(&self) -> TransactionState {
        self.machine().transaction(ID).unwrap().state
    }
}
