//! Resolves the topics, partitions and paths that users name.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::protocol::StrBytes;
use ottla_client::admin::OffsetSpec;
use ottla_client::{Admin, Route};
use ottla_inspect::resets::look_up;
use ottla_wire::base::TopicPartition;

use super::Stop;

/// Returns the metadata of the named topic.
///
/// # Errors
/// Fails if the topic does not exist or is hidden, or if no broker responds.
async fn topic(admin: &Admin, name: &str) -> Result<MetadataResponseTopic, Stop> {
    let all = admin.list_topics().await?;
    let found = all.into_iter().find(|it| it.name.as_ref().is_some_and(|it| **it == *name));
    match found {
        Some(found) => Ok(found),
        // A listing omits the topics that the user may not describe.
        None if has_error(admin, name, ResponseError::TopicAuthorizationFailed).await => {
            Err(Stop::error(format!("access to the topic {name} is denied")))
        }
        None => Err(Stop::error(format!("there is no topic {name}"))),
    }
}

/// Whether a broker that is asked for the topic responds with `error`.
async fn has_error(admin: &Admin, name: &str, error: ResponseError) -> bool {
    let name = StrBytes::from_string(name.to_owned());
    let topic = MetadataRequestTopic::default().with_name(Some(name.into()));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));
    let response = admin.ask(Route::Any, request.with_allow_auto_topic_creation(false)).await;
    response.is_ok_and(|it| it.topics.iter().any(|topic| topic.error_code == error.code()))
}

/// Returns the topic's partitions, or only the requested one.
pub(crate) async fn partitions(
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

/// Looks up the offset `which` in each partition, omitting those that have none.
pub(crate) async fn offsets(
    admin: &Admin,
    partitions: &[TopicPartition],
    which: OffsetSpec,
) -> Result<BTreeMap<TopicPartition, i64>, Stop> {
    let found = look_up(admin, partitions.iter().map(|at| (at, which))).await;
    Ok(found.map_err(ottla_inspect::Error::from)?)
}

/// Makes a path absolute like Java's `getAbsolutePath`, without resolving symlinks.
pub fn absolute(path: impl AsRef<Path>) -> PathBuf {
    let path = path.as_ref();
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// Formats paths as a comma-separated list.
pub fn listed(paths: &[PathBuf]) -> String {
    paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ")
}
