//! The ACLs of one user. Granting or revoking them must not change what others may do, although
//! under `allow.everyone.if.no.acl.found` a resource is open exactly while it has no ACL.

use std::collections::BTreeSet;

use ottla_client::Admin;
use ottla_metadata::acl::{
    Acl, AclFilter, Authorizer, Operation, PatternFilter, PatternType, Permission, ResourceKind,
};

use crate::kafka::acls::{authorizer, describe_acls};
use crate::kit::{ParsedArgs, Stop};

/// The ACLs that the options ask for. Read and Write include Describe.
pub(super) fn requested(given: &ParsedArgs, user: &str) -> Result<Vec<Acl>, Stop> {
    if given.has("group") && !given.has("consume") {
        return Err(given.usage("--group needs --consume"));
    }
    let groups = if given.has("consume") { given.values("group") } else { Vec::new() };
    let mut acls = Vec::new();
    for (names, kind, operation) in [
        (given.values("produce"), ResourceKind::Topic, Operation::Write),
        (given.values("produce"), ResourceKind::Topic, Operation::Create),
        (given.values("consume"), ResourceKind::Topic, Operation::Read),
        (groups, ResourceKind::Group, Operation::Read),
        (given.values("transactional-id"), ResourceKind::TransactionalId, Operation::Write),
    ] {
        acls.extend(names.into_iter().map(|name| {
            let prefix = name.strip_suffix('*').filter(|prefix| !prefix.is_empty());
            Acl {
                kind,
                name: prefix.unwrap_or(name).to_owned(),
                pattern: prefix.map_or(PatternType::Literal, |_| PatternType::Prefixed),
                principal: format!("User:{user}"),
                host: "*".to_owned(),
                operation,
                permission: Permission::Allow,
            }
        }));
    }
    Ok(acls)
}

/// Whether `outer` matches every resource that `inner` does.
fn covers(outer: &Acl, inner: &Acl) -> bool {
    let is_wildcard = |acl: &Acl| acl.pattern == PatternType::Literal && acl.name == "*";
    outer.kind == inner.kind
        && match outer.pattern {
            PatternType::Literal => {
                is_wildcard(outer) || inner.pattern == outer.pattern && inner.name == outer.name
            }
            PatternType::Prefixed => !is_wildcard(inner) && inner.name.starts_with(&outer.name),
        }
}

/// Narrows `wanted` to the resources that have ACLs already, where all others are open.
pub(super) async fn without_open(admin: &Admin, wanted: Vec<Acl>) -> Result<Vec<Acl>, Stop> {
    let (existing, mut granted) =
        (describe_acls(admin, AclFilter::default()).await?, BTreeSet::new());
    for acl in wanted {
        if existing.iter().any(|it| covers(it, &acl)) {
            granted.insert(acl);
            continue;
        }
        eprintln!(
            "WARN {} is open to all (allow.everyone.if.no.acl.found) and stays so; to close it to \
             other users, run `ottla acls --add {}`",
            word(&acl),
            acl.options()
        );
        let protected = existing.iter().filter(|it| covers(&acl, it));
        granted.extend(protected.map(|it| Acl {
            name: it.name.clone(),
            pattern: it.pattern,
            ..acl.clone()
        }));
    }
    Ok(granted.into_iter().collect())
}

/// The ACLs that allow `user` something, except those whose removal may open a resource to all.
/// Denials stay, because the name may still have connections or another login.
pub(super) async fn revocable(admin: &Admin, user: &str) -> Result<BTreeSet<Acl>, Stop> {
    let mut own =
        describe_acls(admin, AclFilter { permission: Some(Permission::Allow), ..of_user(user) })
            .await?;
    if !own.is_empty() && authorizer(admin).await?.is_none_or(|it| it.allow_if_no_acl) {
        let others = &describe_acls(admin, AclFilter::default()).await? - &own;
        for acl in own.extract_if(.., |acl| !others.iter().any(|it| covers(it, acl))) {
            eprintln!(
                "WARN keeping {}: allow.everyone.if.no.acl.found would open a resource without \
                 ACLs to all; to remove it, run `ottla acls --remove {}`",
                word(&acl),
                acl.options()
            );
        }
    }
    Ok(own)
}

pub(super) fn is_super_user(authorizer: &Authorizer, user: &str) -> bool {
    authorizer.super_users.contains(&format!("User:{user}"))
}

pub(super) fn of_user(user: &str) -> AclFilter {
    AclFilter { principal: Some(format!("User:{user}")), ..AclFilter::default() }
}

/// The filters that select exactly these ACLs.
pub(super) fn filters<'a>(acls: impl IntoIterator<Item = &'a Acl>) -> Vec<AclFilter> {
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

fn word(acl: &Acl) -> String {
    let denial = if acl.permission == Permission::Deny { "Deny " } else { "" };
    let prefix = if acl.pattern == PatternType::Prefixed { "*" } else { "" };
    let host = if acl.host == "*" { String::new() } else { format!(" from {}", acl.host) };
    format!("{denial}{} {} {}{prefix}{host}", acl.operation, acl.kind, acl.name)
}

/// Each ACL in the form `Write Topic orders-*`.
pub(super) fn words<'a>(acls: impl IntoIterator<Item = &'a Acl>) -> Vec<String> {
    acls.into_iter().map(word).collect()
}

pub(super) fn summary(rights: &[String], is_super_user: bool) -> String {
    match rights {
        _ if is_super_user => "all, as a super user".to_owned(),
        [] => "none; see ottla acls".to_owned(),
        _ => rights.join(", "),
    }
}
