//! The calls through which a source sends records and offsets.

use std::borrow::Cow;
use std::mem::take;

use bytes::Bytes;
use ottla_client::admin::{NewTopic, ResourceKind};
use ottla_client::machine::partition_for_key;
use ottla_client::{AccumulatorConfig, Error as ClientError};
use ottla_wire::base::HashMap;
use serde_json::Value as Json;
use tokio::sync::watch;
use tokio::time::Instant;

use super::encodings::EncodingHeaders;
use super::offsets::SourceOffsets;
use super::signals::Signals;
use super::topics::Rules;
use super::writer::Outlet;
use crate::task::{Stages, Task, ensure_topic};
use crate::{Error, Progress, Record, Result, State, Text, Value};

/// An upper bound on what a batch adds to a record or to one of its headers.
const FRAMING: usize = 32;
/// An upper bound on what a request adds to a batch of one record.
const BATCH_FRAMING: usize = 256;

/// Follows the commits of a source.
#[derive(Clone, Debug)]
pub struct Commits(watch::Receiver<u64>);

impl Commits {
    /// The highest committed checkpoint; 0 before the first.
    #[must_use]
    pub fn latest(&self) -> u64 {
        *self.0.borrow()
    }

    /// Waits until a checkpoint is committed. If more was sent after it, that takes a further
    /// checkpoint. Cancel safe.
    pub async fn reached(&self, checkpoint: u64) {
        if self.0.clone().wait_for(|latest| *latest >= checkpoint).await.is_err() {
            // The writer has failed, so the source is about to be dropped.
            std::future::pending().await
        }
    }
}

/// A source's access to its offsets, its topics and its status.
pub struct SourceContext {
    task: Task,
    stages: Stages,
    rules: Rules,
    encodings: Option<EncodingHeaders>,
    limits: AccumulatorConfig,
    outlet: Outlet,
    committed: SourceOffsets,
    partition_counts: HashMap<Text, i32>,
    counted_at: Instant,
    dead_letters: Option<Text>,
    /// The records from the first one on whose topic or schema must be looked up.
    deferred: Vec<Record>,
    /// Chooses the partition of records without a key.
    turn: i32,
    keeps_order: bool,
    signals: Option<Signals>,
    buffers: [Vec<u8>; 2],
}

impl SourceContext {
    pub(super) async fn new(task: Task, committed: SourceOffsets, outlet: Outlet) -> Result<Self> {
        let dead_letters = task.dead_letter_topic();
        if let Some(topic) = &dead_letters {
            ensure_topic(&task.client, topic.clone()).await?;
        }
        // Without this right, the first commit would fail with less of an explanation.
        task.client.partition_count(&task.storage.offsets).await?;
        Ok(Self {
            stages: task.stages()?,
            rules: Rules::new(&task.config)?,
            encodings: EncodingHeaders::new(&task.config),
            limits: task.producer_config()?.batching,
            task,
            outlet,
            committed,
            partition_counts: HashMap::default(),
            counted_at: Instant::now(),
            dead_letters: dead_letters.map(|NewTopic { name, .. }| name.into()),
            deferred: Vec::new(),
            turn: 0,
            keeps_order: false,
            signals: None,
            buffers: Default::default(),
        })
    }

    /// The offset of a source partition, as it was committed when this run began.
    #[must_use]
    pub fn offset(&self, partition: &Json) -> Option<&Json> {
        self.committed.get(&partition.to_string())
    }

    /// All source partitions with their [`Self::offset`].
    pub fn offsets(&self) -> impl Iterator<Item = (Json, &Json)> {
        self.committed.iter().map(|(key, it)| (serde_json::from_str(key).unwrap_or_default(), it))
    }

    /// Sets where a source partition resumes after the next checkpoint. Null deletes the offset.
    pub fn set_offset(&mut self, partition: &Json, offset: Json) {
        let mut output = self.outlet.output.borrow_mut();
        output.is_dirty = true;
        output.offsets.insert(partition.to_string(), offset);
    }

    /// Sends records without a key to their topic's first partition, so that they stay in order.
    pub fn keep_order(&mut self) {
        self.keeps_order = true;
    }

