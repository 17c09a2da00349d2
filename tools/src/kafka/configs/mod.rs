//! `kafka-configs`: describes and alters the settings of topics, brokers, groups and others.

mod change;
mod describe;
mod options;
mod quotas;
mod scram;

use change::{Added, added, deleted, notices, warn_of_unknown, with_origin};
use options::Entities;
use ottla_client::admin::{ConfigChange, ConfigEntry, ConfigSource, ResourceKind};
use ottla_client::{Admin, ClientError};
use ottla_inspect::setting_names::{check_broker_keys, check_deleted};
use serde_json::json;

use crate::kit::secrets::shown;
use crate::kit::{Action, Out, ParsedArgs, Stop, Tool, block_on, warn_of_size_limit};

/// The definition of `ottla configs`, also run as `kafka-configs`.
pub const TOOL: Tool = Tool {
    name: "configs",
    about: "Describe and alter the settings of topics, brokers, groups, users and more",
    actions: &[Action::reads("--describe"), Action::changes("--alter", "Change these settings")],
    spec: options::spec,
    run,
};

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let entities = options::check(given)?;
    let call = ConfigsCommand { given, entities };
    let config = given.client().map_err(|stop| call.unexpected(&stop))?;
    if given.has("alter") && call.entities.types.len() != call.entities.names.len() {
        return Err(given.usage("--alter needs an entity name for each entity type"));
    }
    block_on(async {
        let admin = given.start_admin(config).map_err(|error| call.failed(&error))?;
        match given.has("alter") {
            true => call.alter(&admin, out).await,
            false => describe::describe(&call, &admin, out).await,
        }
    })
}

/// One invocation of the command.
struct ConfigsCommand<'a> {
    given: &'a ParsedArgs,
    entities: Entities,
}

