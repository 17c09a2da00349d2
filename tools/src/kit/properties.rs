//! Translates Kafka client properties, from files and `key=value` arguments, into this client's
//! configuration.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::machine::Strategy;
use ottla_client::{Acks, ClientConfig, ProducerConfig, Security, Tcp};
use ottla_wire::record::Compression;

use super::Stop;

/// Client properties by name. Tracks which of them have been read.
#[derive(Clone, Debug, Default)]
pub struct Properties {
    values: BTreeMap<String, String>,
    /// The file that each value came from, if any.
    files: BTreeMap<String, String>,
    used: RefCell<BTreeSet<String>>,
    /// What the security settings among `values` amount to.
    security: OnceCell<Security>,
}

impl Properties {
    /// Reads a properties file.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn file(path: &str) -> Result<Self, Stop> {
        let pairs = ottla_config::read_properties(Path::new(path));
        let values: BTreeMap<_, _> = pairs.map_err(Stop::error)?.into_iter().collect();
        let files = values.keys().map(|key| (key.clone(), path.to_owned())).collect();
        Ok(Self { values, files, ..Self::default() })
    }

    /// Adds `key=value` arguments. One without `=` sets its key to the empty string, as
    /// `CommandLineUtils.parseKeyValueArgs` does.
    pub(crate) fn pairs<'a>(&mut self, words: impl IntoIterator<Item = &'a str>) {
        for word in words {
            let (key, value) = word.split_once('=').unwrap_or((word, ""));
            self.set(key, value);
        }
    }

    /// Sets a property.
    pub(crate) fn set(&mut self, key: &str, value: &str) {
        self.security.take();
        self.files.remove(key);
        self.values.insert(key.to_owned(), value.to_owned());
    }

    /// Merges in `other`, whose values take precedence.
    pub fn extend(&mut self, other: Self) {
        self.security.take();
        self.files.retain(|key, _| !other.values.contains_key(key));
        self.files.extend(other.files);
        self.values.extend(other.values);
    }

    /// Returns the suffix for an error about `key`: its file and line, or nothing if it is not from
    /// a file.
    pub(crate) fn origin(&self, key: &str) -> String {
        let Some(file) = self.files.get(key) else { return String::new() };
        match ottla_config::line_of(Path::new(file), key) {
            Some(line) => format!(" (set in {file}, line {line})"),
            None => format!(" (set in {file})"),
        }
    }

    /// Builds the error for an invalid value, saying what is expected.
    pub(crate) fn invalid(&self, key: &str, text: &str, wanted: &str) -> Stop {
        let origin = self.origin(key);
        Stop::error(format!("{key}={text} is invalid: it must be {wanted}{origin}"))
    }

    /// Returns a property's value and marks it as used.
    pub fn get(&self, key: &str) -> Option<&str> {
        let value = self.values.get(key)?;
        self.used.borrow_mut().insert(key.to_owned());
        Some(value.trim())
    }

    /// Iterates over all properties, sorted by name.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Returns a property as a number.
    ///
    /// # Errors
    /// Fails if the value is not a number.
    pub(crate) fn number<T: FromStr>(&self, key: &str) -> Result<Option<T>, Stop> {
        let Some(text) = self.get(key) else { return Ok(None) };
        text.parse().map(Some).map_err(|_| self.invalid(key, text, "a number in the valid range"))
    }

    /// Returns a boolean property.
    ///
    /// # Errors
    /// Fails if the value is neither `true` nor `false`.
    pub(crate) fn flag(&self, key: &str) -> Result<Option<bool>, Stop> {
        match self.get(key) {
            None => Ok(None),
            Some(text) if text.eq_ignore_ascii_case("true") => Ok(Some(true)),
            Some(text) if text.eq_ignore_ascii_case("false") => Ok(Some(false)),
            Some(text) => Err(self.invalid(key, text, "true or false")),
        }
    }

    /// Sets `field` from a property in milliseconds, if present.
    ///
    /// # Errors
    /// Fails if the value is not a number.
    pub(crate) fn millis(&self, key: &str, field: &mut Duration) -> Result<(), Stop> {
        if let Some(millis) = self.number::<u64>(key)? {
            *field = Duration::from_millis(millis);
        }
        Ok(())
    }

    /// Sets `field` from a property, if present.
    ///
    /// # Errors
    /// Fails if the value is not a number.
    pub(crate) fn into<T: FromStr>(&self, key: &str, field: &mut T) -> Result<(), Stop> {
        if let Some(value) = self.number(key)? {
            *field = value;
        }
        Ok(())
    }

    /// Returns the security protocol with its settings. Stores are read and decrypted only once.
    fn security(&self) -> Result<&Security, Stop> {
        let protocol = self.get("security.protocol").unwrap_or_default().to_ascii_uppercase();
        let is_used = |key: &&String| {
            protocol.ends_with("SSL") && (key.starts_with("ssl.") || key.starts_with("enable.ssl."))
                || protocol.starts_with("SASL") && key.starts_with("sasl.")
        };
        self.used.borrow_mut().extend(self.values.keys().filter(is_used).cloned());
        if let Some(security) = self.security.get() {
            return Ok(security);
        }
        let security = Security::from_properties(&self.values)
            .map_err(|error| Stop::error(format!("{error}{}", self.origin(&error.key))))?;
        Ok(self.security.get_or_init(|| security))
    }

    /// Applies the settings common to all clients. The caller handles `bootstrap.servers`.
    ///
    /// # Errors
    /// Fails if a value is invalid or requests an unsupported feature.
    pub fn client(&self, config: &mut ClientConfig) -> Result<(), Stop> {
        config.transport = self.security()?.over(Arc::new(Tcp));
        if let Some(id) = self.get("client.id") {
            config.client_id = id.to_owned();
        }
        self.millis("request.timeout.ms", &mut config.request_timeout)?;
        self.millis("default.api.timeout.ms", &mut config.api_timeout)?;
        self.millis("socket.connection.setup.timeout.ms", &mut config.connect_timeout)?;
        self.millis("reconnect.backoff.ms", &mut config.reconnect_backoff)?;
        self.millis("reconnect.backoff.max.ms", &mut config.reconnect_backoff_max)?;
        self.millis("retry.backoff.ms", &mut config.retry_backoff)?;
        self.millis("metadata.max.age.ms", &mut config.metadata_max_age)?;
        if let Some(create) = self.flag("allow.auto.create.topics")? {
            config.auto_create_topics = create;
        }
        Ok(())
    }

    /// Applies the producer settings, including those common to all clients.
    ///
    /// # Errors
    /// Fails if a value is invalid.
    pub(crate) fn producer(&self, config: &mut ProducerConfig) -> Result<(), Stop> {
        self.client(&mut config.client)?;
        config.acks = match self.get("acks") {
            None => config.acks,
            Some("all" | "-1") => Acks::All,
            Some("1") => Acks::Leader,
            Some("0") => Acks::None,
            Some(other) => return Err(self.invalid("acks", other, "all, 1 or 0")),
        };
        self.into("buffer.memory", &mut config.buffer_memory)?;
        let batching = &mut config.batching;
        self.into("batch.size", &mut batching.batch_size)?;
        self.into("linger.ms", &mut batching.linger_ms)?;
        self.into("delivery.timeout.ms", &mut batching.delivery_timeout_ms)?;
        self.into("retries", &mut batching.retries)?;
        self.into("retry.backoff.ms", &mut batching.retry_backoff_ms)?;
        self.into("retry.backoff.max.ms", &mut batching.retry_backoff_max_ms)?;
        self.into("max.in.flight.requests.per.connection", &mut batching.max_in_flight)?;
        self.into("max.request.size", &mut batching.max_request_size)?;
        self.into("max.block.ms", &mut batching.max_block_ms)?;
        if let Some(name) = self.get("compression.type") {
            batching.compression = Compression::from_name(name).ok_or_else(|| {
                self.invalid("compression.type", name, "none, gzip, snappy, lz4 or zstd")
            })?;
            let level = format!("compression.{name}.level");
            batching.compression_level = self.number(&level)?.or(batching.compression_level);
        }
        if let Some(idempotent) = self.flag("enable.idempotence")? {
            batching.idempotent = idempotent;
        }
        if let Some(ignored) = self.flag("partitioner.ignore.keys")? {
            batching.ignore_keys = ignored;
        }
        if let Some(class) = self.get("partitioner.class")
            && class.ends_with("RoundRobinPartitioner")
        {
            batching.strategy = Strategy::RoundRobin;
        }
        Ok(())
    }

    /// Warns on stderr about properties that were never read.
    pub fn warn_of_unused(&self) {
        let used = self.used.borrow();
        let unused = self.values.iter().filter(|(key, _)| !used.contains(*key));
        // The lines of a PEM key that is pasted without backslashes read as keys without a value.
        let shown = unused.map(|(key, value)| {
            let is_stray = !key.contains('.') && value.trim_matches('=').is_empty();
            if is_stray { "[hidden]" } else { key.as_str() }
        });
        let mut unused: Vec<&str> = shown.collect();
        unused.dedup();
        if !unused.is_empty() {
            let unused = unused.join(", ");
            eprintln!("WARN settings without effect here: {unused}");
        }
    }
}
