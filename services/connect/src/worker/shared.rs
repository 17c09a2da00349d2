//! The state that a worker's handles, its thread and its tasks share.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_client::admin::OffsetSpec;
use ottla_client::task::StopSignal;
use ottla_client::{Client, NewRecord, ProducerConfig, TopicPartition};
use parking_lot::Mutex;
use serde_json::Value as Json;
use tokio::sync::watch;

use super::assignor::{Member, Plan};
use super::tables::{Stored, Tables, TaskId};
use super::{Creator, Host};
use crate::allowed::{Allowed, resolve};
use crate::plugin::Plugin;
use crate::status::Monitor;
use crate::task::{ErrorSettings, Storage, Task, is_override};
use crate::{Config, Error, Plugins, Problem, Properties, Result, SECRET_KEY, secret};

const OVERRIDE_POLICY: &str = "connector.client.config.override.policy";

/// The creator's password is encrypted with the settings, so that it cannot be given to others.
/// This is its key among them.
pub(super) const CREATOR_PASSWORD: &str = "ottla.creator.password";

pub(super) struct Shared {
    pub(super) id: String,
    /// Whether the worker has no group, and keeps the tables in memory only.
    pub(super) is_standalone: bool,
    pub(super) settings: Config,
    pub(super) storage: Storage,
    pub(super) allowed: Arc<Allowed>,
    pub(super) plugins: Plugins,
    pub(super) host: Arc<dyn Host>,
    /// Has the worker's own rights.
    pub(super) client: Client,
    pub(super) tables: watch::Sender<Tables>,
    pub(super) plan: watch::Sender<Plan>,
    /// Why the worker cannot use its topics or its group.
    pub(super) outage: watch::Sender<Option<Error>>,
    /// The tasks that run here.
    pub(super) monitors: Mutex<BTreeMap<TaskId, Monitor>>,
}

/// A record of the config or the status topic, which use one partition.
pub(super) fn record(topic: &str, key: String, value: &Json) -> NewRecord {
    let (key, value) = (Some(key.into()), (!value.is_null()).then(|| value.to_string().into()));
    NewRecord { topic: topic.to_owned(), partition: Some(0), key, value, ..NewRecord::default() }
}

impl Shared {
    pub(super) fn member(&self) -> Member {
        let classes = self.plugins.classes().map(str::to_owned).collect();
        Member { worker: self.id.clone(), classes, ..Member::default() }
    }

    async fn reach(&self, position: i64) {
        // This cannot fail, because `self` holds the sender.
        _ = self.tables.subscribe().wait_for(|it| it.position >= Some(position)).await;
    }

    /// Waits until the tables hold every change that any worker has acknowledged.
    pub(super) async fn catch_up(&self) -> Result<()> {
        self.reach(0).await;
        if !self.is_standalone {
            let partition = [TopicPartition::new(&*self.storage.configs, 0)];
            let ends = self.client.offsets(&partition, OffsetSpec::Latest).await?;
            self.reach(ends.values().next().map_or(0, |end| end.0)).await;
        }
        Ok(())
    }

    /// Writes a config record, or a tombstone for null, and waits until it is applied here.
    pub(super) async fn write(&self, key: String, value: &Json) -> Result<()> {
        let record = record(&self.storage.configs, key.clone(), value);
        if self.is_standalone {
            self.tables.send_modify(|tables| {
                let offset = tables.position.unwrap_or(0);
                tables.apply_config(&key, record.value.as_deref(), offset);
                tables.position = Some(offset + 1);
            });
        } else {
            self.client.send(record).await?;
        }
        self.catch_up().await
    }

    /// A connector with its secrets.
    pub(super) fn decrypt(&self, stored: &Stored) -> Result<Stored> {
        let Some(encrypted) = &stored.encrypted else { return Ok(stored.clone()) };
        let properties = self.host.secret_key().and_then(|key| secret::decrypt(&key, encrypted));
        // A broker learns of a new key a moment after the others, so this is retried.
        let mut properties = properties.ok_or_else(|| {
            Error::retriable(format!(
                "the passwords were encrypted with another {SECRET_KEY}: restore that, or \
                 configure the connector again"
            ))
        })?;
        let password = properties.remove(CREATOR_PASSWORD);
        let creator = stored.creator.clone().map(|it| Creator { password, ..it });
        let mut stored = Stored { properties, creator, encrypted: None, ..stored.clone() };
        stored.apply_conversion();
        Ok(stored)
    }

    /// The producer that fences a source which does not run. It writes nothing, so the worker's
    /// login may stand in for a password that cannot be decrypted.
    pub(super) fn fencing_config(&self, stored: &Stored) -> ProducerConfig {
        let creator = self.decrypt(stored).map_or_else(|_| stored.creator.clone(), |it| it.creator);
        self.host.client(creator.as_ref(), false).producer_config()
    }

