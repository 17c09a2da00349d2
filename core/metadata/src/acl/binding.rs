//! One ACL, a filter over ACLs, and their forms in requests.

use std::fmt;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::DescribeAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use ottla_wire::base::Principal;
use serde::{Deserialize, Serialize};

use super::terms::{Operation, PatternType, Permission, ResourceKind};
use crate::ApiError;

/// As a whole literal name or a host, matches every one.
pub(super) const WILDCARD: &str = "*";
/// The code that matches every value in a filter.
const ANY: i8 = 1;

/// A resource that a request uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource<'a> {
    /// Its type.
    pub kind: ResourceKind,
    /// Its name.
    pub name: &'a str,
}

impl<'a> Resource<'a> {
    /// The cluster, which has a fixed name.
    pub const CLUSTER: Self = Self { kind: ResourceKind::Cluster, name: "kafka-cluster" };

    /// A topic.
    #[must_use]
    pub fn topic(name: &'a str) -> Self {
        Self { kind: ResourceKind::Topic, name }
    }

    /// A group.
    #[must_use]
    pub fn group(name: &'a str) -> Self {
        Self { kind: ResourceKind::Group, name }
    }

    /// A transactional id.
    #[must_use]
    pub fn transactional_id(name: &'a str) -> Self {
        Self { kind: ResourceKind::TransactionalId, name }
    }

    /// The resource that protects the settings with this type code and name: a topic, a group, or
    /// else the cluster.
    #[must_use]
    pub fn of_settings(code: i8, name: &'a str) -> Self {
        match crate::ResourceType::from_code(code) {
            Some(crate::ResourceType::Topic) => Self::topic(name),
            Some(crate::ResourceType::Group) => Self::group(name),
            _ => Self::CLUSTER,
        }
    }
}

/// One access control entry, with the resources that it applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acl {
    /// The type of the resources.
    pub kind: ResourceKind,
    /// Their name, or its prefix.
    pub name: String,
    /// How `name` is compared.
    pub pattern: PatternType,
    /// `Type:name`; `User:*` is every principal.
    pub principal: String,
    /// An IP address, a CIDR block, or `*`.
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// Whether it is allowed or denied.
    pub permission: Permission,
}

fn invalid(text: impl Into<String>) -> ApiError {
    ApiError::new(ResponseError::InvalidRequest, text)
}

impl Acl {
    /// Reads the fields of an ACL in a request or a response.
    pub fn from_wire(creation: &AclCreation) -> Result<Self, ApiError> {
        let unknown = |what| invalid(format!("an ACL needs one specific {what}"));
        Ok(Self {
            kind: ResourceKind::from_code(creation.resource_type)
                .ok_or_else(|| unknown("resource type"))?,
            name: creation.resource_name.to_string(),
            pattern: PatternType::from_code(creation.resource_pattern_type)
                .ok_or_else(|| unknown("pattern type"))?,
            principal: creation.principal.to_string(),
            host: creation.host.to_string(),
            operation: Operation::from_code(creation.operation)
                .ok_or_else(|| unknown("operation"))?,
            permission: Permission::from_code(creation.permission_type)
                .ok_or_else(|| unknown("permission type"))?,
        })
    }

    /// Reads and validates an entry of a CreateAcls request.
    pub fn from_creation(creation: &AclCreation) -> Result<Self, ApiError> {
        let (acl, cluster) = (Self::from_wire(creation)?, Resource::CLUSTER);
        if acl.kind == cluster.kind && acl.name != cluster.name {
            Err(invalid(format!("the cluster resource must be named {}", cluster.name)))
        } else if acl.name.is_empty() {
            Err(invalid("an ACL needs a resource name; * matches all"))
        } else if Principal::parse(&acl.principal).is_none() {
            Err(invalid(format!("the principal '{}' is not of the form User:name", acl.principal)))
        } else {
            Ok(acl)
        }
    }

    /// Whether the ACL applies to the resource of its type that has this name.
    pub(crate) fn covers(&self, name: &str) -> bool {
        match self.pattern {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }

    /// The options of `ottla acls` that add or remove exactly this ACL, quoted for a shell.
    #[must_use]
    pub fn options(&self) -> String {
        let side = self.permission.to_string().to_ascii_lowercase();
        let mut text = format!("--{side}-principal {}", quoted(&self.principal));
        if self.host != WILDCARD {
            text += &format!(" --{side}-host {}", quoted(&self.host));
        }
        text += &format!(" --operation {} --{}", self.operation, self.kind.option());
        if self.kind != ResourceKind::Cluster {
            // After a blank, a name with a leading dash would be taken for an option.
            text.push(if self.name.starts_with('-') { '=' } else { ' ' });
            text += &quoted(&self.name);
        }
        if self.pattern == PatternType::Prefixed {
            text += " --resource-pattern-type prefixed";
        }
        text
    }
}

fn quoted(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-:=,/@".contains(letter);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', "'\\''")),
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, name, pattern, principal, host, operation, permission } = self;
        let prefix = if *pattern == PatternType::Prefixed { " prefix" } else { "" };
        write!(f, "{permission} {principal} from host {host} to {operation} {kind}{prefix} {name}")
    }
}

