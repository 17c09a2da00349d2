//! Admin calls that describe topics: partitions, leaders and replicas.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::describe_topic_partitions_response::{
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{
    BrokerId, DescribeTopicPartitionsRequest, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse, MetadataRequest,
    list_partition_reassignments_request as reassignments,
};
use ottla_wire::base::TopicPartition;
use uuid::Uuid;

use super::{Admin, Refusal, owned, text};
use crate::{ClientError, Route};

/// The timeout sent in requests to the controller.
const CONTROLLER_TIMEOUT_MS: i32 = 60_000;

/// The description of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionDescription {
    /// The partition index.
    pub partition: i32,
    /// The leader's broker id, if there is a leader.
    pub leader: Option<i32>,
    /// The broker ids of the replicas, the preferred leader first.
    pub replicas: Vec<i32>,
    /// The in-sync replicas (ISR).
    pub isr: Vec<i32>,
    /// The eligible leader replicas (ELR, KIP-966), which left the ISR but may still be elected.
    /// `None` if the broker does not report them.
    pub eligible_leaders: Option<Vec<i32>>,
    /// The last known eligible leader replicas (ELR, KIP-966), if the broker reports them.
    pub last_eligible_leaders: Option<Vec<i32>>,
}

/// The description of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDescription {
    /// The topic name.
    pub name: String,
    /// The topic id; all zeroes if the broker has none.
    pub id: Uuid,
    /// Whether this is an internal topic.
    pub internal: bool,
    /// The partitions, sorted by index.
    pub partitions: Vec<PartitionDescription>,
}

/// A partition reassignment in progress (KIP-455).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// The partition being reassigned.
    pub partition: TopicPartition,
    /// All replicas, old and new.
    pub replicas: Vec<i32>,
    /// The replicas being added.
    pub adding: Vec<i32>,
    /// The replicas being removed.
    pub removing: Vec<i32>,
}

/// Each topic's description or error.
type Descriptions = Vec<Result<TopicDescription, Refusal>>;

impl Admin {
    /// Describes topics, requesting at most `limit` partitions per response.
    ///
    /// # Errors
    /// No response was received.
    pub async fn describe_topics(
        &self,
        names: &[String],
        limit: i32,
    ) -> Result<Descriptions, ClientError> {
        let mut sorted: Vec<&String> = names.iter().collect();
        sorted.sort_unstable();
        let requested: Vec<TopicRequest> = sorted
            .iter()
            .map(|name| TopicRequest::default().with_name(text(name).into()))
            .collect();
        let mut found: Vec<DescribeTopicPartitionsResponseTopic> = Vec::new();
        let mut cursor: Option<Cursor> = None;
        loop {
            // The response is paginated. Earlier pages already returned the topics that sort before
            // the cursor, so leave those out.
            let from = cursor.as_ref().map(|cursor| cursor.topic_name.clone());
            let left =
                requested.iter().filter(|t| from.as_ref().is_none_or(|from| t.name >= *from));
            let request = DescribeTopicPartitionsRequest::default()
                .with_topics(left.cloned().collect())
                .with_response_partition_limit(limit)
                .with_cursor(cursor.take());
            let response = match self.ask(Route::Any, request).await {
                Err(ClientError::Unsupported { .. }) => return self.by_metadata(names).await,
                response => response?,
            };
            for topic in response.topics {
                match found.last_mut().filter(|last| last.name == topic.name) {
                    Some(last) => last.partitions.extend(topic.partitions),
                    None => found.push(topic),
                }
            }
            let Some(next) = response.next_cursor else { break };
            let next = Cursor::default()
                .with_topic_name(next.topic_name)
                .with_partition_index(next.partition_index);
            cursor = Some(next);
        }
        Ok(found.into_iter().map(described).collect())
    }

    /// Describes topics by their ids.
    ///
    /// # Errors
    /// No response was received.
    pub async fn describe_topic_ids(&self, ids: &[Uuid]) -> Result<Descriptions, ClientError> {
        let topics = ids.iter().map(|id| MetadataRequestTopic::default().with_topic_id(*id));
        self.metadata(topics.collect()).await
    }