    pub(super) fn masked(&self, properties: &Properties) -> Properties {
        secret::masked(self.plugin(properties).map_or(&[], |it| it.settings), properties)
    }

    pub(super) fn plugin(&self, properties: &Properties) -> Result<Plugin, Problem> {
        self.plugins.find(properties.get("connector.class").map_or("", String::as_str))
    }

    /// The worker's settings that apply to a connector unless it has its own.
    fn inherited(&self, own: &Properties) -> Properties {
        let inherit = |(key, value): (&str, &str)| {
            let converter =
                ["key.converter", "value.converter"].into_iter().find(|it| key.starts_with(it));
            let key = match converter {
                Some(class) if own.contains_key(class) => return None,
                // The worker's login to its registry must not go to an address of the connector's.
                Some(class)
                    if key != class
                        && own.contains_key(&format!("{class}.schema.registry.url")) =>
                {
                    return None;
                }
                Some(_) => key.to_owned(),
                None => Some(key.replacen('.', ".override.", 1)).filter(|it| is_override(it))?,
            };
            Some((key, value.to_owned()))
        };
        self.settings.iter().filter_map(inherit).collect()
    }

    fn own_settings(&self) -> Properties {
        self.settings.iter().map(|(key, it)| (key.to_owned(), it.to_owned())).collect()
    }

    /// The trimmed value of `key` for a connector of the config topic, or the empty string. This
    /// reads a file if the value has such a placeholder.
    pub(super) fn effective(&self, properties: &Properties, key: &str) -> String {
        let resolved = |text: &String| {
            resolve(text, &self.own_settings(), Some(&self.allowed), &mut Vec::new())
                .unwrap_or_else(|_| text.clone())
        };
        let value = properties.get(key).map(resolved);
        let value = value.or_else(|| self.inherited(properties).remove(key));
        value.unwrap_or_default().trim().to_owned()
    }

    /// Resolves and checks a connector's settings. This reads files.
    pub(super) fn prepare(
        &self,
        properties: &Properties,
        creator: Option<&Creator>,
        monitor: Monitor,
        stop: StopSignal,
    ) -> Result<(Plugin, Task), Vec<Problem>> {
        let plugin = self.plugin(properties).map_err(|problem| vec![problem])?;
        // Only what has come through neither HTTP nor a topic is known to be the operator's.
        let allowed = (creator.is_some() || !self.is_standalone).then(|| Arc::clone(&self.allowed));
        let worker = self.own_settings();
        let (mut values, mut secrets, mut problems) = (self.inherited(properties), vec![], vec![]);
        let policy =
            self.settings.get(OVERRIDE_POLICY).filter(|it| !it.eq_ignore_ascii_case("all"));
        for key in properties.keys().filter(|key| policy.is_some() && is_override(key)) {
            problems.push(Problem::new(key, format!("the worker's {OVERRIDE_POLICY} must be All")));
        }
        for (key, text) in properties {
            match resolve(text, &worker, allowed.as_deref(), &mut secrets) {
                Ok(value) => _ = values.insert(key.clone(), value),
                Err(reason) => problems.push(Problem::new(key, reason)),
            }
        }
        secrets.extend(secret::secrets(plugin.settings, &values));
        let mut config = Config::new(&[], values);
        (config.allowed, config.secrets) = (allowed, secrets);
        if problems.is_empty() {
            problems = config.define(&plugin.all_settings());
        }
        let (client, registry) =
            (self.host.client(creator, plugin.is_sink()), self.host.registry(creator));
        let tables = self.tables.subscribe();
        let task = Task {
            sinks: Arc::new(move || tables.borrow().sinks()),
            errors: ErrorSettings::new(&config),
            config,
            client,
            registry,
            storage: self.storage.clone(),
            monitor,
            stop,
        };
        if problems.is_empty() {
            problems.extend(plugin.check(&task).err());
        }
        problems.iter_mut().for_each(|it| it.message = task.config.scrub(&it.message));
        if problems.is_empty() { Ok((plugin, task)) } else { Err(problems) }
    }

    /// Like [`Self::prepare`], for a stored connector.
    pub(super) fn task(
        &self,
        stored: &Stored,
        monitor: Monitor,
        stop: StopSignal,
    ) -> Result<(Plugin, Task)> {
        let Stored { properties, creator, .. } = self.decrypt(stored)?;
        let prepared = self.prepare(&properties, creator.as_ref(), monitor, stop);
        // The settings were valid once, so a file with a secret may only be missing for now.
        prepared.map_err(|all| {
            Error::retriable(Vec::from_iter(all.iter().map(Problem::to_string)).join("; "))
        })
    }
}
