//! ElectLeaders (key 43), versions 0–2: preferred or unclean leader election.
//!
//! | version | added |
//! |---|---|
//! | 1 | unclean elections (KIP-460); top-level error code |
//! | 2 | flexible |

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};
use ottla_metadata::{PartitionAlteration, PartitionOperation};
use ottla_runtime::{sleep, timeout};

use super::Request;
use super::admin::{message, request_timeout};
use crate::node::Node;

/// The approximate memory in bytes for the election and the result of one partition.
const PARTITION_BYTES: usize = 256;

/// How long an unclean election waits for live replicas to report their logs.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const REPORT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits for the reports that let an unclean election pick the most recent log. Without them it
/// goes by when the replicas left the ISR, and may lose more records than it must.
async fn wait_for_reports(node: &Node, elections: &[PartitionAlteration]) {
    while elections.iter().any(|it| node.image.load().lacks_report(&it.topic, it.partition)) {
        sleep(REPORT_POLL_INTERVAL).await;
    }
}

/// Runs an election for each listed partition, or for all partitions if the list is null.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<ElectLeadersRequest>() else { return };
    let unclean = body.election_type == 1;
    let operation = PartitionOperation::ElectLeader { unclean };
    let is_for_all = body.topic_partitions.is_none();
    let image = request.node.image.load_full();
    let unlisted = image.topics().filter(|_| is_for_all).map(|topic| topic.partitions.len());
    let bytes = PARTITION_BYTES * unlisted.sum::<usize>();
    let Some(request) = request.reserve(bytes) else { return };
    let elections: Arc<[PartitionAlteration]> = match body.topic_partitions {
        Some(topics) => topics
            .iter()
            .flat_map(|topic| {
                let (name, operation): (Arc<str>, _) = (topic.topic.as_str().into(), &operation);
                topic.partitions.iter().map(move |partition| PartitionAlteration {
                    topic: Arc::clone(&name),
                    partition: *partition,
                    operation: operation.clone(),
                })
            })
            .collect(),
        None => {
            let all = image.topics().flat_map(|topic| {
                (0..)
                    .zip(&topic.partitions)
                    .map(|(partition, _)| (Arc::clone(&topic.name), partition))
            });
            all.map(|(topic, partition)| PartitionAlteration {
                topic,
                partition,
                operation: operation.clone(),
            })
            .collect()
        }
    };
    ottla_runtime::spawn(async move {
        let limit = request_timeout(body.timeout_ms);
        if unclean {
            timeout(REPORT_TIMEOUT.min(limit / 2), wait_for_reports(&request.node, &elections))
                .await;
        }
        let done = request.node.controller.alter_partitions(&elections, limit).await;
        let mut response = ElectLeadersResponse::default();
        let results = done.unwrap_or_else(|refusal| {
            if request.header.version > 0 {
                response.error_code = refusal.code.code();
            }
            elections.iter().map(|_| Err(refusal.clone())).collect()
        });
        let elected = elections.iter().zip(&results).filter(|(_, result)| result.is_ok());
        let elected = elected.map(|(it, _)| format!("{}-{}", it.topic, it.partition));
        request.requester().partitions_changed("leaders elected", elected);
        for (it, result) in elections.iter().zip(results) {
            let refusal = result.err();
            let is_needless =
                refusal.as_ref().is_some_and(|it| it.code == ResponseError::ElectionNotNeeded);
            if is_for_all && is_needless {
                continue;
            }
            let result = PartitionResult::default()
                .with_partition_id(it.partition)
                .with_error_code(refusal.as_ref().map_or(0, |it| it.code.code()))
                .with_error_message(message(refusal));
            let topics = &mut response.replica_election_results;
            match topics.last_mut().filter(|topic| topic.topic.as_str() == &*it.topic) {
                Some(topic) => topic.partition_result.push(result),
                None => topics.push(
                    ReplicaElectionResult::default()
                        .with_topic(super::admin::name(&it.topic))
                        .with_partition_result(vec![result]),
                ),
            }
        }
        request.respond(&response);
    });
}
