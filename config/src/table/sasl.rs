//! Keys about SASL.

use super::notes::{NO_ASSERTIONS, NO_KERBEROS, NO_SCOPES, OWN_TOKEN_TIMING};
use crate::definition::{Definition, Kind, MayBeEmpty, Rule, key};

pub(super) static KEYS: &[&[Definition]] = &[
    &[
        key(
            "sasl.client.callback.handler.class",
            Kind::Class,
            "The class that handles SASL client callbacks. Only Kafka's own are accepted.",
        ),
        key(
            "sasl.enabled.mechanisms",
            Kind::List,
            "The mechanisms of SASL listeners: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER.",
        )
        .default("GSSAPI")
        .rule(Rule::Members(&[], MayBeEmpty::Yes))
        .per_broker(),
        key("sasl.jaas.config", Kind::Password, "JAAS login modules and their options.")
            .per_broker(),
        key(
            "sasl.login.callback.handler.class",
            Kind::Class,
            "The class that handles login callbacks. Only Kafka's own are accepted.",
        ),
        key(
            "sasl.login.class",
            Kind::Class,
            "The class that performs the login. Only Kafka's own are accepted.",
        ),
        key(
            "sasl.mechanism.controller.protocol",
            Kind::String,
            "The SASL mechanism used with controllers.",
        )
        .default("GSSAPI")
        .high(),
        key(
            "sasl.mechanism.inter.broker.protocol",
            Kind::String,
            "The SASL mechanism used between brokers.",
        )
        .default("GSSAPI")
        .per_broker(),
        key(
            "sasl.oauthbearer.client.credentials.client.id",
            Kind::String,
            "The client id presented to the identity provider.",
        ),
        key(
            "sasl.oauthbearer.client.credentials.client.secret",
            Kind::Password,
            "The client secret presented to the identity provider.",
        ),
        key(
            "sasl.oauthbearer.allow.unverified.audience",
            Kind::Boolean,
            "Whether any audience is accepted if none is expected.",
        )
        .default("false"),
        key(
            "sasl.oauthbearer.allow.unverified.issuer",
            Kind::Boolean,
            "Whether any issuer is accepted if none is expected.",
        )
        .default("false"),
        key("sasl.oauthbearer.clock.skew.seconds", Kind::Int, "Tolerated clock skew.")
            .default("30")
            .low(),
        key("sasl.oauthbearer.expected.audience", Kind::List, "The accepted token audiences.")
            .default("")
            .rule(Rule::Members(&[], MayBeEmpty::Yes))
            .high(),
        key("sasl.oauthbearer.expected.issuer", Kind::String, "The required token issuer.").high(),
        key(
            "sasl.oauthbearer.jwks.endpoint.refresh.ms",
            Kind::Long,
            "Refresh interval for the identity provider's keys (JWKS).",
        )
        .default("3600000")
        .low(),
        key(
            "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
            Kind::Long,
            "Maximum backoff before a JWKS fetch is retried.",
        )
        .default("10000")
        .low(),
        key(
            "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms",
            Kind::Long,
            "Initial backoff before a JWKS fetch is retried.",
        )
        .default("100")
        .low(),
        key(
            "sasl.oauthbearer.jwks.endpoint.url",
            Kind::String,
            "URL of the identity provider's keys (JWKS).",
        ),
        key(
            "sasl.oauthbearer.jwt.retriever.class",
            Kind::Class,
            "The class that retrieves tokens. Only Kafka's own are accepted.",
        )
        .default("org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever"),
        key(
            "sasl.oauthbearer.jwt.validator.class",
            Kind::Class,
            "The class that validates tokens. Only Kafka's own are accepted.",
        )
        .default("org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator"),
        key("sasl.oauthbearer.scope", Kind::String, "The OAuth scope to request."),
        key(
            "sasl.oauthbearer.sub.claim.name",
            Kind::String,
            "The claim that holds the user's name.",
        )
        .default("sub")
        .low(),
        key(
            "sasl.oauthbearer.token.endpoint.url",
            Kind::String,
            "URL of the OAuth token endpoint.",
        ),
        key(
            "sasl.server.callback.handler.class",
            Kind::Class,
            "The class that handles SASL server callbacks. Only Kafka's own are accepted.",
        ),
        key(
            "sasl.server.max.receive.size",
            Kind::Int,
            "Request size limit before a login. If not set: 8 KiB, and 64 KiB for an OAuth token.",
        )
        .default("524288"),
    ],
    noted!(
        NO_KERBEROS,
        key("sasl.kerberos.kinit.cmd", Kind::String, "Path of the kinit command.")
            .default("/usr/bin/kinit")
            .per_broker(),
        key(
            "sasl.kerberos.min.time.before.relogin",
            Kind::Long,
            "How long to wait between two Kerberos logins.",
        )
        .default("60000")
        .per_broker(),
        key(
            "sasl.kerberos.principal.to.local.rules",
            Kind::List,
            "Rules that map Kerberos principals to user names.",
        )
        .default("DEFAULT")
        .rule(Rule::Members(&[], MayBeEmpty::Yes))
        .per_broker(),
        key("sasl.kerberos.service.name", Kind::String, "The Kerberos name of the service.")
            .per_broker(),
        key(
            "sasl.kerberos.ticket.renew.jitter",
            Kind::Double,
            "Random jitter on the ticket renewal time.",
        )
        .default("0.05")
        .per_broker(),
        key(
            "sasl.kerberos.ticket.renew.window.factor",
            Kind::Double,
            "Fraction of a ticket's lifetime after which it is renewed.",
        )
        .default("0.8")
        .per_broker(),
    ),
    noted!(
        OWN_TOKEN_TIMING,
        key(
            "sasl.login.connect.timeout.ms",
            Kind::Int,
            "Connect timeout for the identity provider.",
        )
        .low(),
        key("sasl.login.read.timeout.ms", Kind::Int, "Read timeout for the identity provider.",)
            .low(),
        key(
            "sasl.login.refresh.buffer.seconds",
            Kind::Short,
            "Minimum time before expiry at which a credential is refreshed.",
        )
        .default("300")
        .per_broker(),
        key(
            "sasl.login.refresh.min.period.seconds",
            Kind::Short,
            "Minimum delay between two credential refreshes.",
        )
        .default("60")
        .per_broker(),
        key(
            "sasl.login.refresh.window.factor",
            Kind::Double,
            "Fraction of a credential's lifetime after which it is refreshed.",
        )
        .default("0.8")
        .per_broker(),
        key(
            "sasl.login.refresh.window.jitter",
            Kind::Double,
            "Random jitter on the credential refresh time."
        )
        .default("0.05")
        .per_broker(),
        key(
            "sasl.login.retry.backoff.max.ms",
            Kind::Long,
            "Maximum backoff before a login is retried.",
        )
        .default("10000")
        .low(),
        key(
            "sasl.login.retry.backoff.ms",
            Kind::Long,
            "Initial backoff before a login is retried."
        )
        .default("100")
        .low(),
    ),
    noted!(
        NO_ASSERTIONS,
        key(
            "sasl.oauthbearer.assertion.algorithm",
            Kind::String,
            "Signing algorithm for assertions."
        )
        .default("RS256")
        .rule(Rule::OneOfAnyCase(&["ES256", "RS256"])),
        key(
            "sasl.oauthbearer.assertion.claim.aud",
            Kind::String,
            "The audience claim of an assertion."
        ),
        key(
            "sasl.oauthbearer.assertion.claim.exp.seconds",
            Kind::Int,
            "How long an assertion is valid."
        )
        .default("300")
        .between(0, 86400)
        .low(),
        key(
            "sasl.oauthbearer.assertion.claim.iss",
            Kind::String,
            "The issuer claim of an assertion."
        ),
        key(
            "sasl.oauthbearer.assertion.claim.jti.include",
            Kind::Boolean,
            "Whether an assertion includes a unique id (jti).",
        )
        .default("false"),
        key(
            "sasl.oauthbearer.assertion.claim.nbf.seconds",
            Kind::Int,
            "How far in the past an assertion's validity starts.",
        )
        .default("60")
        .between(0, 3600)
        .low(),
        key(
            "sasl.oauthbearer.assertion.claim.sub",
            Kind::String,
            "The subject claim of an assertion."
        ),
        key(
            "sasl.oauthbearer.assertion.file",
            Kind::String,
            "A file with a pre-generated assertion."
        ),
        key(
            "sasl.oauthbearer.assertion.private.key.file",
            Kind::String,
            "The private key file for signing assertions.",
        ),
        key(
            "sasl.oauthbearer.assertion.private.key.passphrase",
            Kind::Password,
            "The passphrase of the assertion signing key.",
        ),
        key(
            "sasl.oauthbearer.assertion.template.file",
            Kind::String,
            "A file with more headers and claims for assertions.",
        ),
    ),
    noted!(
        NO_SCOPES,
        key("sasl.oauthbearer.scope.claim.name", Kind::String, "The claim that holds the scope.")
            .default("scope")
            .low(),
    ),
];
