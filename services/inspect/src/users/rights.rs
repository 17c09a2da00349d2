//! The ACLs of a new user. Granting them must not change what others may do, although under
//! `allow.everyone.if.no.acl.found` a resource is open exactly while it has no ACL.

use std::collections::BTreeSet;

use ottla_client::Admin;
use ottla_metadata::acl::{
    Acl, AclFilter, Authorizer, Operation, PatternType, Permission, ResourceKind,
};
use serde::Deserialize;
use utoipa::ToSchema;

use crate::acls::{self, covers, describe_if_enabled};
use crate::{Error, groups};

/// What a user may do. A final `*` makes a name a prefix.
#[derive(Debug, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserRights {
    /// The topics that it may create and write.
    #[serde(default)]
    pub produce: Vec<String>,
    /// The topics that it may read.
    #[serde(default)]
    pub consume: Vec<String>,
    /// The groups in which it may read those; by default, the one with the user's name.
    #[serde(default)]
    pub groups: Vec<String>,
    /// The ids of its transactions.
    #[serde(default)]
    pub transactional_ids: Vec<String>,
}

impl UserRights {
    /// The ACLs that give these rights to `user`. Read and Write include Describe.
    pub fn acls(&self, user: &str, ignored: &[&str]) -> Result<Vec<Acl>, Error> {
        let groups = match (self.consume.is_empty(), self.groups.is_empty()) {
            (true, false) => {
                return Err(Error::Invalid("a group needs a topic to consume".to_owned()));
            }
            // Read on a group also allows moving its offsets, so a wider default would reach the
            // groups of others.
            (false, true) => vec![user.to_owned()],
            _ => self.groups.clone(),
        };
        let mut acls = Vec::new();
        for (names, kind, operation) in [
            (&self.produce, ResourceKind::Topic, Operation::Write),
            (&self.produce, ResourceKind::Topic, Operation::Create),
            // A load checks its records against the topic's retention.
            (&self.produce, ResourceKind::Topic, Operation::DescribeConfigs),
            (&self.consume, ResourceKind::Topic, Operation::Read),
            (&groups, ResourceKind::Group, Operation::Read),
            (&self.transactional_ids, ResourceKind::TransactionalId, Operation::Write),
        ] {
            acls.extend(names.iter().map(|name| {
                let prefix = name.strip_suffix('*').filter(|prefix| !prefix.is_empty());
                Acl {
                    kind,
                    name: prefix.unwrap_or(name.as_str()).to_owned(),
                    pattern: prefix.map_or(PatternType::Literal, |_| PatternType::Prefixed),
                    principal: format!("User:{user}"),
                    host: "*".to_owned(),
                    operation,
                    permission: Permission::Allow,
                }
            }));
        }
        acls::check_matchable(&acls, ignored)?;
        Ok(acls)
    }
}

/// Fails if the group with the name of a new `user`, which it gets by default, is somebody else's.
pub async fn check_default_group(admin: &Admin, user: &str) -> Result<(), Error> {
    let filter = AclFilter {
        kind: Some(ResourceKind::Group),
        name: Some(user.to_owned()),
        ..AclFilter::default()
    };
    let named = describe_if_enabled(admin, filter).await?;
    let is_granted = named.iter().any(|acl| acl.principal != format!("User:{user}"));
    let found = groups::describe(admin, &[user.to_owned()]).await?;
    let exists = found.iter().any(|(_, group)| group.is_ok() && !groups::is_absent(group));
    if is_granted || exists {
        return Err(Error::Invalid(format!(
            "the group {user} is already in use, so nothing was changed: name the user's group, \
             which may be that one"
        )));
    }
    Ok(())
}

/// The outcome of [`grant`].
#[derive(Debug)]
pub struct Granted {
    /// All ACLs of the user, also earlier ones, in words.
    pub rights: Vec<String>,
    /// Whether the user has all rights anyway.
    pub is_super_user: bool,
    /// What the administrator should know about resources without ACLs.
    pub warnings: Vec<String>,
    created: Vec<Acl>,
}

impl Granted {
    /// Removes the new ACLs, for a user that could not be created.
    pub async fn undo(&self, admin: &Admin) -> Result<(), Error> {
        if !self.created.is_empty() {
            acls::delete(admin, &acls::filters(&self.created)).await?;
        }
        Ok(())
    }
}

/// Creates the ACLs of a user that is about to be created.
pub async fn grant(admin: &Admin, user: &str, mut wanted: Vec<Acl>) -> Result<Granted, Error> {
    let settings = acls::authorizer(admin).await?;
    let is_super_user = settings.as_ref().is_some_and(|it| is_super_user(it, user));
    let mut warnings = Vec::new();
    match settings {
        _ if wanted.is_empty() => {}
        _ if is_super_user => {
            return Err(Error::Invalid(format!(
                "{user} is in super.users and would have all rights, so nothing was changed: \
                 choose another name"
            )));
        }
        Some(it) if it.allow_if_no_acl => {
            wanted = without_open(admin, wanted, &mut warnings).await?;
        }
        Some(_) => {}
        None => warnings.push(
            "cannot read allow.everyone.if.no.acl.found: if it is true, the first ACL of a \
             resource closes it to other users"
                .to_owned(),
        ),
    }
    let earlier = describe_if_enabled(admin, acls::of_user(user)).await?;
    wanted.retain(|acl| !earlier.contains(acl));
    if !wanted.is_empty() {
        acls::create(admin, &wanted.iter().collect::<Vec<_>>()).await?;
    }
    let rights = words(wanted.iter().chain(&earlier));
    Ok(Granted { rights, is_super_user, warnings, created: wanted })
}

/// Narrows `wanted` to the resources that have ACLs already, where all others are open.
async fn without_open(
    admin: &Admin,
    wanted: Vec<Acl>,
    warnings: &mut Vec<String>,
) -> Result<Vec<Acl>, Error> {
    let (existing, mut granted) =
        (describe_if_enabled(admin, AclFilter::default()).await?, BTreeSet::new());
    for acl in wanted {
        if existing.iter().any(|it| covers(it, &acl)) {
            granted.insert(acl);
            continue;
        }
        warnings.push(format!(
            "{} is open to all (allow.everyone.if.no.acl.found) and stays so; to close it to \
             other users, run `ottla acls --add {}`",
            word(&acl),
            acl.options()
        ));
        let protected = existing.iter().filter(|it| covers(&acl, it));
        granted.extend(protected.map(|it| Acl {
            name: it.name.clone(),
            pattern: it.pattern,
            ..acl.clone()
        }));
    }
    Ok(granted.into_iter().collect())
}

/// Whether `user` has all rights.
pub fn is_super_user(authorizer: &Authorizer, user: &str) -> bool {
    authorizer.super_users.contains(&format!("User:{user}"))
}

/// An ACL in the form `Write Topic orders-*`.
pub fn word(acl: &Acl) -> String {
    let denial = if acl.permission == Permission::Deny { "Deny " } else { "" };
    let prefix = if acl.pattern == PatternType::Prefixed { "*" } else { "" };
    let host = if acl.host == "*" { String::new() } else { format!(" from {}", acl.host) };
    format!("{denial}{} {} {}{prefix}{host}", acl.operation, acl.kind, acl.name)
}

/// The [`word`] of each ACL.
pub fn words<'a>(acls: impl IntoIterator<Item = &'a Acl>) -> Vec<String> {
    acls.into_iter().map(word).collect()
}
