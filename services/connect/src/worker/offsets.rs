//! Reads and changes the offsets of a connector (KIP-875), and removes what they refer to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use ottla_client::admin::CommittedOffset;
use ottla_client::{ClientError, Offset, Route, TopicPartition};
use ottla_wire::codec::text;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep};

use super::Worker;
use super::handle::Reply;
use super::shared::Shared;
use crate::plugin::{Code, Plugin};
use crate::sink::{TopicIds, current_offsets, existing_topics};
use crate::source::offsets;
use crate::status::Monitor;
use crate::task::{GROUP, Task, group_of};
use crate::{Error, Offsets, Properties, Result, State};

/// How long a change waits for the tasks of a connector that was just stopped.
const STOP_WAIT: Duration = Duration::from_secs(20);

/// The offset of one partition, as Connect's REST API has it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OffsetEntry {
    partition: Json,
    /// Null deletes the offset.
    offset: Json,
}

/// Where a sink would resume.
#[derive(Debug)]
pub struct SinkPositions {
    /// The existing topics that it reads.
    pub topics: BTreeSet<String>,
    /// The next offset of each partition that has one.
    pub offsets: BTreeMap<TopicPartition, Offset>,
    /// Whether the offsets can be changed.
    pub is_stopped: bool,
}

impl From<(TopicPartition, Offset)> for OffsetEntry {
    fn from((at, offset): (TopicPartition, Offset)) -> Self {
        Self {
            partition: json!({"kafka_topic": &*at.topic, "kafka_partition": at.partition}),
            offset: json!({"kafka_offset": offset.0}),
        }
    }
}

impl OffsetEntry {
    fn of_sink(&self) -> Option<((String, i32), i64)> {
        let number =
            |it: &Json| it.as_i64().or_else(|| it.as_str()?.parse().ok()).filter(|it| *it >= 0);
        let index = number(&self.partition["kafka_partition"])?.try_into().ok()?;
        let offset = if self.offset.is_null() { -1 } else { number(&self.offset["kafka_offset"])? };
        Some(((self.partition["kafka_topic"].as_str()?.to_owned(), index), offset))
    }
}

/// Which of the `sinks`, given by name with their settings, commits its offsets in `group`.
#[doc(hidden)]
#[must_use]
pub fn sink_of_group(sinks: &BTreeMap<String, Properties>, group: &str) -> Option<String> {
    let mut all = sinks.iter();
    all.find(|(name, config)| group_of(name, config.get(GROUP).map(String::as_str)) == group)
        .map(|(name, _)| name.clone())
}

impl Worker {
    /// The offsets at which a connector would resume.
    #[doc(hidden)]
    pub async fn offsets(&self, name: &str) -> Reply<Vec<OffsetEntry>> {
        let (_, stored) = self.change(name).await?;
        let read = async move |shared: Arc<Shared>, stop| -> Result<_> {
            let (plugin, task) = shared.task(&stored, Monitor::default(), stop)?;
            if !plugin.is_sink() {
                return of_source(&shared, &task).await;
            }
            Ok(of_sink(&plugin, &task).await?.into_iter().map(OffsetEntry::from).collect())
        };
        Ok(self.on_thread(read).await??)
    }

    /// Like [`Self::offsets`], for a rewind: it waits for the last commit of a sink that stops.
    #[doc(hidden)]
    pub async fn sink_positions(&self, name: &str) -> Reply<SinkPositions> {
        let (_, stored) = self.change(name).await?;
        let is_stopped = self.wait_until_stopped(name, "a rewind").await.is_ok();
        let read = async move |shared: Arc<Shared>, stop| -> Result<_> {
            let (plugin, task) = shared.task(&stored, Monitor::default(), stop)?;
            let offsets = of_sink(&plugin, &task).await?;
            Ok(SinkPositions { topics: existing_topics(&task).await?, offsets, is_stopped })
        };
        Ok(self.on_thread(read).await??)
    }

    /// The sink that commits its offsets in `group`.
    #[doc(hidden)]
    pub async fn sink_of_group(&self, group: &str) -> Option<String> {
        let all = self.connectors().await.ok()?.into_iter();
        let sinks = all.filter(|(_, it)| it.is_sink).map(|(name, it)| (name, it.config));
        sink_of_group(&sinks.collect(), group)
    }

