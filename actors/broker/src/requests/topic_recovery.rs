//! The requests that recover topics from the backup: their rights and their lines in the audit log.

use std::time::Duration;

use ottla_metadata::ApiError;
use ottla_metadata::acl::Operation;
use ottla_metadata::mirror::MirrorChange;
use ottla_metadata::reports::{RecoveryReport, RecoveryRequest, RecoveryState};
use ottla_remote::rfc3339;
use ottla_wire::base::TopicId;
use serde::Serialize;

use super::{Request, operations};
use crate::topic_recovery::Progress;

/// How long a request waits for the latest metadata.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize)]
#[serde(untagged)]
enum Response {
    Cancelled,
    Report(RecoveryReport),
    List(Vec<RecoveryReport>),
    Progress(Progress),
}

pub(super) fn handle(request: Request, json: &[u8]) {
    operations::serve(request, RecoveryRequest::TAG, json, right, execute);
}

fn right(body: &RecoveryRequest) -> Operation {
    match body {
        RecoveryRequest::Start(_) | RecoveryRequest::Cancel { .. } => Operation::Alter,
        RecoveryRequest::List | RecoveryRequest::Describe { .. } => Operation::Describe,
        RecoveryRequest::Progress { .. } => Operation::ClusterAction,
    }
}

async fn execute(request: &Request, body: RecoveryRequest) -> Result<Response, ApiError> {
    let host = request.node.recovery_host();
    if body != RecoveryRequest::List {
        // Another broker may just have deleted the topic, or begun or finished its recovery.
        ottla_runtime::timeout(CATCH_UP_TIMEOUT, host.controller.catch_up()).await;
    }
    Ok(match body {
        RecoveryRequest::Start(options) => {
            let image = host.image.load_full();
            let brokers = image.brokers().filter(|it| it.is_active()).map(|it| it.id).collect();
            let least_room = request.node.balancer_handles().least_room(brokers, None).await;
            let report = Box::pin(host.start(&options, least_room)).await?;
            if !options.dry_run && report.state != RecoveryState::Finished {
                let time = rfc3339(report.point.time_ms);
                let change = format!("{} from {} at {time}", report.name, report.topic);
                request.requester().changed_access("topic recovery requested", [change]);
            }
            Response::Report(report)
        }
        RecoveryRequest::List => Response::List(host.list().await),
        RecoveryRequest::Describe { name } => Response::Report(host.describe(&name).await?),
        RecoveryRequest::Cancel { name } => {
            host.controller.change_mirror(MirrorChange::CancelRecovery(name.clone())).await?;
            request.requester().changed_access("topic recovery cancelled", [name]);
            Response::Cancelled
        }
        RecoveryRequest::Progress { topic_id } => {
            Response::Progress(host.own_progress(TopicId::from_bytes(topic_id)))
        }
    })
}
