//! Collects the settings of a worker, under the names of Connect's `worker.properties`.

use std::sync::Arc;

use ottla_client::Client;

use super::handle::Reply;
use super::host::{Remote, TaskClients};
use super::shared::Shared;
use super::{Creator, Host, Submission, Worker};
use crate::allowed::{self, Allowed};
use crate::misspelt::{Known, given};
use crate::task::{Storage, overrides};
use crate::{Config, Plugins, Problem, Properties, SECRET_KEY, Setting, new_secret_key};

const SETTINGS: &[Setting] = &[
    Setting::string("group.id", "The name that the workers share.").required(),
    Setting::int("session.timeout.ms", "").default("10000").range(3, i32::MAX as i64),
    Setting::int("heartbeat.interval.ms", "").default("1000").range(1, i32::MAX as i64),
    Setting::int("config.storage.replication.factor", "").range(-1, i16::MAX as i64),
    Setting::int("offset.storage.replication.factor", "").range(-1, i16::MAX as i64),
    Setting::int("status.storage.replication.factor", "").range(-1, i16::MAX as i64),
];

/// The other keys of a worker, including those that only the worker commands read.
const KEYS: &str = "\
    bootstrap.servers config.providers config.storage.topic offset.storage.topic \
    offset.storage.file.filename status.storage.topic key.converter value.converter \
    connector.client.config.override.policy listeners rest.host.name rest.port \
    rest.advertised.host.name rest.extension.classes super.users ottla.worker \
    ottla.http.read.only ottla.http.allowed.hosts";
/// The keys that protect a connection, which also count after each of [`SECURITY_PREFIXES`].
const SECURITY_KEYS: &str = "\
    security.protocol sasl.mechanism sasl.mechanisms sasl.jaas.config ssl.client.auth \
    ssl.keystore.location ssl.truststore.location ssl.enabled.protocols ssl.cipher.suites";
const SECURITY_PREFIXES: [&str; 4] = ["", "producer.", "consumer.", "listeners.https."];

/// Builds a [`Worker`].
#[must_use]
pub struct WorkerBuilder {
    client: Client,
    plugins: Plugins,
    properties: Properties,
    is_standalone: bool,
    task_clients: Option<TaskClients>,
}

impl Worker {
    /// A worker that shares its connectors with all others of `group`. Their topics' names begin
    /// with that.
    pub fn builder(client: &Client, group: &str, plugins: Plugins) -> WorkerBuilder {
        let (client, (properties, is_standalone, task_clients)) =
            (client.clone(), Default::default());
        WorkerBuilder { client, plugins, properties, is_standalone, task_clients }
            .set("group.id", group)
    }
}

impl WorkerBuilder {
    /// The problems of a worker's keys that are probably misspelt.
    #[doc(hidden)]
    pub fn misspelt_keys(properties: &Properties) -> Vec<Problem> {
        let security = SECURITY_PREFIXES.into_iter().flat_map(|prefix| {
            SECURITY_KEYS.split_whitespace().map(move |key| format!("{prefix}{key}"))
        });
        let json = ["key.converter", "value.converter"]
            .into_iter()
            .filter(|key| properties.get(*key).is_none_or(|class| class.contains("JsonConverter")));
        let known = Known::default()
            .with_settings(SETTINGS)
            .with_keys(KEYS.split_whitespace())
            .with_keys([allowed::PATHS, allowed::VARIABLES, SECRET_KEY])
            .with_keys(security)
            .with_keys(json.map(|converter| format!("{converter}.schemas.enable")))
            .with_keys(overrides().map(|key| key.replacen(".override", "", 1)));
        given(properties).filter_map(|key| known.refusal(key, properties)).collect()
    }

    /// Sets a worker property, such as `value.converter` or `ottla.connect.allowed.paths`.
    pub fn set(mut self, key: &str, value: impl ToString) -> Self {
        self.properties.insert(key.to_owned(), value.to_string());
        self
    }

    /// Makes the worker run alone. It stores only offsets, so the program creates its connectors at
    /// each start. Those may use any file and variable.
    pub fn standalone(self) -> Self {
        Self { is_standalone: true, ..self }
    }