    async fn wait_until_stopped(&self, name: &str, action: &str) -> Reply<()> {
        let started = Instant::now();
        if self.shared.tables.borrow().target(name) != State::Stopped {
            return Err(Error::fatal(format!("stop connector {name} before {action}")).into());
        }
        while self.status(name).await?.state != State::Stopped && started.elapsed() < STOP_WAIT {
            sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    /// Removes what a stopped source has created outside the cluster, and describes it.
    #[doc(hidden)]
    pub async fn remove_resources(&self, name: &str) -> Reply<Vec<String>> {
        let (_guard, stored) = self.change(name).await?;
        self.wait_until_stopped(name, "removing its resources").await?;
        let remove = async move |shared: Arc<Shared>, stop| -> Result<_> {
            let (plugin, task) = shared.task(&stored, Monitor::default(), stop)?;
            let has_offsets = !plugin.is_sink() && !of_source(&shared, &task).await?.is_empty();
            let removed = (plugin.remove_resources)(&task.config, has_offsets).await;
            removed.map_err(|error| Error::fatal(task.config.scrub(&error)))
        };
        Ok(self.on_thread(remove).await??)
    }

    /// Changes offsets of a stopped connector, or deletes all.
    #[doc(hidden)]
    pub async fn alter_offsets(&self, name: &str, changes: Option<Vec<OffsetEntry>>) -> Reply<()> {
        let (_guard, stored) = self.change(name).await?;
        self.wait_until_stopped(name, "changing its offsets").await?;
        let alter = async move |shared: Arc<Shared>, stop| {
            let (plugin, task) = shared.task(&stored, Monitor::default(), stop)?;
            let Code::Sink { alter_offsets, .. } = plugin.code else {
                return alter_source(&shared, &task, changes).await;
            };
            let advice = || Error::fatal("give kafka_topic, kafka_partition and kafka_offset");
            let parse = |all: Vec<OffsetEntry>| {
                all.iter().map(|it| it.of_sink().ok_or_else(advice)).collect()
            };
            let changes: Option<Offsets> =
                changes.map(parse).map_or(Ok(None), |it: Result<_>| it.map(Some))?;
            let former = commits(&task).await?;
            let altered = async {
                // The group goes first, because it refuses the change while a task is a member.
                alter_group(&task, changes.as_ref()).await?;
                let topics = changes.iter().flatten().map(|((topic, _), _)| topic.clone());
                let ids = TopicIds::look_up(&task.client, topics.collect()).await?;
                let changes = changes.as_ref().map(|it| ids.qualify(it));
                let altered = alter_offsets(&task.config, changes.as_ref()).await;
                altered.map_err(|error| Error::retriable(task.config.scrub(&error)))
            };
            let Err(error) = altered.await else { return Ok(()) };
            // The sink would follow its group at its next start.
            let Err(cause) = restore_group(&task, &former, changes.as_ref()).await else {
                return Err(error);
            };
            Err(Error::retriable(format!(
                "{error}. The sink's group could not be moved back ({cause}), so the change stands \
                 where the group has taken it: see `ottla connect offsets {}`",
                task.config.name()
            )))
        };
        Ok(self.on_thread(alter).await??)
    }
}

async fn of_sink(plugin: &Plugin, task: &Task) -> Result<BTreeMap<TopicPartition, Offset>> {
    let Code::Sink { stored_offsets, .. } = plugin.code else {
        let name = task.config.name();
        return Err(Error::fatal(format!(
            "{name} is a source, which has no position in a topic. To start it anew, run `ottla \
             connect offsets {name} --reset`"
        )));
    };
    let stored = stored_offsets(&task.config).await;
    current_offsets(task, &stored.map_err(|error| Error::retriable(task.config.scrub(&error)))?)
        .await
}

async fn of_source(shared: &Shared, task: &Task) -> Result<Vec<OffsetEntry>> {
    let all = offsets::read(&shared.client, &shared.storage, task.config.name()).await?;
    let entry = |(key, offset): (String, Json)| OffsetEntry {
        partition: key.parse().unwrap_or_default(),
        offset,
    };
    Ok(all.into_iter().map(entry).collect())
}

async fn alter_source(
    shared: &Shared,
    task: &Task,
    changes: Option<Vec<OffsetEntry>>,
) -> Result<()> {
    let (storage, name) = (&task.storage, task.config.name());
    let mut producer = offsets::fence(task.producer_config()?, storage, name, None).await?;
    let deletion = |entry| OffsetEntry { offset: Json::Null, ..entry };
    let changes = match changes {
        Some(changes) => changes,
        None => of_source(shared, task).await?.into_iter().map(deletion).collect(),
    };
    let transaction = async {
        producer.begin().await?;
        for OffsetEntry { partition, offset } in &changes {
            drop(
                producer
                    .send(offsets::record(storage, name, &partition.to_string(), offset))
                    .await?,
            );
        }
        producer.commit().await
    };
    let result = transaction.await.map_err(Error::of_client);
    producer.close(STOP_WAIT).await;
    result
}

type Commits = BTreeMap<TopicPartition, CommittedOffset>;

async fn commits(task: &Task) -> Result<Commits> {
    task.client.admin().await?.committed_offsets(&task.group()).await.map_err(Error::of_client)
}

/// Undoes what [`alter_group`] has done of `changes`. The metadata returns too, because a commit
/// without the sink's checkpoint counts as a reset.
async fn restore_group(task: &Task, former: &Commits, changes: Option<&Offsets>) -> Result<()> {
    let present = commits(task).await?;
    // Any other difference is the work of a member, for whom the group has refused the change.
    let is_changed = |at: &TopicPartition| {
        let key = (at.topic.to_string(), at.partition);
        let wanted = changes.map_or(Some(-1), |all| all.get(&key).copied());
        let found = present.get(at);
        found != former.get(at) && wanted == Some(found.map_or(-1, |it| it.offset.0))
    };
    let mut topics = BTreeMap::<&str, Vec<_>>::new();
    for (at, commit) in former.iter().filter(|(at, _)| is_changed(at)) {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(at.partition)
            .with_committed_offset(commit.offset.0)
            .with_committed_leader_epoch(commit.leader_epoch.unwrap_or(-1))
            .with_committed_metadata(Some(text(&commit.metadata)));
        topics.entry(&at.topic).or_default().push(partition);
    }
    if !topics.is_empty() {
        let topics = topics.into_iter().map(|(name, all)| {
            OffsetCommitRequestTopic::default().with_name(text(name).into()).with_partitions(all)
        });
        let request = OffsetCommitRequest::default()
            .with_group_id(text(&task.group()).into())
            .with_generation_id_or_member_epoch(-1)
            .with_topics(topics.collect());
        let code = |response: &OffsetCommitResponse| {
            let all = response.topics.iter().flat_map(|it| &it.partitions);
            all.map(|it| it.error_code).find(|code| *code != 0).unwrap_or(0)
        };
        let (admin, route) = (task.client.admin().await?, Route::Coordinator(task.group()));
        let response = admin.request_with(route, i16::MAX, move |_| request.clone(), code).await;
        response.and_then(|it| ClientError::check(code(&it))).map_err(Error::of_client)?;
    }
    let added = present.keys().filter(|at| !former.contains_key(at) && is_changed(at));
    let deletions = added.map(|at| ((at.topic.to_string(), at.partition), -1)).collect();
    alter_group(task, Some(&deletions)).await
}

async fn alter_group(task: &Task, changes: Option<&Offsets>) -> Result<()> {
    let (admin, group) = (task.client.admin().await?, task.group());
    let of_group = |error| Error::of_client(error).within(format!("group {group}"));
    let Some(changes) = changes else {
        return match admin.delete_group(&group).await {
            Err(ClientError::Refused(ResponseError::GroupIdNotFound)) => Ok(()),
            result => result.map_err(of_group),
        };
    };
    let all = changes
        .iter()
        .map(|((topic, index), at)| (TopicPartition::new(&**topic, *index), Offset(*at)));
    let (set, deleted): (BTreeMap<_, _>, BTreeMap<_, _>) = all.partition(|(_, at)| at.0 >= 0);
    let mut results = Vec::new();
    if !set.is_empty() {
        results = admin.reset_group_offsets(&group, &set).await.map_err(of_group)?;
    }
    if !deleted.is_empty() {
        let partitions = Vec::from_iter(deleted.into_keys());
        results.extend(admin.delete_group_offsets(&group, &partitions).await.map_err(of_group)?);
    }
    results
        .into_iter()
        .try_for_each(|(it, result)| result.map_err(|error| Error::fatal(error).within(it)))
}
