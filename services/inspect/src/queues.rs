//! A share group as a queue: its oldest record, the records in progress, and its dead letters.
//! The depth of a queue is the group's lag.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_client::admin::{ConfigSource, OffsetSpec, ResourceKind};
use ottla_client::{Admin, ClientError};
use ottla_config::DEAD_LETTER_TOPIC;
pub use ottla_config::redrive_group;
use ottla_metadata::acl::{Operation, Resource};
use ottla_wire::base::TopicPartition;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::timeout;
use utoipa::ToSchema;

use crate::groups::{self, GroupType};
use crate::lag::{GroupSample, offsets};
use crate::{Error, now_ms};

/// How long to wait for a figure, which an offline partition would hold up.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// What a share group has beyond its lag. Null means unknown.
#[derive(Clone, Debug, Default, PartialEq, Serialize, ToSchema)]
pub struct Queue {
    /// The age of the oldest unfinished record that is due.
    pub oldest_seconds: Option<f64>,
    /// The records that members have acquired.
    pub in_flight: Option<i64>,
    /// The records that wait for their delivery time or for the end of a backoff.
    pub delayed: Option<i64>,
    /// The dead-letter topic, if the group has one.
    pub dead_letter_topic: Option<String>,
    /// The records of that topic which no redrive of this group has passed.
    pub dead_letters: Option<i64>,
    /// Why dead letters cannot be written.
    pub dead_letter_error: Option<String>,
}

