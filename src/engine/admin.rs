//! Administers topics and settings. Changes are calls of the admin client, and reads use this
//! node's metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_broker::controller::topic_settings;
use ottla_client::admin::{self, ConfigChange, Refusal, ResourceKind};
use ottla_log::partition::PartitionError;
use ottla_metadata::ConfigResource;
use ottla_metadata::acl::{Operation, Resource};

use super::EngineError;
use super::shared::Shared;

/// Administers an engine's topics and settings. Each change returns once it has taken effect: a
/// created topic can be appended to at once. [`Client::admin`](crate::client::Client::admin) has
/// the rest of Kafka's administration.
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
pub struct NewTopic(admin::NewTopic);

impl NewTopic {
    /// Describes a topic with `num.partitions` partitions and `default.replication.factor`.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self(admin::NewTopic::new(&name.into(), -1))
    }

    /// Sets the number of partitions.
    #[must_use]
    pub fn partitions(mut self, count: i32) -> Self {
        self.0.partitions = count;
        self
    }

    /// Sets the number of replicas of each partition, which may not exceed that of the brokers.
    #[must_use]
    pub fn replication_factor(mut self, count: i16) -> Self {
        self.0.replication_factor = count;
        self
    }

    /// Adds a topic-level setting.
    #[must_use]
    pub fn config(mut self, key: impl Into<String>, value: impl ToString) -> Self {
        self.0.configs.insert(key.into(), value.to_string());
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
        self.0.check_topic_or_cluster(Operation::Create, &topic.0.name)?;
        let create = |it: admin::Admin| async move { it.create_topics(&[topic.0], false).await };
        only_result(self.0.at_controller(create).await?)
    }

    /// Deletes a topic and all its data.
    ///
    /// # Errors
    /// Fails if the topic does not exist, `delete.topic.enable` is false, or the controller is
    /// unavailable.
    pub async fn delete_topic(&self, name: &str) -> Result<(), EngineError> {
        self.0.check_topic_or_cluster(Operation::Delete, name)?;
        let delete = |it: admin::Admin| async move { it.delete_topics(&[name]).await };
        only_result(self.0.at_controller(delete).await?)
    }

    /// Increases a topic's partition count to `total`.
    ///
    /// # Errors
    /// Fails if the topic does not exist or already has that many partitions, or the controller is
    /// unavailable.
    pub async fn add_partitions(&self, name: &str, total: i32) -> Result<(), EngineError> {
        self.0.check(Operation::Alter, Resource::topic(name))?;
        let add = |it: admin::Admin| async move { it.create_partitions(&[(name, total)]).await };
        only_result(self.0.at_controller(add).await?)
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
        self.0.check(Operation::AlterConfigs, Resource::topic(name))?;
        self.alter(ResourceKind::Topic, name, changes(settings)).await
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
        self.0.check(Operation::AlterConfigs, Resource::CLUSTER)?;
        self.alter(ResourceKind::Broker, &id, changes(settings)).await
    }

    async fn alter(
        &self,
        kind: ResourceKind,
        name: &str,
        changes: Vec<ConfigChange>,
    ) -> Result<(), EngineError> {
        let alter = |it: admin::Admin| async move { it.alter_configs(kind, name, &changes).await };
        self.0.at_controller(alter).await?.map_err(EngineError::refused)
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

/// The result of a request about one topic.
fn only_result(mut results: Vec<(String, Result<(), Refusal>)>) -> Result<(), EngineError> {
    results.pop().ok_or_else(EngineError::unexpected)?.1.map_err(EngineError::refused)
}

/// A request may name a key only once, so the last value counts.
fn changes<'a, 'b>(
    settings: impl IntoIterator<Item = (&'a str, Option<&'b str>)>,
) -> Vec<ConfigChange> {
    let change = |(key, value): (&str, Option<&str>)| match value {
        Some(value) => ConfigChange::Set(key.to_owned(), value.to_owned()),
        None => ConfigChange::Delete(key.to_owned()),
    };
    BTreeMap::from_iter(settings).into_iter().map(change).collect()
}
