//! Administers topics and settings. Changes are requests to this node, and reads use its metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    IncrementalAlterConfigsRequest,
};
use ottla_broker::controller::topic_settings;
use ottla_client::Route;
use ottla_log::partition::PartitionError;
use ottla_metadata::acl::{Operation, Resource};
use ottla_metadata::{ConfigResource, ResourceType};
use ottla_wire::codec::text;

use super::EngineError;
use super::shared::Shared;

/// Kafka's codes for operations on a setting.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// Administers an engine's topics and settings. Each change returns once it has taken effect: a
/// created topic can be appended to at once.
///
/// ```
/// # use ottla::{Engine, ErrorCode, NewTopic};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// let admin = engine.admin();
/// admin.create_topic(NewTopic::new("orders").partitions(3).config("retention.ms", 60_000)).await?;
/// admin.add_partitions("orders", 6).await?;
/// admin.alter_topic("orders", [("retention.ms", Some("120000"))]).await?;
/// assert_eq!(admin.topic_config("orders")?["retention.ms"], "120000");
/// assert_eq!(admin.topics()?, ["orders"]);
///
/// let again = admin.create_topic(NewTopic::new("orders")).await;
/// assert_eq!(again.unwrap_err().code(), ErrorCode::TopicAlreadyExists);
/// admin.delete_topic("orders").await?;
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone)]
pub struct Admin(Arc<Shared>);

/// A topic to be created.
///
/// ```
/// # use ottla::{Engine, NewTopic};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// let orders = NewTopic::new("orders").partitions(3).config("cleanup.policy", "compact");
/// engine.admin().create_topic(orders).await?;
/// assert_eq!(engine.topic("orders").partition_count()?, 3);
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct NewTopic {
    name: String,
    partitions: i32,
    replication_factor: i16,
    configs: Vec<(String, String)>,
}

impl NewTopic {
    /// Describes a topic with `num.partitions` partitions and `default.replication.factor`.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), partitions: -1, replication_factor: -1, configs: Vec::new() }
    }

    /// Sets the number of partitions.
    #[must_use]
    pub fn partitions(mut self, count: i32) -> Self {
        self.partitions = count;
        self
    }

    /// Sets the number of replicas of each partition, which may not exceed that of the brokers.
    #[must_use]
    pub fn replication_factor(mut self, count: i16) -> Self {
        self.replication_factor = count;
        self
    }

    /// Adds a topic-level setting.
    #[must_use]
    pub fn config(mut self, key: impl Into<String>, value: impl ToString) -> Self {
        self.configs.push((key.into(), value.to_string()));
        self
    }
}

