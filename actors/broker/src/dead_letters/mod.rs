//! Writes the records that share groups give up on to their dead-letter topics (KIP-1191).
//!
//! A letter counts as written only when the whole ISR has it. The caller keeps the others and tries
//! again, so a letter may be written twice, but is never missing.

mod batch;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
pub(crate) use batch::{DeadLetter, DeadLetterRoute, PREFIX};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{CreateTopicsRequest, ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use ottla_config::{
    DEAD_LETTER_ENABLE, DEAD_LETTER_TOPIC, Settings, accepts_dead_letters, topic_config,
};
use ottla_log::partition::PartitionError;
use ottla_log::storage::AppendOrigin;
use ottla_metadata::MetadataImage;
use ottla_metadata::acl::Operation;
use ottla_runtime::{ReplyPort, now};
use ottla_wire::base::{BrokerId, Bug, TopicId, TopicPartition};
use ottla_wire::codec::reason;

use crate::access::{AccessControl, owner_name};
use crate::controller::ControllerHandle;
use crate::interbroker::BrokerClient;
use crate::partition::Partitions;
use crate::partition::messages::{Append, AppendConditions};

/// How long a write waits for the ISR.
const TIMEOUT_MS: u16 = 10_000;

/// What a created topic allows beyond the source's `max.message.bytes`, for the added headers.
const HEADER_BYTES: i32 = 64 << 10;

/// Why dead letters could not be written. Its text tells the operator what to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DeadLetterError {
    Missing,
    NotEnabled,
    IsSource,
    /// The owner of the settings lacks a right.
    Denied {
        owner: String,
        right: &'static str,
    },
    /// The next letter alone exceeds the topic's limit.
    TooLarge,
    NotCreated(String),
    Unreachable(BrokerId, String),
    Rejected(ResponseError, Option<String>),
}

impl fmt::Display for DeadLetterError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => write!(
                f,
                "the dead-letter topic does not exist: create it with {DEAD_LETTER_ENABLE}=true"
            ),
            Self::NotEnabled => write!(f, "the dead-letter topic needs {DEAD_LETTER_ENABLE}=true"),
            Self::IsSource => f.write_str("the group reads its own dead-letter topic"),
            Self::Denied { owner, right } => write!(
                f,
                "whoever set the group's dead letters up ({owner}) needs {right}: grant it, or set \
                 {DEAD_LETTER_TOPIC} again as another user"
            ),
            Self::TooLarge => f.write_str(
                "a letter is too large: raise max.message.bytes of the dead-letter topic",
            ),
            Self::NotCreated(why) => write!(f, "cannot create the dead-letter topic: {why}"),
            Self::Unreachable(leader, why) => write!(f, "cannot reach broker {leader}: {why}"),
            Self::Rejected(_, Some(message)) => f.write_str(message),
            Self::Rejected(code, None) => f.write_str(&reason(*code)),
        }
    }
}

fn check(code: i16, message: Option<&StrBytes>) -> Result<(), DeadLetterError> {
    let rejected = |code| Err(DeadLetterError::Rejected(code, message.map(ToString::to_string)));
    ResponseError::try_from_code(code).map_or(Ok(()), rejected)
}

/// Writes dead letters as the broker, if their owner may. It has no state, task or connection.
#[derive(Clone)]
pub(crate) struct DeadLetterWriter {
    pub(crate) broker_id: BrokerId,
    pub(crate) settings: Arc<ArcSwap<Settings>>,
    pub(crate) image: Arc<ArcSwap<MetadataImage>>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) controller: ControllerHandle,
    pub(crate) brokers: BrokerClient,
}

/// A partition of a dead-letter topic.
struct Target {
    topic_id: TopicId,
    partition: TopicPartition,
    leader: BrokerId,
}

impl DeadLetterWriter {
    /// Writes `letters` in order. Returns how many are written, and why the next one is not.
    pub(crate) async fn write(
        &self,
        route: &DeadLetterRoute,
        letters: &[DeadLetter],
    ) -> (usize, Result<(), DeadLetterError>) {
        let mut written = 0;
        while written < letters.len() {
            match self.write_batch(route, &letters[written..]).await {
                Ok(count) => written += count,
                Err(_) if Bug::DeadLetterNotWritten.is_planted() => written += 1,
                Err(error) => return (written, Err(error)),
            }
        }
        (written, Ok(()))
    }

    /// Writes the first of `letters`, and as many more as fit its batch.
    async fn write_batch(
        &self,
        route: &DeadLetterRoute,
        letters: &[DeadLetter],
    ) -> Result<usize, DeadLetterError> {
        self.authorize(route)?;
        if self.image.load().topic(&route.topic).is_none() {
            self.create(route).await?;
        }
        let limit = usize::try_from(self.max_message_bytes(&route.topic)).unwrap_or(0);
        let (records, count) = batch::pack(route, letters, limit, now().wall_ms);
        match self.append(route, records).await {
            Err(DeadLetterError::Rejected(
                ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge,
                _,
            )) if count == 1 => Err(DeadLetterError::TooLarge),
            result => result.map(|()| count),
        }
    }