impl ConfigsCommand<'_> {
    /// Wraps a message as Kafka's tool does for unexpected errors, which include all broker errors.
    fn error(&self, message: &str) -> Stop {
        let words = Vec::from_iter(self.given.args().iter().map(|word| shown(word))).join(" ");
        Stop::error(format!("Error while executing config command with args '{words}'\n{message}"))
    }

    fn unexpected(&self, stop: &Stop) -> Stop {
        self.error(stop.reason().unwrap_or_default())
    }

    fn failed(&self, error: &ClientError) -> Stop {
        match error {
            ClientError::Unsupported { offered: None, .. } if self.given.uses_controllers() => {
                self.error("the controllers do not serve this request: use --bootstrap-server")
            }
            _ => self.error(&error.to_string()),
        }
    }

    fn name(&self) -> &str {
        self.entities.names.first().map_or("", String::as_str)
    }

    async fn alter(&self, admin: &Admin, out: &mut Out) -> Result<(), Stop> {
        let requested = match self.given.value("add-config-file")?.map(std::fs::metadata) {
            Some(Err(error)) => return Err(self.error(&error.to_string())),
            _ => added(self.given)?,
        };
        let entry = |(key, value): (&str, &str)| (key.into(), self.given.setting_value(key, value));
        let add: Added = requested.iter().map(entry).collect();
        let delete = deleted(self.given);
        let kind = self.entities.kind();
        let whose = self.entity_label();
        // The JSON result lists only the keys that were set, because the values may be passwords.
        let set: Vec<_> = add.keys().collect();
        let result =
            json!({"entityType": kind, "entityName": self.name(), "set": set, "deleted": delete});
        match resource(kind) {
            Some(resource) => {
                if resource == ResourceKind::BrokerLogger {
                    self.require_known_loggers(admin, add.keys().chain(&delete)).await?;
                }
                if self.given.is_native() {
                    check_deleted(admin, resource, self.name(), &delete).await?;
                    if resource == ResourceKind::Broker {
                        check_broker_keys(add.keys())?;
                    }
                    warn_of_unknown(resource, add.keys());
                }
                let notices = notices(resource, self.name(), &add);
                let keys = Vec::from_iter(add.keys().cloned());
                let mut changes: Vec<ConfigChange> =
                    add.into_iter().map(|(key, value)| ConfigChange::Set(key, value)).collect();
                changes.extend(delete.into_iter().map(ConfigChange::Delete));
                let done = admin.alter_configs(resource, self.name(), &changes).await;
                let done = done.map_err(|error| self.failed(&error))?;
                done.map_err(|refusal| self.error(&with_origin(&refusal.to_string(), &requested)))?;
                if self.given.is_native() {
                    notices.iter().for_each(|notice| eprintln!("WARN {notice}"));
                }
                if resource == ResourceKind::Topic {
                    warn_of_size_limit(admin, self.given, self.name(), keys.iter()).await;
                }
            }
            None => quotas::alter(self, admin, &add, &delete).await?,
        }
        let on = self.given.context_suffix();
        let sentence = match self.name() {
            "" => format!("Completed updating default config for {kind} in the cluster{on}."),
            _ => format!("Completed updating config for {whose}{on}."),
        };
        self.given.report(&result, &sentence, out)
    }

    /// Describes the entity, such as `topic orders` or `all brokers`.
    fn entity_label(&self) -> String {
        match (self.entities.kind(), self.name()) {
            (kind, "") => format!("all {kind}"),
            (kind, name) => format!("{} {name}", singular(kind)),
        }
    }

    async fn require_known_loggers(
        &self,
        admin: &Admin,
        requested: impl Iterator<Item = &String>,
    ) -> Result<(), Stop> {
        let known = self.settings(admin, ResourceKind::BrokerLogger, self.name(), true).await?;
        let unknown: Vec<&str> = requested
            .filter(|name| !known.iter().any(|entry| entry.name == **name))
            .map(String::as_str)
            .collect();
        match unknown.is_empty() {
            true => Ok(()),
            false => Err(Stop::error(format!("the broker has no logger {}", unknown.join(", ")))),
        }
    }

    /// Returns one entity's settings, sorted by name: all of them, or only its own overrides.
    async fn settings(
        &self,
        admin: &Admin,
        kind: ResourceKind,
        name: &str,
        all: bool,
    ) -> Result<Vec<ConfigEntry>, Stop> {
        let found = admin.describe_configs(kind, &[name.to_owned()], true).await;
        let found = found.map_err(|error| self.failed(&error))?.pop();
        let found = found.unwrap_or_else(|| Ok(Vec::new()));
        let mut entries = found.map_err(|refusal| self.error(&refusal.to_string()))?;
        let own = match (kind, name) {
            (ResourceKind::Topic, _) => Some(ConfigSource::TOPIC),
            (ResourceKind::Broker, "") => Some(ConfigSource::DEFAULT_BROKER),
            (ResourceKind::Broker, _) => Some(ConfigSource::BROKER),
            (ResourceKind::BrokerLogger, _) => None,
            (ResourceKind::ClientMetrics, _) => Some(ConfigSource::CLIENT_METRICS),
            (ResourceKind::Group, _) => Some(ConfigSource::GROUP),
        };
        entries.retain(|entry| all || own.is_none_or(|own| entry.source == own));
        entries.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(entries)
    }
}

/// Returns the config resource for an entity type, or `None` for the quota types.
fn resource(kind: &str) -> Option<ResourceKind> {
    match kind {
        "topics" => Some(ResourceKind::Topic),
        "brokers" => Some(ResourceKind::Broker),
        "broker-loggers" => Some(ResourceKind::BrokerLogger),
        "client-metrics" => Some(ResourceKind::ClientMetrics),
        "groups" => Some(ResourceKind::Group),
        _ => None,
    }
}

/// Returns the singular of an entity type such as `topics` by dropping its last letter, as Kafka's
/// tool does.
fn singular(kind: &str) -> &str {
    kind.get(..kind.len().saturating_sub(1)).unwrap_or(kind)
}
