//! What source and sink tasks share: their surroundings, common settings, converters and topics.

use std::sync::Arc;
use std::time::Duration;

use ottla_client::admin::NewTopic;
use ottla_client::task::StopSignal;
use ottla_client::{Client, ConsumerConfig, ProducerConfig};
use ottla_registry::{Part, Registry};

use crate::convert::{Converter, is_class};
use crate::status::Monitor;
use crate::transform::Chain;
use crate::{Config, Error, ErrorKind, Problem, Result, Setting};

/// How long a stopping task may take to finish what it has begun.
pub(crate) const STOP_GRACE: Duration = Duration::from_secs(3);
pub(crate) const MAX_TASKS: u32 = 256;
pub(crate) const DEAD_LETTERS: &str = "errors.deadletterqueue.topic.name";
pub(crate) const GROUP: &str = "consumer.override.group.id";
const DEAD_LETTER_REPLICAS: &str = "errors.deadletterqueue.topic.replication.factor";
const CONTEXT_HEADERS: &str = "errors.deadletterqueue.context.headers.enable";

pub(crate) const SETTINGS: &[Setting] = &[
    Setting::string("name", "The connector's name."),
    Setting::string("connector.class", "The kind of connector.").required(),
    Setting::int("tasks.max", "The tasks of a sink.").default("1").range(1, MAX_TASKS as i64),
    Setting::string("key.converter", "The format of keys in the topics."),
    Setting::string("value.converter", "The format of values in the topics."),
    Setting::list("transforms", "Names for the transforms, in their order."),
    Setting::string("errors.tolerance", "Whether to pass over bad records.")
        .default("none")
        .one_of(&["none", "all"]),
    Setting::string(DEAD_LETTERS, "The topic for bad records."),
    Setting::int(DEAD_LETTER_REPLICAS, "Its replicas.").default("-1").range(-1, i16::MAX as i64),
    Setting::boolean(CONTEXT_HEADERS, "Whether dead letters also get Connect's headers."),
    Setting::boolean("errors.log.enable", "Whether to log every bad record."),
    Setting::int("errors.retry.timeout", "If positive, milliseconds until an outage is a failure."),
    Setting::int("errors.retry.delay.max.ms", "The longest backoff.")
        .default("10000")
        .range(0, 86_400_000),
    Setting::string("ottla.worker", "The id of the only worker that may run the connector."),
];

/// The `errors.*` settings.
#[derive(Clone)]
pub(crate) struct ErrorSettings {
    tolerates_bad_records: bool,
    logs_every_record: bool,
    dead_letter_topic: Option<NewTopic>,
    pub(crate) adds_context_headers: bool,
    /// When an outage becomes a failure.
    pub(crate) retry_timeout: Option<Duration>,
    pub(crate) max_backoff: Duration,
}

impl ErrorSettings {
    pub(crate) fn new(config: &Config) -> Self {
        let replication_factor = config.int(DEAD_LETTER_REPLICAS).try_into().unwrap_or(-1);
        Self {
            tolerates_bad_records: config.string("errors.tolerance") == "all",
            logs_every_record: config.boolean("errors.log.enable")
                || config.string("behavior.on.error") == "log",
            dead_letter_topic: config
                .get(DEAD_LETTERS)
                .map(|name| NewTopic { replication_factor, ..NewTopic::new(name, 1) }),
            adds_context_headers: config.boolean(CONTEXT_HEADERS),
            retry_timeout: Some(config.millis("errors.retry.timeout")).filter(|it| !it.is_zero()),
            max_backoff: config.millis("errors.retry.delay.max.ms"),
        }
    }
}

