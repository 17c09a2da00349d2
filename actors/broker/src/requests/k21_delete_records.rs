//! DeleteRecords (key 21), versions 0–2: advances log start offsets (KIP-107).
//!
//! Version 2 is flexible.

use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use ottla_log::partition::PartitionError;
use ottla_wire::base::{HashMap, Offset};

use super::{Request, targets};
use crate::partition::messages::DeleteRecords;
use crate::storage::replies::DeleteRecordsReply;

/// Responds once every replica that may lead has deleted the records, or the timeout has passed.
pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<DeleteRecordsRequest>() else { return };
    dedup(&mut body);
    ottla_runtime::spawn(serve(request, body));
}

/// Keeps one entry per partition, with the last offset requested, as Kafka does.
fn dedup(body: &mut DeleteRecordsRequest) {
    let mut offsets = HashMap::default();
    for topic in &body.topics {
        for partition in &topic.partitions {
            let key = (topic.name.clone(), partition.partition_index);
            offsets.insert(key, partition.offset);
        }
    }
    for topic in &mut body.topics {
        let name = &topic.name;
        topic.partitions.retain_mut(|partition| {
            let last = offsets.remove(&(name.clone(), partition.partition_index));
            last.map(|offset| partition.offset = offset).is_some()
        });
    }
}

async fn serve(request: Request, body: DeleteRecordsRequest) {
    let image = request.node.image.load_full();
    let timeout_ms = u32::try_from(body.timeout_ms).unwrap_or(0);
    let (ports, replies) = targets::gather(body.topics.iter().map(|t| t.partitions.len()).sum());
    let requested =
        body.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p)));
    for ((topic, partition), reply) in requested.clone().zip(ports) {
        let target = request.target_by_name(&image, topic.name.as_str(), partition.partition_index);
        let message = DeleteRecords { before: Offset(partition.offset), timeout_ms, reply };
        targets::deliver(&request.node, &target, message);
    }
    let Ok(replies) = replies.await else { return };
    let unconfirmed =
        requested.zip(&replies).filter(|(_, reply)| **reply == Err(PartitionError::TimedOut));
    request.requester().deleted_records_unconfirmed(
        unconfirmed.map(|((topic, it), _)| (topic.name.as_str(), it.partition_index, it.offset)),
    );
    let mut replies = replies.into_iter();
    let topics = body.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut replies);
        let results =
            partitions.map(|(requested, outcome)| result(requested.partition_index, outcome));
        DeleteRecordsTopicResult::default().with_partitions(results.collect()).with_name(topic.name)
    });
    let response = DeleteRecordsResponse::default().with_topics(topics.collect());
    let begins = response.topics.iter().flat_map(|topic| {
        let done = topic.partitions.iter().filter(|it| it.error_code == 0);
        done.map(|it| (topic.name.as_str(), it.partition_index, it.low_watermark))
    });
    request.requester().deleted_records(begins);
    request.respond(&response);
}

fn result(index: i32, outcome: DeleteRecordsReply) -> DeleteRecordsPartitionResult {
    let result = DeleteRecordsPartitionResult::default().with_partition_index(index);
    match outcome {
        Ok(low) => result.with_low_watermark(low.0),
        Err(refusal) => result.with_low_watermark(-1).with_error_code(refusal.code().code()),
    }
}
