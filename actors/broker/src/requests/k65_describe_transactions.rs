//! DescribeTransactions (key 65), version 0: the state of transactional ids (KIP-664).

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kafka_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;
use ottla_client::IN_DOUBT_TAG;
use ottla_coordinator::transaction::{self, Response, by_topic};
use ottla_metadata::acl::Resource;
use ottla_runtime::ReplyPort;
use ottla_wire::base::HashSet;

use super::Request;
use crate::node::Node;
use crate::transaction::{
    COMMITTED_TAG, encode_committed, error_of, requested_commits, wire_topic,
};

/// Responds once the coordinator of every id has replied.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<DescribeTransactionsRequest>() else { return };
    ottla_runtime::spawn(serve(request, body));
}

async fn serve(request: Request, body: DescribeTransactionsRequest) {
    let commits = requested_commits(&body);
    // Drop repeated ids: each repetition would list all partitions of the transaction again.
    let (mut ids, mut seen) = (body.transactional_ids, HashSet::default());
    ids.retain(|id| seen.insert(id.clone()));
    let mut denied = Vec::new();
    let topic = commits.as_ref().map(|(_, partition)| Resource::topic(&partition.topic));
    ids.retain(|id| {
        let mut resources = [Resource::transactional_id(id)].into_iter().chain(topic);
        let Err(error) = resources.try_for_each(|it| request.authorize(it)) else { return true };
        denied.push(describe(Response::Failed(error)).with_transactional_id(id.clone()));
        false
    });
    let send = |node: &Node, id: &TransactionalId, reply: ReplyPort<Option<Response>>| {
        let transactional_id = id.as_str().into();
        let call = match commits.clone() {
            Some((producer, partition)) => {
                transaction::Request::Committed { transactional_id, producer, partition }
            }
            None => transaction::Request::Describe(transactional_id),
        };
        node.transactions.call(call.into(), |response| reply.send(Some(response)));
    };
    let Some((request, replies)) = request.fan_out(&ids, reply_memory, send).await else { return };
    let transactions = &request.node.transactions;
    let states = ids.into_iter().zip(replies).map(|(id, reply)| {
        let is_in_doubt = matches!(&reply, Some(Response::Described(it))
            if it.state.is_completing()
                && it.partitions.iter().any(|at| transactions.is_in_doubt(at, it.producer)));
        let mut state = describe(reply.unwrap_or(Response::Failed(ResponseError::NotCoordinator)));
        state.unknown_tagged_fields.extend(is_in_doubt.then_some((IN_DOUBT_TAG, Bytes::new())));
        state.topics.retain(|it| request.is_authorized(Resource::topic(&it.topic)));
        state.with_transactional_id(id)
    });
    let states = states.chain(denied).collect();
    request.respond(&DescribeTransactionsResponse::default().with_transaction_states(states));
}

/// The memory for a transaction's partitions: once as structs, and once more encoded.
fn reply_memory(reply: &Option<Response>) -> usize {
    let Some(Response::Described(transaction)) = reply else { return 0 };
    let topics = by_topic(&transaction.partitions);
    topics.map(|(name, run)| size_of::<TopicData>() + 2 * (name.len() + 4 * run.len())).sum()
}

fn describe(reply: Response) -> TransactionState {
    let transaction = match reply {
        Response::Described(transaction) => transaction,
        Response::Committed(committed) => {
            let field = committed.map(|it| (COMMITTED_TAG, encode_committed(&it)));
            return TransactionState::default()
                .with_unknown_tagged_fields(field.into_iter().collect());
        }
        other => return TransactionState::default().with_error_code(error_of(&other).code()),
    };
    let topics = by_topic(&transaction.partitions).map(|(name, run)| {
        TopicData::default()
            .with_topic(wire_topic(name))
            .with_partitions(run.iter().map(|it| it.partition).collect())
    });
    TransactionState::default()
        .with_transaction_state(StrBytes::from_static_str(transaction.state.name()))
        .with_transaction_timeout_ms(transaction.timeout_ms)
        .with_transaction_start_time_ms(transaction.started_ms)
        .with_producer_id(transaction.producer.id.0.into())
        .with_producer_epoch(transaction.producer.epoch.0)
        .with_topics(topics.collect())
}
