//! Describes the topic that an action names.

use kafka_protocol::error::ResponseError as E;
use ottla_client::Admin;
use ottla_client::admin::{Refusal, TopicDescription};

use crate::Error;

/// Returns `None` if the topic does not exist. A denial is an error, so that it cannot pass for a
/// deletion.
pub(crate) async fn describe(
    admin: &Admin,
    topic: &str,
) -> Result<Option<TopicDescription>, Error> {
    let refusal =
        match admin.describe_topics(&[topic.to_owned()], i32::MAX).await?.pop().transpose() {
            Ok(found) => return Ok(found),
            Err(refusal) => refusal,
        };
    let message = match refusal.error {
        E::UnknownTopicOrPartition | E::InvalidTopicException => return Ok(None),
        E::TopicAuthorizationFailed => format!("access to the topic {topic} is denied"),
        _ => format!("{topic}: {refusal}"),
    };
    Err(Refusal { message: Some(message), ..refusal }.into())
}

/// Like [`describe`], for a topic that must exist.
pub(crate) async fn existing(admin: &Admin, topic: &str) -> Result<TopicDescription, Error> {
    describe(admin, topic)
        .await?
        .ok_or_else(|| Error::NotFound(format!("there is no topic {topic}")))
}
