//! Creates a queue: a topic, a dead-letter topic, and a share group that needs no member to exist.
//!
//! Each step keeps what exists, so a creation that has failed halfway can be repeated.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::protocol::StrBytes;
use ottla_client::admin::{self, NewTopic, Refusal};
use ottla_client::{Admin, Client, QueueSettings, Route};
use ottla_config::{DEAD_LETTER_TOPIC, Settings, ShareConfig, ShareOffsetReset, spelling};
use ottla_metadata::acl::{AclFilter, Operation, PatternFilter, ResourceKind};
use ottla_metadata::validate_topic_name;
use ottla_wire::base::{Offset, TopicPartition};
use serde::Serialize;
use tokio::time::{Instant, sleep};
use utoipa::ToSchema;

use crate::acls::{self, ALLOW_IF_NO_ACL};
use crate::groups::{self, GroupType};
use crate::queues::own_settings;
use crate::resets::{self, Target};
use crate::{Error, now_ms, share_offsets};

/// The settings in which a queue differs from a plain share group, besides its dead-letter topic.
const DEFAULTS: [(&str, &str); 4] = [
    ("share.auto.offset.reset", "earliest"),
    ("share.isolation.level", "read_committed"),
    ("ottla.share.backoff.ms", "1000"),
    ("errors.deadletterqueue.copy.record.enable", "true"),
];

/// A queue to create.
#[derive(Debug)]
pub struct NewQueue {
    /// The topic of the jobs. An existing one is used as it is.
    pub topic: NewTopic,
    /// The share group of the workers.
    pub group: String,
    /// Group settings, which replace both the defaults and what the group has.
    pub settings: BTreeMap<String, String>,
}

/// A queue that is ready for workers.
#[derive(Debug, Serialize, ToSchema)]
pub struct CreatedQueue {
    /// The topic of the jobs.
    pub topic: String,
    /// The topic's number of partitions.
    pub partitions: i32,
    /// The share group of the workers.
    pub group: String,
    /// All settings that the group overrides.
    pub settings: BTreeMap<String, String>,
    /// What the creator should know about access to the dead letters.
    pub warnings: Vec<String>,
}

impl NewQueue {
    /// Creates the parts of the queue that do not exist. It never moves a group that has started.
    pub async fn create(self, client: &Client) -> Result<CreatedQueue, Error> {
        let topic = self.topic.name.clone();
        validate_topic_name(&topic).map_err(|why| Error::Invalid(why.to_string()))?;
        let admin = client.admin().await.map_err(failed)?;
        check_type(&admin, &self.group).await?;

        let mut settings =
            BTreeMap::from(DEFAULTS.map(|(key, value)| (key.to_owned(), value.to_owned())));
        settings.insert(DEAD_LETTER_TOPIC.to_owned(), format!("dlq.{}", self.group));
        settings.extend(own_settings(&admin, admin::ResourceKind::Group, &self.group).await?);
        settings.extend(spelling::setting_values(self.settings));
        if settings.get(DEAD_LETTER_TOPIC) == Some(&topic) {
            return Err(Error::Invalid(format!("{topic} cannot be its own dead-letter topic")));
        }
        let wanted =
            settings.iter().fold(QueueSettings::new(), |all, (key, value)| all.set(key, value));
        // A dead letter must survive the same failures as the job that it was.
        let replicas = replication_factor(&admin, &topic).await?;
        let wanted = wanted.dead_letter_replicas(replicas.unwrap_or(self.topic.replication_factor));
        configure(client, &self.group, wanted).await?;

        client.ensure_topic(self.topic).await.map_err(failed)?;
        let partitions = client.partition_count(&topic).await.map_err(failed)?;
        let warnings = match settings.get(DEAD_LETTER_TOPIC).filter(|it| !it.is_empty()) {
            Some(letters) => Vec::from_iter(exposure(&admin, &topic, letters).await),
            None => Vec::new(),
        };
        let queue = CreatedQueue { topic, partitions, group: self.group, settings, warnings };
        // The group's coordinator may learn of a new topic later than the broker that was asked.
        let deadline = Instant::now() + client.config().api_timeout;
        loop {
            match set_start_offsets(&admin, &queue).await {
                Err(Error::Refused(why))
                    if why.error.is_retriable() && Instant::now() < deadline =>
                {
                    sleep(client.config().retry_backoff).await
                }
                result => return result.map(|()| queue),
            }
        }
    }
}

/// Creates and enables the dead-letter topic that these changes of a group's settings name, if any.
pub async fn prepare_dead_letters(
    client: &Client,
    group: &str,
    changes: &BTreeMap<String, Option<String>>,
) -> Result<(), Error> {
    let Some(Some(topic)) = changes.get(DEAD_LETTER_TOPIC) else { return Ok(()) };
    let settings = QueueSettings::new().set(DEAD_LETTER_TOPIC, topic);
    configure(client, group, settings).await
}

async fn configure(client: &Client, group: &str, settings: QueueSettings) -> Result<(), Error> {
    let altered = client.try_configure_queue(group, settings).await.map_err(failed)?;
    altered.map_err(|refusal| match refusal.error {
        ResponseError::TopicAuthorizationFailed | ResponseError::GroupAuthorizationFailed => {
            refusal.into()
        }
        _ => Error::Invalid(refusal.to_string()),
    })
}

