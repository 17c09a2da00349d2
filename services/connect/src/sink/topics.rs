//! Which topics a sink reads, and which of them are missing.

use std::collections::BTreeSet;

use ottla_client::{Consumer, ErrorCode};

use crate::task::{DEAD_LETTERS, Task};
use crate::{Error, Result};

const PATTERN: &str = "topics.regex";

/// Returns the test of whether the sink reads a topic.
pub(super) fn selector(task: &Task) -> Result<impl Fn(&str) -> bool + Send + Sync + use<>> {
    let Task { config, storage, .. } = task.clone();
    let pattern = config.get(PATTERN).map(|it| config.regex(PATTERN, it)).transpose()?;
    Ok(move |topic: &str| match &pattern {
        Some(pattern) => {
            pattern.is_match(topic) && !storage.has(topic) && topic != config.string(DEAD_LETTERS)
        }
        None => config.list("topics").contains(&topic),
    })
}

/// The topics that the sink reads, and that exist.
pub(crate) async fn existing_topics(task: &Task) -> Result<BTreeSet<String>> {
    let all = task.client.admin().await?.list_topics().await.map_err(Error::of_client)?;
    let reads = selector(task)?;
    Ok(all.into_iter().filter_map(|it| Some(it.name?.to_string())).filter(|it| reads(it)).collect())
}

/// The warning for a sink that waits for topics. They may come later, or be misspelt.
pub(super) async fn missing(task: &Task, consumer: &Consumer) -> Option<String> {
    let owned = consumer.assignment();
    if let Some(pattern) = task.config.get(PATTERN) {
        let has_none = owned.is_empty() && existing_topics(task).await.ok()?.is_empty();
        return has_none.then(|| format!("no topic matches {PATTERN}={pattern}"));
    }
    let admin = task.client.admin().await.ok()?;
    let owned = BTreeSet::from_iter(owned.iter().map(|it| &*it.topic));
    for topic in task.config.list("topics").into_iter().filter(|it| !owned.contains(it)) {
        let found = admin.describe_topics(&[topic.to_owned()], i32::MAX).await.ok()?.pop()?;
        if found.is_err_and(|it| it.error == ErrorCode::UnknownTopicOrPartition) {
            return Some(format!(
                "the topic {topic} does not exist: create it, or correct the setting topics"
            ));
        }
    }
    None
}