impl Queue {
    /// The column titles for [`cells`](Self::cells).
    pub const TITLES: [&'static str; 4] = ["OLDEST", "IN-FLIGHT", "DELAYED", "DEAD-LETTERS"];

    /// The figures as table cells.
    pub fn cells(&self) -> [String; 4] {
        let age = self.oldest_seconds.map(|seconds| match seconds {
            ..90.0 => format!("{seconds:.0}s"),
            90.0..5_400.0 => format!("{:.0}m", seconds / 60.0),
            _ => format!("{:.0}h", seconds / 3_600.0),
        });
        let count = |count: Option<i64>| count.map(|it| it.to_string());
        [age, count(self.in_flight), count(self.delayed), count(self.dead_letters)]
            .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
    }

    /// The figures with the key style of the commands.
    pub fn json(&self) -> Value {
        json!({
            "oldestSeconds": self.oldest_seconds,
            "inFlight": self.in_flight,
            "delayed": self.delayed,
            "deadLetterTopic": self.dead_letter_topic,
            "deadLetters": self.dead_letters,
            "deadLetterError": self.dead_letter_error,
        })
    }
}

/// Returns the dead-letter topic of a group.
pub async fn dead_letter_topic(admin: &Admin, group: &str) -> Result<Option<String>, Error> {
    setting(admin, ResourceKind::Group, group, DEAD_LETTER_TOPIC).await
}

/// The settings that a group or a topic overrides.
pub(crate) async fn own_settings(
    admin: &Admin,
    kind: ResourceKind,
    name: &str,
) -> Result<BTreeMap<String, String>, Error> {
    let mut all = admin.describe_configs(kind, &[name.to_owned()], false).await?;
    let entries = all.pop().transpose()?.into_iter().flatten();
    let own =
        entries.filter(|entry| matches!(entry.source, ConfigSource::GROUP | ConfigSource::TOPIC));
    Ok(own.filter_map(|entry| Some((entry.name, entry.value?))).collect())
}

/// Whether a group does not exist yet, but has settings that only share groups use. Settings that
/// the broker lacks or does not show count as none.
pub async fn awaits_first_worker(admin: &Admin, group: &str) -> Result<bool, ClientError> {
    const PREFIXES: [&str; 3] = ["share.", "ottla.share.", "errors.deadletterqueue."];
    let described = groups::describe(admin, &[group.to_owned()]).await?;
    if !described.iter().all(|(_, found)| groups::is_absent(found)) {
        return Ok(false);
    }
    let settings = own_settings(admin, ResourceKind::Group, group).await.unwrap_or_default();
    Ok(settings.keys().any(|key| PREFIXES.iter().any(|prefix| key.starts_with(prefix))))
}

/// Returns a setting, unless it is empty.
pub(crate) async fn setting(
    admin: &Admin,
    kind: ResourceKind,
    name: &str,
    key: &str,
) -> Result<Option<String>, Error> {
    let all = admin.describe_configs(kind, &[name.to_owned()], false).await?.pop().transpose()?;
    let entry = all.into_iter().flatten().find(|entry| entry.name == key);
    Ok(entry.and_then(|it| it.value).map(|it| it.trim().to_owned()).filter(|it| !it.is_empty()))
}

/// Measures the share groups among `groups`. `may` avoids requests that would be denied.
pub async fn measure(
    admin: &Admin,
    groups: &BTreeMap<String, GroupSample>,
    topics: &[MetadataResponseTopic],
    may: &dyn Fn(Operation, Resource<'_>) -> bool,
) -> BTreeMap<String, Queue> {
    let shared = groups.iter().filter(|(_, group)| group.kind == GroupType::Share);
    let each = shared.map(|(id, group)| async move {
        let oldest_seconds = timeout(LOOKUP_TIMEOUT, age(admin, group)).await.ok().flatten();
        let mut queue = Queue { oldest_seconds, ..reported(group) };
        if may(Operation::DescribeConfigs, Resource::group(id)) {
            queue.dead_letter_topic = dead_letter_topic(admin, id).await.ok().flatten();
        }
        let progress = redrive_group(id);
        if let Some(name) = &queue.dead_letter_topic
            && may(Operation::Describe, Resource::group(&progress))
        {
            let count = dead_letters(admin, &progress, name, topics);
            queue.dead_letters = timeout(LOOKUP_TIMEOUT, count).await.ok().flatten();
        }
        (id.clone(), queue)
    });
    futures_util::future::join_all(each).await.into_iter().collect()
}

/// Sums up what the leaders report.
fn reported(group: &GroupSample) -> Queue {
    let all = || group.shared.values().filter_map(|it| it.statistics.as_ref());
    Queue {
        in_flight: all().map(|it| it.in_flight).reduce(i64::saturating_add),
        delayed: all().map(|it| it.delayed).reduce(i64::saturating_add),
        dead_letter_error: all().find_map(|it| it.dead_letter_error.clone()),
        ..Queue::default()
    }
}

async fn age(admin: &Admin, group: &GroupSample) -> Option<f64> {
    group.lag.value()?;
    let (written, now_ms) = (group.oldest_unconsumed(admin).await, now_ms());
    let mut behind = group.partitions.iter().filter(|(_, it)| it.lag.records > 0);
    let oldest = behind.try_fold(now_ms, |oldest, (at, _)| Some(oldest.min(*written.get(at)?)))?;
    Some((now_ms - oldest) as f64 / 1e3)
}

/// Counts in the topic itself, because a leader's counters restart with it.
pub(crate) async fn dead_letters(
    admin: &Admin,
    progress: &str,
    name: &str,
    topics: &[MetadataResponseTopic],
) -> Option<i64> {
    let topic = topics.iter().find(|it| it.name.as_ref().is_some_and(|it| it.as_str() == name))?;
    let partitions = topic.partitions.iter();
    let partitions = partitions
        .map(|it| (it.leader_id.0 >= 0).then(|| TopicPartition::new(name, it.partition_index)));
    let partitions = partitions.collect::<Option<Vec<_>>>()?;
    let redriven = admin.group_offsets(progress).await.ok()?;
    let starts = offsets(admin, partitions.iter(), OffsetSpec::Earliest).await.ok()?;
    let ends = offsets(admin, partitions.iter(), OffsetSpec::Latest).await.ok()?;
    let left = partitions.iter().map(|at| {
        let from = starts.get(at)?.0.max(redriven.get(at).map_or(0, |it| it.0));
        Some((ends.get(at)?.0 - from).max(0))
    });
    left.sum()
}