/// A warning if everybody may read the failed `jobs` in the topic `letters`, but not the others.
async fn exposure(admin: &Admin, jobs: &str, letters: &str) -> Option<String> {
    match is_exposed(admin, jobs, letters).await {
        Ok(Some(false)) => None,
        Ok(Some(true)) => Some(format!(
            "{letters} gets the failed jobs of {jobs}, but is open to all ({ALLOW_IF_NO_ACL}); to \
             close it to other users, run `ottla acls --add --allow-principal User:YOU --operation \
             All --topic {letters}`"
        )),
        Ok(None) | Err(_) => Some(format!(
            "cannot check who may read the failed jobs in {letters}: if {ALLOW_IF_NO_ACL} is true, \
             it is open to all until it has an ACL"
        )),
    }
}

/// Returns `None`, or an error, if the caller lacks the rights to find out.
async fn is_exposed(admin: &Admin, jobs: &str, letters: &str) -> Result<Option<bool>, Error> {
    // An open topic denies nothing. So most users need no right on the cluster to rule that out.
    let allowed = describe(admin, letters).await?.filter(|it| it.error_code == 0);
    let lacks = |operation: Operation| {
        let bits = allowed.as_ref().map_or(-1, |it| it.topic_authorized_operations);
        bits >= 0 && bits & (1 << operation.code()) == 0
    };
    if [Operation::Read, Operation::Delete, Operation::Alter].into_iter().any(lacks) {
        return Ok(Some(false));
    }
    let Some(authorizer) = acls::authorizer(admin).await? else { return Ok(None) };
    let is_open = async |topic: &str| {
        let filter = AclFilter {
            kind: Some(ResourceKind::Topic),
            name: Some(topic.to_owned()),
            pattern: PatternFilter::Match,
            ..AclFilter::default()
        };
        acls::describe_if_enabled(admin, filter).await.map(|found| found.is_empty())
    };
    Ok(Some(authorizer.allow_if_no_acl && is_open(letters).await? && !is_open(jobs).await?))
}

/// The replication factor of `topic`, if it exists.
async fn replication_factor(admin: &Admin, topic: &str) -> Result<Option<i16>, Error> {
    let partitions = describe(admin, topic).await?.into_iter().flat_map(|it| it.partitions);
    Ok(partitions.filter_map(|it| i16::try_from(it.replica_nodes.len()).ok()).min())
}

async fn describe(admin: &Admin, topic: &str) -> Result<Option<MetadataResponseTopic>, Error> {
    let name = StrBytes::from_string(topic.to_owned()).into();
    let request = MetadataRequest::default()
        .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(name))]))
        .with_include_topic_authorized_operations(true)
        .with_allow_auto_topic_creation(false);
    Ok(admin.ask(Route::Any, request).await?.topics.pop())
}

async fn check_type(admin: &Admin, group: &str) -> Result<(), Error> {
    let (_, found) =
        groups::describe(admin, &[group.to_owned()]).await?.pop().ok_or(groups::MISSING)?;
    if groups::is_absent(&found) {
        return Ok(());
    }
    match groups::type_of(&found?) {
        GroupType::Share => Ok(()),
        other => Err(Error::Invalid(format!(
            "{group} is a {} group: choose another group name",
            other.name()
        ))),
    }
}

/// Gives the group a start offset wherever it has none, from which its depth is counted.
async fn set_start_offsets(admin: &Admin, queue: &CreatedQueue) -> Result<(), Error> {
    let known = share_offsets::list(admin, &queue.group).await?;
    if let Some(refusal) = known.values().find_map(|it| it.error.clone()) {
        return Err(refusal.into());
    }
    let target = match ShareConfig::of(&Settings::defaults(), &queue.settings).offset_reset {
        ShareOffsetReset::Earliest => Target::Earliest,
        ShareOffsetReset::Latest => Target::Latest,
        ShareOffsetReset::ByDuration(age_ms) => Target::Timestamp(now_ms() - age_ms),
    };
    let targets: Vec<_> = (0..queue.partitions)
        .map(|index| TopicPartition::new(queue.topic.as_str(), index))
        .filter(|at| known.get(at).is_none_or(|it| it.start.is_none()))
        .map(|at| (at, target))
        .collect();
    if targets.is_empty() {
        return Ok(());
    }
    let planned = resets::plan(admin, targets).await?;
    let offsets = planned.into_iter().map(|it| (it.partition, Offset(it.offset))).collect();
    match share_offsets::alter(admin, &queue.group, &offsets).await? {
        // Running workers set the start offsets with their first fetch.
        Err(refusal) if refusal.error == ResponseError::NonEmptyGroup => Ok(()),
        outcomes => Ok(outcomes?.into_iter().try_for_each(|(_, outcome)| outcome)?),
    }
}

fn failed(error: ottla_client::Error) -> Error {
    let message = error.to_string();
    match error {
        ottla_client::Error::Request(cause) => cause.into(),
        ottla_client::Error::Config(why) => Error::Invalid(why),
        ottla_client::Error::Topic { cause, .. } => {
            Refusal { message: Some(message), ..cause }.into()
        }
        _ => Error::Unavailable(message),
    }
}
