//! The settings of a queue, which the brokers keep for its share group.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{DescribeConfigsRequest, MetadataRequest};
use ottla_config::{DEAD_LETTER_ENABLE, DEAD_LETTER_TOPIC, MAX_EXPIRED_BYTES};
use tokio::time::{sleep, timeout};

use crate::admin::{ConfigChange, ConfigSource, NewTopic, Refusal, ResourceKind};
use crate::consumer::outputs::text;
use crate::{BrokerId, Client, ClientError, Error, Route};

/// How long a change waits for a broker that does not show it. One that is down never does.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The group setting for how often a record is delivered.
pub(super) const DELIVERY_LIMIT: &str = "share.delivery.count.limit";

/// The group setting for the first delay before a record is delivered again.
pub(super) const BACKOFF: &str = "ottla.share.backoff.ms";

const RETENTION: &str = "retention.ms";

type Values = BTreeMap<String, String>;

/// The result of a change of settings. The inner error is a refusal that a retry would meet again.
type Altered = Result<Result<(), Refusal>, Error>;

/// What to ask for a topic of dead letters that a client writes, the best first. Kafka refuses the
/// size limit, and a hosted one may also insist on an age limit.
fn dead_letter_settings() -> [Values; 2] {
    let all = [(RETENTION, "-1"), (DEAD_LETTER_ENABLE, "true"), (MAX_EXPIRED_BYTES, "-2")];
    [&all[..], &all[..1]].map(|it| it.iter().map(|&(key, it)| (key.into(), it.into())).collect())
}

fn as_config_error(refusal: Refusal) -> Error {
    Error::Config(refusal.to_string())
}

/// Settings for [`Client::configure_queue`]. They apply to all members of a share group, in any
/// language. Kafka refuses a backoff and order by key, and before 4.4 also dead letters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct QueueSettings {
    values: Values,
    dead_letter_replicas: Option<i16>,
}

impl QueueSettings {
    /// Returns settings that change nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets how long a record stays with a member that neither acknowledges nor renews it.
    pub fn lock_duration(self, duration: Duration) -> Self {
        self.set("share.record.lock.duration.ms", duration.as_millis())
    }

    /// Sets how often a record is delivered before the group gives up on it.
    pub fn delivery_limit(self, deliveries: u16) -> Self {
        self.set(DELIVERY_LIMIT, deliveries)
    }

    /// Sets the delay before a record is delivered again, which doubles from `initial` up to `max`.
    pub fn backoff(self, initial: Duration, max: Duration) -> Self {
        self.set(BACKOFF, initial.as_millis()).set("ottla.share.backoff.max.ms", max.as_millis())
    }

    /// Delivers a record only when the earlier ones with its key are finished.
    pub fn order_by_key(self) -> Self {
        self.set("ottla.share.key.order.enable", true)
    }

    /// Makes the broker copy a record that is rejected or reaches the delivery limit to `topic`,
    /// which is created unless it exists. By default its name must start with `dlq.`. Without this,
    /// a queue worker sets up `dlq.GROUP`; with an empty name, the group drops such records.
    pub fn dead_letters(self, topic: &str) -> Self {
        self.set(DEAD_LETTER_TOPIC, topic).set("errors.deadletterqueue.copy.record.enable", true)
    }

    /// Sets the replication factor of a new dead-letter topic, instead of the brokers' default.
    pub fn dead_letter_replicas(mut self, replicas: i16) -> Self {
        self.dead_letter_replicas = Some(replicas);
        self
    }

    /// Sets any group setting by its name.
    pub fn set(mut self, key: &str, value: impl ToString) -> Self {
        self.values.insert(key.to_owned(), value.to_string());
        self
    }
}

impl Client {
    /// Changes these settings of a share group, which need not exist yet, and keeps its others.
    ///
    /// # Errors
    /// The broker refuses a setting or the dead-letter topic, or cannot be reached.
    pub async fn configure_queue(&self, group: &str, settings: QueueSettings) -> Result<(), Error> {
        self.try_configure_queue(group, settings).await?.map_err(as_config_error)
    }

    /// Like [`Self::configure_queue`], but a refused change of settings keeps its error code.
    #[doc(hidden)]
    pub async fn try_configure_queue(&self, group: &str, settings: QueueSettings) -> Altered {
        let altered = self.set_values(ResourceKind::Group, group, &settings.values).await?;
        match settings.values.get(DEAD_LETTER_TOPIC) {
            Some(topic) if altered.is_ok() && !topic.is_empty() => {
                let replication_factor = settings.dead_letter_replicas.unwrap_or(-1);
                let new = NewTopic { replication_factor, ..NewTopic::new(topic, -1) };
                self.try_ensure_topic_with(new, DEAD_LETTER_ENABLE).await
            }
            _ => Ok(altered),
        }
    }

