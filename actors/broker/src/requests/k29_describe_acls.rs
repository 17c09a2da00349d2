//! DescribeAcls (key 29), versions 0–3: the ACLs that a filter selects.
//!
//! | version | added |
//! |---|---|
//! | 1 | pattern types (KIP-290) |
//! | 2 | flexible |
//! | 3 | users as resources (KIP-373) |

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use ottla_metadata::ApiError;
use ottla_metadata::acl::{Acl, AclFilter};

use super::Request;
use super::admin::{message, text};

/// The approximate memory in bytes for one ACL in the response, apart from its names.
const ACL_BYTES: usize = 256;

/// Fails if the broker has no authorizer: ACLs would then seem to protect something.
pub(super) fn require_authorizer(request: &Request) -> Result<(), ApiError> {
    match request.node.access {
        Some(_) => Ok(()),
        None => Err(ApiError::new(
            ResponseError::SecurityDisabled,
            format!(
                "this broker has no authorizer: start it with authorizer.class.name={}",
                ottla_config::AuthorizerSettings::CLASS_NAME
            ),
        )),
    }
}

/// Responds from the metadata image.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<DescribeAclsRequest>() else { return };
    let filter = match require_authorizer(&request).and(AclFilter::from_description(body)) {
        Ok(filter) => filter,
        Err(error) => {
            let response = DescribeAclsResponse::default().with_error_code(error.code.code());
            return request.respond(&response.with_error_message(message(Some(error))));
        }
    };
    let image = request.node.image.load_full();
    let steps = image.acls().count();
    let Some(request) = request.reserve(ACL_BYTES * steps) else { return };
    request.offload_if_long(steps, move |request| {
        let found = image.acls().matching(&filter);
        let runs =
            found.chunk_by(|a, b| (a.kind, &a.name, a.pattern) == (b.kind, &b.name, b.pattern));
        let response = DescribeAclsResponse::default().with_error_message(None);
        request.respond(&response.with_resources(runs.filter_map(resource).collect()));
    });
}

/// Describes the ACLs of one resource pattern.
fn resource(acls: &[&Acl]) -> Option<DescribeAclsResource> {
    let entries = acls.iter().map(|acl| {
        AclDescription::default()
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    });
    let first = acls.first()?;
    let resource = DescribeAclsResource::default()
        .with_resource_type(first.kind.code())
        .with_resource_name(text(&first.name))
        .with_pattern_type(first.pattern.code());
    Some(resource.with_acls(entries.collect()))
}
