//! Sends records that queues deliver at a later time.

use std::time::{Duration, SystemTime};

use ottla_wire::record::DELIVER_AT_HEADER;

use crate::admin::{NewTopic, ResourceKind};
use crate::{Client, Codec, Encode, Error, Header, NewRecord, RecordMetadata, Route, Topic};

const ENABLE: &str = "ottla.delayed.delivery.enable";

impl NewRecord {
    /// Keeps the record until `time` from Ottla's queues, and from all share groups if its topic
    /// has `ottla.delayed.delivery.enable=true`. Other consumers get it at once.
    #[must_use]
    pub fn with_delivery_time(self, time: SystemTime) -> Self {
        self.due_at(since_epoch(time))
    }

    fn due_at(mut self, since_epoch: Duration) -> Self {
        let value = Some(since_epoch.as_nanos().div_ceil(1_000_000).to_string().into());
        self.headers.retain(|header| header.key != DELIVER_AT_HEADER);
        self.headers.push(Header { key: DELIVER_AT_HEADER.into(), value });
        self
    }
}

fn since_epoch(time: SystemTime) -> Duration {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

impl<K: Codec, V: Codec> Topic<K, V> {
    /// Like [`create`](Self::create), and enables delayed delivery, also on an existing topic.
    ///
    /// # Errors
    /// As [`create`](Self::create). Kafka refuses.
    pub async fn create_delayed(&self, partitions: i32) -> Result<Self, Error> {
        self.client().ensure_topic_with(NewTopic::new(self.name(), partitions), ENABLE).await?;
        Ok(self.clone())
    }

    /// Writes a record now, which share groups get no earlier than `time`. Unless the topic says
    /// otherwise, the first call [enables delayed delivery](Self::create_delayed) on it.
    ///
    /// # Errors
    /// The topic does not delay deliveries and cannot be made to, the time lies before 1973, or as
    /// [`send`](Self::send).
    pub async fn send_at(
        &self,
        key: impl Encode<K>,
        value: impl Encode<V>,
        time: SystemTime,
    ) -> Result<RecordMetadata, Error> {
        self.client().send_delayed(self.record(key, value)?.with_delivery_time(time)).await
    }

    /// Like [`send_at`](Self::send_at), for the time `delay` from now.
    ///
    /// # Errors
    /// As [`send_at`](Self::send_at).
    pub async fn send_after(
        &self,
        key: impl Encode<K>,
        value: impl Encode<V>,
        delay: Duration,
    ) -> Result<RecordMetadata, Error> {
        // The clock rounds down to a millisecond.
        let now = Duration::from_millis(ottla_runtime::now().wall_ms.unsigned_abs() + 1);
        self.client().send_delayed(self.record(key, value)?.due_at(now.saturating_add(delay))).await
    }
}

impl Client {
    /// Checks each topic once, because a topic without the setting would deliver the record early.
    async fn send_delayed(&self, record: NewRecord) -> Result<RecordMetadata, Error> {
        let topic = &record.topic;
        if !self.0.delayed_topics.lock().contains(topic) {
            self.partition_count(topic).await?;
            let own = self.own_values(Route::Any, ResourceKind::Topic, topic).await?;
            if !ottla_config::delays_delivery(&own) {
                let wanted = [(ENABLE.to_owned(), true.to_string())].into();
                let is_enabled = !own.contains_key(ENABLE)
                    && self.set_values(ResourceKind::Topic, topic, &wanted).await?.is_ok();
                if !is_enabled {
                    return Err(Error::Config(format!(
                        "topic {topic} would deliver the record at once: it needs {ENABLE}=true"
                    )));
                }
            }
            self.0.delayed_topics.lock().insert(topic.clone());
        }
        self.send(record).await
    }
}
