//! The three ACL requests.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use kafka_protocol::protocol::StrBytes;
use ottla_client::admin::Refusal;
use ottla_client::{Admin, Route};
use ottla_metadata::acl::{Acl, AclFilter, Operation, Permission, ResourceKind};
use ottla_wire::codec::text;

use crate::Error;

/// The code that matches every value in a filter.
const ANY: i8 = 1;

fn check(code: i16, message: Option<&StrBytes>) -> Result<(), Error> {
    let Some(error) = ResponseError::try_from_code(code) else { return Ok(()) };
    let refusal = Refusal { error, message: message.map(ToString::to_string) };
    Err(Error::AclRefused(refusal))
}

fn wire_filter(filter: &AclFilter) -> DeleteAclsFilter {
    DeleteAclsFilter::default()
        .with_resource_type_filter(filter.kind.map_or(ANY, ResourceKind::code))
        .with_resource_name_filter(filter.name.as_deref().map(text))
        .with_pattern_type_filter(filter.pattern.code())
        .with_principal_filter(filter.principal.as_deref().map(text))
        .with_host_filter(filter.host.as_deref().map(text))
        .with_operation(filter.operation.map_or(ANY, Operation::code))
        .with_permission_type(filter.permission.map_or(ANY, Permission::code))
}

fn read(acl: &AclCreation) -> Result<Acl, Error> {
    Acl::from_wire(acl)
        .map_err(|why| Error::Unavailable(format!("the broker has an unknown ACL: {why}")))
}

/// The ACLs that any of `filters` selects.
pub async fn describe(admin: &Admin, filters: &[AclFilter]) -> Result<BTreeSet<Acl>, Error> {
    describe_unless(admin, filters, None).await
}

/// The ACLs that `filter` selects; none if the cluster has no authorizer.
pub async fn describe_if_enabled(admin: &Admin, filter: AclFilter) -> Result<BTreeSet<Acl>, Error> {
    describe_unless(admin, &[filter], Some(ResponseError::SecurityDisabled)).await
}

async fn describe_unless(
    admin: &Admin,
    filters: &[AclFilter],
    tolerated: Option<ResponseError>,
) -> Result<BTreeSet<Acl>, Error> {
    let mut acls = BTreeSet::new();
    for filter in filters.iter().map(wire_filter) {
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(filter.resource_type_filter)
            .with_resource_name_filter(filter.resource_name_filter)
            .with_pattern_type_filter(filter.pattern_type_filter)
            .with_principal_filter(filter.principal_filter)
            .with_host_filter(filter.host_filter)
            .with_operation(filter.operation)
            .with_permission_type(filter.permission_type);
        let response = admin.ask(Route::Any, request).await?;
        if ResponseError::try_from_code(response.error_code) != tolerated {
            check(response.error_code, response.error_message.as_ref())?;
        }
        for resource in response.resources {
            for entry in resource.acls {
                let acl = AclCreation::default()
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name.clone())
                    .with_resource_pattern_type(resource.pattern_type)
                    .with_principal(entry.principal)
                    .with_host(entry.host)
                    .with_operation(entry.operation)
                    .with_permission_type(entry.permission_type);
                acls.insert(read(&acl)?);
            }
        }
    }
    Ok(acls)
}

/// Creates the ACLs; one that exists is no error.
pub async fn create(admin: &Admin, acls: &[&Acl]) -> Result<(), Error> {
    let creations = acls.iter().map(|acl| {
        AclCreation::default()
            .with_resource_type(acl.kind.code())
            .with_resource_name(text(&acl.name))
            .with_resource_pattern_type(acl.pattern.code())
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    });
    let request = CreateAclsRequest::default().with_creations(creations.collect());
    let response = admin.ask(Route::Any, request).await?;
    response.results.iter().try_for_each(|it| check(it.error_code, it.error_message.as_ref()))
}

/// Deletes the ACLs that any of `filters` selects, and returns them.
pub async fn delete(admin: &Admin, filters: &[AclFilter]) -> Result<BTreeSet<Acl>, Error> {
    let request =
        DeleteAclsRequest::default().with_filters(filters.iter().map(wire_filter).collect());
    let mut acls = BTreeSet::new();
    for result in admin.ask(Route::Any, request).await?.filter_results {
        check(result.error_code, result.error_message.as_ref())?;
        for found in result.matching_acls {
            check(found.error_code, found.error_message.as_ref())?;
            let acl = AclCreation::default()
                .with_resource_type(found.resource_type)
                .with_resource_name(found.resource_name)
                .with_resource_pattern_type(found.pattern_type)
                .with_principal(found.principal)
                .with_host(found.host)
                .with_operation(found.operation)
                .with_permission_type(found.permission_type);
            acls.insert(read(&acl)?);
        }
    }
    Ok(acls)
}
