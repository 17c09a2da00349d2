//! Names and paths as people write them: the partitions that are meant, and where a path leads.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::protocol::StrBytes;
use ottla_client::admin::OffsetSpec;
use ottla_client::{Admin, ClientConfig, Route};
use ottla_wire::base::TopicPartition;

use super::Stop;

/// How long an answer may take that a command can do without.
const GLANCE: Duration = Duration::from_secs(2);

/// The topic of this name.
///
/// # Errors
/// There is none, or nobody answered.
async fn topic(admin: &Admin, name: &str) -> Result<MetadataResponseTopic, Stop> {
    let all = admin.list_topics().await?;
    let found = all.into_iter().find(|it| it.name.as_ref().is_some_and(|it| **it == *name));
    found.ok_or_else(|| Stop::error(format!("there is no topic {name}")))
}

/// Whether the brokers say that there is no such topic. Asking does not create it. Who sends to it
/// learns soon enough if nobody answers.
pub async fn is_missing(config: ClientConfig, name: &str) -> bool {
    let Ok(admin) = Admin::start(ClientConfig { api_timeout: GLANCE, ..config }) else {
        return false;
    };
    let name = StrBytes::from_string(name.to_owned());
    let topic = MetadataRequestTopic::default().with_name(Some(name.into()));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));
    let answer = admin.ask(Route::Any, request.with_allow_auto_topic_creation(false)).await;
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    answer.is_ok_and(|answer| answer.topics.iter().any(|topic| topic.error_code == unknown))
}

/// The partitions of the topic, or the one that is asked for.
pub async fn partitions(
    admin: &Admin,
    topic: &str,
    only: Option<i32>,
) -> Result<Vec<TopicPartition>, Stop> {
    let found = self::topic(admin, topic).await?;
    let all = found.partitions.iter().map(|partition| partition.partition_index);
    let all: Vec<_> = all
        .filter(|index| only.is_none_or(|only| only == *index))
        .map(|index| TopicPartition::new(topic, index))
        .collect();
    match (all.is_empty(), only) {
        (true, Some(only)) => Err(Stop::error(format!("{topic} has no partition {only}"))),
        _ => Ok(all),
    }
}

/// The offset that `which` names in each partition that has one.
pub async fn offsets(
    admin: &Admin,
    partitions: &[TopicPartition],
    which: OffsetSpec,
) -> Result<BTreeMap<TopicPartition, i64>, Stop> {
    let wanted = partitions.iter().map(|at| (at.clone(), which)).collect();
    let mut offsets = BTreeMap::new();
    for (at, found) in admin.offsets(&wanted).await? {
        let found = found.map_err(|error| Stop::error(format!("{at}: {error}")))?;
        offsets.extend(found.map(|found| (at, found.offset.0)));
    }
    Ok(offsets)
}

/// The path from the root on, as Java's `getAbsolutePath` gives it: links stay as they are.
pub fn absolute(path: impl AsRef<Path>) -> PathBuf {
    let path = path.as_ref();
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// Paths in a row.
pub fn listed(paths: &[PathBuf]) -> String {
    paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ")
}