/// The client settings that a connector may override. None changes its identity or its cluster.
const OVERRIDES: [(&str, &str); 3] = [
    (
        "producer.override",
        "acks batch.size buffer.memory compression.type delivery.timeout.ms enable.idempotence \
         linger.ms max.block.ms max.in.flight.requests.per.connection max.request.size retries \
         transaction.timeout.ms",
    ),
    (
        "consumer.override",
        "auto.offset.reset fetch.max.bytes fetch.max.wait.ms fetch.min.bytes group.id \
         heartbeat.interval.ms isolation.level max.partition.fetch.bytes max.poll.interval.ms \
         max.poll.records partition.assignment.strategy session.timeout.ms",
    ),
    ("admin.override", ""),
];

/// The overrides that a connector may set, such as `producer.override.linger.ms`.
pub(crate) fn overrides() -> impl Iterator<Item = String> {
    OVERRIDES
        .into_iter()
        .flat_map(|(prefix, keys)| keys.split_whitespace().map(move |it| format!("{prefix}.{it}")))
}

pub(crate) fn is_override(key: &str) -> bool {
    overrides().any(|it| it == key)
}

/// The consumer group and the topics of a set of workers.
#[derive(Clone, Debug)]
pub(crate) struct Storage {
    pub(crate) group: String,
    pub(crate) configs: String,
    pub(crate) offsets: String,
    pub(crate) status: String,
}

impl Storage {
    /// Whether connectors must keep away from `topic`.
    pub(crate) fn has(&self, topic: &str) -> bool {
        [&self.configs, &self.offsets, &self.status].iter().any(|own| *own == topic)
    }
}

/// The surroundings of one attempt to run a task.
#[derive(Clone)]
pub(crate) struct Task {
    pub(crate) config: Config,
    pub(crate) errors: ErrorSettings,
    /// Has the rights of the connector's creator, as does the registry.
    pub(crate) client: Client,
    pub(crate) registry: Option<Registry>,
    pub(crate) storage: Storage,
    pub(crate) monitor: Monitor,
    pub(crate) stop: StopSignal,
    /// Returns the current settings of the cluster's sinks, as they were written.
    pub(crate) sinks: Arc<dyn Fn() -> Vec<Config> + Send + Sync>,
}

/// What a record passes through between a connector and a topic.
pub(crate) struct Stages {
    pub(crate) transforms: Chain,
    pub(crate) key: Converter,
    pub(crate) value: Converter,
}

impl Task {
    pub(crate) fn stages(&self) -> Result<Stages, Problem> {
        let converter = |part| Converter::new(&self.config, part, self.registry.as_ref());
        let (key, value) = (converter(Part::Key)?, converter(Part::Value)?);
        Ok(Stages { transforms: Chain::new(&self.config)?, key, value })
    }

    /// Checks what the definitions of the common settings do not.
    pub(crate) fn check(&self) -> Result<(), Problem> {
        for (key, value) in self.config.iter() {
            let is_plain =
                |class| is_class(class, "Converter", value.rsplit('.').next().unwrap_or(""));
            let reason = match key {
                DEAD_LETTERS | "topic" if !value.is_empty() => self.check_topic(value.trim()).err(),
                "header.converter" => {
                    let known = ["SimpleHeaderConverter", "StringConverter", "ByteArrayConverter"];
                    (!known.into_iter().any(is_plain))
                        .then(|| format!("use {}", known.join(" or ")))
                }
                _ if OVERRIDES.iter().any(|(it, _)| key.starts_with(it)) && !is_override(key) => {
                    Some("a connector cannot override this: remove it".to_owned())
                }
                _ => None,
            };
            reason.map_or(Ok(()), |reason| Err(Problem::new(key, reason)))?;
        }
        self.producer_config().and(self.consumer_config()).and(self.stages()).map(drop)
    }

    /// Logs a warning and shows it in the status, or removes it.
    pub(crate) fn warn(&self, warning: Option<&str>) {
        let warning = warning.map(|text| self.config.scrub(&text));
        let old = self.monitor.update(|it| std::mem::replace(&mut it.warning, warning.clone()));
        if let Some(warning) = warning.filter(|new| Some(new) != old.as_ref()) {
            tracing::warn!("{warning}");
        }
    }