    /// Transforms, converts and buffers a record.
    ///
    /// # Errors
    /// The record is bad, and the connector does not tolerate that.
    pub fn send(&mut self, mut record: Record) -> Result<()> {
        self.outlet.output.borrow_mut().is_dirty = true;
        record.timestamp.get_or_insert_with(|| ottla_runtime::now().wall_ms);
        match self.stages.transforms.apply(&mut record, None) {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            Err(error) => return self.skip(&record, error),
        }
        if let Some(encodings) = &mut self.encodings {
            encodings.add(&mut record);
        }
        let is_ready = self.deferred.is_empty()
            && self.stages.key.can_encode(&record.topic, &record.key)
            && self.stages.value.can_encode(&record.topic, &record.value);
        match self.partition_counts.get(&record.topic).filter(|_| is_ready) {
            Some(&count) => {
                self.encode(&record, count).or_else(|error| self.skip(&record, error))?
            }
            None => self.deferred.push(record),
        }
        Ok(())
    }

    /// Whether a sink of this cluster reads `topic`, and has `value`, in any case, for `key`.
    #[doc(hidden)]
    #[must_use]
    pub fn has_sink(&self, topic: &str, key: &str, value: &str) -> bool {
        (self.task.sinks)().iter().any(|sink| {
            // The pattern may be a placeholder, which only the sink's task can resolve.
            sink.string(key).eq_ignore_ascii_case(value)
                && sink.subscribes_to(topic).unwrap_or(true)
        })
    }

    /// Sends an optional record without a key, unless its topic is known to refuse those.
    #[doc(hidden)]
    pub async fn send_unless_compacted(&mut self, record: Record) -> Result<()> {
        const POLICY: &str = "cleanup.policy";
        let admin = self.task.client.admin().await?;
        let names = [record.topic.to_string()];
        let described = Box::pin(admin.describe_configs(ResourceKind::Topic, &names, false)).await;
        let policy = match described.map_err(Error::of_client)?.pop() {
            Some(Ok(all)) => all.into_iter().find(|it| it.name == POLICY).and_then(|it| it.value),
            // The topic does not exist yet, or the source may not describe it.
            _ => self.rules.topic(&record.topic).configs.remove(POLICY),
        };
        if policy.is_some_and(|it| it.contains("compact")) { Ok(()) } else { self.send(record) }
    }

    /// Reports input that cannot become a record.
    ///
    /// # Errors
    /// It is no [`Error::bad_record`], or the connector does not tolerate those.
    pub fn reject(&mut self, error: Error) -> Result<()> {
        self.outlet.output.borrow_mut().is_dirty = true;
        self.skip(&Record::default(), error)
    }

    /// Whether it is time for [`Self::checkpoint`] or [`Self::flush`].
    #[must_use]
    pub fn is_full(&self) -> bool {
        !self.deferred.is_empty() || self.outlet.output.borrow().is_full()
    }

    /// States that the offsets cover all records sent, so that a transaction may end here. Call it
    /// when the buffer is full and before waiting for input. Returns a number for [`Commits`].
    ///
    /// # Errors
    /// A topic or a schema cannot be created. Not cancel safe.
    pub async fn checkpoint(&mut self) -> Result<u64> {
        self.encode_deferred().await?;
        let number = self.outlet.output.borrow_mut().checkpoint();
        self.ready();
        self.outlet.checkpointed.notify_one();
        self.flush().await?;
        Ok(number)
    }

    /// Makes room in the buffer without ending the transaction: everything up to the next
    /// checkpoint is committed together, which may take up to 15 minutes.
    ///
    /// # Errors
    /// As [`Self::checkpoint`].
    pub async fn flush(&mut self) -> Result<()> {
        self.encode_deferred().await?;
        let Outlet { output, chunks, .. } = &self.outlet;
        if output.borrow().is_full() || output.borrow().is_due() {
            let slot = chunks.reserve().await.map_err(|_| ClientError::Closed)?;
            let chunk = output.borrow_mut().take();
            // The writer may have taken the output during the wait.
            if !chunk.batches.is_empty() || chunk.commit.is_some() {
                slot.send(chunk);
            }
            self.turn = self.turn.wrapping_add(1);
            tokio::task::yield_now().await;
        }
        if self.counted_at.elapsed() > self.task.client.config().metadata_max_age {
            (self.partition_counts, self.counted_at) = (HashMap::default(), Instant::now());
        }
        tokio::task::consume_budget().await;
        Ok(())
    }

    /// The values with `key` in the source's one signal topic, from the offset `next` on, which it
    /// advances. Without an offset it starts at the end.
    #[doc(hidden)]
    pub async fn read_signals(
        &mut self,
        topic: &str,
        key: &str,
        next: &mut Option<i64>,
    ) -> Result<Vec<Bytes>> {
        let signals = match self.signals.take() {
            Some(signals) => signals,
            None => {
                self.task.check_topic(topic).map_err(Error::fatal)?;
                let new = NewTopic { partitions: 1, ..self.rules.topic(topic) };
                ensure_topic(&self.task.client, new).await?;
                Signals::open(&self.task.client, topic).await?
            }
        };
        self.signals.insert(signals).read(key, next).await
    }