    /// Chooses the client of a task, from its creator and whether it is a sink.
    #[doc(hidden)]
    pub fn task_clients(
        self,
        choose: impl Fn(Option<&Creator>, bool) -> Client + Send + Sync + 'static,
    ) -> Self {
        Self { task_clients: Some(Box::new(choose)), ..self }
    }

    /// Starts the worker, and waits until it has read its topics.
    ///
    /// # Errors
    /// A property is invalid, or the topics cannot be created or read.
    pub async fn start(self) -> Reply<Worker> {
        let worker = self.build_remote(false)?;
        drop(worker.begin_change().await?);
        Ok(worker)
    }

    /// Says why stored connectors would stop, and why `new` ones would be refused. It only reads.
    #[doc(hidden)]
    pub async fn dry_run(self, new: Vec<Submission>) -> Reply<Vec<String>> {
        self.build_remote(true)?.refusals(new).await
    }

    fn build_remote(mut self, is_dry_run: bool) -> Result<Worker, Problem> {
        let own = self.client.clone();
        let clients = self.task_clients.take().unwrap_or(Box::new(move |_, _| own.clone()));
        let secret_key = self.settings()?.get(SECRET_KEY).map(str::to_owned);
        // The secrets of a standalone worker do not outlive it, so any key will do.
        let secret_key = secret_key.or_else(|| self.is_standalone.then(new_secret_key));
        self.build(Arc::new(Remote { clients, secret_key, is_dry_run }))
    }

    fn settings(&self) -> Result<Config, Problem> {
        Self::misspelt_keys(&self.properties).into_iter().next().map_or(Ok(()), Err)?;
        let resolve = |(key, text): (&String, &String)| {
            let value = allowed::resolve(text, &self.properties, None, &mut Vec::new());
            value.map(|it| (key.clone(), it.trim().to_owned())).map_err(|it| Problem::new(key, it))
        };
        let resolved: Properties = self.properties.iter().map(resolve).collect::<Result<_, _>>()?;
        Config::new(&[], resolved).checked(SETTINGS)
    }

    /// Returns a worker that starts at its first use.
    #[doc(hidden)]
    pub fn build(self, host: Arc<dyn Host>) -> Result<Worker, Problem> {
        let settings = self.settings()?;
        let group = settings.string("group.id").to_owned();
        let [configs, offsets, status] =
            [("config", "s"), ("offset", "s"), ("status", "")].map(|(kind, plural)| {
                let given = settings.get(&format!("{kind}.storage.topic"));
                given.map_or_else(|| format!("{group}-{kind}{plural}"), str::to_owned)
            });
        if configs == offsets || configs == status || offsets == status {
            return Err(Problem::new(
                "config.storage.topic",
                "the three storage topics must differ",
            ));
        }
        let paths = settings.list(allowed::PATHS).into_iter().map(Into::into).collect();
        let variables = settings.list(allowed::VARIABLES).into_iter().map(Into::into).collect();
        let id = settings.get("ottla.worker").map(str::to_owned);
        let (tables, plan, outage, monitors) = Default::default();
        Ok(Worker::new(Shared {
            id: id.unwrap_or_else(|| format!("worker-{:08x}", ottla_runtime::random() as u32)),
            is_standalone: self.is_standalone,
            settings,
            storage: Storage { group, configs, offsets, status },
            allowed: Arc::new(Allowed { paths, variables }),
            plugins: self.plugins,
            host,
            client: self.client,
            tables,
            plan,
            outage,
            monitors,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_key_of_a_worker_is_refused() {
        let check = |keys: &str| {
            let properties = keys.split_whitespace().map(|key| (key.into(), "x".into())).collect();
            WorkerBuilder::misspelt_keys(&properties)
        };
        for (key, meant) in [
            ("ottla.http.readonly", "ottla.http.read.only"),
            ("super.user", "super.users"),
            ("listeners.https.ssl.client.auht", "listeners.https.ssl.client.auth"),
            ("consumer.isolation.levle", "consumer.isolation.level"),
        ] {
            assert!(check(key)[0].message.contains(meant), "{key}");
        }
        let real = "plugin.path offset.flush.interval.ms internal.key.converter sasl.mechanisms \
                    rest.advertised.listener admin.listeners offset.storage.partitions port";
        assert_eq!(check(real), []);
    }
}
