//! Keys about TLS.

use super::notes::NO_JAVA;
use crate::definition::{Definition, Kind, MayBeEmpty, Rule, key};

pub(super) static KEYS: &[&[Definition]] = &[
    &[
        key(
            "ssl.allow.dn.changes",
            Kind::Boolean,
            "Whether a certificate that is loaded while the broker runs may have another subject.",
        )
        .default("false")
        .low(),
        key(
            "ssl.allow.san.changes",
            Kind::Boolean,
            "Whether a certificate that is loaded while the broker runs may drop host names.",
        )
        .default("false")
        .low(),
        key(
            "ssl.cipher.suites",
            Kind::List,
            "The cipher suites allowed. If empty: all of Ottla's.",
        )
        .default("")
        .rule(Rule::Members(&[], MayBeEmpty::Yes))
        .per_broker(),
        key("ssl.client.auth", Kind::String, "Whether clients must present a certificate.")
            .default("none")
            .rule(Rule::OneOf(&["required", "requested", "none"]))
            .per_broker(),
        key("ssl.enabled.protocols", Kind::List, "The TLS versions allowed.")
            .default("TLSv1.2,TLSv1.3")
            .rule(Rule::Members(&[], MayBeEmpty::Yes))
            .per_broker(),
        key(
            "ssl.endpoint.identification.algorithm",
            Kind::String,
            "https: the certificate of another node must have its host name. If empty: any name.",
        )
        .default("https")
        .low()
        .per_broker(),
        key(
            "ssl.key.password",
            Kind::Password,
            "The password of the private key. If not set: the key store password.",
        )
        .per_broker(),
        key(
            "ssl.keystore.certificate.chain",
            Kind::Password,
            "The certificate chain, as PEM text.",
        )
        .per_broker(),
        key("ssl.keystore.key", Kind::Password, "The private key, as PEM text.").per_broker(),
        key(
            "ssl.keystore.location",
            Kind::String,
            "The key store file, with the private key and certificates. Reloaded when it changes.",
        )
        .per_broker(),
        key("ssl.keystore.password", Kind::Password, "The key store password.").per_broker(),
        key(
            "ssl.keystore.type",
            Kind::String,
            "JKS, PKCS12 or PEM. Ottla recognises all three by their content.",
        )
        .default("JKS")
        .per_broker(),
        key(
            "ssl.principal.mapping.rules",
            Kind::String,
            "Rules that map the subject of a client certificate to a user name.",
        )
        .default("DEFAULT")
        .low(),
        key(
            "ssl.truststore.certificates",
            Kind::Password,
            "The trusted certificates, as PEM text.",
        )
        .per_broker(),
        key(
            "ssl.truststore.location",
            Kind::String,
            "The trust store file. Reloaded when it changes. If not set: the system's CAs.",
        )
        .per_broker(),
        key("ssl.truststore.password", Kind::Password, "The trust store password.").per_broker(),
        key(
            "ssl.truststore.type",
            Kind::String,
            "JKS, PKCS12 or PEM. Ottla recognises all three by their content.",
        )
        .default("JKS")
        .per_broker(),
    ],
    noted!(
        "no effect; ssl.enabled.protocols selects the versions.",
        key("ssl.protocol", Kind::String, "The TLS version used.").default("TLSv1.3").per_broker(),
    ),
    noted!(
        NO_JAVA,
        key("ssl.engine.factory.class", Kind::Class, "The Java class that creates TLS engines.")
            .low()
            .per_broker(),
        key("ssl.keymanager.algorithm", Kind::String, "The key manager algorithm.")
            .default("SunX509")
            .per_broker(),
        key("ssl.provider", Kind::String, "The Java security provider used.").per_broker(),
        key("ssl.secure.random.implementation", Kind::String, "The secure RNG implementation.")
            .low()
            .per_broker(),
        key("ssl.trustmanager.algorithm", Kind::String, "The trust manager algorithm.")
            .default("PKIX")
            .per_broker(),
    ),
];
