//! Finds the hidden topics of Kafka and of earlier releases, which do not report them.
//!
//! DescribeLogDirs lists all logs of a running broker. It tells nothing of leaders and ISRs, nor of
//! a broker that is down. So during an upgrade, the report of any upgraded broker is preferred.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join, join_all};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use ottla_client::{Admin, ClientError, Route};
use ottla_metadata::acl::{AclFilter, ResourceKind};
use ottla_metadata::reports::{HiddenPartition, HiddenTopic};
use ottla_wire::base::BrokerId;
use ottla_wire::codec::text;
use tokio::time::timeout;

use super::{Hidden, NOT_DESCRIBABLE};
use crate::{Error, acls};

/// How long a broker may take to list its logs.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// The brokers that have a log of each partition, by topic and index.
type Logs = BTreeMap<String, BTreeMap<i32, Vec<i32>>>;

pub(super) async fn search(admin: &Admin) -> Result<Hidden, Error> {
    let mut hidden = Hidden::default();
    if !has_authorizer(admin).await? {
        return Ok(hidden);
    }
    let brokers = admin.describe_cluster_with(true).await?.brokers;
    let mut is_complete = brokers.iter().all(|it| !it.is_fenced);
    let running = brokers.iter().filter(|it| !it.is_fenced).map(|it| it.broker_id.0);
    let responses = running.map(async |id| {
        let report = timeout(LIST_TIMEOUT, Hidden::reported(admin, Route::Broker(BrokerId(id))));
        (id, join(report, timeout(LIST_TIMEOUT, admin.describe_log_dirs(id))).await)
    });
    let mut logs = Logs::new();
    for (id, (report, listing)) in join_all(responses).await {
        if let Ok(Ok(Some(report))) = report {
            return Ok(report);
        }
        let Ok(Ok(dirs)) = listing else {
            hidden.silent_brokers.insert(id);
            continue;
        };
        is_complete &= dirs.iter().all(|dir| dir.error.is_none());
        for log in dirs.iter().flat_map(|dir| &dir.replicas).filter(|it| !it.is_future) {
            let partitions = logs.entry(log.partition.topic.to_string()).or_default();
            partitions.entry(log.partition.partition).or_default().push(id);
        }
    }
    let denied = denied_among(admin, &logs).await?;
    for (name, partitions) in logs.into_iter().filter(|(name, _)| denied.contains(name)) {
        let partitions = partitions.into_values().map(|replicas| HiddenPartition {
            leader: replicas.first().copied().unwrap_or(-1),
            isr: replicas.clone(),
            replicas,
            ..HiddenPartition::default()
        });
        let topic =
            HiddenTopic { name: name.clone(), min_isr: 1, partitions: partitions.collect() };
        hidden.topics.insert(name, topic);
    }
    hidden.doubt = if !is_complete || !hidden.silent_brokers.is_empty() {
        Some(format!(
            "cannot tell whether a broker or disk that is down has topics {NOT_DESCRIBABLE}"
        ))
    } else {
        hidden.describe_topics().map(|it| format!("cannot tell the leaders and ISRs of {it}"))
    };
    Ok(hidden)
}

async fn has_authorizer(admin: &Admin) -> Result<bool, Error> {
    let filter = AclFilter { kind: Some(ResourceKind::Cluster), ..AclFilter::default() };
    match acls::describe(admin, &[filter]).await {
        Err(Error::AclRefused(it)) if it.error == ResponseError::SecurityDisabled => Ok(false),
        Err(Error::Client(ClientError::Unsupported { .. })) => Ok(false),
        described => described.map(|_| true),
    }
}

/// The topics of `logs` that the caller may not describe. A topic that is merely not listed may
/// also have been created or deleted meanwhile.
async fn denied_among(admin: &Admin, logs: &Logs) -> Result<BTreeSet<String>, Error> {
    let topics =
        logs.keys().map(|name| MetadataRequestTopic::default().with_name(Some(text(name).into())));
    let request = MetadataRequest::default()
        .with_topics(Some(topics.collect()))
        .with_allow_auto_topic_creation(false);
    let topics = admin.ask(Route::Any, request).await?.topics.into_iter();
    let denied =
        topics.filter(|it| it.error_code == ResponseError::TopicAuthorizationFailed.code());
    Ok(denied.filter_map(|it| Some(it.name?.to_string())).collect())
}
