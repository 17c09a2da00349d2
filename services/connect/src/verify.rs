//! What a source needs from the runtime to compare its data with its topics or with a sink's copy.

use std::time::Duration;

use ottla_client::admin::OffsetSpec;
use ottla_client::{ConsumerRecord, Offset, TopicPartition};

use crate::sink::{TopicIds, header};
use crate::task::{Stages, Task};
use crate::{Config, Error, Record, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A read gives up after this many polls in a row without a record.
const MAX_IDLE_POLLS: u32 = 600;

/// A request to compare.
#[doc(hidden)]
#[non_exhaustive]
pub struct Verification {
    pub source: Pipeline,
    /// The source's offsets, by the JSON of their partitions.
    pub offsets: std::collections::BTreeMap<String, serde_json::Value>,
    /// `None` compares with the source's topics.
    pub sink: Option<Pipeline>,
    /// Empty for all tables.
    pub tables: Vec<String>,
}

/// A connector's settings, transforms and converters, with a client that reads its topics.
#[doc(hidden)]
pub struct Pipeline {
    task: Task,
    stages: Stages,
}

impl Pipeline {
    pub(crate) fn new(task: Task) -> Result<Self> {
        Ok(Self { stages: task.stages()?, task })
    }

    pub fn config(&self) -> &Config {
        &self.task.config
    }

    /// Applies the transforms, and returns whether they keep the record.
    pub fn transform(&mut self, record: &mut Record) -> Result<bool> {
        self.stages.transforms.apply(record, Some(0))
    }

    /// Whether this sink reads `topic`.
    pub fn subscribes_to(&self, topic: &str) -> Result<bool> {
        Ok(self.config().subscribes_to(topic)?)
    }

    /// The name under which a sink stores its offsets of `topic`.
    pub async fn stored_name(&self, topic: &str) -> Result<String> {
        Ok(TopicIds::look_up(&self.task.client, [topic.to_owned()].into()).await?.key(topic, 0).0)
    }

    /// The log start offset of each partition; none if the topic does not exist.
    pub async fn start_offsets(&self, topic: &str) -> Result<Vec<i64>> {
        self.offsets(topic, OffsetSpec::Earliest).await
    }

    /// The high watermark of each partition; none if the topic does not exist.
    pub async fn end_offsets(&self, topic: &str) -> Result<Vec<i64>> {
        self.offsets(topic, OffsetSpec::Latest).await
    }

    async fn offsets(&self, topic: &str, spec: OffsetSpec) -> Result<Vec<i64>> {
        let count = match self.task.client.describe(topic, false).await {
            Err(ottla_client::Error::UnknownTopic(_)) => return Ok(Vec::new()),
            count => count?,
        };
        let partitions = Vec::from_iter((0..count).map(|it| TopicPartition::new(topic, it)));
        Ok(self.task.client.offsets(&partitions, spec).await?.values().map(|it| it.0).collect())
    }

    /// Visits the committed records between `starts` and `ends`, one partition after another and
    /// without transforms. Returns the offset after each partition's last record, or its start.
    pub async fn read(
        &mut self,
        topic: &str,
        starts: &[i64],
        ends: &[i64],
        visit: &mut dyn FnMut(&Record) -> Result<()>,
    ) -> Result<Vec<i64>> {
        let mut config = self.task.client.consumer_config(None);
        config.fetching.buffer_bytes = 4 << 20;
        let consumer = self.task.client.consumer(config).await?;
        let mut reached = Vec::new();
        for (index, &end) in ends.iter().enumerate() {
            let partition = TopicPartition::new(topic, index as i32);
            let mut next = starts.get(index).copied().unwrap_or(0);
            consumer.assign(std::slice::from_ref(&partition));
            consumer.seek(&partition, Offset(next)).map_err(Error::of_client)?;
            let mut idle_polls = 0;
            while consumer.position(&partition).await.map_err(Error::of_client)?.0 < end {
                let records = consumer.poll(POLL_INTERVAL).await.map_err(Error::of_client)?;
                idle_polls = if records.is_empty() { idle_polls + 1 } else { 0 };
                if idle_polls > MAX_IDLE_POLLS {
                    return Err(Error::retriable(format!(
                        "topic {topic} is unavailable, or has an open transaction"
                    )));
                }
                for raw in records.iter().filter(|it| it.offset.0 < end) {
                    visit(&self.decode(raw).await?)?;
                    next = raw.offset.0 + 1;
                }
            }
            reached.push(next);
        }
        consumer.close().await;
        Ok(reached)
    }

    async fn decode(&mut self, raw: &ConsumerRecord) -> Result<Record> {
        Ok(Record {
            timestamp: Some(raw.timestamp),
            key: self.stages.key.decode(raw.key.as_ref(), &raw.headers).await?,
            value: self.stages.value.decode(raw.value.as_ref(), &raw.headers).await?,
            headers: raw.headers.iter().map(header).collect(),
            ..Record::default()
        })
    }
}
