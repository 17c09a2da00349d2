//! The variables from which Bitnami's image builds the TLS and SASL settings of its listeners.
//!
//! The image's defaults apply too, because one of them requires client certificates. Its default
//! password does not: everybody knows it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::environment::kafka_name;
use super::implied::{Implied, listener_key, variable};
use crate::listener::SecurityProtocol;
use crate::settings::secured_protocols;

/// The prefix of the variables that each stand for one setting.
pub(super) const PREFIX: &str = "KAFKA_CFG_";

const CERTIFICATE_PASSWORD: &str = "KAFKA_CERTIFICATE_PASSWORD";
const CLIENT_AUTH: &str = "KAFKA_TLS_CLIENT_AUTH";
const CLIENT_PASSWORDS: &str = "KAFKA_CLIENT_PASSWORDS";
const CLIENT_USERS: &str = "KAFKA_CLIENT_USERS";
const CONF_DIR: &str = "KAFKA_MOUNTED_CONF_DIR";
const TLS_TYPE: &str = "KAFKA_TLS_TYPE";
const TRUST_STORE: &str = "KAFKA_TLS_TRUSTSTORE_FILE";
const ZOOKEEPER_PROTOCOL: &str = "KAFKA_ZOOKEEPER_PROTOCOL";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const DEFAULT_MECHANISMS: &str = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";
const DEFAULT_USER: &str = "user";

/// Where the login of the nodes on one listener is configured.
struct NodeLogin {
    user: &'static str,
    default_user: &'static str,
    password: &'static str,
    mechanism_key: &'static str,
}

const BROKERS: NodeLogin = NodeLogin {
    user: "KAFKA_INTER_BROKER_USER",
    default_user: DEFAULT_USER,
    password: "KAFKA_INTER_BROKER_PASSWORD",
    mechanism_key: "sasl.mechanism.inter.broker.protocol",
};

const CONTROLLERS: NodeLogin = NodeLogin {
    user: "KAFKA_CONTROLLER_USER",
    default_user: "controller_user",
    password: "KAFKA_CONTROLLER_PASSWORD",
    mechanism_key: "sasl.mechanism.controller.protocol",
};

/// The image's variables that are not settings.
const OWN: [&str; 13] = [
    BROKERS.user,
    BROKERS.password,
    CONTROLLERS.user,
    CONTROLLERS.password,
    CERTIFICATE_PASSWORD,
    CLIENT_PASSWORDS,
    CLIENT_USERS,
    CONF_DIR,
    TLS_TYPE,
    TRUST_STORE,
    ZOOKEEPER_PROTOCOL,
    "KAFKA_CLIENT_LISTENER_NAME",
    "KAFKA_ENABLE_KRAFT",
];

/// Variables that make the image's script compute a value, each with the variable to set instead.
const COMPUTED: [(&str, &str); 7] = [
    ("BROKER_ID_COMMAND", "KAFKA_BROKER_ID"),
    ("KAFKA_BROKER_ID_COMMAND", "KAFKA_BROKER_ID"),
    ("KAFKA_NODE_ID_COMMAND", "KAFKA_NODE_ID"),
    ("KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND", "KAFKA_CONTROLLER_QUORUM_VOTERS"),
    ("KAFKA_CFG_SASL_ENABLED_MECHANISMS_FILE", "KAFKA_SASL_ENABLED_MECHANISMS"),
    ("KAFKA_KRAFT_CLUSTER_ID_FILE", "KAFKA_KRAFT_CLUSTER_ID"),
    ("KAFKA_OPTS_FILE", "KAFKA_OPTS"),
];

/// Whether the variable is one of the image's that is not a setting.
pub(super) fn is_own(name: &str) -> bool {
    let is_direct = |name: &str| {
        OWN.contains(&name) || name.starts_with("KAFKA_TLS_") && name.ends_with("_CLIENT_AUTH")
    };
    is_direct(name) || name.strip_suffix("_FILE").is_some_and(is_direct)
}

/// Finds a file in the directories where the image's configuration is mounted.
pub(super) fn mounted(variables: &[(String, String)], root: &Path, name: &str) -> Option<PathBuf> {
    let first = variable(variables, CONF_DIR).unwrap_or("bitnami/kafka/config");
    let dirs = [first, "opt/bitnami/kafka/config"].into_iter();
    dirs.map(|dir| root.join(dir).join(name)).find(|path| path.is_file())
}

/// The value of a variable or, as for Docker secrets, the contents of the file in `NAME_FILE`.
fn value(implied: &mut Implied<'_>, name: &str) -> Option<String> {
    let indirect = format!("{name}_FILE");
    match implied.variable(&indirect) {
        Some(path) => implied.read(Path::new(path), &indirect),
        None => implied.variable(name).map(str::to_owned),
    }
}

