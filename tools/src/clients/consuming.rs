//! Builds a consumer configuration from properties, for all commands that consume.

use std::time::Duration;

use ottla_client::machine::assignor::Assignor;
use ottla_client::{ClientConfig, ConsumerConfig, IsolationLevel, MembershipConfig, ResetPolicy};

use crate::kit::{Properties, Stop};

/// Kafka consumer properties that are accepted but have no effect here.
const IGNORED: [&str; 5] = [
    "bootstrap.servers",
    "key.deserializer",
    "value.deserializer",
    "receive.buffer.bytes",
    "send.buffer.bytes",
];

/// Returns the consumer configuration that these properties describe.
pub(crate) fn configure(
    client: ClientConfig,
    properties: &Properties,
) -> Result<ConsumerConfig, Stop> {
    for key in IGNORED {
        let _ = properties.get(key);
    }
    let mut config = ConsumerConfig { client, ..ConsumerConfig::new("") };
    let fetching = &mut config.fetching;
    properties.into("fetch.min.bytes", &mut fetching.min_bytes)?;
    properties.into("fetch.max.bytes", &mut fetching.max_bytes)?;
    properties.into("max.partition.fetch.bytes", &mut fetching.partition_max_bytes)?;
    properties.into("fetch.max.wait.ms", &mut fetching.max_wait_ms)?;
    properties.into("max.poll.records", &mut config.max_poll_records)?;
    let fetching = &mut config.fetching;
    fetching.check_crcs = properties.flag("check.crcs")?.unwrap_or(fetching.check_crcs);
    fetching.isolation = match properties.get("isolation.level") {
        None => fetching.isolation,
        Some("read_committed") => IsolationLevel::ReadCommitted,
        Some("read_uncommitted") => IsolationLevel::ReadUncommitted,
        Some(other) => {
            return Err(properties.invalid(
                "isolation.level",
                other,
                "read_committed or read_uncommitted",
            ));
        }
    };
    if let Some(name) = properties.get("auto.offset.reset") {
        fetching.reset = ResetPolicy::from_name(name).map_err(|_| {
            properties.invalid("auto.offset.reset", name, "earliest, latest or none")
        })?;
    }
    if properties.flag("enable.auto.commit")? == Some(false) {
        config.auto_commit = None;
    }
    if let Some(every) = &mut config.auto_commit {
        let mut interval: Duration = *every;
        properties.millis("auto.commit.interval.ms", &mut interval)?;
        *every = interval;
    }
    if let Some(exclude) = properties.flag("exclude.internal.topics")? {
        config.exclude_internal_topics = exclude;
    }
    config.group = match properties.get("group.id") {
        Some(group) if group.trim().is_empty() => {
            return Err(Stop::error("the group id cannot be empty"));
        }
        Some(group) => Some(membership(group, properties)?),
        None => None,
    };
    Ok(config)
}

fn membership(group: &str, properties: &Properties) -> Result<MembershipConfig, Stop> {
    let mut config = MembershipConfig::new(group);
    config.instance_id = properties.get("group.instance.id").map(str::to_owned);
    config.rack = properties.get("client.rack").map(str::to_owned);
    properties.into("session.timeout.ms", &mut config.session_timeout_ms)?;
    properties.into("heartbeat.interval.ms", &mut config.heartbeat_interval_ms)?;
    properties.into("max.poll.interval.ms", &mut config.max_poll_interval_ms)?;
    properties.into("retry.backoff.ms", &mut config.retry_backoff_ms)?;
    if let Some(names) = properties.get("partition.assignment.strategy") {
        let assignor = |name: &str| {
            // Accept Kafka's class name or librdkafka's short name.
            let name = name.trim().rsplit('.').next().unwrap_or_default();
            let name = name.strip_suffix("Assignor").unwrap_or(name).to_ascii_lowercase();
            match name.as_str() {
                "range" => Ok(Assignor::Range),
                "roundrobin" => Ok(Assignor::RoundRobin),
                "sticky" => Ok(Assignor::Sticky),
                "cooperativesticky" | "cooperative-sticky" => Ok(Assignor::CooperativeSticky),
                _ => {
                    let known = "one or more of range, roundrobin, sticky and cooperative-sticky";
                    Err(properties.invalid("partition.assignment.strategy", names, known))
                }
            }
        };
        config.assignors = names.split(',').map(assignor).collect::<Result<_, _>>()?;
    }
    Ok(config)
}
