//! Admin calls for the log directories of a broker.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use kafka_protocol::messages::{
    AlterReplicaLogDirsRequest, DescribeLogDirsRequest, DescribeLogDirsResponse,
};
use ottla_wire::base::{BrokerId, TopicPartition};

use super::{Admin, owned, text};
use crate::{ClientError, Route};

/// A log directory of one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirDescription {
    /// The directory's path on the broker's host.
    pub path: String,
    /// The directory's error, if any. A failed directory reports
    /// [`KafkaStorageError`](ResponseError::KafkaStorageError).
    pub error: Option<ResponseError>,
    /// The size of the file system, if the broker reports it (KIP-827).
    pub total_bytes: Option<i64>,
    /// The free space on the file system, if the broker reports it.
    pub usable_bytes: Option<i64>,
    /// The replicas in the directory, in the order in which the broker listed them.
    pub replicas: Vec<ReplicaInfo>,
}

/// A replica in a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaInfo {
    /// The replica's partition.
    pub partition: TopicPartition,
    /// The total size of the replica's segments, in bytes.
    pub size: i64,
    /// The lag behind the high watermark or, for a future replica, behind the current replica.
    pub offset_lag: i64,
    /// Whether this is a future replica, which replaces the current one once it has caught up.
    pub is_future: bool,
}

impl Admin {
    /// Returns the log directories of a broker, each with its replicas.
    ///
    /// # Errors
    /// The broker did not respond, or responded with a non-retriable error.
    pub async fn describe_log_dirs(
        &self,
        broker: i32,
    ) -> Result<Vec<LogDirDescription>, ClientError> {
        let build = |_| DescribeLogDirsRequest::default().with_topics(None);
        let code = |response: &DescribeLogDirsResponse| response.error_code;
        let route = Route::Broker(BrokerId(broker));
        let response = self.request_with(route, i16::MAX, build, code).await?;
        ClientError::check(response.error_code)?;
        // Before version 3 there is no top-level error code: a failure yields an empty response.
        Ok(read(&response))
    }
}

impl Admin {
    /// Moves replicas to other log directories of the same broker, given by path. Returns a result
    /// for each replica. [`describe_log_dirs`](Self::describe_log_dirs) shows the progress.
    ///
    /// # Errors
    /// The broker did not respond.
    pub async fn alter_replica_log_dirs(
        &self,
        broker: i32,
        replicas: &BTreeMap<TopicPartition, String>,
    ) -> Result<Vec<(TopicPartition, Result<(), ResponseError>)>, ClientError> {
        let dirs = replicas.iter().map(|(partition, path)| {
            let topic = AlterReplicaLogDirTopic::default()
                .with_name(text(&partition.topic).into())
                .with_partitions(vec![partition.partition]);
            AlterReplicaLogDir::default().with_path(text(path)).with_topics(vec![topic])
        });
        let request = AlterReplicaLogDirsRequest::default().with_dirs(dirs.collect());
        let response = self.ask(Route::Broker(BrokerId(broker)), request).await?;
        let results = response.results.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| {
                let at = TopicPartition::new(topic.topic_name.as_str(), it.partition_index);
                let error = ResponseError::try_from_code(it.error_code);
                (at, error.map_or(Ok(()), Err))
            })
        });
        Ok(results.collect())
    }
}

fn read(response: &DescribeLogDirsResponse) -> Vec<LogDirDescription> {
    let known = |bytes: i64| (bytes >= 0).then_some(bytes);
    let each = response.results.iter().map(|dir| {
        let replicas = dir.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|found| ReplicaInfo {
                partition: TopicPartition::new(topic.name.as_str(), found.partition_index),
                size: found.partition_size,
                offset_lag: found.offset_lag,
                is_future: found.is_future_key,
            })
        });
        LogDirDescription {
            path: owned(&dir.log_dir),
            error: ResponseError::try_from_code(dir.error_code),
            total_bytes: known(dir.total_bytes),
            usable_bytes: known(dir.usable_bytes),
            replicas: replicas.collect(),
        }
    });
    each.collect()
}