/// Refuses a security setting that is overridden by its spelling without `CFG_`, which the image
/// would mostly ignore.
fn check_twins(implied: &mut Implied<'_>) {
    const WORDS: [&str; 5] = ["SSL", "SASL", "ACL", "SUPER_USERS", "CLASS"];
    for (name, value) in implied.variables.iter().filter(|it| it.0.starts_with(PREFIX)) {
        let twin = name.replacen("CFG_", "", 1);
        let place = kafka_name(name).and_then(|key| implied.explicit.place(&key));
        if WORDS.iter().any(|word| name.contains(word) || value.contains(word))
            && implied.variables.iter().any(|it| it.0 == twin && it.1 != *value)
            && place.is_some_and(|place| !place.contains(name))
        {
            implied.refuse(name, "[hidden]", format!("{twin} differs: remove one of them"));
        }
    }
}

pub(super) fn apply(implied: &mut Implied<'_>) {
    check_twins(implied);
    for (name, instead) in COMPUTED {
        if implied.variable(name).is_some() && implied.variable(instead).is_none() {
            let reason = format!("Ottla does not evaluate this variable: set {instead} instead");
            implied.refuse(name, "[hidden]", reason);
        }
    }
    let is_sign =
        |name: &str| is_own(name) || name.starts_with(PREFIX) && name.contains("LISTENER");
    if !implied.variables.iter().any(|(name, _)| is_sign(name)) {
        return;
    }
    let protocol = value(implied, ZOOKEEPER_PROTOCOL).filter(|it| it != "PLAINTEXT");
    if let Some(protocol) = protocol.filter(|_| implied.has("zookeeper.connect")) {
        let reason = format!(
            "Ottla has no TLS or SASL for ZooKeeper: keep it on a private network, and set \
             {ZOOKEEPER_PROTOCOL}=PLAINTEXT"
        );
        implied.refuse(ZOOKEEPER_PROTOCOL, &protocol, reason);
    }
    for (listener, protocol) in secured_protocols(implied.explicit) {
        if protocol.uses_tls() {
            client_auth(implied, &listener);
            stores(implied, &listener);
            if !implied.has_key_store(&listener) {
                // Validation reports the missing certificate, which is the first thing to fix.
                continue;
            }
        }
        if protocol != SecurityProtocol::Ssl {
            logins(implied, &listener);
        }
    }
}

fn client_auth(implied: &mut Implied<'_>, listener: &str) {
    const KEY: &str = "ssl.client.auth";
    match value(implied, CLIENT_AUTH) {
        Some(mode) => implied.set(KEY, &mode, CLIENT_AUTH),
        None => implied.set_default(KEY, "required", &format!("the default of {CLIENT_AUTH}")),
    }
    let own = format!("KAFKA_TLS_{listener}_CLIENT_AUTH");
    if let Some(mode) = value(implied, &own) {
        implied.set(&listener_key(listener, KEY), &mode, &own);
    }
}

fn stores(implied: &mut Implied<'_>, listener: &str) {
    let is_pem = value(implied, TLS_TYPE).is_some_and(|it| it.eq_ignore_ascii_case("PEM"));
    let (variables, root) = (implied.variables, implied.root);
    let find = |name: &str| mounted(variables, root, &format!("certs/kafka.{name}"));
    let has_key_store = implied.has_key_store(listener);
    if !has_key_store && is_pem {
        for (key, name) in [("key", "keystore.key"), ("certificate.chain", "keystore.pem")] {
            if let Some(text) = find(name).and_then(|path| implied.read(&path, TLS_TYPE)) {
                implied.default_for(listener, &format!("ssl.keystore.{key}"), &text, TLS_TYPE);
            }
        }
        implied.default_for(listener, "ssl.keystore.type", "PEM", TLS_TYPE);
    } else if !has_key_store && let Some(path) = find("keystore.jks") {
        implied.default_for(listener, "ssl.keystore.location", &path.to_string_lossy(), TLS_TYPE);
    }
    let trusted = value(implied, TRUST_STORE).map(PathBuf::from);
    let trusted =
        trusted.or_else(|| find(if is_pem { "truststore.pem" } else { "truststore.jks" }));
    if let Some(path) = trusted.filter(|_| !implied.has_trust_store(listener)) {
        let path = path.to_string_lossy();
        implied.default_for(listener, "ssl.truststore.location", &path, TRUST_STORE);
    }
    if let Some(password) = value(implied, CERTIFICATE_PASSWORD) {
        let stores: &[&str] = if is_pem { &["key"] } else { &["key", "keystore", "truststore"] };
        for store in stores {
            implied.set_default(&format!("ssl.{store}.password"), &password, CERTIFICATE_PASSWORD);
        }
    }
}