    /// Creates a topic for dead letters that a client writes, unless it exists. The brokers do not
    /// know who waits for those, so the topic asks for no age limit, and for the size limit of
    /// queues instead.
    #[doc(hidden)]
    pub async fn ensure_dead_letter_topic(&self, new: NewTopic) -> Result<(), Error> {
        for settings in dead_letter_settings() {
            let mut asked = new.clone();
            asked.configs.extend(settings);
            match self.ensure_topic(asked).await {
                Err(Error::Topic { cause, .. }) if !cause.error.is_retriable() => {}
                result => return result,
            }
        }
        self.ensure_topic(new).await
    }

    /// Gives an existing topic the settings of [`Self::ensure_dead_letter_topic`], as far as that
    /// is allowed, unless it has a retention of its own.
    pub(super) async fn keep_dead_letters(&self, topic: &str) -> Result<(), Error> {
        let own = self.own_values(Route::Any, ResourceKind::Topic, topic).await;
        if own.is_ok_and(|it| !it.contains_key(RETENTION)) {
            for settings in dead_letter_settings() {
                if self.set_values(ResourceKind::Topic, topic, &settings).await?.is_ok() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Creates a topic unless it exists, and turns on its setting `flag`.
    pub(super) async fn ensure_topic_with(&self, new: NewTopic, flag: &str) -> Result<(), Error> {
        self.try_ensure_topic_with(new, flag).await?.map_err(as_config_error)
    }

    pub(super) async fn try_ensure_topic_with(&self, mut new: NewTopic, flag: &str) -> Altered {
        new.configs.insert(flag.to_owned(), true.to_string());
        let (name, wanted) = (new.name.clone(), new.configs.clone());
        self.ensure_topic(new).await?;
        self.set_values(ResourceKind::Topic, &name, &wanted).await
    }

    /// Sets values and waits until the brokers have them. It looks first, which needs fewer rights.
    pub(super) async fn set_values(
        &self,
        kind: ResourceKind,
        name: &str,
        wanted: &Values,
    ) -> Altered {
        if wanted.is_empty() || self.has_values(Route::Any, kind, name, wanted).await {
            return Ok(Ok(()));
        }
        let admin = self.admin().await?;
        let changes: Vec<_> = wanted
            .iter()
            .map(|(key, value)| ConfigChange::Set(key.clone(), value.clone()))
            .collect();
        if let Err(cause) = admin.alter_configs(kind, name, &changes).await? {
            if cause.error.is_retriable() {
                return Err(ClientError::Refused(cause.error).into());
            }
            let message = Some(format!("cannot change the settings of {name}: {cause}"));
            return Ok(Err(Refusal { message, ..cause }));
        }
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        let brokers = admin.ask(Route::Any, request).await?.brokers;
        let shown = brokers.into_iter().map(|broker| async move {
            let route = Route::Broker(BrokerId(broker.node_id.0));
            while !self.has_values(route.clone(), kind, name, wanted).await {
                sleep(self.config().retry_backoff).await;
            }
        });
        _ = timeout(PROPAGATION_TIMEOUT, join_all(shown)).await;
        Ok(Ok(()))
    }

    async fn has_values(&self, at: Route, kind: ResourceKind, name: &str, wanted: &Values) -> bool {
        let own = self.own_values(at, kind, name).await.unwrap_or_default();
        wanted.iter().all(|(key, value)| own.get(key) == Some(value))
    }

    /// The settings that a topic or group overrides, as one broker knows them.
    pub(super) async fn own_values(
        &self,
        at: Route,
        kind: ResourceKind,
        name: &str,
    ) -> Result<Values, Error> {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(kind.code())
            .with_resource_name(text(name))
            .with_configuration_keys(None);
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let mut response = self.admin().await?.ask(at, request).await?;
        let found = response.results.pop().ok_or(ClientError::NotKnown)?;
        ClientError::check(found.error_code)?;
        let own = found.configs.into_iter().filter(|it| {
            matches!(ConfigSource(it.config_source), ConfigSource::TOPIC | ConfigSource::GROUP)
        });
        Ok(own.filter_map(|it| Some((it.name.to_string(), it.value?.to_string()))).collect())
    }
}
