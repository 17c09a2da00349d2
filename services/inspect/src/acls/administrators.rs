//! Keeps a cluster from losing its last administrator: a principal with Alter on the cluster, which
//! is needed to create users and ACLs.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use kafka_protocol::error::ResponseError;
use ottla_client::Admin;
use ottla_metadata::acl::{
    Acl, AclFilter, Acls, Authorizer, Operation, Permission, Resource, ResourceKind, Subject,
};
use ottla_wire::base::Principal;

use super::{authorizer, describe};
use crate::Error;

/// The name of the obstacle to leaving the cluster without an administrator.
pub const LAST_ADMINISTRATOR: &str = "last-administrator";

/// Fails if no other SCRAM user could administer the cluster after `user` has deleted itself. Users
/// of other logins cannot be listed, and a name in `super.users` may belong to nobody. Whoever
/// deletes another user needs no check, being an administrator who stays.
pub async fn check_own_deletion(admin: &Admin, user: &str, ignored: &[&str]) -> Result<(), Error> {
    let mut others = admin.describe_scram(&[]).await??;
    others.retain(|it| it.name != user);
    if let Some(acls) = cluster_acls(admin).await? {
        let settings = authorizer(admin).await?.unwrap_or_default();
        others.retain(|it| administers(&settings, &acls, &Principal::user(&it.name)));
    }
    if !others.is_empty() {
        return Ok(());
    }
    let why = format!(
        "{user} is the last SCRAM user who can administer the cluster, so nothing was changed: \
         log in as another administrator to delete it"
    );
    Error::obstacle(LAST_ADMINISTRATOR, why, ignored)
}

/// Fails if nobody could administer the cluster without the ACLs that `filters` select.
pub async fn check_removal(
    admin: &Admin,
    filters: &[AclFilter],
    ignored: &[&str],
) -> Result<(), Error> {
    if filters.iter().all(|it| it.kind.is_some_and(|kind| kind != ResourceKind::Cluster)) {
        return Ok(());
    }
    let mut acls = cluster_acls(admin).await?.unwrap_or_default();
    let removed: Vec<_> =
        acls.extract_if(.., |acl| filters.iter().any(|it| it.matches(acl))).collect();
    if !removed.iter().any(|acl| concerns_administration(acl, Permission::Allow)) {
        return Ok(());
    }
    require_administrator(admin, &acls, ignored).await
}

/// Fails if the denials among the `new` ACLs would leave nobody who can administer the cluster.
pub async fn check_addition(admin: &Admin, new: &[Acl], ignored: &[&str]) -> Result<(), Error> {
    if !new.iter().any(|acl| concerns_administration(acl, Permission::Deny)) {
        return Ok(());
    }
    let Some(mut acls) = cluster_acls(admin).await? else { return Ok(()) };
    acls.extend(new.iter().filter(|acl| acl.kind == ResourceKind::Cluster).cloned());
    require_administrator(admin, &acls, ignored).await
}

fn concerns_administration(acl: &Acl, permission: Permission) -> bool {
    (acl.kind, acl.permission) == (ResourceKind::Cluster, permission)
        && matches!(acl.operation, Operation::Alter | Operation::All)
}

/// Fails unless somebody could administer a cluster that has these `acls`.
async fn require_administrator(
    admin: &Admin,
    acls: &BTreeSet<Acl>,
    ignored: &[&str],
) -> Result<(), Error> {
    let settings = authorizer(admin).await?.unwrap_or_default();
    let named = acls.iter().map(|acl| &acl.principal).chain(&settings.super_users);
    let mut candidates = named.filter_map(|it| Principal::parse(it)).chain([Principal::ANONYMOUS]);
    if candidates.any(|it| administers(&settings, acls, &it)) {
        return Ok(());
    }
    let why = "this would leave no known administrator, so nothing was changed: first allow \
               another user Alter on the cluster";
    Error::obstacle(LAST_ADMINISTRATOR, why.to_owned(), ignored)
}

/// The ACLs of the cluster resource; `None` without an authorizer.
async fn cluster_acls(admin: &Admin) -> Result<Option<BTreeSet<Acl>>, Error> {
    let filter = AclFilter { kind: Some(ResourceKind::Cluster), ..AclFilter::default() };
    match describe(admin, &[filter]).await {
        Err(Error::AclRefused(it)) if it.error == ResponseError::SecurityDisabled => Ok(None),
        described => described.map(Some),
    }
}

/// Whether `principal` has Alter on the cluster from some address.
fn administers(settings: &Authorizer, acls: &BTreeSet<Acl>, principal: &Principal) -> bool {
    let index: Acls = acls.iter().cloned().collect();
    let named = acls.iter().filter_map(|acl| acl.host.split('/').next()?.parse().ok());
    named.chain([Ipv4Addr::UNSPECIFIED.into()]).any(|host| {
        let subject = Subject { principal, host };
        settings.decide(&index, subject, Operation::Alter, Resource::CLUSTER).is_allowed()
    })
}