fn is_inter_broker(implied: &Implied<'_>, listener: &str) -> bool {
    let name = implied.given("inter.broker.listener.name");
    let name = name.or_else(|| implied.given("security.inter.broker.protocol"));
    name.unwrap_or("INTERNAL").eq_ignore_ascii_case(listener)
}

/// The password of each client user.
fn client_users(implied: &mut Implied<'_>) -> BTreeMap<String, String> {
    let split = |text: &str| -> Vec<String> {
        text.replace([',', ';'], " ").split_whitespace().map(str::to_owned).collect()
    };
    let passwords = split(&value(implied, CLIENT_PASSWORDS).unwrap_or_default());
    let default = if passwords.is_empty() { "" } else { DEFAULT_USER };
    let users = split(value(implied, CLIENT_USERS).as_deref().unwrap_or(default));
    if users.len() != passwords.len() {
        let reason = format!("expected one password for each user in {CLIENT_USERS}");
        implied.refuse(CLIENT_PASSWORDS, "[hidden]", reason);
    }
    users.into_iter().zip(passwords).collect()
}

fn logins(implied: &mut Implied<'_>, listener: &str) {
    let controllers = implied.given("controller.listener.names").unwrap_or("CONTROLLER");
    let is_controller = controllers.split(',').any(|it| it.trim().eq_ignore_ascii_case(listener));
    let own_key = listener_key(listener, MECHANISMS);
    let mechanisms = implied
        .given(&own_key)
        .or_else(|| implied.given(CONTROLLERS.mechanism_key).filter(|_| is_controller))
        .or_else(|| implied.given(MECHANISMS))
        .unwrap_or(DEFAULT_MECHANISMS);
    implied.set_default(&own_key, mechanisms, "KAFKA_CFG_SASL_ENABLED_MECHANISMS");
    let users = if is_controller { BTreeMap::new() } else { client_users(implied) };
    if mechanisms.contains("SCRAM") && !users.is_empty() {
        let pairs: Vec<_> = users.iter().map(|(user, secret)| format!("{user}={secret}")).collect();
        implied.set_default("ottla.scram.bootstrap.users", &pairs.join(","), CLIENT_USERS);
    }
    if let Some(path) = mounted(implied.variables, implied.root, "kafka_jaas.conf") {
        implied.set_default("ottla.jaas.file", &path.to_string_lossy(), CONF_DIR);
    }
    let nodes = match is_controller {
        true => Some(&CONTROLLERS),
        false => is_inter_broker(implied, listener).then_some(&BROKERS),
    };
    for mechanism in mechanisms.split(',').map(str::trim) {
        let key = listener_key(listener, &format!("{}.sasl.jaas.config", mechanism.to_lowercase()));
        let nodes = nodes.filter(|it| implied.given(it.mechanism_key) == Some(mechanism));
        if !implied.has("ottla.jaas.file")
            && !implied.has(&key)
            && let Some(module) = login_module(implied, mechanism, nodes, users.clone())
        {
            implied.set(&key, &module, nodes.map_or(CLIENT_USERS, |it| it.user));
        }
    }
}

/// The JAAS text for one mechanism of a listener. `nodes` is set if the nodes log in with it.
fn login_module(
    implied: &mut Implied<'_>,
    mechanism: &str,
    nodes: Option<&NodeLogin>,
    mut users: BTreeMap<String, String>,
) -> Option<String> {
    const NO_DEFAULT: &str = "set this variable: Ottla does not use the image's default password";
    let class = match mechanism {
        "PLAIN" => "plain.PlainLoginModule",
        "SCRAM-SHA-256" | "SCRAM-SHA-512" => "scram.ScramLoginModule",
        _ => return None,
    };
    let quote = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let mut text = format!("org.apache.kafka.common.security.{class} required");
    if let Some(nodes) = nodes {
        let user = value(implied, nodes.user).unwrap_or_else(|| nodes.default_user.to_owned());
        let Some(password) = value(implied, nodes.password) else {
            implied.refuse(nodes.password, "null", NO_DEFAULT);
            return None;
        };
        if users.get(&user).is_some_and(|other| *other != password) {
            let reason = format!("{CLIENT_USERS} has this user too: choose another name");
            implied.refuse(nodes.user, &user, reason);
        }
        text += &format!(" username={} password={}", quote(&user), quote(&password));
        users.insert(user, password);
    }
    if mechanism == "PLAIN" {
        if users.is_empty() {
            implied.refuse(CLIENT_PASSWORDS, "null", NO_DEFAULT);
        }
        text.extend(
            users.iter().map(|(user, password)| format!(" user_{user}={}", quote(password))),
        );
    }
    Some(text + ";")
}
