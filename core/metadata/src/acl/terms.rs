//! The enumerations that ACLs consist of, with Kafka's codes and names.

use std::fmt;

use kafka_protocol::error::ResponseError;
use serde::{Deserialize, Serialize};

macro_rules! term {
    ($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $variant:ident = $code:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize)]
        pub enum $name {
            $($(#[$about])* $variant = $code,)+
        }

        impl $name {
            /// Every value.
            pub const VALUES: &[Self] = &[$(Self::$variant,)+];

            /// The code in requests and metadata records.
            #[must_use]
            pub fn code(self) -> i8 {
                self as i8
            }

            /// The value with this code; `None` also for the codes that only filters have.
            #[must_use]
            pub fn from_code(code: i8) -> Option<Self> {
                Self::VALUES.iter().copied().find(|value| value.code() == code)
            }

            /// Parses a name such as `DescribeConfigs` or `DESCRIBE_CONFIGS`, in any case.
            #[must_use]
            pub fn from_name(name: &str) -> Option<Self> {
                let name = name.replace('_', "");
                Self::VALUES.iter().copied().find(|it| it.to_string().eq_ignore_ascii_case(&name))
            }

            /// The name of Kafka's constant, such as `DESCRIBE_CONFIGS`.
            #[must_use]
            pub fn constant(self) -> String {
                upper_snake_case(&self.to_string())
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(self, f)
            }
        }
    };
}

fn upper_snake_case(name: &str) -> String {
    let mut out = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !out.is_empty() {
            out.push('_');
        }
        out.push(letter.to_ascii_uppercase());
    }
    out
}

term! {
    /// What a principal does to a resource.
    Operation {
        /// In an ACL: every operation.
        All = 2,
        /// Consume from a topic, or be a member of a group.
        Read = 3,
        /// Produce to a topic, or use a transactional id.
        Write = 4,
        /// Create a topic.
        Create = 5,
        /// Delete a topic, records, a group or offsets.
        Delete = 6,
        /// Add partitions, or administer the cluster.
        Alter = 7,
        /// See that the resource exists, and its state.
        Describe = 8,
        /// Send the requests of a node.
        ClusterAction = 9,
        /// Read settings and quotas.
        DescribeConfigs = 10,
        /// Change settings and quotas.
        AlterConfigs = 11,
        /// Obtain a producer id.
        IdempotentWrite = 12,
        /// Create delegation tokens for a user.
        CreateTokens = 13,
        /// See the delegation tokens of a user.
        DescribeTokens = 14,
        /// Take part in a two-phase commit (KIP-939).
        TwoPhaseCommit = 15,
    }
}

term! {
    /// The type of resource that an ACL protects.
    ResourceKind {
        /// A topic.
        Topic = 2,
        /// A group.
        Group = 3,
        /// The cluster.
        Cluster = 4,
        /// A transactional id.
        TransactionalId = 5,
        /// A delegation token.
        DelegationToken = 6,
        /// A user, as the owner of delegation tokens.
        User = 7,
    }
}

term! {
    /// How the name in an ACL is compared with the name of a resource (KIP-290).
    PatternType {
        /// The names are equal, or the ACL's is `*`.
        Literal = 3,
        /// The resource's name starts with the ACL's.
        Prefixed = 4,
    }
}

term! {
    /// The effect of an ACL.
    Permission {
        /// Refuses access, whatever other ACLs allow.
        Deny = 2,
        /// Grants access.
        Allow = 3,
    }
}

impl Operation {
    /// Whether an ACL that allows this operation also allows `other`.
    pub(super) fn implies(self, other: Self) -> bool {
        match other {
            Self::Describe => matches!(self, Self::Read | Self::Write | Self::Delete | Self::Alter),
            Self::DescribeConfigs => self == Self::AlterConfigs,
            _ => false,
        }
    }
}

impl ResourceKind {
    /// The operations that apply to a resource of this type.
    #[must_use]
    pub fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Self::Topic => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }

    /// The error for denied access to a resource of this type.
    #[must_use]
    pub fn denied(self) -> ResponseError {
        match self {
            Self::Topic => ResponseError::TopicAuthorizationFailed,
            Self::Group => ResponseError::GroupAuthorizationFailed,
            Self::Cluster => ResponseError::ClusterAuthorizationFailed,
            Self::TransactionalId => ResponseError::TransactionalIdAuthorizationFailed,
            Self::DelegationToken | Self::User => ResponseError::DelegationTokenAuthorizationFailed,
        }
    }

    /// The option of `ottla acls` that names a resource of this type.
    #[must_use]
    pub fn option(self) -> &'static str {
        match self {
            Self::Topic => "topic",
            Self::Group => "group",
            Self::Cluster => "cluster",
            Self::TransactionalId => "transactional-id",
            Self::DelegationToken => "delegation-token",
            Self::User => "user-principal",
        }
    }
}
