//! AlterReplicaLogDirs (key 34), versions 0–2: moves this broker's replicas to other log
//! directories (KIP-113).
//!
//! | version | added |
//! |---|---|
//! | 2 | flexible |

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_wire::base::{TopicName, TopicPartition};

use super::Request;
use crate::replica::relocate;

/// Responds once copying has started. DescribeLogDirs reports the progress.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<AlterReplicaLogDirsRequest>() else { return };
    // If a replica is listed for several directories, the last one wins.
    let mut wanted = BTreeMap::new();
    for dir in &body.dirs {
        for topic in &dir.topics {
            let name = TopicName::from(topic.name.as_str());
            for index in &topic.partitions {
                wanted.insert(TopicPartition::new(Arc::clone(&name), *index), &dir.path);
            }
        }
    }
    let mut topics: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let mut sent = Vec::new();
    for (partition, path) in wanted {
        let done = relocate::request_move(&request.node.relocation_handles(), &partition, path);
        let result = AlterReplicaLogDirPartitionResult::default()
            .with_partition_index(partition.partition)
            .with_error_code(done.err().map_or(0, |error| error.code()));
        topics.entry(partition.topic.to_string()).or_default().push(result);
        if done.is_ok() {
            sent.push(format!("{partition} to {path}"));
        }
    }
    request.requester().partitions_changed("log directory reassignment started", sent.into_iter());
    let results = topics.into_iter().map(|(name, partitions)| {
        AlterReplicaLogDirTopicResult::default()
            .with_topic_name(StrBytes::from_string(name).into())
            .with_partitions(partitions)
    });
    let response = AlterReplicaLogDirsResponse::default().with_results(results.collect());
    request.respond(&response);
}
