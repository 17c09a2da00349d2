//! DescribeProducers (key 61), version 0: the active producers of partitions (KIP-664).

use bytes::Bytes;
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse};
use ottla_client::IN_DOUBT_TAG;
use ottla_coordinator::transaction::Producer;
use ottla_wire::base::{HashSet, Offset, TopicPartition};

use super::{Request, targets};
use crate::partition::messages::DescribeProducers;
use crate::storage::replies::{DescribeProducersReply, ProducerInfo};
use crate::transaction::TransactionsHandle;

/// Responds once every partition has replied.
pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<DescribeProducersRequest>() else { return };
    // Drop repeated partitions: each repetition would list all of the partition's producers again.
    let mut seen = HashSet::default();
    for topic in &mut body.topics {
        let name = &topic.name;
        topic.partition_indexes.retain(|partition| seen.insert((name.clone(), *partition)));
    }
    ottla_runtime::spawn(serve(request, body));
}

async fn serve(request: Request, body: DescribeProducersRequest) {
    let image = request.node.image.load_full();
    let requested = body.topics.iter().flat_map(|topic| {
        let indexes = topic.partition_indexes.iter();
        indexes.map(|index| request.target_by_name(&image, topic.name.as_str(), *index))
    });
    let requested: Vec<_> = requested.collect();
    let replies = request.fan_out(requested, reply_memory, |node, target, reply| {
        targets::deliver(node, &target, DescribeProducers { leader_only: false, reply });
    });
    let Some((request, replies)) = replies.await else { return };
    let mut replies = replies.into_iter();
    let topics = body.topics.into_iter().map(|topic| {
        let partitions = topic.partition_indexes.iter().zip(&mut replies);
        let partitions = partitions.map(|(index, outcome)| {
            let partition = TopicPartition::new(topic.name.as_str(), *index);
            describe(&request.node.transactions, &partition, outcome)
        });
        let partitions = partitions.collect();
        TopicResponse::default().with_partitions(partitions).with_name(topic.name)
    });
    let response = DescribeProducersResponse::default().with_topics(topics.collect());
    request.respond(&response);
}

/// The memory to reserve for a partition's producers, which exist three times: in the partition
/// actor's reply, in the response struct, and encoded.
fn reply_memory(reply: &DescribeProducersReply) -> usize {
    let per_producer = 2 * size_of::<ProducerInfo>() + size_of::<ProducerState>();
    reply.as_ref().map_or(0, |producers| producers.len() * per_producer)
}

fn describe(
    transactions: &TransactionsHandle,
    partition: &TopicPartition,
    outcome: DescribeProducersReply,
) -> PartitionResponse {
    let response = PartitionResponse::default().with_partition_index(partition.partition);
    let producer = |it: &ProducerInfo| {
        let (mut state, id, epoch) = (producer(it), it.producer_id, it.producer_epoch);
        if it.current_txn_start != Offset::NONE
            && transactions.is_in_doubt(partition, Producer { id, epoch })
        {
            state.unknown_tagged_fields.insert(IN_DOUBT_TAG, Bytes::new());
        }
        state
    };
    match outcome {
        Ok(producers) => response.with_active_producers(producers.iter().map(producer).collect()),
        Err(refusal) => response.with_error_code(refusal.code().code()),
    }
}

fn producer(info: &ProducerInfo) -> ProducerState {
    ProducerState::default()
        .with_producer_id(info.producer_id.0.into())
        .with_producer_epoch(info.producer_epoch.0.into())
        .with_last_sequence(info.last_sequence)
        .with_last_timestamp(info.last_timestamp)
        .with_coordinator_epoch(info.coordinator_epoch)
        .with_current_txn_start_offset(info.current_txn_start.0)
}
