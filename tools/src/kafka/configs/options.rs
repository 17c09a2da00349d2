//! The options of `kafka-configs`, and their valid combinations.

use std::net::ToSocketAddrs;

use ottla_config::{Scope, Update, definitions, resource_definitions, topic_definitions};

use crate::kit::{Added, Kind, ParsedArgs, Spec, Stop};

/// The entity types in the order in which Kafka's tool lists them.
const TYPES: [&str; 8] =
    ["topics", "clients", "users", "brokers", "ips", "client-metrics", "groups", "broker-loggers"];
/// The short options that name an entity, with its type.
const FLAGS: [(&str, &str); 8] = [
    ("topic", "topics"),
    ("client", "clients"),
    ("user", "users"),
    ("broker", "brokers"),
    ("broker-logger", "broker-loggers"),
    ("ip", "ips"),
    ("client-metrics", "client-metrics"),
    ("group", "groups"),
];
/// The short options that select a default entity, with its type.
const DEFAULTS: [(&str, &str); 4] = [
    ("client-defaults", "clients"),
    ("user-defaults", "users"),
    ("broker-defaults", "brokers"),
    ("ip-defaults", "ips"),
];
/// The entity types that have a default entity.
const WITH_DEFAULT: [&str; 4] = ["users", "clients", "brokers", "ips"];

/// The options shown in the short help: those needed for topics and a single broker.
const SHOWN: [&str; 13] = [
    "describe",
    "alter",
    "topic",
    "broker",
    "broker-defaults",
    "group",
    "add-config",
    "delete-config",
    "all",
    "output",
    "yes",
    "bootstrap-server",
    "context",
];

/// Describes by default, and then all topics unless an entity is named.
fn implicit_options(given: &ParsedArgs) -> Added {
    const GENERAL: [&str; 5] =
        ["describe", "bootstrap-server", "context", "command-config", "output"];
    let mut added = Added::new();
    if !given.has("alter") && !given.has("describe") {
        added.push(("describe", String::new()));
    }
    if given.in_order().all(|(name, _)| GENERAL.contains(&name)) {
        added.push(("entity-type", "topics".to_owned()));
    }
    added
}

pub(super) fn spec() -> Spec {
    let spec = Spec::joptsimple()
        .example(
            "--alter --topic orders --add-config retention.ms=86400000 \
             --bootstrap-server localhost:9092",
        )
        .examples(&[
            "--describe --topic orders",
            "--describe --topic orders --all",
            "--describe --broker 1 --all --output json",
        ])
        .short_help(&SHOWN)
        .verbs(&["describe", "alter"], "topic")
        .implicit(implicit_options)
        .bootstrap()
        .required()
        .zookeeper()
        .bootstrap_controller()
        .command_config()
        .flag("describe", "Print the dynamic settings; with --all, every setting.")
        .flag("alter", "Change settings with --add-config or --delete-config.")
        .flag("all", "With --describe: include defaults and static broker settings.")
        .value(
            "add-config",
            Kind::Text,
            "k1=v1,k2=[a,b]",
            "Settings to add; put a value with commas in brackets.",
        )
        .more(names_of_settings())
        .value("add-config-file", Kind::File, "file", "Settings to add, as a properties file.")
        .value("delete-config", Kind::Text, "k1,k2", "Settings to reset to their defaults.")
        .separated_by(',');
    let types = format!("Long form: one of {}.", TYPES.join(", "));
    entities(spec)
        .value("entity-type", Kind::Text, "type", types)
        .value("entity-name", Kind::Text, "name", "Long form: the name of the entity.")
        .flag("entity-default", "Long form: the default entity of the type.")
        .output()
}

