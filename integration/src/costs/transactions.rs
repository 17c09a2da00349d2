//! Requests to the transaction coordinator.

use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, DescribeTransactionsRequest, ListTransactionsRequest,
};

use super::shapes::{Elements, Topic, frame};

fn added(topic: &Topic) -> AddPartitionsToTxnTopic {
    AddPartitionsToTxnTopic::default().with_name(topic.topic()).with_partitions(topic.each(0))
}

pub(super) fn add_partitions(version: i16, elements: &Elements) -> Vec<u8> {
    let request = AddPartitionsToTxnRequest::default();
    if version < 4 {
        return frame(version, &request.with_v3_and_below_topics(elements.map(added)));
    }
    let transactions = elements.map(|topic| {
        AddPartitionsToTxnTransaction::default()
            .with_transactional_id(topic.text().into())
            .with_topics(vec![added(topic)])
    });
    frame(version, &request.with_transactions(transactions))
}

pub(super) fn describe(version: i16, elements: &Elements) -> Vec<u8> {
    let ids = elements.map(|topic| topic.text().into());
    frame(version, &DescribeTransactionsRequest::default().with_transactional_ids(ids))
}

pub(super) fn list(version: i16, elements: &Elements) -> Vec<u8> {
    frame(version, &ListTransactionsRequest::default().with_state_filters(elements.texts()))
}
