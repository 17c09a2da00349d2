//! Which ACLs can go with their user. Under `allow.everyone.if.no.acl.found`, removing the last ACL
//! of a resource opens it to everyone.

use std::collections::BTreeSet;

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use ottla_client::{Admin, Route};
use ottla_metadata::ResourceType;
use ottla_metadata::acl::{Acl, AclFilter, Authorizer, PatternFilter, PatternType, Permission};
use ottla_wire::base::BrokerId;
use ottla_wire::codec::text;

use super::calls::describe_if_enabled;
use crate::Error;

/// The setting that lists the principals with all rights.
pub const SUPER_USERS: &str = "super.users";
/// The setting that opens resources without ACLs to everyone.
pub const ALLOW_IF_NO_ACL: &str = "allow.everyone.if.no.acl.found";

/// Reads a broker's settings; `None` if it does not reveal them.
pub async fn authorizer(admin: &Admin) -> Result<Option<Authorizer>, Error> {
    let Some(broker) = admin.describe_cluster().await?.brokers.pop() else { return Ok(None) };
    let resource = DescribeConfigsResource::default()
        .with_resource_type(ResourceType::Broker.code())
        .with_resource_name(text(&broker.broker_id.0.to_string()))
        .with_configuration_keys(Some([SUPER_USERS, ALLOW_IF_NO_ACL].map(text).into()));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let response = admin.ask(Route::Broker(BrokerId(broker.broker_id.0)), request).await?;
    let Some(result) = response.results.first().filter(|it| it.error_code == 0) else {
        return Ok(None);
    };
    // A broker lists these keys only if they are set, and Kafka then hides their values.
    let value = |key: &str| match result.configs.iter().find(|it| it.name.as_str() == key) {
        Some(setting) => setting.value.as_deref(),
        None => Some(""),
    };
    Ok(value(SUPER_USERS).zip(value(ALLOW_IF_NO_ACL)).map(|(users, allow)| Authorizer {
        super_users: users.split(';').map(|user| user.trim().to_owned()).collect(),
        allow_if_no_acl: allow.trim().eq_ignore_ascii_case("true"),
    }))
}

/// Whether `outer` matches every resource that `inner` does.
pub fn covers(outer: &Acl, inner: &Acl) -> bool {
    let is_wildcard = |acl: &Acl| acl.pattern == PatternType::Literal && acl.name == "*";
    outer.kind == inner.kind
        && match outer.pattern {
            PatternType::Literal => {
                is_wildcard(outer) || inner.pattern == outer.pattern && inner.name == outer.name
            }
            PatternType::Prefixed => !is_wildcard(inner) && inner.name.starts_with(&outer.name),
        }
}

/// The filter that selects the ACLs of a user.
pub fn of_user(user: &str) -> AclFilter {
    AclFilter { principal: Some(format!("User:{user}")), ..AclFilter::default() }
}

/// The filters that select exactly these ACLs.
pub fn filters<'a>(acls: impl IntoIterator<Item = &'a Acl>) -> Vec<AclFilter> {
    let filter = |acl: &Acl| AclFilter {
        kind: Some(acl.kind),
        name: Some(acl.name.clone()),
        pattern: PatternFilter::Only(acl.pattern),
        principal: Some(acl.principal.clone()),
        host: Some(acl.host.clone()),
        operation: Some(acl.operation),
        permission: Some(acl.permission),
    };
    acls.into_iter().map(filter).collect()
}

/// The ACLs that allow a user something. Denials always stay, because the name may still have
/// connections or another login.
#[derive(Debug)]
pub struct Grants {
    /// Those that can be removed with the user.
    pub revocable: BTreeSet<Acl>,
    /// Those whose removal may open a resource to all.
    pub kept: Vec<Acl>,
}

/// Finds the grants of `user`.
pub async fn grants(admin: &Admin, user: &str) -> Result<Grants, Error> {
    let filter = AclFilter { permission: Some(Permission::Allow), ..of_user(user) };
    let (mut revocable, mut kept) = (describe_if_enabled(admin, filter).await?, Vec::new());
    if !revocable.is_empty() && authorizer(admin).await?.is_none_or(|it| it.allow_if_no_acl) {
        let others = &describe_if_enabled(admin, AclFilter::default()).await? - &revocable;
        kept.extend(revocable.extract_if(.., |acl| !others.iter().any(|it| covers(it, acl))));
    }
    Ok(Grants { revocable, kept })
}
