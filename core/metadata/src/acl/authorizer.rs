//! Decides whether a principal may perform an operation on a resource.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Bound;

use ottla_wire::base::{GroupDigest, Principal};

use super::binding::{Acl, Resource};
use super::store::{Acls, Hosts, Rule, Rules};
use super::terms::{Operation, PatternType, Permission, ResourceKind};
use crate::names::{CONNECT_CONFIGS, SCHEMAS};

/// In an ACL, matches every principal.
const EVERYBODY: &str = "User:*";
/// All principals that name a group. The semicolon follows the colon in ASCII.
const GROUPS: (Bound<&str>, Bound<&str>) =
    (Bound::Included(GroupDigest::PRINCIPAL_PREFIX), Bound::Excluded("Group;"));

/// Who asks for access.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The authenticated identity.
    pub principal: &'a Principal,
    /// The client's address.
    pub host: IpAddr,
}

impl Subject<'_> {
    /// Those of `rules` that apply to this subject.
    fn select(self, rules: &Rules) -> impl Iterator<Item = &Rule> {
        let lists = [self.principal.as_str(), EVERYBODY].map(|name| rules.get(name));
        let (host, groups) = (self.host, self.principal.groups());
        let of_groups = (!groups.is_empty()).then(|| rules.range::<str, _>(GROUPS));
        let of_groups = of_groups.into_iter().flatten().map(|(_, list)| list).filter(|list| {
            list.first().and_then(|rule| rule.group).is_some_and(|group| groups.contains(group))
        });
        let all = lists.into_iter().flatten().chain(of_groups).flat_map(|list| list.iter());
        all.filter(move |rule| rule.hosts.contain(host))
    }

    /// Whether `principals` has this subject or one of its groups.
    fn is_among(self, principals: &BTreeSet<String>) -> bool {
        let groups = self.principal.groups();
        let is_own =
            |it: &String| GroupDigest::of_principal(it).is_some_and(|it| groups.contains(it));
        principals.contains(self.principal.as_str())
            || !groups.is_empty() && principals.range::<str, _>(GROUPS).any(is_own)
    }
}

/// A decision, as its reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict<'a> {
    /// Allowed: the principal is a node or a super user.
    Privileged,
    /// This ACL allows or denies the operation.
    ByAcl(&'a Acl),
    /// Allowed: the resource has no ACL, and `allow.everyone.if.no.acl.found` is true.
    Unprotected,
    /// Denied: no ACL allows the operation.
    NotGranted,
}

impl Verdict<'_> {
    /// Whether access is allowed.
    #[must_use]
    pub fn is_allowed(self) -> bool {
        match self {
            Self::Privileged | Self::Unprotected => true,
            Self::ByAcl(acl) => acl.permission == Permission::Allow,
            Self::NotGranted => false,
        }
    }
}

/// The part of the access rules that comes from a broker's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Authorizer {
    /// `super.users`.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allow_if_no_acl: bool,
}

impl Authorizer {
    /// Decides in this order: node or super user, any denying ACL, any allowing ACL, the default.
    #[must_use]
    pub fn decide<'a>(
        &self,
        acls: &'a Acls,
        subject: Subject<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Verdict<'a> {
        // Whoever writes a connector's record chooses its principal, so no wildcard reaches those.
        let needs_exact_acl = resource.name == CONNECT_CONFIGS
            && resource.kind == ResourceKind::Topic
            && !matches!(operation, Operation::Describe | Operation::DescribeConfigs);
        self.evaluate(acls, subject, operation, resource, needs_exact_acl)
    }

    /// Like [`Self::decide`], but a wildcard lets only administrators of the cluster change the
    /// built-in registry's topic, because that bypasses the rights on all subjects. The topic of an
    /// external registry has the ordinary rules.
    #[must_use]
    pub fn decide_with_registry<'a>(
        &self,
        acls: &'a Acls,
        subject: Subject<'_>,
        operation: Operation,
        resource: Resource<'_>,
        is_own_registry: impl FnOnce() -> bool,
    ) -> Verdict<'a> {
        use Operation::{Alter, AlterConfigs, Delete, Write};
        let verdict = self.decide(acls, subject, operation, resource);
        let changes_registry = resource.name == SCHEMAS
            && resource.kind == ResourceKind::Topic
            && matches!(operation, Write | Delete | Alter | AlterConfigs);
        if !changes_registry || !matches!(verdict, Verdict::ByAcl(_)) {
            return verdict;
        }
        let is_administrator = [Alter, AlterConfigs]
            .into_iter()
            .any(|it| self.decide(acls, subject, it, Resource::CLUSTER).is_allowed());
        self.evaluate(acls, subject, operation, resource, !is_administrator && is_own_registry())
    }

    fn evaluate<'a>(
        &self,
        acls: &'a Acls,
        subject: Subject<'_>,
        operation: Operation,
        resource: Resource<'_>,
        needs_exact_acl: bool,
    ) -> Verdict<'a> {
        if subject.principal.is_node() || subject.is_among(&self.super_users) {
            return Verdict::Privileged;
        }
        let (mut allowed_by, mut is_protected) = (None, needs_exact_acl);
        for rules in acls.covering(resource) {
            is_protected = true;
            for Rule { acl, .. } in subject.select(rules) {
                let is_named = acl.operation == operation || acl.operation == Operation::All;
                match acl.permission {
                    Permission::Deny if is_named => return Verdict::ByAcl(acl),
                    Permission::Allow if needs_exact_acl && *acl.name != *resource.name => {}
                    Permission::Allow if is_named || acl.operation.implies(operation) => {
                        allowed_by = allowed_by.or(Some(&**acl));
                    }
                    _ => {}
                }
            }
        }
        match allowed_by {
            Some(acl) => Verdict::ByAcl(acl),
            None if self.allow_if_no_acl && !is_protected => Verdict::Unprotected,
            None => Verdict::NotGranted,
        }
    }

    /// Whether `principal` may act as a node from some address.
    #[must_use]
    pub fn admits_as_node(&self, acls: &Acls, principal: &Principal) -> bool {
        let lists = acls.covering(Resource::CLUSTER).flat_map(Rules::values);
        let named = lists.flat_map(|list| list.iter()).filter_map(|rule| match rule.hosts {
            Hosts::Block(block) => Some(block.addr()),
            Hosts::All | Hosts::None => None,
        });
        std::iter::once(Ipv4Addr::UNSPECIFIED.into()).chain(named).any(|host| {
            let subject = Subject { principal, host };
            self.decide(acls, subject, Operation::ClusterAction, Resource::CLUSTER).is_allowed()
        })
    }

    /// Whether the operation is allowed on some name of this type, existing or not (KIP-679).
    #[must_use]
    pub fn allows_on_any(
        &self,
        acls: &Acls,
        subject: Subject<'_>,
        operation: Operation,
        kind: ResourceKind,
    ) -> bool {
        /// Appended to a prefix, gives a name to which no longer pattern applies.
        const OTHER: &str = "\0";
        let allows = |name: &str| {
            self.decide(acls, subject, operation, Resource { kind, name }).is_allowed()
        };
        let mut own = acls.of_kind(kind).flat_map(|rules| subject.select(rules));
        allows(OTHER)
            || own.any(|Rule { acl, .. }| match acl.pattern {
                PatternType::Literal => allows(&acl.name),
                PatternType::Prefixed => allows(&format!("{}{OTHER}", acl.name)),
            })
    }
}