fn entities(spec: Spec) -> Spec {
    spec.value("topic", Kind::Text, "name", "Settings of a topic.")
        .value("broker", Kind::Text, "id", "Settings of one broker.")
        .flag("broker-defaults", "Cluster-wide defaults for all brokers.")
        .value("broker-logger", Kind::Text, "id", "Log levels of a broker.")
        .value("group", Kind::Text, "id", "Settings of a group.")
        .value("user", Kind::Text, "name", "Quotas and credentials of a user.")
        .flag("user-defaults", "Default quotas for users.")
        .value(
            "client",
            Kind::Text,
            "id",
            "Quotas of a client.id; with --user, of that combination.",
        )
        .flag("client-defaults", "Default quotas for clients.")
        .value("ip", Kind::Text, "address", "Quotas of an IP address.")
        .flag("ip-defaults", "Default quotas for IP addresses.")
        .value("client-metrics", Kind::Text, "name", "A client metrics subscription.")
}

/// Lists the setting names of every entity type, for the help.
fn names_of_settings() -> String {
    let mut text = String::from("Names:");
    let of = |scope: Scope| {
        let keys = resource_definitions().iter().filter(move |key| key.scope == scope);
        keys.map(|key| key.name).collect::<Vec<_>>()
    };
    let topics = topic_definitions().iter().filter(|key| !key.internal).map(|key| key.name);
    let brokers = definitions().filter(|key| key.update != Update::ReadOnly && !key.internal);
    let mut quotas = of(Scope::Client);
    quotas.extend(["SCRAM-SHA-256", "SCRAM-SHA-512"]);
    for (kind, mut names) in [
        ("topics", topics.collect::<Vec<_>>()),
        ("brokers", brokers.map(|key| key.name).collect()),
        ("users", quotas),
        ("clients", of(Scope::Client)),
        ("ips", of(Scope::Ip)),
        ("client-metrics", of(Scope::ClientMetrics)),
        ("groups", of(Scope::Group)),
    ] {
        names.sort_unstable();
        names.dedup();
        text.push_str(&format!("\n{kind}: {}", names.join(", ")));
    }
    text
}

/// The entities that the options select.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entities {
    /// The entity types, in the order of Kafka's tool.
    pub(super) types: Vec<String>,
    /// The entity names. An empty name means the default entity.
    pub(super) names: Vec<String>,
}

impl Entities {
    fn new(given: &ParsedArgs) -> Result<Self, Stop> {
        let mut types: Vec<String> =
            given.values("entity-type").into_iter().map(str::to_owned).collect();
        let mut names: Vec<String> = Vec::new();
        for (option, value) in given.in_order() {
            match option {
                "entity-name" => names.push(value.to_owned()),
                "entity-default" => names.push(String::new()),
                _ => {}
            }
        }
        for (flag, kind) in FLAGS.into_iter().filter(|(flag, _)| given.has(flag)) {
            types.push(kind.to_owned());
            names.push(given.value(flag)?.unwrap_or_default().to_owned());
        }
        for (_, kind) in DEFAULTS.into_iter().filter(|(flag, _)| given.has(flag)) {
            types.push(kind.to_owned());
            names.push(String::new());
        }
        Ok(Self { types, names })
    }

    /// Returns the first entity type.
    pub(super) fn kind(&self) -> &str {
        self.types.first().map_or("", String::as_str)
    }

    fn is_any(&self, kinds: &[&str]) -> bool {
        self.types.iter().any(|kind| kinds.contains(&kind.as_str()))
    }
}

/// Validates the combination of options, in the same order as Kafka's tool.
pub(super) fn check(given: &ParsedArgs) -> Result<Entities, Stop> {
    if given.has("alter") == given.has("describe") {
        return Err(given.usage("specify exactly one action: --describe, --alter"));
    }
    given.exclude("describe", &["alter", "add-config", "delete-config"])?;
    let entities = Entities::new(given)?;
    types(given, &entities)?;
    names(given, &entities)?;
    let action = if given.has("describe") { check_describe } else { check_alter };
    action(given, &entities)?;
    Ok(entities)
}

