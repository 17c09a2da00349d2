//! Prepares the cluster for a topology: reads its topics and recorded definitions, has the layout
//! decided, and creates what is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_client::admin::{ConfigEntry, NewTopic, OffsetSpec, ResourceKind};
use ottla_client::task::definitions;
use ottla_client::{Client, ClientError, Error, ErrorPolicy, TopicPartition};
use ottla_streams_core::layout::{Existing, InternalTopic, Layout};
use ottla_streams_core::plan::Plan;
use ottla_streams_core::task::{Settings, TopicLimits};

use crate::definitions::Definitions;
use crate::placement::Placement;
use crate::topology::Config;
use crate::{StreamsError, TaskId};

/// The bytes that a batch of one record has besides its key, value and headers, at most.
const BATCH_OVERHEAD: usize = 128;

/// The size limit of internal topics, and so of an aggregate.
pub(crate) const MAX_MESSAGE_BYTES: usize = 16 << 20;

const FUTURE_LIMIT: &str = "message.timestamp.after.max.ms";

/// What must stay the same about a topic while tasks run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TopicIdentity {
    pub(crate) id: String,
    pub(crate) partitions: i32,
}

pub(crate) struct Setup {
    /// The number of tasks of each sub-topology.
    pub(crate) tasks: Vec<i32>,
    pub(crate) topics: BTreeMap<String, TopicIdentity>,
    pub(crate) placement: Placement,
    pub(crate) settings: Arc<Settings>,
    /// The `delete.retention.ms` of each store's topic.
    pub(crate) tombstone_retention_ms: Vec<i64>,
}

impl Setup {
    pub(crate) async fn run(
        client: &Client,
        plan: &Plan,
        config: &Config,
    ) -> Result<Self, StreamsError> {
        let repartitions = plan.sources.iter().filter(|it| it.repartition.is_some());
        let changelogs = plan.stores.iter().filter(|it| !it.is_global).map(|it| it.topic.clone());
        let internal: Vec<_> = repartitions.map(|it| it.topic.clone()).chain(changelogs).collect();
        let all = plan.sources.iter().map(|it| &it.topic).chain(&plan.sinks);
        let all = BTreeSet::from_iter(all.chain(plan.stores.iter().map(|it| &it.topic)).cloned());
        let all = Vec::from_iter(all);
        let mut existing = Existing::default();
        for topic in &all {
            if !internal.contains(topic) {
                existing.partitions.insert(topic.clone(), user_topic(client, plan, topic).await?);
            }
        }
        let (layout, mut placement) =
            prepare_internal(client, plan, config, &internal, existing).await?;
        if let ErrorPolicy::DeadLetter(topic) = &config.on_error {
            let mut new = NewTopic::new(topic, -1);
            new.configs.insert("max.message.bytes".to_owned(), MAX_MESSAGE_BYTES.to_string());
            client.ensure_dead_letter_topic(new).await?;
        }
        let topics = identify_all(client, &all).await?;
        for (index, store) in plan.stores.iter().enumerate().filter(|it| it.1.is_global) {
            placement.add_global(plan, config, index, topics[&store.topic].partitions);
        }
        let configs = TopicConfigs::read(client, &all).await?;
        for topic in layout.internal.iter().filter(|topic| topic.is_changelog) {
            if configs.get(&topic.name, "cleanup.policy").is_some_and(|it: String| it != "compact")
            {
                let cure = "retention would delete state: set its cleanup.policy to compact";
                return Err(StreamsError::Conflict(format!("in {}, {cure}", topic.name)));
            }
        }
        let limits = |topic: &String| {
            let limit = configs.get(topic, "max.message.bytes").unwrap_or(1 << 20);
            let max_record_bytes = MAX_MESSAGE_BYTES.min(limit).saturating_sub(BATCH_OVERHEAD);
            TopicLimits { partitions: topics[topic].partitions, max_record_bytes }
        };
        let stores = plan.stores.iter().map(|store| &store.topic);
        let sinks = plan.sinks.iter().map(limits).collect();
        let changelogs = stores.clone().map(limits).collect();
        let retention =
            stores.map(|it| configs.get(it, "delete.retention.ms").unwrap_or(86_400_000));
        let settings = Arc::new(Settings { sinks, changelogs, ..config.settings() });
        Ok(Self {
            tasks: layout.tasks,
            tombstone_retention_ms: retention.collect(),
            topics,
            placement,
            settings,
        })
    }

