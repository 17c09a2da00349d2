//! The requests about this broker's problems and logs, and about what is hidden from the client.

use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use ottla_metadata::acl::{Operation, Resource};
use ottla_metadata::reports::{
    HealthRequest, HiddenPartition, HiddenReport, HiddenTopic, ReportedLog, ReportedProblem,
    ReportedSpace,
};
use ottla_metadata::{ApiError, ConfigResource};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use serde::Serialize;

use super::{Request, operations};
use crate::health::confirmed_problems;
use crate::partition::Partitions;

#[derive(Serialize)]
#[serde(untagged)]
enum Response {
    Problems(Vec<ReportedProblem>),
    Logs(Vec<Option<ReportedLog>>),
    Space(Vec<Option<ReportedSpace>>),
    Hidden(HiddenReport),
    Names(Vec<String>),
}

pub(super) fn handle(request: Request, json: &[u8]) {
    let right = |_: &HealthRequest| Operation::Describe;
    operations::serve(request, HealthRequest::TAG, json, right, execute);
}

async fn execute(request: &Request, body: HealthRequest) -> Result<Response, ApiError> {
    let partitions = &*request.node.partitions;
    Ok(match body {
        HealthRequest::Problems { is_thorough } => {
            Response::Problems(confirmed_problems(&request.node, is_thorough).await)
        }
        HealthRequest::Logs(names) => {
            check_count(names.len())?;
            let names = names.into_iter().map(|(topic, at)| TopicPartition::new(&*topic, at));
            Response::Logs(join_all(names.map(|name| log(partitions, name))).await)
        }
        HealthRequest::Space { topic, starts } => {
            check_count(starts.len())?;
            let each = starts.into_iter().map(|(index, start)| {
                space(partitions, TopicPartition::new(&*topic, index), start)
            });
            Response::Space(join_all(each).await)
        }
        HealthRequest::HiddenTopics => Response::Hidden(hidden_topics(request)),
        HealthRequest::HiddenAmong { are_groups, mut names } => {
            check_count(names.len())?;
            names.retain(|name| {
                let resource =
                    if are_groups { Resource::group(name) } else { Resource::topic(name) };
                !request.may(Operation::Describe, resource)
            });
            Response::Names(names)
        }
    })
}

fn hidden_topics(request: &Request) -> HiddenReport {
    if request.node.access.is_none() {
        return HiddenReport::default();
    }
    let image = request.node.image.load();
    let default_min_isr = request.node.dynamic.load().min_insync_replicas;
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect();
    let topics =
        image.topics().filter(|it| !request.may(Operation::Describe, Resource::topic(&it.name)));
    let topics = topics.map(|topic| {
        let min_isr = image.setting(&ConfigResource::topic(&topic.name), "min.insync.replicas");
        let is_served = !image.is_being_recovered(topic.id);
        let partitions = topic.partitions.iter().filter(|_| is_served).map(|it| HiddenPartition {
            leader: it.leader.0,
            leader_epoch: it.leader_epoch.0,
            replicas: ids(&it.replicas),
            isr: ids(&it.isr),
            adding: ids(&it.adding_replicas),
            removing: ids(&it.removing_replicas),
        });
        HiddenTopic {
            name: topic.name.to_string(),
            min_isr: usize::try_from(min_isr.unwrap_or(default_min_isr)).unwrap_or(1),
            partitions: partitions.collect(),
        }
    });
    HiddenReport { has_authorizer: true, topics: topics.collect() }
}

fn check_count(partitions: usize) -> Result<(), ApiError> {
    let limit = HealthRequest::MAX_PARTITIONS;
    if partitions > limit {
        let text = format!("the request names more than {limit} partitions");
        return Err(ApiError::new(ResponseError::InvalidRequest, text));
    }
    Ok(())
}

async fn log(partitions: &Partitions, name: TopicPartition) -> Option<ReportedLog> {
    let spec = partitions.spec(&name)?;
    let extent = partitions.extent(&name, LeaderEpoch::NONE).await.ok()?;
    Some(ReportedLog {
        extent,
        is_tiered: spec.log.tiered.is_some(),
        is_compacted: spec.log.compact || partitions.kept_jobs(&name).is_some(),
    })
}

/// `None` unless DeleteRecords applies to the partition.
async fn space(
    partitions: &Partitions,
    name: TopicPartition,
    start: Offset,
) -> Option<ReportedSpace> {
    partitions.spec(&name).filter(|spec| spec.rules.deletes)?;
    partitions.space_below(&name, start).await.ok()
}