/// How a filter selects ACLs by their pattern.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PatternFilter {
    /// Those with the filter's name, of either pattern type.
    #[default]
    Any,
    /// Those that apply to the resource with the filter's name.
    Match,
    /// Those with the filter's name and this pattern type.
    Only(PatternType),
}

impl PatternFilter {
    /// The code in requests.
    #[must_use]
    pub fn code(self) -> i8 {
        match self {
            Self::Any => ANY,
            Self::Match => 2,
            Self::Only(pattern) => pattern.code(),
        }
    }

    fn from_code(code: i8) -> Option<Self> {
        let general = [Self::Any, Self::Match].into_iter().find(|it| it.code() == code);
        general.or(PatternType::from_code(code).map(Self::Only))
    }
}

/// Selects ACLs. A field that is `None` matches every value.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AclFilter {
    /// The resource type.
    pub kind: Option<ResourceKind>,
    /// The resource name.
    pub name: Option<String>,
    /// How `name` is compared.
    pub pattern: PatternFilter,
    /// The principal, compared as text.
    pub principal: Option<String>,
    /// The host, compared as text.
    pub host: Option<String>,
    /// The operation; `All` matches only ACLs for `All`.
    pub operation: Option<Operation>,
    /// The permission.
    pub permission: Option<Permission>,
}

impl AclFilter {
    /// Reads a filter of a DeleteAcls request.
    pub fn from_deletion(filter: &DeleteAclsFilter) -> Result<Self, ApiError> {
        fn term<T>(code: i8, read: fn(i8) -> Option<T>) -> Option<Option<T>> {
            if code == ANY { Some(None) } else { read(code).map(Some) }
        }
        let read = || {
            Some(Self {
                kind: term(filter.resource_type_filter, ResourceKind::from_code)?,
                name: filter.resource_name_filter.as_ref().map(ToString::to_string),
                pattern: PatternFilter::from_code(filter.pattern_type_filter)?,
                principal: filter.principal_filter.as_ref().map(ToString::to_string),
                host: filter.host_filter.as_ref().map(ToString::to_string),
                operation: term(filter.operation, Operation::from_code)?,
                permission: term(filter.permission_type, Permission::from_code)?,
            })
        };
        read().ok_or_else(|| invalid("the ACL filter has an unknown type, operation or permission"))
    }

    /// Reads the filter of a DescribeAcls request.
    pub fn from_description(request: DescribeAclsRequest) -> Result<Self, ApiError> {
        let filter = DeleteAclsFilter::default()
            .with_resource_type_filter(request.resource_type_filter)
            .with_resource_name_filter(request.resource_name_filter)
            .with_pattern_type_filter(request.pattern_type_filter)
            .with_principal_filter(request.principal_filter)
            .with_host_filter(request.host_filter)
            .with_operation(request.operation)
            .with_permission_type(request.permission_type);
        Self::from_deletion(&filter)
    }

    /// The filter that selects exactly `acl`.
    #[must_use]
    pub fn exactly(acl: &Acl) -> Self {
        Self {
            kind: Some(acl.kind),
            name: Some(acl.name.clone()),
            pattern: PatternFilter::Only(acl.pattern),
            principal: Some(acl.principal.clone()),
            host: Some(acl.host.clone()),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
        }
    }

    /// Whether the filter selects `acl`.
    #[must_use]
    pub fn matches(&self, acl: &Acl) -> bool {
        let has_name = self.name.as_ref().is_none_or(|name| match self.pattern {
            PatternFilter::Match => acl.covers(name),
            _ => *name == acl.name,
        });
        has_name
            && !matches!(self.pattern, PatternFilter::Only(only) if only != acl.pattern)
            && self.kind.is_none_or(|kind| kind == acl.kind)
            && self.principal.as_ref().is_none_or(|principal| *principal == acl.principal)
            && self.host.as_ref().is_none_or(|host| *host == acl.host)
            && self.operation.is_none_or(|operation| operation == acl.operation)
            && self.permission.is_none_or(|permission| permission == acl.permission)
    }
}
