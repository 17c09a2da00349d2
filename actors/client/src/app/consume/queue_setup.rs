//! What a queue worker sets up at its start, so that its group loses no job. The brokers' defaults
//! would skip the jobs that are already waiting, drop those that fail, and let the others expire.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ShareGroupDescribeRequest;
use ottla_config::{DEAD_LETTER_ENABLE, DEAD_LETTER_TOPIC, is_queue};

use super::builder::Options;
use crate::admin::{ConfigEntry, ConfigSource, NewTopic, ResourceKind};
use crate::app::queue_settings::{BACKOFF, DELIVERY_LIMIT};
use crate::consumer::outputs::text;
use crate::{ClientError, Error, ErrorPolicy, IsolationLevel, QueueSettings, ResetPolicy, Route};

/// Kafka's default. Kafka 4.2 does not show the limit among a group's settings.
const DEFAULT_DELIVERY_LIMIT: u16 = 5;

/// Dead letters that the worker writes, because the broker does not.
pub(super) struct OwnDeadLetters {
    pub(super) policy: ErrorPolicy,
    /// The delivery after which the broker would drop the record.
    pub(super) last_delivery: u16,
}

/// Sets up the group, as far as its own settings leave that open.
pub(super) async fn prepare(options: &Options) -> Result<Option<OwnDeadLetters>, Error> {
    let Options { client, group, .. } = options;
    let mut start = if is_new(options).await? { start_settings(options) } else { Vec::new() };
    let (admin, groups) = (client.admin().await?, std::slice::from_ref(group));
    let described = admin.describe_configs(ResourceKind::Group, groups, false).await?.pop();
    let settings = match described.ok_or(ClientError::NotKnown)? {
        Ok(settings) => settings,
        Err(cause) if cause.error.is_retriable() => {
            return Err(ClientError::Refused(cause.error).into());
        }
        // A worker may lack the right to its group's settings, which an operator then makes.
        Err(cause) if start.is_empty() => {
            tracing::warn!(group, %cause, "cannot check that the queue has a dead-letter topic");
            return Ok(None);
        }
        Err(cause) => return Err(skips_jobs(group, &cause)),
    };
    let own = settings.iter().filter(|it| it.source == ConfigSource::GROUP);
    let own = BTreeMap::from_iter(own.filter_map(|it| Some((it.name.clone(), it.value.clone()?))));
    start.retain(|(key, _)| !own.contains_key(*key));
    let start = start.into_iter().fold(QueueSettings::new(), |all, (key, it)| all.set(key, it));
    client.try_configure_queue(group, start).await?.map_err(|cause| skips_jobs(group, &cause))?;
    let mut letters = None;
    if !own.contains_key(DEAD_LETTER_TOPIC) && options.policy != Some(ErrorPolicy::Skip) {
        letters = add_dead_letters(options, &settings).await?;
    }
    // Without a dead-letter topic, it takes one of Ottla's own settings to count as a queue, for
    // whose jobs retention waits. This one has its default. Kafka refuses it, and so may an ACL.
    if !is_queue(&own)
        && !is_queue(&client.own_values(Route::Any, ResourceKind::Group, group).await?)
    {
        _ = client.try_configure_queue(group, QueueSettings::new().set(BACKOFF, 0)).await?;
    }
    Ok(letters)
}

fn skips_jobs(group: &str, cause: &dyn std::fmt::Display) -> Error {
    Error::Config(format!(
        "the new queue {group} could skip the jobs that are waiting: {cause}; create it with ottla \
         queues create, or allow DescribeConfigs and AlterConfigs on the group"
    ))
}

async fn is_new(Options { client, group, .. }: &Options) -> Result<bool, Error> {
    let request = ShareGroupDescribeRequest::default().with_group_ids(vec![text(group).into()]);
    let (admin, route) = (client.admin().await?, Route::Coordinator(group.clone()));
    let described = admin.request_with(
        route,
        1,
        move |_| request.clone(),
        |response| response.groups.first().map_or(0, |it| it.error_code),
    );
    let code = described.await?.groups.first().map_or(0, |it| it.error_code);
    match ClientError::check(code) {
        Err(ClientError::Refused(ResponseError::GroupIdNotFound)) => Ok(true),
        // The group has members that read other topics.
        Ok(()) | Err(ClientError::Refused(ResponseError::TopicAuthorizationFailed)) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// The settings with which a share group reads what a consumer with these options would.
fn start_settings(options: &Options) -> Vec<(&'static str, String)> {
    let fetching = &options.settings.consumer.fetching;
    let reset = match fetching.reset {
        ResetPolicy::Earliest => Some("earliest".to_owned()),
        ResetPolicy::ByDuration(ms) => Some(format!("by_duration:PT{}S", ms.div_ceil(1000))),
        ResetPolicy::Latest | ResetPolicy::None => None,
    };
    let mut settings = Vec::from_iter(reset.map(|it| ("share.auto.offset.reset", it)));
    if fetching.isolation == IsolationLevel::ReadCommitted {
        settings.push(("share.isolation.level", "read_committed".to_owned()));
    }
    settings
}

/// Gives the group the dead-letter topic `dlq.GROUP`. A worker with an error policy asks for it
/// too, because no policy sees a job that ends the process, but it starts without one.
async fn add_dead_letters(
    options: &Options,
    settings: &[ConfigEntry],
) -> Result<Option<OwnDeadLetters>, Error> {
    let Options { client, group, .. } = options;
    let is_illegal = |it: char| !it.is_ascii_alphanumeric() && !matches!(it, '.' | '-');
    let topic = format!("dlq.{}", group.replace(is_illegal, "_"));
    let drops_jobs = |cause: &dyn std::fmt::Display| {
        Error::Config(format!(
            "the queue {group} would drop failed jobs, because it cannot use the dead-letter topic \
             {topic}: {cause}; name another with dead_letters(), or drop them with \
             on_error(ErrorPolicy::Skip)"
        ))
    };
    let by_broker = async {
        if topic == options.topic {
            return Err(Error::Config("the queue reads it".to_owned()));
        }
        // The topic comes first, so that a refusal leaves the group as it was.
        let new = NewTopic::new(&topic, -1);
        match client.try_ensure_topic_with(new, DEAD_LETTER_ENABLE).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) | Err(Error::Topic { .. }) => return Ok(false),
            Err(error) => return Err(error),
        }
        match client.try_configure_queue(group, QueueSettings::new().dead_letters(&topic)).await? {
            Err(cause) if cause.error == ResponseError::TopicAuthorizationFailed => {
                Err(Error::Config(cause.to_string()))
            }
            result => Ok(result.is_ok()),
        }
    };
    match by_broker.await {
        Err(error) if error.is_retriable() => return Err(error),
        Ok(true) => return Ok(None),
        _ if options.policy.is_some() => return Ok(None),
        Ok(false) => {}
        Err(error) => return Err(drops_jobs(&error)),
    }
    let created = client.ensure_dead_letter_topic(NewTopic::new(&topic, -1)).await;
    created.map_err(|error| if error.is_retriable() { error } else { drops_jobs(&error) })?;
    // The attempt above may have created it, with a retention that waits only for the broker's.
    client.keep_dead_letters(&topic).await?;
    let limit = settings.iter().find(|it| it.name == DELIVERY_LIMIT);
    let limit = limit.and_then(|it| it.value.as_ref()?.parse().ok());
    let last_delivery = limit.unwrap_or(DEFAULT_DELIVERY_LIMIT);
    Ok(Some(OwnDeadLetters { policy: ErrorPolicy::DeadLetter(topic), last_delivery }))
}