    pub(crate) fn partitions(&self, topic: &str) -> Vec<TopicPartition> {
        (0..self.topics[topic].partitions).map(|it| TopicPartition::new(topic, it)).collect()
    }

    pub(crate) fn all_tasks(&self) -> impl Iterator<Item = TaskId> {
        let parts = self.tasks.iter().enumerate();
        parts.flat_map(|(part, count)| (0..*count).map(move |it| TaskId::new(part, it)))
    }

    /// A task's sources with their partitions. A merged topic may have none for it.
    pub(crate) fn inputs(&self, plan: &Plan, task: TaskId) -> Vec<(usize, TopicPartition)> {
        let sources = plan.subtopologies[task.subtopology].sources.iter();
        let topics = sources.map(|source| (*source, plan.sources[*source].topic.as_str()));
        let topics = topics.filter(|(_, topic)| task.partition < self.topics[*topic].partitions);
        topics.map(|(source, topic)| (source, TopicPartition::new(topic, task.partition))).collect()
    }

    /// Whether a topic has been deleted, replaced or given more partitions.
    pub(crate) async fn is_outdated(&self, client: &Client) -> Result<bool, Error> {
        Ok(identify(client, &Vec::from_iter(self.topics.keys().cloned())).await? != self.topics)
    }
}

/// Returns the partition count. The broker may create an output topic, as it would for a producer.
async fn user_topic(client: &Client, plan: &Plan, topic: &String) -> Result<i32, Error> {
    let may_create = client.config().auto_create_topics && plan.sinks.contains(topic);
    match client.describe(topic, may_create).await {
        Err(Error::UnknownTopic(_)) => client.partition_count(topic).await,
        result => result,
    }
}

async fn prepare_internal(
    client: &Client,
    plan: &Plan,
    config: &Config,
    internal: &[String],
    mut existing: Existing,
) -> Result<(Layout, Placement), StreamsError> {
    let name = plan.definitions_topic();
    if internal.is_empty() {
        match client.describe(&name, false).await {
            Err(Error::UnknownTopic(_) | Error::Topic { .. }) => {
                let layout = Layout::new(plan, &existing).map_err(StreamsError::Conflict)?;
                return Ok((layout, Placement::default()));
            }
            result => _ = result?,
        }
    }
    // Instances record a topic before they write to it. So reading the offsets before the
    // definitions never takes another instance's records for foreign ones.
    let mut partitions = Vec::new();
    for (topic, found) in identify(client, internal).await? {
        partitions.extend((0..found.partitions).map(|it| TopicPartition::new(topic.as_str(), it)));
        existing.partitions.insert(topic, found.partitions);
    }
    let ends = client.offsets(&partitions, OffsetSpec::Latest).await?;
    existing.written =
        ends.iter().filter(|it| it.1.0 > 0).map(|it| it.0.topic.to_string()).collect();
    let topic =
        InternalTopic { name, partitions: 1, is_changelog: true, definition: String::new() };
    create(client, config, &topic).await?;
    let recorded = definitions::read(client, &topic.name).await?;
    existing.definitions =
        recorded.iter().map(|(name, it)| (name.clone(), it.text.clone())).collect();
    for topic in internal {
        if existing.definitions.contains_key(topic) && !existing.partitions.contains_key(topic) {
            match client.partition_count(topic).await {
                Err(Error::UnknownTopic(_)) => {}
                count => _ = existing.partitions.insert(topic.clone(), count?),
            }
        }
    }
    let layout = Layout::new(plan, &existing).map_err(StreamsError::Conflict)?;
    let placement = Placement::new(plan, config, &layout.tasks);
    placement.check(client, plan, &|topic| existing.written.contains(topic), &recorded).await?;
    for topic in &layout.internal {
        if !existing.definitions.contains_key(&topic.name) {
            create(client, config, topic).await?;
        }
    }
    let named =
        BTreeSet::from_iter(internal.iter().chain(plan.origins.table_inputs.values()).cloned());
    let topics = identify_all(client, &Vec::from_iter(named)).await?;
    let definitions = Definitions {
        client,
        plan,
        placement: &placement,
        recorded,
        topics,
        written: existing.written,
    };
    definitions.update(&layout.internal).await?;
    for topic in &layout.retired {
        let mut results =
            client.admin().await?.delete_topics(&[topic]).await.map_err(Error::from)?;
        if let Some((_, Err(cause))) = results.pop()
            && cause.error != ResponseError::UnknownTopicOrPartition
        {
            return Err(StreamsError::Conflict(format!("cannot delete {topic}: {cause}")));
        }
        client.topic::<String, ()>(&plan.definitions_topic()).delete(topic).await?;
        tracing::info!(topic, "deleted the topic of a retired step");
    }
    Ok((layout, placement))
}

