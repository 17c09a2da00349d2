//! The ACLs of one user. Granting or revoking them must not change what others may do, although
//! under `allow.everyone.if.no.acl.found` a resource is open exactly while it has no ACL.

use std::collections::BTreeSet;

use ottla_client::Admin;
use ottla_inspect::acls::{covers, describe_if_enabled, grants};
use ottla_metadata::acl::{
    Acl, AclFilter, Authorizer, Operation, PatternType, Permission, ResourceKind,
};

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

/// Narrows `wanted` to the resources that have ACLs already, where all others are open.
pub(super) async fn without_open(admin: &Admin, wanted: Vec<Acl>) -> Result<Vec<Acl>, Stop> {
    let (existing, mut granted) =
        (describe_if_enabled(admin, AclFilter::default()).await?, BTreeSet::new());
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
pub(super) async fn revocable(admin: &Admin, user: &str) -> Result<BTreeSet<Acl>, Stop> {
    let grants = grants(admin, user).await?;
    for acl in grants.kept {
        eprintln!(
            "WARN keeping {}: allow.everyone.if.no.acl.found would open a resource without \
             ACLs to all; to remove it, run `ottla acls --remove {}`",
            word(&acl),
            acl.options()
        );
    }
    Ok(grants.revocable)
}

pub(super) fn is_super_user(authorizer: &Authorizer, user: &str) -> bool {
    authorizer.super_users.contains(&format!("User:{user}"))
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
