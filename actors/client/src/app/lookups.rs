//! The admin requests behind topics, consumers and tables.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    DescribeShareGroupOffsetsRequest, MetadataRequest,
    describe_share_group_offsets_response as share,
};
use kafka_protocol::protocol::StrBytes;
use ottla_wire::base::TopicId;
use tokio::time::{Instant, sleep};

use crate::admin::{NewTopic, OffsetSpec, Refusal};
use crate::consumer::outputs::text;
use crate::{Client, ClientError, Error, Offset, Producer, Route, TopicPartition};

/// How often a topic is looked up before it counts as missing. Brokers learn of a new topic at
/// different times.
const UNKNOWN_TOPIC_ATTEMPTS: u32 = 10;

/// A topic as a broker has described it.
pub(super) struct Described {
    /// Nil if the broker reports none.
    pub(super) id: TopicId,
    pub(super) count: i32,
}

impl Described {
    pub(super) fn partitions(&self, topic: &str) -> Vec<TopicPartition> {
        (0..self.count).map(|index| TopicPartition::new(topic, index)).collect()
    }
}

impl Client {
    /// Checks that a broker responds.
    pub(super) async fn ping(&self) -> Result<(), Error> {
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        self.admin().await?.ask(Route::Any, request).await?;
        Ok(())
    }

    /// Asks once for a topic's partition count.
    #[doc(hidden)]
    pub async fn describe(&self, topic: &str, auto_create: bool) -> Result<i32, Error> {
        Ok(self.describe_once(topic, auto_create).await?.count)
    }

    async fn describe_once(&self, topic: &str, auto_create: bool) -> Result<Described, Error> {
        let topic = topic.to_owned();
        let name = StrBytes::from_string(topic.clone()).into();
        let request = MetadataRequest::default()
            .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(name))]))
            .with_allow_auto_topic_creation(auto_create);
        let response = self.admin().await?.ask(Route::Any, request).await?;
        let found = response.topics.first().ok_or(ClientError::NotKnown)?;
        let count = i32::try_from(found.partitions.len()).unwrap_or(i32::MAX);
        match ResponseError::try_from_code(found.error_code) {
            None if count > 0 => {
                if let Some(producer) = self.started_producer()
                    && producer.partition_count(&topic).is_some_and(|known| known != count)
                {
                    producer.learn_partition_count(&topic, count).await;
                }
                Ok(Described { id: found.topic_id, count })
            }
            Some(error) if !error.is_retriable() => {
                Err(Error::Topic { topic, cause: Refusal { error, message: None } })
            }
            _ => Err(Error::UnknownTopic(topic)),
        }
    }

    /// Looks up the partition count of a topic that may have just been created.
    #[doc(hidden)]
    pub async fn partition_count(&self, topic: &str) -> Result<i32, Error> {
        Ok(self.look_up(topic).await?.count)
    }

    pub(super) async fn look_up(&self, topic: &str) -> Result<Described, Error> {
        for _ in 1..UNKNOWN_TOPIC_ATTEMPTS {
            match self.describe_once(topic, false).await {
                Err(Error::UnknownTopic(_)) => sleep(self.config().retry_backoff).await,
                result => return result,
            }
        }
        self.describe_once(topic, false).await
    }

    /// Like [`Self::partition_count`], but waits up to `max.block.ms` for the topic and a broker.
    async fn await_topic(&self, topic: &str, auto_create: bool) -> Result<i32, Error> {
        let (started, limit) = (Instant::now(), self.0.settings.producer.batching.max_block_ms);
        loop {
            match self.describe(topic, auto_create).await {
                Err(error)
                    if (error.is_retriable() || matches!(error, Error::UnknownTopic(_)))
                        && started.elapsed().as_millis() < limit.into() => {}
                result => return result,
            }
            sleep(self.config().retry_backoff).await;
        }
    }

    /// The partition count by which `producer` routes the keys of a topic.
    pub(super) async fn routing_count(
        &self,
        producer: &Producer,
        topic: &str,
    ) -> Result<i32, Error> {
        if let Some(count) = producer.partition_count(topic) {
            return Ok(count);
        }
        // Boxed, so that the future of every write stays small.
        Box::pin(async {
            let found = self.await_topic(topic, self.config().auto_create_topics).await?;
            producer.learn_partition_count(topic, found).await;
            Ok(producer.partition_count(topic).unwrap_or(found))
        })
        .await
    }

    pub(super) async fn partitions(&self, topic: &str) -> Result<Vec<TopicPartition>, Error> {
        Ok(self.look_up(topic).await?.partitions(topic))
    }

    /// Creates a topic unless it exists. It looks first, because that needs no right to create.
    #[doc(hidden)]
    pub async fn ensure_topic(&self, new: NewTopic) -> Result<(), Error> {
        let name = match self.describe(&new.name, false).await {
            Err(Error::UnknownTopic(name)) => name,
            result => return result.map(drop),
        };
        match self.admin().await?.create_topics(&[new], false).await?.pop() {
            Some((topic, Err(cause))) if cause.error != ResponseError::TopicAlreadyExists => {
                Err(Error::Topic { topic, cause })
            }
            _ => self.await_topic(&name, false).await.map(drop),
        }
    }

    /// Looks up a share group's start offset and lag by partition; each is -1 if it is unknown.
    pub(super) async fn share_offsets(
        &self,
        group: &str,
        topic: &str,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<i32, share::DescribeShareGroupOffsetsResponsePartition>, Error> {
        let topic = DescribeShareGroupOffsetsRequestTopic::default()
            .with_topic_name(text(topic).into())
            .with_partitions(partitions.iter().map(|it| it.partition).collect());
        let asked = DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(text(group).into())
            .with_topics(Some(vec![topic]));
        let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![asked]);
        let (admin, route) = (self.admin().await?, Route::Coordinator(group.to_owned()));
        let response = admin.request_with(
            route,
            1,
            move |_| request.clone(),
            |response| response.groups.first().map_or(0, |it| it.error_code),
        );
        let found = response.await?.groups.pop().ok_or(ClientError::NotKnown)?;
        ClientError::check(found.error_code)?;
        let found = found.topics.into_iter().flat_map(|topic| topic.partitions);
        Ok(found.filter(|it| it.error_code == 0).map(|it| (it.partition_index, it)).collect())
    }

    /// Looks up the log start offset or the high watermark of each partition.
    #[doc(hidden)]
    pub async fn offsets(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        let wanted = partitions.iter().map(|partition| (partition.clone(), spec)).collect();
        let unknown = Err(ClientError::Refused(ResponseError::UnknownTopicOrPartition));
        let mut found = BTreeMap::new();
        for _ in 0..UNKNOWN_TOPIC_ATTEMPTS {
            found = self.admin().await?.offsets(&wanted).await?;
            if !found.values().any(|result| *result == unknown) {
                break;
            }
        }
        let found = found.into_iter();
        found.map(|(name, it)| Ok((name, it?.ok_or(ClientError::NotKnown)?.offset))).collect()
    }
}
