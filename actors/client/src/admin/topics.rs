//! Topics and their partitions.

use std::collections::BTreeMap;

use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeClusterRequest,
    DescribeClusterResponse, MetadataRequest,
};

use super::{Admin, Refusal, owned, text};
use crate::{ClientError, Route};

/// The timeout sent to the brokers for completing an operation.
const OPERATION_TIMEOUT_MS: i32 = 30_000;

/// A topic to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    /// The topic name.
    pub name: String,
    /// The number of partitions; -1 uses the broker's default (`num.partitions`).
    pub partitions: i32,
    /// The replication factor; -1 uses the broker's default (`default.replication.factor`).
    pub replication_factor: i16,
    /// The broker ids for each partition, the preferred leader first. If not empty, `partitions`
    /// and `replication_factor` are ignored. If empty, the controller places the replicas.
    pub assignments: Vec<Vec<i32>>,
    /// The topic-level settings.
    pub configs: BTreeMap<String, String>,
}

impl NewTopic {
    /// A topic with the broker's default replication factor and settings.
    #[must_use]
    pub fn new(name: &str, partitions: i32) -> Self {
        let name = name.to_owned();
        let (assignments, configs) = (Vec::new(), BTreeMap::new());
        Self { name, partitions, replication_factor: -1, assignments, configs }
    }

    fn creatable(&self) -> CreatableTopic {
        let configs = self.configs.iter().map(|(key, value)| {
            CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
        });
        let assignments = (0..).zip(&self.assignments).map(|(partition, brokers)| {
            CreatableReplicaAssignment::default()
                .with_partition_index(partition)
                .with_broker_ids(brokers.iter().map(|id| (*id).into()).collect())
        });
        let counted = self.assignments.is_empty();
        CreatableTopic::default()
            .with_name(text(&self.name).into())
            .with_num_partitions(if counted { self.partitions } else { -1 })
            .with_replication_factor(if counted { self.replication_factor } else { -1 })
            .with_assignments(assignments.collect())
            .with_configs(configs.collect())
    }
}

/// The result for each topic name.
type Results = Vec<(String, Result<(), Refusal>)>;

/// A topic name, its new total partition count, and the broker ids for each added partition (`None`
/// lets the controller place them).
pub type NewPartitions<'a> = (&'a str, i32, Option<&'a [Vec<i32>]>);

impl Admin {
    /// Creates topics. With `validate_only`, only checks whether they could be created.
    ///
    /// # Errors
    /// No response was received.
    pub async fn create_topics(
        &self,
        topics: &[NewTopic],
        validate_only: bool,
    ) -> Result<Results, ClientError> {
        let request = CreateTopicsRequest::default()
            .with_topics(topics.iter().map(NewTopic::creatable).collect())
            .with_validate_only(validate_only)
            .with_timeout_ms(OPERATION_TIMEOUT_MS);
        let response = self.ask(Route::Controller, request).await?;
        let results = response.topics.iter().map(|topic| {
            let result = Refusal::check(topic.error_code, topic.error_message.as_ref());
            (owned(&topic.name), result)
        });
        Ok(results.collect())
    }

    /// Deletes topics.
    ///
    /// # Errors
    /// No response was received.
    pub async fn delete_topics(&self, names: &[&str]) -> Result<Results, ClientError> {
        let names: Vec<_> = names.iter().map(|name| text(name)).collect();
        let build = move |version: i16| {
            let request = DeleteTopicsRequest::default().with_timeout_ms(OPERATION_TIMEOUT_MS);
            let names = names.iter().cloned();
            // From version 6, a topic is identified by name or by id.
            if version < 6 {
                return request.with_topic_names(names.map(Into::into).collect());
            }
            let topics = names.map(|n| DeleteTopicState::default().with_name(Some(n.into())));
            request.with_topics(topics.collect())
        };
        let response = self.request_with(Route::Controller, i16::MAX, build, |_| 0).await?;
        let results = response.responses.iter().map(|topic| {
            let name = topic.name.as_ref().map(|name| owned(name)).unwrap_or_default();
            (name, Refusal::check(topic.error_code, topic.error_message.as_ref()))
        });
        Ok(results.collect())
    }

    /// Adds partitions to topics. Each entry is a topic name and its new total partition count.
    ///
    /// # Errors
    /// No response was received.
    pub async fn create_partitions(&self, counts: &[(&str, i32)]) -> Result<Results, ClientError> {
        let counts: Vec<_> = counts.iter().map(|(name, count)| (*name, *count, None)).collect();
        self.place_partitions(&counts).await
    }

    /// Adds partitions to topics, optionally with explicit replica assignments.
    ///
    /// # Errors
    /// No response was received.
    pub async fn place_partitions(
        &self,
        counts: &[NewPartitions<'_>],
    ) -> Result<Results, ClientError> {
        let assignment = |brokers: &Vec<i32>| {
            let brokers = brokers.iter().map(|id| (*id).into()).collect();
            CreatePartitionsAssignment::default().with_broker_ids(brokers)
        };
        let topics = counts.iter().map(|(name, count, brokers)| {
            let assignments = brokers.map(|brokers| brokers.iter().map(assignment).collect());
            CreatePartitionsTopic::default()
                .with_name(text(name).into())
                .with_count(*count)
                .with_assignments(assignments)
        });
        let request = CreatePartitionsRequest::default()
            .with_topics(topics.collect())
            .with_timeout_ms(OPERATION_TIMEOUT_MS);
        let response = self.ask(Route::Controller, request).await?;
        let results = response.results.iter().map(|topic| {
            let result = Refusal::check(topic.error_code, topic.error_message.as_ref());
            (owned(&topic.name), result)
        });
        Ok(results.collect())
    }

    /// Returns the metadata of all topics.
    ///
    /// # Errors
    /// No response was received.
    pub async fn list_topics(&self) -> Result<Vec<MetadataResponseTopic>, ClientError> {
        // In version 0, an empty list means all topics.
        let build =
            |version: i16| MetadataRequest::default().with_topics((version == 0).then(Vec::new));
        Ok(self.request_with(Route::Any, i16::MAX, build, |_| 0).await?.topics)
    }

    /// Returns the cluster id, brokers and controller.
    ///
    /// # Errors
    /// No response was received, or the response carries an error.
    pub async fn describe_cluster(&self) -> Result<DescribeClusterResponse, ClientError> {
        let request =
            DescribeClusterRequest::default().with_endpoint_type(self.endpoint_type as i8);
        let response = self.ask(Route::Any, request).await?;
        ClientError::check(response.error_code)?;
        Ok(response)
    }
}
