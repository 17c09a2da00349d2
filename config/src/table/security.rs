//! Keys about authentication and authorization.

use super::notes::{NO_JAVA, NO_TOKENS};
use crate::definition::{Definition, Kind, Rule, key};

pub(super) static KEYS: &[&[Definition]] = &[
    &[
        key(
            "authorizer.class.name",
            Kind::String,
            "Set to org.apache.kafka.metadata.authorizer.StandardAuthorizer to check every \
             request against the ACLs. If empty: every client has full access. If not set: the \
             same, but the node does not run with ACLs.",
        )
        .default("")
        .low(),
        key(
            "allow.everyone.if.no.acl.found",
            Kind::Boolean,
            "Whether the authorizer allows all access to a resource that no ACL matches.",
        )
        .default("false"),
        key(
            "super.users",
            Kind::String,
            "The principals that the authorizer allows everything, separated by semicolons.",
        ),
        key(
            "security.inter.broker.protocol",
            Kind::String,
            "The inter-broker security protocol, if inter.broker.listener.name is not set.",
        )
        .default("PLAINTEXT")
        .rule(Rule::OneOf(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"])),
    ],
    &[
        key(
            "connection.failed.authentication.delay.ms",
            Kind::Int,
            "Delay before closing a connection that failed to authenticate.",
        )
        .default("100")
        .at_least(0)
        .low(),
        key(
            "connections.max.reauth.ms",
            Kind::Long,
            "How long a SASL session lasts before it must re-authenticate.",
        )
        .default("0"),
    ],
    noted!(
        NO_TOKENS,
        key(
            "delegation.token.expiry.check.interval.ms",
            Kind::Long,
            "How often expired delegation tokens are removed.",
        )
        .default("3600000")
        .at_least(1)
        .low(),
        key(
            "delegation.token.expiry.time.ms",
            Kind::Long,
            "How long a delegation token is valid without renewal.",
        )
        .default("86400000")
        .at_least(1),
        key(
            "delegation.token.max.lifetime.ms",
            Kind::Long,
            "Maximum lifetime of a delegation token."
        )
        .default("604800000")
        .at_least(1),
        key(
            "delegation.token.secret.key",
            Kind::Password,
            "The secret that signs delegation tokens."
        ),
    ),
    noted!(
        NO_JAVA,
        key(
            "principal.builder.class",
            Kind::Class,
            "The Java class that determines a connection's principal.",
        )
        .default("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder")
        .per_broker(),
        key("security.providers", Kind::String, "Java classes that provide security algorithms.")
            .low(),
    ),
];