    pub(crate) fn check_topic(&self, topic: &str) -> Result<(), String> {
        if self.storage.has(topic) {
            return Err(format!("topic {topic} belongs to the workers: use another"));
        }
        ottla_metadata::validate_topic_name(topic).map_err(|error| error.to_string())
    }

    fn overrides(&self, prefix: &str) -> ottla_client::Properties {
        let mut properties = ottla_client::Properties::default();
        self.config.section(prefix).iter().for_each(|(key, value)| properties.set(key, value));
        properties
    }

    fn client_id(&self) -> String {
        format!("connector-{}-{}", self.config.name(), self.monitor.update(|it| it.id))
    }

    pub(crate) fn producer_config(&self) -> Result<ProducerConfig, Problem> {
        const PREFIX: &str = "producer.override";
        let mut config = ProducerConfig { buffer_memory: 4 << 20, ..self.client.producer_config() };
        self.overrides(PREFIX).producer_only(&mut config).map_err(|it| Problem::new(PREFIX, it))?;
        config.buffer_memory = config.buffer_memory.max(2 * config.batching.max_request_size);
        config.acks = ottla_client::Acks::All;
        config.client.client_id = self.client_id();
        Ok(config)
    }

    /// The consumer group of a sink.
    pub(crate) fn group(&self) -> String {
        group_of(self.config.name(), self.config.get(GROUP))
    }

    pub(crate) fn consumer_config(&self) -> Result<ConsumerConfig, Problem> {
        const PREFIX: &str = "consumer.override";
        let mut config = self.client.consumer_config(Some(&self.group()));
        let fetching = &mut config.fetching;
        (fetching.partition_max_bytes, fetching.max_bytes) = (4 << 20, 8 << 20);
        fetching.buffer_bytes = 16 << 20;
        config.max_poll_records = usize::MAX;
        self.overrides(PREFIX).consumer(&mut config).map_err(|it| Problem::new(PREFIX, it))?;
        config.auto_commit = None;
        config.client.auto_create_topics = false;
        // A pattern finds new topics at this interval.
        config.client.metadata_max_age = Duration::from_secs(3);
        config.client.client_id = self.client_id();
        Ok(config)
    }

    /// The dead-letter topic, if bad records go to one.
    pub(crate) fn dead_letter_topic(&self) -> Option<NewTopic> {
        self.errors.dead_letter_topic.clone().filter(|_| self.errors.tolerates_bad_records)
    }

    /// Counts and logs a bad record if the connector tolerates those, or else returns the error.
    pub(crate) fn tolerate(&self, error: Error) -> Result<()> {
        if error.kind() != ErrorKind::BadRecord {
            return Err(error);
        }
        if !self.errors.tolerates_bad_records && !error.is_tolerated {
            return Err(Error::fatal(format!(
                "{error}. To pass over such records, set errors.tolerance=all and \
                 errors.deadletterqueue.topic.name"
            )));
        }
        let skipped = self.monitor.update(|it| {
            it.skipped += 1;
            it.skipped
        });
        if self.errors.logs_every_record || skipped.is_power_of_two() {
            let error = self.config.scrub(&error);
            tracing::warn!(error, skipped, "skipping a bad record");
        }
        Ok(())
    }
}

/// The consumer group of the sink `name`, given its setting [`GROUP`].
pub(crate) fn group_of(name: &str, setting: Option<&str>) -> String {
    setting.map_or_else(|| format!("connect-{name}"), str::to_owned)
}

/// Creates a topic unless it exists.
pub(crate) async fn ensure_topic(client: &Client, topic: NewTopic) -> Result<()> {
    use kafka_protocol::error::ResponseError::InvalidReplicationFactor;
    client.ensure_topic(topic).await.map_err(|error| match &error {
        // The missing brokers may come back.
        ottla_client::Error::Topic { cause, .. } if cause.error == InvalidReplicationFactor => {
            Error::retriable(error)
        }
        _ => error.into(),
    })
}
