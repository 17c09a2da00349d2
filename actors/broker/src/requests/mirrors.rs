//! The admin requests about mirrors: their rights and their lines in the audit log.

use std::time::Duration;

use ottla_metadata::ApiError;
use ottla_metadata::acl::{Operation, Resource};
use ottla_metadata::mirror::{AclObstacle, AdoptAction, MirrorRequest};
use ottla_mirror::MirrorResponse;

use super::{Request, operations};
use crate::mirror::truncate_adopted;

/// How long a report of progress waits for the latest metadata.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn handle(request: Request, json: &[u8]) {
    operations::serve(request, MirrorRequest::TAG, json, right, execute);
}

fn right(body: &MirrorRequest) -> Operation {
    match body {
        MirrorRequest::Describe { .. } | MirrorRequest::Compare { .. } => Operation::Describe,
        MirrorRequest::Progress { .. } | MirrorRequest::Truncate { .. } => Operation::ClusterAction,
        MirrorRequest::Create { .. }
        | MirrorRequest::Adopt(_)
        | MirrorRequest::Update { .. }
        | MirrorRequest::Promote { .. }
        | MirrorRequest::CheckPromotion { .. }
        | MirrorRequest::Failover { .. }
        | MirrorRequest::Delete { .. } => Operation::Alter,
    }
}

async fn execute(request: &Request, body: MirrorRequest) -> Result<MirrorResponse, ApiError> {
    let node = &request.node;
    if let MirrorRequest::Progress { name } = &body {
        // So the response also tells the sender that its last change is in effect here.
        ottla_runtime::timeout(CATCH_UP_TIMEOUT, node.controller.catch_up()).await;
        return Ok(MirrorResponse::Progress(node.mirror_fetchers.progress(name)));
    }
    if let MirrorRequest::Truncate { topic } = &body {
        // In an older image, an adoption that has finished could still be truncating.
        let replicas = match node.controller.catch_up().await {
            true => truncate_adopted(&node.partitions, &node.image.load_full(), topic).await,
            false => Vec::new(),
        };
        return Ok(MirrorResponse::Truncated(replicas));
    }
    let mut response = node.mirror_control.call(body.clone()).await?;
    if let MirrorResponse::Plan(plan) = &mut response {
        for AclObstacle { acl, topics, .. } in plan.acl_obstacles.iter_mut().flatten() {
            let is_hidden =
                |it: &mut String| !request.may(Operation::Describe, Resource::topic(it));
            for hidden in topics.extract_if(.., is_hidden) {
                // An ACL on this very topic ends with its name.
                if let Some(rest) = acl.strip_suffix(&format!(" {hidden}")) {
                    *acl = format!("{rest} (hidden)");
                }
            }
        }
    }
    if !matches!(&response, MirrorResponse::Promotion(it) if !it.waiting_for.is_empty()) {
        audit(request, &body);
    }
    Ok(response)
}

fn audit(request: &Request, body: &MirrorRequest) {
    let log = |what: &str, name: &String, details: &[String]| {
        request.requester().changed_access(what, std::iter::once(name).chain(details));
    };
    match body {
        MirrorRequest::Create { name, options, dry_run: false, .. } => {
            log("mirror created", name, &[format!("from {}", options.from)]);
        }
        MirrorRequest::Adopt(it) => match &it.action {
            AdoptAction::Create { dry_run: false } => {
                log("mirror created", &it.name, &[format!("from {}", it.options.from)]);
            }
            AdoptAction::Begin(topics) => {
                log("mirror adopts topics", &it.name, &Vec::from_iter(topics.keys().cloned()));
            }
            AdoptAction::Create { .. } | AdoptAction::Compare { .. } => {}
        },
        MirrorRequest::Update { name, update } => match update.paused {
            Some(true) => log("mirror paused", name, &[]),
            Some(false) => log("mirror resumed", name, &update.resumed_topics),
            None => log("mirror changed", name, update.from.as_slice()),
        },
        MirrorRequest::Promote { name, topics, ignore } => {
            let ignored = ignore.iter().flatten().map(|it| format!("ignoring {it}"));
            log("mirror promoted", name, &Vec::from_iter(topics.iter().cloned().chain(ignored)));
        }
        MirrorRequest::Failover { name, topics } => log("mirror failed over", name, topics),
        MirrorRequest::Delete { name } => log("mirror deleted", name, &[]),
        MirrorRequest::Create { .. }
        | MirrorRequest::Describe { .. }
        | MirrorRequest::Compare { .. }
        | MirrorRequest::CheckPromotion { .. }
        | MirrorRequest::Truncate { .. }
        | MirrorRequest::Progress { .. } => {}
    }
}
