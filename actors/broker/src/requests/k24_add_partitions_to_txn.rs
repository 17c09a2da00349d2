//! AddPartitionsToTxn (key 24), versions 0–5: makes partitions part of a transaction (KIP-98).
//!
//! | version | added |
//! |---|---|
//! | 2 | PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH |
//! | 3 | flexible |
//! | 4 | for brokers: several transactions, and verification only (KIP-890) |
//! | 5 | TRANSACTION_ABORTABLE |
//!
//! The response has the order of the request, which other brokers rely on.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTransaction;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use ottla_coordinator::transaction::{AddMode, AddPartitions, Producer, TransactionVersion};
use ottla_metadata::acl::Resource;
use ottla_metadata::{MetadataImage, TRANSACTION_STATE};
use ottla_runtime::ReplyPort;
use ottla_wire::base::{TopicName, TopicPartition};

use super::{Request, transaction_errors};
use crate::node::Node;

/// The first version with `PRODUCER_FENCED`.
const FENCED: i16 = 2;

/// The first version for brokers.
const BATCHED: i16 = 4;

/// The first version with `TRANSACTION_ABORTABLE`.
const ABORTABLE: i16 = 5;

type Results = Vec<Result<(), ResponseError>>;

/// Responds once the coordinators have committed the partitions.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<AddPartitionsToTxnRequest>() else { return };
    ottla_runtime::spawn(serve(request, body));
}

async fn serve(request: Request, body: AddPartitionsToTxnRequest) {
    let is_batched = request.header.version >= BATCHED;
    if is_batched && let Err(denied) = request.authorize(Resource::CLUSTER) {
        return request
            .respond(&AddPartitionsToTxnResponse::default().with_error_code(denied.code()));
    }
    let (transactions, version) = if is_batched {
        (body.transactions, TransactionVersion::V2)
    } else {
        let only = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(body.v3_and_below_transactional_id)
            .with_producer_id(body.v3_and_below_producer_id)
            .with_producer_epoch(body.v3_and_below_producer_epoch)
            .with_topics(body.v3_and_below_topics);
        if let Some(results) = check_rights(&request, &only) {
            let topics = result(&request, only, results).topic_results;
            let response = AddPartitionsToTxnResponse::default();
            return request.respond(&response.with_results_by_topic_v3_and_below(topics));
        }
        (vec![only], TransactionVersion::V1)
    };
    let connection = (!is_batched).then_some(request.session.id.0);
    let send = |node: &Node, transaction, reply: ReplyPort<Option<Results>>| {
        let add = read(transaction, version);
        match check_partitions(&node.image.load(), &add) {
            Some(results) => reply.send(Some(results)),
            None => node.transactions.add(add, connection, |results| reply.send(Some(results))),
        }
    };
    let Some((request, replies)) = request.fan_out(&transactions, |_| 0, send).await else {
        return;
    };
    let mut results = transactions
        .into_iter()
        .zip(replies)
        .map(|(transaction, results)| result(&request, transaction, results.unwrap_or_default()));
    let mut response = AddPartitionsToTxnResponse::default();
    if is_batched {
        response.results_by_transaction = results.collect();
    } else if let Some(only) = results.next() {
        response.results_by_topic_v3_and_below = only.topic_results;
    }
    request.respond(&response);
}

fn read(transaction: &AddPartitionsToTxnTransaction, version: TransactionVersion) -> AddPartitions {
    let partitions = transaction.topics.iter().flat_map(|topic| {
        let name = TopicName::from(topic.name.as_str());
        topic.partitions.iter().map(move |index| TopicPartition::new(name.clone(), *index))
    });
    AddPartitions {
        transactional_id: transaction.transactional_id.as_str().into(),
        producer: Producer::new(transaction.producer_id.0, transaction.producer_epoch),
        partitions: partitions.collect(),
        mode: if transaction.verify_only { AddMode::Verify } else { AddMode::Add(version) },
    }
}

/// Returns the results if a client lacks a right, in which case no partition is added.
fn check_rights(request: &Request, transaction: &AddPartitionsToTxnTransaction) -> Option<Results> {
    let of_id = request.authorize(Resource::transactional_id(&transaction.transactional_id));
    let allowed = transaction.topics.iter().flat_map(|topic| {
        let allowed = of_id.and_then(|()| request.authorize(Resource::topic(&topic.name)));
        std::iter::repeat_n(allowed, topic.partitions.len())
    });
    let allowed: Results = allowed.collect();
    let is_denied = of_id.is_err() || allowed.iter().any(Result::is_err);
    let not_attempted = Err(ResponseError::OperationNotAttempted);
    is_denied.then(|| allowed.into_iter().map(|it| it.and(not_attempted)).collect())
}

/// Returns the results if a partition cannot be added, in which case none is.
fn check_partitions(image: &MetadataImage, add: &AddPartitions) -> Option<Results> {
    let is_mirrored =
        |name: &str| image.topic(name).is_some_and(|it| image.mirrored_topic(it.id).is_some());
    let error = |it: &TopicPartition| match image.partition(&it.topic, it.partition) {
        None => Some(ResponseError::UnknownTopicOrPartition),
        // Only its coordinators write to this topic, and a marker would make one of them reload.
        Some(_) if *it.topic == *TRANSACTION_STATE => Some(ResponseError::InvalidTopicException),
        // The transaction could not end before the promotion. Producers retry on this code.
        Some(_) if is_mirrored(&it.topic) => Some(ResponseError::ConcurrentTransactions),
        Some(_) => None,
    };
    add.partitions.iter().find_map(error)?;
    let errors = add.partitions.iter().map(error);
    Some(errors.map(|error| Err(error.unwrap_or(ResponseError::OperationNotAttempted))).collect())
}

fn result(
    request: &Request,
    transaction: AddPartitionsToTxnTransaction,
    results: Results,
) -> AddPartitionsToTxnResult {
    let mut results = results.into_iter();
    let mut next_code = || match results.next().unwrap_or(Err(ResponseError::NotCoordinator)) {
        Ok(()) => 0,
        Err(ResponseError::TransactionAbortable) if request.header.version < ABORTABLE => {
            ResponseError::InvalidTxnState.code()
        }
        Err(error) => transaction_errors::code(request, FENCED, error),
    };
    let topics = transaction.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|index| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(*index)
                .with_partition_error_code(next_code())
        });
        AddPartitionsToTxnTopicResult::default()
            .with_results_by_partition(partitions.collect())
            .with_name(topic.name)
    });
    AddPartitionsToTxnResult::default()
        .with_topic_results(topics.collect())
        .with_transactional_id(transaction.transactional_id)
}
