//! Builds a client from an address and Kafka's client properties.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use crate::{
    Client, ClientConfig, ConsumerConfig, Error, GroupProtocol, IsolationLevel, MembershipConfig,
    ProducerConfig, Properties, PropertyError, ResetPolicy, ShareConsumerConfig,
};

/// The configurations from which a client starts its producers and consumers.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) producer: ProducerConfig,
    /// Has a group, whose id each consumer replaces.
    pub(super) consumer: ConsumerConfig,
    /// Whether the program has set an `auto.offset.reset` that passes over deleted records.
    pub(super) skips_deleted_records: bool,
    pub(super) protocol: GroupProtocol,
    pub(super) transaction_timeout: Duration,
}

impl Settings {
    /// Defaults that skip no record, add no delay and notice a dead member soon.
    pub(super) fn new(client: ClientConfig) -> Self {
        let retry_backoff_ms = u64::try_from(client.retry_backoff.as_millis()).unwrap_or(u64::MAX);
        let mut producer = ProducerConfig { client: client.clone(), ..ProducerConfig::new("") };
        producer.batching.linger_ms = 0;
        producer.batching.batch_size = 128 << 10;
        producer.batching.retry_backoff_ms = retry_backoff_ms;
        let mut consumer = ConsumerConfig { client, auto_commit: None, ..ConsumerConfig::new("") };
        consumer.fetching.isolation = IsolationLevel::ReadCommitted;
        consumer.fetching.reset = ResetPolicy::Earliest;
        consumer.fetching.retry_backoff_ms = retry_backoff_ms;
        consumer.group = Some(MembershipConfig {
            session_timeout_ms: 10_000,
            heartbeat_interval_ms: 1_000,
            retry_backoff_ms,
            ..MembershipConfig::new("")
        });
        Self {
            producer,
            consumer,
            skips_deleted_records: false,
            protocol: GroupProtocol::Classic,
            transaction_timeout: Duration::from_secs(10),
        }
    }

    /// Applies the properties of producers and consumers.
    pub(super) fn apply(&mut self, properties: &Properties) -> Result<(), PropertyError> {
        properties.producer_only(&mut self.producer)?;
        properties.consumer(&mut self.consumer)?;
        if properties.get("auto.offset.reset").is_some() {
            self.skips_deleted_records = self.consumer.fetching.reset != ResetPolicy::None;
        }
        self.protocol = properties.group_protocol_or(self.protocol.clone())?;
        if let Some(ms) = properties.number("transaction.timeout.ms")? {
            self.transaction_timeout = Duration::from_millis(ms);
        }
        Ok(())
    }

    pub(super) fn share_consumer_of(&self, group: &str) -> ShareConsumerConfig {
        let ConsumerConfig { client, fetching, group: member, .. } = &self.consumer;
        let member = member.clone().unwrap_or_else(|| MembershipConfig::new(group));
        ShareConsumerConfig {
            client: client.clone(),
            rack: member.rack,
            max_poll_records: self.consumer.max_poll_records,
            max_poll_interval: Duration::from_millis(member.max_poll_interval_ms),
            min_bytes: fetching.min_bytes,
            max_bytes: fetching.max_bytes,
            max_wait: Duration::from_millis(fetching.max_wait_ms.try_into().unwrap_or(0)),
            check_crcs: fetching.check_crcs,
            ..ShareConsumerConfig::new("", group)
        }
    }

    pub(super) fn consumer_of(&self, group: Option<&str>) -> ConsumerConfig {
        let mut config = self.consumer.clone();
        let named = config.group.zip(group.map(str::to_owned));
        config.group = named.map(|(member, group)| MembershipConfig { group, ..member });
        config
    }
}

/// Rejects properties that a program has set and nothing has read.
pub(super) fn reject_unused(keys: &[&str]) -> Result<(), Error> {
    if keys.is_empty() {
        return Ok(());
    }
    Err(Error::Config(format!("unknown settings, or without effect here: {}", keys.join(", "))))
}

/// Collects the settings of a [`Client`]. Later calls override earlier ones.
#[derive(Default)]
#[must_use]
pub struct ClientBuilder {
    properties: Properties,
    error: Option<PropertyError>,
}

impl ClientBuilder {
    /// Sets `bootstrap.servers`: a comma-separated list of `host:port`.
    pub fn bootstrap(self, servers: &str) -> Self {
        self.set("bootstrap.servers", servers)
    }

    /// Reads a client property file. Properties without effect are logged.
    pub fn file(mut self, path: impl AsRef<Path>) -> Self {
        match Properties::file(&path.as_ref().to_string_lossy()) {
            Ok(properties) => self.properties.extend(properties),
            Err(error) => self.error = Some(error),
        }
        self
    }

    /// Sets a client, producer or consumer property by Kafka's name. One without effect is an
    /// error.
    pub fn set(mut self, key: &str, value: impl ToString) -> Self {
        self.properties.set(key, &value.to_string());
        self
    }

    /// Returns a client that connects at its first use.
    ///
    /// # Errors
    /// A setting is invalid, or a file cannot be read.
    pub fn build(self) -> Result<Client, Error> {
        let properties = self.error.map_or(Ok(self.properties), Err)?;
        let servers = properties.get("bootstrap.servers");
        let servers = servers.or_else(|| properties.get("metadata.broker.list"));
        let servers = servers.ok_or(Error::Config("bootstrap.servers is not set".to_owned()))?;
        let mut config = ClientConfig::new(servers);
        properties.client(&mut config)?;
        // Kafka's clients accept and ignore a listener name, as in `SSL://host:9093`.
        for address in &mut config.bootstrap {
            address.drain(..address.find("://").map_or(0, |at| at + 3));
        }
        if config.endpoints().next().is_none() {
            return Err(properties.invalid("bootstrap.servers", servers, "host:port").into());
        }
        let mut settings = Settings::new(config);
        settings.apply(&properties)?;
        let (of_program, of_files): (Vec<_>, Vec<_>) =
            properties.unused().into_iter().partition(|key| properties.origin(key).is_empty());
        reject_unused(&of_program)?;
        if !of_files.is_empty() {
            tracing::warn!(keys = properties.list(&of_files), "client properties without effect");
        }
        Ok(Client::new(settings, None))
    }

    /// Returns a client once a broker has responded to it.
    ///
    /// # Errors
    /// As [`build`](Self::build), or no broker can be reached, or the login fails.
    pub async fn connect(self) -> Result<Client, Error> {
        let client = self.build()?;
        client.ping().await?;
        Ok(client)
    }
}

/// Omits the properties, which may hold passwords.
impl fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientBuilder").finish_non_exhaustive()
    }
}
