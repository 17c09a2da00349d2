//! Finds the records of a load that retention would delete at once.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use ottla_client::admin::ResourceKind;
use ottla_client::{Admin, NewRecord, Route};
use ottla_config::DEFAULT_RETENTION_MS;
use ottla_schema::iso_timestamp;
use ottla_wire::codec::text;

use super::error::Error;
use crate::now_ms;

/// The name of the obstacle that a record has already expired.
pub const RETENTION: &str = "retention";

/// How long the controller may take to validate a topic.
const VALIDATION_TIMEOUT_MS: i32 = 5_000;

/// The effective settings of the topic that a load writes to. The default knows none.
#[derive(Debug, Default)]
pub struct TargetSettings {
    values: BTreeMap<String, String>,
    /// Whether the topic does not exist, and these are the settings that it would get.
    is_new: bool,
}

impl TargetSettings {
    /// Asks the brokers, and creates nothing. Without the right or an answer, it finds none.
    pub async fn find(admin: &Admin, topic: &str) -> Self {
        let found = admin.describe_configs(ResourceKind::Topic, &[topic.to_owned()], false).await;
        match found.unwrap_or_default().pop() {
            Some(Ok(entries)) => {
                let values = entries.into_iter().filter_map(|it| Some((it.name, it.value?)));
                Self { values: values.collect(), is_new: false }
            }
            Some(Err(refusal)) if refusal.error == ResponseError::UnknownTopicOrPartition => {
                Self { values: defaults(admin, topic).await.unwrap_or_default(), is_new: true }
            }
            _ => Self::default(),
        }
    }

    /// The value of a setting, if it is known.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// Whether the topic is compacted, if that is known.
    pub(super) fn is_compacted(&self) -> Option<bool> {
        self.get("cleanup.policy").map(|it| it.contains("compact"))
    }

    /// The topic's retention as of now, or the default if it is unknown; `None` if no timestamp
    /// makes it delete a record.
    pub(super) fn retention(&self, topic: &str) -> Option<Retention> {
        let known_ms: Option<i64> = self.get("retention.ms").and_then(|it| it.parse().ok());
        let limit_ms = known_ms.unwrap_or(DEFAULT_RETENTION_MS);
        let expires = limit_ms >= 0
            && self.get("cleanup.policy").is_none_or(|it| it.contains("delete"))
            && self.get("message.timestamp.type") != Some("LogAppendTime");
        let command = match self.is_new {
            true => format!("ottla topics create {topic} --config"),
            false => format!("ottla configs --alter --topic {topic} --add-config"),
        };
        let reason = match known_ms {
            Some(ms) => format!(
                "the topic's retention.ms={ms}, so the next retention check could delete it. Give \
                 the records new timestamps, or first keep them longer, as with `{command} \
                 retention.ms=-1`"
            ),
            None => format!(
                "the usual retention of 7 days, and the topic's own cannot be read. To have it \
                 checked, get the right to read it: `ottla acls --add --allow-principal User:NAME \
                 --operation DescribeConfigs --topic {topic}`"
            ),
        };
        expires.then(|| Retention { since_ms: now_ms().saturating_sub(limit_ms), reason })
    }
}

/// The settings that a new topic would get. Only a validated creation tells them to a user without
/// rights on the cluster.
async fn defaults(admin: &Admin, topic: &str) -> Option<BTreeMap<String, String>> {
    let new = CreatableTopic::default()
        .with_name(text(topic).into())
        .with_num_partitions(-1)
        .with_replication_factor(-1);
    let request = CreateTopicsRequest::default()
        .with_topics(vec![new])
        .with_validate_only(true)
        .with_timeout_ms(VALIDATION_TIMEOUT_MS);
    let configs = admin.ask(Route::Controller, request).await.ok()?.topics.pop()?.configs?;
    let pairs = configs.into_iter().filter_map(|it| Some((it.name, it.value?)));
    Some(pairs.map(|(key, value)| (key.to_string(), value.to_string())).collect())
}

/// Which timestamps a topic keeps. It does not advance, so two passes over a file agree.
#[derive(Debug)]
pub(super) struct Retention {
    since_ms: i64,
    /// The limit and what to do about it, in words.
    reason: String,
}

impl Retention {
    /// Fails if `record` has already expired.
    pub(super) fn check(&self, record: &NewRecord) -> Result<(), Error> {
        let Self { since_ms, reason } = self;
        let expired = record.timestamp.filter(|it| (0..*since_ms).contains(it));
        let Some(time) = expired.and_then(iso_timestamp) else { return Ok(()) };
        let why = format!("its timestamp {time} is older than {reason}");
        Err(Error::obstacle(RETENTION, why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_refused(settings: &[(&str, &str)], age_days: i64) -> bool {
        let values = settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let settings = TargetSettings { values: values.collect(), is_new: false };
        let timestamp = Some(now_ms() - age_days * 86_400_000);
        let record = NewRecord { timestamp, ..NewRecord::default() };
        settings.retention("t").is_some_and(|it| it.check(&record).is_err())
    }

    #[test]
    fn an_unknown_retention_asks_for_the_right_to_read_it() {
        let record = NewRecord { timestamp: Some(1), ..NewRecord::default() };
        let retention = TargetSettings::default().retention("t").unwrap();
        let why = retention.check(&record).unwrap_err().to_string();
        assert!(why.contains("DescribeConfigs --topic t") && !why.contains("=-1"), "{why}");
    }

    #[test]
    fn only_a_record_that_retention_would_delete_is_an_obstacle() {
        assert!(is_refused(&[], 8) && !is_refused(&[], 6));
        assert!(is_refused(
            &[("retention.ms", "3600000"), ("cleanup.policy", "compact,delete")],
            1
        ));
        for keeps in [
            ("retention.ms", "-1"),
            ("retention.ms", "9223372036854775807"),
            ("cleanup.policy", "compact"),
            ("message.timestamp.type", "LogAppendTime"),
        ] {
            assert!(!is_refused(&[keeps], 30), "{keeps:?}");
        }
    }
}
