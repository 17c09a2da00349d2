//! CreateAcls (key 30), versions 0–3, which differ as those of DescribeAcls do.

use std::sync::Arc;

use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use ottla_metadata::ApiError;
use ottla_metadata::acl::{Acl, AclFilter};

use super::Request;
use super::admin::{DEFAULT_TIMEOUT_MS, code, message, request_timeout};
use super::k29_describe_acls::require_authorizer;

/// Creates the valid ACLs, and responds once this broker enforces them.
pub(crate) fn handle(mut request: Request) {
    if let Err(error) = require_authorizer(&request) {
        return reject(request, &error);
    }
    let Ok(body) = request.decode::<CreateAclsRequest>() else { return };
    let requested: Vec<_> = body.creations.iter().map(Acl::from_creation).collect();
    ottla_runtime::spawn(async move {
        let valid: Arc<[Acl]> = requested.iter().flatten().cloned().collect();
        let limit = request_timeout(DEFAULT_TIMEOUT_MS);
        let outcome = match check_change(&request, &valid, &[]).await {
            Ok(()) => request.node.controller.create_acls(&valid, limit).await,
            refused => refused,
        };
        if outcome.is_ok() {
            request.requester().changed_access("ACLs created", &*valid);
        }
        let errors = requested.into_iter().map(|acl| acl.err().or(outcome.clone().err()));
        respond(request, errors);
    });
}

/// Checks that a change of the ACLs does not shut out the nodes.
pub(super) async fn check_change(
    request: &Request,
    created: &[Acl],
    deleted: &[AclFilter],
) -> Result<(), ApiError> {
    let node = &request.node;
    let Some(control) = &node.access else { return Ok(()) };
    control.check_change(&node.dynamic.load_full(), &node.image.load_full(), created, deleted).await
}

/// Responds with `error` for every ACL.
pub(super) fn reject(mut request: Request, error: &ApiError) {
    let Ok(body) = request.decode::<CreateAclsRequest>() else { return };
    respond(request, body.creations.iter().map(|_| Some(error.clone())));
}

fn respond(request: Request, errors: impl Iterator<Item = Option<ApiError>>) {
    let results = errors.map(|error| {
        let result = AclCreationResult::default().with_error_code(code(error.as_ref()));
        result.with_error_message(message(error))
    });
    request.respond(&CreateAclsResponse::default().with_results(results.collect()));
}
