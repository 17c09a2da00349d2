//! System properties in the options that Kafka's scripts pass to the JVM. Those that ask for a
//! protection are applied or refused.

use std::collections::BTreeMap;

use super::implied::Implied;

const QUOTES: [char; 2] = ['"', '\''];

/// The variables that reach the JVM of Kafka or ZooKeeper, in rising precedence.
const VARIABLES: [&str; 12] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "SERVER_JVMFLAGS",
    "JVMFLAGS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
    "EXTRA_ARGS",
    "_JAVA_OPTIONS",
];

const NO_REVOCATION: &str = "Ottla does not check certificate revocation, so deny revoked \
                             principals with ACLs or replace their CA";
const NO_POLICY: &str = "Ottla does not read Java's TLS policy, so restrict TLS with \
                         ssl.enabled.protocols and ssl.cipher.suites";

/// The properties that restrict TLS, each with the reason for its refusal.
const TLS_RESTRICTIONS: [(&str, &str); 10] = [
    ("com.sun.net.ssl.checkRevocation", NO_REVOCATION),
    ("com.sun.security.enableCRLDP", NO_REVOCATION),
    ("ocsp.enable", NO_REVOCATION),
    ("java.security.properties", NO_POLICY),
    ("jdk.certpath.disabledAlgorithms", NO_POLICY),
    ("jdk.tls.disabledAlgorithms", NO_POLICY),
    ("jdk.tls.namedGroups", NO_POLICY),
    ("jdk.tls.server.cipherSuites", NO_POLICY),
    ("jdk.tls.server.protocols", NO_POLICY),
    ("jdk.tls.server.SignatureSchemes", NO_POLICY),
];

/// The value of a `-Dname=value` option.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct SystemProperty<'a> {
    /// The environment variable that holds the option.
    pub variable: &'a str,
    /// The value, without quotes.
    pub value: &'a str,
}

/// The name and value of each variable with JVM options, in rising precedence.
pub(super) fn options(variables: &[(String, String)]) -> impl Iterator<Item = &(String, String)> {
    VARIABLES.into_iter().filter_map(|wanted| variables.iter().find(|(name, _)| name == wanted))
}

fn properties(options: &str) -> impl DoubleEndedIterator<Item = (&str, &str)> {
    let words = options.split_whitespace();
    words.filter_map(|word| word.trim_start_matches(QUOTES).strip_prefix("-D")?.split_once('='))
}

/// The system properties that a JVM would have in this environment, by name.
#[doc(hidden)]
#[must_use]
pub fn system_properties(variables: &[(String, String)]) -> BTreeMap<&str, SystemProperty<'_>> {
    let mut all = BTreeMap::new();
    for (variable, options) in options(variables) {
        for (name, value) in properties(options) {
            all.insert(name, SystemProperty { variable, value: value.trim_matches(QUOTES) });
        }
    }
    all
}

/// The JAAS file that these options of the JVM name. As in Java, the last one counts, and it may be
/// a `file:` URL or follow a second `=`.
#[doc(hidden)]
#[must_use]
pub fn jaas_file(options: &str) -> Option<&str> {
    let (_, path) = properties(options).rfind(|it| it.0 == "java.security.auth.login.config")?;
    let path = path.trim_start_matches('=').trim_matches(QUOTES);
    let path = path.strip_prefix("file://").or_else(|| path.strip_prefix("file:")).unwrap_or(path);
    Some(path).filter(|path| !path.is_empty())
}

pub(super) fn apply(implied: &mut Implied<'_>) {
    let mut all = system_properties(implied.variables);
    all.retain(|_, it| !it.value.is_empty() && !it.value.eq_ignore_ascii_case("false"));
    let listeners = implied.tls_listeners();
    let tls = TLS_RESTRICTIONS.into_iter().filter(|_| !listeners.is_empty());
    let no_tls = "Ottla has no TLS for ZooKeeper, so use its plaintext port on a private network";
    let zookeeper = implied.has("zookeeper.connect").then_some(("zookeeper.client.secure", no_tls));
    for (name, why) in tls.chain(zookeeper) {
        if let Some(SystemProperty { variable, value }) = all.get(name) {
            let option = format!("-D{name}={value}");
            implied.refuse(variable, &option, format!("{why}; then remove this option"));
        }
    }
    // A listener without a trust store has the JVM's, which may trust fewer CAs than the system.
    let Some(store) = all.get("javax.net.ssl.trustStore") else { return };
    for listener in &listeners {
        if !implied.has_trust_store(listener) {
            implied.default_for(listener, "ssl.truststore.location", store.value, store.variable);
            if let Some(it) = all.get("javax.net.ssl.trustStorePassword") {
                implied.default_for(listener, "ssl.truststore.password", it.value, it.variable);
            }
        }
    }
}