async fn create(client: &Client, config: &Config, topic: &InternalTopic) -> Result<(), Error> {
    let configs = [
        ("cleanup.policy", if topic.is_changelog { "compact" } else { "delete" }),
        // Workers delete the records of a repartition topic once they are processed.
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
        ("segment.bytes", "67108864"),
        ("max.message.bytes", &MAX_MESSAGE_BYTES.to_string()),
        ("message.timestamp.type", "CreateTime"),
        (FUTURE_LIMIT, &i64::MAX.to_string()),
    ];
    let mut new = NewTopic::new(&topic.name, topic.partitions);
    new.configs = configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    new.replication_factor = config.replication_factor;
    match client.ensure_topic(new.clone()).await {
        // Kafka before 3.6 has no such limit.
        Err(Error::Topic { cause, .. }) if cause.error == ResponseError::InvalidConfig => {
            new.configs.remove(FUTURE_LIMIT);
            client.ensure_topic(new).await
        }
        result => result,
    }
}

/// Describes those of the topics that exist.
pub(crate) async fn identify(
    client: &Client,
    topics: &[String],
) -> Result<BTreeMap<String, TopicIdentity>, Error> {
    if topics.is_empty() {
        return Ok(BTreeMap::new());
    }
    let found = client.admin().await?.describe_topics(topics, 2_000).await?.into_iter().flatten();
    let found = found.filter(|it| !it.partitions.is_empty()).map(|it| {
        let (id, partitions) = (it.id.simple().to_string(), it.partitions.len() as i32);
        (it.name, TopicIdentity { id, partitions })
    });
    Ok(found.collect())
}

/// Describes topics that exist, although not every broker may know them yet.
async fn identify_all(
    client: &Client,
    topics: &[String],
) -> Result<BTreeMap<String, TopicIdentity>, Error> {
    for _ in 0..100 {
        let found = identify(client, topics).await?;
        if found.len() == topics.len() {
            return Ok(found);
        }
        tokio::time::sleep(client.config().retry_backoff).await;
    }
    Err(ClientError::Refused(ResponseError::UnknownTopicOrPartition).into())
}

/// The settings of the topics that the application may describe. Others are taken to have Kafka's
/// defaults.
struct TopicConfigs(BTreeMap<String, Vec<ConfigEntry>>);

impl TopicConfigs {
    async fn read(client: &Client, topics: &[String]) -> Result<Self, Error> {
        let found =
            client.admin().await?.describe_configs(ResourceKind::Topic, topics, false).await?;
        Ok(Self(
            topics.iter().cloned().zip(found.into_iter().map(Result::unwrap_or_default)).collect(),
        ))
    }

    fn get<T: std::str::FromStr>(&self, topic: &str, key: &str) -> Option<T> {
        self.0.get(topic)?.iter().find(|entry| entry.name == key)?.value.as_ref()?.parse().ok()
    }
}