impl Admin {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self(shared)
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.0
    }

    /// Creates a topic.
    ///
    /// # Errors
    /// Fails if the topic exists, its name or a setting is invalid, or the controller is
    /// unavailable.
    pub async fn create_topic(&self, topic: NewTopic) -> Result<(), EngineError> {
        self.0.check_topic_or_cluster(Operation::Create, &topic.name)?;
        let config = |(key, value): &(String, String)| {
            CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
        };
        let requested = CreatableTopic::default()
            .with_name(text(&topic.name).into())
            .with_num_partitions(topic.partitions)
            .with_replication_factor(topic.replication_factor)
            .with_configs(topic.configs.iter().map(config).collect());
        let request = CreateTopicsRequest::default().with_topics(vec![requested]);
        let response = self.0.ask(Route::Any, request).await?;
        let result = response.topics.first().ok_or_else(EngineError::unexpected)?;
        EngineError::check(result.error_code, result.error_message.as_deref())
    }

    /// Deletes a topic and all its data.
    ///
    /// # Errors
    /// Fails if the topic does not exist, `delete.topic.enable` is false, or the controller is
    /// unavailable.
    pub async fn delete_topic(&self, name: &str) -> Result<(), EngineError> {
        self.0.check_topic_or_cluster(Operation::Delete, name)?;
        let requested = DeleteTopicState::default().with_name(Some(text(name).into()));
        let request = DeleteTopicsRequest::default().with_topics(vec![requested]);
        let response = self.0.ask(Route::Any, request).await?;
        let result = response.responses.first().ok_or_else(EngineError::unexpected)?;
        EngineError::check(result.error_code, result.error_message.as_deref())
    }

    /// Increases a topic's partition count to `total`.
    ///
    /// # Errors
    /// Fails if the topic does not exist or already has that many partitions, or the controller is
    /// unavailable.
    pub async fn add_partitions(&self, name: &str, total: i32) -> Result<(), EngineError> {
        self.0.check(Operation::Alter, Resource::topic(name))?;
        let requested = CreatePartitionsTopic::default()
            .with_name(text(name).into())
            .with_count(total)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default().with_topics(vec![requested]);
        let response = self.0.ask(Route::Any, request).await?;
        let result = response.results.first().ok_or_else(EngineError::unexpected)?;
        EngineError::check(result.error_code, result.error_message.as_deref())
    }

    /// Changes a topic's settings. A value of `None` reverts a setting to the broker's default.
    ///
    /// # Errors
    /// Fails if the topic does not exist, a setting is invalid, or the controller is unavailable.
    pub async fn alter_topic(
        &self,
        name: &str,
        settings: impl IntoIterator<Item = (&str, Option<&str>)>,
    ) -> Result<(), EngineError> {
        self.alter(ResourceType::Topic, name.to_owned(), settings).await
    }

    /// Changes the broker's settings at run time. A value of `None` reverts a setting to its value
    /// at startup.
    ///
    /// # Errors
    /// Fails if a setting is invalid or cannot change at run time, or the controller is
    /// unavailable.
    pub async fn alter_broker(
        &self,
        settings: impl IntoIterator<Item = (&str, Option<&str>)>,
    ) -> Result<(), EngineError> {
        let id = self.0.node()?.broker_id.to_string();
        self.alter(ResourceType::Broker, id, settings).await
    }

    async fn alter(
        &self,
        kind: ResourceType,
        name: String,
        settings: impl IntoIterator<Item = (&str, Option<&str>)>,
    ) -> Result<(), EngineError> {
        let kind = kind.code();
        self.0.check(Operation::AlterConfigs, Resource::of_settings(kind, &name))?;
        let mut configs: Vec<AlterableConfig> = Vec::new();
        for (key, value) in settings {
            // A request may name a key only once. Here the last value counts.
            configs.retain(|earlier| earlier.name.as_str() != key);
            let config = AlterableConfig::default()
                .with_name(text(key))
                .with_config_operation(if value.is_some() { SET } else { DELETE })
                .with_value(value.map(text));
            configs.push(config);
        }
        let resource = AlterConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(&name))
            .with_configs(configs);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let response = self.0.ask(Route::Any, request).await?;
        let result = response.responses.first().ok_or_else(EngineError::unexpected)?;
        EngineError::check(result.error_code, result.error_message.as_deref())
    }

    /// Returns a topic's effective settings, under Kafka's names.
    ///
    /// # Errors
    /// Fails if the topic does not exist or the engine has been stopped.
    pub fn topic_config(&self, name: &str) -> Result<BTreeMap<String, String>, EngineError> {
        self.0.check(Operation::DescribeConfigs, Resource::topic(name))?;
        self.effective_config(name)
    }

    /// Like [`Self::topic_config`], for the engine's own use and so without a check of rights.
    pub(super) fn effective_config(
        &self,
        name: &str,
    ) -> Result<BTreeMap<String, String>, EngineError> {
        let node = self.0.node()?;
        let image = node.image.load();
        if image.topic(name).is_none() {
            return Err(PartitionError::UnknownPartition.into());
        }
        let own = image.config(&ConfigResource::topic(name)).cloned().unwrap_or_default();
        Ok(topic_settings(&node.dynamic.load(), &own))
    }

    /// Returns the effective value of a broker setting, or `None` if it is unknown or has no value.
    ///
    /// # Errors
    /// Fails if the engine has been stopped.
    pub fn broker_config(&self, key: &str) -> Result<Option<String>, EngineError> {
        self.0.check(Operation::DescribeConfigs, Resource::CLUSTER)?;
        Ok(self.0.node()?.dynamic.load().get(key).map(str::to_owned))
    }

    /// Returns the names of all topics except internal ones (`__consumer_offsets`).
    ///
    /// # Errors
    /// Fails if the engine has been stopped.
    pub fn topics(&self) -> Result<Vec<String>, EngineError> {
        let image = self.0.node()?.image.load();
        let own = |name: &&str| !ottla_metadata::is_internal_topic(name);
        let names = image.topics().map(|topic| &*topic.name);
        let is_visible = |name: &&str| self.0.may(Operation::Describe, Resource::topic(name));
        Ok(names.filter(own).filter(is_visible).map(str::to_owned).collect())
    }
}
