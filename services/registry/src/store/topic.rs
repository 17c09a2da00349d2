//! Finds, creates and protects the topic `_schemas`.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, TopicName};
use ottla_client::admin::{ConfigChange, NewTopic, OffsetSpec, ResourceKind};
use ottla_client::{Client, ClientError, Error, Route, TopicPartition};
use uuid::Uuid;

pub(super) const NAME: &str = "_schemas";
pub(super) const MAX_BATCH_BYTES: usize = 8 << 20;
const POLICY: &str = "cleanup.policy";

pub(super) fn partition() -> TopicPartition {
    TopicPartition::new(NAME, 0)
}

/// The topic's id; `None` if it does not exist.
pub(super) async fn id(client: &Client) -> Result<Option<Uuid>, Error> {
    let topic = MetadataRequestTopic::default().with_name(Some(TopicName(NAME.into())));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![topic]))
        .with_allow_auto_topic_creation(false);
    let response = client.admin().await?.ask(Route::Any, request).await?;
    let topic = response.topics.first().ok_or(ClientError::NotKnown)?;
    match (ResponseError::try_from_code(topic.error_code), topic.partitions.len()) {
        (Some(ResponseError::UnknownTopicOrPartition), _) => Ok(None),
        (Some(ResponseError::TopicAuthorizationFailed), _) => Err(Error::Config(format!(
            "no right on the topic {NAME}: use --schema-registry or schema.registry.url"
        ))),
        (Some(error), _) => Err(ClientError::Refused(error).into()),
        (None, count @ 2..) => Err(Error::Config(format!(
            "{NAME} has {count} partitions, so its records have no order: recreate it with one"
        ))),
        (None, _) => Ok(Some(topic.topic_id)),
    }
}

pub(super) async fn high_watermark(client: &Client) -> Result<i64, Error> {
    let mut found = client.offsets(&[partition()], OffsetSpec::Latest).await?;
    Ok(found.pop_first().ok_or(ClientError::NotKnown)?.1.0)
}

/// Creates the topic with three replicas, or as many as there are brokers. Each write is synced,
/// because an id that is lost would be assigned to another schema.
pub(super) async fn create(client: &Client) -> Result<(), Error> {
    let settings = [
        (POLICY, "compact"),
        ("flush.messages", "1"),
        ("max.message.bytes", &MAX_BATCH_BYTES.to_string()),
        ("unclean.leader.election.enable", "false"),
    ];
    let mut new = NewTopic::new(NAME, 1);
    new.configs.extend(settings.map(|(key, value)| (key.to_owned(), value.to_owned())));
    new.replication_factor = 3;
    loop {
        let majority = new.replication_factor / 2 + 1;
        new.configs.insert("min.insync.replicas".to_owned(), majority.to_string());
        match client.ensure_topic(new.clone()).await {
            Err(Error::Topic { cause, .. })
                if cause.error == ResponseError::InvalidReplicationFactor
                    && new.replication_factor > 1 =>
            {
                new.replication_factor -= 1;
            }
            result => return result,
        }
    }
}

/// Turns off retention, which a topic has if a producer created it.
pub(super) async fn stop_retention(client: &Client) -> Result<(), Error> {
    let admin = client.admin().await?;
    let described = admin.describe_configs(ResourceKind::Topic, &[NAME.to_owned()], false).await?;
    let mut entries = described.iter().flatten().flatten();
    if entries
        .any(|it| it.name == POLICY && it.value.as_ref().is_some_and(|it| it.contains("delete")))
    {
        tracing::warn!(
            "setting {POLICY}=compact on {NAME}, because retention would delete schemas"
        );
        let change = [ConfigChange::Set(POLICY.to_owned(), "compact".to_owned())];
        let result = admin.alter_configs(ResourceKind::Topic, NAME, &change).await?;
        result.map_err(|refusal| ClientError::Refused(refusal.error))?;
    }
    Ok(())
}
