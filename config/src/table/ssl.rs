//! Keys about TLS.

use super::notes::NO_TLS;
use crate::definition::{Definition, Kind, MayBeEmpty, Rule, key};

pub(super) static KEYS: &[&[Definition]] = &[noted!(
    NO_TLS,
    key(
        "ssl.allow.dn.changes",
        Kind::Boolean,
        "Whether a new certificate may change the distinguished name."
    )
    .default("false")
    .low(),
    key(
        "ssl.allow.san.changes",
        Kind::Boolean,
        "Whether a new certificate may change the subject alternative names.",
    )
    .default("false")
    .low(),
    key("ssl.cipher.suites", Kind::List, "The ciphers allowed.")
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
    key("ssl.endpoint.identification.algorithm", Kind::String, "How host names are verified.")
        .default("https")
        .low()
        .per_broker(),
    key("ssl.engine.factory.class", Kind::Class, "The Java class that creates TLS engines.")
        .low()
        .per_broker(),
    key("ssl.key.password", Kind::Password, "The password of the private key.").per_broker(),
    key("ssl.keymanager.algorithm", Kind::String, "The key manager algorithm.")
        .default("SunX509")
        .per_broker(),
    key("ssl.keystore.certificate.chain", Kind::Password, "The certificate chain, inline.")
        .per_broker(),
    key("ssl.keystore.key", Kind::Password, "The private key, inline.").per_broker(),
    key(
        "ssl.keystore.location",
        Kind::String,
        "The key store file, with the private key and certificates."
    )
    .per_broker(),
    key("ssl.keystore.password", Kind::Password, "The key store password.").per_broker(),
    key("ssl.keystore.type", Kind::String, "The key store format.").default("JKS").per_broker(),
    key(
        "ssl.principal.mapping.rules",
        Kind::String,
        "Rules that map certificate names to user names."
    )
    .default("DEFAULT")
    .low(),
    key("ssl.protocol", Kind::String, "The TLS version used.").default("TLSv1.3").per_broker(),
    key("ssl.provider", Kind::String, "The Java security provider used.").per_broker(),
    key("ssl.secure.random.implementation", Kind::String, "The secure RNG implementation.")
        .low()
        .per_broker(),
    key("ssl.trustmanager.algorithm", Kind::String, "The trust manager algorithm.")
        .default("PKIX")
        .per_broker(),
    key("ssl.truststore.certificates", Kind::Password, "The trusted certificates, inline.")
        .per_broker(),
    key("ssl.truststore.location", Kind::String, "The trust store file.").per_broker(),
    key("ssl.truststore.password", Kind::Password, "The trust store password.").per_broker(),
    key("ssl.truststore.type", Kind::String, "The trust store format.").default("JKS").per_broker(),
)];