    /// Describes topics with a Metadata request, for brokers before Kafka 3.8.
    async fn by_metadata(&self, names: &[String]) -> Result<Descriptions, ClientError> {
        let topics = names
            .iter()
            .map(|name| MetadataRequestTopic::default().with_name(Some(text(name).into())));
        self.metadata(topics.collect()).await
    }

    async fn metadata(
        &self,
        topics: Vec<MetadataRequestTopic>,
    ) -> Result<Descriptions, ClientError> {
        let build = move |version: i16| {
            let request = MetadataRequest::default().with_topics(Some(topics.clone()));
            // Metadata requests before version 4 lack the `allow_auto_topic_creation` field.
            if version >= 4 { request.with_allow_auto_topic_creation(false) } else { request }
        };
        let response = self.request_with(Route::Any, i16::MAX, build, |_| 0).await?;
        Ok(response.topics.into_iter().map(of_metadata).collect())
    }

    /// Returns the reassignments in progress for the given topics.
    ///
    /// # Errors
    /// No response was received, or the response carries an error.
    pub async fn reassignments(
        &self,
        topics: &[TopicDescription],
    ) -> Result<Vec<Reassignment>, ClientError> {
        let topics = topics.iter().map(|topic| {
            reassignments::ListPartitionReassignmentsTopics::default()
                .with_name(text(&topic.name).into())
                .with_partition_indexes(topic.partitions.iter().map(|p| p.partition).collect())
        });
        let request = ListPartitionReassignmentsRequest::default()
            .with_timeout_ms(CONTROLLER_TIMEOUT_MS)
            .with_topics(Some(topics.collect()));
        let response = self.ask(Route::Controller, request).await?;
        ClientError::check(response.error_code)?;
        Ok(parse_reassignments(&response))
    }
}

/// Extracts the reassignments from a response.
pub(super) fn parse_reassignments(
    response: &ListPartitionReassignmentsResponse,
) -> Vec<Reassignment> {
    let all = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|one| Reassignment {
            partition: TopicPartition::new(topic.name.as_str(), one.partition_index),
            replicas: broker_ids(&one.replicas),
            adding: broker_ids(&one.adding_replicas),
            removing: broker_ids(&one.removing_replicas),
        })
    });
    all.collect()
}

fn broker_ids(ids: &[BrokerId]) -> Vec<i32> {
    ids.iter().map(|id| id.0).collect()
}

fn described(topic: DescribeTopicPartitionsResponseTopic) -> Result<TopicDescription, Refusal> {
    Refusal::check(topic.error_code, None)?;
    let partition = |p: &DescribeTopicPartitionsResponsePartition| {
        let listed =
            |ids: &Option<Vec<BrokerId>>| ids.as_deref().map(broker_ids).unwrap_or_default();
        PartitionDescription {
            partition: p.partition_index,
            leader: Some(p.leader_id.0).filter(|leader| *leader >= 0),
            replicas: broker_ids(&p.replica_nodes),
            isr: broker_ids(&p.isr_nodes),
            eligible_leaders: Some(listed(&p.eligible_leader_replicas)),
            last_eligible_leaders: Some(listed(&p.last_known_elr)),
        }
    };
    let mut partitions: Vec<_> = topic.partitions.iter().map(partition).collect();
    partitions.sort_by_key(|partition| partition.partition);
    Ok(TopicDescription {
        name: topic.name.as_ref().map(|name| owned(name)).unwrap_or_default(),
        id: topic.topic_id,
        internal: topic.is_internal,
        partitions,
    })
}

fn of_metadata(topic: MetadataResponseTopic) -> Result<TopicDescription, Refusal> {
    Refusal::check(topic.error_code, None)?;
    let Some(name) = topic.name.as_ref().map(|name| owned(name)) else {
        return Err(Refusal { error: ResponseError::UnknownTopicId, message: None });
    };
    let mut partitions: Vec<_> = topic
        .partitions
        .iter()
        .map(|p| PartitionDescription {
            partition: p.partition_index,
            leader: Some(p.leader_id.0).filter(|leader| *leader >= 0),
            replicas: broker_ids(&p.replica_nodes),
            isr: broker_ids(&p.isr_nodes),
            eligible_leaders: None,
            last_eligible_leaders: None,
        })
        .collect();
    partitions.sort_by_key(|partition| partition.partition);
    Ok(TopicDescription { name, id: topic.topic_id, internal: topic.is_internal, partitions })
}
