//! DescribeTransactions (key 65), version 0: the state of transactional ids (KIP-664).

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kafka_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::transaction::{self, Response, by_topic};
use ottla_metadata::acl::Resource;
use ottla_runtime::ReplyPort;
use ottla_wire::base::HashSet;

use super::Request;
use crate::node::Node;
use crate::transaction::{OUTCOMES_TAG, error_of, wire_topic};

/// Responds once the coordinator of every id has replied.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<DescribeTransactionsRequest>() else { return };
    // Drop repeated ids: each repetition would list all partitions of the transaction again.
    let (mut ids, mut seen) = (body.transactional_ids, HashSet::default());
    ids.retain(|id| seen.insert(id.clone()));
    actix_rt::spawn(serve(request, ids, body.unknown_tagged_fields.contains_key(&OUTCOMES_TAG)));
}

async fn serve(request: Request, mut ids: Vec<TransactionalId>, with_outcomes: bool) {
    let mut denied = Vec::new();
    ids.retain(|id| {
        let Err(error) = request.authorize(Resource::transactional_id(id)) else { return true };
        denied.push(describe(Response::Failed(error)).with_transactional_id(id.clone()));
        false
    });
    let send = |node: &Node, id: &TransactionalId, reply: ReplyPort<Option<Response>>| {
        let call = transaction::Request::Describe(id.as_str().into()).into();
        node.transactions.call(call, |response| reply.send(Some(response)));
    };
    let Some((request, replies)) = request.fan_out(&ids, reply_memory, send).await else { return };
    let states = ids.into_iter().zip(replies).map(|(id, reply)| {
        let mut state = describe(reply.unwrap_or(Response::Failed(ResponseError::NotCoordinator)));
        state.unknown_tagged_fields.retain(|_, _| with_outcomes);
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
    let Response::Described(transaction) = reply else {
        return TransactionState::default().with_error_code(error_of(&reply).code());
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
        .with_unknown_tagged_field(OUTCOMES_TAG, transaction.outcomes.encode().into())
}