    /// Checks the rights that the owner would need to copy the records itself.
    fn authorize(&self, route: &DeadLetterRoute) -> Result<(), DeadLetterError> {
        let Some(owner) = &route.owner else { return Ok(()) };
        let Some(access) = AccessControl::new(&self.settings.load()) else { return Ok(()) };
        for (operation, topic, right) in [
            (Operation::Read, &*route.source.topic, "Read on the source topic"),
            (Operation::Write, &*route.topic, "Write on the dead-letter topic"),
        ] {
            if !access.owner_may(&self.image.load(), owner, operation, topic) {
                return Err(DeadLetterError::Denied { owner: owner_name(owner), right });
            }
        }
        Ok(())
    }

    fn max_message_bytes(&self, topic: &str) -> i32 {
        let overrides = self.image.load().topic_config(topic);
        topic_config(&self.settings.load(), &overrides).max_message_bytes
    }

    async fn create(&self, route: &DeadLetterRoute) -> Result<(), DeadLetterError> {
        if !self.settings.load().errors_deadletterqueue_auto_create_topics_enable {
            return Err(DeadLetterError::Missing);
        }
        let max_bytes = self.max_message_bytes(&route.source.topic).saturating_add(HEADER_BYTES);
        let configs = [
            (DEAD_LETTER_ENABLE, "true".to_owned()),
            ("cleanup.policy", "delete".to_owned()),
            ("max.message.bytes", max_bytes.to_string()),
        ];
        let configs = configs.map(|(key, value)| {
            CreatableTopicConfig::default().with_name(key.into()).with_value(Some(value.into()))
        });
        let topic = CreatableTopic::default()
            .with_name(TopicName(route.topic.clone().into()))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_configs(configs.into());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        let response = self.controller.create_topics(request).await;
        let topics = response.map_err(|it| DeadLetterError::NotCreated(it.to_string()))?.topics;
        match topics.iter().try_for_each(|it| check(it.error_code, it.error_message.as_ref())) {
            Ok(()) => tracing::info!(
                group = route.group,
                topic = route.topic,
                "dead-letter topic created"
            ),
            Err(DeadLetterError::Rejected(ResponseError::TopicAlreadyExists, _)) => {}
            Err(error) => return Err(DeadLetterError::NotCreated(error.to_string())),
        }
        Ok(())
    }

    /// The partition that takes the letters of `route`.
    fn target(&self, route: &DeadLetterRoute) -> Result<Target, DeadLetterError> {
        let image = self.image.load();
        let topic = image.topic(&route.topic).ok_or(DeadLetterError::Missing)?;
        if !accepts_dead_letters(&image.topic_config(&route.topic)) {
            return Err(DeadLetterError::NotEnabled);
        }
        // Each letter would be delivered, rejected and written again, until the disk is full.
        if topic.name == route.source.topic {
            return Err(DeadLetterError::IsSource);
        }
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let index = route.source.partition % count.max(1);
        match image.partition(&route.topic, index).filter(|it| it.has_leader()) {
            Some(state) => Ok(Target {
                topic_id: topic.id,
                partition: TopicPartition::new(topic.name.clone(), index),
                leader: state.leader,
            }),
            None => Err(DeadLetterError::Rejected(ResponseError::LeaderNotAvailable, None)),
        }
    }

    async fn append(&self, route: &DeadLetterRoute, records: Bytes) -> Result<(), DeadLetterError> {
        let Target { topic_id, partition, leader } = self.target(route)?;
        if leader != self.broker_id {
            return self.produce(leader, &partition, records).await;
        }
        let (reply, appended) = ReplyPort::oneshot();
        let append = Append {
            records: records.into(),
            acks: -1,
            timeout_ms: TIMEOUT_MS.into(),
            origin: AppendOrigin::Client,
            conditions: AppendConditions::default(),
            reply,
        };
        self.partitions.send_to(topic_id, &partition, append, PartitionError::UnknownPartition);
        appended.await.map(drop).map_err(|it| DeadLetterError::Rejected(it.code, it.message))
    }

    async fn produce(
        &self,
        leader: BrokerId,
        partition: &TopicPartition,
        records: Bytes,
    ) -> Result<(), DeadLetterError> {
        let data = PartitionProduceData::default()
            .with_index(partition.partition)
            .with_records(Some(records));
        let topic = TopicProduceData::default()
            .with_name(TopicName(partition.topic.to_string().into()))
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(TIMEOUT_MS.into())
            .with_topic_data(vec![topic]);
        let timeout = Duration::from_millis(TIMEOUT_MS.into()) + Duration::from_secs(2);
        let response = self.brokers.call(leader, 9..=12, request, timeout).await;
        let response =
            response.map_err(|it| DeadLetterError::Unreachable(leader, it.to_string()))?;
        match response.responses.first().and_then(|topic| topic.partition_responses.first()) {
            Some(result) => check(result.error_code, result.error_message.as_ref()),
            None => Err(DeadLetterError::Rejected(ResponseError::UnknownServerError, None)),
        }
    }
}
