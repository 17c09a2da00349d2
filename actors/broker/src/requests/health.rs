//! The requests about this broker's problems and logs.

use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use ottla_metadata::ApiError;
use ottla_metadata::acl::Operation;
use ottla_metadata::reports::{HealthRequest, ReportedLog, ReportedProblem, ReportedSpace};
use ottla_wire::base::{LeaderEpoch, Offset, TopicPartition};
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
    })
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
        is_compacted: spec.log.compact,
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
