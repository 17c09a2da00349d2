//! AlterPartitionReassignments (key 45), versions 0–1: reassigns partitions to other brokers
//! (KIP-455).
//!
//! | version | added |
//! |---|---|
//! | 1 | whether the replication factor may change |

use std::sync::Arc;

use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use ottla_metadata::{PartitionAlteration, PartitionOperation};
use ottla_wire::base::BrokerId;

use super::Request;
use super::admin::{message, request_timeout};

/// Responds once the reassignments have started. They complete in the background.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<AlterPartitionReassignmentsRequest>() else { return };
    let keeps_count = request.header.version > 0 && !body.allow_replication_factor_change;
    let alterations = body.topics.iter().flat_map(|topic| {
        let name: Arc<str> = topic.name.as_str().into();
        topic.partitions.iter().map(move |partition| {
            let target = partition.replicas.as_ref();
            let target = target.map(|ids| ids.iter().map(|id| BrokerId(id.0)).collect());
            PartitionAlteration {
                topic: Arc::clone(&name),
                partition: partition.partition_index,
                operation: PartitionOperation::Reassign { target, keeps_count },
            }
        })
    });
    let alterations = alterations.collect();
    ottla_runtime::spawn(async move {
        let response = AlterPartitionReassignmentsResponse::default()
            .with_allow_replication_factor_change(!keeps_count && request.header.version > 0);
        let limit = request_timeout(body.timeout_ms);
        let done = match request.node.controller.alter_partitions(&alterations, limit).await {
            Ok(done) => done,
            Err(refusal) => {
                let code = refusal.code.code();
                let response =
                    response.with_error_code(code).with_error_message(message(Some(refusal)));
                return request.respond(&response);
            }
        };
        let all = body.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| (topic.name.as_str(), it.partition_index))
        });
        let begun = all.zip(&done).filter(|(_, result)| result.is_ok());
        let begun = begun.map(|((topic, index), _)| format!("{topic}-{index}"));
        request.requester().partitions_changed("reassignment request accepted", begun);
        let mut refusals = done.into_iter().map(Result::err);
        let mut one = |index| {
            let refusal = refusals.next().flatten();
            ReassignablePartitionResponse::default()
                .with_partition_index(index)
                .with_error_code(refusal.as_ref().map_or(0, |it| it.code.code()))
                .with_error_message(message(refusal))
        };
        let topics = body.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|it| one(it.partition_index)).collect();
            ReassignableTopicResponse::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions)
        });
        let topics = topics.collect();
        request.respond(&response.with_responses(topics));
    });
}