    /// Returns a handle that tells which checkpoints are committed.
    #[must_use]
    pub fn commits(&self) -> Commits {
        Commits(self.outlet.committed.clone())
    }

    /// Reports that an outage is over, as a checkpoint does.
    pub fn ready(&self) {
        self.task.monitor.enter(State::Running);
    }

    /// Shows the progress of a snapshot in the status, or removes it.
    pub fn progress(&self, progress: Option<Progress>) {
        self.task.monitor.update(|it| it.progress = progress);
    }

    /// Logs a warning and shows it in the status, or removes it.
    pub fn warn(&self, warning: Option<&str>) {
        self.task.warn(warning);
    }

    async fn encode_deferred(&mut self) -> Result<()> {
        for record in take(&mut self.deferred) {
            let count = Box::pin(self.prepare(&record)).await;
            count.and_then(|it| self.encode(&record, it)).or_else(|it| self.skip(&record, it))?;
        }
        Ok(())
    }

    /// Creates the record's topic and schemas, and returns the topic's partition count.
    async fn prepare(&mut self, record: &Record) -> Result<i32> {
        let Record { topic, key, value, .. } = record;
        if !self.partition_counts.contains_key(topic) {
            self.task.check_topic(topic).map_err(Error::bad_record)?;
            ensure_topic(&self.task.client, self.rules.topic(topic)).await?;
            self.partition_counts
                .insert(topic.clone(), self.task.client.partition_count(topic).await?);
        }
        self.stages.key.prepare_encoding(topic, key).await?;
        self.stages.value.prepare_encoding(topic, value).await?;
        Ok(self.partition_counts[topic])
    }

    fn encode(&mut self, record: &Record, partitions: i32) -> Result<()> {
        let mut buffers = take(&mut self.buffers);
        let [key, value] = &mut buffers;
        let key = self.stages.key.encode(&record.topic, &record.key, key)?;
        let value = self.stages.value.encode(&record.topic, &record.value, value)?;
        let partition = match (record.partition, key) {
            (Some(index), _) if (0..partitions).contains(&index) => index,
            (Some(index), _) => return Err(Error::bad_record(format!("no partition {index}"))),
            (None, Some(key)) if partitions > 1 => partition_for_key(key, partitions),
            (None, _) if self.keeps_order => 0,
            (None, _) => self.turn.rem_euclid(partitions),
        };
        self.append(record, partition, key, value)?;
        self.buffers = buffers;
        Ok(())
    }

    fn append(
        &self,
        record: &Record,
        partition: i32,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<()> {
        let encoded = Vec::from_iter(record.headers.iter().map(|(name, it)| match &it.value {
            Value::String(text) => (name, Some(Cow::Borrowed(text.as_bytes()))),
            _ => (name, it.view().to_plain().map(Cow::Owned)),
        }));
        let headers = Vec::from_iter(encoded.iter().map(|(name, it)| (&***name, it.as_deref())));
        let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let of_headers = headers.iter().map(|(name, it)| FRAMING + name.len() + length(*it));
        let size = FRAMING + length(key) + length(value) + of_headers.sum::<usize>();
        let limit = self.limits.max_request_size.saturating_sub(BATCH_FRAMING);
        if size > limit {
            return Err(Error::bad_record(format!(
                "{size} bytes are too many: raise producer.override.max.request.size, and the \
                 topic's max.message.bytes"
            )));
        }
        let timestamp = record.timestamp.unwrap_or_else(|| ottla_runtime::now().wall_ms);
        let mut output = self.outlet.output.borrow_mut();
        let batch = output.batch(&record.topic, partition, size, self.limits.batch_size.min(limit));
        batch.push(timestamp, key, value, &headers);
        Ok(())
    }

    /// Passes over a bad record. Its dead letter is plain JSON, without a value that is too large.
    fn skip(&self, record: &Record, mut error: Error) -> Result<()> {
        if !record.topic.is_empty() {
            error = error.within(format!("a record for topic {}", record.topic));
        }
        let message = self.task.config.scrub(&error);
        self.task.tolerate(error)?;
        let Some(topic) = self.dead_letters.clone() else { return Ok(()) };
        let letter = Record { topic, ..Record::default() }
            .with_header("ottla.error.message", &message[..message.floor_char_boundary(2048)]);
        let [key, value] = [&record.key, &record.value].map(|it| it.view().to_plain());
        self.append(&letter, 0, key.as_deref(), value.as_deref())
            .or_else(|_| self.append(&letter, 0, key.as_deref(), None))
    }
}