fn types(given: &ParsedArgs, entities: &Entities) -> Result<(), Stop> {
    let types = &entities.types;
    let mut seen: Vec<&String> = Vec::new();
    let mut twice: Vec<&str> = Vec::new();
    for kind in types {
        match seen.contains(&kind) {
            true => twice.push(kind),
            false => seen.push(kind),
        }
    }
    if !twice.is_empty() {
        let twice = twice.join(",");
        return Err(given.usage(&format!("duplicate entity type: {twice}")));
    }
    let (server, controller) = (given.has("bootstrap-server"), given.has("bootstrap-controller"));
    if !server && !controller {
        return given.require(&["bootstrap-server"]);
    }
    if let Some(bad) = types.iter().find(|kind| !TYPES.contains(&kind.as_str())) {
        let all = TYPES.join(", ");
        return Err(given.usage(&format!("--entity-type must be one of {all}, not '{bad}'")));
    }
    if types.is_empty() {
        return Err(given.usage("specify an entity, such as --topic, --broker or --group"));
    }
    let pair = types.len() == 2 && entities.is_any(&["users"]) && entities.is_any(&["clients"]);
    if types.len() > 1 && !pair {
        return Err(given.usage("only a user and a client can be given together"));
    }
    let long = ["entity-name", "entity-type", "entity-default"].iter().any(|o| given.has(o));
    let short = FLAGS.iter().chain(&DEFAULTS).any(|(flag, _)| given.has(flag));
    if long && short {
        return Err(given.usage("the long form (--entity-type) excludes the short one (--topic)"));
    }
    given.exclude("bootstrap-server", &["bootstrap-controller"])
}

fn names(given: &ParsedArgs, entities: &Entities) -> Result<(), Stop> {
    let kind = entities.kind();
    let named = |options: &[&str]| -> Result<Vec<String>, Stop> {
        let mut names = Vec::new();
        for option in options.iter().filter(|option| given.has(option)) {
            names.extend(given.value(option)?.map(str::to_owned));
        }
        Ok(names.into_iter().filter(|name| !name.is_empty()).collect())
    };
    if entities.is_any(&["brokers", "broker-loggers"]) {
        for id in named(&["entity-name", "broker", "broker-logger"])? {
            if id.parse::<i32>().is_err() {
                return Err(
                    given.usage(&format!("{kind} must be named by a numeric id, not '{id}'"))
                );
            }
        }
    }
    if entities.is_any(&["ips"]) {
        for name in named(&["entity-name", "ip"])? {
            if (name.as_str(), 0).to_socket_addrs().is_err() {
                return Err(given.usage(&format!(
                    "{kind} must be addresses or resolvable hosts, not '{name}'"
                )));
            }
        }
    }
    Ok(())
}

fn check_describe(given: &ParsedArgs, entities: &Entities) -> Result<(), Stop> {
    let types = entities.types.join(",");
    if !entities.is_any(&WITH_DEFAULT) && given.has("entity-default") {
        return Err(given.usage(&format!("{types} have no --entity-default")));
    }
    if entities.is_any(&["broker-loggers"]) && entities.names.iter().all(String::is_empty) {
        return Err(given.usage(&format!("--describe of {types} needs an entity name")));
    }
    Ok(())
}

fn check_alter(given: &ParsedArgs, entities: &Entities) -> Result<(), Stop> {
    let named = entities.names.iter().any(|name| !name.is_empty());
    let default = entities.names.iter().any(String::is_empty);
    if entities.is_any(&WITH_DEFAULT) {
        if !named && !default {
            return Err(given.usage(&format!(
                "--alter of {} needs --entity-name or --entity-default",
                entities.types.join(",")
            )));
        }
    } else if !named {
        let types = entities.types.join(",");
        return Err(given.usage(&format!("--alter of {types} needs an entity name")));
    }
    given.exclude("add-config", &["add-config-file"])?;
    match ["add-config", "add-config-file", "delete-config"].iter().any(|name| given.has(name)) {
        true => Ok(()),
        false => Err(given.usage("nothing to change: specify --add-config or --delete-config")),
    }
}
