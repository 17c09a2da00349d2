//! Asks the coordinator of a transaction whether its producer may write to a partition (KIP-890).
//!
//! Partition leaders and group coordinators ask before the first write of each transaction. The
//! questions for another broker share AddPartitionsToTxn requests.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::AddPartitionsToTxnRequest;
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::add_partitions_to_txn_response::AddPartitionsToTxnResult;
use ottla_coordinator::transaction::{AddMode, AddPartitions, Call, Request, Response, by_topic};
use ottla_metadata::TRANSACTION_STATE;
use ottla_runtime::ReplyPort;
use ottla_wire::base::BrokerId;
use parking_lot::Mutex;

use super::{TransactionsHandle, error_of, wire_id, wire_topic};
use crate::coordinator::coordinator_of;

/// The most requests in flight to one broker. Questions that arrive meanwhile share the next one.
const REQUESTS_PER_BROKER: usize = 4;

/// The most transactions in one request: as many as the receiver handles at once.
const TRANSACTIONS_PER_REQUEST: usize = 64;

/// The most questions that wait for one broker.
const MAX_QUEUED: usize = 8_192;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// One result for each partition of a question.
type Results = Vec<Result<(), ResponseError>>;

/// The questions for other brokers.
#[derive(Default)]
pub(super) struct RemoteAdds(Mutex<BTreeMap<BrokerId, Destination>>);

#[derive(Default)]
struct Destination {
    queue: VecDeque<Question>,
    in_flight: usize,
}

struct Question {
    add: AddPartitions,
    /// Dropping the port reports that the coordinator is not available.
    reply: ReplyPort<Option<Results>>,
}

impl TransactionsHandle {
    /// Verifies that partitions are part of a transaction, or adds them, at whichever broker
    /// coordinates it. `done` is called once, on any thread, with a result for each partition.
    ///
    /// A fenced producer gets `InvalidProducerEpoch`, and a partition that fails verification
    /// `TransactionAbortable`.
    pub fn add_for_write(&self, add: AddPartitions, done: impl FnOnce(Results) + Send + 'static) {
        let (host, count) = (&self.0.host, add.partitions.len());
        let done = move |results: Option<Results>| {
            let lost = || vec![Err(ResponseError::CoordinatorNotAvailable); count];
            let results = results.filter(|it| it.len() == count).unwrap_or_else(lost);
            done(results.into_iter().map(|result| result.map_err(for_writer)).collect());
        };
        let image = host.image.load();
        if add.mode == AddMode::Verify
            && !host.dynamic.load().transaction_partition_verification_enable
        {
            return done(Some(vec![Ok(()); count]));
        }
        match coordinator_of(&image, TRANSACTION_STATE, &add.transactional_id) {
            None => done(None),
            Some(broker) if broker == host.broker_id => self.add(add, None, |it| done(Some(it))),
            Some(broker) => self.forward(broker, Question { add, reply: ReplyPort::new(done) }),
        }
    }

    /// AddPartitionsToTxn at a coordinator of this broker. `connection` is the producer's, if the
    /// request is its own.
    pub(crate) fn add(
        &self,
        add: AddPartitions,
        connection: Option<u64>,
        done: impl FnOnce(Results) + Send + 'static,
    ) {
        let count = add.partitions.len();
        let call = Call { request: Request::Add(add), fresh_id: None, connection };
        self.call(call, move |response| match response {
            Response::Added { missing } => {
                let result = |at| match missing.binary_search(&at) {
                    Ok(_) => Err(ResponseError::TransactionAbortable),
                    Err(_) => Ok(()),
                };
                done((0..count).map(result).collect());
            }
            other => done(vec![Err(error_of(&other)); count]),
        });
    }

    fn forward(&self, broker: BrokerId, question: Question) {
        let mut destinations = self.0.remote_adds.0.lock();
        let queue = &mut destinations.entry(broker).or_default().queue;
        if queue.len() >= MAX_QUEUED {
            // The reply port must not run its callback under the lock.
            drop(destinations);
            return drop(question);
        }
        queue.push_back(question);
        drop(destinations);
        self.flush(broker, false);
    }

    /// Sends the next request to `broker`, if there are questions and few requests are in flight.
    fn flush(&self, broker: BrokerId, has_finished_one: bool) {
        let batch: Vec<Question> = {
            let mut destinations = self.0.remote_adds.0.lock();
            let Destination { queue, in_flight } = destinations.entry(broker).or_default();
            *in_flight -= usize::from(has_finished_one);
            if queue.is_empty() || *in_flight >= REQUESTS_PER_BROKER {
                return;
            }
            *in_flight += 1;
            queue.drain(..queue.len().min(TRANSACTIONS_PER_REQUEST)).collect()
        };
        let transactions = batch.iter().map(|question| transaction(&question.add)).collect();
        let request = AddPartitionsToTxnRequest::default().with_transactions(transactions);
        let handle = self.clone();
        self.0.host.brokers.send(broker, 5..=5, request, REQUEST_TIMEOUT, move |response| {
            handle.flush(broker, true);
            // The response has the order of the request.
            let answers = response.unwrap_or_default().results_by_transaction;
            for (question, answer) in batch.into_iter().zip(&answers) {
                question.reply.send(Some(results(answer)));
            }
        });
    }
}

fn transaction(add: &AddPartitions) -> AddPartitionsToTxnTransaction {
    let topics = by_topic(&add.partitions).map(|(topic, partitions)| {
        AddPartitionsToTxnTopic::default()
            .with_name(wire_topic(topic))
            .with_partitions(partitions.iter().map(|it| it.partition).collect())
    });
    AddPartitionsToTxnTransaction::default()
        .with_transactional_id(wire_id(&add.transactional_id))
        .with_producer_id(add.producer.id.0.into())
        .with_producer_epoch(add.producer.epoch.0)
        .with_verify_only(add.mode == AddMode::Verify)
        .with_topics(topics.collect())
}

fn results(answer: &AddPartitionsToTxnResult) -> Results {
    let partitions = answer.topic_results.iter().flat_map(|topic| &topic.results_by_partition);
    let errors = partitions.map(|it| ResponseError::try_from_code(it.partition_error_code));
    errors.map(|error| error.map_or(Ok(()), Err)).collect()
}

/// Translates a coordinator's error for the client that is writing.
fn for_writer(error: ResponseError) -> ResponseError {
    match error {
        // Only the coordinator's own response may tell a producer that it is fenced (KIP-588).
        ResponseError::ProducerFenced => ResponseError::InvalidProducerEpoch,
        // The coordinator's broker has not heard of a new topic yet.
        ResponseError::UnknownTopicOrPartition | ResponseError::OperationNotAttempted => {
            ResponseError::CoordinatorNotAvailable
        }
        other => other,
    }
}
