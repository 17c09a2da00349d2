//! Topics and their partitions. The number of requests does not depend on the number of topics.

use std::collections::BTreeMap;

use futures_util::future::join4;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{DescribeConfigsRequest, MetadataRequest};
use kafka_protocol::protocol::StrBytes;
use ottla_client::admin::OffsetSpec;
use ottla_client::{ClientError, Route};
use ottla_metadata::ResourceType;
use ottla_metadata::acl::{Operation, Resource};
use ottla_wire::base::{Offset, TopicPartition};
use ottla_wire::codec::text;
use serde::Serialize;
use utoipa::ToSchema;

use super::{Int64, Viewer, name_of, optional};
use crate::Error;
use crate::lag::{offsets, stable_offsets};

/// A longer list has no cleanup policies. For each topic, a broker resolves all settings and
/// reserves memory for them, however few are requested.
const MAX_POLICIES: usize = 500;

/// A row of the topic list.
#[derive(Debug, Serialize, ToSchema)]
pub struct TopicSummary {
    name: String,
    internal: bool,
    partition_count: usize,
    /// The lowest number of replicas of a partition.
    replication_factor: usize,
    /// The number of partitions without a reachable leader.
    offline: usize,
    under_replicated: usize,
    /// The number of offsets in the logs, which includes markers and compacted records.
    records: Option<i64>,
    /// The size of the leaders' logs.
    bytes: Option<i64>,
    /// Null in a list of more than 500 topics.
    cleanup_policy: Option<String>,
}

/// A topic with its partitions.
#[derive(Debug, Serialize, ToSchema)]
pub struct Topic {
    #[serde(flatten)]
    summary: TopicSummary,
    partitions: Vec<TopicPartitionState>,
    /// The records that open transactions hide from `read_committed` consumers.
    held_back: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
struct TopicPartitionState {
    partition: i32,
    leader: Option<i32>,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    start_offset: Option<Int64>,
    end_offset: Option<Int64>,
    bytes: Option<i64>,
}

impl Viewer {
    /// Lists the topics, by name.
    pub async fn topics(&self) -> Result<Vec<TopicSummary>, Error> {
        let mut listed = self.admin.list_topics().await?;
        listed.sort_by(|one, other| name_of(one).cmp(name_of(other)));
        Ok(self.measure_topics(&listed).await?.into_iter().map(|it| it.summary).collect())
    }

    /// Describes one topic.
    pub async fn topic(&self, name: &str) -> Result<Topic, Error> {
        let measured = self.measure_topics(&[self.metadata(name).await?]).await?.pop();
        let topic = measured.ok_or(ClientError::NotKnown)?;
        let end_of = |it: &TopicPartitionState| {
            Some((TopicPartition::new(name, it.partition), Offset(it.end_offset?.0)))
        };
        let ends: BTreeMap<_, _> = topic.partitions.iter().filter_map(end_of).collect();
        let stable_ends = optional(stable_offsets(&self.admin, ends.keys())).await;
        Ok(Topic { held_back: self.held_back(&ends, stable_ends).await, ..topic })
    }

    pub(super) async fn metadata(&self, name: &str) -> Result<MetadataResponseTopic, Error> {
        let topic = MetadataRequestTopic::default().with_name(Some(text(name).into()));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(false);
        let found = self.admin.ask(Route::Any, request).await?.topics.pop();
        let found = found.ok_or(ClientError::NotKnown)?;
        if found.partitions.is_empty() {
            ClientError::check(found.error_code)?;
        }
        Ok(found)
    }

    async fn measure_topics(&self, topics: &[MetadataResponseTopic]) -> Result<Vec<Topic>, Error> {
        let live = self.live_brokers().await?;
        let all = topics.iter().flat_map(|topic| partitions_of(topic).zip(&topic.partitions));
        let led: Vec<_> =
            all.filter(|(_, it)| live.contains(&it.leader_id.0)).map(|(at, _)| at).collect();
        let (starts, ends, sizes, mut policies) = join4(
            optional(offsets(&self.admin, led.iter(), OffsetSpec::Earliest)),
            optional(offsets(&self.admin, led.iter(), OffsetSpec::Latest)),
            self.sizes(&live),
            optional(self.cleanup_policies(topics)),
        )
        .await;
        let measured = topics.iter().map(|topic| {
            let each =
                partitions_of(topic).zip(&topic.partitions).map(|(at, it)| TopicPartitionState {
                    partition: at.partition,
                    leader: live.get(&it.leader_id.0).copied(),
                    replicas: it.replica_nodes.iter().map(|id| id.0).collect(),
                    isr: it.isr_nodes.iter().map(|id| id.0).collect(),
                    start_offset: starts.get(&at).map(Int64::from),
                    end_offset: ends.get(&at).map(Int64::from),
                    bytes: sizes.of(it.leader_id.0, &at),
                });
            summarise(topic, each.collect(), policies.remove(name_of(topic)))
        });
        Ok(measured.collect())
    }

    async fn cleanup_policies(
        &self,
        topics: &[MetadataResponseTopic],
    ) -> Result<BTreeMap<String, String>, ClientError> {
        if topics.len() > MAX_POLICIES {
            return Ok(BTreeMap::new());
        }
        let names = topics.iter().filter_map(|topic| topic.name.clone());
        let names = names.filter(|it| (self.may)(Operation::DescribeConfigs, Resource::topic(it)));
        let resources = names.map(|name| {
            DescribeConfigsResource::default()
                .with_resource_type(ResourceType::Topic.code())
                .with_resource_name(name.0)
                .with_configuration_keys(Some(vec![StrBytes::from_static_str("cleanup.policy")]))
        });
        let request = DescribeConfigsRequest::default().with_resources(resources.collect());
        let results = self.admin.ask(Route::Any, request).await?.results.into_iter();
        let found = results.filter_map(|mut it| {
            Some((it.resource_name.to_string(), it.configs.pop()?.value?.to_string()))
        });
        Ok(found.collect())
    }
}

pub(super) fn partitions_of(topic: &MetadataResponseTopic) -> impl Iterator<Item = TopicPartition> {
    let name = ottla_wire::base::TopicName::from(name_of(topic));
    topic.partitions.iter().map(move |it| TopicPartition::new(name.clone(), it.partition_index))
}

fn summarise(
    topic: &MetadataResponseTopic,
    mut partitions: Vec<TopicPartitionState>,
    cleanup_policy: Option<String>,
) -> Topic {
    partitions.sort_by_key(|it| it.partition);
    let each = || partitions.iter();
    let summary = TopicSummary {
        name: name_of(topic).to_owned(),
        internal: topic.is_internal,
        partition_count: partitions.len(),
        replication_factor: each().map(|it| it.replicas.len()).min().unwrap_or(0),
        offline: each().filter(|it| it.leader.is_none()).count(),
        under_replicated: each().filter(|it| it.isr.len() < it.replicas.len()).count(),
        records: each().map(|it| Some((it.end_offset?.0 - it.start_offset?.0).max(0))).sum(),
        bytes: each().map(|it| it.bytes).sum(),
        cleanup_policy,
    };
    Topic { summary, partitions, held_back: None }
}
