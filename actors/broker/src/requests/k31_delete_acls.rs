//! DeleteAcls (key 31), versions 0–3, which differ as those of DescribeAcls do.

use std::sync::Arc;

use kafka_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use kafka_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};
use ottla_metadata::ApiError;
use ottla_metadata::acl::{Acl, AclFilter};

use super::Request;
use super::admin::{DEFAULT_TIMEOUT_MS, message, request_timeout, text};
use super::k29_describe_acls::require_authorizer;
use super::k30_create_acls::check_change;

/// Deletes the ACLs that the valid filters select, and lists them.
pub(crate) fn handle(mut request: Request) {
    if let Err(error) = require_authorizer(&request) {
        return reject(request, &error);
    }
    let Ok(body) = request.decode::<DeleteAclsRequest>() else { return };
    let requested: Vec<_> = body.filters.iter().map(AclFilter::from_deletion).collect();
    ottla_runtime::spawn(async move {
        let valid: Arc<[AclFilter]> = requested.iter().flatten().cloned().collect();
        if let Err(error) = check_change(&request, &[], &valid).await {
            return reject(request, &error);
        }
        let limit = request_timeout(DEFAULT_TIMEOUT_MS);
        let deleted = match request.node.controller.delete_acls(&valid, limit).await {
            Ok(deleted) => deleted,
            Err(error) => return reject(request, &error),
        };
        request.requester().changed_access("ACLs deleted", deleted.iter().flatten());
        let mut deleted = deleted.into_iter();
        let results = requested.iter().map(|filter| match filter {
            Ok(_) => matched(&deleted.next().unwrap_or_default()),
            Err(error) => failed(error),
        });
        request.respond(&DeleteAclsResponse::default().with_filter_results(results.collect()));
    });
}

/// Responds with `error` for every filter.
pub(super) fn reject(mut request: Request, error: &ApiError) {
    let Ok(body) = request.decode::<DeleteAclsRequest>() else { return };
    let results = vec![failed(error); body.filters.len()];
    request.respond(&DeleteAclsResponse::default().with_filter_results(results));
}

fn failed(error: &ApiError) -> DeleteAclsFilterResult {
    DeleteAclsFilterResult::default()
        .with_error_code(error.code.code())
        .with_error_message(message(Some(error.clone())))
}

fn matched(acls: &[Arc<Acl>]) -> DeleteAclsFilterResult {
    let acls = acls.iter().map(|acl| {
        DeleteAclsMatchingAcl::default()
            .with_error_message(None)
            .with_resource_type(acl.kind.code())
            .with_resource_name(text(&acl.name))
            .with_pattern_type(acl.pattern.code())
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    });
    DeleteAclsFilterResult::default().with_error_message(None).with_matching_acls(acls.collect())
}
